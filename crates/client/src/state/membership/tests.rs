//! A group member through rebalances, errors and timeouts.

use bytes::Bytes;
use ottla_protocol::api::join_group::JoinGroupResponseMember;
use proptest::prelude::*;

use super::*;
use crate::state::assignors::{Subscription, encode_assignment, encode_subscription};

const NOW: Monotonic = Monotonic(1_000);

fn config(assignors: &[Assignor]) -> MembershipConfig {
    MembershipConfig {
        group_id: "g".into(),
        group_instance_id: None,
        session_timeout_ms: 45_000,
        heartbeat_interval_ms: 3_000,
        max_poll_interval_ms: 300_000,
        retry_backoff_ms: 100,
        assignors: assignors.to_vec(),
        rack: None,
    }
}

fn partitions(partitions: &[i32]) -> Vec<TopicPartition> {
    partitions.iter().map(|&partition| TopicPartition::new("t", partition)).collect()
}

/// Another member leads.
fn followed(member: &Membership, generation: i32) -> JoinGroupResponse {
    JoinGroupResponse {
        generation_id: generation,
        protocol_name: Some(member.config.assignors[0].name().into()),
        leader: "other".into(),
        member_id: "me".into(),
        ..Default::default()
    }
}

/// A member that follows in generation `generation` and is assigned `assigned`.
fn follow(member: &mut Membership, now: Monotonic, generation: i32, assigned: &[i32]) -> Vec<Action> {
    let response = followed(member, generation);
    let actions = member.step(now, Event::Joined(member.attempt, Ok(response)));
    assert!(
        matches!(&actions[..], [Action::Sync(_, request)] if request.assignments.is_empty()),
        "{actions:?}"
    );
    sync(member, now, assigned)
}

fn assigned(assigned: &[i32]) -> SyncGroupResponse {
    let assignment = encode_assignment(&partitions(assigned)).unwrap();
    SyncGroupResponse { assignment, ..Default::default() }
}

fn sync(member: &mut Membership, now: Monotonic, partitions: &[i32]) -> Vec<Action> {
    member.step(now, Event::Synced(member.attempt, Ok(assigned(partitions))))
}

fn heartbeat(member: &mut Membership, now: Monotonic, error: ErrorCode) -> Vec<Action> {
    let response = HeartbeatResponse { error_code: error.code(), ..Default::default() };
    member.step(now, Event::Heartbeat(member.attempt, Ok(response)))
}

/// Subscribed and polled, with a coordinator: the first JoinGroup is in flight.
fn joining(config: MembershipConfig) -> Membership {
    let mut member = Membership::new(config);
    assert_eq!(member.step(NOW, Event::Subscribe(vec!["t".into()])), []);
    member.polled(NOW);
    assert_eq!(member.step(NOW, Event::Tick), [Action::FindCoordinator]);
    let actions = member.step(NOW, Event::Coordinator(Ok(NodeId(1))));
    assert!(
        matches!(&actions[..], [Action::Join(_, request)] if request.member_id.is_empty()),
        "{actions:?}"
    );
    member
}

fn stable(assignor: Assignor, assigned: &[i32]) -> Membership {
    let mut member = joining(config(&[assignor]));
    assert_eq!(follow(&mut member, NOW, 5, assigned), [Action::Assign(partitions(assigned))]);
    member
}

#[test]
fn a_new_member_is_sent_back_for_its_id() {
    let mut member = joining(config(&[Assignor::Range]));
    let response = JoinGroupResponse {
        error_code: ErrorCode::MemberIdRequired.code(),
        member_id: "me".into(),
        ..Default::default()
    };
    let actions = member.step(NOW, Event::Joined(member.attempt, Ok(response)));
    assert!(matches!(&actions[..], [Action::Join(_, request)] if request.member_id == "me"), "{actions:?}");
}

#[test]
fn member_does_not_rejoin_when_a_heartbeat_reports_the_rebalance_that_it_is_completing() {
    let mut member = joining(config(&[Assignor::Range]));
    let response = followed(&member, 5);
    member.step(NOW, Event::Joined(member.attempt, Ok(response)));
    assert_eq!(heartbeat(&mut member, NOW, ErrorCode::RebalanceInProgress), []);
    assert_eq!(sync(&mut member, NOW, &[0]), [Action::Assign(partitions(&[0]))]);
}

