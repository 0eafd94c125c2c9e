//! Partition reassignments, leader elections and log directory moves.

use std::collections::BTreeMap;

use ottla_model::{NodeId, TopicPartition};
use ottla_protocol::api::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, ReassignablePartition,
    ReassignableTopic,
};
use ottla_protocol::api::alter_replica_log_dirs::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic, AlterReplicaLogDirsRequest,
};
use ottla_protocol::api::elect_leaders::{ElectLeadersRequest, ElectLeadersResponse, TopicPartitions};
use ottla_protocol::api::list_partition_reassignments::{
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse, ListPartitionReassignmentsTopics,
};

use super::{Admin, PartitionResults, by_topic, checked};
use crate::client::Target;
use crate::error::{Error, Result};

/// A partition reassignment in progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OngoingReassignment {
    /// All current replicas, including those being added.
    pub replicas: Vec<NodeId>,
    /// The replicas being added.
    pub adding: Vec<NodeId>,
    /// The replicas that will be removed once the new ones are in sync.
    pub removing: Vec<NodeId>,
}

/// The type of a leader election. The discriminants are Kafka's wire values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ElectionType {
    /// Elects the preferred (first) replica if it is in the ISR.
    Preferred = 0,
    /// Elects any live replica if the partition has no leader. Records may be lost.
    Unclean = 1,
}

/// Whether a reassignment may change a partition's replication factor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicationFactorChange {
    /// The new replica list determines the replication factor.
    Allowed,
    /// A reassignment that would change it fails with INVALID_REPLICATION_FACTOR. Brokers before 4.1 do not support
    /// this check; with them the call fails and no request is sent.
    Refused,
}

impl Admin {
    /// Starts reassigning each partition to the given replicas, or cancels its reassignment if the value is `None`.
    ///
    /// Returns once the reassignments have started; follow them with [`Self::list_partition_reassignments`]. Cancelling
    /// gives the result NO_REASSIGNMENT_IN_PROGRESS for a partition that is not being reassigned.
    pub async fn alter_partition_reassignments(
        &self,
        changes: &BTreeMap<TopicPartition, Option<Vec<NodeId>>>,
        replication_factor: ReplicationFactorChange,
    ) -> Result<PartitionResults> {
        let topics = by_topic(changes.keys()).into_iter().map(|(name, partitions)| ReassignableTopic {
            name: name.into(),
            partitions: partitions
                .into_iter()
                .map(|partition_index| ReassignablePartition {
                    partition_index,
                    replicas: changes[&TopicPartition::new(name, partition_index)]
                        .as_ref()
                        .map(|replicas| replicas.iter().map(|node| node.0).collect()),
                })
                .collect(),
        });
        let request = AlterPartitionReassignmentsRequest {
            timeout_ms: self.timeout_ms(),
            allow_replication_factor_change: replication_factor == ReplicationFactorChange::Allowed,
            topics: topics.collect(),
        };
        let check = |response: &AlterPartitionReassignmentsResponse| {
            Error::check(response.error_code, response.error_message.as_deref())
        };
        let response = self.request(Target::Controller, request, check).await?;
        let mut results = PartitionResults::new();
        for topic in response.responses {
            for partition in topic.partitions {
                let result = Error::check(partition.error_code, partition.error_message.as_deref());
                results.insert(TopicPartition::new(topic.name.as_str(), partition.partition_index), result);
            }
        }
        Ok(results)
    }

    /// Lists the reassignments in progress for the given partitions, or for all partitions if `None`.
    pub async fn list_partition_reassignments(
        &self,
        partitions: Option<&[TopicPartition]>,
    ) -> Result<BTreeMap<TopicPartition, OngoingReassignment>> {
        let topics = partitions.map(|partitions| {
            by_topic(partitions)
                .into_iter()
                .map(|(name, partition_indexes)| ListPartitionReassignmentsTopics {
                    name: name.into(),
                    partition_indexes,
                })
                .collect()
        });
        let request = ListPartitionReassignmentsRequest { timeout_ms: self.timeout_ms(), topics };
        let check = |response: &ListPartitionReassignmentsResponse| {
            Error::check(response.error_code, response.error_message.as_deref())
        };
        let response = self.request(Target::Controller, request, check).await?;
        let nodes = |ids: Vec<i32>| ids.into_iter().map(NodeId).collect();
        let mut ongoing = BTreeMap::new();
        for topic in response.topics {
            for partition in topic.partitions {
                let reassignment = OngoingReassignment {
                    replicas: nodes(partition.replicas),
                    adding: nodes(partition.adding_replicas),
                    removing: nodes(partition.removing_replicas),
                };
                ongoing.insert(
                    TopicPartition::new(topic.name.as_str(), partition.partition_index),
                    reassignment,
                );
            }
        }
        Ok(ongoing)
    }

    /// Elects leaders for the given partitions, or for all partitions that need an election if `None`.
    ///
    /// The result for a partition is ELECTION_NOT_NEEDED if it already has the desired leader.
    pub async fn elect_leaders(
        &self,
        kind: ElectionType,
        partitions: Option<&[TopicPartition]>,
    ) -> Result<PartitionResults> {
        let topic_partitions = partitions.map(|partitions| {
            by_topic(partitions)
                .into_iter()
                .map(|(topic, partitions)| TopicPartitions { topic: topic.into(), partitions })
                .collect()
        });
        let request = ElectLeadersRequest {
            election_type: kind as i8,
            topic_partitions,
            timeout_ms: self.timeout_ms(),
        };
        let check = |response: &ElectLeadersResponse| checked(response.error_code);
        let response = self.request(Target::Controller, request, check).await?;
        let mut results = PartitionResults::new();
        for topic in response.replica_election_results {
            for partition in topic.partition_result {
                let result = Error::check(partition.error_code, partition.error_message.as_deref());
                results.insert(TopicPartition::new(topic.topic.as_str(), partition.partition_id), result);
            }
        }
        Ok(results)
    }

    /// Moves replicas of a broker to the log directories with the given absolute paths. A replica that the broker does
    /// not have yet will be created in that directory.
    pub async fn alter_replica_log_dirs(
        &self,
        broker: NodeId,
        paths: &BTreeMap<TopicPartition, String>,
    ) -> Result<PartitionResults> {
        let mut by_path = BTreeMap::<&str, Vec<&TopicPartition>>::new();
        for (partition, path) in paths {
            by_path.entry(path).or_default().push(partition);
        }
        let dirs = by_path.into_iter().map(|(path, partitions)| AlterReplicaLogDir {
            path: path.into(),
            topics: by_topic(partitions)
                .into_iter()
                .map(|(name, partitions)| AlterReplicaLogDirTopic { name: name.into(), partitions })
                .collect(),
        });
        let request = AlterReplicaLogDirsRequest { dirs: dirs.collect() };
        let response = self.request(Target::Node(broker), request, |_| Ok(())).await?;
        let mut results = PartitionResults::new();
        for topic in response.results {
            for partition in topic.partitions {
                let place = TopicPartition::new(topic.topic_name.as_str(), partition.partition_index);
                results.insert(place, checked(partition.error_code));
            }
        }
        Ok(results)
    }
}
