//! Leaves a [marker](crate::listing::changes) before a log removes offsets from its files.

use super::Log;
use crate::error::StorageError;
use crate::listing::changes::Change;
use crate::reserve::Priority;

impl Log {
    /// Must precede each change that removes offsets from the files. [`Self::complete_changes`] follows it.
    pub(super) fn announce(&self, change: Change) -> Result<(), StorageError> {
        if self.is_metadata_log() || self.dir.run.get().is_none() {
            return Ok(());
        }
        self.integrity.state.lock().markers.all.push(change);
        if self.dir.reserve.admits_new_files(Priority::Derived) {
            match change.mark(self.files().disk(), self.path()) {
                Err(error) if error.is_full() => {}
                marked => return marked,
            }
        }
        // Retention must work on a full disk, so the listing stops being exact instead.
        self.integrity.state.lock().markers.is_unmarked = true;
        self.dir.withdraw_listing()
    }

    /// Lets the next listing remove the markers, because the changes are published.
    pub(super) fn complete_changes(&self) {
        let markers = &mut self.integrity.state.lock().markers;
        (markers.complete, markers.is_unmarked) = (markers.all.len(), false);
    }
}
