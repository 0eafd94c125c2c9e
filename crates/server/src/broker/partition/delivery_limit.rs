//! The delivery limit of a replica: the base offset of the first batch that is not due.
//!
//! It is derived from the log when a reader needs it. Waiting records therefore have no state and no timer.

use std::sync::atomic::{AtomicI64, Ordering};

use ottla_commit_log::{LogView, ReadLimit, StorageError, TimeLimit};
use ottla_metadata::configs::delivery::Timing;
use ottla_model::{Millis, Offset};
use ottla_runtime::clock;
use parking_lot::Mutex;

const SCHEDULED: i64 = -1;

/// The timing of a replica's topic, and the last limit that a reader has found.
#[derive(Default)]
pub(super) struct DeliveryGate {
    /// The delay in milliseconds, or [`SCHEDULED`].
    timing: AtomicI64,
    /// For all readers, and for those that skip aborted records. The lock is not held during a search.
    found: Mutex<[Option<TimeLimit>; 2]>,
}

/// The offset below which all records are due.
#[derive(Clone, Copy, Debug)]
pub struct DeliveryLimit {
    /// It may be past the high watermark.
    pub offset: Offset,
    /// When the limit moves next, on the wall clock. `None` if it holds back no record.
    pub due: Option<Millis>,
}

impl DeliveryGate {
    #[inline]
    pub fn timing(&self) -> Timing {
        match self.timing.load(Ordering::Relaxed) {
            0 => Timing::Immediate,
            SCHEDULED => Timing::Scheduled,
            ms => Timing::Delayed(ms),
        }
    }

    /// Returns whether the timing has changed.
    pub fn set_timing(&self, timing: Timing) -> bool {
        let packed = if timing == Timing::Scheduled { SCHEDULED } else { timing.delay_ms() };
        self.timing.swap(packed, Ordering::Relaxed) != packed
    }

    pub fn limit(&self, log: &LogView, isolation: ReadLimit) -> Result<DeliveryLimit, StorageError> {
        let timing = self.timing();
        if timing == Timing::Immediate {
            return Ok(DeliveryLimit { offset: Offset::MAX, due: None });
        }
        // The clock is read second. Otherwise it could appear to have gone back, which restarts the search.
        let skips_aborted = isolation == ReadLimit::LastStableOffset;
        let earlier = self.found.lock()[usize::from(skips_aborted)];
        let time = clock::now() + -timing.delay_ms();
        let found = if skips_aborted {
            log.committed_time_limit(time, earlier)?
        } else {
            log.time_limit(time, earlier)?
        };
        self.found.lock()[usize::from(skips_aborted)] = Some(found);
        Ok(DeliveryLimit { offset: found.offset, due: found.timestamp.and_then(|it| timing.due(it)) })
    }
}
