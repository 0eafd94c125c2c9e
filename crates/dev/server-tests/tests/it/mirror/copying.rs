//! The copy of records and of the log start offset, its lag, and the rejection of other writes.

use ottla_model::ErrorCode;
use ottla_poll::until_async;
use ottla_protocol::api::add_partitions_to_txn::{AddPartitionsToTxnRequest, AddPartitionsToTxnTopic};
use ottla_record::control::TransactionResult;
use ottla_record::{BatchBuilder, Codec, Compression};
use tokio::time::Instant;

use super::{MIRRORING, Pair, Site, batch, large, of_producer};
use crate::metrics::{HTTP, check_documented, scrape, value};
use crate::requests::fetch_committed;
use crate::requests::transactions::{Producer, error, write_marker};

const LABELS: &str = r#"{mirror="m",topic="t",partition="0"}"#;

#[tokio::test(flavor = "multi_thread")]
async fn batches_keep_everything_but_their_epoch_and_producer_id_even_above_the_size_limit() {
    let Pair { source, destination, nodes: _nodes } = Pair::start("").await;
    source.create(&[("max.message.bytes", "4000000")]).await.unwrap();
    source.produce(batch(BatchBuilder::new(Compression::of(Codec::Zstd)), "abc")).await.unwrap();
    source.produce(large(3 << 20)).await.unwrap();
    destination.create(&[&MIRRORING[..], &[("max.message.bytes", "1000")]].concat()).await.unwrap();
    destination.await_end(4).await;
    destination.enter("PAUSED").await;
    source.produce(batch(of_producer(0, 0), "de")).await.unwrap();
    destination.enter("MIRRORING").await;
    assert_eq!(destination.await_end(6).await.lag_ms, 0);

    let (ours, theirs) = (destination.batches(0).await, source.batches(0).await);
    assert_eq!(ours.iter().map(|it| it.header.leader_epoch.0).collect::<Vec<_>>(), [0, 0, 2]);
    assert!(ours[..2] == theirs[..2] && ours[2].payload() == theirs[2].payload());
    assert!(ours[2].header.producer_id.0 >= 1 << 40);
}

#[tokio::test(flavor = "multi_thread")]
async fn mirror_topic_rejects_writes_and_acknowledges_markers_without_appending() {
    let pair = Pair::start("").await;
    let Pair { source, destination, .. } = &pair;
    pair.mirror(&[]).await;
    source.write("a").await;
    destination.await_end(1).await;

    for builder in [BatchBuilder::default(), of_producer(1, 0), of_producer(1, 0).transactional()] {
        assert_eq!(destination.produce(batch(builder, "x")).await, Err(ErrorCode::PolicyViolation));
    }
    assert_eq!(destination.delete_records(1).await, ErrorCode::PolicyViolation);
    let addition = AddPartitionsToTxnRequest {
        v3_and_below_transactional_id: "x".into(),
        v3_and_below_topics: vec![AddPartitionsToTxnTopic { name: "t".into(), partitions: vec![0] }],
        ..Default::default()
    };
    let added = destination.send(&addition, 3).await.results_by_topic_v3_and_below;
    assert_eq!(error(added[0].results_by_partition[0].partition_error_code), ErrorCode::PolicyViolation);
    let marker = Producer::new(1, 0).marker("t", TransactionResult::Commit);
    assert_eq!(write_marker(&mut destination.client().await, marker).await, ErrorCode::None);

    source.write("b").await;
    destination.await_end(2).await;
    assert_eq!(destination.words(0).await, "a b");
    destination.enter("STOPPING").await;
    assert_eq!(destination.produce(large(1)).await, Err(ErrorCode::NotEnoughReplicas));
}

