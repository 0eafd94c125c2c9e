//! The network handle that producers, consumers and admin clients share.
//!
//! A [`Client`] owns the connections to a cluster, a cache of its metadata and coordinators, and the thread that runs
//! them. It routes a request to a [`Target`] and returns the response without interpreting it. Use it directly to share
//! connections between clients, or to send a request that has no higher-level method.

mod connection;
mod io_thread;
mod node;
mod portable;
mod refresh;
mod request;
mod sockets;
mod timers;
mod waits;

use std::fmt::Display;
use std::hash::{BuildHasher, Hasher};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use hashbrown::HashMap;
use ottla_model::{Address, Backoff, ErrorCode, NodeId, Uuid};
use ottla_protocol::api::find_coordinator::FindCoordinatorRequest;
use ottla_protocol::{ApiKey, PrivateRequest, Request, Str};
pub(crate) use ottla_rpc::api_versions_request as probe;
use ottla_rpc::{RpcNetwork, common_version};
use ottla_transport::{Budget, BufferPool};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};

use self::io_thread::IoThread;
use self::node::{Node, Shared};
pub(crate) use self::portable::{Feature, OFFSETS_BY_NAME_MAX, Portable};
pub use self::refresh::Interest;
use self::refresh::Refresh;
use self::request::{Call, Conversion, PrivateCall, decode_private};
pub(crate) use self::request::{Outgoing, decode};
use self::sockets::Sockets;
use self::timers::Timers;
pub use self::waits::{Wait, Waiting};
use crate::config::{ClientConfig, ConfigError};
use crate::error::{Error, Result};
use crate::state::metadata::{Broker, LeaderHint, Metadata};

/// Unused receive buffers to keep: enough for the response that the application is reading and for the next one.
const POOL_BYTES_MAX: usize = 24 << 20;

/// The broker to which a request is sent.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Target {
    /// The broker with this id, at the address in the cached metadata.
    Node(NodeId),
    /// Any reachable broker, or a bootstrap server while no broker is known.
    Any,
    /// The broker that metadata names as the controller, which forwards requests to the controller quorum.
    Controller,
    /// The coordinator of this group or transactional id. It is looked up with FindCoordinator if it is not cached.
    Coordinator(CoordinatorKey),
}

/// The key by which a coordinator is found.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum CoordinatorKey {
    /// A group, by its `group.id`.
    Group(Str),
    /// A transactional producer, by its `transactional.id`.
    Transaction(Str),
}

/// One of a client's connections to a broker.
///
/// A broker responds to the requests on a connection in order. Requests that may wait for a long time use a separate
/// connection so that they do not delay others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default)]
pub enum Lane {
    /// Requests to which the broker responds promptly.
    #[default]
    Main,
    /// JoinGroup and SyncGroup requests of the consumer with this number. They wait for the other group members.
    Coordinator(u64),
    /// Fetch requests of the consumer with this number. They wait for new records at the end of the log.
    Fetch(u64),
}

impl Lane {
    /// Returns a connection that no consumer uses. Calls with the same name share it.
    pub const fn named(name: &str) -> Self {
        // FNV-1a. Consumers are numbered from zero, so they never have the highest bit.
        let (mut hash, mut rest) = (0xcbf2_9ce4_8422_2325_u64, name.as_bytes());
        while let [byte, after @ ..] = rest {
            (hash, rest) = ((hash ^ *byte as u64).wrapping_mul(0x100_0000_01b3), after);
        }
        Self::Coordinator(hash | 1 << 63)
    }
}

/// The thread that writes a request to its socket.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Writer {
    /// The connection's task, which preserves the order of requests and writes many with one system call.
    Task,
    /// The calling thread, if it can do so without blocking. This avoids waking the I/O thread.
    Caller,
}

