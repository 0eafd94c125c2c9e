//! The state machine of one share-partition.

mod gaps;
mod keys;
mod ordered;
mod upkeep;
mod waiting;
mod wide;

use std::ops::Range;
use std::slice;

use ottla_model::{ErrorCode, LeaderEpoch, Millis, Monotonic, Now, Offset};

use self::gaps::UnstoredGaps;
use self::keys::Keys;
pub use self::ordered::{Examined, KeyedRecord};
pub use self::waiting::{Pauses, Waiting};
use crate::acknowledgement::{AcknowledgeError, AcknowledgeType, Acknowledgements};
use crate::config::DeliveryConfig;
use crate::stored::{StateBatch, StateWrite, StoredState, StoredStatus};
use crate::window::{Cause, MemberId, RecordState, Span, Status, Storage, Window};

/// The most offsets that one acquisition spans, even in the middle of a batch. It bounds the window, and keeps its
/// stored form within one batch of the state topic.
pub const ACQUIRED_MAX: i64 = 20_000;
/// The most records that are handed to the dead-letter writer at once.
const DEAD_LETTERS_MAX: i64 = 1_000;
/// The time after which a change that no member waits for is written, if it has failed or concerns only the lag. An
/// acknowledgement usually takes it along before that.
const WRITE_DELAY_MS: i64 = 500;
/// The precision of delivery times.
const DUE_STEP_MS: i64 = 100;

/// A share group's delivery state in one partition. Times are on the monotonic clock, except delivery times.
///
/// After each call that changes it, the caller polls [`Self::take_write`], [`Self::take_dead_letters`] and
/// [`Self::next_deadline`].
#[derive(Clone, Debug)]
pub struct SharePartition {
    state_epoch: i32,
    leader_epoch: LeaderEpoch,
    window: Window,
    /// The end of the last batch that a member has received. A limit on records can end the window before it.
    sent_end: Offset,
    /// The start offset of the last write, or of the stored state.
    written_start: Offset,
    /// The end of the window at the last [`Self::maintain`].
    covered_end: Offset,
    /// When the next write starts, if the stored state is out of date.
    write_due: Option<Monotonic>,
    is_writing: bool,
    is_dead_lettering: bool,
    /// The clocks as of [`Self::end_waits`].
    clocks: Now,
    deleted_failures: i64,
    /// Exists only while the records are delivered in key order.
    keys: Option<Box<Keys>>,
    gaps: UnstoredGaps,
}

/// What a member requests in a ShareFetch.
#[derive(Clone, Debug)]
pub struct Acquisition {
    pub member: MemberId,
    pub mode: AcquireMode,
    pub records_max: i64,
}

/// `share.acquire.mode` (KIP-1206).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AcquireMode {
    /// An acquisition continues past the limits on records to the end of a batch, so that the batch is sent only once.
    BatchOptimized,
    RecordLimit,
}

/// What the log holds at the offsets that [`SharePartition::next_fetch`] returned.
#[derive(Clone, Debug, Default)]
pub struct Read {
    /// The offset at which the read began. No record exists from there up to the first batch.
    pub from: Offset,
    /// The offsets of the complete batches that the member receives.
    pub batches: Range<Offset>,
    /// The batches among them that must not be delivered, in ascending order.
    pub aborted: Vec<Range<Offset>>,
    /// On a scheduled topic, all records among them that are not due, in ascending order.
    pub not_due: Vec<NotDue>,
}

/// Consecutive records with the same delivery time, which is on the wall clock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NotDue {
    pub offsets: Range<Offset>,
    pub due: Millis,
}

impl Read {
    /// Adds the next records that are not due. Their time is rounded up, so that neighbours share a span.
    pub fn hold(&mut self, offsets: Range<Offset>, due: Millis) {
        let due = due + (DUE_STEP_MS - due.0.rem_euclid(DUE_STEP_MS)) % DUE_STEP_MS;
        match self.not_due.last_mut() {
            Some(last) if (last.offsets.end, last.due) == (offsets.start, due) => {
                last.offsets.end = offsets.end
            }
            _ => self.not_due.push(NotDue { offsets, due }),
        }
    }
}

