//! The directories of a restored node, also after a crash.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use ottla_backup::{
    GroupOffset, GroupOffsets, LogStart, LogStarts, OffsetsReplay, SchemaLog, Series, Version,
};
use ottla_commit_log::checkpoint::META_PROPERTIES;
use ottla_commit_log::disk::{CrashImage, SimFault, write_file_atomically};
use ottla_commit_log::{
    Disk, Disposition, FileCache, IoContext, Log, LogConfig, LogContext, LogDir, SimDisk, TailBudget, Tiering,
};
use ottla_model::{Millis, NodeId, Offset, Uuid};
use ottla_record::{Batches, Record};
use ottla_restore::{Contents, Error, Node, Plan, check_directories, write_node};
use ottla_tier::{Catalog, PartitionId, SegmentState, TierRecord};

use crate::bucket::{Bucket, CLUSTER, EPOCH, error_of, topic, topic_id};

const NOW: Millis = Millis(1_000);

fn node(id: i32) -> Node {
    Node { id: NodeId(id), metadata_log_dir: "/a".into(), log_dirs: vec!["/a".into(), "/b".into()] }
}

/// Plans a cluster in which `orders` has the offsets 12 to 19 and an open transaction, and groups have offsets.
async fn plan() -> Plan {
    let bucket = Bucket::new(topic("__remote_log_metadata"));
    bucket.segment(("orders", 0), 0..10, &[]);
    bucket.segment(("orders", 0), 10..20, &[(7, 15)]);
    let start = LogStart { epoch: EPOCH, offset: Offset(12) };
    let starts = LogStarts([((topic_id("orders"), 0), start)].into());
    bucket.put(CLUSTER, Series::LogStarts(NodeId(1)), Version(1, 1), &starts);
    let commit = |(group, topic, topic_id, offset): (&str, &str, Uuid, i64)| GroupOffset {
        group: group.into(),
        topic: topic.into(),
        topic_id,
        partition: 0,
        offset: Offset(offset),
        metadata: "m".into(),
    };
    let commits = [
        ("ahead", "orders", topic_id("orders"), 25),
        ("behind", "orders", Uuid::ZERO, 3),
        ("empty", "state", topic_id("state"), 8),
        ("former", "orders", topic_id("an earlier orders"), 14),
        ("gone", "deleted", Uuid::ZERO, 1),
        ("within", "orders", topic_id("orders"), 14),
    ];
    let series = Series::GroupOffsets(topic_id("__consumer_offsets"), 0);
    bucket.put(CLUSTER, series, Version(2, 50), &GroupOffsets(commits.map(commit).into()));
    bucket.put(CLUSTER, series, Version(1, 90), &GroupOffsets::default());
    bucket.plan().await
}

/// Restores a node, and formats its directories in the order in which `ottla format` does.
fn restore(disk: &SimDisk, node: &Node, plan: &Plan, now: Millis) -> Result<(), Error> {
    write_node(&(Arc::new(disk.clone()) as Arc<dyn Disk>), node, plan, now, || {
        for file in ["/b", "/a"].map(|dir| Path::new(dir).join(META_PROPERTIES)) {
            write_file_atomically(disk, &file, b"version=1\ncluster.id=c\nnode.id=1")
                .during("write", || file.clone())?;
        }
        Ok(())
    })
}

/// Loads the logs after a power failure, and checks that they need no recovery.
fn load(disk: &SimDisk) -> BTreeMap<String, Log> {
    let files = FileCache::new(Arc::new(disk.crash(CrashImage::LoseUnsynced)), 64);
    let context = LogContext { files, tails: TailBudget::new(0) };
    let config = LogConfig { tiering: Some(Tiering::ReadOnly), ..LogConfig::default() };
    let load = |path: &str| {
        let dir = LogDir::open(context.clone(), path).unwrap();
        let loaded = dir.load_all(1, &|_, _| Disposition::Load(config.clone()), NOW).unwrap();
        assert!(loaded.clean && loaded.logs.len() == 2, "{path}");
        loaded.logs
    };
    ["/a", "/b"].into_iter().flat_map(load).map(|log| (log.partition().to_string(), log)).collect()
}

