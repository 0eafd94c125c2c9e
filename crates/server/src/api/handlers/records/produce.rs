//! Produce (0): versions 3 to 13. Version 13 identifies topics by id.
//!
//! The connection's thread validates the batches and queues them in their partitions' shards. A ticket collects the
//! outcome of each partition until all are complete. Batches that would occupy that thread for long, because they are
//! highly compressed or very many, are deferred to an offloaded thread. So are those whose log is being created, and
//! those that name a schema which the broker has not read yet. The connection starts no further request meanwhile.
//!
//! A transactional batch takes the same path. If it is the first of its transaction in the partition, it waits there
//! until the transaction coordinator has verified it (KIP-890).

mod response;
mod schemas;

use std::sync::Arc;

use bytes::Bytes;
use ottla_auth::acl::{Operation, ResourceType};
use ottla_model::{ErrorCode, Millis, Monotonic, Offset, Uuid};
use ottla_protocol::api::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use ottla_protocol::{Records, Str};
use ottla_record::validate::{self, ProduceRules};
use ottla_record::{Batch, BatchHeader, Codec};
use smallvec::SmallVec;
use tokio::sync::Notify;

use self::response::NamedTopic;
use crate::api::access::Access;
use crate::api::context::RequestContext;
use crate::api::handlers::shared::repeats;
use crate::api::limits;
use crate::broker::Broker;
use crate::broker::context::schemas::{Allowance, Attempt, NotValid};
use crate::broker::partition::{Acks, AppendOutcome, Completion, ProduceTicket, StagedAppend};
use crate::broker::partition::{
    LogWait, PartitionHandle, ShardSet, TopicRef, TransactionalRequest, VerificationMode,
};
use crate::broker::peers::DEAD_LETTERS;
use crate::broker::share_leader::DEAD_LETTERS_REFUSED;
use crate::broker::share_leader::takes_dead_letters;
use crate::roles::Capacity;
use ottla_runtime::clock;
use ottla_runtime::log_limit::explained;

/// The first version that identifies topics by id.
const TOPIC_ID_VERSION: i16 = 13;
/// The first version whose clients know TRANSACTION_ABORTABLE. Later versions add partitions to the transaction.
const ABORTABLE_VERSION: i16 = 11;

/// The maximum number of record errors in a response. Even a small request can contain millions of records.
const RECORD_ERRORS_MAX: usize = 10_000;

/// The time after which a network thread defers the remaining batches of a request.
const INLINE_MS: i64 = 10;
/// The size of the uncompressed batches that are validated between two readings of the clock.
const UNTIMED_BYTES_MAX: usize = 256 << 10;
/// The time after which the remaining deferred batches fail with REQUEST_TIMED_OUT, which producers retry. The cost of
/// decompression cannot be predicted from the size.
const DEFERRED_MS: i64 = 1_500;
/// The same for batches that need [`Allowance::Full`], each of which may take three seconds.
const COSTLY_MS: i64 = 500;

/// A produce request whose batches are queued in their shards.
pub struct PendingProduce<'a> {
    broker: &'a Broker,
    context: RequestContext,
    sender: Sender,
    acks: Acks,
    acks_are_valid: bool,
    began: Monotonic,
    /// The deadline for replication.
    deadline: Monotonic,
    ticket: Arc<ProduceTicket>,
    topics: SmallVec<NamedTopic, 1>,
    /// The indexes of the partitions of all topics, in the order of the ticket's outcomes.
    partitions: SmallVec<i32, 16>,
    /// What is left of [`UNTIMED_BYTES_MAX`].
    untimed_bytes: usize,
    shards: ShardSet,
    record_errors_left: usize,
    deferred: Vec<Unvalidated>,
    /// Whether the last deferred batch needs [`Allowance::Full`].
    is_costly: bool,
    /// Set by the connection, which charges the request to its quotas.
    pub throttle_time_ms: i32,
}

/// The sender of a request, as far as the rules for dead letters depend on it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Sender {
    Client,
    /// It has the client id with which a broker sends dead letters, but not the rights of a broker.
    Unverified,
    /// Another broker that sends dead letters.
    DeadLetterWriter,
}

impl Sender {
    fn of(access: Access<'_>) -> Self {
        if !access.names_broker_client(DEAD_LETTERS) {
            Self::Client
        } else if access.is_broker_client(DEAD_LETTERS) {
            Self::DeadLetterWriter
        } else {
            Self::Unverified
        }
    }
}

