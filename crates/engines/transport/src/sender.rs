//! Writes a send queue to a socket with as few system calls as possible, without blocking on a disk.

use std::io::{self, IoSlice};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use rustix::net::{SendAncillaryBuffer, send, sendmsg};
use tokio::io::Interest;
use tokio::net::TcpStream;

use crate::buffer::BufferPool;
use crate::network::{Pipe, Stream};
use crate::outgoing::{FileRange, Outgoing, Segment};
use crate::page_in::PageIn;
use crate::platform::{self, COPY_BUFFER_BYTES, More};
use crate::stalls::Stalls;

/// The most segments in one send.
const SLICES_MAX: usize = 64;
/// The segments of a typical response. Initializing a larger array is a noticeable part of the cost of a small send.
const SLICES_USUAL: usize = 8;
/// The most bytes in one `sendfile`, so that a long response does not monopolize its thread.
pub(crate) const SENDFILE_BYTES_MAX: u64 = 2 * 1024 * 1024;
/// File ranges up to this size are copied and sent with their neighbours. With `sendfile`, each range and the bytes
/// between ranges would need a send of their own, and each send would wake the peer.
const SHORT_RANGE_BYTES: u64 = 32 * 1024;
/// Longer file ranges are sent without `TCP_CORK`. It slows down `sendfile` by more than the one packet that it saves.
const CORKED_RANGE_BYTES: u64 = 256 * 1024;

/// A send queue and the state of the transfer at its front.
#[derive(Debug, Default)]
pub(crate) struct Sender {
    pub outgoing: Outgoing,
    /// Whether the kernel is holding back partial packets (`TCP_CORK`).
    corked: bool,
    page_in: PageIn,
    /// Detects slow reads of file ranges on systems that cannot tell what is in the page cache.
    stalls: Stalls,
}

impl Sender {
    /// Returns whether [`Self::poll_flush`] has nothing to do.
    #[inline]
    pub fn is_idle(&self) -> bool {
        self.outgoing.is_empty() && !self.corked
    }

