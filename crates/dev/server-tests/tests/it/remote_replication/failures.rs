//! Every failure of the store, of a leader or of a follower ends in ordinary replication.

use ottla_model::ErrorCode;
use ottla_poll::until_async;
use ottla_replication::DirectCause;
use ottla_timers::Timer;

use super::store::Behaviour;
use super::zones::*;
use crate::configs::set;
use crate::metrics::{scrape, value};
use crate::requests::produce_batch;
use crate::timers::with_timer;

async fn is_store_available(zones: &Zones) -> bool {
    value(&scrape(zones.cluster.node(1)).await, "ottla_remote_replication_store_available") == 1.0
}

async fn survive_outage(behaviour: Behaviour) {
    let zones = Zones::start("", &[]).await;
    if behaviour == Behaviour::Hang {
        zones.set_timeout(300).await;
    }
    zones.store.writes.set(behaviour);
    zones.write(1, 0, 1).await;
    // From now on, an upload that hangs would outlast the test.
    zones.set_timeout(100_000).await;
    for _ in 0..10 {
        zones.write(1, 1, 2).await;
    }
    assert_eq!(zones.direct(1, DirectCause::StoreUnavailable), replicated_bytes(21));
    assert!(!is_store_available(&zones).await);
    zones.store.writes.set(Behaviour::Work);
    zones.await_references(1).await;
    assert!(is_store_available(&zones).await);
    zones.check_undisturbed().await;
}

