//! Where connections come from: the machine's TCP, or pipes in memory where a whole cluster lives in one process.

use std::fmt::Debug;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, ReadBuf};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use crate::listener::{ListenError, TcpPort};
use crate::platform;

/// A future of an object-safe trait; once per connection, so its allocation is nobody's cost.
pub type Pending<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// What a listener is opened with.
#[derive(Clone, Copy, Debug)]
pub struct ListenOptions<'a> {
    /// Empty for every address of the machine.
    pub host: &'a str,
    /// 0 for any that is free.
    pub port: u16,
    pub backlog: i32,
    /// `None` leaves the choice to the system.
    pub send_buffer_bytes: Option<usize>,
    /// `None` leaves the choice to the system.
    pub receive_buffer_bytes: Option<usize>,
}

/// A network that a node listens on and connects through.
pub trait Network: Debug + Send + Sync {
    /// Takes a port, so that nobody else has it.
    fn bind<'a>(&'a self, options: ListenOptions<'a>)
    -> Pending<'a, Result<Box<dyn BoundPort>, ListenError>>;

    fn connect<'a>(&'a self, host: &'a str, port: u16) -> Pending<'a, io::Result<Stream>>;
}

/// A port where connections are refused yet.
pub trait BoundPort: Debug + Send + Sync {
    fn local_addr(&self) -> io::Result<SocketAddr>;

    /// Lets connections come, which wait to be accepted.
    fn listen(self: Box<Self>) -> Result<Box<dyn Acceptor>, ListenError>;
}

/// An open port.
pub trait Acceptor: Debug + Send + Sync {
    /// Waits for the next connection. Errors are those of `accept(2)`, such as too many open files.
    fn accept(&self) -> Pending<'_, io::Result<(Stream, SocketAddr)>>;
}

/// The machine's own network.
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

/// How long an address has to itself before the next one is tried beside it (RFC 8305).
const NEXT_ADDRESS_AFTER: Duration = Duration::from_millis(250);

/// Connects to the first address that answers: one that swallows packets does not use up the others' time.
async fn connect(addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
    if let [only] = addresses[..] {
        return TcpStream::connect(only).await;
    }
    let mut left = addresses.into_iter();
    let mut attempts = JoinSet::new();
    let mut last = io::Error::new(io::ErrorKind::NotFound, "the name has no address");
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

/// A byte pipe in both directions that is no socket. Dropping it closes it.
pub trait Pipe: Debug + Send + Sync {
    /// Whether a read would bring something, the end or an error.
    fn poll_read_ready(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>>;

    /// Fills `room` with what has arrived; leaves it as it is when the peer will send nothing more.
    fn poll_read(&self, cx: &mut Context<'_>, room: &mut ReadBuf<'_>) -> Poll<io::Result<()>>;

    /// How many of the bytes were taken.
    fn poll_write(&self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>>;
}

/// A connection's two ways.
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
    pub(crate) fn poll_read_ready(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self {
            Self::Tcp(stream) => stream.poll_read_ready(cx),
            Self::Pipe(pipe) => pipe.poll_read_ready(cx),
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
    async fn an_address_that_does_not_answer_holds_up_no_other() {
        // Nobody accepts there: when its queue is full the system drops what comes.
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
        let answering = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let refusing = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
        let all = vec![address, refusing, answering.local_addr().unwrap()];
        let stream =
            tokio::time::timeout(Duration::from_secs(20), connect(all)).await.expect("in time").unwrap();
        assert_eq!(stream.peer_addr().unwrap(), answering.local_addr().unwrap());
        assert!(connect(vec![refusing, refusing]).await.is_err());
        assert!(connect(Vec::new()).await.is_err());
    }
}
