//! Begins and completes the changes of a group's state in the share coordinator: initialization, reset and deletion.

use std::collections::{BTreeMap, BTreeSet};

use ottla_model::{ErrorCode, Monotonic, Uuid};
use ottla_protocol::records::group::GroupRecordValue;

use super::group::{ShareWrite, change_expiry};
use super::partitions::SharePartitions;
use crate::group::error::GroupError;
use crate::group::request::share::{StartOffsets, StateChange, StateChangeKind};

/// The start offset that lets the partition leader apply `share.auto.offset.reset`.
const NO_OFFSET: i64 = -1;

/// Returns the partitions of subscribed topics that must be initialized, unless their topic has a change in progress.
///
/// A partition that was added to a topic which the group already consumes starts at offset 0. Otherwise the group would
/// miss the records that were produced before its first fetch.
pub(super) fn uninitialized(write: &ShareWrite<'_>) -> StartOffsets {
    let group = write.group();
    let topics = group.topics.keys().filter_map(|name| write.cluster.image.topics.by_name(name));
    let missing = topics.filter(|topic| !is_changing(write, topic.id)).map(|topic| {
        let initialized = group.partitions.initialized.get(&topic.id);
        let indexes =
            topic.partitions.keys().filter(|index| initialized.is_none_or(|it| !it.contains(index)));
        let start_offset = if initialized.is_some() { 0 } else { NO_OFFSET };
        (topic.id, indexes.map(|index| (*index, start_offset)).collect::<BTreeMap<_, _>>())
    });
    missing.filter(|(_, partitions)| !partitions.is_empty()).collect()
}

/// Records partitions as initializing. Their state epoch is the group epoch.
pub(super) fn initialize(write: &mut ShareWrite<'_>, topics: StartOffsets) -> Option<StateChange> {
    let mut partitions = SharePartitions::clone(&write.group().partitions);
    for (topic_id, offsets) in &topics {
        partitions.initializing.entry(*topic_id).or_default().extend(offsets.keys());
        partitions.deleting.remove(topic_id);
    }
    put(write, &partitions);
    begin(write, StateChangeKind::Initialize { state_epoch: write.group().membership.epoch }, topics)
}

/// Begins to reset partitions to the given offsets.
///
/// Errors: those of [`check_idle`].
pub(crate) fn alter_offsets(
    write: &mut ShareWrite<'_>,
    mut topics: StartOffsets,
) -> Result<Option<StateChange>, GroupError> {
    topics.retain(|topic_id, offsets| {
        !offsets.is_empty() && write.cluster.image.topics.by_id(*topic_id).is_some()
    });
    check_idle(write, &topics)?;
    Ok(initialize(write, topics))
}

/// Begins to delete the state of the `wanted` topics, or of all. It covers all of their partitions, because the record
/// of an earlier, failed deletion lists none.
///
/// Errors: those of [`check_idle`].
pub(crate) fn delete_offsets(
    write: &mut ShareWrite<'_>,
    wanted: Option<&BTreeSet<Uuid>>,
) -> Result<Option<StateChange>, GroupError> {
    let mut partitions = SharePartitions::clone(&write.group().partitions);
    let topics = partitions.topics().filter(|topic_id| wanted.is_none_or(|wanted| wanted.contains(topic_id)));
    let topics: StartOffsets = topics
        .filter_map(|topic_id| write.cluster.image.topics.by_id(topic_id))
        .map(|topic| (topic.id, topic.partitions.keys().map(|index| (*index, NO_OFFSET)).collect()))
        .collect();
    check_idle(write, &topics)?;
    for topic_id in topics.keys() {
        partitions.initializing.remove(topic_id);
        partitions.initialized.remove(topic_id);
        partitions.deleting.insert(*topic_id);
    }
    put(write, &partitions);
    Ok(begin(write, StateChangeKind::Delete, topics))
}

/// Records the outcome of a change. A topic that has `failed` stays initializing or deleting, because some of its
/// partitions may have state. The next heartbeat initializes it again.
///
/// Errors: `COORDINATOR_NOT_AVAILABLE` if another change or coordinator has taken over.
pub(crate) fn complete(
    write: &mut ShareWrite<'_>,
    change: &StateChange,
    failed: &BTreeSet<Uuid>,
) -> Result<(), GroupError> {
    let mut partitions = SharePartitions::clone(&write.group().partitions);
    for (topic_id, offsets) in &change.topics {
        if write.unlogged().changing.remove(topic_id) != Some(change.expires) {
            return Err(ErrorCode::CoordinatorNotAvailable.into());
        }
        match change.kind {
            _ if failed.contains(topic_id) => {}
            StateChangeKind::Initialize { .. } => {
                partitions
                    .initializing
                    .entry(*topic_id)
                    .or_default()
                    .retain(|index| !offsets.contains_key(index));
                partitions.initialized.entry(*topic_id).or_default().extend(offsets.keys());
            }
            StateChangeKind::Delete => {
                partitions.deleting.remove(topic_id);
            }
        }
    }
    partitions.initializing.retain(|_, indexes| !indexes.is_empty());
    write.unlogged().check_due = Monotonic::NONE;
    put(write, &partitions);
    Ok(())
}

/// Removes the topics that no longer exist from the group's record.
pub(crate) fn forget_deleted_topics(write: &mut ShareWrite<'_>) {
    put(write, &write.snapshot().partitions);
}

/// Writes the record of the group's share-partitions, if they have changed or one of their topics is deleted.
fn put(write: &mut ShareWrite<'_>, partitions: &SharePartitions) {
    let (group, image) = (write.group(), &write.cluster.image);
    if *partitions != *group.partitions || partitions.topics().any(|id| image.topics.by_id(id).is_none()) {
        let value = GroupRecordValue::ShareGroupStatePartitionMetadata(partitions.record(image));
        write.record(group.partitions_key(), Some(value));
    }
}

/// Marks the topics as changing, and forgets the changes that have expired.
fn begin(write: &mut ShareWrite<'_>, kind: StateChangeKind, topics: StartOffsets) -> Option<StateChange> {
    let (now, expires) = (write.now, change_expiry(write));
    let changing = &mut write.unlogged().changing;
    let in_progress =
        changing.iter().map(|(id, expires)| (*id, *expires)).filter(|(_, expires)| *expires > now.steady);
    *changing = in_progress.chain(topics.keys().map(|id| (*id, expires))).collect();
    (!topics.is_empty()).then_some(StateChange { kind, topics, expires })
}

fn is_changing(write: &ShareWrite<'_>, topic_id: Uuid) -> bool {
    write.group().changing.get(&topic_id).is_some_and(|expires| *expires > write.now.steady)
}

/// Errors: `NON_EMPTY_GROUP`; `COORDINATOR_LOAD_IN_PROGRESS`, which clients retry, if a topic has a change in progress.
fn check_idle(write: &ShareWrite<'_>, topics: &StartOffsets) -> Result<(), GroupError> {
    if !write.group().membership.members.is_empty() {
        return Err(ErrorCode::NonEmptyGroup.into());
    }
    if topics.keys().any(|topic_id| is_changing(write, *topic_id)) {
        let message = "An earlier change of the group's share partitions is still in progress.";
        return Err(GroupError::new(ErrorCode::CoordinatorLoadInProgress, message));
    }
    Ok(())
}
