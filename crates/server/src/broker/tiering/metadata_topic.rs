//! Reads `__remote_log_metadata` into a catalog, and appends to it.
//!
//! Nothing tails the topic. A task that is about to decide reads the partition up to its end, and concurrent tasks
//! share that read. The first read of a partition starts at its beginning.
//!
//! The catalog never outlives its records. If a partition has lost some that were read, it is read again, so that the
//! loss shows now and not at the next start. Records in another partition than the current count selects are skipped.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_commit_log::ReadLimit;
use ottla_metadata::TopicImage;
use ottla_model::{ErrorCode, LeaderEpoch, Offset, Uuid};
use ottla_protocol::api::list_offsets::{EARLIEST, LATEST};
use ottla_record::{BatchBuilder, BatchError, Batches};
use ottla_runtime::{clock, loops};
use ottla_tier::{
    Catalog, CatalogEntry, METADATA_TOPIC, PartitionId, RemoteSegment, SegmentState, TierRecord,
    metadata_partition,
};
use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::warn;

use super::queries::{Fetched, Leader, in_epoch};
use crate::broker::context::BrokerContext;
use crate::broker::context::auto_topics::AutoTopics;
use crate::broker::partition::{Partitions, ReadBudget};
use crate::broker::peers::PeerClient;
use crate::broker::producer::Destination;
use crate::metadata::MetadataHandle;

const READ_BYTES: usize = 1 << 20;
/// The time between attempts to create the topic.
const CREATE_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Clone, Debug, thiserror::Error)]
pub enum MetadataError {
    #[error(
        "the topic {METADATA_TOPIC} has not been created; check that there are as many brokers as its replication \
         factor, and that their principal has CREATE on it"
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
    images: MetadataHandle,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The id and the number of partitions of the topic that the other fields describe.
    shape: (Uuid, usize),
    /// By the index of each partition that has been loaded.
    catalogs: BTreeMap<i32, Catalog>,
    cursors: BTreeMap<i32, Arc<tokio::sync::Mutex<Cursor>>>,
    /// The partitions with records that were written when the topic had another number of partitions.
    misplaced: BTreeSet<PartitionId>,
    /// This broker's unfinished copies whose deletion has begun.
    overtaken: Vec<Arc<RemoteSegment>>,
    /// The ids of the unfinished copies in catalogs that have since lost records.
    forgotten: BTreeSet<Uuid>,
    creation_began: Option<Instant>,
}

/// How far one partition has been read.
#[derive(Default)]
struct Cursor {
    /// `None` before the first read.
    progress: Option<Progress>,
    /// When the last read began, and its outcome.
    last_read: Option<(Instant, Result<(), ErrorCode>)>,
}

/// One pass over a partition, from its log start offset.
struct Progress {
    log_start: Offset,
    /// The next offset.
    position: Offset,
    /// The base offset and the checksum of the last batch.
    last_batch: Option<(Offset, u32)>,
    /// The leader epoch in which the partition was last known to have that batch.
    epoch: LeaderEpoch,
    /// The catalog that this pass is building. It replaces the known catalog, and becomes `None`, once it has every
    /// record that any leader had committed.
    loading: Option<Catalog>,
}

