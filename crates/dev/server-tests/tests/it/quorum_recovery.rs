//! The recovery of a lost quorum on a simulated disk: what it appends, what it rejects, and a crash at every step.
//! In a cluster: what the other nodes keep.

use std::path::Path;

use ottla_commit_log::disk::{CrashImage, SimFault, read_file, write_file_atomically};
use ottla_commit_log::names::{LOG, offset_file};
use ottla_commit_log::{Disk, RealDisk, SimDisk};
use ottla_metadata::features::{METADATA_VERSION, MetadataVersion};
use ottla_model::{LeaderEpoch, Millis, NodeId, Offset};
use ottla_protocol::api::scrub::{ACTION_LIST_KEPT, KEPT_RECORDS, ScrubDamage, ScrubRequest};
use ottla_protocol::records::metadata::{
    BeginTransactionRecord, FeatureLevelRecord, MetadataRecord, PartitionRecord, ProducerIdsRecord,
    RegisterControllerRecord, TopicRecord,
};
use ottla_quorum::StoredLog;
use ottla_raft::ControlRecord;
use ottla_server::config::ServerConfig;
use ottla_server::quorum::batches::{self, ControlData};
use ottla_server::quorum::snapshot::{self, SnapshotHead, SnapshotId};
use ottla_server::storage::{self, Recovered, Recovery, RecoveryError};

use crate::cluster::{Cluster, Voters};
use crate::exactly_once::connect;
use crate::quorum::{CLUSTER, id};
use crate::quorum_crash::{DIR, Node};
use crate::tiering_state::send;

const COPY: &str = "/copy";
const NOW: Millis = Millis(1_795_364_503_039);

fn config() -> ServerConfig {
    crate::quorum::config(
        Path::new(DIR),
        "controller.quorum.voters=1@127.0.0.1:9093,2@127.0.0.1:9094,3@127.0.0.1:9095",
    )
}

fn topic(name: &str) -> MetadataRecord {
    TopicRecord { name: name.into(), topic_id: id(name.bytes().map(u128::from).sum()) }.into()
}

fn version() -> MetadataRecord {
    FeatureLevelRecord { name: METADATA_VERSION.into(), feature_level: MetadataVersion::LATEST.0 }.into()
}

fn encode(record: &MetadataRecord) -> bytes::Bytes {
    record.encode(0).unwrap()
}

/// Returns the batches of an epoch that begins at `base`: a control batch, and one batch for each record.
fn epoch(base: i64, epoch: i32, records: &[MetadataRecord]) -> Vec<u8> {
    let change = ControlRecord::LeaderChange { leader: NodeId(2), voters: Vec::new(), granting: Vec::new() };
    let (epoch, control) = (LeaderEpoch(epoch), [ControlData::Quorum(change)]);
    let mut all = vec![batches::control_batch(Offset(base), epoch, NOW, &control).unwrap()];
    for (offset, record) in (base + 1..).zip(records) {
        all.push(batches::metadata_batch(Offset(offset), epoch, NOW, &[encode(record)]));
    }
    all.concat()
}

fn put(disk: &SimDisk, path: &str, content: impl AsRef<[u8]>) {
    let path = Path::new(path);
    disk.create_dir(path.parent().unwrap()).unwrap();
    write_file_atomically(disk, path, content.as_ref()).unwrap();
    path.ancestors().skip(2).for_each(|directory| disk.sync_dir(directory).unwrap());
}

fn segment(home: &str, base: i64) -> String {
    format!("{home}/__cluster_metadata-0/{}", offset_file(Offset(base), LOG))
}

fn put_identity(disk: &SimDisk, home: &str, node: u128, cluster: &str) {
    let text = format!("version=1\nnode.id={node}\ncluster.id={cluster}\ndirectory.id={}\n", id(node + 500));
    put(disk, &format!("{home}/meta.properties"), text);
}

fn put_snapshot(disk: &SimDisk, (end, epoch): (i64, i32), records: &[MetadataRecord]) {
    let id = SnapshotId { end: Offset(end), epoch: LeaderEpoch(epoch) };
    let head = SnapshotHead { id, last_contained_log_timestamp: NOW, kraft_version: 0, voters: None };
    let directory = Path::new(COPY).join("__cluster_metadata-0");
    snapshot::write(disk, &directory, head, NOW, records.iter().map(encode)).unwrap();
}

