//! Creates the logs of many new partitions with two syncs per log directory, instead of two per partition.

use ottla_commit_log::Log;
use ottla_metadata::configs::Layers;
use ottla_metadata::{MetadataChanges, MetadataImage};
use ottla_model::{TopicPartition, Uuid};
use ottla_runtime::clock;
use tracing::debug;

use super::Reconciler;
use crate::broker::partition::{PartitionTable, TopicSettings};

/// The number of new logs from which the whole file system is synced. That also writes back other logs' records.
const LOGS_MIN: usize = 256;

impl Reconciler {
    /// Adds the logs that `changes` need to [`Self::loaded`], if they are many. Stops at the first error. The
    /// partitions are then created one by one, which reports any error that persists.
    pub(super) fn create_in_bulk(
        &mut self,
        image: &MetadataImage,
        layers: &Layers,
        changes: &MetadataChanges,
        table: &PartitionTable,
    ) {
        let mut new = Vec::new();
        for (id, change) in &changes.topics {
            let Some(topic) = image.topics.by_id(*id) else { continue };
            let handles = table.topic_by_id(*id).map_or(&[][..], |known| &known.partitions);
            for index in &change.partitions {
                let Some(registration) = topic.partitions.get(index) else { continue };
                let name = TopicPartition::new(topic.name.clone(), *index);
                if handles.get(*index as usize).is_none_or(Option::is_none)
                    && self.may_create(*id, *index, registration)
                    && !self.loaded.contains_key(&name)
                    && !self.postponed.contains_key(&(*id, *index))
                {
                    new.push((*id, name, registration));
                }
            }
        }
        if new.len() < LOGS_MIN {
            return;
        }
        let dirs = self.log_dirs.opened();
        let mut created: Vec<Vec<(Log, Uuid)>> = dirs.iter().map(|_| Vec::new()).collect();
        'topics: for partitions in new.chunk_by(|a, b| a.0 == b.0) {
            let config = TopicSettings::resolve(layers, image, &partitions[0].1.topic).log;
            for (id, name, registration) in partitions {
                let dir = self.log_dirs.choose(name, registration);
                let Ok(log) = dir.dir.create_log_without_id(name, config.clone(), clock::now()) else {
                    self.postponed.insert((*id, name.partition), dir.id);
                    break 'topics;
                };
                let index = dirs.iter().position(|known| known.id == dir.id);
                created[index.expect("invariant: the chosen directory was opened")].push((log, *id));
            }
        }
        for (index, mut logs) in created.into_iter().enumerate().filter(|(_, logs)| !logs.is_empty()) {
            if let Err(error) = dirs[index].dir.set_topic_ids(&mut logs) {
                debug!(%error, "storing the topic ids of new logs one by one");
            }
            self.loaded.extend(logs.into_iter().map(|(log, _)| (log.partition().clone(), (index, log))));
        }
    }
}
