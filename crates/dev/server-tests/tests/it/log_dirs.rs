//! Tests nodes with several log directories: offline and cordoned directories, and their registration with the
//! controller.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ottla_commit_log::{FileCache, LogContext, OpenDirError, RealDisk, TailBudget};
use ottla_metadata::MetadataImage;
use ottla_metadata::features::MetadataVersion;
use ottla_model::{ErrorCode, NodeId};
use ottla_protocol::api::describe_log_dirs::DescribeLogDirsRequest;
use ottla_protocol::api::update_features::{FeatureUpdateKey, UpdateFeaturesRequest};
use ottla_server::config::ServerConfig;
use ottla_server::storage::{self, Directories, FormatOptions, OpenError, Quorum};
use tempfile::TempDir;

use crate::configs::{BROKER, set};
use crate::node::TestNode;
use crate::quorum::{CLUSTER, config, format};
use crate::requests::{create, move_to_log_dir};

/// The formatted directories `a` and `b` of a node. The metadata log is stored in `a`.
struct TwoDirs {
    temp: TempDir,
    config: ServerConfig,
}

impl TwoDirs {
    fn new(more: &str) -> Self {
        let temp = TempDir::new().unwrap();
        let dirs =
            format!("log.dirs={0}/a,{0}/b\n{1}", temp.path().display(), more.replace("{}", &text(&temp)));
        let config = config(temp.path(), &dirs);
        format(&config, Quorum::Standalone);
        Self { temp, config }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.temp.path().join(name)
    }

    fn open(&self) -> Result<Directories, OpenError> {
        let context =
            LogContext { files: FileCache::new(Arc::new(RealDisk), 100), tails: TailBudget::new(1 << 20) };
        storage::open(&context, &self.config, || panic!("the directories have ids"))
    }
}

fn text(temp: &TempDir) -> String {
    temp.path().display().to_string()
}

fn replace_by_file(dir: &Path) {
    fs::remove_dir_all(dir).unwrap();
    fs::write(dir, "not a directory").unwrap();
}

fn replace_by_dir(file: &Path) {
    let _ = fs::remove_file(file);
    fs::create_dir(file).unwrap();
}

const BREAKAGES: [fn(&Path); 4] = [
    replace_by_file,
    |dir| replace_by_dir(&dir.join("meta.properties")),
    |dir| fs::write(dir.join("meta.properties"), "version=1\nnode.id=one\n").unwrap(),
    |dir| replace_by_dir(&dir.join(".lock")),
];

#[test]
fn broken_data_directory_is_opened_as_offline() {
    for break_it in BREAKAGES {
        let two = TwoDirs::new("");
        break_it(&two.path("b"));
        let opened = two.open().unwrap();
        let data: Vec<&Path> = opened.data.iter().map(|directory| directory.log_dir.path()).collect();
        assert_eq!((data, opened.offline), (vec![&*two.path("a")], vec![two.path("b")]));
    }
}

#[test]
fn open_fails_without_metadata_directory_or_any_data_directory() {
    for break_it in BREAKAGES {
        let two = TwoDirs::new("");
        break_it(&two.path("a"));
        let error = two.open().unwrap_err();
        assert!(matches!(&error, OpenError::Directory(_)), "{error}");
        assert!(error.to_string().contains(&*two.path("a").to_string_lossy()), "{error}");
    }

    let two = TwoDirs::new("metadata.log.dir={}/metadata\n");
    break_both(&two);
    assert!(matches!(two.open(), Err(OpenError::NoneUsable)));
    let mut controller = TwoDirs::new("metadata.log.dir={}/metadata\n");
    break_both(&controller);
    controller.config.roles.broker = false;
    assert_eq!(controller.open().unwrap().offline.len(), 2);
}

fn break_both(two: &TwoDirs) {
    replace_by_file(&two.path("a"));
    replace_by_file(&two.path("b"));
}

/// A likely operator mistake is reported as an error, not treated as a disk failure.
#[test]
fn open_rejects_a_locked_or_unformatted_directory() {
    let two = TwoDirs::new("");
    let others = two.open().unwrap();
    let error = two.open().unwrap_err();
    assert!(matches!(error, OpenError::Directory(OpenDirError::Locked(_))), "{error}");
    drop(others);
    fs::remove_file(two.path("b/meta.properties")).unwrap();
    assert!(matches!(two.open(), Err(OpenError::NotFormatted(path)) if path == two.path("b")));
}

