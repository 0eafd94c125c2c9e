//! Builds a snapshot from the responses of Kafka's protocol.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_model::{ConfigResourceType, NodeId, Uuid};
use ottla_protocol::api::describe_cluster::DescribeClusterResponse;
use ottla_protocol::api::describe_configs::DescribeConfigsResult;
use ottla_protocol::api::describe_log_dirs::DescribeLogDirsResult;
use ottla_protocol::api::list_partition_reassignments::OngoingTopicReassignment;
use ottla_protocol::api::metadata::{MetadataResponse, MetadataResponsePartition};

use crate::snapshot::{
    Broker, LogDir, Partition, Rate, ReplicaList, ReplicaLog, Snapshot, ThrottledReplicas, Topic,
};

/// The `ConfigSource` of a config that is set dynamically for one broker.
const DYNAMIC_BROKER_CONFIG: i8 = 2;

impl Snapshot {
    /// Starts a snapshot from DescribeCluster, with the fenced brokers, and from the Metadata of all topics.
    ///
    /// Request the metadata after the reassignments. A reassignment that finished in between would otherwise look like
    /// a partition with an additional replica.
    pub fn new(cluster: &DescribeClusterResponse, metadata: &MetadataResponse) -> Self {
        let brokers = cluster.brokers.iter().map(|broker| {
            let rack = broker.rack.as_ref().map(|rack| rack.as_str().to_owned());
            (NodeId(broker.broker_id), Broker { rack, is_fenced: broker.is_fenced, ..Default::default() })
        });
        let partition = |it: &MetadataResponsePartition| {
            let (replicas, isr) = (ids(&it.replica_nodes), ids(&it.isr_nodes));
            let leader = Some(NodeId(it.leader_id)).filter(|id| id.is_some());
            (it.partition_index, Partition { replicas, isr, leader, ..Default::default() })
        };
        let topics = metadata.topics.iter().filter(|topic| topic.error_code == 0).filter_map(|topic| {
            let name = topic.name.as_ref()?.as_str().into();
            let partitions = topic.partitions.iter().map(partition).collect();
            Some((topic.topic_id, Topic { name, partitions, throttled: None }))
        });
        Self { brokers: brokers.collect(), topics: topics.collect() }
    }

    /// Adds the reassignments in progress. Their replicas, which come from the controller, replace the metadata's.
    pub fn add_reassignments(&mut self, topics: &[OngoingTopicReassignment]) {
        let by_name = self.ids_by_name();
        for listed in topics {
            let Some(topic) = self.topic_named(&by_name, listed.name.as_str()) else { continue };
            for ongoing in &listed.partitions {
                if let Some(partition) = topic.partitions.get_mut(&ongoing.partition_index) {
                    partition.replicas = ids(&ongoing.replicas);
                    partition.adding = ids(&ongoing.adding_replicas);
                    partition.removing = ids(&ongoing.removing_replicas);
                }
            }
        }
    }

    /// Adds a broker's log directories with their replicas. A response without directories leaves them unknown.
    pub fn add_log_dirs(&mut self, broker: NodeId, dirs: &[DescribeLogDirsResult]) {
        let Some(described) = self.brokers.get_mut(&broker).filter(|_| !dirs.is_empty()) else { return };
        // An index must mean the same directory in every snapshot.
        let mut dirs = Vec::from_iter(dirs);
        dirs.sort_by_key(|dir| dir.log_dir.as_str());
        let log_dirs = dirs.iter().map(|dir| LogDir {
            path: dir.log_dir.as_str().to_owned(),
            total_bytes: dir.total_bytes.try_into().ok(),
            usable_bytes: dir.usable_bytes.try_into().ok(),
            is_offline: dir.error_code != 0,
            is_cordoned: dir.is_cordoned,
        });
        described.log_dirs = Some(log_dirs.collect());
        let by_name = self.ids_by_name();
        for (dir, listed) in
            dirs.iter().enumerate().flat_map(|(at, dir)| dir.topics.iter().map(move |it| (at, it)))
        {
            let Some(topic) = self.topic_named(&by_name, listed.name.as_str()) else { continue };
            for log in &listed.partitions {
                if let Some(partition) = topic.partitions.get_mut(&log.partition_index) {
                    let bytes = log.partition_size.try_into().unwrap_or(0);
                    partition.logs.push(ReplicaLog { broker, dir, bytes, is_future: log.is_future_key });
                }
            }
        }
    }

    /// Adds the throttle rates of brokers and the throttle lists of topics. A result with an error leaves them unknown.
    pub fn add_configs(&mut self, results: &[DescribeConfigsResult]) {
        let mut by_name = None;
        for result in results.iter().filter(|result| result.error_code == 0) {
            let name = result.resource_name.as_str();
            let config = |name: &str| result.configs.iter().find(|config| config.name.as_str() == name);
            match ConfigResourceType::from_number(result.resource_type) {
                Some(ConfigResourceType::Broker) => {
                    let rate = |rate: Rate| {
                        let set =
                            config(rate.name()).filter(|it| it.config_source == DYNAMIC_BROKER_CONFIG)?;
                        // A rate that is hidden is still somebody's rate.
                        Some((
                            rate,
                            set.value.as_ref().and_then(|it| it.as_str().parse().ok()).unwrap_or(u64::MAX),
                        ))
                    };
                    if let Some(broker) = name.parse().ok().and_then(|id| self.brokers.get_mut(&NodeId(id))) {
                        broker.rates = Some(Rate::ALL.into_iter().filter_map(rate).collect());
                    }
                }
                Some(ConfigResourceType::Topic) => {
                    let [leaders, followers] = ThrottledReplicas::NAMES.map(|name| {
                        ReplicaList::parse(
                            config(name).and_then(|it| it.value.as_ref()).map_or("", |it| it.as_str()),
                        )
                    });
                    let by_name = by_name.get_or_insert_with(|| self.ids_by_name());
                    if let Some(topic) = self.topic_named(by_name, name) {
                        topic.throttled = Some(ThrottledReplicas { leaders, followers });
                    }
                }
                _ => {}
            }
        }
    }

    fn ids_by_name(&self) -> BTreeMap<Arc<str>, Uuid> {
        self.topics.iter().map(|(id, topic)| (topic.name.clone(), *id)).collect()
    }

    fn topic_named(&mut self, ids: &BTreeMap<Arc<str>, Uuid>, name: &str) -> Option<&mut Topic> {
        self.topics.get_mut(ids.get(name)?)
    }
}

fn ids(brokers: &[i32]) -> Vec<NodeId> {
    brokers.iter().copied().map(NodeId).collect()
}
