//! What a leader has found out outlasts it, and nothing counts as equal or as lost without evidence.

use ottla_model::Millis;
use ottla_poll::until_async;
use ottla_record::BatchBuilder;
use ottla_runtime::clock;

use super::divergence::{CLEANER, COMPACTED};
use super::{MIRRORING, Pair, Site, batch, of_producer};

/// Writes a batch for each letter, with bytes that depend on nothing else.
async fn write_fixed(site: &Site, letters: &str) {
    for letter in letters.bytes() {
        let mut builder = BatchBuilder::default();
        builder.append(Millis(1), Some(&[letter]), Some(&[letter]));
        site.produce(builder.build()).await.unwrap();
    }
}

/// Mirrors `a b c d`, and pauses while the source replaces the last two records with `x y`.
async fn diverge(Pair { source, destination, .. }: &Pair) {
    source.create(&COMPACTED).await.unwrap();
    write_fixed(source, "abcd").await;
    destination.create_mirrored().await;
    destination.await_end(4).await;
    destination.enter("PAUSED").await;
    source.recreate("").await;
    source.configure(&COMPACTED).await.unwrap();
    write_fixed(source, "abxy").await;
}

/// Overwrites keys until the source has no batch at these offsets.
async fn compact_away(source: &Site, words: &str, offsets: &[i64]) {
    while source.batches(0).await.iter().any(|it| offsets.contains(&it.header.base_offset.0)) {
        source.write(words).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn divergence_outlasts_a_pause_and_a_restart_after_the_source_has_compacted_it_away() {
    let pair = Pair::start(CLEANER).await;
    diverge(&pair).await;
    let Pair { source, destination, nodes: [_source, node] } = pair;
    destination.enter("MIRRORING").await;
    destination.await_report(|it| it.is_failed).await;
    compact_away(&source, "x y", &[2, 3]).await;
    assert!(destination.enter("PAUSED").await.is_failed);
    destination.enter("MIRRORING").await;

    let node = node.restart(|| ()).await;
    let (destination, restarted_at) = (Site::of(&node.running), clock::now().0);
    let report = destination.await_report(|it| it.last_response_time_ms >= restarted_at).await;
    assert!(report.is_failed && report.error.unwrap().contains("batch at offset 3 differs"));
    assert_eq!(destination.words(0).await, "a b c d");

    destination.realign().await;
    let report = destination.await_report(|it| it.source_end_offset == it.high_watermark).await;
    assert!(!report.is_failed && !destination.words(0).await.contains(['c', 'd']));
}

#[tokio::test(flavor = "multi_thread")]
async fn earlier_batch_is_compared_if_the_source_no_longer_has_the_last() {
    let pair = Pair::start(CLEANER).await;
    diverge(&pair).await;
    compact_away(&pair.source, "y", &[3]).await;
    pair.destination.enter("MIRRORING").await;
    let report = pair.destination.await_report(|it| it.is_failed || it.source_end_offset >= 0).await;
    assert!(report.error.is_some_and(|it| it.contains("batch at offset 2 differs")));
    assert_eq!(pair.destination.words(0).await, "a b c d");
}

#[tokio::test(flavor = "multi_thread")]
async fn equal_last_batch_removes_the_stored_failure() {
    let pair = Pair::start("").await;
    diverge(&pair).await;
    let Pair { source, destination, nodes } = &pair;
    let stored =
        || nodes[1].running.node.broker().image().configs.topic("t").get("mirror.status.failed").cloned();
    destination.enter("MIRRORING").await;
    until_async(async || stored().filter(|it| &**it == "0:diverged:3")).await;
    source.recreate("").await;
    write_fixed(source, "abcd").await;
    destination.enter("PAUSED").await;
    destination.enter("MIRRORING").await;
    assert!(!destination.await_end(4).await.is_failed);
    until_async(async || stored().is_none_or(|it| it.is_empty()).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn compacted_topic_that_was_behind_for_long_continues_if_the_source_has_no_gap() {
    let Pair { source, destination, nodes: _nodes } = Pair::start("").await;
    let configs = [("cleanup.policy", "compact"), ("delete.retention.ms", "0")];
    source.create(&configs).await.unwrap();
    source.write("a b").await;
    destination
        .create(&[&MIRRORING[..], &configs, &[("mirror.caught.up.timestamp", "1")]].concat())
        .await
        .unwrap();
    destination.await_end(2).await;
    destination.enter("PAUSED").await;
    source.write("c").await;
    assert_eq!(destination.preview().await.alignment_offset, 2);
    destination.enter("MIRRORING").await;
    assert!(!destination.await_report(|it| it.is_failed || it.high_watermark == 3).await.is_failed);
}

#[tokio::test(flavor = "multi_thread")]
async fn skipped_offsets_and_aborted_transactions_outlast_a_restart() {
    let pair = Pair::start("").await;
    pair.mirror(&[]).await;
    let Pair { source, destination, nodes: [_source, node] } = pair;
    source.write("a").await;
    destination.await_end(1).await;
    destination.enter("PAUSED").await;
    source.write("b c d").await;
    source.delete_records(3).await;
    source.produce(batch(of_producer(1, 0).transactional(), "e")).await.unwrap();
    destination.enter("MIRRORING").await;
    let open = destination.await_end(5).await.open_transactions;
    destination.enter("STOPPING").await;
    destination.await_report(|it| it.is_step_done).await;

    let node = node.restart(|| ()).await;
    let report = Site::of(&node.running).await_report(|it| it.is_step_done).await;
    assert_eq!((report.skipped_offsets, open.len(), report.aborted_transactions), (2, 1, open));
}
