//! The records that a share consumer has returned to the application, until they are acknowledged.

use ottla_model::{Offset, TopicPartition};

use super::acknowledgements::{Acknowledgement, AcknowledgementResult, Run};
use super::acquired::{Acquired, Source};
use crate::error::{Error, Result};
use crate::state::fetched::RecordBatch;

/// `share.acknowledgement.mode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AcknowledgementMode {
    /// The next poll or commit accepts all records.
    Implicit,
    /// The application acknowledges each record.
    Explicit,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Unacknowledged,
    /// The application may still change the acknowledgement.
    Acknowledged(Acknowledgement),
    /// The renewal waits for the broker's response.
    Renewing,
    /// The next poll returns the record again.
    Renewed,
    /// The acknowledgement was passed to the session, or the lock was lost.
    Done,
}

/// Records with consecutive offsets.
#[derive(Debug)]
struct Delivered {
    source: Source,
    first_offset: i64,
    batch: RecordBatch,
    /// The state of each record.
    states: Vec<State>,
}

/// The records that the application holds.
#[derive(Debug)]
pub struct Deliveries {
    mode: AcknowledgementMode,
    /// Empty in the implicit mode, which needs no state per record.
    delivered: Vec<Delivered>,
    /// The index in `delivered` of the last acknowledged record. The next one is usually there too.
    cursor: usize,
    /// The acknowledgements of the implicit mode, which wait for the next poll or commit.
    accepted: Vec<(Source, Run)>,
    /// The acknowledgements of offsets that the application did not receive.
    skipped: Vec<(Source, Run)>,
}

impl Deliveries {
    pub fn new(mode: AcknowledgementMode) -> Self {
        Self { mode, delivered: Vec::new(), cursor: 0, accepted: Vec::new(), skipped: Vec::new() }
    }

    /// Takes records for the application like [`Acquired::take`], and tracks them.
    pub fn deliver(&mut self, from: &mut Acquired, max: usize) -> Result<Option<RecordBatch>> {
        let mut skipped = Vec::new();
        let taken = from.take(max, &mut skipped);
        self.skipped.extend(skipped.into_iter().map(|run| (from.source.clone(), run)));
        if let Ok(Some(batch)) = &taken
            && let Some(Offset(first)) = batch.first_offset()
        {
            let source = from.source.clone();
            match self.mode {
                AcknowledgementMode::Implicit => {
                    let (last, kind) = (first + batch.len() as i64 - 1, Acknowledgement::Accept as i8);
                    self.accepted.push((source, Run { first, last, kind }));
                }
                AcknowledgementMode::Explicit => {
                    let states = vec![State::Unacknowledged; batch.len()];
                    self.delivered.push(Delivered {
                        source,
                        first_offset: first,
                        batch: batch.clone(),
                        states,
                    });
                }
            }
        }
        taken
    }

    /// Sets the acknowledgement of a record, replacing one that has not been sent.
    pub fn acknowledge(
        &mut self,
        partition: &TopicPartition,
        offset: Offset,
        kind: Acknowledgement,
    ) -> Result<()> {
        if self.mode == AcknowledgementMode::Implicit {
            return Err(Error::invalid(
                "acknowledging a record requires share.acknowledgement.mode=explicit",
            ));
        }
        let find = |is_wanted: fn(State) -> bool| {
            (self.cursor..self.delivered.len()).chain(0..self.cursor).find_map(|at| {
                let delivered = &self.delivered[at];
                let index = usize::try_from(offset.0.checked_sub(delivered.first_offset)?).ok()?;
                let is_match =
                    is_wanted(*delivered.states.get(index)?) && delivered.source.partition == *partition;
                is_match.then_some((at, index))
            })
        };
        // After a leader change, the application may hold the same record twice.
        let found =
            find(|state| state == State::Unacknowledged).or_else(|| find(|state| state != State::Done));
        let Some((at, index)) = found else {
            return Err(Error::invalid(format!(
                "cannot acknowledge offset {offset} of {partition}: no poll has returned it, its acknowledgement was \
                 already sent, or its renewal failed"
            )));
        };
        self.cursor = at;
        self.delivered[at].states[index] = State::Acknowledged(kind);
        Ok(())
    }

    /// Fails if the application has not acknowledged a record.
    pub fn check_acknowledged(&self) -> Result<()> {
        for Delivered { source, first_offset, states, .. } in &self.delivered {
            if let Some(index) = states.iter().position(|state| *state == State::Unacknowledged) {
                return Err(Error::invalid(format!(
                    "offset {} of {} is not acknowledged; with share.acknowledgement.mode=explicit, acknowledge every \
                     record before the next poll",
                    first_offset + index as i64,
                    source.partition
                )));
            }
        }
        Ok(())
    }

    /// Passes on the acknowledgements that are ready to be sent. In the implicit mode, this accepts all records.
    pub fn drain(&mut self, mut send: impl FnMut(&Source, Run)) {
        self.skipped.drain(..).chain(self.accepted.drain(..)).for_each(|(source, run)| send(&source, run));
        for Delivered { source, first_offset, states, .. } in &mut self.delivered {
            let mut first = *first_offset;
            for same in states.chunk_by_mut(|a, b| a == b) {
                let next = first + same.len() as i64;
                if let State::Acknowledged(kind) = same[0] {
                    send(source, Run { first, last: next - 1, kind: kind as i8 });
                    same.fill(if kind == Acknowledgement::Renew { State::Renewing } else { State::Done });
                }
                first = next;
            }
        }
        self.remove_done();
    }

    /// Passes on the acknowledgements like [`Self::drain`], but accepts nothing implicitly, and forgets all records.
    pub fn abandon(&mut self, mut send: impl FnMut(&Source, Run)) {
        self.accepted.clear();
        self.drain(|source, run| {
            if run.kind != Acknowledgement::Renew as i8 {
                send(source, run);
            }
        });
        self.delivered.clear();
    }

    /// Completes the renewals that a result covers. A record whose renewal failed is no longer held.
    pub fn on_result(&mut self, result: &AcknowledgementResult) {
        for delivered in self.delivered.iter_mut().filter(|of| of.source.partition == result.partition) {
            for (offset, state) in (delivered.first_offset..).zip(&mut delivered.states) {
                if *state == State::Renewing
                    && result.offsets.iter().any(|range| range.contains(&Offset(offset)))
                {
                    *state = if result.result.is_ok() { State::Renewed } else { State::Done };
                }
            }
        }
        self.remove_done();
    }

    /// Returns the records whose locks were renewed. Each needs another acknowledgement.
    pub fn take_renewed(&mut self) -> Vec<RecordBatch> {
        let mut renewed = Vec::new();
        for delivered in self.delivered.iter_mut().filter(|of| of.states.contains(&State::Renewed)) {
            let mut rest = delivered.batch.clone();
            for same in delivered.states.chunk_by_mut(|a, b| a == b) {
                let batch = rest.split_consecutive(same.len());
                if same[0] == State::Renewed {
                    same.fill(State::Unacknowledged);
                    renewed.push(batch);
                }
            }
        }
        renewed
    }

    /// Returns whether any record still needs a final acknowledgement from the application.
    pub fn holds_records(&self) -> bool {
        !self.delivered.is_empty()
    }

    fn remove_done(&mut self) {
        self.delivered.retain(|delivered| delivered.states.iter().any(|state| *state != State::Done));
        self.cursor = 0;
    }
}
