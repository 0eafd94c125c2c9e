//! A replica that returns after an absence gets the leader's log, and keeps what may be the last copy of a record.

use ottla_poll::until;

use crate::commands::json;
use crate::processes::{BROKERS, Cluster};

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
    let plan =
        crate::commands::file(r#"{"version":1,"partitions":[{"topic":"t","partition":0,"replicas":[5]}]}"#);
    cluster.run(&format!("reassign execute {}", plan.path().display()));
    cluster.await_log(4, "deleting the partition's log");
    assert!(cluster.run("cluster health --wait 60s").contains("broker 4 has removed offset 1 from t-0"));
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
