//! The nodes' own log lines, for the event log of a run. Nothing is collected before [`enable`].

use std::cell::RefCell;
use std::io::{self, Write};

thread_local! {
    static PENDING: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
}

struct Collector;

impl Write for Collector {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        PENDING.with_borrow_mut(|lines| lines.push(String::from_utf8_lossy(line).trim().to_owned()));
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Collects the lines that match `filter`, which has the syntax of `RUST_LOG`. Call it at most once.
pub fn enable(filter: &str) {
    let format = tracing_subscriber::fmt().without_time().with_target(false).with_ansi(false);
    format.with_env_filter(filter).with_writer(|| Collector).init();
}

/// Returns the lines since the last call.
pub(super) fn take() -> Vec<String> {
    PENDING.take()
}
