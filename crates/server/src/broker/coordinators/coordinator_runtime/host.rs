//! Drives the state machine of one partition for as long as this broker leads it.

use std::collections::BTreeMap;
use std::future::pending;
use std::pin::Pin;
use std::sync::atomic::{AtomicI32, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use ottla_commit_log::{AppendOrigin, VerificationGuard};
use ottla_coordinator::{
    Actions, Append, BatchLimit, ClientContext, Event, ImageUpdate, Outbound, StateMachine, Ticket,
};
use ottla_metadata::MetadataChanges;
use ottla_model::{
    ErrorCode, LeaderEpoch, Millis, Monotonic, NodeId, Now, Offset, ProducerEpoch, ProducerId, Uuid,
};
use ottla_protocol::{AnyMessage, Str};
use ottla_record::control::TransactionResult;
use ottla_record::validate::ValidBatch;
use ottla_record::{Batch, BatchBuilder};
use ottla_runtime::log_limit::LogLimit;
use ottla_runtime::{clock, loops, random};
use parking_lot::{Mutex, MutexGuard};
use tokio::runtime::Handle;
use tokio::sync::{Notify, Semaphore, oneshot};
use tokio::time::timeout;
use tracing::{debug, error, warn};

use super::config::RuntimeConfig;
use super::load::{LoadError, replay_log, result_of};
use crate::broker::context::SharedImage;
use crate::broker::partition::{Acks, AppendOutcome, Completion, PartitionHandle, Subscription};

/// Partitions that load at the same time. Each occupies a thread.
const LOADS_MAX: usize = 2;
/// Timers check the clock before they are due, because a test can advance it: after this time, or after an eighth
/// of the remaining time if that is longer.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// The longest wait for the lock during which a thread keeps its other connections waiting too.
const INLINE_WAIT_MAX: Duration = Duration::from_millis(1);

/// Delivers the [`Outbound`] requests of a runtime's coordinators.
pub trait OutboundSender: Send + Sync + 'static {
    /// Sends `request` once. No lock of the runtime or of a shard is held while the result is polled.
    fn send(&self, broker: NodeId, request: AnyMessage) -> OutboundResponse<'_>;
}

/// The pending response to an outbound request.
pub type OutboundResponse<'a> = Pin<Box<dyn Future<Output = Result<AnyMessage, ErrorCode>> + Send + 'a>>;

/// The state that all hosts of one runtime share.
pub struct Shared<M: StateMachine> {
    pub config: RuntimeConfig,
    pub machine_config: M::Config,
    pub image: SharedImage,
    brokers: Option<Box<dyn OutboundSender>>,
    loads: Semaphore,
    too_large: LogLimit<String>,
    /// Metadata is published by threads outside the tokio runtime.
    tokio: Handle,
}

impl<M: StateMachine> Shared<M> {
    pub fn new(
        config: RuntimeConfig,
        machine_config: M::Config,
        image: SharedImage,
        brokers: Option<Box<dyn OutboundSender>>,
    ) -> Arc<Self> {
        let (loads, tokio) = (Semaphore::new(LOADS_MAX), Handle::current());
        let too_large = LogLimit::with_keys_max(Duration::from_secs(60), 100);
        Arc::new(Self { config, machine_config, image, brokers, loads, too_large, tokio })
    }
}

/// The coordinator of one partition.
pub struct Host<M: StateMachine> {
    shared: Arc<Shared<M>>,
    partition: Arc<PartitionHandle>,
    /// The leader epoch in which appends are valid.
    epoch: AtomicI32,
    state: Mutex<State<M>>,
    /// Notified when the next deadline has moved forward or, during loading, when the high watermark has advanced.
    wake_up: Notify,
}

enum State<M: StateMachine> {
    Loading {
        /// The state at the high watermark, once the rest of the log has waited too long for replicas.
        committed: Option<Box<Active<M>>>,
        /// The topics that were deleted since loading began.
        deleted_topics: Vec<(Str, Uuid)>,
    },
    Active(Box<Active<M>>),
    /// The log could not be read. There is no coordinator until the next leader epoch.
    Failed,
    Closed,
}

struct Active<M: StateMachine> {
    machine: M,
    /// Ordered, so that requests that remain at the end fail in a deterministic order.
    waiting: BTreeMap<Ticket, oneshot::Sender<M::Response>>,
    next_ticket: u64,
    /// The time of the last step.
    now: Now,
    /// The deadline that the timer task is waiting for, or [`Monotonic::NONE`] if the task is about to run.
    armed: Monotonic,
}

