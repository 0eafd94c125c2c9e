//! Reports the partitions whose logs a starting broker does not find, as after its disk was replaced.

use std::collections::BTreeSet;

use ottla_metadata::MetadataImage;
use ottla_model::TopicPartition;
use tracing::{info, warn};

use super::Reconciler;

impl Reconciler {
    /// Returns the partitions that have a log in any directory, or `None` if one of those cannot be read.
    pub(super) fn stored_partitions(&self) -> Option<BTreeSet<TopicPartition>> {
        let all: Option<Vec<_>> =
            self.log_dirs.opened().iter().map(|it| it.dir.stored_partitions().ok()).collect();
        Some(all.filter(|_| !self.log_dirs.any_offline())?.into_iter().flatten().collect())
    }

    /// Warns of each partition that restarts empty, and counts the missing logs that another replica will supply.
    /// Returns the number of missing logs that the controller could prefer to another replica.
    pub(super) fn report_missing_logs(&self, image: &MetadataImage) -> usize {
        let (mut replicated, mut eligible) = (0, 0);
        for topic in image.topics.iter() {
            for (&index, known) in &topic.partitions {
                let partition = TopicPartition::new(topic.name.clone(), index);
                if !self.may_create(topic.id, index, known) || self.loaded.contains_key(&partition) {
                    continue;
                }
                // The controller itself removes a replica from the ELR if its directory has gone.
                let assigned = known.directory(self.broker.node_id);
                let has_dir = self.log_dirs.online().any(|dir| dir.is_assigned(assigned));
                let is_eligible =
                    has_dir && known.elr.iter().chain(&known.isr).any(|id| *id == self.broker.node_id);
                eligible += usize::from(is_eligible && known.replicas.len() > 1);
                let mut electable = known.isr.iter().chain(&known.elr).chain(&known.last_known_elr);
                if electable.any(|id| *id != self.broker.node_id) {
                    replicated += 1;
                } else {
                    warn!(%partition,
                        "the partition restarts empty, and any records that it had are lost: its log is missing, and \
                         no other replica is in sync. If you have the old directory, stop the broker and restore it");
                }
            }
        }
        if replicated > 0 {
            info!(partitions = replicated, "fetching missing logs from other replicas");
        }
        eligible
    }
}