fn committed_bytes(log: &Log) -> Bytes {
    log.view().read_bytes(log.local_start_offset(), log.high_watermark(), 1 << 20).unwrap()
}

/// Returns the end and the state of each segment of `orders` that the metadata topic lists.
fn listed_segments(logs: &BTreeMap<String, Log>) -> Vec<(i64, SegmentState)> {
    let mut catalog = Catalog::default();
    for batch in Batches::new(committed_bytes(&logs["__remote_log_metadata-0"])) {
        for record in batch.unwrap().records().unwrap() {
            catalog.replay(TierRecord::decode(record.unwrap().value.unwrap()).unwrap().unwrap());
        }
    }
    let segments = catalog.segments(PartitionId { topic_id: topic_id("orders"), index: 0 });
    segments.map(|it| (it.segment.end.0, it.state)).collect()
}

#[track_caller]
fn assert_orders_is_restored(logs: &BTreeMap<String, Log>) {
    let log = &logs["orders-0"];
    let offsets =
        [log.log_start_offset(), log.local_start_offset(), log.last_stable_offset(), log.log_end_offset()];
    assert_eq!((offsets.map(|it| it.0), log.topic_id()), ([12, 20, 21, 21], Some(topic_id("orders"))));
    assert_eq!(log.epochs().epoch_of(Offset(19)), Some(EPOCH));
    assert!(log.epochs().epoch_of(Offset(20)) > Some(EPOCH));
}

#[tokio::test]
async fn replicas_get_the_same_committed_logs() {
    let (plan, disks) = (plan().await, [SimDisk::new(), SimDisk::new()]);
    restore(&disks[0], &node(1), &plan, NOW).unwrap();
    restore(&disks[1], &node(2), &plan, NOW + 500).unwrap();
    let [logs, others] = disks.each_ref().map(load);
    assert_orders_is_restored(&logs);
    for name in ["orders-0", "__consumer_offsets-0", "__remote_log_metadata-0"] {
        assert_eq!(committed_bytes(&logs[name]), committed_bytes(&others[name]), "{name}");
    }

    assert_eq!(listed_segments(&logs), [(20, SegmentState::CopyFinished)]);

    let (log, mut replay) = (&logs["__consumer_offsets-0"], OffsetsReplay::new(Offset::ZERO));
    replay.replay(committed_bytes(log), log.high_watermark()).unwrap();
    let offsets: Vec<_> = replay.offsets().0.iter().map(|it| format!("{}={}", it.group, it.offset)).collect();
    assert_eq!(offsets, ["ahead=20", "behind=12", "empty=0", "within=14"]);
}

#[tokio::test]
async fn segments_below_a_backed_up_log_start_are_never_marked_for_deletion() {
    let (bucket, metadata) = (Bucket::new([]), || topic("__remote_log_metadata"));
    bucket.put_image_with(CLUSTER, Version(2, 0), None, metadata());
    for start in [0, 10, 20] {
        bucket.segment(("orders", 0), start..start + 10, &[]);
    }
    let raise = |cluster: &str, offset| {
        let starts = [((topic_id("orders"), 0), LogStart { epoch: EPOCH, offset: Offset(offset) })];
        bucket.put(cluster, Series::LogStarts(NodeId(1)), Version(1, 1), &LogStarts(starts.into()));
    };
    let listed = |plan: &Plan, left_out: &str| {
        let advises = |it: &String| it.contains(left_out) && it.contains("tier rebuild --lower-log-start");
        assert!(plan.warnings.iter().any(advises), "{:?}", plan.warnings);
        let disk = SimDisk::new();
        restore(&disk, &node(1), plan, NOW).unwrap();
        listed_segments(&load(&disk))
    };
    raise(CLUSTER, 10);
    let first = bucket.plan().await;
    assert_eq!(
        listed(&first, "from 0 to 9"),
        [(20, SegmentState::CopyFinished), (30, SegmentState::CopyFinished)]
    );

    // A backup of this version may have inherited its log start offset.
    bucket.put_image(&first.cluster_id, metadata());
    raise(&first.cluster_id, 20);
    let source = bucket.source(Some(&first.cluster_id)).await.unwrap();
    let second = Plan::new(&Contents::read(&source, &|_| true).await.unwrap(), &[NodeId(1)]).unwrap();
    assert_eq!(listed(&second, "from 0 to 19"), [(30, SegmentState::CopyFinished)]);
}

