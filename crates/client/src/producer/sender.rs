//! The sender task: it collects due batches into requests for each node and handles the responses.
//!
//! Owns every partition's [`Window`] and the in-flight count of each node. Runs on the client's thread. Callers share
//! the partition queues with it, and may borrow it while it waits in order to send an isolated record.

mod responses;
mod transaction;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use hashbrown::{HashMap, HashSet};
use ottla_model::{ErrorCode, NodeId, ProducerEpoch, ProducerId, Uuid};
use ottla_protocol::api::init_producer_id::InitProducerIdRequest;
use ottla_protocol::api::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use ottla_protocol::{ApiKey, Records, Str};
use ottla_record::Attributes;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use super::batch::Batch;
use super::request::{Completed, ProduceCall, Sent};
use super::topics::Partition;
use super::{Shared, memory::Buffer};
use crate::client::{Client, Target, Waiting, Writer};
use crate::error::{Error, Result};
use crate::state::accumulator::PartitionQueue;
use crate::state::metadata::Metadata;
use crate::state::transaction::Protocol;
use crate::state::window::{WINDOW_MAX, Window};

/// The first Produce version that identifies topics only by id.
const TOPIC_IDS_VERSION: i16 = 13;
/// Up to this many quickly filled batches are sent together. A wake-up and a system call per batch would cost more than
/// all other work on it except compression.
const GATHERED_MAX: usize = 4;
/// The longest delay between a small release of memory and the wake-up of the waiters.
const MEMORY_WAKE_STEP_MS: u64 = 5;

pub(super) fn spawn(shared: Arc<Shared>, client: &Client) {
    let (events, received) = unbounded_channel();
    let (completed, completions) = unbounded_channel();
    let sender = Sender {
        shared,
        client: client.clone(),
        events,
        completed,
        partitions: HashMap::new(),
        in_flight: HashMap::new(),
        producer: ProducerIdState::Unknown,
        is_blocked: false,
        is_sparse: false,
        turn: 0,
        memory_wake_at_ms: 0,
        waiting: None,
    };
    client.spawn_unboxed(Box::new(sender).run(received, completions, client.subscribe_metadata()));
}

pub(super) struct Sender {
    shared: Arc<Shared>,
    client: Client,
    events: UnboundedSender<Result<(ProducerId, ProducerEpoch)>>,
    completed: UnboundedSender<Completed>,
    /// Keyed by partition number. Idle partitions are kept for their sequence numbers.
    partitions: HashMap<usize, Active>,
    /// The number of in-flight requests per node.
    in_flight: HashMap<NodeId, usize>,
    producer: ProducerIdState,
    /// Whether a batch cannot be sent until a response arrives.
    is_blocked: bool,
    /// Whether the last request had one record and was the only one in flight. The next one is expected to be similar.
    is_sparse: bool,
    /// Which partition is first, so that none starves.
    turn: usize,
    /// When memory waiters are next woken, if there are any.
    memory_wake_at_ms: u64,
    /// Set while the batches of some partition are being retried.
    waiting: Option<Waiting>,
}

enum ProducerIdState {
    Unknown,
    Requested,
    Known((ProducerId, ProducerEpoch)),
    Rejected(Error),
    /// The transaction has the id. Each pass sets this before it sends anything.
    Transactional(Protocol),
}

struct Active {
    partition: Arc<Partition>,
    window: Window<Batch>,
    listed: bool,
    /// Whether the partition has had batches since the last metadata change.
    used: bool,
    /// The last error since a successful append. Batches that expire report it as the cause.
    failure: Option<Arc<Error>>,
    /// The node that returned that error.
    failed_at: Option<NodeId>,
    /// The number of the last transaction that the partition has joined.
    transaction: Option<u64>,
}

/// A request being built for one node.
#[derive(Default)]
struct Draft {
    topics: Vec<TopicProduceData>,
    sent: Vec<Sent>,
    bytes: usize,
    records: usize,
    lacks_ids: bool,
}

/// Lends the sender to callers while it waits. Dropping this guard drops the sender.
struct Lent<'a>(&'a Shared);

impl<'a> Lent<'a> {
    fn new(shared: &'a Shared, sender: Box<Sender>) -> Self {
        *shared.sender.lock() = Some(sender);
        Self(shared)
    }

