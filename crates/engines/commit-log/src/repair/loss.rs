//! Covers offsets of which no copy is left with empty batches, and ends the transactions whose markers were there.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};

use ottla_model::{Millis, Offset, ProducerId};
use ottla_record::control::{EndTxnMarker, TransactionResult};

use super::output::Output;
use crate::disk::{DiskFile, OpenMode};
use crate::error::{IoContext, StorageError};
use crate::integrity::damage::Damage;
use crate::integrity::inspection::window::{PAGE_BYTES, Reads, Window};
use crate::integrity::known_gaps::empty_batch;
use crate::names::{self, offset_file};
use crate::producer_state::{OpenTransactions, ProducerState};
use crate::scan::{BatchAt, stamp};
use crate::segment::Segment;

/// Offsets that a repair has given up.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Loss {
    pub offsets: Range<Offset>,
    /// The file with the damaged bytes.
    pub kept_file: PathBuf,
}

/// The transactions that are open at the start of a hole, and that may have ended in it.
pub(super) struct Endings {
    /// Those that the index lists as aborted in the hole, by the offset of the marker.
    aborted: BTreeMap<Offset, ProducerState>,
    /// Those for which no later batch has shown the outcome yet.
    undecided: BTreeMap<ProducerId, ProducerState>,
    /// Those that have ended in the hole, and that the index does not list.
    ended: Vec<ProducerState>,
    /// Whether the transaction index is lost too, so that its silence proves no commit.
    is_index_lost: bool,
}

impl Endings {
    /// `open_later` has the transactions that are known to continue after the segment.
    pub fn new(
        output: &Output,
        hole: &Range<Offset>,
        open_later: &OpenTransactions,
        is_index_lost: bool,
    ) -> Self {
        let mut endings =
            Self { aborted: BTreeMap::new(), undecided: BTreeMap::new(), ended: Vec::new(), is_index_lost };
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
            // The records are committed, whether or not this is their own marker.
            Some(marker) if !marker.aborted || self.is_index_lost => _ = self.undecided.remove(&id),
            None if batch.header.producer_epoch == state.epoch && batch.header.is_transactional() => {}
            _ => self.ended.extend(self.undecided.remove(&id)),
        }
    }

    /// Writes the markers, and empty batches for all other offsets of the hole.
    pub fn cover(self, output: &mut Output, hole: Range<Offset>) -> Result<(), StorageError> {
        let result = if self.is_index_lost { TransactionResult::Abort } else { TransactionResult::Commit };
        let free = (hole.start.0..hole.end.0).rev().map(Offset).filter(|it| !self.aborted.contains_key(it));
        let unlisted =
            free.zip(self.ended.iter().chain(self.undecided.values()).map(|state| (state, result)));
        let listed = self.aborted.iter().map(|(offset, state)| (*offset, (state, TransactionResult::Abort)));
        let mut next = hole.start;
        for (offset, (state, result)) in BTreeMap::from_iter(unlisted.chain(listed)) {
            add_empty(output, next..offset)?;
            let marker = EndTxnMarker { result, coordinator_epoch: state.coordinator_epoch.max(0) };
            let batch = marker.to_batch(state.producer_id, state.epoch, state.last_timestamp);
            output.add_built(&stamp(&batch, offset, output.epoch_of(offset)))?;
            next = offset + 1;
        }
        add_empty(output, next..hole.end)
    }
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
