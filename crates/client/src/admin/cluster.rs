//! Cluster operations: brokers, the metadata quorum and log directories.

use std::collections::BTreeMap;

use ottla_model::{NodeId, Uuid};
use ottla_protocol::api::add_raft_voter::{AddRaftVoterRequest, AddRaftVoterResponse, Listener};
use ottla_protocol::api::describe_cluster::{
    DescribeClusterBroker, DescribeClusterRequest, DescribeClusterResponse,
};
use ottla_protocol::api::describe_log_dirs::{DescribeLogDirsRequest, DescribeLogDirsResponse};
use ottla_protocol::api::describe_quorum::{
    DescribeQuorumRequest, DescribeQuorumRequestPartitionData, DescribeQuorumRequestTopicData,
    DescribeQuorumResponse, DescribeQuorumResponsePartitionData, Listener as QuorumListener,
};
use ottla_protocol::api::metadata::{MetadataRequest, MetadataResponse};
use ottla_protocol::api::remove_raft_voter::{RemoveRaftVoterRequest, RemoveRaftVoterResponse};
use ottla_protocol::api::unregister_broker::{UnregisterBrokerRequest, UnregisterBrokerResponse};

use super::{Admin, checked, missing};
use crate::client::{Peers, Target};
use crate::error::{Error, Result};

/// The DescribeCluster response: cluster id, controller id and nodes.
pub type ClusterDescription = DescribeClusterResponse;
/// The state of the metadata quorum, as reported by its leader.
pub type QuorumDescription = DescribeQuorumResponsePartitionData;
/// A listener of a controller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VoterEndpoint {
    /// The listener name, such as `CONTROLLER`.
    pub listener: String,
    /// The host name or IP address.
    pub host: String,
    /// The TCP port.
    pub port: u16,
}
/// A log directory of a broker, with the replicas that it stores.
pub type LogDir = ottla_protocol::api::describe_log_dirs::DescribeLogDirsResult;

impl Admin {
    /// Returns the controller id and the brokers, which include the fenced ones from Apache Kafka 4.0 on. With
    /// `bootstrap.controllers`, returns the controllers instead of the brokers.
    pub async fn describe_cluster(&self) -> Result<ClusterDescription> {
        let (endpoint_type, include_fenced_brokers) = match self.client.peers() {
            Peers::Brokers => (1, true),
            Peers::Controllers => (2, false),
        };
        let request = DescribeClusterRequest { endpoint_type, include_fenced_brokers, ..Default::default() };
        let check = |response: &DescribeClusterResponse| {
            Error::check(response.error_code, response.error_message.as_deref())
        };
        match self.request(Target::Any, request, check).await {
            Err(error) if error.is_unsupported() && self.client.peers() == Peers::Brokers => {
                self.describe_cluster_from_metadata().await
            }
            described => described,
        }
    }

    /// Describes a cluster whose brokers predate DescribeCluster, which came with Apache Kafka 2.8.
    async fn describe_cluster_from_metadata(&self) -> Result<ClusterDescription> {
        let request = MetadataRequest { topics: Some(Vec::new()), ..Default::default() };
        let check = |response: &MetadataResponse| checked(response.error_code);
        let response = self.request(Target::Any, request, check).await?;
        let brokers = response.brokers.into_iter().map(|broker| DescribeClusterBroker {
            broker_id: broker.node_id,
            host: broker.host,
            port: broker.port,
            rack: broker.rack,
            is_fenced: false,
        });
        Ok(ClusterDescription {
            cluster_id: response.cluster_id.unwrap_or_default(),
            controller_id: response.controller_id,
            brokers: brokers.collect(),
            ..Default::default()
        })
    }

    /// Returns the leader, voters and observers of the metadata quorum.
    pub async fn describe_quorum(&self) -> Result<QuorumDescription> {
        let response = self.request_quorum().await?;
        response.topics.into_iter().flat_map(|topic| topic.partitions).next().map_or_else(missing, Ok)
    }

    /// Returns the controller listeners of each quorum node, as far as the quorum leader knows them. Controllers before
    /// Apache Kafka 3.9 report none.
    pub async fn describe_quorum_endpoints(&self) -> Result<BTreeMap<NodeId, Vec<VoterEndpoint>>> {
        let endpoints = |listeners: Vec<QuorumListener>| {
            let endpoint = |listener: QuorumListener| VoterEndpoint {
                listener: listener.name.as_str().to_owned(),
                host: listener.host.as_str().to_owned(),
                port: listener.port,
            };
            listeners.into_iter().map(endpoint).collect()
        };
        let nodes = self.request_quorum().await?.nodes;
        Ok(nodes.into_iter().map(|node| (NodeId(node.node_id), endpoints(node.listeners))).collect())
    }

    async fn request_quorum(&self) -> Result<DescribeQuorumResponse> {
        let partition = DescribeQuorumRequestPartitionData { partition_index: 0 };
        let topic = DescribeQuorumRequestTopicData {
            topic_name: "__cluster_metadata".into(),
            partitions: vec![partition],
        };
        let check = |response: &DescribeQuorumResponse| {
            Error::check(response.error_code, response.error_message.as_deref())?;
            let partition = response.topics.first().and_then(|topic| topic.partitions.first());
            partition.map_or_else(missing, |partition| checked(partition.error_code))
        };
        self.request(Target::Controller, DescribeQuorumRequest { topics: vec![topic] }, check).await
    }

    /// Returns the log directories of a broker.
    pub async fn describe_log_dirs(&self, broker: NodeId) -> Result<Vec<LogDir>> {
        let check = |response: &DescribeLogDirsResponse| checked(response.error_code);
        let response = self.request(Target::Node(broker), DescribeLogDirsRequest::default(), check).await?;
        Ok(response.results)
    }

    /// Adds a controller to the quorum's voters (KIP-853). The controller must already be replicating the metadata log.
    /// `directory` is the id of its metadata directory. Returns when the change is committed.
    pub async fn add_raft_voter(
        &self,
        id: NodeId,
        directory: Uuid,
        endpoints: &[VoterEndpoint],
    ) -> Result<()> {
        let listeners = endpoints.iter().map(|endpoint| Listener {
            name: endpoint.listener.as_str().into(),
            host: endpoint.host.as_str().into(),
            port: endpoint.port,
        });
        let request = AddRaftVoterRequest {
            cluster_id: None,
            timeout_ms: self.timeout_ms(),
            voter_id: id.0,
            voter_directory_id: directory,
            listeners: listeners.collect(),
            ack_when_committed: true,
        };
        let check = |response: &AddRaftVoterResponse| {
            Error::check(response.error_code, response.error_message.as_deref())
        };
        self.request(Target::Controller, request, check).await.map(drop)
    }

    /// Removes a controller from the quorum's voters (KIP-853). Returns when the change is committed.
    pub async fn remove_raft_voter(&self, id: NodeId, directory: Uuid) -> Result<()> {
        let request =
            RemoveRaftVoterRequest { cluster_id: None, voter_id: id.0, voter_directory_id: directory };
        let check = |response: &RemoveRaftVoterResponse| {
            Error::check(response.error_code, response.error_message.as_deref())
        };
        self.request(Target::Controller, request, check).await.map(drop)
    }

    /// Removes the registration of a broker that has left the cluster permanently.
    pub async fn unregister_broker(&self, id: NodeId) -> Result<()> {
        let request = UnregisterBrokerRequest { broker_id: id.0 };
        let check = |response: &UnregisterBrokerResponse| {
            Error::check(response.error_code, response.error_message.as_deref())
        };
        self.request(Target::Controller, request, check).await.map(drop)
    }
}
