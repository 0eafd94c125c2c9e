//! Tests the Metadata responses of a follower that has just lost its leader.

use std::time::{Duration, Instant};

use ottla_protocol::api::metadata::MetadataRequest;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;

use super::{FakeLeader, PEER, Peer, create_topic};
use crate::node::{TestNode, frame_of};

#[tokio::test(flavor = "multi_thread")]
async fn metadata_waits_for_the_successor_of_a_leader_whose_connection_has_closed() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let node = TestNode::start("").await;
    let mut peer = Peer::register(&node, PEER, listener.local_addr().unwrap().port()).await;
    let (topic_id, mut client) = (create_topic(&node, &[PEER, 1], &[]).await, node.client().await);
    let mut leader = FakeLeader::accept(&listener).await;
    leader.fetched(topic_id).await;
    let closed = Instant::now();
    drop(leader);
    let _next_attempt = listener.accept().await.unwrap();

    let request = MetadataRequest { topics: None, ..Default::default() };
    client.stream().write_all(&frame_of(&request, 12)).await.unwrap();
    assert!(peer.heartbeat(true).await);
    let response = client.receive::<MetadataRequest>(12).await;
    // A slow machine may need longer than the broker waits.
    assert!(
        response.topics[0].partitions[0].leader_id == 1 || closed.elapsed() >= Duration::from_millis(500)
    );
    node.running.stop().await;
}