/// Records that a member has acquired.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acquired {
    pub offsets: Range<Offset>,
    pub delivery_count: i16,
}

/// Records to write to the dead-letter topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetters {
    pub offsets: Range<Offset>,
    pub delivery_count: i16,
    pub cause: Cause,
}

/// The offsets in which an acquisition takes all available records.
struct Selection {
    offsets: Range<Offset>,
    /// How far the acquisition may continue to complete a batch.
    bound: Offset,
}

impl SharePartition {
    /// Returns the state that the leader in `leader_epoch` starts with. Records that were acquired are available.
    /// [`Self::resume_pauses`] must follow.
    pub fn load(stored: StoredState, leader_epoch: LeaderEpoch, config: &DeliveryConfig) -> Self {
        let mut window = Window::new(stored.start_offset);
        for StateBatch { offsets, status, delivery_count } in stored.batches {
            let status = match status {
                StoredStatus::Available => Status::Available,
                StoredStatus::Acknowledged => Status::Acknowledged,
                // The cause is not stored.
                StoredStatus::Archiving if delivery_count < config.delivery_count_max => {
                    Status::Archiving(Cause::Rejected)
                }
                StoredStatus::Archiving => Status::Archiving(Cause::DeliveryLimit),
                StoredStatus::Archived => Status::Archived,
            };
            let first_len = offsets.end.0.saturating_sub(offsets.start.0).max(0);
            window.extend(offsets.start, RecordState::default());
            window
                .extend(offsets.end, RecordState { status, delivery_count, first_len, ..Default::default() });
        }
        window.advance();
        let state_epoch = stored.state_epoch;
        Self {
            state_epoch,
            leader_epoch,
            window,
            sent_end: Offset::NONE,
            written_start: stored.start_offset,
            covered_end: stored.start_offset,
            write_due: None,
            is_writing: false,
            is_dead_lettering: false,
            clocks: Now::default(),
            deleted_failures: 0,
            keys: None,
            gaps: UnstoredGaps::default(),
        }
    }

    /// Returns whether the state is still valid for the same broker as the leader in `epoch`, and adopts the epoch if
    /// so. After a larger step, another broker may have led in between, and the state must be loaded again.
    pub fn continues_in(&mut self, epoch: LeaderEpoch) -> bool {
        let continues = matches!(epoch.0.checked_sub(self.leader_epoch.0), Some(0 | 1));
        if continues {
            self.leader_epoch = epoch;
        }
        continues
    }

    /// Returns the share-partition start offset. The delivery of all earlier records is complete.
    pub fn start_offset(&self) -> Offset {
        self.window.start()
    }

    /// Returns whether the state may be dropped, because the share coordinator has all of it.
    pub fn is_idle(&self) -> bool {
        let is_settled = |status: &Status| status.is_pending() || status.is_complete();
        self.write_due.is_none()
            && !self.is_writing
            && self.window.spans().iter().all(|span| is_settled(&span.state.status))
    }

    /// Returns when [`Self::expire_locks`], [`Self::end_waits`] or [`Self::take_write`] will next have work.
    pub fn next_deadline(&self) -> Option<Monotonic> {
        let write = self.write_due.filter(|_| !self.is_writing);
        [self.window.summary().lock_deadline, self.next_wait_end(), write].into_iter().flatten().min()
    }

    /// Notes that the stored state is out of date, and moves the start offset if possible.
    fn changed(&mut self, write_due: Monotonic) {
        self.write_due = Some(self.write_due.map_or(write_due, |due| due.min(write_due)));
        self.window.advance();
    }
}

