//! A leader that starts while the partition of the tier's metadata has no leader.

use ottla_model::LeaderEpoch;
use ottla_tier::SegmentObject::{Indexes, Log, Manifest};

use super::unfinished::store_second_copy;
use super::*;
use crate::requests::{create_assigned, produce_to};

/// Runs a test in which a new leader does not wait for the catalog, and reports a failed check at once.
fn without_waits(test: impl Future<Output = ()>) {
    let _timer = Timer::TierCatalog.set_ms(0);
    with_timer(Timer::TierFailure, 0, test);
}

/// Returns three nodes, of which only node 3 is running. Node 1 has the only replica of `t`, with the offsets 0 to 7 in
/// the tier and 8 on its disk. Node 2 has the only replica of the catalog.
async fn stopped_cluster(store: &Arc<MemoryStore>) -> Cluster {
    let extra =
        format!("{CONFIGS}broker.session.timeout.ms=20000\ncontroller.quorum.fetch.timeout.ms=10000\n");
    let mut cluster = Cluster::start_in(3, environment(store), &extra).await;
    let mut client = connect(&cluster, 1).await;
    let metadata = create_assigned(METADATA_TOPIC, &[&[2]], &[("retention.ms", "-1")]);
    for request in [metadata, create_assigned("t", &[&[1]], &TIERED)] {
        assert_eq!(client.send(&request, 7).await.topics[0].error_code, 0);
    }
    until_async(async || list(&mut client, LATEST_TIERED).await.is_ok()).await;
    write(&mut client, 0, 0..9).await;
    await_local_start(&mut client, 8).await;
    for node in [2, 1] {
        cluster.stop(node).await;
    }
    cluster
}

/// Returns whether node 1 serves `t`.
fn is_serving(cluster: &Cluster) -> bool {
    cluster.node(1).node.broker().partitions.by_name("t", 0).is_ok_and(|it| it.leader_epoch().is_some())
}

/// Returns whether node 1 reports a problem of `t` that contains `text`.
fn reports(cluster: &Cluster, text: &str) -> bool {
    let status = cluster.node(1).node.broker().tiering.as_ref().unwrap().statuses().pop();
    status.and_then(|it| it.problem).is_some_and(|it| it.contains(text))
}

#[test]
fn leader_waits_for_the_catalog_if_the_store_is_ahead_in_an_epoch_that_is_not_earlier() {
    without_waits(async {
        let store = MemoryStore::new();
        let mut cluster = stopped_cluster(&store).await;
        // Nodes that return from an older copy find such a segment, from a leader epoch that they will use again.
        store_second_copy(&store, 4, &[Log, Indexes, Manifest], |segment| {
            (segment.start, segment.end) = (Offset(12), Offset(16));
            segment.epochs = vec![(LeaderEpoch(100), Offset(12))];
        });
        cluster.launch(1).await;
        until_async(async || is_serving(&cluster) || reports(&cluster, "cannot be compared")).await;
        assert!(!is_serving(&cluster), "the leader would reuse the offsets of the store's segment");

        // The catalog does not list the segment either, so the wait ends in a conflict.
        cluster.launch(2).await;
        until_async(async || reports(&cluster, "conflicts with the store's")).await;
        let response = connect(&cluster, 1).await.send(&produce_to("t"), 11).await;
        assert_ne!(response.responses[0].partition_responses[0].error_code, 0);
        cluster.stop_all().await;
    });
}

#[test]
fn leader_accepts_writes_without_the_catalog_if_the_store_agrees_with_its_log() {
    without_waits(async {
        let mut cluster = stopped_cluster(&MemoryStore::new()).await;
        cluster.launch(1).await;
        until_async(async || is_serving(&cluster)).await;
        write(&mut connect(&cluster, 1).await, 0, 9..10).await;
        cluster.stop_all().await;
    });
}
