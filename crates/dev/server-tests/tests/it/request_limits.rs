//! Large requests: those within the limits are served, the others are rejected, and all of them respect the budgets.

use std::time::Duration;

use bytes::Bytes;
use ottla_model::{ErrorCode, Millis};
use ottla_poll::pause;
use ottla_protocol::api::api_versions::ApiVersionsRequest;
use ottla_protocol::api::create_topics::CreateTopicsRequest;
use ottla_protocol::api::describe_configs::{DescribeConfigsRequest, DescribeConfigsResource};
use ottla_protocol::api::envelope::EnvelopeRequest;
use ottla_protocol::api::fetch::{FetchPartition, FetchRequest};
use ottla_protocol::api::incremental_alter_configs::{AlterConfigsResource, IncrementalAlterConfigsRequest};
use ottla_protocol::api::join_group::{JoinGroupRequest, JoinGroupRequestProtocol};
use ottla_protocol::api::list_groups::ListGroupsRequest;
use ottla_protocol::api::metadata::{MetadataRequest, MetadataRequestTopic};
use ottla_protocol::api::produce::ProduceRequest;
use ottla_protocol::api::update_features::UpdateFeaturesRequest;
use ottla_protocol::{Listener, Request, Str, decode_response};
use ottla_record::{BatchBuilder, Codec, Compression};
use ottla_timers::Timer;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use crate::node::{Client, TestNode, frame_of};
use crate::requests::{create_with, fetch_from, produce_batches};
use crate::timers::with_timer;

const INVALID_REQUEST: i16 = ErrorCode::InvalidRequest.code();
const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const GROUP: i8 = 32;
/// Gives budgets of 8 MiB for decoded requests and for responses, and of 4 MiB for fetch sessions.
const LITTLE_MEMORY: &str = "memory.limit.bytes=67108864\n";
/// A generous timeout that only a hang reaches.
const TIMEOUT: Duration = Duration::from_secs(120);

async fn create_topic(client: &mut Client, name: &str, retention_ms: &str) -> ottla_model::Uuid {
    client.send(&create_with(name, 2, &[("retention.ms", retention_ms)]), 7).await.topics[0].topic_id
}

async fn is_closed_by<R: Request>(node: &TestNode, request: &R, version: i16) -> bool {
    let mut client = node.client().await;
    client.stream().write_all(&frame_of(request, version)).await.unwrap();
    client.stream().read_u8().await.is_err()
}

fn fetch(partitions: std::ops::Range<i32>, (session_id, session_epoch): (i32, i32)) -> FetchRequest {
    let positions = partitions.map(|partition| (partition, 0));
    FetchRequest { session_id, session_epoch, ..fetch_from("t", positions, 0) }
}

fn produce(batches: Vec<Bytes>) -> ProduceRequest {
    produce_batches("t", 1, (0..).zip(batches))
}

fn batch(codec: Codec, value_bytes: usize) -> Bytes {
    let mut builder = BatchBuilder::new(Compression::of(codec));
    builder.append(Millis(1), None, Some(&vec![0; value_bytes]));
    builder.build()
}

fn resource(resource_type: i8, name: &str, keys: Option<&[&str]>) -> DescribeConfigsResource {
    let configuration_keys = keys.map(|keys| keys.iter().map(|key| Str::from(*key)).collect());
    DescribeConfigsResource { resource_type, resource_name: name.into(), configuration_keys }
}

fn describe(resources: Vec<DescribeConfigsResource>) -> DescribeConfigsRequest {
    DescribeConfigsRequest { resources, include_synonyms: true, include_documentation: true }
}

