//! Whether the producer accepts records. The send path needs one atomic load for all reasons why it may not.

use std::sync::atomic::{AtomicU8, Ordering};

const CLOSED: u8 = 1;
const NO_TRANSACTION: u8 = 2;

/// The set of reasons for which records are rejected. It is empty at first.
#[derive(Default)]
pub(super) struct Gate(AtomicU8);

impl Gate {
    pub fn is_open(&self) -> bool {
        self.0.load(Ordering::Acquire) == 0
    }

    /// Returns whether the producer is closed, which is permanent.
    pub fn is_producer_closed(&self) -> bool {
        self.0.load(Ordering::Acquire) & CLOSED != 0
    }

    pub fn close_producer(&self) {
        self.0.fetch_or(CLOSED, Ordering::AcqRel);
    }

    /// Records whether a transactional producer has a transaction that accepts records.
    pub fn set_transaction_open(&self, is_open: bool) {
        match is_open {
            true => self.0.fetch_and(!NO_TRANSACTION, Ordering::AcqRel),
            false => self.0.fetch_or(NO_TRANSACTION, Ordering::AcqRel),
        };
    }
}
