//! The loop of one client connection: reads frames, dispatches requests and sends the responses in order.
//!
//! Produce requests are pipelined. The next one is dispatched while earlier ones wait for their acknowledgement, and
//! the shards process all requests from one socket read together. Any other request waits until all earlier responses
//! are ready, which matches the behaviour of Apache Kafka. So does a produce request with thousands of partitions.

use std::collections::VecDeque;
use std::error::Error;
use std::future::{Future, poll_fn};
use std::io;
use std::mem;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use ottla_model::{BrokerEpoch, NodeId};
use ottla_protocol::{ApiKey, Decoder, Listener, Str};
use ottla_transport::{Connection, FrameError, Received};
use tokio::sync::Notify;
use tokio::time::Instant;
use tracing::debug;

use super::gate::{Credentials, Verdict};
use super::sasl::{self, TLS_ON_PLAINTEXT};
use super::stopping::Stopping;
use super::throttle::{Stopwatch, Throttle};
use super::unsent::{NotReading, Unsent};
use crate::api::limits;
use crate::api::pipeline::{self, Admission, Started};
use crate::api::{
    self, EncodedResponse, Intervention, ListenerContext, LongPoll, PendingProduce, Rejected, RequestContext,
};
use crate::counters::{RequestCounters, RequestKind};
use crate::quotas::Client;

/// The maximum number of pending produce requests per connection.
const PIPELINED_MAX: usize = 128;
/// The number of entries in pending produce requests at which the connection stops reading requests.
const PIPELINED_ENTRIES_MAX: usize = 16_384;
/// The time after which a connection that is validating produce requests lets other connections run.
const TURN_MS: i64 = 10;
/// The bytes of requests and responses after which a connection lets other connections run. A client that always has
/// another large request in flight would otherwise keep the thread for hundreds of them.
const TURN_BYTES: u64 = 256 * 1024;

/// The interval for checking that a large request makes progress while other connections wait for its reserved memory.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// The time allowed for sending earlier responses before a connection is closed because of a protocol error.
const LAST_RESPONSES_TIMEOUT: Duration = Duration::from_secs(5);

static NEXT_CONNECTION_ID: AtomicU64 = AtomicU64::new(1);

/// Serves one connection until the peer closes it or violates the protocol, the idle timeout expires, or the node
/// stops.
pub async fn serve(
    connection: Connection,
    peer: SocketAddr,
    credentials: Credentials,
    listener: Arc<ListenerContext>,
    idle_max: Duration,
    stopping: Arc<Stopping>,
) {
    let (node, stopwatch) = (&listener.node, Stopwatch::default());
    let (quotas, counters) = (&node.broker().context.quotas, node.broker().context.counters.as_deref());
    let mut session = Session {
        connection,
        id: NEXT_CONNECTION_ID.fetch_add(1, Ordering::Relaxed),
        unsent: Unsent::new(&listener.capacity().responses),
        peer,
        listener_name: Arc::from(&*listener.name),
        listener: &listener,
        credentials,
        throttle: Throttle::new(quotas, counters, &stopwatch),
        requests: counters.map(|counters| &counters.requests),
        client_id: None,
        heartbeat_broker: None,
        has_share_fetched: false,
        pending: VecDeque::new(),
        pending_entries: 0,
        turn_bytes: 0,
        completed: Arc::new(Notify::new()),
        long_poll: Arc::default(),
    };
    let ended = stopwatch.time(quotas, pin!(session.run(idle_max, &stopping))).await;
    match ended {
        Ok(()) => {}
        Err(error) => {
            // Complete the requests that preceded the invalid frame, and send their responses.
            session.enter_shards(0);
            if error.kind() == io::ErrorKind::InvalidData {
                let _ = tokio::time::timeout(LAST_RESPONSES_TIMEOUT, session.finish()).await;
            }
            if let Some(cause) = error.get_ref().filter(|cause| is_limit(*cause)) {
                let is_tls = cause.downcast_ref::<FrameError>().is_some_and(|frame| frame.is_tls());
                let reason = if is_tls { format!("{error}: {TLS_ON_PLAINTEXT}") } else { error.to_string() };
                limits::warn(None, peer, session.client_id.as_deref(), &reason);
            }
            debug!(%peer, %error, "connection closed");
        }
    }
    if let Some((broker, epoch)) = session.heartbeat_broker {
        session.listener.node.controller().lost(broker, epoch);
    }
    if session.has_share_fetched {
        node.broker().share_leader.disconnected(session.id);
    }
}

