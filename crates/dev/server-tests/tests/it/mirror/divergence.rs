//! Sources that no longer match their mirror, compaction, and tiers.

use std::sync::Arc;

use ottla_poll::until_async;
use ottla_record::BatchBuilder;
use ottla_runtime::clock;
use ottla_store::MemoryStore;
use ottla_timers::Timer;

use super::{MIRRORING, Pair, Site, large};
use crate::node::TestNode;
use crate::tiering::{self, TIERED, await_local_start};
use crate::timers::with_timer;

pub const CLEANER: &str = "log.cleaner.backoff.ms=20\n";
pub const COMPACTED: [(&str, &str); 3] =
    [("cleanup.policy", "compact"), ("min.cleanable.dirty.ratio", "0"), ("internal.segment.bytes", "100")];

#[tokio::test(flavor = "multi_thread")]
async fn shorter_or_diverged_source_fails_the_partition_and_deletes_nothing_until_it_is_aligned() {
    let Pair { source, destination, nodes: _nodes } = Pair::start("").await;
    source.create(&[]).await.unwrap();
    source.write("a bc d").await;
    // Without the source's topic id, a new epoch has only the records to go by.
    destination.create_mirrored().await;
    destination.await_end(4).await;
    for (words, text) in
        [("v", "has lost records"), ("v wx", "has lost records"), ("v wx y z", "has diverged")]
    {
        destination.enter("PAUSED").await;
        source.recreate(words).await;
        source.delete_records(1).await;
        destination.enter("MIRRORING").await;
        let report = destination.await_error(text).await;
        assert_eq!((report.is_failed, report.source_end_offset, report.lag_ms), (true, -1, -1));
        assert_eq!(destination.words(0).await, "a bc d");
    }

    // It stays failed when the evidence has been deleted.
    source.write("p q").await;
    source.delete_records(6).await;
    let deleted_at = clock::now().0;
    assert!(
        destination
            .await_report(|it| it.last_known_source_end_offset == 7 && it.last_response_time_ms > deleted_at)
            .await
            .is_failed
    );
    assert_eq!(destination.words(0).await, "a bc d");
    assert_eq!(destination.preview().await.alignment_offset, 0);
    destination.realign().await;
    assert_eq!(destination.await_end(7).await.log_start_offset, 6);
    assert_eq!(destination.words(6).await, "q");
}

#[tokio::test(flavor = "multi_thread")]
async fn recreated_source_is_not_even_aligned_with_until_its_id_is_accepted() {
    let pair = Pair::start("").await;
    let Pair { source, destination, .. } = &pair;
    pair.mirror(&[]).await;
    source.write("a b c").await;
    source.delete_records(2).await;
    destination.await_report(|it| (it.log_start_offset, it.high_watermark) == (2, 3)).await;
    let id = source.recreate("w x y z").await.to_string();
    assert!(destination.await_error("was re-created").await.is_failed);
    destination.enter("LOG_ALIGNMENT").await;
    let report = destination.await_error("was re-created").await;
    assert_eq!((report.is_step_done, destination.words(2).await), (false, "c".into()));

    destination.configure(&[("mirror.source.topic.id", &id)]).await.unwrap();
    destination.realign().await;
    destination.await_end(4).await;
    assert_eq!(destination.words(0).await, "w x y z");
}

#[tokio::test(flavor = "multi_thread")]
async fn another_cluster_at_the_address_of_the_source_is_not_copied() {
    let pair = Pair::start("").await;
    let Pair { source, destination, .. } = &pair;
    pair.mirror(&[]).await;
    destination.await_end(0).await;
    destination.configure_mirror(&[("bootstrap.servers", &destination.address.to_string())]).await.unwrap();
    let report = destination.await_error(&format!("belongs to cluster {}", destination.cluster_id)).await;
    assert!(report.is_failed);
    destination.create_mirror(source, &[]).await;
    source.write("a").await;
    assert!(!destination.await_end(1).await.is_failed);
}

