//! Compares a log that is being loaded with its entry in `.ottla-checks`.
//!
//! After a clean shutdown the entry is exact. After a crash it may be older than a truncation, a cleaning or a
//! deletion, and a difference is only a reason to check the batches.

use std::sync::Arc;

use ottla_model::Offset;

use crate::checkpoint::LOG_START_CHECKPOINT;
use crate::disk::DirEntry;
use crate::error::{IoContext, StorageError, is_missing_or_unreadable};
use crate::integrity::damage::DamageKind;
use crate::integrity::inspection::window::Reads;
use crate::integrity::reporting_scan::Origin;
use crate::listing::format::ListedLog;
use crate::log::Log;
use crate::log::loader::Loader;
use crate::names::{self, offset_file, parse_offset_file};
use crate::segment::{Segment, SegmentSizes, holder};

impl Loader {
    /// Returns the entry if it describes the log as it should be now.
    pub(crate) fn exactly_listed(&self) -> Option<&ListedLog> {
        self.listed.as_ref().filter(|_| self.options.clean)
    }

    /// Takes the lower of the two log start offsets. A higher one would make the followers delete records too.
    pub(crate) fn check_log_start(&mut self) {
        let Some(listed) = self.listed.as_ref().map(|listed| listed.log_start) else { return };
        if listed < self.options.log_start {
            let (log, stored) = (self.path.display(), self.options.log_start);
            let what = format_args!(
                "the log start offset {stored} of {log} was {listed} when it was stored; using that"
            );
            self.findings().add_rebuilt(
                DamageKind::Checkpoint,
                &self.dir.path.join(LOG_START_CHECKPOINT),
                what,
            );
            self.options.log_start = listed;
        }
    }

    /// Creates an empty segment in place of missing first ones, so that they are a gap and the log start offset stays.
    /// Returns whether it has.
    pub(crate) fn replace_missing_start(&mut self, entries: &[DirEntry]) -> Result<bool, StorageError> {
        let first = entries.iter().find_map(|entry| parse_offset_file(&entry.name, names::LOG));
        let Some((listed, first)) = self.exactly_listed().zip(first) else { return Ok(false) };
        let Some(missing) = listed.segments_in(Offset::ZERO..first).first() else { return Ok(false) };
        if listed.log_start >= first || listed.segment(first).is_none() {
            return Ok(false);
        }
        let (files, base_offset, now) = (&self.dir.context.files, missing.base_offset, self.options.now);
        Segment::new(files, &self.path, base_offset, "", SegmentSizes::default(), now).remove_files()?;
        let path = Segment::create(files, &self.path, base_offset, now)?.log.path();
        // Retention must neither delete the gap early, nor keep the later segments for it.
        let modified = self.disk().modified_ms(&self.path.join(offset_file(first, names::LOG)));
        modified.and_then(|ms| self.disk().set_modified_ms(&path, ms)).during("stat", || path)?;
        self.disk().sync_dir(&self.path).during("sync", || self.path.clone())?;
        self.options.log_start = listed.log_start;
        Ok(true)
    }

    /// Marks the transaction indexes that are unreadable, or that differ from their listed checksums.
    pub(crate) fn check_txn_indexes(&self) -> Result<(), StorageError> {
        for segment in &self.segments {
            let (index, listed) =
                (&segment.txn_index, self.listed.as_ref().and_then(|it| it.segment(segment.base_offset)));
            let listed_digest = listed.map(|it| it.txn_digest).unwrap_or_default();
            let is_right = match index.load_digest(listed_digest) {
                Err(error) if is_missing_or_unreadable(&error) => false,
                begins_so => begins_so.during("read", || index.file().path())?,
            };
            let has_more = self.options.clean
                && listed.is_some_and(|it| it.size == segment.size_bytes())
                && index.len() > listed_digest.entries;
            if !is_right || has_more || listed.is_some_and(|it| it.is_txn_index_damaged) {
                index.mark_damaged();
            }
            listed.iter().for_each(|listed| segment.set_staleness(listed.staleness));
        }
        Ok(())
    }
}

impl Log {
    /// Finds the listed damage again, and the gaps that listed segments have left.
    pub(crate) fn find_listed_damage(&self, listed: &ListedLog, is_exact: bool) -> Result<(), StorageError> {
        for pair in self.segments().windows(2) {
            self.find_listed_gap(listed, is_exact, &pair[0], pair[1].base_offset)?;
        }
        for damage in listed.damage.iter().filter(|it| it.offsets.end > self.segments()[0].base_offset) {
            let segment = &self.segments()[holder(self.segments(), damage.offsets.start)];
            // The page cache may still have the right bytes.
            let mut scan = Origin::new(self, segment).scan_from(damage.offsets.start, Reads::Direct)?;
            while scan.at().offset < damage.offsets.end && scan.next()?.is_some() {}
            segment.update_damage(|ranges| {
                let same = ranges.iter_mut().filter(|it| {
                    it.offsets.start < damage.offsets.end && damage.offsets.start < it.offsets.end
                });
                same.for_each(|it| it.since = damage.since);
            });
        }
        Ok(())
    }

    fn find_listed_gap(
        &self,
        listed: &ListedLog,
        is_exact: bool,
        segment: &Arc<Segment>,
        end: Offset,
    ) -> Result<(), StorageError> {
        let mut changed = listed.segments_in(segment.base_offset..end);
        if let [same, later @ ..] = changed
            && same.base_offset == segment.base_offset
            && same.size <= segment.size_bytes()
        {
            changed = later;
        }
        let had_gap = listed.damage.iter().any(|it| it.is_gap && it.offsets.end == end);
        if changed.is_empty() && !had_gap {
            return Ok(());
        }
        let mut scan = Origin::new(self, segment).scan_from(Offset::MAX, Reads::SHORT)?;
        scan.has_lost_files = is_exact || had_gap;
        scan.finish()?;
        // The lost markers may have aborted records before the gap.
        let own = listed.segment(segment.base_offset);
        let lacks_aborts = changed.iter().map(|it| it.txn_digest.entries).sum::<usize>()
            > if changed.first() == own { segment.txn_index.len() } else { 0 };
        if (lacks_aborts || own.is_some_and(|it| it.is_txn_index_damaged)) && segment.has_damage() {
            segment.txn_index.mark_damaged();
        }
        Ok(())
    }
}
