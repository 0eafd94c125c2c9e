//! Listening sockets.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use socket2::{Domain, Protocol, Socket, Type};
use thiserror::Error;
use tokio::net::{TcpListener, lookup_host};

use crate::network::{Acceptor, BoundPort, CongestionControl, ListenOptions, Pending, Stream, congestion};
use crate::platform;

/// The listen backlog for a port that any peer can reach. With a short one, a burst from one address makes the kernel
/// drop the connection attempts of all others. Linux lowers it to `net.core.somaxconn`.
pub const LISTEN_BACKLOG: i32 = 4096;

/// A listener could not be opened.
#[derive(Debug, Error)]
pub enum ListenError {
    #[error("cannot resolve the address {host}:{port} to listen on: {source}")]
    Resolve { host: String, port: u16, source: io::Error },
    #[error("cannot listen on {address}: the port is in use by another process")]
    InUse { address: SocketAddr },
    #[error("cannot listen on {address}: {source}")]
    Bind { address: SocketAddr, source: io::Error },
}

impl ListenError {
    fn of(address: SocketAddr, source: io::Error) -> Self {
        match source.kind() {
            io::ErrorKind::AddrInUse => Self::InUse { address },
            _ => Self::Bind { address, source },
        }
    }
}

/// A socket that is bound but not listening.
#[derive(Debug)]
pub(crate) struct TcpPort {
    socket: Socket,
    address: SocketAddr,
    backlog: i32,
    send_buffer_bytes: Option<usize>,
    receive_buffer_bytes: Option<usize>,
    has_replaced_bbr: bool,
}

impl TcpPort {
    pub async fn bind(options: ListenOptions<'_>) -> Result<Self, ListenError> {
        let ListenOptions { host, port, backlog, send_buffer_bytes, receive_buffer_bytes } = options;
        let address = address_of(host, port).await.map_err(|source| ListenError::Resolve {
            host: host.to_owned(),
            port,
            source,
        })?;
        let bind = |reuses| -> io::Result<Socket> {
            let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
            if address.is_ipv6() {
                socket.set_only_v6(false)?;
            }
            socket.set_reuse_address(reuses)?;
            if let Some(bytes) = receive_buffer_bytes {
                socket.set_recv_buffer_size(bytes)?;
            }
            socket.set_nonblocking(true)?;
            socket.bind(&address.into())?;
            // Linux lets several sockets with SO_REUSEADDR bind the same address as long as none of them listens.
            socket.set_reuse_address(false)?;
            Ok(socket)
        };
        // Use SO_REUSEADDR only if closed connections still occupy the port. Linux remembers that a port first bound
        // with it may be shared, even after the option is cleared.
        let socket =
            bind(false).or_else(|_| bind(true)).map_err(|source| ListenError::of(address, source))?;
        Ok(Self {
            socket,
            address,
            backlog,
            send_buffer_bytes,
            receive_buffer_bytes,
            has_replaced_bbr: false,
        })
    }
}

/// Chooses the listen address as Java does. A wildcard host means a dual-stack IPv6 socket if the machine supports
/// IPv6. For a host name, an IPv4 address is preferred.
async fn address_of(host: &str, port: u16) -> io::Result<SocketAddr> {
    if host.is_empty() || host.parse().is_ok_and(|address: IpAddr| address.is_unspecified()) {
        let knows_ipv6 = Socket::new(Domain::IPV6, Type::STREAM, Some(Protocol::TCP)).is_ok();
        let every: IpAddr =
            if knows_ipv6 { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() };
        return Ok((every, port).into());
    }
    let addresses = lookup_host((host, port)).await?;
    addresses.min_by_key(SocketAddr::is_ipv6).ok_or_else(|| io::ErrorKind::NotFound.into())
}

impl BoundPort for TcpPort {
    fn set_congestion_control(&mut self, control: &CongestionControl) {
        self.has_replaced_bbr =
            *control == CongestionControl::Auto && congestion::replace_bbr(&self.socket).unwrap_or(false);
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()?.as_socket().ok_or_else(|| io::ErrorKind::Unsupported.into())
    }

    fn listen(self: Box<Self>) -> Result<Box<dyn Acceptor>, ListenError> {
        let Self { socket, address, backlog, send_buffer_bytes, receive_buffer_bytes, has_replaced_bbr } =
            *self;
        // Accepted sockets inherit SO_REUSEADDR, so that recently closed ones do not block the port at the next start.
        let socket = socket
            .set_reuse_address(true)
            .and_then(|()| socket.listen(backlog))
            .and_then(|()| TcpListener::from_std(socket.into()))
            .map_err(|source| ListenError::of(address, source))?;
        Ok(Box::new(TcpAcceptor { socket, send_buffer_bytes, receive_buffer_bytes, has_replaced_bbr }))
    }
}

