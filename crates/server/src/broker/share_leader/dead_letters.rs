//! Writes the records that a share group gives up to its dead-letter topic. `docs/formats/dead-letters.md` has the
//! format.
//!
//! A temporary failure is retried for as long as the share-partition is loaded, so a dead letter may be written twice
//! but is not lost. A topic that is missing or lacks its flag counts as a temporary failure. The records are archived
//! without dead letters only if the topic's name can never be valid.
//!
//! If the topic rejects a batch, the letters are written one by one. Only a rejected letter then loses its copy of the
//! original record, and it is given up if it is still rejected.

use std::collections::VecDeque;
use std::iter::Peekable;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use ottla_auth::acl::{Operation, PermissionType, ResourceType, WILDCARD};
use ottla_commit_log::{ReadError, ReadLimit, StorageError};
use ottla_delivery::{Cause, DeadLetters};
use ottla_metadata::configs::{Layers, TopicKey};

use ottla_metadata::{MetadataImage, broker_key, invalid_topic_name, topic_key};
use ottla_model::{Backoff, ErrorCode, Offset, Uuid};
use ottla_protocol::api::create_topics::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest};
use ottla_record::{Batch, BatchBuilder, HEADER_BYTES, Headers, Record, RecordIter};
use ottla_rpc::RpcNetwork;
use ottla_runtime::{clock, loops};
use tokio::time::sleep;
use tracing::warn;

use super::group::Group;
use crate::broker::context::BrokerContext;
use crate::broker::context::notices::Subject;
use crate::broker::partition::{PartitionHandle, Partitions, ReadBudget};
use crate::broker::peers::{DEAD_LETTERS, PeerClient};
use crate::broker::producer::Destination;

const TOPIC_ENABLE: TopicKey<bool> = topic_key!("errors.deadletterqueue.group.enable");
/// The error of a topic that an ACL denies to the brokers, and of a mirror topic. Consumers may move to a mirror's
/// cluster before it is stopped.
pub const DEAD_LETTERS_REFUSED: ErrorCode = ErrorCode::PolicyViolation;
const PAUSE_MAX: Duration = Duration::from_secs(10);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), PAUSE_MAX);
/// The size at which a batch of dead letters is complete, if the topic allows more.
const BATCH_BYTES_MAX: usize = 1 << 20;
/// The largest decompressed batch whose records are copied.
const DECOMPRESSED_BYTES_MAX: usize = 64 << 20;
/// The most bytes of a record besides its key, value and headers.
const RECORD_OVERHEAD_BYTES: usize = 32;
/// The most bytes of a header besides its key and value.
const HEADER_OVERHEAD_BYTES: usize = 4;

/// The writer for all share-partitions of this broker.
pub struct DeadLetterWriter {
    broker: Arc<BrokerContext>,
    partitions: Arc<Partitions>,
    client: PeerClient,
    written: AtomicU64,
    /// The letters that lack all or part of the original record, although their group copies those.
    incomplete: AtomicU64,
    lost: AtomicU64,
}

/// How much the next write contains.
#[derive(Clone, Copy, PartialEq)]
enum Attempt {
    Batch,
    Single,
    /// One letter, with the original key and value, but without the original headers.
    KeyAndValue,
    /// One letter, with nothing of the original.
    OnlyHeaders,
}

#[derive(Clone, Copy, PartialEq)]
enum Creation {
    Real,
    Trial,
}

/// What a dead-letter topic accepts.
struct Rules {
    bytes_max: usize,
    needs_keys: bool,
}

/// Returns whether a topic is meant for dead letters.
pub fn takes_dead_letters(broker: &BrokerContext, topic: Uuid) -> bool {
    let image = broker.image();
    let own = image.topics.by_id(topic).map(|it| image.configs.topic(&it.name));
    own.is_some_and(|own| broker.layers_of(&image).of_topic(&own).get(TOPIC_ENABLE))
}

/// Returns why no topic with this name can take dead letters.
pub fn flaw_of_dead_letter_topic(layers: &Layers, topic: &str) -> Option<String> {
    let prefix = layers.get(broker_key!("errors.deadletterqueue.topic.name.prefix"));
    if topic.starts_with("__") {
        Some("DLQ topic name must not start with '__'".into())
    } else if !topic.starts_with(&prefix) {
        Some(format!(
            "the name must start with {prefix:?}, the value of errors.deadletterqueue.topic.name.prefix"
        ))
    } else {
        invalid_topic_name(topic)
    }
}

