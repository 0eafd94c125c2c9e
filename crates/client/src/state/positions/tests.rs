//! A partition from its assignment through resets, changes of leader and seeks.

use super::*;

const NOW: Monotonic = Monotonic(5_000);
const WALL: Millis = Millis(1_700_000_000_000);

fn t(partition: i32) -> TopicPartition {
    TopicPartition::new("t", partition)
}

fn leader(node: i32, epoch: i32) -> Option<Leader> {
    Some(Leader { topic: Uuid::from_u128(1), node: NodeId(node), epoch: LeaderEpoch(epoch) })
}

fn at(offset: i64, epoch: i32) -> Position {
    Position { offset: Offset(offset), epoch: LeaderEpoch(epoch) }
}

/// One partition under leader 1 in epoch 3, in the middle of reading at offset 10 of that epoch, fetched up to 30.
fn reading(policy: ResetPolicy) -> (Positions, u64) {
    let mut positions = Positions::new(policy);
    positions.assign([&t(0)]);
    positions.see_leader(&t(0), leader(1, 3), WALL);
    positions.seek(&t(0), at(10, -1));
    let from = positions.fetch_from(&t(0), NOW).unwrap();
    positions.fetched(&t(0), from.run, Offset(30));
    assert!(positions.consumed_to(&t(0), from.run, at(10, 3)));
    (positions, from.run)
}

#[test]
fn a_committed_offset_is_validated_where_its_epoch_is_known() {
    let mut positions = Positions::new(ResetPolicy::Latest);
    positions.assign([&t(0), &t(1), &t(2)]);
    for partition in 0..3 {
        positions.see_leader(&t(partition), leader(1, 3), WALL);
    }
    let due = positions.due(NOW, WALL, true);
    assert!(due.iter().all(|(.., due)| *due == Due::Committed));
    assert_eq!(positions.due(NOW, WALL, true), [], "requested once");
    positions.committed(&t(0), due[0].1, Some(at(7, 2)), WALL);
    positions.committed(&t(1), due[1].1, Some(at(7, -1)), WALL);
    positions.committed(&t(2), due[2].1, None, WALL);
    assert_eq!(positions.fetch_from(&t(0), NOW), None);
    assert_eq!(positions.fetch_from(&t(1), NOW).unwrap().offset, Offset(7));
    let due = positions.due(NOW, WALL, true);
    let Due::Validate { epoch, .. } = due[0].2 else { panic!("{due:?}") };
    assert_eq!((epoch, due[1].2), (LeaderEpoch(2), Due::Offset(OffsetSpec::Latest)));
    assert!(!positions.validated(&t(0), due[0].1, Some(at(9, 2)), WALL));
    positions.offset_found(&t(2), due[1].1, Some(at(100, 3)));
    assert_eq!(positions.fetch_from(&t(0), NOW).unwrap().offset, Offset(7));
    assert_eq!(positions.fetch_from(&t(2), NOW).unwrap().offset, Offset(100));
}

#[test]
fn a_new_leader_that_lacks_what_was_read_takes_the_consumer_back() {
    let (mut positions, before) = reading(ResetPolicy::Latest);
    positions.see_leader(&t(0), leader(2, 4), WALL);
    assert_eq!(positions.fetch_from(&t(0), NOW), None);
    let due = positions.due(NOW, WALL, true);
    let run = due[0].1;
    assert_ne!(run, before, "what is buffered may be of a part that is gone");
    assert!(!positions.consumed_to(&t(0), before, at(20, 3)), "it is read again");
    assert_eq!(positions.position(&t(0)), Some(at(10, 3)));
    assert_eq!(due[0].2, Due::Validate { leader: leader(2, 4).unwrap(), epoch: LeaderEpoch(3) });
    assert!(positions.validated(&t(0), run, Some(at(8, 2)), WALL));
    assert!(!positions.is_current(&t(0), run));
    assert_eq!(positions.position(&t(0)), Some(at(8, 2)));
    // The new position is of an epoch, too: it is compared before it is fetched.
    assert_eq!(positions.fetch_from(&t(0), NOW), None);
}