/// A loaded coordinator in one leader epoch, to be notified when a transaction marker in its partition is committed.
pub struct MarkerTarget<M: StateMachine> {
    host: Arc<Host<M>>,
    epoch: LeaderEpoch,
}

impl<M: StateMachine> MarkerTarget<M> {
    /// Returns the leader epoch in which the marker must be appended.
    pub fn epoch(&self) -> LeaderEpoch {
        self.epoch
    }

    /// Applies a committed marker. If the coordinator was unloaded, its successor reads the marker from the log.
    pub fn marker_committed(&self, producer: ProducerId, result: TransactionResult) {
        if let State::Active(active) = &mut *self.host.lock() {
            active.machine.replay_marker(producer, result_of(result));
        }
    }
}

/// Loading and unloading.
impl<M: StateMachine> Host<M> {
    pub fn new(shared: Arc<Shared<M>>, partition: Arc<PartitionHandle>, epoch: LeaderEpoch) -> Arc<Self> {
        let state = Mutex::new(State::Loading { committed: None, deleted_topics: Vec::new() });
        Arc::new(Self { shared, partition, epoch: AtomicI32::new(epoch.0), state, wake_up: Notify::new() })
    }

    /// Loads the partition in the background, or activates the coordinator at once if the partition is new.
    pub fn start(self: Arc<Self>) {
        let view = self.partition.view();
        // In epoch 0 there was no earlier leader whose records could still be in flight.
        if view.log_start_offset() == view.log_end_offset() && self.epoch() == LeaderEpoch(0) {
            return self.activate(self.empty_machine());
        }
        self.shared.tokio.clone().spawn(self.load());
    }

    /// Locks the state. Another thread may hold it for a long step.
    fn lock(&self) -> MutexGuard<'_, State<M>> {
        self.state.try_lock_for(INLINE_WAIT_MAX).unwrap_or_else(|| loops::run_long_here(|| self.state.lock()))
    }

    fn epoch(&self) -> LeaderEpoch {
        LeaderEpoch(self.epoch.load(Ordering::Acquire))
    }

    /// Moves to `epoch` and returns true if the state is still valid there: no other broker can have led between two
    /// consecutive epochs.
    pub fn continues_in(&self, partition: &Arc<PartitionHandle>, epoch: LeaderEpoch) -> bool {
        let mut state = self.lock();
        let current = self.epoch();
        let is_next = epoch.0 == current.0 + 1 && !matches!(*state, State::Failed);
        let continues = Arc::ptr_eq(&self.partition, partition) && (is_next || epoch == current);
        if continues {
            self.epoch.store(epoch.0, Ordering::Release);
            if let State::Active(active) = &mut *state {
                active.machine.on_leader_epoch(epoch);
            }
        }
        continues
    }

    async fn load(self: Arc<Self>) {
        // Drain the writes that a replica fetcher or an earlier coordinator left in the shard's queue.
        self.partition.shard.run(|_| ()).await;
        let end = self.partition.view().log_end_offset();
        let Some(machine) = self.load_up_to(end).await else { return };
        if timeout(self.shared.config.commit_timeout, self.wait_until_committed(end)).await.is_err() {
            // Replicas may be missing for hours. Until they return, serve the reads that tolerate stale state.
            let high_watermark = self.partition.view().high_watermark();
            let Some(stale) = self.load_up_to(high_watermark).await else { return };
            if let State::Loading { committed, .. } = &mut *self.lock() {
                *committed = Some(Box::new(Active::new(stale)));
            }
            self.wait_until_committed(end).await;
        }
        self.activate(machine);
    }

    fn empty_machine(&self) -> M {
        M::empty(&self.shared.machine_config, random::u64())
    }

    /// Returns the state at offset `end`, or `None` if the log cannot be read. It waits for the repair of any damage.
    async fn load_up_to(self: &Arc<Self>, end: Offset) -> Option<M> {
        while self.is_loading() {
            // The semaphore is never closed.
            let permit = self.shared.loads.acquire().await;
            let host = Arc::clone(self);
            match loops::run_long(move || host.replay(end)).await {
                Ok(Ok(machine)) => return Some(machine),
                Ok(Err(LoadError::Damaged(reason))) if !self.partition.view().is_offline() => {
                    error!(partition = %self.partition.name, "cannot load the {}: {reason}; waiting for the repair", M::NAME);
                    drop(permit);
                    self.partition.await_repair(|| self.is_loading()).await;
                }
                Ok(Err(reason)) => self.fail(&reason),
                Err(panicked) => self.fail(&panicked),
            }
        }
        None
    }

    /// Reads the log up to `end`. Blocks, and stops early if the host is closed.
    fn replay(&self, end: Offset) -> Result<M, LoadError> {
        let mut machine = self.empty_machine();
        let bytes_max = self.shared.config.load_buffer_bytes;
        replay_log(&self.partition, end, bytes_max, &mut machine, || self.is_loading())?;
        Ok(machine)
    }

    fn is_loading(&self) -> bool {
        matches!(*self.lock(), State::Loading { .. })
    }

    /// Waits for the high watermark, because records past it may still be truncated and must not reach a client.
    async fn wait_until_committed(&self, end: Offset) {
        let subscription = Subscription::single(&self.partition);
        while self.partition.view().high_watermark() < end && self.is_loading() {
            tokio::select! {
                biased;
                () = subscription.changed() => {}
                () = self.wake_up.notified() => {}
            }
        }
    }

    fn fail(&self, reason: &dyn std::fmt::Display) {
        let mut state = self.lock();
        if matches!(*state, State::Loading { .. }) {
            error!(partition = %self.partition.name, "cannot load the {}: {reason}", M::NAME);
            *state = State::Failed;
        }
    }

    /// Starts to serve requests, unless the host was closed during loading.
    fn activate(self: &Arc<Self>, machine: M) {
        let mut state = self.lock();
        let State::Loading { deleted_topics, .. } = &mut *state else { return };
        let deleted_topics = std::mem::take(deleted_topics);
        debug!(partition = %self.partition.name, epoch = %self.epoch(), "loaded the {}", M::NAME);
        let mut active = Active::new(machine);
        active.machine.on_leader_epoch(self.epoch());
        let image = self.shared.image.load_full();
        let update = ImageUpdate {
            image: &image,
            changes: &MetadataChanges::default(),
            deleted_topics: &deleted_topics,
        };
        let mut appended = self.run(&mut active, |machine, now| machine.on_loaded(now, &image));
        appended |= self.run(&mut active, |machine, now| machine.on_image(now, &update));
        *state = State::Active(Box::new(active));
        drop(state);
        self.shared.tokio.spawn(run_timers(Arc::downgrade(self)));
        if appended {
            self.settle();
        }
    }

    /// Unloads the coordinator and fails its pending requests.
    pub fn close(self: &Arc<Self>) {
        let mut state = self.lock();
        if let State::Active(active) = &mut *state {
            self.run(active, |machine, now| machine.step(now, Event::Unload));
        }
        *state = State::Closed;
        self.wake_up.notify_one();
    }
}