/// The survivor's log. It is longer than the copy, but of an older epoch, and `x` and `y` were never committed.
fn own_log() -> Vec<u8> {
    epoch(0, 1, &[version(), topic("a"), topic("v"), topic("w"), topic("x"), topic("y")])
}

/// Returns a disk with the survivor, and a broker's copy that starts after a snapshot and ends in a torn write.
fn disk() -> SimDisk {
    let disk = SimDisk::new();
    put_identity(&disk, DIR, 1, CLUSTER);
    put(&disk, &segment(DIR, 0), own_log());
    put_identity(&disk, COPY, 7, CLUSTER);
    let log = epoch(3, 2, &[topic("b"), topic("c"), topic("torn")]);
    put(&disk, &segment(COPY, 3), &log[..log.len() - 9]);
    put_snapshot(&disk, (3, 1), &[version(), topic("a")]);
    disk
}

fn recover(disk: &SimDisk, from: Option<&str>) -> Result<Recovered, RecoveryError> {
    Recovery::plan(disk, &config(), from.map(Path::new))?.apply(NOW)
}

/// Starts the survivor, which must lead alone, and returns its epoch and topics.
fn start(disk: &SimDisk) -> (i32, String) {
    assert!(storage::inspect(disk, &config()).problems.is_empty());
    let node = Node::start_with_segments_of(1 << 20, disk, NOW).unwrap();
    let raft = node.driver.raft();
    assert!(raft.is_leader() && raft.history().kraft_version() == 1);
    assert_eq!(Vec::from_iter(raft.voters().iter().map(|voter| voter.key.directory)), [id(501)]);
    (raft.epoch().0, node.known.join(" "))
}

#[test]
fn recovery_is_repeated_after_a_crash_at_any_step_and_keeps_the_old_log() {
    let mut interrupted = 0;
    for step in 0.. {
        let running = disk();
        running.inject(SimFault::StopAt(running.operations() + step));
        let is_complete = recover(&running, Some(COPY)).is_ok();
        for image in [CrashImage::ProcessKilled, CrashImage::LoseUnsynced, CrashImage::Torn(step)] {
            let (disk, case) = (running.crash(image), format!("step {step}, {image:?}"));
            let problems = storage::inspect(&disk, &config()).problems;
            interrupted += problems.len();
            let has_log = disk.list(&Path::new(DIR).join("__cluster_metadata-0")).is_ok();
            assert_eq!(problems.is_empty(), has_log, "{case}");
            match recover(&disk, Some(COPY)) {
                Ok(recovered) => assert!(!is_complete && recovered.epoch.0 == 1002, "{case}"),
                Err(error) => assert!(matches!(error, RecoveryError::LocalAhead { .. }), "{case}: {error}"),
            }
            assert_eq!(start(&disk), (1003, "a b c".into()), "{case}");
            let archives =
                disk.list(Path::new(DIR)).unwrap().into_iter().filter(|it| it.name.ends_with("-stray"));
            let logs = archives.map(|it| Path::new(DIR).join(it.name).join(offset_file(Offset::ZERO, LOG)));
            assert_eq!(
                Vec::from_iter(logs.map(|log| read_file(&disk, &log).unwrap())),
                [own_log()],
                "{case}"
            );
        }
        if is_complete {
            break;
        }
    }
    assert!(interrupted > 0, "no crash fell between the two renames");
}

#[test]
fn plan_counts_the_topics_of_the_log_to_adopt() {
    let count =
        |from: Option<&str>| Recovery::plan(&disk(), &config(), from.map(Path::new)).unwrap().topic_count();
    assert_eq!([None, Some(COPY)].map(count), [5, 3]);
}

#[test]
fn snapshot_that_is_ahead_of_its_log_replaces_it() {
    let disk = disk();
    put_snapshot(&disk, (40, 5), &[version(), topic("a"), topic("z")]);
    recover(&disk, Some(COPY)).unwrap();
    assert_eq!(start(&disk), (1006, "a z".into()));
}