    fn take_back(self) -> Box<Sender> {
        self.0.sender.lock().take().expect("callers borrow the sender but never remove it")
    }
}

impl Drop for Lent<'_> {
    fn drop(&mut self) {
        // Drop outside the lock: the delivery callbacks that this triggers may call `send`.
        let sender = self.0.sender.lock().take();
        drop(sender);
    }
}

/// An event that wakes the sender.
enum Event {
    Completed(Completed),
    Producer(Result<(ProducerId, ProducerEpoch)>),
    Metadata,
    /// A caller woke the sender, or its timer expired.
    Due,
}

impl Sender {
    async fn run(
        mut self: Box<Self>,
        mut events: UnboundedReceiver<Result<(ProducerId, ProducerEpoch)>>,
        mut completions: UnboundedReceiver<Completed>,
        mut metadata_version: watch::Receiver<u64>,
    ) {
        let shared = Arc::clone(&self.shared);
        loop {
            // From here on, callers that add work wake the sender. Work added earlier is seen below.
            shared.gather_left.store(0, Ordering::SeqCst);
            shared.wakes_at_ms.store(u64::MAX, Ordering::SeqCst);
            while let Ok(completed) = completions.try_recv() {
                self.settle(completed);
            }
            while let Ok(producer) = events.try_recv() {
                self.producer = producer.map_or_else(ProducerIdState::Rejected, ProducerIdState::Known);
            }
            if shared.is_closed() && shared.outstanding.lock().is_drained(u64::MAX) {
                return;
            }
            let next_ms = self.pass().await.min(self.wake_memory_waiters());
            let is_saturated = self.is_saturated();
            // If no request can be sent before a response arrives, callers need not wake the sender.
            let planned = if is_saturated { 0 } else { next_ms };
            shared.gather_left.store(GATHERED_MAX - 1, Ordering::SeqCst);
            let unseen =
                shared.wakes_at_ms.compare_exchange(u64::MAX, planned, Ordering::SeqCst, Ordering::SeqCst);
            if unseen.is_err() && !is_saturated {
                tokio::task::yield_now().await;
                continue;
            }
            let pause = Duration::from_millis(next_ms.saturating_sub(shared.now_ms()).max(1));
            let until = Instant::now() + pause;
            loop {
                let lent = Lent::new(&shared, self);
                let event = tokio::select! {
                    biased;
                    completed = completions.recv() => completed.map(Event::Completed),
                    producer = events.recv() => producer.map(Event::Producer),
                    () = shared.wake.notified() => Some(Event::Due),
                    changed = metadata_version.changed() => changed.ok().map(|()| Event::Metadata),
                    () = sleep_until(until) => Some(Event::Due),
                };
                self = lent.take_back();
                match event {
                    Some(Event::Completed(completed)) => self.settle(completed),
                    Some(Event::Producer(producer)) => {
                        self.producer =
                            producer.map_or_else(ProducerIdState::Rejected, ProducerIdState::Known);
                        break;
                    }
                    Some(Event::Metadata) => {
                        self.learn_partitions();
                        break;
                    }
                    Some(Event::Due) => break,
                    None => return,
                }
                // A response alone is no reason to send batches that are still being gathered.
                let is_due = self.is_blocked || shared.memory.is_waited_for() || shared.now_ms() >= next_ms;
                if is_saturated || is_due || shared.is_closed() {
                    break;
                }
            }
        }
    }

    /// Wakes the memory waiters if that is due. Returns when to do so next.
    fn wake_memory_waiters(&mut self) -> u64 {
        let memory = &self.shared.memory;
        if !memory.is_waited_for() {
            return u64::MAX;
        }
        let now_ms = self.shared.now_ms();
        if now_ms >= self.memory_wake_at_ms {
            memory.wake_waiters();
            self.memory_wake_at_ms = now_ms + MEMORY_WAKE_STEP_MS;
        }
        self.memory_wake_at_ms
    }

