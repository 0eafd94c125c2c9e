//! Records that wait: for the end of a pause after a failed delivery, or for their delivery time.
//!
//! No wait is stored. A new leader derives pauses from the delivery counts, and delivery times from the log.

use std::ops::Range;

use ottla_model::{Millis, Monotonic, Now, Offset};

use super::SharePartition;
use crate::config::DeliveryConfig;
use crate::window::{RecordState, Status, Wait};

/// The waiting records of a share-partition, for operators.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Waiting {
    pub backoff_records: i64,
    /// The number of records that wait for their delivery time. It includes only the records that a read has reached so
    /// far.
    pub scheduled_records: i64,
    /// The number of records that key order holds back, because an earlier record with the same key is not complete.
    /// They are counted neither in `backoff_records` nor in `scheduled_records`.
    pub held_records: i64,
    /// The offset of the record that holds back the most later records with its key.
    pub held_by: Option<Offset>,
    /// Whether the index of keys is full, so that no later record can be delivered.
    pub is_index_full: bool,
    /// When the first wait ends, on the wall clock.
    pub next_due: Option<Millis>,
    /// Whether the window has too many spans to admit further offsets.
    pub is_blocked: bool,
    /// Whether the records in a backoff pause have reached the limit on records in flight, so that no new record can be
    /// delivered.
    pub is_full: bool,
    /// The first offset that the group has not read.
    pub end_offset: Offset,
}

/// The pauses of a share-partition whose state is being dropped. The same leader continues them when it loads the state
/// again, so that a short-lived consumer neither shortens nor restarts them.
#[derive(Clone, Debug)]
pub struct Pauses {
    state_epoch: i32,
    /// Ascending offsets, each with its delivery count and the end of its pause.
    ranges: Vec<(Range<Offset>, (i16, Monotonic))>,
    last_end: Monotonic,
}

impl Pauses {
    /// Returns when the last pause ends.
    pub fn last_end(&self) -> Monotonic {
        self.last_end
    }

    /// Returns the number of ranges. Each takes less memory than a span.
    pub fn span_count(&self) -> usize {
        self.ranges.len()
    }
}

impl SharePartition {
    /// Makes the failed records of a state that has just been loaded wait: until their time in `kept`, or else for a
    /// full pause from when this broker became the leader.
    pub fn resume_pauses(&mut self, leader_since: Monotonic, kept: Option<&Pauses>, config: &DeliveryConfig) {
        if let Some(kept) = kept.filter(|kept| kept.state_epoch == self.state_epoch) {
            self.window.edit(kept.ranges.iter().cloned(), |_, state, (count, until)| {
                if state.status == Status::Available && state.delivery_count == *count {
                    state.status = Status::Waiting(Wait::Backoff { until: *until });
                }
            });
        }
        self.window.edit_all(|state| {
            if state.status == Status::Available && state.delivery_count > 0 {
                state.status = Status::paused(leader_since, state.delivery_count, config);
            }
        });
    }

    /// Returns the pauses for [`Self::resume_pauses`], including those that have ended and those whose write is in
    /// flight.
    pub fn pauses(&self) -> Option<Pauses> {
        let ranges = self.window.spans().iter().filter_map(|span| {
            let RecordState { status, acknowledged, delivery_count, .. } = &span.state;
            let until = match acknowledged.as_ref().unwrap_or(status) {
                Status::Waiting(Wait::Backoff { until }) => *until,
                Status::Available if *delivery_count > 0 => Monotonic::NONE,
                _ => return None,
            };
            Some((span.offsets.clone(), (*delivery_count, until)))
        });
        let ranges: Vec<_> = ranges.collect();
        let last_end = ranges.iter().map(|(_, (_, until))| *until).max()?;
        Some(Pauses { state_epoch: self.state_epoch, ranges, last_end })
    }

    /// Makes the records available whose wait is over, and returns whether there were any. The next read checks
    /// each record's delivery time again.
    pub fn end_waits(&mut self, now: Now, config: &DeliveryConfig) -> bool {
        self.clocks = now;
        let is_over = |wait: Wait| match wait {
            Wait::Backoff { until } => until <= now.steady,
            Wait::Schedule { due } => due <= now.wall || !config.is_scheduled,
        };
        let any = self.window.summary().first_waits().any(is_over);
        if any {
            self.window.edit_all(|state| {
                if matches!(state.status, Status::Waiting(wait) if is_over(wait)) {
                    state.status = Status::Available;
                }
            });
        }
        any
    }

    /// Returns when the first wait ends, on the monotonic clock.
    pub(super) fn next_wait_end(&self) -> Option<Monotonic> {
        let end = |wait| match wait {
            Wait::Backoff { until } => until,
            Wait::Schedule { due } => self.clocks.steady_of(due),
        };
        self.window.summary().first_waits().map(end).min()
    }

    /// Returns whether records may wait, in which case complete records take no room in the window.
    pub fn is_wide(&self, config: &DeliveryConfig) -> bool {
        config.backoff.is_on()
            || config.is_scheduled
            || config.is_ordered
            || self.keys.is_some()
            || self.window.summary().first_waits().next().is_some()
    }

    /// Describes the records that were waiting at the last call of [`Self::end_waits`].
    pub fn waiting(&self, config: &DeliveryConfig) -> Waiting {
        let summary = self.window.summary();
        let mut waiting = Waiting {
            held_records: 0,
            held_by: self.keys.as_ref().and_then(|keys| keys.longest_head()),
            is_index_full: config.is_ordered && self.index_room(config) == 0,
            backoff_records: summary.backoff_records,
            scheduled_records: summary.scheduled_records,
            next_due: self.next_wait_end().map(|end| self.clocks.wall_of(end)),
            is_blocked: self.is_wide(config) && self.is_blocked(config),
            is_full: summary.backoff_records >= config.in_flight_max,
            end_offset: self.window.end(),
        };
        for status in self.held() {
            waiting.held_records += 1;
            waiting.backoff_records -= i64::from(matches!(status, Status::Waiting(Wait::Backoff { .. })));
            waiting.scheduled_records -= i64::from(matches!(status, Status::Waiting(Wait::Schedule { .. })));
        }
        waiting
    }
}