/// Steps and their actions.
impl<M: StateMachine> Host<M> {
    /// Passes a request to the machine at once, and returns its pending response.
    ///
    /// Errors: NOT_COORDINATOR, COORDINATOR_LOAD_IN_PROGRESS.
    pub fn submit(
        self: &Arc<Self>,
        context: ClientContext,
        request: M::Request,
    ) -> Result<oneshot::Receiver<M::Response>, ErrorCode> {
        let (sender, response) = oneshot::channel();
        let appended = {
            let mut state = self.lock();
            let active = match &mut *state {
                State::Active(active) => active,
                State::Loading { committed: Some(stale), .. } if M::tolerates_stale_state(&request) => {
                    let event = Event::Request { ticket: Ticket(0), context, request };
                    let now = stale.advance_clock();
                    let reply = stale.machine.step(now, event).replies.pop();
                    let _ = sender.send(reply.ok_or(ErrorCode::CoordinatorLoadInProgress)?.1);
                    return Ok(response);
                }
                State::Loading { .. } if self.partition.has_lost_range() => {
                    return Err(ErrorCode::NotCoordinator);
                }
                State::Loading { .. } => return Err(ErrorCode::CoordinatorLoadInProgress),
                State::Failed | State::Closed => return Err(ErrorCode::NotCoordinator),
            };
            let ticket = Ticket(active.next_ticket);
            active.next_ticket += 1;
            active.waiting.insert(ticket, sender);
            self.run_step(active, Event::Request { ticket, context, request })
        };
        if appended {
            self.settle();
        }
        Ok(response)
    }

    /// Reads the machine, unless it is loading or unloaded.
    pub fn inspect<T>(&self, read: impl FnOnce(&M) -> T) -> Option<T> {
        match &*self.state.lock() {
            State::Active(active) => Some(read(&active.machine)),
            _ => None,
        }
    }