/// Acquisition.
impl SharePartition {
    /// Returns the offsets to read for an acquisition of `records_max` records, or `None` if the window is full and has
    /// no available record, or the partition is paused. The log may end before them.
    pub fn next_fetch(&self, records_max: i64, config: &DeliveryConfig) -> Option<Range<Offset>> {
        if config.is_paused {
            return None;
        } else if config.is_ordered {
            let selected = self.select_ordered(records_max, config);
            let offsets = selected.first().zip(selected.last()).map(|(first, last)| *first..*last + 1);
            return offsets.or_else(|| self.next_walk(i64::MAX, config));
        } else if self.is_wide(config) {
            let all = self.window.start()..Offset::MAX;
            let selected = self.select_wide(all, records_max, AcquireMode::RecordLimit, config);
            return Some(selected.first()?.start..selected.last()?.end);
        }
        self.select(self.window.start(), records_max, config).map(|selection| selection.offsets)
    }

    /// Locks the available records of `read` for a member, and returns them in ascending order.
    ///
    /// The result is empty if the records of the read are aborted or not due, or if another member has acquired them
    /// meanwhile. A request for no records only notes the former. Key order needs [`Self::acquire_ordered`] instead.
    pub fn acquire(
        &mut self,
        now: Monotonic,
        request: &Acquisition,
        read: &Read,
        config: &DeliveryConfig,
    ) -> Vec<Acquired> {
        if config.is_paused || config.is_ordered {
            return Vec::new();
        }
        self.skip_gap(now, read.from..read.batches.start, config);
        if self.is_wide(config) || !read.not_due.is_empty() {
            let admitted = read.batches.start..self.admit(now, read, config);
            let selected = self.select_wide(admitted, request.records_max, request.mode, config);
            return self.lock(now, request, read, &selected, config);
        }
        self.skip(now, &read.aborted);
        let Some(Selection { offsets, bound }) = self.select(read.batches.start, request.records_max, config)
        else {
            return Vec::new();
        };
        let end = if request.mode == AcquireMode::BatchOptimized { bound } else { offsets.end };
        let end = end.min(read.batches.end).min(plus(offsets.start, ACQUIRED_MAX));
        self.lock(now, request, read, slice::from_ref(&(offsets.start..end)), config)
    }

    /// Locks the available and new records in the ascending ranges of `selected`.
    fn lock(
        &mut self,
        now: Monotonic,
        request: &Acquisition,
        read: &Read,
        selected: &[Range<Offset>],
        config: &DeliveryConfig,
    ) -> Vec<Acquired> {
        let Some(last) = selected.last().filter(|last| !last.is_empty()) else { return Vec::new() };
        let deadline = now + i64::from(config.lock_duration_ms);
        let mut acquired: Vec<Acquired> = Vec::new();
        self.window.extend(last.end, RecordState::default());
        self.sent_end = self.sent_end.max(read.batches.end);
        self.window.edit(selected.iter().map(|range| (range.clone(), ())), |offsets, state, ()| {
            if state.status != Status::Available {
                return;
            }
            if state.delivery_count == 0 {
                state.first_len = offsets.end - offsets.start;
            }
            state.status = Status::Acquired { member: request.member.clone(), deadline };
            state.delivery_count = state.delivery_count.saturating_add(1);
            match acquired.last_mut() {
                Some(last)
                    if (last.offsets.end, last.delivery_count) == (offsets.start, state.delivery_count) =>
                {
                    last.offsets.end = offsets.end;
                }
                _ => acquired.push(Acquired { offsets, delivery_count: state.delivery_count }),
            }
        });
        debug_assert!(
            acquired.first().is_none_or(|first| first.offsets.start >= self.window.start())
                && acquired.is_sorted_by(|one, next| one.offsets.end <= next.offsets.start),
            "acquired records overlap, or precede the start offset {}: {acquired:?}",
            self.window.start(),
        );
        acquired
    }

