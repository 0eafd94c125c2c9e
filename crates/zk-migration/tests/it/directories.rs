//! The changes to a node's directories, on a simulated disk that crashes at every operation.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use ottla_commit_log::checkpoint::format_partition_metadata;
use ottla_commit_log::disk::{CrashImage, SimFault, read_file, write_file_atomically};
use ottla_commit_log::{Disk, MetaProperties, SimDisk};
use ottla_metadata::{MetadataDelta, MetadataImage, Provenance};
use ottla_model::{Millis, NodeId, Uuid};
use ottla_quorum::snapshot;
use ottla_zk_migration::{Cluster, Directories, Error, Node};

use crate::{assert_only, cluster_with};

const CRASHES: [CrashImage; 4] =
    [CrashImage::ProcessKilled, CrashImage::LoseUnsynced, CrashImage::Torn(1), CrashImage::Torn(2)];

fn node(metadata_log_dir: &str) -> Node {
    let log_dirs = vec!["/a".into(), "/b".into()];
    Node { id: NodeId(1), is_broker: true, metadata_log_dir: metadata_log_dir.into(), log_dirs }
}

fn put(disk: &SimDisk, path: &str, text: &str) {
    let path = Path::new(path);
    disk.create_dir(path.parent().unwrap()).unwrap();
    write_file_atomically(disk, path, text.as_bytes()).unwrap();
    path.ancestors().skip(1).for_each(|directory| disk.sync_dir(directory).unwrap());
}

/// Returns the disk of broker 1 in ZooKeeper mode. It has a replica of every partition.
fn broker_disk(cluster: &Cluster) -> SimDisk {
    let (disk, meta) = (SimDisk::new(), format!("#\nbroker.id=1\nversion=0\ncluster.id={}\n", cluster.id));
    put(&disk, "/a/meta.properties", &meta);
    put(&disk, "/b/meta.properties", &format!("{meta}directory.id={}\n", Uuid::from_u128(500)));
    for topic in cluster.image.topics.iter() {
        for index in topic.partitions.keys() {
            let path =
                format!("/{}/{}-{index}/partition.metadata", ["a", "b"][*index as usize % 2], topic.name);
            put(&disk, &path, &format_partition_metadata(topic.id));
        }
    }
    disk
}

/// Returns the content of all files except the locks, which a crash may leave behind.
fn files(disk: &SimDisk, directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut all = BTreeMap::new();
    for entry in disk.list(directory).unwrap().iter().filter(|entry| entry.name != ".lock") {
        let path = directory.join(&entry.name);
        match entry.is_dir {
            true => all.extend(files(disk, &path)),
            false => all.extend([(path.clone(), read_file(disk, &path).unwrap())]),
        }
    }
    all
}

fn migrate(disk: &SimDisk, node: &Node, cluster: &Cluster) -> Result<(), Error> {
    let mut ids = (1000 + u128::from(disk.operations()) * 10..).map(Uuid::from_u128);
    Directories::open(disk, node)?.migrate(cluster, Millis(1), || ids.next().unwrap())
}

fn undo(disk: &SimDisk, node: &Node) -> Result<Vec<PathBuf>, Error> {
    Directories::open(disk, node)?.undo()
}

/// Returns the image that the node would start with, or `None` if its `meta.properties` keep it from starting.
fn image_at_start(disk: &SimDisk, node: &Node) -> Option<MetadataImage> {
    for directory in node.log_dirs.iter().chain([&node.metadata_log_dir]) {
        let text = String::from_utf8(read_file(disk, &directory.join("meta.properties")).ok()?).unwrap();
        let meta =
            MetaProperties::parse(&text).ok().filter(|_| !MetaProperties::is_of_zookeeper_mode(&text))?;
        assert!(meta.node_id == node.id && meta.directory_id.is_some());
        assert_eq!(meta.directory_id == Some(Uuid::from_u128(500)), directory == Path::new("/b"));
    }
    let log = node.metadata_log_dir.join("__cluster_metadata-0");
    let newest = snapshot::list(disk, &log).unwrap().pop().unwrap();
    let mut delta = MetadataDelta::new(&MetadataImage::default());
    for record in snapshot::read(disk, &log.join(newest.file_name())).unwrap().records {
        delta.replay(&record).unwrap();
    }
    Some(delta.apply(Provenance::NONE))
}