    pub fn marker_target(self: Arc<Self>) -> Option<MarkerTarget<M>> {
        let is_active = matches!(*self.lock(), State::Active(_));
        is_active.then(|| MarkerTarget { epoch: self.epoch(), host: self })
    }

    /// Passes on new metadata. A coordinator that is loading gets the deleted topics when it becomes active.
    pub fn on_image(self: &Arc<Self>, update: &ImageUpdate<'_>) {
        let appended = match &mut *self.lock() {
            State::Active(active) => self.run(active, |machine, now| machine.on_image(now, update)),
            State::Loading { deleted_topics, .. } => {
                return deleted_topics.extend_from_slice(update.deleted_topics);
            }
            State::Failed | State::Closed => return,
        };
        if appended {
            self.settle();
        }
    }

    /// Delivers an event, unless the coordinator was unloaded.
    fn step(self: &Arc<Self>, event: Event<M::Request>) {
        let appended = match &mut *self.lock() {
            State::Active(active) => self.run_step(active, event),
            _ => return,
        };
        if appended {
            self.settle();
        }
    }

    /// As [`Self::run`], for an event. Before a long step, the thread hands its other tasks to another thread.
    fn run_step(self: &Arc<Self>, active: &mut Active<M>, event: Event<M::Request>) -> bool {
        let now = self.begin_step(active);
        let is_long = active.machine.may_take_long(now, &event);
        let step = || {
            let actions = active.machine.step(now, event);
            self.perform(active, actions)
        };
        if is_long { loops::run_long_here(step) } else { step() }
    }

    /// Calls the machine and performs its actions. If this returns true, the caller must release the lock and call
    /// [`Self::settle`].
    fn run(
        self: &Arc<Self>,
        active: &mut Active<M>,
        call: impl FnOnce(&mut M, Now) -> Actions<M::Response>,
    ) -> bool {
        let now = self.begin_step(active);
        let actions = call(&mut active.machine, now);
        self.perform(active, actions)
    }

    /// Passes the topic's limit to the machine, because it can change at any time, and returns the time of the step.
    fn begin_step(&self, active: &mut Active<M>) -> Now {
        active.machine.set_batch_limit(BatchLimit(self.partition.rules.load().max_message_bytes));
        active.advance_clock()
    }

    fn perform(self: &Arc<Self>, active: &mut Active<M>, actions: Actions<M::Response>) -> bool {
        for (ticket, response) in actions.replies {
            let sender = active.waiting.remove(&ticket);
            let sender = sender.unwrap_or_else(|| panic!("the {} responded twice to {ticket:?}", M::NAME));
            // The client may have disconnected.
            let _ = sender.send(response);
        }
        for outbound in actions.requests {
            self.send(outbound);
        }
        if let Some(offset) = actions.delete_below {
            self.delete_records(offset);
        }
        let mut appended = !actions.appends.is_empty();
        for append in actions.appends {
            let id = append.id;
            if let Err(error) = self.push(append, active.now.wall) {
                let actions = active.machine.step(active.now, Event::AppendFailed { append: id, error });
                appended |= self.perform(active, actions);
            }
        }
        if !appended {
            self.rearm_timer(active);
        }
        appended
    }

    /// Lets the shard write the queued appends, and only then checks the deadline. Most appends commit at once, so
    /// their write timeout never wakes the timer task.
    fn settle(&self) {
        self.partition.shard.enter();
        if let State::Active(active) = &mut *self.lock() {
            self.rearm_timer(active);
        }
    }

    fn rearm_timer(&self, active: &mut Active<M>) {
        // After a test has advanced the clock, the task would sleep past its deadline and all later ones.
        let is_overdue = active.armed != Monotonic::NONE && active.armed < active.now.steady;
        if is_overdue || active.machine.next_deadline().is_some_and(|due| due < active.armed) {
            active.armed = Monotonic::NONE;
            self.wake_up.notify_one();
        }
    }

    /// Sends a request in the background and delivers its outcome as an event.
    fn send(self: &Arc<Self>, Outbound { id, broker, request }: Outbound) {
        let (shared, host) = (Arc::clone(&self.shared), Arc::downgrade(self));
        self.shared.tokio.spawn(async move {
            let brokers = shared.brokers.as_ref().expect("invariant: a machine that sends has a sender");
            let result = brokers.send(broker, request).await;
            if let Some(host) = host.upgrade() {
                host.step(Event::Response { request: id, result });
            }
        });
    }