/// One partition of a request.
struct Unvalidated {
    /// The position of the topic in [`PendingProduce::topics`].
    topic: usize,
    partition: i32,
    records: Bytes,
    /// The position of the outcome in the ticket.
    index: u32,
}

/// Validates a request and queues its batches in their shards. [`PendingProduce::enter_shards`] must follow.
pub fn start<'a>(
    broker: &'a Broker,
    context: &RequestContext,
    mut request: ProduceRequest,
    completed: &Arc<Notify>,
) -> Box<PendingProduce<'a>> {
    drop_repeated(&mut request.topic_data);
    let (now, began) = (clock::now(), clock::steady());
    let count = request.topic_data.iter().map(|topic| topic.partition_data.len()).sum::<usize>();
    let (transaction, request_error) = match transaction_of(broker, context, &request) {
        Ok(transaction) => (transaction, None),
        Err(outcome) => (None, Some(outcome)),
    };
    let ticket = ProduceTicket::new(count, transaction, Arc::clone(completed));
    let acks = Acks::from_wire(request.acks);
    let mut pending = Box::new(PendingProduce {
        broker,
        context: context.clone(),
        sender: Sender::of(Access::new(broker, context)),
        acks: acks.unwrap_or(Acks::Leader),
        acks_are_valid: acks.is_some(),
        began,
        deadline: began + i64::from(request.timeout_ms.max(0)),
        ticket,
        topics: SmallVec::new(),
        partitions: SmallVec::new(),
        untimed_bytes: UNTIMED_BYTES_MAX,
        shards: ShardSet::default(),
        record_errors_left: RECORD_ERRORS_MAX,
        deferred: Vec::new(),
        is_costly: false,
        throttle_time_ms: 0,
    });
    let mut index = 0;
    for (at, topic) in request.topic_data.into_iter().enumerate() {
        let error =
            request_error.clone().or_else(|| pending.authorize(&topic).err().map(AppendOutcome::failed));
        pending.partitions.extend(topic.partition_data.iter().map(|it| it.index));
        // Copy the name: a slice would retain the request buffer until the last replica has the records.
        let (name, id, positions) =
            (topic.name.detached(), topic.topic_id, index as usize..pending.partitions.len());
        pending.topics.push(NamedTopic { name, id, positions });
        broker.partitions.with_topic(pending.topic_ref(id, &topic.name), |hosted| {
            // All partitions of a topic have the same rules.
            let mut rules = None;
            if let (Some(meter), Some(hosted), None) = (&context.meter, hosted, &error) {
                meter.used(hosted.id);
            }
            for data in topic.partition_data {
                let records = match data.records {
                    Some(Records::Bytes(records)) => records,
                    _ => Bytes::new(),
                };
                let entry = Unvalidated { topic: at, partition: data.index, records, index };
                if let Some(outcome) = &error {
                    pending.ticket.fail(index, outcome.clone());
                } else if pending.has_deferred() || pending.has_used_inline_time() {
                    pending.deferred.push(entry);
                } else if let Some(handle) = hosted.and_then(|it| it.led(data.index)) {
                    let rules = rules.get_or_insert_with(|| handle.rules.load());
                    pending.validate((handle, rules), entry, now, Attempt::Inline);
                } else {
                    pending.find_and_validate(entry, now, Attempt::Inline);
                }
                index += 1;
            }
        });
    }
    pending.ticket.seal();
    pending
}

/// Leaves one entry per topic that has partitions, and the last entry of each partition, as Apache Kafka does.
pub fn drop_repeated(topics: &mut Vec<TopicProduceData>) {
    topics.retain(|topic| !topic.partition_data.is_empty());
    if !repeats::any(topics, |topic| (topic.topic_id, &topic.name))
        && !topics.iter().any(|topic| has_repeated(&topic.partition_data))
    {
        return;
    }
    let entries = topics.drain(..).map(|topic| {
        ((topic.topic_id, topic.name), topic.partition_data.into_iter().map(|data| (data.index, data)))
    });
    let merged = repeats::merge(entries, repeats::keep_last);
    topics.extend(merged.into_iter().map(|((topic_id, name), partitions)| TopicProduceData {
        name,
        topic_id,
        partition_data: partitions.into_iter().map(|(_, data)| data).collect(),
    }));
}

