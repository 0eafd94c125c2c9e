//! Reads `__remote_log_metadata` into a catalog, and appends to it.
//!
//! Nothing tails the topic. A task that is about to decide reads the partition up to its end, and concurrent tasks
//! share that read. The first read of a partition starts at its beginning.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_commit_log::ReadLimit;
use ottla_metadata::TopicImage;
use ottla_model::{ErrorCode, LeaderEpoch, Offset, Uuid};
use ottla_record::{BatchBuilder, BatchError, Batches};
use ottla_runtime::{clock, loops};
use ottla_tier::{
    Catalog, CatalogEntry, METADATA_TOPIC, PartitionId, RemoteSegment, SegmentState, TierRecord,
    metadata_partition,
};
use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::warn;

use super::queries::{EARLIEST, LATEST, Leader};
use crate::broker::auto_topics::AutoTopics;
use crate::broker::context::BrokerContext;
use crate::broker::partition::{Partitions, ReadBudget};
use crate::broker::peers::PeerClient;
use crate::broker::producer::Destination;

const READ_BYTES: usize = 1 << 20;
/// The time between attempts to create the topic.
const CREATE_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Clone, Debug, thiserror::Error)]
pub enum MetadataError {
    #[error(
        "the topic {METADATA_TOPIC} has not been created; check that there are as many brokers as its replication \
         factor"
    )]
    Missing,
    #[error("cannot {action} partition {index} of {METADATA_TOPIC}: {error}")]
    Failed { action: &'static str, index: i32, error: ErrorCode },
}

pub struct MetadataTopic {
    broker: Arc<BrokerContext>,
    partitions: Arc<Partitions>,
    peers: Arc<PeerClient>,
    auto_topics: AutoTopics,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The id of the topic that the other fields describe.
    topic_id: Uuid,
    catalog: Catalog,
    cursors: BTreeMap<i32, Arc<tokio::sync::Mutex<Cursor>>>,
    creation_began: Option<Instant>,
}

/// How far one partition has been read.
#[derive(Default)]
struct Cursor {
    /// The next offset, or `None` before the first read.
    position: Option<Offset>,
    /// Whether the catalog has once had everything that any leader had committed.
    is_loaded: bool,
    /// When the last read began, and its outcome.
    last_read: Option<(Instant, Result<(), ErrorCode>)>,
}

impl MetadataTopic {
    pub fn new(
        broker: Arc<BrokerContext>,
        partitions: Arc<Partitions>,
        peers: Arc<PeerClient>,
        auto_topics: AutoTopics,
    ) -> Self {
        Self { broker, partitions, peers, auto_topics, state: Mutex::default() }
    }

    /// Returns the topic, if it exists.
    pub fn topic(&self) -> Option<Arc<TopicImage>> {
        self.broker.image().topics.by_name(METADATA_TOPIC).cloned()
    }

    /// Returns the topic, or starts its creation.
    fn topic_or_create(&self) -> Result<Arc<TopicImage>, MetadataError> {
        self.topic().ok_or_else(|| {
            let began = &mut self.state.lock().creation_began;
            if began.is_none_or(|began| began.elapsed() >= CREATE_INTERVAL) {
                *began = Some(Instant::now());
                self.auto_topics.create_in_background(vec![METADATA_TOPIC.into()]);
            }
            MetadataError::Missing
        })
    }

    /// Calls `read` with the catalog as far as it has been read.
    pub fn with_catalog<T>(&self, read: impl FnOnce(&Catalog) -> T) -> T {
        read(&self.state.lock().catalog)
    }

    pub fn segments(&self, partition: PartitionId) -> Vec<CatalogEntry> {
        self.with_catalog(|catalog| catalog.segments(partition).cloned().collect())
    }

    pub fn state(&self, segment: &RemoteSegment) -> Option<SegmentState> {
        self.with_catalog(|catalog| catalog.state(segment))
    }

    /// Makes the catalog include the records of `partition` that were committed at `since`.
    pub async fn catch_up(&self, partition: PartitionId, since: Instant) -> Result<(), MetadataError> {
        let topic = self.topic_or_create()?;
        self.read(&topic, metadata_partition(partition, topic.partitions.len()), Some(since), Offset::ZERO)
            .await
    }

    /// Moves segments of one partition to `state`, unless they have reached it. Returns when the catalog shows that.
    pub async fn advance(
        &self,
        segments: &[Arc<RemoteSegment>],
        state: SegmentState,
    ) -> Result<(), MetadataError> {
        let (mut batch, now) = (BatchBuilder::default(), clock::now());
        let is_new = state == SegmentState::CopyStarted;
        for segment in segments.iter().filter(|it| self.state(it).map_or(is_new, |known| known < state)) {
            batch.append(now, None, Some(&TierRecord::of(segment, state, self.broker.node_id, now).encode()));
        }
        if batch.is_empty() {
            return Ok(());
        }
        let (topic, count) = (self.topic_or_create()?, i64::from(batch.record_count()));
        let index = metadata_partition(segments[0].partition, topic.partitions.len());
        let written = async {
            Destination::new(&topic, index)?.produce(&self.peers, &self.partitions, batch.build()).await
        };
        let offset =
            written.await.map_err(|error| MetadataError::Failed { action: "write", index, error })?;
        self.read(&topic, index, None, offset + count).await
    }

