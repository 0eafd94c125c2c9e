//! Partition reassignment: reading the current assignment, and starting, verifying and cancelling a new one.

pub mod file;
pub mod log_dirs;
pub mod progress;
pub mod rebalance;
pub mod throttle;

use std::collections::BTreeMap;

use ottla_client::Admin;
use ottla_client::admin::{OngoingReassignment, PartitionResults, ReplicationFactorChange};
use ottla_client::metadata::Metadata;
use ottla_model::{NodeId, TopicPartition};

use crate::selection::{self, Selection, ids};
use crate::{Error, Result};

/// The replicas of each partition, with the preferred leader first.
pub type Assignment = BTreeMap<TopicPartition, Vec<i32>>;

/// The reassignments in progress.
pub type Ongoing = BTreeMap<TopicPartition, OngoingReassignment>;

/// A replica: its broker id and its partition.
pub type Replica = (i32, TopicPartition);

/// Returns the replicas that partitions have now, or [`Error::UnknownTopic`] or [`Error::UnknownPartitions`].
pub fn current<'a>(
    metadata: &Metadata,
    partitions: impl IntoIterator<Item = &'a TopicPartition>,
) -> Result<Assignment> {
    let (mut found, mut missing) = (Assignment::new(), Vec::new());
    for partition in partitions {
        selection::topic(metadata, &partition.topic)?;
        match metadata.partition(&partition.topic, partition.partition) {
            Some(known) => drop(found.insert(partition.clone(), ids(&known.replicas))),
            None => missing.push(partition.clone()),
        }
    }
    if missing.is_empty() { Ok(found) } else { Err(Error::UnknownPartitions(missing)) }
}

/// Gives each partition that is being reassigned the replicas that it had before.
pub fn before(mut assignment: Assignment, ongoing: &Ongoing) -> Assignment {
    for (partition, replicas) in &mut assignment {
        if let Some(moving) = ongoing.get(partition) {
            *replicas = sources(moving);
        }
    }
    assignment
}

fn sources(moving: &OngoingReassignment) -> Vec<i32> {
    moving.replicas.iter().filter(|id| !moving.adding.contains(id)).map(|id| id.0).collect()
}

/// Starts reassigning partitions to the given replicas.
pub async fn start(
    admin: &Admin,
    target: &Assignment,
    change: ReplicationFactorChange,
) -> Result<PartitionResults> {
    let changes =
        target.iter().map(|(of, ids)| (of.clone(), Some(ids.iter().copied().map(NodeId).collect())));
    Ok(admin.alter_partition_reassignments(&changes.collect(), change).await?)
}

/// Cancels the reassignments of partitions.
pub async fn cancel(admin: &Admin, partitions: &[TopicPartition]) -> Result<PartitionResults> {
    let changes = partitions.iter().map(|partition| (partition.clone(), None)).collect();
    Ok(admin.alter_partition_reassignments(&changes, ReplicationFactorChange::Allowed).await?)
}

/// Returns the partitions that a cancellation covers: every ongoing reassignment if there are no selections. A whole
/// topic stands for its ongoing reassignments, or for all its partitions if it has none.
pub async fn to_cancel(admin: &Admin, selections: &[Selection]) -> Result<Vec<TopicPartition>> {
    let ongoing = admin.list_partition_reassignments(None).await?;
    if selections.is_empty() {
        return Ok(ongoing.into_keys().collect());
    }
    let selections = selection::match_globs(admin, selections).await?;
    let is_narrowed = |of: &TopicPartition| {
        selections.iter().any(|named| named.partitions.is_none() && named.topic == *of.topic)
            && ongoing.keys().any(|moving| moving.topic == of.topic)
    };
    let mut partitions = selection::resolve(admin, &selections).await?;
    partitions.retain(|partition| ongoing.contains_key(partition) || !is_narrowed(partition));
    Ok(partitions)
}

/// The state of a partition compared with its target replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Status {
    /// A reassignment is in progress.
    InProgress,
    /// The partition has the target replicas.
    Completed,
    /// No reassignment is in progress, but the partition has these other replicas; none if it does not exist.
    Different(Vec<i32>),
}

/// Compares a partition with its target replicas.
pub fn verify(metadata: &Metadata, ongoing: &Ongoing, partition: &TopicPartition, target: &[i32]) -> Status {
    let known = metadata.partition(&partition.topic, partition.partition);
    match known.map_or(Vec::new(), |known| ids(&known.replicas)) {
        _ if ongoing.contains_key(partition) => Status::InProgress,
        replicas if replicas == target => Status::Completed,
        replicas => Status::Different(replicas),
    }
}
