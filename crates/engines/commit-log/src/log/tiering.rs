//! The two starts of a tiered log: the log start offset, and the first local segment after it.
//!
//! The log knows nothing of the tier itself. Its owner reports how much is there, and supplies the state at the tier's
//! end when a replica starts from it.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use ottla_model::{Millis, Offset};

use super::snapshot_source::SnapshotSource;
use super::{Active, Log};
use crate::checkpoint::EpochEntry;
use crate::config::Tiering;
use crate::disk::{read_file, write_file_atomically};
use crate::epoch_cache::EpochCache;
use crate::error::{IoContext, StorageError, unless_disk_full};
use crate::names::{self, offset_file};
use crate::producer_state::{ProducerStates, decode_snapshot};

/// How long after loading a log is not rolled by the clock, unless `segment.ms` is shorter. The age of its records is
/// an estimate then, and a broker that starts has other work than copying all its active segments.
const ROLL_DELAY_AFTER_LOAD_MS: i64 = 300_000;

/// The state with which a log begins whose earlier records are only in the tier.
#[derive(Clone, Debug)]
pub struct LocalStart {
    pub log_start: Offset,
    /// The base offset of the first local segment. It is at least `log_start`.
    pub offset: Offset,
    /// The leader epochs below `offset`.
    pub epochs: Vec<EpochEntry>,
    /// The contents of the producer snapshot at `offset`.
    pub producer_snapshot: Bytes,
}

impl Log {
    /// Records that the tier has every offset from the first segment up to `offset`. A truncation resets it.
    ///
    /// It counts only up to the recovery point, because leader epochs that are not durable could not be recovered
    /// without their segments.
    pub fn set_tiered_offset(&mut self, offset: Offset) {
        self.tiered_offset = offset.min(self.recovery_point());
    }

    /// Records that the log start offset is right, so that checkpoints have it from now on.
    pub fn confirm_log_start(&mut self) {
        self.shared.is_start_assumed.store(false, Ordering::Release);
    }

    /// Lowers the log start offset of a tiered log durably, to records that its owner has found in the tier.
    pub fn lower_log_start(&mut self, offset: Offset) -> Result<(), StorageError> {
        self.check_online()?;
        if !self.is_tiered() || !(Offset::ZERO..self.log_start_offset()).contains(&offset) {
            return Ok(());
        }
        self.shared.log_start.store(offset.0, Ordering::Release);
        self.update_last_stable_offset();
        self.dir.lower_log_start(self.partition(), offset)
    }

    /// Rolls the active segment if its first record was appended `age_ms` ago, whatever the timestamps of the
    /// records are. Returns the milliseconds until that can be due again.
    pub fn roll_by_clock(&mut self, age_ms: i64, now: Millis) -> Result<i64, StorageError> {
        self.check_online()?;
        let Active { segment, size, first_timestamp, roll_jitter_ms, .. } = &self.active;
        let roll_ms = age_ms.saturating_sub(*roll_jitter_ms);
        // The clock may have been set back.
        self.loaded_at = self.loaded_at.min(now);
        segment.first_append.fetch_min(now.0, Ordering::Relaxed);
        let mut first_append = segment.first_append();
        // After a restart, the time of the file is that of the last append.
        if first_append < self.loaded_at && *first_timestamp >= Millis(0) {
            first_append = first_append.min(*first_timestamp);
        }
        let wait = |period: i64, since: Millis| period.saturating_sub((now - since).max(0));
        let wait_ms =
            wait(roll_ms, first_append).max(wait(roll_ms.min(ROLL_DELAY_AFTER_LOAD_MS), self.loaded_at));
        if *size == 0 {
            return Ok(roll_ms);
        } else if wait_ms > 0 {
            return Ok(wait_ms);
        }
        let rolled = if self.may_create_files() { self.roll_unless_full(now) } else { Ok(()) };
        self.or_offline(rolled).map(|()| roll_ms)
    }

    /// Adds the epochs that precede the known ones, after their file was lost. The others of `epochs` must be this
    /// log's own, with a first one that may start earlier.
    pub fn prepend_epochs(&mut self, epochs: &[EpochEntry]) {
        let Some(last) = epochs.last() else { return };
        let later = self.epochs.entries().iter().filter(|it| it.epoch > last.epoch);
        self.epochs = EpochCache::new(epochs.iter().chain(later).copied().collect());
        self.epochs.truncate_from_start(self.log_start_offset());
        self.publish_epochs();
    }