#[tokio::test(flavor = "multi_thread")]
async fn request_beyond_its_limits_gets_a_top_level_error_and_keeps_its_connection() {
    let node = TestNode::start("").await;
    let mut client = node.client().await;
    for (filters, expected) in [(100, 0), (101, INVALID_REQUEST)] {
        let request =
            ListGroupsRequest { states_filter: vec!["Stable".into(); filters], ..Default::default() };
        assert_eq!(client.send(&request, 4).await.error_code, expected);
    }
    let protocols =
        vec![JoinGroupRequestProtocol { name: "range".into(), metadata: vec![0; 16 << 20].into() }];
    for protocols in [protocols, vec![Default::default(); 1_001]] {
        let request = JoinGroupRequest { protocols, ..Default::default() };
        assert_eq!(client.send(&request, 5).await.error_code, INVALID_REQUEST);
    }
    let request =
        UpdateFeaturesRequest { feature_updates: vec![Default::default(); 1_001], ..Default::default() };
    assert_eq!(
        client.send(&request, 2).await.error_message.unwrap(),
        "the request has at least 1001 entries, and the limit is 1000; split it into smaller requests"
    );
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn request_beyond_its_limits_closes_the_connection_if_it_has_no_top_level_error() {
    let node = TestNode::start("").await;
    // The name is repeated in the result of each partition, so each counts 126 times.
    let mut long_name = produce(vec![Bytes::new(); 2_000]);
    long_name.topic_data[0].name = "t".repeat(32_000).into();
    assert!(is_closed_by(&node, &long_name, 9).await);
    let brokers = |count| IncrementalAlterConfigsRequest {
        resources: vec![AlterConfigsResource { resource_type: BROKER, ..Default::default() }; count],
        validate_only: true,
    };
    assert!(is_closed_by(&node, &brokers(500), 1).await);
    assert!(!is_closed_by(&node, &brokers(490), 1).await);
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tagged_fields_of_the_header_are_limited() {
    let node = TestNode::start("").await;
    for (count, varint, is_served) in [(1_000, [0xe8, 0x07], true), (1_001, [0xe9, 0x07], false)] {
        // ApiVersions version 3 with an empty client id, and after the tags an empty software name and version.
        let payload =
            [&[0, 18, 0, 3, 0, 0, 0, 7, 0, 0][..], &varint, &[5, 0].repeat(count), &[1, 1, 0]].concat();
        let mut client = node.client().await;
        client
            .stream()
            .write_all(&[&(payload.len() as i32).to_be_bytes()[..], &payload].concat())
            .await
            .unwrap();
        assert_eq!(client.stream().read_u8().await.is_ok(), is_served);
    }
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn request_in_an_envelope_has_its_own_limits() {
    let node = TestNode::start("").await;
    let mut controller = node.client_of("CONTROLLER").await;
    let envelope = |frame: Vec<u8>| EnvelopeRequest {
        request_data: Bytes::from(frame).split_off(4),
        request_principal: Some(Bytes::from_static(b"\0\0\x05User\x06alice\0\0")),
        client_host_address: Bytes::from_static(&[127, 0, 0, 1]),
    };
    let topics =
        |count| CreateTopicsRequest { topics: vec![Default::default(); count], ..Default::default() };
    let served = controller.send(&envelope(frame_of(&topics(3_000), 7)), 0).await;
    let (_, response) = decode_response::<CreateTopicsRequest>(served.response_data.unwrap(), 7).unwrap();
    assert_eq!(response.topics[0].error_message.as_deref(), Some("Duplicate topic name."));
    assert_eq!(controller.send(&envelope(frame_of(&topics(50_001), 7)), 0).await.error_code, INVALID_REQUEST);
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn large_and_deferred_produce_requests_keep_their_order() {
    let node = TestNode::start("").await;
    let mut client = node.client().await;
    create_topic(&mut client, "t", "-1").await;
    let small = || batch(Codec::None, 1);
    let requests = [
        produce(vec![small()]),
        produce(vec![batch(Codec::Zstd, 20 << 20)]),
        produce(vec![small()]),
        produce(vec![small(); 3_000]),
        produce(vec![small()]),
    ];
    client
        .stream()
        .write_all(&requests.each_ref().map(|request| frame_of(request, 9)).concat())
        .await
        .unwrap();
    for (offset, request) in (0..).zip(&requests) {
        let results = client.receive::<ProduceRequest>(9).await.responses.remove(0).partition_responses;
        assert_eq!(results.len(), request.topic_data[0].partition_data.len());
        assert_eq!((results[0].error_code, results[0].base_offset), (0, offset));
    }
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn resources_in_one_request_are_described_as_they_are_alone() {
    let node = TestNode::start("").await;
    let mut client = node.client().await;
    for (name, retention_ms) in [("a", "1000"), ("b", "1000"), ("c", "2000")] {
        create_topic(&mut client, name, retention_ms).await;
    }
    let resources = vec![
        resource(TOPIC, "a", None),
        resource(TOPIC, "b", None),
        resource(TOPIC, "c", None),
        resource(TOPIC, "a", Some(&["retention.ms"])),
        resource(TOPIC, "missing", None),
        resource(GROUP, "a", None),
        resource(GROUP, "", None),
        resource(BROKER, "1", None),
        resource(BROKER, "2", None),
    ];
    for version in [3, 4] {
        let together = client.send(&describe(resources.clone()), version).await.results;
        assert_eq!(together.len(), resources.len());
        for (resource, result) in resources.iter().zip(&together) {
            assert_eq!(client.send(&describe(vec![resource.clone()]), version).await.results[0], *result);
        }
        assert!(together[0].configs == together[1].configs && together[0].configs != together[2].configs);
        assert_eq!(together[3].configs[0].value.as_deref(), Some("1000"));
    }
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn resources_beyond_a_thousand_lists_of_keys_fail() {
    let node = TestNode::start("").await;
    let resources = (0..1_002).map(|key| resource(GROUP, "g", Some(&[&key.to_string()])));
    let results = node.client().await.send(&describe(resources.collect()), 4).await.results;
    assert_eq!((results[1_000].error_code, results[1_001].error_code), (0, INVALID_REQUEST));
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn metadata_lists_a_topic_once_if_its_id_has_several_names() {
    let node = TestNode::start("").await;
    let mut client = node.client().await;
    let topic_id = create_topic(&mut client, "t", "-1").await;
    let topics = ["a", "b"].map(|name| MetadataRequestTopic { topic_id, name: Some(name.into()) });
    let request = MetadataRequest { topics: Some(topics.into()), ..Default::default() };
    assert_eq!(client.send(&request, 12).await.topics.len(), 1);
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn fetch_beyond_the_session_budget_is_served_without_a_session() {
    let node = TestNode::start(LITTLE_MEMORY).await;
    let mut client = node.client().await;
    // Consumers and followers have separate budgets, for about 8,000 partitions each.
    for replica_id in [-1, 2] {
        let mut send = async |partitions, session| {
            let response = client.send(&FetchRequest { replica_id, ..fetch(partitions, session) }, 11).await;
            let returned: usize = response.responses.iter().map(|topic| topic.partitions.len()).sum();
            (response.error_code, response.session_id, returned)
        };
        let (_, id, returned) = send(0..5_000, (0, 0)).await;
        assert!(id != 0 && returned == 5_000);
        assert_eq!(send(0..5_000, (0, 0)).await, (0, 0, 5_000));
        assert_eq!(send(5_000..5_001, (id, 1)).await.1, id);
        assert_eq!(send(5_001..9_000, (id, 2)).await, (ErrorCode::FetchSessionIdNotFound.code(), 0, 0));
        assert_ne!(send(0..5_000, (0, 0)).await.1, 0, "the session that ended has released its memory");
    }
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn little_memory_lowers_the_limit_on_entries() {
    let node = TestNode::start(LITTLE_MEMORY).await;
    assert_eq!(node.client().await.send(&fetch(0..40_000, (0, -1)), 11).await.error_code, INVALID_REQUEST);
    node.running.stop().await;
}

#[test]
fn client_that_does_not_read_is_disconnected_when_responses_exceed_their_budget() {
    with_timer(Timer::ResponseProgress, 1500, async {
        let node = TestNode::start(LITTLE_MEMORY).await;
        let mut stalled = node.client().await;
        let request = describe(vec![resource(BROKER, "1", None); 1_000]);
        stalled.stream().write_all(&frame_of(&request, 4)).await.unwrap();
        let response_bytes = stalled.stream().read_i32().await.unwrap() as usize;
        let responses = &node.running.node.capacity(Listener::Broker).responses;
        assert!(responses.used_bytes() >= response_bytes as u64 && responses.is_exhausted());

        let mut client = node.client().await;
        assert_eq!(client.send(&ApiVersionsRequest::default(), 0).await.error_code, 0);
        assert_eq!(client.send(&MetadataRequest::default(), 12).await.brokers.len(), 1);
        let large =
            timeout(TIMEOUT, client.send(&fetch(0..3_000, (0, -1)), 11)).await.expect("a response arrives");
        assert!(
            large.error_code == 0 && !responses.is_exhausted(),
            "a large request waits for the disconnection"
        );
        let mut received = Vec::new();
        let _ = stalled.stream().read_to_end(&mut received).await;
        assert!(received.len() < response_bytes);
        node.running.stop().await;
    });
}

/// The clock is paused, so the ten seconds for which the long poll may keep its memory pass at once.
#[tokio::test(start_paused = true)]
async fn long_poll_is_rejected_when_another_large_request_needs_its_memory() {
    let node = TestNode::start(LITTLE_MEMORY).await;
    let (mut polling, mut client) = (node.client().await, node.client().await);
    create_topic(&mut client, "t", "-1").await;
    let mut long_poll = FetchRequest { max_wait_ms: 600_000, min_bytes: 1, ..fetch(0..1, (0, -1)) };
    long_poll.topics[0].partitions = vec![FetchPartition::default(); 20_000];
    polling.stream().write_all(&frame_of(&long_poll, 11)).await.unwrap();
    while !node.running.node.capacity(Listener::Broker).decoded.is_exhausted() {
        pause().await;
    }
    assert_eq!(client.send(&fetch(0..3_000, (0, -1)), 11).await.responses[0].partitions.len(), 3_000);
    assert_eq!(polling.receive::<FetchRequest>(11).await.error_code, INVALID_REQUEST);
}
