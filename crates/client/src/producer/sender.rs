//! The task that sends: takes batches whose time has come, gives each node its requests, and settles what comes back.
//!
//! Owns every partition's [`Window`] and what is in flight to each node. Runs on the client's thread; callers meet it
//! in the queues of partitions, and may borrow it while it waits, to send a record that comes by itself.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use hashbrown::{HashMap, HashSet};
use ottla_model::{ErrorCode, LeaderEpoch, Millis, NodeId, Offset, ProducerEpoch, ProducerId, Uuid};
use ottla_protocol::api::init_producer_id::InitProducerIdRequest;
use ottla_protocol::api::produce::{
    PartitionProduceData, PartitionProduceResponse, ProduceRequest, ProduceResponse, TopicProduceData,
};
use ottla_protocol::{Records, Str};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use super::batch::Batch;
use super::request::{Completed, ProduceCall, Sent};
use super::topics::Partition;
use super::{Shared, memory::Buffer};
use crate::client::{Client, Target, Writer, random};
use crate::error::{Error, Result};
use crate::state::accumulator::PartitionQueue;
use crate::state::delivery::Appended;
use crate::state::metadata::{Broker, LeaderHint, Metadata};
use crate::state::window::{Verdict, WINDOW_MAX, Window};

/// Versions from here on know topics by their ids only.
const TOPIC_IDS_VERSION: i16 = 13;
/// How often batches are looked at that wait for nothing but their end.
const EXPIRY_STEP_MS: u64 = 1000;
/// So many batches that fill up quickly leave together: a wake-up and a system call for each costs more than all else
/// that is done for them but compression.
const GATHERED_MAX: usize = 4;
/// How long released memory may wait for more before whoever waits is told of it.
const TELL_STEP_MS: u64 = 5;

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
        is_held_up: false,
        is_sparse: false,
        turn: 0,
        tells_at_ms: 0,
    };
    client.spawn(Box::new(sender).run(received, completions, client.subscribe_metadata()));
}

pub(super) struct Sender {
    shared: Arc<Shared>,
    client: Client,
    events: UnboundedSender<Result<(ProducerId, ProducerEpoch)>>,
    completed: UnboundedSender<Completed>,
    /// By their number. Those without a queue and with an empty window stay for their sequence numbers.
    partitions: HashMap<usize, Active>,
    /// Requests without an answer by node.
    in_flight: HashMap<NodeId, usize>,
    producer: ProducerIdState,
    /// Whether something waits for an answer before it can be sent.
    is_held_up: bool,
    /// Whether the last request had one record and no other before it under way: the next will be like it.
    is_sparse: bool,
    /// Which partition is first, so that none starves.
    turn: usize,
    /// When memory that was released is told of next, if somebody waits for it.
    tells_at_ms: u64,
}

enum ProducerIdState {
    Unknown,
    Asked,
    Known((ProducerId, ProducerEpoch)),
    Refused(Error),
}

struct Active {
    partition: Arc<Partition>,
    window: Window<Batch>,
    listed: bool,
    /// Whether it had something since metadata last changed.
    used: bool,
    /// Why the last attempt failed, if nothing was appended since: what expires here waited for that.
    failure: Option<Arc<Error>>,
    /// Who failed then.
    refused_by: Option<NodeId>,
}

/// A node's request in the making.
#[derive(Default)]
struct Draft {
    topics: Vec<TopicProduceData>,
    sent: Vec<Sent>,
    bytes: usize,
    records: usize,
    lacks_ids: bool,
}

/// The sender while it waits, and callers may have it. It ends with this.
struct Lent<'a>(&'a Shared);

impl<'a> Lent<'a> {
    fn new(shared: &'a Shared, sender: Box<Sender>) -> Self {
        *shared.sender.lock() = Some(sender);
        Self(shared)
    }

    fn take_back(self) -> Box<Sender> {
        self.0.sender.lock().take().expect("callers leave the sender where it is")
    }
}

impl Drop for Lent<'_> {
    fn drop(&mut self) {
        // Not under the lock: functions that hear of the end may send.
        let sender = self.0.sender.lock().take();
        drop(sender);
    }
}

