//! Topics whose configs are unknown, or are not copied.

use super::*;

const KEEPING: [&str; 3] = ["cleanup.policy=delete", "retention.bytes=-1", "retention.ms=-1"];

/// Returns the configs of the new topic that decide about deletions.
fn created(world: &mut World) -> Vec<String> {
    world.destination.topics.clear();
    let configs = world.plan().new_topics.remove(0).configs;
    KNOWN.iter().map(|(name, _)| format!("{name}={}", configs[*name])).collect()
}

#[test]
fn topic_keeps_its_records_if_its_configs_are_denied_missing_or_invalid() {
    let cases: [fn(&mut World); 5] = [
        |world| world.remote().configs = Reading::Denied,
        |world| world.remote().configs = Reading::Known([].into()),
        |world| world.remote_configs(&[("retention.ms", "a week")]),
        |world| world.remote_configs(&[("cleanup.policy", "compact,vendor")]),
        |world| world.remote_configs(&[("cleanup.policy", "compact"), ("min.compaction.lag.ms", "-3")]),
    ];
    for (number, change) in cases.into_iter().enumerate() {
        let mut world = World::new("MIRRORING");
        change(&mut world);
        assert_eq!(created(&mut world), KEEPING, "case {number}");
        assert_eq!(world.plan().findings.len(), 1, "case {number}");
    }
}

#[test]
fn topic_with_an_unknown_policy_is_checked_for_missed_tombstones() {
    let mut world = World::new("MIRRORING");
    world.remote().configs = Reading::Denied;
    world.set("mirror.status.unknown.configs", "cleanup.policy,retention.bytes,retention.ms");
    assert_eq!(edits(&world.plan()), [format!("mirror.caught.up.timestamp={}", world.now.0)]);
    world.set("mirror.caught.up.timestamp", world.now.0);
    world.remote().configs = Reading::Unknown;
    assert_eq!(edits(&world.plan()).len(), 0);
    world.remote_configs(&[]);
    assert_eq!(
        edits(&world.plan()),
        ["mirror.caught.up.timestamp=(removed)", "mirror.status.unknown.configs=(removed)"]
    );
}

#[test]
fn stop_leaves_no_retention_to_a_default_but_keeps_that_of_an_operator() {
    let mut world = World::new("STOPPING");
    (world.source, world.report().is_step_done) = (None, true);
    world.local().configs.retain(|name, _| name.starts_with("mirror."));
    assert_eq!(edits(&world.plan()), KEEPING);
    world.set("retention.ms", 5);
    world.configs.insert("topic.properties.exclude", "retention\\.bytes");
    assert_eq!(edits(&world.plan()), KEEPING[..1]);
}

#[test]
fn copied_retention_is_replaced_when_it_becomes_unknown_but_a_later_one_stays() {
    let mut world = World::new("MIRRORING");
    world.remote_configs(&[("retention.ms", "a week")]);
    assert_eq!(edits(&world.plan()), ["mirror.status.unknown.configs=retention.ms", "retention.ms=-1"]);
    world.set("mirror.status.unknown.configs", "retention.ms");
    assert_eq!(edits(&world.plan()).len(), 0);
}

#[test]
fn delay_follows_the_source_although_a_policy_rejects_its_retention() {
    let mut world = World::new("MIRRORING");
    let (delay, time) = (("delivery.delay.ms", "864000000"), ("message.timestamp.type", "LogAppendTime"));
    world.remote_configs(&[("+delivery.delay.ms", delay.1), time, ("retention.ms", "1209600000")]);
    let edits = world.plan().changes.into_values().next().unwrap().if_rejected;
    for (name, value) in [delay, time, ("retention.ms", "-1")] {
        assert_eq!(edits[name].as_deref(), Some(value));
    }
}

#[test]
fn stop_keeps_all_records_while_a_policy_rejects_the_retention_of_the_source() {
    const MARK: &str = "mirror.status.unknown.configs";
    let if_rejected =
        |world: &mut World| Vec::from_iter(world.plan().changes.into_values().flat_map(|it| it.if_rejected));
    let mut world = World::new("MIRRORING");
    world.remote_configs(&[("retention.ms", "77")]);
    assert_eq!(if_rejected(&mut world), [(MARK.to_owned(), Some("rejected".to_owned()))]);
    world.set(MARK, "rejected");
    assert_eq!(if_rejected(&mut world), []);
    assert_eq!(edits(&world.plan()), [&*format!("{MARK}=(removed)"), "retention.ms=77"]);
    world.remote_configs(&[("segment.ms", "77")]);
    assert_eq!(if_rejected(&mut world), [(MARK.to_owned(), None)]);

    let mut world = World::new("STOPPING");
    world.report().is_step_done = true;
    world.set("retention.ms", 5);
    assert_eq!(edits(&world.plan()).len(), 0);
    world.set(MARK, "rejected");
    assert_eq!(edits(&world.plan()), KEEPING[2..]);
}

#[test]
fn fsync_of_the_source_is_reported_until_the_destination_has_it_or_an_operator_has_chosen() {
    let remedies: [fn(&mut World); 5] = [
        |world| world.remote_configs(&[("acks.durability", "kafka")]),
        |world| world.destination.is_fsync_default = true,
        |world| world.set("acks.durability", "fsync"),
        |world| world.set("acks.durability", "kafka"),
        |world| world.configs.extend([("topic.properties.exclude", "acks\\.durability")]),
    ];
    for (number, remedy) in remedies.into_iter().enumerate() {
        for name in ["acks.durability", "+acks.durability"] {
            let mut world = World::new("MIRRORING");
            world.remote_configs(&[(name, "fsync")]);
            assert_eq!(world.plan(), only(Finding::ConfigsDurability, "t"));
            remedy(&mut world);
            assert_eq!(world.plan(), Plan::default(), "remedy {number}");
        }
    }
}
