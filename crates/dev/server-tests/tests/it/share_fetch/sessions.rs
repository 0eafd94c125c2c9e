//! Share sessions, and the checks of a request.

use ottla_auth::acl::{Operation, ResourceType};
use ottla_model::ErrorCode::{self, *};
use ottla_model::{Millis, Uuid};
use ottla_protocol::api::share_fetch::{FetchPartition, FetchTopic, ForgottenTopic, ShareFetchResponse};
use ottla_timers::Timer;

use super::{ACCEPT, CONFIGS, Topic, acquired, partitions};
use crate::acls_in_force::{add, allow};
use crate::authorization::AUTHORIZER;
use crate::node::TestNode;
use crate::quotas::{LONG_WINDOW, set_quota};
use crate::requests::transactions::error;
use crate::timers::with_timer;

fn errors(response: &ShareFetchResponse) -> Vec<(i32, ErrorCode)> {
    partitions(response).map(|it| (it.partition_index, error(it.error_code))).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_must_follow_the_epochs_of_their_session() {
    let (node, topic) = Topic::start(1, "").await;
    let mut member = topic.member(&node.running, "a").await;
    let steps = [
        (1, ShareSessionNotFound),
        (-1, ShareSessionNotFound),
        (0, None),
        (2, InvalidShareSessionEpoch),
        (1, None),
        (1, InvalidShareSessionEpoch),
        (0, None),
        (1, None),
        (-1, None),
        (2, ShareSessionNotFound),
    ];
    for (step, (epoch, expected)) in steps.into_iter().enumerate() {
        member.request.share_session_epoch = epoch;
        assert_eq!(error(member.poll().await.error_code), expected, "step {step}");
    }
    member.request.share_session_epoch = 0;
    assert_eq!(member.acknowledge((0, 0), &[ACCEPT]).await, InvalidShareSessionEpoch);
    member.request.share_session_epoch = 0;
    assert_eq!(error(member.will_acknowledge(0, (0, 0), &[ACCEPT]).poll().await.error_code), InvalidRequest);
    for id in [String::new(), "m".repeat(37)] {
        assert_eq!(error(topic.member(&node.running, &id).await.poll().await.error_code), InvalidRequest);
    }
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn share_requests_are_unsupported_without_the_feature() {
    let node = TestNode::of_release("4.0", CONFIGS).await;
    let mut member = Topic::create(&node.running, 1).await.member(&node.running, "a").await;
    assert_eq!(error(member.poll().await.error_code), UnsupportedVersion);
    assert_eq!(member.acknowledge((0, 0), &[ACCEPT]).await, UnsupportedVersion);
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn end_of_a_session_or_its_connection_releases_only_that_members_records() {
    let (node, mut topic) = Topic::start(1, "").await;
    let mut members = Vec::new();
    for (first, id) in [(0, "closes"), (2, "disconnects"), (4, "stays")] {
        topic.produce(first..first + 2).await;
        members.push(topic.member(&node.running, id).await);
        assert_eq!(members.last_mut().unwrap().fetch().await, [(first, first + 1, 1)]);
    }
    let [mut closes, mut disconnects, mut stays] = members.try_into().ok().unwrap();
    closes.request.share_session_epoch = -1;
    assert_eq!(closes.acknowledge((0, 0), &[ACCEPT]).await, None);
    assert_eq!(stays.fetch().await, [(1, 1, 2)]);
    // The connection closes while a fetch is waiting.
    disconnects.send().await;
    drop(disconnects);
    assert_eq!(stays.fetch().await, [(2, 3, 2)]);
    assert_eq!(stays.acknowledge((1, 5), &[ACCEPT]).await, None);
    node.running.stop().await;
}

#[tokio::test]
async fn member_that_reconnects_keeps_its_records_when_the_old_connection_closes() {
    let (node, mut topic) = Topic::start(1, "group.share.max.share.sessions=1\n").await;
    topic.produce(0..2).await;
    let (mut old, mut new) = (topic.member(&node.running, "a").await, topic.member(&node.running, "a").await);
    old.fetch().await;
    assert_eq!(acquired(&new.poll().await), []);
    drop(old);
    let mut other = topic.member(&node.running, "b").await;
    assert_eq!(error(other.poll().await.error_code), ShareSessionLimitReached);
    assert_eq!(new.acknowledge((0, 1), &[ACCEPT]).await, None);
    new.request.share_session_epoch = -1;
    new.poll().await;
    other.request.share_session_epoch = 0;
    assert_eq!(error(other.poll().await.error_code), None);
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failing_partitions_are_reported_in_every_response_until_they_are_forgotten() {
    let (node, mut topic) = Topic::start(1, "").await;
    let mut member = topic.member(&node.running, "a").await;
    let unknown_id = Uuid::from_u128(u128::MAX);
    let partition = |partition_index| FetchPartition { partition_index, ..Default::default() };
    member.request.topics[0].partitions.push(partition(7));
    member.request.topics.push(FetchTopic { topic_id: unknown_id, partitions: vec![partition(9)] });
    assert_eq!(errors(&member.call().await), [(0, None), (7, UnknownTopicOrPartition), (9, UnknownTopicId)]);

    member.request.topics.pop();
    member.request.topics[0].partitions.clear();
    member.request.forgotten_topics_data = vec![ForgottenTopic { topic_id: unknown_id, partitions: vec![9] }];
    assert_eq!(errors(&member.poll().await), [(7, UnknownTopicOrPartition)]);
    // A known error does not end the wait for records.
    member.send().await;
    topic.produce(0..1).await;
    assert_eq!(errors(&member.receive().await), [(0, None), (7, UnknownTopicOrPartition)]);
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn fetch_of_no_records_lists_only_the_failing_partitions() {
    let (node, topic) = Topic::start(1, "").await;
    let mut member = topic.member(&node.running, "a").await;
    member.request.topics[0].partitions.push(FetchPartition { partition_index: 7, ..Default::default() });
    member.request.max_records = 0;
    assert_eq!(errors(&member.call().await), [(7, UnknownTopicOrPartition)]);
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn session_with_too_many_partitions_is_rejected_and_a_large_one_is_served() {
    let (node, mut topic) = Topic::start(1, "").await;
    topic.produce(0..1).await;
    topic.partitions = 100_001;
    let mut member = topic.member(&node.running, "a").await;
    assert_eq!(error(member.poll().await.error_code), ShareSessionLimitReached);
    assert_eq!(error(member.poll().await.error_code), ShareSessionNotFound);
    topic.partitions = 3_000;
    let mut member = topic.member(&node.running, "a").await;
    assert_eq!(errors(&member.poll().await).len(), 3_000);
    member.request.topics[0].partitions.clear();
    assert!(errors(&member.poll().await).contains(&(2_999, UnknownTopicOrPartition)));
    node.running.stop().await;
}

/// Allows 16,384 partitions in all sessions, and 2,048 loaded share-partitions.
const LITTLE_MEMORY: &str = "memory.limit.bytes=67108864\n";

#[tokio::test(flavor = "multi_thread")]
async fn partitions_of_all_sessions_are_limited_and_returned_when_a_session_ends() {
    let node = TestNode::start(&format!("{CONFIGS}{LITTLE_MEMORY}")).await;
    let topic = Topic { partitions: 8_192, ..Topic::create(&node.running, 1).await };
    let mut members = Vec::new();
    for id in ["a", "b"] {
        members.push(topic.member(&node.running, id).await);
        assert_eq!(error(members.last_mut().unwrap().poll().await.error_code), None);
    }
    let mut small = Topic { partitions: 1, ..topic }.member(&node.running, "c").await;
    assert_eq!(error(small.poll().await.error_code), ShareSessionLimitReached);
    members[0].request.share_session_epoch = -1;
    members[0].poll().await;
    small.request.share_session_epoch = 0;
    assert_eq!(error(small.poll().await.error_code), None);
    node.running.stop().await;
}

#[test]
fn loaded_share_partitions_are_limited_and_returned_when_a_group_has_no_session() {
    with_timer(Timer::ShareStateRetries, 200, async {
        let node = TestNode::start(&format!("{CONFIGS}{LITTLE_MEMORY}")).await;
        // Without a share coordinator, the share-partitions keep loading for as long as their group has a session.
        let mut topic = Topic::create(&node.running, 32).await;
        for partition in 0..32 {
            topic.produce_to(partition, 0..1, 1, Millis(1)).await;
        }
        let mut member = topic.member(&node.running, "a").await;
        let mut fetch = async |group: i32, epoch| {
            (member.request.group_id, member.request.share_session_epoch) =
                (Some(format!("g{group}").into()), epoch);
            errors(&member.poll().await).into_iter().map(|(_, error)| error).collect::<Vec<_>>()
        };
        for group in 0..64 {
            assert_eq!(fetch(group, 0).await, [None; 32]);
        }
        assert_eq!(fetch(64, 0).await, [UnknownServerError; 32]);
        fetch(0, -1).await;
        ottla_poll::until_async(async || fetch(64, 0).await == [None; 32]).await;
        node.running.stop().await;
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn member_needs_read_on_the_group_and_on_the_topic() {
    let (node, mut topic) = Topic::start(1, "").await;
    topic.produce(0..1).await;
    let node = node.restart_with(AUTHORIZER).await;
    let mut member = topic.member(&node.running, "a").await;
    assert_eq!(error(member.call().await.error_code), GroupAuthorizationFailed);
    add(&node.running.node, [allow(Operation::Read, ResourceType::Group, "g")]).await;
    member.request.share_session_epoch = 0;
    assert_eq!(errors(&member.call().await), [(0, TopicAuthorizationFailed)]);
    assert_eq!(member.acknowledge((0, 0), &[ACCEPT]).await, TopicAuthorizationFailed);
    add(&node.running.node, [allow(Operation::Read, ResourceType::Topic, "t")]).await;
    crate::cluster::within(async { while errors(&member.call().await) != [(0, None)] {} }).await;
    assert_eq!(member.acknowledge((0, 0), &[ACCEPT]).await, None);
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn fetch_quota_limits_the_response_and_throttles_without_dropping_acquired_records() {
    let (node, mut topic) = Topic::start(1, LONG_WINDOW).await;
    for offset in 0..3 {
        topic.produce_to(0, offset..offset + 1, 3_000, Millis(1)).await;
    }
    set_quota(&mut topic.client, ("user", Some("ANONYMOUS")), "consumer_byte_rate", Some(1.0)).await;
    let mut member = topic.member(&node.running, "a").await;
    let (first, second) = (member.call().await, member.call().await);
    assert_eq!((acquired(&first), first.throttle_time_ms), (vec![(0, 0, 1)], 0));
    assert_eq!(acquired(&second), [(1, 1, 1)]);
    assert!(second.throttle_time_ms > 2_000_000, "{second:?}");
    node.running.stop().await;
}
