//! Validates an operation against the state of its share-partition, and returns the record that performs it.

use std::cmp::Ordering;

use ottla_metadata::MetadataImage;
use ottla_model::{ErrorCode, Millis};
use ottla_protocol::records::share::{
    ShareRecordValue, ShareSnapshotValue, ShareUpdateValue, ShareUpdateValueStateBatch as UpdateBatch,
};

use super::batches::{convert, merge};
use super::request::{Operation, Request};
use super::state::{PartitionState, UNSET};
use crate::group::GroupError;

/// The effect of a valid operation.
pub(super) enum Change {
    None,
    Put(ShareRecordValue),
    Delete,
}

/// Runs Apache Kafka's checks in its order. `state` includes the effects of all earlier requests.
///
/// Errors: `INVALID_REQUEST`, `FENCED_LEADER_EPOCH`, `FENCED_STATE_EPOCH`, `UNKNOWN_TOPIC_OR_PARTITION`.
pub(super) fn decide(
    now: Millis,
    image: &MetadataImage,
    Request { key, operation }: &Request,
    state: Option<&PartitionState>,
) -> Result<Change, GroupError> {
    let (leader_epoch, state_epoch) = match operation {
        Operation::Initialize { state_epoch, .. } => (None, Some(*state_epoch)),
        Operation::Read { leader_epoch } => (Some(*leader_epoch), None),
        Operation::Write(write) => (Some(write.leader_epoch), Some(write.state_epoch)),
        Operation::Delete | Operation::ReadSummary => (None, None),
    };
    let numbers =
        [("partition id", Some(key.partition)), ("leader epoch", leader_epoch), ("state epoch", state_epoch)];
    if let Some((name, _)) = numbers.iter().find(|(_, number)| number.is_some_and(i32::is_negative)) {
        return Err(invalid(format!("The {name} cannot be a negative number.")));
    }
    let initialized = |verb: &str| {
        state
            .ok_or_else(|| invalid(format!("{verb} operation on uninitialized share partition not allowed.")))
    };
    let change = match operation {
        Operation::Initialize { state_epoch, start_offset } => {
            Change::Put(ShareRecordValue::ShareSnapshot(ShareSnapshotValue {
                snapshot_epoch: state.map_or(0, |state| state.snapshot_epoch.wrapping_add(1)),
                state_epoch: *state_epoch,
                leader_epoch: 0,
                start_offset: *start_offset,
                delivery_complete_count: if *start_offset == i64::from(UNSET) { UNSET } else { 0 },
                create_timestamp: now.0,
                write_timestamp: now.0,
                state_batches: Vec::new(),
            }))
        }
        Operation::Read { leader_epoch } => match initialized("Read")? {
            state if state.leader_epoch == *leader_epoch => Change::None,
            state => put_update(ShareUpdateValue { leader_epoch: *leader_epoch, ..unchanged(state) }),
        },
        Operation::Write(write) => {
            let state = initialized("Write")?;
            if write.state_batches.iter().any(|batch| batch.last_offset < batch.first_offset) {
                return Err(invalid(
                    "The last offset of a state batch cannot be below its first offset.".into(),
                ));
            }
            // A write may be overtaken by a later one of the same leader.
            let start_offset = write.start_offset.max(state.start_offset);
            let delivery_complete_count = match write.start_offset.cmp(&state.start_offset) {
                Ordering::Less => state.delivery_complete_count,
                Ordering::Equal => state.delivery_complete_count.max(write.delivery_complete_count),
                Ordering::Greater => write.delivery_complete_count,
            };
            let batches = merge(write.state_batches.iter().cloned(), start_offset);
            let state_batches = convert!(batches, UpdateBatch).collect();
            put_update(ShareUpdateValue {
                start_offset,
                delivery_complete_count,
                state_batches,
                ..unchanged(state)
            })
        }
        Operation::Delete if state.is_some() => Change::Delete,
        Operation::Delete | Operation::ReadSummary => Change::None,
    };
    if let Some(state) = state {
        if leader_epoch.is_some_and(|epoch| epoch < state.leader_epoch_max) {
            return Err(ErrorCode::FencedLeaderEpoch.into());
        }
        if state_epoch.is_some_and(|epoch| epoch < state.state_epoch) {
            return Err(ErrorCode::FencedStateEpoch.into());
        }
    }
    image.topics.partition(key.topic_id, key.partition).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    Ok(change)
}

fn invalid(message: String) -> GroupError {
    GroupError::new(ErrorCode::InvalidRequest, message)
}

fn put_update(update: ShareUpdateValue) -> Change {
    Change::Put(ShareRecordValue::ShareUpdate(update))
}

/// Returns an update that changes nothing.
fn unchanged(state: &PartitionState) -> ShareUpdateValue {
    ShareUpdateValue {
        snapshot_epoch: state.snapshot_epoch,
        leader_epoch: state.leader_epoch,
        start_offset: state.start_offset,
        delivery_complete_count: state.delivery_complete_count,
        state_batches: Vec::new(),
    }
}
