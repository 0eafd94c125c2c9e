//! An operator's slips with a tier or a backup. Each deletes nothing, shows in `cluster health`, and can be undone.

mod copies;
mod rollback;

use std::collections::BTreeMap;

use ottla_backup::{BackupKeys, Heartbeat, Object};
use ottla_model::NodeId;
use ottla_poll::until;

use super::*;
use crate::commands::remarks;
use crate::node::replace;

const METADATA: &str = "__remote_log_metadata";
const ALL: &str = "0:a 1:b 2:c 3:d";

impl Cluster {
    /// Starts a cluster whose topic `orders` has the offsets 0 to 2 only in the tier, and 3 on the disks.
    fn with_tier(store: &Path, ids: &[i32]) -> Self {
        // Combined nodes that all stop lose their quorum first, and then wait for their sessions at the next start.
        let nodes = match ids {
            [id] => vec![(*id, COMBINED)],
            _ => ids.iter().map(|id| (*id, "broker")).chain([(9, "controller")]).collect(),
        };
        let mut cluster = Self::with_store(store, "voters", &nodes);
        cluster.configure_brokers("log.retention.check.interval.ms=100\nlog.segment.delete.delay.ms=0");
        if let [id] = ids {
            // A broker waits for this before it concludes that the store is ahead of its metadata.
            cluster.configure(*id, "controller.quorum.fetch.timeout.ms=100");
        }
        cluster.format();
        cluster.start();
        let retention = "--config retention.ms=-1 --config local.retention.bytes=1";
        cluster.run(&format!("topics create orders -p 1 --replication {} {TIERED} {retention}", ids.len()));
        cluster.produce("orders", "a b c d");
        cluster.await_local_start(3);
        cluster
    }

    /// Returns a stopped cluster like [`Self::with_tier`], whose store has no backup.
    fn without_backup(store: &Path, ids: &[i32]) -> Self {
        let mut cluster = Self::with_tier(store, ids);
        cluster.stop_all();
        cluster.configure_brokers("remote.backup.interval.ms=0");
        if store.join("_backup").exists() {
            fs::remove_dir_all(store.join("_backup")).unwrap();
        }
        cluster
    }

    fn use_store(&self, id: i32, store: &Path) {
        self.configure(id, &format!("remote.storage.url=file://{}", store.display()));
    }

    /// Waits until broker 1 has a heartbeat other than that of a stop.
    pub(super) fn await_beat(&self, store: &Path) {
        let id = json(&self.bootstrap(), "cluster id")["cluster_id"].take();
        let key = BackupKeys::new("", id.as_str().unwrap()).heartbeat(NodeId(1));
        let read = || Object::decode::<Heartbeat>(fs::read(store.join(&key)).ok()?.into()).ok();
        until(|| read().filter(|(beat, _)| *beat != Heartbeat::STOPPED));
    }

    /// Starts the nodes, and waits until health is degraded with `problem`.
    fn start_degraded(&mut self, problem: &str) {
        self.launch(&self.ids());
        self.await_brokers();
        self.await_degraded(problem);
    }

    fn await_degraded(&self, problem: &str) {
        let health = || stdout(&run(&self.bootstrap(), "cluster health")).to_owned();
        until_value(health, |it| it.starts_with("status       degraded\n") && it.contains(problem));
    }

    fn await_local_start(&self, offset: i64) {
        until(|| self.partition("orders")["local_start"] == offset);
    }

    /// Returns the directory of a partition on a node.
    fn directory(&self, id: i32, partition: &str) -> PathBuf {
        let candidates = ["a", "b"].map(|dir| self.path(id, "data").join(dir).join(partition));
        candidates.into_iter().find(|path| path.exists()).unwrap()
    }

    fn lose_metadata(&self) {
        for id in self.brokers().map(|it| it.id) {
            (0..3).for_each(|index| {
                fs::remove_dir_all(self.directory(id, &format!("{METADATA}-{index}"))).unwrap()
            });
        }
    }

    /// Removes what shows how far the logs of node 1 have reached.
    fn lose_listings(&self) {
        for dir in ["a", "b"] {
            fs::remove_file(self.path(1, "data").join(dir).join(".ottla-checks")).unwrap();
        }
    }

    fn rebuild(&self, options: &str) {
        self.run(&format!("tier rebuild{options} --yes"));
        self.run("cluster health --wait 60s");
    }
}