/// The offset, the delivery count and the cause of one dead letter.
type Letter = (Offset, i16, Cause);

#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error("{0}")]
    Misconfigured(String),
    /// An ACL, the controller or the state of the topic keeps the letters out, until an operator changes something.
    #[error("{0}")]
    Refused(String),
    #[error("their original records cannot be read yet: {0}")]
    Unread(ErrorCode),
    #[error("{0}")]
    Code(ErrorCode),
}

impl Failure {
    fn can_pass(&self) -> bool {
        matches!(self, Self::Refused(_) | Self::Unread(_))
            || matches!(self, Self::Code(error) if error.is_retriable())
    }
}

impl From<ErrorCode> for Failure {
    fn from(error: ErrorCode) -> Self {
        match error {
            DEAD_LETTERS_REFUSED => {
                Self::Refused("an ACL denies it to the brokers, or it is still mirrored".to_owned())
            }
            ErrorCode::TopicAuthorizationFailed => {
                Self::Refused("the brokers' principal lacks a right on it".to_owned())
            }
            error => Self::Code(error),
        }
    }
}

impl DeadLetterWriter {
    pub fn new(broker: Arc<BrokerContext>, network: Arc<RpcNetwork>, partitions: Arc<Partitions>) -> Self {
        let client = PeerClient::for_purpose(&broker, network, DEAD_LETTERS);
        let (written, incomplete, lost) = Default::default();
        Self { broker, partitions, client, written, incomplete, lost }
    }

