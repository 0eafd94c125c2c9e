//! Reads a [`Snapshot`] with two requests to each broker, and a few more to one of them.

use std::time::Duration;

use futures_util::future::{join, join_all};
use ottla_balancer::{LocalOffsets, Rate, Snapshot, ThrottledReplicas};
use ottla_client::Admin;
use ottla_client::admin::{ConfigResourceType, OffsetSpec};
use ottla_model::{ErrorCode, NodeId, TopicPartition};
use ottla_protocol::ApiKey;
use ottla_protocol::api::describe_cluster::DescribeClusterRequest;
use ottla_protocol::api::describe_log_dirs::DescribeLogDirsRequest;
use ottla_protocol::api::metadata::MetadataRequest;

use super::requests::{self, call};
use crate::survey;
use crate::{Error, Result};

/// The first version of DescribeCluster that lists fenced brokers.
const FENCED_BROKERS_VERSION: i16 = 2;

/// A snapshot, and how it was read.
pub struct Taken {
    pub snapshot: Snapshot,
    /// The broker that supplied the metadata. It has reached the controller, so it is not cut off.
    pub witness: NodeId,
    /// The broker of each replica whose topic the metadata lacks: it is being deleted, or this client may not see it.
    pub unlisted: Vec<NodeId>,
}

pub async fn take(admin: &Admin, timeout: Duration) -> Result<Taken> {
    let (brokers, rates) = (requests::live_brokers(admin, timeout).await?, Rate::ALL.map(Rate::name));
    let describe = |id: NodeId| {
        let dirs = call(admin, id, DescribeLogDirsRequest { topics: None }, timeout);
        join(dirs, requests::describe_broker(admin, id, &rates, timeout))
    };
    let described = join_all(brokers.iter().copied().map(describe).collect::<Vec<_>>()).await;
    for (_, configs) in &described {
        // A plan without any sizes or rates would look like one for an idle cluster.
        if let Err(error) = configs
            && (error.is_authentication() || error.code() == Some(ErrorCode::ClusterAuthorizationFailed))
        {
            return Err(error.clone().into());
        }
    }
    let mut candidates: Vec<_> =
        described.iter().map(|(dirs, _)| dirs.is_err()).zip(brokers.clone()).collect();
    candidates.sort();
    let candidates: Vec<_> = candidates.into_iter().map(|(_, id)| id).collect();
    let read = |witness| read_topics(admin, witness, timeout);
    let (witness, snapshot) =
        requests::with_any(admin, &candidates, timeout, "reading the cluster", read).await?;
    let (mut snapshot, mut unlisted) = (snapshot.ok_or(Error::BalancerUnsupported(witness.0))?, Vec::new());
    let names: std::collections::HashSet<_> =
        snapshot.topics.values().map(|topic| topic.name.clone()).collect();
    for (id, (dirs, configs)) in brokers.into_iter().zip(described) {
        if let Some(dirs) = dirs.ok().filter(|it| it.error_code == 0 && !it.results.is_empty()) {
            snapshot.add_log_dirs(id, &dirs.results);
            let topics = dirs.results.iter().flat_map(|dir| &dir.topics);
            let others = topics.filter(|topic| !names.contains(topic.name.as_str()));
            unlisted.extend(others.flat_map(|topic| &topic.partitions).map(|_| id));
        }
        if let Ok(configs) = configs {
            snapshot.add_configs(&[configs]);
        }
    }
    Ok(Taken { snapshot, witness, unlisted })
}

/// Returns the registered brokers, or `None` if `witness` does not respond or is too old to list the fenced ones.
pub async fn registered(admin: &Admin, witness: NodeId, timeout: Duration) -> Option<Vec<NodeId>> {
    let client = admin.client();
    let version = client.within(timeout, "ApiVersions", client.version_of(witness, ApiKey::DescribeCluster));
    version.await.ok()?.filter(|version| *version >= FENCED_BROKERS_VERSION)?;
    let request = DescribeClusterRequest { include_fenced_brokers: true, ..Default::default() };
    let cluster = call(admin, witness, request, timeout).await.ok().filter(|it| it.error_code == 0)?;
    Some(cluster.brokers.iter().map(|broker| NodeId(broker.broker_id)).collect())
}

/// Reads all that any broker can report. Returns no snapshot if the broker is too old.
async fn read_topics(
    admin: &Admin,
    witness: NodeId,
    timeout: Duration,
) -> ottla_client::Result<(NodeId, Option<Snapshot>)> {
    let client = admin.client();
    let version = client.within(timeout, "ApiVersions", client.version_of(witness, ApiKey::DescribeCluster));
    if version.await? < Some(FENCED_BROKERS_VERSION) {
        return Ok((witness, None));
    }
    // In this order, a reassignment that ends in between shows its final replicas.
    let reassignments = requests::reassignments(admin, witness, timeout).await?;
    let request = DescribeClusterRequest { include_fenced_brokers: true, ..Default::default() };
    let cluster = call(admin, witness, request, timeout).await?;
    ottla_client::Error::check(cluster.error_code, cluster.error_message.as_deref())?;
    let request = MetadataRequest { topics: None, allow_auto_topic_creation: false, ..Default::default() };
    let metadata = call(admin, witness, request, timeout).await?;
    ottla_client::Error::check(metadata.error_code, None::<&str>)?;
    let mut snapshot = Snapshot::new(&cluster, &metadata);
    snapshot.add_reassignments(&reassignments);
    let names: Vec<&str> = snapshot.topics.values().map(|topic| &*topic.name).collect();
    let topics = (ConfigResourceType::Topic, &names[..]);
    let lists = requests::describe(admin, witness, topics, &ThrottledReplicas::NAMES, timeout).await?;
    snapshot.add_configs(&lists);
    Ok((witness, Some(snapshot)))
}

/// Adds the offsets from which the loop derives the rates of bytes in.
pub async fn add_offsets(admin: &Admin, snapshot: &mut Snapshot, timeout: Duration) {
    let metadata = admin.client().metadata();
    let topics: Vec<_> = snapshot.topics.values().map(|topic| topic.name.clone()).collect();
    let offsets = |spec| survey::offsets(admin, &metadata, &topics, spec, timeout);
    let (starts, ends) = join(offsets(OffsetSpec::EarliestLocal), offsets(OffsetSpec::Latest)).await;
    for topic in snapshot.topics.values_mut() {
        for (index, partition) in &mut topic.partitions {
            let of = TopicPartition::new(topic.name.clone(), *index);
            let both = starts.get(&of).zip(ends.get(&of));
            partition.offsets = both.map(|(&start, &end)| LocalOffsets { start, end });
        }
    }
}