/// Options for [`Client::call_with`].
#[derive(Clone, Copy, Debug, Default)]
pub struct CallOptions {
    /// The connection to use. Defaults to [`Lane::Main`].
    pub lane: Lane,
    /// How long to wait for the response once the request is being sent. Defaults to `request.timeout.ms`. Time in
    /// which the broker throttles the connection does not count.
    pub timeout: Option<Duration>,
    /// The highest API version to use. Defaults to the highest stable version that both sides support.
    pub version_max: Option<i16>,
}

/// A handle to a cluster: its connections, its cached metadata and the I/O thread that serves them.
///
/// Clones are cheap and share all of these. The async methods work on any executor. The thread stops when the last
/// clone is dropped or [`Self::close`] is called.
#[derive(Clone)]
pub struct Client {
    inner: Arc<Inner>,
    thread: Arc<IoThread>,
}

/// The kind of nodes to which a client connects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Peers {
    /// The brokers discovered through `bootstrap.servers`.
    Brokers,
    /// The controllers discovered through `bootstrap.controllers` (KIP-919). Topics and groups are not available.
    Controllers,
}

/// Host and port.
type Server = (Arc<str>, u16);

/// Identifies a connection by host, port and lane.
type ConnectionKey = (Arc<str>, u16, Lane);

pub(crate) struct Inner {
    shared: Arc<Shared>,
    runtime: Handle,
    timers: Arc<Timers>,
    bootstrap: Vec<Server>,
    peers: Peers,
    nodes: Mutex<HashMap<ConnectionKey, Node>>,
    /// The round-robin counter for [`Target::Any`].
    turn: AtomicUsize,
    metadata: ArcSwap<Metadata>,
    metadata_version: watch::Sender<u64>,
    refresh: Arc<Refresh>,
    coordinators: Mutex<HashMap<CoordinatorKey, NodeId>>,
    retry: Backoff,
    api_timeout: Duration,
    rebootstraps: bool,
    closed: AtomicBool,
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Client").field("bootstrap", &self.inner.bootstrap).finish_non_exhaustive()
    }
}

impl Client {
    /// Validates the config, reads its key stores and JAAS file, and starts the I/O thread. Connections are opened on
    /// first use.
    ///
    /// # Errors
    ///
    /// [`Error::Config`] if the bootstrap addresses are missing or malformed, or the TLS or SASL configs cannot be
    /// used. [`Error::Invalid`] if both `bootstrap.servers` and `bootstrap.controllers` are set, or if the thread
    /// cannot be started.
    pub fn new(config: &ClientConfig) -> Result<Self> {
        let (peers, bootstrap) = bootstrap(config)?;
        let idle = config.int("connections.max.idle.ms");
        let refresh = Arc::new(Refresh::new(config));
        // Unlimited, because the application may keep records, and with them their frames, for as long as it likes.
        let budget = Budget::new(u64::MAX);
        let network =
            RpcNetwork::with_memory(Arc::new(Sockets::new(config)), BufferPool::new(POOL_BYTES_MAX), budget);
        network.set_security(config.load_security()?);
        if let Some(address) = config.caller_address() {
            network.set_caller(address);
        }
        let shared = Shared {
            is_quiet: config.is_for_caller(),
            client_id: config.text("client.id").into(),
            network,
            setup: Backoff::new(
                config.millis("socket.connection.setup.timeout.ms"),
                config.millis("socket.connection.setup.timeout.max.ms"),
            ),
            request_timeout: config.millis("request.timeout.ms"),
            reconnect: Backoff::new(
                config.millis("reconnect.backoff.ms"),
                config.millis("reconnect.backoff.max.ms"),
            ),
            idle_max: u64::try_from(idle).ok().map(Duration::from_millis),
            refresh: Arc::clone(&refresh),
            waits: Arc::default(),
            random,
        };
        let thread = Arc::new(IoThread::start()?);
        let inner = Arc::new(Inner {
            shared: Arc::new(shared),
            runtime: thread.handle().clone(),
            timers: Arc::default(),
            bootstrap,
            peers,
            nodes: Mutex::default(),
            turn: AtomicUsize::new((random() * 1e6) as usize),
            metadata: ArcSwap::default(),
            metadata_version: watch::Sender::new(0),
            refresh,
            coordinators: Mutex::default(),
            retry: Backoff::new(config.millis("retry.backoff.ms"), config.millis("retry.backoff.max.ms")),
            api_timeout: config.millis("default.api.timeout.ms"),
            rebootstraps: config.text("metadata.recovery.strategy") == "rebootstrap",
            closed: AtomicBool::new(false),
        });
        thread.handle().spawn(Arc::clone(&inner.timers).run());
        thread.handle().spawn(refresh::run(Arc::clone(&inner)));
        Ok(Self { inner, thread })
    }