    pub fn counts(&self) -> [(&'static str, u64); 3] {
        [("written", &self.written), ("incomplete", &self.incomplete), ("lost", &self.lost)]
            .map(|(result, count)| (result, count.load(Relaxed)))
    }

    /// Returns when the dead letters are replicated, or cannot be written at all.
    ///
    /// Each retry reads from the `current` source, because a move between log directories replaces it. There is no
    /// retry without one, because the share-partition's successor writes the same letters.
    pub async fn write(
        &self,
        group: &Group,
        mut source: Arc<PartitionHandle>,
        letters: &[DeadLetters],
        current: impl Fn() -> Option<Arc<PartitionHandle>>,
    ) {
        let mut unwritten = VecDeque::new();
        for DeadLetters { offsets, delivery_count, cause } in letters {
            unwritten
                .extend((offsets.start.0..offsets.end.0).map(|at| (Offset(at), *delivery_count, *cause)));
        }
        let (mut pauses, mut attempt) = (BACKOFF.pauses(), Attempt::Batch);
        let (id, topic) = (group.id.to_string(), source.name.topic.to_string());
        let notice = self.broker.notices.scoped(Subject::DeadLetters {
            group: id,
            topic,
            partition: source.name.partition,
        });
        // The configs are read for each attempt, so an administrator can end the retries by changing them.
        while let Some(&(offset, ..)) = unwritten.front() {
            let (group_id, partition, config) = (&group.id, &source.name, group.config());
            let topic = config.dead_letter_topic.as_deref().unwrap_or_default();
            let count = if attempt == Attempt::Batch { unwritten.len() } else { 1 };
            let letters = &unwritten.make_contiguous()[..count];
            let written = match topic {
                "" => Err(Failure::Misconfigured("the group no longer has a dead-letter topic".into())),
                _ => self.write_batch(group, topic, &source, letters, attempt).await,
            };
            let done = match written {
                Ok(written) => written,
                Err(Failure::Code(
                    ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge | ErrorCode::InvalidRecord,
                )) if attempt != Attempt::OnlyHeaders => {
                    attempt = match attempt {
                        _ if count > 1 => Attempt::Single,
                        Attempt::KeyAndValue => Attempt::OnlyHeaders,
                        _ => Attempt::KeyAndValue,
                    };
                    continue;
                }
                Err(cause) if cause.can_pass() => {
                    let pause = pauses.after_failure();
                    if pause == PAUSE_MAX {
                        warn!(group = group_id.as_str(), %partition, topic, %cause, "cannot write dead letters; retrying");
                    }
                    if pause == PAUSE_MAX || matches!(cause, Failure::Refused(_)) {
                        let (group, topic) = (group_id.escape_debug(), topic.escape_debug());
                        notice.set(format!(
                            "the dead letters of group {group} wait for topic {topic}: {cause}"
                        ));
                    }
                    sleep(pause).await;
                    let Some(handle) = current() else { return };
                    source = handle;
                    continue;
                }
                Err(reason) => {
                    warn!(
                        group = group_id.as_str(), %partition, %offset, count, topic, %reason,
                        "archiving records without dead letters"
                    );
                    self.lost.fetch_add(count as u64, Relaxed);
                    count
                }
            };
            unwritten.drain(..done);
            if matches!(attempt, Attempt::KeyAndValue | Attempt::OnlyHeaders) {
                attempt = Attempt::Single;
            }
        }
    }

    /// Writes the first letters as one batch, and returns their number.
    async fn write_batch(
        &self,
        group: &Group,
        topic: &str,
        source: &PartitionHandle,
        letters: &[Letter],
        attempt: Attempt,
    ) -> Result<usize, Failure> {
        if *topic == *source.name.topic {
            return Err(Failure::Misconfigured("the group consumes its own dead-letter topic".into()));
        }
        let image = Arc::clone(&self.broker.image());
        let Some((destination, rules)) = self.destination(&image, topic, source.name.partition)? else {
            return Err(self.create(topic, Creation::Real).await);
        };
        let is_copying = group.config().copies_dead_letters;
        let originals = (is_copying && attempt != Attempt::OnlyHeaders).then(|| Originals {
            source,
            batch: None,
            keeps_headers: attempt != Attempt::KeyAndValue,
        });
        let (batch, copied) =
            loops::run_long_here(|| build_batch(&group.id, source, letters, originals, &rules))
                .map_err(Failure::Unread)?;
        let count = batch.record_count() as usize;
        let batch = batch.build();
        // Only a listener knows the brokers' principal. A missing grant is excused, as it is between brokers.
        let is_checked =
            destination.leader == self.broker.node_id && self.may_be_denied(Operation::Write, topic);
        let sent = if is_checked {
            Some(destination.produce_as_client(&self.client, batch.clone()).await)
        } else {
            None
        };
        match sent {
            None | Some(Err(ErrorCode::TopicAuthorizationFailed)) => {
                destination.produce(&self.client, &self.partitions, batch).await?
            }
            Some(sent) => sent?,
        };
        let incomplete = if is_copying { count - copied } else { 0 };
        if incomplete > 0 {
            warn!(
                group = group.id.as_str(), partition = %source.name, count = incomplete, topic,
                "dead letters lack all or the headers of their original records, which are too large for the topic or cannot be read"
            );
        }
        self.incomplete.fetch_add(incomplete as u64, Relaxed);
        self.written.fetch_add((count - incomplete) as u64, Relaxed);
        Ok(count)
    }

    fn may_be_denied(&self, operation: Operation, topic: &str) -> bool {
        self.broker.authorizer.is_some()
            && self.broker.image().acls.iter().any(|(_, it)| {
                (it.permission_type, it.resource_type)
                    == (PermissionType::Deny.id(), ResourceType::Topic.id())
                    && [operation.id(), Operation::All.id()].contains(&it.operation)
                    && (*it.resource_name == *WILDCARD || topic.starts_with(&*it.resource_name))
            })
    }

    /// Counts and logs failed records that were deleted before their next delivery.
    pub fn report_deleted(&self, group: &Group, source: &PartitionHandle, count: i64) {
        let has_topic = group.config().dead_letter_topic.is_some();
        self.lost.fetch_add(if has_topic { count as u64 } else { 0 }, Relaxed);
        warn!(
            group = group.id.as_str(), partition = %source.name, count,
            "records with a failed delivery have been deleted from the log, and get neither a retry nor a dead letter"
        );
    }

    /// Returns a note if a topic policy would reject the automatic creation of `topic`.
    pub async fn check_creation(&self, topic: &str) -> Option<String> {
        let image = Arc::clone(&self.broker.image());
        self.destination(&image, topic, 0).ok()?.is_none().then_some(())?;
        let Failure::Refused(cause) = self.create(topic, Creation::Trial).await else { return None };
        Some(format!(
            "dead letters would wait, because topic {} cannot be created: {cause}",
            topic.escape_debug()
        ))
    }

    /// Checks that the group may use `topic`, and returns the partition for `source` and its rules.
    /// Returns `None` if the topic must be created.
    fn destination(
        &self,
        image: &MetadataImage,
        topic: &str,
        source: i32,
    ) -> Result<Option<(Destination, Rules)>, Failure> {
        let (layers, own) = (self.broker.layers_of(image), image.configs.topic(topic));
        if let Some(flaw) = flaw_of_dead_letter_topic(&layers, topic) {
            return Err(Failure::Misconfigured(flaw));
        }
        let Some(known) = image.topics.by_name(topic) else {
            let is_created = layers.get(broker_key!("errors.deadletterqueue.auto.create.topics.enable"));
            let missing =
                "the topic does not exist, and errors.deadletterqueue.auto.create.topics.enable is false";
            return is_created.then_some(None).ok_or_else(|| Failure::Refused(missing.to_owned()));
        };
        let configs = layers.of_topic(&own);
        if !configs.get(TOPIC_ENABLE) {
            return Err(Failure::Refused(
                "the topic's errors.deadletterqueue.group.enable is false".to_owned(),
            ));
        }
        let index = source % (known.partitions.len() as i32).max(1);
        let bytes_max = configs.get(topic_key!("max.message.bytes")) as usize;
        let needs_keys = configs.get(topic_key!("cleanup.policy")).iter().any(|it| it == "compact");
        Ok(Some((Destination::new(known, index)?, Rules { bytes_max, needs_keys })))
    }

    /// Requests the topic from the controller. Returns a retriable error unless the controller has rejected it.
    async fn create(&self, topic: &str, creation: Creation) -> Failure {
        let configs = [
            (TOPIC_ENABLE.name(), "true"),
            ("message.timestamp.type", "CreateTime"),
            ("cleanup.policy", "delete"),
        ]
        .map(|(name, value)| CreatableTopicConfig { name: name.into(), value: Some(value.into()) });
        let topics = vec![CreatableTopic {
            name: topic.into(),
            num_partitions: -1,
            replication_factor: -1,
            assignments: Vec::new(),
            configs: configs.into(),
        }];
        let request =
            CreateTopicsRequest { topics, validate_only: creation == Creation::Trial, ..Default::default() };
        // The controller of this node would get the request without a principal.
        let response = if self.broker.config.roles.controller && self.may_be_denied(Operation::Create, topic)
        {
            self.client.call_remote(self.broker.node_id, request).await.ok()
        } else {
            self.broker.controller.create_topics(request).await.ok()
        };
        let result = response.and_then(|mut it| it.topics.pop());
        match result.as_ref().and_then(|it| ErrorCode::from_code(it.error_code)) {
            // The replication factor is invalid while too few brokers are running.
            None
            | Some(ErrorCode::None | ErrorCode::TopicAlreadyExists | ErrorCode::InvalidReplicationFactor) => {
                ErrorCode::UnknownTopicOrPartition.into()
            }
            Some(error) if error.is_retriable() || error == ErrorCode::TopicAuthorizationFailed => {
                error.into()
            }
            Some(error) => {
                let message = result.and_then(|it| it.error_message);
                Failure::Refused(message.map_or_else(|| error.to_string(), |it| it.to_string()))
            }
        }
    }
}

/// Builds a batch of the first letters, at least one. A letter that would exceed `bytes_max` drops the original
/// headers, and then the original key and value. Also returns the number of letters that have their complete original.
fn build_batch(
    group_id: &str,
    source: &PartitionHandle,
    letters: &[Letter],
    mut originals: Option<Originals<'_>>,
    &Rules { bytes_max, needs_keys }: &Rules,
) -> Result<(BatchBuilder, usize), ErrorCode> {
    let mut copies = 0;
    let (mut batch, now, partition) =
        (BatchBuilder::default(), clock::now(), source.name.partition.to_string());
    for &(offset, delivery_count, cause) in letters {
        let message = match cause {
            Cause::Rejected => "Offset rejected by client.",
            Cause::DeliveryLimit => "Offset delivery count exceeded the threshold.",
        };
        let (offset_text, count_text) = (offset.0.to_string(), delivery_count.to_string());
        let fields: [(&str, &str); 6] = [
            ("__dlq.errors.topic", &source.name.topic),
            ("__dlq.errors.partition", &partition),
            ("__dlq.errors.offset", &offset_text),
            ("__dlq.errors.group", group_id),
            ("__dlq.errors.delivery.count", &count_text),
            ("__dlq.errors.message", message),
        ];
        let original = match originals.as_mut().map(|it| it.record_at(offset)).transpose() {
            Err(_) if !batch.is_empty() => break,
            original => original?.flatten(),
        };
        let own = fields.map(|(key, value)| (key.as_bytes(), Some(value.as_bytes())));
        let size_with = |original: Option<&Record>, copied: &[Header<'_>]| {
            let headers = copied
                .iter()
                .chain(&own)
                .map(|(key, value)| key.len() + value.map_or(0, <[u8]>::len) + HEADER_OVERHEAD_BYTES);
            let payload = original.into_iter().flat_map(|it| [&it.key, &it.value]).flatten().map(Bytes::len);
            RECORD_OVERHEAD_BYTES + headers.chain(payload).sum::<usize>()
        };
        let original = original.filter(|it| HEADER_BYTES + size_with(Some(it), &[]) <= bytes_max);
        // Skip the original headers that have the names of the letter's own headers. A record that was a dead letter
        // before already has them.
        let is_copied = |(name, _): &Header<'_>| own.iter().all(|(key, _)| key != name);
        let mut copied: Vec<_> = original.iter().flat_map(|it| it.headers.iter()).filter(is_copied).collect();
        let keeps_headers = originals.as_ref().is_some_and(|it| it.keeps_headers)
            && HEADER_BYTES + size_with(original.as_ref(), &copied) <= bytes_max;
        let is_complete = original.is_some() && (keeps_headers || copied.is_empty());
        if !keeps_headers {
            copied.clear();
        }
        if !batch.is_empty()
            && batch.size_bytes() + size_with(original.as_ref(), &copied) > bytes_max.min(BATCH_BYTES_MAX)
        {
            break;
        }
        let headers: Headers = copied.into_iter().chain(own).collect();
        copies += usize::from(is_complete);
        let (key, value) = original.map_or((None, None), |it| (it.key, it.value));
        let key = key.or_else(|| needs_keys.then(|| format!("{}-{offset}", source.name).into()));
        batch.append_with_headers(now, key.as_deref(), value.as_deref(), headers.view());
    }
    Ok((batch, copies))
}

/// The name and the value of a header.
type Header<'a> = (&'a [u8], Option<&'a [u8]>);

/// Reads the original records at ascending offsets.
struct Originals<'a> {
    /// Whether their headers are copied too.
    keeps_headers: bool,
    source: &'a PartitionHandle,
    /// The offset after the current batch, and its remaining records if they can be decoded.
    batch: Option<(Offset, Option<Peekable<RecordIter>>)>,
}

