//! The group coordinators of this broker: one for each partition of `__consumer_offsets` that it leads.
//!
//! Each is entered by whoever brings work, under a lock that is held for a step and never across a wait. Its appends go
//! into the queue of the shard that owns the partition while the lock is held, so the log has them in the order of the
//! steps; the shard tells their outcome when they are committed, which is the next step. Lock order: a shard before a
//! coordinator, never the other way round.
//!
//! Owns loading, timers and the requests that wait. Must not know what a group is.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::atomic::{AtomicBool, AtomicI32, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use ottla_commit_log::{AppendOrigin, LogView, ReadError};
use ottla_coordinator::{
    Actions, Append, ClientContext, CoordinatorConfig, Event, GroupCoordinator, GroupCounts, Replayed,
    Request, Response, Ticket, TransactionResult, partition_for,
};
use ottla_model::{ErrorCode, LeaderEpoch, Millis, Offset, ProducerEpoch, ProducerId, Uuid};
use ottla_protocol::Str;
use ottla_record::control::{self, EndTxnMarker};
use ottla_record::legacy::LegacyEntry;
use ottla_record::validate::ValidBatch;
use ottla_record::{Batch, BatchBuilder, BatchError, Codec, Compression, Record};
use parking_lot::{Mutex, RwLock};
use thiserror::Error;
use tokio::runtime::Handle;
use tokio::sync::{Notify, Semaphore, oneshot};
use tokio::time::timeout;
use tracing::{debug, error, warn};

use crate::api::produce::AppendOutcome;
use crate::broker::partition::replica::{Acks, Completion, PartitionHandle, StagedAppend};
use crate::broker::partition::shard::Work;
use crate::config::ServerConfig;
use ottla_runtime::clock;
use ottla_runtime::loops;
use ottla_runtime::random;

/// Partitions that are read at the same time; each occupies a thread.
const LOADS_MAX: usize = 2;
/// Timers look at the clock at least this often: wall time may be set.
const SLEEP_MAX: Duration = Duration::from_secs(60);

/// How the coordinators of this broker work.
#[derive(Clone, Copy, Debug)]
pub struct HostConfig {
    pub coordinator: CoordinatorConfig,
    /// `offsets.topic.compression.codec`
    pub compression: Compression,
    /// `offsets.load.buffer.size`
    pub load_buffer_bytes: usize,
    /// `offsets.topic.num.partitions`, until the topic exists.
    pub partitions: i32,
}

impl HostConfig {
    pub fn of(config: &ServerConfig) -> Self {
        let (groups, offsets) = (&config.groups, &config.offsets);
        let codec = u8::try_from(offsets.topic_compression_codec).ok().and_then(Codec::from_id);
        Self {
            coordinator: CoordinatorConfig {
                min_session_timeout_ms: groups.min_session_timeout_ms,
                max_session_timeout_ms: groups.max_session_timeout_ms,
                initial_rebalance_delay_ms: groups.initial_rebalance_delay_ms,
                max_size: usize::try_from(groups.size_max).unwrap_or(0),
                offsets_retention_ms: i64::from(offsets.retention_minutes) * 60_000,
                offsets_retention_check_interval_ms: offsets.retention_check_interval_ms,
                offset_metadata_max: usize::try_from(offsets.metadata_bytes_max).unwrap_or(0),
                write_timeout_ms: i64::from(offsets.commit_timeout_ms),
            },
            compression: Compression::of(codec.unwrap_or(Codec::None)),
            load_buffer_bytes: usize::try_from(offsets.load_buffer_bytes).unwrap_or(0).max(1),
            partitions: offsets.topic_num_partitions,
        }
    }
}

/// See the module's head.
pub struct GroupCoordinators {
    config: HostConfig,
    hosts: RwLock<BTreeMap<i32, Arc<Host>>>,
    loads: Arc<Semaphore>,
    stopped: AtomicBool,
    /// Metadata is published by threads that are not the runtime's.
    runtime: Handle,
}