#[tokio::test(flavor = "multi_thread")]
async fn log_start_follows_the_source_without_new_records_and_past_the_local_end() {
    let pair = Pair::start(HTTP).await;
    let Pair { source, destination, nodes } = &pair;
    pair.mirror(&[]).await;
    source.write("abc de").await;
    destination.await_end(5).await;
    source.delete_records(1).await;
    destination.await_report(|it| it.log_start_offset == 1).await;

    // In a new epoch, with nothing left to compare.
    destination.enter("PAUSED").await;
    source.delete_records(5).await;
    destination.enter("MIRRORING").await;
    assert_eq!(destination.await_report(|it| it.log_start_offset == 5).await.skipped_offsets, 0);

    // Past the local end, and inside a batch.
    destination.enter("PAUSED").await;
    source.write("fg hij k").await;
    source.delete_records(8).await;
    destination.enter("MIRRORING").await;
    let report = destination.await_end(11).await;
    assert_eq!((report.log_start_offset, report.skipped_offsets), (8, 3));
    assert_eq!(destination.words(8).await, "hij k");
    let page = scrape(&nodes[1].running).await;
    assert_eq!(value(&page, &format!("ottla_mirror_skipped_offsets_total{LABELS}")), 3.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_is_off_until_the_topic_is_stopped() {
    let Pair { source, destination, nodes } = Pair::start("").await;
    source.create(&[]).await.unwrap();
    destination
        .create(&[&MIRRORING[..], &[("retention.ms", "7"), ("retention.bytes", "9")]].concat())
        .await
        .unwrap();
    destination.await_end(0).await;
    let handle = nodes[1].running.node.broker().partitions.by_name("t", 0).unwrap();
    let retention = async || {
        handle.run(|it| Ok((it.log.config().retention_ms, it.log.config().retention_bytes))).await.unwrap()
    };
    assert_eq!(retention().await, (-1, -1));
    destination.stop().await;
    until_async(async || (retention().await == (7, 9)).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lag_is_unknown_before_the_first_fetch_and_while_the_source_is_down() {
    let Pair { source, destination, nodes: [source_node, node] } = Pair::start(HTTP).await;
    let has_lag = async || scrape(&node.running).await.contains("\nottla_mirror_lag_");
    destination.create_mirrored().await;
    let report = destination.await_error("does not have the partition").await;
    assert_eq!((report.source_end_offset, report.lag_ms, report.is_failed), (-1, -1, false));
    assert!(!has_lag().await);

    source.create(&[]).await.unwrap();
    source.write("ab").await;
    destination.await_end(2).await;
    let page = scrape(&node.running).await;
    check_documented(&page);
    for series in [
        format!("lag_records{LABELS}"),
        format!("lag_seconds{LABELS}"),
        r#"failed_partitions{mirror="m"}"#.into(),
    ] {
        assert_eq!(value(&page, &format!("ottla_mirror_{series}")), 0.0, "{series}");
    }

    // It returns on another port.
    let source_node = source_node.restart(|| ()).await;
    let report = destination.await_report(|it| it.error.is_some()).await;
    assert_eq!((report.source_end_offset, report.last_known_source_end_offset, report.lag_ms), (-1, 2, -1));
    assert!(!has_lag().await);
    let source = Site::of(&source_node.running);
    destination.create_mirror(&source, &[]).await;
    source.write("c").await;
    destination.await_end(3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn throttled_mirror_reports_its_lag_and_catches_up_when_the_throttle_is_removed() {
    let Pair { source, destination, nodes: _nodes } = Pair::start("mirror.num.replica.fetchers=2\n").await;
    source.create(&[]).await.unwrap();
    for _ in 0..40 {
        source.produce(large(10_000)).await.unwrap();
    }
    destination.alter((4, ""), &[("mirror.replication.throttled.rate", "40000")]).await.unwrap();
    let began = Instant::now();
    destination.create_mirrored().await;
    let report = destination.await_report(|it| it.high_watermark >= 3).await;
    assert!(report.high_watermark as f64 <= 1.0 + 4.0 * began.elapsed().as_secs_f64(), "{report:?}");
    assert!(report.high_watermark == 40 || report.source_end_offset == 40 && report.lag_ms > 0, "{report:?}");
    destination.alter((4, ""), &[("mirror.replication.throttled.rate", "")]).await.unwrap();
    destination.await_end(40).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn backlog_of_many_partitions_is_copied_in_order_through_small_responses() {
    const PARTITIONS: i32 = 6;
    let Pair { source, destination, nodes: _nodes } =
        Pair::start(&format!("num.partitions={PARTITIONS}\n")).await;
    source.create(&[]).await.unwrap();
    // Some batches exceed a whole response, and others are cut off by its limit.
    for (index, kib) in (0..PARTITIONS).flat_map(|index| [1, 30, 200, 45, 2].map(|kib| (index, kib))) {
        source.produce_to(index, large((kib << 10) + index as usize)).await.unwrap();
    }
    destination.configure_mirror(&[("fetch.max.bytes", "65536")]).await.unwrap();
    destination.create_mirrored().await;
    until_async(async || {
        let partitions = destination.describe().await.topics.pop()?.partitions;
        (partitions.iter().filter(|it| it.high_watermark == 5).count() == PARTITIONS as usize).then_some(())
    })
    .await;
    for index in 0..PARTITIONS {
        let request = fetch_committed(index, 0, 0);
        let (ours, theirs) = tokio::join!(destination.send(&request, 12), source.send(&request, 12));
        assert!(ours == theirs, "partition {index} differs");
    }
}
