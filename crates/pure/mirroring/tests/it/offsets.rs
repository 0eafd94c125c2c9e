//! The offsets of groups.

use ottla_mirroring::snapshot::{Group, GroupOffset};
use ottla_model::TopicPartition;

use super::*;

fn t0() -> TopicPartition {
    TopicPartition::new("t", 0)
}

fn commit(group: &mut Group, offset: i64) {
    group.offsets.insert(t0(), GroupOffset { offset, metadata: String::new() });
}

/// Gives the group `g` these offsets in the source and in the destination, where its own consumers have committed.
fn with_offsets(state: &str, theirs: Option<i64>, ours: Option<i64>) -> World {
    let group = |offset: Option<i64>| {
        let mut group = Group { exists: offset.is_some(), ..Group::default() };
        offset.into_iter().for_each(|offset| commit(&mut group, offset));
        group
    };
    let mut world = World::new(state);
    world.source().groups.insert("g".into(), group(theirs));
    world.destination.groups.insert("g".into(), group(ours));
    world
}

/// Returns a world in which the mirror has copied this offset.
fn copied(offset: i64) -> World {
    let mut world = with_offsets("MIRRORING", Some(offset), None);
    assert_eq!((world.sync(), world.sync()), (offset, offset));
    assert_eq!(world.plan(), Plan::default());
    world
}

impl World {
    fn theirs(&mut self) -> &mut Group {
        self.source().groups.get_mut("g").unwrap()
    }

    fn ours(&mut self) -> &mut Group {
        self.destination.groups.get_mut("g").unwrap()
    }

    /// Applies a plan, of whose commit only the first `steps` succeed. Returns the group's offset.
    fn sync_partly(&mut self, steps: usize) -> i64 {
        let plan = self.plan();
        for commit in plan.commits {
            self.ours().receipts.extend(commit.receipts.into_iter().filter(|_| steps > 0));
            self.ours().offsets.extend(commit.offsets.into_iter().filter(|_| steps > 1));
            self.ours().receipts.extend(commit.confirmations.into_iter().filter(|_| steps > 2));
        }
        for change in plan.changes.into_values() {
            change.to.into_iter().for_each(|state| self.set("mirror.state", state));
            for (name, value) in change.configs {
                self.local().configs.remove(&name);
                self.local().configs.extend(value.map(|value| (name, value)));
            }
        }
        self.ours().offsets.get(&t0()).map_or(-1, |it| it.offset)
    }

    fn sync(&mut self) -> i64 {
        self.sync_partly(3)
    }

    /// Returns what keeps `t` from a planned stop.
    fn unverified(&mut self) -> Vec<String> {
        self.configs.insert("status.verify", "t");
        let verification = self.plan().verification;
        [verification.obstacles, verification.differences].concat()
    }

    fn fail_over(&mut self) {
        self.set("mirror.state", "STOPPING");
        (self.source, self.report().is_step_done) = (None, true);
    }
}

fn committed(world: &World) -> Option<i64> {
    Some(world.plan().commits.first()?.offsets.get(&t0())?.offset)
}

#[test]
fn offset_is_clamped_to_the_local_log_and_that_of_local_consumers_is_never_lowered() {
    for (theirs, ours, expected) in [
        (50, None, Some(50)),
        (3, None, Some(10)),
        (150, Some(60), Some(100)),
        (50, Some(50), None),
        (50, Some(70), None),
    ] {
        for state in ["MIRRORING", "STOPPING"] {
            assert_eq!(committed(&with_offsets(state, Some(theirs), ours)), expected, "{theirs} {ours:?}");
        }
    }
}

#[test]
fn offset_is_left_alone_for_members_other_states_and_logs_that_may_differ() {
    let cases: [fn(&mut World); 11] = [
        |world| world.ours().has_members = true,
        |world| world.destination.groups.clear(),
        |world| world.configs.extend([("groups.exclude", "g")]),
        |world| world.set("mirror.state", "STOPPED"),
        |world| world.set("mirror.state", "PAUSED"),
        |world| world.set("mirror.state", "LOG_ALIGNMENT"),
        |world| world.report().is_failed = true,
        |world| world.report().source_end_offset = -1,
        |world| world.remote().id = Some(id(OTHER_ID)),
        |world| {
            [("state", "STOPPING"), ("status.writable", "0")]
                .iter()
                .for_each(|it| world.set(&format!("mirror.{}", it.0), it.1))
        },
        |world| {
            [("state", "STOPPING"), ("status.failed", "0:diverged:30")]
                .iter()
                .for_each(|it| world.set(&format!("mirror.{}", it.0), it.1))
        },
    ];
    for (number, change) in cases.into_iter().enumerate() {
        let mut world = with_offsets("MIRRORING", Some(50), Some(20));
        assert_eq!(committed(&world), Some(50));
        change(&mut world);
        assert_eq!(committed(&world), None, "case {number}");
    }
}

