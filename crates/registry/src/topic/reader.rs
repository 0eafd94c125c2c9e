//! Reads the registry's topic into a catalog.
//!
//! If the topic is re-created or truncated, reading starts again with an empty catalog. So it does in each leader epoch
//! of a mirror topic, whose log may have been truncated and have grown back between two rounds.

use std::collections::BTreeMap;
use std::mem::take;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use ottla_admin::mirror_topics::MirrorState;
use ottla_client::admin::{ConfigResourceType, OffsetSpec, Resource};
use ottla_client::consumer::EncodedBatch;
use ottla_client::{Admin, ClientConfig, Consumer, Error};
use ottla_model::{ErrorCode, LeaderEpoch, Offset, ProducerEpoch, ProducerId, TopicPartition, Uuid};
use ottla_protocol::api::metadata::MetadataResponseTopic;
use ottla_schemas::store::{BARRIER_KEY, Catalog, DEFAULT_CONTEXT};
use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::{error, warn};

use super::{TopicConfig, View};
use crate::describe::describe_topic;
use crate::error::{ApiError, STORE_FAILED};

/// The config that a mirror topic has.
const MIRROR_NAME: &str = "mirror.name";
/// The member that every key of a registry has.
const KEY_TYPE: &[u8] = br#""keytype""#;
/// The longest wait of one poll, after which the position is checked.
const POLL_TIMEOUT: Duration = Duration::from_millis(20);
/// The most bytes to which a batch is decompressed.
const BATCH_BYTES_MAX: usize = 128 << 20;
/// The most bytes of batches that are replayed on the calling thread.
const INLINE_BYTES_MAX: usize = 16 << 10;
/// The most unreadable records that are logged.
const WARNINGS_MAX: usize = 20;
/// The most ids that are left out, because deleted records may have given them.
const SKIPPED_IDS_MAX: i64 = 100_000_000;
/// The age from which a barrier's writer has finished, whatever the difference between the clocks.
const SETTLED_AGE: Duration = Duration::from_secs(600);

/// A producer id, its epoch, and the sequence number of a batch's first record.
pub type BatchId = (ProducerId, ProducerEpoch, i32);

/// The last batch that this instance has sent, and whether it has been read since.
#[derive(Default)]
pub struct Watched {
    pub batch: Option<BatchId>,
    pub is_found: bool,
}

/// The last barrier in the topic that has a producer id. Only its writer may append.
#[derive(Clone, Copy)]
pub struct Barrier {
    pub producer: (ProducerId, ProducerEpoch),
    /// When a recent barrier was read whose producer id differs from that of the barrier before it.
    pub id_changed: Option<Instant>,
}

pub struct Reader {
    consumer: Consumer,
    partition: TopicPartition,
    topic_id: Uuid,
    /// The leader epoch in which the topic's configs were last read.
    epoch: LeaderEpoch,
    has_read: bool,
    state: State,
}

#[derive(Default)]
struct State {
    catalog: Arc<Catalog>,
    barrier: Option<Barrier>,
    unreadable: usize,
    /// Whether any record has a registry's key, even if it is unreadable.
    has_own_records: bool,
}

impl Reader {
    /// Reads up to the high watermark. `reader` keeps the progress between rounds.
    pub(super) async fn round(
        reader: &mut Option<Self>,
        admin: &Admin,
        config: &TopicConfig,
        watched: &Arc<Mutex<Watched>>,
    ) -> Result<View, ApiError> {
        let failed =
            |error: Error| ApiError::of_client(format_args!("read the topic {}", config.name), &error);
        let mut is_new = false;
        loop {
            let current = match reader {
                Some(current) => current,
                None => {
                    let Some(topic) = find(admin, &config.name).await.map_err(failed)? else {
                        return Ok(View {
                            catalog: Arc::new(Catalog::new(config.level)),
                            exists: false,
                            is_foreign: false,
                            barrier: None,
                        });
                    };
                    check_layout(admin, &config.name, &topic).await?;
                    // The client may still know an earlier topic of this name.
                    admin.metadata().await.map_err(failed)?;
                    is_new = true;
                    reader.insert(Self::new(admin, &topic, config).map_err(failed)?)
                }
            };
            let result = current.read_to_end(admin, watched).await;
            let metadata = admin.client().metadata();
            let is_replaced = metadata.topic(&config.name).is_none_or(|it| it.id != current.topic_id);
            match result {
                Ok(()) if !is_replaced => {
                    let State { catalog, barrier, unreadable, has_own_records } = &current.state;
                    let is_foreign = *unreadable > 0 && !has_own_records;
                    return Ok(View {
                        catalog: catalog.clone(),
                        exists: true,
                        is_foreign,
                        barrier: *barrier,
                    });
                }
                Err(error @ Error::TimedOut { .. }) if !is_replaced => return Err(failed(error)),
                result => {
                    let highest_id = current.state.catalog.highest_id(DEFAULT_CONTEXT);
                    *reader = None;
                    if is_replaced && highest_id > 0 {
                        error!(
                            "the topic {} was deleted, with the schemas up to id {highest_id}: restore or import them \
                             before any registration, which would give their ids to other schemas",
                            config.name
                        );
                    }
                    let cause =
                        result.err().unwrap_or_else(|| Error::invalid("the topic was deleted or re-created"));
                    if is_new {
                        return Err(failed(cause));
                    }
                    warn!("reading the topic {} from its start again: {cause}", config.name);
                }
            }
        }
    }

