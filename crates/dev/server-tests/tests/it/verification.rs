//! Tests the verification of transactional writes (KIP-890) against a coordinator whose timing the test controls.

use ottla_model::{ErrorCode, Uuid};
use ottla_poll::pause;
use ottla_protocol::api::create_topics::CreatableReplicaAssignment;
use ottla_protocol::api::produce::ProduceRequest;
use ottla_protocol::api::write_txn_markers::WritableTxnMarker;
use ottla_record::control::TransactionResult::{Abort, Commit};
use ottla_timers::Timer;
use tokio::io::AsyncWriteExt;

use crate::cluster::within;
use crate::configs::{BROKER, set};
use crate::fake_coordinator::FakeCoordinator;
use crate::node::{Client, TestNode, frame_of};
use crate::replication::{self};
use crate::requests::transactions::*;
use crate::requests::{self, batch, create, delete_topic_by_name};
use crate::timers::with_timer;

const OFFSETS: &str = "__consumer_offsets";

/// Starts a node that leads three partitions of `t` and one of `__consumer_offsets`. Returns the id of `t` too.
async fn start(extra: &str) -> (TestNode, FakeCoordinator, Uuid) {
    let node = TestNode::start(extra).await;
    let coordinator = FakeCoordinator::start(&node).await;
    let mut topic_id = Uuid::ZERO;
    for (name, count) in [(OFFSETS, 1), ("t", 3)] {
        let mut request = create(name, -1);
        let assignment =
            |partition_index| CreatableReplicaAssignment { partition_index, broker_ids: vec![1] };
        request.topics[0].assignments = (0..count).map(assignment).collect();
        topic_id = node.client().await.send(&request, 7).await.topics[0].topic_id;
    }
    (node, coordinator, topic_id)
}

