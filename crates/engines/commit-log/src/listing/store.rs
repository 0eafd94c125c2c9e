//! Reads and writes a log directory's `.ottla-checks`.
//!
//! The file is written before each checkpoint of log start offsets and of recovery points. Its log start offsets are
//! therefore never below the checkpoint's, and it lists the transaction index entries that recovery trusts.

use ottla_model::{BrokerEpoch, Offset};
use ottla_record::crc::crc32c;

use crate::checkpoint::{self, CLEAN_SHUTDOWN, OffsetCheckpoint};
use crate::dir_shared::DirShared;
use crate::disk::{temporary_path, write_file_atomically};
use crate::error::{IoContext, StorageError};
use crate::integrity::damage::DamageKind;
use crate::listing::format::{ChecksFile, ListedDamage, ListedLog, ListedSegment};
use crate::names::CHECKS;
use crate::segment::remove_if_there;
use crate::text_file::read_lossy;
use crate::view::LogStatus;

impl DirShared {
    /// Calls `update` with the entries of the logs that have not been opened yet.
    pub(crate) fn with_stored_checks<T>(&self, update: impl FnOnce(&mut ChecksFile) -> T) -> T {
        update(self.listing.lock().stored.get_or_insert_with(|| self.read_checks()))
    }

    /// Reads the file. It counts as empty if it is unreadable, or if another program has run since it was written.
    fn read_checks(&self) -> ChecksFile {
        let (disk, path) = (self.context.files.disk(), self.path.join(CHECKS));
        let Some(text) = read_lossy(disk, &path).transpose() else { return ChecksFile::default() };
        let Some(mut file) = text.ok().and_then(|text| ChecksFile::parse(&text)) else {
            let what = "the list of the directory's files is unreadable; replacing it";
            self.context.files.findings().add_rebuilt(DamageKind::Checkpoint, &path, what);
            return ChecksFile::default();
        };
        let marker = read_lossy(disk, &self.path.join(CLEAN_SHUTDOWN)).ok().flatten();
        match marker.map(|text| checkpoint::parse_clean_shutdown(&text)) {
            epoch if epoch == file.shutdown => {}
            Some(_) => return ChecksFile::default(),
            // Some program has started since, and crashed. It may have deleted records.
            None => file.logs.values_mut().for_each(|log| log.log_start = Offset::MAX),
        }
        file
    }

    /// Writes the file with the present state of the logs.
    pub(crate) fn checkpoint_checks(&self) -> Result<(), StorageError> {
        self.write_checks(&self.log_starts.lock(), None)
    }

    /// Writes the file, unless it is unchanged. The caller has locked `log_starts`, and `starts` are the offsets that
    /// their checkpoint has or is about to get.
    pub(crate) fn write_checks(
        &self,
        starts: &OffsetCheckpoint,
        shutdown: Option<BrokerEpoch>,
    ) -> Result<(), StorageError> {
        let mut listing = self.listing.lock();
        let metadata_log = self.metadata_log.lock().upgrade();
        let logs: Vec<_> = self.logs.lock().values().cloned().chain(metadata_log).collect();
        let stored = listing.stored.get_or_insert_with(|| self.read_checks());
        let mut file = ChecksFile { shutdown: shutdown.or(stored.shutdown), logs: stored.logs.clone() };
        for log in logs {
            let Some(mut entry) = list(&log, starts) else { continue };
            if log.is_metadata_log() {
                // The high watermark is low after a restart, and the quorum closes its log before the directory closes.
                let known = stored.logs.get(&log.partition).map_or(Offset::ZERO, |known| known.synced_end);
                entry.synced_end = entry.synced_end.max(known.min(log.log_end_offset()));
                stored.logs.insert(log.partition.clone(), entry.clone());
            }
            file.logs.insert(log.partition.clone(), entry);
        }
        let text = file.format();
        let written = Some((crc32c(text.as_bytes()), text.len()));
        if listing.is_closed || listing.written == written {
            return Ok(());
        }
        let (disk, path) = (self.context.files.disk(), self.path.join(CHECKS));
        listing.written = None;
        match write_file_atomically(disk, &path, text.as_bytes()).during("write", || path.clone()) {
            // An outdated file would lower the log start offsets.
            Err(error) if error.is_full() => {
                [temporary_path(&path), path].iter().try_for_each(|it| remove_if_there(disk, it))?
            }
            result => listing.written = result.map(|()| written)?,
        }
        listing.is_closed = shutdown.is_some();
        Ok(())
    }
}

/// Returns the entry of a log, unless it has no topic id yet.
fn list(log: &LogStatus, starts: &OffsetCheckpoint) -> Option<ListedLog> {
    let (mut state, segments) = (log.integrity.state.lock(), log.segments.load());
    state.gaps.restrict_to(log.log_start_offset()..Offset::MAX);
    let listed = segments.iter().map(|segment| ListedSegment {
        base_offset: segment.base_offset,
        size: segment.size_bytes(),
        txn_digest: segment.txn_index.digest(),
        is_txn_index_damaged: segment.txn_index.is_damaged(),
        staleness: segment.staleness(),
    });
    let damage = segments.iter().flat_map(|segment| segment.damage());
    Some(ListedLog {
        topic_id: state.topic_id?,
        log_start: log.log_start_offset().max(starts.get(&log.partition).copied().unwrap_or(Offset::ZERO)),
        synced_end: log.synced_end(),
        epochs_checksum: log.epochs().checksum(),
        gaps: state.gaps.clone(),
        scrub: state.scrub.clone(),
        segments: listed.collect(),
        damage: damage
            .map(|it| ListedDamage {
                is_gap: it.kind() == DamageKind::Gap,
                since: it.since,
                offsets: it.offsets,
            })
            .collect(),
    })
}
