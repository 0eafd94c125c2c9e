//! Finds and reports the partitions whose logs a starting broker lacks, as after its disk was replaced.

use ottla_commit_log::{Disposition, LogDir, StorageError, Traces};
use ottla_metadata::MetadataImage;
use ottla_model::{Offset, TopicPartition, Uuid};
use ottla_runtime::clock;
use tracing::{info, warn};

use super::Reconciler;

/// The missing logs of which no other copy exists, and that one directory is to report.
#[derive(Default)]
pub(super) struct LostLogs {
    listed: Vec<(TopicPartition, Uuid)>,
    /// Each with an offset that it may have reached.
    unlisted: Vec<(TopicPartition, Uuid, Offset)>,
}

impl LostLogs {
    pub fn replace(&self, dir: &LogDir) -> Result<(), StorageError> {
        self.listed
            .iter()
            .try_for_each(|(partition, topic_id)| dir.replace_listed_log(partition, *topic_id))?;
        dir.replace_unlisted_logs(&self.unlisted, clock::now())
    }
}

/// Returns an offset that a missing log may have reached, unless its directory shows that it had no records.
fn unlisted_end(traces: &Traces, partition: &TopicPartition) -> Option<Offset> {
    match (&traces.listed, &traces.high_watermarks) {
        (Some(_), _) => None,
        (None, Some(ends)) => ends.get(partition).copied().filter(|end| *end > Offset::ZERO),
        (None, None) => Some(Offset(1)),
    }
}

impl Reconciler {
    /// Returns the lost logs for each opened directory. A log may be in a directory that cannot be read, so none is
    /// lost then.
    pub(super) fn find_lost_logs(
        &self,
        image: &MetadataImage,
        choose: impl Fn(&TopicPartition, Option<Uuid>) -> Disposition,
    ) -> Vec<LostLogs> {
        let dirs = self.log_dirs.opened();
        let mut lost = Vec::from_iter(dirs.iter().map(|_| LostLogs::default()));
        let all: Option<Vec<_>> = dirs.iter().map(|it| it.dir.traces().ok()).collect();
        let Some(all) = all.filter(|_| !self.log_dirs.any_offline()) else { return lost };
        for topic in image.topics.iter() {
            for (&index, known) in
                topic.partitions.iter().filter(|(_, it)| it.replicas == [self.broker.node_id])
            {
                let name = TopicPartition::new(topic.name.clone(), index);
                if all.iter().any(|it| it.stored.contains(&name))
                    || !matches!(choose(&name, Some(topic.id)), Disposition::LoadOnlyReplica { .. })
                {
                    continue;
                }
                let entry =
                    |it: &Traces| it.listed.as_ref()?.get(&name).copied().filter(|(id, _)| *id == topic.id);
                if let Some((at, (_, had_records))) =
                    all.iter().enumerate().find_map(|(at, it)| Some((at, entry(it)?)))
                {
                    lost[at].listed.extend(had_records.then_some((name, topic.id)));
                    continue;
                }
                let assigned = known.directory(self.broker.node_id);
                let is_unknown = assigned.is_none_or(|id| id.is_reserved());
                let mut homes =
                    (0..dirs.len()).filter(|at| is_unknown || dirs[*at].is_assigned(assigned)).peekable();
                let found = match homes.peek() {
                    Some(_) => homes.find_map(|at| Some((at, unlisted_end(&all[at], &name)?))),
                    // The directory has been replaced or given up.
                    None => Some((all.iter().position(|it| it.stored.is_empty()).unwrap_or(0), Offset(1))),
                };
                if let Some((at, end)) = found {
                    lost[at].unlisted.push((name, topic.id, end));
                }
            }
        }
        lost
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
