//! A socket whose writes fail once the peer has stopped reading, so that it cannot hold a response for ever.
//! It also reports a close that follows bytes which have not been read.

use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Sleep, sleep};

/// The interval at which a [`CloseWatch`] checks its socket.
const CLOSE_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// A socket with a limit on the time that one write may wait.
pub(crate) struct WriteTimeout {
    /// Only the connection's task locks it.
    stream: Arc<Mutex<TcpStream>>,
    timeout: Duration,
    /// Set while a write waits.
    deadline: Option<Pin<Box<Sleep>>>,
}

impl WriteTimeout {
    pub fn new(stream: TcpStream, timeout: Duration) -> Self {
        Self { stream: Arc::new(Mutex::new(stream)), timeout, deadline: None }
    }

    pub fn close_watch(&self) -> CloseWatch {
        CloseWatch(Arc::clone(&self.stream))
    }
}

/// Notices that the peer has closed a socket. hyper does so only if no further bytes follow the current request.
pub(crate) struct CloseWatch(Arc<Mutex<TcpStream>>);

impl CloseWatch {
    pub async fn closed(&self) {
        // A socket with unread bytes is always ready, so there is no event to wait for.
        loop {
            sleep(CLOSE_CHECK_INTERVAL).await;
            if self.is_closed() {
                return;
            }
        }
    }

    fn is_closed(&self) -> bool {
        let stream = self.0.lock();
        let readiness = pin!(stream.ready(Interest::READABLE)).poll(&mut Context::from_waker(Waker::noop()));
        matches!(readiness, Poll::Ready(Ok(ready)) if ready.is_read_closed())
    }
}

impl AsyncRead for WriteTimeout {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, room: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.stream.lock()).poll_read(cx, room)
    }
}

impl AsyncWrite for WriteTimeout {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut *self.stream.lock()).poll_write_vectored(cx, slices);
        if let Poll::Ready(written) = polled {
            self.deadline = None;
            return Poll::Ready(written);
        }
        let timeout = self.timeout;
        ready!(self.deadline.get_or_insert_with(|| Box::pin(sleep(timeout))).as_mut().poll(cx));
        Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, "the peer does not read its response")))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.stream.lock()).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.stream.lock()).poll_shutdown(cx)
    }
}
