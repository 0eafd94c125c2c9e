//! The brokers and partition leaders that are reported to clients, in metadata and in responses from a non-leader.

use std::collections::BTreeSet;

use ottla_metadata::{BrokerRegistration, Listener, MetadataImage, PartitionRegistration, TopicImage};
use ottla_model::{ErrorCode, LeaderEpoch, NodeId, Uuid};
use ottla_protocol::Str;
use ottla_protocol::api::fetch;
use ottla_protocol::api::produce::{self, ProduceResponse};
use ottla_protocol::api::share_acknowledge::{self, ShareAcknowledgeResponse};
use ottla_protocol::api::share_fetch::{self, ShareFetchResponse};

use crate::api::context::RequestContext;
use crate::broker::partition::TopicRef;

/// The first versions whose error responses name the current leader (KIP-951).
const PRODUCE_LEADERS_VERSION: i16 = 10;
const FETCH_LEADERS_VERSION: i16 = 16;

/// Returns the endpoint of broker `id` on `listener`, unless the broker is fenced.
pub fn endpoint<'a>(image: &'a MetadataImage, id: NodeId, listener: &str) -> Option<&'a Listener> {
    image.cluster.broker(id).filter(|known| !known.fenced)?.listener(listener)
}

/// Returns the brokers to report to clients of `listener`: all unfenced brokers or, if there are none, this broker.
///
/// Apache Kafka returns an empty list in that case. Since version 2.10, librdkafka forgets every broker that a response
/// omits, so a client that queried the last broker during its shutdown would never reconnect.
pub fn brokers<'a>(
    image: &'a MetadataImage,
    own: NodeId,
    listener: &'a str,
) -> impl Iterator<Item = (&'a BrokerRegistration, &'a Listener)> {
    let all_fenced = image.cluster.alive_brokers().next().is_none();
    let fallback = image.cluster.broker(own).filter(|_| all_fenced);
    let reported = image.cluster.alive_brokers().chain(fallback);
    reported.filter_map(|known| Some((&**known, known.listener(listener)?)))
}

/// Returns the partition's leader, if clients of `listener` can reach it.
///
/// Errors: LEADER_NOT_AVAILABLE, LISTENER_NOT_FOUND.
pub fn leader(
    image: &MetadataImage,
    partition: &PartitionRegistration,
    listener: &str,
) -> Result<NodeId, ErrorCode> {
    let registration = image.cluster.broker(partition.leader).filter(|known| !known.fenced);
    let registration = registration.ok_or(ErrorCode::LeaderNotAvailable)?;
    registration.listener(listener).map(|_| partition.leader).ok_or(ErrorCode::ListenerNotFound)
}

/// Converts the current leader epoch of a ListOffsets or OffsetForLeaderEpoch request. Unlike in Fetch, only -1 means
/// that the client has none.
///
/// Errors: FENCED_LEADER_EPOCH for a lower value, which is older than the epoch of any leader.
pub fn current_epoch(epoch: i32) -> Result<LeaderEpoch, ErrorCode> {
    if epoch < LeaderEpoch::NONE.0 { Err(ErrorCode::FencedLeaderEpoch) } else { Ok(LeaderEpoch(epoch)) }
}

/// Returns the replicas whose broker is unreachable on `listener`, or whose log directory is offline.
pub fn offline_replicas(
    image: &MetadataImage,
    partition: &PartitionRegistration,
    listener: &str,
) -> Vec<i32> {
    let has_log = |known: &BrokerRegistration| {
        partition.directory(known.id).is_none_or(|directory| known.has_online_directory(directory))
    };
    let is_online = |id: NodeId| {
        endpoint(image, id, listener).is_some()
            && image.cluster.broker(id).is_some_and(|known| has_log(known))
    };
    partition.replicas.iter().filter(|id| !is_online(**id)).map(|id| id.0).collect()
}

/// Returns the broker to report as the controller, or -1 if none is reachable. Any broker works, because all forward.
pub fn controller(image: &MetadataImage, own: NodeId, listener: &str) -> i32 {
    let others = image.cluster.alive_brokers().map(|known| known.id);
    let mut candidates = std::iter::once(own).chain(others);
    candidates.find(|id| endpoint(image, *id, listener).is_some()).unwrap_or(NodeId::NONE).0
}

/// Adds the current leader and its endpoint for each partition that failed with NOT_LEADER_OR_FOLLOWER.
pub fn add_to_produce_response(
    image: &MetadataImage,
    context: &RequestContext,
    response: &mut ProduceResponse,
) {
    if context.api_version < PRODUCE_LEADERS_VERSION {
        return;
    }
    let mut leaders = Leaders::default();
    for topic in &mut response.responses {
        for partition in &mut topic.partition_responses {
            if partition.error_code == ErrorCode::NotLeaderOrFollower.code()
                && let Some((leader, epoch)) = leaders.of(image, topic.topic_id, &topic.name, partition.index)
            {
                let (leader_id, leader_epoch) = (leader.0, epoch.0);
                partition.current_leader = produce::LeaderIdAndEpoch { leader_id, leader_epoch };
            }
        }
    }
    let node = |(id, at, rack)| produce::NodeEndpoint { node_id: id, host: host(at), port: port(at), rack };
    response.node_endpoints = leaders.endpoints(image, context).map(node).collect();
}

