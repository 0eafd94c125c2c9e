//! Decides whether a segment's transaction index may be used. A wrong one would show aborted records as committed.
//!
//! The index is compared with a checksum that is kept in memory and in `.ottla-checks`: at startup, before a cleaning
//! or an upload, and in a fetch after `log.fetch.verify.age.ms`. It is also unusable while it depends on producer state
//! that was rebuilt without the batches of a damaged range. A start rebuilds it at once unless its entries are in
//! order, and their offsets fit each other and the segment.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

use super::Segment;
use crate::damage::{DamageKind, RepairState};
use crate::error::{StorageError, is_missing_or_unreadable};
use crate::names;

/// The state of a transaction index, apart from its own mark of damage.
#[derive(Debug, Default)]
pub(crate) struct TxnChecks {
    /// Whether the file has recently matched its checksum.
    is_checked: AtomicBool,
    is_stale: AtomicBool,
    had_open_transaction: AtomicBool,
}

/// How much the producer state lacks, from some point in a segment on.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Staleness {
    Current,
    /// It lacks batches, but is right about all records that can be read before those are repaired.
    LacksBatches,
    /// It may lack the marker of a transaction that was open.
    LacksMarker,
}

impl Segment {
    pub(crate) fn staleness(&self) -> Staleness {
        match self.txn_checks.is_stale.load(Ordering::Acquire) {
            false => Staleness::Current,
            true if self.txn_checks.had_open_transaction.load(Ordering::Relaxed) => Staleness::LacksMarker,
            true => Staleness::LacksBatches,
        }
    }

    pub(crate) fn set_staleness(&self, staleness: Staleness) {
        self.txn_checks.had_open_transaction.store(staleness == Staleness::LacksMarker, Ordering::Relaxed);
        match staleness {
            Staleness::Current => self.txn_checks.is_stale.store(false, Ordering::Release),
            _ => self.log.request_rebuild(&self.txn_checks.is_stale),
        }
    }

    /// Returns whether the transaction index must be rebuilt from the batches.
    pub(crate) fn needs_replay(&self) -> bool {
        self.txn_index.is_damaged() || self.staleness() != Staleness::Current
    }

    pub(crate) fn expire_txn_index_check(&self) {
        self.txn_checks.is_checked.store(false, Ordering::Relaxed);
    }

    /// Checks that the transaction index may be used. Errors: [`StorageError::Damaged`].
    pub(crate) fn check_txn_index(&self) -> Result<(), StorageError> {
        if !self.txn_checks.is_checked.load(Ordering::Relaxed) && !self.txn_index.is_damaged() {
            if !self.in_txn_index(self.txn_index.matches_digest())? {
                self.reject_txn_index("does not match its checksum");
            }
            self.txn_checks.is_checked.store(true, Ordering::Relaxed);
        }
        let is_sufficient = || self.staleness() == Staleness::LacksBatches && self.has_damage();
        match self.txn_index.is_damaged() || self.needs_replay() && !is_sufficient() {
            true => Err(self.txn_index_error()),
            false => Ok(()),
        }
    }

    /// Returns the result of a read of the transaction index. A file that has lost its entries is damaged.
    pub(crate) fn in_txn_index<T>(&self, read: io::Result<T>) -> Result<T, StorageError> {
        read.map_err(|source| {
            let (index, path) = (&self.txn_index, self.txn_index.file().path());
            if is_missing_or_unreadable(&source) && path.to_string_lossy().ends_with(names::DELETED) {
                // The log no longer needs the file, so it counts as removed.
                return StorageError::Io { action: "search", path, source: io::ErrorKind::NotFound.into() };
            }
            // A truncation can also cause the error. The second read excludes one.
            if is_missing_or_unreadable(&source)
                && !index.matches_digest().unwrap_or(false)
                && !index.file().is_removed()
                // The log's directory may have been renamed for its deletion.
                && path.parent().is_some_and(|dir| self.log.disk().list(dir).is_ok() && !dir.to_string_lossy().ends_with("-delete"))
            {
                self.reject_txn_index("is missing or unreadable");
                return self.txn_index_error();
            }
            StorageError::Io { action: "search", path, source }
        })
    }

    /// Reports the transaction index as damaged. Readers that need it wait until it has been rebuilt.
    pub(crate) fn reject_txn_index(&self, why: &str) {
        if !self.txn_index.is_damaged() {
            self.txn_index.mark_damaged();
            let what = format_args!("the transaction index {why}; rebuilding it");
            self.log.findings().add(DamageKind::Index, &self.txn_index.file().path(), what);
        }
    }

    #[cold]
    fn txn_index_error(&self) -> StorageError {
        StorageError::Damaged {
            path: self.txn_index.file().path(),
            reason: "the index has yet to be rebuilt from its segment".to_owned(),
            end: self.base_offset,
            is_lost: self.find_damage(|it| it.repair.state == RepairState::Lost).is_some(),
        }
    }
}
