//! Acquisition in a wide window: one in which records may wait, while any number of later ones are delivered.
//!
//! Such a window is bounded by its spans instead of its offsets:
//! - From [`DeliveryConfig::spans_max`] on it is *blocked*, and admits no further offsets.
//! - From half as many more it is *crowded*. Delivery times split it no further, and first deliveries are made only at
//!   the start offset, where they let it shrink.
//! - Acknowledgements can split the unfinished records, which are at most [`ACQUIRED_MAX`].
//!
//! The stored form therefore stays below the share coordinator's limit of 40,000 state batches.

use std::ops::Range;

use ottla_model::{Millis, Monotonic, Offset};

use super::{ACQUIRED_MAX, AcquireMode, NotDue, Read, SharePartition, WRITE_DELAY_MS, plus};
use crate::config::DeliveryConfig;
use crate::window::{RecordState, Span, Status, Storage, Wait};

/// The most offsets between two records of one selection. A member receives the batches in between too.
pub(super) const GAP_MAX: i64 = 100;
/// The most first deliveries of one acquisition in a crowded window.
const CROWDED_RECORDS_MAX: i64 = 1_000;

impl SharePartition {
    /// Returns the number of spans, which measures the state's memory.
    pub fn span_count(&self) -> usize {
        self.window.spans().len()
    }

    /// Returns the number of records in the index of keys. Each takes less memory than a span.
    pub fn key_count(&self) -> usize {
        self.keys.as_ref().map_or(0, |keys| keys.len())
    }

    pub(super) fn is_blocked(&self, config: &DeliveryConfig) -> bool {
        self.span_count() >= config.spans_max
    }

    fn spans_until_crowded(&self, config: &DeliveryConfig) -> usize {
        (config.spans_max + config.spans_max / 2).saturating_sub(self.span_count())
    }

    /// Returns the ascending ranges of the available and new records that an acquisition takes `within` these offsets.
    pub(super) fn select_wide(
        &self,
        within: Range<Offset>,
        records_max: i64,
        mode: AcquireMode,
        config: &DeliveryConfig,
    ) -> Vec<Range<Offset>> {
        let (summary, is_crowded) = (self.window.summary(), self.spans_until_crowded(config) == 0);
        let (mut left, mut room) = (records_max.min(ACQUIRED_MAX), config.in_flight_max - summary.unfinished);
        if mode == AcquireMode::BatchOptimized && left > 0 {
            (left, room) = (ACQUIRED_MAX, if room > 0 { ACQUIRED_MAX - summary.unfinished } else { 0 });
        }
        let new = Span { offsets: self.window.end()..Offset::MAX, state: RecordState::default() };
        let known = self.window.spans_from(within.start.max(summary.first_available.unwrap_or(Offset::MAX)));
        let spans = known.iter().chain((!self.is_blocked(config)).then_some(&new));
        let mut selected: Vec<Range<Offset>> = Vec::new();
        for Span { offsets, state } in spans.filter(|span| span.state.status == Status::Available) {
            let (start, end) = (offsets.start.max(within.start), offsets.end.min(within.end));
            if left <= 0 || start >= end || selected.last().is_some_and(|last| start - last.end > GAP_MAX) {
                break;
            }
            if let Some(len) = config.throttled_len(state.delivery_count, state.first_len) {
                if selected.is_empty() {
                    selected.push(start..end.min(plus(start, len.min(records_max))));
                }
                break;
            }
            let len_max = match state.delivery_count {
                0 if is_crowded && start > self.window.start() => 0,
                0 if is_crowded => room.min(CROWDED_RECORDS_MAX),
                0 => room,
                _ => left,
            };
            if let len @ 1.. = (end - start).min(left).min(len_max) {
                selected.push(start..start + len);
                left -= len;
                room -= if state.delivery_count == 0 { len } else { 0 };
            }
        }
        selected
    }

    /// Makes the records of `read` wait that are not due, and archives the aborted ones. Returns the offset from which
    /// the window had no room for that. No record from there on may be acquired.
    pub(super) fn admit(&mut self, now: Monotonic, read: &Read, config: &DeliveryConfig) -> Offset {
        let known_end = self.window.end();
        self.hold_known(read, config);
        let skipped =
            RecordState { status: Status::Skipped, storage: Storage::Unwritten, ..Default::default() };
        let waiting =
            |due| RecordState { status: Status::Waiting(Wait::Schedule { due }), ..Default::default() };
        let aborted = read.aborted.iter().map(|offsets| (offsets, skipped.clone()));
        let not_due = read.not_due.iter().map(|NotDue { offsets, due }| (offsets, waiting(*due)));
        let mut new: Vec<_> = aborted.chain(not_due).filter(|(offsets, _)| offsets.end > known_end).collect();
        new.sort_by_key(|(offsets, _)| offsets.start);
        let (mut admitted_end, mut has_skipped) = (read.batches.end, false);
        for (offsets, state) in new {
            if self.is_blocked(config) {
                admitted_end = self.window.end();
                break;
            }
            has_skipped |= state == skipped;
            self.window.extend(offsets.start, RecordState::default());
            self.window.extend(offsets.end, state);
        }
        if has_skipped {
            self.changed(now + WRITE_DELAY_MS);
        }
        let aborted = read.aborted.partition_point(|offsets| offsets.start < self.window.end());
        self.skip(now, &read.aborted[..aborted]);
        admitted_end
    }

    /// Makes the available records in the window wait that are not due, as after a load. If their times would crowd the
    /// window, the rest of the read waits together until the first of them.
    fn hold_known(&mut self, read: &Read, config: &DeliveryConfig) {
        let (mut spans_left, mut held) =
            (self.spans_until_crowded(config), Vec::<(Range<Offset>, Millis)>::new());
        let splits = |offset: Offset| {
            let span = self.window.spans_from(offset).first();
            span.is_some_and(|span| span.offsets.start < offset && span.state.status == Status::Available)
        };
        for (at, NotDue { offsets, due }) in read.not_due.iter().enumerate() {
            let follows = held.last().is_some_and(|(last, _)| last.end == offsets.start);
            let cost = usize::from(!follows && splits(offsets.start)) + usize::from(splits(offsets.end));
            let Some(left) = spans_left.checked_sub(cost) else {
                let first_due = read.not_due[at..].iter().map(|it| it.due).min();
                held.extend(first_due.map(|due| (offsets.start..read.batches.end, due)));
                break;
            };
            spans_left = left;
            held.push((offsets.clone(), *due));
        }
        self.window.edit(held, |_, state, &due| {
            if state.status == Status::Available {
                state.status = Status::Waiting(Wait::Schedule { due });
            }
        });
    }
}
