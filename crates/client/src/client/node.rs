//! One connection to a broker, kept by one task: made when there is a request, opened again after a pause when it
//! broke, closed when nobody used it for long.
//!
//! A request that was not done when the connection broke ends with [`Error::Disconnected`]: whether to repeat it is its
//! owner's decision.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use ottla_model::ErrorCode;
use ottla_protocol::api::api_versions::{ApiVersionsRequest, ApiVersionsResponse};
use ottla_protocol::{ApiKey, Str, Versions, decode_response, encode_request};
use ottla_transport::{Budget, BufferPool, ConnectionLimits, RpcChannel};
use parking_lot::Mutex;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::{Sleep, sleep, timeout_at};

use super::connection::{Line, broken, disconnected, push, range_of};
use super::refresh::Refresh;
use super::request::{Outgoing, unencodable};
use super::sockets::Sockets;
use crate::error::{Error, Result};
use crate::state::backoff::Backoff;

/// What all connections of a client share.
pub(crate) struct Shared {
    pub client_id: Str,
    pub pool: Arc<BufferPool>,
    pub budget: Arc<Budget>,
    pub limits: ConnectionLimits,
    pub sockets: Sockets,
    /// How long making a connection may take, by failures in a row.
    pub setup: Backoff,
    pub request_timeout: Duration,
    pub reconnect: Backoff,
    pub idle_max: Option<Duration>,
    /// Asked for metadata when a connection ended: who closed it may have done so because others lead now.
    pub refresh: Arc<Refresh>,
    pub random: fn() -> f64,
}

/// How others hand requests to a connection's task.
#[derive(Clone)]
pub(crate) struct Node {
    requests: UnboundedSender<Box<dyn Outgoing>>,
    state: Arc<NodeState>,
}

/// What others may know of a connection.
#[derive(Default)]
pub(crate) struct NodeState {
    /// What the peer said of itself when the connection was last made.
    peer: Mutex<Option<Arc<ApiVersionsResponse>>>,
    failure: Mutex<Option<Failure>>,
    /// Requests that are not done; the one for which a connection is being made, too.
    in_flight: AtomicUsize,
    /// There while the connection is open.
    line: Mutex<Option<Line>>,
}

/// A broker that failed is as good as any other after this time: else a single one might be asked for ever.
const FORGIVEN_AFTER: Duration = Duration::from_secs(60);

/// Why there is no connection, until there is one again.
#[derive(Clone)]
struct Failure {
    error: Error,
    retry_at: Instant,
}

impl Node {
    /// Starts the task of a connection to `host:port`. Called on the I/O thread's runtime.
    pub fn start(shared: Arc<Shared>, host: Arc<str>, port: u16, runtime: &tokio::runtime::Handle) -> Self {
        let (requests, receiver) = unbounded_channel();
        let state = Arc::new(NodeState::default());
        let address = Arc::from(format!("{host}:{port}"));
        let task = NodeTask { shared, host, port, address, state: Arc::clone(&state), requests: receiver };
        runtime.spawn(task.run());
        Self { requests, state }
    }

    pub fn send(&self, request: Box<dyn Outgoing>) {
        if let Err(refused) = self.requests.send(request) {
            refused.0.complete(Err(Error::Closed), 0, "");
        }
    }

    /// As [`Self::send`], but where the connection is open and nobody is at it, the calling thread writes the request
    /// itself: it may overtake what was handed to the task.
    pub fn send_at_once(&self, request: Box<dyn Outgoing>) {
        match self.state.line.try_lock().as_deref_mut() {
            Some(Some(line)) => {
                line.send(request);
                self.state.in_flight.store(line.in_flight(), Ordering::Relaxed);
            }
            _ => self.send(request),
        }
    }

    /// Orders nodes that could all answer: who has the fewest unanswered requests is first, and last who failed lately
    /// and is not connected again, of several the one that did so longest ago.
    pub fn reluctance(&self) -> (Option<Instant>, usize) {
        let failed = self.state.failure.lock().as_ref().map(|failure| failure.retry_at);
        let failed = failed.filter(|retry_at| retry_at.elapsed() < FORGIVEN_AFTER);
        (failed, self.state.in_flight.load(Ordering::Relaxed))
    }

