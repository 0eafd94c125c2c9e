//! The retention of a tiered log: how far the log start offset rises, and which segments are then garbage.
//!
//! Each decision has a reason, and is a function of the [`Facts`] alone. The step that raises or deletes evaluates it
//! again on the facts of that moment.

use std::fmt;
use std::sync::Arc;

use ottla_model::{Millis, Offset};

use crate::catalog::CatalogEntry;
use crate::segment::{RemoteSegment, SegmentState};
use crate::tier::{LocalLog, Tier};

/// `retention.ms` and `retention.bytes`. `None` is unlimited.
#[derive(Clone, Copy, Debug, Default)]
pub struct Retention {
    pub ms: Option<i64>,
    pub bytes: Option<u64>,
}

/// What a leader knows of its partition. Its epoch is the last of `log`.
#[derive(Clone, Copy, Debug)]
pub struct Facts<'a> {
    pub log: &'a LocalLog,
    pub tier: &'a Tier,
    pub high_watermark: Offset,
    /// The offset up to which the local segments are past `retention.ms`.
    pub local_expired: Offset,
    pub retention: Retention,
    /// Whether the log is a mirror's, which may have been copied again from its start.
    pub replaces_earlier_logs: bool,
    pub now: Millis,
}

/// Why a log start offset rises.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartReason {
    /// [`Tier::first_offset`] shows that it has been this high before.
    AlreadyDeleted,
    /// The known records after it have at least `retention.bytes`.
    Size,
    /// Every segment below it is past `retention.ms`.
    Time,
}

impl fmt::Display for StartReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::AlreadyDeleted => "an earlier deletion",
            Self::Size => "retention.bytes",
            Self::Time => "retention.ms",
        })
    }
}

/// Why a leader deletes a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Garbage {
    /// The catalog has the start of its deletion.
    DeletionStarted,
    BelowLogStart,
    /// It is an unfinished copy, and finished ones have its offsets. The leader deletes it only if the store lacks one
    /// of its objects.
    Superseded,
    /// An unclean election has left it, and the log start offset or `retention.ms` has passed it.
    Diverged,
    /// It is a part of a log that a mirror has replaced.
    Replaced,
}

impl Facts<'_> {
    /// Returns the highest offset to which the log start offset may rise, unless it stays.
    pub fn next_log_start(&self) -> Option<(Offset, StartReason)> {
        let reasons = [StartReason::Time, StartReason::Size, StartReason::AlreadyDeleted];
        let highest =
            reasons.into_iter().map(|it| (self.log_start_for(it), it)).max_by_key(|(offset, _)| *offset);
        highest.filter(|(offset, _)| *offset > self.log.log_start)
    }

    /// Returns the offset up to which `reason` justifies a log start offset.
    pub fn log_start_for(&self, reason: StartReason) -> Offset {
        let offset = match reason {
            StartReason::AlreadyDeleted => self.tier.first_offset(),
            StartReason::Size => self.start_by_size(),
            StartReason::Time => self.start_by_time(self.start_by_size()),
        };
        offset.min(self.high_watermark)
    }

    /// A hole only hides bytes, so it cannot make this too high.
    fn start_by_size(&self) -> Offset {
        let (mut start, last_tiered) = (self.tier.first_offset(), self.tier.last_offset());
        let Some(limit) = self.retention.bytes else { return start };
        let ends = self.log.segments.iter().skip(1).map(|(base, _)| *base).chain([self.log.log_end]);
        let untiered = self.log.segments.iter().zip(ends).filter(|((base, _), _)| Some(*base) > last_tiered);
        let remote = self.tier.sizes().map(|(segment, bytes)| (segment.end, bytes));
        let spans: Vec<_> = remote.chain(untiered.map(|((_, bytes), end)| (end, *bytes))).collect();
        let mut excess = spans.iter().map(|(_, bytes)| bytes).sum::<u64>().saturating_sub(limit);
        for (end, bytes) in spans {
            if excess == 0 || bytes > excess || end > self.high_watermark {
                break;
            }
            (start, excess) = (start.max(end), excess - bytes);
        }
        start
    }

    /// Stops at a hole, whose timestamps are unknown.
    fn start_by_time(&self, mut start: Offset) -> Offset {
        loop {
            start = match self.tier.find(start) {
                Some(segment) if self.is_past(segment) => segment.end,
                _ if (self.log.local_start()..self.local_expired).contains(&start) => self.local_expired,
                _ => return start,
            };
        }
    }

    fn is_past(&self, segment: &RemoteSegment) -> bool {
        self.retention.ms.is_some_and(|ms| self.now - segment.max_timestamp > ms)
    }

    /// Returns the segments to delete, by ascending end, so that those that remain after an interruption have no hole.
    pub fn garbage(&self, catalog: &[CatalogEntry]) -> Vec<(Arc<RemoteSegment>, Garbage)> {
        let has_hole = self.tier.hole().is_some();
        let reason = |it: &CatalogEntry| Some((it.segment.clone(), self.reason(it, has_hole)?));
        let mut garbage: Vec<_> = catalog.iter().filter_map(reason).collect();
        let is_read = |it: &RemoteSegment| self.tier.find(it.end + -1).is_some_and(|read| read.id == it.id);
        assert!(
            !garbage.iter().any(|(it, _)| is_read(it)),
            "invariant: no segment that the leader reads is garbage"
        );
        garbage.sort_by_key(|(it, _)| (it.end, it.id));
        garbage
    }

    fn reason(&self, CatalogEntry { segment, state }: &CatalogEntry, has_hole: bool) -> Option<Garbage> {
        let log = self.log;
        let is_before =
            |epoch: Option<&(_, _)>| epoch.is_some_and(|(epoch, _)| segment.last_epoch() < *epoch);
        let is_covered = || self.tier.covered_end(segment.start.max(log.log_start)) >= segment.end;
        match state {
            SegmentState::DeleteStarted | SegmentState::DeleteFinished => Some(Garbage::DeletionStarted),
            _ if segment.end <= log.log_start => Some(Garbage::BelowLogStart),
            // Its leader may yet finish the copy, or the record of that may be lost.
            SegmentState::CopyStarted => is_covered().then_some(Garbage::Superseded),
            // The epochs of a hole may be lost too, and a segment of this log would then look like another's.
            SegmentState::CopyFinished if has_hole || log.includes(segment) => None,
            SegmentState::CopyFinished => {
                let first = log.epochs.first();
                // A replica that starts again from nothing has a new first epoch too, but must not delete the tier.
                if is_before(first) && segment.start < log.log_start
                    || is_before(log.epochs.last()) && self.is_past(segment)
                {
                    return Some(Garbage::Diverged);
                }
                let first = first.filter(|(_, start)| *start <= log.log_start);
                (self.replaces_earlier_logs && is_before(first)).then_some(Garbage::Replaced)
            }
        }
    }
}
