//! The listeners of a node: binds the ports, accepts connections, and closes them when the node stops.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ottla_runtime::log_limit::LogLimit;
use ottla_runtime::threads::Seat;
use ottla_transport::{
    Acceptor, BoundPort, Budget, CongestionControl, Connection, ConnectionLimits, FirstMessage, Holder,
    LISTEN_BACKLOG, ListenError, ListenOptions, bind_both_loopbacks,
};
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tracing::{debug, warn};

use super::gate::{Credentials, Gate, LoginUsage};
use super::limits::{ConnectionQuotas, Peers};
use super::sasl::LOGIN_PROTECTION;
use super::stopping::Stopping;
use crate::api::ListenerContext;
use crate::config::{Endpoint, MemoryBudgets, NetworkConfig};
use crate::counters::{Counter, Throttled, Usage};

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
    /// The budget of large frames.
    pub budget: Arc<Budget>,
    frame_bytes_max: usize,
    /// `connections.max.idle.ms`
    idle_max: Duration,
    congestion_control: CongestionControl,
    has_warned_of_congestion: AtomicBool,
    pub quotas: ConnectionQuotas,
    /// The listeners that are being served, by name.
    served: Mutex<BTreeMap<Arc<str>, Served>>,
    stopping: Stopping,
}

/// A listener that is being served.
struct Served {
    peers: Peers,
    /// Stops the accept loop and the listener's connections.
    stopping: Arc<Stopping>,
    accept_loop: JoinHandle<()>,
    gate: Option<Arc<Gate>>,
    rejected: Arc<Counter>,
}

/// The connections and logins of a listener, for metrics.
pub struct ListenerUsage {
    pub name: Arc<str>,
    pub connections: Usage,
    /// The connections that were closed because of a limit on their number.
    pub rejected: u64,
    /// Set if the listener uses TLS or SASL.
    pub logins: Option<LoginUsage>,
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
    pub address: SocketAddr,
    listener: Box<dyn Acceptor>,
}

impl ClosedPort {
    pub fn open(self) -> Result<OpenPort, ListenError> {
        Ok(OpenPort { endpoint: self.endpoint, address: self.address, listener: self.port.listen()? })
    }
}

impl Network {
    pub fn new(config: &NetworkConfig, budgets: &MemoryBudgets, quotas: ConnectionQuotas) -> Self {
        Self {
            budget: Budget::new(budgets.frames),
            frame_bytes_max: config.request_bytes_max.max(0) as usize,
            idle_max: match config.connections_idle_ms_max {
                ..0 => Duration::MAX / 4,
                idle_ms => Duration::from_millis(idle_ms as u64),
            },
            congestion_control: config.congestion_control.clone(),
            has_warned_of_congestion: false.into(),
            quotas,
            served: Mutex::default(),
            stopping: Stopping::default(),
        }
    }

    /// Binds a port without listening on it.
    pub async fn bind(
        &self,
        machine: &dyn ottla_transport::Network,
        endpoint: &Endpoint,
        config: &NetworkConfig,
    ) -> Result<ClosedPort, ListenError> {
        // Kafka's default size, which its sample files also set, is too small for a fast network. It leaves the choice
        // to the operating system, like -1.
        let size = |bytes: i32| {
            usize::try_from(bytes).ok().filter(|bytes| ![0, DEFAULT_SOCKET_BYTES].contains(bytes))
        };
        let options = ListenOptions {
            host: &endpoint.host,
            port: endpoint.port,
            backlog: if config.listen_backlog == DEFAULT_BACKLOG {
                LISTEN_BACKLOG
            } else {
                config.listen_backlog
            },
            send_buffer_bytes: size(config.send_buffer_bytes),
            receive_buffer_bytes: size(config.receive_buffer_bytes),
        };
        let (mut port, taken) = match config.binds_both_loopbacks {
            true => bind_both_loopbacks(machine, options).await?,
            false => (machine.bind(options).await?, None),
        };
        if let Some(error) = taken {
            warn!("{error}; clients of localhost may reach that process, so give them 127.0.0.1");
        }
        port.set_congestion_control(&self.congestion_control);
        let address = port
            .local_addr()
            .map_err(|source| ListenError::Bind { address: ([0, 0, 0, 0], endpoint.port).into(), source })?;
        Ok(ClosedPort { endpoint: endpoint.clone(), address, port })
    }

