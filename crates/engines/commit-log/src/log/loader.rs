//! The state that the steps of loading a log share. `load` runs the steps.

use std::path::PathBuf;
use std::sync::Arc;

use ottla_model::{Millis, Offset};

use super::roll_marker::RollMarker;
use crate::checkpoint::EpochEntry;
use crate::config::LogConfig;
use crate::damage::Findings;
use crate::damage::known_gaps::KnownGaps;
use crate::dir_shared::DirShared;
use crate::dir_shared::checksums::Checksum;
use crate::disk::Disk;
use crate::epoch_cache::EpochCache;
use crate::error::StorageError;
use crate::integrity::inspection::Expected;
use crate::listing::comparison::Comparison;
use crate::listing::format::ListedLog;
use crate::producer_state::ProducerStates;
use crate::segment::Segment;

/// The state of a log while it is being loaded.
pub(crate) struct Loader {
    pub(crate) dir: Arc<DirShared>,
    pub(crate) path: PathBuf,
    pub(crate) config: LogConfig,
    pub(crate) options: LoadOptions,
    /// The log's entry in `.ottla-checks`.
    pub(crate) listed: Option<ListedLog>,
    pub(crate) comparison: Comparison,
    pub(crate) gaps: KnownGaps,
    /// The log end offset, once it is known. `None` for a log without segments.
    pub(crate) end: Option<Offset>,
    /// The start of an unexpected gap before the last recovered batch, whose base offset may be damaged.
    pub(crate) gap_before_last: Option<Offset>,
    /// The start of any gap before that batch, also of one that compaction may have left.
    pub(crate) last_gap: Option<Offset>,
    pub(crate) report: LoadReport,
    pub(crate) segments: Vec<Arc<Segment>>,
    pub(crate) snapshots: Vec<Offset>,
    pub(crate) roll_markers: Vec<RollMarker>,
    pub(crate) epochs: EpochCache,
    /// The last epoch that the headers of damaged batches show, until an intact batch confirms or refutes it.
    pub(crate) damaged_epoch: Option<EpochEntry>,
    /// The contents of `leader-epoch-checkpoint`, or `None` if it is damaged.
    pub(crate) epochs_on_disk: Option<EpochCache>,
    pub(crate) producers: Option<ProducerStates>,
    pub(crate) retry_window_start: Offset,
}

impl Loader {
    pub(crate) fn disk(&self) -> &dyn Disk {
        self.dir.context.files.disk()
    }

    pub(crate) fn findings(&self) -> &Findings {
        self.dir.context.files.findings()
    }

    /// Returns the expectations for a segment whose batches are below `end`.
    pub(crate) fn expected(&self, segment: &Segment, end: Offset) -> Expected {
        let mut gaps = self.gaps.clone();
        if let Some(active) =
            self.segments.last().filter(|_| self.config.cleanup_compact && !self.options.clean)
        {
            // An interrupted cleaning has recorded nothing, and may have removed the batch at the recovery point.
            gaps.raise_compacted_end(active.base_offset);
        }
        Expected { batch_end: self.options.recovery_point, gaps, ..Expected::of(segment, end) }
    }

    /// Logs and counts the truncation of `segment` at `position`, which the caller carries out.
    pub(crate) fn count_truncation(&mut self, segment: &Segment, position: u64) {
        let bytes = segment.size_bytes() - position;
        tracing::warn!(path = %segment.log.path().display(), from = position, bytes,
            "truncating segment at an incomplete or corrupt batch");
        self.report.bytes_truncated += bytes;
    }

    pub(crate) fn remove_segments_from(&mut self, first: usize) -> Result<(), StorageError> {
        for segment in self.segments.drain(first.min(self.segments.len())..).rev() {
            segment.remove_files()?;
        }
        Ok(())
    }
}

/// What is known of a log before its directory is read.
#[derive(Clone, Copy, Debug)]
pub struct LoadOptions {
    /// The last stop was clean: everything is complete.
    pub clean: bool,
    /// From `recovery-point-offset-checkpoint`; 0 if unknown.
    pub recovery_point: Offset,
    /// From `log-start-offset-checkpoint`; 0 if unknown.
    pub log_start: Offset,
    /// Whether that file has an entry for the log.
    pub has_log_start: bool,
    /// From `replication-offset-checkpoint`.
    pub high_watermark: Offset,
    pub now: Millis,
    /// The directory was created just now.
    pub(crate) is_new: bool,
    /// From `cleaner-offset-checkpoint`, whatever its checksum.
    pub(crate) cleaner_offset: Offset,
    /// An offset up to which the metadata log, which has no recovery point, is known to be synced.
    pub(crate) synced_end: Offset,
    pub(crate) is_only_replica: bool,
    /// Whether the replica has synced all records below its high watermark.
    pub(crate) is_fsync: bool,
    pub(crate) trust: Trust,
}

/// How far the evidence of a log directory counts.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Trust {
    /// Whether the listing and the markers account for all offsets that were removed on purpose.
    pub is_exact: bool,
    /// Whether all that the last process has written is synced now.
    pub is_cache_kept: bool,
    pub log_start: Checksum,
    pub high_watermark: Checksum,
}

impl LoadOptions {
    /// Options for an existing log with no known state: all of it is checked. `__cluster_metadata` is loaded this way.
    pub fn unknown(now: Millis) -> Self {
        Self {
            clean: false,
            recovery_point: Offset::ZERO,
            log_start: Offset::ZERO,
            has_log_start: false,
            high_watermark: Offset::ZERO,
            now,
            is_new: false,
            cleaner_offset: Offset::ZERO,
            synced_end: Offset::ZERO,
            is_only_replica: false,
            is_fsync: false,
            trust: Trust::default(),
        }
    }
}

/// Statistics of loading a log.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct LoadReport {
    pub segments_recovered: usize,
    pub bytes_scanned: u64,
    /// Bytes that were truncated because they were not a complete, valid batch.
    pub bytes_truncated: u64,
    /// The logs that lack records at their end which the exit of a process cannot have lost. The broker must not claim
    /// to have all its data.
    pub logs_shortened: usize,
}
