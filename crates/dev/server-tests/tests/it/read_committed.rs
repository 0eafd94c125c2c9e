//! Tests what consumers and administrators see of transactions on one node. The tests write the markers themselves, so
//! verification is disabled.

use std::time::Duration;

use ottla_model::{ErrorCode, Uuid};
use ottla_protocol::api::create_topics::CreatableReplicaAssignment;
use ottla_protocol::api::describe_producers::{DescribeProducersRequest, TopicRequest};
use ottla_protocol::api::fetch::FetchRequest;
use ottla_protocol::api::write_txn_markers::{WritableTxnMarker, WriteTxnMarkersRequest};
use ottla_record::control::TransactionResult::{Abort, Commit};
use ottla_server::broker::coordinators::markers;
use tempfile::TempDir;
use tokio::io::AsyncWriteExt;

use crate::cluster::within;
use crate::log_dir_moves::move_to;
use crate::node::{Client, TestNode, frame_of};
use crate::replication::{FETCH_VERSION, Peer, create_topic, latest};
use crate::requests::transactions::*;
use crate::requests::{PEER, create, fetch, fetch_committed};

const CONFIGS: &str = "transaction.partition.verification.enable=false\n";

async fn produce(client: &mut Client, producer: Producer, sequence: i32, value: &str) {
    producer.send(client, PRODUCE_V1, sequence, value).await;
    produced(client, PRODUCE_V1).await.unwrap();
}

/// Returns the last stable offset and the committed values of partition 0.
async fn read(client: &mut Client) -> (i64, Vec<String>) {
    let response = client.send(&fetch_committed(0, 0, 0), FETCH_BY_NAME).await;
    let data = &response.responses[0].partitions[0];
    assert_eq!(data.error_code, 0);
    (data.last_stable_offset, committed_values(data))
}

/// Unlike FindCoordinator, this returns only when the node serves the partition.
async fn create_offsets_topic(client: &mut Client, replicas: &[i32]) -> Uuid {
    let mut request = create("__consumer_offsets", -1);
    request.topics[0].assignments =
        vec![CreatableReplicaAssignment { partition_index: 0, broker_ids: replicas.to_vec() }];
    client.send(&request, 7).await.topics[0].topic_id
}

