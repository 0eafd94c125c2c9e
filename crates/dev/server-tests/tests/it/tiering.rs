//! Tests tiered storage through a broker's APIs, with a store in memory or a directory.

mod backups;
mod evidence;
mod lost_objects;
mod metadata;
mod offline_catalog;
mod ownership;
mod returns;
mod transfers;
mod unfinished;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use ottla_model::{ErrorCode, Millis, Offset};
use ottla_poll::until_async;
use ottla_protocol::Records;
use ottla_protocol::api::diagnose::{DiagnoseRequest, NextRecordQuery};
use ottla_protocol::api::fetch::{FetchRequest, PartitionData};
use ottla_protocol::api::list_offsets::ListOffsetsRequest;
use ottla_record::{BatchBuilder, Batches};
use ottla_server::environment::Environment;
use ottla_store::{Fault, MemoryStore, Outcome};
use ottla_tier::METADATA_TOPIC;
use ottla_timers::Timer;
use tempfile::TempDir;

use crate::cluster::{Cluster, Voters, within};
use crate::configs::alter;
use crate::exactly_once::connect;
use crate::log_dir_moves::move_to;
use crate::node::{Client, TestNode};
use crate::requests::transactions::error;
use crate::requests::{
    create, delete_topic_by_name, fetch_from, list_offsets, produce_batch, reassign, resource,
};
use crate::tiering_state::send;
use crate::timers::with_timer;

pub const CONFIGS: &str = "remote.log.storage.system.enable=true\nremote.storage.url=file:///replaced\n\
    remote.log.manager.task.interval.ms=50\nlog.retention.check.interval.ms=50\nlog.segment.delete.delay.ms=0\n\
    rlmm.config.remote.log.metadata.topic.num.partitions=1\nrlmm.config.remote.log.metadata.topic.replication.factor=1\n\
    controller.quorum.fetch.timeout.ms=600\n";
/// Segments of four records, of which only the active one stays local.
pub const TIERED: [(&str, &str); 4] = [
    ("remote.storage.enable", "true"),
    ("retention.ms", "-1"),
    ("local.retention.bytes", "1"),
    ("internal.segment.bytes", "4400"),
];

const EARLIEST: i64 = -2;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
const EARLIEST_PENDING_UPLOAD: i64 = -6;

pub fn environment(store: &Arc<MemoryStore>) -> Environment {
    Environment { store: Some(store.clone()), ..Environment::default() }
}

/// Sets configs of the topic `t`.
pub async fn configure(client: &mut Client, configs: &[(&str, &str)]) {
    let changes: Vec<_> = configs.iter().map(|(name, value)| (*name, 0, Some(*value))).collect();
    assert_eq!(alter(client, vec![resource(2, "t", &changes)]).await, [(0, String::new())]);
}

pub async fn await_local_start(client: &mut Client, offset: i64) {
    until_async(async || list(client, EARLIEST_LOCAL).await.is_ok_and(|start| start >= offset)).await;
}

async fn list(client: &mut Client, timestamp: i64) -> Result<i64, ErrorCode> {
    list_within(client, timestamp, 1_000).await
}

async fn list_within(client: &mut Client, timestamp: i64, timeout_ms: i32) -> Result<i64, ErrorCode> {
    let request = ListOffsetsRequest { timeout_ms, ..list_offsets("t", timestamp) };
    let found = client.send(&request, 11).await.topics.remove(0).partitions.remove(0);
    if found.error_code == 0 { Ok(found.offset) } else { Err(error(found.error_code)) }
}

/// Writes one batch for each offset, with ten times the offset as its timestamp.
async fn write(client: &mut Client, index: i32, offsets: std::ops::Range<i64>) {
    for offset in offsets {
        write_at(client, index, offset, Millis(10 * offset)).await;
    }
}

async fn write_at(client: &mut Client, index: i32, offset: i64, timestamp: Millis) {
    let mut batch = BatchBuilder::default();
    batch.append(timestamp, None, Some(&[offset as u8; 1000]));
    let request = produce_batch(("t", index), -1, batch.build());
    let written = client.send(&request, 11).await.responses.remove(0).partition_responses.remove(0);
    assert_eq!((written.error_code, written.base_offset), (0, offset));
}

