//! The loop of one client connection: reads frames, dispatches requests and sends the responses in order.
//!
//! Produce requests are pipelined. The next one is dispatched while earlier ones wait for their acknowledgement, and
//! the shards process all requests from one socket read together. Any other request waits until all earlier responses
//! are ready, which matches the behaviour of Apache Kafka. So does a produce request with thousands of partitions.

mod interruptions;
mod produce_queue;
mod requests;
mod timing;
mod turn;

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

use ottla_controller::WatchEvent;
use ottla_model::{BrokerEpoch, NodeId};
use ottla_protocol::{ApiKey, Listener};
use ottla_runtime::threads::Seat;
use ottla_transport::{Connection, FrameError, Received};
use tokio::sync::Notify;
use tokio::time::Instant;
use tracing::debug;

use super::gate::Credentials;
use super::sasl::TLS_ON_PLAINTEXT;
use super::stopping::Stopping;
use super::throttle::{Stopwatch, Throttle};
use super::unsent::{NotReading, Unsent};
use crate::api::{EncodedResponse, ListenerContext, RequestContext, limits, pipeline};
use crate::counters::{ConnectionMeter, ListedConnection};
use produce_queue::ProduceQueue;
use timing::Timing;
use turn::Turn;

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
    mut credentials: Credentials,
    listener: Arc<ListenerContext>,
    idle_max: Duration,
    stopping: Arc<Stopping>,
    seat: &Seat,
) {
    let (node, stopwatch) = (&listener.node, Stopwatch::default());
    let (quotas, counters) = (&node.broker().context.quotas, node.broker().context.counters.as_deref());
    let (id, meter) = (NEXT_CONNECTION_ID.fetch_add(1, Ordering::Relaxed), Arc::<ConnectionMeter>::default());
    credentials.software.take().into_iter().for_each(|software| meter.set_software(*software));
    let listed = (listener.kind == Listener::Broker).then(|| {
        let principal = format!("{}:{}", credentials.principal.r#type, credentials.principal.name);
        node.broker().context.load.clients.open(id, peer, &principal, &meter)
    });
    let mut session = Session {
        connection,
        context: RequestContext {
            api_key: ApiKey::ApiVersions.into(),
            api_version: 0,
            correlation_id: 0,
            client_id: None,
            peer,
            connection_id: id,
            principal: Arc::clone(&credentials.principal),
            // A copy, so that the requests of different connections do not change the same reference count.
            listener: Arc::from(&*listener.name),
            security_protocol: listener.security_protocol,
            is_forwarded: false,
            long_poll: Some(Arc::default()),
            meter: Some(Arc::clone(&meter)),
        },
        meter: &meter,
        listed,
        unsent: Unsent::new(&listener.capacity().responses),
        listener: &listener,
        credentials,
        throttle: Throttle::new(quotas, counters, &meter, &stopwatch),
        timing: Timing::new(counters),
        heartbeat_broker: None,
        is_watch: false,
        has_share_fetched: false,
        pending: ProduceQueue::default(),
        turn: Turn::default(),
    };
    let ended = stopwatch.time(quotas, pin!(session.run(idle_max, &stopping, seat))).await;
    match ended {
        Ok(()) => {}
        Err(error) => {
            // Complete the requests that preceded the invalid frame, and send their responses.
            session.pending.enter_shards();
            if error.kind() == io::ErrorKind::InvalidData {
                let _ = tokio::time::timeout(LAST_RESPONSES_TIMEOUT, session.finish()).await;
            }
            if let Some(cause) = error.get_ref().filter(|cause| is_limit(*cause)) {
                let is_tls = cause.downcast_ref::<FrameError>().is_some_and(|frame| frame.is_tls());
                let reason = if is_tls { format!("{error}: {TLS_ON_PLAINTEXT}") } else { error.to_string() };
                limits::warn(None, peer, session.context.client_id.as_deref(), &reason);
            }
            debug!(%peer, %error, "connection closed");
        }
    }
    if let Some((broker, epoch)) = session.heartbeat_broker {
        session.listener.node.controller().lost(broker, epoch);
    }
    if session.has_share_fetched {
        node.broker().share_leader.disconnected(id);
    }
}

/// Returns whether the error is one of the limits that the connection itself enforces.
fn is_limit(error: &(dyn Error + Send + Sync + 'static)) -> bool {
    error.is::<NotReading>() || matches!(error.downcast_ref(), Some(FrameError::TooLarge { .. }))
}

struct Session<'a> {
    connection: Connection,
    /// The context of the latest request. The next one changes only what its header has.
    context: RequestContext,
    meter: &'a ConnectionMeter,
    /// `None` on a controller listener, whose peers are nodes.
    listed: Option<ListedConnection<'a>>,
    unsent: Unsent,
    listener: &'a ListenerContext,
    credentials: Credentials,
    throttle: Throttle<'a>,
    timing: Timing<'a>,
    /// The broker that sends its heartbeats on this connection.
    heartbeat_broker: Option<(NodeId, BrokerEpoch)>,
    /// Whether this is a broker's watch connection.
    is_watch: bool,
    /// Whether the connection may have share sessions, which end with it.
    has_share_fetched: bool,
    pending: ProduceQueue<'a>,
    turn: Turn,
}

/// The event that woke the connection loop.
enum Wake {
    Received(Received),
    Completed,
    /// The connection has used up its [`Turn`].
    TurnOver,
    /// The task runs on another thread than before.
    Moved,
    Idle,
    Stopping,
}

impl Session<'_> {
    async fn run(&mut self, idle_max: Duration, stopping: &Stopping, seat: &Seat) -> io::Result<()> {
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
                let completed = (!self.pending.is_empty()).then(|| Arc::clone(&self.pending.completed));
                let mut completed = pin!(completed.as_deref().map(Notify::notified));
                poll_fn(|cx| {
                    if seat.take_move() {
                        return Poll::Ready(Ok(Wake::Moved));
                    }
                    // Send before receiving, because the peer may be waiting for a response.
                    let unsent = self.connection.outgoing().len();
                    if let Poll::Ready(result) = self.unsent.poll_send(&mut self.connection, cx) {
                        result?;
                    }
                    let sent = unsent - self.connection.outgoing().len();
                    is_active |= sent > 0;
                    self.turn.count(sent);
                    if self.turn.has_used_bytes() {
                        return Poll::Ready(Ok(Wake::TurnOver));
                    }
                    if completed.as_mut().as_pin_mut().is_some_and(|it| it.poll(cx).is_ready()) {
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
                        let next_check = || last_active + PROGRESS_INTERVAL;
                        if self.connection.is_in_large_frame() && idle_check.deadline() > next_check() {
                            idle_check.as_mut().reset(next_check());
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
                    self.turn.reset_bytes();
                    Poll::Pending
                })
                .await?
            };
            match wake {
                Wake::Received(Received::Closed) => {
                    if self.is_watch {
                        self.listener
                            .node
                            .controller()
                            .observe(WatchEvent::Closed { connection: self.context.connection_id });
                    }
                    // The peer may have closed only its sending side. If it closed in mid-request, it is dead.
                    if !self.connection.is_in_large_frame() {
                        let _ = tokio::time::timeout(idle_max, self.finish()).await;
                    }
                    return Ok(());
                }
                Wake::Received(Received::Bytes) => is_active = true,
                Wake::Completed | Wake::Stopping => {}
                Wake::Moved => {
                    self.connection.move_here(self.listener.node.broker().context.network_threads.pool(seat));
                    let renewed = tokio::time::sleep_until(idle_check.deadline());
                    idle_check.set(renewed);
                    (self.context.long_poll, stop_is_registered) = (Some(Arc::default()), false);
                }
                Wake::TurnOver => {
                    self.turn.reset_bytes();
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
                        debug!(peer = %self.context.peer, "closing a connection that was idle for {} ms", idle.as_millis());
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
            && self.pending.has_room()
            && self.unsent.has_room(&mut self.connection)
    }

    /// Queues the responses of the oldest produce requests that are complete.
    fn queue_completed(&mut self) -> io::Result<()> {
        let mut now = None;
        while let Some((pending, read_at)) = self.pending.pop_complete() {
            self.timing.produced(pending.context().api_version, read_at, &mut now);
            if let Some(response) = pipeline::finish_produce(&pending)? {
                self.queue(response);
            }
        }
        Ok(())
    }

    /// Writes the pending produce requests, and waits until their responses are queued.
    async fn wait_for_pending(&mut self) -> io::Result<()> {
        self.pending.enter_shards();
        loop {
            self.queue_completed()?;
            if self.pending.is_empty() {
                return Ok(());
            }
            let completed = Arc::clone(&self.pending.completed);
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

    /// Queues and counts a response to a client.
    fn queue(&mut self, response: EncodedResponse) {
        let before = self.connection.outgoing().len();
        self.unsent.queue(&mut self.connection, response);
        self.meter.responded(self.connection.outgoing().len() - before);
    }

    /// Completes the pending requests and sends all responses before the connection closes.
    async fn finish(&mut self) -> io::Result<()> {
        self.wait_for_pending().await?;
        poll_fn(|cx| self.unsent.poll_send(&mut self.connection, cx)).await
    }
}
