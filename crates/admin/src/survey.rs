//! Offsets, log sizes and committed offsets of a whole cluster, for displays that must not wait for a slow broker.
//!
//! Each function sends one request per broker, concurrently and without retries, and returns the responses that arrive
//! within its timeout. An entry that is missing from a result is unknown, not zero.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::{join, join_all};
use futures_util::stream::FuturesUnordered;
use ottla_client::admin::{GroupListing, GroupType, LogDir, OffsetSpec};
use ottla_client::metadata::Metadata;
use ottla_client::{Admin, CallOptions, Client, Error, Result, Target};
use ottla_model::{ErrorCode, NodeId, TopicPartition};
use ottla_protocol::api::api_versions::ApiVersionsRequest;
use ottla_protocol::api::describe_log_dirs::{DescribableLogDirTopic, DescribeLogDirsRequest};
use ottla_protocol::api::find_coordinator::FindCoordinatorRequest;
use ottla_protocol::api::list_offsets::{CONSUMER, ListOffsetsPartition, ListOffsetsRequest};
use ottla_protocol::api::offset_fetch::{OffsetFetchRequest, OffsetFetchRequestGroup};
use ottla_protocol::{ApiKey, Str};

/// The most groups in one FindCoordinator or OffsetFetch request.
const GROUPS_PER_REQUEST_MAX: usize = 2000;
/// The most concurrent requests that take one group each.
const SINGLE_FETCHES_MAX: usize = 16;

/// An offset for each partition.
pub type Offsets = HashMap<TopicPartition, i64>;

/// A number for each partition of each group; `None` if it could not be read.
type ByGroup = HashMap<String, Vec<(TopicPartition, Option<i64>)>>;

/// Returns the request whose response also lists the APIs that a node advertises only to Ottla's client.
pub fn api_versions_request() -> ApiVersionsRequest {
    let (client_software_name, client_software_version) = ("ottla".into(), env!("CARGO_PKG_VERSION").into());
    ApiVersionsRequest { client_software_name, client_software_version, ..Default::default() }
}

/// Returns the earliest or latest offset of every partition of these topics.
pub async fn offsets(
    admin: &Admin,
    metadata: &Metadata,
    topics: &[Arc<str>],
    spec: OffsetSpec,
    timeout: Duration,
) -> Offsets {
    const READ_UNCOMMITTED: i8 = 0;
    list_offsets(admin, metadata, topics, spec, READ_UNCOMMITTED, timeout).await
}

/// Returns the last stable offset of every partition of these topics.
pub async fn stable_offsets(
    admin: &Admin,
    metadata: &Metadata,
    topics: &[Arc<str>],
    timeout: Duration,
) -> Offsets {
    const READ_COMMITTED: i8 = 1;
    list_offsets(admin, metadata, topics, OffsetSpec::Latest, READ_COMMITTED, timeout).await
}

async fn list_offsets(
    admin: &Admin,
    metadata: &Metadata,
    topics: &[Arc<str>],
    spec: OffsetSpec,
    isolation_level: i8,
    timeout: Duration,
) -> Offsets {
    let mut by_leader = BTreeMap::<NodeId, Vec<_>>::new();
    for topic in topics.iter().filter_map(|name| metadata.topic(name)) {
        for (partition_index, partition) in (0..).zip(&topic.partitions) {
            let Some(leader) = partition.leader else { continue };
            let timestamp = spec.timestamp();
            let wanted = ListOffsetsPartition { partition_index, current_leader_epoch: -1, timestamp };
            by_leader.entry(leader).or_default().push((&*topic.name, wanted));
        }
    }
    let (client, timeout_ms) = (admin.client(), i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX));
    let calls = by_leader.into_iter().map(|(leader, partitions)| {
        let request = ListOffsetsRequest {
            isolation_level,
            timeout_ms,
            ..ListOffsetsRequest::of(CONSUMER, partitions)
        };
        client.within(timeout, "ListOffsets", client.call(Target::Node(leader), request))
    });
    let responses = join_all(calls).await;
    let mut found = Offsets::new();
    for topic in responses.into_iter().flatten().flat_map(|response| response.topics) {
        let name: Arc<str> = topic.name.as_str().into();
        for partition in topic.partitions.iter().filter(|it| it.error_code == 0 && it.offset >= 0) {
            found.insert(TopicPartition::new(name.clone(), partition.partition_index), partition.offset);
        }
    }
    found
}

/// The log directories of the brokers.
#[derive(Clone, Debug, Default)]
pub struct Storage {
    /// The directories of each broker that has responded.
    pub brokers: BTreeMap<NodeId, Vec<LogDir>>,
}

