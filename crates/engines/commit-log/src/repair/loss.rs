//! Covers offsets of which no copy is left with empty batches, and ends the transactions whose markers were there.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};

use ottla_model::{Millis, Offset, ProducerEpoch, ProducerId};
use ottla_record::HEADER_BYTES;
use ottla_record::control::{EndTxnMarker, TransactionResult};

use super::output::Output;
use crate::damage::known_gaps::empty_batch;
use crate::damage::{Damage, Flaw};
use crate::disk::{DiskFile, OpenMode};
use crate::error::{IoContext, StorageError};
use crate::integrity::inspection::window::{PAGE_BYTES, Reads, Window};
use crate::names::{self, offset_file};
use crate::producer_state::{OpenTransactions, ProducerState};
use crate::scan::{BatchAt, parse_any, stamp};
use crate::segment::Segment;

/// Offsets that a repair has given up.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Loss {
    pub offsets: Range<Offset>,
    /// The file with the damaged bytes.
    pub kept_file: PathBuf,
}

/// A transaction that may have ended in offsets that are given up, and whose outcome the log does not show.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Doubt {
    pub producer_id: ProducerId,
    pub epoch: ProducerEpoch,
    /// The offsets from the transaction's first record to the start of the lost range.
    pub offsets: Range<Offset>,
    /// Whether it is its producer's last transaction in the log, also within the lost offsets.
    pub is_last: bool,
    /// The outcome that the rewritten log has for it, unless it stays open.
    pub guess: TransactionResult,
    /// Whether the lost offsets have no room for its marker, so that its producer's next marker will end it.
    pub stays_open: bool,
}

/// The outcomes that are known from elsewhere, by a transaction's first offset.
pub type Outcomes = BTreeMap<Offset, TransactionResult>;

/// The transactions that are open at the start of a hole, and that may have ended in it.
#[derive(Default)]
pub(super) struct Endings {
    /// Those that the index lists as aborted in the hole, by the offset of the marker.
    aborted: BTreeMap<Offset, ProducerState>,
    /// Those for which no later batch has shown the outcome yet.
    undecided: BTreeMap<ProducerId, ProducerState>,
    /// Those that have ended in the hole, and that the index does not list.
    ended: Vec<ProducerState>,
    /// The transactions that a later marker ends with this outcome, although their own marker may have been in the
    /// hole.
    continued: Vec<(ProducerState, TransactionResult)>,
    /// Those of unknown outcome whose producer's next marker is a commit in a later segment. They are aborted if the
    /// hole has room left.
    before_commit: BTreeMap<ProducerId, ProducerState>,
    /// Whether only the later batches show which transactions continue after the segment.
    pub is_state_stale: bool,
    /// Whether the transaction index or the later producer state is lost too. The absence of an abort entry then does
    /// not prove a commit.
    is_index_lost: bool,
    outcomes: Outcomes,
}

impl Endings {
    /// `open_later` has the transactions that are known to continue after the segment.
    pub fn new(
        output: &Output,
        hole: &Range<Offset>,
        open_later: &OpenTransactions,
        is_index_lost: bool,
        outcomes: &Outcomes,
    ) -> Self {
        let mut endings = Self { is_index_lost, outcomes: outcomes.clone(), ..Self::default() };
        for state in output.producers.iter() {
            let (id, Some(first)) = (state.producer_id, state.current_txn_first_offset) else { continue };
            let mut aborts = output.old_aborts.range(hole.start..).map(|(_, txn)| txn);
            match aborts.find(|txn| txn.producer_id == id && txn.first_offset <= first) {
                Some(txn) if txn.last_offset < hole.end => {
                    _ = endings.aborted.insert(txn.last_offset, state.clone())
                }
                None if open_later.get(&id).is_none_or(|later| *later > first) => {
                    endings.undecided.insert(id, state.clone());
                }
                _ => {}
            }
        }
        endings
    }

    pub fn is_decided(&self) -> bool {
        self.undecided.is_empty()
    }