#[test]
fn new_epoch_is_above_that_of_failed_elections() {
    let disk = disk();
    let state = r#"{"leaderId":-1,"leaderEpoch":7000,"votedId":-1,"votedDirectoryId":"AAAAAAAAAAAAAAAAAAAAAA","data_version":1}"#;
    put(&disk, "/data/__cluster_metadata-0/quorum-state", state);
    recover(&disk, None).unwrap();
    assert_eq!(start(&disk), (7501, "a v w x y".into()));
}

#[test]
fn recovery_aborts_an_open_transaction_skips_producer_ids_and_unregisters_the_other_controllers() {
    let disk = disk();
    let controller = |controller_id| RegisterControllerRecord { controller_id, ..Default::default() }.into();
    let ids =
        |next_producer_id| ProducerIdsRecord { broker_id: -1, broker_epoch: -1, next_producer_id }.into();
    let begin = BeginTransactionRecord::default().into();
    let records = [version(), controller(1), controller(2), ids(3000), begin, controller(3)];
    put(&disk, &segment(DIR, 0), epoch(0, 1, &records));
    recover(&disk, None).unwrap();
    let log = StoredLog::scan(&disk, Path::new("/data/__cluster_metadata-0"), NodeId(1)).unwrap();
    let appended = log.read(Default::default()).unwrap().log.split_off(records.len());
    let [MetadataRecord::AbortTransaction(_), skipped, MetadataRecord::UnregisterController(lost)] =
        &appended[..]
    else {
        panic!("{appended:?}")
    };
    assert_eq!((skipped, lost.controller_id), (&ids(1_003_000), 2));
}

/// Returns a disk whose log has a topic with one partition for each of these leader and partition epochs.
fn disk_with_partitions(epochs: &[(i32, i32)]) -> SimDisk {
    let partition = |(partition_id, &(leader_epoch, partition_epoch))| {
        let (topic_id, replicas, isr) = (id(b'a'.into()), vec![4, 5], vec![5]);
        let record =
            PartitionRecord { topic_id, partition_id, replicas, isr, leader: 5, ..Default::default() };
        PartitionRecord { leader_epoch, partition_epoch, ..record }.into()
    };
    let records = [version(), topic("a")].into_iter().chain((0..).zip(epochs).map(partition));
    let disk = disk();
    put(&disk, &segment(DIR, 0), epoch(0, 1, &Vec::from_iter(records)));
    disk
}

/// Returns the last record of each partition in the survivor's log.
fn partitions(disk: &SimDisk) -> Vec<PartitionRecord> {
    let log = StoredLog::scan(disk, Path::new("/data/__cluster_metadata-0"), NodeId(1)).unwrap();
    let records = log.read(Default::default()).unwrap().log.into_iter().filter_map(|record| match record {
        MetadataRecord::Partition(partition) => Some((partition.partition_id, partition)),
        _ => None,
    });
    std::collections::BTreeMap::from_iter(records).into_values().collect()
}

#[test]
fn recovery_raises_the_epochs_of_every_partition_and_keeps_its_replicas() {
    // More partitions than fit into one batch.
    let disk = disk_with_partitions(&[(3, 8); 10_001]);
    recover(&disk, None).unwrap();
    let raised = partitions(&disk);
    assert_eq!(raised.len(), 10_001);
    for it in raised {
        assert_eq!((it.leader_epoch, it.partition_epoch), (100_003, 100_008));
        assert_eq!((it.leader, it.replicas, it.isr), (5, vec![4, 5], vec![5]));
    }
    assert_eq!(start(&disk).1, "a");
}

#[test]
fn repeated_recoveries_leave_room_below_the_highest_epoch() {
    let disk = disk_with_partitions(&[(0, 0), (i32::MAX - 800, i32::MAX - 80), (i32::MAX, i32::MAX)]);
    for _ in 0..3 {
        recover(&disk, None).unwrap();
    }
    assert_eq!(
        Vec::from_iter(partitions(&disk).iter().map(|it| (it.leader_epoch, it.partition_epoch))),
        [(300_000, 300_000), (i32::MAX - 100, i32::MAX - 10), (i32::MAX, i32::MAX)]
    );
}

