//! An operator's slips with a tier or a backup. Each must delete nothing, show in `cluster health`, and have a way back.

use std::collections::BTreeMap;

use super::*;
use crate::commands::remarks;
use crate::node::replace;

const METADATA: &str = "__remote_log_metadata";
const ALL: &str = "0:a 1:b 2:c 3:d";

impl Cluster {
    /// Starts a cluster whose topic `orders` has the offsets 0 to 2 only in the tier, and 3 on the disks.
    fn with_tier(store: &Path, ids: &[i32]) -> Self {
        let mut cluster =
            Self::new(store, "voters", &ids.iter().map(|id| (*id, COMBINED)).collect::<Vec<_>>());
        for id in ids {
            cluster.append_config(*id, "log.retention.check.interval.ms=100\nlog.segment.delete.delay.ms=0");
            cluster.format(*id);
        }
        cluster.start();
        let retention = "--config retention.ms=-1 --config local.retention.bytes=1";
        cluster.run(&format!("topics create orders -p 1 --replication {} {TIERED} {retention}", ids.len()));
        cluster.produce("orders", "a b c d");
        cluster.await_local_start(3);
        cluster
    }

    fn format(&self, id: i32) {
        let output = self.offline(id, "format --cluster-id 6XNTQ4fEQAaDabDiSpW6Rw");
        assert!(output.status.success(), "{}", stderr(&output));
    }

    fn append_config(&self, id: i32, lines: &str) {
        let path = self.path(id, "properties");
        fs::write(&path, fs::read_to_string(&path).unwrap() + lines + "\n").unwrap();
    }

    fn stop_all(&mut self) {
        self.nodes.iter_mut().filter_map(|it| it.process.take()).for_each(|it| drop(terminate(it)));
    }

    /// Starts the nodes, and waits until health is degraded with `problem`.
    fn start_degraded(&mut self, problem: &str) {
        self.spawn();
        until(|| {
            let output = run(&self.bootstrap(), "cluster health");
            (stdout(&output).starts_with("status       degraded\n") && stdout(&output).contains(problem))
                .then_some(())
        });
    }

    fn partition(&self) -> Value {
        json(&self.bootstrap(), "topics describe orders")[0]["partitions"][0].take()
    }

    fn await_local_start(&self, offset: i64) {
        until(|| (self.partition()["local_start"] == offset).then_some(()));
    }

    /// Returns the directory of a partition on a node.
    fn directory(&self, id: i32, partition: &str) -> PathBuf {
        let candidates = ["a", "b"].map(|dir| self.path(id, "data").join(dir).join(partition));
        candidates.into_iter().find(|path| path.exists()).unwrap()
    }

    fn lose_metadata(&self) {
        for Node { id, .. } in &self.nodes {
            (0..3).for_each(|index| {
                fs::remove_dir_all(self.directory(*id, &format!("{METADATA}-{index}"))).unwrap()
            });
        }
    }

    fn rebuild(&self, options: &str) {
        self.run(&format!("tier rebuild{options} --yes"));
        self.run("cluster health --wait 60s");
    }
}

fn until<T>(mut attempt: impl FnMut() -> Option<T>) -> T {
    let began = Instant::now();
    loop {
        if let Some(found) = attempt() {
            return found;
        }
        assert!(began.elapsed() < Duration::from_secs(60), "the condition was not met");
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
        json!([preview[0]["beginning"], preview[0]["segments"], cluster.partition()["local_start"]]),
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
    assert_eq!(cluster.partition()["beginning"], 0);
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
    let leader = cluster.partition()["leader"].as_u64().unwrap();
    terminate(cluster.nodes[leader as usize - 1].process.take().unwrap());
    assert_eq!(cluster.consume("orders"), ALL);
}

#[test]
fn partition_that_lost_its_only_log_continues_after_its_tier() {
    let store = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::with_tier(store.path(), &[1]);
    cluster.stop_all();
    fs::remove_dir_all(cluster.directory(1, "orders-0")).unwrap();
    cluster.start();
    cluster.produce("orders", "x y");
    assert_eq!(cluster.consume("orders"), "0:a 1:b 2:c 3:x 4:y");
    cluster.await_backup("", &["orders-0 0..4"], 0);
}

#[test]
fn default_of_compaction_in_the_file_leaves_the_tier_readable() {
    let store = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::with_tier(store.path(), &[1]);
    cluster.stop_all();
    cluster.append_config(1, "log.cleanup.policy=compact,delete");
    cluster.start();
    assert_eq!(cluster.consume("orders"), ALL);
    assert!(cluster.logs().contains("not compacted although it inherits cleanup.policy=compact"));
}

#[test]
fn missing_mount_gets_no_file_and_a_moved_store_needs_no_command() {
    let disk = tempfile::tempdir().unwrap();
    let (mount, elsewhere) = (disk.path().join("mount"), disk.path().join("elsewhere"));
    let mut cluster = Cluster::with_tier(&mount.join("tier"), &[1]);
    cluster.stop_all();
    fs::rename(&mount, &elsewhere).unwrap();
    fs::create_dir(&mount).unwrap();
    cluster.start_degraded("does not exist");
    cluster.produce("orders", "e f");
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
    cluster.append_config(1, &format!("remote.storage.url=file://{}", staging.path().display()));
    cluster.start_degraded("it is not this cluster's store");
    cluster.produce("orders", "e f");
    remarks(&cluster.bootstrap(), "tier adopt 1 --yes", 1, "only 0 of the 3 segments");
    assert_eq!((files(staging.path()).len(), &cluster.partition()["local_start"]), (0, &json!(3)));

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
    cluster.format(1);
    cluster.start_degraded("belongs to an earlier cluster with the same id");
    // Its metadata offset passes that of the backup.
    cluster.run("topics create filler -p 100");
    cluster.stop_all();
    cluster.start_degraded("belongs to an earlier cluster with the same id");
    assert!(files(&backup) == before);
    cluster.await_backup("", &["orders-0 0..3"], 0);
    fs::remove_dir_all(&backup).unwrap();
    cluster.run("cluster health --wait 60s");
}

#[test]
fn node_from_an_older_copy_keeps_the_newer_backup_and_tier_also_after_a_restart() {
    let store = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::with_tier(store.path(), &[1]);
    cluster.stop_all();
    let (data, saved) = (cluster.path(1, "data"), cluster.path(1, "saved"));
    copy(&data, &saved);
    cluster.start();
    cluster.run(&format!("topics create later -p 1 {TIERED}"));
    cluster.produce("later", "x y");
    cluster.await_backup("", &["later-0 0..1", "orders-0 0..3"], 0);
    cluster.stop_all();
    let before = files(store.path());
    fs::remove_dir_all(&data).unwrap();
    fs::rename(&saved, &data).unwrap();
    cluster.start_degraded("the nodes have come back from an older copy");
    cluster.run("topics create filler -p 100");
    cluster.run("topics delete orders --yes");
    cluster.stop_all();
    cluster.start_degraded("the nodes have come back from an older copy");
    assert!(files(store.path()) == before);
}

#[test]
fn restored_cluster_takes_the_store_over_from_its_source() {
    let store = tempfile::tempdir().unwrap();
    let mut old = Cluster::with_tier(store.path(), &[1]);
    old.await_backup("", &["orders-0 0..3"], 0);
    old.stop_all();
    let mut new = Cluster::new(store.path(), "voters", &[(1, COMBINED)]);
    new.restored(1, "");
    new.start();
    new.produce("orders", "x y");
    until(|| (new.partition()["last_tiered"] == 3).then_some(()));
    old.start_degraded("has taken it over");
}
