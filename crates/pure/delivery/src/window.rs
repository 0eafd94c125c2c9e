//! The in-flight records of a share-partition, as ranges of offsets that have the same state.
//!
//! Invariants: the spans cover the offsets from the start to the end without a hole, none is empty, and neighbours
//! differ. A consumer that acknowledges what it fetched in one piece therefore costs one span.

use std::cell::OnceCell;
use std::ops::Range;
use std::sync::Arc;

use ottla_model::{Millis, Monotonic, Offset};

use crate::config::DeliveryConfig;
use crate::stored::StoredStatus;

/// The memory of one span, including the spare capacity of their list.
pub const SPAN_BYTES: usize = 2 * size_of::<Span>();
/// The capacity that an empty window keeps.
const SPARE_SPANS: usize = 8;

/// The id of a member of a share group.
pub type MemberId = Arc<str>;

/// The offsets from the share-partition start offset up to the first one that was never delivered or held back.
#[derive(Clone, Debug)]
pub(crate) struct Window {
    start: Offset,
    spans: Vec<Span>,
    /// Computed on first use after a change, so that a request that changes nothing visits no span.
    summary: OnceCell<Summary>,
}

/// The totals and the earliest times of a window.
#[derive(Clone, Debug, Default)]
pub(crate) struct Summary {
    /// The offsets that count against the limit on records in flight in Apache Kafka.
    pub in_flight: i64,
    /// The records that were delivered and are not complete.
    pub unfinished: i64,
    pub acquired: i64,
    pub backoff_records: i64,
    pub scheduled_records: i64,
    /// The complete spans that follow another.
    pub mergeable: usize,
    pub first_available: Option<Offset>,
    pub lock_deadline: Option<Monotonic>,
    pause_end: Option<Monotonic>,
    due: Option<Millis>,
}

#[derive(Clone, Debug)]
pub(crate) struct Span {
    pub offsets: Range<Offset>,
    pub state: RecordState,
}

/// What is known about one record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RecordState {
    pub status: Status,
    /// The status that an acknowledgement sets once its write has succeeded.
    pub acknowledged: Option<Status>,
    pub delivery_count: i16,
    /// The number of records that were first delivered together with this one, while it may be delivered again.
    pub first_len: i64,
    pub storage: Storage,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Status {
    #[default]
    Available,
    Waiting(Wait),
    Acquired {
        member: MemberId,
        deadline: Monotonic,
    },
    Acknowledged,
    /// The record must be written to the dead-letter topic.
    Archiving(Cause),
    Archived,
    /// Archived without a consumer, because the record is deleted or aborted. It takes no room in the window.
    Skipped,
}

/// Why a record cannot be acquired yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wait {
    /// The pause after a failed delivery, on the monotonic clock.
    Backoff { until: Monotonic },
    /// The delivery time, on the wall clock.
    Schedule { due: Millis },
}

/// Why a record goes to the dead-letter topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    Rejected,
    DeliveryLimit,
}

/// Whether the share coordinator has a record's state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Storage {
    #[default]
    Current,
    /// The next write must include the record.
    Unwritten,
    /// The write in flight includes the record.
    Writing,
}

impl Status {
    /// Returns the status of a record that the group gives up.
    pub fn given_up(cause: Cause, config: &DeliveryConfig) -> Self {
        if config.has_dead_letter_topic { Self::Archiving(cause) } else { Self::Archived }
    }

    /// Returns the status of a record whose `delivery_count`th delivery has failed at `now`.
    pub fn released(now: Monotonic, delivery_count: i16, config: &DeliveryConfig) -> Self {
        match delivery_count < config.delivery_count_max {
            true => Self::paused(now, delivery_count, config),
            false => Self::given_up(Cause::DeliveryLimit, config),
        }
    }