#[test]
fn unchanged_offset_and_its_receipt_are_committed_again_daily_but_not_a_share_groups_offset() {
    let mut world = with_offsets("MIRRORING", Some(50), Some(70));
    world.now.0 += DAY_MS;
    assert_eq!((committed(&world), world.plan().is_recommit), (Some(70), true));
    let mut world = copied(50);
    world.now.0 += DAY_MS;
    (world.theirs().is_share, world.ours().is_share) = (true, true);
    assert_eq!((committed(&world), world.plan().commits[0].receipts.len()), (None, 1));
    *world.ours() = Group::default();
    assert_eq!((committed(&world), world.plan().commits[0].is_share), (Some(50), true));
}

#[test]
fn copied_offset_follows_a_rewind_wherever_the_earlier_commit_has_failed() {
    for steps in 0..=3 {
        for earlier in [30, 90] {
            let mut world = copied(60);
            commit(world.theirs(), earlier);
            world.sync_partly(steps);
            commit(world.theirs(), 20);
            assert_eq!(world.sync(), 20, "{steps} steps towards {earlier}");
        }
    }
}

#[test]
fn offset_of_local_consumers_is_verified_and_stays_until_the_source_overtakes_it() {
    for own in [15, 100] {
        let mut world = copied(100);
        commit(world.theirs(), 20);
        world.sync();
        commit(world.ours(), own);
        assert_eq!((world.unverified().len(), world.sync()), (0, own));
        commit(world.theirs(), 40);
        world.ours().has_members = true;
        assert_eq!((world.unverified().len(), world.sync()), (0, own));
        world.ours().has_members = false;
        assert_eq!(world.sync(), own.max(40));
    }
}

#[test]
fn planned_stop_is_not_verified_while_an_offset_differs_or_is_unknown() {
    type Change = fn(&mut World);
    let cases: [(Change, &str); 7] = [
        (|world| commit(world.theirs(), 90), "group g has offset 20 instead of 90 in t-0"),
        (|world| world.source().has_all_groups = false, "the source's groups are not all known"),
        (|world| world.destination.groups.clear(), "the offsets of group g are unknown here"),
        (
            |world| (world.theirs().is_share, world.ours().exists) = (true, true),
            "group g has another type here",
        ),
        (
            |world| world.report().source_end_offset = -1,
            "a partition of t has not been compared with the source",
        ),
        (|world| world.remote().configs = Reading::Unknown, "the configs of t differ or are unknown"),
        (|world| world.source = None, "the source has not responded"),
    ];
    for (change, cause) in cases {
        let mut world = copied(20);
        assert_eq!(world.unverified().len(), 0);
        change(&mut world);
        assert_eq!(world.unverified().last().map(String::as_str), Some(cause));
        world.configs.insert("status.verify", "u");
        assert!(world.source.is_none() || world.plan().verification == Default::default(), "{cause}");
    }
}

#[test]
fn group_with_members_is_listed_while_its_copied_offset_is_outdated() {
    let mut world = copied(20);
    world.ours().has_members = true;
    assert_eq!((world.plan(), world.unverified().len()), (Plan::default(), 0));
    commit(world.theirs(), 90);
    assert_eq!(world.plan().findings[&Finding::GroupsSkipped], ["g, which has members here"]);
    assert_eq!(world.unverified(), ["group g has offset 20 instead of 90 in t-0, and has members here"]);
}

#[test]
fn end_of_an_alignment_lowers_what_is_past_the_cut_and_gives_an_adopted_topic_the_sources_offsets() {
    for (is_adopted, theirs, ours, expected) in [
        (false, Some(20), 150, 100),
        (false, None, 150, 100),
        (false, Some(20), 90, 90),
        (true, Some(20), 90, 20),
        (true, Some(130), 150, 100),
        (true, None, 90, 90),
    ] {
        for has_members in [false, true] {
            let mut world = with_offsets("LOG_ALIGNMENT", theirs, Some(ours));
            (world.report().is_step_done, world.ours().has_members) = (true, has_members);
            if is_adopted {
                world.local().configs.remove("mirror.source.topic.id");
            }
            world.destination.has_all_groups = false;
            assert_eq!(world.plan(), Plan::default());
            world.destination.has_all_groups = true;
            assert_eq!(world.sync(), if has_members { ours } else { expected });
            // The correction stays pending until the members have left, although the log grows past the offset.
            (world.report().log_end_offset, world.ours().has_members) = (200, false);
            assert_eq!((world.sync(), world.sync()), (expected, expected), "{is_adopted} {theirs:?} {ours}");
        }
    }
}

