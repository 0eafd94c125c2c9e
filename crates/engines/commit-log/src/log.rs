//! The log of one partition, as seen by its single writer.
//!
//! [`Log`] owns the segments, leader epochs and producer states of one partition directory, and every change to them.
//! Readers use [`LogView`] instead. The log knows nothing of replication: the caller sets the high watermark. No method
//! waits for the disk to become durable. Syncing, deleting and compacting are jobs (plain values with their file
//! handles) that run on any thread, and their outcomes are applied with `&mut self`.
//!
//! Invariants: appended batches have ascending offsets; nothing is published before its bytes are written; after a
//! storage error other than a full disk the log is offline and every call fails. `invariants` asserts the order of
//! offsets, segments and epochs.

mod announce;
mod append;
mod clean_end;
mod compare;
mod epochs;
mod epochs_file;
mod export;
mod extra_segments;
mod full_disk;
mod gaps;
mod invariants;
mod journalling;
mod load;
pub(crate) mod loader;
mod lost_end;
mod maintenance;
mod outdated;
mod preallocation;
mod recover;
mod reindex;
mod replay;
mod retention;
mod retries;
mod roll_marker;
mod snapshot_source;
mod stranded;
mod swap;
mod sync;
mod synced_part;
mod tiering;
mod topic_id;
mod truncate;
mod unknown_batches;
mod unlinked;

use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use arc_swap::ArcSwap;
use bytes::Bytes;
use ottla_model::{LeaderEpoch, Millis, Monotonic, Offset, ProducerEpoch, ProducerId, TopicPartition, Uuid};
use ottla_record::StampedBatch;
use parking_lot::Mutex;

use crate::checkpoint::EpochEntry;
use crate::config::LogConfig;
use crate::damage::Findings;
use crate::dir_shared::DirShared;
use crate::epoch_cache::EpochCache;
use crate::error::{AppendError, IoContext, StorageError};
use crate::file_cache::{AppendFile, FileCache};
use crate::index::{OffsetEntry, TimeEntry};
use crate::names::{self, offset_file};
use crate::producer_state::{
    ProducerState, ProducerStates, TransactionProtocol, VerificationGuard, encode_snapshot,
};
use crate::segment::Segment;
use crate::tail::{Tail, TailBudget};
use crate::view::{LogStatus, LogView};

pub use append::{AppendInfo, Staged};
pub use export::{ExportJob, ExportedIndexes, ExportedSegment};
use journalling::Journalling;
pub use loader::{LoadOptions, LoadReport};
pub use reindex::{ReindexJob, ReindexOutcome};
pub(crate) use replay::replay_batch;
pub use retention::DeleteJob;
use retries::RetryWindow;
use roll_marker::RollMarker;
pub(crate) use snapshot_source::SnapshotSource;
use sync::NameChanges;
pub use sync::{SyncJob, SyncKind, SyncOutcome};
pub use tiering::LocalStart;
pub use unlinked::UnlinkedFiles;