/// The coordinator of one partition as long as this broker leads it.
struct Host {
    partition: Arc<PartitionHandle>,
    /// The leader epoch.
    epoch: AtomicI32,
    config: HostConfig,
    runtime: Handle,
    state: Mutex<State>,
    /// A deadline has come nearer, or, while loading, more is committed.
    hurry: Arc<Notify>,
}

enum State {
    Loading {
        /// What is committed, where the rest of the log has waited for replicas for long.
        committed: Option<Box<GroupCoordinator>>,
        /// Deleted in the meantime.
        topics: Vec<(Str, Uuid)>,
    },
    Active(Box<Active>),
    /// The partition could not be read: there is no coordinator until another leader takes over.
    Failed,
    Closed,
}

struct Active {
    coordinator: GroupCoordinator,
    /// In an order: whoever is left when this ends hears of it in turn.
    waiting: BTreeMap<Ticket, oneshot::Sender<Response>>,
    next_ticket: u64,
    /// Time of the last step: steps do not go back.
    now: Millis,
    /// What the timer task waits for.
    armed: Millis,
}

/// A coordinator as it is in one leader epoch.
pub struct Serving {
    host: Arc<Host>,
    epoch: LeaderEpoch,
}

impl Serving {
    pub fn epoch(&self) -> LeaderEpoch {
        self.epoch
    }

    /// The marker that ends a producer's transaction is committed. A successor has read it from the log.
    pub fn transaction_ended(&self, producer: ProducerId, result: control::TransactionResult) {
        if let State::Active(active) = &mut *self.host.state.lock() {
            active.coordinator.replay_end_transaction(producer, result_of(result));
        }
    }
}

impl GroupCoordinators {
    /// To be called inside the runtime.
    pub fn new(config: HostConfig) -> Self {
        let loads = Arc::new(Semaphore::new(LOADS_MAX));
        Self {
            config,
            hosts: RwLock::default(),
            loads,
            stopped: AtomicBool::new(false),
            runtime: Handle::current(),
        }
    }

    /// Asks the coordinator of `group_id` and waits for its answer. `partitions` is the size of the offsets topic, if
    /// it exists.
    ///
    /// Errors: NOT_COORDINATOR, COORDINATOR_LOAD_IN_PROGRESS.
    pub async fn ask(
        &self,
        partitions: Option<i32>,
        group_id: &str,
        context: ClientContext,
        request: Request,
    ) -> Result<Response, ErrorCode> {
        if let Some(error) = self.config.coordinator.refusal(&request) {
            return Err(error);
        }
        let partition = partition_for(group_id, partitions.unwrap_or(self.config.partitions));
        let host = self.hosts.read().get(&partition).cloned().ok_or(ErrorCode::NotCoordinator)?;
        host.ask(context, request).await
    }

