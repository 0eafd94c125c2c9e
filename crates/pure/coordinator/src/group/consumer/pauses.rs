//! What a consumer group stores of its pauses, as a part of its metadata hash.

use std::sync::Arc;

use twox_hash::XxHash3_64;

use super::group::ConsumerWrite;
use crate::group::pause::{NamedPartition, partitions_of, paused_of};

/// Returns the hash of the paused partitions, or zero if there are none. As a part of the stored metadata hash, it
/// lets the next coordinator notice a change too.
pub(super) fn pauses_hash(write: &ConsumerWrite<'_>) -> i64 {
    hash_of(paused_of(&write.cluster.image, write.pauses, write.group().topics.keys()))
}

/// Returns whether a pause has taken partitions from the group, even if it has ended since the last heartbeat.
pub(super) fn is_reduced(write: &mut ConsumerWrite<'_>) -> bool {
    let (group, image) = (write.snapshot(), Arc::clone(&write.cluster.image));
    let unowned =
        hash_of(partitions_of(&image, group.topics.keys()).filter(|it| !group.is_owned(&image, it)));
    let is_stored =
        write.cluster.metadata_hash(group.topics.keys()) ^ unowned == group.membership.metadata_hash;
    unowned != 0 && (is_stored || pauses_hash(write) != 0)
}

fn hash_of(partitions: impl Iterator<Item = NamedPartition>) -> i64 {
    let text: String = partitions.map(|(topic, index)| format!("{topic}:{index},")).collect();
    if text.is_empty() { 0 } else { XxHash3_64::oneshot(text.as_bytes()) as i64 }
}