/// Crashes `operation` at each of its steps, and once after it. Checks that the node then starts with the complete
/// metadata or not at all, and that both a migration and a rollback can follow.
fn check_crashes(
    prepare: impl Fn(&SimDisk, &Node, &Cluster),
    operation: impl Fn(&SimDisk, &Node, &Cluster) -> bool,
) {
    let (cluster, root) = (cluster_with(&[]), Path::new("/"));
    for node in [node("/a"), node("/metadata")] {
        let original = broker_disk(&cluster);
        for step in 0.. {
            let disk = original.crash(CrashImage::ProcessKilled);
            prepare(&disk, &node, &cluster);
            disk.inject(SimFault::StopAt(disk.operations() + step));
            let is_complete = operation(&disk, &node, &cluster);
            for crash in CRASHES {
                let (resumed, undone) = (disk.crash(crash), disk.crash(crash));
                let image = image_at_start(&resumed, &node);
                assert!(image.as_ref().is_none_or(|image| *image == cluster.image), "{step} {crash:?}");
                if is_complete {
                    assert_eq!(files(&resumed, root), files(&disk.crash(CrashImage::ProcessKilled), root));
                }
                migrate(&resumed, &node, &cluster).unwrap();
                assert_eq!(
                    image_at_start(&resumed, &node).as_ref(),
                    Some(&cluster.image),
                    "{step} {crash:?}"
                );
                undo(&undone, &node).unwrap();
                assert_eq!(files(&undone, root), files(&original, root), "{step} {crash:?}");
            }
            if is_complete {
                assert!(step > 5);
                break;
            }
        }
    }
}

#[test]
fn interrupted_migration_can_be_repeated_or_undone() {
    check_crashes(|_, _, _| (), |disk, node, cluster| migrate(disk, node, cluster).is_ok());
}

#[test]
fn interrupted_rollback_can_be_repeated_or_migrated() {
    check_crashes(
        |disk, node, cluster| migrate(disk, node, cluster).unwrap(),
        |disk, node, _| undo(disk, node).is_ok(),
    );
}

