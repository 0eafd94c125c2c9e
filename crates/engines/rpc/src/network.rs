//! Addresses of peers, and the network, memory and security that a set of outbound connections shares.

use std::collections::HashSet;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::{fmt, io};

use ottla_protocol::api::caller_address::CallerAddressRequest;
use ottla_transport::{Budget, BufferPool, Connection, ConnectionLimits, Network, Tcp};

use crate::security::Security;

/// Unused receive buffers that a node keeps.
const NODE_POOL_BYTES_MAX: usize = 16 << 20;
/// Large responses that a node may hold at once. This budget is separate from the one for client requests, because
/// those requests may be waiting for a response from another node.
const NODE_RESPONSE_BYTES_MAX: u64 = 256 << 20;
/// The most addresses that are remembered to have responded.
const KNOWN_PEERS_MAX: usize = 1024;

const LIMITS: ConnectionLimits = ConnectionLimits {
    // The first bytes from a TLS or HTTP server read as a larger length, which is how such a peer is detected.
    frame_bytes_max: 256 << 20,
    // The peer is trusted up to this size, so such responses are received without a copy. It covers a fetch of several
    // partitions at the default limits, and is the largest buffer that the pool reuses.
    large_first_bytes: 16 << 20,
};

/// The network, buffer pool, memory budget and security shared by outbound connections. A client has one, and a node
/// has one for each listener that it connects to.
#[derive(Debug)]
pub struct RpcNetwork {
    network: Arc<dyn Network>,
    pool: Arc<BufferPool>,
    budget: Arc<Budget>,
    security: Mutex<Security>,
    caller: OnceLock<CallerAddressRequest>,
    /// The addresses that have responded to ApiVersions in plaintext.
    plaintext_peers: Mutex<HashSet<NodeAddress>>,
}

impl RpcNetwork {
    /// Connects over TCP, with a node's memory limits.
    pub fn new() -> Arc<Self> {
        Self::over(Arc::new(Tcp))
    }

    /// Connects over `network`, with a node's memory limits.
    pub fn over(network: Arc<dyn Network>) -> Arc<Self> {
        Self::with_memory(network, BufferPool::new(NODE_POOL_BYTES_MAX), Budget::new(NODE_RESPONSE_BYTES_MAX))
    }

    /// Connects over `network` and receives into buffers from `pool`. A large response is charged to `budget` for as
    /// long as any part of it is held.
    pub fn with_memory(network: Arc<dyn Network>, pool: Arc<BufferPool>, budget: Arc<Budget>) -> Arc<Self> {
        Arc::new(Self {
            network,
            pool,
            budget,
            security: Mutex::default(),
            caller: OnceLock::new(),
            plaintext_peers: Mutex::default(),
        })
    }

    /// Returns a network that shares this one's memory and secures its connections with `security`.
    pub fn secured(&self, security: Security) -> Arc<Self> {
        let secured =
            Self::with_memory(Arc::clone(&self.network), Arc::clone(&self.pool), Arc::clone(&self.budget));
        secured.set_security(security);
        secured
    }

    /// Replaces the security of future connections. Open ones keep theirs, also when they re-authenticate.
    pub fn set_security(&self, security: Security) {
        *self.security.lock().unwrap_or_else(PoisonError::into_inner) = security;
    }

    /// Returns the security of future connections.
    pub fn security(&self) -> Security {
        self.security.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Makes future connections present a caller's address, and fail if the peer does not accept it. Only the first
    /// call has an effect.
    pub fn set_caller(&self, request: CallerAddressRequest) {
        self.caller.get_or_init(|| request);
    }

    pub(crate) fn caller(&self) -> Option<&CallerAddressRequest> {
        self.caller.get()
    }

    pub(crate) fn note_plaintext_peer(&self, address: &NodeAddress) {
        let mut peers = self.plaintext_peers.lock().unwrap_or_else(PoisonError::into_inner);
        if peers.len() < KNOWN_PEERS_MAX && !peers.contains(address) {
            peers.insert(address.clone());
        }
    }

    pub(crate) fn is_plaintext_peer(&self, address: &NodeAddress) -> bool {
        self.plaintext_peers.lock().unwrap_or_else(PoisonError::into_inner).contains(address)
    }

    /// Opens a socket to `address` and closes it again, without TLS or a request.
    pub async fn probe(&self, address: SocketAddr) -> io::Result<()> {
        self.network.connect(&address.ip().to_string(), address.port()).await.map(drop)
    }

    /// Resolves the address and opens a socket to it.
    pub(crate) async fn open(&self, address: &NodeAddress) -> io::Result<Connection> {
        let stream = self.network.connect(&address.host, address.port).await?;
        Ok(Connection::new(stream, LIMITS, Arc::clone(&self.pool), Arc::clone(&self.budget)))
    }
}

/// The address of a node's listener. Displayed as `host:port`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct NodeAddress {
    /// A host name or an IP address, without brackets.
    pub host: String,
    /// The TCP port.
    pub port: u16,
}

impl fmt::Display for NodeAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.host, self.port)
    }
}
