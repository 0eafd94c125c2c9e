//! A member of a consumer group, and its two records.

use std::sync::Arc;

use ottla_model::Uuid;
use ottla_protocol::Str;
use ottla_protocol::records::group::{
    ClassicMemberMetadata, ClassicProtocol, ConsumerGroupCurrentMemberAssignmentValue,
    ConsumerGroupCurrentMemberAssignmentValueTopicPartitions as RecordTopic,
    ConsumerGroupMemberMetadataValue, GroupRecordValue,
};

use crate::group::memory::{Footprint, name_bytes};
use crate::group::records;

/// The member epoch with which a member leaves the group.
pub(super) const LEAVE_EPOCH: i32 = -1;

/// The memory of a partition in a current assignment and in the index of owners.
const ASSIGNED_BYTES: usize = 80;

/// A topic id and a partition index.
pub(crate) type Partition = (Uuid, i32);

/// A partition, and the member epoch in which it was assigned to its owner.
pub(super) type Assigned = (Partition, i32);

/// A member. The default is a member without records.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Member {
    pub(super) metadata: Arc<MemberMetadata>,
    pub(super) current: Arc<CurrentAssignment>,
}

/// The values that a member has sent about itself.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct MemberMetadata {
    pub instance_id: Option<Str>,
    pub rack_id: Option<Str>,
    pub client_id: Str,
    pub client_host: Str,
    /// Members with equal subscriptions share one value.
    pub subscription: Arc<Subscription>,
    pub rebalance_timeout_ms: i32,
    pub server_assignor: Option<Str>,
    /// Set for a member of the classic protocol, which has at least one protocol.
    pub classic: Option<ClassicMemberMetadata>,
}

/// The topics that a member consumes.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Subscription {
    /// Sorted and distinct.
    pub names: Vec<Str>,
    /// Empty if there is none.
    pub regex: Str,
}

/// A member's epoch and partitions. Both lists are sorted.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct CurrentAssignment {
    /// The member epoch: the epoch of the last target assignment that the member has moved to.
    pub epoch: i32,
    /// The epoch before the last change. A heartbeat may still carry it after a lost response.
    pub previous_epoch: i32,
    pub state: MemberState,
    /// The partitions that the member may use.
    pub assigned: Vec<Assigned>,
    /// The partitions that it must give up. It holds them until it confirms that.
    pub pending_revocation: Vec<Assigned>,
}

/// A member's progress towards its target assignment. The numbers are those of the record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MemberState {
    /// The member has the target assignment of its epoch.
    Stable = 0,
    /// The member must revoke partitions before it can move to the next epoch.
    UnrevokedPartitions = 1,
    /// The member waits for partitions that other members have not revoked yet.
    UnreleasedPartitions = 2,
    /// A state from a later version of Kafka.
    Unknown = 127,
}

impl Member {
    pub(super) fn is_classic(&self) -> bool {
        self.metadata.classic.is_some()
    }

    pub(super) fn is_reconciled_to(&self, target_epoch: i32) -> bool {
        self.current.state == MemberState::Stable && self.current.epoch == target_epoch
    }
}

/// The group accounts for the subscription, which members share.
impl Footprint for Member {
    fn bytes(&self) -> usize {
        let (metadata, current) = (&self.metadata, &self.current);
        let ids = [&metadata.instance_id, &metadata.rack_id, &metadata.server_assignor].into_iter().flatten();
        let protocols =
            metadata.classic_protocols().iter().map(|it| name_bytes([&it.name]) + it.metadata.len());
        name_bytes(ids.chain([&metadata.client_id, &metadata.client_host]))
            + protocols.sum::<usize>()
            + ASSIGNED_BYTES * (current.assigned.len() + current.pending_revocation.len())
    }
}

impl Footprint for [Partition] {
    fn bytes(&self) -> usize {
        size_of_val(self)
    }
}

impl Footprint for Subscription {
    fn bytes(&self) -> usize {
        name_bytes(self.names.iter().chain([&self.regex]))
    }
}

impl Subscription {
    pub fn new(names: Vec<Str>, regex: Str) -> Self {
        Self { names: sorted(names), regex }
    }

    pub fn detached(&self) -> Self {
        Self { names: self.names.iter().map(Str::detached).collect(), regex: self.regex.detached() }
    }
}

impl MemberMetadata {
    /// Copies a record. `share` returns the stored form of its subscription.
    pub fn from_record(
        value: ConsumerGroupMemberMetadataValue,
        share: impl FnOnce(Subscription) -> Arc<Subscription>,
    ) -> Self {
        let regex = value.subscribed_topic_regex.unwrap_or_default();
        let classic = value.classic_member_metadata.filter(|classic| !classic.supported_protocols.is_empty());
        let copy = |protocol: &ClassicProtocol| ClassicProtocol {
            name: protocol.name.detached(),
            metadata: records::copied(&protocol.metadata),
        };
        Self {
            instance_id: value.instance_id.as_ref().map(Str::detached),
            rack_id: value.rack_id.as_ref().map(Str::detached),
            client_id: value.client_id.detached(),
            client_host: value.client_host.detached(),
            subscription: share(Subscription::new(value.subscribed_topic_names, regex)),
            rebalance_timeout_ms: value.rebalance_timeout_ms,
            server_assignor: value.server_assignor.as_ref().map(Str::detached),
            classic: classic.map(|classic| ClassicMemberMetadata {
                session_timeout_ms: classic.session_timeout_ms,
                supported_protocols: classic.supported_protocols.iter().map(copy).collect(),
            }),
        }
    }