    /// Applies new metadata to the producer's topics, and keeps requesting it for those in use.
    fn learn_partitions(&mut self) {
        let (shared, metadata) = (&self.shared, self.client.metadata());
        for topic in shared.topics.load().values() {
            match metadata.topic(&topic.name) {
                Some(topic) => shared.topics.update(topic),
                None => topic.is_known.store(false, Ordering::Relaxed),
            }
        }
        shared.interest.want(self.partitions.values_mut().filter_map(|active| {
            std::mem::replace(&mut active.used, active.listed).then(|| Arc::clone(&active.partition.topic))
        }));
        shared.interest.forget_idle(shared.settings.metadata_max_idle);
    }

    fn is_saturated(&self) -> bool {
        let nodes = self.client.metadata().brokers.len();
        let full = self.in_flight.values().filter(|count| **count >= self.shared.settings.in_flight_max);
        nodes > 0 && full.count() >= nodes
    }

    /// Sends a partition's only batch on the calling thread, if records arrive one at a time and nothing is in flight.
    /// Waking the client's thread would take as long as the send. Runs no application callback.
    ///
    /// Returns whether the partition's queue is now empty, so that the sender need not be woken.
    pub(super) fn send_at_once(&mut self, partition: &Partition) -> bool {
        // On another thread, the transaction could end while the request is being built.
        if !self.is_sparse || !self.is_quiet() || self.shared.transactional.is_some() {
            return false;
        }
        self.take_listed();
        let metadata = self.client.metadata();
        let leader = metadata.partition(&partition.topic, partition.index).and_then(|known| known.leader);
        let Some((leader, active)) = leader.zip(self.partitions.get_mut(&partition.number)) else {
            return false;
        };
        match self.producer {
            _ if !active.window.is_empty() => return false,
            ProducerIdState::Known(producer) => active.window.set_producer(producer),
            _ if self.shared.settings.idempotence => return false,
            _ => {}
        }
        let draft = self.draft(&[partition.number], &metadata, self.shared.now_ms(), true);
        if !draft.sent.is_empty() {
            self.send(leader, draft, Writer::Caller);
        }
        partition.queue.lock().batches() == 0
    }

    /// Returns whether no request is in flight.
    fn is_quiet(&self) -> bool {
        self.in_flight.values().all(|count| *count == 0)
    }

    /// Activates the partitions that callers have listed.
    fn take_listed(&mut self) {
        for partition in std::mem::take(&mut *self.shared.listed.lock()) {
            let active = self.partitions.entry(partition.number);
            let new = || Active {
                partition,
                window: Window::default(),
                listed: false,
                used: false,
                failure: None,
                failed_at: None,
                transaction: None,
            };
            let active = active.or_insert_with(new);
            active.listed = true;
            if !std::mem::replace(&mut active.used, true) {
                // The topic may have been dropped as idle in the meantime.
                self.shared.interest.want([Arc::clone(&active.partition.topic)]);
            }
        }
    }

    /// Sends the due batches of all active partitions. Returns when to run again.
    async fn pass(&mut self) -> u64 {
        self.take_listed();
        self.follow_transaction();
        let producer = self.producer();
        let metadata = self.client.metadata();
        let now_ms = self.shared.now_ms();
        self.is_blocked = false;
        self.give_up_expired(now_ms);
        if let ProducerIdState::Rejected(error) = &self.producer {
            let error = error.clone();
            self.fail_all(&error, |_| true);
            // Try again with the next record: the request may be allowed by then.
            self.producer = ProducerIdState::Unknown;
        }
        let (ready, mut next_ms) = self.by_leader(producer, &metadata, now_ms);
        if self.shared.settings.idempotence && producer.is_none() && self.shared.transactional.is_none() {
            return next_ms;
        }
        for (node, mut numbers) in ready {
            self.send_ready(node, &mut numbers, &metadata, now_ms).await;
            let left = numbers.iter().filter_map(|number| due_ms(&self.shared, self.partitions.get(number)?));
            for due_ms in left {
                next_ms = next_ms.min(if due_ms > now_ms { due_ms } else { u64::MAX });
                self.is_blocked |= due_ms <= now_ms || due_ms == u64::MAX;
            }
        }
        next_ms
    }

