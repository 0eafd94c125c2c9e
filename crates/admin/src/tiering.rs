//! The state of tiered storage: each broker's object store, and the local and remote part of each partition.
//!
//! Ottla's brokers report it through a private API. Of other brokers, only the offsets that ListOffsets returns are
//! known. As in [`survey`](crate::survey), a value that is missing is unknown, not zero.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all};
use ottla_client::admin::{ConfigResourceType, OffsetSpec};
use ottla_client::metadata::{Metadata, TopicMetadata};
use ottla_client::{Admin, Client, Error, Result, Target};
use ottla_model::{NodeId, TopicPartition};
pub use ottla_protocol::api::describe_backup::DescribeBackupResponse;
use ottla_protocol::api::describe_configs::{DescribeConfigsRequest, DescribeConfigsResource};
pub use ottla_protocol::api::describe_tiering::ExtendedTieringStore;
use ottla_protocol::api::describe_tiering::{
    ExtendedDescribeTieringRequest, ExtendedDescribeTieringResponse,
};

use crate::selection;

/// The topic config that turns tiering on.
pub const ENABLE: &str = "remote.storage.enable";

/// What the brokers have reported about tiered storage.
#[derive(Clone, Debug, Default)]
pub struct Tiers {
    /// The store as each broker sees it. Empty without DESCRIBE on the cluster.
    pub stores: BTreeMap<NodeId, ExtendedTieringStore>,
    /// Each broker's part of the backup. Only a health check fills it.
    pub backups: BTreeMap<NodeId, DescribeBackupResponse>,
    /// Why the segments of a replica are not being copied or deleted.
    pub problems: BTreeMap<(TopicPartition, NodeId), String>,
    partitions: BTreeMap<TopicPartition, PartitionTier>,
    /// The topics that are known to be tiered.
    tiered: BTreeSet<Arc<str>>,
    /// The brokers that do not serve the private API.
    unsupported: BTreeSet<NodeId>,
}

/// A tiered partition as its leader sees it. `None` is unknown.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartitionTier {
    /// The first offset on the leader's disk.
    pub local_start: Option<i64>,
    /// The last offset in the store. Also `None` if nothing has been copied yet.
    pub last_tiered: Option<i64>,
    /// The size of the leader's local segments.
    pub local_bytes: Option<i64>,
    /// The size of the segments in the store, some of which are local too.
    pub remote_bytes: Option<i64>,
    /// The number of closed segments that have not been copied yet.
    pub lag_segments: Option<i64>,
    /// The size of those segments.
    pub lag_bytes: Option<i64>,
    /// Why tiering does not proceed: the leader's problem, the outage of its store, or a follower's problem.
    pub problem: Option<String>,
}

impl Tiers {
    /// Describes the stores of all live brokers, and those of `topics` that are tiered.
    pub async fn fetch(admin: &Admin, metadata: &Metadata, topics: &[Arc<str>], timeout: Duration) -> Self {
        let topics = Some(topics.iter().map(|name| (&**name).into()).collect());
        let (client, request) =
            (admin.client(), ExtendedDescribeTieringRequest { topics, problems_only: false });
        let mut calls = Vec::new();
        for id in metadata.brokers.keys() {
            calls.push(client.within(timeout, "DescribeTiering", describe(client, *id, request.clone())));
        }
        let (responses, mut tiers) = (join_all(calls).await, Self::default());
        for (id, response) in metadata.brokers.keys().zip(responses) {
            match response {
                Ok(response) => tiers.add(*id, response),
                Err(error) if error.is_unsupported() => drop(tiers.unsupported.insert(*id)),
                Err(_) => {}
            }
        }
        tiers
    }

    /// As [`Self::fetch`], for topics that are known to be tiered. Looks up the offsets of the partitions whose leader
    /// does not serve the private API, which may take `timeout` again.
    pub async fn of_tiered(
        admin: &Admin,
        metadata: &Metadata,
        topics: &[Arc<str>],
        timeout: Duration,
    ) -> Self {
        if topics.is_empty() {
            return Self::default();
        }
        let mut tiers = Self::fetch(admin, metadata, topics, timeout).await;
        tiers.tiered.extend(topics.iter().cloned());
        let mut by_leader = BTreeMap::<NodeId, Vec<TopicPartition>>::new();
        for topic in topics.iter().filter_map(|name| metadata.topic(name)) {
            for (of, partition) in selection::partitions_of(topic).zip(&topic.partitions) {
                if let Some(leader) = partition.leader.filter(|id| tiers.unsupported.contains(id)) {
                    by_leader.entry(leader).or_default().push(of);
                }
            }
        }
        let calls: Vec<_> = by_leader.values().map(|led| from_offsets(admin, led, timeout)).collect();
        tiers.partitions.extend(join_all(calls).await.into_iter().flatten());
        tiers
    }

    /// Describes one topic that may or may not be tiered, with what Apache Kafka can report too.
    pub async fn of_topic(admin: &Admin, metadata: &Metadata, topic: &Arc<str>, timeout: Duration) -> Self {
        let topics = std::slice::from_ref(topic);
        match is_enabled(admin.client(), topic, timeout).await {
            Some(true) => Self::of_tiered(admin, metadata, topics, timeout).await,
            Some(false) => Self::default(),
            None => Self::fetch(admin, metadata, topics, timeout).await,
        }
    }

