//! Compares the partitions on a broker's disks with the metadata, to find what its first start would destroy.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use ottla_commit_log::checkpoint::{parse_epochs, parse_partition_metadata};
use ottla_commit_log::disk::{DirEntry, read_file};
use ottla_commit_log::names::{LEADER_EPOCH_CHECKPOINT, PARTITION_METADATA, PartitionDir};
use ottla_commit_log::{Disk, METADATA_TOPIC};
use ottla_metadata::MetadataImage;
use ottla_model::lists::abridged;
use ottla_model::{LeaderEpoch, NodeId, TopicPartition};

use crate::Findings;

/// The most partitions that one message names.
const NAMES_MAX: usize = 10;

/// Checks the entries of a broker's log directories.
pub(crate) fn check<'a>(
    disk: &dyn Disk,
    broker: NodeId,
    entries: impl Iterator<Item = (PathBuf, &'a DirEntry)>,
    image: &MetadataImage,
    findings: &mut Findings,
) {
    let (mut found, mut strays) = (BTreeSet::new(), Vec::new());
    for (path, entry) in entries.filter(|(_, entry)| entry.is_dir) {
        let Some(PartitionDir::Live(name)) = PartitionDir::parse(&entry.name) else { continue };
        let topic = image.topics.by_name(&name.topic);
        let partition = topic.and_then(|topic| topic.partitions.get(&name.partition));
        let Some((topic, partition)) = topic.zip(partition.filter(|it| it.replicas.contains(&broker))) else {
            strays.extend((&*name.topic != METADATA_TOPIC).then_some(name));
            continue;
        };
        // The broker rebuilds a missing or damaged file of either kind.
        let topic_id = parse_partition_metadata(&text(disk, &path, PARTITION_METADATA)).ok();
        let epochs = parse_epochs(&text(disk, &path, LEADER_EPOCH_CHECKPOINT)).unwrap_or_default();
        let (shown, expected) = (path.display(), topic.id);
        if let Some(id) = topic_id.filter(|id| !id.is_zero() && *id != expected) {
            findings.obstacles.push(format!(
                "{shown} has topic id {id}, but the topic's id is {expected}. Delete its {PARTITION_METADATA} if it \
                 holds this topic's records, or else the directory"
            ));
        } else if let Some(last) = epochs.last().filter(|last| last.epoch > partition.leader_epoch) {
            findings.obstacles.push(format!(
                "{shown} has leader epoch {}, which is later than the one in ZooKeeper. Either ZooKeeper's data is \
                 out of date, or the directory belongs to a deleted topic",
                last.epoch
            ));
        }
        found.insert(name);
    }

    let (mut lost, mut copied) = (Vec::new(), Vec::new());
    for topic in image.topics.iter_by_name("") {
        for (index, partition) in &topic.partitions {
            let name = TopicPartition::new(topic.name.clone(), *index);
            let has_had_leader = partition.leader_epoch > LeaderEpoch(0);
            if has_had_leader && partition.replicas.contains(&broker) && !found.contains(&name) {
                // An empty replica in the ISR could become the leader and truncate the others. If there is no replica
                // at all, the config probably names the wrong directories.
                let is_lost = partition.isr.contains(&broker) || found.is_empty();
                if is_lost { &mut lost } else { &mut copied }.push(name);
            }
        }
    }
    if !lost.is_empty() {
        findings.obstacles.push(format!(
            "broker {broker} has replicas that are not in log.dirs: {}. Check log.dirs. If they are lost, create an \
             empty directory for each; as a leader it would truncate the other replicas",
            abridged(&lost, NAMES_MAX)
        ));
    }
    if !copied.is_empty() {
        findings.warnings.push(format!(
            "broker {broker} will copy these replicas again, because they are not in log.dirs: {}",
            abridged(&copied, NAMES_MAX)
        ));
    }
    if !strays.is_empty() {
        findings.warnings.push(format!(
            "the first start renames the directories of partitions that broker {broker} does not host to -stray: {}",
            abridged(&strays, NAMES_MAX)
        ));
    }
}

fn text(disk: &dyn Disk, directory: &Path, name: &str) -> String {
    String::from_utf8_lossy(&read_file(disk, &directory.join(name)).unwrap_or_default()).into_owned()
}
