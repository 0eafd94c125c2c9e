//! A broker deletes only with evidence: lost metadata is a hole, and total retention needs no store.

use ottla_poll::until_async;
use ottla_protocol::api::rebuild_tier::{
    PREVIEW, REGISTER, RebuildOutline, RebuildPartition, RebuildTierRequest,
};
use ottla_timers::Timer;

use super::*;
use crate::timers::with_timer;

pub fn problem(node: &TestNode) -> Option<String> {
    node.running.node.broker().tiering.as_ref().unwrap().statuses().pop()?.problem
}

pub async fn rebuild(node: &TestNode, step: i8) -> RebuildOutline {
    let topic_id = node.running.node.image().topics.id("t").unwrap();
    let request =
        RebuildTierRequest { step, partitions: vec![RebuildPartition { topic_id, ..Default::default() }] };
    let result = send(&mut node.client().await, &request).await.partitions.remove(0);
    result.plan.unwrap_or_else(|| panic!("{:?}", result.error_message))
}

/// Apache Kafka accepts DeleteRecords for that topic.
#[test]
fn truncated_metadata_is_a_hole_without_a_restart_and_a_rebuild_closes_it() {
    with_timer(Timer::LogTick, 100, async {
        let (node, mut client, store) = start(1, "").await;
        let (before, metadata) =
            (objects(&store), node.running.node.broker().partitions.by_name(METADATA_TOPIC, 0));
        metadata.unwrap().run(|it| it.delete_records(Offset(2 * 3))).await.unwrap();
        until_async(async || problem(&node).is_some_and(|it| it.contains("the offsets 0 to 11 are neither")))
            .await;
        assert_eq!(error(fetch(&mut client, &[0]).await[0].error_code), ErrorCode::UnknownServerError);

        // The writes come first, because an expired segment is rolled at any size.
        write(&mut client, 0, 41..45).await;
        // The known segments are past the retention, but the hole may not be. Copies continue.
        configure(&mut client, &[("retention.ms", "1")]).await;
        until_async(async || list(&mut client, LATEST_TIERED).await == Ok(44)).await;
        assert_eq!(
            (list(&mut client, EARLIEST).await, list(&mut client, EARLIEST_LOCAL).await),
            (Ok(0), Ok(40))
        );
        assert!(before.iter().all(|key| store.object(key).is_some()));
        let preview = rebuild(&node, PREVIEW).await;
        assert_eq!((preview.segments, preview.retained_offset, preview.hole_start_offset), (3, 45, -1));

        configure(&mut client, &[("retention.ms", "-1")]).await;
        until_async(async || rebuild(&node, PREVIEW).await.retained_offset == 0).await;
        assert_eq!(rebuild(&node, REGISTER).await.segments, 3);
        await_local_start(&mut client, 44).await;
        check_log(&mut client, 0..45).await;
        until_async(async || problem(&node).is_none()).await;
        node.running.stop().await;
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn rebuild_does_not_list_a_segment_that_is_deleted_after_its_plan() {
    let (node, mut client, store) = start(1, "").await;
    let metadata = node.running.node.broker().partitions.by_name(METADATA_TOPIC, 0).unwrap();
    metadata.run(|it| it.delete_records(Offset(2 * 3))).await.unwrap();
    until_async(async || problem(&node).is_some_and(|it| it.contains("the offsets 0 to 11 are neither")))
        .await;
    let log = segments(&store).remove(0);
    let (bytes, deleter, deleted) = (store.object(&log).unwrap(), Arc::downgrade(&store), log.clone());
    // The plan reads the manifests after it has listed the objects.
    store.set_faults(move |action, key| {
        if action == "read" && key == deleted.replace(".log", ".rsm-manifest") {
            deleter.upgrade().unwrap().remove(&deleted);
        }
        Fault::default()
    });
    let outline = rebuild(&node, REGISTER).await;
    assert_eq!((outline.segments, outline.hole_start_offset, outline.hole_end_offset), (2, 0, 4));

    fail(&store, Outcome::Succeed);
    store.insert(&log, bytes);
    assert_eq!(rebuild(&node, REGISTER).await.segments, 1);
    until_async(async || problem(&node).is_none()).await;
    check_log(&mut client, 0..41).await;
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn preview_succeeds_on_a_leader_that_is_still_comparing_its_log_with_the_tier() {
    let (node, _, store) = start(1, "").await;
    let slow_down =
        || store.set_faults(|_, _| Fault { delay: Duration::from_millis(50), ..Fault::default() });
    let node = node.restart_in(environment(&store), slow_down).await;
    let partitions = &node.running.node.broker().partitions;
    until_async(async || {
        let handle = partitions.by_name("t", 0);
        handle.is_ok_and(|it| it.awaited_epoch().is_some() || it.leader_epoch().is_some())
    })
    .await;
    assert_eq!(rebuild(&node, PREVIEW).await.segments, 0);
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn log_that_was_trimmed_before_it_was_tiered_has_no_hole_without_its_checkpoint() {
    let store = MemoryStore::new();
    let node = TestNode::start_in(environment(&store), CONFIGS).await;
    let mut client = node.client().await;
    client.send(&create("t", 1), 7).await;
    configure(&mut client, &[("retention.ms", "-1"), ("retention.bytes", "8000"), TIERED[3]]).await;
    write(&mut client, 0, 0..16).await;
    until_async(async || list(&mut client, EARLIEST).await == Ok(8)).await;
    configure(&mut client, &[TIERED[0], ("retention.bytes", "-1")]).await;
    let checkpoint = node.data_dir().join("log-start-offset-checkpoint");
    let node = node.restart_in(environment(&store), || std::fs::remove_file(checkpoint).unwrap()).await;
    let mut client = node.client().await;
    until_async(async || list(&mut client, EARLIEST).await == Ok(8)).await;
    check_log(&mut client, 8..16).await;
    assert_eq!(problem(&node), None);
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_checkpoint_and_lost_metadata_together_are_still_a_hole() {
    let (node, _, store) = start(1, "").await;
    let data = node.data_dir();
    let lose = || {
        std::fs::remove_dir_all(data.join(format!("{METADATA_TOPIC}-0"))).unwrap();
        for file in ["t-0/leader-epoch-checkpoint", "log-start-offset-checkpoint"] {
            std::fs::remove_file(data.join(file)).unwrap();
        }
    };
    let node = node.restart_in(environment(&store), lose).await;
    until_async(async || problem(&node).is_some_and(|it| it.contains("the offsets 0 to 39 are neither")))
        .await;
    assert_eq!(rebuild(&node, REGISTER).await.segments, 10);
    until_async(async || problem(&node).is_none()).await;
    check_log(&mut node.client().await, 0..41).await;
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn total_retention_frees_the_disk_while_the_store_is_down_and_uploads_nothing_expired() {
    let (node, mut client, store) = start(1, "").await;
    fail(&store, Outcome::Fail);
    write(&mut client, 0, 41..53).await;
    configure(&mut client, &[("retention.ms", "1")]).await;
    until_async(async || {
        node.running.node.broker().partitions.by_name("t", 0).unwrap().view().size_bytes() == 0
    })
    .await;
    assert_eq!((list(&mut client, EARLIEST).await, segments(&store).len()), (Ok(53), 10));
    let uploads = Arc::new(AtomicUsize::new(0));
    let counted = uploads.clone();
    store.set_faults(move |action, key| {
        counted.fetch_add(usize::from(action == "write" && key.ends_with(".log")), Ordering::Relaxed);
        Fault::default()
    });
    until_async(async || objects(&store).is_empty()).await;
    assert_eq!(uploads.load(Ordering::Relaxed), 0);
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_segment_is_not_copied_and_goes_with_the_total_retention() {
    let (node, mut client, store) = start(1, "").await;
    let path = node.data_dir().join("t-0/00000000000000000040.log");
    let file = std::fs::File::options().write(true).open(path).unwrap();
    std::os::unix::fs::FileExt::write_all_at(&file, &[0xff], 500).unwrap();
    write(&mut client, 0, 41..50).await;
    until_async(async || problem(&node).is_some_and(|it| it.contains("at position 0 (offsets 40 to 40)")))
        .await;
    assert_eq!(segments(&store).len(), 10);
    configure(&mut client, &[("retention.bytes", "6000")]).await;
    until_async(async || list(&mut client, LATEST_TIERED).await == Ok(47) && problem(&node).is_none()).await;
    check_log(&mut client, 44..50).await;
    node.running.stop().await;
}

#[test]
fn record_from_the_future_does_not_keep_copied_segments_on_the_disk() {
    with_timer(Timer::LogTick, 100, async {
        let (node, mut client, _store) =
            start(1, "log.message.timestamp.after.max.ms=9223372036854775807\n").await;
        configure(&mut client, &[("local.retention.bytes", "-1"), ("local.retention.ms", "1")]).await;
        write_at(&mut client, 0, 41, ottla_runtime::clock::now() + 365 * 24 * 3_600_000).await;
        write(&mut client, 0, 42..50).await;
        await_local_start(&mut client, 50).await;
        check_log(&mut client, 0..50).await;
        node.running.stop().await;
    });
}
