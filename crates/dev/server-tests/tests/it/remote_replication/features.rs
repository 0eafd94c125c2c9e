//! Transactions, compaction, DeleteRecords, tiering and throttles with remote replication. The test of share groups is
//! in `share_fetch`.

use ottla_model::Offset;
use ottla_poll::until_async;
use ottla_replication::DirectCause;
use ottla_timers::Timer;

use super::zones::*;
use crate::configs::set;
use crate::requests::delete_records;
use crate::timers::with_timer;
use crate::{exactly_once, tiering};

#[tokio::test(flavor = "multi_thread")]
async fn transactions_work_with_the_brokers_config_which_skips_internal_topics() {
    let zones =
        Zones::start_empty(&format!("{}log.remote.replication.enable=true\n", exactly_once::configs(3)))
            .await;
    exactly_once::create_topics(&zones.cluster).await;
    exactly_once::commit_and_abort(&zones.cluster).await;
    assert!((1..=3).any(|node| zones.by_reference(node) > 0));
    assert!((1..=3).any(|node| zones.direct(node, DirectCause::ControlBatches) > 0));
    for topic in ["__consumer_offsets", "__transaction_state"] {
        assert!(!zones.broker(1).partitions.by_name(topic, 0).unwrap().is_replicated_remotely());
    }
}

#[test]
fn follower_catches_up_across_records_that_were_sent_directly_and_then_compacted() {
    with_timer(Timer::StoreTrialStep, 300, async {
        let configs = [
            ("cleanup.policy", "compact"),
            ("internal.segment.bytes", "3000"),
            ("min.cleanable.dirty.ratio", "0"),
        ];
        let mut zones = Zones::start("log.cleaner.backoff.ms=20\n", &configs).await;
        zones.await_in_sync().await;
        zones.cluster.stop(3).await;
        until_async(async || zones.replica(1, 0).replicas.load().in_sync.len() == 2).await;
        // These records have no extent, and the cleaner removes all of them.
        let first = zones.end(1, 0);
        zones.store.writes.set(super::store::Behaviour::Fail);
        zones.write(1, 0, 4).await;
        zones.store.writes.set(super::store::Behaviour::Work);
        let mut direct_end = first;
        until_async(async || {
            let before = zones.by_reference(1);
            direct_end = zones.end(1, 0);
            zones.write(1, 0, 1).await;
            zones.by_reference(1) > before
        })
        .await;
        zones.write(1, 0, 12).await;
        let next_offset = |node| {
            let bytes = zones.replica(node, 0).read_bytes(first, 1).ok()?;
            Some(ottla_record::Batch::parse(&bytes).ok()?.header.base_offset)
        };
        until_async(async || next_offset(1).is_some_and(|offset| offset >= direct_end)).await;
        zones.cluster.launch(3).await;
        zones.await_in_sync().await;
        zones.await_references(1).await;
        zones.await_in_sync().await;
        let last = |node| zones.replica(node, 0).read_bytes(zones.end(1, 0) + -1, 1).unwrap();
        assert_eq!(last(3), last(1));
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn followers_adopt_the_log_start_offset() {
    let zones = Zones::start("", &[]).await;
    zones.write(1, 0, 10).await;
    let response = zones.client(1).await.send(&delete_records("t", 7), 2).await;
    let partition = &response.topics[0].partitions[0];
    assert_eq!((partition.error_code, partition.low_watermark), (0, 7));
    assert_eq!([2, 3].map(|node| zones.replica(node, 0).log_start_offset()), [Offset(7); 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn returning_follower_of_a_tiered_topic_starts_from_the_tier_and_then_gets_references() {
    let extra = tiering::CONFIGS
        .replace("fetch.timeout.ms=600", "fetch.timeout.ms=10000")
        .replace("factor=1", "factor=3");
    let mut zones = Zones::start(&extra, &tiering::TIERED).await;
    zones.write(1, 0, 10).await;
    until_async(async || zones.replica(3, 0).view().local_start_offset() >= Offset(6)).await;
    zones.cluster.stop(3).await;
    let left_at = zones.end(1, 0);
    zones.write(1, 0, 30).await;
    tiering::await_local_start(&mut zones.client(1).await, left_at.0 + 20).await;
    zones.cluster.launch(3).await;
    zones.await_in_sync().await;
    zones.await_references(1).await;
    let view = zones.replica(3, 0);
    assert!(view.log_start_offset() == Offset::ZERO && view.view().local_start_offset() >= left_at + 20);
    let last = |node| zones.replica(node, 0).read_bytes(zones.end(1, 0) + -1, 1).unwrap();
    assert_eq!(last(3), last(1));
}

#[tokio::test(flavor = "multi_thread")]
async fn leaders_throttle_holds_back_the_extents_of_a_follower_outside_the_isr() {
    let throttled = [("leader.replication.throttled.replicas", "0:1")];
    let mut zones = Zones::start("replication.quota.window.num=1000\n", &throttled).await;
    let rate = "leader.replication.throttled.rate";
    assert_eq!(set(&mut zones.client(1).await, 4, "1", rate, "1").await.0, 0);
    zones.await_in_sync().await;
    zones.cluster.stop(3).await;
    let end = zones.end(1, 0);
    // The references for the other follower use up the quota.
    tokio::join!(zones.write(1, 0, 10), zones.write(1, 1, 10));
    zones.cluster.launch(3).await;
    until_async(async || zones.replica(1, 1).replicas.load().in_sync.len() == 3).await;
    zones.write(1, 1, 1).await;
    assert_eq!(zones.end(3, 0), end);
    assert_eq!(set(&mut zones.client(1).await, 4, "1", rate, "1000000000").await.0, 0);
    zones.check_identical().await;
}
