//! A writer's shortcut to the file that it appends to.

use std::io;
use std::sync::{Arc, Weak};

use super::FileHandle;
use super::open_file::OpenFile;
use crate::disk::OpenMode;

/// The last open file of one [`FileHandle`]. It does not keep the file open.
#[derive(Debug, Default)]
pub(crate) struct AppendFile(Weak<OpenFile>);

impl AppendFile {
    /// Like [`FileHandle::get`]. A file with unsynced writes is open in any case, so its handle is not locked.
    #[inline]
    pub fn get(&mut self, handle: &Arc<FileHandle>) -> io::Result<Arc<OpenFile>> {
        if let Some(file) = self.0.upgrade().filter(|file| file.is_dirty()) {
            return Ok(file);
        }
        let file = handle.get_with(OpenMode::ReadWrite)?;
        self.0 = Arc::downgrade(&file);
        Ok(file)
    }
}