    /// Serves a port until it is closed or the node stops.
    pub fn serve(self: &Arc<Self>, port: OpenPort, context: Arc<ListenerContext>, peers: Peers) {
        let mut served = self.served.lock();
        if self.stopping.has_begun() {
            return;
        }
        let (name, stopping) = (Arc::clone(&context.name), Arc::new(Stopping::default()));
        let security = context.node.security().of(&port.endpoint);
        let gate = security.map(|security| Gate::start(&context, security, &stopping, self.idle_max));
        let rejected = Arc::<Counter>::default();
        let accept_loop = Arc::clone(self).accept_loop(
            port.listener,
            context,
            gate.clone(),
            peers,
            stopping.clone(),
            rejected.clone(),
        );
        let accept_loop = tokio::spawn(accept_loop);
        served.insert(name, Served { peers, stopping, accept_loop, gate, rejected });
    }

    /// Returns the listeners that are being served.
    pub fn listeners(&self) -> Vec<ListenerUsage> {
        let usage = |(name, served): (&Arc<str>, &Served)| ListenerUsage {
            name: Arc::clone(name),
            connections: self.quotas.listener_usage(name),
            rejected: served.rejected.get(),
            logins: served.gate.as_ref().map(|gate| gate.usage()),
        };
        self.served.lock().iter().map(usage).collect()
    }

    /// Closes a listener's port. Its connections close after the responses to their requests in flight.
    pub async fn close(&self, listener: &str) {
        let Some(served) = self.served.lock().remove(listener) else { return };
        served.stopping.begin();
        // The port is free once the loop has ended, even by a panic.
        let _ = served.accept_loop.await;
    }

    /// Returns how a listener's connections are counted. The inter-broker listener serves clients too, unless the
    /// broker has another listener.
    fn counted_as(&self, peers: Peers) -> Peers {
        let has_client_listener = || self.served.lock().values().any(|other| other.peers == Peers::Clients);
        if peers == Peers::Brokers && !has_client_listener() { Peers::Clients } else { peers }
    }

