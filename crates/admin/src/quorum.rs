//! A view of the metadata quorum, and the endpoints with which voters are added.

use ottla_client::Admin;
use ottla_client::admin::{QuorumDescription, VoterEndpoint};
use ottla_model::Address;
pub use ottla_protocol::api::describe_quorum::ReplicaState;
use ottla_protocol::api::describe_quorum::{
    DescribeQuorumRequest, DescribeQuorumRequestPartitionData, DescribeQuorumRequestTopicData,
};

use crate::{Error, Result};

/// A replica that has not fetched for this long does not count as replicating.
const SILENCE_MS_MAX: i64 = 10_000;

/// The metadata quorum as its leader describes it.
#[derive(Clone, Debug)]
pub struct QuorumView {
    /// The leader's response.
    pub quorum: QuorumDescription,
    /// The leader's own entry among the voters.
    pub leader: ReplicaState,
}

/// The role of a replica of the metadata log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// The active controller.
    Leader,
    /// Any other voter.
    Follower,
    /// A replica without a vote.
    Observer,
}

impl Role {
    /// Returns the role's name, capitalised as Apache Kafka prints it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Leader => "Leader",
            Self::Follower => "Follower",
            Self::Observer => "Observer",
        }
    }
}

impl QuorumView {
    /// Describes the quorum.
    pub async fn fetch(admin: &Admin) -> Result<Self> {
        Self::new(admin.describe_quorum().await?)
    }

    /// Wraps the leader's response.
    pub fn new(quorum: QuorumDescription) -> Result<Self> {
        let leader = quorum.current_voters.iter().find(|voter| voter.replica_id == quorum.leader_id);
        Ok(Self { leader: leader.ok_or(Error::NoQuorumLeader)?.clone(), quorum })
    }

    /// Returns the leader, then the followers, then the observers.
    pub fn replicas(&self) -> impl Iterator<Item = (Role, &ReplicaState)> {
        let followers = self.followers().map(|voter| (Role::Follower, voter));
        let observers = self.quorum.observers.iter().map(|observer| (Role::Observer, observer));
        [(Role::Leader, &self.leader)].into_iter().chain(followers).chain(observers)
    }

    fn followers(&self) -> impl Iterator<Item = &ReplicaState> {
        self.quorum.current_voters.iter().filter(|voter| voter.replica_id != self.leader.replica_id)
    }

    /// Returns whether a replica is the leader, or has fetched from it in the last ten seconds.
    pub fn replicates(&self, replica: &ReplicaState) -> bool {
        *replica == self.leader
            || self.leader.last_caught_up_timestamp - replica.last_fetch_timestamp <= SILENCE_MS_MAX
    }

    /// Returns by how many offsets a replica trails the leader.
    pub fn lag(&self, replica: &ReplicaState) -> i64 {
        self.leader.log_end_offset - replica.log_end_offset
    }

    /// Returns the milliseconds since a replica was last caught up, or `None` if that is unknown.
    pub fn lag_ms(&self, replica: &ReplicaState) -> Option<i64> {
        match (self.leader.last_caught_up_timestamp, replica.last_caught_up_timestamp) {
            _ if replica.replica_id == self.leader.replica_id => Some(0),
            (now @ 0.., then @ 0..) => Some(now - then),
            _ => None,
        }
    }

    /// Returns the first voter with the shortest log, which may be the leader.
    pub fn slowest_voter(&self) -> &ReplicaState {
        self.quorum.current_voters.iter().min_by_key(|voter| voter.log_end_offset).unwrap_or(&self.leader)
    }

    /// Returns the largest [`Self::lag_ms`] of any follower, or `None` if that of any follower is unknown.
    pub fn max_follower_lag_ms(&self) -> Option<i64> {
        self.followers().try_fold(0, |most, voter| Some(most.max(self.lag_ms(voter)?)))
    }
}

/// Returns the request that describes the metadata quorum.
pub(crate) fn request() -> DescribeQuorumRequest {
    let partitions = vec![DescribeQuorumRequestPartitionData { partition_index: 0 }];
    let topic = DescribeQuorumRequestTopicData { topic_name: "__cluster_metadata".into(), partitions };
    DescribeQuorumRequest { topics: vec![topic] }
}

/// Parses `LISTENER://host:port`. The host may be empty.
pub fn parse_endpoint(text: &str) -> Option<VoterEndpoint> {
    let address = Address::parse(text).filter(|address| !address.listener.is_empty())?;
    Some(VoterEndpoint { listener: address.listener.into(), host: address.host.into(), port: address.port })
}

/// Formats an endpoint as [`parse_endpoint`] reads it.
pub fn format_endpoint(VoterEndpoint { listener, host, port }: &VoterEndpoint) -> String {
    match host.contains(':') {
        true => format!("{listener}://[{host}]:{port}"),
        false => format!("{listener}://{host}:{port}"),
    }
}