    /// Returns the status of a record whose pause after its `delivery_count`th delivery began at `since`.
    pub fn paused(since: Monotonic, delivery_count: i16, config: &DeliveryConfig) -> Self {
        match config.backoff.is_on() {
            true => Self::Waiting(Wait::Backoff { until: since + config.backoff.pause_ms(delivery_count) }),
            false => Self::Available,
        }
    }

    /// Returns whether the record awaits a delivery, now or later.
    pub fn is_pending(&self) -> bool {
        matches!(self, Self::Available | Self::Waiting(_))
    }

    pub fn is_complete(&self) -> bool {
        matches!(self, Self::Acknowledged | Self::Archived | Self::Skipped)
    }
}

impl RecordState {
    /// Returns the deadline of the record's lock, unless an acknowledgement is being written.
    pub fn lock_deadline(&self) -> Option<Monotonic> {
        match self.status {
            Status::Acquired { deadline, .. } if self.acknowledged.is_none() => Some(deadline),
            _ => None,
        }
    }

    /// Drops what only a further delivery needs, so that complete neighbours merge.
    fn forget_if_complete(&mut self) {
        if self.status.is_complete() {
            self.first_len = 0;
        }
    }

    /// Changes the status at once, and includes the record in the next write.
    pub fn change(&mut self, status: Status) {
        (self.status, self.storage) = (status, Storage::Unwritten);
    }

    /// Returns the status and the delivery count to store. A delivery that is in progress is left out.
    pub fn to_stored(&self) -> (StoredStatus, i16) {
        match self.acknowledged.as_ref().unwrap_or(&self.status) {
            Status::Available | Status::Waiting(_) => (StoredStatus::Available, self.delivery_count),
            Status::Acquired { .. } => (StoredStatus::Available, self.delivery_count - 1),
            Status::Acknowledged => (StoredStatus::Acknowledged, self.delivery_count),
            Status::Archiving(_) => (StoredStatus::Archiving, self.delivery_count),
            Status::Archived | Status::Skipped => (StoredStatus::Archived, self.delivery_count),
        }
    }
}

impl Span {
    pub fn len(&self) -> i64 {
        self.offsets.end - self.offsets.start
    }
}

impl Summary {
    fn of(spans: &[Span]) -> Self {
        let lower = |known: &mut Option<Monotonic>, time: Monotonic| {
            *known = Some(known.map_or(time, |it| it.min(time)))
        };
        let mergeable =
            spans.windows(2).filter(|pair| pair.iter().all(|it| it.state.status.is_complete())).count();
        let mut sum = Self { mergeable, ..Self::default() };
        for span in spans.iter().filter(|span| span.state.status != Status::Skipped) {
            sum.in_flight += span.len();
            if span.state.delivery_count > 0 && !span.state.status.is_complete() {
                sum.unfinished += span.len();
            }
            if matches!(span.state.status, Status::Acquired { .. }) {
                sum.acquired += span.len();
            }
            match (&span.state.status, span.state.lock_deadline()) {
                (Status::Available, _) => _ = sum.first_available.get_or_insert(span.offsets.start),
                (Status::Waiting(Wait::Backoff { until }), _) => {
                    sum.backoff_records += span.len();
                    lower(&mut sum.pause_end, *until);
                }
                (Status::Waiting(Wait::Schedule { due }), _) => {
                    sum.scheduled_records += span.len();
                    sum.due = Some(sum.due.map_or(*due, |known| known.min(*due)));
                }
                (_, Some(deadline)) => lower(&mut sum.lock_deadline, deadline),
                (_, None) => {}
            }
        }
        sum
    }

    /// Returns the wait of each kind that ends first.
    pub fn first_waits(&self) -> impl Iterator<Item = Wait> + use<> {
        let pause = self.pause_end.map(|until| Wait::Backoff { until });
        pause.into_iter().chain(self.due.map(|due| Wait::Schedule { due }))
    }
}

impl Window {
    pub fn new(start: Offset) -> Self {
        Self { start, spans: Vec::new(), summary: OnceCell::new() }
    }

    pub fn start(&self) -> Offset {
        self.start
    }

