//! Which records members receive on one node.

use ottla_model::{ErrorCode, Millis};
use ottla_record::control::TransactionResult::{Abort, Commit};
use ottla_runtime::clock;

use super::{ACCEPT, CONFIGS, REJECT, RELEASE, RENEW, Topic, acquired, connect, partitions, records_of};
use crate::node::TestNode;
use crate::requests::delete_records;
use crate::requests::transactions::{PRODUCE_V1, Producer, produced, write_marker};

#[tokio::test(flavor = "multi_thread")]
async fn response_has_only_the_batches_of_the_acquired_records() {
    let (node, mut topic) = Topic::start(1, "").await;
    for first in (0..1_000).step_by(5) {
        topic.produce_to(0, first..first + 5, 1_000, Millis(1)).await;
    }
    let mut member = topic.member(&node.running, "a").await;
    // The mode, the limits on records and bytes, and the expected acquisition and records.
    let cases = [
        (0, 12, i32::MAX, (0, 14, 1), 0..15),
        (1, 12, i32::MAX, (15, 26, 1), 15..30),
        (1, 500, 11_000, (27, 34, 1), 25..35),
        (0, 500, 1, (35, 39, 1), 35..40),
        (0, 5_000, i32::MAX, (40, 999, 1), 40..1_000),
    ];
    for (mode, max_records, max_bytes, expected, offsets) in cases {
        let request = &mut member.request;
        (request.share_acquire_mode, request.max_records, request.max_bytes) = (mode, max_records, max_bytes);
        let response = member.call().await;
        assert_eq!((acquired(&response), response.acquisition_lock_timeout_ms), (vec![expected], 30_000));
        let records = records_of(&response.responses[0].partitions[0].records);
        let keys: Vec<_> =
            records.iter().map(|it| String::from_utf8_lossy(it.key.as_ref().unwrap())).collect();
        assert_eq!(keys, offsets.map(|offset: i64| offset.to_string()).collect::<Vec<_>>());
    }
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn acknowledgements_survive_a_restart_and_unacknowledged_records_return() {
    let (node, mut topic) = Topic::start(1, "").await;
    topic.produce(0..10).await;
    let mut member = topic.member(&node.running, "a").await;
    assert_eq!(member.fetch().await, [(0, 9, 1)]);
    assert_eq!(member.acknowledge((0, 1), &[ACCEPT]).await, ErrorCode::None);
    assert_eq!(member.acknowledge((4, 7), &[ACCEPT, RELEASE, REJECT, ACCEPT]).await, ErrorCode::None);
    assert_eq!(member.acknowledge((4, 4), &[ACCEPT]).await, ErrorCode::InvalidRecordState);
    assert_eq!(member.acknowledge((9, 10), &[ACCEPT]).await, ErrorCode::InvalidRequest);
    assert_eq!(topic.stored().await, (2, 3));

    let node = node.restart(|| ()).await;
    topic.client = connect(&node.running).await;
    // The first request may arrive before the node leads the partition.
    topic.produce(10..11).await;
    assert_eq!(topic.member(&node.running, "b").await.fetch().await, [(2, 3, 1), (5, 5, 2), (8, 10, 1)]);
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_member_gets_the_records_whose_locks_expire_until_the_delivery_limit() {
    let (node, mut topic) = Topic::start(1, "").await;
    topic
        .configure_group(&[("share.record.lock.duration.ms", "1000"), ("share.delivery.count.limit", "2")])
        .await;
    topic.produce(0..2).await;
    let (mut first, mut second) =
        (topic.member(&node.running, "a").await, topic.member(&node.running, "b").await);
    let response = first.call().await;
    assert_eq!((acquired(&response), response.acquisition_lock_timeout_ms), (vec![(0, 1, 1)], 1_000));
    assert_eq!(second.fetch().await, [(0, 1, 2)]);
    assert_eq!(first.acknowledge((0, 1), &[ACCEPT]).await, ErrorCode::InvalidRecordState);
    topic.await_complete(2).await;
    assert_eq!(acquired(&first.poll().await), []);
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn renewal_fetches_nothing_and_follows_the_groups_config() {
    let (node, mut topic) = Topic::start(1, "").await;
    topic.produce(0..2).await;
    let mut member = topic.member(&node.running, "a").await;
    member.fetch().await;
    topic.produce(2..4).await;
    member.request.is_renew_ack = true;
    assert_eq!(
        member.will_acknowledge(0, (0, 1), &[RENEW]).call().await.error_code,
        ErrorCode::InvalidRequest.code()
    );
    let request = &mut member.request;
    (request.share_session_epoch, request.min_bytes, request.max_bytes, request.max_records) = (1, 0, 0, 0);
    assert_eq!(acquired(&member.will_acknowledge(0, (0, 1), &[RENEW]).poll().await), []);
    topic.configure_group(&[("share.renew.acknowledge.enable", "false")]).await;
    assert_eq!(member.acknowledge((0, 1), &[RENEW]).await, ErrorCode::InvalidRecordState);
    node.running.stop().await;
}

/// On one thread, a request has been read when a later one has its response.
#[tokio::test]
async fn waiting_members_get_records_in_arrival_order() {
    let (node, mut topic) = Topic::start(1, "").await;
    let mut members = Vec::new();
    for id in ["a", "b", "c"] {
        members.push(topic.member(&node.running, id).await);
        members.last_mut().unwrap().send().await;
        topic.stored().await;
    }
    for offset in 0..9 {
        topic.produce(offset..offset + 1).await;
        let member = &mut members[offset as usize % 3];
        assert_eq!(acquired(&member.receive().await), [(offset, offset, 1)]);
        member.send().await;
        topic.stored().await;
    }
    node.running.stop().await;
}

#[tokio::test]
async fn room_in_a_full_window_goes_to_the_member_that_has_waited() {
    let (node, mut topic) = Topic::start(1, "").await;
    topic.configure_group(&[("share.partition.max.record.locks", "100")]).await;
    for first in [0, 100, 200] {
        topic.produce(first..first + 100).await;
    }
    let (mut first, mut second) =
        (topic.member(&node.running, "a").await, topic.member(&node.running, "b").await);
    assert_eq!(first.fetch().await, [(0, 99, 1)]);
    second.send().await;
    topic.stored().await;
    first.will_acknowledge(0, (0, 99), &[ACCEPT]).send().await;
    assert_eq!(acquired(&second.receive().await), [(100, 199, 1)]);
    assert_eq!(second.acknowledge((100, 199), &[ACCEPT]).await, ErrorCode::None);
    assert_eq!(acquired(&first.receive().await), [(200, 299, 1)]);
    node.running.stop().await;
}

#[tokio::test]
async fn member_that_waits_for_min_bytes_does_not_block_another() {
    let (node, mut topic) = Topic::start(1, "").await;
    let (mut patient, mut other) =
        (topic.member(&node.running, "a").await, topic.member(&node.running, "b").await);
    patient.request.min_bytes = 5_000;
    patient.send().await;
    topic.produce(0..1).await;
    assert_eq!(other.fetch().await, [(0, 0, 1)]);
    topic.produce_to(0, 1..2, 3_000, Millis(1)).await;
    topic.produce_to(0, 2..3, 3_000, Millis(1)).await;
    assert_eq!(acquired(&patient.receive().await), [(1, 2, 1)]);
    topic.produce(3..4).await;
    patient.request.max_wait_ms = 1;
    assert_eq!(patient.fetch().await, [(3, 3, 1)]);
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn partitions_take_turns_when_one_fills_the_response() {
    let (node, mut topic) = Topic::start(3, "").await;
    for partition in 0..3 {
        topic.produce_to(partition, 0..100, 1, Millis(1)).await;
    }
    let mut member = topic.member(&node.running, "a").await;
    (member.request.share_acquire_mode, member.request.max_records) = (1, 1);
    let mut served = async || {
        let response = member.call().await;
        partitions(&response).find(|it| !it.acquired_records.is_empty()).unwrap().partition_index
    };
    // The partitions load in any order.
    let mut loaded = std::collections::BTreeSet::new();
    let mut last = 0;
    while loaded.len() < 3 {
        last = served().await;
        loaded.insert(last);
    }
    for step in 1..7 {
        assert_eq!(served().await, (last + step) % 3);
    }
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn read_committed_group_skips_aborted_records_and_waits_for_open_transactions() {
    let (node, mut topic) = Topic::start(1, "transaction.partition.verification.enable=false\n").await;
    topic.configure_group(&[("share.isolation.level", "read_committed")]).await;
    let (aborted, open) = (Producer::new(1, 0), Producer::new(2, 0));
    for (producer, sequence) in [(aborted, 0), (aborted, 1), (open, 0)] {
        producer.send(&mut topic.client, PRODUCE_V1, sequence, "v").await;
        produced(&mut topic.client, PRODUCE_V1).await.unwrap();
    }
    write_marker(&mut topic.client, aborted.marker("t", Abort)).await;
    let mut member = topic.member(&node.running, "a").await;
    member.send().await;
    topic.await_complete(2).await;
    write_marker(&mut topic.client, open.marker("t", Commit)).await;
    assert_eq!(acquired(&member.receive().await), [(2, 2, 1)]);
    assert_eq!(member.acknowledge((2, 2), &[ACCEPT]).await, ErrorCode::None);
    topic.await_complete(5).await;
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn delivery_continues_at_the_log_start_offset_after_records_are_deleted() {
    let (node, mut topic) = Topic::start(1, "").await;
    topic.produce(0..5).await;
    let mut member = topic.member(&node.running, "a").await;
    member.fetch().await;
    member.acknowledge((0, 4), &[RELEASE]).await;
    topic.produce(5..10).await;
    topic.client.send(&delete_records("t", 7), 2).await;
    assert_eq!(member.fetch().await, [(7, 9, 1)]);
    topic.await_complete(7).await;
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reset_policy_chooses_the_start_offset_and_it_is_stored_at_once() {
    let node = TestNode::start(CONFIGS).await;
    let mut topic = Topic::create(&node.running, 1).await;
    for (offset, age_ms) in [(0, 7_200_000), (1, 1_800_000), (2, 600_000)] {
        topic.produce_to(0, offset..offset + 1, 1, clock::now() + -age_ms).await;
    }
    let policies = [("latest", 3), ("earliest", 0), ("by_duration:PT1H", 1), ("by_duration:PT1M", 3)];
    for (state_epoch, (policy, start_offset)) in (1..).zip(policies) {
        topic.configure_group(&[("share.auto.offset.reset", policy)]).await;
        topic.initialize(state_epoch, -1).await;
        let mut member = topic.member(&node.running, "a").await;
        member.request.max_records = 0;
        crate::cluster::within(async {
            while topic.stored().await.0 < 0 {
                member.poll().await;
            }
        })
        .await;
        assert_eq!(topic.stored().await, (start_offset, 0), "{policy}");
        member.request.share_session_epoch = -1;
        member.poll().await;
    }
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn newer_state_epoch_fences_the_acknowledgement_and_the_state_is_loaded_again() {
    let (node, mut topic) = Topic::start(1, "").await;
    topic.produce(0..10).await;
    let mut member = topic.member(&node.running, "a").await;
    member.fetch().await;
    topic.initialize(2, 6).await;
    assert_eq!(member.acknowledge((0, 9), &[ACCEPT]).await, ErrorCode::NotLeaderOrFollower);
    assert_eq!(member.fetch().await, [(6, 9, 1)]);
    node.running.stop().await;
}