    /// Groups the active partitions by leader, keeping the leaders with a due batch. Also returns when to run again.
    fn by_leader(
        &mut self,
        producer: Option<(ProducerId, ProducerEpoch)>,
        metadata: &Metadata,
        now_ms: u64,
    ) -> (HashMap<NodeId, Vec<usize>>, u64) {
        let mut next_ms = now_ms + self.shared.settings.tick_ms;
        let mut ready: HashSet<NodeId> = HashSet::new();
        let mut by_node: HashMap<NodeId, Vec<usize>> = HashMap::new();
        let (mut leaderless, mut gone) = (false, false);
        let mut denied = Vec::new();
        for (number, active) in self.partitions.iter_mut().filter(|(_, active)| active.listed) {
            if let Some((id, epoch)) = producer {
                active.window.set_producer((id, epoch));
            }
            let topic = metadata.topic(&active.partition.topic);
            let leader = metadata.partition(&active.partition.topic, active.partition.index);
            let leader = leader.and_then(|partition| partition.leader);
            if leader.is_some() && active.failed_at.is_some_and(|failed_at| leader != Some(failed_at)) {
                // A new leader can be tried without a backoff.
                active.window.skip_backoff(now_ms);
            }
            let Some(due) = due_ms(&self.shared, active) else {
                unlist(active);
                continue;
            };
            if due > now_ms {
                next_ms = next_ms.min(due);
            }
            if leader.is_none() {
                let error = topic.and_then(|topic| topic.error);
                active.failure = Some(Arc::new(error.unwrap_or(ErrorCode::LeaderNotAvailable).into()));
                // A batch in flight may have been appended, so its response decides.
                if !active.window.has_in_flight() {
                    denied
                        .extend(denial(&self.client, &active.partition, error).map(|error| (*number, error)));
                }
            }
            let Some(leader) = leader.filter(|id| metadata.broker(*id).is_some()) else {
                leaderless |= due <= now_ms;
                gone |= !self.shared.topics.has(&active.partition);
                self.is_blocked = true;
                continue;
            };
            self.is_blocked |= due == u64::MAX;
            by_node.entry(leader).or_default().push(*number);
            if due <= now_ms {
                ready.insert(leader);
            }
        }
        self.shared.availability.lock().retain(|node| by_node.contains_key(&node));
        by_node.retain(|node, _| ready.contains(node));
        for (number, error) in denied {
            self.fail_all(&error, |active| active.partition.number == number);
        }
        if gone {
            let (shared, error) = (Arc::clone(&self.shared), ErrorCode::UnknownTopicOrPartition.into());
            self.fail_all(&error, |active| !shared.topics.has(&active.partition));
        }
        if leaderless {
            self.client.refresh_metadata();
            next_ms = next_ms.min(now_ms + 100);
        }
        (by_node, next_ms)
    }

    /// Sends the due batches of these partitions to a node. The first request also includes lingering batches.
    async fn send_ready(&mut self, node: NodeId, numbers: &mut [usize], metadata: &Metadata, now_ms: u64) {
        self.turn = self.turn.wrapping_add(1);
        numbers.sort_unstable();
        let turn = self.turn % numbers.len();
        numbers.rotate_left(turn);
        let mut lingering = true;
        while self.in_flight.get(&node).copied().unwrap_or(0) < self.shared.settings.in_flight_max {
            let draft = self.draft(numbers, metadata, now_ms, lingering);
            if draft.sent.is_empty() {
                break;
            }
            lingering = false;
            self.send(node, draft, Writer::Task);
            // If callers are waiting for memory, the broker is the bottleneck. Let this request go out before building
            // the next, so that both sides work concurrently: requests sent together complete together.
            if self.shared.memory.is_waited_for() {
                tokio::task::yield_now().await;
            }
        }
    }

    /// Returns the producer id, and requests one if it is missing. None is needed without idempotence.
    fn producer(&mut self) -> Option<(ProducerId, ProducerEpoch)> {
        match &self.producer {
            ProducerIdState::Known(producer) => return Some(*producer),
            ProducerIdState::Unknown if self.shared.settings.idempotence && self.has_listed() => {}
            _ => return None,
        }
        self.producer = ProducerIdState::Requested;
        let (client, events) = (self.client.clone(), self.events.clone());
        self.client.spawn(async move {
            let producer_id = client.retry(Duration::MAX, "getting a producer id", |_| async {
                let request =
                    InitProducerIdRequest { transaction_timeout_ms: i32::MAX, ..Default::default() };
                let response = client.request(Target::Any, request).await?;
                Error::check(response.error_code, None::<&str>)?;
                Ok((ProducerId(response.producer_id), ProducerEpoch(response.producer_epoch)))
            });
            tokio::select! {
                response = producer_id => drop(events.send(response)),
                // The sender has stopped.
                () = events.closed() => {}
            }
        });
        None
    }