/// What ends the sender's waiting.
enum Event {
    Completed(Completed),
    Producer(Result<(ProducerId, ProducerEpoch)>),
    Metadata,
    /// It was woken, or its time has come.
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
            // From here on whoever brings something says so; what was brought before is seen below.
            shared.patience.store(0, Ordering::SeqCst);
            shared.wakes_at_ms.store(u64::MAX, Ordering::SeqCst);
            while let Ok(completed) = completions.try_recv() {
                self.settle(completed);
            }
            while let Ok(producer) = events.try_recv() {
                self.producer = producer.map_or_else(ProducerIdState::Refused, ProducerIdState::Known);
            }
            if shared.is_closed() && shared.outstanding.lock().is_drained(u64::MAX) {
                return;
            }
            let next_ms = self.pass().await.min(self.tell_of_memory());
            let is_saturated = self.is_saturated();
            // Where an answer comes first whatever is brought now, nobody has to say anything.
            let planned = if is_saturated { 0 } else { next_ms };
            shared.patience.store(GATHERED_MAX - 1, Ordering::SeqCst);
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
                            producer.map_or_else(ProducerIdState::Refused, ProducerIdState::Known);
                        break;
                    }
                    Some(Event::Metadata) => {
                        self.learn_partitions();
                        break;
                    }
                    Some(Event::Due) => break,
                    None => return,
                }
                // An answer is no reason to send what still gathers.
                let is_due = self.is_held_up || shared.memory.is_waited_for() || shared.now_ms() >= next_ms;
                if is_saturated || is_due || shared.is_closed() {
                    break;
                }
            }
        }
    }

    /// Tells who waits for memory, and when to do so again.
    fn tell_of_memory(&mut self) -> u64 {
        let memory = &self.shared.memory;
        if !memory.is_waited_for() {
            return u64::MAX;
        }
        let now_ms = self.shared.now_ms();
        if now_ms >= self.tells_at_ms {
            memory.tell();
            self.tells_at_ms = now_ms + TELL_STEP_MS;
        }
        self.tells_at_ms
    }

    /// Takes in what metadata tells of the topics that were sent to, and goes on asking for those that are in use.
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

    /// Sends a partition's one batch on the caller's thread, where records come one by one and nothing is under way:
    /// waking the client's thread takes as long as the sending. No function of the application is called.
    ///
    /// Whether nothing is left of the partition that the sender has to be woken for.
    pub(super) fn send_at_once(&mut self, partition: &Partition) -> bool {
        if !self.is_sparse || !self.is_quiet() {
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

    /// Whether every request is answered.
    fn is_quiet(&self) -> bool {
        self.in_flight.values().all(|count| *count == 0)
    }

    /// Takes in the partitions that callers have listed.
    fn take_listed(&mut self) {
        for partition in std::mem::take(&mut *self.shared.listed.lock()) {
            let active = self.partitions.entry(partition.number);
            let new = || Active {
                partition,
                window: Window::default(),
                listed: false,
                used: false,
                failure: None,
                refused_by: None,
            };
            let active = active.or_insert_with(new);
            active.listed = true;
            if !std::mem::replace(&mut active.used, true) {
                // It may have been given up since.
                self.shared.interest.want([Arc::clone(&active.partition.topic)]);
            }
        }
    }

    /// Looks at every partition that has something, sends what can be sent, and tells when to look again.
    async fn pass(&mut self) -> u64 {
        self.take_listed();
        let producer = self.producer();
        let metadata = self.client.metadata();
        let now_ms = self.shared.now_ms();
        self.is_held_up = false;
        self.give_up_expired(now_ms);
        if let ProducerIdState::Refused(error) = &self.producer {
            let error = error.clone();
            self.fail_all(&error, |_| true);
            // It may be allowed by the time that there is more to send.
            self.producer = ProducerIdState::Unknown;
        }
        let (ready, mut next_ms) = self.by_leader(producer, &metadata, now_ms);
        if self.shared.settings.idempotence && producer.is_none() {
            return next_ms;
        }
        for (node, mut numbers) in ready {
            self.send_ready(node, &mut numbers, &metadata, now_ms).await;
            let left = numbers.iter().filter_map(|number| due_ms(&self.shared, self.partitions.get(number)?));
            for due_ms in left {
                next_ms = next_ms.min(if due_ms > now_ms { due_ms } else { u64::MAX });
                self.is_held_up |= due_ms <= now_ms || due_ms == u64::MAX;
            }
        }
        next_ms
    }

    /// The partitions that have something, by their leaders, where some of it is due; and when to look again.
    fn by_leader(
        &mut self,
        producer: Option<(ProducerId, ProducerEpoch)>,
        metadata: &Metadata,
        now_ms: u64,
    ) -> (HashMap<NodeId, Vec<usize>>, u64) {
        let mut next_ms = now_ms + EXPIRY_STEP_MS;
        let mut ready: HashSet<NodeId> = HashSet::new();
        let mut by_node: HashMap<NodeId, Vec<usize>> = HashMap::new();
        let (mut leaderless, mut gone) = (false, false);
        for (number, active) in self.partitions.iter_mut().filter(|(_, active)| active.listed) {
            if let Some((id, epoch)) = producer {
                active.window.set_producer((id, epoch));
            }
            let topic = metadata.topic(&active.partition.topic);
            let leader = metadata.partition(&active.partition.topic, active.partition.index);
            let leader = leader.and_then(|partition| partition.leader);
            if leader.is_some() && active.refused_by.is_some_and(|refused_by| leader != Some(refused_by)) {
                // Another one may be asked at once.
                active.window.hurry(now_ms);
            }
            let Some(due) = due_ms(&self.shared, active) else {
                unlist(active);
                continue;
            };
            if due > now_ms {
                next_ms = next_ms.min(due);
            }
            if leader.is_none() {
                let refusal = topic.and_then(|topic| topic.error);
                active.failure = Some(Arc::new(refusal.unwrap_or(ErrorCode::LeaderNotAvailable).into()));
            }
            let Some(leader) = leader.filter(|id| metadata.broker(*id).is_some()) else {
                leaderless |= due <= now_ms;
                gone |= !self.shared.topics.has(&active.partition);
                self.is_held_up = true;
                continue;
            };
            self.is_held_up |= due == u64::MAX;
            by_node.entry(leader).or_default().push(*number);
            if due <= now_ms {
                ready.insert(leader);
            }
        }
        self.shared.availability.lock().retain(|node| by_node.contains_key(&node));
        by_node.retain(|node, _| ready.contains(node));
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

    /// Sends a node what is due of these partitions, and in the first request what lingers there too.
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
            // Where the node is what others wait for, it gets this before the next is made, so that it works meanwhile:
            // what leaves together comes back together, and one side would wait for the other.
            if self.shared.memory.is_waited_for() {
                tokio::task::yield_now().await;
            }
        }
    }

    /// The producer's id; asked for when there is none. Without idempotence none is needed.
    fn producer(&mut self) -> Option<(ProducerId, ProducerEpoch)> {
        match &self.producer {
            ProducerIdState::Known(producer) => return Some(*producer),
            ProducerIdState::Unknown if self.shared.settings.idempotence && self.has_listed() => {}
            _ => return None,
        }
        self.producer = ProducerIdState::Asked;
        let (client, events) = (self.client.clone(), self.events.clone());
        self.client.spawn(async move {
            let asked = client.retry(Duration::MAX, "getting a producer id", |_| async {
                let request =
                    InitProducerIdRequest { transaction_timeout_ms: i32::MAX, ..Default::default() };
                let answer = client.call(Target::Any, request).await?;
                Error::check(answer.error_code, None::<&str>)?;
                Ok((ProducerId(answer.producer_id), ProducerEpoch(answer.producer_epoch)))
            });
            tokio::select! {
                answer = asked => drop(events.send(answer)),
                // Nobody needs it any more.
                () = events.closed() => {}
            }
        });
        None
    }

    fn has_listed(&self) -> bool {
        self.partitions.values().any(|active| active.listed)
    }

    /// Gives up what was not delivered in time, and tells what kept it.
    fn give_up_expired(&mut self, now_ms: u64) {
        let timeout = self.shared.settings.delivery_timeout;
        let is_expired = |created_ms: u64| now_ms.saturating_sub(created_ms) >= timeout.as_millis() as u64;
        let mut expired = Vec::new();
        for active in self.partitions.values_mut().filter(|active| active.listed) {
            let given_up = active.window.expire(|batch| is_expired(batch.created_ms));
            expired.extend(given_up.into_iter().map(|batch| (batch, active.failure.clone())));
            let mut queue = active.partition.queue.lock();
            while queue.first().is_some_and(|first| is_expired(first.created_ms)) {
                let Some(open) = queue.pop() else { break };
                expired.push((Batch::close(open), active.failure.clone()));
            }
        }
        for (batch, failure) in expired {
            let what = "delivering a record (delivery.timeout.ms)".into();
            let last = failure.or_else(|| self.client.metadata_failure().map(Arc::new));
            self.finish(batch, Err(Error::TimedOut { what, after: timeout, last }));
        }
    }

    /// Gives up what waits for these partitions.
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

    /// One batch of each partition, as many as a request holds.
    fn draft(&mut self, numbers: &[usize], metadata: &Metadata, now_ms: u64, lingering: bool) -> Draft {
        let settings = &self.shared.settings;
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
            let records = slot.batch.to_wire(producer, slot.base_sequence);
            draft.records += slot.batch.records() as usize;
            draft.add(*number, slot.id, partition, id, records);
        }
        draft
    }

    fn send(&mut self, node: NodeId, draft: Draft, writer: Writer) {
        self.is_sparse = draft.records == 1 && self.is_quiet();
        let settings = &self.shared.settings;
        let version_max = if draft.lacks_ids { TOPIC_IDS_VERSION - 1 } else { i16::MAX };
        let request = ProduceRequest {
            transactional_id: None,
            acks: settings.acks,
            timeout_ms: settings.request_timeout.as_millis() as i32,
            topic_data: draft.topics,
        };
        *self.in_flight.entry(node).or_default() += 1;
        self.shared.availability.lock().asked(node, self.shared.now_ms());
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

    /// Settles the batches of a request.
    fn settle(&mut self, completed: Completed) {
        let count = self.in_flight.entry(completed.node).or_default();
        *count = count.saturating_sub(1);
        if completed.answer.is_ok() {
            self.shared.availability.lock().answered(completed.node, self.shared.now_ms(), *count > 0);
        }
        match completed.answer {
            Ok(Some(answer)) => self.settle_answer(completed.node, completed.sent, answer),
            Ok(None) => {
                let appended = Appended { base_offset: Offset::NONE, log_append_time: Millis::NONE };
                for sent in completed.sent {
                    self.acknowledge(sent, appended);
                }
            }
            Err(error) => {
                self.client.refresh_metadata();
                // What will never work is not tried again.
                let code = (!error.is_retriable()).then_some(ErrorCode::UnsupportedVersion);
                for sent in completed.sent {
                    if let Some(active) = self.partitions.get_mut(&sent.partition)
                        && !completed.has_left
                    {
                        active.window.not_sent(sent.slot);
                    }
                    self.refuse(completed.node, sent, code, error.clone());
                }
            }
        }
    }

    fn settle_answer(&mut self, node: NodeId, mut sent: Vec<Sent>, answer: ProduceResponse) {
        let mut moved = false;
        for topic in &answer.responses {
            for response in &topic.partition_responses {
                // Named as it was when it was asked for, by id or, of old, by name.
                let is_its = |sent: &Sent, partition: &Partition| match topic.topic_id.is_zero() {
                    true => *partition.topic == *topic.name,
                    false => sent.topic_id == topic.topic_id,
                };
                let mine = |sent: &Sent| {
                    self.partitions.get(&sent.partition).is_some_and(|active| {
                        active.partition.index == response.index && is_its(sent, &active.partition)
                    })
                };
                let Some(at) = sent.iter().position(mine) else { continue };
                moved |= self.settle_partition(node, sent.remove(at), response, &answer);
            }
        }
        // A partition that the answer leaves out may have been appended or not.
        for sent in sent {
            self.refuse(node, sent, None, Error::from(ErrorCode::UnknownServerError));
        }
        if moved {
            self.client.refresh_metadata();
        }
    }

    /// Whether metadata is out of date.
    fn settle_partition(
        &mut self,
        node: NodeId,
        sent: Sent,
        response: &PartitionProduceResponse,
        answer: &ProduceResponse,
    ) -> bool {
        use ErrorCode::*;
        let code = ErrorCode::from_code(response.error_code).unwrap_or(UnknownServerError);
        if code == None {
            let base_offset = Offset(response.base_offset);
            self.acknowledge(
                sent,
                Appended { base_offset, log_append_time: Millis(response.log_append_time_ms) },
            );
            return false;
        }
        let leader = &response.current_leader;
        if let Some(active) = self.partitions.get(&sent.partition).filter(|_| leader.leader_id >= 0) {
            let endpoint = answer.node_endpoints.iter().find(|node| node.node_id == leader.leader_id);
            let endpoint = endpoint.map(|node| Broker {
                id: NodeId(node.node_id),
                host: node.host.as_str().into(),
                port: node.port as u16,
                rack: node.rack.as_ref().map(|rack| rack.as_str().into()),
            });
            let (leader, epoch) = (NodeId(leader.leader_id), LeaderEpoch(leader.leader_epoch));
            self.client.leader_hint(&LeaderHint {
                topic: &active.partition.topic,
                partition: response.index,
                leader,
                epoch,
                endpoint,
            });
        }
        let error = Error::broker(code, response.error_message.as_deref());
        self.refuse(node, sent, Some(code), error);
        let outdated = [
            NotLeaderOrFollower,
            UnknownTopicOrPartition,
            UnknownTopicId,
            InconsistentTopicId,
            LeaderNotAvailable,
            KafkaStorageError,
            FencedLeaderEpoch,
        ];
        outdated.contains(&code)
    }

    fn acknowledge(&mut self, sent: Sent, appended: Appended) {
        let Some(active) = self.partitions.get_mut(&sent.partition) else { return };
        (active.failure, active.refused_by) = (None, None);
        if let Some(batch) = active.window.acknowledged(sent.slot) {
            self.finish(batch, Ok(appended));
        }
    }

    fn refuse(&mut self, node: NodeId, sent: Sent, code: Option<ErrorCode>, error: Error) {
        let now_ms = self.shared.now_ms();
        let settings = &self.shared.settings;
        self.is_held_up = true;
        let Some(active) = self.partitions.get_mut(&sent.partition) else { return };
        active.refused_by = Some(node);
        let Active { window, failure, .. } = active;
        // Who did not answer may do so, or have a successor, at any moment.
        let refusals =
            code.and_then(|_| window.slot(sent.slot)).map_or(0, |slot| slot.attempts.saturating_sub(1));
        let backoff = self.client.retry_backoff().delay(refusals, random());
        let retry_at = now_ms + backoff.as_millis() as u64;
        let verdict = window.refused(sent.slot, code, retry_at, settings.retries);
        if settings.idempotence && window.producer().is_none() {
            self.producer = ProducerIdState::Unknown;
        }
        match verdict {
            Verdict::Retry => *failure = Some(Arc::new(error)),
            Verdict::Unknown => {}
            Verdict::Duplicate(batch) => {
                self.finish(batch, Ok(Appended { base_offset: Offset::NONE, log_append_time: Millis::NONE }));
            }
            Verdict::Failed(batch) => self.finish(batch, Err(error)),
            Verdict::Split => {
                let parts = window.slot(sent.slot).and_then(|whole| {
                    whole.batch.split(settings.batch_bytes, settings.compression, &self.shared.memory)
                });
                let Some(parts) = parts else { return };
                for _ in &parts {
                    self.shared.outstanding.lock().begin_part(parts[0].flush_epoch);
                }
                let parts = parts.into_iter().map(|part| (part.records(), part)).map(|(n, part)| (part, n));
                if let Some(whole) = window.replace(sent.slot, parts.collect(), now_ms) {
                    self.shared.outstanding.lock().end(whole.flush_epoch);
                }
            }
        }
    }

    /// Tells whoever waits for a batch.
    fn finish(&self, batch: Batch, result: Result<Appended>) {
        if let Err(error) = &result {
            self.shared.failure.lock().get_or_insert_with(|| error.clone());
        }
        batch.decider.decide(result);
        let flushed = self.shared.outstanding.lock().end(batch.flush_epoch);
        // Memory first: who was flushed may want to see it free.
        drop(batch);
        if flushed {
            self.shared.drained.notify_waiters();
        }
    }
}