impl MetadataTopic {
    pub fn new(
        broker: Arc<BrokerContext>,
        partitions: Arc<Partitions>,
        peers: Arc<PeerClient>,
        auto_topics: AutoTopics,
        images: MetadataHandle,
    ) -> Self {
        Self { broker, partitions, peers, auto_topics, images, state: Mutex::default() }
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

    /// Calls `read` with the catalog that has `partition`, as far as it has been read.
    pub fn with_catalog<T>(&self, partition: PartitionId, read: impl FnOnce(&Catalog) -> T) -> T {
        let state = self.state.lock();
        read(state.catalogs.get(&metadata_partition(partition, state.shape.1)).unwrap_or(&Catalog::default()))
    }

    /// Returns the partitions that have segments, each with their number.
    pub fn partitions(&self) -> Vec<(PartitionId, usize)> {
        let state = self.state.lock();
        let count = |catalog: &Catalog, id| (id, catalog.segments(id).count());
        state.catalogs.values().flat_map(|it| it.partitions().map(move |(id, _)| count(it, id))).collect()
    }

    pub fn segments(&self, partition: PartitionId) -> Vec<CatalogEntry> {
        self.with_catalog(partition, |catalog| catalog.segments(partition).cloned().collect())
    }

    pub fn state(&self, segment: &RemoteSegment) -> Option<SegmentState> {
        self.with_catalog(segment.partition, |catalog| catalog.state(segment))
    }

    /// Returns this broker's copies that were deleted before they were finished. Their objects may still exist,
    /// because an upload can end after the deletion. The broker's next process finds the same records.
    pub fn take_overtaken(&self) -> Vec<Arc<RemoteSegment>> {
        std::mem::take(&mut self.state.lock().overtaken)
    }

    /// Returns whether the catalog has lost the record of an unfinished copy. A rebuild may be about to list that copy.
    pub fn has_forgotten(&self, segment: &RemoteSegment) -> bool {
        self.state(segment).is_none() && self.state.lock().forgotten.contains(&segment.id)
    }

    /// Returns whether records of `partition` were written when the topic had another number of partitions.
    pub fn is_misplaced(&self, partition: PartitionId) -> bool {
        self.state.lock().misplaced.contains(&partition)
    }

    /// Reads all partitions that can be read, and returns the first failure.
    pub async fn read_all(&self) -> Result<(), MetadataError> {
        let (Some(topic), began, mut outcome) = (self.topic(), Instant::now(), Ok(())) else { return Ok(()) };
        for index in topic.partitions.keys().copied().collect::<Vec<_>>() {
            outcome = outcome.and(self.read(&topic, index, Some(began), Offset::ZERO).await);
        }
        outcome
    }

    /// Returns the readable segments in the partitions that have been read, in the order in which they were copied.
    pub fn readable(&self) -> Vec<Arc<RemoteSegment>> {
        let state = self.state.lock();
        let entries =
            state.catalogs.values().flat_map(|it| it.partitions().flat_map(|(id, _)| it.segments(id)));
        let mut readable: Vec<_> =
            entries.filter(|it| it.is_readable()).map(|it| it.segment.clone()).collect();
        readable.sort_by_key(|it| it.copied_at);
        readable
    }

    /// Reads until the catalog has all records about `partition` that were committed at the time `since`.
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
        assert!(
            segments.is_sorted_by(|a, b| a.partition == b.partition),
            "invariant: a batch has one partition's records"
        );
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
        let written = in_epoch(&self.images, leadership(&topic, index), written).await;
        let offset = written
            .unwrap_or(Err(ErrorCode::NotLeaderOrFollower))
            .map_err(|error| MetadataError::Failed { action: "write", index, error })?;
        self.read(&topic, index, None, offset + count).await
    }

    /// Reads a partition to its end, which must be at least `end`. With `since`, it reuses the result of a read that
    /// began after that time. Without it, no read is needed if an earlier one has reached `end`.
    pub async fn read(
        &self,
        topic: &TopicImage,
        index: i32,
        since: Option<Instant>,
        end: Offset,
    ) -> Result<(), MetadataError> {
        let cursor = {
            let mut state = self.state.lock();
            if state.shape != shape(topic) {
                // The topic's id or partition count differs from that of the known state. Reset the state only if the
                // caller's image is current; it may be older than the image of the last reset.
                if self.topic().is_none_or(|current| shape(&current) != shape(topic)) {
                    let error = ErrorCode::UnknownTopicOrPartition;
                    return Err(MetadataError::Failed { action: "read", index, error });
                }
                let State { catalogs, mut forgotten, .. } = std::mem::take(&mut *state);
                forgotten.extend(catalogs.values().flat_map(unfinished_ids));
                *state = State { shape: shape(topic), forgotten, ..State::default() };
            }
            state.cursors.entry(index).or_default().clone()
        };
        let mut cursor = cursor.lock().await;
        let has_end = cursor.progress.as_ref().is_some_and(|it| {
            it.loading.is_none() && it.position >= end && it.epoch == leader_epoch(topic, index)
        });
        let result = match (cursor.last_read, since) {
            (Some((began, result)), Some(since)) if began > since => result,
            (_, None) if has_end => Ok(()),
            _ => {
                let began = Instant::now();
                let result = self.read_from_leader(topic, index, &mut cursor.progress, end).await;
                cursor.last_read.insert((began, result)).1
            }
        };
        result.map_err(|error| MetadataError::Failed { action: "read", index, error })
    }

