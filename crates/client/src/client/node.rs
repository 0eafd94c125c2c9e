//! The task that owns one connection to a broker. It connects on the first request, reconnects after a backoff, and
//! closes the connection after `connections.max.idle.ms` without requests.
//!
//! When the connection breaks, its in-flight requests fail with [`Error::Disconnected`]. Retrying is the caller's
//! decision.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use ottla_model::Backoff;
use ottla_protocol::api::api_versions::ApiVersionsResponse;
use ottla_protocol::{ApiKey, Str};
use ottla_rpc::{NodeAddress, RpcError, RpcNetwork, SetupTimeout};
use parking_lot::Mutex;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::{Sleep, sleep, timeout_at};

use super::connection::{Connection, connection_error, disconnected};
use super::refresh::Refresh;
use super::request::{Outgoing, unencodable};
use super::waits::{Wait, Waits};
use crate::error::{Error, Result};

/// The resources and configs shared by all connections of a client.
pub(crate) struct Shared {
    /// Whether to log only at debug level.
    pub is_quiet: bool,
    pub client_id: Str,
    pub network: Arc<RpcNetwork>,
    /// The connection setup timeout, which grows with consecutive failures.
    pub setup: Backoff,
    pub request_timeout: Duration,
    pub reconnect: Backoff,
    pub idle_max: Option<Duration>,
    /// Triggered when a connection ends, because the broker may have closed it after losing leadership.
    pub refresh: Arc<Refresh>,
    pub waits: Arc<Waits>,
    pub random: fn() -> f64,
}

/// A handle for sending requests to a connection's task.
#[derive(Clone)]
pub(crate) struct Node {
    requests: UnboundedSender<Box<dyn Outgoing>>,
    state: Arc<NodeState>,
}

/// The state that a connection's task shares with its handles.
#[derive(Default)]
pub(crate) struct NodeState {
    /// `host:port`, for errors.
    address: Arc<str>,
    /// The peer's ApiVersions response from the latest handshake.
    peer: Mutex<Option<Arc<ApiVersionsResponse>>>,
    failure: Mutex<Option<Failure>>,
    /// The number of in-flight requests, including one that is waiting for the connection to open.
    in_flight: AtomicUsize,
    /// Whether the broker is throttling the open connection.
    is_throttled: AtomicBool,
    /// `Some` while the connection is open.
    connection: Mutex<Option<Connection>>,
}

/// After this time a failure no longer counts against a broker. Otherwise one broker might get all requests forever.
const FAILURE_EXPIRY: Duration = Duration::from_secs(60);

/// The latest connection failure. Cleared when a connection is established.
#[derive(Clone)]
struct Failure {
    error: Error,
    retry_at: Instant,
}

impl Node {
    /// Starts the task for a connection to `host:port` on the I/O thread's runtime.
    pub fn start(shared: Arc<Shared>, host: &str, port: u16, runtime: &tokio::runtime::Handle) -> Self {
        let (requests, receiver) = unbounded_channel();
        let endpoint = NodeAddress { host: host.to_owned(), port };
        let address = Arc::from(endpoint.to_string());
        let state = Arc::new(NodeState { address: Arc::clone(&address), ..NodeState::default() });
        let task = NodeTask { shared, endpoint, address, state: Arc::clone(&state), requests: receiver };
        runtime.spawn(task.run());
        Self { requests, state }
    }

    /// Returns `host:port`.
    pub fn address(&self) -> &str {
        &self.state.address
    }

    pub fn send(&self, request: Box<dyn Outgoing>) {
        if let Err(unsent) = self.requests.send(request) {
            unsent.0.complete(Err(Error::Closed), 0, "");
        }
    }

    /// Writes the request on the calling thread if the connection is open and not locked, and otherwise falls back to
    /// [`Self::send`]. The request may overtake those queued for the task.
    pub fn send_at_once(&self, request: Box<dyn Outgoing>) {
        match self.state.connection.try_lock().as_deref_mut() {
            Some(Some(connection)) => {
                connection.send(request);
                self.state.in_flight.store(connection.in_flight(), Ordering::Relaxed);
            }
            _ => self.send(request),
        }
    }

    /// Returns the sort key for choosing among nodes; the lowest is best. Nodes with fewer in-flight requests come
    /// first, then throttled ones. Nodes that failed recently and have not reconnected come last, the oldest failure
    /// first.
    pub fn rank(&self) -> (Option<Instant>, bool, usize) {
        let failed = self.state.failure.lock().as_ref().map(|failure| failure.retry_at);
        let failed = failed.filter(|retry_at| retry_at.elapsed() < FAILURE_EXPIRY);
        (
            failed,
            self.state.is_throttled.load(Ordering::Relaxed),
            self.state.in_flight.load(Ordering::Relaxed),
        )
    }

    /// Returns the latest failure while its reconnect backoff lasts.
    pub fn failure(&self) -> Option<Error> {
        let failure = self.state.failure.lock();
        failure
            .as_ref()
            .filter(|failure| Instant::now() < failure.retry_at)
            .map(|failure| failure.error.clone())
    }

    /// Returns the oldest request that has no response. See [`Connection::wait`].
    pub fn wait(&self, request_timeout: Duration) -> Option<Wait> {
        self.state.connection.lock().as_ref()?.wait(request_timeout)
    }

    pub fn peer(&self) -> Option<Arc<ApiVersionsResponse>> {
        self.state.peer.lock().clone()
    }
}

struct NodeTask {
    shared: Arc<Shared>,
    endpoint: NodeAddress,
    /// `host:port`, for errors.
    address: Arc<str>,
    state: Arc<NodeState>,
    requests: UnboundedReceiver<Box<dyn Outgoing>>,
}

