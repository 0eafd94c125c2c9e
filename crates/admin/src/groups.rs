//! Group selection, and group descriptions with committed offsets and lag.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use ottla_client::admin::{Committed, GroupDescription, GroupListing, GroupMember, OffsetSpec};
use ottla_client::{Admin, CoordinatorKey};
use ottla_model::TopicPartition;

use crate::offsets::{self, Leaderless};
use crate::pattern::{self, Glob};
use crate::{Error, Result};

/// The group types that consumers use.
pub const CONSUMER_TYPES: &[&str] = &["Classic", "Consumer"];

/// Returns the groups that the globs match, sorted by id; all groups if there are no globs. A glob without wildcards
/// must name an existing group.
pub async fn list(admin: &Admin, globs: &[Glob]) -> Result<Vec<GroupListing>> {
    let mut groups = admin.list_groups().await?;
    let ids =
        pattern::choose(groups.iter().map(|group| group.id.as_str()), globs).map_err(Error::UnknownGroup)?;
    groups.retain(|group| ids.binary_search(&group.id).is_ok());
    Ok(groups)
}

/// Returns whether a group is a consumer group in one of the states and of one of the types. An empty list allows all.
pub fn is_consumer_group(group: &GroupListing, states: &[&str], types: &[&str]) -> bool {
    let is_in = |words: &[&str], word: &str| words.iter().any(|one| one.eq_ignore_ascii_case(word));
    // Brokers before 3.8 report no type and have only classic groups.
    let kind = if group.kind.is_empty() { "classic" } else { &group.kind };
    // Kafka Connect and others use other protocols. A group that has only committed offsets has no protocol.
    matches!(group.protocol.as_str(), "consumer" | "")
        && is_in(if types.is_empty() { CONSUMER_TYPES } else { types }, kind)
        && (states.is_empty() || is_in(states, &group.state))
}

/// Describes a listed group of any type. Share and streams groups are described without members, because the client
/// cannot request those.
pub async fn describe(admin: &Admin, listed: &GroupListing) -> Result<GroupDescription> {
    if !matches!(listed.kind.as_str(), "share" | "streams") {
        return Ok(admin.describe_group(&listed.id).await?);
    }
    Ok(GroupDescription {
        id: listed.id.clone(),
        coordinator: admin.client().coordinator(&CoordinatorKey::Group(listed.id.as_str().into())).await?,
        state: listed.state.clone(),
        assignor: String::new(),
        epoch: None,
        assignment_epoch: None,
        members: Vec::new(),
    })
}

/// Returns whether groups of this type commit offsets. Share groups acknowledge single records instead.
pub fn commits_offsets(listed: &GroupListing) -> bool {
    listed.kind != "share"
}

/// A group's progress in one partition.
#[derive(Clone, Debug)]
pub struct PartitionLag<'a> {
    /// The partition.
    pub partition: TopicPartition,
    /// The member to which the partition is assigned.
    pub owner: Option<&'a GroupMember>,
    /// The committed offset.
    pub committed: Option<Committed>,
    /// The end offset; `None` if the partition has no leader or was deleted.
    pub end: Option<i64>,
}

impl PartitionLag<'_> {
    /// Returns the end offset minus the committed offset. It is negative if the commit is past the end.
    pub fn lag(&self) -> Option<i64> {
        Some(self.end? - self.committed.as_ref()?.offset.0)
    }
}

/// Returns the partitions that are assigned to a member or have a committed offset. They are grouped by member, with
/// the largest assignment first and the unassigned partitions last.
pub async fn lag<'a>(admin: &Admin, group: &'a GroupDescription) -> Result<Vec<PartitionLag<'a>>> {
    let committed = admin.committed_offsets(&group.id).await?;
    let mut members: Vec<_> = group.members.iter().collect();
    members.sort_by_key(|member| Reverse(member.partitions.len()));
    let mut rows = Vec::new();
    let mut unassigned: BTreeMap<_, _> = committed.keys().map(|partition| (partition, None)).collect();
    for member in members {
        for partition in member.partitions.iter().collect::<BTreeSet<_>>() {
            unassigned.remove(partition);
            rows.push((partition, Some(member)));
        }
    }
    rows.extend(unassigned);
    let partitions: Vec<_> = rows.iter().map(|(partition, _)| (*partition).clone()).collect();
    let ends = offsets::lookup(admin, &partitions, OffsetSpec::Latest, Leaderless::Skip).await?;
    let rows = rows.into_iter().map(|(partition, owner)| PartitionLag {
        partition: partition.clone(),
        owner,
        committed: committed.get(partition).cloned(),
        end: ends[partition].map(|end| end.offset.0),
    });
    Ok(rows.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consumer_groups_are_filtered_by_state_and_type() {
        let matches = |[kind, protocol, state]: [&str; 3], states: &[&str], types: &[&str]| {
            let (kind, protocol, state) = (kind.into(), protocol.into(), state.into());
            is_consumer_group(&GroupListing { id: "g".into(), kind, protocol, state }, states, types)
        };
        assert!(matches(["classic", "", "Empty"], &[], &[]));
        assert!(matches(["consumer", "consumer", "Stable"], &["Empty", "Stable"], &["Consumer"]));
        assert!(!matches(["consumer", "consumer", "Stable"], &["Empty"], &[]));
        assert!(!matches(["consumer", "consumer", "Stable"], &[], &["Classic"]));
        assert!(!matches(["classic", "connect", "Stable"], &[], &[]));
        assert!(!matches(["share", "share", "Stable"], &[], &[]));
        let of_an_old_broker = ["", "consumer", "Stable"];
        assert!(matches(of_an_old_broker, &[], &[]) && matches(of_an_old_broker, &[], &["Classic"]));
        assert!(!matches(of_an_old_broker, &[], &["Consumer"]));
    }
}