/// Returns whether a partition is named twice. Usually no two indexes even have the same low bits.
pub fn has_repeated(partitions: &[PartitionProduceData]) -> bool {
    let seen = partitions.iter().fold(0u128, |seen, data| seen | 1 << (data.index & 127));
    seen.count_ones() as usize != partitions.len() && repeats::any(partitions, |data| data.index)
}

/// Returns the transaction of a request that has transactional batches. The flags of the batches decide that, and a
/// transactional id without such a batch is ignored.
///
/// An error fails every partition, because Kafka checks the first batch of each before it does anything else.
fn transaction_of(
    broker: &Broker,
    context: &RequestContext,
    request: &ProduceRequest,
) -> Result<Option<TransactionalRequest>, AppendOutcome> {
    let (mut is_transactional, mut producer, mut has_other_producer) = (false, None, false);
    for data in request.topic_data.iter().flat_map(|topic| &topic.partition_data) {
        if let Some(Records::Bytes(records)) = &data.records
            && validate::is_transactional(records)?
        {
            is_transactional = true;
            if let Some(header) = BatchHeader::parse(records).ok().filter(|header| header.has_producer_id()) {
                let of_batch = (header.producer_id, header.producer_epoch);
                has_other_producer |= *producer.get_or_insert(of_batch) != of_batch;
            }
        }
    }
    if !is_transactional {
        return Ok(None);
    }
    let is_allowed = |id: &&Str| Access::new(broker, context).allows_transactional_id(Operation::Write, id);
    let Some(transactional_id) = request.transactional_id.as_ref().filter(is_allowed) else {
        return Err(AppendOutcome::failed(ErrorCode::TransactionalIdAuthorizationFailed));
    };
    if has_other_producer {
        return Err(AppendOutcome {
            message: Some("Transactional records contained more than one producer ID".into()),
            ..AppendOutcome::failed(ErrorCode::InvalidProducerIdMapping)
        });
    }
    Ok(Some(TransactionalRequest {
        // Copy the id: a slice would retain the request buffer until the last replica has the records.
        transactional_id: transactional_id.detached(),
        mode: VerificationMode::of(context.api_version, ABORTABLE_VERSION),
        verifier: Arc::downgrade(&broker.verifier) as _,
    }))
}

/// What has become of a batch that was not rejected.
enum Pushed {
    Queued,
    /// It is still to be validated, on an offloaded thread.
    Deferred,
}

