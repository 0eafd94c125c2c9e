//! Waits for the first message of a connection while its bytes stay in the socket, so that a peer that stalls before
//! the end of that message holds no buffer.

use std::future::poll_fn;
use std::io;
use std::time::Duration;

use rustix::net::{RecvFlags, recv};
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::network::Stream;

/// The most bytes that are awaited. They fit into the smallest receive window.
const AWAITED_BYTES_MAX: usize = 512;

/// What a peer is expected to send first.
#[derive(Clone, Copy, Debug)]
pub enum FirstMessage {
    TlsRecord,
    Frame { bytes_max: usize },
}

impl FirstMessage {
    /// Waits until the message has arrived, or the beginning of a long one, or until a read would find an error or the
    /// end of the stream. Returns `false` if no byte arrives for `idle_max`.
    pub(crate) async fn arrives(self, stream: &Stream, idle_max: Duration) -> bool {
        let Stream::Tcp(socket) = stream else {
            return timeout(idle_max, poll_fn(|cx| stream.poll_read_ready(cx))).await.is_ok();
        };
        while let Ok(ready) = timeout(idle_max, socket.ready(Interest::READABLE)).await {
            if !ready.is_ok_and(|ready| !ready.is_read_closed() && self.is_pending(socket)) {
                return true;
            }
        }
        false
    }

    /// Returns whether more bytes must arrive, and clears the socket's readiness if so.
    fn is_pending(self, socket: &TcpStream) -> bool {
        let peeked = socket.try_io(Interest::READABLE, || {
            let mut head = [0; AWAITED_BYTES_MAX];
            match recv(socket, &mut head[..], RecvFlags::PEEK)?.0 {
                len @ 1..AWAITED_BYTES_MAX if self.is_valid_prefix(&head[..len]) => {
                    Err(io::ErrorKind::WouldBlock.into())
                }
                _ => Ok(()),
            }
        });
        peeked.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
    }

    /// Returns whether `head` is the beginning of the message, but not all of it.
    fn is_valid_prefix(self, head: &[u8]) -> bool {
        match (self, head) {
            (Self::TlsRecord, [0x16, 3, _, high, low, body @ ..]) => {
                (body.len() + 1..=1 << 14).contains(&usize::from(u16::from_be_bytes([*high, *low])))
            }
            (Self::TlsRecord, _) => matches!(head, [0x16] | [0x16, 3, ..]),
            (Self::Frame { bytes_max }, _) => head.split_first_chunk().is_none_or(|(len, body)| {
                (body.len() + 1..=bytes_max).contains(&(u32::from_be_bytes(*len) as usize))
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn only_a_valid_and_incomplete_message_is_awaited_and_no_byte_is_consumed() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let frame = FirstMessage::Frame { bytes_max: 9 };
        for (message, sent, is_awaited) in [
            (frame, &[0][..], true),
            (frame, &[0, 0, 0, 2, 7], true),
            (frame, &[0, 0, 0, 1, 7], false),
            (frame, &[0, 0, 0, 10], false),
            (FirstMessage::TlsRecord, &[0x16], true),
            (FirstMessage::TlsRecord, &[0x16, 3, 1, 0, 2, 7], true),
            (FirstMessage::TlsRecord, &[0x16, 3, 1, 0, 1, 7], false),
            (FirstMessage::TlsRecord, b"GET /", false),
        ] {
            let mut peer = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            peer.write_all(sent).await.unwrap();
            let socket = listener.accept().await.unwrap().0;
            socket.readable().await.unwrap();
            let (mut stream, mut received) = (Stream::Tcp(socket), Vec::new());
            assert_eq!(message.arrives(&stream, Duration::ZERO).await, !is_awaited, "{sent:?}");
            drop(peer);
            assert!(message.arrives(&stream, Duration::MAX).await);
            stream.read_to_end(&mut received).await.unwrap();
            assert_eq!(received, sent);
        }
    }
}
