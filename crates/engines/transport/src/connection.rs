//! One socket as a stream of incoming frames and a queue of outgoing segments.
//!
//! A frame is a big-endian `i32` length and that many bytes. Small frames are sliced out of a receive chunk;
//! a frame that does not fit is received straight into a buffer of its own. With TLS, the same buffers are filled with
//! decrypted bytes.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, ServerConfig};
use thiserror::Error;
use tokio::sync::futures::OwnedNotified;

use crate::budget::Budget;
use crate::buffer::{BufferPool, CHUNK_BYTES, LargeBuffer, SMALL_RECEIVE_BYTES};
use crate::first_message::FirstMessage;
use crate::network::Stream;
use crate::outgoing::Outgoing;
use crate::sender::Sender;
use crate::tls::{HandshakeError, Session, Tls};

const LENGTH_BYTES: usize = 4;
/// An unfinished frame of at most this size does not keep a receive chunk from being used by others.
const SMALL_PARTIAL_BYTES: usize = 4 * 1024;
/// The bytes of a large frame that must arrive before it gets a buffer. A peer that only announces a large frame holds
/// no memory and no budget.
const LARGE_BEGUN_BYTES: usize = CHUNK_BYTES / 4;
/// When large frames follow each other, only this much of each is received into a chunk and then copied to its buffer.
const LARGE_HEAD_BYTES: usize = 4 * 1024;
/// While others wait for the budget, at least one part in this many of a large frame must arrive between two checks.
const PROGRESS_PART: usize = 32;

/// The limits of one connection.
#[derive(Clone, Copy, Debug)]
pub struct ConnectionLimits {
    /// Frames above this size close the connection (`socket.request.max.bytes`).
    pub frame_bytes_max: usize,
    /// The initial allocation for a large frame. A longer frame is copied as its buffer grows.
    pub large_first_bytes: usize,
}

/// An invalid frame length. The connection must be closed.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
pub enum FrameError {
    #[error("frame length {0} is negative")]
    Negative(i32),
    #[error("frame length {len} is above the limit of {limit} bytes")]
    TooLarge { len: usize, limit: usize },
}

impl FrameError {
    /// Returns whether the length is really the start of a TLS handshake or alert record.
    pub fn is_tls(&self) -> bool {
        matches!(self, Self::TooLarge { len, .. } if matches!((*len as u32).to_be_bytes(), [0x15 | 0x16, 3, ..]))
    }
}

impl From<FrameError> for io::Error {
    fn from(error: FrameError) -> Self {
        io::Error::new(io::ErrorKind::InvalidData, error)
    }
}

/// The outcome of a receive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Received {
    Bytes,
    /// The peer will send nothing more.
    Closed,
}

/// A socket with its receive buffer and its send queue. Owned by one task.
#[derive(Debug)]
pub struct Connection {
    stream: Stream,
    tls: Option<Box<Tls>>,
    limits: ConnectionLimits,
    /// The frame limit of a peer that has not authenticated yet.
    restricted_bytes_max: Option<usize>,
    pool: Arc<BufferPool>,
    budget: Arc<Budget>,
    /// Received and not yet taken; starts at a frame boundary.
    chunk: BytesMut,
    large: Option<LargeFrame>,
    /// `Some` while a large frame waits for the budget.
    released: Option<Pin<Box<OwnedNotified>>>,
    /// Whether the last frame was large, in which case the next one probably is too.
    after_large: bool,
    sender: Sender,
}

/// A frame being received into a buffer of its own.
#[derive(Debug)]
struct LargeFrame {
    buffer: LargeBuffer,
    filled: usize,
    len: usize,
    /// The value of `filled` at the last call of [`Connection::holds_up_others`].
    seen: Option<usize>,
}

impl Connection {
    pub fn new(
        stream: impl Into<Stream>,
        limits: ConnectionLimits,
        pool: Arc<BufferPool>,
        budget: Arc<Budget>,
    ) -> Self {
        Self {
            stream: stream.into(),
            tls: None,
            limits,
            restricted_bytes_max: None,
            pool,
            budget,
            chunk: BytesMut::new(),
            large: None,
            released: None,
            after_large: false,
            sender: Sender::default(),
        }
    }

    /// Takes further buffers from `pool`, and receives the socket's events on the current runtime.
    pub fn move_here(&mut self, pool: &Arc<BufferPool>) {
        self.pool = pool.clone();
        self.tls.iter_mut().for_each(|tls| tls.pool = pool.clone());
        // If this fails, the former runtime keeps delivering the events.
        let _ = self.stream.register_here();
    }

