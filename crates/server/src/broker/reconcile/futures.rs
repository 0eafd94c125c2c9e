//! Decides what becomes of the future logs that a start finds: those of moves that were in progress.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_commit_log::StorageError;
use ottla_metadata::MetadataImage;
use ottla_model::{Offset, TopicPartition};
use tracing::{info, warn};

use super::{Reconciler, is_assigned_here};
use crate::broker::log_dirs::{self, LogReplacer};

impl Reconciler {
    /// Promotes a future log if the partition has no current log, and the controller has already recorded the move or
    /// that log is `lost`.
    pub(super) fn promote_abandoned_futures(
        &mut self,
        image: &MetadataImage,
        lost: &BTreeMap<TopicPartition, Offset>,
    ) -> Result<(), StorageError> {
        for (index, mut log) in std::mem::take(&mut self.futures) {
            let (dir, name) = (&self.log_dirs.opened()[index], log.partition().clone());
            let topic = image.topics.by_name(&name.topic);
            let registration = topic.and_then(|topic| topic.partitions.get(&name.partition));
            let is_assigned_here =
                dir.is_assigned(registration.and_then(|known| known.directory(self.broker.node_id)));
            if self.loaded.contains_key(&name) || !is_assigned_here && !lost.contains_key(&name) {
                self.futures.push((index, log));
                continue;
            }
            if let Some(reached) = lost.get(&name) {
                warn!(partition = %name, dir = %dir.dir.path().display(), end = %log.log_end_offset(),
                    "the log is missing, so the unfinished copy of its move takes its place");
                log.mark_as_replacement(*reached)?;
                // The copy may be the last one, and no checkpoint has described it.
                log_dirs::sync(&mut log)?;
            } else {
                info!(partition = %name, dir = %dir.dir.path().display(), "promoting abandoned future replica");
            }
            dir.dir.promote_future_log(&mut log)?;
            self.loaded.insert(name, (index, log));
        }
        Ok(())
    }

    /// Resumes the moves that were in progress at the last shutdown. Deletes any other future log, unless its partition
    /// is merely offline.
    pub fn resume_moves(&mut self, replacer: &Arc<dyn LogReplacer>) {
        let image = self.broker.image().clone();
        for (index, log) in std::mem::take(&mut self.futures) {
            let (broker, dir) = (&self.broker, &self.log_dirs.opened()[index]);
            let is_ours = is_assigned_here(&image, broker.node_id, log.partition(), log.topic_id());
            match self.partitions.by_name(&log.partition().topic, log.partition().partition) {
                Ok(handle) if is_ours && handle.dir_id != dir.id => {
                    info!(partition = %handle.name, to = %dir.dir.path().display(), "resuming a log directory move");
                    self.moves.start(&handle, dir.id, Some(log), Arc::clone(replacer));
                }
                Err(_) if is_ours => {
                    warn!(path = %log.path().display(), "cannot resume a log directory move: the partition is offline");
                }
                _ => {
                    warn!(path = %log.path().display(), "deleting stale future replica directory");
                    log_dirs::remove_later(dir.dir.clone(), vec![log.path().to_owned()], 0);
                }
            }
        }
    }
}
