//! Copies the state, the size and the committed offsets of each group, for metrics.

use ottla_model::Uuid;
use ottla_protocol::Str;

use super::GroupCoordinator;
use crate::group::body::{Body, Modern, with_group};
use crate::group::modern::ModernGroup;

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
}

impl GroupCoordinator {
    /// Returns all groups, in no particular order.
    pub fn summaries(&self) -> Vec<GroupSummary> {
        let mut summaries = Vec::with_capacity(self.groups.len());
        for (id, group) in &self.groups {
            let (type_name, state_name, members) = match group.committed() {
                None => continue,
                Some(Body::Classic(group)) => ("classic", group.state.name(), group.members.len()),
                Some(Body::Modern(modern)) => {
                    let members = with_group!(modern, group => group.membership().members.len());
                    (modern.kind().name(), modern.state_name(), members)
                }
            };
            let offsets = group.offsets.topics().map(|(topic, partitions)| {
                let offsets = partitions.iter().map(|(&partition, it)| CommittedOffset {
                    topic_id: it.topic_id,
                    partition,
                    offset: it.offset,
                });
                (topic.clone(), offsets.collect())
            });
            summaries.push(GroupSummary {
                id: id.clone(),
                type_name,
                state_name,
                members,
                offsets: offsets.collect(),
            });
        }
        summaries
    }
}
