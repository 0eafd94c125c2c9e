//! Topics, their configs and their states.

use super::*;

#[test]
fn new_topic_gets_the_effective_configs_but_none_of_the_sources_infrastructure() {
    let mut world = World::new("MIRRORING");
    assert_eq!(world.plan(), Plan::default());
    world.destination.topics.clear();
    world.configs.insert("topic.properties.exclude", "segment\\.ms");
    world.remote_configs(&[
        ("retention.ms", "-5"),
        ("segment.bytes", "1000"),
        ("segment.ms", "7"),
        ("max.message.bytes", "8388608"),
        ("message.timestamp.difference.max.ms", "60000"),
        ("message.timestamp.type", "Vendor"),
        ("flush.ms", "1"),
        ("+compression.type", "zstd"),
        ("+min.insync.replicas", "2"),
        ("+unclean.leader.election.enable", "true"),
        ("+remote.storage.enable", "true"),
        ("+local.retention.ms", "1"),
        ("+leader.replication.throttled.replicas", "*"),
        ("+confluent.value.schema.validation", "true"),
        ("+redpanda.remote.read", "true"),
    ]);
    let plan = world.plan();
    let configs: Vec<_> =
        plan.new_topics[0].configs.iter().map(|(name, value)| format!("{name}={value}")).collect();
    let expected = [
        "cleanup.policy=delete",
        "compression.type=zstd",
        "max.message.bytes=8388608",
        "message.timestamp.after.max.ms=60000",
        "message.timestamp.before.max.ms=60000",
        "mirror.name=m",
        &format!("mirror.source.topic.id={SOURCE_ID}"),
        "mirror.state=MIRRORING",
        "retention.bytes=-1",
        "retention.ms=-1",
        "segment.bytes=1048576",
    ];
    assert_eq!(configs, expected);
    assert_eq!(plan.findings[&Finding::ConfigsInvalid], ["message.timestamp.type=Vendor of t"]);
}

#[test]
fn partitions_and_configs_follow_unless_the_topic_is_paused_or_stopped() {
    for (state, follows) in [("MIRRORING", true), ("PAUSED", false), ("STOPPED", false)] {
        let mut world = World::new(state);
        world.remote().partition_count = 3;
        world.remote_configs(&[("retention.ms", "5"), ("flush.ms", "9")]);
        world.set("flush.ms", 1);
        world.set("min.insync.replicas", 2);
        let plan = world.plan();
        if follows {
            assert_eq!(plan.new_partitions["t"], 3);
            assert_eq!(edits(&plan), ["flush.ms=(removed)", "retention.ms=5"]);
        } else {
            assert_eq!(plan, Plan::default(), "{state}");
        }
    }
}

#[test]
fn denied_configs_are_reported_and_only_unknown_ones_delay_a_topic() {
    let mut world = World::new("MIRRORING");
    world.destination.topics.clear();
    world.remote().configs = Reading::Denied;
    let plan = world.plan();
    assert_eq!(
        (plan.new_topics.len(), &plan.findings[&Finding::ConfigsDenied][..]),
        (1, &["t".to_owned()][..])
    );
    world.remote().configs = Reading::Unknown;
    assert_eq!(world.plan(), only(Finding::TopicsFailed, "t: the source has not described its configs"));
}

#[test]
fn deleted_or_recreated_source_changes_nothing_even_with_unclean_recovery() {
    let mut world = World::new("MIRRORING");
    world.set("mirror.unclean.leader.election.enable", true);
    world.report().is_failed = true;
    world.remote_configs(&[("cleanup.policy", "compact")]);
    (world.remote().id, world.remote().partition_count) = (Some(id(OTHER_ID)), 9);
    assert_eq!(world.plan(), only(Finding::TopicsRecreated, "t"));
    world.source().topics.clear();
    assert_eq!(world.plan(), only(Finding::TopicsMissing, "t"));
    world.source = None;
    assert_eq!(world.plan(), Plan::default());
}

#[test]
fn failed_topic_is_aligned_only_with_unclean_recovery_and_not_twice_in_a_row() {
    let mut world = World::new("MIRRORING");
    world.report().is_failed = true;
    assert_eq!(next_state(&world), None);
    world.set("mirror.unclean.leader.election.enable", true);
    assert_eq!(next_state(&world), Some(MirrorState::LogAlignment));
    // Before Apache Kafka 2.8, topics have no ids.
    world.remote().id = None;
    world.local().configs.remove("mirror.source.topic.id");
    assert_eq!(next_state(&world), Some(MirrorState::LogAlignment));
    world.memory.realigned_at.insert("t".into(), world.now);
    assert_eq!(next_state(&world), None);
}

#[test]
fn discovery_takes_no_existing_excluded_or_held_topic() {
    let mut world = World::new("MIRRORING");
    world.local().configs.clear();
    assert_eq!(world.plan(), only(Finding::TopicsConflicting, "t"));
    world.destination.topics.clear();
    for key in ["topics.exclude", "status.held"] {
        world.configs.insert(key, ".*");
        assert_eq!(world.plan(), Plan::default(), "{key}");
        world.configs.remove(key);
    }
}

