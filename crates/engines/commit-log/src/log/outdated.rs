//! The state of a follower's compacted log that may have records whose tombstones or markers it has missed.
//!
//! Such a log stays complete and in use until a [refresh](crate::LogView::refresh) has replaced it by another replica's
//! copy. An empty file keeps the state across a restart, because the evidence is in the fetch responses alone.

use ottla_model::{Millis, Offset};

use super::Log;
use crate::disk::OpenMode;
use crate::error::{IoContext, StorageError};
use crate::names::{OUTDATED, PARTITION_METADATA};
use crate::segment::remove_if_there;
use crate::view::Outdated;

impl Log {
    /// Returns whether the log is [outdated](crate::LogStatus::outdated), without taking a lock.
    pub fn is_outdated(&self) -> bool {
        self.is_outdated
    }

    /// Returns whether a refresh is in progress.
    pub fn is_refreshing(&self) -> bool {
        self.is_outdated && self.integrity.rewrites.is_repairing()
    }

    /// Returns when this replica was created, if its directory shows that.
    pub fn created_at(&self) -> Option<Millis> {
        self.files().disk().modified_ms(&self.path.join(PARTITION_METADATA)).ok().map(Millis)
    }

    /// Records durably that the log is outdated. After an error other than a full disk, the log is offline.
    pub fn mark_outdated(&mut self) -> Result<(), StorageError> {
        if !self.is_outdated {
            let (disk, path) = (self.files().disk(), self.path.join(OUTDATED));
            let created = disk.open(&path, OpenMode::Create).and_then(|_| disk.sync_dir(&self.path));
            match created.during("create", || path) {
                Err(error) if error.is_full() => return Err(error),
                created => self.or_offline(created)?,
            }
        }
        self.set_outdated();
        Ok(())
    }

    pub(super) fn set_outdated(&mut self) {
        self.is_outdated = true;
        let outdated = &mut self.integrity.state.lock().outdated;
        *outdated = Some(Outdated::after(outdated.as_ref()));
    }

    /// Makes the refresh of an outdated log due, and wakes the [watcher](crate::DamageWatcher). An empty log needs
    /// none.
    pub fn request_refresh(&mut self) -> Result<(), StorageError> {
        if self.size_bytes() == 0 {
            return self.forget_outdated();
        }
        let was_due =
            self.integrity.state.lock().outdated.as_mut().map(|it| std::mem::replace(&mut it.is_due, true));
        if was_due == Some(false) {
            self.findings().wake();
        }
        Ok(())
    }

    /// Prepares the swap of a refresh. The producers will be rebuilt from the new segments alone, because even the
    /// snapshot at their `start` can have a transaction open whose marker the log has missed.
    pub(crate) fn drop_outdated_snapshots(&mut self, start: Offset) -> Result<(), StorageError> {
        let dropped = self.drop_snapshots(|offset| offset <= start);
        self.or_offline(dropped)
    }

    /// Clears the outdated state, so that the log counts as current as it is. After an error the log is offline.
    pub fn forget_outdated(&mut self) -> Result<(), StorageError> {
        self.is_outdated = false;
        self.integrity.state.lock().outdated = None;
        let disk = self.files().disk();
        let removed = remove_if_there(disk, &self.path.join(OUTDATED));
        self.or_offline(removed.and_then(|()| disk.sync_dir(&self.path).during("sync", || self.path.clone())))
    }
}
