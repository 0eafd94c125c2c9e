//! TLS between a connection's buffers and its socket: the handshake, and the transfer of records in both directions.
//!
//! One receive or send carries up to 128 KiB of records. Both directions use a pooled buffer only while they have
//! ciphertext in hand. Queued bytes stay in the send queue until all of their ciphertext is sent, so the queue's length
//! includes them.

mod session;
#[cfg(test)]
mod tests;

use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::net::Shutdown;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::{Buf, BufMut, BytesMut};
use rustls::pki_types::CertificateDer;
use thiserror::Error;

pub(crate) use self::session::Session;
use crate::buffer::{BufferPool, CHUNK_BYTES, LargeBuffer, SMALL_RECEIVE_BYTES};
use crate::network::Stream;
use crate::outgoing::Segment;
use crate::platform::{COPY_BUFFER_BYTES, More};
use crate::sender::{SENDFILE_BYTES_MAX, Sender};

/// The most plaintext in one send: the full records that fit into a copy buffer with their headers and tags.
const SEND_PLAINTEXT_BYTES_MAX: usize = COPY_BUFFER_BYTES - 16 * 1024;
/// The time that a peer has to read the alert of a failed handshake and close the connection.
const LINGER: Duration = Duration::from_secs(1);
/// The most bytes that are discarded in that time.
const LINGER_BYTES_MAX: usize = 64 * 1024;

