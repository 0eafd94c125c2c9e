//! Tests client quotas from the client's side. A wait is only ever checked as a lower bound.

use std::time::Duration;

use ottla_model::ErrorCode;
use ottla_protocol::api::api_versions::ApiVersionsRequest;
use ottla_protocol::api::create_partitions::{CreatePartitionsRequest, CreatePartitionsTopic};
use ottla_protocol::api::fetch::{FetchRequest, FetchResponse};
use ottla_protocol::api::metadata::MetadataRequest;
use ottla_protocol::api::produce::ProduceRequest;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::Instant;

use crate::node::{Client, TestNode, frame_of};
use crate::requests::{alter_quota, batch, create_all, delete_topic_by_name, fetch_from, produce_batch};

/// Two samples of an hour, so that a quota of 1 allows 3,600 at once, and the test's own duration hardly matters.
pub const LONG_WINDOW: &str = "quota.window.num=2\nquota.window.size.seconds=3600\n";

/// Sets a quota, or removes it if `value` is `None`.
pub async fn set_quota(client: &mut Client, entity: (&str, Option<&str>), key: &str, value: Option<f64>) {
    let response = client.send(&alter_quota(entity, key, value), 1).await;
    assert_eq!(response.entries[0].error_code, 0, "{response:?}");
}

async fn node_with_topic(configs: &str) -> (TestNode, Client) {
    let node = TestNode::start(configs).await;
    let mut client = node.client().await;
    assert_eq!(client.send(&create_all(&[("t", 1)]), 7).await.topics[0].error_code, 0);
    (node, client)
}

fn produce(acks: i16, bytes: usize) -> ProduceRequest {
    produce_batch(("t", 0), acks, batch(&vec![0; bytes]))
}