/// Returns whether the error is one of the limits that the connection itself enforces.
fn is_limit(error: &(dyn Error + Send + Sync + 'static)) -> bool {
    error.is::<NotReading>() || matches!(error.downcast_ref(), Some(FrameError::TooLarge { .. }))
}

struct Session<'a> {
    connection: Connection,
    id: u64,
    unsent: Unsent,
    peer: SocketAddr,
    listener: &'a ListenerContext,
    /// A copy, so that the requests of different connections do not change the same reference count.
    listener_name: Arc<str>,
    credentials: Credentials,
    throttle: Throttle<'a>,
    /// Set on a node that has metrics. Only then are requests timed.
    requests: Option<&'a RequestCounters>,
    /// The last client id seen. Clients normally send the same one in every request.
    client_id: Option<Str>,
    /// The broker that sends its heartbeats on this connection.
    heartbeat_broker: Option<(NodeId, BrokerEpoch)>,
    /// Whether the connection may have share sessions, which end with it.
    has_share_fetched: bool,
    /// The produce requests, with the times at which they were read.
    pending: VecDeque<(PendingProduce<'a>, Option<Instant>)>,
    /// The sum of the entries of `pending`.
    pending_entries: usize,
    /// The bytes of the requests handled and of the responses sent since the connection last waited or yielded.
    turn_bytes: u64,
    /// Notified when a request in `pending` completes on another thread.
    completed: Arc<Notify>,
    long_poll: Arc<LongPoll>,
}

/// The event that woke the connection loop.
enum Wake {
    Received(Received),
    Completed,
    /// The connection has used up its [`TURN_BYTES`].
    TurnOver,
    Idle,
    Stopping,
}

fn closed_by_hook() -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionAborted, "the request hook closed the connection")
}

