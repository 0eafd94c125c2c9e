//! Logs whose directories are missing: what a log directory still knows of them, and what takes their place.
//!
//! An only replica whose directory is missing and not listed exactly is `lost` if the metadata assigns it to a log
//! directory that the broker lacks, if its log directory has no `replication-offset-checkpoint`, or if that file has an
//! offset for it. A start creates that file at once. A log that an operator moves to another log directory takes its
//! exact entry along.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use ottla_model::{Millis, Offset, TopicPartition, Uuid};

use crate::checkpoint::{self, OffsetCheckpoint, REPLICATION_CHECKPOINT};
use crate::damage::Proof;
use crate::disk::write_file_atomically;
use crate::epoch_cache::EpochCache;
use crate::error::{IoContext, StorageError};
use crate::listing::format::{ListedDamage, ListedLog, ListedSegment, ScrubState};
use crate::listing::replacement_marker::ReplacementMarker;
use crate::log_dir::LogDir;
use crate::names::{self, PartitionDir};
use crate::segment::{Segment, Staleness};
use crate::text_file::{read_lossy, read_topic_id};

/// What a log directory shows of its logs before they are loaded.
#[derive(Debug)]
pub struct Traces {
    /// The partitions that have files of a log here.
    pub stored: BTreeSet<TopicPartition>,
    /// The partitions whose directory has no files of a log. A power failure can leave a new log in that state.
    pub bare: BTreeSet<TopicPartition>,
    /// The partitions that have files of a future log, each with its topic id if that can be read.
    pub futures: BTreeMap<TopicPartition, Option<Uuid>>,
    /// The logs of an exact listing.
    pub listed: Option<BTreeMap<TopicPartition, ListedTrace>>,
    /// The logs of a listing that is not exact, as after an interrupted start. Each has existed, with this topic id.
    pub once_listed: BTreeMap<TopicPartition, Uuid>,
    /// The logs that were created after the listing.
    pub unlisted: BTreeSet<TopicPartition>,
    /// The checkpointed high watermarks, or `None` if no broker has used the directory.
    pub high_watermarks: Option<OffsetCheckpoint>,
    /// See [`LogDir::other_dirs`].
    pub other_dirs: BTreeSet<Uuid>,
}

/// What an exact listing shows of a log.
#[derive(Clone, Copy, Debug)]
pub struct ListedTrace {
    pub topic_id: Uuid,
    pub synced_end: Offset,
    pub may_have_records: bool,
    /// Whether it had already lost its last records, or had replaced a lost log.
    pub has_lost_end: bool,
}

impl LogDir {
    /// Reads the traces. It must follow [`Self::begin_run`], and precede [`Self::load_all`].
    pub fn traces(&self) -> Result<Traces, StorageError> {
        let (mut stored, mut bare, mut futures) = (BTreeSet::new(), BTreeSet::new(), BTreeMap::new());
        for entry in self.disk().list(self.path()).during("list", || self.path().to_owned())? {
            let path = self.path().join(&entry.name);
            let (partition, is_future) = match PartitionDir::parse(&entry.name).filter(|_| entry.is_dir) {
                Some(PartitionDir::Live(partition)) => (partition, false),
                Some(PartitionDir::Future(partition)) => (partition, true),
                _ => continue,
            };
            let has_files = self.disk().modified_ms(&path.join(names::PARTITION_METADATA)).is_ok()
                || self.has_log_files(&path)?;
            if has_files && is_future {
                futures.insert(partition, read_topic_id(self.disk(), &path)?);
            } else if has_files {
                stored.insert(partition);
            } else if !is_future {
                bare.insert(partition);
            }
        }
        let (is_clean, is_of_last_run) = (self.clean_marker()?.is_some(), self.is_listing_of_last_run());
        let listed = self.shared.with_stored_checks(|file| {
            let logs = file.logs.iter().map(|(partition, log)| {
                let (topic_id, synced_end) = (log.topic_id, log.synced_end);
                let has_lost_end = log.is_replacement || log.lost_end > synced_end;
                let may_have_records = is_of_last_run || has_lost_end || synced_end > Offset::ZERO;
                (partition.clone(), ListedTrace { topic_id, synced_end, may_have_records, has_lost_end })
            });
            (is_of_last_run || is_clean && file.shutdown.is_some()).then(|| logs.collect())
        });
        let once_listed = self.shared.with_stored_checks(|file| {
            let logs = file.logs.iter().filter(|_| listed.is_none());
            logs.map(|(partition, log)| (partition.clone(), log.topic_id)).collect()
        });
        let text = read_lossy(self.disk(), &self.path().join(REPLICATION_CHECKPOINT))?;
        let high_watermarks = text.map(|text| checkpoint::parse_offsets(&text).unwrap_or_default());
        Ok(Traces {
            stored,
            bare,
            futures,
            listed,
            once_listed,
            unlisted: self.shared.new_logs()?,
            high_watermarks,
            other_dirs: self.other_dirs()?,
        })
    }

