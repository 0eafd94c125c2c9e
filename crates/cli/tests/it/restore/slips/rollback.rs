//! A cluster without a backup comes back from an older copy of all its disks, so leader epochs and producer ids repeat.

use super::*;

const CONFLICT: &str = "its log conflicts with the store's";

/// Returns a stopped cluster whose log ends at offset 4. Its store has the offsets up to 5, which were written after
/// this many further `restarts`.
fn rolled_back(store: &Path, restarts: usize) -> Cluster {
    let mut cluster = Cluster::without_backup(store, &[1]);
    let (data, saved) = (cluster.path(1, "data"), cluster.path(1, "saved"));
    copy(&data, &saved);
    for _ in 0..restarts {
        cluster.start();
        cluster.stop_all();
    }
    cluster.start();
    cluster.produce("orders", "e f g");
    cluster.await_local_start(6);
    cluster.stop_all();
    fs::remove_dir_all(&data).unwrap();
    fs::rename(&saved, &data).unwrap();
    cluster
}

/// Returns a running cluster in a conflict, which has accepted `x` at offset 4 while its store was away.
fn diverged(disk: &Path) -> Cluster {
    let [store, away] = ["store", "away"].map(|name| disk.join(name));
    let mut cluster = rolled_back(&store, 0);
    fs::rename(&store, &away).unwrap();
    cluster.start_degraded("does not exist");
    cluster.produce("orders", "x");
    fs::rename(&away, &store).unwrap();
    cluster.await_degraded(CONFLICT);
    cluster
}

fn assert_rejects_writes(cluster: &Cluster) {
    let words = "produce orders --value rejected -X retries=0 -X enable.idempotence=false";
    remarks(&cluster.bootstrap(), words, 1, "conflicts with its tiered segments");
}

#[test]
fn older_copy_rejects_writes_until_it_continues_after_the_tier_with_reused_producer_ids() {
    let store = tempfile::tempdir().unwrap();
    let mut cluster = rolled_back(store.path(), 1);
    let before = files(store.path());
    cluster.launch(&[1]);
    cluster.await_brokers();
    assert_rejects_writes(&cluster);
    cluster.await_degraded(CONFLICT);
    assert_eq!(cluster.consume("orders"), ALL);
    remarks(
        &cluster.bootstrap(),
        "tier rebuild --yes",
        1,
        "With `--keep tier`, it gives up none of its own records",
    );
    remarks(&cluster.bootstrap(), "tier rebuild --keep tier", 2, "take the store over");
    assert!(files(store.path()) == before);
    cluster.rebuild(" --keep tier");
    cluster.produce("orders", "x y z");
    cluster.await_local_start(8);
    assert_eq!(cluster.consume("orders"), format!("{ALL} 4:e 5:f 6:x 7:y 8:z"));
}

#[test]
fn conflict_outlasts_a_restart_without_the_store_and_the_log_can_be_kept() {
    let disk = tempfile::tempdir().unwrap();
    let [store, away] = ["store", "away"].map(|name| disk.path().join(name));
    let mut cluster = diverged(disk.path());
    until(|| cluster.logs().contains(CONFLICT));
    cluster.stop_all();
    fs::rename(&store, &away).unwrap();
    cluster.start_degraded(CONFLICT);
    assert_rejects_writes(&cluster);
    fs::rename(&away, &store).unwrap();
    cluster.await_degraded("another copy of this cluster has used it");
    remarks(
        &cluster.bootstrap(),
        "tier rebuild --keep log --dry-run",
        0,
        "2 segments with the offsets 4 to 5",
    );
    cluster.rebuild(" --keep log");
    cluster.produce("orders", "y");
    cluster.await_local_start(5);
    assert_eq!(cluster.consume("orders"), format!("{ALL} 4:x 5:y"));
    assert_eq!(
        files(&store).keys().filter(|it| it.extension().is_some_and(|it| it == "given-up")).count(),
        2
    );
}

#[test]
fn records_that_the_tier_replaces_are_set_aside_also_by_a_replica_that_returns() {
    let disk = tempfile::tempdir().unwrap();
    let mut cluster = diverged(disk.path());
    let (log, away) = (cluster.directory(1, "orders-0"), cluster.path(1, "away"));
    copy(&log, &away);
    remarks(&cluster.bootstrap(), "tier rebuild --keep tier --dry-run", 0, "its own offsets 3 to 4");
    cluster.rebuild(" --keep tier");
    assert_eq!(cluster.consume("orders"), format!("{ALL} 4:e 5:f"));
    // The files give way if this disk is nearly full.
    assert!(cluster.logs().contains("00000000000000000004.4.0.damaged"));
    // The replica returns as one that has missed the decision.
    cluster.stop_all();
    fs::remove_dir_all(&log).unwrap();
    fs::rename(away, log).unwrap();
    cluster.lose_listings();
    cluster.start();
    assert_eq!(cluster.consume("orders"), format!("{ALL} 4:e 5:f"));
    assert!(cluster.logs().contains("setting aside the records that an operator has given up"));
}

#[test]
fn preview_shows_local_records_that_the_store_has_deleted_and_what_retention_will_delete() {
    let store = tempfile::tempdir().unwrap();
    let mut cluster = rolled_back(store.path(), 0);
    let is_local = |path: &PathBuf| path.to_str().unwrap().contains("00000000000000000003-");
    files(store.path()).into_keys().filter(is_local).for_each(|it| fs::remove_file(it).unwrap());
    cluster.start_degraded(CONFLICT);
    cluster.run("topics set orders retention.bytes=150 --yes");
    for remark in
        ["its own offsets 3 to 3", "lacks at least the offsets 3 to 3", "will then delete the offsets 0 to"]
    {
        until(|| stderr(&run(&cluster.bootstrap(), "tier rebuild --dry-run")).contains(remark));
    }
}

#[test]
fn adoption_leaves_the_conflict_of_a_partition_that_has_not_been_compared() {
    let store = tempfile::tempdir().unwrap();
    let mut cluster = rolled_back(store.path(), 0);
    let is_topic = |path: &PathBuf| path.file_name().unwrap().to_str().unwrap().starts_with("orders-");
    let topic = fs::read_dir(store.path()).unwrap().map(|it| it.unwrap().path()).find(is_topic).unwrap();
    fs::rename(&topic, cluster.path(1, "away")).unwrap();
    cluster.start_degraded("another copy of this cluster has used it");
    cluster.run("tier adopt 1 --accept-missing --yes");
    cluster.stop_all();
    fs::rename(cluster.path(1, "away"), &topic).unwrap();
    // The leader epoch is now above the store's.
    cluster.start_degraded(CONFLICT);
}
