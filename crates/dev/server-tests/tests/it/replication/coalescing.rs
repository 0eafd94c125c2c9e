//! Tests `fetch.coalesce.ms`.

use std::time::{Duration, Instant};

use ottla_protocol::api::fetch::{FetchRequest, ReplicaState};

use super::{FETCH_VERSION, create_topic, fetch, produce};
use crate::node::TestNode;

#[tokio::test(flavor = "multi_thread")]
async fn consumer_gets_one_small_response_per_tick() {
    const INTERVAL_MS: u32 = 10;
    const FETCHES: u32 = 8;
    let node = TestNode::start(&format!("fetch.coalesce.ms={INTERVAL_MS}\n")).await;
    let (topic_id, mut client) = (create_topic(&node, &[1], &[]).await, node.client().await);
    client.send(&produce(topic_id, b"a", 1, 1000), 13).await;
    let request = FetchRequest {
        replica_state: ReplicaState::default(),
        max_wait_ms: 60_000,
        ..fetch(topic_id, -1, (0, -1), Some(0))
    };
    let begun = Instant::now();
    for _ in 0..FETCHES {
        let response = client.send(&request, FETCH_VERSION).await;
        assert_eq!(response.responses[0].partitions[0].high_watermark, 1);
    }
    assert!(begun.elapsed() >= Duration::from_millis(INTERVAL_MS.into()) * (FETCHES - 2));
    node.running.stop().await;
}
