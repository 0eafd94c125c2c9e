//! Listeners and connections of a node: opens the ports, lets clients in, ends them when the node stops.

use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use ottla_transport::{
    AcceptLimits, Acceptor, Admission, BoundPort, Budget, BufferPool, Connection, ConnectionLimits,
    ListenError, ListenOptions,
};
use rustix::process::{Resource, getrlimit};
use tokio::sync::Notify;
use tokio::time::Instant;
use tracing::{debug, warn};

use ottla_metadata::configs::{ConfigValue, Layers};

use crate::api::ListenerContext;
use crate::config::{Endpoint, NetworkConfig};

/// Unused receive buffers that are kept.
const POOL_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Large requests under way, when `queued.max.request.bytes` does not say.
const REQUEST_BYTES_MAX: u64 = 256 * 1024 * 1024;
/// A client that announces a large frame gets so much memory at first, and more as the frame arrives.
const LARGE_FIRST_BYTES: usize = 1024 * 1024;
/// How long connections may take to end when the node stops.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);
/// Pause after a failed accept (out of descriptors), so that it does not spin.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// How often a listener says that it refuses connections.
const REFUSALS_TOLD_EVERY: Duration = Duration::from_secs(60);

/// What all connections of a node share.
pub struct Network {
    pool: Arc<BufferPool>,
    budget: Arc<Budget>,
    frame_bytes_max: usize,
    clients: Arc<Admission>,
    nodes: Arc<Admission>,
    /// Follows the dynamic broker configs.
    pub accept_limits: Arc<ArcSwap<AcceptLimits>>,
    stopping: Arc<Stopping>,
}

/// Tells everyone who serves the node's connections that it stops, in the order in which they came. Every request looks
/// whether it does: one load of what nobody changes.
#[derive(Default)]
pub struct Stopping {
    has_begun: AtomicBool,
    begins: Notify,
}

impl Stopping {
    pub fn has_begun(&self) -> bool {
        self.has_begun.load(Ordering::Acquire)
    }

    /// Waits until the node stops.
    pub async fn begun(&self) {
        // Told also if the node stops between the look and the wait.
        let begins = self.begins.notified();
        if !self.has_begun() {
            begins.await;
        }
    }

    fn begin(&self) {
        self.has_begun.store(true, Ordering::Release);
        self.begins.notify_waiters();
    }
}

/// A port that is this node's, and where connections are refused.
pub struct ClosedPort {
    pub endpoint: Endpoint,
    pub address: SocketAddr,
    port: Box<dyn BoundPort>,
}

/// A port that is open and not served yet: connections queue up in the system.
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
            clients: Arc::default(),
            nodes: Arc::default(),
            accept_limits: Arc::new(ArcSwap::from_pointee(accept_limits)),
            stopping: Arc::default(),
        }
    }

    /// Takes a port.
    pub async fn bind(
        &self,
        machine: &dyn ottla_transport::Network,
        endpoint: &Endpoint,
        config: &NetworkConfig,
    ) -> Result<ClosedPort, ListenError> {
        // Kafka's default sizes are too small for a fast network; -1 leaves them to the system, as we do unless told.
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
    pub fn serve(self: &Arc<Self>, port: OpenPort, context: Arc<ListenerContext>) {
        tokio::spawn(Arc::clone(self).accept_loop(port.listener, context));
    }

    async fn accept_loop(self: Arc<Self>, listener: Box<dyn Acceptor>, context: Arc<ListenerContext>) {
        let mut warned: Option<Instant> = None;
        loop {
            let accepted = tokio::select! {
                biased;
                accepted = listener.accept() => accepted,
                () = self.stopping.begun() => return,
            };
            match accepted {
                Ok((stream, peer)) => {
                    let (admission, limits, told) = match context.is_for_nodes {
                        true => (&self.nodes, Arc::new(node_limits()), "a quarter"),
                        false => (
                            &self.clients,
                            self.accept_limits.load_full(),
                            "max.connections, max.connections.per.ip or half",
                        ),
                    };
                    let Some(admitted) = admission.admit(peer.ip(), &limits) else {
                        // Now and then: who is refused tries again.
                        if warned.is_none_or(|last| last.elapsed() > REFUSALS_TOLD_EVERY) {
                            warned = Some(Instant::now());
                            let open = admission.open();
                            warn!(%peer, open, "connections are refused: {told} of the files that the process may open \
                                is reached");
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
                    tokio::spawn(async move {
                        super::connection::serve(connection, peer, context, stopping).await;
                        drop(admitted);
                    });
                }
                Err(error) if is_of_peer(&error) => debug!(%error, "a client went away before it was let in"),
                Err(error) => {
                    warn!(%error, listener = %context.name, "cannot accept connections");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    /// Takes no more requests, and waits until those under way are answered, or long enough.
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

fn is_of_peer(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::ConnectionAborted | io::ErrorKind::ConnectionReset)
}

/// How many files and connections the process may have open.
pub fn descriptors_max() -> usize {
    let limit = getrlimit(Resource::Nofile).current;
    limit.map_or(usize::MAX, |limit| usize::try_from(limit).unwrap_or(usize::MAX))
}

/// What is kept for other nodes.
fn node_limits() -> AcceptLimits {
    AcceptLimits { connections_max: descriptors_max() / 4, ..AcceptLimits::default() }
}

/// The limits on connections that the broker's settings ask for, and the system allows.
pub fn accept_limits(layers: &Layers) -> AcceptLimits {
    let number = |name: &str| {
        layers.broker(name).and_then(|value| value.as_i64()).map_or(usize::MAX, |value| value.max(0) as usize)
    };
    let overrides = match layers.broker("max.connections.per.ip.overrides") {
        Some(ConfigValue::String(text)) => text,
        _ => String::new(),
    };
    AcceptLimits {
        // Each may be sent a log file of its own.
        connections_max: number("max.connections").min(descriptors_max() / 2),
        per_ip_max: number("max.connections.per.ip"),
        // `address:count`, separated by commas. Of a host's addresses the first counts, IPv4 before IPv6, as in Java.
        per_ip_overrides: overrides
            .split(',')
            .filter_map(|entry| {
                let (address, count) = entry.trim().rsplit_once(':')?;
                let found =
                    (address, 0).to_socket_addrs().ok().and_then(|all| all.min_by_key(SocketAddr::is_ipv6));
                if found.is_none() {
                    warn!(address, "max.connections.per.ip.overrides: no such host; its limit does not hold");
                }
                Some((found?.ip(), count.parse().ok()?))
            })
            .collect(),
    }
}
