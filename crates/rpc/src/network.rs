//! Addresses of peers, and the network and memory that a set of outbound connections shares.

use std::sync::Arc;
use std::{fmt, io};

use ottla_transport::{Budget, BufferPool, Connection, ConnectionLimits, Network, Tcp};

/// Unused receive buffers that a node keeps.
const NODE_POOL_BYTES_MAX: usize = 16 << 20;
/// Large responses that a node may hold at once. This budget is separate from the one for client requests, because
/// those requests may be waiting for a response from another node.
const NODE_RESPONSE_BYTES_MAX: u64 = 256 << 20;

const LIMITS: ConnectionLimits = ConnectionLimits {
    // The first bytes from a TLS or HTTP server read as a larger length, which is how such a peer is detected.
    frame_bytes_max: 256 << 20,
    // The peer is trusted up to this size, so such responses are received without a copy. It covers a fetch of several
    // partitions at the default limits, and is the largest buffer that the pool reuses.
    large_first_bytes: 16 << 20,
};

/// The network, buffer pool and memory budget shared by the outbound connections of one node or client.
#[derive(Debug)]
pub struct RpcNetwork {
    network: Arc<dyn Network>,
    pool: Arc<BufferPool>,
    budget: Arc<Budget>,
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
        Arc::new(Self { network, pool, budget })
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
