//! A TCP proxy on loopback that counts its bytes, and can delay every request.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;

/// A proxy for one server. It accepts no more connections once it is dropped.
pub struct Relay {
    address: SocketAddr,
    bytes: Arc<AtomicU64>,
}

impl Relay {
    /// Starts a proxy through which the bytes of a client reach `server` after `delay`.
    pub fn start(server: SocketAddr, delay: Duration) -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let relay = Self { address: listener.local_addr()?, bytes: Arc::default() };
        let bytes = Arc::downgrade(&relay.bytes);
        thread::spawn(move || {
            for client in listener.incoming().flatten().take_while(|_| bytes.strong_count() > 0) {
                // The client sees a server that is down as a closed connection.
                let _ = TcpStream::connect(server).and_then(|server| {
                    forward(client.try_clone()?, server.try_clone()?, delay, bytes.clone())?;
                    forward(server, client, Duration::ZERO, bytes.clone())
                });
            }
        });
        Ok(relay)
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the bytes that have passed in both directions.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.bytes = Arc::default();
        // This ends the wait of the accepting thread.
        let _ = TcpStream::connect(self.address);
    }
}

fn forward(
    mut from: TcpStream,
    mut to: TcpStream,
    delay: Duration,
    bytes: Weak<AtomicU64>,
) -> std::io::Result<()> {
    to.set_nodelay(true)?;
    let (sender, pieces) = mpsc::channel::<(Instant, Vec<u8>)>();
    thread::spawn(move || {
        let mut buffer = vec![0; 256 << 10];
        while let Ok(count @ 1..) = from.read(&mut buffer) {
            bytes.upgrade().inspect(|bytes| _ = bytes.fetch_add(count as u64, Ordering::Relaxed));
            let _ = sender.send((Instant::now() + delay, buffer[..count].to_vec()));
        }
    });
    thread::spawn(move || {
        let _ = pieces.iter().try_for_each(|(due, piece)| {
            // This is the simulated latency (tidy: thread::sleep).
            thread::sleep(due.saturating_duration_since(Instant::now()));
            to.write_all(&piece)
        });
        to.shutdown(Shutdown::Both)
    });
    Ok(())
}