/// Returns the files below a directory that has stopped changing.
fn files(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let entries = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    entries
        .flat_map(
            |path| {
                if path.is_dir() { files(&path) } else { [(path.clone(), fs::read(path).unwrap())].into() }
            },
        )
        .collect()
}

fn copy(from: &Path, to: &Path) {
    for (path, bytes) in files(from) {
        let target = to.join(path.strip_prefix(from).unwrap());
        fs::create_dir_all(target.parent().unwrap()).unwrap();
        fs::write(target, bytes).unwrap();
    }
}

#[test]
fn lost_metadata_degrades_health_keeps_the_backup_whole_and_is_rebuilt() {
    let store = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::with_tier(store.path(), &[1]);
    cluster.stop_all();
    cluster.lose_metadata();
    cluster.start_degraded("orders-0 cannot be tiered on broker 1: the offsets 0 to 2 are neither");
    cluster.produce("orders", "e");
    cluster.await_backup("", &["orders-0 0..4"], 0);
    let preview = json(&cluster.bootstrap(), "tier rebuild --dry-run");
    assert_eq!(
        json!([preview[0]["beginning"], preview[0]["segments"], cluster.partition("orders")["local_start"]]),
        json!([0, 3, 3])
    );
    remarks(&cluster.bootstrap(), "tier rebuild", 2, "list 3 segments of 1 partition of orders again");
    cluster.rebuild("");
    assert_eq!(cluster.consume("orders"), format!("{ALL} 4:e"));
    remarks(&cluster.bootstrap(), "tier rebuild", 0, "there is no segment to list");
}

/// Records that are in other partitions than their hash selects are what a larger number of partitions leaves.
#[test]
fn metadata_in_the_wrong_partitions_changes_nothing_until_it_is_rebuilt() {
    let store = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::with_tier(store.path(), &[1]);
    cluster.stop_all();
    let [first, second, third] = [0, 1, 2].map(|index| cluster.directory(1, &format!("{METADATA}-{index}")));
    let spare = cluster.path(1, "spare");
    for (from, to) in [(&first, &spare), (&second, &first), (&third, &second), (&spare, &third)] {
        fs::rename(from, to).unwrap();
    }
    for dir in ["a", "b"] {
        fs::remove_file(cluster.path(1, "data").join(dir).join("recovery-point-offset-checkpoint")).unwrap();
    }
    cluster.start_degraded("whose number of partitions has changed");
    assert_eq!(cluster.partition("orders")["beginning"], 0);
    cluster.rebuild("");
    assert_eq!(cluster.consume("orders"), ALL);
}

#[test]
fn rebuild_lowers_the_log_start_only_on_request_and_then_on_every_replica() {
    let store = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::with_tier(store.path(), &[1, 2, 3]);
    cluster.stop_all();
    cluster.lose_metadata();
    cluster.start_degraded("the offsets 0 to 2 are neither");
    // This is what version 0.3.0 did unasked.
    cluster.run("records delete orders --before 3 --yes");
    cluster.run("cluster health --wait 60s --brokers 3");
    remarks(&cluster.bootstrap(), "tier rebuild --yes", 0, "the store also has the offsets 0 to 2");
    remarks(
        &cluster.bootstrap(),
        "tier rebuild --lower-log-start --dry-run",
        0,
        "the offsets 0 to 2 become readable",
    );
    assert_eq!(cluster.consume("orders"), "3:d");
    cluster.rebuild(" --lower-log-start");
    let leader = cluster.partition("orders")["leader"].as_u64().unwrap();
    cluster.stop(leader as i32);
    assert_eq!(cluster.consume("orders"), ALL);
}

#[test]
fn partition_that_lost_its_only_log_continues_after_its_tier_and_reports_the_untiered_offsets() {
    let store = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::with_tier(store.path(), &[1]);
    cluster.stop_all();
    fs::remove_dir_all(cluster.directory(1, "orders-0")).unwrap();
    for value in ["x", "y"] {
        cluster.stop_all();
        cluster.launch(&[1]);
        until(|| stdout(&run(&cluster.bootstrap(), "cluster health")).contains("orders-0 has lost offset 3"));
        cluster.produce("orders", value);
    }
    cluster.run("scrub accept-loss orders:0 --yes");
    assert_eq!(cluster.consume("orders"), "0:a 1:b 2:c 4:x 5:y");
    cluster.await_backup("", &["orders-0 0..5"], 0);
}

