//! Tracks transactions during a cleaning. Aborted data is removed at once, and a marker once none of its data is left.

use std::collections::VecDeque;

use hashbrown::{HashMap, HashSet};
use ottla_model::{Offset, ProducerId};
use ottla_record::BatchHeader;

use crate::index::{AbortedTxn, SparseIndex};
use crate::scan::BatchAt;

/// Transactions seen so far in offset order.
#[derive(Debug, Default)]
pub(super) struct CleanedTransactions {
    /// Aborted ones not reached yet, by first offset.
    aborted: VecDeque<AbortedTxn>,
    ongoing_aborted: HashMap<ProducerId, Ongoing, foldhash::quality::RandomState>,
    /// Producers with data of a transaction that is not known to be aborted.
    ongoing_committed: HashSet<ProducerId, foldhash::quality::RandomState>,
}

#[derive(Debug)]
struct Ongoing {
    txn: AbortedTxn,
    saw_data: bool,
}

impl CleanedTransactions {
    /// Adds aborted transactions of the next segment.
    pub(super) fn add(&mut self, mut aborted: Vec<AbortedTxn>) {
        aborted.extend(self.aborted.drain(..));
        aborted.sort_unstable_by_key(|txn| (txn.first_offset, txn.last_offset));
        aborted.dedup();
        self.aborted = aborted.into();
    }

    fn begin_up_to(&mut self, offset: Offset) {
        while self.aborted.front().is_some_and(|txn| txn.first_offset <= offset) {
            if let Some(txn) = self.aborted.pop_front() {
                self.ongoing_aborted.entry(txn.producer_id).or_insert(Ongoing { txn, saw_data: false });
            }
        }
    }

    /// Whether a data batch belongs to an aborted transaction.
    pub(super) fn on_data_batch(&mut self, header: &BatchHeader) -> bool {
        self.begin_up_to(header.last_offset());
        if !header.is_transactional() {
            return false;
        }
        match self.ongoing_aborted.get_mut(&header.producer_id) {
            Some(ongoing) => {
                ongoing.saw_data = true;
                true
            }
            None => {
                self.ongoing_committed.insert(header.producer_id);
                false
            }
        }
    }

    /// Whether a control batch is of no use any more. An abort that is still needed goes into the new index.
    pub(super) fn on_control_batch(
        &mut self,
        batch: &BatchAt<'_>,
        new_index: Option<&SparseIndex<AbortedTxn>>,
    ) -> bool {
        let header = &batch.header;
        self.begin_up_to(header.last_offset());
        if header.record_count == 0 {
            return true;
        }
        match batch.marker() {
            None => false,
            Some(marker) if marker.aborted => match self.ongoing_aborted.remove(&header.producer_id) {
                Some(ongoing) if ongoing.saw_data => {
                    if let Some(index) = new_index {
                        // Pending entries are written when the segment is done; an error shows then.
                        let _ = index.push(ongoing.txn);
                    }
                    false
                }
                _ => true,
            },
            Some(_) => !self.ongoing_committed.remove(&header.producer_id),
        }
    }
}
