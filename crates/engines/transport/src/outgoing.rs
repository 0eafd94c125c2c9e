//! The send queue of a connection: byte buffers and file ranges.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use bytes::{Buf, Bytes};

/// A file from which ranges can be sent. It may be open only during each call.
pub trait FileSource: Send + Sync + Debug {
    /// Calls `send` with the file's descriptor. Returns `None` if there is none, as on a simulated disk.
    fn with_fd(&self, send: &mut SendFromFd<'_>) -> Option<io::Result<usize>>;

    /// Reads at most `buf.len()` bytes. Returns 0 at or past the end of the file.
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize>;

    /// Returns whether the range is known to be in the page cache, so that it need not be probed.
    fn is_cached(&self) -> bool {
        false
    }

    /// Reads at least one byte from the page cache. Otherwise fails with `WouldBlock`, or with `Unsupported` if the
    /// system cannot tell.
    fn read_cached_at(&self, _buf: &mut [u8], _position: u64) -> io::Result<usize> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

/// A call that sends from a descriptor and returns the number of bytes sent.
pub type SendFromFd<'a> = dyn FnMut(BorrowedFd<'_>) -> io::Result<usize> + 'a;

impl FileSource for File {
    fn with_fd(&self, send: &mut SendFromFd<'_>) -> Option<io::Result<usize>> {
        Some(send(self.as_fd()))
    }

    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        FileExt::read_at(self, buf, position)
    }
}

/// A part of a file that is sent from the page cache.
#[derive(Debug)]
pub struct FileRange {
    pub file: Arc<dyn FileSource>,
    pub position: u64,
    pub len: u64,
}

/// One piece of an outgoing frame.
#[derive(Debug)]
pub enum Segment {
    Bytes(Bytes),
    File(FileRange),
}

impl Segment {
    pub(crate) fn len(&self) -> u64 {
        match self {
            Self::Bytes(bytes) => bytes.len() as u64,
            Self::File(range) => range.len,
        }
    }
}

/// The segments waiting to be sent, in order.
#[derive(Debug, Default)]
pub struct Outgoing {
    segments: VecDeque<Segment>,
    len: u64,
}

impl Outgoing {
    pub fn push_bytes(&mut self, bytes: Bytes) {
        if !bytes.is_empty() {
            self.len += bytes.len() as u64;
            self.segments.push_back(Segment::Bytes(bytes));
        }
    }

    pub fn push_file(&mut self, range: FileRange) {
        if range.len > 0 {
            self.len += range.len;
            self.segments.push_back(Segment::File(range));
        }
    }

    /// Returns the number of bytes still to be sent. With TLS, bytes count until all of their ciphertext is sent.
    pub fn len(&self) -> u64 {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.segments.is_empty()
    }

    pub(crate) fn front(&self) -> Option<&Segment> {
        self.segments.front()
    }

    pub(crate) fn segments(&self) -> impl Iterator<Item = &Segment> {
        self.segments.iter()
    }

    /// Returns the number of segments.
    pub(crate) fn count(&self) -> usize {
        self.segments.len()
    }

    /// Removes the first `sent` bytes.
    pub(crate) fn advance(&mut self, mut sent: u64) {
        self.len -= sent;
        while sent > 0 {
            match self.segments.front_mut() {
                Some(Segment::Bytes(bytes)) if (bytes.len() as u64) > sent => {
                    bytes.advance(sent as usize);
                    return;
                }
                Some(Segment::Bytes(bytes)) => sent -= bytes.len() as u64,
                Some(Segment::File(range)) if range.len > sent => {
                    range.position += sent;
                    range.len -= sent;
                    return;
                }
                Some(Segment::File(range)) => sent -= range.len,
                None => return,
            }
            self.segments.pop_front();
        }
    }
}