fn fetched_bytes(response: &FetchResponse) -> usize {
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    partitions.map(|partition| partition.records.as_ref().unwrap().to_bytes().unwrap().len()).sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_of_one_entity_share_a_produce_quota_until_it_is_removed() {
    let (node, mut admin) = node_with_topic(LONG_WINDOW).await;
    set_quota(&mut admin, ("client-id", Some("other")), "producer_byte_rate", Some(1.0)).await;
    assert_eq!(admin.send(&produce(1, 100_000), 12).await.throttle_time_ms, 0);
    set_quota(&mut admin, ("user", Some("ANONYMOUS")), "producer_byte_rate", Some(1.0)).await;
    assert_eq!(node.client().await.send(&produce(1, 3000), 12).await.throttle_time_ms, 0);
    let throttled = node.client().await.send(&produce(1, 3000), 12).await;
    assert_eq!(throttled.responses[0].partition_responses[0].base_offset, 2, "the records are appended");
    assert!((2_400_000..2_700_000).contains(&throttled.throttle_time_ms), "{throttled:?}");
    set_quota(&mut admin, ("user", Some("ANONYMOUS")), "producer_byte_rate", None).await;
    assert_eq!(admin.send(&produce(1, 3000), 12).await.throttle_time_ms, 0);
    node.running.stop().await;
}

#[tokio::test]
async fn producer_without_responses_is_slowed_by_muting() {
    let (node, mut client) = node_with_topic("quota.window.num=1\n").await;
    set_quota(&mut client, ("client-id", None), "producer_byte_rate", Some(10_000.0)).await;
    let began = Instant::now();
    let frames = [frame_of(&produce(0, 5000), 12), frame_of(&produce(1, 1), 12)].concat();
    client.stream().write_all(&frames).await.unwrap();
    let response = client.receive::<ProduceRequest>(12).await;
    assert!(began.elapsed() >= Duration::from_millis(500), "a request that was already received waits too");
    assert_eq!(response.responses[0].partition_responses[0].base_offset, 1);
    node.running.stop().await;
}

#[tokio::test]
async fn fetch_beyond_the_quota_is_empty_and_is_not_counted() {
    let (node, mut client) = node_with_topic(LONG_WINDOW).await;
    for bytes in [2000, 2000, 1000] {
        client.send(&produce(1, bytes), 12).await;
    }
    set_quota(&mut client, ("user", None), "consumer_byte_rate", Some(1.0)).await;
    let first =
        client.send(&FetchRequest { session_epoch: 0, ..fetch_from("t", [(0, 0)], 1 << 20) }, 12).await;
    assert_eq!(
        (fetched_bytes(&first), first.throttle_time_ms),
        (2070, 0),
        "the response is cut to the window's quota"
    );
    let next =
        FetchRequest { session_id: first.session_id, session_epoch: 1, ..fetch_from("t", [(0, 1)], 1 << 20) };
    let incremental = client.send(&next, 12).await;
    assert_eq!((incremental.responses.len(), incremental.session_id), (0, first.session_id));
    assert!(incremental.throttle_time_ms > 400_000, "{incremental:?}");
    let full = node
        .client()
        .await
        .send(&FetchRequest { session_epoch: 0, ..fetch_from("t", [(0, 1)], 1 << 20) }, 12)
        .await;
    assert_eq!((full.responses.len(), full.session_id, full.throttle_time_ms > 0), (0, 0, true));
    let smaller = node.client().await.send(&fetch_from("t", [(0, 2)], 1 << 20), 12).await;
    assert_eq!((fetched_bytes(&smaller) > 1000, smaller.throttle_time_ms), (true, 0));
    node.running.stop().await;
}

#[tokio::test]
async fn batch_larger_than_the_whole_window_is_delivered_and_throttled() {
    let (node, mut client) = node_with_topic(LONG_WINDOW).await;
    client.send(&produce(1, 5000), 12).await;
    set_quota(&mut client, ("user", None), "consumer_byte_rate", Some(1.0)).await;
    let response = client.send(&fetch_from("t", [(0, 0)], 1 << 20), 12).await;
    assert!(fetched_bytes(&response) > 5000 && response.throttle_time_ms > 1_400_000);
    node.running.stop().await;
}

#[tokio::test]
async fn request_percentage_throttles_any_api_for_at_most_one_sample_but_no_follower() {
    let (node, mut client) = node_with_topic("").await;
    set_quota(&mut client, ("client-id", Some("test")), "request_percentage", Some(1e-7)).await;
    let mut client = node.client().await;
    let began = Instant::now();
    assert_eq!(client.send(&MetadataRequest::default(), 12).await.throttle_time_ms, 1000);
    assert_eq!(client.send(&ApiVersionsRequest::default(), 2).await.throttle_time_ms, 1000);
    assert!(began.elapsed() >= Duration::from_secs(1));
    assert_eq!(node.client().await.send(&produce(1, 1), 12).await.throttle_time_ms, 1000);
    let consumer = node.client().await.send(&fetch_from("t", [(0, 0)], 1 << 20), 12).await;
    assert_eq!((consumer.throttle_time_ms, fetched_bytes(&consumer) > 0), (1000, true));
    let follower = node
        .client()
        .await
        .send(&FetchRequest { replica_id: 2, ..fetch_from("t", [(0, 0)], 1 << 20) }, 12)
        .await;
    assert_eq!(follower.throttle_time_ms, 0);
    node.running.stop().await;
}

#[tokio::test]
async fn mutation_quota_rejects_new_clients_and_only_throttles_old_ones() {
    const EXCEEDED: i16 = ErrorCode::ThrottlingQuotaExceeded.code();
    let (node, mut client) = node_with_topic("controller.quota.window.size.seconds=100\n").await;
    // The bucket holds 11 mutations.
    set_quota(&mut client, ("user", None), "controller_mutation_rate", Some(0.01)).await;
    let overdrawing = client.send(&create_all(&[("a", 10), ("b", 3)]), 7).await;
    assert_eq!((overdrawing.topics[1].error_code, overdrawing.throttle_time_ms), (0, 0));
    let rejected = client.send(&create_all(&[("c", 1)]), 7).await;
    assert_eq!(rejected.topics[0].error_code, EXCEEDED);
    assert!((100_000..=200_000).contains(&rejected.throttle_time_ms), "{rejected:?}");

    let topic = CreatePartitionsTopic { name: "t".into(), count: 2, assignments: None };
    let grow = CreatePartitionsRequest { topics: vec![topic], timeout_ms: 60_000, validate_only: false };
    assert_eq!(node.client().await.send(&grow, 3).await.results[0].error_code, EXCEEDED);
    let delete = delete_topic_by_name("a");
    assert_eq!(node.client().await.send(&delete, 5).await.responses[0].error_code, EXCEEDED);
    let permitted = node.client().await.send(&delete, 4).await;
    assert_eq!(permitted.responses[0].error_code, 0);
    assert!((1_100_000..=1_200_000).contains(&permitted.throttle_time_ms), "{permitted:?}");
    node.running.stop().await;
}

#[tokio::test]
async fn connection_beyond_the_rate_of_its_address_is_held_and_closed() {
    let (node, mut admin) = node_with_topic("").await;
    set_quota(&mut admin, ("ip", None), "connection_creation_rate", Some(1000.0)).await;
    set_quota(&mut admin, ("ip", Some("127.0.0.1")), "connection_creation_rate", Some(1.0)).await;
    let began = Instant::now();
    let mut served = 0;
    loop {
        let mut client = node.client().await;
        client.stream().write_all(&frame_of(&ApiVersionsRequest::default(), 2)).await.unwrap();
        match client.stream().read_i32().await {
            Ok(_) => served += 1,
            Err(_) => break,
        }
        assert!(served <= 11 + began.elapsed().as_secs());
    }
    assert!(served >= 5, "a burst is allowed, but only {served} connections were served");
    set_quota(&mut admin, ("ip", Some("127.0.0.1")), "connection_creation_rate", None).await;
    assert_eq!(node.client().await.send(&ApiVersionsRequest::default(), 2).await.error_code, 0);
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn quota_of_a_host_that_does_not_resolve_can_only_be_removed() {
    let node = TestNode::start("").await;
    let mut client = node.client().await;
    // No query can carry such a label, so the lookup fails without the network.
    let unknown = "x".repeat(64);
    for (host, value, expected) in
        [(&*unknown, Some(50.0), 42), (&unknown, None, 0), ("localhost", Some(50.0), 0)]
    {
        let request = alter_quota(("ip", Some(host)), "connection_creation_rate", value);
        assert_eq!(client.send(&request, 1).await.entries[0].error_code, expected, "{host}");
    }
    node.running.stop().await;
}
