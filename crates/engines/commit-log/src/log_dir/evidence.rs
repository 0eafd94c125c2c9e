//! The evidence on which a start trusts the logs of a directory. Where two pieces conflict, the earlier row wins.
//!
//! | Evidence | Shows | Counts |
//! |---|---|---|
//! | The journal | Acknowledged bytes that the segments may lack | If `meta.properties` has its mark |
//! | A `.unlisted` marker | Offsets were removed on purpose | With an exact listing |
//! | A checkpoint with its checksum | What is deleted, committed or clean | Always |
//! | `.ottla-checks` | The segments, their synced end and the log start | Exactly, unless another program has run |
//! | `.kafka_cleanshutdown` | No write is torn | Until a start removes it |
//! | `.ottla-running` | The page cache was kept, so only the last write is torn | In the same boot and mount |
//! | A `.unsynced` marker | The size of a segment when it was rolled | Above the recovery point |
//! | Any other checkpoint | The same as above | Never as the proof of a loss |

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Weak;

use ottla_model::{BrokerEpoch, Millis, Offset, TopicPartition};

use super::LogDir;
use crate::checkpoint::{
    CLEAN_SHUTDOWN, CLEANER_CHECKPOINT, LOG_START_CHECKPOINT, OffsetCheckpoint, RECOVERY_POINT_CHECKPOINT,
    REPLICATION_CHECKPOINT,
};
use crate::damage::DamageKind;
use crate::dir_shared::DirShared;
use crate::dir_shared::checksums::Checksum;
use crate::disk::DirEntry;
use crate::error::{StorageError, unless_disk_full};
use crate::listing::format::ListedLog;
use crate::log::LoadOptions;
use crate::log::loader::Trust;
use crate::log_dir::journal_replay::{OnDamage, ReplayOutcome};
use crate::segment::remove_if_there;

/// What the files at the top of a log directory say about its logs.
pub(super) struct Evidence {
    /// The broker epoch of a clean shutdown.
    pub clean_marker: Option<BrokerEpoch>,
    listed: BTreeMap<TopicPartition, ListedLog>,
    adopted: BTreeSet<TopicPartition>,
    recovery_points: OffsetCheckpoint,
    pub log_starts: OffsetCheckpoint,
    pub high_watermarks: OffsetCheckpoint,
    cleaner_offsets: OffsetCheckpoint,
    pub is_journal_damaged: bool,
    trust: Trust,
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
            cleaner_offset: offset(&self.cleaner_offsets),
            trust: Trust { is_exact: self.trust.is_exact || self.adopted.contains(partition), ..self.trust },
            ..LoadOptions::unknown(now)
        };
        (options, self.listed.get(partition))
    }
}

