//! Reads and writes a log directory's `.ottla-checks`.
//!
//! The file is written before each checkpoint of log start offsets and of recovery points. Its log start offsets are
//! therefore never below the checkpoint's, and it lists the transaction index entries that recovery trusts.

use ottla_model::{BrokerEpoch, Offset, TopicPartition};
use ottla_record::crc::crc32c;

use crate::checkpoint::{self, CLEAN_SHUTDOWN, OffsetCheckpoint};
use crate::damage::DamageKind;
use crate::dir_shared::{DirShared, Listing};
use crate::disk::{temporary_path, write_file_atomically};
use crate::error::{IoContext, StorageError, unless_disk_full};
use crate::listing::changes::Change;
use crate::listing::format::{ChecksFile, ListedDamage, ListedLog, ListedSegment};
use crate::names::CHECKS;
use crate::segment::remove_if_there;
use crate::text_file::read_lossy;
use crate::view::{LogStartStore, LogStatus};

impl LogStartStore for DirShared {
    fn store(&self, log: &LogStatus) -> Result<(), StorageError> {
        let mut on_disk = self.log_starts.lock();
        let is_stored = log.integrity.state.lock().stored_log_start == log.log_start_offset();
        if is_stored || self.listing.lock().is_closed {
            return Ok(());
        }
        // A full disk must not fail this, because deleting records is how an operator frees space.
        unless_disk_full(self.write_log_starts(&mut on_disk)).inspect_err(|error| {
            if error.is_disk_fault() {
                log.go_offline(error)
            }
        })
    }
}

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
            None => file.forget_log_starts(),
        }
        file
    }

    pub(crate) fn outdate_listing(&self, partition: &TopicPartition) {
        self.listing.lock().outdated.extend(self.run.get().map(|_| partition.clone()));
    }

    /// Makes sure that the file does not claim to be exact, for a log whose next change has no marker.
    pub(crate) fn withdraw_listing(&self) -> Result<(), StorageError> {
        let is_withdrawn = self.listing.lock().is_withdrawn;
        if is_withdrawn { Ok(()) } else { self.checkpoint_checks() }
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
        let mut file = ChecksFile { shutdown: shutdown.or(stored.shutdown), ..stored.clone() };
        // A clean shutdown writes no run id. A run id in such a listing then shows that Ottla's next start, and no
        // other program, has removed the shutdown's marker.
        file.run.take_if(|_| shutdown.is_some());
        let disk = self.context.files.disk();
        let mut marked = Vec::new();
        for log in logs {
            // Read the markers before the entry, so that the entry includes the results of all the changes that they
            // record.
            let (complete, is_unmarked, has_swap) = {
                let markers = &log.integrity.state.lock().markers;
                (
                    markers.complete,
                    markers.is_unmarked,
                    markers.all.iter().any(|it| matches!(it, Change::Gaps { .. })),
                )
            };
            file.run.take_if(|_| is_unmarked);
            let Some(mut entry) = list(&log, starts) else { continue };
            if has_swap {
                // Make the swap of segments durable first. If a power failure undid it, the files would contradict the
                // entry. An error is ignored here, because the log's own sync reports it.
                let _ = disk.sync_dir(&self.path.join(log.partition.to_string()));
            }
            marked.extend((complete > 0).then(|| (log.clone(), complete, has_swap)));
            if log.is_metadata_log() {
                // Never lower the listed end to a high watermark that is still low after a restart. The entry is also
                // stored for later writes, because the quorum closes its log before the directory closes.
                let known = stored.logs.get(&log.partition).map_or(Offset::ZERO, |known| known.synced_end);
                entry.synced_end = entry.synced_end.max(known.min(log.log_end_offset()));
                stored.logs.insert(log.partition.clone(), entry.clone());
            }
            file.logs.insert(log.partition.clone(), entry);
        }
        if listing.is_closed {
            return Ok(());
        }
        listing.is_withdrawn = false;
        self.replace_listing(&mut listing, &file.format())?;
        listing.is_closed = shutdown.is_some();
        listing.is_withdrawn = file.run.is_none();
        // A new log is listed once it has its topic id.
        listing.outdated.retain(|it| !file.logs.contains_key(it) && self.logs.lock().contains_key(it));
        self.forget_new_logs(&mut listing)?;
        for (log, count, has_swap) in marked {
            self.remove_markers(&log, count)?;
            if has_swap {
                // Make the removal durable. If the marker reappeared after a power failure, an older copy of its
                // segment would be accepted.
                let _ = disk.sync_dir(&self.path.join(log.partition.to_string()));
            }
        }
        Ok(())
    }

    /// Removes a log's oldest `count` markers, whose changes the listing now has. A marker's file stays if a later
    /// change has the same marker.
    fn remove_markers(&self, log: &LogStatus, count: usize) -> Result<(), StorageError> {
        let dir = self.path.join(log.partition.to_string());
        let markers = &mut log.integrity.state.lock().markers;
        let (listed, later) = markers.all.split_at(count);
        for change in listed.iter().filter(|change| !later.contains(change)) {
            remove_if_there(self.context.files.disk(), &change.path(&dir))?;
        }
        markers.all.drain(..count);
        markers.complete -= count;
        Ok(())
    }

    fn replace_listing(&self, listing: &mut Listing, text: &str) -> Result<(), StorageError> {
        let written = Some((crc32c(text.as_bytes()), text.len()));
        if listing.written == written {
            return Ok(());
        }
        let (disk, path) = (self.context.files.disk(), self.path.join(CHECKS));
        listing.written = None;
        match write_file_atomically(disk, &path, text.as_bytes()).during("write", || path.clone()) {
            // The disk has no room for the new listing, so remove the old one. At the next start it would lower the log
            // start offsets.
            Err(error) if error.is_full() => {
                [temporary_path(&path), path].iter().try_for_each(|it| remove_if_there(disk, it))?
            }
            result => listing.written = result.map(|()| written)?,
        }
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
        rewritten_end: log.get(&segment.rewritten_end),
    });
    let damage = segments.iter().flat_map(|segment| segment.damage());
    Some(ListedLog {
        topic_id: state.topic_id?,
        log_start: log.log_start_offset().max(starts.get(&log.partition).copied().unwrap_or(Offset::ZERO)),
        synced_end: log.synced_end(),
        lost_end: state.lost_end,
        is_replacement: state.replacement.is_some(),
        epochs_checksum: log.epochs().checksum(),
        gaps: state.gaps.clone(),
        scrub: state.scrub.clone(),
        segments: listed.collect(),
        damage: damage
            .map(|it| ListedDamage {
                is_gap: it.kind() == DamageKind::Gap,
                since: it.since,
                proof: it.proof,
                offsets: it.offsets,
            })
            .collect(),
    })
}