    fn has_listed(&self) -> bool {
        self.partitions.values().any(|active| active.listed)
    }

    /// Fails the batches that have exceeded `delivery.timeout.ms`, with the last error as the cause.
    fn give_up_expired(&mut self, now_ms: u64) {
        let timeout = self.shared.settings.delivery_timeout;
        let is_expired = |created_ms: u64| now_ms.saturating_sub(created_ms) >= timeout.as_millis() as u64;
        let (mut expired, mut retried) = (Vec::new(), None);
        for active in self.partitions.values_mut().filter(|active| active.listed) {
            retried = retried.or_else(|| active.failure.clone());
            let given_up = active.window.expire(|batch| is_expired(batch.created_ms));
            expired.extend(given_up.into_iter().map(|batch| (batch, active.failure.clone())));
            let mut queue = active.partition.queue.lock();
            while queue.first().is_some_and(|first| is_expired(first.created_ms)) {
                let Some(open) = queue.pop() else { break };
                expired.push((Batch::close(open), active.failure.clone()));
            }
        }
        self.client.attempted(&mut self.waiting, "delivering records", retried.as_deref());
        for (batch, failure) in expired {
            let what = "delivering a record (delivery.timeout.ms)".into();
            let last = failure.or_else(|| self.client.retried_failure().map(Arc::new));
            self.finish(batch, Err(Error::TimedOut { what, after: timeout, last }));
        }
    }

    /// Fails all batches of the matching partitions.
    fn fail_all(&mut self, error: &Error, concerns: impl Fn(&Active) -> bool) {
        let mut failed = Vec::new();
        for active in self.partitions.values_mut().filter(|active| concerns(active)) {
            failed.extend(active.window.expire(|_| true));
            while let Some(open) = active.partition.queue.lock().pop() {
                failed.push(Batch::close(open));
            }
        }
        for batch in failed {
            self.finish(batch, Err(error.clone()));
        }
    }

    /// Builds a request with at most one batch per partition, up to `max.request.size`.
    fn draft(&mut self, numbers: &[usize], metadata: &Metadata, now_ms: u64, lingering: bool) -> Draft {
        let settings = &self.shared.settings;
        let attributes = Attributes::default().with_transactional(self.shared.transactional.is_some());
        let mut draft = Draft::default();
        for number in numbers {
            let Some(active) = self.partitions.get_mut(number) else { continue };
            let Active { partition, window, .. } = active;
            let id = metadata.topic(&partition.topic).map_or(Uuid::ZERO, |topic| topic.id);
            window.set_topic(id);
            let room = settings.request_bytes_max.saturating_sub(draft.bytes);
            let producer = window.producer();
            let fits = |bytes: usize| draft.sent.is_empty() || bytes <= room;
            let sent = if window.retry_at().is_some() {
                if !window.oldest().is_some_and(|slot| fits(slot.batch.size_bytes())) {
                    continue;
                }
                window.send_again(now_ms)
            } else if window.takes_new(settings.in_flight_max.min(WINDOW_MAX)) {
                let mut queue = partition.queue.lock();
                let is_due = queue.first().is_some_and(|first| {
                    (lingering
                        || queue.has_full()
                        || first_due(&self.shared, &queue, first.created_ms) <= now_ms)
                        && fits(first.buffer.as_ref().len())
                });
                let open = if is_due { queue.pop() } else { None };
                drop(queue);
                open.map(|open| {
                    let batch = Batch::close(self.shared.compress(partition, open));
                    let records = batch.records();
                    window.send_new(batch, records)
                })
            } else {
                None
            };
            let Some(slot) = sent else { continue };
            let records = slot.batch.to_wire(producer, slot.base_sequence, attributes);
            draft.records += slot.batch.records() as usize;
            draft.add(*number, slot.id, partition, id, records);
        }
        draft
    }