#[test]
fn validation_response_from_a_former_leader_is_ignored() {
    let (mut positions, _) = reading(ResetPolicy::Latest);
    positions.see_leader(&t(0), leader(2, 4), WALL);
    let former_request = positions.due(NOW, WALL, true)[0].1;
    positions.see_leader(&t(0), leader(3, 5), WALL);
    let due = positions.due(NOW, WALL, true);
    assert_eq!(due[0].2, Due::Validate { leader: leader(3, 5).unwrap(), epoch: LeaderEpoch(3) });
    assert!(!positions.validated(&t(0), former_request, Some(at(30, 3)), WALL));
    assert_eq!(positions.fetch_from(&t(0), NOW), None, "the new leader has not responded");
    assert!(!positions.validated(&t(0), due[0].1, Some(at(30, 3)), WALL));
    assert_eq!(positions.fetch_from(&t(0), NOW).unwrap().offset, Offset(10));
}

#[test]
fn without_a_policy_a_truncation_is_an_error_until_a_seek() {
    let (mut positions, _) = reading(ResetPolicy::None);
    positions.see_leader(&t(0), leader(2, 4), WALL);
    let run = positions.due(NOW, WALL, true)[0].1;
    assert!(positions.validated(&t(0), run, Some(at(8, 2)), WALL));
    let error = PositionError::Truncated { offset: Offset(10), diverges: Some(at(8, 2)) };
    assert_eq!(positions.due(NOW, WALL, true), [(t(0), run, Due::Report(error))]);
    assert_eq!(positions.due(NOW, WALL, true), []);
    positions.error_reported(&t(0), run, NOW + 1);
    assert_eq!((positions.due(NOW, WALL, true), positions.next_retry(NOW)), (vec![], Some(NOW + 1)));
    assert_eq!(positions.due(NOW + 1, WALL, true)[0].2, Due::Report(error));
    positions.seek(&t(0), at(8, -1));
    assert_eq!(positions.due(NOW + 1, WALL, true), []);
    assert_eq!(positions.fetch_from(&t(0), NOW).unwrap().offset, Offset(8));
}

#[test]
fn a_new_leader_that_has_everything_changes_nothing_for_the_application() {
    let (mut positions, _) = reading(ResetPolicy::Latest);
    positions.see_leader(&t(0), leader(2, 4), WALL);
    let run = positions.due(NOW, WALL, true)[0].1;
    assert!(!positions.validated(&t(0), run, Some(at(10, 3)), WALL));
    let from = positions.fetch_from(&t(0), NOW).unwrap();
    assert_eq!((from.node, from.offset, from.run), (NodeId(2), Offset(10), run));
    // A lagging node reports the old leader.
    positions.see_leader(&t(0), leader(1, 3), WALL);
    assert_eq!(positions.fetch_from(&t(0), NOW).unwrap().node, NodeId(2));
}

#[test]
fn failed_partition_is_fetched_again_after_the_error_is_reported() {
    let (mut positions, run) = reading(ResetPolicy::Latest);
    positions.failed(&t(0), run, Monotonic::MAX);
    assert_eq!(positions.fetch_from(&t(0), NOW), None);
    positions.error_reported(&t(0), run, NOW + 1);
    assert_eq!(positions.fetch_from(&t(0), NOW), None);
    let from = positions.fetch_from(&t(0), NOW + 1).unwrap();
    assert_eq!((from.offset, positions.is_current(&t(0), run)), (Offset(10), false));
    // Whatever the old leader said.
    positions.failed(&t(0), from.run, Monotonic::MAX);
    positions.see_leader(&t(0), leader(2, 4), WALL);
    assert_eq!(positions.due(NOW, WALL, true).len(), 1);
}

#[test]
fn a_topic_that_was_created_again_is_read_as_a_new_one() {
    let (mut positions, run) = reading(ResetPolicy::Earliest);
    let recreated = Leader { topic: Uuid::from_u128(2), ..leader(1, 0).unwrap() };
    positions.see_leader(&t(0), Some(recreated), WALL);
    assert!(!positions.is_current(&t(0), run));
    assert_eq!(positions.position(&t(0)), None);
    assert_eq!(positions.due(NOW, WALL, true)[0].2, Due::Offset(OffsetSpec::Earliest));
}

#[test]
fn lower_leader_epoch_is_accepted_only_without_topic_ids() {
    for (topic, expected) in [(Uuid::ONE, 3), (Uuid::ZERO, 0)] {
        let mut positions = Positions::new(ResetPolicy::Earliest);
        positions.assign([&t(0)]);
        positions.seek(&t(0), at(10, -1));
        for epoch in [3, 0] {
            positions.see_leader(&t(0), Some(Leader { topic, ..leader(1, epoch).unwrap() }), WALL);
        }
        assert_eq!(positions.fetch_from(&t(0), NOW).unwrap().leader_epoch, LeaderEpoch(expected));
    }
}

