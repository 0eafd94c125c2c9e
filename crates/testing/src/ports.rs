//! The ports of test brokers: reserving one before a start, and waiting for one before a restart.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::{Duration, Instant};

use socket2::{Domain, Socket, Type};

/// The longest wait for the ports of a stopped broker.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);

/// A reserved port: bound but not listening, so the broker can bind it and no other socket is assigned it.
pub(crate) struct HeldPort {
    /// `None` except on Linux: other systems do not let the broker bind a port that another socket has bound.
    _socket: Option<Socket>,
    pub port: u16,
}

impl HeldPort {
    pub fn new() -> Self {
        let hold = || {
            let socket = bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)))?;
            let address = socket.local_addr()?.as_socket_ipv4();
            Ok::<_, io::Error>(Self {
                _socket: cfg!(target_os = "linux").then_some(socket),
                port: address.map_or(0, |address| address.port()),
            })
        };
        hold().expect("failed to reserve a port on the loopback address")
    }
}

/// Blocks while one of the addresses is in use, for at most [`RELEASE_TIMEOUT`].
///
/// A child process has a copy of every socket of its parent until it executes its program. A listener can therefore
/// outlive its broker if another test starts a process at that moment.
pub(crate) fn wait_for_release(addresses: &[SocketAddr]) {
    let started = Instant::now();
    let is_in_use = |&address| bind(address).is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse);
    while addresses.iter().any(is_in_use) && started.elapsed() < RELEASE_TIMEOUT {
        // tidy: thread::sleep, because no event reports that another process has closed a socket.
        std::thread::sleep(Duration::from_millis(1));
    }
}

/// Binds a socket that does not keep a broker on Linux from binding the same address.
fn bind(address: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    socket.bind(&address.into())?;
    Ok(socket)
}
