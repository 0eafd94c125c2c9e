//! Copies the state, the size and the committed offsets of each group, for metrics and diagnosis.

use ottla_metadata::configs::pauses::Pauses;
use ottla_model::{Millis, ProducerId, Uuid};
use ottla_protocol::Str;

use super::{Group, GroupCoordinator};
use crate::group::body::{Body, Modern, with_group};
use crate::group::group_type::GroupType;
use crate::group::modern::ModernGroup;

/// One group, as its committed records describe it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupSummary {
    pub id: Str,
    /// The type and the state as ListGroups reports them.
    pub type_name: &'static str,
    pub state_name: &'static str,
    pub members: usize,
    /// Also those that have ended. It is empty for a group that cannot be paused.
    pub pauses: Pauses,
    /// The committed offsets by topic name.
    pub offsets: Vec<(Str, Vec<CommittedOffset>)>,
}

/// The committed offset of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CommittedOffset {
    /// Zero if unknown.
    pub topic_id: Uuid,
    pub partition: i32,
    pub offset: i64,
    pub last_commit: Millis,
    /// When the offset last changed. After loading it can be later than that, but never earlier.
    pub last_progress: Millis,
    /// The producer of an open transaction that has a later offset. Consumers get no position until it ends.
    pub pending: Option<ProducerId>,
    pub ownership: Ownership,
}

/// Whether the members of a stable group consume a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ownership {
    /// A member owns it, or the coordinator cannot read the assignments.
    Owned,
    /// A member subscribes to its topic, but the group's leader has assigned it to none.
    Unassigned,
    /// No member subscribes to its topic.
    Unsubscribed,
}

impl GroupCoordinator {
    /// Returns all groups, in no particular order.
    pub fn summaries(&self) -> Vec<GroupSummary> {
        self.groups.iter().filter_map(|(id, group)| summarize(self, id, group)).collect()
    }

    /// Returns one group, if it exists.
    pub fn summary(&self, id: &str) -> Option<GroupSummary> {
        self.groups.get_key_value(id).and_then(|(id, group)| summarize(self, id, group))
    }
}

fn summarize(coordinator: &GroupCoordinator, id: &Str, group: &Group) -> Option<GroupSummary> {
    let (type_name, state_name, members) = match group.committed()? {
        Body::Classic(group) => ("classic", group.state.name(), group.members.len()),
        Body::Modern(modern) => {
            let members = with_group!(modern, group => group.membership().members.len());
            (modern.kind().name(), modern.state_name(), members)
        }
    };
    let assigned = match &group.body {
        Some(Body::Classic(group)) => group.assigned(),
        _ => None,
    };
    let ownership = |topic: &Str, partition: i32| match (&group.body, &assigned) {
        (_, Some(assigned)) if assigned.contains(&(topic.clone(), partition)) => Ownership::Owned,
        // The partition is withheld because of a pause, and the members have not rejoined yet. That is no fault of the
        // assignor.
        (Some(Body::Classic(group)), _) if group.withheld.covers(topic, partition) => Ownership::Owned,
        (Some(body), Some(_)) if body.is_subscribed_to(topic) => Ownership::Unassigned,
        (_, Some(_)) => Ownership::Unsubscribed,
        // The coordinator's own assignors leave out no partition.
        (Some(body @ Body::Modern(_)), None) if !body.is_subscribed_to(topic) => Ownership::Unsubscribed,
        _ => Ownership::Owned,
    };
    let offsets = group.offsets.topics().map(|(topic, partitions)| {
        let offsets = partitions.iter().map(|(&partition, it)| CommittedOffset {
            topic_id: it.topic_id,
            partition,
            offset: it.offset,
            last_commit: it.commit_timestamp,
            last_progress: it.progress_timestamp,
            pending: coordinator.transactions.replacing(id, topic, partition, it.record_offset),
            ownership: ownership(topic, partition),
        });
        (topic.clone(), offsets.collect())
    });
    let pauses =
        Some(Pauses::of(&coordinator.cluster.image.configs.group(id))).filter(|pauses| match &group.body {
            Some(Body::Classic(group)) => !pauses.is_empty() && group.is_pausable(),
            Some(Body::Modern(group)) => group.kind() != GroupType::Streams,
            None => false,
        });
    let pauses = pauses.unwrap_or_default();
    Some(GroupSummary { id: id.clone(), type_name, state_name, members, pauses, offsets: offsets.collect() })
}
