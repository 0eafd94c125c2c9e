//! Tests requests for a partition that the metadata shows before the broker has created its log.

use std::sync::mpsc;
use std::time::Duration;

use ottla_model::{ErrorCode, Uuid};
use ottla_protocol::api::fetch::FetchRequest;
use ottla_protocol::api::list_offsets::ListOffsetsRequest;
use ottla_protocol::api::produce::ProduceRequest;
use ottla_timers::Timer;
use tokio::io::AsyncWriteExt;
use tokio::time::timeout;

use crate::cluster::within;
use crate::node::{Client, TestNode, frame_of};
use crate::replication::{create_topic, error_of};
use crate::requests::{create, fetch, list_offsets, produce};
use crate::timers::with_timer;

/// Creates a topic whose log is not created until the returned sender is dropped. Also returns its name and its id.
///
/// An earlier image may be the one that waits for the reconciler. The topic then does not appear, so this retries.
async fn create_without_log(node: &TestNode) -> (String, Uuid, mpsc::SyncSender<()>) {
    for name in (0..60).map(|attempt| format!("new{attempt}")) {
        let reconciler = node.running.node.broker().reconciler.clone();
        let (hold, held) = mpsc::sync_channel(0);
        std::thread::spawn(move || {
            let _locked = reconciler.lock();
            held.iter().count()
        });
        hold.send(()).unwrap();
        let (controller, request) = (node.running.node.controller().clone(), create(&name, 1));
        let created = tokio::spawn(async move { controller.create_topics(request).await });
        let topic_id = timeout(Duration::from_secs(1), async {
            loop {
                if let Some(topic) = node.running.node.image().topics.by_name(&name) {
                    return topic.id;
                }
                tokio::task::yield_now().await;
            }
        });
        if let Ok(topic_id) = topic_id.await {
            return (name, topic_id, hold);
        }
        drop(hold);
        within(created).await.unwrap().unwrap();
    }
    panic!("no topic appears before its log");
}

async fn send(node: &TestNode, frames: &[u8]) -> Client {
    let mut client = node.client().await;
    client.stream().write_all(frames).await.unwrap();
    client
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_wait_for_a_new_log_without_delaying_other_connections() {
    let node = TestNode::start("").await;
    let ready = create_topic(&node, &[1], &[]).await;
    let (name, new, hold) = create_without_log(&node).await;
    let mut producer = send(&node, &frame_of(&produce(new, b"v", -1, 30_000), 13).repeat(3)).await;
    let request = FetchRequest { replica_state: Default::default(), ..fetch(new, -1, (0, -1), Some(0)) };
    let mut consumer = send(&node, &frame_of(&request, 17)).await;
    let mut lister = send(&node, &frame_of(&list_offsets(&name, -2), 7)).await;

    let mut other = node.client().await;
    for offset in 0..20 {
        let response = other.send(&produce(ready, b"v", -1, 30_000), 13).await;
        assert_eq!(error_of(&response), (Some(ErrorCode::None), offset));
    }
    drop(hold);
    for offset in 0..3 {
        assert_eq!(error_of(&producer.receive::<ProduceRequest>(13).await), (Some(ErrorCode::None), offset));
    }
    assert_eq!(consumer.receive::<FetchRequest>(17).await.responses[0].partitions[0].error_code, 0);
    assert_eq!(lister.receive::<ListOffsetsRequest>(7).await.topics[0].partitions[0].error_code, 0);
    node.running.stop().await;
}

#[test]
fn request_fails_if_the_log_is_not_created_in_time() {
    with_timer(Timer::LogCreation, 100, async {
        let node = TestNode::start("").await;
        let (_, new, hold) = create_without_log(&node).await;
        let response = within(node.client().await.send(&produce(new, b"v", -1, 30_000), 13)).await;
        assert_eq!(error_of(&response).0, Some(ErrorCode::NotLeaderOrFollower));
        drop(hold);
        node.running.stop().await;
    });
}
