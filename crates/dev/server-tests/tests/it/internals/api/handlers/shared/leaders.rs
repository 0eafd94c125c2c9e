use ottla_metadata::{MetadataDelta, MetadataImage, Provenance};
use ottla_model::{NodeId, Uuid};
use ottla_protocol::api::produce;
use ottla_protocol::api::produce::ProduceResponse;
use ottla_protocol::records::metadata::{
    BrokerEndpoint, MetadataRecord, PartitionRecord, RegisterBrokerRecord, TopicRecord,
};
use ottla_protocol::{ApiKey, Str};
use ottla_server::api::RequestContext;
use ottla_server::internals::{add_to_produce_response, brokers, controller, leader, offline_replicas};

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
        principal: ottla_server::api::anonymous(),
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
