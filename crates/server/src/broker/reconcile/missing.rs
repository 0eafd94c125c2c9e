//! Finds and reports the partitions whose logs a starting broker lacks, as after its disk was replaced.

use ottla_commit_log::{LogDir, StorageError, Traces};
use ottla_metadata::configs::Layers;
use ottla_metadata::{MetadataImage, PartitionRegistration};
use ottla_model::{NodeId, Offset, TopicPartition, Uuid};
use ottla_runtime::clock;
use tracing::{info, warn};

use super::Reconciler;
use crate::broker::partition::TopicSettings;

/// The missing logs that one directory is to report.
#[derive(Default)]
pub(super) struct LostLogs {
    listed: Vec<(TopicPartition, Uuid)>,
    /// Each with an offset that it may have reached.
    unlisted: Vec<(TopicPartition, Uuid, Offset)>,
    /// Those that were the last in sync. Nothing shows whether the other replicas have all of their records.
    last_in_sync: Vec<TopicPartition>,
}

impl LostLogs {
    pub fn count(&self) -> usize {
        self.listed.len() + self.unlisted.len()
    }

    pub fn replace(&self, dir: &LogDir) -> Result<(), StorageError> {
        for partition in &self.last_in_sync {
            if let Err(error) = dir.note_unknown_loss(partition) {
                warn!(%partition, %error, "cannot record that the partition may have lost records");
            }
        }
        self.listed
            .iter()
            .try_for_each(|(partition, topic_id)| dir.replace_listed_log(partition, *topic_id))?;
        dir.replace_unlisted_logs(&self.unlisted, clock::now())
    }
}

/// What has become of the log of an assigned partition. Each number is the index of a directory.
enum Fate {
    /// It is in its place, is new, or may be in a directory that cannot be read.
    Unremarkable,
    Moved {
        from: usize,
        to: usize,
    },
    /// The exact listing of this directory has it.
    Listed(usize),
    /// It has existed, and may have reached this offset.
    Unlisted(usize, Offset),
}

/// Returns whether a log continues after what the store or a mirror's source has.
pub(super) fn has_source(topic: &str, settings: &TopicSettings) -> bool {
    settings.log.tiering.is_some()
        || topic == ottla_tier::METADATA_TOPIC
        || settings.mirror.as_ref().is_some_and(|it| it.state.is_read_only())
}

fn has_other_in_sync(known: &PartitionRegistration, node_id: NodeId) -> bool {
    known.isr.iter().chain(&known.elr).chain(&known.last_known_elr).any(|id| *id != node_id)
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
    /// Returns the lost logs for each opened directory, and hands the entries of moved logs to their directories.
    pub(super) fn find_lost_logs(&self, image: &MetadataImage, layers: &Layers) -> Vec<LostLogs> {
        let (dirs, node_id) = (self.log_dirs.opened(), self.broker.node_id);
        let mut lost = Vec::from_iter(dirs.iter().map(|_| LostLogs::default()));
        let readable = dirs.iter().enumerate().filter_map(|(at, it)| Some((at, it.dir.traces().ok()?)));
        let readable = Vec::from_iter(readable);
        for topic in image.topics.iter() {
            let settings = || TopicSettings::resolve(layers, image, &topic.name);
            let has_source = || has_source(&topic.name, &settings());
            // A tier lacks the last records, whose offsets only the listing shows.
            let needs_end = || !has_source() || settings().log.tiering.is_some();
            for (&index, known) in topic.partitions.iter().filter(|(_, it)| it.replicas.contains(&node_id)) {
                let (name, is_only) =
                    (TopicPartition::new(topic.name.clone(), index), known.replicas.len() == 1);
                match self.fate(&readable, &name, topic.id, known) {
                    Fate::Moved { from, to } => dirs[to].dir.adopt_entry(&dirs[from].dir, &name),
                    // An election needs to know how far the log has reached.
                    Fate::Listed(at) if (is_only || !known.has_leader()) && needs_end() => {
                        lost[at].listed.push((name, topic.id));
                    }
                    Fate::Unlisted(at, end) if is_only && !has_source() => {
                        lost[at].unlisted.push((name, topic.id, end))
                    }
                    Fate::Unlisted(at, _) if !is_only && !has_other_in_sync(known, node_id) => {
                        lost[at].last_in_sync.push(name)
                    }
                    _ => {}
                }
            }
        }
        lost
    }

    /// `readable` has the traces of each directory that can be read, with its index.
    fn fate(
        &self,
        readable: &[(usize, Traces)],
        name: &TopicPartition,
        topic_id: Uuid,
        known: &PartitionRegistration,
    ) -> Fate {
        let (dirs, assigned) = (self.log_dirs.opened(), known.directory(self.broker.node_id));
        let is_assigned = |at: usize| dirs[at].is_assigned(assigned);
        let entry = |it: &Traces| it.listed.as_ref()?.get(name).copied().filter(|(id, _)| *id == topic_id);
        let listed = readable.iter().find_map(|(at, it)| Some((*at, it, entry(it)?.1)));
        // A future log is complete once the metadata names its directory.
        let has_log = |(at, it): &&(usize, Traces)| {
            it.stored.contains(name) || it.futures.contains(name) && is_assigned(*at)
        };
        if let Some((to, found)) = readable.iter().find(has_log) {
            let is_moved = found.stored.contains(name) && entry(found).is_none();
            return match listed {
                Some((from, source, _)) if is_moved && !source.stored.contains(name) => {
                    Fate::Moved { from, to: *to }
                }
                _ => Fate::Unremarkable,
            };
        }
        let is_partial = self.log_dirs.any_offline() || readable.len() < dirs.len();
        if is_partial && assigned != Some(Uuid::ONE) && !readable.iter().any(|(at, _)| is_assigned(*at)) {
            return Fate::Unremarkable;
        } else if let Some((at, _, had_records)) = listed {
            return if had_records { Fate::Listed(at) } else { Fate::Unremarkable };
        }
        let is_unknown = assigned.is_none_or(|id| id.is_reserved());
        let mut homes = readable.iter().filter(|(at, _)| is_unknown || is_assigned(*at)).peekable();
        let found = match homes.peek() {
            Some(_) => homes.find_map(|(at, it)| Some((*at, unlisted_end(it, name)?))),
            // The directory has been replaced or given up.
            None => readable.iter().min_by_key(|(_, it)| it.stored.len()).map(|(at, _)| (*at, Offset(1))),
        };
        found.map_or(Fate::Unremarkable, |(at, end)| Fate::Unlisted(at, end))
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
                if has_other_in_sync(known, self.broker.node_id) {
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
