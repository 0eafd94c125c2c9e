//! Partition reassignment: reading the current assignment, and starting, verifying and cancelling a new one.

pub mod file;
pub mod log_dirs;
pub mod progress;
pub mod rebalance;
pub mod repairs;
pub mod throttle;

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_client::Admin;
use ottla_client::admin::{OngoingReassignment, PartitionResults, ReplicationFactorChange};
use ottla_client::metadata::Metadata;
use ottla_model::{NodeId, TopicPartition};

use self::repairs::Obstacles;
use crate::selection::{self, Selection, ids};
use crate::{Error, Result};

/// The time that a broker has to report its repairs.
const REPORT_TIMEOUT: Duration = Duration::from_secs(10);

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
///
/// # Errors
/// [`Error::NeededForRepair`] if that would remove a replica which a repair may need. No reassignment starts then.
pub async fn start(
    admin: &Admin,
    target: &Assignment,
    change: ReplicationFactorChange,
) -> Result<PartitionResults> {
    let metadata = admin.metadata().await?;
    let removal = |(of, kept): (&TopicPartition, &Vec<i32>)| {
        let replicas = metadata.partition(&of.topic, of.partition).into_iter().flat_map(|it| &it.replicas);
        (of.clone(), replicas.copied().filter(|id| !kept.contains(&id.0)).collect())
    };
    let removals = target.iter().map(removal).collect();
    let obstacles = Obstacles::find(admin.client(), &removals, REPORT_TIMEOUT).await?;
    if !obstacles.is_empty() {
        return Err(Error::NeededForRepair(obstacles.to_string()));
    }
    force(admin, target, change).await
}

/// As [`start`], also if a repair waits for a replica that is removed.
pub async fn force(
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
