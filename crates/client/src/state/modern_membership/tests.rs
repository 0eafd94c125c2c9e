//! The membership against scripted responses of the coordinator.

use ErrorCode::{
    FencedInstanceId, FencedMemberEpoch, GroupIdNotFound, NetworkException, StaleMemberEpoch,
    UnknownMemberId, UnreleasedInstanceId, UnsupportedAssignor,
};
use ottla_protocol::api::consumer_group_heartbeat::{
    Assignment, ConsumerGroupHeartbeatResponseTopicPartitions,
};

use super::*;

const TOPIC: Uuid = Uuid::from_u128(7);
const RECREATED: Uuid = Uuid::from_u128(8);
const INTERVAL_MS: i64 = 5_000;
const BACKOFF_MS: i64 = 100;
const MAX_POLL_MS: i64 = 60_000;

struct Member {
    membership: ModernMembership,
    now: Monotonic,
}

impl Member {
    /// Returns a member that has sent its first heartbeat, and that heartbeat.
    fn joining(instance_id: Option<&str>) -> (Self, ConsumerGroupHeartbeatRequest) {
        let config = MembershipConfig {
            group_id: "g".into(),
            group_instance_id: instance_id.map(Str::from),
            session_timeout_ms: 0,
            heartbeat_interval_ms: 0,
            max_poll_interval_ms: MAX_POLL_MS as i32,
            retry_backoff_ms: BACKOFF_MS,
            assignors: Vec::new(),
            rack: Some("r".into()),
        };
        let membership = ModernMembership::new(config, Some("range".into()), "m".into());
        let mut member = Self { membership, now: Monotonic(1) };
        assert_eq!(member.step(Event::Subscribe(vec!["t".into()])), [], "it has not polled");
        let join = heartbeat(&member.poll());
        (member, join)
    }

    /// Returns a member with epoch 1 that has acknowledged partitions 0 and 1.
    fn stable(instance_id: Option<&str>) -> Self {
        let (mut member, _) = Self::joining(instance_id);
        assert_eq!(member.respond(1, Some(&[(TOPIC, 0), (TOPIC, 1)])), [Action::ResolveTopics(vec![TOPIC])]);
        let actions = member.step(Event::TopicNames([(TOPIC, "t".into())].into()));
        assert_eq!(actions[0], Action::Assign(partitions(&[0, 1])));
        assert_eq!(owned(&actions[1..]), Some(vec![0, 1]));
        assert_eq!(member.respond(1, None), []);
        member
    }

    fn step(&mut self, event: Event) -> Vec<Action> {
        let actions = self.membership.step(self.now, event);
        assert!(self.membership.next_deadline() > self.now, "the task would spin");
        actions
    }

    fn poll(&mut self) -> Vec<Action> {
        self.membership.polled(self.now);
        self.step(Event::Tick)
    }

    fn wait(&mut self, ms: i64) -> Vec<Action> {
        self.now = self.now + ms;
        assert!(self.membership.next_deadline() <= self.now, "the task would not wake");
        self.step(Event::Tick)
    }

    fn respond(&mut self, member_epoch: i32, target: Option<&[PartitionId]>) -> Vec<Action> {
        let topic =
            |(topic_id, partitions)| ConsumerGroupHeartbeatResponseTopicPartitions { topic_id, partitions };
        let assignment = target.map(|target| Assignment {
            topic_partitions: by_topic(target.iter().copied()).map(topic).collect(),
        });
        let heartbeat_interval_ms = INTERVAL_MS as i32;
        let response = ConsumerGroupHeartbeatResponse {
            member_epoch,
            heartbeat_interval_ms,
            assignment,
            ..Default::default()
        };
        self.step(Event::Heartbeat(Ok(response)))
    }

    /// Waits for the next heartbeat and fails it.
    fn reject(&mut self, error: ErrorCode) -> Vec<Action> {
        heartbeat(&self.wait(INTERVAL_MS));
        self.step(Event::Heartbeat(Err(error)))
    }
}

fn partitions(indexes: &[i32]) -> Vec<TopicPartition> {
    indexes.iter().map(|index| TopicPartition::new("t", *index)).collect()
}

