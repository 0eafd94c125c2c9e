//! Loopback ports for servers whose addresses a test must know before they start.
//!
//! A port that was bound as port 0 and closed is not safe for that: the kernel may give it to the next such bind, or to
//! an outgoing connection. These ports are below the kernel's ephemeral range, and each is returned once. Processes
//! divide them by blocks: a process owns a block for as long as it listens on the block's first port.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::ops::Range;
use std::sync::{Mutex, PoisonError};

use socket2::{Domain, Socket, Type};

/// Between the fixed ports of the manual's examples. Linux's ephemeral ports start at 32768, macOS's at 49152.
const PORTS: Range<u16> = 20_000..29_000;
const BLOCK_PORTS: u16 = 100;

/// Returns addresses that are free, and that no other caller in any process receives while this process runs.
pub fn free_ports<const N: usize>() -> io::Result<[SocketAddr; N]> {
    static POOL: Mutex<Pool> = Mutex::new(Pool::new());
    let mut pool = POOL.lock().unwrap_or_else(PoisonError::into_inner);
    let mut addresses = [loopback(0); N];
    for address in &mut addresses {
        *address = pool.take()?;
    }
    Ok(addresses)
}

fn loopback(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

/// The blocks of one process.
struct Pool {
    claims: Vec<TcpListener>,
    /// The rest of the last block.
    unused: Range<u16>,
}

impl Pool {
    const fn new() -> Self {
        Self { claims: Vec::new(), unused: 0..0 }
    }

    fn take(&mut self) -> io::Result<SocketAddr> {
        loop {
            if let Some(port) = self.unused.find(|port| !has_listener(*port)) {
                return Ok(loopback(port));
            }
            let claim = |first| Some((first, TcpListener::bind(loopback(first)).ok()?));
            let Some((first, claim)) = PORTS.step_by(BLOCK_PORTS.into()).find_map(claim) else {
                return Err(io::Error::other(format!("cannot claim any of the loopback ports {PORTS:?}")));
            };
            self.claims.push(claim);
            self.unused = first + 1..first + BLOCK_PORTS;
        }
    }
}

/// Binds without listening, and with SO_REUSEADDR. A child that another thread is starting holds a copy of the socket
/// for a moment, and a listening copy would keep the server from binding.
fn has_listener(port: u16) -> bool {
    let bind = || {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        socket.set_reuse_address(true)?;
        socket.bind(&loopback(port).into())
    };
    bind().is_err()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn two_pools_never_return_a_port_twice() {
        let mut pools = [Pool::new(), Pool::new()];
        let taken: BTreeSet<_> = (0..500).map(|turn| pools[turn % 2].take().unwrap().port()).collect();
        assert_eq!(taken.len(), 500);
        assert!(taken.iter().all(|port| PORTS.contains(port)));
    }

    #[test]
    fn port_with_a_listener_is_skipped() {
        let mut pool = Pool::new();
        let address = pool.take().unwrap();
        let _listener = TcpListener::bind(address).unwrap();
        pool.unused.start = address.port();
        assert_ne!(pool.take().unwrap(), address);
    }
}
