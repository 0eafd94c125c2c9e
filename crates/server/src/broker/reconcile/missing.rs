//! Finds and reports the partitions whose logs a starting broker lacks, as after its disk was replaced.

use std::collections::BTreeMap;

use ottla_commit_log::{LogDir, StorageError, Traces};
use ottla_metadata::configs::Layers;
use ottla_metadata::{MetadataImage, PartitionRegistration};
use ottla_model::{NodeId, Offset, TopicPartition, Uuid};
use ottla_runtime::clock;
use tracing::{info, warn};

use super::Reconciler;
use crate::broker::partition::{PartitionHandle, TopicSettings};

/// The logs that a broker has lost.
#[derive(Default)]
pub(super) struct LostLogs {
    /// What each opened directory is to create in their place.
    pub by_dir: Vec<Substitutes>,
    /// The lost logs that their future logs replace, each with an offset that the lost log is known to have reached.
    pub futures: BTreeMap<TopicPartition, Offset>,
    /// The logs that are not lost, but in a directory that the metadata does not name. Each has its topic id and the id
    /// of that directory.
    pub unreported: Vec<(TopicPartition, Uuid, Uuid)>,
    /// The number of lost logs whose replicas are still in the ISR or the ELR, so that the controller could elect them.
    pub eligible: usize,
    /// The number of lost logs that are fetched again from another replica.
    replicated: usize,
}

/// The logs that one directory is to create in place of lost ones.
#[derive(Default)]
pub(super) struct Substitutes {
    listed: Vec<(TopicPartition, Uuid)>,
    /// Each with an offset that it may have reached.
    unlisted: Vec<(TopicPartition, Uuid, Offset)>,
    /// The logs that are marked as replacements, so that neither an election nor the tier takes their end for the
    /// partition's end.
    replacements: Vec<(TopicPartition, Uuid)>,
    /// The logs for which only a note of a possible loss is left; their partitions do not wait for an operator. Each
    /// was the last in sync, but may never have existed, or can be copied again from a source.
    noted: Vec<TopicPartition>,
}

impl Substitutes {
    pub fn count(&self) -> usize {
        self.listed.len() + self.unlisted.len()
    }

    pub fn create(&self, dir: &LogDir) -> Result<(), StorageError> {
        self.noted.iter().for_each(|partition| note_unknown_loss(dir, partition));
        dir.create_replacements(&self.replacements)?;
        self.listed
            .iter()
            .try_for_each(|(partition, topic_id)| dir.replace_listed_log(partition, *topic_id))?;
        dir.replace_unlisted_logs(&self.unlisted, clock::now())
    }
}

/// What has become of the log of an assigned partition. Each number is the index of a directory.
#[derive(Clone, Copy)]
enum Fate {
    /// The log exists, or may be in a directory that cannot be read.
    Present,
    Moved {
        from: usize,
        to: usize,
    },
    /// The log directory shows that the log never had records.
    New,
    /// The exact listing of the directory with this index has the log, with this synced end.
    Listed(usize, Offset),
    /// The directory with this index has this checkpointed high watermark for the log.
    Checkpointed(usize, Offset),
    /// A directory that may have had the log has been replaced, emptied or given up, or shows only that it once had
    /// the log. The directory with this index takes the log.
    Displaced(usize),
    /// The metadata names no directory, and the directory with this index has never been used. That is the case after a
    /// restore.
    Unassigned(usize),
}

/// A replica that the metadata assigns to this broker.
struct Assigned<'a> {
    name: TopicPartition,
    topic_id: Uuid,
    known: &'a PartitionRegistration,
    /// Whether its directory is left, without the files of a log.
    is_bare: bool,
    /// See [`doubts_end`].
    is_end_doubted: bool,
}

/// Returns whether a log continues after what the store or a mirror's source has.
pub(super) fn has_source(topic: &str, settings: &TopicSettings) -> bool {
    settings.log.tiering.is_some() || has_complete_source(topic, settings)
}

/// As [`has_source`], without a tier, which lacks the last records.
fn has_complete_source(topic: &str, settings: &TopicSettings) -> bool {
    topic == ottla_tier::METADATA_TOPIC || settings.mirror.as_ref().is_some_and(|it| it.state.is_read_only())
}