    /// Adds the next batch after the hole.
    pub fn observe(&mut self, batch: &BatchAt<'_>) {
        let id = batch.header.producer_id;
        let Some(state) = self.undecided.get(&id) else { return };
        match batch.marker() {
            Some(marker) if self.is_index_lost => {
                let result =
                    if marker.aborted { TransactionResult::Abort } else { TransactionResult::Commit };
                let is_contradicted = self.outcome(state).is_some_and(|known| known != result);
                match self.undecided.remove(&id) {
                    Some(state) if !is_contradicted => self.continued.push((state, result)),
                    state => self.ended.extend(state),
                }
            }
            // The records are committed, whether or not this is their own marker.
            Some(marker) if !marker.aborted => _ = self.undecided.remove(&id),
            None if batch.header.producer_epoch == state.epoch && batch.header.is_transactional() => {}
            _ => self.ended.extend(self.undecided.remove(&id)),
        }
    }

    /// Adds the next batch of a later segment.
    pub fn observe_later(&mut self, batch: &BatchAt<'_>) {
        let id = batch.header.producer_id;
        let is_unknown = self.undecided.get(&id).is_some_and(|state| self.outcome(state).is_none());
        if is_unknown && batch.marker().is_some_and(|marker| !marker.aborted) {
            self.before_commit.extend(self.undecided.remove_entry(&id));
        } else {
            self.observe(batch);
        }
    }

    fn outcome(&self, state: &ProducerState) -> Option<TransactionResult> {
        match self.is_index_lost {
            true => self.outcomes.get(&state.current_txn_first_offset?).copied(),
            false => Some(TransactionResult::Commit),
        }
    }

    /// Writes the markers, and empty batches for all other offsets of the hole. Returns the transactions whose outcome
    /// is a guess. `last_open` has the first and the last offset of each transaction that is open at the log
    /// end, unless later ones may be lost.
    pub fn cover(
        self,
        output: &mut Output,
        hole: Range<Offset>,
        last_open: &BTreeMap<Offset, Offset>,
    ) -> Result<Vec<Doubt>, StorageError> {
        let free = (hole.start.0..hole.end.0).rev().map(Offset).filter(|it| !self.aborted.contains_key(it));
        let mut open = Vec::from_iter(self.undecided.values());
        open.sort_by_key(|state| self.outcome(state).is_none());
        let candidates = self.ended.iter().chain(open.iter().copied()).chain(self.before_commit.values());
        let unlisted = Vec::from_iter(free.zip(candidates));
        let lacks_marker =
            |state: &&ProducerState| unlisted.iter().all(|(_, it)| it.producer_id != state.producer_id);
        let is_unknown = |state: &ProducerState| self.outcome(state).is_none();
        // An undecided transaction does not count, even if its coordinator knows its outcome. Its marker may be in
        // further damage, or may have yet to arrive.
        let has_room = ((self.aborted.len() + self.ended.len()) as i64) < hole.end - hole.start;
        let doubt = |state: &ProducerState, guess: TransactionResult, stays_open: bool| {
            let first = state.current_txn_first_offset?;
            let is_last =
                hole.end - hole.start == 1 && last_open.get(&first).is_some_and(|last| *last < hole.start);
            Some(Doubt {
                producer_id: state.producer_id,
                epoch: state.epoch,
                offsets: first..hole.start,
                is_last,
                guess,
                stays_open,
            })
        };
        let guessed = unlisted.iter().map(|(_, state)| (*state, TransactionResult::Abort));
        let committed =
            self.before_commit.values().filter(lacks_marker).map(|state| (state, TransactionResult::Commit));
        let continued = self.continued.iter().map(|(state, result)| (state, *result)).chain(committed);
        let unknown = guessed.chain(continued.filter(|_| has_room)).filter(|(state, _)| is_unknown(state));
        let mut doubts = Vec::from_iter(unknown.filter_map(|(state, guess)| doubt(state, guess, false)));
        if self.is_state_stale && has_room {
            let left_open = open.iter().copied().filter(lacks_marker);
            doubts.extend(left_open.filter_map(|state| doubt(state, TransactionResult::Abort, true)));
        }
        let unlisted = unlisted.into_iter().map(|(offset, state)| {
            (offset, (state, self.outcome(state).unwrap_or(TransactionResult::Abort)))
        });
        let listed = self.aborted.iter().map(|(offset, state)| (*offset, (state, TransactionResult::Abort)));
        let mut next = hole.start;
        for (offset, (state, result)) in BTreeMap::from_iter(unlisted.chain(listed)) {
            add_empty(output, next..offset)?;
            let marker = EndTxnMarker { result, coordinator_epoch: state.coordinator_epoch.max(0) };
            let batch = marker.to_batch(state.producer_id, state.epoch, state.last_timestamp);
            output.add_built(&stamp(&batch, offset, output.epoch_of(offset)))?;
            next = offset + 1;
        }
        add_empty(output, next..hole.end).map(|()| doubts)
    }
}