    /// Waits for the peer's first message without receiving it. Returns `false` if the peer is idle for `idle_max`.
    pub async fn await_first(&mut self, message: FirstMessage, idle_max: Duration) -> bool {
        message.arrives(&self.stream, idle_max).await
    }

    /// Performs the server's side of a TLS handshake. Call it before anything is sent or received, with a timeout.
    pub async fn accept_tls(&mut self, config: Arc<ServerConfig>) -> Result<(), HandshakeError> {
        let tls = Tls::new(Session::server(config)?, Arc::clone(&self.pool));
        self.start_tls(tls).await
    }

    /// Performs the client's side of a TLS handshake. Call it before anything is sent or received, with a timeout.
    ///
    /// In TLS 1.3, a server's rejection of the client's certificate is reported only by the first receive.
    pub async fn connect_tls(
        &mut self,
        config: Arc<ClientConfig>,
        name: ServerName<'static>,
    ) -> Result<(), HandshakeError> {
        let tls = Tls::new(Session::client(config, name)?, Arc::clone(&self.pool));
        self.start_tls(tls).await
    }

    async fn start_tls(&mut self, tls: Box<Tls>) -> Result<(), HandshakeError> {
        // Stored first, so that no plaintext is sent after a handshake that has failed or was cancelled.
        let tls = self.tls.insert(tls);
        tls.handshake(&mut self.stream).await?;
        tls.receives_into_pool = self.restricted_bytes_max.is_none();
        Ok(())
    }

    /// Returns whether the connection uses TLS.
    pub fn is_tls(&self) -> bool {
        self.tls.is_some()
    }

    /// Returns the verified certificate chain of the peer, its own certificate first, if it has sent one.
    pub fn peer_certificates(&self) -> Option<&[CertificateDer<'static>]> {
        self.tls.as_ref()?.peer_certificates()
    }

    /// Lowers the frame limit for a peer that has not authenticated yet. Until [`Self::lift_restriction`], the receive
    /// buffer grows only with the bytes that arrive, and uses neither the pool nor the budget.
    pub fn restrict(&mut self, frame_bytes_max: usize) {
        self.set_restriction(Some(frame_bytes_max));
    }

    /// Returns to the limits with which the connection was created.
    pub fn lift_restriction(&mut self) {
        self.set_restriction(None);
    }

    fn set_restriction(&mut self, frame_bytes_max: Option<usize>) {
        self.restricted_bytes_max = frame_bytes_max;
        self.chunk = BytesMut::from(&self.chunk[..]);
        if let Some(tls) = &mut self.tls {
            tls.receives_into_pool = frame_bytes_max.is_none();
        }
    }

    /// Returns the next complete frame among the bytes received so far, without its length prefix.
    pub fn next_frame(&mut self) -> Result<Option<Bytes>, FrameError> {
        let Some(len) = self.complete_len()? else { return Ok(None) };
        let large = self.large.take();
        self.after_large = large.is_some();
        Ok(Some(match large {
            Some(large) => large.buffer.freeze(len),
            None => {
                self.chunk.advance(LENGTH_BYTES);
                self.chunk.split_to(len).freeze()
            }
        }))
    }

    /// Returns the length of the next frame if it is complete.
    fn complete_len(&self) -> Result<Option<usize>, FrameError> {
        Ok(match &self.large {
            Some(large) => Some(large.len).filter(|len| large.filled == *len),
            None => self.announced_len()?.filter(|len| self.chunk.len() >= LENGTH_BYTES + len),
        })
    }

    fn announced_len(&self) -> Result<Option<usize>, FrameError> {
        let Some(length) = self.chunk.first_chunk::<LENGTH_BYTES>() else { return Ok(None) };
        let length = i32::from_be_bytes(*length);
        let len = usize::try_from(length).map_err(|_| FrameError::Negative(length))?;
        let limit = self.restricted_bytes_max.unwrap_or(self.limits.frame_bytes_max);
        if len > limit {
            return Err(FrameError::TooLarge { len, limit });
        }
        Ok(Some(len))
    }

    /// Returns whether budget is held for an incomplete frame.
    pub fn is_in_large_frame(&self) -> bool {
        self.large.as_ref().is_some_and(|large| large.filled < large.len)
    }

    /// Returns whether other connections wait for the budget while this one's large frame has barely progressed since
    /// the last call. Call it every few seconds during a large frame, and close the connection if it returns true.
    pub fn holds_up_others(&mut self) -> bool {
        let Some(large) = &mut self.large else { return false };
        let seen = large.seen.replace(large.filled);
        let is_slow = seen.is_some_and(|seen| large.filled < large.len.min(seen + large.len / PROGRESS_PART));
        is_slow && self.budget.is_waited_for()
    }