    /// Sends a request in the highest version that both sides support and returns the response.
    ///
    /// The request is not retried; see [`Self::retry`]. The caller must check the error codes in the response. The
    /// request is sent as it is, so its fields must suit the version; see [`Self::version_of`].
    ///
    /// # Errors
    ///
    /// - [`Error::Disconnected`] if the broker is unknown or unreachable, the connection breaks, or no response arrives
    ///   within `request.timeout.ms`. The broker may have received the request.
    /// - [`Error::Authentication`] if TLS or SASL fails.
    /// - [`Error::Unsupported`] if the two sides have no version of the API in common.
    /// - [`Error::Invalid`] if the request cannot be encoded in the chosen version.
    /// - [`Error::Malformed`] if the response cannot be decoded.
    /// - [`Error::Closed`] if the client is closed.
    /// - An error of [`Self::coordinator`] or [`Self::updated_metadata`] if the target has to be looked up first.
    pub async fn call<R: Request>(&self, target: Target, request: R) -> Result<R::Response> {
        self.call_with(target, request, CallOptions::default()).await
    }

    /// Sends a request like [`Self::call`], with a choice of connection, timeout and highest version.
    pub async fn call_with<R: Request>(
        &self,
        target: Target,
        request: R,
        options: CallOptions,
    ) -> Result<R::Response> {
        let node = self.route(target, options.lane).await?;
        self.inner.call(&node, request, Conversion::NONE, options).await
    }

    /// Sends a request of an API that only Ottla serves, like [`Self::call`].
    ///
    /// # Errors
    ///
    /// UNSUPPORTED_VERSION, without sending anything, if the broker does not advertise the API: it is Apache Kafka or
    /// an older Ottla, or the API's feature is off. Mirrors is sent to every Ottla broker, which advertises it only
    /// while a mirror exists. Otherwise as [`Self::call`].
    pub async fn call_private<R: PrivateRequest>(&self, target: Target, request: R) -> Result<R::Response> {
        let node = self.route(target, Lane::Main).await?;
        if self.inner.closed.load(Ordering::Acquire) {
            return Err(Error::Closed);
        }
        let (reply, response) = oneshot::channel();
        node.send(Box::new(PrivateCall { request, timeout: self.inner.shared.request_timeout, reply }));
        let (frame, version) = response.await.unwrap_or(Err(Error::Closed))?;
        decode_private::<R>(frame, version, node.address())
    }

    /// Sends a request like [`Self::call`], but converts it from the newest version and the response back to that.
    /// Fails with UNSUPPORTED_VERSION if the broker lacks a feature that the request uses.
    pub(crate) fn request<R: Portable>(
        &self,
        target: Target,
        request: R,
    ) -> impl Future<Output = Result<R::Response>> {
        self.request_with(target, request, CallOptions::default())
    }

    /// Sends a request like [`Self::request`], with the options of [`Self::call_with`].
    pub(crate) async fn request_with<R: Portable>(
        &self,
        target: Target,
        request: R,
        options: CallOptions,
    ) -> Result<R::Response> {
        let node = self.route(target, options.lane).await?;
        self.inner.call(&node, request, Conversion::PORTABLE, options).await
    }

