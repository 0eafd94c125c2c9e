//! Groups of all types: selection, descriptions with offsets and lag, and the removal of offsets and members.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use futures_util::future::join_all;
use ottla_client::Admin;
use ottla_client::admin::{
    Committed, GroupDescription, GroupListing, GroupMember, GroupType, MemberName, OffsetSpec, ShareOffset,
    StreamsGroupDescription,
};
use ottla_client::metadata::Metadata;
use ottla_model::{ErrorCode, TopicPartition};

use crate::offsets::{self, Leaderless};
use crate::pattern::{self, Glob};
use crate::selection::{self, Selection};
use crate::{Error, Result};

/// The group types that consumers use.
pub const CONSUMER_TYPES: &[&str] = &["Classic", "Consumer"];

/// The most groups that are described concurrently.
const DESCRIBED_MAX: usize = 50;
const CONSUMER_OFFSETS: &str = "__consumer_offsets";
/// How long the coordinator of a group that is not listed may take to confirm that.
const COORDINATOR_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the groups that the globs match, sorted by id; all groups if there are no globs. A glob without wildcards
/// must name an existing group.
pub async fn list(admin: &Admin, globs: &[Glob]) -> Result<Vec<GroupListing>> {
    let mut groups = admin.list_groups().await?;
    let ids = match pattern::choose(groups.iter().map(|group| group.id.as_str()), globs) {
        Ok(ids) => ids,
        Err(id) => return Err(confirm_absence(admin, &id).await.err().unwrap_or(Error::UnknownGroup(id))),
    };
    groups.retain(|group| ids.binary_search(&group.id).is_ok());
    Ok(groups)
}

/// Returns the listing of one group, or `None` if it does not exist.
pub async fn find(admin: &Admin, id: &str) -> Result<Option<GroupListing>> {
    let found = admin.list_groups().await?.into_iter().find(|group| group.id == id);
    if found.is_none() {
        confirm_absence(admin, id).await?;
    }
    Ok(found)
}

/// Confirms that a group which no broker lists really does not exist, and fails if its coordinator does not respond.
/// The list alone proves nothing: it omits the groups of a `__consumer_offsets` partition that is damaged or has no
/// leader.
async fn confirm_absence(admin: &Admin, id: &str) -> Result<()> {
    // Without `__consumer_offsets` no group exists, and looking for a coordinator would create that topic.
    if admin.metadata().await?.topic(CONSUMER_OFFSETS).is_none() {
        return Ok(());
    }
    match admin.client().within(COORDINATOR_TIMEOUT, "DescribeGroups", admin.describe_ownership(id)).await {
        Err(error) if error.is_retriable() || matches!(error, ottla_client::Error::TimedOut { .. }) => {
            Err(Error::UnavailableGroup(id.to_owned()))
        }
        _ => Ok(()),
    }
}

/// Returns the type of a group. A type that the client does not know is treated as classic.
pub fn type_of(listed: &GroupListing) -> GroupType {
    listed.group_type().unwrap_or(GroupType::Classic)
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

/// The description of a group of any type.
#[derive(Clone, Debug)]
pub struct GroupView {
    /// The group type.
    pub kind: GroupType,
    /// The state and the members. A member of a streams group has the input partitions of its active tasks.
    pub group: GroupDescription,
    /// The topology and the tasks of a streams group. Its members are in the same order as those of `group`.
    pub streams: Option<StreamsGroupDescription>,
    /// The topics that the members of a stable consumer group subscribe to by name. `None` for any other group.
    pub subscribed: Option<BTreeSet<String>>,
}

impl GroupView {
    /// Describes a group. `Classic` and `Consumer` both cover either type, because a group can change between them.
    pub async fn fetch(admin: &Admin, id: &str, kind: GroupType) -> Result<Self> {
        let mut subscribed = None;
        let (group, streams) = match kind {
            GroupType::Share => (admin.describe_share_group(id).await?, None),
            GroupType::Streams => {
                let streams = admin.describe_streams_group(id).await?;
                let (mut group, metadata) = (streams.to_group(), admin.metadata().await?);
                // A task reads nothing from an input that has fewer partitions than the others.
                let exists = |of: &TopicPartition| metadata.partition(&of.topic, of.partition).is_some();
                for member in &mut group.members {
                    member.partitions.retain(exists);
                    member.target.retain(exists);
                }
                (group, Some(streams))
            }
            _ => {
                let described = admin.describe_ownership(id).await?;
                let is_known = described.has_consumers && described.group.state == "Stable";
                // A subscription that cannot be decoded is not an empty one.
                subscribed = Some(described.topics).filter(|topics| is_known && !topics.is_empty());
                (described.group, None)
            }
        };
        Ok(Self { kind, group, streams, subscribed })
    }

    /// Returns the existing partitions of the topics that the members subscribe to by name.
    pub async fn subscribed_partitions(&self, admin: &Admin) -> Result<Vec<TopicPartition>> {
        let Some(topics) = &self.subscribed else { return Ok(Vec::new()) };
        let metadata = admin.metadata().await?;
        let existing = topics.iter().filter_map(|name| metadata.topic(name));
        Ok(existing.flat_map(|topic| selection::partitions_of(topic)).collect())
    }

    /// Returns whether a member subscribes to the topic of a partition that has no owner, if that is known.
    pub fn subscribes_without_owner(&self, row: &PartitionLag<'_>) -> Option<bool> {
        let subscribed = self.subscribed.as_ref().filter(|_| row.owner.is_none())?;
        Some(subscribed.contains(&*row.partition.topic))
    }

    /// Returns the partitions that are assigned to a member or have an offset, sorted.
    pub async fn lag(&self, admin: &Admin) -> Result<Vec<PartitionLag<'_>>> {
        if self.kind == GroupType::Share {
            return share_lag(admin, &self.group).await;
        }
        let mut rows = lag(admin, &self.group).await?;
        rows.sort_by(|a, b| a.partition.cmp(&b.partition));
        rows.dedup_by(|a, b| a.partition == b.partition);
        Ok(rows)
    }

    /// Returns [`Self::lag`] with a row for each of `more` that it lacks.
    pub async fn lag_including(
        &self,
        admin: &Admin,
        more: Vec<TopicPartition>,
    ) -> Result<Vec<PartitionLag<'_>>> {
        let (mut rows, mut more) = (self.lag(admin).await?, more);
        more.retain(|of| rows.binary_search_by(|row| row.partition.cmp(of)).is_err());
        if !more.is_empty() {
            let ends = offsets::lookup(admin, &more, OffsetSpec::Latest, Leaderless::Skip).await?;
            rows.extend(ends.into_iter().map(|(partition, end)| {
                let end = end.map(|end| end.offset.0);
                PartitionLag { partition, owner: None, committed: None, end, lag: None, has_position: false }
            }));
            rows.sort_by(|a, b| a.partition.cmp(&b.partition));
        }
        Ok(rows)
    }
}

