//! The congestion control of accepted connections.
//!
//! Without the `fq` queueing discipline, BBR paces with a timer for every few packets. Between two processes on one
//! machine that only costs CPU time. A connection that began with BBR still paces a little after a change, so the
//! algorithm is also set on the listening socket if that serves only this machine.

use std::io;
use std::net::IpAddr;

use socket2::{SockRef, Socket};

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
        let is_own = || stream.local_addr().is_ok_and(|own| own.ip().to_canonical() == peer);
        self.set(&SockRef::from(stream), || peer.is_loopback() || is_own())
    }

    #[cfg(target_os = "linux")]
    pub(super) fn set(&self, socket: &Socket, is_local: impl Fn() -> bool) -> io::Result<()> {
        match self {
            Self::Auto if is_local() && socket.tcp_congestion()?.starts_with(b"bbr") => {
                socket.set_tcp_congestion(b"reno")
            }
            Self::Auto | Self::System => Ok(()),
            Self::Named(name) => socket.set_tcp_congestion(name.as_bytes()),
        }
    }

    /// Fails for a named algorithm, because only Linux has the option.
    #[cfg(not(target_os = "linux"))]
    pub(super) fn set(&self, _: &Socket, _: impl Fn() -> bool) -> io::Result<()> {
        if matches!(self, Self::Named(_)) { Err(io::ErrorKind::Unsupported.into()) } else { Ok(()) }
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use tokio::net::{TcpListener, TcpStream};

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
}
