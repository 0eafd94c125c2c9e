//! Loads the leader epochs of a log, and rebuilds them from the batches if their file is missing or wrong.

use std::ops::Range;

use ottla_model::{LeaderEpoch, Offset};
use ottla_record::BatchHeader;

use super::Log;
use super::loader::Loader;
use crate::checkpoint::{self, EpochEntry};
use crate::damage::{Damage, DamageKind};
use crate::epoch_cache::EpochCache;
use crate::error::{StorageError, unless_disk_full};
use crate::names::LEADER_EPOCH_CHECKPOINT;
use crate::scan::Walk;
use crate::segment::{Segment, holder};
use crate::text_file::read_lossy;

impl Loader {
    /// Reads `leader-epoch-checkpoint`. A damaged file counts as empty.
    pub(super) fn read_epochs(&mut self) -> Result<(), StorageError> {
        let path = self.path.join(LEADER_EPOCH_CHECKPOINT);
        let text = read_lossy(self.disk(), &path)?.unwrap_or_default();
        let parsed = checkpoint::parse_epochs(&text).map_err(|error| error.to_string()).and_then(|entries| {
            let (count, epochs) = (entries.len(), EpochCache::new(entries));
            if epochs.entries().len() == count {
                Ok(epochs)
            } else {
                Err("entries are out of order".to_owned())
            }
        });
        self.epochs_on_disk = parsed
            .inspect_err(
                |error| tracing::warn!(path = %path.display(), %error, "rebuilding damaged leader epochs"),
            )
            .ok();
        self.epochs = self.epochs_on_disk.clone().unwrap_or_default();
        Ok(())
    }

    /// Rebuilds the epochs unless they match a few batches: the last one, those on both sides of the latest epoch's
    /// start, and the first one if the file had no entries. Checking every entry would slow down each start.
    pub(super) fn check_epochs(&mut self, log_start: Offset, end: Offset) -> Result<(), StorageError> {
        let has_entries = self.epochs_on_disk.as_ref().is_some_and(|epochs| epochs.latest().is_some());
        let checksum = self.epochs_on_disk.as_ref().map(EpochCache::checksum);
        let listed = self.listed.as_ref().filter(|listed| Some(listed.epochs_checksum) == checksum);
        if listed.is_none() && self.exactly_listed().is_some_and(|it| it.synced_end == end) && log_start < end
        {
            let what = "the leader epochs differ from those that were stored";
            self.findings().add_rebuilt(
                DamageKind::Checkpoint,
                &self.path.join(LEADER_EPOCH_CHECKPOINT),
                what,
            );
            return self.rebuild_epochs(log_start);
        }
        // Where the file has its checksum, a batch with another epoch is the one that is damaged.
        let trusted_end = listed.filter(|_| has_entries).map_or(Offset::ZERO, |listed| listed.synced_end);
        let earliest = self.epochs.earliest().filter(|_| has_entries);
        let first = earliest.map_or(log_start, |earliest| earliest.start_offset);
        let latest = self.epochs.latest().map_or(first, |latest| latest.start_offset);
        let mut samples = vec![end + -1, latest, Offset(latest.0.saturating_sub(1))];
        samples.extend(earliest.is_none().then_some(log_start));
        samples.retain(|offset| (first.max(trusted_end)..end).contains(offset));
        samples.dedup();
        for offset in samples {
            let segment = &self.segments[holder(&self.segments, offset)];
            let header = segment.header_at(offset)?.filter(|_| segment.check_undamaged(offset).is_ok());
            let differs = |header: BatchHeader| {
                header.leader_epoch.is_some()
                    && self.epochs.epoch_of(header.last_offset()) != Some(header.leader_epoch)
            };
            if header.is_some_and(differs) {
                return self.rebuild_epochs(log_start);
            }
        }
        Ok(())
    }

    /// Reads where the last epoch of a damaged range begins, as far as the range's headers are left.
    pub(super) fn read_damaged_epochs(
        &mut self,
        segment: &Segment,
        damage: &Damage,
    ) -> Result<(), StorageError> {
        let mut scan = segment.scan(damage.bytes.start, Walk::Headers)?.until_damage();
        while scan.position() < damage.bytes.end
            && let Some(batch) = scan.next()?
        {
            let (epoch, start_offset) = (batch.header.leader_epoch, batch.header.base_offset);
            if damage.offsets.contains(&start_offset) && self.damaged_epoch.is_none_or(|it| it.epoch != epoch)
            {
                self.damaged_epoch = Some(EpochEntry { epoch, start_offset });
            }
        }
        Ok(())
    }

