//! Replicas that return to a tier which has changed while their broker was down.

use ottla_commit_log::names;

use super::lost_objects::Removed;
use super::*;
use crate::requests::{create_assigned, delete_records};
use crate::timers::with_timer;

/// Three nodes with the tiered topic `t`. Node 2 can stop without affecting the quorum or the tier's metadata.
struct Fixture {
    cluster: Cluster,
    store: Arc<MemoryStore>,
    /// A client of the leader.
    client: Client,
}

impl Fixture {
    async fn start(replicas: &[i32], local_retention_bytes: &str) -> Self {
        let store = MemoryStore::new();
        let extra = format!(
            "{CONFIGS}rlmm.config.remote.log.metadata.topic.replication.factor=3\nbroker.session.timeout.ms=20000\n\
             controller.quorum.fetch.timeout.ms=10000\nreplica.fetch.backoff.ms=50\n"
        );
        let cluster = Cluster::start_in(3, environment(&store), &extra).await;
        let mut client = connect(&cluster, replicas[0] as usize).await;
        let configs = [TIERED[0], TIERED[1], ("local.retention.bytes", local_retention_bytes), TIERED[3]];
        assert_eq!(
            client.send(&create_assigned("t", &[replicas], &configs), 7).await.topics[0].error_code,
            0
        );
        until_async(async || list(&mut client, LATEST_TIERED).await.is_ok()).await;
        Self { cluster, store, client }
    }

    /// Returns the problem that node 2 reports for its replica.
    fn problem(&self) -> Option<String> {
        self.cluster.node(2).node.broker().tiering.as_ref().unwrap().statuses().pop()?.problem
    }

    /// Waits until node 2 has committed the offsets below `end`, and returns its first local offset.
    async fn await_follower(&self, end: i64) -> i64 {
        let partitions = &self.cluster.node(2).node.broker().partitions;
        let replica = || partitions.by_name("t", 0).ok().filter(|it| it.view().high_watermark().0 == end);
        until_async(async || replica()).await.view().local_start_offset().0
    }
}

#[test]
fn follower_with_a_gap_starts_from_the_tier_if_its_leader_has_those_offsets_only_there() {
    with_timer(Timer::LogTick, 100, async {
        let mut fixture = Fixture::start(&[1, 2], "-1").await;
        write(&mut fixture.client, 0, 0..13).await;
        fixture.cluster.stop(2).await;
        // A power failure has emptied a segment that was not synced, and has spared the later ones.
        let data = fixture.cluster.dir.path().join("2");
        let checkpoints = ["recovery-point-offset-checkpoint", "replication-offset-checkpoint"];
        for name in checkpoints.into_iter().chain([".kafka_cleanshutdown", names::CHECKS]) {
            std::fs::remove_file(data.join(name)).unwrap();
        }
        std::fs::write(data.join("t-0/00000000000000000004.log"), []).unwrap();
        configure(&mut fixture.client, &[("local.retention.bytes", "1")]).await;
        await_local_start(&mut fixture.client, 12).await;

        fixture.cluster.launch(2).await;
        assert_eq!(fixture.await_follower(13).await, 12);
        fixture.cluster.stop_all().await;
    });
}

/// Starts node 2 after the store has lost the segment that precedes the leader's first local one.
async fn return_after_a_lost_segment(local_retention_bytes: &str, local_start: i64) -> Fixture {
    let mut fixture = Fixture::start(&[1, 2], local_retention_bytes).await;
    fixture.cluster.stop(2).await;
    write(&mut fixture.client, 0, 0..41).await;
    until_async(async || list(&mut fixture.client, LATEST_TIERED).await == Ok(39)).await;
    await_local_start(&mut fixture.client, local_start).await;
    Removed::from(&fixture.store, local_start - 4, "");
    fixture.cluster.launch(2).await;
    fixture
}

#[test]
fn follower_starts_after_the_newest_segment_if_an_earlier_one_is_lost() {
    with_timer(Timer::LogTick, 100, async {
        let mut fixture = return_after_a_lost_segment("20000", 20).await;
        assert_eq!((fixture.await_follower(41).await, fixture.problem()), (40, None));
        fixture.cluster.stop_all().await;
    });
}

#[test]
fn follower_without_a_segment_to_start_after_names_the_deletion_that_lets_it_start() {
    with_timer(Timer::TierFailure, 100, async {
        let mut fixture = return_after_a_lost_segment("1", 40).await;
        let command = "`ottla records delete t:0 --before 40`";
        until_async(async || fixture.problem().is_some_and(|it| it.contains(command))).await;
        fixture.client.send(&delete_records("t", 40), 2).await;
        assert_eq!(fixture.await_follower(41).await, 40);
        until_async(async || fixture.problem().is_none()).await;
        fixture.cluster.stop_all().await;
    });
}

#[test]
fn records_that_retention_has_deleted_while_tiering_was_off_are_no_hole_after_a_restart() {
    with_timer(Timer::LogTick, 100, async {
        let mut fixture = Fixture::start(&[2], "1").await;
        write(&mut fixture.client, 0, 0..9).await;
        await_local_start(&mut fixture.client, 8).await;
        // The former segments outlast the time without tiering.
        fixture.store.set_faults(|action, key| Fault {
            outcome: if action == "delete" && key.starts_with("t-") {
                Outcome::Fail
            } else {
                Outcome::Succeed
            },
            ..Fault::default()
        });
        let off = [("remote.storage.enable", "false"), ("remote.log.delete.on.disable", "true")];
        configure(&mut fixture.client, &[off[0], off[1], ("retention.bytes", "2000")]).await;
        until_async(async || list(&mut fixture.client, EARLIEST).await == Ok(8)).await;
        write(&mut fixture.client, 0, 9..19).await;
        until_async(async || list(&mut fixture.client, EARLIEST).await == Ok(16)).await;

        fixture.cluster.stop(2).await;
        configure(&mut connect(&fixture.cluster, 1).await, &[TIERED[0], ("retention.bytes", "-1")]).await;
        fixture.cluster.launch(2).await;
        let mut client = connect(&fixture.cluster, 2).await;
        until_async(async || list(&mut client, LATEST_TIERED).await.is_ok()).await;
        check_log(&mut client, 16..19).await;
        assert_eq!(fixture.problem(), None);
        fixture.cluster.stop_all().await;
    });
}
