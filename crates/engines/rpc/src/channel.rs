//! The byte level of a connection: request bytes out, response frames in.
//!
//! Frames are slices of the receive buffer, so their contents are not copied.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::{fmt, io};

use bytes::Bytes;
use ottla_transport::{Connection, Received};
use tokio::time::{Instant, Sleep, sleep_until};

/// A framed socket that counts the bytes queued on it, and can withhold them.
pub(crate) struct Channel {
    pub socket: Connection,
    queued_bytes: u64,
    /// The bytes of all frames received, with their length prefixes.
    pub received_bytes: u64,
    /// The end of a throttle. Newly queued bytes are withheld until then.
    pause: Option<Pin<Box<Sleep>>>,
    /// Whether bytes are withheld for a re-authentication.
    pub is_suspended: bool,
    held: Vec<Bytes>,
    held_bytes: u64,
}

impl Channel {
    pub fn new(socket: Connection) -> Self {
        Self {
            socket,
            queued_bytes: 0,
            received_bytes: 0,
            pause: None,
            is_suspended: false,
            held: Vec::new(),
            held_bytes: 0,
        }
    }

    pub fn is_tls(&self) -> bool {
        self.socket.is_tls()
    }

    /// Queues part of a request. The next [`Self::poll_flush`] or [`Self::poll_frame`] sends it.
    pub fn push(&mut self, bytes: Bytes) {
        self.queued_bytes += bytes.len() as u64;
        if self.pause.is_some() || self.is_suspended || self.has_held() {
            self.held_bytes += bytes.len() as u64;
            self.held.push(bytes);
        } else {
            self.socket.outgoing().push_bytes(bytes);
        }
    }

    /// Queues part of a request ahead of the withheld bytes. It is not counted.
    pub fn push_ahead(&mut self, bytes: Bytes) {
        self.socket.outgoing().push_bytes(bytes);
    }

    /// Withholds the bytes that are queued from now on until `end`. Bytes that were queued earlier are still sent.
    pub fn pause_until(&mut self, end: Instant) {
        match &mut self.pause {
            Some(pause) => pause.as_mut().reset(end),
            None => self.pause = Some(Box::pin(sleep_until(end))),
        }
    }

    /// Returns whether any bytes are withheld.
    pub fn has_held(&self) -> bool {
        !self.held.is_empty()
    }

    /// Returns the number of bytes ever queued, whether sent or not.
    pub fn queued_bytes(&self) -> u64 {
        self.queued_bytes
    }

    /// Returns the number of those bytes that have been written to the socket. It is too low while bytes from
    /// [`Self::push_ahead`] are unsent.
    pub fn sent_bytes(&mut self) -> u64 {
        (self.queued_bytes - self.held_bytes).saturating_sub(self.socket.outgoing().len())
    }

    /// Writes queued bytes to the socket. Ready when all are written, including the withheld ones.
    pub fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.pause.take_if(|pause| pause.as_mut().poll(cx).is_ready());
        if self.has_held() && self.pause.is_none() && !self.is_suspended {
            self.held_bytes = 0;
            self.held.drain(..).for_each(|bytes| self.socket.outgoing().push_bytes(bytes));
        }
        ready!(self.socket.poll_flush(cx))?;
        if self.has_held() { Poll::Pending } else { Poll::Ready(Ok(())) }
    }

    /// Sends queued bytes and returns the next frame, without its length prefix. Fails with `UnexpectedEof` if the peer
    /// closed the connection.
    pub fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Bytes>> {
        loop {
            if let Some(frame) = self.socket.next_frame()? {
                self.received_bytes += (size_of::<i32>() + frame.len()) as u64;
                return Poll::Ready(Ok(frame));
            }
            // Responses may arrive while later requests still wait for room in the socket.
            if let Poll::Ready(Err(error)) = self.poll_flush(cx) {
                // A TLS peer sends an alert with the cause before it closes. The receive then ends with that.
                let is_closed =
                    matches!(error.kind(), io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset);
                if !(is_closed && self.is_tls()) {
                    return Poll::Ready(Err(error));
                }
            }
            if ready!(self.socket.poll_receive(cx))? == Received::Closed {
                let closed = io::Error::new(io::ErrorKind::UnexpectedEof, "the peer closed the connection");
                return Poll::Ready(Err(closed));
            }
        }
    }
}

/// Omits the buffers, which may hold credentials.
impl fmt::Debug for Channel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Channel")
            .field("queued_bytes", &self.queued_bytes)
            .field("held_bytes", &self.held_bytes)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;
    use crate::RpcNetwork;
    use crate::mock_peer::Listener;

    async fn next_frame(channel: &mut Channel) -> io::Result<Bytes> {
        poll_fn(|cx| channel.poll_frame(cx)).await
    }

    #[tokio::test]
    async fn queued_bytes_are_counted_and_frames_arrive_in_order() {
        let listener = Listener::bind().await;
        let peer = async {
            let mut stream = listener.accept().await.stream;
            let mut requests = [0; 6];
            stream.read_exact(&mut requests).await.unwrap();
            assert_eq!(&requests, b"abcdef");
            stream.write_all(&[0, 0, 0, 2, b'o', b'k', 0, 0, 0]).await.unwrap();
            stream.write_all(&[1, b'x']).await.unwrap();
        };
        let client = async {
            let mut channel = Channel::new(RpcNetwork::new().open(&listener.address).await.unwrap());
            channel.push(Bytes::from_static(b"abc"));
            channel.push(Bytes::from_static(b"def"));
            assert_eq!((channel.queued_bytes(), channel.sent_bytes()), (6, 0));
            poll_fn(|cx| channel.poll_flush(cx)).await.unwrap();
            assert_eq!(channel.sent_bytes(), 6);
            assert_eq!(next_frame(&mut channel).await.unwrap(), "ok");
            assert_eq!(next_frame(&mut channel).await.unwrap(), "x");
            assert_eq!(next_frame(&mut channel).await.unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
        };
        tokio::join!(peer, client);
    }

    #[tokio::test]
    async fn oversized_frame_and_closed_port_are_errors() {
        let (listener, network) = (Listener::bind().await, RpcNetwork::new());
        let address = listener.address.clone();
        let (mut peer, socket) = tokio::join!(listener.accept(), network.open(&address));
        peer.stream.write_all(&i32::MAX.to_be_bytes()).await.unwrap();
        let error = next_frame(&mut Channel::new(socket.unwrap())).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
        drop(listener);
        assert_eq!(network.open(&address).await.unwrap_err().kind(), io::ErrorKind::ConnectionRefused);
    }
}