#[test]
fn records_are_sent_directly_while_uploads_fail_and_by_reference_afterwards() {
    with_timer(Timer::StoreTrialStep, 300, async {
        survive_outage(Behaviour::Fail).await;
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn records_are_released_at_the_timeout_and_then_at_once_while_the_store_is_slow() {
    survive_outage(Behaviour::Hang).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn records_are_sent_directly_while_the_store_takes_a_small_object_but_not_the_load() {
    let zones = Zones::start("", &[]).await;
    let (writes, references) = (&zones.store.writes, zones.by_reference(1));
    zones.set_timeout(300).await;
    writes.set(Behaviour::Hang);
    zones.write(1, 0, 1).await;
    // From now on, a producer that waits for a hanging upload would outlast the test.
    zones.set_timeout(100_000).await;
    zones.write(1, 0, 100).await;
    let known = writes.started();
    // The smallest probe has one byte.
    writes.set(Behaviour::HangAbove(1));
    until_async(async || writes.sizes()[known..].iter().any(|size| *size > 1)).await;
    zones.write(1, 0, 10).await;
    assert!(!is_store_available(&zones).await);
    assert_eq!(zones.by_reference(1), references);
    writes.set(Behaviour::Work);
    zones.await_references(1).await;
    zones.check_undisturbed().await;
}

async fn survive_download(reads: Behaviour, writes: Behaviour) {
    let zones = Zones::start("", &[]).await;
    if reads == Behaviour::Hang {
        // The leader keeps its long timeout.
        for node in [2, 3] {
            let (name, id) = ("remote.replication.timeout.ms", node.to_string());
            assert_eq!(set(&mut zones.client(node).await, 4, &id, name, "300").await.0, 0);
            let shared = &zones.broker(node).remote_replication.as_ref().unwrap().shared;
            until_async(async || shared.settings().timeout.as_millis() == 300).await;
        }
    }
    zones.store.reads.set(reads);
    zones.store.writes.set(writes);
    zones.write(1, 0, 1).await;
    let started = zones.store.reads.started();
    zones.write(1, 0, 4).await;
    assert_eq!(zones.direct(1, DirectCause::FollowerDeclined), replicated_bytes(5), "{reads:?}");
    assert_eq!(zones.store.reads.started(), started, "the followers pause their downloads");
    let failures = "ottla_remote_replication_transfer_failures_total{direction=\"download\"}";
    assert_eq!(value(&scrape(zones.cluster.node(2)).await, failures), 1.0);
    zones.check_undisturbed().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn follower_fetches_directly_after_a_download_has_failed_or_timed_out() {
    survive_download(Behaviour::Fail, Behaviour::Work).await;
    survive_download(Behaviour::Hang, Behaviour::Work).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn follower_fetches_directly_if_an_object_is_missing_or_short() {
    survive_download(Behaviour::Work, Behaviour::Lose).await;
    survive_download(Behaviour::Truncate, Behaviour::Work).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn follower_detects_a_wrong_offset_or_epoch_that_the_checksum_of_a_batch_omits() {
    for index in [6, 15] {
        survive_download(Behaviour::Flip(index), Behaviour::Work).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn upload_that_finishes_after_a_leader_change_is_discarded_and_the_retry_is_written_once() {
    let zones = Zones::start("", &[]).await;
    let (mut client, end, started) = (zones.client(1).await, zones.end(1, 0), zones.store.writes.started());
    zones.store.writes.set(Behaviour::Hang);
    let request = produce_batch(("t", 0), -1, batch(1, Some(0)));
    send(&mut client, &request).await;
    until_async(async || zones.store.writes.started() > started).await;
    zones.move_leaders(2).await;
    assert_eq!(acknowledged(&mut client).await, Err(ErrorCode::NotLeaderOrFollower));
    // A follower may have fetched the record while the old leader stepped down.
    let is_kept = zones.end(2, 0) > end;
    zones.await_in_sync().await;
    zones.move_leaders(1).await;
    // Other records take the offset of the held upload, under the same leader.
    send(&mut client, &produce_batch(("t", 0), -1, batch(2, None))).await;
    send(&mut client, &request).await;
    until_async(async || zones.end(1, 0) == end + 2).await;
    zones.store.writes.set(Behaviour::Work);
    let offsets = [acknowledged(&mut client).await, acknowledged(&mut client).await];
    assert_eq!(offsets, if is_kept { [1, 0] } else { [0, 1] }.map(|delta| Ok(end.0 + delta)));
    zones.check_identical().await;
    assert_eq!(zones.end(3, 0), end + 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn retry_of_a_batch_whose_upload_hangs_is_acknowledged_only_when_the_followers_have_it() {
    let zones = Zones::start("", &[]).await;
    let (mut client, end) = (zones.client(1).await, zones.end(1, 0));
    zones.store.writes.set(Behaviour::Hang);
    let mut request = produce_batch(("t", 0), -1, batch(1, Some(0)));
    request.timeout_ms = 50;
    for _ in 0..2 {
        send(&mut client, &request).await;
        assert_eq!(acknowledged(&mut client).await, Err(ErrorCode::RequestTimedOut));
    }
    zones.store.writes.set(Behaviour::Fail);
    request.timeout_ms = 60_000;
    send(&mut client, &request).await;
    assert_eq!(acknowledged(&mut client).await, Ok(end.0));
    assert_eq!([1, 2, 3].map(|node| zones.end(node, 0)), [end + 1; 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn uploads_in_flight_are_limited_and_a_controlled_shutdown_releases_them() {
    let zones = Zones::start("remote.replication.object.max.bytes=1\n", &[]).await;
    let (mut client, end, started) = (zones.client(1).await, zones.end(1, 0), zones.store.writes.started());
    zones.store.writes.set(Behaviour::Hang);
    for key in 0..50 {
        send(&mut client, &produce_batch(("t", 0), -1, batch(key, None))).await;
    }
    let claimed = || zones.replica(1, 0).releases().unwrap().lock().unclaimed();
    until_async(async || claimed() == end + 50 && zones.store.writes.started() >= started + 32).await;
    zones.broker(1).remote_replication.as_ref().unwrap().begin_shutdown();
    for _ in 0..50 {
        acknowledged(&mut client).await.unwrap();
    }
    assert_eq!(zones.direct(1, DirectCause::Shutdown), replicated_bytes(50));
    // A cancelled upload frees its slot, but the next one is cancelled before it can start.
    assert_eq!(zones.store.writes.started(), started + 32);
}

#[tokio::test(flavor = "multi_thread")]
async fn new_leader_sends_older_records_directly_and_newer_ones_by_reference() {
    let mut zones = Zones::start("", &[]).await;
    zones.await_in_sync().await;
    zones.cluster.stop(3).await;
    zones.write(1, 0, 10).await;
    zones.move_leaders(2).await;
    zones.cluster.launch(3).await;
    zones.await_in_sync().await;
    assert_eq!((zones.by_reference(2), zones.direct(2, DirectCause::CatchUp)), (0, replicated_bytes(10) / 2));
    zones.await_references(2).await;
    zones.cluster.stop(2).await;
    zones.cluster.launch(2).await;
    zones.check_identical().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn returning_follower_gets_references_until_the_objects_expire() {
    let mut zones = Zones::start("", &[]).await;
    for has_expired in [false, true] {
        zones.await_in_sync().await;
        zones.cluster.stop(3).await;
        until_async(async || zones.replica(1, 0).replicas.load().in_sync.len() == 2).await;
        zones.write(1, 0, 10).await;
        if has_expired {
            let retention = "remote.replication.object.retention.ms";
            assert_eq!(set(&mut zones.client(1).await, 4, "", retention, "200").await.0, 0);
            until_async(async || zones.store.keys().is_empty()).await;
        }
        let direct = zones.direct(1, DirectCause::CatchUp);
        zones.cluster.launch(3).await;
        zones.check_identical().await;
        let expected = if has_expired { replicated_bytes(10) / 2 } else { 0 };
        assert_eq!(zones.direct(1, DirectCause::CatchUp) - direct, expected);
        assert_eq!(zones.direct(1, DirectCause::FollowerDeclined), 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn follower_that_lacks_more_objects_than_it_may_download_at_once_gets_all_by_reference() {
    let mut zones = Zones::start("remote.replication.object.max.bytes=1\n", &[]).await;
    zones.await_in_sync().await;
    zones.cluster.stop(3).await;
    until_async(async || (0..PARTITIONS).all(|it| zones.replica(1, it).replicas.load().in_sync.len() == 2))
        .await;
    tokio::join!(zones.write(1, 0, 100), zones.write(1, 1, 100));
    let (direct, reads) = (zones.broker(1).replication.routes.direct(), zones.store.reads.started());
    zones.store.reads.set(Behaviour::Hang);
    zones.cluster.launch(3).await;
    until_async(async || zones.store.reads.started() >= reads + 64).await;
    assert_eq!(zones.store.reads.started(), reads + 64);
    zones.store.reads.set(Behaviour::Work);
    zones.check_identical().await;
    assert_eq!(zones.broker(1).replication.routes.direct(), direct);
    assert_eq!(zones.store.reads.started(), reads + 200);
}