    /// Reads from the partition's current leader, which may differ from the leader in `topic`. If the leader changes
    /// during the read, it continues with the new one.
    async fn read_from_leader(
        &self,
        topic: &TopicImage,
        index: i32,
        known: &mut Option<Progress>,
        end: Offset,
    ) -> Result<(), ErrorCode> {
        loop {
            let current = self.topic().filter(|it| shape(it) == shape(topic));
            let current = current.ok_or(ErrorCode::UnknownTopicOrPartition)?;
            let source = Destination::new(&current, index)?;
            let read = self.read_to_end((&current, source), known, end);
            if let Some(result) = in_epoch(&self.images, leadership(&current, index), read).await {
                return result;
            }
        }
    }

    /// Reads a partition from one leader, at least up to `end`. It is safe to cancel, because `known` and the catalog
    /// advance together.
    async fn read_to_end(
        &self,
        (topic, source): (&TopicImage, Destination),
        known: &mut Option<Progress>,
        mut end: Offset,
    ) -> Result<(), ErrorCode> {
        let (index, epoch) = (source.index, leader_epoch(topic, source.index));
        if known.as_ref().is_none_or(|it| it.loading.is_some() || it.epoch != epoch) {
            // Get the end from ListOffsets. Unlike a fetch, it fails while a new leader's high watermark may still be
            // too low.
            let latest = self.list_offset(&source, LATEST).await?;
            end = end.max(latest);
            if let Some(progress) = known.as_mut().filter(|it| it.epoch != epoch) {
                match latest >= progress.position && self.has_batch(&source, progress.last_batch).await? {
                    true => progress.epoch = epoch,
                    false => forget(known, index),
                }
            }
        }
        loop {
            let (progress, is_new) = match known {
                Some(progress) => (progress, false),
                None => {
                    let (log_start, loading) =
                        (self.list_offset(&source, EARLIEST).await?, Some(Catalog::default()));
                    (
                        known.insert(Progress {
                            log_start,
                            position: log_start,
                            last_batch: None,
                            epoch,
                            loading,
                        }),
                        true,
                    )
                }
            };
            let from = progress.position;
            let fetched = match self.fetch(&source, from, READ_BYTES).await {
                Ok(fetched) if fetched.log_start <= progress.log_start => fetched,
                Ok(_) | Err(ErrorCode::OffsetOutOfRange) if !is_new => {
                    forget(known, index);
                    continue;
                }
                other => return Err(other.err().unwrap_or(ErrorCode::OffsetOutOfRange)),
            };
            let records = progress.decode(fetched.records).map_err(|_| ErrorCode::CorruptMessage)?;
            let is_complete = progress.position >= end.max(fetched.high_watermark);
            self.replay((topic, index), progress, records, is_complete)?;
            if is_complete {
                return Ok(());
            } else if progress.position == from {
                return Err(ErrorCode::OffsetNotAvailable);
            }
        }
    }

    /// Returns whether a partition has the batch with this base offset and checksum.
    async fn has_batch(&self, source: &Destination, batch: Option<(Offset, u32)>) -> Result<bool, ErrorCode> {
        let Some((offset, crc)) = batch else { return Ok(true) };
        let records = match self.fetch(source, offset, 1).await {
            Err(ErrorCode::OffsetOutOfRange) => return Ok(false),
            fetched => fetched?.records,
        };
        let first = Batches::new(records).next().and_then(Result::ok).ok_or(ErrorCode::OffsetNotAvailable)?;
        Ok((first.header.base_offset, first.header.crc) == (offset, crc))
    }

