//! A replica that returns after an absence gets the leader's log, and keeps what may be the last copy of a record.

use ottla_poll::until;

use crate::commands::{file, json, produce, run};
use crate::processes::{BROKERS, Cluster};
use crate::stdout;

/// Starts a controller and these brokers, each with the log directory `a<id>`, its own rack, and a common store.
fn start(brokers: &[i32]) -> Cluster {
    let nodes = [(1, "controller")].into_iter().chain(brokers.iter().map(|id| (*id, "broker")));
    let mut cluster = Cluster::new("voters", &Vec::from_iter(nodes));
    let store = cluster.path(1, "store");
    std::fs::create_dir(&store).unwrap();
    cluster.configure_brokers(&format!(
        "log.cleaner.backoff.ms=20\nremote.storage.url=file://{}\nremote.replication.interval.ms=10\n\
         remote.replication.object.min.bytes=1",
        store.display()
    ));
    brokers.iter().for_each(|id| cluster.configure(*id, &format!("log.dirs=a{id}\nbroker.rack={id}")));
    cluster.format();
    cluster.start();
    cluster
}

fn compact_during_outage(delete_retention_ms: i64, compacted: &str) -> Cluster {
    let mut cluster = start(&BROKERS);
    let options = format!("--assignment 4:5 --config delete.retention.ms={delete_retention_ms}");
    compact_without_broker_5(&mut cluster, &options, compacted);
    cluster
}

/// Deletes the key `a` and changes `b` while broker 5 is down, and waits until the leader's keys are `compacted`.
fn compact_without_broker_5(cluster: &mut Cluster, topic_options: &str, compacted: &str) {
    cluster.run(&format!(
        "topics create c --config cleanup.policy=compact --config min.cleanable.dirty.ratio=0 \
         --config segment.ms=1 --config max.compaction.lag.ms=1 {topic_options}"
    ));
    write(cluster, "k", "\"the kept value\",\"timestamp\":1");
    write(cluster, "a", "1,\"timestamp\":1");
    assert!(cluster.stop(5));
    [("a", "null"), ("b", "1"), ("b", "2")].iter().for_each(|(key, value)| write(cluster, key, value));
    until(|| {
        write(cluster, "z", "1");
        keys(cluster) == compacted
    });
}

fn write(cluster: &Cluster, key: &str, value: &str) {
    produce(&cluster.bootstrap(), "produce c --json", &format!("{{\"key\":\"{key}\",\"value\":{value}}}\n"));
}

fn keys(cluster: &Cluster) -> String {
    cluster.run("consume c --until-end -f %k").trim_end_matches('z').to_owned()
}

/// Damages the kept value on broker 4, which has the file open.
fn damage_in_place(cluster: &Cluster) {
    cluster.shell(
        "grep -Habo 'kept value' a4/c-0/*.log | while IFS=: read -r file position _; do \
         printf lost | dd of=$file bs=1 seek=$position conv=notrunc; done",
    );
}

/// Starts broker 5, and makes it the leader once it is in sync.
fn return_and_lead(cluster: &mut Cluster) {
    cluster.launch(&[5]);
    until(|| cluster.passes("cluster health"));
    assert!(cluster.stop(4));
}

#[test]
fn follower_copies_its_log_again_if_it_may_have_missed_a_tombstone() {
    let mut cluster = compact_during_outage(0, "kb");
    return_and_lead(&mut cluster);
    assert_eq!(keys(&cluster), "kb");
}

#[test]
fn follower_copies_its_old_log_again_after_it_was_removed_and_added() {
    let mut cluster = compact_during_outage(0, "kb");
    cluster.run("configs set topic c delete.retention.ms=3600000");
    cluster.shell("touch -d yesterday a5/c-0/partition.metadata");
    for replicas in ["[4]", "[4,5]"] {
        let plan = file(&format!(
            r#"{{"version":1,"partitions":[{{"topic":"c","partition":0,"replicas":{replicas}}}]}}"#
        ));
        cluster.run(&format!("reassign execute {}", plan.path().display()));
        ottla_poll::until_eq(replicas.to_owned(), || cluster.partition("c")["replicas"].to_string());
    }
    return_and_lead(&mut cluster);
    assert_eq!(keys(&cluster), "kb");
}

#[test]
fn follower_copies_an_old_log_again_after_a_short_absence_with_an_unclean_shutdown() {
    let mut cluster = compact_during_outage(0, "kb");
    cluster.run("configs set topic c delete.retention.ms=3600000");
    // To the broker, this looks like a power failure, which may have taken the tombstone from the end of its log.
    cluster.shell("rm a5/.kafka_cleanshutdown");
    return_and_lead(&mut cluster);
    assert_eq!(keys(&cluster), "kb");
}