    /// Removes everything, and continues after records that are only in the tier. A crash leaves a prefix of the old
    /// log, an empty log at the log start offset, or the result.
    ///
    /// Errors: [`StorageError::Corrupt`] for an invalid snapshot; the log is then unchanged. After any other error the
    /// log is offline.
    pub fn restart_after_tier(&mut self, start: &LocalStart, now: Millis) -> Result<(), StorageError> {
        self.check_online()?;
        let snapshot_path = self.path.join(offset_file(start.offset, names::SNAPSHOT));
        let producers = decode_snapshot(&start.producer_snapshot)
            .map_err(|error| StorageError::corrupt(&snapshot_path, error.to_string()))?;
        if !self.may_create_files() {
            return Err(StorageError::Full(self.dir.path.clone()));
        }
        self.keep_unknown_end()?;
        let log_start = if self.is_tiered() { start.log_start.min(start.offset) } else { start.offset };
        let mut restart = || {
            if self.stores_log_start() {
                self.store_pending_start(log_start)?;
            }
            self.remove_all(start.offset)?;
            self.epochs = EpochCache::new(start.epochs.clone());
            self.epochs.truncate_from_end(start.offset);
            self.epochs.truncate_from_start(log_start);
            let disk = self.dir.context.files.disk();
            disk.sync_dir(&self.path).during("sync", || self.path.clone())?;
            self.epochs_file.replace(disk, &self.path, self.epochs.entries())?;
            write_file_atomically(disk, &snapshot_path, &start.producer_snapshot)
                .during("write", || snapshot_path.clone())?;
            self.snapshots.push(start.offset);
            self.producers =
                ProducerStates::from_snapshot(&producers, now, self.config.producer_id_expiration_ms);
            self.restart_at(log_start, start.offset, now)
        };
        let result = restart();
        self.or_offline(result)
    }

    /// Returns the state with which a copy of this log begins. It may read a snapshot.
    pub fn local_start(&self, now: Millis) -> Result<LocalStart, StorageError> {
        let offset = self.segments[0].base_offset;
        Ok(LocalStart {
            log_start: self.log_start_offset().min(offset),
            offset,
            epochs: self.epochs.entries().to_vec(),
            producer_snapshot: SnapshotSource::of(self, offset, now).read()?,
        })
    }

    /// Makes sure that a valid producer snapshot at `offset` is durable, before the segments below it are deleted or
    /// compacted.
    ///
    /// A crash or a full disk can leave a segment without one. Recovery would then take a transaction that began in the
    /// tier to begin at `offset`, and if that is aborted, its earlier records would be read as committed.
    pub(crate) fn keep_snapshot(&mut self, offset: Offset, now: Millis) -> Result<(), StorageError> {
        let bytes = SnapshotSource::of(self, offset, now).read()?;
        let (disk, path) =
            (self.dir.context.files.disk(), self.path.join(offset_file(offset, names::SNAPSHOT)));
        // A checkpoint does not sync the snapshot that it writes at the log end.
        let is_synced = self.snapshots.contains(&offset) && offset < self.recovery_point();
        if is_synced && read_file(disk, &path).is_ok_and(|stored| stored == bytes) {
            return Ok(());
        }
        write_file_atomically(disk, &path, &bytes).during("write", || path.clone())?;
        if let Err(at) = self.snapshots.binary_search(&offset) {
            self.snapshots.insert(at, offset);
        }
        Ok(())
    }

    /// Makes a log start offset durable before a tiered log drops the records below it, which may not be in the tier.
    /// With an earlier one, a restart would find a hole between the tier and the first segment.
    pub(super) fn checkpoint_log_start(&self, offset: Offset) -> Result<(), StorageError> {
        if !self.stores_log_start() {
            return Ok(());
        }
        unless_disk_full(self.dir.raise_log_start(self.partition(), offset))
    }

    /// Returns whether the log is tiered, and its owner has access to the tier.
    pub fn is_copying(&self) -> bool {
        matches!(self.config.tiering, Some(Tiering::Copying { .. }))
    }

    /// Publishes whether the log is tiered. One that no longer is starts at its first segment.
    pub(super) fn apply_tiering(&mut self) {
        let first_base = self.segments[0].base_offset;
        if self.config.tiering.is_none() && self.is_tiered() {
            self.tiered_offset = Offset::ZERO;
            if first_base > self.log_start_offset() {
                self.raise_log_start(first_base);
            }
        }
        let is_tiered = self.config.tiering.is_some();
        self.shared.stores_log_start.store(is_tiered || self.config.was_tiered, Ordering::Release);
        self.shared.is_tiered.store(is_tiered, Ordering::Release);
    }
}