#[test]
fn partition_that_lost_its_log_and_its_last_segment_recovers_with_the_commands_that_health_names() {
    let store = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::without_backup(store.path(), &[1]);
    fs::remove_dir_all(cluster.directory(1, "orders-0")).unwrap();
    let is_last = |path: &PathBuf| path.to_str().unwrap().contains("00000000000000000002-");
    files(store.path()).into_keys().filter(is_last).for_each(|it| fs::remove_file(it).unwrap());
    let await_advice = |cluster: &Cluster, command: &str| {
        let health = || stdout(&run(&cluster.bootstrap(), "cluster health")).to_owned();
        until_value(health, |it| it.contains(&format!("`ottla {command}`")));
    };
    cluster.launch(&[1]);
    await_advice(&cluster, "tier rebuild orders:0 --keep tier");
    remarks(&cluster.bootstrap(), "tier rebuild orders:0 --keep log --yes", 1, "Put the objects back");
    remarks(&cluster.bootstrap(), "tier rebuild orders:0 --keep tier --yes", 0, "forgets its producers");
    for command in ["scrub accept-loss orders:0", "records delete orders:0 --before 3"] {
        await_advice(&cluster, command);
        cluster.run(&format!("{command} --yes"));
    }
    cluster.run("cluster health --wait 60s");
    cluster.produce("orders", "e");
    assert_eq!(cluster.consume("orders"), "4:e");
}

#[test]
fn default_of_compaction_in_the_file_leaves_the_tier_readable() {
    let store = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::with_tier(store.path(), &[1]);
    cluster.stop_all();
    cluster.configure(1, "log.cleanup.policy=compact,delete");
    cluster.start();
    assert_eq!(cluster.consume("orders"), ALL);
    assert!(cluster.logs().contains("not compacted although it inherits cleanup.policy=compact"));
}

#[test]
fn missing_mount_gets_no_file_and_a_moved_store_needs_no_command() {
    let disk = tempfile::tempdir().unwrap();
    let (mount, elsewhere) = (disk.path().join("mount"), disk.path().join("elsewhere"));
    let mut cluster = Cluster::with_tier(&mount.join("tier"), &[1]);
    cluster.run(&format!("topics create unused -p 1 {TIERED}"));
    assert_eq!(cluster.consume("unused"), "");
    cluster.stop_all();
    fs::rename(&mount, &elsewhere).unwrap();
    fs::create_dir(&mount).unwrap();
    cluster.start_degraded("does not exist");
    cluster.produce("orders", "e f");
    cluster.produce("unused", "x");
    cluster.stop_all();
    fs::remove_dir(&mount).unwrap();
    replace(&cluster.path(1, "properties"), "/mount/", "/elsewhere/");
    cluster.start();
    cluster.await_local_start(5);
    assert_eq!(cluster.consume("orders"), format!("{ALL} 4:e 5:f"));
}

#[test]
fn other_store_is_left_untouched_until_it_is_adopted() {
    let (store, staging) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let mut cluster = Cluster::with_tier(store.path(), &[1]);
    cluster.stop_all();
    cluster.use_store(1, staging.path());
    cluster.start_degraded("it is not this cluster's store");
    cluster.produce("orders", "e f");
    remarks(&cluster.bootstrap(), "tier adopt 1 --yes", 1, "only 0 of the 3 segments");
    assert_eq!((files(staging.path()).len(), &cluster.partition("orders")["local_start"]), (0, &json!(3)));

    let is_topic = |path: &PathBuf| path.file_name().unwrap().to_str().unwrap().starts_with("orders-");
    let topic = fs::read_dir(store.path()).unwrap().map(|it| it.unwrap().path()).find(is_topic).unwrap();
    copy(&topic, &staging.path().join(topic.file_name().unwrap()));
    cluster.run("tier adopt 1 --yes");
    cluster.await_local_start(5);
    assert_eq!(cluster.consume("orders"), format!("{ALL} 4:e 5:f"));
}

#[test]
fn empty_cluster_with_the_old_id_keeps_the_backup_and_reports_the_clash() {
    let store = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::with_tier(store.path(), &[1]);
    cluster.await_backup("", &["orders-0 0..3"], 0);
    cluster.stop_all();
    let backup = store.path().join("_backup");
    let before = files(&backup);
    fs::remove_dir_all(cluster.path(1, "data")).unwrap();
    cluster.format();
    cluster.start_degraded("belongs to an earlier cluster with the same id");
    // Its metadata offset passes that of the backup.
    cluster.run("topics create filler -p 100");
    cluster.stop_all();
    cluster.start_degraded("belongs to an earlier cluster with the same id");
    assert!(files(&backup) == before);
    cluster.await_backup("", &["orders-0 0..3"], 0);
    // The broker writes a new backup as soon as the old one begins to vanish.
    fs::rename(&backup, cluster.path(1, "earlier-backup")).unwrap();
    cluster.run("cluster health --wait 60s");
}