#[test]
fn topic_that_the_source_mirrors_from_here_is_a_loop() {
    let mut world = World::new("STOPPED");
    world.configs.clear();
    world.remote_configs(&[("+mirror.state", "MIRRORING"), ("+mirror.source.topic.id", LOCAL_ID)]);
    assert_eq!(world.plan_inspecting(&["t"]), only(Finding::TopicsLooped, "t"));
    world.remote_configs(&[("+mirror.state", "STOPPED"), ("+mirror.source.topic.id", LOCAL_ID)]);
    assert_eq!(world.plan_inspecting(&["t"]), Plan::default());

    // After the original was deleted, only the source's mirror shows where its copy came from.
    world.configs.insert("topics.include", "t");
    world.destination.topics.clear();
    world.source().looped.insert("t".into());
    assert_eq!(world.plan(), only(Finding::TopicsLooped, "t"));
}

#[test]
fn state_advances_when_all_leaders_are_done_and_only_an_alignment_needs_the_source() {
    for (state, next) in [("LOG_ALIGNMENT", MirrorState::Mirroring), ("STOPPING", MirrorState::Stopped)] {
        let mut world = World::new(state);
        assert_eq!(next_state(&world), None);
        world.report().is_step_done = true;
        world.local().partitions.push(None);
        assert_eq!(next_state(&world), None);
        world.local().partitions.pop();
        assert_eq!(next_state(&world), Some(next));
        world.source = None;
        assert_eq!(next_state(&world), (state == "STOPPING").then_some(next));
    }
    let mut world = World::new("LOG_ALIGNMENT");
    (world.report().is_step_done, world.remote().id) = (true, Some(id(OTHER_ID)));
    assert_eq!(next_state(&world), None);
    world.local().configs.remove("mirror.source.topic.id");
    assert_eq!(edits(&world.plan()), [format!("mirror.source.topic.id={OTHER_ID}")]);
}

#[test]
fn compacted_topic_is_stamped_four_times_per_delete_retention_and_only_while_its_lag_is_known() {
    let (mut world, name) = (World::new("MIRRORING"), "mirror.caught.up.timestamp");
    let start = world.now.0;
    world.remote_configs(&[("cleanup.policy", "compact")]);
    world.set("cleanup.policy", "compact");
    world.set("delete.retention.ms", 4000);
    world.set(name, start);
    world.now.0 += 999;
    assert_eq!((edits(&world.plan()).len(), world.plan().timestamp_interval_ms), (0, Some(1000)));
    (world.now.0, world.report().lag_ms) = (start + 1000, 300);
    assert_eq!(edits(&world.plan()), [format!("{name}={}", start + 700)]);
    for lag_ms in [-1, 5000] {
        world.report().lag_ms = lag_ms;
        assert!(edits(&world.plan()).is_empty(), "{lag_ms}");
    }
    world.set("mirror.state", "LOG_ALIGNMENT");
    world.report().is_step_done = true;
    assert_eq!(edits(&world.plan()), [format!("{name}={}", start + 1000)]);
    world.set("mirror.state", "STOPPING");
    assert_eq!(edits(&world.plan()), [format!("{name}=(removed)")]);
}

#[test]
fn finished_partitions_accept_writes_while_another_cannot_finish() {
    let mut world = World::new("STOPPING");
    let done = MirrorPartition { is_step_done: true, ..world.report().clone() };
    (world.source, world.local().partitions) = (None, vec![Some(done.clone()), None, Some(done.clone())]);
    assert_eq!((edits(&world.plan()), next_state(&world)), (vec!["mirror.status.writable=0,2".into()], None));
    world.set("mirror.status.writable", "0,2");
    world.local().partitions[0] = None;
    assert_eq!(world.plan(), Plan::default());
    world.local().partitions[1] = Some(done);
    assert_eq!(next_state(&world), Some(MirrorState::Stopped));
}

#[test]
fn stopped_topic_that_has_been_deleted_is_neither_created_nor_a_conflict() {
    let mut world = World::new("STOPPED");
    world.configs.extend([("status.stopped.t", "true"), ("status.verify", ".*")]);
    world.local().configs.clear();
    assert_eq!(world.plan(), Plan::default());
    world.destination.topics.clear();
    assert_eq!(world.plan(), Plan::default());
    world.configs.remove("status.stopped.t");
    assert_eq!(world.plan().new_topics.len(), 1);
}

#[test]
fn selected_topic_that_is_not_copied_is_an_obstacle_to_its_planned_stop() {
    let mut world = World::new("MIRRORING");
    world.local().configs.clear();
    for (verified, count) in [(".*", 1), ("t", 1), ("u", 0)] {
        world.configs.insert("status.verify", verified);
        assert_eq!(world.plan().verification.obstacles.len(), count, "{verified}");
    }
}

#[test]
fn topic_with_more_partitions_than_its_source_is_reported_and_left_alone() {
    let mut world = World::new("MIRRORING");
    world.local().partitions.push(None);
    world.remote().id = Some(id(OTHER_ID));
    assert_eq!(world.plan(), only(Finding::TopicsShrunk, "t"));
    world.local().configs.clear();
    assert_eq!(world.plan_inspecting(&["t"]), only(Finding::TopicsShrunk, "t"));
}
