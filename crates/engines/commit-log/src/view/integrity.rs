//! The published state of a log's integrity: its damage, its known gaps, and the age of its bytes.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Weak;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

use ottla_model::{LeaderEpoch, Monotonic, Offset, Uuid};
use parking_lot::Mutex;

use super::{LogStatus, Outdated};
use crate::damage::exclusion::RewriteExclusion;
use crate::damage::known_gaps::KnownGaps;
use crate::damage::{Damage, RepairState, RepairStatus};
use crate::error::StorageError;
use crate::listing::changes::Markers;
use crate::listing::format::ScrubState;
use crate::listing::replacement_marker::ReplacementMarker;
use crate::names::METADATA_TOPIC;
use crate::segment::holder;

/// With a lower `log.fetch.verify.age.ms` every read verifies, because ages are updated about once a second.
const AGE_MS_MIN: i64 = 4000;
/// The value of [`Integrity::changes`] for a log that is out of service.
const DELETED: u64 = u64::MAX;

/// The part of [`LogStatus`] that is about damage.
#[derive(Debug, Default)]
pub(crate) struct Integrity {
    /// Incremented before and after each change to written bytes, so it is odd during one. A
    /// finding counts only if this has stayed the same since the finder began.
    changes: AtomicU64,
    /// Reads from this offset on verify nothing, because this process has written the batches recently.
    fresh_from: AtomicI64,
    /// `log.fetch.verify.age.ms`
    age_ms: AtomicI64,
    /// When [`LogStatus::expire_checks`] last had an effect.
    expired_at: AtomicI64,
    /// A copy of [`crate::Log::synced_offset`].
    pub synced: AtomicI64,
    pub is_mirror: AtomicBool,
    /// See [`LogStatus::recompactions`].
    pub recompactions: AtomicU64,
    pub rewrites: RewriteExclusion,
    /// Also orders findings and changes.
    pub state: Mutex<IntegrityState>,
}

/// The part of [`Integrity`] that reads near the log end do not need.
#[derive(Debug, Default)]
pub(crate) struct IntegrityState {
    pub topic_id: Option<Uuid>,
    pub gaps: KnownGaps,
    pub scrub: ScrubState,
    pub markers: Markers,
    /// The end of the committed records that a replica has lost from the end of its log, or 0 once it follows a leader.
    pub lost_end: Offset,
    /// Set while the log stands in for a lost one.
    pub replacement: Option<ReplacementMarker>,
    pub outdated: Option<Outdated>,
    /// The first unconfirmed gap that compaction does not explain.
    pub unexplained_gap: Option<Offset>,
    /// The directory whose checkpoints have the log.
    pub dir: Option<Weak<dyn LogStartStore>>,
    /// The log start offset at the last of those checkpoints.
    pub stored_log_start: Offset,
    /// The bytes that the scrub has read of its current segment.
    pub scrubbed_bytes: u64,
    /// Batches whose leader epoch the log has recorded wrongly.
    pub unexpected_epoch: Option<(LeaderEpoch, Range<Offset>)>,
    /// The log end at `expired_at`.
    end_at_expiry: Offset,
}

/// A segment with damaged ranges.
#[derive(Clone, Debug)]
pub struct DamagedSegment {
    pub base_offset: Offset,
    pub path: PathBuf,
    pub ranges: Vec<Damage>,
}

/// The directory of a log, as far as [`LogStatus::store_log_start`] needs it.
pub(crate) trait LogStartStore: Send + Sync {
    fn store(&self, log: &LogStatus) -> Result<(), StorageError>;
}

impl LogStatus {
    /// Makes the log start offset durable, with those of all other logs in its directory. Blocks.
    pub fn store_log_start(&self) -> Result<(), StorageError> {
        let dir = self.integrity.state.lock().dir.as_ref().and_then(Weak::upgrade);
        dir.map_or(Ok(()), |dir| dir.store(self))
    }

    /// Returns the committed offsets that a replica has lost from the end of its log, until it leads or follows.
    pub fn lost_end(&self) -> Option<Range<Offset>> {
        Some(self.log_end_offset()..self.integrity.state.lock().lost_end).filter(|lost| !lost.is_empty())
    }

    /// Returns the offset up to which the log counts in an election. That includes the batches after a gap that
    /// compaction may have left, or all replicas that have the same gap would seem equally short.
    pub fn end_for_election(&self) -> Offset {
        self.integrity.state.lock().unexplained_gap.unwrap_or(Offset::MAX).min(self.log_end_offset())
    }

    /// Returns whether the log has replaced a lost one, and has neither led nor followed since.
    pub fn is_replacement(&self) -> bool {
        self.integrity.state.lock().replacement.is_some()
    }

    /// Returns whether the log rejects writes, because it has lost an unknown number of offsets.
    pub fn has_open_ended_loss(&self) -> bool {
        self.segments.load().iter().any(|segment| segment.has_open_end())
    }

    /// Returns the segments that have damaged ranges.
    pub fn damage(&self) -> Vec<DamagedSegment> {
        let segments = self.segments.load();
        let damaged = segments.iter().filter(|segment| segment.has_damage());
        damaged
            .map(|it| DamagedSegment {
                base_offset: it.base_offset,
                path: it.log.path(),
                ranges: it.damage(),
            })
            .collect()
    }

    /// Records the result of an attempt at a range of the segment at `base_offset`, unless the range has changed.
    pub fn set_repair_status(&self, base_offset: Offset, damage: &Damage, status: RepairStatus) {
        let segments = self.segments.load();
        segments[holder(&segments, base_offset)].update_damage(|ranges| {
            if let Some(known) =
                ranges.iter_mut().find(|it| it.bytes == damage.bytes && it.offsets == damage.offsets)
            {
                // A request that came during the attempt needs another one.
                let is_requested = known.repair.is_requested && !damage.repair.is_requested;
                known.repair = RepairStatus { is_requested, ..status };
            }
        });
    }