    /// Reads a partition to its end, which must be at least `end`. An earlier read serves instead if it has reached
    /// `end`, and began after `since` if that is given.
    pub async fn read(
        &self,
        topic: &TopicImage,
        index: i32,
        since: Option<Instant>,
        end: Offset,
    ) -> Result<(), MetadataError> {
        let cursor = {
            let mut state = self.state.lock();
            if state.topic_id != topic.id {
                *state = State { topic_id: topic.id, ..State::default() };
            }
            state.cursors.entry(index).or_default().clone()
        };
        let mut cursor = cursor.lock().await;
        let result = match (cursor.last_read, since) {
            (Some((began, result)), Some(since)) if began > since => result,
            (_, None) if cursor.is_loaded && cursor.position >= Some(end) => Ok(()),
            _ => {
                let began = Instant::now();
                let result = self.read_to_end(topic, index, &mut cursor, end).await;
                cursor.last_read.insert((began, result)).1
            }
        };
        result.map_err(|error| MetadataError::Failed { action: "read", index, error })
    }

    async fn read_to_end(
        &self,
        topic: &TopicImage,
        index: i32,
        cursor: &mut Cursor,
        mut end: Offset,
    ) -> Result<(), ErrorCode> {
        let source = Destination::new(topic, index)?;
        if !cursor.is_loaded {
            // Unlike a fetch, this fails while a new leader's high watermark may be too low.
            end = end.max(self.list_offset(&source, LATEST).await?);
        }
        loop {
            let from = match cursor.position {
                Some(position) => position,
                None => self.list_offset(&source, EARLIEST).await?,
            };
            let (records, high_watermark) = match self.fetch(&source, from).await {
                // The topic's retention has deleted records, or an unclean election has.
                Err(ErrorCode::OffsetOutOfRange) if cursor.position.take().is_some() => continue,
                fetched => fetched?,
            };
            let replayed = self.replay(topic.id, records, from);
            let position = *cursor.position.insert(replayed.map_err(|_| ErrorCode::CorruptMessage)?);
            if position >= end.max(high_watermark) {
                cursor.is_loaded = true;
                return Ok(());
            } else if position == from {
                return Err(ErrorCode::OffsetNotAvailable);
            }
        }
    }

    /// Applies the records from `from` on, and returns the offset after them.
    fn replay(&self, topic_id: Uuid, records: Bytes, mut from: Offset) -> Result<Offset, BatchError> {
        let mut decoded = Vec::new();
        for batch in Batches::new(records) {
            let batch = batch?;
            batch.verify_crc()?;
            for record in batch.records()? {
                let record = record?;
                let Some(value) =
                    record.value.filter(|_| record.offset >= from && !batch.header.is_control())
                else {
                    continue;
                };
                match TierRecord::decode(value) {
                    Ok(known) => decoded.extend(known),
                    Err(error) => {
                        warn!(offset = %record.offset, %error, "skipping an invalid record of {METADATA_TOPIC}")
                    }
                }
            }
            from = from.max(batch.header.next_offset());
        }
        let mut state = self.state.lock();
        if state.topic_id == topic_id {
            decoded.into_iter().for_each(|record| state.catalog.replay(record));
        }
        Ok(from)
    }

    async fn list_offset(&self, source: &Destination, timestamp: i64) -> Result<Offset, ErrorCode> {
        if source.leader != self.broker.node_id {
            return Leader { peers: &self.peers, partition: source, follower: None }
                .list_offset(timestamp)
                .await;
        }
        let handle = self.partitions.by_id(source.topic_id, source.index)?;
        handle.check_leader_epoch(LeaderEpoch::NONE)?;
        match timestamp {
            EARLIEST => Ok(handle.log_start_offset()),
            _ if handle.is_high_watermark_current() => Ok(handle.view().high_watermark()),
            _ => Err(ErrorCode::OffsetNotAvailable),
        }
    }

    async fn fetch(&self, source: &Destination, offset: Offset) -> Result<(Bytes, Offset), ErrorCode> {
        if source.leader != self.broker.node_id {
            return Leader { peers: &self.peers, partition: source, follower: None }
                .fetch(offset, READ_BYTES as i32)
                .await;
        }
        let handle = self.partitions.by_id(source.topic_id, source.index)?;
        handle.check_leader_epoch(LeaderEpoch::NONE)?;
        if offset == handle.view().high_watermark() {
            return Ok((Bytes::new(), offset));
        }
        loops::run_long_here(|| {
            let read = handle.read(
                offset,
                ReadLimit::HighWatermark,
                READ_BYTES,
                &mut ReadBudget::new(0, READ_BYTES),
            );
            let read = read.map_err(|error| error.error_code())?;
            Ok((read.records.to_bytes().map_err(|_| ErrorCode::KafkaStorageError)?, read.high_watermark))
        })
    }
}
