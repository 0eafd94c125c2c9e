//! Tables that stop and continue, what `status` shows of that, and the limits that prevent a stop.

use std::os::unix::fs::PermissionsExt;

use ottla_timers::Timer;

use super::*;

/// Starts a writer of `orders` and of a second table, which keeps the process running.
fn follow_two(lake: &Lake) -> Node {
    lake.send("other --create", "x");
    let mut writer = lake.follow();
    until(|| {
        writer.wait_for("committed");
        ["orders", "other"]
            .iter()
            .all(|it| writer.log.lines().any(|line| line.contains("committed") && line.contains(it)))
    });
    writer
}

#[test]
fn table_continues_once_an_outdated_version_is_no_longer_served() {
    let (_timer, lake) = (Timer::IcebergRefusal.set_ms(100), Lake::start("iceberg.target.lag.ms=1000"));
    lake.copy_each(&["a"]);
    lake.send("orders", "b");
    let mut writer = follow_two(&lake);
    let (newest, aside) = (lake.metadata_file("orders"), lake.home.path().join("aside"));
    fs::rename(&newest, &aside).unwrap();
    lake.send("orders", "c");
    (0..2).for_each(|_| writer.wait_for("stopping the table"));
    assert!(!newest.exists());
    fs::rename(aside, newest).unwrap();
    writer.wait_for("the table continues");
    // The writer may log that before it has learned of the new record.
    until(|| lake.values() == "a b c");
    until(|| lake.command("status FILE").output().unwrap().status.success());
}

#[test]
fn table_that_needs_a_repair_commits_nothing_and_continues_after_it() {
    let (_timer, lake) = (Timer::IcebergRefusal.set_ms(100), Lake::start("iceberg.target.lag.ms=1000"));
    lake.copy_each(&["a"]);
    lake.send("orders", "b");
    let mut writer = follow_two(&lake);
    lake.commit(|json| set_main(json, 0));
    lake.send("orders", "c");
    (0..3).for_each(|_| writer.wait_for("ottla iceberg repair"));
    assert_eq!((lake.values(), lake.metadata("orders").snapshots.len()), ("a".into(), 2));
    lake.expect("repair FILE orders --yes", 0, "corrected the offsets");
    until(|| lake.values() == "a b c");
}

#[test]
fn dropped_table_is_not_created_again_and_a_new_topic_is_copied_after_its_adoption() {
    let (_timer, lake) = (Timer::IcebergRefusal.set_ms(100), Lake::start("iceberg.target.lag.ms=1000"));
    lake.send("orders", "a");
    let mut writer = follow_two(&lake);
    fs::rename(lake.path("orders"), lake.path("aside")).unwrap();
    lake.send("orders", "b");
    (0..3).for_each(|_| writer.wait_for("no longer exists"));
    assert!(!lake.path("orders/metadata/v1.metadata.json").exists());
    // The writer may have stored the file of a commit that it could not make.
    let _ = fs::remove_dir_all(lake.path("orders"));
    fs::rename(lake.path("aside"), lake.path("orders")).unwrap();
    until(|| lake.values() == "a b");

    prints(&lake.address, "topics delete orders --yes");
    lake.send("orders --create -p 0", "c");
    writer.wait_for("topic id is now");
    lake.expect("adopt FILE orders --to-earliest --yes", 0, "");
    until(|| lake.values() == "a b c");
}

#[test]
fn status_shows_the_writers_cause_until_a_run_has_worked() {
    let stop = "iceberg.mode=value_schema_id_prefix\niceberg.invalid.record.action=stop";
    let mut lake = Lake::start(stop);
    lake.send("orders", "secret");
    assert_eq!(lake.follow().end().code(), Some(1));
    lake.expect("status FILE", 1, "offset 0 of partition 0 is invalid: the value has no schema id");
    lake.configs = format!("{stop}\niceberg.namespace=elsewhere");
    lake.expect("status FILE", 0, "");
    lake.configs = "iceberg.mode=value_schema_id_prefix".into();
    lake.copy(0, "");
    lake.expect("status FILE", 0, "");

    // Those who read the group may lack the right to read records.
    produce(&lake.address, &format!("schemas register n - --registry {}", lake.registry), "\"int\"");
    lake.send("orders", "\0\0\0\0\x01");
    lake.configs = stop.into();
    lake.copy(1, "");
    lake.expect("status FILE", 1, "is invalid: the writer's log has the cause");
}

#[test]
fn oldest_snapshots_expire_early_while_the_metadata_is_too_large() {
    let mut lake = Lake::start("iceberg.snapshot.retention.ms=-1");
    lake.copy_each(&["a", "b", "c"]);
    lake.edit(|json| {
        (0..3).for_each(|at| json["snapshots"][at]["summary"]["padding"] = "x".repeat(6 << 20).into())
    });
    lake.copy_each(&["d"]);
    assert_eq!(lake.metadata("orders").snapshots.len(), 4);
    lake.configs.clear();
    lake.send("orders", "e");
    lake.copy(0, "expiring 2 snapshots before their retention ends");
    assert_eq!((lake.values(), lake.metadata("orders").snapshots.len()), ("a b c d e".into(), 3));
}

