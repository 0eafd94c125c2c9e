//! The retention of remote segments: how far the log start offset advances, and which segments are then garbage.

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

impl Retention {
    fn is_past(&self, segment: &RemoteSegment, now: Millis) -> bool {
        self.ms.is_some_and(|ms| now.0.saturating_sub(segment.max_timestamp.0) > ms)
    }
}

/// What a leader does to apply retention. It must raise the log start offset first.
#[derive(Debug, PartialEq, Eq)]
pub struct ExpiryPlan {
    /// At least the current log start offset.
    pub log_start: Offset,
    /// By ascending end, so that the segments that remain after an interruption have no hole.
    pub deleted: Vec<Arc<RemoteSegment>>,
}

impl ExpiryPlan {
    /// Decides for a leader, whose epoch is the last of `log`. `tier` must be that of `catalog` and `log`.
    pub fn new(
        catalog: &[CatalogEntry],
        log: &LocalLog,
        tier: &Tier,
        retention: Retention,
        now: Millis,
    ) -> Self {
        // The pending offset is lower than this if the local log begins before the tier, as after a restart that has
        // lost an increase of the log start offset.
        let last_tiered = tier.last_offset();
        let untiered = log.segments.iter().filter(|(base, _)| Some(*base) > last_tiered);
        let total = tier.size_bytes() + untiered.map(|(_, bytes)| bytes).sum::<u64>();
        let mut excess = retention.bytes.map_or(0, |limit| total.saturating_sub(limit));
        let mut log_start = tier.first_offset();
        for (segment, bytes) in tier.sizes() {
            if !retention.is_past(segment, now) && (excess == 0 || bytes > excess) {
                break;
            }
            excess = excess.saturating_sub(bytes);
            log_start = log_start.max(segment.end);
        }
        let is_before = |segment: &RemoteSegment, epoch: Option<&(_, _)>| {
            epoch.is_some_and(|(epoch, _)| segment.last_epoch() < *epoch)
        };
        let is_garbage = |CatalogEntry { segment, state }: &&CatalogEntry| match state {
            _ if segment.end <= log_start => true,
            // Its leader may yet finish the copy, and a replica may then delete its own. That is harmless only once
            // other segments have the same offsets.
            SegmentState::CopyStarted => segment.end <= tier.pending_offset(),
            SegmentState::CopyFinished if log.includes(segment) => false,
            // A replica that starts again from nothing has a new first epoch too, but must not delete the tier.
            SegmentState::CopyFinished => {
                is_before(segment, log.epochs.first()) && segment.start < log.log_start
                    || is_before(segment, log.epochs.last()) && retention.is_past(segment, now)
            }
            SegmentState::DeleteStarted | SegmentState::DeleteFinished => true,
        };
        let mut deleted: Vec<_> = catalog.iter().filter(is_garbage).map(|it| it.segment.clone()).collect();
        deleted.sort_by_key(|it| (it.end, it.id));
        Self { log_start, deleted }
    }

    /// Adds the segments of an earlier log that `log` has replaced, as when a mirror's partition is copied again.
    pub fn add_replaced(&mut self, catalog: &[CatalogEntry], log: &LocalLog) {
        let Some((first, _)) = log.epochs.first().filter(|(_, start)| *start <= log.log_start) else {
            return;
        };
        let readable = catalog.iter().filter(|it| it.is_readable()).map(|it| &it.segment);
        self.deleted.extend(readable.filter(|it| it.last_epoch() < *first && !log.includes(it)).cloned());
        self.deleted.sort_by_key(|it| (it.end, it.id));
        self.deleted.dedup_by_key(|it| it.id);
    }
}