#[test]
fn an_offset_out_of_range_is_reset_or_an_error() {
    for (policy, due) in [
        (ResetPolicy::Earliest, Due::Offset(OffsetSpec::Earliest)),
        (ResetPolicy::ByDuration { ms: 1_000 }, Due::Offset(OffsetSpec::At(WALL + -1_000))),
        (ResetPolicy::None, Due::Report(PositionError::OutOfRange(Offset(30)))),
    ] {
        let (mut positions, run) = reading(policy);
        positions.out_of_range(&t(0), run, Offset(10), WALL);
        assert_eq!(positions.due(NOW, WALL, true), [], "a response to an older fetch");
        positions.out_of_range(&t(0), run, Offset(30), WALL);
        assert_eq!(positions.due(NOW, WALL, true), [(t(0), run, due)]);
    }
}

#[test]
fn timestamp_after_the_last_record_resets_to_the_log_end() {
    let (mut positions, run) = reading(ResetPolicy::ByDuration { ms: 1 });
    positions.out_of_range(&t(0), run, Offset(30), WALL);
    positions.due(NOW, WALL, true);
    positions.offset_found(&t(0), run, None);
    assert_eq!(positions.due(NOW, WALL, true)[0].2, Due::Offset(OffsetSpec::Latest));
}

#[test]
fn failed_fetch_is_due_again_after_the_backoff() {
    let (mut positions, run) = reading(ResetPolicy::Latest);
    assert_eq!(positions.next_retry(NOW), None);
    positions.failed(&t(0), run, NOW + 100);
    assert_eq!((positions.fetch_from(&t(0), NOW), positions.next_retry(NOW)), (None, Some(NOW + 100)));
    assert!(positions.fetch_from(&t(0), NOW + 100).is_some());
    assert_eq!(positions.next_retry(NOW + 100), None);
}

#[test]
fn nothing_is_due_until_the_partition_has_a_leader() {
    let mut positions = Positions::new(ResetPolicy::Earliest);
    positions.assign([&t(0)]);
    assert_eq!(positions.due(NOW, WALL, false), []);
    assert_eq!((positions.lacks_leader(), positions.next_retry(NOW)), (true, None));
    positions.see_leader(&t(0), leader(1, 3), WALL);
    assert_eq!((positions.lacks_leader(), positions.due(NOW, WALL, false).len()), (false, 1));
}

#[test]
fn a_seek_begins_a_new_run() {
    let (mut positions, run) = reading(ResetPolicy::Latest);
    positions.pause(&t(0), true);
    assert!(positions.seek(&t(0), at(2, -1)));
    positions.fetched(&t(0), run, Offset(40));
    positions.out_of_range(&t(0), run, Offset(2), WALL);
    assert_eq!(positions.fetch_from(&t(0), NOW), None, "still paused");
    positions.pause(&t(0), false);
    assert_eq!(positions.fetch_from(&t(0), NOW).unwrap().offset, Offset(2));
    assert!(!positions.seek(&t(1), at(0, -1)), "not assigned");
}

#[test]
fn preferred_read_replica_is_used_until_it_expires() {
    let (mut positions, _) = reading(ResetPolicy::Latest);
    positions.prefer(&t(0), Some((NodeId(7), NOW + 10)));
    assert_eq!(positions.fetch_from(&t(0), NOW).unwrap().node, NodeId(7));
    assert_eq!(positions.fetch_from(&t(0), NOW + 10).unwrap().node, NodeId(1));
}

#[test]
fn lag_depends_on_the_isolation_level() {
    let (mut positions, _) = reading(ResetPolicy::Latest);
    assert_eq!(positions.lag(&t(0), false), None);
    positions.see_ends(&t(0), 50, 40, 0);
    assert_eq!((positions.lag(&t(0), false), positions.lag(&t(0), true)), (Some(40), Some(30)));
}

#[test]
fn rewind_returns_to_the_committed_offset_or_else_to_the_first_consumed_position() {
    for (committed, expected) in [(Some(at(15, -1)), 15), (None, 10)] {
        let (mut positions, before) = reading(ResetPolicy::Latest);
        assert!(positions.consumed_to(&t(0), before, at(20, 3)));
        positions.rewind();
        assert!(!positions.is_current(&t(0), before));
        assert_eq!(positions.consumed().count(), 0);
        let [(_, run, Due::Committed)] = positions.due(NOW, WALL, true)[..] else { panic!("{positions:?}") };
        positions.committed(&t(0), run, committed, WALL);
        assert_eq!(positions.fetch_from(&t(0), NOW).unwrap().offset, Offset(expected));
    }
}