#[test]
fn node_from_an_older_copy_keeps_the_newer_backup_and_tier_also_after_a_restart() {
    let (store, then) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let mut cluster = older_copy(store.path(), then.path());
    let before = files(store.path());
    cluster.start_degraded("the nodes have come back from an older copy");
    cluster.run("topics create filler -p 100");
    cluster.run("topics delete orders --yes");
    cluster.stop_all();
    cluster.start_degraded("the nodes have come back from an older copy");
    assert!(files(store.path()) == before);
}

/// Returns a stopped cluster whose disks are from before the topic `later`. `then` gets the store from that time.
fn older_copy(store: &Path, then: &Path) -> Cluster {
    let mut cluster = Cluster::with_tier(store, &[1]);
    cluster.stop_all();
    let (data, saved) = (cluster.path(1, "data"), cluster.path(1, "saved"));
    copy(&data, &saved);
    copy(store, then);
    cluster.start();
    cluster.run(&format!("topics create later -p 1 {TIERED}"));
    cluster.produce("later", "x y");
    cluster.await_backup("", &["later-0 0..1", "orders-0 0..3"], 0);
    cluster.stop_all();
    fs::remove_dir_all(&data).unwrap();
    fs::rename(&saved, &data).unwrap();
    cluster
}

#[test]
fn older_copy_is_found_after_a_start_without_its_store_and_without_a_backup_of_its_own() {
    let disk = tempfile::tempdir().unwrap();
    let [store, then, away] = ["store", "then", "away"].map(|name| disk.path().join(name));
    let mut cluster = older_copy(&store, &then);
    fs::rename(&store, &away).unwrap();
    cluster.start_degraded("does not exist");
    cluster.run("topics create filler -p 100");
    cluster.stop_all();
    fs::rename(&away, &store).unwrap();
    replace(&cluster.path(1, "properties"), "remote.backup.interval.ms=200\n", "");
    cluster.start_degraded("the nodes have come back from an older copy");
    remarks(&cluster.bootstrap(), "tier adopt 1 --yes", 1, "the nodes have come back from an older copy");
}

#[test]
fn older_copy_continues_with_the_store_from_the_same_time() {
    let (store, then) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let mut cluster = older_copy(store.path(), then.path());
    cluster.start_degraded("the nodes have come back from an older copy");
    cluster.stop_all();
    cluster.use_store(1, then.path());
    cluster.start();
    cluster.produce("orders", "e");
    cluster.await_local_start(4);
}

#[test]
fn restored_cluster_takes_no_store_from_a_running_cluster_and_can_lose_it_again() {
    let store = tempfile::tempdir().unwrap();
    let mut old = Cluster::with_tier(store.path(), &[1]);
    old.await_backup("", &["orders-0 0..3"], 0);
    old.stop_all();
    let mut new = Cluster::with_store(store.path(), "voters", &[(1, COMBINED)]);
    new.restored(1, "");
    // Its beats count for long enough on a busy machine.
    for cluster in [&old, &new] {
        cluster.configure(1, "remote.backup.interval.ms=10000");
    }
    old.start();
    old.await_beat(store.path());
    new.start_degraded("is running with this store");
    remarks(&new.bootstrap(), "tier adopt 1 --dry-run", 1, "is running with this store");
    old.stop_all();
    new.run("cluster health --wait 60s");
    new.await_beat(store.path());
    old.start_degraded("has taken it over");
    remarks(&old.bootstrap(), "tier adopt 1 --yes", 1, "is running with this store");
    new.stop_all();
    old.run("tier adopt 1 --yes");
    old.run("cluster health --wait 60s");
    new.start_degraded("has taken it over");
}

