//! The listeners of a node: binds the ports, accepts connections, and closes them when the node stops.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use ottla_transport::{
    AcceptLimits, Acceptor, Admission, BoundPort, Budget, BufferPool, Connection, ConnectionLimits,
    ListenError, ListenOptions,
};
use tokio::time::Instant;
use tracing::{debug, warn};

use super::limits::node_limits;
use super::stopping::Stopping;
use crate::api::ListenerContext;
use crate::config::{Endpoint, NetworkConfig};

/// The maximum total size of the idle receive buffers that are kept for reuse.
const POOL_BYTES_MAX: usize = 16 * 1024 * 1024;
/// The memory budget for large requests in flight if `queued.max.request.bytes` is not set.
const REQUEST_BYTES_MAX: u64 = 256 * 1024 * 1024;
/// The initial buffer size for a large frame. The buffer grows as the frame arrives.
const LARGE_FIRST_BYTES: usize = 1024 * 1024;
/// The time that connections have to finish when the node stops.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause after a failed accept, such as when descriptors run out, so that the accept loop does not spin.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The minimum interval between a listener's warnings about rejected connections.
const REJECTION_WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The state that all connections of a node share.
pub struct Network {
    pool: Arc<BufferPool>,
    budget: Arc<Budget>,
    frame_bytes_max: usize,
    /// `connections.max.idle.ms`
    idle_max: Duration,
    clients: Arc<Admission>,
    nodes: Arc<Admission>,
    /// Follows the dynamic broker configs.
    pub accept_limits: Arc<ArcSwap<AcceptLimits>>,
    stopping: Arc<Stopping>,
}

/// The peers of a listener. As in Apache Kafka, clients cannot use up the connections that are reserved for nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Peers {
    Clients,
    Nodes,
}

/// A port that is bound but not listening, so the operating system refuses connections to it.
pub struct ClosedPort {
    pub endpoint: Endpoint,
    pub address: SocketAddr,
    port: Box<dyn BoundPort>,
}

/// A port that is listening but not served yet. Connections wait in the listen backlog.
pub struct OpenPort {
    pub endpoint: Endpoint,
    listener: Box<dyn Acceptor>,
}

impl ClosedPort {
    pub fn open(self) -> Result<OpenPort, ListenError> {
        Ok(OpenPort { endpoint: self.endpoint, listener: self.port.listen()? })
    }
}

impl Network {
    pub fn new(config: &NetworkConfig, accept_limits: AcceptLimits) -> Self {
        let budget_bytes =
            config.queued_request_bytes_max.map_or(REQUEST_BYTES_MAX, |bytes| bytes.max(1) as u64);
        Self {
            pool: BufferPool::new(POOL_BYTES_MAX),
            budget: Budget::new(budget_bytes),
            frame_bytes_max: config.request_bytes_max.max(0) as usize,
            idle_max: match config.connections_idle_ms_max {
                ..0 => Duration::MAX / 4,
                idle_ms => Duration::from_millis(idle_ms as u64),
            },
            clients: Arc::default(),
            nodes: Arc::default(),
            accept_limits: Arc::new(ArcSwap::from_pointee(accept_limits)),
            stopping: Arc::default(),
        }
    }

    /// Binds a port without listening on it.
    pub async fn bind(
        &self,
        machine: &dyn ottla_transport::Network,
        endpoint: &Endpoint,
        config: &NetworkConfig,
    ) -> Result<ClosedPort, ListenError> {
        // Kafka's default sizes are too small for a fast network. Unless a larger size is configured, let the operating
        // system choose, as with -1.
        let size = |bytes: i32| usize::try_from(bytes).ok().filter(|bytes| *bytes > DEFAULT_SOCKET_BYTES);
        let options = ListenOptions {
            host: &endpoint.host,
            port: endpoint.port,
            backlog: config.listen_backlog,
            send_buffer_bytes: size(config.send_buffer_bytes),
            receive_buffer_bytes: size(config.receive_buffer_bytes),
        };
        let port = machine.bind(options).await?;
        let address = port
            .local_addr()
            .map_err(|source| ListenError::Bind { address: ([0, 0, 0, 0], endpoint.port).into(), source })?;
        Ok(ClosedPort { endpoint: endpoint.clone(), address, port })
    }

    /// Serves a port until the node stops.
    pub fn serve(self: &Arc<Self>, port: OpenPort, context: Arc<ListenerContext>, peers: Peers) {
        tokio::spawn(Arc::clone(self).accept_loop(port.listener, context, peers));
    }

    async fn accept_loop(
        self: Arc<Self>,
        listener: Box<dyn Acceptor>,
        context: Arc<ListenerContext>,
        peers: Peers,
    ) {
        let mut warned: Option<Instant> = None;
        loop {
            let accepted = tokio::select! {
                biased;
                accepted = listener.accept() => accepted,
                () = self.stopping.begun() => return,
            };
            match accepted {
                Ok((stream, peer)) => {
                    let (admission, limits, limit_name) = match peers {
                        Peers::Nodes => (&self.nodes, Arc::new(node_limits()), "a quarter"),
                        Peers::Clients => (
                            &self.clients,
                            self.accept_limits.load_full(),
                            "max.connections, max.connections.per.ip or half",
                        ),
                    };
                    let Some(admitted) = admission.admit(peer.ip(), &limits) else {
                        // Rate-limit the warning, because rejected clients retry.
                        if warned.is_none_or(|last| last.elapsed() > REJECTION_WARNING_INTERVAL) {
                            warned = Some(Instant::now());
                            let open = admission.open();
                            warn!(%peer, open, "rejecting connections: reached {limit_name} of the process's \
                                open file limit");
                        }
                        continue;
                    };
                    let connection = Connection::new(
                        stream,
                        ConnectionLimits {
                            frame_bytes_max: self.frame_bytes_max,
                            large_first_bytes: LARGE_FIRST_BYTES,
                        },
                        Arc::clone(&self.pool),
                        Arc::clone(&self.budget),
                    );
                    let (context, stopping) = (Arc::clone(&context), Arc::clone(&self.stopping));
                    let idle_max = self.idle_max;
                    tokio::spawn(async move {
                        super::connection::serve(connection, peer, context, idle_max, stopping).await;
                        drop(admitted);
                    });
                }
                Err(error) if is_peer_error(&error) => {
                    debug!(%error, "a client disconnected before its connection was accepted")
                }
                Err(error) => {
                    warn!(%error, listener = %context.name, "cannot accept connections");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    /// Stops accepting requests, and waits for the responses to those in flight, for at most `STOP_TIMEOUT`.
    pub async fn stop(&self) {
        self.stopping.begin();
        let deadline = Instant::now() + STOP_TIMEOUT;
        while self.clients.open() + self.nodes.open() > 0 && Instant::now() < deadline {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}

/// Kafka's default of `socket.send.buffer.bytes` and `socket.receive.buffer.bytes`.
const DEFAULT_SOCKET_BYTES: usize = 102_400;

fn is_peer_error(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::ConnectionAborted | io::ErrorKind::ConnectionReset)
}