    /// Returns the connection to a target, which may have to be looked up first.
    async fn route(&self, target: Target, lane: Lane) -> Result<Node> {
        match target {
            Target::Coordinator(key) => self.inner.node(self.coordinator(&key).await?, lane),
            // The broker may have joined after the metadata was fetched.
            Target::Node(id) => self.inner.node(id, lane).inspect_err(|_| self.poll_for_missing_metadata()),
            Target::Any => Ok(self.inner.any_node(lane)),
            Target::Controller => {
                if self.metadata().controller.is_none() {
                    self.updated_metadata().await?;
                }
                match self.metadata().controller {
                    Some(id) => self.inner.node(id, lane),
                    None => Ok(self.inner.any_node(lane)),
                }
            }
        }
    }

    /// Returns the highest version of an API that both this client and the broker support, or `None` if there is none.
    ///
    /// Connects to the broker if its versions are not known yet, and then fails like [`Self::call`].
    pub async fn version_of(&self, node: NodeId, key: ApiKey) -> Result<Option<i16>> {
        let node = self.inner.node(node, Lane::Main)?;
        if node.peer().is_none() {
            self.inner.call(&node, probe(), Conversion::NONE, CallOptions::default()).await?;
        }
        Ok(node.peer().and_then(|peer| common_version(&peer.api_keys, key, key.stable_versions())))
    }

    /// Sends a request that handles its own completion.
    pub(crate) fn send(&self, node: NodeId, request: Box<dyn Outgoing>, writer: Writer) {
        match (self.inner.node(node, Lane::Main), writer) {
            (Ok(node), Writer::Task) => node.send(request),
            (Ok(node), Writer::Caller) => node.send_at_once(request),
            (Err(error), _) => request.complete(Err(error), 0, ""),
        }
    }

    /// Closes this lane's connections to all brokers. Their in-flight requests fail.
    #[doc(hidden)]
    pub fn close_lane(&self, lane: Lane) {
        self.inner.nodes.lock().retain(|(.., of), _| *of != lane);
    }

    /// Returns the id of the coordinator for `key`. Sends one FindCoordinator request if the id is not cached.
    ///
    /// # Errors
    ///
    /// The errors of [`Self::call`], or [`Error::Broker`] with the code in the response. Codes such as
    /// COORDINATOR_NOT_AVAILABLE are retriable.
    pub async fn coordinator(&self, key: &CoordinatorKey) -> Result<NodeId> {
        if let Some(id) = self.inner.coordinators.lock().get(key) {
            return Ok(*id);
        }
        self.find_coordinator(key).await
    }

    /// Looks up the coordinator for `key` like [`Self::coordinator`], even if it is cached.
    pub(crate) async fn find_coordinator(&self, key: &CoordinatorKey) -> Result<NodeId> {
        let (key_type, name) = match key {
            CoordinatorKey::Group(name) => (0, name.clone()),
            CoordinatorKey::Transaction(name) => (1, name.clone()),
        };
        let request = FindCoordinatorRequest { key_type, coordinator_keys: vec![name], ..Default::default() };
        let response = self.inner.request_any_node(request).await?;
        let Some(found) = response.coordinators.first() else {
            return Err(ErrorCode::CoordinatorNotAvailable.into());
        };
        Error::check(found.error_code, found.error_message.as_deref())?;
        let id = NodeId(found.node_id);
        let broker = Broker { id, host: found.host.as_str().into(), port: found.port as u16, rack: None };
        self.inner.learn_broker(broker);
        self.inner.coordinators.lock().insert(key.clone(), id);
        Ok(id)
    }

    /// Removes `node` as the cached coordinator for `key`, unless another node has already replaced it.
    pub(crate) fn forget_coordinator(&self, key: &CoordinatorKey, node: NodeId) {
        let mut coordinators = self.inner.coordinators.lock();
        if coordinators.get(key) == Some(&node) {
            coordinators.remove(key);
        }
    }

