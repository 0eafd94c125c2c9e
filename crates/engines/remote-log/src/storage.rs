//! A node's access to the tier: whole segments, and the caches that its logs read through.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ottla_commit_log::checkpoint::{format_epochs, parse_epochs};
use ottla_commit_log::producer_state::decode_snapshot;
use ottla_commit_log::{AbortedTxn, ExportedSegment, LocalStart};
use ottla_model::{LeaderEpoch, Millis, NodeId, Offset, Uuid};
use ottla_runtime::loops;
use ottla_runtime::pacer::Pacer;
use ottla_store::{BoxFuture, Store, StoreError, StoreErrorKind};
use ottla_tier::{IndexRanges, Manifest, ObjectKeys, PartitionId, RemoteSegment, SegmentObject};
use thiserror::Error;
use tokio::runtime::Handle;
use tokio::sync::Notify;

use crate::block::Block;
use crate::cache::{Cache, CacheUsage, Cached};
use crate::layout::Layout;
use crate::monitor::Monitor;

/// The limit on a segment's indexes. Kafka's defaults keep them below a tenth of it.
const INDEXES_BYTES_MAX: u64 = 256 << 20;

#[derive(Clone, Debug)]
pub struct RemoteConfig {
    /// The start of every key.
    pub prefix: String,
    /// The size of the plug-in's reads of the segments that this node uploads.
    pub chunk_bytes: u32,
    /// The memory for blocks and indexes, including those that are being loaded.
    pub cache_bytes: usize,
}

/// Why an operation on a segment failed.
#[derive(Debug, Error)]
pub enum RemoteError {
    /// Another attempt may succeed.
    #[error(transparent)]
    Store(StoreError),
    /// An object is missing or damaged. The text names it.
    #[error("{0}")]
    Damaged(Arc<str>),
}

impl RemoteError {
    pub(crate) fn damaged(key: &str, reason: impl std::fmt::Display) -> Self {
        Self::Damaged(format!("the object {key} is damaged: {reason}").into())
    }
}

impl From<StoreError> for RemoteError {
    fn from(error: StoreError) -> Self {
        match error.kind {
            StoreErrorKind::Missing => Self::Damaged(
                format!("the object {} is missing or incomplete: {}", error.key, error.cause).into(),
            ),
            _ => Self::Store(error),
        }
    }
}

pub struct RemoteStorage {
    pub(crate) store: Arc<Monitor>,
    pub(crate) config: RemoteConfig,
    /// By segment id and position.
    pub(crate) blocks: Arc<Cache<(Uuid, u64), Block>>,
    pub(crate) layouts: Arc<Cache<Uuid, Layout>>,
    /// The aborted transactions that overlap a segment, wherever their markers are.
    pub(crate) aborted: Arc<Cache<Uuid, Vec<AbortedTxn>>>,
    /// Notified when a load has ended, or the tier of a log has changed.
    pub(crate) changed: Arc<Notify>,
    pub(crate) fetches: Pacer,
    copies: Pacer,
}

impl Cached for Vec<AbortedTxn> {
    fn memory_bytes(&self) -> usize {
        size_of_val(&self[..])
    }
}

impl RemoteStorage {
    /// Returns a storage whose loads run on `runtime`.
    pub fn new(store: Arc<dyn Store>, config: RemoteConfig, runtime: &Handle) -> Arc<Self> {
        let (changed, sixteenth) = (Arc::new(Notify::new()), config.cache_bytes / 16);
        Arc::new(Self {
            store: Monitor::new(store),
            blocks: Cache::new(12 * sixteenth, changed.clone(), runtime.clone()),
            layouts: Cache::new(3 * sixteenth, changed.clone(), runtime.clone()),
            aborted: Cache::new(sixteenth, changed.clone(), runtime.clone()),
            config,
            changed,
            fetches: Pacer::default(),
            copies: Pacer::default(),
        })
    }

    pub fn store(&self) -> &Arc<Monitor> {
        &self.store
    }

    pub fn prefix(&self) -> &str {
        &self.config.prefix
    }

    /// Sets the limits on uploads and on downloads, in bytes per second.
    pub fn set_rates(&self, copy: u64, fetch: u64) {
        self.copies.set_rate(Some(copy));
        self.fetches.set_rate(Some(fetch));
    }

    /// Returns the memory of all caches, and the hits and misses of blocks.
    pub fn cache_usage(&self) -> CacheUsage {
        let indexes = self.layouts.usage().used_bytes + self.aborted.usage().used_bytes;
        let blocks = self.blocks.usage();
        CacheUsage { used_bytes: blocks.used_bytes + indexes, limit_bytes: self.config.cache_bytes, ..blocks }
    }

    /// Frees what no reader has used for a while. Call it periodically.
    pub fn trim(&self) {
        self.blocks.trim();
        self.layouts.trim();
        self.aborted.trim();
    }

    /// Writes, reads and deletes a small object, so that [`Monitor::outage`] says whether the store works.
    pub async fn probe(&self, node: NodeId) {
        let key = format!("{}_probe-{node}", self.config.prefix);
        if self.store.put(&key, Bytes::from_static(b"ottla")).await.is_ok() {
            // The monitor has recorded the outcomes.
            let _ = self.store.get(&key, None).await;
            let _ = self.store.delete(&key).await;
        }
    }

    pub(crate) fn keys(&self, segment: &RemoteSegment) -> ObjectKeys {
        ObjectKeys::new(&self.config.prefix, segment)
    }

