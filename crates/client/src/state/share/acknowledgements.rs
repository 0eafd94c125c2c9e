//! The acknowledgements for one partition of a share group, as ranges of offsets.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use ottla_model::{Offset, TopicPartition};

use crate::error::Result;

/// The acknowledge type of an acquired offset that has no record for the application.
pub const GAP: i8 = 0;

/// The outcome of a record's delivery to a [`ShareConsumer`](crate::ShareConsumer).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Acknowledgement {
    /// The record was processed, and is not delivered again.
    Accept = 1,
    /// The record was not processed. It is delivered again, to any member, until it reaches the group's
    /// `share.delivery.count.limit`.
    Release = 2,
    /// The record cannot be processed, and is not delivered again.
    Reject = 3,
    /// The record is still being processed, so its acquisition lock starts again (KIP-1222). It needs another
    /// acknowledgement later, and polls return it again until it has one.
    Renew = 4,
}

/// The result of the acknowledgements that one request carried for one partition. The broker applies all or none.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct AcknowledgementResult {
    /// The partition of the records.
    pub partition: TopicPartition,
    /// The acknowledged offsets, in ascending order. They include offsets without a record, which the consumer
    /// acknowledges itself.
    pub offsets: Vec<RangeInclusive<Offset>>,
    /// The error, if the broker did not confirm the acknowledgements. The records may then be delivered again.
    pub result: Result<()>,
}

/// Consecutive offsets with the same acknowledge type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Run {
    pub first: i64,
    pub last: i64,
    pub kind: i8,
}

/// Acknowledgements in the order in which they were made.
#[derive(Clone, Debug, Default)]
pub struct Acknowledgements {
    runs: Vec<Run>,
    /// Kept apart, because a later acknowledgement of the same offset replaces a renewal.
    renewals: BTreeSet<i64>,
}

impl Acknowledgements {
    pub fn push(&mut self, run: Run) {
        if run.kind == Acknowledgement::Renew as i8 {
            return self.renewals.extend(run.first..=run.last);
        }
        self.renewals.extract_if(run.first..=run.last, |_| true).for_each(drop);
        match self.runs.last_mut() {
            Some(last) if last.kind == run.kind && last.last.checked_add(1) == Some(run.first) => {
                last.last = run.last
            }
            _ => self.runs.push(run),
        }
    }

    pub fn has_renewals(&self) -> bool {
        !self.renewals.is_empty()
    }

    /// Returns the runs in ascending order and without overlaps, as the broker requires. An offset occurs twice if its
    /// lock expired and this member acquired it again.
    pub fn into_runs(mut self) -> Vec<Run> {
        let kind = Acknowledgement::Renew as i8;
        self.runs.extend(self.renewals.into_iter().map(|offset| Run { first: offset, last: offset, kind }));
        self.runs.sort_by_key(|run| run.first);
        let mut merged: Vec<Run> = Vec::with_capacity(self.runs.len());
        for run in self.runs {
            match merged.last_mut() {
                Some(last) if run.last <= last.last => {}
                Some(last) if run.first <= last.last + 1 && run.kind == last.kind => last.last = run.last,
                Some(&mut Run { last, .. }) => merged.push(Run { first: run.first.max(last + 1), ..run }),
                None => merged.push(run),
            }
        }
        merged
    }
}