    /// Runs `attempt` until it succeeds or returns an error that is not [retriable](Error::is_retriable).
    ///
    /// `attempt` receives the number of earlier attempts. The backoff between attempts grows from `retry.backoff.ms` to
    /// `retry.backoff.max.ms`.
    ///
    /// # Errors
    ///
    /// The first error that is not retriable, or [`Error::TimedOut`] after `timeout`. The latter contains the last
    /// retriable error and `what`, a description of the operation such as "describing topics".
    pub async fn retry<T, F>(&self, timeout: Duration, what: &str, attempt: impl FnMut(u32) -> F) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        self.retry_if(Error::is_retriable, timeout, what, attempt).await
    }

    /// Runs `operation` once, and drops it after `timeout`. That includes the time for lookups and for connecting.
    ///
    /// # Errors
    ///
    /// The operation's error, or [`Error::TimedOut`] with `what`, a description such as "describing topics".
    pub fn within<T>(
        &self,
        timeout: Duration,
        what: &str,
        operation: impl Future<Output = Result<T>>,
    ) -> impl Future<Output = Result<T>> {
        // Each async layer would hold a copy of the future, which overflows the stack of a debug build.
        let operation = Box::pin(operation);
        async move {
            let _waiting = self.waiting(what);
            let result = self.timeout(timeout, operation).await;
            result.unwrap_or_else(|| Err(self.inner.timed_out(what, timeout, None)))
        }
    }

    /// Runs `attempt` like [`Self::retry`], but retries the errors that `is_retriable` accepts.
    pub(crate) async fn retry_if<T, F>(
        &self,
        is_retriable: fn(&Error) -> bool,
        timeout: Duration,
        what: &str,
        mut attempt: impl FnMut(u32) -> F,
    ) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        let (mut last, waiting) = (None, self.waiting(what));
        let attempts = async {
            let mut attempts = 0;
            loop {
                match attempt(attempts).await {
                    Err(error) if is_retriable(&error) => {
                        waiting.failed(&error);
                        last = Some(error);
                    }
                    result => return result,
                }
                self.sleep(self.inner.retry.delay(attempts, random())).await;
                attempts += 1;
            }
        };
        match self.timeout(timeout, attempts).await {
            Some(result) => result,
            None => Err(self.inner.timed_out(what, timeout, last.as_ref())),
        }
    }

    /// Returns the operations that have not completed, the oldest first: calls that are being retried, connections that
    /// are being opened, and requests without a response. The time for which a request allows the broker to wait, such
    /// as `fetch.max.wait.ms`, does not count.
    ///
    /// Poll this to show a user why a call is slow. It covers the producers and consumers that share this client.
    pub fn waits(&self) -> Vec<Wait> {
        let mut waits = self.inner.shared.waits.list();
        let nodes: Vec<Node> = self.inner.nodes.lock().values().cloned().collect();
        waits.extend(nodes.iter().filter_map(|node| node.wait(self.request_timeout())));
        waits.sort_by_key(|wait| std::cmp::Reverse(wait.elapsed));
        waits
    }

    /// Lists an operation of the caller in [`Self::waits`] until the guard is dropped, as [`Self::retry`] does.
    pub fn waiting(&self, what: &str) -> Waiting {
        self.inner.shared.waits.begin(what)
    }

    /// Records an attempt of a task that retries by itself. A failure begins or continues its wait; a success ends it.
    pub(crate) fn attempted(
        &self,
        waiting: &mut Option<Waiting>,
        what: impl Display,
        failure: Option<&Error>,
    ) {
        match failure {
            Some(error) => waiting.get_or_insert_with(|| self.waiting(&what.to_string())).failed(error),
            None => *waiting = None,
        }
    }

    /// Returns the last failure of the oldest operation that is being retried.
    pub(crate) fn retried_failure(&self) -> Option<Error> {
        self.inner.shared.waits.list().into_iter().find_map(|wait| wait.last)
    }

    /// Sleeps on any executor. Returns early if the client is closed.
    pub(crate) async fn sleep(&self, duration: Duration) {
        self.inner.timers.sleep(duration).await;
    }

    /// Returns the future's output, or `None` if it takes longer than `duration`.
    pub(crate) async fn timeout<T>(&self, duration: Duration, future: impl Future<Output = T>) -> Option<T> {
        let mut future = pin!(future);
        tokio::select! {
            biased;
            output = &mut future => Some(output),
            () = self.sleep(duration) => None,
        }
    }

    /// Starts a task on the client's thread. It must not block; it is dropped when the client is closed.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        // As a trait object, so that Tokio's task code is compiled once.
        self.spawn_unboxed(Box::pin(task) as Pin<Box<dyn Future<Output = ()> + Send>>);
    }

    /// Starts a task like [`Self::spawn`], without its allocation and indirection. For the Produce and Fetch paths.
    pub(crate) fn spawn_unboxed(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.inner.runtime.spawn(task);
    }

    /// Returns the value of `default.api.timeout.ms`.
    pub fn api_timeout(&self) -> Duration {
        self.inner.api_timeout
    }

    /// Returns the value of `request.timeout.ms`.
    pub(crate) fn request_timeout(&self) -> Duration {
        self.inner.shared.request_timeout
    }

    /// Returns the backoff between retries.
    pub(crate) fn retry_backoff(&self) -> Backoff {
        self.inner.retry
    }

    /// Returns whether this client connects to brokers or to controllers.
    pub fn peers(&self) -> Peers {
        self.inner.peers
    }

    /// Fails if this client connects to controllers. For operations that only brokers serve.
    pub(crate) fn check_brokers(&self) -> Result<()> {
        match self.inner.peers {
            Peers::Brokers => Ok(()),
            Peers::Controllers => {
                Err(Error::invalid("controllers do not serve records: bootstrap.servers is needed"))
            }
        }
    }

    /// Returns a snapshot of the cached metadata without sending a request. It is empty before the first update.
    pub fn metadata(&self) -> Arc<Metadata> {
        self.inner.metadata.load_full()
    }

    /// Subscribes to a counter that increases whenever the metadata changes.
    pub(crate) fn subscribe_metadata(&self) -> watch::Receiver<u64> {
        self.inner.metadata_version.subscribe()
    }

    /// Creates an empty [`Interest`], through which the caller chooses topics to keep in the cached metadata.
    ///
    /// With `auto_create`, requesting a missing topic creates it if the broker has `auto.create.topics.enable` set.
    pub fn interest(&self, auto_create: bool) -> Interest {
        self.inner.refresh.interest(auto_create)
    }

    /// Requests a metadata update and returns without waiting for it.
    pub fn refresh_metadata(&self) {
        self.inner.refresh.request();
    }

    /// Schedules another metadata update with a growing backoff. Call it after each update that still lacks something.
    pub(crate) fn poll_for_missing_metadata(&self) {
        self.inner.refresh.poll_for_missing();
    }

    /// Returns metadata from a request that starts after this call.
    ///
    /// # Errors
    ///
    /// [`Error::TimedOut`], with the last failure, if no request succeeds within `default.api.timeout.ms`.
    /// [`Error::Closed`] if the client is closed. Fails immediately if the request cannot be encoded, the node does
    /// not support it, or the client is not authenticated or authorized.
    pub async fn updated_metadata(&self) -> Result<Arc<Metadata>> {
        self.updated_metadata_within(self.inner.api_timeout).await
    }

    /// Returns fresh metadata like [`Self::updated_metadata`], waiting at most `timeout`.
    pub async fn updated_metadata_within(&self, timeout: Duration) -> Result<Arc<Metadata>> {
        if self.is_closed() {
            return Err(Error::Closed);
        }
        match self.timeout(timeout, self.inner.refresh.updated()).await {
            Some(_) if self.is_closed() => Err(Error::Closed),
            Some(updated) => updated.map(|()| self.metadata()),
            None => {
                Err(self.inner.timed_out("fetching metadata", timeout, self.inner.refresh.failure().as_ref()))
            }
        }
    }

    /// Returns the error of the latest metadata update, or `None` if it succeeded or none has finished yet.
    pub fn metadata_failure(&self) -> Option<Error> {
        self.inner.refresh.failure()
    }

    /// Returns the [`Error::Authentication`] of the latest metadata update, if it had one, with the update's number.
    pub(crate) fn authentication_failure(&self) -> Option<(u64, Error)> {
        self.inner.refresh.authentication_failure()
    }

    /// Subscribes to the metadata updates that fail in a way that retrying does not fix.
    pub(crate) fn subscribe_rejections(&self) -> watch::Receiver<Option<(u64, Error)>> {
        self.inner.refresh.subscribe_rejections()
    }

    /// Applies leader information from a response. A hint with an older leader epoch than the cached one is ignored.
    pub(crate) fn leader_hint(&self, hint: &LeaderHint<'_>) {
        self.inner.change_metadata(|known| known.with_leader(hint));
    }

    /// Returns whether [`Self::close`] was called on any clone of this client.
    pub fn is_closed(&self) -> bool {
        self.inner.closed.load(Ordering::Acquire)
    }

    /// Closes all connections and waits for the I/O thread to stop. Pending and later calls on any clone of this client
    /// fail with [`Error::Closed`].
    pub fn close(&self) {
        self.inner.closed.store(true, Ordering::Release);
        self.thread.stop();
    }
}

