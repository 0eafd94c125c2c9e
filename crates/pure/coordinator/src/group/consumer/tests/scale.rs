//! The records that a large group writes, and the limits on a group's tables.

use super::*;

#[test]
fn joining_a_stable_group_of_1000_members_moves_only_the_new_share() {
    let mut fixture = Fixture::new(config_with([]));
    fixture.set_topic("t", 10_000);
    let mut members: Vec<(String, i32, Vec<Partition>)> = Vec::new();
    let add_member = |fixture: &mut Fixture, members: &mut Vec<_>| {
        let member_id = format!("m{}", members.len());
        let response = fixture.heartbeat(join(&member_id, vec!["t".into()]));
        members.push((member_id, response.member_epoch, assignment_of(&response).unwrap()));
    };
    // Returns the number of records that a round of heartbeats has written.
    let round = |fixture: &mut Fixture, members: &mut Vec<(String, i32, Vec<Partition>)>| {
        fixture.advance(5_000);
        let logged = fixture.log.len();
        for (member_id, epoch, owned) in members {
            let response = fixture.heartbeat(heartbeat(member_id, *epoch, Some(owned)));
            *epoch = response.member_epoch;
            *owned = assignment_of(&response).unwrap_or(std::mem::take(owned));
        }
        fixture.log.len() - logged
    };
    (0..1_000).for_each(|_| add_member(&mut fixture, &mut members));
    // The joins share one target assignment. The first member revokes, and then all others receive their partitions.
    let written = [(); 3].map(|()| round(&mut fixture, &mut members));
    assert_eq!(written, [1_000 + 1 + 1_000, 1_000, 0]);
    assert!(members.iter().all(|(_, _, owned)| owned.len() == 10));

    let logged = fixture.log.len();
    add_member(&mut fixture, &mut members);
    // The member, the group epoch, the targets of the member and of nine donors, their epoch, and the member's state.
    assert_eq!(fixture.log.len() - logged, 1 + 1 + 10 + 1 + 1);
    let written = [(); 3].map(|()| round(&mut fixture, &mut members));
    assert_eq!((written, members[1_000].2.len()), ([1_000, 9 + 1, 0], 9));

    assert!((2 << 20..4 << 20).contains(&fixture.config.memory.bytes()));

    // A heartbeat that changes nothing does not even copy the group.
    let before: *const ConsumerGroup = fixture.group().unwrap();
    fixture.heartbeat(heartbeat("m7", members[7].1, None));
    assert!(std::ptr::eq(before, fixture.group().unwrap()));
}

#[test]
fn group_rejects_more_topics_or_regular_expressions_than_its_limits() {
    let mut fixture = Fixture::new(config_with([]));
    let topics = (0..100_000).map(|n| format!("t{n:06}").into()).collect();
    assert_eq!(fixture.heartbeat(join("a", topics)).error_code, 0);
    let too_large = ErrorCode::GroupMaxSizeReached.code();
    assert_eq!(fixture.heartbeat(join("b", vec!["one-more".into()])).error_code, too_large);
    assert_eq!(fixture.heartbeat(join("b", vec!["t000007".into()])).error_code, 0);

    let mut fixture = Fixture::new(config_with([]));
    for n in 0..=1_000 {
        let subscribed_topic_regex = Some(format!("t{n}.*").into());
        let request =
            ConsumerGroupHeartbeatRequest { subscribed_topic_regex, ..join(&format!("m{n}"), Vec::new()) };
        assert_eq!(fixture.heartbeat(request).error_code, if n < 1_000 { 0 } else { too_large });
    }
}

#[test]
fn group_rejects_writes_while_too_many_batches_are_uncommitted() {
    let mut fixture = Fixture::new(config_with([]));
    fixture.holds_appends = true;
    // Each join is too large to share a batch.
    let large_join =
        |n: usize| Request::ConsumerGroupHeartbeat(join(&format!("{n:030000}"), vec!["t".into()]));
    for n in 0..64 {
        fixture.send(1, large_join(n * 2));
        fixture.send(1, large_join(n * 2 + 1));
    }
    let codes = |replies: Vec<(Ticket, Response)>| {
        let code = |(_, response)| match response {
            Response::ConsumerGroupHeartbeat(outcome) => outcome.response.error_code,
            other => panic!("unexpected response {other:?}"),
        };
        replies.into_iter().map(code).collect::<Vec<_>>()
    };
    let rejected = codes(std::mem::take(&mut fixture.replies));
    assert!(
        !rejected.is_empty()
            && rejected.iter().all(|code| *code == ErrorCode::CoordinatorNotAvailable.code())
    );
    let mut batches = 0;
    while fixture.decide(Ok(())) {
        batches += 1;
    }
    assert_eq!((batches, codes(fixture.replies)), (64, vec![0; 128 - rejected.len()]));
}

#[test]
fn resolving_regular_expressions_stops_at_the_time_limit() {
    let mut fixture = Fixture::new(config_with([]));
    fixture.set_topic("t", 1);
    assert!(ResolvedRegexes::new(vec![".*".into()], &fixture.image, |_| true, || true).is_none());
}
