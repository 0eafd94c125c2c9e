//! The byte level of a connection: request bytes out, response frames in.
//!
//! Frames are slices of the receive buffer, so their contents are not copied.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use ottla_transport::{Connection, FrameError, Received};
use tokio::time::{Instant, Sleep, sleep_until};

use crate::diagnosis;

/// A framed socket that counts the bytes queued on it.
#[derive(Debug)]
pub(crate) struct Channel {
    socket: Connection,
    queued_bytes: u64,
    pause: Option<Pause>,
}

/// A period in which newly queued bytes are withheld from the socket.
#[derive(Debug)]
struct Pause {
    end: Pin<Box<Sleep>>,
    held: Vec<Bytes>,
    held_bytes: u64,
}

impl Channel {
    pub fn new(socket: Connection) -> Self {
        Self { socket, queued_bytes: 0, pause: None }
    }

    /// Queues part of a request. The next [`Self::poll_flush`] or [`Self::poll_frame`] sends it.
    pub fn push(&mut self, bytes: Bytes) {
        self.queued_bytes += bytes.len() as u64;
        match &mut self.pause {
            None => self.socket.outgoing().push_bytes(bytes),
            Some(pause) => {
                pause.held_bytes += bytes.len() as u64;
                pause.held.push(bytes);
            }
        }
    }

    /// Withholds the bytes that are queued from now on until `end`. Bytes that were queued earlier are still sent.
    pub fn pause_until(&mut self, end: Instant) {
        match &mut self.pause {
            Some(pause) => pause.end.as_mut().reset(end),
            None => {
                self.pause = Some(Pause { end: Box::pin(sleep_until(end)), held: Vec::new(), held_bytes: 0 })
            }
        }
    }

    /// Returns the number of bytes ever queued, whether sent or not.
    pub fn queued_bytes(&self) -> u64 {
        self.queued_bytes
    }

    /// Returns the number of bytes ever written to the socket.
    pub fn sent_bytes(&mut self) -> u64 {
        self.queued_bytes - self.socket.outgoing().len() - self.held_bytes()
    }

    fn held_bytes(&self) -> u64 {
        self.pause.as_ref().map_or(0, |pause| pause.held_bytes)
    }

    /// Writes queued bytes to the socket. Ready when all are written, including those that a pause has withheld.
    pub fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if let Some(ended) = self.pause.take_if(|pause| pause.end.as_mut().poll(cx).is_ready()) {
            ended.held.into_iter().for_each(|bytes| self.socket.outgoing().push_bytes(bytes));
        }
        ready!(self.socket.poll_flush(cx))?;
        if self.held_bytes() == 0 { Poll::Ready(Ok(())) } else { Poll::Pending }
    }

    /// Sends queued bytes and returns the next frame, without its length prefix. Fails with `UnexpectedEof` if the peer
    /// closed the connection.
    pub fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Bytes>> {
        self.poll_frame_undiagnosed(cx).map_err(|error| {
            let frame_error = error.get_ref().and_then(|inner| inner.downcast_ref::<FrameError>()).copied();
            frame_error.map_or(error, diagnosis::of_frame)
        })
    }

    fn poll_frame_undiagnosed(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Bytes>> {
        loop {
            if let Some(frame) = self.socket.next_frame()? {
                return Poll::Ready(Ok(frame));
            }
            // Responses may arrive while later requests still wait for room in the socket.
            let _ = self.poll_flush(cx)?;
            if ready!(self.socket.poll_receive(cx))? == Received::Closed {
                let closed = io::Error::new(io::ErrorKind::UnexpectedEof, "the peer closed the connection");
                return Poll::Ready(Err(closed));
            }
        }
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