impl Inner {
    /// Returns the connection to the broker with this id.
    fn node(&self, id: NodeId, lane: Lane) -> Result<Node> {
        let metadata = self.metadata.load();
        let broker = metadata.broker(id).ok_or_else(|| Error::Disconnected {
            node: format!("broker {id}").into(),
            reason: "its address is not in the metadata".into(),
        })?;
        Ok(self.connection(&broker.host, broker.port, lane))
    }

    fn connection(&self, host: &Arc<str>, port: u16, lane: Lane) -> Node {
        let mut nodes = self.nodes.lock();
        let node = nodes.entry((Arc::clone(host), port, lane));
        node.or_insert_with(|| Node::start(Arc::clone(&self.shared), host, port, &self.runtime)).clone()
    }

    /// Returns a connection that is likely to work: a known broker that is not in reconnect backoff, else a bootstrap
    /// server (KIP-899), else the node whose failure is oldest.
    ///
    /// Nodes with fewer in-flight requests are preferred, so an unresponsive broker does not delay other requests. Ties
    /// are broken round-robin, so a broker with stale metadata is not the only source.
    fn any_node(&self, lane: Lane) -> Node {
        let metadata = self.metadata.load();
        let known = metadata.brokers.values().map(|broker| (&broker.host, broker.port));
        let bootstrap = self.bootstrap.iter().map(|(host, port)| (host, *port));
        let uses_bootstrap = self.rebootstraps || metadata.brokers.is_empty();
        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
        let mut fallback = None;
        for group in [known.collect::<Vec<_>>(), bootstrap.filter(|_| uses_bootstrap).collect()] {
            // `min_by_key` returns the first of equal nodes, so rotating the list gives round-robin order.
            let rotated = (0..group.len()).map(|i| group[(turn + i) % group.len()]);
            let nodes = rotated.map(|(host, port)| self.connection(host, port, lane));
            let Some(node) = nodes.min_by_key(Node::rank) else { continue };
            if node.failure().is_none() {
                return node;
            }
            fallback = Some(node);
        }
        fallback.unwrap_or_else(|| {
            let (host, port) = &self.bootstrap[turn % self.bootstrap.len()];
            self.connection(host, *port, lane)
        })
    }