    /// Adds the response of one broker.
    pub fn add(&mut self, broker: NodeId, response: ExtendedDescribeTieringResponse) {
        let outage = response.store.as_ref().and_then(|store| {
            let state = if store.is_split { "left unchanged" } else { "unavailable" };
            Some(format!("the object store is {state}: {}", store.outage.as_ref()?))
        });
        self.stores.extend(response.store.map(|store| (broker, store)));
        for topic in response.topics {
            let name: Arc<str> = topic.name.as_str().into();
            for replica in topic.partitions {
                let of = TopicPartition::new(name.clone(), replica.partition_index);
                let (remote, problem) = (replica.remote.as_ref(), replica.problem.map(String::from));
                self.problems.extend(problem.clone().map(|problem| ((of.clone(), broker), problem)));
                if replica.is_leader {
                    let tier = PartitionTier {
                        local_start: Some(replica.local_start_offset),
                        last_tiered: remote.map(|it| it.last_tiered_offset).filter(|offset| *offset >= 0),
                        local_bytes: Some(replica.local_bytes),
                        remote_bytes: remote.map(|it| it.bytes),
                        lag_segments: remote.map(|it| it.lag_segments.into()),
                        lag_bytes: remote.map(|it| it.lag_bytes),
                        problem: problem.or_else(|| outage.clone()),
                    };
                    self.partitions.insert(of, tier);
                }
            }
            self.tiered.insert(name);
        }
    }

    /// Returns whether a topic is known to be tiered.
    pub fn is_tiered(&self, topic: &str) -> bool {
        self.tiered.contains(topic)
    }

    /// Returns what is known about a partition.
    pub fn partition(&self, of: &TopicPartition) -> PartitionTier {
        let mut tier = self.partitions.get(of).cloned().unwrap_or_default();
        let mut replicas =
            self.problems.range((of.clone(), NodeId(i32::MIN))..=(of.clone(), NodeId(i32::MAX)));
        let of_follower = replicas.next().map(|((_, broker), cause)| format!("on broker {broker}: {cause}"));
        tier.problem = tier.problem.or(of_follower);
        tier
    }

    /// Returns the sum of a figure over a topic's partitions, if it is known for each.
    pub fn sum(&self, topic: &TopicMetadata, figure: impl Fn(&PartitionTier) -> Option<i64>) -> Option<i64> {
        selection::partitions_of(topic).map(|of| figure(self.partitions.get(&of)?)).sum()
    }
}

/// Sends one request to a broker. One that has no tiered storage, or is not Ottla, fails with UNSUPPORTED_VERSION.
pub(crate) async fn describe(
    client: &Client,
    broker: NodeId,
    request: ExtendedDescribeTieringRequest,
) -> Result<ExtendedDescribeTieringResponse> {
    let response = client.call_private(Target::Node(broker), request).await?;
    Error::check(response.error_code, None::<&str>).map(|()| response)
}

/// Returns the topic's [`ENABLE`], or `None` if that cannot be read.
async fn is_enabled(client: &Client, topic: &str, timeout: Duration) -> Option<bool> {
    let resource = DescribeConfigsResource {
        resource_type: ConfigResourceType::Topic as i8,
        resource_name: topic.into(),
        configuration_keys: Some(vec![ENABLE.into()]),
    };
    let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
    let response = client.within(timeout, "DescribeConfigs", client.call(Target::Any, request)).await.ok()?;
    let result = response.results.into_iter().find(|result| result.error_code == 0)?;
    Some(result.configs.iter().any(|config| config.value.as_deref() == Some("true")))
}

/// Returns what ListOffsets reports about the partitions of one leader.
async fn from_offsets(
    admin: &Admin,
    partitions: &[TopicPartition],
    timeout: Duration,
) -> Vec<(TopicPartition, PartitionTier)> {
    let (starts, lasts) = join(
        offsets(admin, partitions, OffsetSpec::EarliestLocal, timeout),
        offsets(admin, partitions, OffsetSpec::LatestTiered, timeout),
    )
    .await;
    let tier = |of: &TopicPartition| {
        let (local_start, last_tiered) = (starts.get(of).copied(), lasts.get(of).copied());
        (of.clone(), PartitionTier { local_start, last_tiered, ..PartitionTier::default() })
    };
    partitions.iter().map(tier).collect()
}

/// Uses the admin client, which checks the broker's version. An older broker would take `spec` for a timestamp.
async fn offsets(
    admin: &Admin,
    partitions: &[TopicPartition],
    spec: OffsetSpec,
    timeout: Duration,
) -> BTreeMap<TopicPartition, i64> {
    let listing = async { Ok(admin.list_offsets(partitions, spec).await) };
    let found = admin.client().within(timeout, "ListOffsets", listing).await.unwrap_or_default();
    found.into_iter().filter_map(|(of, found)| Some((of, found.ok()??.offset.0))).collect()
}