    pub fn record(&self) -> GroupRecordValue {
        GroupRecordValue::ConsumerGroupMemberMetadata(ConsumerGroupMemberMetadataValue {
            instance_id: self.instance_id.clone(),
            rack_id: self.rack_id.clone(),
            client_id: self.client_id.clone(),
            client_host: self.client_host.clone(),
            subscribed_topic_names: self.subscription.names.clone(),
            subscribed_topic_regex: Some(self.subscription.regex.clone()),
            rebalance_timeout_ms: self.rebalance_timeout_ms,
            server_assignor: self.server_assignor.clone(),
            classic_member_metadata: self.classic.clone(),
        })
    }

    /// Returns the assignment protocols of a classic member, in order of preference.
    pub fn classic_protocols(&self) -> &[ClassicProtocol] {
        self.classic.as_ref().map_or(&[], |classic| &classic.supported_protocols)
    }
}

impl Default for CurrentAssignment {
    fn default() -> Self {
        Self {
            epoch: 0,
            previous_epoch: -1,
            state: MemberState::Stable,
            assigned: Vec::new(),
            pending_revocation: Vec::new(),
        }
    }
}

impl CurrentAssignment {
    pub fn from_record(value: &ConsumerGroupCurrentMemberAssignmentValue) -> Self {
        let read = |topics: &[RecordTopic]| {
            let mut assigned = Vec::new();
            for topic in topics {
                // Kafka before 4.3 wrote no assignment epochs.
                let epochs =
                    topic.assignment_epochs.as_ref().filter(|epochs| epochs.len() == topic.partitions.len());
                let epoch = |at: usize| epochs.map_or(value.member_epoch.max(0), |epochs| epochs[at]);
                let partitions = topic.partitions.iter().enumerate();
                assigned.extend(partitions.map(|(at, index)| ((topic.topic_id, *index), epoch(at))));
            }
            sorted(assigned)
        };
        Self {
            epoch: value.member_epoch,
            previous_epoch: value.previous_member_epoch,
            state: match value.state {
                0 => MemberState::Stable,
                1 => MemberState::UnrevokedPartitions,
                2 => MemberState::UnreleasedPartitions,
                _ => MemberState::Unknown,
            },
            assigned: read(&value.assigned_partitions),
            pending_revocation: read(&value.partitions_pending_revocation),
        }
    }

    pub fn record(&self) -> GroupRecordValue {
        let write = |assigned: &[Assigned]| {
            let topics = assigned.chunk_by(|a, b| a.0.0 == b.0.0).map(|topic| RecordTopic {
                topic_id: topic[0].0.0,
                partitions: topic.iter().map(|((_, index), _)| *index).collect(),
                assignment_epochs: Some(topic.iter().map(|(_, epoch)| *epoch).collect()),
            });
            topics.collect()
        };
        GroupRecordValue::ConsumerGroupCurrentMemberAssignment(ConsumerGroupCurrentMemberAssignmentValue {
            member_epoch: self.epoch,
            previous_member_epoch: self.previous_epoch,
            state: self.state as i8,
            assigned_partitions: write(&self.assigned),
            partitions_pending_revocation: write(&self.pending_revocation),
        })
    }

    pub fn assigned_partitions(&self) -> impl Iterator<Item = Partition> {
        self.assigned.iter().map(|(partition, _)| *partition)
    }

    /// Returns the partitions that the member is responsible for, including those that it has yet to revoke.
    pub fn owned(&self) -> Vec<Partition> {
        sorted(
            self.assigned.iter().chain(&self.pending_revocation).map(|(partition, _)| *partition).collect(),
        )
    }

    /// Returns the epoch in which an owned partition was assigned.
    pub fn assignment_epoch(&self, partition: Partition) -> Option<i32> {
        epoch_in(&self.assigned, partition).or_else(|| epoch_in(&self.pending_revocation, partition))
    }
}

/// Returns the assignment epoch of a partition in a sorted list.
pub(super) fn epoch_in(assigned: &[Assigned], partition: Partition) -> Option<i32> {
    assigned.binary_search_by_key(&partition, |(partition, _)| *partition).ok().map(|at| assigned[at].1)
}

/// Sorts `values` and removes duplicates.
pub(super) fn sorted<T: Ord>(mut values: Vec<T>) -> Vec<T> {
    values.sort_unstable();
    values.dedup();
    values
}

/// Converts lists of partitions by topic to one sorted list.
pub(super) fn flatten<'a>(topics: impl Iterator<Item = (Uuid, &'a Vec<i32>)>) -> Vec<Partition> {
    sorted(
        topics.flat_map(|(topic_id, indexes)| indexes.iter().map(move |index| (topic_id, *index))).collect(),
    )
}

/// Converts sorted partitions to lists by topic.
pub(super) fn by_topic(
    partitions: impl IntoIterator<Item = Partition>,
) -> impl Iterator<Item = (Uuid, Vec<i32>)> {
    let mut topics: Vec<(Uuid, Vec<i32>)> = Vec::new();
    for (topic_id, index) in partitions {
        match topics.last_mut() {
            Some((last, indexes)) if *last == topic_id => indexes.push(index),
            _ => topics.push((topic_id, vec![index])),
        }
    }
    topics.into_iter()
}