    async fn request_any_node<R: Portable>(&self, request: R) -> Result<R::Response> {
        self.call(&self.any_node(Lane::Main), request, Conversion::PORTABLE, CallOptions::default()).await
    }

    async fn call<R: Request>(
        &self,
        node: &Node,
        request: R,
        conversion: Conversion<R>,
        options: CallOptions,
    ) -> Result<R::Response> {
        if self.closed.load(Ordering::Acquire) {
            return Err(Error::Closed);
        }
        let (reply, response) = oneshot::channel();
        let timeout = options.timeout.unwrap_or(self.shared.request_timeout);
        let upgrade = conversion.upgrade;
        node.send(Box::new(Call { request, conversion, version_max: options.version_max, timeout, reply }));
        // The sender is dropped unused only when the I/O thread stops.
        let (frame, version) = response.await.unwrap_or(Err(Error::Closed))?;
        let mut response = decode::<R>(frame, version, node.address())?;
        upgrade(&mut response, version);
        Ok(response)
    }

    fn learn_broker(&self, broker: Broker) {
        self.change_metadata(|known| {
            let same = known
                .broker(broker.id)
                .is_some_and(|known| known.host == broker.host && known.port == broker.port);
            (!same).then(|| {
                let mut next = known.clone();
                next.brokers.insert(broker.id, broker.clone());
                next
            })
        });
    }

