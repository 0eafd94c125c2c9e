//! The source of connections: TCP, or in-memory pipes when a whole cluster runs in one process.

pub(crate) mod congestion;
pub(crate) mod listener;
pub(crate) mod loopback;

use std::fmt::Debug;
use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::BufMut;
use tokio::io::{AsyncRead, AsyncReadExt, Interest, ReadBuf};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use self::congestion::CongestionControl;
use self::listener::{ListenError, TcpPort};
use crate::platform::{self, More};

/// The boxed future of an object-safe trait. It is allocated once per connection, so its cost is negligible.
pub type Pending<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The options for opening a listener.
#[derive(Clone, Copy, Debug)]
pub struct ListenOptions<'a> {
    /// Empty for every address of the machine.
    pub host: &'a str,
    /// 0 for any free port.
    pub port: u16,
    pub backlog: i32,
    /// `None` leaves the choice to the system.
    pub send_buffer_bytes: Option<usize>,
    /// `None` leaves the choice to the system.
    pub receive_buffer_bytes: Option<usize>,
}

/// A network that a node listens on and connects through.
pub trait Network: Debug + Send + Sync {
    /// Reserves a port without listening on it yet.
    fn bind<'a>(&'a self, options: ListenOptions<'a>)
    -> Pending<'a, Result<Box<dyn BoundPort>, ListenError>>;

    fn connect<'a>(&'a self, host: &'a str, port: u16) -> Pending<'a, io::Result<Stream>>;
}

/// A reserved port that does not accept connections yet.
pub trait BoundPort: Debug + Send + Sync {
    /// Sets the algorithm with which connections begin. [`CongestionControl::apply`] reports a failure.
    fn set_congestion_control(&mut self, _: &CongestionControl) {}

    fn local_addr(&self) -> io::Result<SocketAddr>;

    /// Starts listening. Incoming connections queue until they are accepted.
    fn listen(self: Box<Self>) -> Result<Box<dyn Acceptor>, ListenError>;
}

/// An open port.
pub trait Acceptor: Debug + Send + Sync {
    /// Waits for the next connection. Errors are those of `accept(2)`, such as too many open files.
    fn accept(&self) -> Pending<'_, io::Result<(Stream, SocketAddr)>>;
}

/// The operating system's TCP.
#[derive(Clone, Copy, Debug, Default)]
pub struct Tcp;

impl Network for Tcp {
    fn bind<'a>(
        &'a self,
        options: ListenOptions<'a>,
    ) -> Pending<'a, Result<Box<dyn BoundPort>, ListenError>> {
        Box::pin(async move {
            let port: Box<dyn BoundPort> = Box::new(TcpPort::bind(options).await?);
            Ok(port)
        })
    }

    fn connect<'a>(&'a self, host: &'a str, port: u16) -> Pending<'a, io::Result<Stream>> {
        Box::pin(async move {
            let stream = connect(tokio::net::lookup_host((host, port)).await?.collect()).await?;
            platform::configure(&stream)?;
            Ok(Stream::Tcp(stream))
        })
    }
}

/// The delay before the next address is tried concurrently with the earlier ones (RFC 8305).
const NEXT_ADDRESS_AFTER: Duration = Duration::from_millis(250);

/// Connects to the first address that accepts. An address that drops packets does not use up the whole timeout.
async fn connect(addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
    if let [only] = addresses[..] {
        return TcpStream::connect(only).await;
    }
    let mut left = addresses.into_iter();
    let mut attempts = JoinSet::new();
    let mut last = io::Error::new(io::ErrorKind::NotFound, "the host name resolves to no address");
    loop {
        if let Some(next) = left.next() {
            attempts.spawn(TcpStream::connect(next));
        }
        let ended = match left.len() {
            0 => attempts.join_next().await,
            _ => match tokio::time::timeout(NEXT_ADDRESS_AFTER, attempts.join_next()).await {
                Ok(ended) => ended,
                Err(_) => continue,
            },
        };
        match ended {
            Some(Ok(Ok(stream))) => return Ok(stream),
            Some(Ok(Err(error))) => last = error,
            Some(Err(error)) => last = error.into(),
            None => return Err(last),
        }
    }
}