    pub fn end(&self) -> Offset {
        self.spans.last().map_or(self.start, |last| last.offsets.end)
    }

    pub fn spans(&self) -> &[Span] {
        &self.spans
    }

    /// Returns the spans that end after `offset`.
    pub fn spans_from(&self, offset: Offset) -> &[Span] {
        &self.spans[self.spans.partition_point(|span| span.offsets.end <= offset)..]
    }

    pub fn summary(&self) -> &Summary {
        self.summary.get_or_init(|| {
            debug_assert!(self.is_contiguous(), "the window has a hole or an empty span: {:?}", self.spans);
            Summary::of(&self.spans)
        })
    }

    /// Returns whether each span has offsets, and begins where the previous one ends.
    fn is_contiguous(&self) -> bool {
        let starts = std::iter::once(self.start).chain(self.spans.iter().map(|span| span.offsets.end));
        self.spans
            .iter()
            .zip(starts)
            .all(|(span, start)| span.offsets.start == start && !span.offsets.is_empty())
    }

    /// Extends the window up to `end` with records in `state`. Does nothing if it already reaches that far.
    pub fn extend(&mut self, end: Offset, mut state: RecordState) {
        let start = self.end();
        state.forget_if_complete();
        match self.spans.last_mut() {
            _ if end <= start => return,
            Some(last) if last.state == state => last.offsets.end = end,
            _ => self.spans.push(Span { offsets: start..end, state }),
        }
        self.summary.take();
    }

    /// Calls `apply` for each part of a span that an edit covers. The edits are ascending and do not overlap.
    pub fn edit<E>(
        &mut self,
        edits: impl IntoIterator<Item = (Range<Offset>, E)>,
        mut apply: impl FnMut(Range<Offset>, &mut RecordState, &E),
    ) {
        let mut edits = edits.into_iter().peekable();
        let Some((first, _)) = edits.peek().filter(|(first, _)| first.start < self.end()) else { return };
        // Only the edited spans are rebuilt, with a neighbour on each side that they may merge with.
        let from = self.spans.partition_point(|span| span.offsets.end < first.start);
        let Some(mut rebuilt) = self.spans.get(from).map(|span| Self::new(span.offsets.start)) else {
            return;
        };
        let mut to = from;
        for span in &self.spans[from..] {
            while rebuilt.end() < span.offsets.end {
                let (at, mut state) = (rebuilt.end(), span.state.clone());
                while edits.next_if(|(offsets, _)| offsets.end <= at).is_some() {}
                let end = match edits.peek() {
                    Some((offsets, edit)) if offsets.start <= at => {
                        let end = offsets.end.min(span.offsets.end);
                        apply(at..end, &mut state, edit);
                        end
                    }
                    Some((offsets, _)) => offsets.start.min(span.offsets.end),
                    None => span.offsets.end,
                };
                rebuilt.extend(end, state);
            }
            to += 1;
            if edits.peek().is_none() {
                break;
            }
        }
        self.spans.splice(from..to, rebuilt.spans);
        self.summary.take();
    }

    /// Calls `apply` for each span.
    pub fn edit_all(&mut self, mut apply: impl FnMut(&mut RecordState)) {
        for span in &mut self.spans {
            apply(&mut span.state);
            span.state.forget_if_complete();
        }
        self.spans.dedup_by(|next, span| {
            (span.state == next.state).then(|| span.offsets.end = next.offsets.end).is_some()
        });
        self.summary.take();
    }

    /// Moves the start past the records whose delivery is complete.
    pub fn advance(&mut self) {
        let complete = self.spans.iter().take_while(|span| span.state.status.is_complete()).count();
        if let Some(last) = self.spans.drain(..complete).next_back() {
            self.start = last.offsets.end;
            self.summary.take();
        }
        if self.spans.capacity() > 3 * self.spans.len() + SPARE_SPANS {
            self.spans.shrink_to(self.spans.len() + SPARE_SPANS);
        }
    }
}
