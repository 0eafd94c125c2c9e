//! Passes that read a log from the disk, to find the damage that no reader finds.
//!
//! A pass has one [`ScrubJob`] per segment, up to the recovery point at its start. Jobs run on any thread, and neither
//! fill nor evict the page cache. The caller decides which log is next, and how fast it is read.

use ottla_model::{Millis, Offset};

use crate::error::StorageError;
use crate::integrity::inspection::Step;
use crate::integrity::inspection::window::Reads;
use crate::integrity::reporting_scan::{CheckedScan, Origin};
use crate::integrity::stored_indexes::StoredIndexes;
use crate::listing::format::{ScrubPass, ScrubState};
use crate::segment::holder;
use crate::view::{LogStatus, LogView};

/// The scrub of one segment. Dropping it loses the progress in that segment.
#[derive(Debug)]
#[must_use]
pub struct ScrubJob {
    pass: ScrubPass,
    scan: CheckedScan,
    indexes: StoredIndexes,
    is_done: bool,
}

impl LogStatus {
    pub fn scrub_state(&self) -> ScrubState {
        self.integrity.state.lock().scrub.clone()
    }

    /// Makes a new pass due. [`crate::LogDir::checkpoint_checks`] stores that.
    pub fn request_scrub(&self) {
        let scrub = &mut self.integrity.state.lock().scrub;
        (scrub.is_requested, scrub.pass) = (true, None);
    }

    /// Returns whether a requested pass, a rebuild of an index, or a first or requested attempt at a repair is pending.
    pub fn is_scrub_pending(&self) -> bool {
        let has_work = || {
            let segments = self.segments.load();
            let is_blocked = segments.iter().any(|it| it.has_damage());
            segments.iter().any(|it| {
                it.needs_rebuild() && !(is_blocked && it.needs_replay())
                    || it.find_damage(|it| it.is_due()).is_some()
            })
        };
        self.scrub_state().is_requested || !self.is_metadata_log() && has_work()
    }

    /// Returns the bytes that the current or the next pass has yet to read.
    pub fn scrub_bytes_left(&self) -> u64 {
        let (state, segments) = (self.integrity.state.lock(), self.segments.load());
        let (offsets, done) = match &state.scrub.pass {
            Some(pass) => (pass.offsets.clone(), state.scrubbed_bytes),
            None => (Offset::ZERO..self.synced_end(), 0),
        };
        let left =
            segments[holder(&segments, offsets.start)..].iter().filter(|it| it.base_offset < offsets.end);
        left.map(|segment| segment.size_bytes()).sum::<u64>().saturating_sub(done)
    }
}

impl LogView {
    /// Starts a pass, unless one is in progress, and returns its next job. Returns `None` once the pass has ended, and
    /// while the log is being truncated or is out of service. Blocks.
    pub fn scrub_job(&self, now: Millis) -> Result<Option<ScrubJob>, StorageError> {
        let (mut state, segments) = (self.integrity.state.lock(), self.shared.segments.load_full());
        let first = || ScrubPass { began: now, offsets: Offset::ZERO..self.synced_end() };
        let pass = state.scrub.pass.get_or_insert_with(first).clone();
        let origin =
            Origin::new(self, &segments[holder(&segments, pass.offsets.start.max(self.log_start_offset()))]);
        state.scrubbed_bytes = 0;
        if pass.offsets.start.max(origin.segment.base_offset) >= pass.offsets.end {
            for damaged in segments.iter().filter(|it| it.has_damage() && state.scrub.is_requested) {
                damaged
                    .update_damage(|ranges| ranges.iter_mut().for_each(|it| it.repair.is_requested = true));
                damaged.log.findings().wake();
            }
            (state.scrub.last_pass, state.scrub.is_requested, state.scrub.pass) =
                (Some(pass.began), false, None);
            return Ok(None);
        }
        drop(state);
        // The indexes come first, so that they are not ahead of the batches.
        let opened =
            StoredIndexes::read(&origin.segment).and_then(|it| Ok((it, origin.scan(Reads::Direct)?)));
        if !origin.is_current() {
            return Ok(None);
        }
        let (indexes, scan) = self.or_offline(opened)?;
        Ok(Some(ScrubJob { pass, scan, indexes, is_done: false }))
    }
}

impl ScrubJob {
    /// Reads and checks about 1 MiB, and returns the bytes read. Returns `None` if the job has ended. Blocks.
    pub fn step(&mut self) -> Result<Option<u64>, StorageError> {
        if self.is_done || !self.scan.origin.is_current() {
            return Ok(None);
        }
        let before = self.scan.inspection.window.bytes_read;
        let is_partial = self.scan.inspection.expected.end > self.pass.offsets.end;
        while self.scan.inspection.window.bytes_read == before && !self.is_done {
            match self.scan.next()? {
                Some(Step::Batch(batch)) => self.indexes.add(&batch),
                Some(Step::Damaged(_)) => {}
                None => self.is_done = true,
            }
            self.is_done |= is_partial && self.scan.at().offset >= self.pass.offsets.end;
        }
        if self.is_done {
            self.indexes.mark_wrong(&self.scan);
            self.scan.record_compaction();
            // The scrub has verified the file that now has the segment's name. An open descriptor may still refer to an
            // earlier, damaged file, so reopen it.
            if !self.scan.origin.segment.has_damage() {
                self.scan.origin.reopen();
            }
        }
        self.record_progress();
        Ok(Some(self.scan.inspection.window.bytes_read - before))
    }

    fn record_progress(&mut self) {
        let CheckedScan { origin, inspection, is_closed, .. } = &self.scan;
        let mut state = origin.view.integrity.state.lock();
        state.scrubbed_bytes = inspection.at.position;
        match state.scrub.pass.as_mut().filter(|pass| **pass == self.pass && origin.is_current()) {
            Some(pass) if self.is_done => {
                pass.offsets.start = if *is_closed { inspection.expected.end } else { pass.offsets.end };
                if inspection.unexpected_epoch.is_some() {
                    state.unexpected_epoch = inspection.unexpected_epoch.clone();
                    origin.segment.request_rebuild();
                }
            }
            Some(_) => {}
            None => self.is_done = true,
        }
    }
}