    /// Selects available records from `from` on, and then new ones while the window has room.
    fn select(&self, from: Offset, records_max: i64, config: &DeliveryConfig) -> Option<Selection> {
        let (window_end, room) = (self.window.end(), config.in_flight_max - self.window.summary().in_flight);
        let mut bound = if room > 0 { Offset::MAX } else { window_end };
        let (mut first, mut end, mut left) = (None, from, records_max);
        for span in self.window.spans_from(from).iter().filter(|span| span.state.status == Status::Available)
        {
            let start = span.offsets.start.max(from);
            if let Some(len) = config.throttled_len(span.state.delivery_count, span.state.first_len) {
                if first.is_none() && left > 0 {
                    let end = span.offsets.end.min(plus(start, len.min(left)));
                    return Some(Selection { offsets: start..end, bound: end });
                }
                (bound, left) = (start, 0);
                break;
            }
            if left > 0 {
                first.get_or_insert(start);
                end = span.offsets.end.min(plus(start, left));
                left -= end - start;
            }
        }
        if left.min(room) > 0 && from <= window_end {
            first.get_or_insert(window_end);
            end = plus(window_end, left.min(room));
        }
        Some(Selection { offsets: first?..end, bound })
    }

    /// Archives the available and waiting records below the log start offset. Acquired ones can still be acknowledged.
    pub fn skip_deleted(&mut self, now: Monotonic, log_start: Offset, config: &DeliveryConfig) {
        self.skip_gap(now, self.window.start()..log_start, config);
    }

    /// Archives offsets that the log lacks. They count as [`UnstoredGaps`] even without key order, which may begin
    /// before they are stored.
    fn skip_gap(&mut self, now: Monotonic, offsets: Range<Offset>, config: &DeliveryConfig) {
        if !self.skip(now, slice::from_ref(&offsets)) {
            return;
        }
        if config.is_ordered {
            self.store_gap(now, offsets.start);
        } else {
            self.gaps.add(offsets.start);
        }
    }

    /// Returns the number of records with a failed delivery that have been archived since the last call, because the
    /// log no longer has them.
    pub fn take_deleted_failures(&mut self) -> i64 {
        std::mem::take(&mut self.deleted_failures)
    }

    /// Archives the offsets in ascending `ranges` that are available, wait or were never delivered. Returns whether
    /// there were any.
    fn skip(&mut self, now: Monotonic, ranges: &[Range<Offset>]) -> bool {
        let Some(last) = ranges.last().filter(|last| !last.is_empty()) else { return false };
        self.window.extend(last.end, RecordState::default());
        let mut is_changed = false;
        self.window.edit(ranges.iter().map(|range| (range.clone(), ())), |offsets, state, ()| {
            if state.status.is_pending() {
                self.deleted_failures +=
                    if state.delivery_count > 0 { offsets.end - offsets.start } else { 0 };
                state.change(Status::Skipped);
                self.keys.iter_mut().for_each(|keys| keys.remove(offsets.clone()));
                is_changed = true;
            }
        });
        if is_changed {
            self.changed(now + WRITE_DELAY_MS);
        }
        is_changed
    }
}

/// Acknowledgements and locks.
impl SharePartition {
    /// Applies all of a member's acknowledgements, or none. Those below the start offset are ignored.
    ///
    /// Returns whether they depend on the next write that [`Self::take_write`] returns. The member must not get its
    /// response before that write is complete. Renewals take effect at once.
    ///
    /// Errors: INVALID_RECORD_STATE, INVALID_REQUEST.
    pub fn acknowledge(
        &mut self,
        now: Monotonic,
        member: &str,
        acknowledgements: &Acknowledgements,
        config: &DeliveryConfig,
    ) -> Result<bool, AcknowledgeError> {
        self.expire_locks(now, config);
        for (offsets, kind) in acknowledgements.0.iter().filter(|(it, _)| it.end > self.window.start()) {
            self.check_ownership(member, offsets)?;
            if *kind == AcknowledgeType::Renew && !config.allows_renewal {
                return Err(invalid_state("Renewing acquisition locks is not enabled for the group."));
            }
        }
        // An expired lock moves the start offset before that is stored. Until then, the next leader would deliver the
        // record again.
        let is_stored = self.write_due.is_none() && !self.is_writing;
        let is_ignored = |(offsets, kind): &(Range<Offset>, AcknowledgeType)| {
            offsets.start < self.window.start() && *kind != AcknowledgeType::Renew
        };
        let mut needs_write = !is_stored && acknowledgements.0.iter().any(is_ignored);
        self.window.edit(acknowledgements.0.iter().cloned(), |_, state, kind| {
            let Status::Acquired { deadline, .. } = &mut state.status else { return };
            state.acknowledged = Some(match kind {
                AcknowledgeType::Gap => Status::Archived,
                AcknowledgeType::Accept => Status::Acknowledged,
                AcknowledgeType::Release => Status::released(now, state.delivery_count, config),
                AcknowledgeType::Reject => Status::given_up(Cause::Rejected, config),
                AcknowledgeType::Renew => return *deadline = now + i64::from(config.lock_duration_ms),
            });
            (state.storage, needs_write) = (Storage::Unwritten, true);
        });
        if needs_write {
            self.changed(now);
        }
        Ok(needs_write)
    }

