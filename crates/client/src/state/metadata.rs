//! Cluster metadata: brokers, topics and partition leaders. Each update produces a new immutable snapshot.
//!
//! For a given topic id, a partition's leader epoch never decreases, whichever broker responded (KIP-320, KIP-516,
//! KIP-951). Brokers before 2.8 report no topic ids, so their latest response always applies.

use std::collections::BTreeMap;
use std::sync::Arc;

use hashbrown::{HashMap, HashSet};
use ottla_model::{ErrorCode, LeaderEpoch, NodeId, Uuid};
use ottla_protocol::api::describe_cluster::DescribeClusterResponse;
use ottla_protocol::api::metadata::{MetadataResponse, MetadataResponsePartition, MetadataResponseTopic};

/// A broker and its advertised address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broker {
    /// The broker's `node.id`.
    pub id: NodeId,
    /// The advertised host name or IP address.
    pub host: Arc<str>,
    /// The advertised port of the listener from which the metadata was fetched.
    pub port: u16,
    /// The broker's `broker.rack`, if set.
    pub rack: Option<Arc<str>>,
}

/// The last known metadata of a topic.
#[derive(Clone, Debug, PartialEq)]
pub struct TopicMetadata {
    /// The topic name.
    pub name: Arc<str>,
    /// The topic id, or [`Uuid::ZERO`] if the broker does not support topic ids.
    pub id: Uuid,
    /// Whether the topic is internal, like `__consumer_offsets`.
    pub is_internal: bool,
    /// The topic-level error, if any. `partitions` may then be empty.
    pub error: Option<ErrorCode>,
    /// The partitions, indexed by partition number.
    pub partitions: Vec<PartitionMetadata>,
}

/// The last known metadata of a partition. The default value describes a partition that does not exist.
#[derive(Clone, Debug, PartialEq)]
pub struct PartitionMetadata {
    /// The leader, or `None` if the partition has none.
    pub leader: Option<NodeId>,
    /// The leader epoch, which increases with each leader change. [`LeaderEpoch::NONE`] from brokers before 2.4.
    pub leader_epoch: LeaderEpoch,
    /// All replicas. The first is the preferred leader.
    pub replicas: Vec<NodeId>,
    /// The in-sync replicas.
    pub isr: Vec<NodeId>,
    /// The replicas whose broker is down or whose log directory has failed.
    pub offline: Vec<NodeId>,
    /// The partition-level error, if any, such as LEADER_NOT_AVAILABLE.
    pub error: Option<ErrorCode>,
}

impl Default for PartitionMetadata {
    fn default() -> Self {
        let (replicas, isr, offline) = Default::default();
        let error = Some(ErrorCode::UnknownTopicOrPartition);
        Self { leader: None, leader_epoch: LeaderEpoch::NONE, replicas, isr, offline, error }
    }
}

/// A partition's new leader, as reported in a produce or fetch response (KIP-951).
#[derive(Clone, Debug)]
pub(crate) struct LeaderHint<'a> {
    pub topic: &'a str,
    pub partition: i32,
    pub leader: NodeId,
    pub epoch: LeaderEpoch,
    /// The leader's address, if the response included it.
    pub endpoint: Option<Broker>,
}

/// A snapshot of the cluster's metadata.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Metadata {
    /// The cluster id, or `None` before the first response.
    pub cluster_id: Option<Arc<str>>,
    /// The node to which requests for the controller are sent. A broker forwards them to the active controller.
    pub controller: Option<NodeId>,
    /// The live brokers. With `bootstrap.controllers`, the controllers instead.
    pub brokers: BTreeMap<NodeId, Broker>,
    /// The requested topics by name, including those for which the cluster returned an error.
    pub topics: HashMap<Arc<str>, Arc<TopicMetadata>, foldhash::fast::RandomState>,
}

impl Metadata {
    /// Returns a topic by name, or `None` if it is not in this snapshot.
    pub fn topic(&self, name: &str) -> Option<&Arc<TopicMetadata>> {
        self.topics.get(name)
    }

    /// Returns a topic by id. This is a linear search.
    pub fn topic_by_id(&self, id: Uuid) -> Option<&Arc<TopicMetadata>> {
        self.topics.values().find(|topic| topic.id == id && !id.is_zero())
    }

    /// Returns a partition, or `None` if the topic or the partition is unknown.
    pub fn partition(&self, topic: &str, partition: i32) -> Option<&PartitionMetadata> {
        self.topic(topic)?.partitions.get(usize::try_from(partition).ok()?)
    }

