//! The logs that have been created since the listing was last written. It takes up to a second until a new log is
//! listed.
//!
//! Without this record, a start after a kill could not tell a lost log from one that was never created. The names are
//! appended to `.ottla-checks.new` without a sync, so the file is trusted only if the page cache has survived.
//! A start that finds the page cache intact appends [`SYNCED`]. The names then stay trusted, even if that start is
//! interrupted before it has listed those logs. A log that is synced before it is listed confirms its own name.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_model::TopicPartition;

use crate::dir_shared::{DirShared, Listing};
use crate::disk::{DiskFile, OpenMode};
use crate::error::{IoContext, StorageError, unless_disk_full};
use crate::names::{self, NEW_LOGS};
use crate::segment::remove_if_there;
use crate::text_file::read_lossy;

/// The logs that are named before this line have had their directories synced. It does not parse as a partition.
const SYNCED: &str = "\nsynced\n";
/// Follows the name of one log that has had its directory synced. Such a line does not parse as a partition either.
const SYNCED_SUFFIX: &str = " synced";

impl DirShared {
    /// Records a log that has just been registered, unless the listing already has it.
    pub(crate) fn record_new_log(&self, partition: &TopicPartition) -> Result<(), StorageError> {
        let (mut listing, path) = (self.listing.lock(), self.path.join(NEW_LOGS));
        if !listing.outdated.contains(partition) {
            return Ok(());
        }
        listing.has_new_logs = true;
        let append = || {
            let file = self.context.files.disk().open(&path, OpenMode::Create)?;
            file.write_all_at(format!("{partition}\n").as_bytes(), file.len()?)
        };
        unless_disk_full(append().during("write", || path.clone()))
    }

    /// Records that a log's directory is durable, unless the listing already has the log. Returns the file, which the
    /// caller must sync. An error is not reported, because it costs only the evidence of a later loss.
    pub(crate) fn confirm_new_log(&self, partition: &TopicPartition) -> Option<Arc<dyn DiskFile>> {
        let listing = self.listing.lock();
        if !listing.has_new_logs || !listing.outdated.contains(partition) {
            return None;
        }
        let file = self.context.files.disk().open(&self.path.join(NEW_LOGS), OpenMode::ReadWrite).ok()?;
        file.write_all_at(format!("\n{partition}{SYNCED_SUFFIX}\n").as_bytes(), file.len().ok()?).ok()?;
        Some(file)
    }

    /// Records that the file system has kept all writes of the previous process, and so its new logs.
    pub(crate) fn confirm_new_logs(&self) -> Result<(), StorageError> {
        let (disk, path) = (self.context.files.disk(), self.path.join(NEW_LOGS));
        if read_lossy(disk, &path)?.is_none_or(|text| text.ends_with(SYNCED)) {
            return Ok(());
        }
        let append = || {
            let file = disk.open(&path, OpenMode::Create)?;
            file.write_all_at(SYNCED.as_bytes(), file.len()?)?;
            file.sync()
        };
        append().during("write", || path.clone())
    }

    /// Returns the logs that the previous process has created after its last listing, as far as that is known.
    pub(crate) fn new_logs(&self) -> Result<BTreeSet<TopicPartition>, StorageError> {
        let text = read_lossy(self.context.files.disk(), &self.path.join(NEW_LOGS))?;
        self.listing.lock().has_new_logs |= text.is_some();
        let (text, has_claim) = (text.unwrap_or_default(), self.run.get().is_some_and(|run| run.has_claim));
        let trusted_len = if has_claim { text.len() } else { text.rfind(SYNCED).unwrap_or(0) };
        let synced = text.lines().filter_map(|line| line.strip_suffix(SYNCED_SUFFIX));
        Ok(text[..trusted_len].lines().chain(synced).filter_map(names::parse_topic_partition).collect())
    }

    /// Removes the file once the listing has all logs.
    pub(super) fn forget_new_logs(&self, listing: &mut Listing) -> Result<(), StorageError> {
        if !listing.outdated.is_empty() || !std::mem::take(&mut listing.has_new_logs) {
            return Ok(());
        }
        remove_if_there(self.context.files.disk(), &self.path.join(NEW_LOGS))
    }
}