#[test]
fn adoption_fails_if_the_topic_has_other_records_at_the_tables_last_rows() {
    let lake = Lake::start("");
    lake.copy_each(&["a", "b c"]);
    let replace_topic = |values| {
        prints(&lake.address, "topics delete orders --yes");
        lake.send("orders --create -p 0", values);
    };
    replace_topic("a new newer newest");
    lake.expect("adopt FILE orders --yes", 1, "is not the topic's record at offset 2");
    lake.expect("adopt FILE orders --force", 2, "pass --yes");
    prints(&lake.address, "records delete orders --before 3 --yes");
    lake.expect("adopt FILE orders", 2, "no longer has the record of the table's last row");
    replace_topic("a b c d");
    lake.expect("adopt FILE orders --yes", 0, "adopted");
    lake.copy(0, "");
    assert_eq!(lake.values(), "a b c d");
}

#[test]
fn adoption_only_warns_of_a_data_file_that_it_cannot_read() {
    let lake = Lake::start("");
    lake.copy_each(&["a"]);
    for file in lake.path("orders/data").read_dir().unwrap() {
        fs::write(file.unwrap().path(), "another format").unwrap();
    }
    prints(&lake.address, "topics delete orders --yes");
    lake.send("orders --create -p 0", "a b");
    lake.expect("adopt FILE orders --yes", 0, "cannot compare the table's last rows");
}

