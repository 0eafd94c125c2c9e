//! A connection to one server: the socket, TLS, frames and the session handshake.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::ops::Range;
use std::time::Duration;

use ottla_tls::rustls::StreamOwned;
use ottla_tls::{Side, explain_io};
use ottla_zk_protocol::{ConnectRequest, ConnectResponse, Decode, split_frame, write_frame};

use crate::{Config, Error};

/// The largest response. It has room for the names of a million children.
const RESPONSE_BYTES_MAX: usize = 256 << 20;
const READ_BYTES: usize = 16 << 10;

trait Stream: Read + Write + Send {}

impl<T: Read + Write + Send> Stream for T {}

pub(crate) struct Connection {
    stream: Box<dyn Stream>,
    /// The socket under `stream`, for its timeout.
    socket: TcpStream,
    received: Vec<u8>,
    /// The length of the frames in `received` that have been returned.
    consumed: usize,
    /// The session timeout that the server has granted.
    pub session_timeout: Duration,
}

impl Connection {
    /// Opens a new session on the first server that accepts one.
    pub fn open(config: &Config) -> Result<Self, Error> {
        let mut failures = Vec::new();
        for (host, port) in &config.servers {
            let cause = match Self::open_at(config, host, *port) {
                Ok(connection) => return Ok(connection),
                Err(Error::Disconnected(error)) => {
                    explain_io(&error, Side::Client).map_or_else(|| error.to_string(), |tls| tls.message)
                }
                Err(error) => error.to_string(),
            };
            failures.push(format!("{host}:{port}: {cause}"));
        }
        Err(Error::Unreachable(failures.join("; ")))
    }

    fn open_at(config: &Config, host: &str, port: u16) -> Result<Self, Error> {
        // The servers share the timeout, so that a silent one does not keep the client from the others for long.
        let timeout = config.timeout.div_f64(config.servers.len() as f64);
        let mut socket = Err(io::Error::other("the host has no address"));
        for address in (host, port).to_socket_addrs()? {
            socket = socket.or_else(|_| TcpStream::connect_timeout(&address, timeout));
        }
        let socket = socket?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(timeout))?;
        socket.set_write_timeout(Some(config.timeout))?;
        let stream: Box<dyn Stream> = match &config.tls {
            Some(tls) => Box::new(StreamOwned::new(tls.connect(host)?, socket.try_clone()?)),
            None => Box::new(socket.try_clone()?),
        };
        let mut connection =
            Self { stream, socket, received: Vec::new(), consumed: 0, session_timeout: config.timeout };
        let request = ConnectRequest {
            last_zxid_seen: 0,
            timeout_ms: i32::try_from(config.timeout.as_millis()).unwrap_or(i32::MAX),
            session_id: 0,
            password: &[0; 16],
            read_only: Some(false),
        };
        let mut frame = Vec::new();
        write_frame(&mut frame, &request);
        connection.send(&frame)?;
        let granted_ms = ConnectResponse::decode(&mut connection.receive()?)?.timeout_ms;
        if granted_ms <= 0 {
            return Err(io::Error::other("the server rejected the session").into());
        }
        connection.set_timeout(config.timeout)?;
        connection.session_timeout = Duration::from_millis(granted_ms.unsigned_abs().into());
        Ok(connection)
    }

    pub fn send(&mut self, frames: &[u8]) -> io::Result<()> {
        self.stream.write_all(frames)?;
        self.stream.flush()
    }

    /// Sets how long [`Self::receive`] waits for each read.
    pub fn set_timeout(&self, timeout: Duration) -> io::Result<()> {
        self.socket.set_read_timeout(Some(timeout))
    }

    /// Returns the body of the next frame. After an error of the kind `TimedOut` it can be called again.
    pub fn receive(&mut self) -> Result<&[u8], Error> {
        let body = self.fill()?;
        self.consumed = body.end;
        Ok(&self.received[body])
    }

    /// Reads until a complete frame is buffered, and returns the position of its body.
    fn fill(&mut self) -> Result<Range<usize>, Error> {
        loop {
            if let Some((body, rest)) = split_frame(&self.received[self.consumed..], RESPONSE_BYTES_MAX)? {
                let end = self.received.len() - rest.len();
                return Ok(end - body.len()..end);
            }
            self.received.drain(..std::mem::take(&mut self.consumed));
            let mut buffer = [0; READ_BYTES];
            match self.stream.read(&mut buffer) {
                Ok(0) => return Err(io::Error::other("the server closed the connection").into()),
                Ok(count) => self.received.extend_from_slice(&buffer[..count]),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    return Err(io::Error::new(ErrorKind::TimedOut, "the server does not respond").into());
                }
                Err(error) => return Err(error.into()),
            }
        }
    }
}
