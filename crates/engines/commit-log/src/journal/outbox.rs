//! The entries that wait for the next commit, and how its outcome returns to their logs.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use ottla_model::{Offset, Uuid};
use ottla_record::StampedBatch;
use parking_lot::Mutex;

use super::{SegmentKey, format};
use crate::file_cache::FileHandle;

/// The capacity that an empty outbox keeps.
const KEPT_BYTES_MAX: usize = 64 << 10;

/// A queue of entries from some logs to the journal.
#[derive(Debug, Default)]
pub struct Outbox(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// Encoded `bytes` entries, one for each receipt.
    entries: Vec<u8>,
    receipts: Vec<Receipt>,
    completed: Vec<u32>,
}

/// A log between two truncations. The outcomes of earlier entries go to its earlier identity, which it no longer reads.
#[derive(Debug)]
pub(crate) struct LogIdentity {
    pub number: u64,
    pub dir_name: String,
    /// Zero if the log has none.
    pub topic_id: Uuid,
    /// The offset after the last committed entry.
    committed: AtomicI64,
    /// The offset after the last entry that was dropped instead.
    dropped: AtomicI64,
}

/// A segment with live entries. Only receipts and unretired files keep it alive; its log has a weak reference.
#[derive(Debug)]
pub(crate) struct Target {
    pub log: Arc<LogIdentity>,
    pub base_offset: Offset,
    pub file: Arc<FileHandle>,
}

/// The origin of a queued entry.
#[derive(Debug)]
pub(crate) struct Receipt {
    pub target: Arc<Target>,
    /// The offset after the entry's batches.
    pub end: Offset,
    /// The size of those batches.
    pub bytes: usize,
    /// The number by which the log's owner finds it.
    pub token: u32,
}

impl Outbox {
    /// Returns the tokens of the logs whose entries have an outcome. Their owner must call
    /// [`Log::complete_commit`](crate::Log::complete_commit).
    pub fn take_completed(&self) -> Vec<u32> {
        std::mem::take(&mut self.0.lock().completed)
    }

    pub(super) fn push(&self, receipt: Receipt, position: u64, batches: &[StampedBatch]) {
        let mut state = self.0.lock();
        format::put_bytes_head(&mut state.entries, receipt.target.key(), position, receipt.bytes);
        for batch in batches {
            state.entries.extend_from_slice(&batch.head);
            state.entries.extend_from_slice(&batch.body);
        }
        state.receipts.push(receipt);
    }

    /// Moves the entries and their receipts out, and returns their number.
    pub(super) fn drain(&self, entries: &mut Vec<u8>, receipts: &mut Vec<Receipt>) -> usize {
        let mut state = self.0.lock();
        let count = state.receipts.len();
        entries.append(&mut state.entries);
        receipts.append(&mut state.receipts);
        state.entries.shrink_to(KEPT_BYTES_MAX);
        count
    }

    /// Publishes the outcome of drained entries. The caller holds the writer's lock, so outcomes are in order.
    pub(super) fn complete(&self, receipts: impl Iterator<Item = Receipt>, is_committed: bool) {
        let mut state = self.0.lock();
        for Receipt { target, end, token, .. } in receipts {
            let outcome = if is_committed { &target.log.committed } else { &target.log.dropped };
            outcome.fetch_max(end.0, Ordering::AcqRel);
            if state.completed.last() != Some(&token) {
                state.completed.push(token);
            }
        }
    }
}

impl LogIdentity {
    pub(super) fn new(number: u64, dir_name: String, topic_id: Uuid) -> Self {
        Self { number, dir_name, topic_id, committed: 0.into(), dropped: 0.into() }
    }

    /// Returns the offsets after the last committed entry and after the last dropped one.
    pub fn outcomes(&self) -> (Offset, Offset) {
        // In this order, no entry that was dropped before the committed one is missed.
        let committed = Offset(self.committed.load(Ordering::Acquire));
        (committed, Offset(self.dropped.load(Ordering::Acquire)))
    }
}

impl Target {
    pub(super) fn key(&self) -> SegmentKey {
        (self.log.number, self.base_offset)
    }
}
