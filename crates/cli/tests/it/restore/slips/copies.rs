//! A copy of a node, or of the store, is in use beside the original. There is no backup.

use super::*;

const CLONE: &str = "so this one is a clone";
const SPLIT: &str = "If the two brokers use different copies of the store";

/// Returns a node with other ports that has a copy of the disks of `original`.
fn clone_of(original: &Cluster, store: &Path) -> Cluster {
    let clone = Cluster::with_store(store, "voters", &[(1, COMBINED)]);
    clone.configure(1, "remote.backup.interval.ms=0\ncontroller.quorum.fetch.timeout.ms=100");
    copy(&original.path(1, "data"), &clone.path(1, "data"));
    clone
}

#[test]
fn clone_accepts_writes_but_changes_no_object_also_after_its_original_has_stopped() {
    let store = tempfile::tempdir().unwrap();
    let mut original = Cluster::without_backup(store.path(), &[1]);
    let mut clone = clone_of(&original, store.path());
    original.start();
    original.produce("orders", "e f");
    original.await_local_start(5);
    clone.start_degraded(CLONE);
    clone.produce("orders", "x y");
    remarks(&clone.bootstrap(), "tier adopt 1 --yes", 1, "another copy of this cluster is running");
    clone.run("topics delete orders --yes");
    original.produce("orders", "g");
    original.await_local_start(6);
    original.stop_all();
    let before = files(store.path());
    clone.stop_all();
    clone.start_degraded("another copy of this cluster has used it");
    assert!(files(store.path()) == before);
    original.start();
    assert_eq!(original.consume("orders"), format!("{ALL} 4:e 5:f 6:g"));
}

#[test]
fn clone_with_a_copy_of_the_store_adopts_it() {
    let (store, staging) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let mut original = Cluster::without_backup(store.path(), &[1]);
    let mut clone = clone_of(&original, staging.path());
    original.start();
    original.produce("orders", "e");
    original.stop_all();
    let is_later = |path: &PathBuf| path.to_str().unwrap().contains("00000000000000000003-");
    copy(store.path(), staging.path());
    files(staging.path()).into_keys().filter(is_later).for_each(|it| fs::remove_file(it).unwrap());
    clone.start_degraded("run `ottla tier adopt`");
    clone.run("tier adopt 1 --yes");
    clone.run("cluster health --wait 60s");
    clone.produce("orders", "x");
    until(|| clone.partition("orders")["last_tiered"] == 3);
}

#[test]
fn local_retention_waits_while_one_broker_keeps_the_old_url_after_a_move() {
    let (store, moved) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let mut cluster = Cluster::without_backup(store.path(), &[1, 2]);
    copy(store.path(), moved.path());
    cluster.use_store(1, moved.path());
    cluster.start_degraded(&format!(
        "broker 2 leaves the object store file://{} unchanged",
        store.path().display()
    ));
    cluster.await_degraded(SPLIT);
    cluster.run(&format!("topics create single --assignment 2 {TIERED} --config local.retention.bytes=1"));
    cluster.produce("single", "x y z");
    cluster.stop(2);
    assert!(!files(store.path()).keys().any(|it| it.to_str().unwrap().contains("/single-")));
    fs::remove_dir_all(store.path()).unwrap();
    cluster.use_store(2, moved.path());
    cluster.launch(&[2]);
    cluster.run("cluster health --wait 60s --brokers 2");
    until(|| cluster.partition("single")["local_start"] == 2);
    assert_eq!(cluster.consume("single"), "0:x 1:y 2:z");
}

#[test]
fn copy_of_the_store_from_a_stop_is_left_untouched_once_it_is_outdated() {
    use_outdated_copy(false);
}

#[test]
fn copy_of_the_store_from_a_run_is_left_untouched_once_it_is_outdated() {
    use_outdated_copy(true);
}

fn use_outdated_copy(is_from_a_run: bool) {
    let (store, moved) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let mut cluster = Cluster::without_backup(store.path(), &[1]);
    copy(store.path(), moved.path());
    cluster.use_store(1, moved.path());
    cluster.start();
    if is_from_a_run {
        let is_lease = |path: &PathBuf| path.to_str().unwrap().contains("_lease-");
        let (path, released) = files(store.path()).into_iter().find(|it| is_lease(&it.0)).unwrap();
        let lease = || fs::read(moved.path().join(path.file_name().unwrap())).unwrap();
        fs::write(&path, until_value(lease, |it| *it != released)).unwrap();
    }
    cluster.produce("orders", "e");
    cluster.await_local_start(4);
    cluster.stop_all();
    let before = files(store.path());
    cluster.use_store(1, store.path());
    let _timer = Timer::HeartbeatSilence.set_ms(100);
    cluster.start_degraded("the broker has used another copy of the store");
    cluster.produce("orders", "f");
    cluster.stop_all();
    assert!(files(store.path()) == before);
}

#[test]
fn clone_finds_the_lease_of_a_broker_that_it_has_never_had() {
    let store = tempfile::tempdir().unwrap();
    let mut original = Cluster::without_backup(store.path(), &[1]);
    let mut clone = clone_of(&original, store.path());
    let leases = || files(store.path()).into_iter().filter(|it| it.0.to_str().unwrap().contains("_lease-"));
    let (path, earlier) = leases().next().unwrap();
    original.start();
    original.stop_all();
    fs::rename(&path, path.with_extension("2")).unwrap();
    fs::write(&path, earlier).unwrap();
    clone.start_degraded("another copy of this cluster has used it");
}
