//! Online migration: converts a classic group with members to a consumer group.

use std::collections::BTreeSet;

use ottla_metadata::MetadataImage;
use ottla_model::{ErrorCode, Millis};
use ottla_protocol::Str;
use ottla_protocol::records::embedded::{ConsumerProtocolAssignment, ConsumerProtocolSubscription};

use super::group::{ConsumerGroup, ConsumerWrite};
use super::member::{CurrentAssignment, MemberMetadata, Partition, sorted};
use super::{embedded, membership};
use crate::group::classic_state::{ClassicGroup, GroupState};
use crate::group::config::consumer::MigrationPolicy;
use crate::group::error::GroupError;
use crate::group::group_type::Key;
use crate::group::modern::ModernGroup;

const MALFORMED: &str = "the embedded consumer protocol is malformed.";
const CUSTOM_ASSIGNOR: &str = "an unsupported custom assignor is in use. Please refer to the documentation or switch \
                               to a default assignor before re-attempting the upgrade.";

/// A member of a classic group that is being upgraded.
struct Converted<'a> {
    id: &'a Str,
    metadata: MemberMetadata,
    subscription: ConsumerProtocolSubscription,
    partitions: Vec<Partition>,
}

/// Writes the members of a classic group, with its generation as their epoch and their assignments as the target.
///
/// Errors: `GROUP_ID_NOT_FOUND`, with the reason.
pub(super) fn upgrade(write: &mut ConsumerWrite<'_>, classic: &ClassicGroup) -> Result<(), GroupError> {
    let policy = write.config.consumer.migration_policy;
    let converted = if !matches!(policy, MigrationPolicy::Bidirectional | MigrationPolicy::Upgrade) {
        Err("online upgrade is disabled.")
    } else if !classic.uses_consumer_protocol() {
        Err("the group does not use the consumer embedded protocol.")
    } else if classic.members.len() > write.limits.max_size {
        Err("the group size exceeds the consumer group maximum size.")
    } else {
        convert_members(&write.cluster.image, classic)
    };
    let (members, is_complete) = converted.map_err(|reason| {
        let message =
            format!("Cannot upgrade classic group {} to consumer group because {reason}", classic.id);
        GroupError::new(ErrorCode::GroupIdNotFound, message)
    })?;
    for member in &members {
        write.put(Key::Member(member.id), member.metadata.record());
    }
    // If the classic group is rebalancing or withholds partitions, the missing hash forces a new target assignment.
    let topics = write.group().topics.clone();
    let metadata_hash = if is_complete { write.cluster.metadata_hash(topics.keys()) } else { 0 };
    let epoch = classic.generation;
    membership::put_epoch(write, epoch, metadata_hash);
    for member in &members {
        write.put(Key::Target(member.id), ConsumerGroup::target_value(&member.partitions.as_slice().into()));
    }
    write.put_target_metadata(Millis(0));
    for member in &members {
        let assigned = member.partitions.iter().map(|partition| (*partition, epoch)).collect();
        let current = CurrentAssignment { epoch, previous_epoch: epoch, assigned, ..Default::default() };
        write.put(Key::Current(member.id), current.record());
    }
    membership::start_timers(write);
    tracing::info!(
        group = classic.id.as_str(),
        members = members.len(),
        "upgrading classic group to a consumer group"
    );
    Ok(())
}

/// Returns the members with the partitions that they may be consuming, and whether that is a complete assignment.
fn convert_members<'a>(
    image: &MetadataImage,
    classic: &'a ClassicGroup,
) -> Result<(Vec<Converted<'a>>, bool), &'static str> {
    let (mut members, mut taken) = (Vec::new(), BTreeSet::new());
    for (id, member) in &classic.members {
        let state = &member.state;
        // A group has no protocol before its first generation.
        let selected =
            state.protocols.iter().find(|protocol| Some(&protocol.name) == classic.protocol_name.as_ref());
        let subscription = selected.or(state.protocols.first()).and_then(|it| embedded::decode(&it.metadata));
        let subscription = subscription.ok_or(MALFORMED)?;
        let mut partitions = Vec::new();
        if !state.assignment.is_empty() {
            let assignment: ConsumerProtocolAssignment =
                embedded::decode(&state.assignment).ok_or(MALFORMED)?;
            let topics = assignment.assigned_partitions.iter().map(|topic| (&topic.topic, &topic.partitions));
            partitions = embedded::partitions(image, topics);
            let is_exclusive = partitions.iter().all(|partition| taken.insert(*partition));
            if !is_exclusive || assignment.user_data.is_some_and(|user_data| !user_data.is_empty()) {
                return Err(CUSTOM_ASSIGNOR);
            }
        }
        let metadata = embedded::member_metadata(
            &MemberMetadata::default(),
            member.instance_id.as_ref(),
            state,
            &subscription,
        );
        members.push(Converted { id, metadata, subscription, partitions });
    }
    // During a cooperative rebalance, a member may still consume partitions that are assigned to no member. It keeps
    // them until it has reported their revocation. If two members claim one, the later generation is right.
    let assigned = taken.len();
    members.sort_by_key(|member| std::cmp::Reverse(member.subscription.generation_id));
    for member in &mut members {
        let claimed = embedded::owned(image, &member.subscription).into_iter().filter(|it| taken.insert(*it));
        member.partitions = sorted(member.partitions.iter().copied().chain(claimed).collect());
    }
    Ok((
        members,
        classic.state == GroupState::Stable && classic.withheld.is_empty() && taken.len() == assigned,
    ))
}