    /// Records the epoch of a recovered batch. It begins in the damage before that batch if a header there agrees.
    /// With a later start, a diverged batch of the previous epoch would pass for the damaged one.
    pub(super) fn observe_epoch(&mut self, header: &BatchHeader) {
        if let Some(first) = self.damaged_epoch.take().filter(|it| it.epoch == header.leader_epoch) {
            self.epochs.observe(first.epoch, first.start_offset);
        }
        self.epochs.observe(header.leader_epoch, header.base_offset);
    }

    /// Scans only the segments in which the epoch changes, and each only up to its last epoch.
    fn rebuild_epochs(&mut self, log_start: Offset) -> Result<(), StorageError> {
        if self.epochs_on_disk.is_some() {
            tracing::warn!(path = %self.path.join(LEADER_EPOCH_CHECKPOINT).display(),
                "rebuilding leader epochs that are missing or do not match the log");
        }
        let mut epochs = EpochCache::default();
        for segment in &self.segments {
            let Some(last) = segment.last_header()? else { continue };
            let mut scan = segment.scan(0, Walk::Headers)?.until_damage();
            while epochs.latest().is_none_or(|latest| latest.epoch != last.leader_epoch) {
                // If damage ends the scan, the last batch is the first that is known to be in its epoch.
                let header = scan.next()?.map_or(last, |batch| batch.header);
                // Unlike `assign`, this keeps an epoch's start after a batch whose epoch field is too high.
                epochs.observe(header.leader_epoch, header.base_offset);
                if header.leader_epoch == last.leader_epoch {
                    break;
                }
            }
        }
        epochs.truncate_from_start(log_start);
        self.epochs = epochs;
        Ok(())
    }
}

impl Log {
    /// Records that the log cannot know the leader epochs of all batches below `end`.
    #[cold]
    pub(super) fn note_unordered_epochs(&self, end: Offset) {
        let known = &mut self.integrity.state.lock().gaps.unordered_epochs_end;
        *known = end.max(*known);
    }

    /// Records that `epoch` has written `offsets`, on which several batches or replicas agree, and reports the file as
    /// damaged if it says otherwise.
    pub(crate) fn correct_epoch(
        &mut self,
        epoch: LeaderEpoch,
        offsets: Range<Offset>,
    ) -> Result<(), StorageError> {
        let first = offsets.start;
        if self.adopt_epoch(epoch, offsets)? {
            self.findings().add_rebuilt(
                DamageKind::Checkpoint,
                &self.path.join(LEADER_EPOCH_CHECKPOINT),
                format_args!("leader epoch {epoch} has written offset {first}; correcting the file"),
            );
        }
        Ok(())
    }

    /// Records that `epoch` has written `offsets`. Returns whether that has changed the epochs.
    pub(crate) fn adopt_epoch(
        &mut self,
        epoch: LeaderEpoch,
        offsets: Range<Offset>,
    ) -> Result<bool, StorageError> {
        let corrected = self.epochs.with_epoch_at(epoch, &offsets);
        // An entry may move only if no batch confirms it. Otherwise the epochs of the batches are out of order.
        let mut is_in_order = epoch.is_some()
            && corrected.latest().map(|it| it.epoch) == self.epochs.latest().map(|it| it.epoch);
        for moved in self.epochs.entries().iter().filter(|entry| !corrected.entries().contains(entry)) {
            let header =
                self.segments[holder(&self.segments, moved.start_offset)].header_at(moved.start_offset)?;
            is_in_order &=
                header.is_some_and(|it| it.leader_epoch != moved.epoch || !corrected.contradicts(&it));
        }
        if !is_in_order {
            self.note_unordered_epochs(offsets.end);
        }
        let is_changed = is_in_order && corrected != self.epochs;
        if is_changed {
            self.epochs = corrected;
            self.publish_epochs();
            // After a crash, a start would check only the latest epoch against the batches.
            let stored = self.epochs_file.replace(self.files().disk(), &self.path, self.epochs.entries());
            self.or_offline(unless_disk_full(stored))?;
        }
        Ok(is_changed)
    }
}