    fn check_ownership(&self, member: &str, offsets: &Range<Offset>) -> Result<(), AcknowledgeError> {
        let past_end = |message| AcknowledgeError { code: ErrorCode::InvalidRequest, message: Some(message) };
        if self.window.spans().is_empty() {
            return Err(invalid_state(
                "Batch record not found. The request batch offsets are not found in the cache.",
            ));
        } else if self.window.end() < offsets.end && offsets.end <= self.sent_end {
            return Err(invalid_state("The offset cannot be acknowledged. The offset is not acquired."));
        } else if offsets.start >= self.window.end() {
            return Err(past_end(
                "Batch record not found. The first offset in request is past acquired records.",
            ));
        } else if offsets.end > self.window.end() {
            return Err(past_end(
                "Batch record not found. The last offset in request is past acquired records.",
            ));
        }
        let spans = self.window.spans_from(offsets.start).iter();
        spans.take_while(|span| span.offsets.start < offsets.end).try_for_each(|span| {
            match &span.state.status {
                Status::Skipped => Ok(()),
                Status::Acquired { member: owner, .. } if span.state.acknowledged.is_none() => {
                    let is_owner = **owner == *member;
                    is_owner.then_some(()).ok_or(invalid_state("Member is not the owner of batch record"))
                }
                _ => Err(invalid_state(
                    "The batch cannot be acknowledged. The batch is not in the acquired state.",
                )),
            }
        })
    }

    /// Releases the records of a member whose session has ended. Its pending acknowledgements are still written.
    pub fn release_member(&mut self, now: Monotonic, member: &str, config: &DeliveryConfig) {
        self.window.edit_all(|state| {
            if let Status::Acquired { member: owner, deadline } = &mut state.status
                && **owner == *member
            {
                *deadline = now;
            }
        });
        self.expire_locks(now, config);
        // The state must be gone before an offset reset can take effect.
        if self.write_due.is_some() && self.is_wide(config) {
            self.changed(now);
        }
    }

    /// Releases the records whose locks have expired. That takes effect at once, and is not undone if its write fails.
    pub fn expire_locks(&mut self, now: Monotonic, config: &DeliveryConfig) {
        if self.release_expired(now, config) {
            self.changed(now);
        }
    }

    fn release_expired(&mut self, now: Monotonic, config: &DeliveryConfig) -> bool {
        let is_expired = |state: &RecordState| state.lock_deadline().is_some_and(|deadline| deadline <= now);
        let any = self.window.summary().lock_deadline.is_some_and(|deadline| deadline <= now);
        if any {
            self.window.edit_all(|state| {
                if is_expired(state) {
                    state.change(Status::released(now, state.delivery_count, config));
                }
            });
        }
        any
    }
}