#[test]
fn follower_copies_an_old_log_again_if_a_clean_restart_follows_its_unclean_shutdown() {
    let mut cluster = compact_during_outage(0, "kb");
    cluster.run("configs set topic c delete.retention.ms=3600000");
    cluster.shell("rm a5/.kafka_cleanshutdown");
    // Without a leader, the process that reports the unclean shutdown fetches nothing.
    assert!(cluster.stop(4));
    cluster.launch(&[5]);
    cluster.await_log(5, "listening on");
    assert!(cluster.stop(5));
    cluster.launch(&[4]);
    return_and_lead(&mut cluster);
    assert_eq!(keys(&cluster), "kb");
}

#[test]
fn follower_keeps_its_log_after_a_short_absence() {
    let mut cluster = compact_during_outage(3_600_000, "kab");
    return_and_lead(&mut cluster);
    assert!(!cluster.log(5).contains("copy the whole log again"));
}

#[test]
fn outdated_follower_stays_the_source_for_its_leaders_repair() {
    let mut cluster = compact_during_outage(0, "kb");
    assert!(cluster.stop(4));
    cluster.shell("sed -i 's/the kept value/the lost value/' a4/c-0/*.log");
    cluster.launch(&[4]);
    // The command fails, because broker 5 is down.
    until(|| !cluster.passes("scrub run c") && cluster.log(4).contains("found damage"));
    cluster.launch(&[5]);
    until(|| cluster.passes("cluster health") && cluster.log(4).contains("repaired a"));
    assert!(cluster.run("consume c --until-end -f %s").contains("the kept value"));
}

#[test]
fn outdated_follower_waits_for_a_third_replica_if_its_leader_is_damaged() {
    wait_for_a_third_replica(false);
}

#[test]
fn outdated_follower_does_not_join_the_isr_with_downloaded_records() {
    wait_for_a_third_replica(true);
}

/// Starts the outdated broker 5 while the leader is damaged, and the only other current copy is down.
fn wait_for_a_third_replica(replicates_remotely: bool) {
    let mut cluster = start(&[4, 5, 6]);
    let options = "--assignment 4:5:6 --config delete.retention.ms=0 --config min.insync.replicas=2";
    compact_without_broker_5(&mut cluster, options, "kb");
    // The last batches that broker 5 lacks are not compacted, and only they can be in the store.
    cluster.run(&format!(
        "configs set topic c min.compaction.lag.ms=3600000 max.compaction.lag.ms=3600000 \
         remote.replication.enable={replicates_remotely} --yes"
    ));
    until(|| {
        write(&cluster, "z", "1");
        !replicates_remotely || cluster.path(1, "store").join("_wal").exists()
    });
    (0..3).for_each(|_| write(&cluster, "z", "1"));
    assert!(cluster.stop(6));
    // Otherwise the leader would repair its batch from broker 5.
    cluster.shell("sed -i 's/the kept value/the lost value/' a5/c-0/*.log");
    until(|| {
        damage_in_place(&cluster);
        !cluster.passes("scrub run c") && cluster.log(4).contains("found damage")
    });

    cluster.launch(&[5]);
    let mut health = String::new();
    until(|| {
        health = stdout(&run(&cluster.bootstrap(), "cluster health")).to_owned();
        health.contains("The copy has failed: broker 4 has no intact copy")
    });
    assert!(health.contains("it joins the ISR after it has copied the log again"), "{health}");
    assert_eq!(cluster.partition("c")["isr"].to_string(), "[4]");

    cluster.launch(&[6]);
    until(|| cluster.passes("cluster health"));
    assert!(cluster.stop(4) && cluster.stop(6));
    assert_eq!(keys(&cluster), "kb");
}

#[test]
fn leader_repairs_a_compacted_range_from_a_follower_whose_retention_has_deleted_more() {
    let cluster = damage_beside_a_later_start("log.retention.check.interval.ms=3600000");
    assert!(!cluster.log(4).contains("records are lost"));
    assert!(cluster.run("consume c --until-end -f %s").contains("the kept value"));
}

#[test]
fn offsets_that_a_repair_has_dropped_are_not_lost_when_the_first_batch_is_damaged() {
    let cluster = damage_beside_a_later_start("log.retention.check.interval.ms=3600000");
    // The leader compacts its first batch again, so that the follower's differs from it.
    until(|| {
        write(&cluster, "z", "1");
        keys(&cluster) == "ka"
    });
    damage_and_await_repair(&cluster);
    assert!(!cluster.log(4).contains("records are lost"));
    assert!(cluster.run("consume c --until-end -f %s").contains("the kept value"));
}

