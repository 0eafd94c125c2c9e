//! The limits of a listener, and their use.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ottla_transport::Admission;

use crate::fair_queue::FairQueue;

/// What peers may hold of a listener.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// One address may have half of them. At either limit, the address with the most gives up its longest idle one.
    pub connections_max: usize,
    /// The time for a TLS handshake, and for each request's head including the idle time before it.
    pub head_timeout: Duration,
    /// The time for a request's body, and the time for which a peer may accept no byte of a response.
    pub transfer_timeout: Duration,
    /// The size of a request's line and headers. A larger head gets status 431.
    pub head_bytes_max: usize,
    /// The size of one request's body.
    pub body_bytes_max: usize,
    /// The size of all large bodies that are being handled, and of those that are being received. Further ones wait.
    pub bodies_bytes_max: u64,
    /// Whether a body may come without a `Content-Length`.
    pub accepts_chunks: bool,
}

impl Limits {
    /// Returns the limits of an API whose clients keep pools of idle connections, and may send their bodies in chunks.
    /// A body has room for a text of `text_bytes` as a JSON string.
    pub fn for_programs(text_bytes: usize) -> Self {
        let body_bytes_max = Self::default().body_bytes_max.max(text_bytes * 2);
        Self {
            head_timeout: Duration::from_secs(75),
            // A bearer token can list hundreds of groups.
            head_bytes_max: 128 << 10,
            body_bytes_max,
            bodies_bytes_max: body_bytes_max as u64 * 8,
            accepts_chunks: true,
            ..Self::default()
        }
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            connections_max: 256,
            head_timeout: Duration::from_secs(10),
            transfer_timeout: Duration::from_secs(30),
            head_bytes_max: 32 << 10,
            body_bytes_max: 4 << 20,
            bodies_bytes_max: 16 << 20,
            accepts_chunks: false,
        }
    }
}

/// The current use of a listener's [`Limits`].
#[derive(Clone, Debug)]
pub struct Usage {
    /// Counts all connections under `None`, and each under its address.
    pub(crate) connections: Arc<Admission<Option<IpAddr>>>,
    pub(crate) bodies: Arc<FairQueue>,
}

impl Usage {
    /// Returns the number of open connections.
    pub fn connections(&self) -> usize {
        self.connections.count(&None)
    }

    /// Returns the bytes of the large request bodies that are being handled, and their limit.
    pub fn bodies(&self) -> (usize, usize) {
        self.bodies.usage()
    }
}