/// Writes to the share coordinator and to the dead-letter topic.
impl SharePartition {
    /// Returns all changes since the previous write, if they are due and that write is complete.
    ///
    /// As in Apache Kafka, the start offset does not anticipate the write's own acknowledgements. A write that is
    /// reported as failed may still have been stored, and the stored start offset never moves back.
    pub fn take_write(&mut self, now: Monotonic) -> Option<StateWrite> {
        self.write_due.take_if(|due| *due <= now && !self.is_writing)?;
        debug_assert!(
            self.window.start() >= self.written_start,
            "the stored start offset goes back from {} to {}",
            self.written_start,
            self.window.start(),
        );
        (self.is_writing, self.written_start) = (true, self.window.start());
        self.gaps.write_started();
        let (mut batches, mut complete) = (Vec::<StateBatch>::new(), 0);
        for Span { offsets, state } in self.window.spans() {
            let (status, delivery_count) = state.to_stored();
            if status.is_complete() {
                complete += offsets.end - offsets.start;
            }
            if state.storage != Storage::Unwritten {
                continue;
            }
            match batches.last_mut() {
                Some(last)
                    if (last.offsets.end, last.status, last.delivery_count)
                        == (offsets.start, status, delivery_count) =>
                {
                    last.offsets.end = offsets.end;
                }
                _ => batches.push(StateBatch { offsets: offsets.clone(), status, delivery_count }),
            }
        }
        self.window.edit_all(|state| {
            if state.storage == Storage::Unwritten {
                state.storage = Storage::Writing;
            }
        });
        Some(StateWrite {
            state_epoch: self.state_epoch,
            leader_epoch: self.leader_epoch,
            start_offset: self.window.start(),
            delivery_complete_count: i32::try_from(complete).unwrap_or(i32::MAX),
            batches,
        })
    }

    /// Commits the acknowledgements of the write in flight.
    pub fn write_succeeded(&mut self) {
        self.release_written_keys();
        self.gaps.write_succeeded();
        self.complete_write(|state| {
            state.storage = Storage::Current;
            if let Some(status) = state.acknowledged.take() {
                state.status = status;
            }
        });
        self.window.advance();
    }

    /// Rolls back the acknowledgements of the write in flight. Their records stay with their members until the locks
    /// expire, which may have happened already. The write's other changes are written again.
    pub fn write_failed(&mut self, now: Monotonic, config: &DeliveryConfig) {
        self.complete_write(|state| (state.storage, state.acknowledged) = (Storage::Unwritten, None));
        self.release_expired(now, config);
        self.changed(now + WRITE_DELAY_MS);
    }

    fn complete_write(&mut self, complete: impl Fn(&mut RecordState)) {
        assert!(self.is_writing, "no write of the share-partition is in flight");
        self.is_writing = false;
        self.window.edit_all(|state| {
            if state.storage == Storage::Writing {
                complete(state);
            }
        });
    }

    /// Returns the next records for the dead-letter topic, unless earlier ones are still being written there.
    ///
    /// Their state is already stored, so a new leader writes them again instead of delivering them.
    pub fn take_dead_letters(&mut self) -> Vec<DeadLetters> {
        let (mut letters, mut left) = (Vec::new(), if self.is_dead_lettering { 0 } else { DEAD_LETTERS_MAX });
        for span in self.window.spans() {
            if let Status::Archiving(cause) = span.state.status
                && span.state.storage == Storage::Current
                && left > 0
            {
                let offsets = span.offsets.start..span.offsets.start + span.len().min(left);
                letters.push(DeadLetters { offsets, delivery_count: span.state.delivery_count, cause });
                left -= span.len();
                self.is_dead_lettering = true;
            }
        }
        letters
    }

    /// Archives the result of [`Self::take_dead_letters`].
    pub fn dead_letters_written(&mut self, now: Monotonic, letters: &[DeadLetters]) {
        self.is_dead_lettering = false;
        let ranges = letters.iter().map(|letters| (letters.offsets.clone(), ()));
        self.window.edit(ranges, |_, state, ()| state.change(Status::Archived));
        self.changed(now);
    }
}

/// Adds without overflow. An administrator can set the start offset to any value.
fn plus(offset: Offset, count: i64) -> Offset {
    Offset(offset.0.saturating_add(count))
}

fn invalid_state(message: &'static str) -> AcknowledgeError {
    AcknowledgeError { code: ErrorCode::InvalidRecordState, message: Some(message) }
}