#[test]
fn failover_moves_all_offsets_into_the_log_without_the_source() {
    for (mut world, expected) in [
        (copied(20), 50),
        (with_offsets("MIRRORING", None, Some(20)), 50),
        (with_offsets("MIRRORING", None, Some(150)), 100),
    ] {
        world.report().log_start_offset = 50;
        world.fail_over();
        assert_eq!((world.sync(), world.local().get("mirror.state")), (expected, Some("STOPPED")));
    }
}

#[test]
fn offset_that_a_failover_cannot_correct_is_corrected_afterwards() {
    for (steps, has_members) in [(3, true), (0, false)] {
        let mut world = copied(20);
        world.report().log_start_offset = 50;
        world.fail_over();
        world.ours().has_members = has_members;
        assert_eq!((world.sync_partly(steps), world.local().get("mirror.state")), (20, Some("STOPPED")));
        world.ours().has_members = false;
        assert_eq!((world.sync(), world.sync()), (50, 50));
        assert_eq!(world.local().get("mirror.status.offsets.pending"), None);
    }
}

#[test]
fn copy_does_not_expire_while_the_source_is_down_nor_its_receipt_while_the_group_has_members() {
    let mut world = copied(20);
    world.now.0 += DAY_MS;
    world.ours().has_members = true;
    assert_eq!(world.plan().commits[0].receipts, world.ours().receipts.clone());
    (world.source, world.ours().has_members) = (None, false);
    assert_eq!(committed(&world), Some(20));
}

#[test]
fn offset_without_a_receipt_gets_one_if_it_equals_the_sources_also_with_members() {
    let mut world = with_offsets("MIRRORING", Some(20), Some(20));
    world.ours().has_members = true;
    world.sync();
    commit(world.theirs(), 90);
    assert_eq!(world.unverified().len(), 1);
}

#[test]
fn planned_stop_names_the_groups_that_keep_other_offsets_than_the_source_has() {
    let (mut deleted, mut own) = (copied(20), with_offsets("MIRRORING", Some(20), Some(60)));
    deleted.source().groups.clear();
    for (world, note) in [(&mut deleted, "that the source does not have"), (&mut own, "that differ from")] {
        assert_eq!(world.unverified().len(), 0);
        assert!(world.plan().verification.notes.concat().contains(note), "{note}");
    }
}

#[test]
fn pending_raise_of_a_failover_outlasts_a_leader_with_an_earlier_log_start() {
    let mut world = copied(20);
    (world.report().log_start_offset, world.ours().has_members) = (50, true);
    world.fail_over();
    world.sync();
    world.report().log_start_offset = 10;
    world.sync();
    world.ours().has_members = false;
    assert_eq!(world.sync(), 50);
}

#[test]
fn copy_that_has_waited_for_members_is_committed_after_a_failover() {
    for mut world in [copied(100), with_offsets("MIRRORING", Some(100), None)] {
        world.ours().has_members = true;
        commit(world.theirs(), 20);
        world.sync();
        world.fail_over();
        world.sync();
        world.ours().has_members = false;
        assert_eq!((world.sync(), world.sync()), (20, 20));
    }
}

#[test]
fn copied_offset_stays_if_a_new_leader_reports_an_earlier_high_watermark() {
    for state in ["MIRRORING", "STOPPING"] {
        let mut world = copied(60);
        commit(world.theirs(), 95);
        world.set("mirror.state", state);
        world.report().high_watermark = 20;
        assert_eq!(world.sync(), 60, "{state}");
        commit(world.theirs(), 40);
        assert_eq!(world.sync(), 40, "{state}");
    }
}

#[test]
fn last_sync_raises_an_offset_only_within_the_records_that_both_logs_share() {
    for (common_end, expected) in [(100, 95), (50, 50), (10, 30), (-1, 30)] {
        let mut world = copied(30);
        commit(world.theirs(), 95);
        world.set("mirror.state", "STOPPING");
        world.report().alignment_offset = common_end;
        assert_eq!(world.sync(), expected, "{common_end}");
    }
}

#[test]
fn end_of_an_alignment_sets_the_start_offset_of_a_share_group_even_if_it_is_equal() {
    let mut world = with_offsets("LOG_ALIGNMENT", Some(20), Some(20));
    world.report().is_step_done = true;
    assert_eq!(committed(&world), None);
    (world.theirs().is_share, world.ours().is_share) = (true, true);
    assert_eq!(committed(&world), Some(20));
}
