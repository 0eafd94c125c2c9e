//! Mirror topics with several replicas.

use ottla_poll::until_async;

use super::{ALIGNING, MIRRORING, Site, UNVERIFIED, batch, of_producer};
use crate::cluster::{Cluster, Voters};
use crate::node::TestNode;

const CONFIGS: &str = "default.replication.factor=3\nmin.insync.replicas=2\nreplica.fetch.wait.max.ms=100\n\
    controller.quorum.fetch.timeout.ms=10000\nbroker.session.timeout.ms=20000\n";

/// Waits for a running leader of the partition.
async fn leader(cluster: &Cluster) -> (usize, Site) {
    let leads = |(node, running): (usize, &ottla_server::node::RunningNode)| {
        let handle = running.node.broker().partitions.by_name("t", 0).ok()?;
        handle.leadership().leads.then(|| (node, Site::of(running)))
    };
    until_async(async || cluster.running().find_map(leads)).await
}

/// Waits until every running replica is in sync, and has committed the log from `start` to `end`.
async fn await_replicas(cluster: &Cluster, start: i64, end: i64) {
    let has_log = |(_, running): (usize, &ottla_server::node::RunningNode)| {
        let handle = running.node.broker().partitions.by_name("t", 0).unwrap();
        let view = handle.view();
        [view.log_start_offset().0, view.high_watermark().0, view.log_end_offset().0] == [start, end, end]
            && handle.replicas.load().in_sync.len() == cluster.running().count()
    };
    until_async(async || cluster.running().all(has_log).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_follow_the_copy_its_cuts_and_its_markers_through_leader_changes() {
    let (source_node, mut cluster) =
        tokio::join!(TestNode::start(UNVERIFIED), Cluster::start(3, Voters::Static, CONFIGS));
    let (source, any) = (Site::of(&source_node.running), Site::of(cluster.node(1)));
    source.create(&[]).await.unwrap();
    source.write("ab c").await;
    any.create_mirror(&source, &[]).await;
    any.create(&ALIGNING).await.unwrap();
    let (first, site) = leader(&cluster).await;
    site.realign().await;
    site.await_end(3).await;

    // A new leader continues, and takes the log start offset from the source.
    cluster.stop(first).await;
    source.delete_records(1).await;
    source.produce(batch(of_producer(1, 0).transactional(), "d")).await.unwrap();
    let (_, site) = leader(&cluster).await;
    site.await_end(4).await;
    cluster.launch(first).await;
    await_replicas(&cluster, 1, 4).await;

    // The marker is on all replicas when the step is done. One of them then misses a cut.
    let (second, site) = leader(&cluster).await;
    assert_eq!(site.stop().await.high_watermark, 5);
    site.write("xy z").await;
    await_replicas(&cluster, 1, 8).await;
    let absent = second % 3 + 1;
    cluster.stop(absent).await;
    source.write("efg hi j").await;
    assert_eq!(site.realign().await.log_end_offset, 4);
    site.await_end(10).await;
    cluster.launch(absent).await;
    await_replicas(&cluster, 1, 10).await;
    for (_, running) in cluster.running() {
        assert_eq!(Site::of(running).words(1).await, "ab c d efg hi j");
    }

    // The source's log starts inside a batch after the local end.
    let (_, site) = leader(&cluster).await;
    site.enter("PAUSED").await;
    source.write("k lmn o").await;
    source.delete_records(12).await;
    site.enter("MIRRORING").await;
    await_replicas(&cluster, 12, 15).await;

    // The log is copied anew from a lower offset.
    site.enter("PAUSED").await;
    source.recreate("p q").await;
    site.enter("MIRRORING").await;
    site.realign().await;
    await_replicas(&cluster, 0, 2).await;
    for (_, running) in cluster.running() {
        assert_eq!(Site::of(running).words(0).await, "p q");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn copy_waits_with_a_known_lag_while_the_isr_is_below_its_minimum() {
    let (source_node, mut cluster) =
        tokio::join!(TestNode::start(""), Cluster::start(3, Voters::Static, CONFIGS));
    let (source, any) = (Site::of(&source_node.running), Site::of(cluster.node(1)));
    source.create(&[]).await.unwrap();
    source.write("a").await;
    any.create_mirror(&source, &[]).await;
    any.create(&[&MIRRORING[..], &[("min.insync.replicas", "3")]].concat()).await.unwrap();
    let (node, site) = leader(&cluster).await;
    site.await_end(1).await;
    cluster.stop(node % 3 + 1).await;
    site.await_error("min.insync.replicas").await;
    source.write("bc").await;
    let report = site.await_report(|it| it.source_end_offset == 3).await;
    assert!(report.log_end_offset == 1 && report.lag_ms > 0 && !report.is_failed, "{report:?}");
    cluster.launch(node % 3 + 1).await;
    assert_eq!(site.await_end(3).await.error, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn partition_says_why_it_cannot_stop_and_accepts_writes_before_its_topic_is_stopped() {
    let (source_node, mut cluster) =
        tokio::join!(TestNode::start(UNVERIFIED), Cluster::start(3, Voters::Static, CONFIGS));
    let (source, any) = (Site::of(&source_node.running), Site::of(cluster.node(1)));
    source.create(&[]).await.unwrap();
    source.produce(batch(of_producer(1, 0).transactional(), "a")).await.unwrap();
    any.create_mirror(&source, &[]).await;
    any.create(&[&MIRRORING[..], &[("min.insync.replicas", "3")]].concat()).await.unwrap();
    let (node, site) = leader(&cluster).await;
    site.await_end(1).await;
    cluster.stop(node % 3 + 1).await;
    site.enter("STOPPING").await;
    assert!(!site.await_error("the end of the log cannot be committed").await.is_step_done);
    cluster.launch(node % 3 + 1).await;
    let epoch = site.await_report(|it| it.is_step_done).await.leader_epoch;

    site.configure(&[("mirror.status.writable", "0")]).await.unwrap();
    site.await_report(|it| it.leader_epoch > epoch).await;
    site.write("b").await;
    let (_, message) = site.configure(&[("mirror.status.writable", "1")]).await.unwrap_err();
    assert_eq!(message, "Partition 0 of topic t accepts writes already.");
    assert_eq!(site.enter("STOPPED").await.leader_epoch, epoch + 1);
}