#[test]
fn table_past_the_log_end_stays_stopped_after_the_log_has_grown() {
    let (_timer, lake) = (Timer::IcebergRefusal.set_ms(100), Lake::start("iceberg.target.lag.ms=1000"));
    lake.copy_each(&["a"]);
    replace(&lake.metadata_file("orders"), r#"{\"0\":1"#, r#"{\"0\":3"#);
    lake.send("other --create", "x");
    let (mut writer, cause) = (lake.follow(), "next offset 3 is past the log end 1");
    writer.wait_for(cause);
    lake.send("orders", "b c d");
    lake.expect("status FILE", 1, cause);
    (0..3).for_each(|_| writer.wait_for(cause));
    lake.copy(1, cause);
    assert_eq!(lake.values(), "a");

    lake.expect("adopt FILE orders --to-earliest --yes", 0, "adopted");
    until(|| lake.values() == "a a b c d");
    until(|| lake.command("status FILE").output().unwrap().status.success());
}

const TRUNCATED: &str = "the log has been truncated below the table's offsets";

/// Stops a table at offset 1 for a truncated log, leaves that stop only in the group, and lets the log grow again.
fn diverge_without_the_property(lake: &Lake) {
    replace(&lake.metadata_file("orders"), r#"{\"0\":1"#, r#"{\"0\":3"#);
    lake.copy(1, "next offset 3 is past the log end 1");
    replace(&lake.metadata_file("orders"), "ottla.divergence", "another.property");
    lake.send("orders", "b c d");
}

#[test]
fn table_past_the_log_end_stays_stopped_after_a_restart_although_it_lacks_the_property() {
    let lake = Lake::start("");
    lake.copy_each(&["a"]);
    diverge_without_the_property(&lake);
    lake.expect("adopt FILE orders", 2, "the log has been truncated");
    lake.copy(1, TRUNCATED);
    assert_eq!(lake.values(), "a");

    lake.expect("adopt FILE orders --to-earliest --yes", 0, "adopted");
    lake.copy(0, "");
    assert_eq!(lake.values(), "a a b c d");
}

#[test]
fn divergence_in_the_group_outlasts_the_commits_and_stops_of_other_namespaces() {
    let mut lake = Lake::start("");
    lake.copy_each(&["a"]);
    diverge_without_the_property(&lake);
    lake.configs = "iceberg.namespace=working".into();
    lake.copy(0, "records=4");
    let stop = "iceberg.mode=value_schema_id_prefix\niceberg.invalid.record.action=stop";
    lake.configs = format!("{stop}\niceberg.namespace=stopped");
    lake.copy(1, "is invalid");
    lake.configs.clear();
    lake.copy(1, TRUNCATED);
    assert_eq!(lake.values(), "a");

    lake.configs = "iceberg.namespace=working".into();
    lake.copy_each(&["e"]);
    lake.expect("status FILE", 0, "");
}

/// Starts a lake whose node allows everything that no ACL names.
fn lake_with_an_authorizer() -> Lake {
    let mut lake = Lake::start("");
    lake.node.stop(Signal::TERM);
    let listener = format!("schema.registry.listener={}", lake.registry);
    let mut arguments = vec!["--port", lake.address.rsplit(':').next().unwrap(), "--data", "guarded"];
    for config in [
        listener.as_str(),
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "allow.everyone.if.no.acl.found=true",
    ] {
        arguments.extend(["--override", config]);
    }
    lake.node = lake.home.dev(&arguments);
    lake.node.wait_for("the schema registry is at");
    prints(&lake.address, "topics create orders -p 1");
    lake
}

/// An ACL that denies the group to all other users.
const RESERVATION: &str = "alice --operation read --group ottla-iceberg";

fn is_group_unreadable(lake: &Lake) -> bool {
    stderr(&lake.command("status FILE").output().unwrap()).contains("cannot read the group")
}

fn deny_group(lake: &Lake) {
    prints(&lake.address, &format!("acls add {RESERVATION}"));
    until(|| is_group_unreadable(lake));
}

fn allow_group(lake: &Lake) {
    prints(&lake.address, &format!("acls remove {RESERVATION} --yes"));
    until(|| !is_group_unreadable(lake));
}

#[test]
fn table_continues_with_a_warning_after_its_writer_has_lost_the_rights_on_the_group() {
    let lake = lake_with_an_authorizer();
    deny_group(&lake);
    lake.copy_each(&["a"]);
    allow_group(&lake);
    lake.copy_each(&["b"]);

    deny_group(&lake);
    lake.send("orders", "c");
    lake.copy(0, "cannot rule out a truncated log");
    assert_eq!(lake.values(), "a b c");
}

#[test]
fn writer_exits_for_a_truncated_log_only_once_the_table_has_the_property() {
    let (_timer, lake) = (Timer::IcebergRefusal.set_ms(100), Lake::start(""));
    lake.copy_each(&["a"]);
    replace(&lake.metadata_file("orders"), r#"{\"0\":1"#, r#"{\"0\":3"#);
    let folder = lake.path("orders/metadata");
    let set_mode = |mode| fs::set_permissions(&folder, fs::Permissions::from_mode(mode)).unwrap();
    set_mode(0o555);
    // Root may write in spite of the mode, unless it gives up that capability.
    let prefix = match fs::write(folder.join(".probe"), "") {
        Ok(()) => "setpriv --bounding-set=-dac_override --inh-caps=-dac_override",
        Err(_) => "",
    };
    let mut writer = Node::spawn(&mut lake.home.shell(&format!("exec {prefix} ottla iceberg run FILE")));
    (0..3).for_each(|_| writer.wait_for("trying again in 0 s: the table's next offset 3"));
    assert!(lake.metadata("orders").divergence().is_none());

    set_mode(0o755);
    assert_eq!(writer.end().code(), Some(1), "{}", writer.log);
    assert!(lake.metadata("orders").divergence().is_some());
}

#[test]
fn table_stops_if_the_log_has_regrown_in_the_same_leader_epoch() {
    let mut lake = Lake::start("");
    let restart_after = |lake: &mut Lake, script: &str| {
        lake.node.stop(Signal::TERM);
        assert!(lake.home.shell(script).status().unwrap().success());
        lake.restart_node("data");
    };
    lake.copy_each(&["a"]);
    // Both starts load the same metadata, so `b` and `c` get the same leader epoch.
    restart_after(&mut lake, "cp -a data backup");
    lake.copy_each(&["b"]);
    restart_after(&mut lake, "rm -r data && mv backup data");
    lake.send("orders", "c d");
    lake.copy(1, "is not the one that was copied");
    assert_eq!(lake.values(), "a b");

    lake.expect("adopt FILE orders --yes", 0, "new records before these offsets are skipped");
    lake.copy(0, "");
    assert_eq!(lake.values(), "a b d");
}

#[test]
fn table_continues_after_its_last_record_is_deleted_compacted_or_followed_by_a_marker() {
    let mut lake = Lake::start("");
    prints(&lake.address, "configs set broker default log.cleaner.backoff.ms=20 --yes");
    lake.copy_each(&["a"]);
    lake.node.stop(Signal::TERM);
    lake.restart_node("data");
    prints(&lake.address, "records delete orders --before 1 --yes");
    lake.send("orders --transactional-id t", "b");
    until(|| {
        prints(&lake.address, "consume orders --until-end -X isolation.level=read_committed").contains('b')
    });
    lake.copy(0, "committed");
    lake.send("orders --key k -X linger.ms=1000", "c d");
    lake.copy(0, "committed");

    let configs = "cleanup.policy=compact min.cleanable.dirty.ratio=0 segment.ms=1 max.compaction.lag.ms=1";
    prints(&lake.address, &format!("topics set orders {configs} --yes"));
    let compact_away = |value| {
        until(|| {
            lake.send("orders --key z", "z");
            prints(&lake.address, "consume orders --until-end").lines().all(|it| it != value)
        })
    };
    // Compaction rewrites the batch of the last record `d`. Later it removes the last record `e`.
    compact_away("c");
    lake.send("orders --key k", "e");
    lake.copy(0, "committed");
    lake.send("orders --key k", "f");
    compact_away("e");
    lake.copy(0, "committed");
    assert_eq!(lake.values().replace(" z", ""), "a b c d e f");
}