#[test]
fn repair_drops_no_record_that_the_leaders_retention_keeps() {
    let cluster = damage_beside_a_later_start("log.retention.ms=-1\nlog.retention.bytes=1000000");
    assert!(!cluster.log(4).contains("repaired a"));
    assert_eq!(cluster.run("consume c -n 1 -f %k"), "old");
}

/// Damages a compacted range of the leader, whose follower has deleted an earlier record, and waits for the repair.
fn damage_beside_a_later_start(leader_config: &str) -> Cluster {
    let mut cluster = start(&BROKERS);
    cluster
        .run("topics create c --assignment 4:5 --config cleanup.policy=compact,delete --config segment.ms=1");
    // Only the leader compacts, and only the follower deletes the first record.
    assert!(cluster.stop(5) && cluster.stop(4));
    cluster.configure(4, &format!("{leader_config}\nlog.cleaner.min.cleanable.ratio=0"));
    cluster.configure(5, "log.retention.check.interval.ms=20\nlog.cleaner.enable=false");
    cluster.launch(&BROKERS);
    cluster.await_brokers();
    until(|| cluster.passes("cluster health") && cluster.passes("elect preferred c"));
    write(&cluster, "old", "1,\"timestamp\":1");
    let batch = "{\"key\":\"a\",\"value\":1}\n{\"key\":\"k\",\"value\":\"the kept value\"}\n";
    produce(&cluster.bootstrap(), "produce c --json -X linger.ms=60000", batch);
    write(&cluster, "a", "2");
    until(|| {
        write(&cluster, "z", "1");
        keys(&cluster) == "oldka" && cluster.log(5).contains("deleted segments")
    });
    damage_and_await_repair(&cluster);
    cluster
}

/// Damages the kept value on broker 4, and waits until it is repaired or reported as lost.
fn damage_and_await_repair(cluster: &Cluster) {
    let earlier_bytes = cluster.log(4).len();
    let has_logged = |text: &str| cluster.log(4)[earlier_bytes..].contains(text);
    until(|| {
        damage_in_place(cluster);
        // Without the wait, the next round could damage the repaired file.
        run(&cluster.bootstrap(), "scrub run c --wait");
        has_logged("found damage")
    });
    until(|| has_logged("repaired a") || has_logged("records are lost"));
}

#[test]
fn health_names_the_producers_that_wait_for_a_repair() {
    let mut cluster = Cluster::with_separate_controllers(1, &["a"]);
    produce(&cluster.bootstrap(), "produce t", "the kept value\n");
    assert!(cluster.stop(5));
    cluster.write();

    assert!(cluster.stop(4));
    cluster.shell("sed -i 's/the kept value/the lost value/' a4/t-0/*.log && rm a4/t-0/*.snapshot");
    cluster.launch(&[4]);
    let health = || run(&cluster.bootstrap(), "cluster health").stdout;
    until(|| String::from_utf8_lossy(&health()).contains("it rejects the idempotent producers"));
}

#[test]
fn removed_replica_leaves_its_kept_files_until_the_topic_is_deleted() {
    let mut cluster = Cluster::with_separate_controllers(1, &["a"]);
    assert!(cluster.stop(5));
    cluster.write();
    assert!(cluster.stop(4));
    cluster.launch(&[5]);
    until(|| cluster.passes("elect unclean t --yes"));
    cluster.launch(&[4]);
    let kept = || json(&cluster.bootstrap(), "scrub status")["kept_files"].take();
    until(|| cluster.passes("cluster health") && kept()[0]["kind"] == "records");
    let plan = file(r#"{"version":1,"partitions":[{"topic":"t","partition":0,"replicas":[5]}]}"#);
    cluster.run(&format!("reassign execute {}", plan.path().display()));
    cluster.await_log(4, "deleting the partition's log");
    let health = cluster.run("cluster health --wait 60s --timeout 30s");
    assert!(health.contains("broker 4 has removed offset 1 from t-0"), "{health}");
    cluster.run("topics delete t --yes");
    until(|| kept()[0].is_null());
}

#[test]
fn follower_passes_a_gap_at_the_end_of_its_leaders_log() {
    let mut cluster = Cluster::with_separate_controllers(1, &["a"]);
    assert!(cluster.stop(5) && cluster.stop(4));
    // The leader's log ends at offset 3, and its last batch at offset 1.
    cluster.shell("rm a4/.ottla-checks && touch a4/t-0/00000000000000000003.log");
    cluster.launch(&BROKERS);
    cluster.await_brokers();
    until(|| cluster.partition("t")["isr"].as_array().unwrap().len() == 2);
    cluster.write();
    assert_eq!(cluster.run("consume t --until-end -f %o"), "03");
}