#[test]
fn lost_disk_waits_for_a_missing_store_and_then_continues_after_the_tier() {
    let _timer = Timer::TierFailure.set_ms(300);
    let disk = tempfile::tempdir().unwrap();
    let [store, away] = ["store", "away"].map(|name| disk.path().join(name));
    let mut cluster = Cluster::with_tier(&store, &[1]);
    cluster.stop_all();
    cluster.lose_metadata();
    fs::remove_dir_all(cluster.directory(1, "orders-0")).unwrap();
    cluster.lose_listings();
    fs::rename(&store, &away).unwrap();
    fs::create_dir(&store).unwrap();
    cluster.start_degraded("its log is lost, and only the store can show where it ended");
    fs::remove_dir(&store).unwrap();
    fs::rename(&away, &store).unwrap();
    until(|| stdout(&run(&cluster.bootstrap(), "cluster health")).contains("orders-0 has lost offset 3"));
    cluster.run("scrub accept-loss orders:0 --yes");
    cluster.produce("orders", "x");
    cluster.rebuild("");
    assert_eq!(cluster.consume("orders"), "0:a 1:b 2:c 4:x");
}

/// Returns a stopped cluster whose log and tier metadata end at offset 4, although its store has the offsets up to 5.
fn older_logs(store: &Path) -> Cluster {
    let mut cluster = Cluster::with_tier(store, &[1]);
    cluster.stop_all();
    let names = ["orders-0".to_owned()].into_iter().chain((0..3).map(|index| format!("{METADATA}-{index}")));
    let logs: Vec<_> = names.map(|name| (cluster.directory(1, &name), cluster.path(1, &name))).collect();
    logs.iter().for_each(|(log, saved)| copy(log, saved));
    cluster.start();
    cluster.produce("orders", "e f g");
    cluster.await_local_start(6);
    cluster.stop_all();
    for (log, saved) in logs {
        fs::remove_dir_all(&log).unwrap();
        fs::rename(saved, log).unwrap();
    }
    cluster.lose_listings();
    cluster
}

#[test]
fn older_log_and_metadata_continue_after_the_store() {
    let store = tempfile::tempdir().unwrap();
    let mut cluster = older_logs(store.path());
    cluster.start_degraded("the offsets 3 to 5 are neither");
    cluster.produce("orders", "x");
    cluster.rebuild("");
    assert_eq!(cluster.consume("orders"), format!("{ALL} 4:e 5:f 6:x"));
}

#[test]
fn older_log_that_has_reused_tiered_offsets_copies_nothing() {
    let disk = tempfile::tempdir().unwrap();
    let [store, away] = ["store", "away"].map(|name| disk.path().join(name));
    let mut cluster = older_logs(&store);
    fs::rename(&store, &away).unwrap();
    cluster.start_degraded("does not exist");
    cluster.produce("orders", "x y z");
    cluster.stop_all();
    fs::rename(&away, &store).unwrap();
    cluster.start_degraded("its log conflicts with the store's");
    cluster.await_backup("", &["orders-0 0..6"], 0);
}

#[test]
fn local_segment_stays_if_the_store_has_lost_an_object_of_its_copy() {
    let _timer = Timer::TierFailure.set_ms(300);
    let store = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::with_tier(store.path(), &[1]);
    cluster.run("topics set orders local.retention.bytes=-2 --yes");
    cluster.produce("orders", "e");
    until(|| cluster.partition("orders")["last_tiered"] == 3);
    cluster.stop_all();
    let logs = files(store.path()).into_keys().filter(|it| it.extension().is_some_and(|it| it == "log"));
    fs::remove_file(logs.max().unwrap()).unwrap();
    cluster.start_degraded("the store lacks 1 segment with the offsets 3 to 3");
    cluster.run("topics set orders local.retention.bytes=1 --yes");
    cluster.await_degraded("lacks an object of the segment");
    assert_eq!(cluster.consume("orders"), format!("{ALL} 4:e"));
}

#[test]
fn broker_without_the_configs_of_tiering_is_reported() {
    let store = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::with_tier(store.path(), &[1]);
    cluster.stop_all();
    let path = cluster.path(1, "properties");
    let text = fs::read_to_string(&path).unwrap();
    fs::write(
        path,
        text.split_inclusive('\n').filter(|line| !line.starts_with("remote.")).collect::<String>(),
    )
    .unwrap();
    cluster.start_degraded("broker 1 has a replica of the tiered topic orders");
}

#[test]
fn restored_cluster_takes_the_store_over_from_its_source() {
    let store = tempfile::tempdir().unwrap();
    let mut old = Cluster::with_tier(store.path(), &[1]);
    old.await_backup("", &["orders-0 0..3"], 0);
    old.stop_all();
    let mut new = Cluster::with_store(store.path(), "voters", &[(1, COMBINED)]);
    new.restored(1, "");
    new.start();
    new.produce("orders", "x y");
    until(|| new.partition("orders")["last_tiered"] == 3);
    old.start_degraded("has taken it over");
}