fn has_other_in_sync(known: &PartitionRegistration, node_id: NodeId) -> bool {
    known.isr.iter().chain(&known.elr).chain(&known.last_known_elr).any(|id| *id != node_id)
}

/// Returns whether a replica's log may decide where its partition continues, or would have.
fn is_decisive(known: &PartitionRegistration, node_id: NodeId) -> bool {
    known.replicas.len() == 1
        || !known.has_leader()
        || known.is_eligible(node_id)
        || known.was_last_eligible(node_id)
}

/// Returns whether a log's listed end is no reliable end of the committed records. That is the case if the log had
/// already lost its end. With several replicas, it is also the case if its high watermark lagged, because an election
/// learns only that offset.
fn doubts_end(traces: &Traces, name: &TopicPartition, known: &PartitionRegistration) -> bool {
    let committed = traces.high_watermarks.as_ref().and_then(|it| it.get(name)).copied().unwrap_or_default();
    let listed = traces.listed.as_ref().and_then(|it| it.get(name));
    listed.is_some_and(|it| it.has_lost_end || known.replicas.len() > 1 && committed < it.synced_end)
}

fn warn_of_empty_restart(partition: &TopicPartition) {
    warn!(%partition,
        "the partition restarts empty, and any records that it had are lost: its log is missing, and no other replica \
         is in sync. If you have the old directory, stop the broker and restore it");
}

fn note_unknown_loss(dir: &LogDir, partition: &TopicPartition) {
    if let Err(error) = dir.note_unknown_loss(partition) {
        warn!(%partition, %error, "cannot record that the partition may have lost records");
    }
}

impl Reconciler {
    /// Returns the lost logs, and hands the entries of moved logs to their directories.
    pub(super) fn find_lost_logs(&self, image: &MetadataImage, layers: &Layers) -> LostLogs {
        let (dirs, node_id) = (self.log_dirs.opened(), self.broker.node_id);
        let by_dir = dirs.iter().map(|_| Substitutes::default()).collect();
        let mut lost = LostLogs { by_dir, ..LostLogs::default() };
        let readable = dirs.iter().enumerate().filter_map(|(at, it)| Some((at, it.dir.traces().ok()?)));
        let readable = Vec::from_iter(readable);
        for topic in image.topics.iter() {
            for (&index, known) in topic.partitions.iter().filter(|(_, it)| it.replicas.contains(&node_id)) {
                let name = TopicPartition::new(topic.name.clone(), index);
                let has_future =
                    readable.iter().any(|(_, it)| it.futures.get(&name) == Some(&Some(topic.id)));
                let homes =
                    readable.iter().filter(|(_, it)| it.stored.contains(&name)).map(|(at, _)| &dirs[*at]);
                let unreported = homes.filter(|dir| !dir.is_assigned(known.directory(node_id)));
                lost.unreported.extend(unreported.map(|dir| (name.clone(), topic.id, dir.id)));
                match self.fate(&readable, &name, topic.id, known) {
                    Fate::Present => {}
                    Fate::Moved { from, to } => dirs[to].dir.adopt_entry(&dirs[from].dir, &name),
                    Fate::New if !has_future && has_other_in_sync(known, node_id) => {}
                    Fate::New if !has_future => warn_of_empty_restart(&name),
                    fate => {
                        let settings = TopicSettings::resolve(layers, image, &topic.name);
                        let is_bare = readable.iter().any(|(_, it)| it.bare.contains(&name));
                        let is_end_doubted = readable.iter().any(|(_, it)| doubts_end(it, &name, known));
                        let replica = Assigned { name, topic_id: topic.id, known, is_bare, is_end_doubted };
                        self.add_lost_log(&mut lost, replica, &settings, (fate, has_future));
                    }
                }
            }
        }
        if lost.replicated > 0 {
            info!(partitions = lost.replicated, "fetching missing logs from other replicas");
        }
        lost
    }

