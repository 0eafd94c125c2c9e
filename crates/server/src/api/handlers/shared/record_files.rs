//! Puts the records of a read into a Fetch or ShareFetch response without copying them.

use std::io;
use std::sync::Arc;

use ottla_commit_log::{FileHandle, ReadPart, ReadPlan};
use ottla_protocol::Records;
use ottla_transport::{FileRange, FileSource, SendFromFd};

/// The file ranges of a response.
#[derive(Default)]
pub struct Files(pub Vec<FileRange>);

impl Files {
    /// Converts a read plan to the records field of a response. A file range is sent directly from the file.
    #[inline]
    pub fn records(&mut self, plan: ReadPlan) -> Records {
        match plan.part {
            None => Records::EMPTY,
            Some(ReadPart::Memory(bytes)) => Records::Bytes(bytes),
            Some(ReadPart::File { file, position, len }) => {
                let file = Arc::new(LogFile { file, is_recent: plan.is_recent });
                self.0.push(FileRange { file, position, len: len as u64 });
                Records::External { len: len as u32, id: self.0.len() as u32 - 1 }
            }
        }
    }
}

/// A log file from which the transport sends. A response that waits for a slow consumer holds no descriptor.
#[derive(Debug)]
struct LogFile {
    file: Arc<FileHandle>,
    is_recent: bool,
}

impl LogFile {
    /// Returns the result of a read, and has the file inspected if it is unreadable or shorter than its log knows.
    fn reported(&self, read: io::Result<usize>) -> io::Result<usize> {
        match &read {
            Ok(0) => self.file.report_read_error(&io::ErrorKind::UnexpectedEof.into()),
            Ok(_) => {}
            Err(error) => self.file.report_read_error(error),
        }
        read
    }
}

impl FileSource for LogFile {
    fn with_fd(&self, send: &mut SendFromFd<'_>) -> Option<io::Result<usize>> {
        match self.file.get() {
            Ok(file) => file.as_fd().map(|fd| self.reported(send(fd))),
            Err(error) => Some(self.reported(Err(error))),
        }
    }

    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.reported(self.file.get().and_then(|file| file.read_at(buf, position)))
    }

    fn is_cached(&self) -> bool {
        self.is_recent
    }

    fn read_cached_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.reported(self.file.get().and_then(|file| file.read_cached_at(buf, position)))
    }
}
