//! Loads the leader epochs of a log, and rebuilds them from the batches if their file is missing or wrong.

use ottla_model::Offset;
use ottla_record::BatchHeader;

use super::loader::Loader;
use crate::checkpoint;
use crate::epoch_cache::EpochCache;
use crate::error::StorageError;
use crate::names::LEADER_EPOCH_CHECKPOINT;
use crate::scan::Walk;
use crate::segment::holder;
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
        let earliest = self.epochs.earliest().filter(|_| has_entries);
        let first = earliest.map_or(log_start, |earliest| earliest.start_offset);
        let latest = self.epochs.latest().map_or(first, |latest| latest.start_offset);
        let mut samples = vec![end + -1, latest, Offset(latest.0.saturating_sub(1))];
        samples.extend(earliest.is_none().then_some(log_start));
        samples.retain(|offset| (first..end).contains(offset));
        samples.dedup();
        for offset in samples {
            let header = self.segments[holder(&self.segments, offset)].header_at(offset)?;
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
                epochs.assign(header.leader_epoch, header.base_offset);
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