    /// Returns the state of one of the log's ranges. Those of the metadata log wait for an operator.
    pub fn repair_state(&self, damage: &Damage) -> RepairState {
        if self.is_metadata_log() { RepairState::Waiting } else { damage.repair.state }
    }

    /// Returns whether a range is damaged, or a transaction index has yet to be rebuilt.
    pub fn needs_repair(&self) -> bool {
        self.segments.load().iter().any(|segment| segment.has_damage() || segment.needs_replay())
    }

    /// Returns the number of segments in which the disk fails to read a range.
    pub fn unreadable_segments(&self) -> usize {
        self.segments.load().iter().filter(|segment| segment.is_unreadable()).count()
    }

    /// Returns how often a repair has replaced compacted records with those of another replica. A copy of the log must
    /// not mix batches from before and after that, because it could lack a tombstone.
    pub fn recompactions(&self) -> u64 {
        self.integrity.recompactions.load(Ordering::Acquire)
    }

    pub fn known_gaps(&self) -> KnownGaps {
        self.integrity.state.lock().gaps.clone()
    }

    /// Sets whether the log copies another cluster's, whose gaps are no damage.
    pub fn set_mirror(&self, is_mirror: bool) {
        self.integrity.is_mirror.store(is_mirror, Ordering::Relaxed);
    }

    /// Makes reads verify the batches that have not been written or verified within `log.fetch.verify.age.ms`. Call it
    /// about once a second, with a monotonic time. Batches may expire after half of that age.
    pub fn expire_checks(&self, now: Monotonic) {
        let Integrity { age_ms, expired_at, .. } = &self.integrity;
        let age_ms = age_ms.load(Ordering::Relaxed);
        let period_ms = age_ms / 2 - AGE_MS_MIN / 4;
        if age_ms < AGE_MS_MIN || now - Monotonic(expired_at.load(Ordering::Relaxed)) < period_ms {
            return;
        }
        expired_at.store(now.0, Ordering::Relaxed);
        let mut state = self.integrity.state.lock();
        self.set_fresh_from(std::mem::replace(&mut state.end_at_expiry, self.log_end_offset()));
        self.segments.load().iter().for_each(|segment| segment.expire_checks());
    }

    /// Applies `log.fetch.verify.age.ms`. All batches so far count as old.
    pub(crate) fn set_verify_age(&self, age_ms: i64) {
        let mut state = self.integrity.state.lock();
        self.integrity.age_ms.store(age_ms, Ordering::Relaxed);
        state.end_at_expiry = self.log_end_offset();
        self.set_fresh_from(state.end_at_expiry);
    }

    fn set_fresh_from(&self, offset: Offset) {
        let offset = match self.integrity.age_ms.load(Ordering::Relaxed) {
            ..0 => i64::MIN,
            0..AGE_MS_MIN => i64::MAX,
            _ => offset.0,
        };
        self.integrity.fresh_from.store(offset, Ordering::Relaxed);
    }

    /// Returns whether a read from `offset` needs no verification.
    #[inline]
    pub(crate) fn is_fresh(&self, offset: Offset) -> bool {
        offset.0 >= self.integrity.fresh_from.load(Ordering::Relaxed)
    }

    /// Returns whether a verification also counts for later reads.
    pub(crate) fn remembers_checks(&self) -> bool {
        !(0..AGE_MS_MIN).contains(&self.integrity.age_ms.load(Ordering::Relaxed))
    }

    /// Returns whether this is a quorum's log. Its owner checks each read, and nothing repairs it.
    pub fn is_metadata_log(&self) -> bool {
        &*self.partition.topic == METADATA_TOPIC
    }

    /// Returns the offset up to which the log is durable and is scrubbed.
    pub(crate) fn synced_end(&self) -> Offset {
        match self.is_metadata_log() {
            // Committed records are never truncated, so a stored copy of this offset needs no lowering.
            true => self.get(&self.integrity.synced).min(self.high_watermark()),
            false => self.recovery_point(),
        }
    }

    /// Returns a number that changes with each truncation and each repair.
    #[inline]
    pub fn changes(&self) -> u64 {
        self.integrity.changes.load(Ordering::Acquire)
    }

    /// Returns whether no written byte has changed since [`Self::changes`] returned `seen`.
    pub(crate) fn is_unchanged(&self, seen: u64) -> bool {
        seen.is_multiple_of(2) && self.changes() == seen
    }

    /// Voids all findings that are in progress, and all further ones until [`Self::end_change`].
    pub(crate) fn begin_change(&self) {
        let _state = self.integrity.state.lock();
        self.integrity.changes.fetch_or(1, Ordering::AcqRel);
    }

    /// Voids all further findings, because the log's directory is about to be renamed and removed.
    pub(crate) fn set_deleted(&self) {
        let _state = self.integrity.state.lock();
        self.integrity.changes.store(DELETED, Ordering::Release);
    }

    pub(crate) fn is_deleted(&self) -> bool {
        self.changes() == DELETED
    }

    pub(crate) fn end_change(&self) {
        let (mut state, end) = (self.integrity.state.lock(), self.log_end_offset());
        state.gaps.restrict_to(self.log_start_offset()..end);
        (state.end_at_expiry, state.unexpected_epoch) = (state.end_at_expiry.min(end), None);
        self.set_fresh_from(self.get(&self.integrity.fresh_from).min(end));
        self.integrity.synced.fetch_min(end.0, Ordering::AcqRel);
        self.integrity.changes.store((self.changes() | 1) + 1, Ordering::Release);
    }
}