/// Describes a listed group of any type.
pub async fn describe(admin: &Admin, listed: &GroupListing) -> Result<GroupDescription> {
    Ok(GroupView::fetch(admin, &listed.id, type_of(listed)).await?.group)
}

/// Returns the number of members of those groups that are empty or are described within `timeout`.
pub async fn count_members(
    admin: &Admin,
    listed: &[GroupListing],
    timeout: Duration,
) -> HashMap<String, i64> {
    let (empty, active): (Vec<_>, Vec<_>) = listed.iter().partition(|group| group.state == "Empty");
    let mut counts: HashMap<_, _> = empty.iter().map(|group| (group.id.clone(), 0)).collect();
    let count = async {
        for chunk in active.chunks(DESCRIBED_MAX) {
            let calls: Vec<_> = chunk.iter().map(|group| describe(admin, group)).collect();
            let described = join_all(calls).await;
            counts
                .extend(described.into_iter().flatten().map(|group| (group.id, group.members.len() as i64)));
        }
        Ok(())
    };
    let _ = admin.client().within(timeout, "describing groups", count).await;
    counts
}

/// A group's progress in one partition.
#[derive(Clone, Debug)]
pub struct PartitionLag<'a> {
    /// The partition.
    pub partition: TopicPartition,
    /// The member to which the partition is assigned. `None` also if several members of a share group have it.
    pub owner: Option<&'a GroupMember>,
    /// The committed offset, or the start offset of a share group.
    pub committed: Option<Committed>,
    /// The end offset; `None` if the partition has no leader or was deleted.
    pub end: Option<i64>,
    lag: Option<i64>,
    /// Whether the group has a position in the partition, even if it could not be read.
    has_position: bool,
}

impl PartitionLag<'_> {
    /// Returns the end offset minus the committed offset, which is negative if the commit is past the end. The lag of a
    /// share group also leaves out the records after its start offset whose delivery is complete.
    pub fn lag(&self) -> Option<i64> {
        self.lag
    }
}

/// Returns the existing partitions in which a group has a lag that could not be read. A sum of `rows` lacks them.
pub fn unknown_lags(metadata: &Metadata, rows: &[PartitionLag<'_>]) -> Vec<TopicPartition> {
    let unknown = rows.iter().filter(|row| row.has_position && row.lag.is_none()).map(|row| &row.partition);
    unknown.filter(|of| metadata.partition(&of.topic, of.partition).is_some()).cloned().collect()
}

/// Returns the partitions that are assigned to a member or have a committed offset. They are grouped by member, with
/// the largest assignment first and the unassigned partitions last. [`GroupView::lag`] also covers share groups.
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
    let rows = rows.into_iter().map(|(partition, owner)| {
        let (committed, end) = (committed.get(partition).cloned(), ends[partition].map(|end| end.offset.0));
        let lag = end.zip(committed.as_ref()).map(|(end, committed)| end - committed.offset.0);
        PartitionLag {
            partition: partition.clone(),
            owner,
            has_position: committed.is_some(),
            committed,
            end,
            lag,
        }
    });
    Ok(rows.collect())
}