/// The leaders that a Fetch response refers to.
#[derive(Default)]
pub struct FetchLeaders(Leaders);

impl FetchLeaders {
    /// Adds the current leader to a partition that failed with NOT_LEADER_OR_FOLLOWER or FENCED_LEADER_EPOCH.
    pub fn add_to(
        &mut self,
        data: &mut fetch::PartitionData,
        topic: TopicRef<'_>,
        image: &MetadataImage,
        context: &RequestContext,
    ) {
        let moved = [ErrorCode::NotLeaderOrFollower.code(), ErrorCode::FencedLeaderEpoch.code()];
        if let (FETCH_LEADERS_VERSION.., TopicRef::Id(id)) = (context.api_version, topic)
            && moved.contains(&data.error_code)
            && let Some((leader, epoch)) = self.0.of(image, id, "", data.partition_index)
        {
            data.current_leader = fetch::LeaderIdAndEpoch { leader_id: leader.0, leader_epoch: epoch.0 };
        }
    }

    pub fn endpoints(self, image: &MetadataImage, context: &RequestContext) -> Vec<fetch::NodeEndpoint> {
        let node = |(id, at, rack)| fetch::NodeEndpoint { node_id: id, host: host(at), port: port(at), rack };
        self.0.endpoints(image, context).map(node).collect()
    }
}

/// Adds the current leader and its endpoint for each partition whose fetch or acknowledgements failed with
/// NOT_LEADER_OR_FOLLOWER.
pub fn add_to_share_fetch_response(
    image: &MetadataImage,
    context: &RequestContext,
    response: &mut ShareFetchResponse,
) {
    let mut leaders = Leaders::default();
    for topic in &mut response.responses {
        for data in &mut topic.partitions {
            let errors = [data.error_code, data.acknowledge_error_code];
            if let Some((leader_id, leader_epoch)) =
                leaders.if_moved(image, &errors, topic.topic_id, data.partition_index)
            {
                data.current_leader = share_fetch::LeaderIdAndEpoch { leader_id, leader_epoch };
            }
        }
    }
    let node =
        |(id, at, rack)| share_fetch::NodeEndpoint { node_id: id, host: host(at), port: port(at), rack };
    response.node_endpoints = leaders.endpoints(image, context).map(node).collect();
}

/// Adds the current leaders like [`add_to_share_fetch_response`].
pub fn add_to_share_acknowledge_response(
    image: &MetadataImage,
    context: &RequestContext,
    response: &mut ShareAcknowledgeResponse,
) {
    let mut leaders = Leaders::default();
    for topic in &mut response.responses {
        for data in &mut topic.partitions {
            if let Some((leader_id, leader_epoch)) =
                leaders.if_moved(image, &[data.error_code], topic.topic_id, data.partition_index)
            {
                data.current_leader = share_acknowledge::LeaderIdAndEpoch { leader_id, leader_epoch };
            }
        }
    }
    let node = |(id, at, rack)| share_acknowledge::NodeEndpoint {
        node_id: id,
        host: host(at),
        port: port(at),
        rack,
    };
    response.node_endpoints = leaders.endpoints(image, context).map(node).collect();
}

fn host(listener: &Listener) -> Str {
    Str::from(&*listener.host)
}

fn port(listener: &Listener) -> i32 {
    listener.port.into()
}

/// The leaders that a response refers to.
#[derive(Default)]
struct Leaders {
    named: BTreeSet<NodeId>,
}

impl Leaders {
    /// Returns the leader of a partition and records it. The topic is looked up by id, or by name if the id is zero.
    fn of(
        &mut self,
        image: &MetadataImage,
        id: Uuid,
        name: &str,
        partition: i32,
    ) -> Option<(NodeId, LeaderEpoch)> {
        let topic: &TopicImage =
            if id.is_zero() { image.topics.by_name(name)? } else { image.topics.by_id(id)? };
        let partition = topic.partitions.get(&partition)?;
        self.named.insert(partition.leader);
        Some((partition.leader, partition.leader_epoch))
    }

    /// As [`Self::of`], if one of the error codes is NOT_LEADER_OR_FOLLOWER.
    fn if_moved(
        &mut self,
        image: &MetadataImage,
        errors: &[i16],
        id: Uuid,
        partition: i32,
    ) -> Option<(i32, i32)> {
        let has_moved = errors.contains(&ErrorCode::NotLeaderOrFollower.code());
        has_moved.then(|| self.of(image, id, "", partition))?.map(|(leader, epoch)| (leader.0, epoch.0))
    }

    fn endpoints<'a>(
        self,
        image: &'a MetadataImage,
        context: &'a RequestContext,
    ) -> impl Iterator<Item = (i32, &'a Listener, Option<Str>)> {
        self.named.into_iter().filter_map(|id| {
            let rack = image.cluster.broker(id)?.rack.as_deref().map(Str::from);
            Some((id.0, endpoint(image, id, &context.listener)?, rack))
        })
    }
}
