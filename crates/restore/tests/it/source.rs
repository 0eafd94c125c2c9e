//! The choice of a backup, and the watch on its heartbeats.

use std::time::Duration;

use ottla_backup::Heartbeat;
use ottla_store::MemoryStore;
use tokio::time::Instant;

use crate::bucket::{Bucket, CLUSTER, error_of, running};

#[tokio::test]
async fn store_without_an_image_has_no_backup() {
    let bucket = Bucket(MemoryStore::new());
    bucket.beat(CLUSTER, running(0), 1);
    bucket.segment(("orders", 0), 0..10, &[]);
    assert!(error_of(bucket.source(None).await).contains("no metadata image is below tier/_backup/"));
}

#[tokio::test]
async fn unrelated_backups_need_a_choice_and_do_not_block_each_other() {
    let bucket = Bucket::new([]);
    bucket.put_image("other", []);
    assert!(error_of(bucket.source(None).await).ends_with("--source-cluster: old, other"));
    assert!(error_of(bucket.source(Some("typo")).await).ends_with("only of old, other"));
    let source = bucket.source(Some(CLUSTER)).await.unwrap();
    bucket.beat("other", running(1), 2);
    source.check_unchanged().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn watch_lasts_two_beats_after_a_crash_and_no_time_after_a_clean_stop() {
    let bucket = Bucket::new([]);
    for (heartbeat, seconds) in [(running(7), 21), (Heartbeat::STOPPED, 0)] {
        bucket.beat(CLUSTER, heartbeat, 1);
        let began = Instant::now();
        bucket.source(None).await.unwrap().watch().await.unwrap();
        assert_eq!(began.elapsed().as_secs(), seconds);
    }
}

#[tokio::test(start_paused = true)]
async fn watch_fails_early_when_a_heartbeat_changes_although_its_time_does_not() {
    let bucket = Bucket::new([]);
    bucket.beat(CLUSTER, running(7), 1);
    let (source, began) = (bucket.source(None).await.unwrap(), Instant::now());
    bucket.beat(CLUSTER, running(8), 1);
    assert!(error_of(source.watch().await).starts_with("cluster old is still running"));
    assert!(began.elapsed() < Duration::from_secs(1));
}

#[tokio::test(start_paused = true)]
async fn restored_cluster_becomes_the_source_and_blocks_a_restore_of_its_own_source() {
    let bucket = Bucket::new([]);
    bucket.beat(CLUSTER, Heartbeat::STOPPED, 1);
    let restored = bucket.plan().await.cluster_id;
    bucket.put_image(&restored, []);
    bucket.beat(&restored, running(0), 2);
    assert_eq!(bucket.source(None).await.unwrap().cluster_id, restored);
    assert_ne!(bucket.plan().await.cluster_id, restored);

    let source = bucket.source(Some(CLUSTER)).await.unwrap();
    bucket.beat(&restored, running(1), 3);
    assert!(error_of(source.watch().await).starts_with(&format!("cluster {restored} is still running")));
}