/// Acts as the follower `peer`: waits for the batch before `end`, and then reports that it has the batch.
async fn replicate(follower: &mut Client, peer: &Peer, topic_id: Uuid, end: i64) {
    for (offset, max_wait_ms) in [(end - 1, 60_000), (end, 0)] {
        let request = FetchRequest { max_wait_ms, ..fetch(topic_id, peer.epoch, (0, 0), Some(offset)) };
        assert_eq!(follower.send(&request, FETCH_VERSION).await.error_code, 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn long_poll_wakes_when_the_marker_is_replicated() {
    let node = TestNode::start(CONFIGS).await;
    let peer = Peer::register(&node, PEER, 9).await;
    let topic_id = create_topic(&node, &[1, PEER], &[]).await;
    let (mut client, mut consumer, mut follower) =
        (node.client().await, node.client().await, node.client().await);
    let mut replicate_to = async |end| replicate(&mut follower, &peer, topic_id, end).await;
    let producer = Producer::new(1, 0);
    tokio::join!(produce(&mut client, producer, 0, "v"), replicate_to(1));
    assert_eq!(latest_offset(&mut client, READ_UNCOMMITTED).await, 1);
    assert_eq!(latest_offset(&mut client, READ_COMMITTED).await, 0);

    let waiting = fetch_committed(0, 0, 600_000);
    consumer.stream().write_all(&frame_of(&waiting, FETCH_BY_NAME)).await.unwrap();
    let (written, ()) =
        tokio::join!(write_marker(&mut client, producer.marker("t", Commit)), replicate_to(2));
    assert_eq!(written, ErrorCode::None);
    let response = within(consumer.receive::<FetchRequest>(FETCH_BY_NAME)).await;
    let data = &response.responses[0].partitions[0];
    assert_eq!((data.last_stable_offset, committed_values(data)), (2, vec!["v".to_owned()]));
}

/// An administrator takes the producer's epochs from DescribeProducers, as `kafka-transactions abort` does.
#[tokio::test(flavor = "multi_thread")]
async fn hanging_transaction_is_aborted_with_the_described_epochs_but_not_by_an_old_coordinator() {
    let node = TestNode::start(CONFIGS).await;
    create_topic(&node, &[1], &[]).await;
    let (mut client, producer) = (node.client().await, Producer::new(7, 3));
    let of_coordinator =
        |coordinator_epoch, result| WritableTxnMarker { coordinator_epoch, ..producer.marker("t", result) };
    produce(&mut client, producer, 0, "committed").await;
    for _ in 0..2 {
        assert_eq!(write_marker(&mut client, of_coordinator(5, Commit)).await, ErrorCode::None);
    }
    produce(&mut client, producer, 1, "hanging").await;
    assert_eq!(
        write_marker(&mut client, of_coordinator(4, Commit)).await,
        ErrorCode::TransactionCoordinatorFenced
    );
    assert_eq!(read(&mut client).await, (3, vec!["committed".to_owned()]));

    let topics = vec![TopicRequest { name: "t".into(), partition_indexes: vec![0] }];
    let mut response = client.send(&DescribeProducersRequest { topics }, 0).await;
    let state = response.topics[0].partitions[0].active_producers.remove(0);
    assert_eq!((state.producer_id, state.producer_epoch, state.last_sequence), (7, 3, 1));
    assert_eq!((state.coordinator_epoch, state.current_txn_start_offset), (5, 3));
    assert_eq!(
        write_marker(&mut client, of_coordinator(state.coordinator_epoch, Abort)).await,
        ErrorCode::None
    );
    assert_eq!(read(&mut client).await, (5, vec!["committed".to_owned()]));
}

#[tokio::test(flavor = "multi_thread")]
async fn open_and_aborted_transactions_survive_a_log_directory_move_and_a_restart() {
    let dirs = TempDir::new().unwrap();
    let paths = ["a", "b"].map(|name| dirs.path().join(name));
    let node =
        TestNode::start(&format!("{CONFIGS}log.dirs={},{}\n", paths[0].display(), paths[1].display())).await;
    create_topic(&node, &[1], &[]).await;
    let (mut client, aborted, open) = (node.client().await, Producer::new(1, 0), Producer::new(2, 0));
    produce(&mut client, aborted, 0, "aborted").await;
    produce(&mut client, open, 0, "open").await;
    assert_eq!(write_marker(&mut client, aborted.marker("t", Abort)).await, ErrorCode::None);

    move_to(&node, &paths[1]).await;
    assert!(paths[1].join("t-0").exists());
    assert_eq!(read(&mut client).await, (1, vec![]));
    let node = node.restart(|| ()).await;
    let mut client = node.client().await;
    assert_eq!(latest(&mut client).await, 3);
    assert_eq!(read(&mut client).await, (1, vec![]));
    assert_eq!(write_marker(&mut client, open.marker("t", Commit)).await, ErrorCode::None);
    assert_eq!(read(&mut client).await, (4, vec!["open".to_owned()]));
}

#[tokio::test(flavor = "multi_thread")]
async fn offsets_of_an_open_transaction_are_pending_again_after_a_restart() {
    let node = TestNode::start(CONFIGS).await;
    create_topic(&node, &[1], &[]).await;
    let (mut client, producer) = (node.client().await, Producer::new(1, 0));
    create_offsets_topic(&mut client, &[1]).await;
    assert_eq!(stable_offset(&mut client).await, Ok(-1));
    assert_eq!(commit_error(&client.send(&producer.commit_offset(Uuid::ZERO, 5), 4).await), ErrorCode::None);

    let node = node.restart(|| ()).await;
    let mut client = node.client().await;
    assert_eq!(stable_offset(&mut client).await, Err(ErrorCode::UnstableOffsetCommit));
    assert_eq!(
        write_marker(&mut client, producer.marker("__consumer_offsets", Commit)).await,
        ErrorCode::None
    );
    assert_eq!(stable_offset(&mut client).await, Ok(5));
}

#[tokio::test(flavor = "multi_thread")]
async fn marker_ends_pending_offsets_when_it_is_committed_even_if_its_request_has_ended() {
    let node = TestNode::start(CONFIGS).await;
    let peer = Peer::register(&node, PEER, 9).await;
    create_topic(&node, &[1], &[]).await;
    let (mut client, mut follower, producer) =
        (node.client().await, node.client().await, Producer::new(1, 0));
    let offsets_id = create_offsets_topic(&mut client, &[1, PEER]).await;
    let request = producer.commit_offset(Uuid::ZERO, 5);
    let (response, ()) =
        tokio::join!(client.send(&request, 4), replicate(&mut follower, &peer, offsets_id, 1));
    assert_eq!(commit_error(&response), ErrorCode::None);

    let broker = node.running.node.broker();
    let request = WriteTxnMarkersRequest { markers: vec![producer.marker("__consumer_offsets", Commit)] };
    let write = markers::write(&broker.partitions, &broker.groups, request);
    tokio::time::timeout(Duration::ZERO, write).await.expect_err("the follower does not have the marker");
    assert_eq!(stable_offset(&mut client).await, Err(ErrorCode::UnstableOffsetCommit));
    replicate(&mut follower, &peer, offsets_id, 2).await;
    // The follower's position is applied in the shard.
    broker.partitions.by_id(offsets_id, 0).unwrap().run(|_| Ok(())).await.unwrap();
    assert_eq!(stable_offset(&mut client).await, Ok(5));
}