/// Fetches from one offset for each partition, from the first on, and requests no waiting time.
async fn fetch(client: &mut Client, offsets: &[i64]) -> Vec<PartitionData> {
    let positions = (0..).zip(offsets.iter().copied());
    let request = FetchRequest { min_bytes: 1, ..fetch_from("t", positions, 2500) };
    client.send(&request, 12).await.responses.remove(0).partitions
}

/// Returns the offsets of a partition's records, and checks their values.
fn offsets_in(data: &PartitionData) -> Vec<i64> {
    assert_eq!(error(data.error_code), ErrorCode::None);
    let Some(Records::Bytes(bytes)) = &data.records else { return Vec::new() };
    let records =
        Batches::new(bytes.clone()).flat_map(|batch| batch.unwrap().records().unwrap().map(Result::unwrap));
    records
        .inspect(|it| assert_eq!(it.value.as_deref(), Some(&[it.offset.0 as u8; 1000][..])))
        .map(|it| it.offset.0)
        .collect()
}

/// Checks that partition 0 has exactly these offsets.
async fn check_log(client: &mut Client, offsets: std::ops::Range<i64>) {
    assert_eq!((list(client, EARLIEST).await, list(client, -1).await), (Ok(offsets.start), Ok(offsets.end)));
    let mut read = Vec::new();
    until_async(async || {
        read.extend(offsets_in(&fetch(client, &[offsets.start + read.len() as i64]).await[0]));
        read.last().is_some_and(|last| last + 1 >= offsets.end)
    })
    .await;
    assert_eq!(read, Vec::from_iter(offsets));
}

fn segments(store: &MemoryStore) -> Vec<String> {
    store.keys().into_iter().filter(|key| key.ends_with(".log")).collect()
}

/// Returns the keys of the objects of segments.
fn objects(store: &MemoryStore) -> Vec<String> {
    store.keys().into_iter().filter(|key| !key.starts_with('_')).collect()
}

fn fail(store: &MemoryStore, outcome: Outcome) {
    store.set_faults(move |_, _| Fault { outcome, ..Fault::default() });
}

/// Starts a node whose topic `t` has the offsets 0 to 39 of each partition only in the tier.
async fn start(partitions: i32, extra: &str) -> (TestNode, Client, Arc<MemoryStore>) {
    let store = MemoryStore::new();
    let node = TestNode::start_in(environment(&store), &format!("{CONFIGS}{extra}")).await;
    let mut client = node.client().await;
    assert_eq!(client.send(&create("t", partitions), 7).await.topics[0].error_code, 0);
    configure(&mut client, &TIERED).await;
    for index in 0..partitions {
        write(&mut client, index, 0..41).await;
    }
    let table = node.running.node.broker().partitions.table();
    let tiered = || table.topic_by_name("t").unwrap().partitions.iter().flatten();
    until_async(async || tiered().all(|it| it.view().local_start_offset().0 == 40)).await;
    (node, client, store)
}