    /// Replaces the snapshot and notifies the subscribers if `change` returns a new one.
    fn change_metadata(&self, change: impl Fn(&Metadata) -> Option<Metadata>) {
        let mut changed = false;
        self.metadata.rcu(|known| {
            let next = change(known);
            changed = next.is_some();
            next.map_or_else(|| Arc::clone(known), Arc::new)
        });
        if changed {
            self.metadata_version.send_modify(|version| *version += 1);
        }
    }

    fn timed_out(&self, what: &str, after: Duration, last: Option<&Error>) -> Error {
        if self.closed.load(Ordering::Acquire) {
            return Error::Closed;
        }
        Error::TimedOut { what: what.into(), after, last: last.cloned().map(Arc::new) }
    }
}

/// Returns a random number in 0..1. The standard library's hash keys are random enough for retry jitter.
pub(crate) fn random() -> f64 {
    (random_bits() >> 11) as f64 / (1u64 << 53) as f64
}

/// Returns a new id for a member of a consumer group or a share group (KIP-1082). It is unique, but not a secret.
pub(crate) fn random_member_id() -> Str {
    loop {
        let bits = (u128::from(random_bits()) << 64) | u128::from(random_bits());
        if let Some(id) = Uuid::from_random(bits.to_be_bytes()) {
            return id.to_string().into();
        }
    }
}

fn random_bits() -> u64 {
    std::hash::RandomState::new().build_hasher().finish()
}

/// Parses the bootstrap addresses and returns them with their kind.
fn bootstrap(config: &ClientConfig) -> Result<(Peers, Vec<Server>)> {
    let (peers, name) = match config.list("bootstrap.controllers").is_empty() {
        true => (Peers::Brokers, "bootstrap.servers"),
        false => (Peers::Controllers, "bootstrap.controllers"),
    };
    let invalid = |value: &str| {
        let allowed = "host:port, several of them separated by commas".into();
        ConfigError::Invalid { name: name.into(), value: value.into(), allowed }
    };
    let servers = config.list(name);
    if peers == Peers::Controllers && !config.list("bootstrap.servers").is_empty() {
        return Err(Error::invalid("You cannot set both bootstrap.servers and bootstrap.controllers"));
    }
    if servers.is_empty() {
        return Err(invalid("").into());
    }
    let parse = |server: &str| {
        let address = Address::parse(server).filter(|address| address.port != 0)?;
        Some((Arc::from(address.host_or_localhost()), address.port))
    };
    let servers = servers.into_iter().map(|server| parse(server).ok_or_else(|| invalid(server).into()));
    Ok((peers, servers.collect::<Result<_>>()?))
}
