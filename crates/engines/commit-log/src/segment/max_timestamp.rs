//! The largest timestamp of a segment, which appends raise without a lock.

use std::sync::atomic::{AtomicI64, Ordering};

use ottla_model::{Millis, Offset};
use parking_lot::Mutex;

use crate::error::StorageError;
use crate::index::TimeEntry;

/// A timestamp and the last offset of its batch.
///
/// While the segment is active, only the log's writer may use the offset. Another thread can see that of a later batch.
#[derive(Debug, Default)]
pub(super) struct MaxTimestamp {
    /// Locked for every access except [`Self::raise`].
    is_known: Mutex<bool>,
    timestamp: AtomicI64,
    offset: AtomicI64,
}

impl MaxTimestamp {
    /// Returns the entry, and calls `read` for it if it is not known yet.
    pub fn get_or_read(
        &self,
        read: impl FnOnce() -> Result<TimeEntry, StorageError>,
    ) -> Result<TimeEntry, StorageError> {
        let mut is_known = self.is_known.lock();
        if !*is_known {
            self.raise(read()?);
            *is_known = true;
        }
        let timestamp = Millis(self.timestamp.load(Ordering::Acquire));
        Ok(TimeEntry { timestamp, offset: Offset(self.offset.load(Ordering::Relaxed)) })
    }

    pub fn set(&self, entry: TimeEntry) {
        let mut is_known = self.is_known.lock();
        self.raise(entry);
        *is_known = true;
    }

    /// Replaces an entry that is known, as that of an active segment always is.
    pub fn raise(&self, entry: TimeEntry) {
        self.offset.store(entry.offset.0, Ordering::Relaxed);
        self.timestamp.store(entry.timestamp.0, Ordering::Release);
    }
}
