//! Copies do not wait for deletions or for the errors of other keys, and a quiet partition is copied in time.

use ottla_poll::until_async;
use ottla_timers::Timer;

use super::*;
use crate::metrics::{HTTP, check_documented, scrape, value};
use crate::timers::with_timer;

#[tokio::test(flavor = "multi_thread")]
async fn copies_proceed_while_deletions_hang_and_the_backlog_is_exported() {
    let (node, mut client, store) = start(1, HTTP).await;
    store.set_faults(|action, key| Fault {
        delay: Duration::from_secs(if action == "delete" && key.starts_with("t-") { 600 } else { 0 }),
        ..Fault::default()
    });
    configure(&mut client, &[("retention.bytes", "20000")]).await;
    until_async(async || value(&scrape(&node.running).await, "ottla_tier_deletion_backlog_segments") == 5.0)
        .await;
    write(&mut client, 0, 41..53).await;
    await_local_start(&mut client, 52).await;
    assert_eq!(segments(&store).len(), 13);
    node.running.stop().await;
}

#[test]
fn denied_folder_fails_its_replica_for_good_and_no_other() {
    let _timer = Timer::LogTick.set_ms(100);
    with_timer(Timer::TierFailure, 1000, async {
        let (node, mut client, store) = start(2, "").await;
        let tiering = node.running.node.broker().tiering.clone().unwrap();
        store.set_faults(|action, key| Fault {
            outcome: if action == "write" && key.contains("/1/") { Outcome::Deny } else { Outcome::Succeed },
            ..Fault::default()
        });
        write(&mut client, 1, 41..45).await;
        let failing = || Vec::from_iter(tiering.statuses().iter().map(|it| it.problem.is_some()));
        until_async(async || failing() == [false, true]).await;
        for offsets in [41..45, 45..49, 49..53] {
            write(&mut client, 0, offsets.clone()).await;
            until_async(async || {
                assert_eq!((failing(), tiering.store_problem()), (vec![false, true], None));
                list(&mut client, EARLIEST_LOCAL).await == Ok(offsets.end - 1)
            })
            .await;
        }
        node.running.stop().await;
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn archived_object_is_an_error_for_its_readers_and_no_outage() {
    let (node, mut client, store) = start(1, "").await;
    let (tiering, key) = (node.running.node.broker().tiering.clone().unwrap(), segments(&store).remove(1));
    let archived = key.clone();
    store.set_faults(move |_, key| Fault {
        outcome: if key == archived { Outcome::Deny } else { Outcome::Succeed },
        ..Fault::default()
    });
    until_async(async || {
        assert_eq!(tiering.store_problem(), None);
        error(fetch(&mut client, &[5]).await[0].error_code) == ErrorCode::UnknownServerError
    })
    .await;
    assert!(tiering.damages()[0].contains(&key));
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn quiet_partition_is_copied_after_segment_ms_and_its_age_is_exported() {
    let (node, mut client, _store) = start(1, HTTP).await;
    let gauge = async |name: &str| {
        value(
            &scrape(&node.running).await,
            &format!(r#"ottla_tier_untiered_{name}{{topic="t",partition="0"}}"#),
        )
    };
    until_async(async || gauge("age_seconds").await > 0.0).await;
    assert_eq!(
        (gauge("age_limit_seconds").await, list(&mut client, LATEST_TIERED).await),
        (604_800.0, Ok(39))
    );
    configure(&mut client, &[("segment.ms", "200")]).await;
    until_async(async || list(&mut client, LATEST_TIERED).await == Ok(40)).await;
    assert_eq!(gauge("age_seconds").await, 0.0);
    check_documented(&scrape(&node.running).await);
    node.running.stop().await;
}
