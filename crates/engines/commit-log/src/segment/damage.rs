//! What is known of a segment's batches: the damaged ranges, and the ranges that have been verified recently.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};

use ottla_model::{Millis, Offset};
use parking_lot::Mutex;

use super::{Boundary, Segment};
use crate::damage::{Damage, DamageKind, Flaw, RepairState};
use crate::error::StorageError;

/// How many separate verified ranges of a segment are remembered.
const VERIFIED_RANGES_MAX: usize = 64;

/// The damaged and the verified ranges of one segment.
#[derive(Debug, Default)]
pub(crate) struct Ranges {
    /// Whether `damaged` has an entry.
    has_damage: AtomicBool,
    /// Ascending, with a good batch between any two.
    damaged: Mutex<Vec<Damage>>,
    /// Whether the whole segment has been inspected since the last range was added.
    is_surveyed: AtomicBool,
    verified: Mutex<Vec<Verified>>,
}

/// Consecutive good batches.
#[derive(Debug)]
struct Verified {
    range: Range<Boundary>,
    /// Whether the next [`Segment::expire_checks`] removes it.
    is_expiring: bool,
}

impl Segment {
    #[inline]
    pub(crate) fn has_damage(&self) -> bool {
        self.ranges.has_damage.load(Ordering::Acquire)
    }

    pub(crate) fn damage(&self) -> Vec<Damage> {
        if self.has_damage() { self.ranges.damaged.lock().clone() } else { Vec::new() }
    }

    /// Returns the first damaged range that matches.
    pub(crate) fn find_damage(&self, matches: impl Fn(&Damage) -> bool) -> Option<Damage> {
        self.has_damage().then(|| self.ranges.damaged.lock().iter().find(|it| matches(it)).cloned())?
    }

    /// Returns the end of the last damaged range below `offset`, or the start of the segment.
    pub(crate) fn boundary_after_damage(&self, offset: Offset) -> Boundary {
        let last = self.has_damage().then(|| {
            let damaged = self.ranges.damaged.lock();
            let last = damaged.iter().rfind(|it| it.offsets.end <= offset && !it.bytes.is_empty())?;
            Some(Boundary { position: last.bytes.end, offset: last.offsets.end })
        });
        last.flatten().unwrap_or(self.start())
    }

    /// Records a damaged range, unless it is known. The caller ensures that no truncation has caused it.
    pub(crate) fn add_damage(&self, found: &Damage) {
        let findings = self.log.findings();
        let since = if found.since == Millis::NONE { findings.now() } else { found.since };
        let mut merged = Damage {
            since,
            proof: found.proof,
            ..Damage::new(found.flaw, found.bytes.clone(), found.offsets.clone())
        };
        let is_new = self.update_damage(|damaged| {
            let includes = |it: &Damage| {
                it.bytes.start <= found.bytes.start
                    && found.bytes.end <= it.bytes.end
                    && found.offsets.end <= it.offsets.end
            };
            if damaged.iter().any(includes) {
                return false;
            }
            let touches =
                |it: &mut Damage| it.bytes.start <= found.bytes.end && found.bytes.start <= it.bytes.end;
            for known in damaged.extract_if(.., touches) {
                merged.bytes =
                    merged.bytes.start.min(known.bytes.start)..merged.bytes.end.max(known.bytes.end);
                merged.offsets =
                    merged.offsets.start.min(known.offsets.start)..merged.offsets.end.max(known.offsets.end);
                merged.since = merged.since.min(known.since);
                merged.proof = merged.proof.max(known.proof);
                let is_general = |flaw: &Flaw| !matches!(flaw, Flaw::Epoch | Flaw::Gap);
                merged.flaw = [merged.flaw, known.flaw].into_iter().find(is_general).unwrap_or(Flaw::Header);
            }
            damaged.insert(damaged.partition_point(|it| it.bytes.start < merged.bytes.start), merged);
            true
        });
        if is_new {
            self.ranges.is_surveyed.store(false, Ordering::Relaxed);
            findings.add(found.kind(), &self.log.path(), found);
            findings.wake();
        }
    }

    pub(crate) fn update_damage<T>(&self, update: impl FnOnce(&mut Vec<Damage>) -> T) -> T {
        let mut damaged = self.ranges.damaged.lock();
        let result = update(&mut damaged);
        self.ranges.has_damage.store(!damaged.is_empty(), Ordering::Release);
        result
    }

    /// Forgets what a truncation to `end` has removed.
    pub(crate) fn truncate_ranges(&self, end: Boundary) {
        self.ranges.verified.lock().clear();
        self.update_damage(|damaged| {
            damaged.retain(|it| it.bytes.start < end.position || it.offsets.start < end.offset);
            if let Some(last) = damaged.last_mut().filter(|last| last.offsets.end > end.offset) {
                (last.offsets.end, last.repair) = (end.offset, Default::default());
            }
        });
    }

    pub(crate) fn is_surveyed(&self) -> bool {
        self.ranges.is_surveyed.load(Ordering::Relaxed)
    }

    pub(crate) fn set_surveyed(&self) {
        self.ranges.is_surveyed.store(true, Ordering::Relaxed);
    }

    /// Returns the error of a read that needs a damaged range.
    pub(crate) fn damage_error(&self, damage: &Damage) -> StorageError {
        let is_lost = damage.repair.state == RepairState::Lost;
        StorageError::Damaged {
            path: self.log.path(),
            reason: damage.to_string(),
            end: damage.offsets.end,
            is_lost,
        }
    }

    /// Fails if `offset` is in a damaged range.
    pub(crate) fn check_undamaged(&self, offset: Offset) -> Result<(), StorageError> {
        self.find_damage(|it| it.offsets.contains(&offset)).map_or(Ok(()), |it| Err(self.damage_error(&it)))
    }

    /// Returns whether the disk fails to read a part of the segment.
    pub(crate) fn is_unreadable(&self) -> bool {
        self.find_damage(|it| it.kind() == DamageKind::Unreadable).is_some()
    }

    /// Returns the end of the verified batches that hold `offset` or end at it.
    pub(crate) fn verified_end(&self, offset: Offset) -> Option<Boundary> {
        let mut end: Option<Boundary> = None;
        for Verified { range, .. } in self.ranges.verified.lock().iter() {
            if (range.start.offset..=range.end.offset).contains(&end.map_or(offset, |end| end.offset)) {
                end = Some(range.end);
            }
        }
        end
    }

    pub(crate) fn add_verified(&self, mut range: Range<Boundary>) {
        if range.is_empty() {
            return;
        }
        let mut verified = self.ranges.verified.lock();
        verified.retain(|known| {
            let is_kept = known.is_expiring || known.range.end < range.start || range.end < known.range.start;
            if !is_kept {
                range = range.start.min(known.range.start)..range.end.max(known.range.end);
            }
            is_kept
        });
        if verified.len() == VERIFIED_RANGES_MAX {
            verified.remove(0);
        }
        let at = verified.partition_point(|known| known.range.start < range.start);
        verified.insert(at, Verified { range, is_expiring: false });
    }

    /// Forgets the batches that were verified before the previous call, and the check of the transaction index.
    pub(crate) fn expire_checks(&self) {
        self.ranges.verified.lock().retain_mut(|known| !std::mem::replace(&mut known.is_expiring, true));
        self.expire_txn_index_check();
    }
}