    /// Waits for bytes and receives once. Meanwhile it sends queued segments as the socket accepts them.
    pub async fn receive(&mut self) -> io::Result<Received> {
        poll_fn(|cx| {
            let flushed = self.poll_flush(cx)?;
            let received = self.poll_receive(cx)?;
            match (flushed, received) {
                (_, Poll::Ready(received)) => Poll::Ready(Ok(received)),
                _ => Poll::Pending,
            }
        })
        .await
    }

    /// Prepares where the next bytes go: a frame that does not fit into a chunk gets its own buffer, which
    /// is charged to the budget and grows as the frame arrives.
    fn poll_make_room(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), FrameError>> {
        if let Some(large) = &mut self.large {
            if large.filled == large.buffer.bytes.len() {
                let mut grown = self.pool.large(large.len.min(large.filled * 2));
                grown.bytes[..large.filled].copy_from_slice(&large.buffer.bytes);
                grown.charge = large.buffer.charge.take();
                large.buffer = grown;
            }
            return Poll::Ready(Ok(()));
        }
        let Some(len) = self.announced_len()? else { return Poll::Ready(Ok(())) };
        self.after_large &= LENGTH_BYTES + len > CHUNK_BYTES;
        let begun = if self.after_large { LARGE_HEAD_BYTES } else { LARGE_BEGUN_BYTES };
        if LENGTH_BYTES + len > CHUNK_BYTES && self.chunk.len() >= begun {
            let charge = ready!(self.budget.poll_charge(len, &mut self.released, cx));
            let mut buffer = self.pool.large(len.min(self.limits.large_first_bytes.max(self.chunk.len())));
            buffer.charge = Some(charge);
            let head = self.chunk.split_off(LENGTH_BYTES);
            buffer.bytes[..head.len()].copy_from_slice(&head);
            self.large = Some(LargeFrame { buffer, filled: head.len(), len, seen: None });
            drop(head);
            self.pool.give_back(std::mem::take(&mut self.chunk));
        }
        Poll::Ready(Ok(()))
    }

