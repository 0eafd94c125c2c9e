//! The in-flight records of a share-partition, as ranges of offsets that have the same state.
//!
//! Invariants: the spans cover the offsets from the start to the end without a hole, none is empty, and neighbours
//! differ. A consumer that acknowledges what it fetched in one piece therefore costs one span.

use std::mem;
use std::ops::Range;
use std::sync::Arc;

use ottla_model::{Millis, Offset};

use crate::config::DeliveryConfig;
use crate::stored::StoredStatus;

/// The id of a member of a share group.
pub type MemberId = Arc<str>;

/// The offsets from the share-partition start offset up to the first one that was never delivered.
#[derive(Clone, Debug)]
pub(crate) struct Window {
    start: Offset,
    spans: Vec<Span>,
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
    Acquired {
        member: MemberId,
        deadline: Millis,
    },
    Acknowledged,
    /// The record must be written to the dead-letter topic.
    Archiving(Cause),
    Archived,
    /// Archived without a consumer, because the record is deleted or aborted. It takes no room in the window.
    Skipped,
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

    /// Returns the status of a record whose `delivery_count`th delivery has failed.
    pub fn released(delivery_count: i16, config: &DeliveryConfig) -> Self {
        match delivery_count < config.delivery_count_max {
            true => Self::Available,
            false => Self::given_up(Cause::DeliveryLimit, config),
        }
    }

    pub fn is_complete(&self) -> bool {
        matches!(self, Self::Acknowledged | Self::Archived | Self::Skipped)
    }
}

impl RecordState {
    /// Returns the deadline of the record's lock, unless an acknowledgement is being written.
    pub fn lock_deadline(&self) -> Option<Millis> {
        match self.status {
            Status::Acquired { deadline, .. } if self.acknowledged.is_none() => Some(deadline),
            _ => None,
        }
    }

    /// Changes the status at once, and includes the record in the next write.
    pub fn change(&mut self, status: Status) {
        (self.status, self.storage) = (status, Storage::Unwritten);
    }

    /// Returns the status and the delivery count to store. A delivery that is in progress is left out.
    pub fn to_stored(&self) -> (StoredStatus, i16) {
        match self.acknowledged.as_ref().unwrap_or(&self.status) {
            Status::Available => (StoredStatus::Available, self.delivery_count),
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

impl Window {
    pub fn new(start: Offset) -> Self {
        Self { start, spans: Vec::new() }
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

    /// Returns the number of offsets that count against the limit on records in flight.
    pub fn in_flight(&self) -> i64 {
        self.spans.iter().filter(|span| span.state.status != Status::Skipped).map(Span::len).sum()
    }

    /// Extends the window up to `end` with records in `state`. Does nothing if it already reaches that far.
    pub fn extend(&mut self, end: Offset, mut state: RecordState) {
        let start = self.end();
        if state.status.is_complete() {
            state.first_len = 0;
        }
        match self.spans.last_mut() {
            _ if end <= start => {}
            Some(last) if last.state == state => last.offsets.end = end,
            _ => self.spans.push(Span { offsets: start..end, state }),
        }
    }

    /// Calls `apply` for each part of a span that an edit covers. The edits are ascending and do not overlap.
    pub fn edit<E>(
        &mut self,
        edits: impl IntoIterator<Item = (Range<Offset>, E)>,
        mut apply: impl FnMut(Range<Offset>, &mut RecordState, &E),
    ) {
        let mut edits = edits.into_iter().peekable();
        let capacity = self.spans.len() + 2;
        for span in mem::replace(&mut self.spans, Vec::with_capacity(capacity)) {
            while self.end() < span.offsets.end {
                let (at, mut state) = (self.end(), span.state.clone());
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
                self.extend(end, state);
            }
        }
    }

    /// Calls `apply` for each span.
    pub fn edit_all(&mut self, mut apply: impl FnMut(&mut RecordState)) {
        self.edit([(self.start..Offset::MAX, ())], |_, state, ()| apply(state));
    }

    /// Moves the start past the records whose delivery is complete.
    pub fn advance(&mut self) {
        let complete = self.spans.iter().take_while(|span| span.state.status.is_complete()).count();
        if let Some(last) = self.spans.drain(..complete).next_back() {
            self.start = last.offsets.end;
        }
    }
}