    /// Takes over the entry of a log that an operator has moved here from `source`, whose listing is exact. The
    /// journal of `source` then writes to the log here. Neither directory may be loaded yet.
    pub fn adopt_entry(&self, source: &LogDir, partition: &TopicPartition) {
        let entry = source.shared.with_stored_checks(|file| file.logs.get(partition).cloned());
        self.shared.with_stored_checks(|file| file.logs.extend(entry.map(|it| (partition.clone(), it))));
        self.shared.listing.lock().adopted.insert(partition.clone(), Arc::downgrade(&source.shared));
        source.shared.listing.lock().moved_to.insert(partition.clone(), self.path().to_owned());
    }

    /// Creates a directory without segments for a listed log that is lost. [`Self::load_all`] then reports the listed
    /// offsets as lost, and the log does not reuse them.
    pub fn replace_listed_log(&self, partition: &TopicPartition, topic_id: Uuid) -> Result<(), StorageError> {
        let path = self.create_dir_of(partition)?.join(names::PARTITION_METADATA);
        let text = checkpoint::format_partition_metadata(topic_id);
        write_file_atomically(self.disk(), &path, text.as_bytes()).during("write", || path)
    }

    /// Creates empty logs that are [replacements](crate::LogStatus::is_replacement) once they are loaded, each given as
    /// a partition and its topic id.
    pub fn create_replacements(&self, logs: &[(TopicPartition, Uuid)]) -> Result<(), StorageError> {
        for (partition, topic_id) in logs {
            // The marker comes first, because a directory without it would pass for an empty log.
            let marker = ReplacementMarker { end: Offset::ZERO, reached: Offset::ZERO };
            marker.create(self.disk(), &self.create_dir_of(partition)?)?;
            self.replace_listed_log(partition, *topic_id)?;
        }
        if logs.is_empty() {
            return Ok(());
        }
        self.disk().sync_dir(self.path()).during("sync", || self.path().to_owned())
    }

    /// Creates empty logs in place of lost logs that the listing does not have. Each is given as a partition, its topic
    /// id and an end offset. The offsets below that end are recorded as lost, and later ones may be lost too.
    ///
    /// Each is also a replacement, because the load may not trust its entry, and the journal may add later batches.
    pub fn replace_unlisted_logs(
        &self,
        logs: &[(TopicPartition, Uuid, Offset)],
        now: Millis,
    ) -> Result<(), StorageError> {
        if logs.is_empty() {
            return Ok(());
        }
        // The entries come first, because a directory without one would pass for an empty log.
        let entries = logs.iter().map(|(name, topic_id, end)| (name.clone(), lost_log(*topic_id, *end, now)));
        self.shared.with_stored_checks(|file| file.logs.extend(entries));
        self.checkpoint_checks()?;
        for (partition, topic_id, end) in logs {
            let path = self.create_dir_of(partition)?;
            ReplacementMarker { end: Offset::ZERO, reached: *end }.create(self.disk(), &path)?;
            for base_offset in [*end, Offset::ZERO] {
                Segment::create(&self.shared.context.files, &path, base_offset, now)?;
            }
            self.replace_listed_log(partition, *topic_id)?;
        }
        self.disk().sync_dir(self.path()).during("sync", || self.path().to_owned())
    }

    fn create_dir_of(&self, partition: &TopicPartition) -> Result<PathBuf, StorageError> {
        let path = self.path().join(partition.to_string());
        self.disk().create_dir(&path).during("create", || path.clone()).map(|()| path)
    }
}

/// Returns the entry of a log that consists of a gap.
fn lost_log(topic_id: Uuid, end: Offset, now: Millis) -> ListedLog {
    let empty = |base_offset| ListedSegment {
        base_offset,
        size: 0,
        txn_digest: Default::default(),
        is_txn_index_damaged: false,
        staleness: Staleness::Current,
        rewritten_end: Offset::ZERO,
    };
    let gap =
        ListedDamage { offsets: Offset::ZERO..end, since: now, is_gap: true, proof: Proof::OpenEndedLoss };
    ListedLog {
        topic_id,
        log_start: Offset::ZERO,
        synced_end: end,
        lost_end: Offset::ZERO,
        is_replacement: false,
        epochs_checksum: EpochCache::default().checksum(),
        gaps: Default::default(),
        scrub: ScrubState { known_since: now, ..ScrubState::default() },
        segments: vec![empty(Offset::ZERO), empty(end)],
        damage: vec![gap],
    }
}
