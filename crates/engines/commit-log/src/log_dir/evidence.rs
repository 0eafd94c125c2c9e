//! The evidence on which a start trusts the logs of a directory. Where two pieces conflict, the earlier row wins.
//!
//! | Evidence | Shows | Counts |
//! |---|---|---|
//! | The journal | Acknowledged bytes that the segments may lack | If `meta.properties` has its mark |
//! | `.ottla-checks` | The segments, their synced end, and the highest log start | Unless another program has stopped |
//! | `.kafka_cleanshutdown` | No write is torn, and the listing is exact | Until a start removes it |
//! | `.ottla-running` | The page cache was kept, so the replicas may lead | In the same boot and mount |
//! | The offset checkpoints | What needs no recovery, is deleted, committed or clean | If they are readable |
//! | A `.unsynced` marker | The size of a segment when it was rolled | Above the recovery point |

use std::collections::BTreeMap;

use ottla_model::{BrokerEpoch, Millis, Offset, TopicPartition};

use super::LogDir;
use crate::checkpoint::{
    self, CLEAN_SHUTDOWN, CLEANER_CHECKPOINT, LOG_START_CHECKPOINT, OffsetCheckpoint,
    RECOVERY_POINT_CHECKPOINT, REPLICATION_CHECKPOINT,
};
use crate::error::StorageError;
use crate::journal::{OnDamage, ReplayOutcome};
use crate::listing::format::ListedLog;
use crate::log::LoadOptions;
use crate::segment::remove_if_there;
use crate::text_file::read_lossy;

/// What the files at the top of a log directory say about its logs.
pub(super) struct Evidence {
    /// The broker epoch of a clean shutdown.
    pub clean_marker: Option<BrokerEpoch>,
    listed: BTreeMap<TopicPartition, ListedLog>,
    recovery_points: OffsetCheckpoint,
    pub log_starts: OffsetCheckpoint,
    high_watermarks: OffsetCheckpoint,
}

impl Evidence {
    /// Returns what is known of one log.
    pub fn of(&self, partition: &TopicPartition, now: Millis) -> (LoadOptions, Option<&ListedLog>) {
        let offset = |offsets: &OffsetCheckpoint| {
            offsets.get(partition).map_or(Offset::ZERO, |offset| Offset::ZERO.max(*offset))
        };
        let options = LoadOptions {
            clean: self.clean_marker.is_some(),
            recovery_point: offset(&self.recovery_points),
            log_start: offset(&self.log_starts),
            has_log_start: self.log_starts.contains_key(partition),
            high_watermark: offset(&self.high_watermarks),
            now,
            is_new: false,
        };
        (options, self.listed.get(partition))
    }
}

impl LogDir {
    /// Reads the evidence. It durably removes the clean shutdown marker, and replays the journal.
    pub(super) fn gather_evidence(&self) -> Result<Evidence, StorageError> {
        // The marker shows whether the listing is valid.
        let listed = self.shared.with_stored_checks(|file| file.logs.clone());
        let clean_marker = self.clean_marker()?;
        if clean_marker.is_some() {
            remove_if_there(self.disk(), &self.path().join(CLEAN_SHUTDOWN))?;
            self.sync()?;
        }
        if let ReplayOutcome::Replayed { writes, bytes } = self.replay_journal(OnDamage::Fail)? {
            tracing::info!(dir = %self.path().display(), writes, bytes, "replayed the journal");
        }
        let mut recovery_points = self.read_offsets(RECOVERY_POINT_CHECKPOINT)?;
        if recovery_points.is_empty() && clean_marker.is_none() {
            recovery_points = self.listed_recovery_points();
        }
        let log_starts = self.read_offsets(LOG_START_CHECKPOINT)?;
        let high_watermarks = self.read_offsets(REPLICATION_CHECKPOINT)?;
        *self.shared.cleaner_offsets.lock() = self.read_offsets(CLEANER_CHECKPOINT)?;
        *self.shared.recovery_points.lock() = recovery_points.clone();
        *self.shared.log_starts.lock() = log_starts.clone();
        *self.shared.high_watermarks.lock() = high_watermarks.clone();
        Ok(Evidence { clean_marker, listed, recovery_points, log_starts, high_watermarks })
    }

    /// Reads a checkpoint. A damaged one is treated as empty, as in Kafka.
    fn read_offsets(&self, name: &str) -> Result<OffsetCheckpoint, StorageError> {
        let path = self.path().join(name);
        let Some(text) = read_lossy(self.disk(), &path)? else { return Ok(OffsetCheckpoint::new()) };
        Ok(checkpoint::parse_offsets(&text).unwrap_or_else(|error| {
            tracing::warn!(path = %path.display(), %error, "ignoring a damaged checkpoint");
            OffsetCheckpoint::new()
        }))
    }
}