/// One partition's log, which has a single owner. The invariants of its fields hold while it is online.
#[derive(Debug)]
// The fields up to `config` are those of every append. In this order they share few cache lines.
#[repr(C, align(64))]
pub struct Log {
    /// What readers see. It includes no staged batch, only the epochs of such batches.
    view: LogView,
    /// The log directory, whose checkpoints are lowered before a truncation.
    dir: Arc<DirShared>,
    /// The offset after the last staged batch, or else the log end. Only truncating or discarding batches lowers it.
    next_offset: Offset,
    /// Every batch below it is synced. It is between the recovery point and the log end; only a truncation lowers it.
    synced_offset: Offset,
    /// The end of the last truncation that was left to a sync job, or 0.
    truncated_to: Offset,
    /// No marker that aborts a transaction's records is at or after this offset, unless it is synced.
    abort_end: Offset,
    /// When the last batch was staged, or else when the log was loaded.
    last_append: Millis,
    /// The position up to which the active segment's file is preallocated, or 0. Appends may pass it.
    allocated_to: u64,
    /// `None` unless the log has used the journal.
    journalling: Option<Box<Journalling>>,
    /// Whether the log may have had records after its present end.
    has_unknown_end: bool,
    /// Set whenever the producer states may have begun to lack batches. The next producer's append checks that.
    may_lack_batches: bool,
    /// See [`Self::is_outdated`].
    is_outdated: bool,
    /// The epoch of the last [`Self::become_leader`]. Truncation clears it, because only followers truncate.
    leader_epoch: Option<LeaderEpoch>,
    /// The state of the last of `segments`.
    active: Active,
    /// The batches between the log end and `next_offset`. All belong to the active segment.
    staged: StagedBatches,
    /// Where each leader epoch starts. Epochs increase, and start offsets never decrease. `view` has a copy.
    epochs: EpochCache,
    visits: maintenance::Visits,
    /// The producer states as of `next_offset`, so with the staged batches.
    producers: ProducerStates,
    /// The topic's current config.
    config: LogConfig,
    /// The partition's directory. It changes when the directory is renamed.
    path: PathBuf,
    /// `None` while `partition.metadata` is missing or damaged and no id has been set.
    topic_id: Option<Uuid>,
    /// Whether `partition.metadata` has yet to be written, because the disk was full.
    topic_id_dirty: bool,
    /// Never empty, and ordered by base offset. The last one is active, and is never compacted. `view` has a copy.
    segments: Vec<Arc<Segment>>,
    /// The part of the log whose batches a producer may still retry.
    retry_window: RetryWindow,
    /// Every segment that ends at or below it is in the tier. It is 0 until the owner has read the tier's metadata.
    tiered_offset: Offset,
    /// Every segment that ends at or below it is durable with its indexes and its producer snapshot.
    closed_synced_offset: Offset,
    /// The highest offset to which a checkpoint has begun to advance the recovery point, or 0.
    checkpoint_end: Offset,
    /// When the log was loaded.
    loaded_at: Millis,
    /// Offsets of the `.snapshot` files there are, ascending.
    snapshots: Vec<Offset>,
    /// The marker files of rolled segments that may not be durable.
    roll_markers: Vec<RollMarker>,
    /// See [`Self::lost_tail`].
    lost_tail: Option<Offset>,
    /// Whether the epoch checkpoint file is out of date.
    epochs_dirty: bool,
    epochs_file: epochs_file::EpochsFile,
    /// Changes to the file names in the log's directory.
    names: NameChanges,
    /// Changes to the name of the log's directory within its log directory.
    own_name: NameChanges,
    /// Incremented by each truncation, which invalidates the outcomes of earlier sync jobs.
    generation: u64,
    /// Segments renamed to `.deleted`, each with the time at which it may be removed, once that is known.
    deleted: Vec<(Option<Monotonic>, Arc<Segment>)>,
}

/// What is known of the segment that is written, staged batches included.
#[derive(Debug)]
struct Active {
    /// The segment itself, whose published size counts only written batches.
    segment: Arc<Segment>,
    /// The log file of `segment`.
    file: AppendFile,
    /// The file position of the next batch: the written bytes plus the staged ones.
    size: u64,
    /// The next batch gets an index entry if this exceeds `index.interval.bytes`.
    bytes_since_index_entry: u64,
    /// The largest timestamp, with the last offset of the first batch that has it.
    max_timestamp: TimeEntry,
    /// The timestamp of the last time index entry, or -1. The next entry's must be greater.
    last_indexed_timestamp: Millis,
    /// The first batch's largest timestamp, from which `segment.ms` counts. Negative if there is none.
    first_timestamp: Millis,
    /// How much earlier than `segment.ms` the segment rolls.
    roll_jitter_ms: i64,
}

/// Batches accepted and not yet written. The vectors are reused.
#[derive(Debug, Default)]
struct StagedBatches {
    /// In offset order, without overlaps.
    batches: Vec<StampedBatch>,
    /// The file position of the first batch, which is the written size of the segment. Stale without batches.
    position: u64,
    /// The offset index entries of `batches`. They are added to the index after the batches are written.
    index: Vec<OffsetEntry>,
    /// The same for the time index.
    time_index: Vec<TimeEntry>,
    /// The leader epochs to restore if `batches` are discarded. `None` unless one of them has added an epoch.
    epochs_before: Option<EpochCache>,
}