    /// Takes the replicas offline whose logs are in a directory that has failed to load, although the metadata names
    /// another. They would otherwise get new, empty logs there.
    pub(super) fn report_unloaded_logs(&mut self, image: &MetadataImage, lost: &LostLogs) {
        for (name, topic_id, dir) in &lost.unreported {
            // If the directory that the metadata names is offline too, it may have the newer log.
            let known = image.topics.partition(*topic_id, name.partition);
            let is_offline = known.is_some_and(|it| self.log_dirs.may_be_offline(it));
            if self.log_dirs.has_failed(*dir) && !self.loaded.contains_key(name) && !is_offline {
                self.failed_creations.insert((*topic_id, name.partition));
                self.log_dirs.assign(*topic_id, name.partition, *dir);
            }
        }
    }

    /// Records in each directory which others the broker has. It must follow the creation of the substitutes.
    pub(super) fn record_dirs(&self) {
        // While a directory is offline, some missing logs are undecided.
        let is_complete = !self.log_dirs.any_offline();
        for dir in self.log_dirs.online() {
            let others = self.log_dirs.opened().iter().map(|it| it.id).filter(|id| *id != dir.id);
            if let Err(error) = dir.dir.record_other_dirs(&others.collect(), is_complete) {
                warn!(%error, "cannot record the broker's other log directories");
            }
        }
    }