#[test]
fn format_skips_an_unreadable_directory() {
    let two = TwoDirs::new("");
    fs::remove_dir_all(two.path("a")).unwrap();
    replace_by_file(&two.path("b"));
    let formatted = format(&two.config, Quorum::Standalone);
    assert_eq!(formatted.directories.len(), 1);
    let (path, error) = &formatted.ignored[0];
    assert_eq!(*path, two.path("b"));
    assert!(error.to_string().contains("Not a directory"), "{error}");

    replace_by_file(&two.path("a"));
    let options =
        FormatOptions { cluster_id: CLUSTER.into(), quorum: Quorum::Standalone, ..FormatOptions::default() };
    storage::format(&RealDisk, &two.config, &options, ottla_model::Millis(0), || unreachable!()).unwrap_err();
}

/// A directory is missing, or one of its logs cannot be loaded. The controller treats it as offline and leaves its
/// partitions without a leader. No new partition is placed there, and its partitions are not recreated elsewhere. After
/// a repair, the directory returns with its data.
#[tokio::test(flavor = "multi_thread")]
async fn node_starts_with_an_offline_directory_and_uses_it_after_repair() {
    let breakages: [fn(&Path); 2] = [
        |dir| fs::write(dir, "").unwrap(),
        |dir| {
            copy(&dir.with_extension("sound"), dir);
            replace_by_dir(&dir.join("t-1/leader-epoch-checkpoint"));
        },
    ];
    for break_it in breakages {
        let temp = TempDir::new().unwrap();
        let (a, b) = (temp.path().join("a"), temp.path().join("b"));
        let node = TestNode::start(&format!("log.dirs={},{}\n", a.display(), b.display())).await;
        create_topic(&node, "t", 2).await;
        await_leader(&node, "t", 1, 1).await;
        assert!(a.join("t-0").exists() && b.join("t-1").exists());

        let sound = b.with_extension("sound");
        let node = node
            .restart(|| {
                fs::rename(&b, &sound).unwrap();
                break_it(&b);
            })
            .await;
        await_leader(&node, "t", 1, -1).await;
        await_leader(&node, "t", 0, 1).await;
        assert_eq!(node.running.node.image().cluster.broker(NodeId(1)).unwrap().directories.len(), 1);
        create_topic(&node, "new", 2).await;
        await_leader(&node, "new", 1, 1).await;
        assert!(a.join("new-0").exists() && a.join("new-1").exists() && !a.join("t-1").exists());
        let mut client = node.client().await;
        let described = client.send(&DescribeLogDirsRequest { topics: None }, 4).await.results;
        let of =
            |dir: &Path| described.iter().find(|result| *result.log_dir == *dir.to_string_lossy()).unwrap();
        assert_eq!((of(&a).error_code, of(&a).topics.len()), (0, 2));
        let storage_error = ErrorCode::KafkaStorageError.code();
        assert_eq!((of(&b).error_code, of(&b).topics.len(), of(&b).total_bytes), (storage_error, 0, -1));
        let response = client.send(&move_to_log_dir(&["t"], &of(&b).log_dir), 2).await;
        assert_eq!(response.results[0].partitions[0].error_code, storage_error);

        let node = node
            .restart(|| {
                assert!(!b.join(".kafka_cleanshutdown").exists(), "an offline directory was marked clean");
                let _ = fs::remove_dir_all(&b).or_else(|_| fs::remove_file(&b));
                fs::rename(&sound, &b).unwrap();
            })
            .await;
        await_leader(&node, "t", 1, 1).await;
        assert_eq!(node.running.node.image().cluster.broker(NodeId(1)).unwrap().directories.len(), 2);
        assert!(b.join("t-1").exists() && !a.join("t-1").exists());
        node.running.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn cordoned_directory_gets_no_new_partitions() {
    let temp = TempDir::new().unwrap();
    let (a, b) = (temp.path().join("a"), temp.path().join("b"));
    let node = TestNode::start(&format!("log.dirs={},{}\n", a.display(), b.display())).await;
    let mut client = node.client().await;
    let cordoned = b.display().to_string();
    assert_eq!(set(&mut client, BROKER, "1", "cordoned.log.dirs", &cordoned).await.0, 0);
    await_image(&node, "the directory is cordoned in the metadata", |image| {
        let broker = image.cluster.broker(NodeId(1)).unwrap();
        broker.cordoned_directories.as_ref().is_some_and(|cordoned| cordoned.len() == 1)
    })
    .await;
    create_topic(&node, "t", 3).await;
    await_leader(&node, "t", 2, 1).await;
    assert!((0..3).all(|partition| a.join(format!("t-{partition}")).exists()));
    let described = client.send(&DescribeLogDirsRequest { topics: None }, 5).await.results;
    let of = |dir: &Path| described.iter().find(|result| *result.log_dir == *dir.to_string_lossy()).unwrap();
    assert_eq!((of(&a).is_cordoned, of(&b).is_cordoned), (false, true));
    // With a long topic name, creating the future replica directory would fail and look like a disk failure.
    let long = "t".repeat(249);
    create_topic(&node, &long, 1).await;
    await_leader(&node, &long, 0, 1).await;
    let response = client.send(&move_to_log_dir(&["t", &long], &of(&b).log_dir), 2).await;
    let codes: Vec<i16> = response.results.iter().map(|topic| topic.partitions[0].error_code).collect();
    let expected = [ErrorCode::InvalidReplicaAssignment, ErrorCode::InvalidTopicException];
    assert_eq!(codes, expected.map(ErrorCode::code));
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn controller_only_removes_cordoned_directories_for_a_direct_request() {
    let node = TestNode::start("").await;
    let path = node.data_dir().display().to_string();
    let mut controller = node.client_of("CONTROLLER").await;
    let mut cordon = async |value| set(&mut controller, BROKER, "1", "cordoned.log.dirs", value).await.0;
    assert_eq!(cordon(&path).await, ErrorCode::InvalidConfig.code());
    assert_eq!(set(&mut node.client().await, BROKER, "1", "cordoned.log.dirs", &path).await.0, 0);
    await_image(&node, "the directory is cordoned", |image| {
        image.cluster.broker(NodeId(1)).unwrap().cordoned_directories.iter().flatten().count() == 1
    })
    .await;
    assert_eq!(
        [cordon("/nowhere").await, cordon(&path).await, cordon("").await],
        [ErrorCode::InvalidConfig.code(), 0, 0]
    );
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn directory_is_not_reported_as_cordoned_before_its_metadata_version() {
    let node = TestNode::of_release("4.2", "cordoned.log.dirs=*\n").await;
    let described = node.client().await.send(&DescribeLogDirsRequest { topics: None }, 5).await;
    assert!(!described.results[0].is_cordoned);
    node.running.stop().await;
}

/// An old metadata.version does not track directories. After an upgrade the broker must report its directories, or the
/// controller could not determine which partitions a disk failure affects.
#[tokio::test(flavor = "multi_thread")]
async fn broker_reports_directories_after_metadata_version_upgrade() {
    let node = TestNode::of_release("3.6", "broker.heartbeat.interval.ms=100\n").await;
    create_topic(&node, "t", 1).await;
    await_leader(&node, "t", 0, 1).await;
    assert!(node.running.node.image().cluster.broker(NodeId(1)).unwrap().directories.is_empty());
    let update = FeatureUpdateKey {
        feature: "metadata.version".into(),
        max_version_level: MetadataVersion::LATEST.0,
        upgrade_type: 1,
        ..Default::default()
    };
    let request = UpdateFeaturesRequest { feature_updates: vec![update], ..Default::default() };
    assert_eq!(node.client().await.send(&request, 2).await.error_code, 0);
    await_image(&node, "the partition's directory is known", |image| {
        let directories = &image.cluster.broker(NodeId(1)).unwrap().directories;
        let partition = &image.topics.by_name("t").unwrap().partitions[&0];
        directories.len() == 1 && partition.directory(NodeId(1)) == Some(directories[0])
    })
    .await;
    node.running.stop().await;
}

pub fn copy(from: &Path, to: &Path) {
    fs::create_dir(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let to = to.join(entry.file_name());
        match entry.file_type().unwrap().is_dir() {
            true => copy(&entry.path(), &to),
            false => drop(fs::copy(entry.path(), to).unwrap()),
        }
    }
}

pub async fn create_topic(node: &TestNode, name: &str, partitions: i32) {
    let created = node.client().await.send(&create(name, partitions), 7).await.topics.remove(0);
    assert_eq!(created.error_code, 0, "{:?}", created.error_message);
}

/// Waits until the metadata shows `leader` as the partition's leader.
async fn await_leader(node: &TestNode, topic: &str, partition: i32, leader: i32) {
    await_image(node, &format!("{topic}-{partition} is led by {leader}"), |image| {
        let topic = image.topics.by_name(topic);
        topic.is_some_and(|topic| topic.partitions[&partition].leader == NodeId(leader))
    })
    .await;
}

async fn await_image(node: &TestNode, expectation: &str, condition: impl Fn(&MetadataImage) -> bool) {
    let mut metadata = node.running.node.metadata().clone();
    let waited = async {
        while !condition(&metadata.image()) {
            metadata.changed().await;
        }
    };
    let waited = tokio::time::timeout(Duration::from_secs(30), waited).await;
    waited.unwrap_or_else(|_| panic!("timed out waiting until {expectation}"));
}