impl Drop for NodeTask {
    fn drop(&mut self) {
        // Handles outlive the I/O thread. Close the connection now so that its pending calls end.
        let connection = self.state.connection.lock().take();
        drop(connection);
    }
}

impl NodeTask {
    async fn run(mut self) {
        let mut failures = 0;
        while let Some(first) = self.requests.recv().await {
            self.state.in_flight.store(1, Ordering::Relaxed);
            match self.connect(failures).await {
                Ok(mut connection) => {
                    tracing::debug!(node = %self.address, "connected");
                    failures = 0;
                    *self.state.failure.lock() = None;
                    *self.state.peer.lock() = Some(Arc::clone(connection.peer()));
                    connection.push(first);
                    if let Err(error) = self.serve(connection).await {
                        tracing::debug!(node = %self.address, %error, "connection ended");
                        self.fail_queued(&error);
                        self.shared.refresh.request();
                    }
                }
                Err(error) => {
                    let previous = self.state.failure.lock().as_ref().map(|failure| failure.error.clone());
                    if error.is_authentication() && previous.as_ref() != Some(&error) && !self.shared.is_quiet
                    {
                        tracing::warn!("{error}");
                    } else {
                        tracing::debug!(node = %self.address, %error, "cannot connect");
                    }
                    let retry_at = self.failed(&error, failures);
                    failures += 1;
                    first.complete(Err(error.clone()), 0, &self.address);
                    // Requests fail immediately during the backoff, so that callers can try other brokers.
                    loop {
                        self.fail_queued(&error);
                        match timeout_at(retry_at.into(), self.requests.recv()).await {
                            Ok(Some(request)) => request.complete(Err(error.clone()), 0, &self.address),
                            Ok(None) => return,
                            Err(_) => break,
                        }
                    }
                }
            }
        }
    }

    /// Records a failure and returns the end of the reconnect backoff. Call it before failing any request, so that
    /// retries for any node choose another one.
    fn failed(&self, error: &Error, failures: u32) -> Instant {
        let retry_at = Instant::now() + self.shared.reconnect.delay(failures, (self.shared.random)());
        *self.state.failure.lock() = Some(Failure { error: error.clone(), retry_at });
        self.state.in_flight.store(0, Ordering::Relaxed);
        retry_at
    }

    fn fail_queued(&mut self, error: &Error) {
        while let Ok(request) = self.requests.try_recv() {
            request.complete(Err(error.clone()), 0, &self.address);
        }
    }

    async fn connect(&self, failures: u32) -> Result<Connection> {
        let Shared { network, client_id, setup, random, waits, .. } = &*self.shared;
        let _waiting = waits.begin(&format!("connecting to {}", self.address));
        let timeout = SetupTimeout::Total(setup.delay(failures, random()));
        match ottla_rpc::connect(network, &self.endpoint, client_id.clone(), timeout).await {
            Ok(rpc) => Ok(Connection::new(rpc, Arc::clone(&self.address))),
            Err(RpcError::Refused(code)) => Err(code.into()),
            Err(RpcError::Encode(error)) => Err(unencodable(ApiKey::ApiVersions.into(), error)),
            Err(error) => Err(connection_error(&self.address, error)),
        }
    }

    /// Sends and completes requests until the connection breaks (`Err`) or is idle or no longer needed (`Ok`).
    async fn serve(&mut self, connection: Connection) -> Result<()> {
        let state = Arc::clone(&self.state);
        *state.connection.lock() = Some(connection);
        let mut timer = pin!(sleep(Duration::ZERO));
        // The connection is removed under the same lock that detects its end, so no caller sends on it in between.
        let (result, connection) = poll_fn(|cx| {
            let mut open = state.connection.lock();
            let connection = open.as_mut().expect("only this task takes the connection");
            let result = ready!(self.poll_serve(connection, timer.as_mut(), cx));
            Poll::Ready((result, open.take()))
        })
        .await;
        state.is_throttled.store(false, Ordering::Relaxed);
        if let (Err(error), Some(connection)) = (&result, connection) {
            self.failed(error, 0);
            connection.fail(error);
        }
        result
    }

    fn poll_serve(
        &mut self,
        connection: &mut Connection,
        mut timer: Pin<&mut Sleep>,
        cx: &mut Context<'_>,
    ) -> Poll<Result<()>> {
        connection.task.clone_from(cx.waker());
        let is_wanted = loop {
            match self.requests.poll_recv(cx) {
                Poll::Ready(Some(request)) => connection.push(request),
                ended => break ended.is_pending(),
            }
        };
        if let Poll::Ready(error) = connection.poll_exchange(cx) {
            return Poll::Ready(Err(error));
        }
        self.state.in_flight.store(connection.in_flight(), Ordering::Relaxed);
        self.state.is_throttled.store(connection.is_throttled(), Ordering::Relaxed);
        let deadline = match (connection.in_flight(), is_wanted) {
            (0, false) => return Poll::Ready(Ok(())),
            (_, false) => {
                return Poll::Ready(Err(disconnected(&self.address, "no longer a broker of the cluster")));
            }
            (0, true) => self.shared.idle_max.and_then(|idle| connection.used_at.checked_add(idle)),
            (_, true) => connection.deadline(),
        };
        // The timer is never postponed, so it is set once per timeout period instead of once per request.
        loop {
            if let Some(deadline) = deadline.filter(|deadline| connection.timer_misses(*deadline)) {
                connection.timer_at = Some(deadline);
                timer.as_mut().reset(deadline.into());
            }
            let Some(timer_at) = connection.timer_at else { return Poll::Pending };
            ready!(timer.as_mut().poll(cx));
            connection.timer_at = None;
            if deadline == Some(timer_at) {
                return Poll::Ready(connection.overdue(timer_at).map_or(Ok(()), Err));
            }
        }
    }
}