impl Storage {
    /// Describes the directories of all live brokers, with the replicas of `topics` or else of all topics.
    pub async fn fetch(
        admin: &Admin,
        metadata: &Metadata,
        topics: Option<&[Arc<str>]>,
        timeout: Duration,
    ) -> Self {
        let describable = |name: &Arc<str>| {
            let partitions = (0..metadata.topic(name)?.partitions.len() as i32).collect();
            Some(DescribableLogDirTopic { topic: (&**name).into(), partitions })
        };
        let topics = topics.map(|topics| topics.iter().filter_map(describable).collect());
        let (client, request) = (admin.client(), DescribeLogDirsRequest { topics });
        let mut calls = Vec::new();
        for id in metadata.brokers.keys() {
            let call = client.call(Target::Node(*id), request.clone());
            calls.push(client.within(timeout, "DescribeLogDirs", call));
        }
        let responses = join_all(calls).await;
        // Brokers before 3.2 report a denied request only by returning no directories.
        let described = metadata.brokers.keys().zip(responses).filter_map(|(id, response)| {
            Some((*id, response.ok().filter(|it| it.error_code == 0 && !it.results.is_empty())?.results))
        });
        Self { brokers: described.collect() }
    }

    /// Returns the bytes of all replicas on a broker.
    pub fn bytes_of(&self, broker: NodeId) -> Option<i64> {
        Some(self.brokers.get(&broker)?.iter().map(bytes_in).sum())
    }

    /// Returns the bytes of each partition's largest replica.
    pub fn partition_bytes(&self) -> HashMap<TopicPartition, i64> {
        let mut sizes = HashMap::new();
        for topic in self.brokers.values().flatten().flat_map(|directory| &directory.topics) {
            let name: Arc<str> = topic.name.as_str().into();
            for replica in &topic.partitions {
                let size =
                    sizes.entry(TopicPartition::new(name.clone(), replica.partition_index)).or_insert(0);
                *size = replica.partition_size.max(*size);
            }
        }
        sizes
    }
}

/// Returns the bytes of the replicas in a log directory.
pub fn bytes_in(directory: &LogDir) -> i64 {
    directory.topics.iter().flat_map(|topic| &topic.partitions).map(|replica| replica.partition_size).sum()
}

/// How far groups have read, by group id.
#[derive(Clone, Debug, Default)]
pub struct Progress {
    /// The committed offsets.
    commits: ByGroup,
    /// The lag of share groups, which their coordinators compute.
    share_lags: ByGroup,
}

impl Progress {
    /// Fetches the progress of these groups.
    pub async fn fetch(admin: &Admin, groups: &[GroupListing], timeout: Duration) -> Self {
        let (shares, others): (Vec<_>, Vec<_>) =
            groups.iter().partition(|group| group.group_type() == Some(GroupType::Share));
        let mut found = Self::default();
        let both = async {
            let (commits, ()) = join(
                fetch_commits(admin, &others, &mut found.commits),
                fetch_share_lags(admin, &shares, &mut found.share_lags),
            )
            .await;
            commits
        };
        // The groups that a failure or the timeout affects are missing from the result.
        let _ = admin.client().within(timeout, "fetching the offsets of groups", both).await;
        found
    }

    /// Lists all groups and fetches their progress, each within `timeout`.
    pub async fn of_all(admin: &Admin, timeout: Duration) -> Result<(Vec<GroupListing>, Self)> {
        let groups = admin.client().within(timeout, "ListGroups", admin.list_groups()).await?;
        let progress = Self::fetch(admin, &groups, timeout).await;
        Ok((groups, progress))
    }

    /// Returns the topics that a group reads, sorted.
    pub fn topics_of(&self, group: &str) -> BTreeSet<Arc<str>> {
        let partitions = self.commits.get(group).into_iter().chain(self.share_lags.get(group)).flatten();
        partitions.map(|(partition, _)| partition.topic.clone()).collect()
    }

    /// Returns the committed offsets of a group that could be read. A share group has none.
    pub fn commits_of(&self, group: &str) -> Vec<(TopicPartition, i64)> {
        let commits = self.commits.get(group).into_iter().flatten();
        commits.filter_map(|(partition, offset)| Some((partition.clone(), (*offset)?))).collect()
    }

    /// Returns a group's lag in each existing topic that it reads, which is never negative. A topic's lag is `None`
    /// unless it is known in every partition, and the result is `None` if the group's offsets are unknown.
    pub fn lags(
        &self,
        group: &str,
        metadata: &Metadata,
        ends: &Offsets,
    ) -> Option<HashMap<&str, Option<i64>>> {
        let (commits, mut lags) = (self.commits.get(group), HashMap::new());
        let values = commits.or(self.share_lags.get(group))?;
        for (of, value) in
            values.iter().filter(|(of, _)| metadata.partition(&of.topic, of.partition).is_some())
        {
            let lag = match commits {
                Some(_) => ends.get(of).zip(*value).map(|(end, at)| (end - at).max(0)),
                None => *value,
            };
            let sum = lags.entry(&*of.topic).or_insert(Some(0));
            *sum = sum.zip(lag).map(|(sum, lag)| lag.saturating_add(sum));
        }
        Some(lags)
    }