#[tokio::test(flavor = "multi_thread")]
async fn tiered_records_are_fetched_and_searched_also_after_a_restart_without_epochs() {
    let (mut node, mut client, store) = start(1, "").await;
    for _ in 0..2 {
        for (timestamp, offset) in
            [(LATEST_TIERED, 39), (EARLIEST_PENDING_UPLOAD, 40), (55, 6), (400, 40), (401, -1)]
        {
            assert_eq!(list_within(&mut client, timestamp, 60_000).await, Ok(offset), "{timestamp}");
        }
        check_log(&mut client, 0..41).await;
        let data = node.data_dir();
        let lose_files = || {
            for file in ["t-0/leader-epoch-checkpoint", "log-start-offset-checkpoint"] {
                std::fs::remove_file(data.join(file)).unwrap();
            }
        };
        node = node.restart_in(environment(&store), lose_files).await;
        client = node.client().await;
    }
    let configs = node.running.node.image().configs.topic(METADATA_TOPIC).clone();
    assert_eq!(configs.get("retention.ms").map(|it| it.to_string()).as_deref(), Some("-1"));
    assert_eq!(segments(&store).len(), 10);
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn next_record_is_found_in_the_tier_and_a_slow_store_does_not_block_the_lookup() {
    let (node, mut client, store) = start(2, "").await;
    let mut look_up = async |partition_index, offsets: &[i64]| {
        let query = |&offset| NextRecordQuery { topic: "t".into(), partition_index, offset };
        let request =
            DiagnoseRequest { next_records: offsets.iter().map(query).collect(), ..Default::default() };
        let found = send(&mut client, &request).await.next_records.into_iter();
        Vec::from_iter(found.map(|it| (error(it.error_code), it.offset, it.timestamp_ms)))
    };
    let found = |offset: i64, timestamp: i64| (ErrorCode::None, offset, timestamp);
    let expected = [found(0, 0), found(6, 60), found(40, 400), found(-1, -1), found(-1, -1)];
    until_async(async || look_up(0, &[-5, 6, 40, 41, i64::MAX]).await == expected).await;
    store.set_faults(|_, _| Fault { delay: Duration::from_secs(600), ..Fault::default() });
    let expected = [(ErrorCode::ReplicaNotAvailable, -1, -1), found(40, 400)];
    until_async(async || look_up(1, &[6, 40]).await == expected).await;
    node.running.stop().await;
}

/// Kafka #19336
#[tokio::test(flavor = "multi_thread")]
async fn fetch_serves_all_remote_partitions_and_never_delays_a_local_one() {
    let (node, mut client, store) = start(3, "remote.fetch.max.wait.ms=600000\n").await;
    until_async(async || fetch(&mut client, &[0, 4, 8]).await.iter().all(|it| !offsets_in(it).is_empty()))
        .await;
    store.set_faults(|_, _| Fault { delay: Duration::from_secs(600), ..Fault::default() });
    let found = within(fetch(&mut client, &[36, 40, 36])).await;
    assert_eq!(found.iter().map(offsets_in).collect::<Vec<_>>(), [vec![], vec![40], vec![]]);
    node.running.stop().await;
}

#[test]
fn outage_stops_neither_writes_nor_local_reads_and_adds_no_records() {
    with_timer(Timer::LogTick, 100, async {
        let (node, mut client, store) = start(1, "remote.fetch.max.wait.ms=20\n").await;
        let broker = node.running.node.broker().clone();
        let (tiering, metadata) =
            (broker.tiering.clone().unwrap(), broker.partitions.by_name(METADATA_TOPIC, 0).unwrap());
        fail(&store, Outcome::Fail);
        write(&mut client, 0, 41..53).await;
        until_async(async || tiering.storage().store().counters("read").errors > 10).await;
        assert_eq!(offsets_in(&fetch(&mut client, &[44]).await[0]), [44, 45]);
        assert_eq!(offsets_in(&fetch(&mut client, &[0]).await[0]), [0; 0]);
        assert_eq!(
            (list(&mut client, 55).await, list(&mut client, EARLIEST_LOCAL).await),
            (Err(ErrorCode::RequestTimedOut), Ok(40))
        );
        assert_eq!((metadata.view().log_end_offset().0, tiering.statuses()[0].lag_segments), (2 * 10, 3));
        fail(&store, Outcome::Succeed);
        await_local_start(&mut client, 52).await;
        check_log(&mut client, 0..53).await;
        assert_eq!((metadata.view().log_end_offset().0, segments(&store).len()), (2 * 13, 13));
        node.running.stop().await;
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_object_is_an_error_that_does_not_reset_the_consumer() {
    let (node, mut client, store) = start(1, "").await;
    let key = segments(&store).remove(1);
    store.remove(&key);
    until_async(async || {
        error(fetch(&mut client, &[5]).await[0].error_code) == ErrorCode::UnknownServerError
    })
    .await;
    let damages = node.running.node.broker().tiering.as_ref().unwrap().damages();
    assert!(damages[0].contains(&key), "{damages:?}");
    until_async(async || offsets_in(&fetch(&mut client, &[8]).await[0]) == [8, 9]).await;
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_raises_the_log_start_and_deletes_the_objects() {
    let (node, mut client, store) = start(1, "").await;
    configure(&mut client, &[("retention.bytes", "20000")]).await;
    until_async(async || objects(&store).len() == 3 * 5).await;
    check_log(&mut client, 20..41).await;
    assert_eq!(error(fetch(&mut client, &[19]).await[0].error_code), ErrorCode::OffsetOutOfRange);
    configure(&mut client, &[("retention.ms", "1")]).await;
    until_async(async || objects(&store).is_empty() && list(&mut client, EARLIEST).await == Ok(41)).await;
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn read_only_tier_is_served_and_disabling_deletes_it() {
    let (node, mut client, store) = start(1, "").await;
    configure(&mut client, &[("remote.log.copy.disable", "true"), ("local.retention.bytes", "-2")]).await;
    write(&mut client, 0, 41..50).await;
    check_log(&mut client, 0..50).await;
    assert_eq!(segments(&store).len(), 10);
    configure(&mut client, &[("remote.storage.enable", "false"), ("remote.log.delete.on.disable", "true")])
        .await;
    until_async(async || objects(&store).is_empty()).await;
    check_log(&mut client, 40..50).await;
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_of_a_topic_that_was_deleted_during_an_outage_are_deleted_after_a_restart() {
    let (node, mut client, store) = start(2, "").await;
    fail(&store, Outcome::Fail);
    let request = delete_topic_by_name("t");
    assert_eq!(client.send(&request, 5).await.responses[0].error_code, 0);
    let node = node.restart_in(environment(&store), || fail(&store, Outcome::Succeed)).await;
    until_async(async || objects(&store).is_empty()).await;
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn log_directory_move_copies_only_local_segments_and_keeps_the_tier() {
    let dirs = TempDir::new().unwrap();
    let paths = ["a", "b"].map(|name| dirs.path().join(name));
    let (node, mut client, _) =
        start(1, &format!("log.dirs={},{}\n", paths[0].display(), paths[1].display())).await;
    let target = paths.iter().find(|path| !path.join("t-0").exists()).unwrap();
    move_to(&node, target).await;
    assert!(target.join("t-0/00000000000000000040.log").exists());
    write(&mut client, 0, 41..45).await;
    await_local_start(&mut client, 44).await;
    check_log(&mut client, 0..45).await;
    node.running.stop().await;
}

/// Moves the only replica to a new broker. The first leader keeps 20 KB locally, which only KIP-1023 skips.
async fn move_replica(skips_all: bool, expected_local_start: i64) {
    let bucket = TempDir::new().unwrap();
    let configs = CONFIGS.replace("/replaced", &bucket.path().display().to_string());
    let extra = format!(
        "{configs}follower.fetch.last.tiered.offset.enable={skips_all}\nbroker.session.timeout.ms=20000\n"
    );
    let mut cluster =
        Cluster::start(2, Voters::Static, &extra.replace("timeout.ms=600", "timeout.ms=10000")).await;
    cluster.create_topic(1, "t").await;
    let first = cluster.node(1).node.image().topics.by_name("t").unwrap().partitions[&0].leader.0 as usize;
    let (mut client, second) = (connect(&cluster, first).await, 3 - first);
    configure(&mut client, &[&TIERED[..2], &[("local.retention.bytes", "20000"), TIERED[3]]].concat()).await;
    let leader = cluster.node(first).node.broker().partitions.clone();
    until_async(async || leader.by_name("t", 0).is_ok_and(|it| it.view().is_tiered())).await;
    write(&mut client, 0, 0..41).await;
    until_async(async || list(&mut client, LATEST_TIERED).await == Ok(39)).await;
    await_local_start(&mut client, 20).await;
    let request = reassign([0], Some(&[second as i32]));
    assert_eq!(client.send(&request, 0).await.responses[0].partitions[0].error_code, 0);
    let mut client = connect(&cluster, second).await;
    until_async(async || list(&mut client, -1).await == Ok(41)).await;
    assert_eq!(list(&mut client, EARLIEST_LOCAL).await, Ok(expected_local_start));
    write(&mut client, 0, 41..45).await;
    until_async(async || list(&mut client, LATEST_TIERED).await == Ok(43)).await;
    check_log(&mut client, 0..45).await;
    for node in [1, 2] {
        cluster.stop(node).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn new_replica_starts_at_the_local_start_of_its_leader() {
    move_replica(false, 20).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn new_replica_copies_only_untiered_records_if_configured() {
    move_replica(true, 40).await;
}
