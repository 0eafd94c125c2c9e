//! Lets a test act in the middle of a read, a write or a sync, as another thread could.

use std::fmt;
use std::path::{Path, PathBuf};

use super::{SimDisk, SimFile};

/// An action that waits for a call on one file.
pub(super) struct Interruption {
    path: PathBuf,
    call: Call,
    action: Box<dyn FnOnce() + Send>,
}

/// The calls that an action can wait for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Call {
    ReadOrSync,
    Write,
}

impl fmt::Debug for Interruption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Interruption({})", self.path.display())
    }
}

impl SimDisk {
    /// Runs `action` before the next cached read or sync of the file that was opened at `path`.
    pub fn interrupt(&self, path: &Path, action: impl FnOnce() + Send + 'static) {
        self.state.lock().interruption =
            Some(Interruption { path: path.to_owned(), call: Call::ReadOrSync, action: Box::new(action) });
    }

    /// Runs `action` before the next write to the file that was opened at `path`.
    pub fn interrupt_write(&self, path: &Path, action: impl FnOnce() + Send + 'static) {
        self.state.lock().interruption =
            Some(Interruption { path: path.to_owned(), call: Call::Write, action: Box::new(action) });
    }
}

impl SimFile {
    pub(super) fn run_interruption(&self, call: Call) {
        let due = self.state.lock().interruption.take_if(|it| it.call == call && it.path == self.path);
        if let Some(Interruption { action, .. }) = due {
            action();
        }
    }
}