    fn new(admin: &Admin, topic: &MetadataResponseTopic, config: &TopicConfig) -> Result<Self, Error> {
        let configs = ClientConfig::from_pairs([
            ("allow.auto.create.topics", "false"),
            ("enable.auto.commit", "false"),
            ("auto.offset.reset", "none"),
            ("fetch.max.bytes", "4194304"),
            ("max.partition.fetch.bytes", "4194304"),
            ("max.poll.records", "10000"),
        ])?;
        let mut consumer = Consumer::with_client(admin.client().clone(), &configs)?;
        let partition = TopicPartition::new(&*config.name, 0);
        consumer.assign([partition.clone()])?;
        consumer.seek_to(&partition, OffsetSpec::Earliest)?;
        let state = State { catalog: Arc::new(Catalog::new(config.level)), ..State::default() };
        let epoch = LeaderEpoch(topic.partitions.first().map_or(-1, |it| it.leader_epoch));
        Ok(Self { consumer, partition, topic_id: topic.topic_id, epoch, has_read: false, state })
    }

    async fn read_to_end(&mut self, admin: &Admin, watched: &Arc<Mutex<Watched>>) -> Result<(), Error> {
        let ends = self.consumer.end_offsets(std::slice::from_ref(&self.partition)).await?;
        let end = ends.into_values().next().unwrap_or(Offset::ZERO);
        let (after, mut advanced) = (admin.client().api_timeout(), Instant::now());
        let mut position = self.consumer.position(&self.partition).await?;
        let epoch = admin.client().metadata().partition(&self.partition.topic, 0).map(|it| it.leader_epoch);
        if let Some(epoch) = epoch.filter(|epoch| *epoch > self.epoch) {
            if self.has_read
                && describe_configs(admin, &self.partition.topic).await?.contains_key(MIRROR_NAME)
            {
                return Err(Error::invalid("it is a mirror topic, and has a new leader epoch"));
            }
            self.epoch = epoch;
        }
        if !std::mem::replace(&mut self.has_read, true) && position > Offset::ZERO {
            let deleted = position.0.min(SKIPPED_IDS_MAX) as i32;
            Arc::make_mut(&mut self.state.catalog).deleted_records = deleted;
            error!(
                "the records of the topic {} before offset {position} were deleted: restore or import any schemas that \
                 are missing. New schemas get ids above {deleted}",
                self.partition.topic
            );
        }
        if position > end {
            return Err(Error::invalid(format!(
                "it now ends at offset {end}, and was read up to {position}"
            )));
        }
        while position < end {
            let batches = self.consumer.poll_encoded(POLL_TIMEOUT).await?;
            if !batches.is_empty() {
                self.replay(batches, watched.clone()).await?;
                advanced = Instant::now();
            } else if advanced.elapsed() > after {
                return Err(Error::TimedOut { what: "fetching records".into(), after, last: None });
            }
            position = self.consumer.position(&self.partition).await?;
        }
        Ok(())
    }

    async fn replay(
        &mut self,
        batches: Vec<EncodedBatch>,
        watched: Arc<Mutex<Watched>>,
    ) -> Result<(), Error> {
        let is_small = batches.iter().map(EncodedBatch::size_bytes).sum::<usize>() <= INLINE_BYTES_MAX;
        let mut state = take(&mut self.state);
        let replay =
            move || batches.iter().try_for_each(|batch| state.replay(batch, &watched)).map(|()| state);
        self.state = match is_small {
            true => replay()?,
            false => tokio::task::spawn_blocking(replay).await.map_err(|_| Error::Closed)??,
        };
        Ok(())
    }
}

