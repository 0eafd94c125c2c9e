//! The offsets of groups.

use ottla_mirroring::snapshot::{Group, GroupOffset};
use ottla_model::TopicPartition;

use super::*;

/// Gives the group `g` these offsets in the source and in the destination.
fn with_offsets(state: &str, theirs: Option<i64>, ours: Option<i64>) -> World {
    let group = |offset: Option<i64>| {
        let entry = |offset| (TopicPartition::new("t", 0), GroupOffset { offset, metadata: String::new() });
        Group { offsets: offset.map(entry).into_iter().collect(), ..Group::default() }
    };
    let mut world = World::new(state);
    world.source().groups.insert("g".into(), group(theirs));
    world.destination.groups.insert("g".into(), group(ours));
    world
}

fn committed(world: &World) -> Option<i64> {
    Some(world.plan().commits.first()?.offsets[&TopicPartition::new("t", 0)].offset)
}

#[test]
fn offset_is_clamped_to_the_local_log_and_never_lowered() {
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
    let cases: [fn(&mut World); 9] = [
        |world| world.destination.groups.get_mut("g").unwrap().has_members = true,
        |world| world.destination.groups.clear(),
        |world| world.configs.extend([("groups.exclude", "g")]),
        |world| world.set("mirror.state", "STOPPED"),
        |world| world.set("mirror.state", "PAUSED"),
        |world| world.set("mirror.state", "LOG_ALIGNMENT"),
        |world| world.report().is_failed = true,
        |world| world.report().source_end_offset = -1,
        |world| world.remote().id = Some(id(OTHER_ID)),
    ];
    for (number, change) in cases.into_iter().enumerate() {
        let mut world = with_offsets("MIRRORING", Some(50), Some(20));
        assert_eq!(committed(&world), Some(50));
        change(&mut world);
        assert_eq!(committed(&world), None, "case {number}");
    }
}

#[test]
fn unchanged_offset_is_committed_again_daily_but_not_a_share_groups() {
    let mut world = with_offsets("MIRRORING", Some(50), Some(70));
    world.now.0 += DAY_MS;
    assert_eq!((committed(&world), world.plan().is_recommit), (Some(70), true));
    world.source().groups.get_mut("g").unwrap().is_share = true;
    world.destination.groups.get_mut("g").unwrap().is_share = true;
    assert_eq!(committed(&world), None);
    world.destination.groups.get_mut("g").unwrap().offsets.clear();
    assert_eq!((committed(&world), world.plan().commits[0].is_share), (Some(50), true));
}

#[test]
fn end_of_an_alignment_lowers_what_is_past_the_cut_and_gives_an_adopted_topic_the_sources_offsets() {
    for (is_adopted, theirs, ours, expected) in [
        (false, Some(20), 150, Some(100)),
        (false, None, 150, Some(100)),
        (false, Some(20), 90, None),
        (true, Some(20), 90, Some(20)),
        (true, Some(130), 150, Some(100)),
        (true, None, 90, None),
    ] {
        let mut world = with_offsets("LOG_ALIGNMENT", theirs, Some(ours));
        world.report().is_step_done = true;
        if is_adopted {
            world.local().configs.remove("mirror.source.topic.id");
        }
        assert_eq!(committed(&world), expected, "{is_adopted} {theirs:?} {ours}");
        world.destination.has_all_groups = false;
        assert_eq!(world.plan(), Plan::default());
    }
}