    /// Decides what takes the place of a missing log.
    fn add_lost_log(
        &self,
        lost: &mut LostLogs,
        Assigned { name, topic_id, known, is_bare, is_end_doubted }: Assigned<'_>,
        settings: &TopicSettings,
        (fate, has_future): (Fate, bool),
    ) {
        let node_id = self.broker.node_id;
        let is_only = known.replicas.len() == 1;
        // The controller itself removes a replica from the ELR if its directory has gone.
        let has_dir = self.log_dirs.online().any(|dir| dir.is_assigned(known.directory(node_id)));
        lost.eligible += usize::from(has_dir && known.is_eligible(node_id) && !is_only);
        let is_tiered = settings.log.tiering.is_some();
        let has_complete_source = has_complete_source(&name.topic, settings);
        let (at, reached) = match fate {
            Fate::Listed(at, end) | Fate::Checkpointed(at, end) => (at, end),
            Fate::Displaced(at) | Fate::Unassigned(at) => (at, Offset::ZERO),
            Fate::Present | Fate::Moved { .. } | Fate::New => (0, Offset::ZERO),
        };
        if has_future && is_decisive(known, node_id) {
            // Only the log of an only replica is known to have had no uncommitted records.
            lost.futures.insert(name, if is_only { reached } else { Offset::ZERO });
            return;
        }
        let substitutes = &mut lost.by_dir[at];
        let is_listed = matches!(fate, Fate::Listed(..));
        // An election needs to know how far the log has reached, and a tier does not show that.
        if is_listed && (is_only || !known.has_leader()) && (is_tiered || !has_complete_source) {
            substitutes.listed.push((name.clone(), topic_id));
        }
        // Only the listing of a clean shutdown has the log's final end.
        let is_end_known = is_listed
            && !is_end_doubted
            && self.log_dirs.opened()[at].dir.clean_marker().is_ok_and(|it| it.is_some());
        // An only replica continues after a lost range, unless its tier must first show how far the log had reached.
        let continues_after_loss = is_only && (!is_tiered || is_end_known) && !has_complete_source;
        let may_have_had_unique_records = is_decisive(known, node_id)
            && !has_complete_source
            && !is_end_known
            && !matches!(fate, Fate::Unassigned(_));
        if continues_after_loss {
            if !is_listed {
                substitutes.unlisted.push((name, topic_id, reached.max(Offset(1))));
            } else if !is_end_known && !is_bare {
                // A power failure would explain the loss of unsynced records, but not that of a listed directory.
                substitutes.replacements.push((name, topic_id));
            }
        } else if may_have_had_unique_records {
            warn!(partition = %name,
                "the log is missing, and may have had records that no other replica has. If you have the old \
                 directory, stop the broker and restore it");
            substitutes.replacements.push((name, topic_id));
        } else if has_other_in_sync(known, node_id) {
            lost.replicated += 1;
        } else if !is_end_known || is_only {
            warn_of_empty_restart(&name);
            substitutes.noted.extend((!is_only && !is_listed).then_some(name));
        }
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
        let entry = |it: &Traces| it.listed.as_ref()?.get(name).copied().filter(|it| it.topic_id == topic_id);
        let listed = readable.iter().find_map(|(at, it)| Some((*at, it, entry(it)?)));
        // A future log is complete once the metadata names its directory.
        let has_log = |(at, it): &&(usize, Traces)| {
            it.stored.contains(name) || it.futures.contains_key(name) && is_assigned(*at)
        };
        if let Some((to, found)) = readable.iter().find(has_log) {
            let is_moved = found.stored.contains(name) && entry(found).is_none();
            return match listed {
                Some((from, source, _)) if is_moved && !source.stored.contains(name) => {
                    Fate::Moved { from, to: *to }
                }
                _ => Fate::Present,
            };
        }
        let is_partial = self.log_dirs.any_offline() || readable.len() < dirs.len();
        if is_partial && assigned != Some(Uuid::ONE) && !readable.iter().any(|(at, _)| is_assigned(*at)) {
            return Fate::Present;
        } else if let Some((at, _, entry)) = listed {
            return if entry.may_have_records { Fate::Listed(at, entry.synced_end) } else { Fate::New };
        }
        let is_unknown = assigned.is_none_or(|id| id.is_reserved());
        let mut homes = readable.iter().filter(|(at, _)| is_unknown || is_assigned(*at)).peekable();
        let Some(&&(home, _)) = homes.peek() else {
            let emptiest = readable.iter().min_by_key(|(_, it)| it.stored.len());
            return emptiest.map_or(Fate::Present, |(at, _)| Fate::Displaced(*at));
        };
        // The metadata learns of a new or moved log's directory only afterwards, so one that is gone may have had it.
        let is_gone = |id: &Uuid| readable.iter().all(|(at, _)| dirs[*at].id != *id);
        let recorded = readable.iter().flat_map(|(_, it)| &it.other_dirs);
        let is_doubtful = self.previous_dirs.iter().chain(recorded.clone()).any(is_gone);
        let is_all_new = self.previous_dirs.iter().all(is_gone) && recorded.count() == 0;
        let may_be_restored = !is_doubtful || is_all_new;
        let fate_in = |(at, traces): &(usize, Traces)| match (&traces.listed, &traces.high_watermarks) {
            _ if traces.unlisted.contains(name) => Some(Fate::Displaced(*at)),
            (Some(_), _) => None,
            (None, Some(ends)) => match ends.get(name) {
                Some(end) if *end > Offset::ZERO => Some(Fate::Checkpointed(*at, *end)),
                _ => (traces.once_listed.get(name) == Some(&topic_id) && !traces.bare.contains(name))
                    .then_some(Fate::Displaced(*at)),
            },
            (None, None) if is_unknown && may_be_restored => Some(Fate::Unassigned(*at)),
            (None, None) => Some(Fate::Displaced(*at)),
        };
        homes.find_map(fate_in).unwrap_or(if is_doubtful { Fate::Displaced(home) } else { Fate::New })
    }

    /// Records a possible loss if a partition continues without this replica's lost log, and no operator has decided
    /// that. Ottla's controller waits for an operator, unless the topic allows unclean elections.
    pub(super) fn note_unconsented_loss(
        &self,
        handle: &PartitionHandle,
        known: &PartitionRegistration,
        settings: &TopicSettings,
    ) {
        let node_id = self.broker.node_id;
        let continues = known.leader == node_id || known.has_leader() && known.was_last_eligible(node_id);
        if !continues || !handle.view().is_replacement() || handle.view().has_open_ended_loss() {
            return;
        }
        let waits = known.replicas.len() == 1 || self.broker.controller.takes_log_reports();
        if let Some(dir) = self.log_dirs.by_id(handle.dir_id).filter(|_| settings.is_unclean || !waits) {
            note_unknown_loss(&dir.dir, &handle.name);
        }
    }
}
