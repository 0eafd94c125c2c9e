//! Copies the state, the size and the committed offsets of each group, for metrics and diagnosis.

use ottla_model::{Millis, ProducerId, Uuid};
use ottla_protocol::Str;

use super::{Group, GroupCoordinator};
use crate::group::body::{Body, Modern, with_group};
use crate::group::modern::ModernGroup;
use crate::group::offsets::Transactions;

/// One group, as its committed records describe it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupSummary {
    pub id: Str,
    /// The type and the state as ListGroups reports them.
    pub type_name: &'static str,
    pub state_name: &'static str,
    pub members: usize,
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
}

impl GroupCoordinator {
    /// Returns all groups, in no particular order.
    pub fn summaries(&self) -> Vec<GroupSummary> {
        self.groups.iter().filter_map(|(id, group)| summarize(id, group, &self.transactions)).collect()
    }

    /// Returns one group, if it exists.
    pub fn summary(&self, id: &str) -> Option<GroupSummary> {
        self.groups.get_key_value(id).and_then(|(id, group)| summarize(id, group, &self.transactions))
    }
}

fn summarize(id: &Str, group: &Group, transactions: &Transactions) -> Option<GroupSummary> {
    let (type_name, state_name, members) = match group.committed()? {
        Body::Classic(group) => ("classic", group.state.name(), group.members.len()),
        Body::Modern(modern) => {
            let members = with_group!(modern, group => group.membership().members.len());
            (modern.kind().name(), modern.state_name(), members)
        }
    };
    let offsets = group.offsets.topics().map(|(topic, partitions)| {
        let offsets = partitions.iter().map(|(&partition, it)| CommittedOffset {
            topic_id: it.topic_id,
            partition,
            offset: it.offset,
            last_commit: it.commit_timestamp,
            last_progress: it.progress_timestamp,
            pending: transactions.replacing(id, topic, partition, it.record_offset),
        });
        (topic.clone(), offsets.collect())
    });
    Some(GroupSummary { id: id.clone(), type_name, state_name, members, offsets: offsets.collect() })
}