impl Session<'_> {
    async fn run(&mut self, idle_max: Duration, stopping: &Stopping) -> io::Result<()> {
        let mut stop = pin!(stopping.begun());
        let mut stop_is_registered = false;
        // The start of the most recent wait that followed a send or receive.
        let mut last_active = Instant::now();
        let mut is_active = false;
        let mut idle_check = pin!(tokio::time::sleep(idle_max));
        loop {
            self.take_frames().await?;
            if stopping.has_begun() {
                return self.finish().await;
            }
            let wake = {
                let completed = Arc::clone(&self.completed);
                let mut completed = pin!(completed.notified());
                poll_fn(|cx| {
                    // Send before receiving, because the peer may be waiting for a response.
                    let unsent = self.connection.outgoing().len();
                    if let Poll::Ready(result) = self.unsent.poll_send(&mut self.connection, cx) {
                        result?;
                    }
                    let sent = unsent - self.connection.outgoing().len();
                    is_active |= sent > 0;
                    self.turn_bytes += sent;
                    if self.turn_bytes >= TURN_BYTES {
                        return Poll::Ready(Ok(Wake::TurnOver));
                    }
                    if !self.pending.is_empty() && completed.as_mut().poll(cx).is_ready() {
                        return Poll::Ready(io::Result::Ok(Wake::Completed));
                    }
                    // This is ready immediately if frames were left in the buffer because of backpressure.
                    if self.takes_more()
                        && let Poll::Ready(received) = self.connection.poll_receive(cx)
                    {
                        return Poll::Ready(Ok(Wake::Received(received?)));
                    }
                    if mem::take(&mut is_active) {
                        last_active = Instant::now();
                        let next_check = last_active + PROGRESS_INTERVAL;
                        if self.connection.is_in_large_frame() && idle_check.deadline() > next_check {
                            idle_check.as_mut().reset(next_check);
                        }
                    }
                    if let Some(until) =
                        self.throttle.muted_until().filter(|until| *until < idle_check.deadline())
                    {
                        idle_check.as_mut().reset(until);
                    }
                    if idle_check.as_mut().poll(cx).is_ready() {
                        return Poll::Ready(Ok(Wake::Idle));
                    }
                    // Poll only once. That registers the waker, so the stop signal wakes this task from any later wait.
                    if !mem::replace(&mut stop_is_registered, true) {
                        let _ = stop.as_mut().poll(cx);
                    }
                    if stopping.has_begun() {
                        return Poll::Ready(Ok(Wake::Stopping));
                    }
                    self.turn_bytes = 0;
                    Poll::Pending
                })
                .await?
            };
            match wake {
                Wake::Received(Received::Closed) => {
                    // The peer may have closed only its sending side. If it closed in mid-request, it is dead.
                    if !self.connection.is_in_large_frame() {
                        let _ = tokio::time::timeout(idle_max, self.finish()).await;
                    }
                    return Ok(());
                }
                Wake::Received(Received::Bytes) => is_active = true,
                Wake::Completed | Wake::Stopping => {}
                Wake::TurnOver => {
                    self.turn_bytes = 0;
                    tokio::task::yield_now().await;
                }
                Wake::Idle if self.throttle.unmute_if_due() => {
                    last_active = Instant::now();
                    idle_check.as_mut().reset(last_active + idle_max.min(PROGRESS_INTERVAL));
                }
                Wake::Idle => {
                    if self.connection.holds_up_others() {
                        return Err(io::Error::new(
                            io::ErrorKind::TimedOut,
                            "a large request stalled while other connections were waiting for memory",
                        ));
                    }
                    let idle = last_active.elapsed();
                    if idle >= idle_max && self.pending.is_empty() {
                        debug!(peer = %self.peer, "closing a connection that was idle for {} ms", idle.as_millis());
                        return Ok(());
                    }
                    let mut rest = idle_max.saturating_sub(idle).max(Duration::from_millis(100));
                    if self.connection.is_in_large_frame() {
                        rest = rest.min(PROGRESS_INTERVAL);
                    }
                    idle_check.as_mut().reset(Instant::now() + rest);
                }
            }
        }
    }

    /// Returns whether the quotas and the pending and unsent responses leave room for more requests.
    fn takes_more(&mut self) -> bool {
        self.throttle.muted_until().is_none()
            && self.pending.len() < PIPELINED_MAX
            && self.pending_entries < PIPELINED_ENTRIES_MAX
            && self.unsent.has_room(&mut self.connection)
    }

    /// Dispatches the complete frames in the buffer while there is room, and queues the responses that are ready.
    async fn take_frames(&mut self) -> io::Result<()> {
        self.queue_completed()?;
        let mut entered = self.pending.len();
        let mut turn_began = None;
        // Consecutive produce requests from one read share a reading of the clock.
        let mut read_at = None;
        while self.takes_more()
            && let Some(frame) = self.connection.next_frame()?
        {
            let bytes = frame.len();
            self.turn_bytes += bytes as u64;
            read_at = read_at.or_else(|| self.requests.map(|_| Instant::now()));
            let (mut context, mut body) = self.parse(frame)?;
            if let Some(session) = &self.credentials.session {
                let verdict = session.check(context.api_key, self.peer);
                if verdict != Verdict::Serve {
                    self.enter_shards(entered);
                    entered = 0;
                    Box::pin(self.renew_session(verdict, context, body)).await?;
                    read_at = None;
                    continue;
                }
            }
            let mut drop_response = false;
            if let Some(intervention) = pipeline::intervene(self.listener, &context, &body) {
                self.enter_shards(entered);
                self.wait_for_pending().await?;
                entered = 0;
                match intervention {
                    Intervention::Delay(delay) => {
                        self.connection.flush().await?;
                        tokio::time::sleep(delay).await;
                    }
                    Intervention::Close => {
                        self.connection.flush().await?;
                        return Err(closed_by_hook());
                    }
                    Intervention::DropResponse => {
                        self.connection.flush().await?;
                        drop_response = true;
                    }
                    Intervention::Replace(other) => body = Decoder::new(other),
                    Intervention::Respond(response) => {
                        self.queue(EncodedResponse::from_bytes(response));
                        continue;
                    }
                }
            }
            let admission = pipeline::admit(self.listener, &context, &body)?;
            if admission.is_pipelined() {
                match pipeline::start_produce(self.listener, admission, context, body, &self.completed)? {
                    Started::Large(returned, rewound) => (context, body) = (returned, rewound),
                    Started::Pending(mut pending) => {
                        let turn_ms = pending.began() - *turn_began.get_or_insert(pending.began());
                        if pending.has_deferred() || turn_ms > TURN_MS {
                            self.enter_shards(entered);
                            (entered, turn_began) = (self.pending.len(), None);
                            match pending.has_deferred() {
                                true => pipeline::continue_produce(self.listener, &mut pending).await,
                                false => tokio::task::yield_now().await,
                            }
                        }
                        pending.throttle_time_ms = self.throttle.produce(pending.context().client(), bytes);
                        self.pending_entries += pending.entries();
                        self.pending.push_back((pending, read_at));
                        if drop_response {
                            self.enter_shards(entered);
                            self.wait_for_pending().await?;
                            return Err(closed_by_hook());
                        }
                        continue;
                    }
                }
            }
            self.enter_shards(entered);
            self.wait_for_pending().await?;
            entered = 0;
            if context.api_key == ApiKey::BrokerHeartbeat && admission.is_allowed() {
                self.heartbeat_broker = api::heartbeat_sender(&context, body.rest());
            }
            self.has_share_fetched |= context.api_key == ApiKey::ShareFetch;
            let api = (context.api_key, context.api_version);
            let is_exempt =
                self.throttle.measures_time() && pipeline::is_from_node(self.listener, admission, &context);
            let mut response = self.handle_request(admission, context, body).await?;
            if let (Some(requests), Some(read_at)) = (self.requests, read_at.take()) {
                let is_replica = response.is_for_replica() || self.listener.kind == Listener::Controller;
                let kind = match api.0 {
                    ApiKey::Fetch if is_replica => RequestKind::REPLICA_FETCH,
                    key => RequestKind::of(key),
                };
                requests.record(kind, api.1, read_at.elapsed());
            }
            if is_exempt || response.is_for_replica() {
                self.throttle.exempt();
            } else {
                let client = Client::new(&self.credentials.principal, self.client_id.as_deref());
                self.throttle.respond(client, api, bytes, &mut response);
            }
            if drop_response {
                return Err(closed_by_hook());
            }
            self.queue(response);
            // One read can yield thousands of requests that never wait.
            tokio::task::coop::consume_budget().await;
        }
        // Under load, other connections have batches too. Yield, so that the first task to resume writes them together.
        if self.pending.len() > entered + 1 {
            tokio::task::yield_now().await;
        }
        self.enter_shards(entered);
        self.queue_completed()
    }

    /// Sends the responses to all earlier requests, and then re-authenticates or ends the SASL session.
    async fn renew_session(
        &mut self,
        verdict: Verdict,
        context: RequestContext,
        body: Decoder,
    ) -> io::Result<()> {
        let Some(session) = self.credentials.session.take().filter(|_| verdict == Verdict::Reauthenticate)
        else {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the SASL session has expired"));
        };
        self.finish().await?;
        let RequestContext { api_key: key, api_version: version, correlation_id, .. } = context;
        let handshake = sasl::Request { key, version, correlation_id, body };
        self.credentials = session.renew(&mut self.connection, self.peer, handshake).await?;
        Ok(())
    }

    /// Handles a request to completion, even if the peer disconnects. Earlier responses are still sent meanwhile, and
    /// the request is abandoned if the node needs their memory.
    ///
    /// A fetch may wait for a long time, so the connection keeps reading during it. A follower that sends another
    /// request gets its response immediately, and the fetch is abandoned if the peer disconnects.
    async fn handle_request(
        &mut self,
        admission: Admission,
        mut context: RequestContext,
        body: Decoder,
    ) -> io::Result<EncodedResponse> {
        let Self { connection, unsent, listener, long_poll, .. } = self;
        let mut reads_ahead = matches!(context.api_key, ApiKey::Fetch | ApiKey::ShareFetch);
        if reads_ahead {
            context.long_poll = Some(Arc::clone(long_poll));
        }
        let mut handling = pin!(pipeline::handle(listener, admission, context, body));
        poll_fn(|cx| {
            if let Poll::Ready(response) = handling.as_mut().poll(cx) {
                return Poll::Ready(response.map_err(io::Error::from));
            }
            // Ignore other errors here. They recur when the response is sent.
            if let Poll::Ready(Err(error)) = unsent.poll_send(connection, cx)
                && error.get_ref().is_some_and(is_limit)
            {
                return Poll::Ready(Err(error));
            }
            if reads_ahead && let Poll::Ready(more) = connection.poll_more(cx) {
                reads_ahead = false;
                if matches!(more, Ok(Received::Closed)) {
                    return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
                }
                long_poll.more_received.notify_one();
            }
            Poll::Pending
        })
        .await
    }

    fn parse(&mut self, frame: Bytes) -> Result<(RequestContext, Decoder), Rejected> {
        let mut body = Decoder::new(frame);
        let (api_key, header) = limits::decode_header(&mut body, self.peer)?;
        // Keep one copy of the client id instead of a slice that retains the frame.
        if self.client_id != header.client_id {
            self.client_id = header.client_id.as_deref().map(Str::from);
        }
        let context = RequestContext {
            api_key,
            api_version: header.request_api_version,
            correlation_id: header.correlation_id,
            client_id: self.client_id.clone(),
            peer: self.peer,
            connection_id: self.id,
            principal: Arc::clone(&self.credentials.principal),
            listener: Arc::clone(&self.listener_name),
            security_protocol: self.listener.security_protocol,
            is_forwarded: false,
            long_poll: None,
        };
        Ok((context, body))
    }

    /// Drains the shard queues of the pending produce requests, starting at index `first`.
    fn enter_shards(&self, first: usize) {
        for (pending, _) in self.pending.iter().skip(first) {
            pending.enter_shards();
        }
    }

    /// Queues the responses of the oldest produce requests that are complete.
    fn queue_completed(&mut self) -> io::Result<()> {
        let mut now = None;
        while let Some((pending, read_at)) = self.pending.pop_front_if(|(pending, _)| pending.is_complete()) {
            if let (Some(requests), Some(read_at)) = (self.requests, read_at) {
                let duration = *now.get_or_insert_with(Instant::now) - read_at;
                requests.record(RequestKind::PRODUCE, pending.context().api_version, duration);
            }
            self.pending_entries -= pending.entries();
            if let Some(response) = pipeline::finish_produce(pending)? {
                self.queue(response);
            }
        }
        Ok(())
    }

    async fn wait_for_pending(&mut self) -> io::Result<()> {
        loop {
            self.queue_completed()?;
            if self.pending.is_empty() {
                return Ok(());
            }
            let completed = Arc::clone(&self.completed);
            let mut completed = pin!(completed.notified());
            poll_fn(|cx| {
                if let Poll::Ready(result) = self.unsent.poll_send(&mut self.connection, cx) {
                    result?;
                }
                completed.as_mut().poll(cx).map(io::Result::Ok)
            })
            .await?;
        }
    }

    fn queue(&mut self, response: EncodedResponse) {
        self.unsent.queue(&mut self.connection, response);
    }

    /// Completes the pending requests and sends all responses before the connection closes.
    async fn finish(&mut self) -> io::Result<()> {
        self.wait_for_pending().await?;
        poll_fn(|cx| self.unsent.poll_send(&mut self.connection, cx)).await
    }
}