/// The reason why a TLS handshake has failed.
#[derive(Debug, Error)]
pub enum HandshakeError {
    /// The peer sent nothing. It is a port probe, or a server that does not use TLS.
    #[error("the peer closed the connection before it sent any part of a TLS handshake")]
    Silent,
    #[error("the peer closed the connection during the TLS handshake")]
    Closed,
    /// The first bytes are the length of a frame.
    #[error("the peer speaks Kafka's protocol in plaintext instead of TLS")]
    Plaintext,
    #[error("the peer does not speak TLS")]
    NotTls,
    /// One side has rejected the other.
    #[error("{0}")]
    Tls(#[from] rustls::Error),
    #[error("{0}")]
    Io(#[from] io::Error),
}

/// The TLS layer of one connection.
#[derive(Debug)]
pub(crate) struct Tls {
    session: Session,
    pub pool: Arc<BufferPool>,
    /// Whether ciphertext is received into chunks from the pool, rather than into a buffer that grows with it.
    pub receives_into_pool: bool,
    /// Whether the session's receive buffer is such a chunk now.
    holds_chunk: bool,
    /// The end of a decrypted record for which the caller had no room.
    surplus: BytesMut,
    unsent: Option<Records>,
}

/// The ciphertext of the first bytes of the send queue.
#[derive(Debug)]
struct Records {
    buffer: LargeBuffer,
    len: usize,
    sent: usize,
    plaintext_len: usize,
}

impl Tls {
    pub fn new(session: Session, pool: Arc<BufferPool>) -> Box<Self> {
        let surplus = BytesMut::new();
        Box::new(Self { session, pool, receives_into_pool: false, holds_chunk: false, surplus, unsent: None })
    }

    pub fn peer_certificates(&self) -> Option<&[CertificateDer<'static>]> {
        let state = self.session.state();
        // rustls may store the chain before the peer has proved that it holds the key.
        state.peer_certificates().filter(|_| !state.is_handshaking())
    }

    pub async fn handshake(&mut self, stream: &mut Stream) -> Result<(), HandshakeError> {
        let mut first_byte = None;
        let Err(error) = poll_fn(|cx| self.poll_handshake(stream, &mut first_byte, cx)).await else {
            return Ok(());
        };
        if matches!(error, HandshakeError::Tls(_)) && !self.session.control.is_empty() {
            let _ = tokio::time::timeout(LINGER, self.deliver_alert(stream)).await;
        }
        let is_closed = |error: &io::Error| {
            matches!(
                error.kind(),
                ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe
            )
        };
        Err(match (error, first_byte) {
            // A TLS peer begins with an alert or a handshake record.
            (HandshakeError::Io(error), Some(0x15 | 0x16)) if is_closed(&error) => HandshakeError::Closed,
            (HandshakeError::Io(error), None) if is_closed(&error) => HandshakeError::Silent,
            (error, None | Some(0x15 | 0x16)) => error,
            (_, Some(0)) => HandshakeError::Plaintext,
            (_, Some(_)) => HandshakeError::NotTls,
        })
    }

    fn poll_handshake(
        &mut self,
        stream: &mut Stream,
        first_byte: &mut Option<u8>,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), HandshakeError>> {
        loop {
            while self.session.state().is_handshaking()
                && let Some(len) = self.session.next_record_len()
            {
                self.session.decrypt(len, |plaintext| self.surplus.extend_from_slice(plaintext));
            }
            if let Some(failure) = &self.session.failure {
                return Poll::Ready(Err(failure.clone().into()));
            }
            ready!(self.poll_send_control(stream, cx))?;
            if !self.session.state().is_handshaking() {
                return Poll::Ready(Ok(()));
            }
            if ready!(self.poll_fill(stream, cx))? == 0 {
                return Poll::Ready(Err(io::Error::from(ErrorKind::UnexpectedEof).into()));
            }
            *first_byte = first_byte.or(self.session.incoming.first().copied());
        }
    }

    /// Sends the pending alert and waits for the peer to close. Closing a socket with unread bytes resets the
    /// connection, and the peer would then report the reset instead of the alert.
    async fn deliver_alert(&mut self, stream: &mut Stream) -> io::Result<()> {
        poll_fn(|cx| self.poll_send_control(stream, cx)).await?;
        if let Stream::Tcp(socket) = &*stream {
            socket2::SockRef::from(socket).shutdown(Shutdown::Write)?;
        }
        let mut discarded = 0;
        while discarded < LINGER_BYTES_MAX {
            match poll_fn(|cx| stream.poll_read_buf(cx, &mut &mut [0; SMALL_RECEIVE_BYTES][..])).await? {
                0 => break,
                count => discarded += count,
            }
        }
        Ok(())
    }

    /// Ready when [`Self::poll_read`] can make progress.
    pub fn poll_read_ready(&mut self, stream: &Stream, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let has_ended = self.session.is_closed || self.session.failure.is_some();
        if has_ended || !self.surplus.is_empty() || self.session.next_record_len().is_some() {
            return Poll::Ready(Ok(()));
        }
        let readable = stream.poll_read_ready(cx);
        if readable.is_pending() {
            self.release_incoming();
        }
        readable
    }

    /// Decrypts into the contiguous part of `room`, receiving first if necessary. Returns the number of bytes, which is
    /// 0 at the end of the stream.
    ///
    /// An end without close_notify is not an error, because a truncated frame is recognised by its length.
    pub fn poll_read(
        &mut self,
        stream: &mut Stream,
        cx: &mut Context<'_>,
        room: &mut impl BufMut,
    ) -> Poll<io::Result<usize>> {
        loop {
            let count = self.decrypt_into(room);
            if count > 0 {
                if self.session.incoming.is_empty() {
                    self.release_incoming();
                }
                return Poll::Ready(Ok(count));
            }
            self.check()?;
            if self.session.is_closed || ready!(self.poll_fill(stream, cx))? == 0 {
                return Poll::Ready(Ok(0));
            }
        }
    }

    /// Decrypts the received records that fit into `room`, or the start of one that does not.
    fn decrypt_into(&mut self, room: &mut impl BufMut) -> usize {
        let capacity = room.chunk_mut().len();
        let mut count = self.surplus.len().min(capacity);
        if count > 0 {
            room.put_slice(&self.surplus[..count]);
            self.surplus.advance(count);
            if self.surplus.is_empty() {
                self.surplus = BytesMut::new();
            }
        }
        while let Some(len) = self.session.next_record_len()
            && (count == 0 || count + len <= capacity)
        {
            self.session.decrypt(len, |plaintext| {
                let (fitting, rest) = plaintext.split_at(plaintext.len().min(capacity - count));
                room.put_slice(fitting);
                count += fitting.len();
                self.surplus.extend_from_slice(rest);
            });
        }
        count
    }

    /// Receives ciphertext once. Returns the number of bytes, which is 0 at the end of the stream.
    fn poll_fill(&mut self, stream: &mut Stream, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        if !self.receives_into_pool {
            self.session.incoming.reserve(SMALL_RECEIVE_BYTES);
        } else if self.session.incoming.capacity() - self.session.incoming.len() < CHUNK_BYTES / 2 {
            ready!(self.poll_read_ready(stream, cx))?;
            self.pool.renew(&mut self.session.incoming);
            self.holds_chunk = true;
        }
        let received = stream.poll_read_buf(cx, &mut self.session.incoming);
        if received.is_pending() {
            self.release_incoming();
        }
        received
    }

    /// Gives up the receive buffer. An incomplete record is kept.
    fn release_incoming(&mut self) {
        if std::mem::take(&mut self.holds_chunk) {
            self.pool.release(&mut self.session.incoming);
        } else if self.session.incoming.is_empty() {
            self.session.incoming = BytesMut::new();
        }
    }

    /// Encrypts and sends as much of the queue as the socket accepts. Ready when the queue is empty.
    pub fn poll_flush(
        &mut self,
        stream: &Stream,
        sender: &mut Sender,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        let queued = sender.outgoing.len();
        loop {
            if let Some(records) = &mut self.unsent {
                let is_last = sender.outgoing.len() == records.plaintext_len as u64;
                let more = if is_last { More::None } else { More::Follows };
                while records.sent < records.len {
                    let rest = &records.buffer.bytes[records.sent..records.len];
                    records.sent += accepted(ready!(stream.poll_write(cx, rest, more))?)?;
                }
                sender.advance(records.plaintext_len);
                self.unsent = None;
            }
            ready!(self.poll_send_control(stream, cx))?;
            if sender.outgoing.is_empty() {
                return Poll::Ready(Ok(()));
            }
            // Yield, or a peer that reads as fast as this side encrypts would monopolize the thread.
            if queued - sender.outgoing.len() >= SENDFILE_BYTES_MAX {
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            self.unsent = Some(ready!(self.poll_encrypt(sender, cx))?);
        }
    }

    /// Encrypts the first bytes of the queue. Neighbouring segments share records.
    fn poll_encrypt(&mut self, sender: &mut Sender, cx: &mut Context<'_>) -> Poll<io::Result<Records>> {
        let mut copy;
        let plaintext = match sender.outgoing.front() {
            Some(Segment::Bytes(bytes))
                if sender.outgoing.count() == 1 || bytes.len() >= SEND_PLAINTEXT_BYTES_MAX =>
            {
                &bytes[..bytes.len().min(SEND_PLAINTEXT_BYTES_MAX)]
            }
            _ => {
                copy = self.pool.large(COPY_BUFFER_BYTES);
                let len = ready!(sender.poll_copy(&mut copy.bytes[..SEND_PLAINTEXT_BYTES_MAX], cx))?;
                &copy.bytes[..len]
            }
        };
        let mut buffer = self.pool.large(COPY_BUFFER_BYTES);
        let len = self.session.encrypt(plaintext, &mut buffer.bytes).map_err(invalid_data)?;
        Poll::Ready(Ok(Records { buffer, len, sent: 0, plaintext_len: plaintext.len() }))
    }

    fn poll_send_control(&mut self, stream: &Stream, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let control = &mut self.session.control;
        while !control.is_empty() {
            let count = accepted(ready!(stream.poll_write(cx, control, More::None))?)?;
            control.advance(count);
            if control.is_empty() {
                *control = BytesMut::new();
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Returns the error that has ended the session, if any.
    fn check(&self) -> io::Result<()> {
        self.session.failure.clone().map_or(Ok(()), |failure| Err(invalid_data(failure)))
    }

    /// Sends the pending alert or close_notify, if the socket accepts it at once and no record is partly sent.
    pub fn close(&mut self, stream: &Stream) {
        if self.unsent.is_some() {
            return;
        }
        // Room for the alert, and for a key update that may precede it.
        let mut records = [0; 128];
        if let Ok(len) = self.session.close(&mut records) {
            self.session.control.extend_from_slice(&records[..len]);
        }
        let _ = self.poll_send_control(stream, &mut Context::from_waker(Waker::noop()));
    }
}

fn accepted(count: usize) -> io::Result<usize> {
    if count == 0 { Err(ErrorKind::WriteZero.into()) } else { Ok(count) }
}

fn invalid_data(error: rustls::Error) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, error)
}
