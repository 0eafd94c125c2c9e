//! The congestion control of accepted connections.
//!
//! Without the `fq` queueing discipline, BBR paces with a timer for every few packets. Between two processes on one
//! machine that only costs CPU time. A connection that began with BBR keeps pacing after a change. So all begin with
//! Reno, from their listening socket, and those of other machines then get the system's algorithm.

use std::io;
use std::net::IpAddr;

use socket2::{Domain, SockRef, Socket, Type};
use tokio::net::TcpStream;

use super::Stream;

/// The value of `socket.congestion.control`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CongestionControl {
    /// Reno in place of BBR for a peer on this machine. A system may restrict CUBIC, but never Reno.
    Auto,
    System,
    Named(String),
}

impl From<&str> for CongestionControl {
    fn from(value: &str) -> Self {
        match value.trim() {
            "auto" => Self::Auto,
            "system" => Self::System,
            name => Self::Named(name.to_owned()),
        }
    }
}

impl CongestionControl {
    /// Sets the algorithm of a connection. After an error it keeps the system's.
    pub fn apply(&self, stream: &Stream, peer: IpAddr) -> io::Result<()> {
        let Stream::Tcp(stream) = stream else { return Ok(()) };
        let socket = SockRef::from(stream);
        match self {
            Self::Auto if is_local(stream, peer) => replace_bbr(&socket).map(drop),
            Self::Auto | Self::System => Ok(()),
            Self::Named(name) => set(&socket, name.as_bytes()),
        }
    }
}

fn is_local(stream: &TcpStream, peer: IpAddr) -> bool {
    peer.is_loopback() || stream.local_addr().is_ok_and(|own| own.ip().to_canonical() == peer)
}

/// Returns whether the socket had BBR, and now has Reno.
pub(super) fn replace_bbr(socket: &Socket) -> io::Result<bool> {
    let has_bbr = get(socket)?.starts_with(b"bbr");
    if has_bbr {
        set(socket, b"reno")?;
    }
    Ok(has_bbr)
}

/// Gives the system's current algorithm to a connection from another machine that has inherited Reno.
pub(super) fn restore_if_distant(stream: &TcpStream, peer: IpAddr) -> io::Result<()> {
    let socket = SockRef::from(stream);
    if is_local(stream, peer) || !get(&socket)?.starts_with(b"reno") {
        return Ok(());
    }
    set(&socket, &get(&Socket::new(Domain::IPV4, Type::STREAM, None)?)?)
}

#[cfg(target_os = "linux")]
fn get(socket: &Socket) -> io::Result<Vec<u8>> {
    socket.tcp_congestion()
}

#[cfg(target_os = "linux")]
fn set(socket: &Socket, name: &[u8]) -> io::Result<()> {
    socket.set_tcp_congestion(name)
}

#[cfg(not(target_os = "linux"))]
fn get(_: &Socket) -> io::Result<Vec<u8>> {
    Ok(Vec::new())
}

#[cfg(not(target_os = "linux"))]
fn set(_: &Socket, _: &[u8]) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn auto_replaces_only_bbr_and_only_for_a_local_peer() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let after = async |value: &str, peer: [u8; 4]| {
            let stream = Stream::Tcp(TcpStream::connect(listener.local_addr().unwrap()).await.unwrap());
            let applied = CongestionControl::from(value).apply(&stream, peer.into());
            let Stream::Tcp(socket) = &stream else { unreachable!() };
            let name = String::from_utf8(SockRef::from(socket).tcp_congestion().unwrap()).unwrap();
            (applied.is_ok(), name.trim_end_matches('\0').to_owned())
        };
        let (local, distant) = ([127, 0, 0, 1], [192, 0, 2, 1]);
        let (_, system) = after("system", local).await;
        let replaced = if system.starts_with("bbr") { "reno" } else { &system };
        assert_eq!(after("auto", local).await, (true, replaced.to_owned()));
        assert_eq!(after("auto", distant).await, (true, system.clone()));
        assert_eq!(after("reno", distant).await, (true, "reno".to_owned()));
        assert_eq!(after("unknown", local).await, (false, system));
    }

    #[tokio::test]
    async fn only_a_distant_peer_gets_the_algorithm_of_the_system_back() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let socket = SockRef::from(&stream);
        let system = get(&socket).unwrap();
        set(&socket, b"reno").unwrap();
        restore_if_distant(&stream, [127, 0, 0, 1].into()).unwrap();
        assert!(get(&socket).unwrap().starts_with(b"reno"));
        restore_if_distant(&stream, [192, 0, 2, 1].into()).unwrap();
        assert_eq!(get(&socket).unwrap(), system);
    }
}
