//! Replaces closed segments with compacted or repaired ones, by the renames that Apache Kafka uses.
//!
//! The new files go from `.cleaned` to `.swap`, the last segment first. Then the old segments are deleted, and the new
//! ones get their final names. The next start undoes a swap that has a `.cleaned` file left, and completes any other.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use ottla_model::{Millis, Offset};

use super::Log;
use crate::error::{IoContext, StorageError};
use crate::listing::changes::Change;
use crate::names;
use crate::segment::Segment;

impl Log {
    /// Returns the first base offset of a segment at or after `offset`, and rolls the active segment if there is none.
    /// The result is lower if `offset` is past the log end.
    pub fn close_segments_below(&mut self, offset: Offset, now: Millis) -> Result<Offset, StorageError> {
        self.check_online()?;
        if self.active.segment.base_offset < offset.min(self.next_offset) {
            if !self.may_create_files() {
                return Err(StorageError::Full(self.dir.path.clone()));
            }
            self.write_staged()?;
            let rolled = self.roll(now);
            self.or_discard(rolled)?;
        }
        let bases = || self.segments.iter().map(|segment| segment.base_offset);
        Ok(bases().find(|base| *base >= offset).unwrap_or(self.active.segment.base_offset))
    }

    /// Puts `new` segments, under `.cleaned` names, in place of their consecutive sources.
    pub(crate) fn replace_segments(
        &mut self,
        sources: Vec<Arc<Segment>>,
        new: Vec<Arc<Segment>>,
    ) -> Result<(), StorageError> {
        let is_source = |segment: &Arc<Segment>| sources.iter().any(|source| Arc::ptr_eq(source, segment));
        assert!(!is_source(&self.active.segment), "{}: a swap includes the active segment", self.partition());
        for segment in &new {
            segment.rewritten_end.store(segment.next_offset().map_or(0, |end| end.0), Ordering::Relaxed);
        }
        let next =
            self.segments.partition_point(|it| it.base_offset <= sources[sources.len() - 1].base_offset);
        let change = Change::Gaps {
            start: sources[0].base_offset,
            end: self.segments[next].base_offset,
            size: new[0].size_bytes(),
        };
        let replaced = self.announce(change).and_then(|()| self.swap_files(&sources, &new));
        self.or_offline(replaced)?;
        if let Some(at) = self.segments.iter().position(is_source) {
            self.segments.splice(at..at + sources.len(), new);
        }
        self.publish_segments();
        self.complete_changes();
        self.dir.outdate_listing(self.partition());
        // Snapshots of segments that were merged away.
        let merged: Vec<Offset> = sources[1..].iter().map(|segment| segment.base_offset).collect();
        let dropped = self.drop_snapshots(|offset| merged.contains(&offset));
        self.or_offline(dropped)
    }

    fn swap_files(&mut self, sources: &[Arc<Segment>], new: &[Arc<Segment>]) -> Result<(), StorageError> {
        self.unmark(|base_offset| sources.iter().any(|source| source.base_offset == base_offset))?;
        new.iter().rev().try_for_each(|segment| segment.change_suffix(names::CLEANED, names::SWAP))?;
        for source in sources {
            self.schedule_removal(source.clone())?;
        }
        new.iter().try_for_each(|segment| segment.change_suffix(names::SWAP, ""))?;
        self.names.changed();
        Ok(())
    }

    /// As [`Self::replace_segments`], but durably, for segments below `end` that may have live journal entries. No
    /// finding counts until `record` has updated the log's other state.
    pub(crate) fn swap_repaired(
        &mut self,
        sources: Vec<Arc<Segment>>,
        new: Vec<Arc<Segment>>,
        end: Offset,
        record: impl FnOnce(&mut Self) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        // Replay writes by position, into the file that has the name.
        if self.first_journalled_segment().is_some_and(|first| first < end) {
            let voided = self.void_journal_entries();
            self.or_offline(voided)?;
        }
        self.begin_change();
        self.replace_segments(sources, new)?;
        let recorded = record(self);
        self.end_change();
        let disk = self.files().disk();
        self.or_offline(disk.sync_dir(&self.path).during("sync", || self.path.clone()))?;

        recorded.and_then(|()| self.dir.checkpoint_checks())
    }

    /// Registers the files that hold the bytes which a repair has given up, so that they are listed as kept files.
    pub(crate) fn remember_kept_files(&self, paths: impl Iterator<Item = PathBuf>) {
        self.dir.kept.lock().extend(paths);
    }

    /// Returns the stored offset below which the log has been cleaned.
    pub fn cleaner_offset(&self) -> Offset {
        self.dir.cleaner_offset(self.partition()).unwrap_or(Offset::ZERO)
    }

    /// Makes the next cleaning begin at the log start. The listing keeps the evidence that the log is compacted.
    pub(crate) fn reset_cleaner_offset(&self) -> Result<(), StorageError> {
        self.dir.checkpoint_checks()?;
        self.dir.lower_cleaner_offset(self.partition(), self.log_start_offset())
    }
}