    /// Sends as much as the socket accepts. Ready when the queue is empty.
    #[inline(never)]
    pub fn poll_flush(
        &mut self,
        stream: &Stream,
        pool: &Arc<BufferPool>,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        while let Some(front) = self.outgoing.front() {
            let stream = match stream {
                Stream::Tcp(stream) => stream,
                Stream::Pipe(pipe) => match ready!(write_to_pipe(&**pipe, front, cx))? {
                    0 => return Poll::Ready(Err(truncated_file())),
                    count => {
                        self.outgoing.advance(count as u64);
                        continue;
                    }
                },
            };
            ready!(self.page_in.poll_loaded(cx));
            let sent = match front {
                Segment::File(range) if range.len > SHORT_RANGE_BYTES => {
                    // Send the response's trailing bytes with the end of the range, so the peer wakes only once.
                    let corks = range.len <= CORKED_RANGE_BYTES && (self.corked || self.outgoing.count() > 1);
                    if corks != self.corked {
                        platform::set_cork(stream, corks)?;
                        self.corked = corks;
                    }
                    self.page_in.cached_bytes(range).map(|cached| {
                        let count = cached.min(SENDFILE_BYTES_MAX) as usize;
                        self.stalls.call(|| platform::send_file(stream, range, count, pool))
                    })
                }
                _ if self.outgoing.count() <= SLICES_USUAL => self.send_leading::<SLICES_USUAL>(stream, pool),
                _ => self.send_leading::<SLICES_MAX>(stream, pool),
            };
            let Some(sent) = sent else {
                self.load_front();
                continue;
            };
            match sent {
                Ok(0) => return Poll::Ready(Err(truncated_file())),
                Ok(count) => {
                    self.advance(count);
                    // Yield, or a peer that reads as fast as the disk delivers would monopolize the thread.
                    if count as u64 >= SENDFILE_BYTES_MAX && !self.outgoing.is_empty() {
                        cx.waker().wake_by_ref();
                        return Poll::Pending;
                    }
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    ready!(stream.poll_write_ready(cx))?;
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Poll::Ready(Err(error)),
            }
        }
        if let (true, Stream::Tcp(stream)) = (self.corked, stream) {
            platform::set_cork(stream, false)?;
            self.corked = false;
        }
        Poll::Ready(Ok(()))
    }

    /// Sends up to `N` segments before the next long file range with one system call. If more segments follow, the
    /// kernel waits for them, so that a small header does not become a packet of its own. Returns `None` if the first
    /// segment is a file range that is not in the page cache.
    fn send_leading<const N: usize>(
        &self,
        stream: &TcpStream,
        pool: &Arc<BufferPool>,
    ) -> Option<io::Result<usize>> {
        let mut copies = None;
        let mut lens = [0; N];
        let (mut count, mut copied) = (0, 0);
        for (segment, len) in self.outgoing.segments().zip(&mut lens) {
            *len = match segment {
                Segment::Bytes(bytes) => bytes.len(),
                Segment::File(range) if range.len > SHORT_RANGE_BYTES => break,
                Segment::File(range) => {
                    let end = copied + range.len as usize;
                    if end > COPY_BUFFER_BYTES {
                        break;
                    }
                    let copies = copies.get_or_insert_with(|| pool.large(COPY_BUFFER_BYTES));
                    let room = &mut copies.bytes[copied..end];
                    let read = match self.read_range(range, room, count == 0 && self.page_in.is_checked()) {
                        Some(Ok(read)) => read,
                        failed_or_cold if count == 0 => return failed_or_cold,
                        _ => break,
                    };
                    copied += read;
                    read
                }
            };
            count += 1;
            // Stop after a short read. A truncated file is detected when the rest of the range reaches the front.
            if matches!(segment, Segment::File(range) if range.len > *len as u64) {
                break;
            }
        }
        let mut rest = copies.as_ref().map_or(&[][..], |copies| &copies.bytes);
        let mut slices = [IoSlice::new(&[]); N];
        for ((segment, len), slice) in self.outgoing.segments().zip(lens).zip(&mut slices[..count]) {
            *slice = match segment {
                Segment::Bytes(bytes) => IoSlice::new(bytes),
                Segment::File(_) => {
                    let (copy, after) = rest.split_at(len);
                    rest = after;
                    IoSlice::new(copy)
                }
            };
        }
        let more = if count < self.outgoing.count() { More::Follows } else { More::None };
        let flags = platform::send_flags(more);
        Some(stream.try_io(Interest::WRITABLE, || {
            Ok(match &slices[..count] {
                [slice] => send(stream, slice, flags)?,
                slices => sendmsg(stream, slices, &mut SendAncillaryBuffer::default(), flags)?,
            })
        }))
    }

    /// Copies the first bytes of the queue into `buffer` without removing them, and returns their number. Waits while a
    /// file range at the front is loaded into the page cache. The queue must not be empty.
    pub fn poll_copy(&mut self, buffer: &mut [u8], cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        loop {
            ready!(self.page_in.poll_loaded(cx));
            match self.copy_leading(buffer) {
                None => self.load_front(),
                Some(Ok(0)) => return Poll::Ready(Err(truncated_file())),
                Some(copied) => return Poll::Ready(copied),
            }
        }
    }

    /// Returns `None` if the first segment is a file range that is not in the page cache.
    fn copy_leading(&self, buffer: &mut [u8]) -> Option<io::Result<usize>> {
        let mut filled = 0;
        for segment in self.outgoing.segments() {
            let wanted = segment.len().min((buffer.len() - filled) as u64) as usize;
            let room = &mut buffer[filled..filled + wanted];
            let copied = match segment {
                Segment::Bytes(bytes) => {
                    room.copy_from_slice(&bytes[..wanted]);
                    wanted
                }
                Segment::File(range) => {
                    match self.read_range(range, room, filled == 0 && self.page_in.is_checked()) {
                        Some(Ok(read)) => read,
                        failed_or_cold if filled == 0 => return failed_or_cold,
                        _ => break,
                    }
                }
            };
            filled += copied;
            if (copied as u64) < segment.len() || filled == buffer.len() {
                break;
            }
        }
        Some(Ok(filled))
    }

    /// Removes the first `count` bytes, which have been sent.
    pub fn advance(&mut self, count: usize) {
        self.outgoing.advance(count as u64);
        self.page_in.advance(count as u64);
    }

    /// Starts to load the file range at the front of the queue into the page cache.
    fn load_front(&mut self) {
        if let Some(Segment::File(range)) = self.outgoing.front() {
            self.page_in.load(range);
        }
    }

    /// Reads the start of a range. Returns `None` if it is not in the page cache and has not just been loaded.
    fn read_range(&self, range: &FileRange, room: &mut [u8], is_loaded: bool) -> Option<io::Result<usize>> {
        match range.file.read_cached_at(room, range.position) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock && !is_loaded => None,
            Err(_) => Some(self.stalls.call(|| range.file.read_at(room, range.position))),
            read => Some(read),
        }
    }
}

/// Reads the start of a file range for a pipe, which cannot send from a file.
fn copy_of(range: &FileRange) -> io::Result<Vec<u8>> {
    let mut copy = vec![0; range.len.min(COPY_BUFFER_BYTES as u64) as usize];
    let read = range.file.read_at(&mut copy, range.position)?;
    copy.truncate(read);
    Ok(copy)
}

/// Writes the first queued segment to a pipe.
fn write_to_pipe(pipe: &dyn Pipe, front: &Segment, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
    match front {
        Segment::Bytes(bytes) => pipe.poll_write(cx, bytes),
        Segment::File(range) => pipe.poll_write(cx, &copy_of(range)?),
    }
}

/// Returns the error for a file that ends before the range announced to the peer. The frame cannot be completed.
fn truncated_file() -> io::Error {
    io::Error::new(io::ErrorKind::UnexpectedEof, "the file ends before the end of the range being sent")
}
