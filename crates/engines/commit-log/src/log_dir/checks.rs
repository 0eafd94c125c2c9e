//! A log directory's part in the search for damage: its `.ottla-checks`, and the logs to scrub.

use std::path::Path;

use ottla_model::{Offset, TopicPartition, Uuid};

use crate::checkpoint::{self, OffsetCheckpoint};
use crate::damage::{DamageKind, Findings};
use crate::dir_shared::{Run, metadata_partition};
use crate::disk::{Disk, write_file_atomically};
use crate::error::{IoContext, StorageError};
use crate::listing::format::{ChecksFile, ListedLog};
use crate::log_dir::{Disposition, LogDir};
use crate::names::{self, offset_file};
use crate::text_file::{is_same_topic, read_lossy};
use crate::view::LogView;

impl LogDir {
    /// Returns the findings in all log directories of the process.
    pub fn findings(&self) -> &Findings {
        self.shared.context.files.findings()
    }

    /// Returns the logs that are in service, with the metadata log if it is stored here.
    pub fn views(&self) -> Vec<LogView> {
        let metadata_log = self.shared.metadata_log.lock().upgrade();
        let logs = self.shared.logs.lock();
        logs.values()
            .cloned()
            .chain(metadata_log)
            .filter(|log| !log.is_offline())
            .map(|shared| LogView { shared })
            .collect()
    }

    /// Writes `.ottla-checks`. The checkpoints of recovery points and of log start offsets do that too.
    pub fn checkpoint_checks(&self) -> Result<(), StorageError> {
        self.shared.checkpoint_checks()
    }

    /// Sets the identity of this process. The listing stores it, so that the next process can trust the listing as
    /// exact after a crash. Call it before [`Self::load_all`].
    pub fn begin_run(&self, run: Run) {
        let _ = self.shared.run.set(run);
        // A failure matters only if this start is interrupted too.
        if run.has_claim
            && let Err(error) = self.shared.confirm_new_logs()
        {
            tracing::warn!(%error, "cannot confirm the logs that were created just before the crash");
        }
    }

    /// Rewrites an exact listing with this run's id, once the run is registered. Without that, a start that is
    /// interrupted while it loads another directory would look as if another program had run.
    pub fn continue_listing(&self) -> Result<(), StorageError> {
        if !self.is_listing_of_last_run() {
            return Ok(());
        }
        self.shared.with_stored_checks(|file| file.run = self.shared.run.get().map(|run| run.id));
        self.shared.listing.lock().is_continued = true;
        self.checkpoint_checks()
    }

    /// Returns whether the listing has any log.
    pub fn has_listed_logs(&self) -> bool {
        self.shared.with_stored_checks(|file| !file.logs.is_empty())
    }

    /// Returns whether logs have been created, deleted or rewritten since the last [`Self::checkpoint_checks`].
    pub fn is_listing_outdated(&self) -> bool {
        !self.shared.listing.lock().outdated.is_empty()
    }

    /// Returns whether a crash has left the listing exact, because no other program has run since.
    pub(crate) fn is_listing_of_last_run(&self) -> bool {
        let (run, was_closed) = self.shared.with_stored_checks(|file| (file.run, file.shutdown.is_some()));
        // A listing from a clean shutdown counts too if the shutdown's marker is gone. A start may have been
        // interrupted just after it removed that marker.
        let listed = run.filter(|_| !was_closed || self.clean_marker().is_ok_and(|it| it.is_none()));
        let run = self.shared.run.get().zip(listed);
        run.is_some_and(|(run, listed)| {
            run.previous_id == Some(listed) || self.shared.listing.lock().is_continued
        })
    }

    /// Returns an offset below which the metadata log has been synced and committed, if one is recorded.
    pub fn listed_metadata_end(&self) -> Option<Offset> {
        self.shared.with_stored_checks(|file| file.logs.get(&metadata_partition()).map(|log| log.synced_end))
    }

    /// Durably lowers [`Self::listed_metadata_end`], for a closed metadata log that is to be shortened on purpose.
    pub fn lower_listed_metadata_end(&self, end: Offset) -> Result<(), StorageError> {
        let lowered = self.shared.with_stored_checks(|file| {
            let listed = file.logs.get_mut(&metadata_partition()).filter(|log| log.synced_end > end);
            listed.map(|log| log.synced_end = end)
        });
        lowered.map_or(Ok(()), |()| self.checkpoint_checks())
    }

    /// Returns the recovery points that a crashed broker has listed, in place of a missing or damaged checkpoint.
    /// Without them, recovery would truncate a log at its oldest damaged batch.
    pub(crate) fn listed_recovery_points(&self) -> OffsetCheckpoint {
        self.shared.with_stored_checks(|file| {
            let logs =
                file.logs.iter().filter(|(it, _)| file.shutdown.is_none() && **it != metadata_partition());
            logs.map(|(partition, log)| (partition.clone(), log.synced_end)).collect()
        })
    }

    /// Returns whether a listed log has this topic id. Damage is unlikely to produce another log's id, so such an id
    /// points to a copied directory.
    pub(crate) fn is_listed_topic(&self, topic_id: Option<Uuid>) -> bool {
        self.shared.with_stored_checks(|file| file.logs.values().any(|log| Some(log.topic_id) == topic_id))
    }

    /// Rewrites a `partition.metadata` whose topic id, `found`, is unknown, and returns whether it has done so.
    ///
    /// The listed id must be that of the cluster metadata. In addition, the last segment must match its entry, or after
    /// a crash `found` may differ from the listed id in a few bits.
    pub(crate) fn restore_topic_id(
        &self,
        (partition, path): (&TopicPartition, &Path),
        (listed, found): (&ListedLog, Uuid),
        is_exact: bool,
        choose: &dyn Fn(&TopicPartition, Option<Uuid>) -> Disposition,
    ) -> Result<bool, StorageError> {
        let files = self.disk().list(path).during("list", || path.to_owned())?;
        let has_last_segment = listed.segments.last().is_some_and(|last| {
            let file = files.iter().find(|file| file.name == offset_file(last.base_offset, names::LOG));
            file.is_some_and(|file| file.len == last.size || file.len > last.size && !is_exact)
        });
        // A power failure may have shortened the last segment.
        if !(has_last_segment || is_same_topic(found, listed.topic_id) && !is_exact)
            || choose(partition, Some(listed.topic_id)) == Disposition::Stray
        {
            return Ok(false);
        }
        let path = path.join(names::PARTITION_METADATA);
        let what =
            format_args!("the topic id was {} when it was stored; rewriting the file", listed.topic_id);
        self.findings().add_rebuilt(DamageKind::Checkpoint, &path, what);
        let text = checkpoint::format_partition_metadata(listed.topic_id);
        write_file_atomically(self.disk(), &path, text.as_bytes()).during("write", || path).map(|()| true)
    }
}

/// Removes the metadata log's entry from the `.ottla-checks` of a directory that is not open, before that log is
/// replaced.
pub fn unlist_metadata_log(disk: &dyn Disk, dir: &Path) -> Result<(), StorageError> {
    let path = dir.join(names::CHECKS);
    let Some(mut file) = read_lossy(disk, &path)?.as_deref().and_then(ChecksFile::parse) else {
        return Ok(());
    };
    file.logs.remove(&metadata_partition());
    write_file_atomically(disk, &path, file.format().as_bytes()).during("write", || path)
}