    /// Writes the three objects of a segment. It may be repeated after a failure.
    pub async fn upload(
        &self,
        segment: &RemoteSegment,
        local: &Arc<ExportedSegment>,
    ) -> Result<(), StoreError> {
        self.copies.admit(local.size_bytes).await;
        let keys = self.keys(segment);
        let parts = |positions: Range<u64>| -> BoxFuture<'static, Result<Bytes, String>> {
            let local = local.clone();
            Box::pin(async move {
                let read = loops::run_long(move || local.read(positions)).await;
                read.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
            })
        };
        self.store.put_parts(&keys.of(SegmentObject::Log), local.size_bytes, &parts).await?;
        let epochs = format_epochs(&local.epochs);
        let indexes: [&[u8]; 5] = [
            &local.offset_index,
            &local.time_index,
            &local.producer_snapshot,
            epochs.as_bytes(),
            &local.txn_index,
        ];
        self.store.put(&keys.of(SegmentObject::Indexes), indexes.concat().into()).await?;
        let ranges = IndexRanges::consecutive(indexes.map(<[u8]>::len));
        let manifest = Manifest::encode(segment, self.config.chunk_bytes, &ranges);
        self.store.put(&keys.of(SegmentObject::Manifest), manifest.into()).await
    }

    /// Deletes the objects of a segment. The manifest goes first, so that it never describes objects that are gone.
    pub async fn delete(&self, segment: &RemoteSegment) -> Result<(), StoreError> {
        let keys = self.keys(segment);
        for object in [SegmentObject::Manifest, SegmentObject::Indexes, SegmentObject::Log] {
            self.store.delete(&keys.of(object)).await?;
        }
        Ok(())
    }

    /// Reads a segment's manifest, and checks it against the metadata.
    pub(crate) async fn manifest(&self, segment: &RemoteSegment) -> Result<Manifest, RemoteError> {
        let key = self.keys(segment).of(SegmentObject::Manifest);
        let manifest = Manifest::parse(&self.store.get(&key, None).await?);
        let manifest = manifest.map_err(|error| RemoteError::damaged(&key, error))?;
        let is_same =
            |it: &RemoteSegment| (it.id, it.start, it.end) == (segment.id, segment.start, segment.end);
        if manifest.chunks.file_bytes() != segment.size_bytes
            || !manifest.segment.as_ref().is_none_or(is_same)
        {
            return Err(RemoteError::damaged(&key, "it describes another segment"));
        } else if manifest.indexes.size_bytes() > INDEXES_BYTES_MAX {
            return Err(RemoteError::damaged(&key, format!("its indexes exceed {INDEXES_BYTES_MAX} bytes")));
        }
        Ok(manifest)
    }

    /// Reads a range of an object, which may be empty.
    pub(crate) async fn read(&self, key: &str, range: Range<u64>) -> Result<Bytes, RemoteError> {
        let len = range.end - range.start;
        let bytes = if len == 0 { Bytes::new() } else { self.store.get(key, Some(range)).await? };
        match bytes.len() as u64 == len {
            true => Ok(bytes),
            false => Err(RemoteError::damaged(key, format!("got {} bytes instead of {len}", bytes.len()))),
        }
    }

    /// Returns the state with which a replica continues after `segment`.
    pub async fn start_after(
        &self,
        segment: &RemoteSegment,
        log_start: Offset,
    ) -> Result<LocalStart, RemoteError> {
        let (ranges, key) =
            (self.manifest(segment).await?.indexes, self.keys(segment).of(SegmentObject::Indexes));
        let producer_snapshot = self.read(&key, ranges.producer_snapshot).await?;
        decode_snapshot(&producer_snapshot).map_err(|error| RemoteError::damaged(&key, error))?;
        let epochs = parse_epochs(&String::from_utf8_lossy(&self.read(&key, ranges.leader_epochs).await?));
        let epochs = epochs.map_err(|error| RemoteError::damaged(&key, error))?;
        if epochs.iter().rfind(|it| it.start_offset < segment.end).map_or(LeaderEpoch::NONE, |it| it.epoch)
            != segment.last_epoch()
        {
            return Err(RemoteError::damaged(&key, "its leader epochs disagree with the segment's"));
        }
        Ok(LocalStart { log_start, offset: segment.end, epochs, producer_snapshot })
    }
}

/// Returns the metadata for the copy `id` of a local segment.
pub fn describe(
    local: &ExportedSegment,
    id: Uuid,
    (topic, partition): (Arc<str>, PartitionId),
    broker: NodeId,
    now: Millis,
) -> RemoteSegment {
    let Range { start, end } = local.offsets;
    let first = local.epochs.partition_point(|it| it.start_offset <= start).max(1) - 1;
    let mut epochs: Vec<_> =
        local.epochs[first..].iter().map(|it| (it.epoch, it.start_offset.max(start))).collect();
    if epochs.is_empty() {
        // Kafka rejects a segment without epochs.
        epochs.push((LeaderEpoch::NONE, start));
    }
    RemoteSegment {
        id,
        topic,
        partition,
        start,
        end,
        broker,
        max_timestamp: local.max_timestamp,
        copied_at: now,
        epochs,
        size_bytes: local.size_bytes as u32,
        is_txn_index_empty: local.txn_index.is_empty(),
        custom_metadata: None,
    }
}
