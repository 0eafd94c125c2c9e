//! What a start does with the segments of the journal's [stranded](crate::log_dir::journal_replay::stranded) batches.
//!
//! An only replica serves them after the loss, or after an operator has restored the file. Any other replica fetches
//! its log from there again.

use std::sync::Arc;

use ottla_model::Offset;

use super::loader::Loader;
use crate::damage::Proof;
use crate::disk::DirEntry;
use crate::error::{IoContext, StorageError};
use crate::listing::format::ListedLog;
use crate::names::{self, offset_file, parse_offset_file};
use crate::scan::Walk;
use crate::segment::{Segment, SegmentSizes};

const COPY_BYTES: u64 = 1 << 20;

impl ListedLog {
    /// Returns whether the segment at `base_offset` holds stranded batches, which the journal has saved from a lost
    /// file.
    pub(super) fn is_stranded(&self, base_offset: Offset) -> bool {
        self.damage.iter().any(|it| it.proof == Proof::OpenEndedLoss && it.offsets.end == base_offset)
            && self.segment(base_offset).is_some_and(|it| it.size > 0)
    }
}

impl Loader {
    /// Sets the new segments of stranded batches aside, unless the log is an only replica. Returns whether there were
    /// any.
    ///
    /// With those segments the replica could win an election, although it lacks the leader epochs that a repair of its
    /// gap needs.
    pub(super) fn set_aside_stranded_segments(&mut self, entries: &[DirEntry]) -> Result<bool, StorageError> {
        let is_stranded = |base_offset| self.comparison.stranded().any(|it| it == base_offset);
        let has_other_batches = entries.iter().filter(|it| it.len > 0).any(|it| {
            parse_offset_file(&it.name, names::LOG).is_some_and(|base_offset| !is_stranded(base_offset))
        });
        // Without an exact entry, another program may have made these segments a part of a longer log. A log that was
        // created just before the crash has no entry.
        let may_be_continued = self.listed.is_some() && !self.comparison.is_exact && has_other_batches;
        if self.options.is_only_replica || may_be_continued {
            return Ok(false);
        }
        let is_new =
            |base_offset: &Offset| self.listed.as_ref().is_none_or(|it| it.segment(*base_offset).is_none());
        let mut has_any = false;
        for base_offset in self.comparison.stranded().filter(is_new) {
            let Some(file) = entries.iter().find(|it| it.name == offset_file(base_offset, names::LOG)) else {
                continue;
            };
            let sizes = SegmentSizes { log: file.len, ..SegmentSizes::default() };
            let segment =
                Segment::new(&self.dir.context.files, &self.path, base_offset, "", sizes, self.options.now);
            let end = segment.last_header()?.map_or(base_offset, |last| last.next_offset());
            self.dir.keep(&segment, None, base_offset..end)?;
            segment.remove_files()?;
            has_any = true;
        }
        self.report.logs_shortened |= usize::from(has_any);
        Ok(has_any)
    }

    /// Joins each segment of stranded batches to a restored file that reaches it, as replay would have done. That file
    /// may also have some of those batches, and later ones.
    pub(super) fn rejoin_stranded_segments(&mut self) -> Result<(), StorageError> {
        let Some(listed) = self.listed.as_ref().filter(|it| !it.damage.is_empty()).cloned() else {
            return Ok(());
        };
        let stranded = self.segments.iter().filter(|it| listed.is_stranded(it.base_offset));
        for segment in Vec::from_iter(stranded.cloned()) {
            let Some(restored) =
                self.segments.iter().rfind(|it| it.base_offset < segment.base_offset).cloned()
            else {
                continue;
            };
            let is_unchanged =
                listed.segment(restored.base_offset).is_some_and(|it| it.size == restored.size_bytes());
            if !is_unchanged
                && let Some(position) = position_at(&restored, segment.base_offset)?
                && i32::try_from(position + segment.size_bytes()).is_ok()
            {
                self.rejoin(&restored, position, &segment)?;
            }
        }
        Ok(())
    }

    /// Writes `stranded` to `position` of `restored`, and removes it. Recovery then checks the result.
    fn rejoin(
        &mut self,
        restored: &Segment,
        position: u64,
        stranded: &Arc<Segment>,
    ) -> Result<(), StorageError> {
        self.options.clean = false;
        self.options.recovery_point = self.options.recovery_point.min(restored.base_offset);
        self.remove_snapshots(|offset| offset > restored.base_offset)?;
        let (source, target, size) = (stranded.file()?, restored.file()?, stranded.size_bytes());
        for start in (0..size).step_by(COPY_BYTES as usize) {
            let mut bytes = vec![0; (size - start).min(COPY_BYTES) as usize];
            source.read_exact_at(&mut bytes, start).during("read", || stranded.log.path())?;
            target.write_all_at(&bytes, position + start).during("write", || restored.log.path())?;
        }
        target.sync().during("sync", || restored.log.path())?;
        restored.set_size(restored.size_bytes().max(position + size));
        stranded.remove_files()?;
        self.segments.retain(|it| !Arc::ptr_eq(it, stranded));
        self.disk().sync_dir(&self.path).during("sync", || self.path.clone())
    }
}

/// Returns the position after the batch that ends just before `offset`, if the segment has one.
fn position_at(segment: &Segment, offset: Offset) -> Result<Option<u64>, StorageError> {
    let mut scan = segment.scan(0, Walk::Headers)?.until_damage();
    while let Some(batch) = scan.next()? {
        if batch.header.next_offset() == offset {
            return Ok(Some(batch.position + batch.size() as u64));
        }
    }
    Ok(None)
}