#[track_caller]
fn heartbeat(actions: &[Action]) -> ConsumerGroupHeartbeatRequest {
    let [Action::Heartbeat(request)] = actions else { panic!("not one heartbeat: {actions:?}") };
    (**request).clone()
}

#[track_caller]
fn owned(actions: &[Action]) -> Option<Vec<i32>> {
    Some(heartbeat(actions).topic_partitions?.into_iter().flat_map(|topic| topic.partitions).collect())
}

#[test]
fn join_has_every_field_and_later_heartbeats_only_the_identity() {
    let (_, join) = Member::joining(None);
    let identity =
        ConsumerGroupHeartbeatRequest { group_id: "g".into(), member_id: "m".into(), ..Default::default() };
    let full = ConsumerGroupHeartbeatRequest {
        rack_id: Some("r".into()),
        rebalance_timeout_ms: MAX_POLL_MS as i32,
        subscribed_topic_names: Some(vec!["t".into()]),
        server_assignor: Some("range".into()),
        topic_partitions: Some(Vec::new()),
        ..identity.clone()
    };
    assert_eq!(join, full);
    let next = heartbeat(&Member::stable(None).wait(INTERVAL_MS));
    assert_eq!(next, ConsumerGroupHeartbeatRequest { member_epoch: 1, ..identity });
}

#[test]
fn revocation_is_acknowledged_and_partitions_are_added_only_after_the_release() {
    let mut member = Member::stable(None);
    member.wait(INTERVAL_MS);
    assert_eq!(member.respond(1, Some(&[(TOPIC, 0), (TOPIC, 2)])), [Action::Revoke(partitions(&[1]))]);
    assert_eq!(member.reject(NetworkException), []);
    assert_eq!(owned(&member.wait(BACKOFF_MS)), Some(vec![0, 1]), "a retry is a full heartbeat");
    assert_eq!(member.respond(1, Some(&[(TOPIC, 0), (TOPIC, 2)])), []);
    let actions = member.step(Event::Released);
    assert_eq!(actions[0], Action::Assign(partitions(&[2])));
    assert_eq!(owned(&actions[1..]), Some(vec![0, 2]));
}

#[test]
fn unknown_topic_does_not_delay_others_and_its_revocation_is_acknowledged() {
    let (mut member, _) = Member::joining(None);
    member.respond(1, Some(&[(TOPIC, 0), (RECREATED, 5)]));
    let actions = member.step(Event::TopicNames([(TOPIC, "t".into())].into()));
    assert_eq!(actions[0], Action::Assign(partitions(&[0])));
    assert_eq!(member.wait(BACKOFF_MS), [Action::ResolveTopics(vec![RECREATED])]);
    let actions = member.respond(1, Some(&[(TOPIC, 0)]));
    assert_eq!((&actions[0], owned(&actions[1..])), (&Action::Assign(Vec::new()), Some(vec![0])));
}

#[test]
fn recreated_topic_is_revoked_and_assigned_again() {
    let mut member = Member::stable(None);
    member.wait(INTERVAL_MS);
    assert_eq!(member.respond(2, Some(&[(RECREATED, 0)])), [Action::Revoke(partitions(&[0, 1]))]);
    assert_eq!(member.step(Event::Released)[0], Action::ResolveTopics(vec![RECREATED]));
    let names = Event::TopicNames([(RECREATED, "t".into())].into());
    assert_eq!(member.step(names), [Action::Assign(partitions(&[0]))]);
    assert_eq!(member.membership.owned().map(|(id, _)| id).collect::<Vec<_>>(), [RECREATED]);
}

#[test]
fn fenced_member_loses_its_partitions_and_rejoins_after_the_release() {
    for error in [FencedMemberEpoch, UnknownMemberId, GroupIdNotFound] {
        let mut member = Member::stable(None);
        assert_eq!(member.reject(error), [Action::Lose(partitions(&[0, 1]))]);
        assert_eq!(member.membership.identity(), None);
        member.now = member.now + INTERVAL_MS;
        assert_eq!(member.poll(), []);
        assert_eq!(heartbeat(&member.step(Event::Released)), Member::joining(None).1);
    }
}