    /// Receives once, without sending. While a complete frame is waiting to be taken, this is ready without receiving,
    /// so the end of the stream is reported only after the last frame.
    pub fn poll_receive(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Received>> {
        if self.complete_len()?.is_some() {
            return Poll::Ready(Ok(Received::Bytes));
        }
        if self.restricted_bytes_max.is_some() && self.large.is_none() {
            self.chunk.reserve(SMALL_RECEIVE_BYTES);
        } else {
            ready!(self.poll_make_room(cx))?;
            // Wait for readability before taking a buffer, so that an idle connection holds none.
            if self.large.is_none() && self.chunk.capacity() < CHUNK_BYTES / 2 {
                let readable = match &mut self.tls {
                    None => self.stream.poll_read_ready(cx),
                    Some(tls) => tls.poll_read_ready(&self.stream, cx),
                };
                if readable?.is_pending() {
                    self.shrink();
                    return Poll::Pending;
                }
                self.pool.renew(&mut self.chunk);
            }
        }
        let count = match &mut self.large {
            Some(large) => {
                let end = large.len.min(large.buffer.bytes.len());
                let mut room = &mut large.buffer.bytes[large.filled..end];
                let count = ready!(poll_read(&mut self.stream, self.tls.as_deref_mut(), cx, &mut room))?;
                large.filled += count;
                count
            }
            None => {
                let room = match self.after_large {
                    true => LARGE_HEAD_BYTES.saturating_sub(self.chunk.len()).max(LENGTH_BYTES),
                    false => usize::MAX,
                };
                let mut room = (&mut self.chunk).limit(room);
                match poll_read(&mut self.stream, self.tls.as_deref_mut(), cx, &mut room) {
                    Poll::Ready(count) => count?,
                    Poll::Pending => {
                        self.shrink();
                        return Poll::Pending;
                    }
                }
            }
        };
        Poll::Ready(Ok(if count == 0 { Received::Closed } else { Received::Bytes }))
    }

    /// Checks whether the peer has sent anything more, for a caller that may not read it soon. Unlike
    /// [`Self::poll_receive`], it receives only the start of a large frame and charges nothing to the budget.
    pub fn poll_more(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Received>> {
        match self.chunk.is_empty() && self.large.is_none() {
            true => self.poll_receive(cx),
            false => Poll::Ready(Ok(Received::Bytes)),
        }
    }

    /// Returns the chunk to the pool if it holds little or nothing of a frame.
    fn shrink(&mut self) {
        // A chunk that is more than half used up shows its size only once its frames are dropped.
        if self.restricted_bytes_max.is_none()
            && self.chunk.len() <= SMALL_PARTIAL_BYTES
            && (self.chunk.capacity() >= CHUNK_BYTES / 2 || self.chunk.try_reclaim(CHUNK_BYTES / 2))
        {
            self.pool.release(&mut self.chunk);
        }
    }

    /// Returns the send queue. The next flush sends its contents.
    pub fn outgoing(&mut self) -> &mut Outgoing {
        &mut self.sender.outgoing
    }

    /// Sends all queued segments.
    pub async fn flush(&mut self) -> io::Result<()> {
        poll_fn(|cx| self.poll_flush(cx)).await
    }

    /// Sends as much as the socket accepts. Ready when the queue is empty.
    #[inline]
    pub fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.tls {
            None if self.sender.is_idle() => Poll::Ready(Ok(())),
            None => self.sender.poll_flush(&self.stream, &self.pool, cx),
            Some(tls) => tls.poll_flush(&self.stream, &mut self.sender, cx),
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        if let Some(tls) = &mut self.tls {
            tls.close(&self.stream);
        }
    }
}

/// Receives once into `room`, through TLS if the connection uses it. Returns 0 at the end of the stream.
fn poll_read(
    stream: &mut Stream,
    tls: Option<&mut Tls>,
    cx: &mut Context<'_>,
    room: &mut impl BufMut,
) -> Poll<io::Result<usize>> {
    match tls {
        None => stream.poll_read_buf(cx, room),
        Some(tls) => tls.poll_read(stream, cx, room),
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};

    use tokio::net::TcpListener;

    use super::*;
    use crate::outgoing::FileRange;

    async fn connected() -> (std::net::TcpStream, Connection, Arc<BufferPool>, Arc<Budget>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let peer = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (stream, _) = listener.accept().await.unwrap();
        let (pool, budget) = (BufferPool::new(16 * 1024 * 1024), Budget::new(64 * 1024 * 1024));
        let limits = ConnectionLimits { frame_bytes_max: 10 * 1024 * 1024, large_first_bytes: 1024 * 1024 };
        let connection = Connection::new(stream, limits, Arc::clone(&pool), Arc::clone(&budget));
        (peer, connection, pool, budget)
    }

    async fn next_frame(connection: &mut Connection) -> io::Result<Option<Bytes>> {
        loop {
            if let Some(frame) = connection.next_frame()? {
                return Ok(Some(frame));
            }
            if connection.receive().await? == Received::Closed {
                return Ok(None);
            }
        }
    }

    fn framed(payload: &[u8]) -> Vec<u8> {
        [&(payload.len() as i32).to_be_bytes()[..], payload].concat()
    }

    #[tokio::test]
    async fn frames_of_every_size_arrive_complete_and_in_order() {
        let (mut peer, mut connection, _, budget) = connected().await;
        let sizes = [
            0,
            1,
            5_000,
            CHUNK_BYTES - 4,
            CHUNK_BYTES - 3,
            3_000_000,
            90_000,
            200_000,
            7,
            200_000,
            9_999_999,
        ];
        let sender = std::thread::spawn(move || {
            for (i, size) in sizes.into_iter().enumerate() {
                peer.write_all(&framed(&vec![i as u8; size])).unwrap();
            }
        });
        for (i, size) in sizes.into_iter().enumerate() {
            let frame = next_frame(&mut connection).await.unwrap().unwrap();
            assert_eq!(frame.len(), size);
            assert!(frame.iter().all(|byte| *byte == i as u8));
        }
        sender.join().unwrap();
        assert_eq!(next_frame(&mut connection).await.unwrap(), None);
        assert_eq!(budget.used_bytes(), 0);
    }

    /// Each frame is larger than the budget, so each can proceed only after another is released.
    #[tokio::test]
    async fn frames_that_exceed_the_budget_together_all_arrive() {
        let budget = Budget::new(1024 * 1024);
        let mut connections = Vec::new();
        for _ in 0..3 {
            let (mut peer, mut connection, _, _) = connected().await;
            connection.budget = Arc::clone(&budget);
            std::thread::spawn(move || peer.write_all(&framed(&[7; 3_000_000])));
            // Drop the frame inside the task, because the other connections wait for its charge.
            connections.push(tokio::spawn(async move {
                assert_eq!(next_frame(&mut connection).await.unwrap().unwrap().len(), 3_000_000);
            }));
        }
        for connection in connections {
            connection.await.unwrap();
        }
        assert_eq!(budget.used_bytes(), 0);
    }

    #[tokio::test]
    async fn close_is_reported_only_after_all_frames_are_taken() {
        for size in [10, 3_000_000] {
            let (mut peer, mut connection, _, _) = connected().await;
            let sender = std::thread::spawn(move || peer.write_all(&framed(&vec![1; size])));
            while connection.complete_len().unwrap().is_none() {
                assert_eq!(connection.receive().await.unwrap(), Received::Bytes);
            }
            sender.join().unwrap().unwrap();
            assert_eq!(connection.receive().await.unwrap(), Received::Bytes);
            assert_eq!(connection.next_frame().unwrap().unwrap().len(), size);
            assert_eq!(connection.receive().await.unwrap(), Received::Closed);
        }
    }

    #[tokio::test]
    async fn invalid_length_is_rejected_before_any_allocation() {
        for (length, expected) in [
            (-1i32, FrameError::Negative(-1)),
            (i32::MAX, FrameError::TooLarge { len: i32::MAX as usize, limit: 10 * 1024 * 1024 }),
        ] {
            let (mut peer, mut connection, _, budget) = connected().await;
            peer.write_all(&length.to_be_bytes()).unwrap();
            assert_eq!(connection.receive().await.unwrap(), Received::Bytes);
            assert_eq!(connection.next_frame(), Err(expected));
            assert_eq!(budget.used_bytes(), 0);
        }
    }

    #[tokio::test]
    async fn restricted_connection_uses_no_pool_or_budget_and_keeps_its_bytes_when_lifted() {
        let (mut peer, mut connection, pool, budget) = connected().await;
        connection.restrict(512 * 1024);
        let frames = [framed(&[1; 512 * 1024]), framed(&[2; 600_000])].concat();
        let sender = std::thread::spawn(move || peer.write_all(&frames));
        let first = next_frame(&mut connection).await.unwrap().unwrap();
        assert_eq!((first.len(), budget.used_bytes()), (512 * 1024, 0));
        drop(first);
        let error = next_frame(&mut connection).await.unwrap_err();
        assert_eq!(error.to_string(), "frame length 600000 is above the limit of 524288 bytes");
        assert_eq!(pool.unused(), (0, 0));
        connection.lift_restriction();
        assert!(next_frame(&mut connection).await.unwrap().unwrap() == vec![2; 600_000]);
        sender.join().unwrap().unwrap();
    }

    #[tokio::test]
    async fn bytes_and_file_ranges_are_sent_in_order() {
        let (mut peer, mut connection, _, _) = connected().await;
        let content: Vec<u8> = (0..5_000_000u32).map(|i| (i / 7) as u8).collect();
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(&content).unwrap();
        let file = Arc::new(file);
        let reader = std::thread::spawn(move || {
            let mut received = Vec::new();
            peer.read_to_end(&mut received).unwrap();
            received
        });
        let outgoing = connection.outgoing();
        outgoing.push_bytes(Bytes::from_static(b"head"));
        outgoing.push_file(FileRange { file, position: 10, len: 4_000_000 });
        outgoing.push_bytes(Bytes::from_static(b"tail"));
        assert_eq!(outgoing.len(), 4_000_008);
        connection.flush().await.unwrap();
        drop(connection);
        let received = reader.join().unwrap();
        assert_eq!(received, [b"head", &content[10..4_000_010], b"tail"].concat());
    }

    #[tokio::test]
    async fn short_ranges_are_sent_between_byte_segments() {
        let (mut peer, mut connection, _, _) = connected().await;
        let content: Vec<u8> = (0..100_000u32).map(|i| (i / 3) as u8).collect();
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(&content).unwrap();
        let file = Arc::new(file);
        let reader = std::thread::spawn(move || {
            let mut received = Vec::new();
            peer.read_to_end(&mut received).unwrap();
            received
        });
        let mut expected = Vec::new();
        for n in 0..2_000u64 {
            let (position, len) = (n * 37 % 50_000, [16_384, 1, 40_000][n as usize % 3]);
            connection.outgoing().push_bytes(Bytes::from(n.to_be_bytes().to_vec()));
            connection.outgoing().push_file(FileRange { file: file.clone(), position, len });
            expected.extend_from_slice(&n.to_be_bytes());
            expected.extend_from_slice(&content[position as usize..(position + len) as usize]);
        }
        connection.flush().await.unwrap();
        drop(connection);
        assert!(reader.join().unwrap() == expected);
    }

    #[tokio::test]
    async fn a_range_beyond_the_files_end_breaks_the_connection() {
        let (_peer, mut connection, _, _) = connected().await;
        let file = Arc::new(tempfile::tempfile().unwrap());
        connection.outgoing().push_file(FileRange { file, position: 0, len: 1 });
        assert_eq!(connection.flush().await.unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
    }
}