    async fn accept_loop(
        self: Arc<Self>,
        listener: Box<dyn Acceptor>,
        context: Arc<ListenerContext>,
        gate: Option<Arc<Gate>>,
        peers: Peers,
        stopping: Arc<Stopping>,
        rejected: Arc<Counter>,
    ) {
        let warnings = LogLimit::new(REJECTION_WARNING_INTERVAL);
        let threads = &context.node.broker().context.network_threads;
        let threads = if peers == Peers::Quorum { threads.for_quorum() } else { threads.clone() };
        loop {
            self.quotas.evictions_completed().await;
            let accepted = tokio::select! {
                biased;
                () = stopping.begun() => return,
                accepted = listener.accept() => accepted,
            };
            match accepted {
                Ok((stream, peer)) => {
                    let (peers, holder) = (self.counted_as(peers), Holder::new(peer.ip()));
                    if let Err(delay) = context.node.broker().context.quotas.record_connection(peer.ip()) {
                        let delay_ms = delay.as_millis() as i32;
                        debug!(%peer, "closing a connection in {delay_ms} ms: reached connection_creation_rate");
                        if let Some(counters) = &context.node.broker().context.counters {
                            counters.throttled(Throttled::Connection, delay_ms);
                        }
                        // Holding it slows a client that reconnects at once. Beyond the limits, it is closed now.
                        if let Ok(admitted) = self.quotas.admit(&context.name, peers, &holder) {
                            admitted.set_evictable(Duration::ZERO);
                            tokio::spawn(async move {
                                holder.unless_evicted(tokio::time::sleep(delay)).await;
                                drop((stream, admitted));
                            });
                        }
                        continue;
                    }
                    let delay = self.quotas.delay(&context.name, peers, Instant::now());
                    if !delay.is_zero() && tokio::time::timeout(delay, stopping.begun()).await.is_ok() {
                        return;
                    }
                    let admitted = match self.quotas.admit(&context.name, peers, &holder) {
                        Ok(admitted) => admitted,
                        Err((scope, limit)) => {
                            rejected.add(1);
                            // Rate-limit the warning, because rejected clients retry.
                            if warnings.is_due(()) {
                                warn!(%peer, listener = %context.name, limit, "closing new connections: reached {scope}");
                            }
                            continue;
                        }
                    };
                    // Without a login, a silent peer is a client like any other until it has had its time.
                    admitted.set_evictable(if gate.is_some() { Duration::ZERO } else { LOGIN_PROTECTION });
                    if let Err(error) = self.congestion_control.apply(&stream, peer.ip())
                        && !self.has_warned_of_congestion.swap(true, Ordering::Relaxed)
                    {
                        let algorithm = match &self.congestion_control {
                            CongestionControl::Named(name) => name.as_str(),
                            _ => "reno",
                        };
                        warn!(%error, algorithm, "cannot apply socket.congestion.control, whose algorithm may be unknown or restricted; connections keep the system's");
                    }
                    let seat = Arc::<Seat>::default();
                    let mut connection = Connection::new(
                        stream,
                        ConnectionLimits {
                            frame_bytes_max: self.frame_bytes_max,
                            large_first_bytes: LARGE_FIRST_BYTES,
                        },
                        Arc::clone(threads.pool(&seat)),
                        Arc::clone(&self.budget),
                    );
                    let (context, stopping) = (Arc::clone(&context), Arc::clone(&stopping));
                    let (gate, idle_max) = (gate.clone(), self.idle_max);
                    let first = FirstMessage::Frame { bytes_max: self.frame_bytes_max };
                    let own_seat = seat.clone();
                    let task = Box::pin(async move {
                        let credentials = match gate {
                            None => tokio::select! {
                                biased;
                                begun = holder.unless_evicted(connection.await_first(first, idle_max)) => {
                                    (begun == Some(true)).then(Credentials::anonymous)
                                }
                                () = stopping.begun() => None,
                            },
                            // Boxed, so that the login's state is not part of every connection's task.
                            Some(gate) => {
                                Box::pin(gate.admit(&mut connection, peer, &holder, &admitted)).await
                            }
                        };
                        if let Some(credentials) = credentials.filter(|_| admitted.keep()) {
                            let stopping =
                                credentials.registration.as_ref().map_or(stopping, |it| it.stopping());
                            super::connection::serve(
                                connection,
                                peer,
                                credentials,
                                context,
                                idle_max,
                                stopping,
                                &own_seat,
                            )
                            .await;
                        }
                        drop(admitted);
                    });
                    threads.threads.spawn(seat, task);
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

    /// Waits until [`Self::stop`] is called.
    pub async fn stopped(&self) {
        self.stopping.begun().await;
    }

    /// Stops accepting requests, and waits for the responses to those in flight, for at most `STOP_TIMEOUT`.
    pub async fn stop(&self) {
        self.stopping.begin();
        for served in self.served.lock().values() {
            served.stopping.begin();
        }
        let deadline = Instant::now() + STOP_TIMEOUT;
        while self.quotas.open() > 0 && Instant::now() < deadline {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}

/// Kafka's default of `socket.send.buffer.bytes` and `socket.receive.buffer.bytes`.
const DEFAULT_SOCKET_BYTES: usize = 102_400;

/// Kafka's default of `socket.listen.backlog.size`, which one client overflows.
const DEFAULT_BACKLOG: i32 = 50;

fn is_peer_error(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::ConnectionAborted | io::ErrorKind::ConnectionReset)
}