#[test]
fn rejected_recovery_writes_nothing() {
    let check = |disk: &SimDisk, from: Option<&str>, cause: &str| {
        let before = disk.operations();
        let error = recover(disk, from).unwrap_err().to_string();
        assert!(error.contains(cause) && disk.operations() == before, "{error}");
    };
    check(&disk(), Some("/copy/__cluster_metadata-0"), "has no meta.properties");
    for home in [DIR, COPY] {
        let (disk, path) = (disk(), format!("{home}/.lock"));
        put(&disk, &path, "");
        let _lock = disk.lock(Path::new(&path)).unwrap().unwrap();
        check(&disk, Some(COPY), &format!("{home} is locked"));
    }
    let changed = |change: &dyn Fn(&SimDisk)| {
        let disk = disk();
        change(&disk);
        disk
    };
    check(&changed(&|disk| put_identity(disk, COPY, 7, "other")), Some(COPY), "belongs to cluster other");
    let ahead = changed(&|disk| put(disk, &segment(DIR, 7), epoch(7, 3, &[])));
    check(&ahead, Some(COPY), "the local log is ahead");
    check(&changed(&|disk| put(disk, &segment(DIR, 0), "")), None, "has no metadata");
    let mut damaged = own_log();
    let middle = damaged.len() / 2;
    damaged[middle] ^= 1;
    let disk = changed(&|disk| put(disk, &segment(DIR, 0), &damaged));
    check(&disk, None, "valid batches follow it");
    recover(&disk, Some(COPY)).unwrap();
    assert_eq!(start(&disk).1, "a b c");
}

/// Returns a stopped cluster, a node that has missed the creation of the topic `missed`, and one that has not.
async fn cluster_with_a_shorter_log() -> (Cluster, usize, usize) {
    let mut cluster = Cluster::start(3, Voters::Dynamic, "controller.quorum.fetch.timeout.ms=10000\n").await;
    let ahead = cluster.active().await;
    let behind = ahead % 3 + 1;
    cluster.stop(behind).await;
    cluster.create_topic(ahead, "missed").await;
    cluster.stop_all().await;
    (cluster, behind, ahead)
}

async fn recover_and_start(cluster: &mut Cluster, recovered: usize, other: usize) {
    let config = cluster.config(recovered);
    Recovery::plan(&RealDisk, &config, None).unwrap().apply(NOW).unwrap();
    cluster.launch(recovered).await;
    cluster.launch(other).await;
}

async fn kept_files(cluster: &Cluster, node: usize) -> Vec<ScrubDamage> {
    let request = ScrubRequest { action: ACTION_LIST_KEPT, topics: None, ..Default::default() };
    send(&mut connect(cluster, node).await, &request).await.damage
}

#[tokio::test(flavor = "multi_thread")]
async fn node_keeps_aside_the_committed_metadata_that_a_recovery_has_given_up() {
    let (mut cluster, behind, ahead) = cluster_with_a_shorter_log().await;
    recover_and_start(&mut cluster, behind, ahead).await;
    cluster.stop(ahead).await;
    cluster.launch(ahead).await;
    assert!(cluster.node(ahead).node.image().topics.by_name("missed").is_none());
    let kept = kept_files(&cluster, ahead).await;
    let [file] = &kept[..] else { panic!("{kept:?}") };
    assert_eq!((&*file.topic, &*file.kind), ("__cluster_metadata", KEPT_RECORDS));
    assert!(std::fs::read(&*file.file).unwrap().windows(6).any(|bytes| bytes == b"missed"));
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_that_is_behind_the_recovered_log_keeps_nothing_aside() {
    let (mut cluster, behind, ahead) = cluster_with_a_shorter_log().await;
    recover_and_start(&mut cluster, ahead, behind).await;
    assert!(cluster.node(behind).node.image().topics.by_name("missed").is_some());
    assert_eq!(kept_files(&cluster, behind).await, []);
    cluster.stop_all().await;
}