/// The writer can use all read methods.
impl Deref for Log {
    type Target = LogView;

    fn deref(&self) -> &LogView {
        &self.view
    }
}

impl Log {
    /// A handle for readers.
    pub fn view(&self) -> LogView {
        self.view.clone()
    }

    pub fn topic_id(&self) -> Option<Uuid> {
        self.topic_id
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn config(&self) -> &LogConfig {
        &self.config
    }

    /// Applies a changed config.
    pub fn set_config(&mut self, config: LogConfig) {
        if config.segment_jitter_ms != self.config.segment_jitter_ms {
            self.active.roll_jitter_ms =
                roll_jitter(&config, &self.shared.partition, self.active.segment.base_offset);
        }
        if config.verify_age_ms != self.config.verify_age_ms {
            self.set_verify_age(config.verify_age_ms);
        }
        self.config = config;
        self.apply_tiering();
        self.maintain_by(Monotonic(i64::MIN));
    }

    /// Returns the offset below which every batch is synced in its segment. See also [`Self::durable_offset`].
    pub fn synced_offset(&self) -> Offset {
        self.synced_offset
    }

    /// Returns whether a power failure could take the marker of an aborted transaction.
    pub fn has_unsynced_abort(&self) -> bool {
        self.durable_offset() < self.abort_end.min(self.log_end_offset())
    }

    /// Sets the high watermark, clamped between the log start offset and the log end offset.
    pub fn set_high_watermark(&mut self, offset: Offset) {
        let offset = offset.min(self.log_end_offset()).max(self.log_start_offset());
        if offset != self.high_watermark() {
            self.shared.high_watermark.store(offset.0, Ordering::Release);
            self.update_last_stable_offset();
        }
    }

    fn update_last_stable_offset(&mut self) {
        let high_watermark = self.high_watermark();
        let first_unstable = self.producers.first_unstable_offset(high_watermark);
        let stable = first_unstable.map_or(high_watermark, |offset| offset.min(high_watermark));
        self.shared
            .last_stable
            .store(stable.max(self.log_start_offset().min(high_watermark)).0, Ordering::Release);
        self.assert_offsets();
    }

    pub fn epochs(&self) -> &EpochCache {
        &self.epochs
    }

    pub fn latest_epoch(&self) -> Option<EpochEntry> {
        self.epochs.latest()
    }

    /// Notes that this node leads in `epoch` from the log end on. Called on becoming leader, before any append.
    pub fn become_leader(&mut self, epoch: LeaderEpoch) {
        self.leader_epoch = Some(epoch);
        self.accept_gaps();
        if self.epochs.epoch_of(self.next_offset + -1).is_some_and(|last| last > epoch) {
            self.note_unordered_epochs(self.next_offset);
        }
        self.assign_epoch(epoch, self.next_offset);
    }

    fn assign_epoch(&mut self, epoch: LeaderEpoch, start_offset: Offset) {
        if self.epochs.assign(epoch, start_offset) {
            self.publish_epochs();
        }
    }

    fn publish_epochs(&mut self) {
        self.assert_epochs();
        self.epochs_dirty = true;
        self.shared.epochs.store(Arc::new(self.epochs.clone()));
    }

    pub fn producers(&self) -> &ProducerStates {
        &self.producers
    }

    /// For DescribeProducers.
    pub fn active_producers(&self) -> impl Iterator<Item = &ProducerState> {
        self.producers.iter()
    }

    /// Starts or joins the verification of a producer's transaction (KIP-890), for a batch that begins with `sequence`.
    /// The caller queries the transaction coordinator and passes the guard with its append.
    ///
    /// Returns `None` if the transaction is already open in this log, or if verification is disabled. Version 2 of the
    /// protocol cannot disable it, because the same query adds the partition to the transaction.
    ///
    /// Errors: [`AppendError::InvalidProducerEpoch`].
    pub fn start_verification(
        &mut self,
        producer: (ProducerId, ProducerEpoch),
        sequence: i32,
        protocol: TransactionProtocol,
        now: Millis,
    ) -> Result<Option<VerificationGuard>, AppendError> {
        if protocol == TransactionProtocol::V1 && !self.config.transaction_verification {
            return Ok(None);
        }
        self.producers.start_verification(producer, sequence, protocol, now)
    }

    /// Returns `result`, and takes the log offline if it is an error.
    fn or_offline<T>(&self, result: Result<T, StorageError>) -> Result<T, StorageError> {
        if let Err(error) = &result {
            self.shared.go_offline(error);
        }
        result
    }

    fn check_online(&self) -> Result<(), StorageError> {
        self.shared.offline_cause.get().map_or(Ok(()), |cause| Err(StorageError::Offline(cause.clone())))
    }

    fn publish_segments(&mut self) {
        self.assert_segments();
        self.may_lack_batches = true;
        self.shared.segments.store(Arc::new(self.segments.clone()));
    }

    /// Makes `segment`, the last one, the active one, and says what is in it.
    fn activate(&mut self, segment: Arc<Segment>, next_offset: Offset) -> Result<(), StorageError> {
        assert!(
            next_offset >= segment.base_offset,
            "{}: log end {next_offset} is below the base offset {} of the active segment",
            self.partition(),
            segment.base_offset,
        );
        let last_indexed = segment.last_time_entry()?;
        self.active = Active {
            size: segment.size_bytes(),
            bytes_since_index_entry: 0,
            max_timestamp: segment.max_timestamp()?,
            last_indexed_timestamp: last_indexed.map_or(Millis::NONE, |entry| entry.timestamp),
            first_timestamp: segment.first_timestamp()?,
            roll_jitter_ms: roll_jitter(&self.config, &self.shared.partition, segment.base_offset),
            segment: segment.clone(),
            file: AppendFile::default(),
        };
        segment.set_active();
        segment.rewritten_end.store(0, Ordering::Relaxed);
        if let Some(journalling) = &mut self.journalling {
            journalling.activate(next_offset);
        }
        self.allocated_to = 0;
        self.next_offset = next_offset;
        self.shared.tail.lock().reset(segment, next_offset);
        self.shared.log_end.store(next_offset.0, Ordering::Release);
        Ok(())
    }

    /// Begins a new segment at the log end; an empty active segment stays.
    fn roll(&mut self, now: Millis) -> Result<(), StorageError> {
        let base_offset = self.next_offset;
        if self.active.size == 0 && self.active.segment.base_offset == base_offset {
            return Ok(());
        }
        let old = self.active.segment.clone();
        if self.allocated_to > self.active.size
            && let Some(file) = old.file_unless_missing()?
        {
            file.release().during("truncate", || old.log.path())?;
        }
        // Apache Kafka trusts the indexes of a segment that ends at the recovery point.
        if self.recovery_point().max(self.checkpoint_end) < self.log_end_offset() {
            old.close_indexes()?;
        } else {
            old.become_inactive()?;
        }
        self.mark_roll()?;
        let segment = Arc::new(Segment::create(&self.dir.context.files, &self.path, base_offset, now)?);
        self.names.changed();
        self.segments.push(segment.clone());
        self.publish_segments();
        self.activate(segment, base_offset)?;
        if let Some(backlog) = self.dir.backlog.get() {
            let is_full = old.size_bytes() > u64::from(self.config.segment_bytes) / 2;
            backlog.note_roll(&self.shared, &old.log, is_full.then(|| old.size_bytes()));
        }
        // This comes last, because a snapshot at which no segment begins is evidence that the log was synced.
        self.write_snapshot()
    }

    /// Writes a producer snapshot at the log end, unless there is one (not synced).
    fn write_snapshot(&mut self) -> Result<(), StorageError> {
        let offset = self.next_offset;
        if self.snapshots.last() == Some(&offset) || offset == Offset::ZERO {
            return Ok(());
        }
        let (path, bytes) = self.snapshot_file(offset);
        let disk = self.dir.context.files.disk();
        let written = disk
            .open(&path, crate::disk::OpenMode::CreateEmpty)
            .and_then(|file| file.write_all_at(&bytes, 0));
        if written.is_err() {
            let _ = disk.remove_file(&path);
        }
        written.during("write", || path)?;
        self.snapshots.push(offset);
        self.names.changed();
        Ok(())
    }

    fn snapshot_file(&self, offset: Offset) -> (PathBuf, Bytes) {
        let bytes = encode_snapshot(&self.producers.to_snapshot(self.retry_window_start()));
        (self.path.join(offset_file(offset, names::SNAPSHOT)), bytes.into())
    }

    /// The directory was renamed (to `-delete`, `-stray`, or from `-future`).
    pub(crate) fn moved_to(&mut self, path: PathBuf) {
        for segment in self.segments.iter().chain(self.deleted.iter().map(|(_, segment)| segment)) {
            segment.handles().into_iter().for_each(|handle| handle.moved_to(&path));
        }
        self.path = path;
    }

    pub(crate) fn segments(&self) -> &[Arc<Segment>] {
        &self.segments
    }

    fn is_base_offset(&self, offset: Offset) -> bool {
        self.segments.binary_search_by_key(&offset, |segment| segment.base_offset).is_ok()
    }

    /// Returns the findings in all logs of the process.
    pub fn findings(&self) -> &Findings {
        self.files().findings()
    }

    /// Returns an offset below which the metadata log was committed before it was opened.
    pub fn listed_end(&self) -> Offset {
        self.dir.with_stored_checks(|file| {
            file.logs.get(self.partition()).map_or(Offset::ZERO, |log| log.synced_end)
        })
    }

    /// Raises [`Self::listed_end`] now, instead of at the directory's next checkpoint.
    pub fn list_end(&self) -> Result<(), StorageError> {
        self.dir.checkpoint_checks()
    }

    pub(crate) fn files(&self) -> &Arc<FileCache> {
        &self.dir.context.files
    }

    /// Returns a counter that changes with every truncation.
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// Writes the directory's `.ottla-checks`.
    pub(crate) fn checkpoint_checks(&self) -> Result<(), StorageError> {
        self.dir.checkpoint_checks()
    }
}

/// Spreads rolls by time: deterministic per partition and segment, in `[0, min(segment.jitter.ms, segment.ms))`.
fn roll_jitter(config: &LogConfig, partition: &TopicPartition, base_offset: Offset) -> i64 {
    let bound = config.segment_jitter_ms.min(config.segment_ms);
    if bound <= 0 {
        return 0;
    }
    let hash =
        partition.topic.bytes().fold(partition.partition as u64 ^ base_offset.0 as u64, |hash, byte| {
            (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3)
        });
    (hash % bound as u64) as i64
}

fn new_view(
    partition: TopicPartition,
    segments: Vec<Arc<Segment>>,
    tails: &Arc<TailBudget>,
    active: &Arc<Segment>,
    log_start: Offset,
    log_end: Offset,
) -> LogView {
    let shared = LogStatus {
        partition,
        tail: Mutex::new(Tail::new(tails.clone(), active.clone(), log_end)),
        segments: ArcSwap::from_pointee(segments),
        epochs: ArcSwap::from_pointee(EpochCache::default()),
        log_start: log_start.0.into(),
        pending_start: 0.into(),
        is_tiered: false.into(),
        stores_log_start: false.into(),
        is_start_assumed: false.into(),
        log_end: log_end.0.into(),
        high_watermark: log_start.0.into(),
        last_stable: log_start.0.into(),
        recovery_point: log_start.0.into(),
        unconfirmed_gap: Offset::MAX.0.into(),
        dirty_bytes: 0.into(),
        maintenance_at: i64::MIN.into(),
        offline_cause: Default::default(),
        integrity: Default::default(),
    };
    LogView { shared: Arc::new(shared) }
}