impl Drop for Sender {
    fn drop(&mut self) {
        self.shared.closed.store(true, Ordering::Release);
        self.shared.outstanding.lock().stop();
        self.shared.drained.notify_waiters();
        // Nobody will send what still waits, and its receipts say so: first those of what is under way, which is older.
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

/// When a partition wants to be looked at; `None` if it has nothing.
fn due_ms(shared: &Shared, active: &Active) -> Option<u64> {
    if let Some(retry_at) = active.window.retry_at() {
        return Some(retry_at);
    }
    let queue = active.partition.queue.lock();
    let Some(created_ms) = queue.first_created_ms() else {
        // What is under way wakes the sender when it is answered.
        return (!active.window.is_empty()).then_some(u64::MAX);
    };
    if !active.window.takes_new(shared.settings.in_flight_max.min(WINDOW_MAX)) {
        return Some(u64::MAX);
    }
    Some(first_due(shared, &queue, created_ms))
}

/// When the first batch of a queue is to be sent: at once if it is full, wanted by a flush, or its memory is.
fn first_due(shared: &Shared, queue: &PartitionQueue<Buffer>, created_ms: u64) -> u64 {
    let lingers_until = created_ms + shared.settings.linger.as_millis() as u64;
    let Some(first) = queue.first() else {
        // Whoever has borrowed it says when it is back, unless it gathers then.
        return if lingers_until > shared.now_ms() { lingers_until } else { u64::MAX };
    };
    let flushed = first.flush_epoch < shared.outstanding.lock().epoch();
    if queue.has_full() || flushed || shared.memory.is_waited_for() || shared.is_closed() {
        return 0;
    }
    lingers_until
}

/// Takes a partition off the list, unless something came in the moment before.
fn unlist(active: &mut Active) {
    let mut queue = active.partition.queue.lock();
    if queue.batches() == 0 {
        queue.listed = false;
        active.listed = false;
    }
}