impl PendingProduce<'_> {
    /// Checks that the sender may write to a topic, before anything can reveal whether it exists.
    fn authorize(&self, topic: &TopicProduceData) -> Result<(), ErrorCode> {
        let access = Access::new(self.broker, &self.context);
        // A broker's dead letters need no grant, whether it appends them itself or sends them to this leader.
        if self.sender != Sender::Client
            && takes_dead_letters(&self.broker.context, topic.topic_id)
            && self.context.api_version >= TOPIC_ID_VERSION
        {
            let is_denied = |name: &str| access.is_denied(Operation::Write, ResourceType::Topic, name);
            if self.broker.partitions.with_topic_name(topic.topic_id, is_denied) == Some(true) {
                return Err(DEAD_LETTERS_REFUSED);
            } else if self.sender == Sender::DeadLetterWriter {
                return Ok(());
            }
        }
        match self.context.api_version {
            TOPIC_ID_VERSION.. => access.check_topic_id(self.broker, Operation::Write, topic.topic_id),
            _ => access.check(Operation::Write, ResourceType::Topic, &topic.name),
        }
    }

    fn topic_ref<'t>(&self, id: Uuid, name: &'t Str) -> TopicRef<'t> {
        if self.context.api_version >= TOPIC_ID_VERSION { TopicRef::Id(id) } else { TopicRef::Name(name) }
    }

    fn topic_of(&self, entry: &Unvalidated) -> TopicRef<'_> {
        self.topic_ref(self.topics[entry.topic].id, &self.topics[entry.topic].name)
    }

    fn has_used_inline_time(&mut self) -> bool {
        if self.untimed_bytes > 0 {
            return false;
        }
        self.untimed_bytes = UNTIMED_BYTES_MAX;
        clock::steady() - self.began > INLINE_MS
    }

    /// As [`Self::validate`], for a partition that this broker did not lead at first, or that was deferred.
    fn find_and_validate(&mut self, entry: Unvalidated, now: Millis, attempt: Attempt) {
        let (partitions, topic) = (&self.broker.partitions, self.topic_of(&entry));
        if attempt == Attempt::Inline && partitions.is_pending(topic, entry.partition) {
            return self.deferred.push(entry);
        }
        match partitions.find(topic, entry.partition) {
            Ok(handle) => self.validate((&handle, &handle.rules.load()), entry, now, attempt),
            Err(error) => self.ticket.fail(entry.index, AppendOutcome::failed(error)),
        }
    }

    /// Queues, fails or defers the batch of one partition.
    fn validate(
        &mut self,
        (handle, rules): (&PartitionHandle, &ProduceRules),
        mut entry: Unvalidated,
        now: Millis,
        attempt: Attempt,
    ) {
        match self.push((handle, rules), &mut entry, now, attempt) {
            Ok(Pushed::Queued) => {}
            Ok(Pushed::Deferred) => self.deferred.push(entry),
            Err(outcome) => {
                handle.traffic.invalid_produce_requests.add(1);
                let reason = outcome.message.as_deref().unwrap_or("it cannot be read");
                explained(outcome.error, format_args!("a batch for {} is invalid: {reason}", handle.name));
                self.ticket.fail(entry.index, outcome);
            }
        }
    }

    /// Validates and queues a batch, unless that would take too long for this attempt.
    fn push(
        &mut self,
        (handle, rules): (&PartitionHandle, &ProduceRules),
        &mut Unvalidated { ref mut records, index, .. }: &mut Unvalidated,
        now: Millis,
        attempt: Attempt,
    ) -> Result<Pushed, AppendOutcome> {
        if handle.is_internal && self.context.client_id.as_deref() != Some("__admin_client") {
            return Err(AppendOutcome::failed(ErrorCode::InvalidTopicException));
        }
        let header = validate::request_header(records, self.context.api_version)
            .inspect_err(|invalid| self.report_invalid(handle, invalid))?;
        if !self.acks_are_valid {
            return Err(AppendOutcome::failed(ErrorCode::InvalidRequiredAcks));
        }
        // The size does not predict the time that a codec takes.
        let is_plain = header.codec() == Ok(Codec::None) && rules.compression.is_none();
        self.untimed_bytes = if is_plain { self.untimed_bytes.saturating_sub(records.len()) } else { 0 };
        let may_be_deferred = !is_plain || rules.schemas.is_some();
        let mut bytes = if may_be_deferred { records.clone() } else { std::mem::take(records) };
        bytes.truncate(header.size_bytes());
        let batch = Batch { header, bytes };
        // Dead letters are not validated against schemas, because a rejected one would be lost.
        let batch = if rules.schemas.is_some() && self.sender != Sender::DeadLetterWriter {
            // The size does not predict the time that payloads take either.
            if rules.schemas.is_some_and(|it| it.checks_payloads) {
                self.untimed_bytes = 0;
            }
            match schemas::validate(self.broker, batch, rules, &handle.name, now, attempt) {
                Ok(batch) => Ok(batch),
                Err(NotValid::Mismatch(invalid) | NotValid::Invalid(invalid)) => Err(invalid),
                Err(reason @ (NotValid::Postponed | NotValid::Costly)) => {
                    self.is_costly = matches!(reason, NotValid::Costly);
                    return Ok(Pushed::Deferred);
                }
            }
        } else {
            let mut is_long = false;
            let batch = validate::produce_batch_with(batch, rules, &handle.name, now, |work| match attempt {
                Attempt::Inline => is_long = true,
                Attempt::Offloaded(_) | Attempt::CaughtUp(_) => work(),
            });
            if is_long {
                return Ok(Pushed::Deferred);
            }
            batch
        };
        let batch = batch.map_err(|mut invalid| {
            self.report_invalid(handle, &invalid);
            invalid.record_errors.truncate(self.record_errors_left);
            self.record_errors_left -= invalid.record_errors.len();
            // Kafka returns the log start offset for errors from its log, but not for errors detected earlier.
            let log_start_offset = match invalid.error {
                ErrorCode::CorruptMessage | ErrorCode::MessageTooLarge => Offset::NONE,
                _ => handle.log_start_offset(),
            };
            AppendOutcome { log_start_offset, ..AppendOutcome::from(invalid) }
        })?;
        let completion = Completion::Produce { ticket: Arc::clone(&self.ticket), index };
        let append = StagedAppend { batch, acks: self.acks, deadline: self.deadline, completion };
        self.shards.insert(handle.stage(append, now));
        Ok(Pushed::Queued)
    }

    /// Returns whether [`Self::append_deferred`] must be called.
    pub fn has_deferred(&self) -> bool {
        !self.deferred.is_empty()
    }

    /// Validates the deferred batches on offloaded threads, and enters the shards. This may take seconds.
    pub async fn append_deferred(&mut self, capacity: &Capacity) {
        self.await_logs().await;
        self.validate_offloaded(capacity, Attempt::Offloaded).await;
        if self.has_deferred() {
            // The wait occupies no thread and no shard, so this broker can serve the reads of the catch-up.
            let caught_up = schemas::catch_up(self.broker).await;
            if caught_up.is_ok() {
                self.validate_offloaded(capacity, Attempt::CaughtUp).await;
            }
            if self.has_deferred() {
                let (deferred, cause) = (std::mem::take(&mut self.deferred), caught_up.err());
                self.time_out(deferred, schemas::unreadable(self.broker, cause));
            }
        }
    }

    /// Writes the batches that are queued, and waits briefly for the logs of the deferred ones.
    async fn await_logs(&self) {
        self.enter_shards();
        let mut wait = LogWait::new(&self.broker.partitions);
        for entry in &self.deferred {
            wait.ready(self.topic_of(entry), entry.partition).await;
        }
    }

    /// Validates the deferred batches. From the first costly one on, its user takes turns with others.
    async fn validate_offloaded(&mut self, capacity: &Capacity, attempt: fn(Allowance) -> Attempt) {
        let mut batches = std::mem::take(&mut self.deferred).into_iter();
        let shared = async { self.validate_deferred(&mut batches, attempt(Allowance::Shared), DEFERRED_MS) };
        capacity.large_threads.run(shared).await;
        if std::mem::take(&mut self.is_costly) {
            let _turn = capacity.costly_turns.acquire(&self.context.party()).await;
            let mut batches = self.deferred.pop().into_iter().chain(batches);
            let full = async { self.validate_deferred(&mut batches, attempt(Allowance::Full), COSTLY_MS) };
            capacity.costly_thread.run(full).await;
        }
    }

    /// Validates batches until one is costly, and enters the shards. Those that name an unknown schema stay deferred.
    fn validate_deferred(
        &mut self,
        batches: &mut impl Iterator<Item = Unvalidated>,
        attempt: Attempt,
        limit_ms: i64,
    ) {
        let (now, deadline) = (clock::now(), clock::steady() + limit_ms);
        while !self.is_costly
            && clock::steady() <= deadline
            && let Some(entry) = batches.next()
        {
            self.find_and_validate(entry, now, attempt);
        }
        let late = if self.is_costly { Vec::new() } else { batches.collect() };
        if let count @ 1.. = late.len() {
            self.time_out(
                late,
                format!("{count} batches were not validated within the limit of {limit_ms} ms"),
            );
        }
        self.enter_shards();
    }

    /// Fails batches with an error that producers retry.
    fn time_out(&self, entries: impl IntoIterator<Item = Unvalidated>, reason: String) {
        limits::warn_of(&self.context, &reason);
        let outcome = AppendOutcome {
            message: Some(reason.into()),
            ..AppendOutcome::failed(ErrorCode::RequestTimedOut)
        };
        entries.into_iter().for_each(|entry| self.ticket.fail(entry.index, outcome.clone()));
    }

    /// Returns the time of the monotonic clock at which validation began.
    pub fn began(&self) -> Monotonic {
        self.began
    }

    /// Returns a measure of the memory that the request holds until its response is built.
    pub fn entries(&self) -> usize {
        let named = self.topics.iter().map(|topic| 1 + topic.name.len() / 256 + topic.positions.len());
        named.sum::<usize>() + RECORD_ERRORS_MAX - self.record_errors_left
    }

    /// Locks each shard that has batches of this request and drains its queue.
    pub fn enter_shards(&self) {
        self.shards.enter();
    }

    pub fn is_complete(&self) -> bool {
        self.ticket.is_complete()
    }

    pub fn context(&self) -> &RequestContext {
        &self.context
    }
}
