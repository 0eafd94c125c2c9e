//! Finds segments that overlap the listed ones, although the clean shutdown has not listed them.
//!
//! Such segments remain when a directory is copied over an older copy of itself, because compaction merges segments
//! under the name of the first. If they were loaded, they would hide intact batches and bring back deleted keys.

use ottla_model::Offset;

use crate::error::StorageError;
use crate::listing::format::ListedLog;
use crate::log::loader::Loader;
use crate::segment::Segment;

impl Loader {
    /// Keeps aside each segment that the listing lacks and whose offsets belong to a listed one.
    pub(crate) fn set_aside_extra_segments(&mut self) -> Result<(), StorageError> {
        let Some(listed) = self.exactly_listed().filter(|_| self.comparison.is_exact) else { return Ok(()) };
        let mut extra = Vec::new();
        for segment in self.segments.iter().filter(|it| listed.segment(it.base_offset).is_none()) {
            let offsets = segment.base_offset..end_of(segment)?.max(segment.base_offset + 1);
            if self.is_accounted_for(listed, offsets.start, offsets.end)? {
                extra.push((segment.clone(), offsets));
            }
        }
        for (segment, offsets) in extra {
            tracing::warn!(path = %segment.log.path().display(),
                "not loading a segment that overlaps one of the last shutdown; it may be from an older copy");
            self.dir.keep(&segment, None, offsets)?;
            segment.remove_files()?;
            self.segments.retain(|it| it.base_offset != segment.base_offset);
        }
        Ok(())
    }

    /// Returns whether an unchanged listed segment has some of the offsets from `start` to `end`, or has had them
    /// before it was compacted.
    fn is_accounted_for(&self, listed: &ListedLog, start: Offset, end: Offset) -> Result<bool, StorageError> {
        let before = listed.segments_in(Offset::ZERO..start).last();
        let Some(entry) = before.or(listed.segments_in(start..end).first()) else { return Ok(false) };
        // With another size, the directory may be that of a replica with other base offsets.
        let is_unchanged =
            |it: &&Segment| (it.base_offset, it.size_bytes()) == (entry.base_offset, entry.size);
        let Some(holder) = self.segments.iter().map(|it| &**it).find(is_unchanged) else { return Ok(false) };
        let is_gap = listed.damage.iter().any(|it| it.offsets.contains(&start))
            || listed.gaps.covers(&(start..start + 1));
        // An operator may have restored the segment of a gap.
        let is_compacted = start < listed.gaps.compacted_end && !is_gap;
        Ok(entry.size > 0 && start < end_of(holder)? || before.is_some() && is_compacted)
    }
}

/// Returns the offset after the last batch. A copy of an active segment may end inside one.
fn end_of(segment: &Segment) -> Result<Offset, StorageError> {
    Ok(segment.last_header()?.map_or(segment.base_offset, |last| last.next_offset()))
}