#[test]
fn member_fenced_during_a_revocation_waits_for_both_releases() {
    let mut member = Member::stable(None);
    member.wait(INTERVAL_MS);
    member.respond(1, Some(&[(TOPIC, 0)]));
    assert_eq!(member.reject(FencedMemberEpoch), [Action::Lose(partitions(&[0]))]);
    member.now = member.now + BACKOFF_MS;
    assert_eq!(member.step(Event::Released), []);
    assert_eq!(heartbeat(&member.step(Event::Released)).member_epoch, 0);
}

#[test]
fn member_leaves_after_max_poll_interval_and_rejoins_at_the_next_poll() {
    let mut member = Member::stable(None);
    let actions = member.wait(MAX_POLL_MS);
    assert_eq!(
        (heartbeat(&actions[..1]).member_epoch, &actions[1]),
        (-1, &Action::Lose(partitions(&[0, 1])))
    );
    assert_eq!(member.respond(-1, None), []);
    assert_eq!(member.step(Event::Released), []);
    assert!(member.membership.waits_for_poll());
    assert_eq!(heartbeat(&member.poll()).member_epoch, 0);
}

#[test]
fn static_member_leaves_with_its_own_epoch_also_before_it_rejoins() {
    let leave = heartbeat(&Member::stable(Some("i")).step(Event::Close));
    assert_eq!((leave.member_epoch, leave.instance_id), (-2, Some("i".into())));
    assert_eq!(heartbeat(&Member::stable(None).step(Event::Close)).member_epoch, -1);

    let mut member = Member::stable(Some("i"));
    assert_eq!(heartbeat(&member.reject(FencedMemberEpoch)[..1]).member_epoch, -2);
    member.now = member.now + BACKOFF_MS;
    assert_eq!(member.step(Event::Released), [], "the leave has no response yet");
    assert_eq!(heartbeat(&member.respond(-2, None)).member_epoch, 0);
}

#[test]
fn rejected_join_is_retried_at_the_next_poll_unless_the_instance_was_fenced() {
    for error in [UnsupportedAssignor, UnreleasedInstanceId, GroupIdNotFound, FencedInstanceId] {
        let (mut member, _) = Member::joining(Some("i"));
        assert_eq!(member.step(Event::Heartbeat(Err(error))), [Action::Fail(error)]);
        member.now = member.now + INTERVAL_MS;
        assert_eq!(member.step(Event::Tick), []);
        assert_eq!(member.poll().is_empty(), error == FencedInstanceId);
    }
}

#[test]
fn replaced_regex_is_cleared_and_an_empty_subscription_leaves() {
    let mut member = Member::stable(None);
    let subscription = |request: ConsumerGroupHeartbeatRequest| {
        (request.subscribed_topic_names.unwrap().len(), request.subscribed_topic_regex.unwrap())
    };
    assert_eq!(subscription(heartbeat(&member.step(Event::SubscribeRegex("t.*".into())))), (0, "t.*".into()));
    assert_eq!(member.step(Event::Subscribe(vec!["t".into()])), [], "a heartbeat is in flight");
    assert_eq!(subscription(heartbeat(&member.respond(2, None))), (1, Str::EMPTY));
    assert_eq!(heartbeat(&member.step(Event::Subscribe(Vec::new()))[..1]).member_epoch, -1);
    assert_eq!((member.respond(-1, None), member.step(Event::Released)), (vec![], vec![]));
}

#[test]
fn commit_error_counts_only_for_the_current_epoch() {
    let mut member = Member::stable(None);
    assert_eq!(member.step(Event::CoordinatorError(7, UnknownMemberId)), []);
    assert_eq!(heartbeat(&member.step(Event::CoordinatorError(1, StaleMemberEpoch))).member_epoch, 1);
    assert_eq!(member.step(Event::CoordinatorError(1, UnknownMemberId)), [Action::Lose(partitions(&[0, 1]))]);
    assert_eq!(member.respond(2, Some(&[(TOPIC, 0)])), [], "the response belongs to the ended membership");
    assert_eq!(member.membership.identity(), None);
}