#[test]
fn repeated_migration_replaces_the_snapshot_and_keeps_the_vote() {
    let (earlier, node) = (cluster_with(&[]), node("/a"));
    let later = Cluster {
        zxid: earlier.zxid + 1,
        ..cluster_with(&[("/brokers/topics/new", r#"{"partitions":{"0":[1]}}"#)])
    };
    let disk = broker_disk(&earlier);
    migrate(&disk, &node, &earlier).unwrap();
    put(&disk, "/a/__cluster_metadata-0/quorum-state", "{}");
    put(&disk, "/a/__cluster_metadata-0/00000001000000000001.log", "");
    migrate(&disk, &node, &later).unwrap();
    assert_eq!(image_at_start(&disk, &node), Some(later.image));
    let names = Vec::from_iter(
        disk.list(Path::new("/a/__cluster_metadata-0")).unwrap().into_iter().map(|it| it.name),
    );
    assert_eq!(names, [&format!("00000001{:012}-0000000000.checkpoint", later.zxid), "quorum-state"]);
}

#[test]
fn node_that_has_metadata_records_is_neither_migrated_nor_restored() {
    let (cluster, node) = (cluster_with(&[]), node("/a"));
    for name in ["00000001000000000001.log", "00000001000000009000-0000000002.checkpoint"] {
        let disk = broker_disk(&cluster);
        migrate(&disk, &node, &cluster).unwrap();
        assert!(!Directories::open(&disk, &node).unwrap().has_started());
        put(&disk, &format!("/a/__cluster_metadata-0/{name}"), "records");
        let before = files(&disk, Path::new("/"));
        assert!(Directories::open(&disk, &node).unwrap().has_started());
        assert!(matches!(migrate(&disk, &node, &cluster), Err(Error::Obstacles(_))));
        assert!(matches!(undo(&disk, &node), Err(Error::Started(_))));
        assert_eq!(files(&disk, Path::new("/")), before);
    }
}

#[test]
fn rollback_needs_the_metadata_log_directory_of_the_migration() {
    let cluster = cluster_with(&[]);
    let disk = broker_disk(&cluster);
    migrate(&disk, &node("/metadata"), &cluster).unwrap();
    assert!(matches!(undo(&disk, &node("/other")), Err(Error::OtherConfig(_))));
    assert!(matches!(undo(&disk, &node("/a")), Err(Error::OtherConfig(_))));
}

#[track_caller]
fn assert_rejected(disk: &SimDisk, node: &Node, cause: &str) {
    let operations = disk.operations();
    let Err(Error::Obstacles(obstacles)) = migrate(disk, node, &cluster_with(&[])) else { panic!("{cause}") };
    assert_only(&obstacles, cause);
    assert_eq!(disk.operations(), operations);
}

#[test]
fn directory_that_does_not_match_zookeeper_is_rejected_unchanged() {
    let cluster = cluster_with(&[]);
    let meta = |lines: &str| format!("cluster.id={}\n{lines}", cluster.id);
    for (path, text, cause) in [
        ("/b/meta.properties", meta("broker.id=2"), "/b belongs to broker 2, but node.id is 1"),
        ("/b/meta.properties", meta("broker.id=1\ncluster.id=x"), "/b belongs to cluster x"),
        ("/b/meta.properties", meta("node.id=1\nversion=1"), "/b was formatted for KRaft"),
        ("/b/meta.properties", meta(""), "/b has an invalid meta.properties"),
        ("/a/__cluster_metadata-0/quorum-state", String::new(), "/a already has a metadata log"),
        ("/a/orders-0/partition.metadata", format_partition_metadata(Uuid::ONE), "/a/orders-0 has topic id"),
        ("/a/orders-0/leader-epoch-checkpoint", "0\n1\n99 0\n".into(), "/a/orders-0 has leader epoch 99"),
    ] {
        let disk = broker_disk(&cluster);
        put(&disk, path, &text);
        assert_rejected(&disk, &node("/a"), cause);
    }
    let disk = broker_disk(&cluster);
    let without_b = Node { log_dirs: vec!["/a".into()], ..node("/a") };
    assert_rejected(
        &disk,
        &without_b,
        "not in log.dirs: __consumer_offsets-1, __transaction_state-1, orders-1.",
    );
    assert_rejected(&disk, &Node { is_broker: false, ..node("/a") }, "node.id 1 belongs to a broker");
    let _broker = disk.lock(Path::new("/b/.lock")).unwrap();
    assert_rejected(&disk, &node("/a"), "/b is locked by a running broker");
}

#[test]
fn broker_outside_every_isr_is_rejected_only_if_it_has_none_of_its_replicas() {
    // Broker 3 was stopped first.
    let (cluster, node) = (cluster_with(&[]), Node { id: NodeId(3), ..node("/a") });
    let disk = SimDisk::new();
    assert_rejected(&disk, &node, "broker 3 has replicas that are not in log.dirs");
    put(&disk, "/b/ledger-0/partition.metadata", "");
    let findings = Directories::open(&disk, &node).unwrap().check(&cluster);
    assert_eq!(findings.obstacles, [""; 0]);
    assert_only(&findings.warnings[cluster.findings.warnings.len()..], "will copy these replicas again");
}

#[test]
fn partition_of_another_broker_causes_a_warning() {
    let (cluster, node) = (cluster_with(&[]), node("/a"));
    let disk = broker_disk(&cluster);
    put(&disk, "/b/gone-0/partition.metadata", "");
    let findings = Directories::open(&disk, &node).unwrap().check(&cluster);
    assert_eq!(findings.obstacles, [""; 0]);
    assert_only(&findings.warnings[cluster.findings.warnings.len()..], "to -stray: gone-0");
}