async fn share_lag<'a>(admin: &Admin, group: &'a GroupDescription) -> Result<Vec<PartitionLag<'a>>> {
    let offsets = share_offsets(admin, &group.id).await?;
    let mut owners: BTreeMap<_, _> = offsets.keys().map(|partition| (partition, Vec::new())).collect();
    for member in &group.members {
        member.partitions.iter().for_each(|partition| owners.entry(partition).or_default().push(member));
    }
    let partitions: Vec<_> = owners.keys().copied().cloned().collect();
    let ends = offsets::lookup(admin, &partitions, OffsetSpec::Latest, Leaderless::Skip).await?;
    let rows = owners.into_iter().map(|(partition, owners)| {
        let offset = offsets.get(partition).copied().flatten();
        PartitionLag {
            partition: partition.clone(),
            owner: owners.first().copied().filter(|_| owners.len() == 1),
            committed: offset.and_then(|offset| {
                Some(Committed { leader_epoch: offset.leader_epoch, ..offset.start?.into() })
            }),
            end: ends[partition].map(|end| end.offset.0),
            lag: offset.and_then(|offset| offset.lag),
            has_position: offsets.contains_key(partition)
                && offset.is_none_or(|offset| offset.start.is_some()),
        }
    });
    Ok(rows.collect())
}

/// Returns the offsets of a share group, with `None` for a partition that is unavailable.
async fn share_offsets(admin: &Admin, group: &str) -> Result<BTreeMap<TopicPartition, Option<ShareOffset>>> {
    let offsets = match admin.share_offsets(group).await {
        Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => BTreeMap::new(),
        offsets => offsets?,
    };
    let known = offsets.into_iter().map(|(partition, offset)| match offset {
        Err(error) if !error.is_retriable() => Err(Error::Partition(partition, error)),
        offset => Ok((partition, offset.ok())),
    });
    known.collect()
}

/// Returns the committed offsets of a group, or the start offsets of a share group. The entry is `None` if a share
/// group has state for the partition but no known start offset.
pub async fn offsets(
    admin: &Admin,
    group: &str,
    kind: GroupType,
) -> Result<BTreeMap<TopicPartition, Option<i64>>> {
    Ok(if kind == GroupType::Share {
        let offsets = share_offsets(admin, group).await?.into_iter();
        offsets.map(|(of, offset)| (of, offset.and_then(|offset| Some(offset.start?.0)))).collect()
    } else {
        let offsets = admin.committed_offsets(group).await?.into_iter();
        offsets.map(|(of, committed)| (of, Some(committed.offset.0))).collect()
    })
}

/// The offsets that a group of any type is about to lose, which the caller can show before deleting them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetDeletion {
    /// The group id.
    pub group: String,
    /// The group type.
    pub kind: GroupType,
    /// The selected partitions, sorted.
    pub partitions: Vec<TopicPartition>,
}

impl OffsetDeletion {
    /// Resolves the selections and changes nothing. Those for a share group must be whole topics.
    pub async fn new(admin: &Admin, group: &str, topics: &[Selection]) -> Result<Self> {
        let kind = find(admin, group).await?.as_ref().map_or(GroupType::Classic, type_of);
        if kind == GroupType::Share
            && let Some(part) = topics.iter().find(|topic| topic.partitions.is_some())
        {
            return Err(Error::WholeTopicsOnly(part.topic.clone()));
        }
        let partitions = selection::resolve(admin, topics).await?;
        Ok(Self { group: group.into(), kind, partitions })
    }

    /// Deletes the offsets. Returns an outcome for each partition, or for each topic of a share group.
    pub async fn apply(&self, admin: &Admin) -> Result<Vec<(String, ottla_client::Result<()>)>> {
        if self.kind == GroupType::Share {
            let topics: Vec<_> = self.partitions.iter().map(|partition| &*partition.topic).collect();
            return Ok(admin.delete_share_offsets(&self.group, &topics).await?.into_iter().collect());
        }
        let deleted = admin.delete_offsets(&self.group, &self.partitions).await?;
        Ok(deleted.into_iter().map(|(partition, outcome)| (partition.to_string(), outcome)).collect())
    }
}

/// Returns the members that have these member ids or instance ids, for [`Admin::remove_members`]; all members if there
/// are no names.
pub async fn removable_members(admin: &Admin, group: &str, names: &[String]) -> Result<Vec<MemberName>> {
    let kind = type_of(&find(admin, group).await?.ok_or_else(|| Error::UnknownGroup(group.into()))?);
    if matches!(kind, GroupType::Share | GroupType::Streams) {
        return Err(Error::MembersNotRemovable(group.into(), kind));
    }
    let members = admin.describe_group(group).await?.members;
    let is_named =
        |member: &GroupMember, name: &String| member.id == *name || member.instance_id.as_ref() == Some(name);
    if let Some(name) = names.iter().find(|name| !members.iter().any(|member| is_named(member, name))) {
        return Err(Error::UnknownMember { group: group.into(), member: name.clone() });
    }
    let chosen = members
        .into_iter()
        .filter(|member| names.is_empty() || names.iter().any(|name| is_named(member, name)));
    Ok(chosen
        .map(|member| member.instance_id.map_or(MemberName::Id(member.id), MemberName::Instance))
        .collect())
}