#[test]
fn the_leader_assigns_when_it_knows_the_topics_and_again_when_they_grow() {
    let mut member = joining(config(&[Assignor::Range]));
    let metadata =
        encode_subscription(&Subscription { topics: vec!["t".into()], ..Default::default() }).unwrap();
    let listed = |id: &str| JoinGroupResponseMember {
        member_id: id.into(),
        group_instance_id: None,
        metadata: metadata.clone(),
    };
    let response = JoinGroupResponse {
        generation_id: 1,
        protocol_name: Some("range".into()),
        leader: "me".into(),
        member_id: "me".into(),
        members: vec![listed("me"), listed("other")],
        ..Default::default()
    };
    let actions = member.step(NOW, Event::Joined(member.attempt, Ok(response)));
    assert_eq!(actions, [Action::WatchTopics(vec!["t".into()])]);
    // `u` is not the group's.
    let topics = |count, rack: &str| {
        let racks = vec![assignors::Racks::from([rack.into()]); count];
        Event::Topics([(Arc::from("t"), racks), (Arc::from("u"), Vec::new())].into())
    };
    let actions = member.step(NOW, topics(3, "a"));
    let [Action::Sync(_, request)] = &actions[..] else { panic!("{actions:?}") };
    let assigned: Vec<_> = request.assignments.iter().map(|a| a.assignment.clone()).collect();
    assert_eq!(assigned, [&[0, 1][..], &[2]].map(|p| encode_assignment(&partitions(p)).unwrap()));
    sync(&mut member, NOW, &[0, 1]);
    // Racks are of interest to a leader that has one itself.
    assert_eq!(member.step(NOW, topics(3, "b")), []);
    assert_eq!(member.step(NOW, topics(4, "b")), [Action::Revoke(partitions(&[0, 1]))]);
}

#[test]
fn leader_rejoins_when_its_coordinator_is_lost() {
    let mut member = joining(config(&[Assignor::Range]));
    let response = JoinGroupResponse { leader: "me".into(), ..followed(&member, 1) };
    let actions = member.step(NOW, Event::Joined(member.attempt, Ok(response)));
    assert_eq!(actions, [Action::WatchTopics(Vec::new())]);
    assert_eq!(heartbeat(&mut member, NOW, ErrorCode::NotCoordinator), []);
    assert_eq!(member.step(NOW, Event::Topics(Topics::new())), []);
    assert_eq!(member.step(NOW + 100, Event::Tick), [Action::FindCoordinator]);
    let actions = member.step(NOW + 100, Event::Coordinator(Ok(NodeId(2))));
    assert!(matches!(&actions[..], [Action::Join(..)]), "{actions:?}");
}

#[test]
fn eager_members_give_up_everything_before_they_join() {
    let mut member = stable(Assignor::Range, &[0, 1]);
    assert_eq!(
        heartbeat(&mut member, NOW, ErrorCode::RebalanceInProgress),
        [Action::Revoke(partitions(&[0, 1]))]
    );
    assert!(member.owned().is_empty());
    let actions = member.step(NOW, Event::Released);
    assert!(matches!(&actions[..], [Action::Join(_, request)] if request.member_id == "me"), "{actions:?}");
    assert_eq!(follow(&mut member, NOW, 6, &[1]), [Action::Assign(partitions(&[1]))]);
}

#[test]
fn cooperative_members_give_up_what_moves_and_join_again() {
    let mut member = stable(Assignor::CooperativeSticky, &[0, 1]);
    let actions = heartbeat(&mut member, NOW, ErrorCode::RebalanceInProgress);
    assert!(matches!(&actions[..], [Action::Join(..)]), "{actions:?}");
    assert_eq!(follow(&mut member, NOW, 6, &[1, 2]), [Action::Revoke(partitions(&[0]))]);
    assert_eq!(member.owned().iter().cloned().collect::<Vec<_>>(), partitions(&[1]));
    let actions = member.step(NOW, Event::Released);
    let [Action::Assign(added), Action::Join(_, request)] = &actions[..] else { panic!("{actions:?}") };
    assert_eq!(*added, partitions(&[2]));
    let error_event = assignors::decode_subscription(request.protocols[0].metadata.clone()).unwrap();
    assert_eq!((error_event.owned, error_event.generation), (partitions(&[1, 2]), 6));
}

#[test]
fn unknown_member_loses_all_partitions_and_rejoins_without_an_id() {
    for (error, id) in [(ErrorCode::UnknownMemberId, ""), (ErrorCode::IllegalGeneration, "me")] {
        for assignor in [Assignor::Range, Assignor::CooperativeSticky] {
            let mut member = stable(assignor, &[0]);
            assert_eq!(heartbeat(&mut member, NOW, error), [Action::Lose(partitions(&[0]))]);
            assert_eq!(member.identity().0, -1);
            let actions = member.step(NOW, Event::Released);
            assert!(
                matches!(&actions[..], [Action::Join(_, request)] if request.member_id == id),
                "{actions:?}"
            );
        }
    }
}