    /// Returns a live broker by id.
    pub fn broker(&self, id: NodeId) -> Option<&Broker> {
        self.brokers.get(&id)
    }

    /// Returns the snapshot after a response. Brokers are replaced. Only the topics in `wanted` are kept, unchanged if
    /// the response omits them. `None` means that the response covers all topics.
    #[must_use]
    pub(crate) fn updated(&self, response: &MetadataResponse, wanted: Option<&HashSet<Arc<str>>>) -> Self {
        let is_wanted = |name: &str| wanted.is_none_or(|wanted| wanted.contains(name));
        let stays = |name: &str| wanted.is_some_and(|wanted| wanted.contains(name));
        let brokers = response.brokers.iter().map(|broker| {
            let id = NodeId(broker.node_id);
            let rack = broker.rack.as_ref().map(|rack| Arc::from(rack.as_str()));
            (id, Broker { id, host: broker.host.as_str().into(), port: broker.port as u16, rack })
        });
        let mut next = Self {
            cluster_id: response.cluster_id.as_ref().map(|id| Arc::from(id.as_str())),
            controller: (response.controller_id >= 0).then_some(NodeId(response.controller_id)),
            brokers: brokers.collect(),
            topics: self.topics.iter().filter(|(name, _)| stays(name)).map(clone_pair).collect(),
        };
        for topic in &response.topics {
            let Some(name) = topic.name.as_ref().filter(|name| is_wanted(name)) else { continue };
            let name: Arc<str> = self
                .topics
                .get_key_value(name.as_str())
                .map_or_else(|| name.as_str().into(), |(name, _)| name.clone());
            let known = self.topics.get(&name);
            next.topics.insert(name.clone(), Arc::new(merge(name, known.map(|known| &**known), topic)));
        }
        next
    }

    /// A snapshot of the controllers, which stand in place of brokers.
    pub(crate) fn of_controllers(response: &DescribeClusterResponse) -> Self {
        let brokers = response.brokers.iter().map(|node| {
            let id = NodeId(node.broker_id);
            (id, Broker { id, host: node.host.as_str().into(), port: node.port as u16, rack: None })
        });
        Self {
            cluster_id: Some(response.cluster_id.as_str().into()),
            controller: (response.controller_id >= 0).then_some(NodeId(response.controller_id)),
            brokers: brokers.collect(),
            topics: Default::default(),
        }
    }

    /// Returns the snapshot with a partition's new leader (KIP-951), or `None` if the hint is stale or unusable.
    #[must_use]
    pub(crate) fn with_leader(&self, hint: &LeaderHint<'_>) -> Option<Self> {
        let LeaderHint { topic, partition, leader, epoch, ref endpoint } = *hint;
        let known = self.partition(topic, partition)?;
        let reachable = endpoint.is_some() || self.brokers.contains_key(&leader);
        if epoch <= known.leader_epoch || !leader.is_some() || !reachable {
            return None;
        }
        let mut next = self.clone();
        let entry = Arc::make_mut(next.topics.get_mut(topic)?);
        let partition = entry.partitions.get_mut(usize::try_from(partition).ok()?)?;
        partition.leader = Some(leader);
        partition.leader_epoch = epoch;
        partition.error = None;
        if let Some(endpoint) = endpoint {
            next.brokers.insert(leader, endpoint.clone());
        }
        Some(next)
    }
}

fn clone_pair((name, topic): (&Arc<str>, &Arc<TopicMetadata>)) -> (Arc<str>, Arc<TopicMetadata>) {
    (Arc::clone(name), Arc::clone(topic))
}

fn merge(name: Arc<str>, known: Option<&TopicMetadata>, topic: &MetadataResponseTopic) -> TopicMetadata {
    let error = ErrorCode::from_wire(topic.error_code);
    // The epochs of a recreated topic start from the beginning. Without an id, any topic may have been recreated.
    let known = known.filter(|known| known.id == topic.topic_id && !known.id.is_zero());
    let mut partitions: Vec<PartitionMetadata> = Vec::new();
    for partition in &topic.partitions {
        let Ok(index) = usize::try_from(partition.partition_index) else { continue };
        // Partition numbers are dense, so one beyond the length of the list is invalid.
        if index >= topic.partitions.len() {
            continue;
        }
        if partitions.len() <= index {
            partitions.resize_with(index + 1, PartitionMetadata::default);
        }
        let known = known.and_then(|known| known.partitions.get(index));
        partitions[index] = merge_partition(known, partition);
    }
    TopicMetadata {
        name,
        id: topic.topic_id,
        is_internal: topic.is_internal,
        error: (error != ErrorCode::None).then_some(error),
        partitions,
    }
}