/// Waits until the node has dispatched all requests that were sent on `client`. It sends a plain record to partition 2
/// after them, whose response the caller must receive last.
async fn await_dispatch(node: &TestNode, client: &mut Client, topic_id: Uuid) {
    let partition = node.running.node.broker().partitions.by_name("t", 2).unwrap();
    let end = partition.view().log_end_offset();
    let mut request = requests::produce(topic_id, b"", -1, 30_000);
    request.topic_data[0].partition_data[0].index = 2;
    client.stream().write_all(&frame_of(&request, 13)).await.unwrap();
    within(async {
        while partition.view().log_end_offset() == end {
            pause().await;
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pipelined_batches_keep_their_order_while_the_first_is_verified() {
    let (node, mut coordinator, topic_id) = start("").await;
    let (mut client, producer) = (node.client().await, Producer::new(1, 0));
    for sequence in 0..5 {
        producer.send(&mut client, PRODUCE_V1, sequence, "pipelined").await;
    }
    await_dispatch(&node, &mut client, topic_id).await;
    let query = coordinator.next().await;
    let transaction = &query.transactions[0];
    assert_eq!((&*transaction.transactional_id, transaction.verify_only), ("txn-1", true));
    assert_eq!((&*transaction.topics[0].name, &transaction.topics[0].partitions), ("t", &vec![0]));

    // Other producers are not delayed.
    let response = node.client().await.send(&requests::produce(topic_id, b"plain", -1, 30_000), 13).await;
    assert_eq!(replication::error_of(&response), (Some(ErrorCode::None), 0));
    query.respond(ErrorCode::None);
    for offset in 1..=5 {
        assert_eq!(produced(&mut client, PRODUCE_V1).await, Ok(offset));
    }
    assert_eq!(produced(&mut client, 13).await, Ok(0));
    // The open transaction needs no more verification, and its retries are recognized.
    for (sequence, offset) in [(5, 6), (4, 5)] {
        producer.send(&mut client, PRODUCE_V1, sequence, "pipelined").await;
        assert_eq!(produced(&mut client, PRODUCE_V1).await, Ok(offset));
    }
    assert!(coordinator.is_idle());
}

#[tokio::test(flavor = "multi_thread")]
async fn later_batch_does_not_overtake_one_whose_verification_failed() {
    let (node, mut coordinator, topic_id) = start("").await;
    let (mut client, producer) = (node.client().await, Producer::new(1, 0));
    producer.send(&mut client, PRODUCE_V1, 0, "a").await;
    producer.send(&mut client, PRODUCE_V1, 1, "b").await;
    await_dispatch(&node, &mut client, topic_id).await;
    coordinator.next().await.respond(ErrorCode::NotCoordinator);
    for _ in 0..2 {
        assert_eq!(produced(&mut client, PRODUCE_V1).await, Err(ErrorCode::NotEnoughReplicas));
    }
    produced(&mut client, 13).await.unwrap();
    for (sequence, expected) in [(2, Err(ErrorCode::OutOfOrderSequenceNumber)), (0, Ok(0))] {
        producer.send(&mut client, PRODUCE_V1, sequence, "c").await;
        coordinator.next().await.respond(ErrorCode::None);
        assert_eq!(produced(&mut client, PRODUCE_V1).await, expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn confirmed_batch_is_rejected_if_a_marker_arrives_first() {
    let (node, mut coordinator, topic_id) = start("").await;
    let (mut client, mut other, producer) = (node.client().await, node.client().await, Producer::new(1, 0));
    producer.send(&mut client, PRODUCE_V1, 0, "aborted").await;
    let confirmation = coordinator.next().await;
    assert_eq!(write_marker(&mut other, producer.marker("t", Abort)).await, ErrorCode::None);
    // The producer has given up on the first batch and begins its next transaction.
    producer.send(&mut other, PRODUCE_V1, 0, "next").await;
    await_dispatch(&node, &mut other, topic_id).await;

    confirmation.respond(ErrorCode::None);
    assert_eq!(produced(&mut client, PRODUCE_V1).await, Err(ErrorCode::InvalidTxnState));
    assert_eq!(latest_offset(&mut client, READ_UNCOMMITTED).await, 1);
    coordinator.next().await.respond(ErrorCode::None);
    assert_eq!(produced(&mut other, PRODUCE_V1).await, Ok(1));
}

#[tokio::test(flavor = "multi_thread")]
async fn version_2_retries_adding_partitions_until_the_previous_transaction_has_ended() {
    let (node, mut coordinator, _) = start("add.partitions.to.txn.retry.backoff.max.ms=60000\n").await;
    let (mut client, producer) = (node.client().await, Producer::new(1, 1));
    let request = producer.produce_to(&[0, 1, 2], 0, "v");
    client.stream().write_all(&frame_of(&request, PRODUCE_V2)).await.unwrap();
    coordinator.next().await.respond(ErrorCode::ConcurrentTransactions);
    let marker = WritableTxnMarker { transaction_version: 2, ..producer.marker("t", Commit) };
    assert_eq!(write_marker(&mut node.client().await, marker).await, ErrorCode::None);
    // The first query may have been sent before all partitions had their batch.
    let mut added = 0;
    while added < 3 {
        let query = coordinator.next().await;
        assert!(query.transactions.len() == 1 && !query.transactions[0].verify_only);
        added += query.transactions[0].topics[0].partitions.len();
        query.respond(ErrorCode::None);
    }
    let response = client.receive::<ProduceRequest>(PRODUCE_V2).await;
    let results = response.responses[0].partition_responses.iter().map(|it| (it.error_code, it.base_offset));
    assert_eq!(results.collect::<Vec<_>>(), [(0, 1), (0, 0), (0, 0)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn coordinator_errors_are_mapped_for_the_version_of_the_request() {
    use ErrorCode as E;
    let (node, mut coordinator, topic_id) = start("add.partitions.to.txn.retry.backoff.max.ms=0\n").await;
    let (mut client, producer) = (node.client().await, Producer::new(1, 0));
    // The coordinator's error, then the results of Produce 10 to 12, and of TxnOffsetCommit 3 to 5.
    let abortable = [E::InvalidTxnState, E::TransactionAbortable, E::TransactionAbortable];
    let concurrent = [E::NotEnoughReplicas, E::NotEnoughReplicas, E::ConcurrentTransactions];
    let cases = [
        (E::TransactionAbortable, abortable, abortable),
        (E::ConcurrentTransactions, concurrent, [E::ConcurrentTransactions; 3]),
        (E::ProducerFenced, [E::InvalidProducerEpoch; 3], [E::InvalidProducerEpoch; 3]),
        (E::InvalidProducerIdMapping, [E::InvalidProducerIdMapping; 3], [E::InvalidProducerIdMapping; 3]),
        (E::NotCoordinator, [E::NotEnoughReplicas; 3], [E::NotCoordinator; 3]),
        (E::CoordinatorLoadInProgress, [E::NotEnoughReplicas; 3], [E::CoordinatorLoadInProgress; 3]),
        (E::OperationNotAttempted, [E::NotEnoughReplicas; 3], [E::CoordinatorNotAvailable; 3]),
    ];
    let request = producer.commit_offset(topic_id, 1);
    for (cause, of_produce, of_commit) in cases {
        for (version, expected) in (10..).zip(of_produce) {
            producer.send(&mut client, version, 0, "v").await;
            coordinator.next().await.respond(cause);
            assert_eq!(produced(&mut client, version).await, Err(expected), "{cause} in Produce {version}");
        }
        for (version, expected) in (3..).zip(of_commit) {
            let respond = async { coordinator.next().await.respond(cause) };
            let (response, ()) = tokio::join!(client.send(&request, version), respond);
            assert_eq!(commit_error(&response), expected, "{cause} in TxnOffsetCommit {version}");
        }
    }
    // The connection breaks, the response lacks the transaction, or the broker is not authorized.
    for (top_level, expected) in [
        (None, E::NotEnoughReplicas),
        (Some(E::None), E::NotEnoughReplicas),
        (Some(E::ClusterAuthorizationFailed), E::InvalidTxnState),
    ] {
        producer.send(&mut client, PRODUCE_V2, 0, "v").await;
        match (coordinator.next().await, top_level) {
            (query, Some(error)) => query.fail(error),
            (query, None) => drop(query),
        }
        assert_eq!(produced(&mut client, PRODUCE_V2).await, Err(expected));
    }
    for (version, expected) in [(1, E::CoordinatorNotAvailable), (2, E::CoordinatorLoadInProgress)] {
        let (response, ()) =
            tokio::join!(client.send(&request, version), async { drop(coordinator.next().await) });
        assert_eq!(commit_error(&response), expected);
    }
    assert_eq!(latest_offset(&mut client, READ_UNCOMMITTED).await, 0);
}

#[test]
fn batch_can_be_retried_after_the_coordinator_did_not_respond() {
    with_timer(Timer::TransactionVerification, 1500, async {
        let (node, mut coordinator, _) = start("").await;
        let (mut client, producer) = (node.client().await, Producer::new(1, 0));
        producer.send(&mut client, PRODUCE_V2, 0, "v").await;
        let _unanswered = coordinator.next().await;
        assert_eq!(produced(&mut client, PRODUCE_V2).await, Err(ErrorCode::NotEnoughReplicas));
        producer.send(&mut client, PRODUCE_V2, 0, "v").await;
        coordinator.next().await.respond(ErrorCode::None);
        assert_eq!(produced(&mut client, PRODUCE_V2).await, Ok(0));
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn transactions_share_a_request_while_the_coordinator_is_slow() {
    let (node, mut coordinator, topic_id) = start("").await;
    let (mut client, mut slow) = (node.client().await, Vec::new());
    for id in 0..4 {
        Producer::new(id, 0).send(&mut client, PRODUCE_V2, 0, "v").await;
        slow.push(coordinator.next().await);
    }
    for id in 4..40 {
        Producer::new(id, 0).send(&mut client, PRODUCE_V2, 0, "v").await;
    }
    await_dispatch(&node, &mut client, topic_id).await;
    assert!(coordinator.is_idle(), "more than four requests are in flight");
    slow.pop().unwrap().respond(ErrorCode::None);
    let (mut requests, mut transactions) = (0, 4);
    while transactions < 40 {
        let query = coordinator.next().await;
        (requests, transactions) = (requests + 1, transactions + query.transactions.len());
        query.respond(ErrorCode::None);
    }
    assert!(requests < 36, "no request was shared");
    slow.into_iter().for_each(|query| query.respond(ErrorCode::None));
    for _ in 0..40 {
        produced(&mut client, PRODUCE_V2).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_batches_fail_when_there_are_too_many_or_the_partition_is_deleted() {
    let (node, mut coordinator, topic_id) = start("").await;
    let (mut clients, producer) = ([node.client().await, node.client().await], Producer::new(1, 0));
    for (client, first) in clients.iter_mut().zip([0, 64]) {
        for sequence in first..first + 64 {
            producer.send(client, PRODUCE_V2, sequence, "v").await;
        }
        await_dispatch(&node, client, topic_id).await;
    }
    let _unanswered = coordinator.next().await;
    let mut client = node.client().await;
    producer.send(&mut client, PRODUCE_V2, 128, "v").await;
    assert_eq!(produced(&mut client, PRODUCE_V2).await, Err(ErrorCode::NotEnoughReplicas));
    let request = delete_topic_by_name("t");
    assert_eq!(client.send(&request, 5).await.responses[0].error_code, 0);
    assert_eq!(produced(&mut clients[0], PRODUCE_V2).await, Err(ErrorCode::NotLeaderOrFollower));
}

#[tokio::test(flavor = "multi_thread")]
async fn disabling_verification_affects_only_the_old_protocol() {
    let (node, mut coordinator, _) = start("").await;
    let mut client = node.client().await;
    assert_eq!(set(&mut client, BROKER, "", "transaction.partition.verification.enable", "false").await.0, 0);
    Producer::new(1, 0).send(&mut client, PRODUCE_V1, 0, "v").await;
    assert_eq!(produced(&mut client, PRODUCE_V1).await, Ok(0));
    Producer::new(2, 0).send(&mut client, PRODUCE_V2, 0, "v").await;
    let query = coordinator.next().await;
    assert_eq!(query.transactions[0].producer_id, 2);
    query.respond(ErrorCode::None);
    assert_eq!(produced(&mut client, PRODUCE_V2).await, Ok(1));
}

#[tokio::test(flavor = "multi_thread")]
async fn flags_of_the_batches_decide_whether_a_request_is_transactional() {
    let (node, coordinator, _) = start("").await;
    let mut client = node.client().await;
    let request = Producer::new(1, 0).produce_to(&[0], 0, "v");
    let mut mixed = request.clone();
    mixed.topic_data.extend(Producer::new(2, 0).produce_to(&[1], 0, "v").topic_data);
    let mut plain = request.clone();
    plain.topic_data[0].partition_data[0].records = Some(ottla_protocol::Records::Bytes(batch(b"v")));
    for (request, expected) in [
        (
            ProduceRequest { transactional_id: None, ..request },
            Err(ErrorCode::TransactionalIdAuthorizationFailed),
        ),
        (mixed, Err(ErrorCode::InvalidProducerIdMapping)),
        (plain, Ok(0)),
    ] {
        client.stream().write_all(&frame_of(&request, PRODUCE_V2)).await.unwrap();
        assert_eq!(produced(&mut client, PRODUCE_V2).await, expected);
    }
    assert!(coordinator.is_idle());
}

#[tokio::test(flavor = "multi_thread")]
async fn every_version_of_txn_offset_commit_is_verified_and_pending_until_its_marker() {
    let (node, mut coordinator, topic_id) = start("").await;
    let mut client = node.client().await;
    for version in 0..=6 {
        let producer = Producer::new(version.into(), 0);
        let request = producer.commit_offset(topic_id, version.into());
        let respond = async {
            let query = coordinator.next().await;
            let transaction = &query.transactions[0];
            assert_eq!((&*transaction.topics[0].name, transaction.verify_only), (OFFSETS, version < 5));
            query.respond(ErrorCode::None);
        };
        assert_eq!(commit_error(&tokio::join!(client.send(&request, version), respond).0), ErrorCode::None);
        // The second commit of a transaction needs no verification.
        assert_eq!(commit_error(&client.send(&request, version).await), ErrorCode::None);
        assert_eq!(stable_offset(&mut client).await, Err(ErrorCode::UnstableOffsetCommit));
        assert_eq!(write_marker(&mut client, producer.marker(OFFSETS, Commit)).await, ErrorCode::None);
        assert_eq!(stable_offset(&mut client).await, Ok(version.into()));
    }
    let mut request = Producer::new(9, 0).commit_offset(Uuid::ONE, 1);
    assert_eq!(commit_error(&client.send(&request, 6).await), ErrorCode::UnknownTopicId);
    request.group_id = "".into();
    assert_eq!(commit_error(&client.send(&request, 5).await), ErrorCode::InvalidGroupId);
    request.topics[0].partitions[0].partition_index = 3;
    assert_eq!(commit_error(&client.send(&request, 5).await), ErrorCode::UnknownTopicOrPartition);
    assert!(coordinator.is_idle());
}

#[tokio::test(flavor = "multi_thread")]
async fn confirmed_offset_commit_is_rejected_if_a_marker_arrives_first() {
    let (node, mut coordinator, topic_id) = start("").await;
    let (mut client, producer) = (node.client().await, Producer::new(1, 0));
    let abort = async {
        let confirmation = coordinator.next().await;
        assert_eq!(
            write_marker(&mut node.client().await, producer.marker(OFFSETS, Abort)).await,
            ErrorCode::None
        );
        confirmation.respond(ErrorCode::None);
    };
    let request = producer.commit_offset(topic_id, 5);
    assert_eq!(commit_error(&tokio::join!(client.send(&request, 4), abort).0), ErrorCode::InvalidTxnState);
    assert_eq!(stable_offset(&mut client).await, Ok(-1));
}