    /// Applies records. A catalog that is being loaded replaces the known one when it is complete.
    fn replay(
        &self,
        (topic, index): (&TopicImage, i32),
        progress: &mut Progress,
        records: Vec<TierRecord>,
        is_complete: bool,
    ) -> Result<(), ErrorCode> {
        let State { shape: known, catalogs, misplaced, overtaken, forgotten, .. } = &mut *self.state.lock();
        if *known != shape(topic) {
            return Err(ErrorCode::UnknownTopicOrPartition);
        }
        let catalog = progress.loading.as_mut().unwrap_or_else(|| catalogs.entry(index).or_default());
        for record in records {
            if let TierRecord::Update(update) = &record
                && update.state == SegmentState::DeleteStarted
            {
                let unfinished = catalog.entry(record.partition(), update.id).filter(|it| {
                    it.state == SegmentState::CopyStarted && it.segment.broker == self.broker.node_id
                });
                overtaken.extend(unfinished.map(|it| it.segment.clone()));
                forgotten.remove(&update.id);
            }
            match metadata_partition(record.partition(), known.1) == index {
                true => catalog.replay(record),
                false => _ = misplaced.insert(record.partition()),
            }
        }
        let replaced = progress.loading.take_if(|_| is_complete).and_then(|it| catalogs.insert(index, it));
        forgotten.extend(replaced.iter().flat_map(unfinished_ids));
        Ok(())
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

    async fn fetch(
        &self,
        source: &Destination,
        offset: Offset,
        max_bytes: usize,
    ) -> Result<Fetched, ErrorCode> {
        if source.leader != self.broker.node_id {
            return Leader { peers: &self.peers, partition: source, follower: None }
                .fetch(offset, max_bytes as i32)
                .await;
        }
        let handle = self.partitions.by_id(source.topic_id, source.index)?;
        handle.check_leader_epoch(LeaderEpoch::NONE)?;
        if offset == handle.view().high_watermark() {
            return Ok(Fetched {
                records: Bytes::new(),
                log_start: handle.log_start_offset(),
                high_watermark: offset,
            });
        }
        loops::run_long_here(|| {
            let read = handle.read_or_fail(
                offset,
                ReadLimit::HighWatermark,
                max_bytes,
                &mut ReadBudget::new(0, READ_BYTES),
            );
            let read = read.map_err(|error| error.error_code())?;
            let records = read.records.to_bytes().map_err(|_| ErrorCode::KafkaStorageError)?;
            Ok(Fetched {
                records,
                log_start: read.offsets.log_start,
                high_watermark: read.offsets.high_watermark,
            })
        })
    }
}

impl Progress {
    /// Returns the records from the position on, and advances it past them.
    fn decode(&mut self, records: Bytes) -> Result<Vec<TierRecord>, BatchError> {
        let (mut decoded, mut position, mut last_batch) = (Vec::new(), self.position, self.last_batch);
        for batch in Batches::new(records) {
            let batch = batch?;
            batch.verify_crc()?;
            for record in batch.records()? {
                let record = record?;
                let Some(value) =
                    record.value.filter(|_| record.offset >= position && !batch.header.is_control())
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
            position = position.max(batch.header.next_offset());
            last_batch = Some((batch.header.base_offset, batch.header.crc));
        }
        (self.position, self.last_batch) = (position, last_batch);
        Ok(decoded)
    }
}

/// Makes the next read of a partition start again.
fn forget(progress: &mut Option<Progress>, index: i32) {
    warn!("partition {index} of {METADATA_TOPIC} has lost records; reading it again");
    *progress = None;
}

fn unfinished_ids(catalog: &Catalog) -> Vec<Uuid> {
    let entries = catalog.partitions().flat_map(|(id, _)| catalog.segments(id));
    entries.filter(|it| it.state == SegmentState::CopyStarted).map(|it| it.segment.id).collect()
}

fn shape(topic: &TopicImage) -> (Uuid, usize) {
    (topic.id, topic.partitions.len())
}

fn leadership(topic: &TopicImage, index: i32) -> (PartitionId, LeaderEpoch) {
    (PartitionId { topic_id: topic.id, index }, leader_epoch(topic, index))
}

fn leader_epoch(topic: &TopicImage, index: i32) -> LeaderEpoch {
    topic.partitions.get(&index).map_or(LeaderEpoch::NONE, |it| it.leader_epoch)
}