#[tokio::test(flavor = "multi_thread")]
async fn compacted_source_is_copied_with_its_gaps_and_matches_a_batch_that_has_lost_records() {
    let Pair { source, destination, nodes: _nodes } = Pair::start(CLEANER).await;
    source.create(&COMPACTED).await.unwrap();
    source.write("a bc").await;
    destination.create_mirrored().await;
    destination.await_end(3).await;
    destination.enter("PAUSED").await;
    source.write("d d c e").await;
    until_async(async || (source.words(0).await == "a b d c e").then_some(())).await;
    destination.enter("MIRRORING").await;
    destination.await_end(7).await;
    assert_eq!(destination.words(0).await, "a bc d c e");
    assert_eq!(destination.batches(3).await[0].header.base_offset.0, 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn mirror_that_has_missed_a_tombstone_fails_and_is_copied_again() {
    miss_a_tombstone(&[
        ("cleanup.policy", "compact"),
        ("mirror.caught.up.timestamp", &clock::now().0.to_string()),
    ])
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn mirror_that_has_missed_a_tombstone_fails_although_it_does_not_know_of_the_compaction() {
    miss_a_tombstone(&[]).await;
}

async fn miss_a_tombstone(own: &[(&str, &str)]) {
    let Pair { source, destination, nodes: _nodes } = Pair::start(CLEANER).await;
    let brief = [("delete.retention.ms", "1")];
    source.create(&[&COMPACTED[..], &brief].concat()).await.unwrap();
    source.write("a b").await;
    destination.create(&[&MIRRORING[..], &brief, own].concat()).await.unwrap();
    destination.await_end(2).await;
    // A mirror that keeps up is not stale, however old the timestamp is.
    source.write("c").await;
    destination.await_end(3).await;

    destination.enter("PAUSED").await;
    let mut tombstone = BatchBuilder::default();
    tombstone.append(clock::now(), Some(b"a"), None);
    source.produce(tombstone.build()).await.unwrap();
    let mut end = 4;
    while source.words(0).await.contains(['a', '-']) {
        source.write("z").await;
        end += 1;
    }
    destination.enter("MIRRORING").await;
    assert!(destination.await_error("delete.retention.ms").await.is_failed);
    assert_eq!(destination.words(0).await, "a b c");
    // A longer period does not bring the tombstone back.
    destination.configure(&[("delete.retention.ms", "3600000")]).await.unwrap();
    assert_eq!(destination.realign().await.log_end_offset, 0);
    destination.await_end(end).await;
    assert!(destination.words(0).await.trim_start().starts_with("b c"));
}

async fn write_large(site: &Site, count: usize, bytes: usize) {
    for _ in 0..count {
        site.produce(large(bytes)).await.unwrap();
    }
}

#[test]
fn tiered_source_is_mirrored_into_a_tier_that_a_cut_replaces() {
    with_timer(Timer::LogTick, 100, async {
        let stores = [(); 2].map(|()| Arc::<MemoryStore>::default());
        let start = |store| TestNode::start_in(tiering::environment(store), tiering::CONFIGS);
        let (source, destination) = tokio::join!(start(&stores[0]), start(&stores[1]));
        let Pair { source, destination, nodes } = Pair::of([source, destination]).await;
        source.create(&TIERED).await.unwrap();
        write_large(&source, 13, 1000).await;
        await_local_start(&mut source.client().await, 12).await;
        destination.create(&[&MIRRORING[..], &TIERED].concat()).await.unwrap();
        destination.await_end(13).await;
        await_local_start(&mut destination.client().await, 12).await;

        // A cut after the tier keeps it.
        destination.stop().await;
        destination.write("y").await;
        assert_eq!(destination.realign().await.log_end_offset, 13);

        destination.stop().await;
        write_large(&destination, 8, 999).await;
        await_local_start(&mut destination.client().await, 16).await;
        write_large(&source, 4, 1000).await;
        let handle = nodes[1].running.node.broker().partitions.by_name("t", 0).unwrap();
        let tier = handle.remote().unwrap().tier().unwrap();
        let old: Vec<_> = tier.segments_from(Default::default()).iter().map(|it| it.id.to_string()).collect();
        let has_old = || stores[1].keys().iter().any(|key| old.iter().any(|id| key.contains(id)));
        assert!(has_old());
        assert_eq!(destination.preview().await.alignment_offset, 0);
        assert_eq!(destination.realign().await.log_end_offset, 0);
        destination.await_end(17).await;
        await_local_start(&mut destination.client().await, 16).await;
        until_async(async || (!has_old()).then_some(())).await;
        let payloads =
            async |site: &Site| site.batches(0).await.iter().map(|it| it.payload()).collect::<Vec<_>>();
        assert!(payloads(&destination).await == payloads(&source).await);
    });
}
