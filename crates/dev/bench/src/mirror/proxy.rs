//! A TCP proxy on loopback that delays all bytes, without limiting their rate.
//!
//! It adds latency to each request and response. Unlike a real link, it has no congestion window.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::channel;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

const CHUNK_BYTES: usize = 256 << 10;

/// A running proxy. Dropping it closes its port.
pub struct Proxy {
    pub address: SocketAddr,
    is_closed: Arc<AtomicBool>,
}

impl Proxy {
    /// Starts a proxy to `target` that delays each direction by `delay`.
    pub fn start(target: SocketAddr, delay: Duration) -> Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).context("open the proxy's port")?;
        let proxy = Self { address: listener.local_addr()?, is_closed: Arc::default() };
        let is_closed = Arc::clone(&proxy.is_closed);
        thread::spawn(move || {
            for client in listener.incoming().flatten().take_while(|_| !is_closed.load(Ordering::Relaxed)) {
                // After an error, the client sees a closed connection.
                let _ = TcpStream::connect(target).and_then(|server| {
                    forward(client.try_clone()?, server.try_clone()?, delay)?;
                    forward(server, client, delay)
                });
            }
        });
        Ok(proxy)
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.is_closed.store(true, Ordering::Relaxed);
        // Wakes the accepting thread.
        let _ = TcpStream::connect(self.address);
    }
}

/// Copies one direction in the background, until either side closes.
fn forward(mut from: TcpStream, mut to: TcpStream, delay: Duration) -> io::Result<()> {
    to.set_nodelay(true)?;
    let (sender, chunks) = channel::<(Instant, Vec<u8>)>();
    thread::spawn(move || {
        let mut buffer = vec![0; CHUNK_BYTES];
        while let Ok(length @ 1..) = from.read(&mut buffer)
            && sender.send((Instant::now() + delay, buffer[..length].to_vec())).is_ok()
        {}
    });
    thread::spawn(move || {
        let _ = chunks.into_iter().try_for_each(|(due, chunk)| {
            // tidy: thread::sleep, because the delay is the purpose.
            thread::sleep(due.saturating_duration_since(Instant::now()));
            to.write_all(&chunk)
        });
        let _ = to.shutdown(Shutdown::Both);
    });
    Ok(())
}