    /// Asks every coordinator here, for requests that are not about certain groups.
    ///
    /// Errors: COORDINATOR_LOAD_IN_PROGRESS if one of them cannot tell yet.
    pub async fn ask_all(
        &self,
        context: &ClientContext,
        request: impl Fn() -> Request,
    ) -> Result<Vec<Response>, ErrorCode> {
        let hosts: Vec<Arc<Host>> = self.hosts.read().values().cloned().collect();
        let mut responses = Vec::with_capacity(hosts.len());
        for host in hosts {
            match host.ask(context.clone(), request()).await {
                Ok(response) => responses.push(response),
                Err(ErrorCode::NotCoordinator) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(responses)
    }

    /// A partition's coordinator, once it is loaded.
    pub fn serving(&self, partition: i32) -> Option<Serving> {
        let host = self.hosts.read().get(&partition).cloned()?;
        let serves = matches!(*host.state.lock(), State::Active(_));
        serves.then(|| Serving { epoch: host.epoch(), host })
    }

    /// A partition of the offsets topic may have changed hands: this broker leads it in `epoch` if there is a `led`
    /// one. Its coordinator is loaded by a thread of its own and answers COORDINATOR_LOAD_IN_PROGRESS until then;
    /// one that is there already goes on, unless another broker led in between.
    pub fn follow(&self, index: i32, led: Option<&Arc<PartitionHandle>>, epoch: LeaderEpoch) {
        let Some(partition) = led.filter(|_| !self.stopped.load(Ordering::Acquire)) else {
            return self.resign(index);
        };
        if self.hosts.read().get(&index).is_some_and(|host| host.goes_on(partition, epoch)) {
            return;
        }
        let host = Arc::new(Host {
            partition: Arc::clone(partition),
            epoch: AtomicI32::new(epoch.0),
            config: self.config,
            runtime: self.runtime.clone(),
            state: Mutex::new(State::Loading { committed: None, topics: Vec::new() }),
            hurry: Arc::default(),
        });
        if let Some(former) = self.hosts.write().insert(index, Arc::clone(&host)) {
            former.close();
        }
        let is_empty = partition.view().log_start_offset() == partition.view().log_end_offset();
        // Nobody led it before, so nobody's records can be on their way.
        if is_empty && epoch == LeaderEpoch(0) {
            return host.activate(host.new_coordinator());
        }
        self.runtime.spawn(load(host, Arc::clone(&self.loads)));
    }

    /// The broker does not lead the partition any more: everyone who waits is told.
    pub fn resign(&self, partition: i32) {
        if let Some(host) = self.hosts.write().remove(&partition) {
            host.close();
        }
    }

    /// The node stops: everyone who waits, perhaps for minutes, is told to look for another coordinator.
    pub fn stop(&self) {
        self.stopped.store(true, Ordering::Release);
        for host in std::mem::take(&mut *self.hosts.write()).into_values() {
            host.close();
        }
    }

    /// Topics were deleted: what was committed for them goes too.
    pub fn topics_deleted(&self, topics: &[(Str, Uuid)]) {
        let hosts: Vec<Arc<Host>> = self.hosts.read().values().cloned().collect();
        for host in hosts {
            host.step(Event::TopicsDeleted { topics: topics.to_vec() });
        }
    }
}

async fn load(host: Arc<Host>, loads: Arc<Semaphore>) {
    // What a follower's fetch or a coordinator of an earlier epoch left in the shard's queue is written after this.
    host.partition.shard.run(|_| ()).await;
    let end = host.partition.view().log_end_offset();
    let Some(coordinator) = host.load(end, &loads).await else { return };
    let patience = Duration::from_millis(host.config.coordinator.write_timeout_ms.max(0) as u64);
    if timeout(patience, host.wait_until_committed(end)).await.is_err() {
        // Replicas may be missing for hours, in which nothing could be written either. Who lists or describes groups is
        // told what is committed, as by Kafka. Offsets are not: the last acknowledged ones may be in the rest.
        let high_watermark = host.partition.view().high_watermark();
        let Some(committed) = host.load(high_watermark, &loads).await else { return };
        host.show(committed);
        host.wait_until_committed(end).await;
    }
    host.activate(coordinator);
}

impl Host {
    fn epoch(&self) -> LeaderEpoch {
        LeaderEpoch(self.epoch.load(Ordering::Acquire))
    }

    /// Whether this is the coordinator in `epoch` too: nobody else can have led between two epochs that follow each
    /// other.
    fn goes_on(&self, partition: &Arc<PartitionHandle>, epoch: LeaderEpoch) -> bool {
        let led = self.epoch();
        let is_next = epoch.0 == led.0 + 1 && !matches!(*self.state.lock(), State::Failed);
        let goes_on = Arc::ptr_eq(&self.partition, partition) && (is_next || epoch == led);
        if goes_on {
            self.epoch.store(epoch.0, Ordering::Release);
        }
        goes_on
    }

    async fn ask(self: &Arc<Self>, context: ClientContext, request: Request) -> Result<Response, ErrorCode> {
        let (answer, receiver) = oneshot::channel();
        let appended = {
            let mut state = self.state.lock();
            let active = match &mut *state {
                State::Active(active) => active,
                State::Loading { committed: Some(committed), .. }
                    if matches!(request, Request::ListGroups(_) | Request::DescribeGroups(_)) =>
                {
                    let event = Event::Request { ticket: Ticket(0), context, request };
                    let answer = committed.step(clock::now(), event).replies.pop();
                    return answer.map(|(_, response)| response).ok_or(ErrorCode::CoordinatorLoadInProgress);
                }
                State::Loading { .. } => return Err(ErrorCode::CoordinatorLoadInProgress),
                State::Failed | State::Closed => return Err(ErrorCode::NotCoordinator),
            };
            let ticket = Ticket(active.next_ticket);
            active.next_ticket += 1;
            active.waiting.insert(ticket, answer);
            self.step_active(active, Event::Request { ticket, context, request })
        };
        if appended {
            self.settle();
        }
        receiver.await.map_err(|_| ErrorCode::NotCoordinator)
    }

    /// Makes a step, if there is a coordinator. One that is loaded hears later of deleted topics.
    fn step(self: &Arc<Self>, event: Event) {
        let appended = match (&mut *self.state.lock(), event) {
            (State::Active(active), event) => self.step_active(active, event),
            (State::Loading { topics, .. }, Event::TopicsDeleted { topics: deleted }) => {
                topics.extend(deleted);
                false
            }
            _ => false,
        };
        if appended {
            self.settle();
        }
    }

    /// Lets the shard write what was appended, and only then looks at deadlines: what is committed at once, as most
    /// is, needs nobody to be woken for its timeout.
    fn settle(&self) {
        self.partition.shard.enter();
        if let State::Active(active) = &mut *self.state.lock() {
            self.hurry_timers(active);
        }
    }

    fn hurry_timers(&self, active: &mut Active) {
        if let Some(due) = active.coordinator.next_deadline()
            && due < active.armed
        {
            active.armed = due;
            self.hurry.notify_one();
        }
    }

    /// Makes a step and performs its actions; if true, [`Self::settle`] must follow without the lock.
    fn step_active(self: &Arc<Self>, active: &mut Active, event: Event) -> bool {
        active.now = active.now.max(clock::now());
        let actions = active.coordinator.step(active.now, event);
        self.perform(active, actions)
    }

    fn perform(self: &Arc<Self>, active: &mut Active, actions: Actions) -> bool {
        for (ticket, response) in actions.replies {
            if let Some(answer) = active.waiting.remove(&ticket) {
                // A client that went away does not need the answer.
                let _ = answer.send(response);
            }
        }
        let mut appends = !actions.appends.is_empty();
        for append in actions.appends {
            let id = append.id;
            if let Err(error) = self.push(append, active.now) {
                appends |= self.step_active(active, Event::AppendFailed { append: id, error });
            }
        }
        if !appends {
            self.hurry_timers(active);
        }
        appends
    }

    /// Puts an append into the shard's queue. What becomes of it is told to the coordinator by the shard.
    ///
    /// Errors: RECORD_LIST_TOO_LARGE beyond the topic's `max.message.bytes`.
    fn push(self: &Arc<Self>, append: Append, now: Millis) -> Result<(), ErrorCode> {
        let id = append.id;
        let (producer_id, producer_epoch) =
            append.producer.unwrap_or((ProducerId::NONE, ProducerEpoch::NONE));
        // Coordinators' batches carry sequence 0, with or without a producer.
        let mut builder = BatchBuilder::new(self.config.compression).producer(producer_id, producer_epoch, 0);
        if append.producer.is_some() {
            builder = builder.transactional();
        }
        for record in &append.records {
            builder.append(now, Some(&record.key), record.value.as_deref());
        }
        let bytes: Bytes = builder.build();
        if bytes.len() > self.partition.rules.load().max_message_bytes {
            return Err(ErrorCode::RecordListTooLarge);
        }
        let host = Arc::clone(self);
        let told = Box::new(move |outcome: AppendOutcome| {
            host.step(match outcome.error {
                ErrorCode::None => Event::Committed { append: id, base_offset: outcome.base_offset },
                error => Event::AppendFailed { append: id, error },
            });
        });
        let completion = Completion::Coordinator {
            epoch: Some(self.epoch()),
            origin: AppendOrigin::Coordinator { verification: None },
            told,
        };
        let batch = Batch::parse(&bytes).expect("invariant: a batch that was built can be read");
        // The coordinator has timers of its own; whether the records are in the log only replication can say.
        let append = StagedAppend {
            batch: ValidBatch::trusted(batch),
            acks: Acks::All,
            deadline: Millis::MAX,
            completion,
        };
        self.partition.shard.push(Work::Append { slot: self.partition.slot, append });
        Ok(())
    }

    fn new_coordinator(&self) -> GroupCoordinator {
        GroupCoordinator::new(self.config.coordinator, random::u64())
    }

    /// What the partition gives up to `end`; `None` if it cannot be read.
    async fn load(self: &Arc<Self>, end: Offset, loads: &Semaphore) -> Option<GroupCoordinator> {
        // Never closed, so always granted.
        let _permit = loads.acquire().await;
        let host = Arc::clone(self);
        match loops::run_long(move || host.replay(end)).await {
            Ok(Ok(coordinator)) => return Some(coordinator),
            Ok(Err(reason)) => self.fail(&reason),
            Err(panicked) => self.fail(&panicked),
        }
        None
    }

    /// Reads the partition up to `end`; blocks. Stops early when closed.
    fn replay(&self, end: Offset) -> Result<GroupCoordinator, LoadError> {
        let mut coordinator = self.new_coordinator();
        let view = self.partition.view();
        let mut offset = view.log_start_offset();
        while offset < end && self.is_loading() {
            let next = replay_chunk(view, offset, end, self.config.load_buffer_bytes, &mut coordinator)?;
            if next <= offset {
                break;
            }
            offset = next;
        }
        Ok(coordinator)
    }

    fn is_loading(&self) -> bool {
        matches!(*self.state.lock(), State::Loading { .. })
    }

    /// Has those told that list or describe groups, until everything is committed.
    fn show(&self, coordinator: GroupCoordinator) {
        if let State::Loading { committed, .. } = &mut *self.state.lock() {
            *committed = Some(Box::new(coordinator));
        }
    }

    /// What was loaded but is not committed might be taken back, and nobody may have been told of it by then.
    async fn wait_until_committed(&self, end: Offset) {
        loop {
            self.partition.waiters.register(&self.hurry);
            if self.partition.view().high_watermark() >= end || !self.is_loading() {
                return;
            }
            self.hurry.notified().await;
        }
    }

    fn fail(&self, reason: &dyn std::fmt::Display) {
        let mut state = self.state.lock();
        if matches!(*state, State::Loading { .. }) {
            error!(partition = %self.partition.name, "cannot load a group coordinator: {reason}");
            *state = State::Failed;
        }
    }

    /// Starts to answer, unless the partition has moved on in the meantime.
    fn activate(self: &Arc<Self>, mut coordinator: GroupCoordinator) {
        let mut state = self.state.lock();
        let State::Loading { topics, .. } = &mut *state else { return };
        let topics = std::mem::take(topics);
        let now = clock::now();
        let counts = coordinator.counts();
        if counts != GroupCounts::default() {
            // A line for each of 50 partitions would fill the screen of a start.
            debug!(partition = %self.partition.name, epoch = %self.epoch(), ?counts, "loaded groups");
        }
        let actions = coordinator.loaded(now);
        let mut active =
            Active { coordinator, waiting: BTreeMap::new(), next_ticket: 0, now, armed: Millis::MAX };
        let mut appended = self.perform(&mut active, actions);
        appended |= self.step_active(&mut active, Event::TopicsDeleted { topics });
        *state = State::Active(Box::new(active));
        drop(state);
        self.runtime.spawn(run_timers(Arc::downgrade(self)));
        if appended {
            self.settle();
        }
    }

    fn close(self: &Arc<Self>) {
        let mut state = self.state.lock();
        if let State::Active(active) = &mut *state {
            self.step_active(active, Event::Unload);
        }
        *state = State::Closed;
        self.hurry.notify_one();
    }
}

/// Lets the coordinator know when its next deadline has come, until it is closed.
async fn run_timers(host: Weak<Host>) {
    while let Some(host) = host.upgrade() {
        let due = match &mut *host.state.lock() {
            State::Active(active) => {
                active.armed = active.coordinator.next_deadline().unwrap_or(Millis::MAX);
                active.armed
            }
            _ => return,
        };
        let left = Duration::from_millis((due - clock::now()).max(0) as u64);
        tokio::select! {
            biased;
            () = host.hurry.notified() => {}
            () = sleep_or_never(due, left) => host.step(Event::Tick),
        }
    }
}

async fn sleep_or_never(due: Millis, left: Duration) {
    if due == Millis::MAX {
        return pending().await;
    }
    tokio::time::sleep(left.min(SLEEP_MAX)).await;
}

#[derive(Debug, Error)]
enum LoadError {
    #[error("read the log: {0}")]
    Read(#[from] ReadError),
    #[error("read a batch: {0}")]
    Batch(#[from] BatchError),
    #[error("read a record at offset {offset}: {source}")]
    Record { offset: Offset, source: ottla_coordinator::DecodeRecordError },
}

fn result_of(result: control::TransactionResult) -> TransactionResult {
    match result {
        control::TransactionResult::Commit => TransactionResult::Commit,
        control::TransactionResult::Abort => TransactionResult::Abort,
    }
}

/// Replays what one read gives from `offset` on; the offset to go on from.
fn replay_chunk(
    view: &LogView,
    mut offset: Offset,
    end: Offset,
    bytes_max: usize,
    coordinator: &mut GroupCoordinator,
) -> Result<Offset, LoadError> {
    let replay = |coordinator: &mut GroupCoordinator, producer, record: &Record| {
        let offset = record.offset;
        let Some(key) = &record.key else { return Ok(()) };
        match coordinator.replay(offset, producer, key, record.value.as_ref()) {
            Ok(Replayed::Applied) => {}
            Ok(Replayed::UnknownType(record_type)) => {
                warn!(partition = %view.partition(), %offset, "passing over a record of unknown type {record_type}");
            }
            Err(source) => return Err(LoadError::Record { offset, source }),
        }
        Ok(())
    };
    let mut rest = view.read_bytes(offset, end, bytes_max)?;
    loop {
        let batch = match Batch::split_first(&rest) {
            Ok(Some((batch, behind))) => {
                rest = behind;
                batch
            }
            Ok(None) => return Ok(offset),
            // What brokers before 0.11 wrote for a partition that nobody has read further since.
            Err(BatchError::Magic(0 | 1)) => {
                let Some((entry, behind)) = LegacyEntry::split_first(&rest)? else { return Ok(offset) };
                rest = behind;
                let records = entry.records(Batch::MAX_DECOMPRESSED_BYTES)?;
                for record in records.iter().filter(|record| record.offset >= offset) {
                    replay(coordinator, None, record)?;
                }
                offset = entry.offset + 1;
                continue;
            }
            Err(error) => return Err(error.into()),
        };
        let header = &batch.header;
        if header.last_offset() < offset {
            continue;
        }
        for record in batch.records()? {
            let record = record?;
            if header.is_control() {
                let marker = record.key.zip(record.value);
                let marker = marker.and_then(|(key, value)| EndTxnMarker::parse(&key, &value));
                if let Some(marker) = marker {
                    coordinator.replay_end_transaction(header.producer_id, result_of(marker.result));
                }
                continue;
            }
            let producer = header.is_transactional().then_some(header.producer_id);
            replay(coordinator, producer, &record)?;
        }
        offset = header.next_offset();
    }
}

#[cfg(test)]
mod tests;