/// A listening socket.
#[derive(Debug)]
struct TcpAcceptor {
    socket: TcpListener,
    send_buffer_bytes: Option<usize>,
    receive_buffer_bytes: Option<usize>,
    has_replaced_bbr: bool,
}

impl Acceptor for TcpAcceptor {
    fn accept(&self) -> Pending<'_, io::Result<(Stream, SocketAddr)>> {
        Box::pin(async move {
            let (stream, peer) = self.socket.accept().await?;
            platform::configure(&stream)?;
            let socket = socket2::SockRef::from(&stream);
            if let Some(bytes) = self.send_buffer_bytes {
                socket.set_send_buffer_size(bytes)?;
            }
            if let Some(bytes) = self.receive_buffer_bytes {
                socket.set_recv_buffer_size(bytes)?;
            }
            // Report an IPv4-mapped IPv6 address as plain IPv4.
            let peer = SocketAddr::new(peer.ip().to_canonical(), peer.port());
            if self.has_replaced_bbr {
                // Reno works too.
                let _ = congestion::restore_if_distant(&stream, peer.ip());
            }
            Ok((Stream::Tcp(stream), peer))
        })
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpStream;

    use super::*;

    async fn listen(host: &str) -> (SocketAddr, Box<dyn Acceptor>) {
        let options =
            ListenOptions { host, port: 0, backlog: 1, send_buffer_bytes: None, receive_buffer_bytes: None };
        let port = Box::new(TcpPort::bind(options).await.unwrap());
        (port.local_addr().unwrap(), port.listen().unwrap())
    }

    #[tokio::test]
    async fn wildcard_listener_accepts_ipv4_and_ipv6() {
        for host in ["", "0.0.0.0", "::"] {
            let (address, acceptor) = listen(host).await;
            for peer in ["127.0.0.1", "::1"].map(|peer| peer.parse::<IpAddr>().unwrap()) {
                // Only if the machine has this address.
                if std::net::TcpListener::bind((peer, 0)).is_ok() {
                    let _stream = TcpStream::connect((peer, address.port())).await.unwrap();
                    assert_eq!(acceptor.accept().await.unwrap().1.ip(), peer);
                }
            }
        }
    }

    /// A broker loads its logs between binding a port and listening on it.
    #[tokio::test]
    async fn bound_port_is_exclusive_before_it_listens() {
        let options = |port| ListenOptions {
            host: "127.0.0.1",
            port,
            backlog: 1,
            send_buffer_bytes: None,
            receive_buffer_bytes: None,
        };
        let taken = Box::new(TcpPort::bind(options(0)).await.unwrap());
        let port = taken.local_addr().unwrap().port();
        assert!(matches!(TcpPort::bind(options(port)).await, Err(ListenError::InUse { .. })));
        let acceptor = taken.listen().unwrap();
        let mut peer = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        // The side that closes first enters TIME_WAIT.
        drop((acceptor.accept().await.unwrap(), acceptor));
        assert_eq!(tokio::io::AsyncReadExt::read(&mut peer, &mut [0]).await.unwrap(), 0);
        drop(peer);
        let taken = Box::new(TcpPort::bind(options(port)).await.unwrap());
        assert!(matches!(TcpPort::bind(options(port)).await, Err(ListenError::InUse { .. })));
        taken.listen().unwrap();
    }

    #[tokio::test]
    async fn host_name_resolves_to_ipv4() {
        assert_eq!(listen("localhost").await.0.ip(), IpAddr::from([127, 0, 0, 1]));
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn local_connections_never_begin_with_bbr() {
        let options = ListenOptions {
            host: "127.0.0.1",
            port: 0,
            backlog: 1,
            send_buffer_bytes: None,
            receive_buffer_bytes: None,
        };
        let mut port = Box::new(TcpPort::bind(options).await.unwrap());
        port.set_congestion_control(&CongestionControl::Auto);
        let (address, acceptor) = (port.local_addr().unwrap(), port.listen().unwrap());
        let _client = tokio::net::TcpStream::connect(address).await.unwrap();
        let Stream::Tcp(stream) = acceptor.accept().await.unwrap().0 else { unreachable!() };
        assert!(!socket2::SockRef::from(&stream).tcp_congestion().unwrap().starts_with(b"bbr"));
    }
}