/// A commit that is in flight during a rebalance is rejected, but the membership remains valid.
#[test]
fn error_for_an_earlier_generation_does_not_end_the_membership() {
    let mut member = stable(Assignor::CooperativeSticky, &[0]);
    heartbeat(&mut member, NOW, ErrorCode::RebalanceInProgress);
    for code in [ErrorCode::IllegalGeneration, ErrorCode::NotCoordinator] {
        assert_eq!(member.step(NOW, Event::CoordinatorError(5, code)), []);
    }
    assert_eq!(follow(&mut member, NOW, 6, &[0, 1]), [Action::Assign(partitions(&[1]))]);
    assert_eq!(member.step(NOW, Event::CoordinatorError(5, ErrorCode::IllegalGeneration)), []);
    let lost = member.step(NOW, Event::CoordinatorError(6, ErrorCode::IllegalGeneration));
    assert_eq!(lost, [Action::Lose(partitions(&[0, 1]))]);
}

#[test]
fn a_fenced_instance_never_joins_again() {
    let mut member = stable(Assignor::Range, &[0]);
    let actions = heartbeat(&mut member, NOW, ErrorCode::FencedInstanceId);
    assert_eq!(actions, [Action::Lose(partitions(&[0])), Action::Fail(ErrorCode::FencedInstanceId)]);
    member.polled(NOW);
    assert_eq!(member.step(NOW, Event::Released), []);
    assert_eq!(member.next_deadline(), Monotonic::MAX);
}

#[test]
fn rejected_member_retries_at_the_next_poll() {
    let mut member = joining(config(&[Assignor::Range]));
    let rejected =
        JoinGroupResponse { error_code: ErrorCode::GroupMaxSizeReached.code(), ..Default::default() };
    let actions = member.step(NOW, Event::Joined(member.attempt, Ok(rejected)));
    assert_eq!(actions, [Action::Fail(ErrorCode::GroupMaxSizeReached)]);
    assert_eq!(member.step(NOW + 10_000, Event::Tick), []);
    member.polled(NOW + 10_000);
    assert!(matches!(&member.step(NOW + 10_000, Event::Tick)[..], [Action::Join(..)]));
}

#[test]
fn a_slow_application_leaves_and_comes_back() {
    let mut member = stable(Assignor::CooperativeSticky, &[0]);
    for second in (3..300).step_by(3) {
        let now = NOW + second * 1_000;
        assert!(matches!(&member.step(now, Event::Tick)[..], [Action::Heartbeat(..)]), "at {second} s");
        assert_eq!(heartbeat(&mut member, now, ErrorCode::None), []);
    }
    let late = NOW + 300_000;
    let actions = member.step(late, Event::Tick);
    let [Action::Leave(request), Action::Lose(lost)] = &actions[..] else { panic!("{actions:?}") };
    assert_eq!((request.members[0].member_id.as_str(), &lost[..]), ("me", &partitions(&[0])[..]));
    assert_eq!(member.step(late, Event::Released), []);
    member.polled(late + 1);
    let actions = member.step(late + 1, Event::Tick);
    assert!(
        matches!(&actions[..], [Action::Join(_, request)] if request.member_id.is_empty()),
        "{actions:?}"
    );
}

#[test]
fn static_members_do_not_leave() {
    let mut member =
        joining(MembershipConfig { group_instance_id: Some("i".into()), ..config(&[Assignor::Range]) });
    follow(&mut member, NOW, 5, &[0]);
    assert_eq!(member.step(NOW, Event::Close), []);
}

#[test]
fn silent_coordinator_is_rediscovered_within_the_session_timeout() {
    let mut member = stable(Assignor::Range, &[0]);
    assert!(matches!(&member.step(NOW + 3_000, Event::Tick)[..], [Action::Heartbeat(..)]));
    assert_eq!(member.step(NOW + 44_999, Event::Tick), []);
    assert_eq!(member.step(NOW + 45_000, Event::Tick), [Action::FindCoordinator]);
    let found = member.step(NOW + 45_001, Event::Coordinator(Ok(NodeId(2))));
    assert!(matches!(&found[..], [Action::Heartbeat(..)]), "{found:?}");
    assert_eq!(member.owned().len(), 1);
    // A coordinator that has moved is rediscovered after the backoff.
    let now = NOW + 46_000;
    assert_eq!(heartbeat(&mut member, now, ErrorCode::NotCoordinator), []);
    assert_eq!(member.step(now + 100, Event::Tick), [Action::FindCoordinator]);
}

/// The coordinator's host vanished before the SyncGroup response. The other members continue under the new one.
#[test]
fn member_rejoins_when_coordinator_is_lost_during_sync_group() {
    let mut member = joining(config(&[Assignor::Range]));
    let response = followed(&member, 5);
    let requested = member.step(NOW, Event::Joined(member.attempt, Ok(response)));
    let [Action::Sync(attempt, _)] = &requested[..] else { panic!("{requested:?}") };
    assert_eq!(heartbeat(&mut member, NOW, ErrorCode::NetworkException), []);
    assert_eq!(member.step(NOW + 200, Event::Tick), [Action::FindCoordinator]);
    let actions = member.step(NOW + 200, Event::Coordinator(Ok(NodeId(2))));
    assert!(matches!(&actions[..], [Action::Join(..)]), "{actions:?}");
    assert_eq!(member.step(NOW + 300, Event::Synced(*attempt, Ok(assigned(&[0])))), [], "too late");
}