    /// Raises the log start offset in the background. Followers learn it from their next fetch.
    fn delete_records(&self, offset: Offset) {
        let (partition, epoch) = (Arc::clone(&self.partition), self.epoch());
        if offset <= partition.view().log_start_offset() || partition.check_leader_epoch(epoch).is_err() {
            return;
        }
        self.shared.tokio.spawn(async move {
            if let Err(error) = partition.run(move |replica| replica.delete_records(offset)).await {
                warn!(partition = %partition.name, %offset, "cannot prune the log of the {}: {}", M::NAME, error.name());
            }
        });
    }

    /// Queues an append in the shard, which delivers its outcome as an event.
    ///
    /// Errors: RECORD_LIST_TOO_LARGE if the batch exceeds the topic's `max.message.bytes`.
    fn push(self: &Arc<Self>, append: Append, now: Millis) -> Result<(), ErrorCode> {
        let id = append.id;
        let (producer_id, producer_epoch) =
            append.producer.map_or((ProducerId::NONE, ProducerEpoch::NONE), |it| (it.id, it.epoch));
        let mut builder = BatchBuilder::new(self.shared.config.compression).producer(
            producer_id,
            producer_epoch,
            M::BASE_SEQUENCE,
        );
        if append.producer.is_some() {
            builder = builder.transactional();
        }
        for record in &append.records {
            builder.append(now, Some(&record.key), record.value.as_deref());
        }
        let bytes = builder.build();
        let limit = self.partition.rules.load().max_message_bytes;
        if bytes.len() > limit {
            // The key of every coordinator's record has the group id or the transactional id after its type.
            let key = append.records.first().map_or(&[][..], |it| &it.key);
            let length = key.get(2..4).map_or(0, |it| u16::from_be_bytes([it[0], it[1]]));
            let id = String::from_utf8_lossy(key.get(4..4 + usize::from(length)).unwrap_or_default());
            let id = id.escape_debug();
            if self.shared.too_large.is_due(id.to_string()) {
                warn!(
                    "the {} cannot store {} bytes for \"{id}\", so its clients get UNKNOWN_SERVER_ERROR; raise \
                     max.message.bytes of {}, which is {limit}",
                    M::NAME,
                    bytes.len(),
                    self.partition.name.topic
                );
            }
            return Err(ErrorCode::RecordListTooLarge);
        }
        let host = Arc::clone(self);
        let on_complete = Box::new(move |outcome: AppendOutcome| {
            host.step(match outcome.error {
                ErrorCode::None => Event::Committed { append: id, base_offset: outcome.base_offset },
                error => Event::AppendFailed { append: id, error },
            });
        });
        let verification = append.producer.and_then(|it| it.verification).map(VerificationGuard);
        let origin = AppendOrigin::Coordinator { verification };
        let completion = Completion::Coordinator { epoch: Some(self.epoch()), origin, on_complete };
        let batch = Batch::parse(&bytes).expect("invariant: a batch that was just built can be parsed");
        // No deadline: the machine times its responses out itself, and must still learn whether the append commits.
        // `settle` enters the shard.
        let _ = self.partition.append(ValidBatch::trusted(batch), Acks::All, Monotonic::MAX, completion);
        Ok(())
    }
}

impl<M: StateMachine> Active<M> {
    fn new(machine: M) -> Self {
        Self { machine, waiting: BTreeMap::new(), next_ticket: 0, now: clock::read(), armed: Monotonic::MAX }
    }

    /// Returns the time for the next step. Threads may have different clocks in a test.
    fn advance_clock(&mut self) -> Now {
        self.now = Now { wall: clock::now(), steady: clock::steady().max(self.now.steady) };
        self.now
    }
}

/// Delivers [`Event::Tick`] at each of the machine's deadlines until the host is closed.
async fn run_timers<M: StateMachine>(host: Weak<Host<M>>) {
    while let Some(host) = host.upgrade() {
        let (due, left) = match &mut *host.lock() {
            State::Active(active) => {
                let due = active.machine.next_deadline().unwrap_or(Monotonic::MAX);
                let left_ms = (due - active.advance_clock().steady).max(0);
                active.armed = if left_ms > 0 { due } else { Monotonic::NONE };
                (due, Duration::from_millis(left_ms as u64))
            }
            _ => return,
        };
        tokio::select! {
            biased;
            () = host.wake_up.notified() => {}
            () = sleep_or_never(due, left) => host.step(Event::Tick),
        }
    }
}

async fn sleep_or_never(due: Monotonic, left: Duration) {
    if due == Monotonic::MAX {
        return pending().await;
    }
    tokio::time::sleep(left.min(CLOCK_CHECK_INTERVAL.max(left / 8))).await;
}