    /// The last failure, while the pause after it lasts.
    pub fn failure(&self) -> Option<Error> {
        let failure = self.state.failure.lock();
        failure
            .as_ref()
            .filter(|failure| Instant::now() < failure.retry_at)
            .map(|failure| failure.error.clone())
    }

    pub fn peer(&self) -> Option<Arc<ApiVersionsResponse>> {
        self.state.peer.lock().clone()
    }
}

struct NodeTask {
    shared: Arc<Shared>,
    host: Arc<str>,
    port: u16,
    address: Arc<str>,
    state: Arc<NodeState>,
    requests: UnboundedReceiver<Box<dyn Outgoing>>,
}

impl Drop for NodeTask {
    fn drop(&mut self) {
        // Handles outlive the client's thread; the connection and who waits for its answers must not.
        let line = self.state.line.lock().take();
        drop(line);
    }
}

impl NodeTask {
    async fn run(mut self) {
        let mut failures = 0;
        while let Some(first) = self.requests.recv().await {
            self.state.in_flight.store(1, Ordering::Relaxed);
            match self.connect(failures).await {
                Ok((channel, peer)) => {
                    failures = 0;
                    *self.state.failure.lock() = None;
                    let peer = Arc::new(peer);
                    *self.state.peer.lock() = Some(Arc::clone(&peer));
                    let client_id = self.shared.client_id.clone();
                    let mut line = Line::new(channel, Arc::clone(&self.address), client_id, peer);
                    line.push(first);
                    if let Err(error) = self.serve(line).await {
                        tracing::debug!(node = %self.address, %error, "connection ended");
                        self.refuse_queued(&error);
                        self.shared.refresh.request();
                    }
                }
                Err(error) => {
                    tracing::debug!(node = %self.address, %error, "cannot connect");
                    let retry_at = self.failed(&error, failures);
                    failures += 1;
                    first.complete(Err(error.clone()), 0, &self.address);
                    // Nobody waits for a pause: other brokers may be asked meanwhile.
                    loop {
                        self.refuse_queued(&error);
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

    /// Who may ask any node asks others from now on: to be called before anybody hears of the failure. Returns when a
    /// connection may be made again.
    fn failed(&self, error: &Error, failures: u32) -> Instant {
        let retry_at = Instant::now() + self.shared.reconnect.delay(failures, (self.shared.random)());
        *self.state.failure.lock() = Some(Failure { error: error.clone(), retry_at });
        self.state.in_flight.store(0, Ordering::Relaxed);
        retry_at
    }

    fn refuse_queued(&mut self, error: &Error) {
        while let Ok(request) = self.requests.try_recv() {
            request.complete(Err(error.clone()), 0, &self.address);
        }
    }

    fn disconnected(&self, reason: impl std::fmt::Display) -> Error {
        disconnected(&self.address, reason)
    }

    async fn connect(&self, failures: u32) -> Result<(RpcChannel, ApiVersionsResponse)> {
        let timeout = self.shared.setup.delay(failures, (self.shared.random)());
        let deadline = Instant::now() + timeout;
        let (pool, budget) = (Arc::clone(&self.shared.pool), Arc::clone(&self.shared.budget));
        let (sockets, limits) = (&self.shared.sockets, self.shared.limits);
        let channel = RpcChannel::connect(sockets, &self.host, self.port, timeout, limits, pool, budget);
        let mut channel = channel.await.map_err(|error| match error.kind() {
            std::io::ErrorKind::TimedOut => {
                self.disconnected(format_args!("not connected within {} ms", timeout.as_millis()))
            }
            _ => self.disconnected(error),
        })?;
        match timeout_at(deadline.into(), self.negotiate(&mut channel)).await {
            Ok(peer) => Ok((channel, peer?)),
            Err(_) => Err(self.disconnected(format_args!(
                "connected, but ApiVersions was not answered within {} ms: is this the port of a Kafka broker, or of \
                 an HTTP server?",
                timeout.as_millis()
            ))),
        }
    }

    /// A peer that does not know the newest version says so in version 0, with those that it does know.
    async fn negotiate(&self, channel: &mut RpcChannel) -> Result<ApiVersionsResponse> {
        let request = probe();
        let mut version = ApiKey::ApiVersions.stable_versions().max;
        loop {
            let segments = encode_request(&request, version, 0, Some(self.shared.client_id.clone()));
            push(channel, segments.map_err(|error| unencodable(ApiKey::ApiVersions, error))?);
            let frame = channel.answer().await.map_err(|error| match error.kind() {
                std::io::ErrorKind::UnexpectedEof | std::io::ErrorKind::ConnectionReset => self.disconnected(
                    "closed by the peer at the first request: this looks like a TLS listener, and this client speaks \
                     in the clear only",
                ),
                _ => broken(&self.address, error),
            })?;
            if let Ok((_, response)) = decode_response::<ApiVersionsRequest>(frame.clone(), version)
                && response.error_code == 0
            {
                return Ok(response);
            }
            let refusal = decode_response::<ApiVersionsRequest>(frame, 0);
            let (_, refusal) = refusal.map_err(|error| {
                self.disconnected(format_args!("it does not speak Kafka's protocol: {error}"))
            })?;
            let known = range_of(&refusal.api_keys, ApiKey::ApiVersions);
            let common = known.intersect(Versions::new(0, version - 1));
            if refusal.error_code != ErrorCode::UnsupportedVersion.code() || common.is_empty() {
                return Err(Error::from_code(refusal.error_code));
            }
            version = common.max;
        }
    }

    /// Sends requests and completes them until the connection breaks (`Err`) or nobody needs it (`Ok`).
    async fn serve(&mut self, line: Line) -> Result<()> {
        let state = Arc::clone(&self.state);
        *state.line.lock() = Some(line);
        let mut timer = pin!(sleep(Duration::ZERO));
        // Taken under the lock under which it is found to have ended: nothing is sent on it in between.
        let (result, line) = poll_fn(|cx| {
            let mut open = state.line.lock();
            let line = open.as_mut().expect("only this task takes the line");
            let result = ready!(self.poll_serve(line, timer.as_mut(), cx));
            Poll::Ready((result, open.take()))
        })
        .await;
        if let (Err(error), Some(line)) = (&result, line) {
            self.failed(error, 0);
            line.fail(error);
        }
        result
    }

    fn poll_serve(
        &mut self,
        line: &mut Line,
        mut timer: Pin<&mut Sleep>,
        cx: &mut Context<'_>,
    ) -> Poll<Result<()>> {
        line.task.clone_from(cx.waker());
        let is_wanted = loop {
            match self.requests.poll_recv(cx) {
                Poll::Ready(Some(request)) => line.push(request),
                ended => break ended.is_pending(),
            }
        };
        if let Poll::Ready(error) = line.poll_exchange(cx) {
            return Poll::Ready(Err(error));
        }
        self.state.in_flight.store(line.in_flight(), Ordering::Relaxed);
        let deadline = match (line.in_flight(), is_wanted) {
            (0, false) => return Poll::Ready(Ok(())),
            (_, false) => return Poll::Ready(Err(self.disconnected("not a broker of the cluster any more"))),
            (0, true) => self.shared.idle_max.and_then(|idle| line.used_at.checked_add(idle)),
            (_, true) => line.deadline(),
        };
        // The timer is never put off: it is set once in a timeout, not for each request.
        loop {
            if let Some(deadline) = deadline.filter(|deadline| line.overlooks(*deadline)) {
                line.looks_at = Some(deadline);
                timer.as_mut().reset(deadline.into());
            }
            let Some(looks_at) = line.looks_at else { return Poll::Pending };
            ready!(timer.as_mut().poll(cx));
            line.looks_at = None;
            if deadline == Some(looks_at) {
                return Poll::Ready(line.overdue(looks_at).map_or(Ok(()), Err));
            }
        }
    }
}

/// The highest version of `key` that both sides know.
pub(crate) fn common_version(peer: &ApiVersionsResponse, key: ApiKey) -> Option<i16> {
    let common = range_of(&peer.api_keys, key).intersect(key.stable_versions());
    (!common.is_empty()).then_some(common.max)
}

/// A request for nothing but the peer's versions: it makes a connection be made.
pub(crate) fn probe() -> ApiVersionsRequest {
    ApiVersionsRequest {
        client_software_name: "ottla".into(),
        client_software_version: env!("CARGO_PKG_VERSION").into(),
        ..Default::default()
    }
}