    /// Returns the sum of a group's [lags](Self::lags), if all are known. It is 0 for a group without offsets.
    pub fn lag(&self, group: &str, metadata: &Metadata, ends: &Offsets) -> Option<i64> {
        self.lags(group, metadata, ends)?.into_values().sum()
    }
}

/// Returns whether an error means that a group has no offsets that this client could ever read.
fn hides_group(error: &Error) -> bool {
    matches!(error.code(), Some(ErrorCode::GroupAuthorizationFailed | ErrorCode::GroupIdNotFound))
}

async fn fetch_commits(admin: &Admin, groups: &[&GroupListing], found: &mut ByGroup) -> Result<()> {
    let client = admin.client();
    let Some(broker) = client.metadata().brokers.keys().next().copied() else { return Ok(()) };
    // FindCoordinator and OffsetFetch take many groups from Apache Kafka 3.0 on.
    if !groups.is_empty() && matches!(client.version_of(broker, ApiKey::OffsetFetch).await, Ok(Some(..8))) {
        fetch_singly(admin, groups, found).await;
        return Ok(());
    }
    for chunk in groups.chunks(GROUPS_PER_REQUEST_MAX) {
        fetch_together(client, chunk, found).await?;
    }
    Ok(())
}

async fn fetch_together(client: &Client, groups: &[&GroupListing], found: &mut ByGroup) -> Result<()> {
    let coordinator_keys = groups.iter().map(|group| Str::from(group.id.as_str())).collect();
    let request = FindCoordinatorRequest { key_type: 0, coordinator_keys, ..Default::default() };
    let mut by_coordinator = BTreeMap::<NodeId, Vec<OffsetFetchRequestGroup>>::new();
    for located in client.call(Target::Any, request).await?.coordinators {
        if located.error_code == 0 {
            let group =
                OffsetFetchRequestGroup { group_id: located.key, member_epoch: -1, ..Default::default() };
            by_coordinator.entry(NodeId(located.node_id)).or_default().push(group);
        } else if hides_group(&Error::from_code(located.error_code)) {
            found.insert(located.key.as_str().to_owned(), Vec::new());
        }
    }
    // Version 10 names topics by id.
    let options = CallOptions { version_max: Some(9), ..CallOptions::default() };
    let mut calls = FuturesUnordered::new();
    for (node, groups) in by_coordinator {
        let request = OffsetFetchRequest { groups, ..Default::default() };
        calls.push(client.call_with(Target::Node(node), request, options));
    }
    let is_final = |code| code == 0 || hides_group(&Error::from_code(code));
    while let Some(response) = calls.next().await {
        for group in response.into_iter().flat_map(|it| it.groups).filter(|group| is_final(group.error_code))
        {
            let mut offsets = Vec::new();
            for topic in group.topics {
                let name: Arc<str> = topic.name.as_str().into();
                for it in topic.partitions.iter().filter(|it| it.error_code != 0 || it.committed_offset >= 0)
                {
                    let offset = (it.error_code == 0).then_some(it.committed_offset);
                    offsets.push((TopicPartition::new(name.clone(), it.partition_index), offset));
                }
            }
            found.insert(group.group_id.as_str().to_owned(), offsets);
        }
    }
    Ok(())
}

async fn fetch_singly(admin: &Admin, groups: &[&GroupListing], found: &mut ByGroup) {
    for chunk in groups.chunks(SINGLE_FETCHES_MAX) {
        let calls: Vec<_> = chunk.iter().map(|group| admin.committed_offsets(&group.id)).collect();
        let results = join_all(calls).await;
        for (group, committed) in chunk.iter().zip(results) {
            if committed.as_ref().err().is_none_or(hides_group) {
                let offsets = committed.into_iter().flatten().map(|(of, at)| (of, Some(at.offset.0)));
                found.insert(group.id.clone(), offsets.collect());
            }
        }
    }
}

async fn fetch_share_lags(admin: &Admin, groups: &[&GroupListing], found: &mut ByGroup) {
    for chunk in groups.chunks(SINGLE_FETCHES_MAX) {
        let calls: Vec<_> = chunk.iter().map(|group| admin.share_offsets(&group.id)).collect();
        let results = join_all(calls).await;
        for (group, offsets) in chunk.iter().zip(results) {
            if offsets.as_ref().err().is_none_or(hides_group) {
                let started = offsets.into_iter().flatten().map(|(of, offset)| (of, offset.ok()));
                let started =
                    started.filter(|(_, offset)| offset.is_none_or(|offset| offset.start.is_some()));
                let lags = started.map(|(of, offset)| (of, offset.and_then(|offset| offset.lag)));
                found.insert(group.id.clone(), lags.collect());
            }
        }
    }
}