impl Originals<'_> {
    /// Returns the record at `offset`, unless it has been deleted or cannot be decoded.
    ///
    /// Errors: any that can pass, such as REPLICA_NOT_AVAILABLE while it is being loaded from the tier or repaired.
    fn record_at(&mut self, offset: Offset) -> Result<Option<Record>, ErrorCode> {
        if self.batch.as_ref().is_none_or(|(end, _)| offset >= *end) {
            let mut budget = ReadBudget::new(0, 1);
            // A new leader's high watermark may be below a record that the previous one has delivered.
            let is_ahead =
                (self.source.view().high_watermark()..self.source.view().log_end_offset()).contains(&offset);
            let bytes = match self.source.read(offset, ReadLimit::HighWatermark, 1, &mut budget) {
                Ok(_) if budget.awaits_records || is_ahead => {
                    return Err(ErrorCode::ReplicaNotAvailable);
                }
                Ok(read) => read.records.to_bytes().map_err(|_| ErrorCode::KafkaStorageError)?,
                Err(
                    ReadError::OffsetOutOfRange { .. } | ReadError::Storage(StorageError::Damaged { .. }),
                ) => Bytes::new(),
                Err(error) => return Err(error.error_code()),
            };
            let batch = Batch::parse(&bytes).ok();
            if batch.as_ref().is_some_and(|it| it.verify_crc().is_err()) {
                // This records the damage, so that it is reported and repaired.
                let _ = self.source.verify(offset, 0);
                return Err(ErrorCode::CorruptMessage);
            }
            self.batch = batch.map(|batch| {
                let is_readable = !batch.header.is_control();
                let records =
                    is_readable.then(|| batch.records_within(DECOMPRESSED_BYTES_MAX).ok()).flatten();
                (batch.header.next_offset(), records.map(Iterator::peekable))
            });
        }
        let Some((_, Some(records))) = &mut self.batch else { return Ok(None) };
        while records.next_if(|record| record.as_ref().is_ok_and(|it| it.offset < offset)).is_some() {}
        Ok(records.next_if(|record| record.as_ref().is_ok_and(|it| it.offset == offset)).and_then(Result::ok))
    }
}
