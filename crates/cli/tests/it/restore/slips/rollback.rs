//! A cluster without a backup comes back from an older copy of all its disks, so leader epochs and producer ids repeat.

use super::*;

const EARLIER_LOG: &str = "the store has the offsets up to 5 of an earlier log";

/// Returns a stopped cluster whose log ends at offset 4. Its store has the offsets up to 5, which were written after
/// this many further `restarts`.
fn rolled_back(store: &Path, restarts: usize) -> Cluster {
    let mut cluster = Cluster::with_tier(store, &[1]);
    cluster.stop_all();
    replace(&cluster.path(1, "properties"), "remote.backup.interval.ms=200\n", "");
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

#[test]
fn leader_continues_after_the_tier_once_its_epoch_is_higher_and_accepts_reused_producer_ids() {
    let store = tempfile::tempdir().unwrap();
    let mut cluster = rolled_back(store.path(), 1);
    // The leader epoch is below the store's, and then equal to it.
    for _ in 0..2 {
        cluster.start_degraded(EARLIER_LOG);
        cluster.stop_all();
    }
    cluster.start_degraded("the offsets 3 to 5 are neither");
    cluster.produce("orders", "x y");
    cluster.rebuild("");
    cluster.await_local_start(7);
    assert_eq!(cluster.consume("orders"), format!("{ALL} 4:e 5:f 6:x 7:y"));
}

#[test]
fn both_records_of_a_reused_offset_are_kept_and_reported_after_restarts_and_rebuilds() {
    let store = tempfile::tempdir().unwrap();
    let mut cluster = rolled_back(store.path(), 0);
    let before = files(store.path());
    cluster.start_degraded(EARLIER_LOG);
    cluster.produce("orders", "x");
    // The log ends below the tier at the first restart, and above it at the second.
    for values in ["y z", "w"] {
        cluster.stop_all();
        cluster.start_degraded(EARLIER_LOG);
        remarks(&cluster.bootstrap(), "tier rebuild --yes", 0, "the leader has other records there");
        cluster.produce("orders", values);
    }
    assert_eq!(cluster.consume("orders"), format!("{ALL} 4:x 5:y 6:z 7:w"));
    cluster.stop_all();
    assert!(files(store.path()) == before);
}
