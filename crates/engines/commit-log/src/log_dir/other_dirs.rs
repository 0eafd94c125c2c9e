//! The record of a broker's other log directories, as one empty file for each.
//!
//! The controller learns of a new or moved log's directory only afterwards, and forgets a directory that fails. Without
//! this record, a log that was lost with such a directory would pass for one that was never created.

use std::collections::BTreeSet;
use std::path::PathBuf;

use ottla_model::Uuid;

use crate::disk::OpenMode;
use crate::error::{IoContext, StorageError};
use crate::log_dir::LogDir;
use crate::names::OTHER_DIR;
use crate::segment::remove_if_there;

impl LogDir {
    /// Returns the ids that [`Self::record_other_dirs`] has stored.
    pub fn other_dirs(&self) -> Result<BTreeSet<Uuid>, StorageError> {
        let entries = self.disk().list(self.path()).during("list", || self.path().to_owned())?;
        Ok(entries.iter().filter_map(|it| it.name.strip_prefix(OTHER_DIR)?.parse().ok()).collect())
    }

    /// Durably stores `ids`. Earlier ids are removed only if `is_complete`.
    pub fn record_other_dirs(&self, ids: &BTreeSet<Uuid>, is_complete: bool) -> Result<(), StorageError> {
        let stored = self.other_dirs()?;
        if stored.is_empty() && ids.is_empty() {
            return Ok(());
        }
        for path in ids.difference(&stored).map(|id| self.other_dir_path(*id)) {
            self.disk().open(&path, OpenMode::Create).during("create", || path.clone())?;
        }
        for id in stored.difference(ids).filter(|_| is_complete) {
            remove_if_there(self.disk(), &self.other_dir_path(*id))?;
        }
        self.disk().sync_dir(self.path()).during("sync", || self.path().to_owned())
    }

    fn other_dir_path(&self, id: Uuid) -> PathBuf {
        self.path().join(format!("{OTHER_DIR}{id}"))
    }
}