impl LogDir {
    /// Reads the evidence among `entries`. It durably removes the clean shutdown marker, and replays the journal.
    pub(super) fn gather_evidence(&self, entries: &[DirEntry]) -> Result<Evidence, StorageError> {
        let (dir, run) = (&self.shared, self.shared.run.get());
        // The marker shows whether the listing is valid.
        let was_closed = dir.with_stored_checks(|file| file.shutdown.is_some());
        let clean_marker = self.clean_marker()?;
        let is_exact = self.is_listing_of_last_run() || was_closed && clean_marker.is_some();
        let listed = dir.with_stored_checks(|file| {
            if file.run.is_some() && !is_exact {
                // The listing is older than the broker's last registration. The program that ran then may have deleted
                // records, so the listed log start offsets are out of date.
                file.forget_log_starts();
            }
            file.logs.clone()
        });
        let is_cache_kept = is_exact && run.is_some_and(|run| run.has_claim);
        // The listing must stay exact if this start fails, and must not become so before it has been compared.
        let id = run.map(|run| run.id).filter(|_| is_exact);
        if clean_marker.is_some() {
            if id.is_some() {
                dir.with_stored_checks(|file| file.run = id);
                self.checkpoint_checks()?;
            }
            remove_if_there(self.disk(), &self.path().join(CLEAN_SHUTDOWN))?;
            self.sync()?;
        }
        let is_changed = dir.with_stored_checks(|file| {
            let is_reopened = file.shutdown.take_if(|_| id.is_some()).is_some();
            std::mem::replace(&mut file.run, id) != id || is_reopened
        });
        if is_changed {
            self.checkpoint_checks()?;
        }
        let adopted = std::mem::take(&mut dir.listing.lock().adopted);
        let is_other_journal_damaged = replay_journals_of(adopted.values())?;
        let needs_journal = is_exact && !is_cache_kept && !was_closed;
        let replayed =
            self.replay_journal(if needs_journal { OnDamage::FailWithoutMarkToo } else { OnDamage::Fail })?;
        if let ReplayOutcome::Replayed { writes, bytes } = replayed {
            tracing::info!(dir = %self.path().display(), writes, bytes, "replayed the journal");
        }
        let (mut recovery_points, _) = dir.read_offsets(RECOVERY_POINT_CHECKPOINT, entries)?;
        if recovery_points.is_empty() && clean_marker.is_none() {
            recovery_points = self.listed_recovery_points();
        }
        let (log_starts, log_start) = dir.read_offsets(LOG_START_CHECKPOINT, entries)?;
        let (high_watermarks, high_watermark) = self.read_high_watermarks(entries, is_exact)?;
        let (cleaner_offsets, cleaned) = dir.read_offsets(CLEANER_CHECKPOINT, entries)?;
        // An offset that is too low costs a cleaning. One that is too high brings back deleted keys.
        let trusted = cleaner_offsets.iter().filter(|(partition, offset)| match cleaned {
            Checksum::Missing => listed.get(partition).is_none_or(|log| **offset <= log.gaps.compacted_end),
            checksum => checksum == Checksum::Right,
        });
        *dir.cleaner_offsets.lock() =
            trusted.map(|(partition, offset)| (partition.clone(), *offset)).collect();
        if *dir.cleaner_offsets.lock() != cleaner_offsets {
            if is_exact
                && was_closed
                && cleaner_offsets
                    .iter()
                    .any(|(it, offset)| listed.get(it).is_some_and(|log| *offset > log.gaps.compacted_end))
            {
                self.findings().add_rebuilt(
                    DamageKind::Checkpoint,
                    &self.path().join(CLEANER_CHECKPOINT),
                    "an offset is higher than when it was stored; cleaning the logs again",
                );
            }
            dir.stale_cleaner_entries.lock().extend(cleaner_offsets.keys().cloned());
        }
        *dir.recovery_points.lock() = recovery_points.clone();
        *dir.log_starts.lock() = log_starts.clone();
        *dir.high_watermarks.lock() = high_watermarks.clone();
        let trust = Trust { is_exact, is_cache_kept, log_start, high_watermark };
        let is_journal_damaged =
            is_other_journal_damaged || matches!(replayed, ReplayOutcome::Salvaged { .. });
        Ok(Evidence {
            clean_marker,
            listed,
            adopted: adopted.into_keys().collect(),
            recovery_points,
            log_starts,
            high_watermarks,
            cleaner_offsets,
            is_journal_damaged,
            trust,
        })
    }

    /// Reads the checkpoint of high watermarks. If no other program can have written it, a wrong checksum empties it:
    /// an offset that is too low only delays consumers, but one that is too high shows them uncommitted records.
    fn read_high_watermarks(
        &self,
        entries: &[DirEntry],
        is_exact: bool,
    ) -> Result<(OffsetCheckpoint, Checksum), StorageError> {
        let (mut offsets, checksum) = self.shared.read_offsets(REPLICATION_CHECKPOINT, entries)?;
        if is_exact && checksum == Checksum::Wrong && !offsets.is_empty() {
            tracing::warn!(path = %self.path().join(REPLICATION_CHECKPOINT).display(),
                "the checkpoint has a wrong checksum; each high watermark begins at its log start offset");
            offsets.clear();
            unless_disk_full(self.shared.write_offsets(REPLICATION_CHECKPOINT, &offsets))?;
        }
        Ok((offsets, checksum))
    }
}

/// Replays the journals of the directories from which logs have been moved, unless they are loaded. Returns whether one
/// had a damaged commit.
fn replay_journals_of<'a>(sources: impl Iterator<Item = &'a Weak<DirShared>>) -> Result<bool, StorageError> {
    let mut is_damaged = false;
    for source in sources.filter_map(Weak::upgrade).map(|shared| LogDir { shared }) {
        if source.has_open_journal() {
            is_damaged |= matches!(source.replay_journal(OnDamage::Fail)?, ReplayOutcome::Salvaged { .. });
        }
    }
    Ok(is_damaged)
}