    fn send(&mut self, node: NodeId, draft: Draft, writer: Writer) {
        self.is_sparse = draft.records == 1 && self.is_quiet();
        let settings = &self.shared.settings;
        let mut version_max = if draft.lacks_ids { TOPIC_IDS_VERSION - 1 } else { i16::MAX };
        if let ProducerIdState::Transactional(protocol) = self.producer {
            version_max = version_max.min(protocol.version_max(ApiKey::Produce));
        }
        let request = ProduceRequest {
            transactional_id: self.shared.transactional.as_ref().map(|it| it.id.clone()),
            acks: settings.acks,
            timeout_ms: settings.request_timeout.as_millis() as i32,
            topic_data: draft.topics,
        };
        *self.in_flight.entry(node).or_default() += 1;
        self.shared.availability.lock().on_request(node, self.shared.now_ms());
        let call = ProduceCall {
            request,
            version_max,
            timeout: settings.request_timeout,
            node,
            sent: draft.sent,
            completed: self.completed.clone(),
        };
        self.client.send(node, Box::new(call), writer);
    }
}

impl Drop for Sender {
    fn drop(&mut self) {
        self.shared.gate.close_producer();
        self.shared.outstanding.lock().stop();
        self.shared.drained.notify_waiters();
        // Fail the remaining batches in order: first those in flight, which are older, then the queued ones.
        self.partitions.clear();
        for topic in self.shared.topics.load().values() {
            for partition in &topic.seen {
                let given_up = partition.queue.lock().give_up();
                drop(given_up);
            }
        }
    }
}

impl Draft {
    fn add(&mut self, number: usize, slot: u64, partition: &Partition, id: Uuid, records: Records) {
        self.bytes += records.len();
        self.lacks_ids |= id.is_zero();
        self.sent.push(Sent { partition: number, slot, topic_id: id });
        let data = PartitionProduceData { index: partition.index, records: Some(records) };
        match self.topics.iter_mut().find(|topic| topic.name == *partition.topic) {
            Some(topic) => topic.partition_data.push(data),
            None => self.topics.push(TopicProduceData {
                name: Str::from(&*partition.topic),
                topic_id: id,
                partition_data: vec![data],
            }),
        }
    }
}

/// Returns the error for the batches of a partition without a leader, if the client may not learn the leader.
fn denial(client: &Client, partition: &Partition, topic_error: Option<ErrorCode>) -> Option<Error> {
    match topic_error {
        Some(code @ ErrorCode::TopicAuthorizationFailed) => Some(Error::broker(code, Some(&partition.topic))),
        _ => client.authentication_failure().map(|(_, error)| error),
    }
}

/// Returns when a partition next needs attention, or `None` if it has no batches.
fn due_ms(shared: &Shared, active: &Active) -> Option<u64> {
    if let Some(retry_at) = active.window.retry_at() {
        return Some(retry_at);
    }
    let queue = active.partition.queue.lock();
    let Some(created_ms) = queue.first_created_ms() else {
        // The response to an in-flight batch wakes the sender.
        return (!active.window.is_empty()).then_some(u64::MAX);
    };
    if !active.window.takes_new(shared.settings.in_flight_max.min(WINDOW_MAX)) {
        return Some(u64::MAX);
    }
    Some(first_due(shared, &queue, created_ms))
}

/// Returns when the first batch of a queue is due: immediately if it is full, flushed, or its memory is needed.
fn first_due(shared: &Shared, queue: &PartitionQueue<Buffer>, created_ms: u64) -> u64 {
    let lingers_until = created_ms + shared.settings.linger.as_millis() as u64;
    let Some(first) = queue.first() else {
        // The thread that is compressing the batch wakes the sender when it returns it, unless it is being gathered.
        return if lingers_until > shared.now_ms() { lingers_until } else { u64::MAX };
    };
    let flushed = first.flush_epoch < shared.outstanding.lock().epoch();
    if queue.has_full() || flushed || shared.memory.is_waited_for() || shared.is_closed() {
        return 0;
    }
    lingers_until
}

/// Takes a partition off the active list, unless a record has just arrived.
fn unlist(active: &mut Active) {
    let mut queue = active.partition.queue.lock();
    if queue.batches() == 0 {
        queue.listed = false;
        active.listed = false;
    }
}