fn merge_partition(
    known: Option<&PartitionMetadata>,
    partition: &MetadataResponsePartition,
) -> PartitionMetadata {
    let epoch = LeaderEpoch(partition.leader_epoch);
    if let Some(known) = known
        && epoch.is_some()
        && epoch < known.leader_epoch
    {
        return known.clone();
    }
    let error = ErrorCode::from_wire(partition.error_code);
    let nodes = |ids: &[i32]| ids.iter().copied().map(NodeId).collect();
    PartitionMetadata {
        leader: (partition.leader_id >= 0).then_some(NodeId(partition.leader_id)),
        leader_epoch: epoch,
        replicas: nodes(&partition.replica_nodes),
        isr: nodes(&partition.isr_nodes),
        offline: nodes(&partition.offline_replicas),
        error: (error != ErrorCode::None).then_some(error),
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::api::metadata::MetadataResponseBroker;

    use super::*;

    fn response(id: u128, epoch: i32, leader: i32) -> MetadataResponse {
        let broker = |node_id| MetadataResponseBroker { node_id, host: "h".into(), port: 9092, rack: None };
        let partition =
            MetadataResponsePartition { leader_id: leader, leader_epoch: epoch, ..Default::default() };
        let topic = MetadataResponseTopic {
            name: Some("t".into()),
            topic_id: Uuid::from_u128(id),
            partitions: vec![partition],
            ..Default::default()
        };
        MetadataResponse { brokers: vec![broker(1), broker(2)], topics: vec![topic], ..Default::default() }
    }

    fn leader(metadata: &Metadata) -> (i32, i32) {
        let partition = metadata.partition("t", 0).unwrap();
        (partition.leader.unwrap().0, partition.leader_epoch.0)
    }

    #[test]
    fn epochs_never_go_back_within_a_topic_id() {
        let metadata = Metadata::default().updated(&response(7, 5, 1), None);
        assert_eq!(leader(&metadata), (1, 5));
        assert_eq!(leader(&metadata.updated(&response(7, 4, 2), None)), (1, 5));
        assert_eq!(leader(&metadata.updated(&response(7, 6, 2), None)), (2, 6));
        assert_eq!(leader(&metadata.updated(&response(8, 0, 2), None)), (2, 0));
    }

    #[test]
    fn lower_epoch_applies_to_a_topic_without_an_id() {
        let metadata = Metadata::default().updated(&response(0, 5, 1), None);
        assert_eq!(leader(&metadata.updated(&response(0, 0, 2), None)), (2, 0));
    }

    #[test]
    fn topics_are_kept_while_wanted_and_not_known_to_be_deleted() {
        let metadata = Metadata::default().updated(&response(7, 5, 1), None);
        let nothing = MetadataResponse::default();
        assert!(metadata.updated(&nothing, Some(&HashSet::from_iter(["t".into()]))).topic("t").is_some());
        assert!(metadata.updated(&response(7, 6, 2), Some(&HashSet::new())).topics.is_empty());
        assert!(metadata.updated(&nothing, None).topics.is_empty());
    }

    #[test]
    fn leader_hint_applies_only_if_newer_and_reachable() {
        let metadata = Metadata::default().updated(&response(7, 5, 1), None);
        let hint = |partition, leader, epoch, endpoint| LeaderHint {
            topic: "t",
            partition,
            leader: NodeId(leader),
            epoch: LeaderEpoch(epoch),
            endpoint,
        };
        assert_eq!(metadata.with_leader(&hint(0, 2, 5, None)), None);
        assert_eq!(metadata.with_leader(&hint(0, 3, 6, None)), None);
        assert_eq!(metadata.with_leader(&hint(1, 2, 6, None)), None);
        let endpoint = Broker { id: NodeId(3), host: "new".into(), port: 1, rack: None };
        let next = metadata.with_leader(&hint(0, 3, 6, Some(endpoint))).unwrap();
        assert_eq!(leader(&next), (3, 6));
        assert_eq!(&*next.broker(NodeId(3)).unwrap().host, "new");
        assert_eq!(leader(&next.updated(&response(7, 5, 1), None)), (3, 6));
    }

    #[test]
    fn response_with_huge_partition_index_allocates_nothing() {
        let mut absurd = response(7, 5, 1);
        absurd.topics[0].partitions[0].partition_index = i32::MAX;
        assert!(Metadata::default().updated(&absurd, None).topic("t").unwrap().partitions.is_empty());
    }
}
