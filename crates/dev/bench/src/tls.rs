//! The client side of TLS for the load threads.

use std::io::{self, BufReader, IoSlice, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use ottla_tls::rustls::client::Resumption;
use ottla_tls::rustls::{ClientConfig, ClientConnection, StreamOwned};
use ottla_tls::{ClientTls, TlsSettings, server_name};

use crate::connection::Connection;
use crate::load::Socket;

pub type TlsStream = StreamOwned<ClientConnection, Buffered>;

/// A TLS listener and the settings that reach it.
#[derive(Clone)]
pub struct TlsPort {
    address: SocketAddr,
    config: Arc<ClientConfig>,
}

impl TlsPort {
    /// Sessions are not resumed, so that each connection costs a full handshake.
    pub fn new(address: SocketAddr, ca_pem: &str) -> Result<Self> {
        let settings = TlsSettings::parse(&|name| (name == "ssl.ca.pem").then(|| ca_pem.to_owned()))?;
        let mut config = Arc::unwrap_or_clone(ClientTls::load(settings)?.config());
        config.resumption = Resumption::disabled();
        Ok(Self { address, config: Arc::new(config) })
    }

    /// Connects and completes the handshake.
    pub fn connect(&self) -> Result<TlsStream> {
        let mut socket =
            Buffered(BufReader::with_capacity(256 << 10, Connection::open(self.address)?.into_stream()));
        let mut tls = ClientConnection::new(Arc::clone(&self.config), server_name("localhost")?)?;
        tls.set_buffer_limit(None);
        tls.complete_io(&mut socket)?;
        Ok(StreamOwned::new(tls, socket))
    }
}

impl Socket for TlsStream {
    fn is_readable(&mut self, timeout: Duration) -> Result<bool> {
        let is_buffered = self.conn.process_new_packets()?.plaintext_bytes_to_read() > 0
            || !self.sock.0.buffer().is_empty();
        Ok(is_buffered || self.sock.0.get_mut().is_readable(timeout)?)
    }
}

/// A socket with a receive buffer, because rustls reads 4 KiB at a time.
pub struct Buffered(BufReader<TcpStream>);

impl Read for Buffered {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer)
    }
}

impl Write for Buffered {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.get_mut().write(bytes)
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        self.0.get_mut().write_vectored(slices)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