/// Returns whether a damaged range may have held a transaction marker. That is ruled out only if the range is a single
/// batch whose size differs from a marker's.
pub(super) fn may_have_marker(segment: &Segment, damage: &Damage) -> Result<bool, StorageError> {
    let marker = EndTxnMarker { result: TransactionResult::Commit, coordinator_epoch: 0 };
    let marker_bytes = marker.to_batch(ProducerId(0), ProducerEpoch(0), Millis(0)).len();
    let size = (damage.bytes.end - damage.bytes.start) as usize;
    if damage.flaw != Flaw::Checksum || size == marker_bytes {
        return Ok(true);
    }
    let mut window = Window::open(&segment.log, damage.bytes.end, Reads::SHORT)?;
    let stored = window.get(damage.bytes.start, HEADER_BYTES)?.ok().and_then(parse_any);
    Ok(stored.is_none_or(|(header, _)| header.size_bytes() != size))
}

/// Writes an empty batch for each leader epoch of `offsets`, so that a follower records the same epochs.
fn add_empty(output: &mut Output, mut offsets: Range<Offset>) -> Result<(), StorageError> {
    while !offsets.is_empty() {
        let next_epoch =
            output.epochs.entries().iter().map(|it| it.start_offset).find(|start| *start > offsets.start);
        let end = next_epoch.unwrap_or(Offset::MAX).min(offsets.end).min(offsets.start + i64::from(i32::MAX));
        output.add_built(&empty_batch(offsets.start..end, output.epoch_of(offsets.start), Millis::NONE))?;
        offsets.start = end;
    }
    Ok(())
}

/// Durably copies a damaged range to the file for `first_offset`, with zeros for what is unreadable. The bytes of an
/// earlier loss at that offset are overwritten only if this range is as long.
pub(super) fn keep_bytes(
    segment: &Segment,
    damage: &Damage,
    first_offset: Offset,
) -> Result<PathBuf, StorageError> {
    let path = segment.log.path().with_file_name(offset_file(first_offset, names::DAMAGED));
    let file = segment.log.disk().open(&path, OpenMode::Create).during("create", || path.clone())?;
    let kept_len = file.len().during("stat", || path.clone())?;
    let written = if kept_len == damage.bytes.end - damage.bytes.start { 0 } else { kept_len };
    copy_bytes(segment, damage.bytes.clone(), (&*file, &path), written).map(|()| path)
}

/// Copies `range` of a segment to the position `written` of a file, with zeros for what is unreadable, and syncs it.
pub(super) fn copy_bytes(
    segment: &Segment,
    range: Range<u64>,
    (file, path): (&dyn DiskFile, &Path),
    mut written: u64,
) -> Result<(), StorageError> {
    let (mut window, mut position) = (Window::open(&segment.log, range.end, Reads::LONG)?, range.start);
    while position < range.end {
        let zeros = &[0; PAGE_BYTES as usize]
            [..(PAGE_BYTES - position % PAGE_BYTES).min(range.end - position) as usize];
        let bytes = window.get(position, 1)?.unwrap_or(zeros);
        file.write_all_at(bytes, written).during("write", || path.to_owned())?;
        (position, written) = (position + bytes.len() as u64, written + bytes.len() as u64);
    }
    file.sync().during("sync", || path.to_owned())
}