/// A bidirectional byte stream that is not a socket. Dropping it closes it.
pub trait Pipe: Debug + Send + Sync {
    /// Ready when a read would return data, the end of the stream or an error.
    fn poll_read_ready(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>>;

    /// Reads the available bytes into `room`. Leaves it unchanged at the end of the stream.
    fn poll_read(&self, cx: &mut Context<'_>, room: &mut ReadBuf<'_>) -> Poll<io::Result<()>>;

    /// Writes some of `bytes` and returns how many were accepted.
    fn poll_write(&self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>>;
}

/// The byte stream underneath a connection.
#[derive(Debug)]
pub enum Stream {
    Tcp(TcpStream),
    Pipe(Box<dyn Pipe>),
}

impl From<TcpStream> for Stream {
    fn from(stream: TcpStream) -> Self {
        Self::Tcp(stream)
    }
}

impl Stream {
    /// Moves a socket to the current runtime's `epoll`. After an error, such as a lack of descriptors, it stays where
    /// it is and keeps working.
    pub(crate) fn register_here(&mut self) -> io::Result<()> {
        if let Self::Tcp(stream) = self {
            *stream = TcpStream::from_std(stream.as_fd().try_clone_to_owned()?.into())?;
        }
        Ok(())
    }

    pub(crate) fn poll_read_ready(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self {
            Self::Tcp(stream) => stream.poll_read_ready(cx),
            Self::Pipe(pipe) => pipe.poll_read_ready(cx),
        }
    }

    /// Receives once into `room`. Returns the number of bytes, which is 0 at the end of the stream.
    pub(crate) fn poll_read_buf(
        &mut self,
        cx: &mut Context<'_>,
        room: &mut impl BufMut,
    ) -> Poll<io::Result<usize>> {
        pin!(self.read_buf(room)).poll(cx)
    }

    /// Sends some of `bytes` and returns how many were accepted.
    pub(crate) fn poll_write(
        &self,
        cx: &mut Context<'_>,
        bytes: &[u8],
        more: More,
    ) -> Poll<io::Result<usize>> {
        let stream = match self {
            Self::Tcp(stream) => stream,
            Self::Pipe(pipe) => return pipe.poll_write(cx, bytes),
        };
        let flags = platform::send_flags(more);
        loop {
            match stream.try_io(Interest::WRITABLE, || Ok(rustix::net::send(stream, bytes, flags)?)) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    ready!(stream.poll_write_ready(cx))?
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                sent => return Poll::Ready(sent),
            }
        }
    }
}

impl AsyncRead for Stream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, room: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tcp(stream) => Pin::new(stream).poll_read(cx, room),
            Self::Pipe(pipe) => pipe.poll_read(cx, room),
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::{TcpListener, TcpSocket};

    use super::*;

    #[tokio::test]
    async fn unresponsive_address_does_not_block_the_others() {
        // This listener never accepts. Once its backlog is full, the kernel drops further attempts.
        let silent = TcpSocket::new_v4().unwrap();
        silent.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let silent = silent.listen(0).unwrap();
        let address = silent.local_addr().unwrap();
        let mut queue = Vec::new();
        while let Ok(connected) =
            tokio::time::timeout(Duration::from_millis(200), TcpStream::connect(address)).await
        {
            queue.push(connected.unwrap());
        }
        let listening = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let closed = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
        let all = vec![address, closed, listening.local_addr().unwrap()];
        let stream = tokio::time::timeout(Duration::from_secs(20), connect(all))
            .await
            .expect("connect timed out")
            .unwrap();
        assert_eq!(stream.peer_addr().unwrap(), listening.local_addr().unwrap());
        assert!(connect(vec![closed, closed]).await.is_err());
        assert!(connect(Vec::new()).await.is_err());
    }
}