impl State {
    fn replay(&mut self, batch: &EncodedBatch, watched: &Mutex<Watched>) -> Result<(), Error> {
        // Skipping a whole batch could give its ids to other schemas.
        let too_large =
            || Error::invalid(format!("a batch decompresses to more than {BATCH_BYTES_MAX} bytes"));
        for record in &batch.decode(BATCH_BYTES_MAX)?.ok_or_else(too_large)? {
            let (offset, key) = (record.offset().0, record.key().unwrap_or_default());
            if key == BARRIER_KEY {
                self.note_barrier(batch);
            } else if let Err(reason) = Arc::make_mut(&mut self.catalog).replay(offset, key, record.value()) {
                self.unreadable += 1;
                if self.unreadable <= WARNINGS_MAX {
                    let (topic, reason) = (record.topic(), reason.to_string());
                    warn!("skipping the record at offset {offset} of {topic}: {}", reason.escape_debug());
                }
            }
            self.has_own_records =
                self.has_own_records || key.windows(KEY_TYPE.len()).any(|it| it == KEY_TYPE);
        }
        let mut watched = watched.lock();
        watched.is_found |= watched.batch == Some(batch.producer());
        Ok(())
    }

    fn note_barrier(&mut self, batch: &EncodedBatch) {
        let (id, epoch, _) = batch.producer();
        if id.0 < 0 {
            return;
        }
        let written =
            SystemTime::UNIX_EPOCH + Duration::from_millis(batch.max_timestamp().0.clamp(0, 1 << 50) as u64);
        let is_recent = written.elapsed().ok().is_none_or(|age| age < SETTLED_AGE);
        let id_changed = match self.barrier {
            Some(previous) if previous.producer.0 != id && is_recent => Some(Instant::now()),
            previous => previous.and_then(|it| it.id_changed),
        };
        self.barrier = Some(Barrier { producer: (id, epoch), id_changed });
    }
}

/// Returns the current metadata of the topic, if it exists.
pub async fn find(admin: &Admin, name: &str) -> Result<Option<MetadataResponseTopic>, Error> {
    let client = admin.client();
    let attempt = |_| async {
        let topic = describe_topic(client, name, false).await?;
        match Error::check(topic.error_code, Some(name)) {
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => Ok(None),
            checked => checked.map(|()| Some(topic)),
        }
    };
    client.retry(client.api_timeout(), "describing the topic", attempt).await
}

/// Checks that the topic keeps its records, and keeps them in one order. Returns the name of the mirror that makes it
/// read-only, if any.
pub async fn check_layout(
    admin: &Admin,
    name: &str,
    topic: &MetadataResponseTopic,
) -> Result<Option<String>, ApiError> {
    if topic.partitions.len() != 1 {
        let message = format!(
            "The topic {name} has {} partitions, but the registry needs exactly one",
            topic.partitions.len()
        );
        return Err(ApiError::new(STORE_FAILED, message));
    }
    let configs = describe_configs(admin, name).await;
    let configs =
        configs.map_err(|error| ApiError::of_client(format_args!("describe the topic {name}"), &error))?;
    let policy = configs.get("cleanup.policy").map_or("", String::as_str);
    if policy.trim() != "compact" {
        let remedy = format!("Run `ottla topics set {name} cleanup.policy=compact`");
        let message = format!(
            "The topic {name} has cleanup.policy={policy}, so retention could delete schemas. {remedy}"
        );
        return Err(ApiError::new(STORE_FAILED, message));
    }
    let state = configs.get("mirror.state").and_then(|state| MirrorState::parse(state));
    Ok(configs.get(MIRROR_NAME).filter(|_| state.is_some_and(MirrorState::is_read_only)).cloned())
}

async fn describe_configs(admin: &Admin, name: &str) -> Result<BTreeMap<String, String>, Error> {
    let (client, resource) =
        (admin.client(), Resource { kind: ConfigResourceType::Topic, name: name.to_string() });
    // The broker that describes the configs may learn of a new topic later than the one that has listed it.
    let configs = client
        .retry(client.api_timeout(), "describing configs", |_| admin.describe_configs(&resource))
        .await?;
    Ok(configs.into_iter().filter_map(|it| Some((it.name, it.value?))).collect())
}
