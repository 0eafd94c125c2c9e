//! A node's access to the tier: whole segments, and the caches that its logs read through.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use ottla_backup::{Lease, Marker};
use ottla_commit_log::checkpoint::parse_epochs;
use ottla_commit_log::producer_state::{SnapshotEntry, decode_snapshot, encode_snapshot};
use ottla_commit_log::{AbortedTxn, LocalStart};
use ottla_model::{LeaderEpoch, NodeId, Offset, Uuid};
use ottla_runtime::pacer::Pacer;
use ottla_store::{Store, StoreError, StoreErrorKind};
use ottla_tier::{Manifest, ObjectKeys, RemoteSegment, SegmentObject};
use thiserror::Error;
use tokio::runtime::Handle;
use tokio::sync::Notify;

use crate::block::Block;
use crate::buffers::PartBuffers;
use crate::cache::{Cache, CacheUsage, Cached};
use crate::layout::Layout;
use crate::monitor::Monitor;

/// Follows the prefix in the key with which a node tests the store.
const PROBE: &str = "_probe-";
/// Follows the key of a manifest that an operator has given up.
const GIVEN_UP: &str = ".given-up";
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
    pub(crate) copies: Pacer,
    pub(crate) buffers: Arc<PartBuffers>,
    /// Whether this may be another store than the cluster's, in which a missing object means nothing.
    is_doubted: AtomicBool,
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
        let probes = vec![
            format!("{}{PROBE}", config.prefix),
            Marker::root(&config.prefix),
            Lease::root(&config.prefix),
        ];
        Arc::new(Self {
            store: Monitor::with_probes(store, probes),
            blocks: Cache::new(12 * sixteenth, changed.clone(), runtime.clone()),
            layouts: Cache::new(3 * sixteenth, changed.clone(), runtime.clone()),
            aborted: Cache::new(sixteenth, changed.clone(), runtime.clone()),
            config,
            changed,
            fetches: Pacer::default(),
            copies: Pacer::default(),
            buffers: Arc::default(),
            is_doubted: AtomicBool::new(false),
        })
    }

    pub fn store(&self) -> &Arc<Monitor> {
        &self.store
    }

    pub fn prefix(&self) -> &str {
        &self.config.prefix
    }

    /// Sets whether the store may be another than the cluster's. Readers then wait for an object that is missing.
    pub fn set_doubted(&self, is_doubted: bool) {
        self.is_doubted.store(is_doubted, Ordering::Relaxed);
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
        self.buffers.trim();
    }

    /// Writes, reads and deletes a small object, so that [`Monitor::outage`] says whether the store works.
    pub async fn probe(&self, node: NodeId) {
        let key = format!("{}{PROBE}{node}", self.config.prefix);
        if self.store.put(&key, Bytes::from_static(b"ottla")).await.is_ok() {
            // The monitor has recorded the outcomes.
            let _ = self.store.get(&key, None).await;
            let _ = self.store.delete(&key).await;
        }
    }

    pub(crate) fn keys(&self, segment: &RemoteSegment) -> ObjectKeys {
        ObjectKeys::new(&self.config.prefix, segment)
    }

    /// Deletes one object of a segment. The manifest must go first, so that it never describes objects that are gone.
    pub async fn delete(&self, segment: &RemoteSegment, object: SegmentObject) -> Result<(), StoreError> {
        self.store.delete(&self.keys(segment).of(object)).await
    }

    /// Renames the manifest of a segment, so that nothing finds it again. Its other objects stay.
    pub async fn give_up(&self, segment: &RemoteSegment) -> Result<(), StoreError> {
        let key = self.keys(segment).of(SegmentObject::Manifest);
        self.store.put(&format!("{key}{GIVEN_UP}"), self.store.get(&key, None).await?).await?;
        self.store.delete(&key).await
    }

    /// Returns whether the store has all objects of a segment.
    pub async fn has(&self, segment: &RemoteSegment) -> Result<bool, StoreError> {
        Ok(self.has_object(segment, SegmentObject::Manifest).await?
            && self.has_object(segment, SegmentObject::Indexes).await?
            // A segment that is one gap has no first byte to read.
            && (segment.size_bytes == 0 || self.has_object(segment, SegmentObject::Log).await?))
    }

    async fn has_object(&self, segment: &RemoteSegment, object: SegmentObject) -> Result<bool, StoreError> {
        match self.store.get(&self.keys(segment).of(object), Some(0..1)).await {
            Err(error) if error.kind == StoreErrorKind::Missing => Ok(false),
            result => result.map(|_| true),
        }
    }

    async fn get(&self, key: &str, range: Option<Range<u64>>) -> Result<Bytes, RemoteError> {
        self.store.get(key, range).await.map_err(|error| match error.kind {
            _ if self.is_doubted.load(Ordering::Relaxed) => RemoteError::Store(error),
            _ if self.store.is_lasting(&error) => {
                RemoteError::Damaged(format!("the object {key} cannot be read: {}", error.cause).into())
            }
            _ => error.into(),
        })
    }

    /// Reads a segment's manifest, and checks it against the metadata.
    pub(crate) async fn manifest(&self, segment: &RemoteSegment) -> Result<Manifest, RemoteError> {
        let key = self.keys(segment).of(SegmentObject::Manifest);
        let manifest = Manifest::parse(&self.get(&key, None).await?);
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
        let bytes = if len == 0 { Bytes::new() } else { self.get(key, Some(range)).await? };
        match bytes.len() as u64 == len {
            true => Ok(bytes),
            false => Err(RemoteError::damaged(key, format!("got {} bytes instead of {len}", bytes.len()))),
        }
    }

    /// Expires the producers in the snapshot of a segment that another copy of the cluster has written, so that no
    /// replica takes a new owner of an id for the old one. Open transactions keep their first offsets.
    pub async fn expire_producers(&self, segment: &RemoteSegment) -> Result<(), RemoteError> {
        let (ranges, key) =
            (self.manifest(segment).await?.indexes, self.keys(segment).of(SegmentObject::Indexes));
        let mut indexes = Vec::from(self.get(&key, None).await?);
        let place = ranges.producer_snapshot.start as usize..ranges.producer_snapshot.end as usize;
        let snapshot = indexes.get_mut(place).ok_or_else(|| RemoteError::damaged(&key, "it is too short"))?;
        let producers = decode_snapshot(snapshot).map_err(|error| RemoteError::damaged(&key, error))?;
        let expire = |it: SnapshotEntry| SnapshotEntry {
            epoch: 0,
            last_sequence: -1,
            last_offset: -1,
            offset_delta: 0,
            timestamp: 0,
            coordinator_epoch: -1,
            ..it
        };
        let expired = encode_snapshot(&Vec::from_iter(producers.into_iter().map(expire)));
        // With the same size the manifest stays valid, so one write replaces the snapshot.
        if expired.len() != snapshot.len() {
            return Err(RemoteError::damaged(&key, "its producer snapshot has an unexpected size"));
        }
        snapshot.copy_from_slice(&expired);
        Ok(self.store.put(&key, indexes.into()).await?)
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