#[tokio::test]
async fn restore_that_crashes_at_any_step_is_complete_or_can_be_repeated() {
    let (plan, node, intact) = (plan().await, node(1), SimDisk::new());
    restore(&intact, &node, &plan, NOW).unwrap();
    for step in 0..intact.operations() {
        for image in [CrashImage::ProcessKilled, CrashImage::LoseUnsynced] {
            let disk = SimDisk::new();
            disk.inject(SimFault::StopAt(step));
            let _ = restore(&disk, &node, &plan, NOW);
            let disk = disk.crash(image);
            let is_formatted =
                disk.list(Path::new("/a")).is_ok_and(|it| it.iter().any(|it| it.name == META_PROPERTIES));
            assert_eq!(restore(&disk, &node, &plan, NOW).is_err(), is_formatted, "{step} {image:?}");
            assert_orders_is_restored(&load(&disk));
        }
    }
}

#[tokio::test]
async fn directory_with_a_node_or_a_log_is_left_unchanged() {
    let (plan, node) = (plan().await, node(1));
    let formatted = SimDisk::new();
    restore(&formatted, &node, &plan, NOW).unwrap();
    // The disk of the metadata log has been replaced.
    formatted.remove_dir(Path::new("/a")).unwrap();
    let with_log = SimDisk::new();
    with_log.create_dir(Path::new("/b/orders-0")).unwrap();
    for (disk, words) in [(formatted, "/b is already formatted"), (with_log, "/b holds the log orders-0")] {
        let before = disk.operations();
        assert!(error_of(check_directories(&disk, &node)).starts_with(words));
        assert!(error_of(restore(&disk, &node, &plan, NOW)).starts_with(words));
        assert_eq!(disk.operations(), before);
    }
}

#[tokio::test]
async fn records_of_the_registry_keep_their_offsets_and_its_highest_id_is_raised() {
    let schema = |offset: i64, seq: i64, id: i32| Record {
        offset: Offset(offset),
        key: Some(format!(r#"{{"keytype":"SCHEMA","subject":"s","version":{id},"seq":{seq}}}"#).into()),
        value: Some(format!(r#"{{"id":{id},"schema":"{}"}}"#, "x".repeat(200_000)).into()),
        ..Record::default()
    };
    let (far, unreadable) = (1 << 33, Record { offset: Offset(5), ..Record::default() });
    // The last record is void, because its key names another offset.
    let records =
        vec![schema(3, 3, 1), schema(4, 4, 2), unreadable, schema(far, far, 7), schema(far + 1, 9, 8)];
    let (bucket, log) = (
        Bucket::new(["own", "__remote_log_metadata"].into_iter().flat_map(topic)),
        SchemaLog { end: Offset(far + 5), records },
    );
    bucket.put(CLUSTER, Series::Schemas(topic_id("own")), Version(1, far + 5), &log);
    let (plan, disk) = (bucket.plan_of(&|name| name == "orders", &[1]).await.unwrap(), SimDisk::new());
    assert_eq!(plan.schemas, 3);
    restore(&disk, &node(1), &plan, NOW).unwrap();
    let (logs, mut restored) = (load(&disk), SchemaLog::new(Offset::ZERO));
    let (view, end) = (logs["own-0"].view(), logs["own-0"].high_watermark());
    while restored.end < end {
        restored.extend(view.read_bytes(restored.end, end, 1 << 20).unwrap(), end).unwrap();
    }
    let raise = restored.records.pop().unwrap();
    assert_eq!((raise.offset, raise.value), (log.end, Some("100007".into())));
    assert!(restored.records == log.records);
}