#[test]
fn responses_to_an_abandoned_attempt_are_ignored() {
    let mut member = joining(config(&[Assignor::Range]));
    let old = member.attempt;
    let lost = member.step(NOW, Event::Joined(old, Err(ErrorCode::NetworkException)));
    assert_eq!(lost, []);
    assert_eq!(member.step(NOW + 100, Event::Tick), [Action::FindCoordinator]);
    assert!(matches!(&member.step(NOW + 100, Event::Coordinator(Ok(NodeId(2))))[..], [Action::Join(..)]));
    let late = JoinGroupResponse { generation_id: 9, leader: "x".into(), ..Default::default() };
    assert_eq!(member.step(NOW + 100, Event::Joined(old, Ok(late))), []);
    assert_eq!(member.identity().0, -1);
}

#[test]
fn an_assignment_that_cannot_be_read_is_an_error() {
    let mut member = joining(config(&[Assignor::Range]));
    let response = JoinGroupResponse {
        generation_id: 1,
        protocol_name: Some("range".into()),
        leader: "other".into(),
        member_id: "me".into(),
        ..Default::default()
    };
    member.step(NOW, Event::Joined(member.attempt, Ok(response)));
    let response = SyncGroupResponse { assignment: Bytes::from_static(b"?"), ..Default::default() };
    let actions = member.step(NOW, Event::Synced(member.attempt, Ok(response)));
    assert_eq!(actions, [Action::Fail(ErrorCode::InconsistentGroupProtocol)]);
}

proptest! {
    /// For any responses in any order, the application holds exactly the owned partitions, receives none twice, and has
    /// released revoked ones before the rebalance continues. After each step nothing is overdue.
    #[test]
    fn what_the_application_holds_is_what_is_owned(
        cooperative in any::<bool>(),
        events in proptest::collection::vec((0..12u8, 0..16u8), 1..200),
    ) {
        let assignor = if cooperative { Assignor::CooperativeSticky } else { Assignor::Range };
        let mut member = joining(config(&[assignor]));
        let (mut held, mut unreleased, mut now) = (BTreeSet::new(), 0, NOW);
        for (event, n) in events {
            now = now + 500;
            let generation = member.generation.max(0) + 1;
            let event = match event {
                0 => Event::Subscribe(if n < 4 { Vec::new() } else { vec!["t".into()] }),
                1 if unreleased > 0 => { unreleased -= 1; Event::Released }
                2 => Event::Coordinator(Ok(NodeId(1))),
                3..6 => Event::Joined(member.attempt, Ok(followed(&member, generation))),
                6..9 => Event::Synced(member.attempt, Ok(assigned(&(0..4).filter(|p| n >> p & 1 == 1).collect::<Vec<_>>()))),
                9 => {
                    let codes = [ErrorCode::RebalanceInProgress, ErrorCode::UnknownMemberId, ErrorCode::IllegalGeneration, ErrorCode::NotCoordinator];
                    Event::CoordinatorError(member.generation, codes[usize::from(n) % codes.len()])
                }
                10 => Event::Joined(member.attempt, Err(ErrorCode::NetworkException)),
                _ => { now = now + i64::from(n) * 30_000; Event::Tick }
            };
            if n > 2 {
                member.polled(now);
            }
            for action in member.step(now, event) {
                match action {
                    Action::Assign(added) => for partition in added { prop_assert!(held.insert(partition)); },
                    Action::Revoke(gone) | Action::Lose(gone) => {
                        unreleased += 1;
                        for partition in gone { prop_assert!(held.remove(&partition)); }
                    }
                    Action::Join(..) => prop_assert_eq!(unreleased, 0),
                    _ => {}
                }
            }
            prop_assert_eq!(&held, member.owned());
            prop_assert!(member.generation >= 0 || held.is_empty());
            prop_assert!(member.next_deadline() > now, "{:?}", member.state);
        }
    }
}

#[test]
fn closing_member_leaves_although_it_has_lost_its_coordinator() {
    let mut member = stable(Assignor::Range, &[0]);
    member.step(NOW, Event::CoordinatorError(member.identity().0, ErrorCode::NotCoordinator));
    assert_eq!(member.coordinator(), None);
    let actions = member.step(NOW, Event::Close);
    assert!(matches!(&actions[..], [Action::Leave(_)]), "{actions:?}");
}
