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

#[cfg(test)]
mod tests {
    use ottla_metadata::{MetadataDelta, Provenance};
    use ottla_protocol::ApiKey;
    use ottla_protocol::records::metadata::{
        BrokerEndpoint, MetadataRecord, PartitionRecord, RegisterBrokerRecord, TopicRecord,
    };

    use super::*;

    const TOPIC: Uuid = Uuid::from_u128(77);

    fn directory(broker: i32) -> Uuid {
        Uuid::from_u128(1000 + broker as u128)
    }

    fn broker(broker_id: i32, listeners: &[&str], fenced: bool) -> MetadataRecord {
        let end_point = |name: &&str| BrokerEndpoint {
            name: Str::from(*name),
            host: Str::from(format!("host-{broker_id}")),
            port: 9092,
            security_protocol: 0,
        };
        let end_points = listeners.iter().map(end_point).collect();
        let log_dirs = vec![directory(broker_id)];
        RegisterBrokerRecord { broker_id, end_points, log_dirs, fenced, ..Default::default() }.into()
    }

    fn partition(partition_id: i32, leader: i32, directories: Vec<Uuid>) -> MetadataRecord {
        let replicas = vec![1, 2, 3, 4];
        let (isr, topic_id) = (vec![leader], TOPIC);
        PartitionRecord {
            partition_id,
            topic_id,
            replicas,
            isr,
            leader,
            leader_epoch: 5,
            directories,
            ..Default::default()
        }
        .into()
    }

    /// Builds an image in which brokers 1 and 2 are healthy, 3 has no EXTERNAL listener, and 4 is fenced. Partitions 1,
    /// 3 and 4 are led by the broker with the same id, and partition 0 has no leader.
    fn image() -> MetadataImage {
        let all: Vec<Uuid> = (1..=4).map(directory).collect();
        let lost = vec![directory(1), Uuid::from_u128(9999), directory(3), directory(4)];
        let records = [
            broker(1, &["PLAINTEXT", "EXTERNAL"], false),
            broker(2, &["PLAINTEXT", "EXTERNAL"], false),
            broker(3, &["PLAINTEXT"], false),
            broker(4, &["PLAINTEXT", "EXTERNAL"], true),
            TopicRecord { name: Str::from("t"), topic_id: TOPIC }.into(),
            partition(0, -1, all.clone()),
            partition(1, 1, lost),
            partition(3, 3, all.clone()),
            partition(4, 4, all),
        ];
        let mut delta = MetadataDelta::new(&MetadataImage::default());
        records.iter().for_each(|record| delta.replay(record).unwrap());
        delta.apply(Provenance::NONE)
    }

    #[test]
    fn leader_is_reported_only_if_reachable_on_the_listener() {
        let image = image();
        let of = |index: i32, listener: &str| {
            let partition = image.topics.partition(TOPIC, index).unwrap();
            leader(&image, partition, listener).map_err(|error| error.code())
        };
        assert_eq!(of(0, "PLAINTEXT"), Err(5));
        assert_eq!(of(1, "EXTERNAL"), Ok(NodeId(1)));
        assert_eq!(of(3, "EXTERNAL"), Err(72));
        assert_eq!(of(3, "PLAINTEXT"), Ok(NodeId(3)));
        assert_eq!(of(4, "PLAINTEXT"), Err(5));
    }

    #[test]
    fn broker_list_has_live_brokers_or_falls_back_to_this_broker() {
        let reported = |image: &MetadataImage, listener| -> Vec<i32> {
            brokers(image, NodeId(4), listener).map(|(known, _)| known.id.0).collect()
        };
        assert_eq!(reported(&image(), "PLAINTEXT"), [1, 2, 3]);
        assert_eq!(reported(&image(), "EXTERNAL"), [1, 2]);
        let mut delta = MetadataDelta::new(&MetadataImage::default());
        [3, 4].iter().for_each(|id| delta.replay(&broker(*id, &["EXTERNAL"], true)).unwrap());
        let fenced_image = delta.apply(Provenance::NONE);
        assert_eq!(reported(&fenced_image, "EXTERNAL"), [4]);
        assert!(reported(&fenced_image, "OTHER").is_empty());
    }

    #[test]
    fn replicas_are_offline_without_broker_listener_or_directory() {
        let image = image();
        let of = |index: i32, listener: &str| {
            offline_replicas(&image, image.topics.partition(TOPIC, index).unwrap(), listener)
        };
        assert_eq!(of(3, "PLAINTEXT"), [4]);
        assert_eq!(of(3, "EXTERNAL"), [3, 4]);
        assert_eq!(of(1, "PLAINTEXT"), [2, 4]);
    }

    #[test]
    fn reported_controller_is_this_broker_or_another_reachable_one() {
        let image = image();
        assert_eq!(controller(&image, NodeId(2), "EXTERNAL"), 2);
        assert_eq!(controller(&image, NodeId(4), "EXTERNAL"), 1);
        assert_eq!(controller(&image, NodeId(2), "OTHER"), -1);
    }

    #[test]
    fn produce_response_from_non_leader_names_the_leader_and_its_endpoint() {
        let context = |api_version| RequestContext {
            api_key: ApiKey::Produce.into(),
            api_version,
            correlation_id: 0,
            client_id: None,
            peer: "127.0.0.1:1".parse().unwrap(),
            principal: crate::api::context::anonymous(),
            listener: "EXTERNAL".into(),
            security_protocol: ottla_auth::SecurityProtocol::Plaintext,
            is_forwarded: false,
            connection_id: 0,
            long_poll: None,
            meter: None,
        };
        let wrong = |index| produce::PartitionProduceResponse { index, error_code: 6, ..Default::default() };
        let responses = vec![produce::TopicProduceResponse {
            name: Str::from("t"),
            partition_responses: vec![wrong(1), wrong(3), wrong(9), Default::default()],
            ..Default::default()
        }];
        let original = ProduceResponse { responses, ..Default::default() };
        let mut response = original.clone();
        add_to_produce_response(&image(), &context(9), &mut response);
        assert_eq!(response, original, "version 9 has no current leader field");
        add_to_produce_response(&image(), &context(10), &mut response);
        let reported = &response.responses[0].partition_responses;
        let reported: Vec<_> =
            reported.iter().map(|p| (p.current_leader.leader_id, p.current_leader.leader_epoch)).collect();
        assert_eq!(reported, [(1, 5), (3, 5), (-1, -1), (-1, -1)]);
        let nodes: Vec<_> = response.node_endpoints.iter().map(|node| (node.node_id, &*node.host)).collect();
        assert_eq!(nodes, [(1, "host-1")], "broker 3 is unreachable on this listener");
    }
}
