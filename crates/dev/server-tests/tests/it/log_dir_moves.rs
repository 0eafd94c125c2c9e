//! Tests moves between a node's log directories, under load and across faults, restarts and crashes.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use ottla_commit_log::{Log, StorageError};
use ottla_model::{ErrorCode, NodeId, Offset, Uuid};
use ottla_poll::pause;
use ottla_server::broker::Broker;
use ottla_server::broker::log_dirs::{LogReplacer, Move};
use ottla_server::broker::partition::PartitionHandle;
use tempfile::TempDir;
use tokio::runtime::Builder;

use crate::configs::{BROKER, set};
use crate::log_dirs::copy;
use crate::node::TestNode;
use crate::replication::{FETCH_VERSION, Peer, create_topic, error_of, latest};
use crate::requests::{PEER, batch, create, fetch, move_to_log_dir, produce};

/// A partition moves to another directory and back while records are produced. The controller tracks its directory.
#[tokio::test(flavor = "multi_thread")]
async fn partition_keeps_all_records_when_moved_under_load() {
    let dirs = TempDir::new().unwrap();
    let paths: Vec<String> = ["a", "b"].map(|name| dirs.path().join(name).display().to_string()).into();
    let node = TestNode::start(&format!("log.dirs={}\n", paths.join(","))).await;
    let topic_id = create_topic(&node, &[1], &[]).await;
    let mut client = node.client().await;
    let mut count = 0;
    let broker = node.running.node.broker().clone();
    let dir_of = || broker.partitions.by_id(topic_id, 0).unwrap().dir_id;
    for path in paths.iter().chain(&paths) {
        let id = broker.log_dirs.opened().iter().find(|dir| dir.dir.path().ends_with(path)).unwrap().id;
        let response = client.send(&move_to_log_dir(&["t"], path), 2).await;
        assert_eq!(response.results[0].partitions[0].error_code, 0);
        let moved = async {
            let mut in_progress = true;
            while in_progress {
                in_progress = dir_of() != id;
                let response = client.send(&produce(topic_id, b"v", -1, 1000), 13).await;
                match error_of(&response) {
                    (Some(ErrorCode::None), offset) => {
                        assert_eq!(offset, count);
                        count += 1;
                    }
                    (error, _) => assert_eq!(error, Some(ErrorCode::NotLeaderOrFollower)),
                }
            }
        };
        tokio::time::timeout(Duration::from_secs(30), moved).await.expect("the move completes");
        assert_eq!(latest(&mut client).await, count);
        let mut metadata = node.running.node.metadata().clone();
        let reported = async {
            let directory = |image: &ottla_metadata::MetadataImage| {
                image.topics.by_id(topic_id).unwrap().partitions[&0].directory(NodeId(1))
            };
            while directory(&metadata.image()) != Some(id) {
                metadata.changed().await;
            }
        };
        tokio::time::timeout(Duration::from_secs(30), reported)
            .await
            .expect("the metadata has the new directory");
        let left: Vec<_> = paths.iter().filter(|other| *other != path).collect();
        assert!(!Path::new(left[0]).join("t-0").exists());
    }
    let response = client.send(&move_to_log_dir(&["t"], "/nowhere"), 2).await;
    assert_eq!(response.results[0].partitions[0].error_code, ErrorCode::LogDirNotFound.code());
    node.running.stop().await;
}

fn names(dir: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(dir).unwrap();
    entries.map(|entry| entry.unwrap().file_name().to_string_lossy().into_owned()).collect()
}

/// Requests a move to another log directory and returns the error code of the response.
async fn request_move(node: &TestNode, path: &Path) -> i16 {
    let response = node.client().await.send(&move_to_log_dir(&["t"], path.to_str().unwrap()), 2).await;
    response.results[0].partitions[0].error_code
}

/// Requests a move to another log directory and waits until the move has ended.
pub async fn move_to(node: &TestNode, path: &Path) {
    assert_eq!(request_move(node, path).await, 0);
    let moved = async {
        while !node.running.node.broker().log_dir_moves.running().is_empty() {
            pause().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), moved).await.expect("the move ends");
}

/// Lets the first replacement wait at the point after which a move cannot be cancelled.
struct HeldReplacer {
    inner: Arc<dyn LogReplacer>,
    phase: AtomicU8,
}

impl HeldReplacer {
    const COPYING: u8 = 0;
    const HELD: u8 = 1;
    const RELEASED: u8 = 2;
    const REPLACED: u8 = 3;

    fn advance(&self, from: u8, to: u8) -> bool {
        self.phase.compare_exchange(from, to, Ordering::SeqCst, Ordering::SeqCst).is_ok()
    }

    fn is_in(&self, phase: u8) -> bool {
        self.phase.load(Ordering::SeqCst) == phase
    }
}

impl LogReplacer for HeldReplacer {
    fn replace_log(
        &self,
        handle: &Arc<PartitionHandle>,
        mut future: Log,
        to: usize,
        is_wanted: &dyn Fn() -> bool,
    ) -> Result<Option<Log>, StorageError> {
        if !self.advance(Self::COPYING, Self::HELD) {
            return self.inner.replace_log(handle, future, to, is_wanted);
        }
        ottla_poll::until(|| self.is_in(Self::RELEASED));
        while let Some(behind) = self.inner.replace_log(handle, future, to, &|| true)? {
            future = behind;
        }
        self.advance(Self::RELEASED, Self::REPLACED);
        Ok(None)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn partition_moves_back_if_its_own_directory_is_requested_during_the_replacement() {
    let dirs = TempDir::new().unwrap();
    let paths = ["a", "b"].map(|name| dirs.path().join(name));
    let node = TestNode::start(&format!("log.dirs={},{}\n", paths[0].display(), paths[1].display())).await;
    let topic_id = create_topic(&node, &[1], &[]).await;
    let mut client = node.client().await;
    client.send(&produce(topic_id, b"v", -1, 1000), 13).await;
    let broker = node.running.node.broker().clone();
    let id_of = |path: &Path| broker.log_dirs.opened().iter().find(|dir| dir.dir.path() == path).unwrap().id;
    let handle = || broker.partitions.by_id(topic_id, 0).unwrap();
    let phase = AtomicU8::new(HeldReplacer::COPYING);
    let replacer = Arc::new(HeldReplacer { inner: broker.reconciler.clone(), phase });
    broker.log_dir_moves.start(&handle(), id_of(&paths[1]), None, replacer.clone());

    let moved_back = async {
        while !replacer.is_in(HeldReplacer::HELD) {
            pause().await;
        }
        assert_eq!(request_move(&node, &paths[0]).await, 0);
        replacer.advance(HeldReplacer::HELD, HeldReplacer::RELEASED);
        while !replacer.is_in(HeldReplacer::REPLACED) || handle().dir_id != id_of(&paths[0]) {
            pause().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), moved_back).await.expect("the partition moves back");
    assert_eq!(latest(&mut client).await, 1);
    node.running.stop().await;
}

/// The last step of a move fails. The source keeps serving the partition and the target goes offline. Further moves are
/// rejected, because a leftover copy could reappear when the target directory comes back.
#[tokio::test(flavor = "multi_thread")]
async fn partition_stays_in_source_directory_when_move_fails() {
    let dirs = TempDir::new().unwrap();
    let paths = ["a", "b", "c"].map(|name| dirs.path().join(name));
    let all = paths.each_ref().map(|path| path.display().to_string()).join(",");
    let node = TestNode::start(&format!("log.dirs={all}\n")).await;
    let topic_id = create_topic(&node, &[1], &[]).await;
    let mut client = node.client().await;
    client.send(&produce(topic_id, b"v", -1, 1000), 13).await;
    assert!(paths[0].join("t-0").exists());
    std::fs::create_dir_all(paths[1].join("t-0/in the way")).unwrap();
    move_to(&node, &paths[1]).await;
    let response = client.send(&produce(topic_id, b"v", -1, 1000), 13).await;
    assert_eq!(error_of(&response), (Some(ErrorCode::None), 1));
    let broker = node.running.node.broker();
    let id_of = |path: &Path| broker.log_dirs.opened().iter().find(|dir| dir.dir.path() == path).unwrap().id;
    assert_eq!(broker.partitions.by_id(topic_id, 0).unwrap().dir_id, id_of(&paths[0]));
    assert_eq!(broker.log_dirs.failed(), [id_of(&paths[1])]);
    assert!(!names(&paths[1]).iter().any(|name| name.ends_with("-future")), "a future replica remains");
    assert_eq!(request_move(&node, &paths[2]).await, ErrorCode::KafkaStorageError.code());
    node.running.stop().await;
}

/// The target fails during the move. The intact source log must not be replaced by a copy that may be damaged.
#[tokio::test(flavor = "multi_thread")]
async fn move_is_abandoned_when_target_directory_fails() {
    let dirs = TempDir::new().unwrap();
    let paths = ["a", "b"].map(|name| dirs.path().join(name));
    let rate = "replica.alter.log.dirs.io.max.bytes.per.second";
    let extra = format!("log.dirs={},{}\n{rate}=1\n", paths[0].display(), paths[1].display());
    let node = TestNode::start(&extra).await;
    let topic_id = create_topic(&node, &[1], &[]).await;
    let mut client = node.client().await;
    client.send(&produce(topic_id, &[0; 1000], -1, 1000), 13).await;
    let broker = node.running.node.broker().clone();
    let from = broker.partitions.by_id(topic_id, 0).unwrap().dir_id;
    let to = broker.log_dirs.opened().iter().find(|dir| dir.id != from).unwrap();
    let moving = tokio::spawn({
        let (broker, to) = (broker.clone(), to.id);
        async move {
            while broker.log_dir_moves.running().iter().all(|moving| moving.log_end_offset() == Offset(0)) {
                pause().await;
            }
            broker.log_dirs.fail(to, &"failure injected by the test");
        }
    });
    let (moved, failed) = tokio::join!(move_to(&node, to.dir.path()), async {
        moving.await.unwrap();
        set(&mut client, BROKER, "1", rate, "1000000000").await
    });
    assert_eq!((moved, failed.0), ((), 0));
    assert_eq!(broker.partitions.by_id(topic_id, 0).unwrap().dir_id, from);
    let response = client.send(&produce(topic_id, b"v", -1, 1000), 13).await;
    assert_eq!(error_of(&response), (Some(ErrorCode::None), 1));
    node.running.stop().await;
}

/// After a move, the leader has no state for its followers, and a caught-up follower has no change to report. Its next
/// incremental fetch names no partition, but must still give the leader its position.
#[tokio::test(flavor = "multi_thread")]
async fn leader_learns_follower_position_from_empty_fetch_after_move() {
    let dirs = TempDir::new().unwrap();
    let paths = ["a", "b"].map(|name| dirs.path().join(name));
    let node = TestNode::start(&format!("log.dirs={},{}\n", paths[0].display(), paths[1].display())).await;
    let peers = [Peer::register(&node, PEER, 9).await, Peer::register(&node, 3, 9).await];
    let topic_id = create_topic(&node, &[1, PEER, 3], &[]).await;
    let mut client = node.client().await;
    client.send(&produce(topic_id, b"v", 1, 1000), 13).await;
    let request = fetch(topic_id, peers[0].epoch, (0, 0), Some(1));
    let session = client.send(&request, FETCH_VERSION).await.session_id;
    assert!(paths[0].join("t-0").exists());
    move_to(&node, &paths[1]).await;
    let request = fetch(topic_id, peers[0].epoch, (session, 1), None);
    let response = client.send(&request, FETCH_VERSION).await;
    assert_eq!((response.error_code, response.responses.len()), (0, 0));
    assert_ne!(latest(&mut client).await, 1, "the other follower has not fetched yet");
    let mut request = fetch(topic_id, peers[1].epoch, (0, -1), Some(1));
    request.replica_state.replica_id = 3;
    assert_eq!(client.send(&request, FETCH_VERSION).await.error_code, 0);
    assert_eq!(latest(&mut client).await, 1);
    node.running.stop().await;
}

/// A produce request that waits for a follower stays pending across a move. Failing it would make the producer resend
/// the record and create a duplicate.
#[tokio::test(flavor = "multi_thread")]
async fn pending_produce_is_acknowledged_after_a_move() {
    let dirs = TempDir::new().unwrap();
    let paths = ["a", "b"].map(|name| dirs.path().join(name));
    let node = TestNode::start(&format!("log.dirs={},{}\n", paths[0].display(), paths[1].display())).await;
    let peer = Peer::register(&node, PEER, 9).await;
    let topic_id = create_topic(&node, &[1, PEER], &[]).await;
    let mut producer = node.client().await;
    let produced = tokio::spawn(async move {
        let response = producer.send(&produce(topic_id, b"v", -1, 60_000), 13).await;
        error_of(&response)
    });
    let former = node.running.node.broker().partitions.by_id(topic_id, 0).unwrap();
    while former.view().log_end_offset() == Offset(0) {
        pause().await;
    }
    assert!(paths[0].join("t-0").exists());
    move_to(&node, &paths[1]).await;
    assert!(paths[1].join("t-0").exists() && !produced.is_finished());
    let request = fetch(topic_id, peer.epoch, (0, -1), Some(1));
    assert_eq!(node.client().await.send(&request, FETCH_VERSION).await.error_code, 0);
    assert_eq!(produced.await.unwrap(), (Some(ErrorCode::None), 0));
    node.running.stop().await;
}

/// Apache Kafka was stopped during a move and left a partial copy in a future replica directory. The move resumes.
#[tokio::test(flavor = "multi_thread")]
async fn interrupted_move_completes_after_restart_and_trusts_no_old_file() {
    const FUTURE: &str = "t-0.0123456789abcdef0123456789abcdef-future";
    let dirs = TempDir::new().unwrap();
    let paths: Vec<_> = ["a", "b"].map(|name| dirs.path().join(name)).into();
    let node = TestNode::start(&format!("log.dirs={},{}\n", paths[0].display(), paths[1].display())).await;
    let topic_id = create_topic(&node, &[1], &[]).await;
    let mut client = node.client().await;
    for offset in 0..5 {
        let response = client.send(&produce(topic_id, b"v", -1, 1000), 13).await;
        assert_eq!(error_of(&response), (Some(ErrorCode::None), offset));
    }
    let (from, to) = if paths[0].join("t-0").exists() { (0, 1) } else { (1, 0) };
    let node = node
        .restart(|| {
            let future = paths[to].join(FUTURE);
            std::fs::create_dir(&future).unwrap();
            for entry in std::fs::read_dir(paths[from].join("t-0")).unwrap() {
                let entry = entry.unwrap();
                std::fs::copy(entry.path(), future.join(entry.file_name())).unwrap();
            }
            // As if the segment with the first two records were missing.
            let bytes = std::fs::read(paths[from].join("t-0/00000000000000000000.log")).unwrap();
            std::fs::write(future.join("00000000000000000002.log"), &bytes[2 * batch(b"v").len()..]).unwrap();
            std::fs::remove_file(future.join("00000000000000000000.log")).unwrap();
        })
        .await;
    let broker = node.running.node.broker().clone();
    let target = broker.log_dirs.opened().iter().find(|dir| dir.dir.path() == paths[to]).unwrap().id;
    let moved = async {
        while broker.partitions.by_id(topic_id, 0).is_ok_and(|handle| handle.dir_id != target) {
            pause().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), moved).await.expect("the move completes");
    let moved = broker.partitions.by_id(topic_id, 0).unwrap();
    assert_eq!(moved.log_start_offset(), Offset(0));
    assert_eq!(
        moved.view().recovery_point(),
        Offset(5),
        "the copy must be durable before the source is deleted"
    );
    let mut client = node.client().await;
    assert_eq!(latest(&mut client).await, 5);
    assert!(paths[to].join("t-0").exists() && !paths[to].join(FUTURE).exists());
    assert!(!paths[from].join("t-0").exists());
    let response = client.send(&produce(topic_id, b"v", -1, 1000), 13).await;
    assert_eq!(error_of(&response), (Some(ErrorCode::None), 5));

    // The source log is deleted and the controller has recorded the move, so the future replica becomes the log.
    let node = node.restart(|| std::fs::rename(paths[to].join("t-0"), paths[to].join(FUTURE)).unwrap()).await;
    assert_eq!(latest(&mut node.client().await).await, 6);
    assert!(paths[to].join("t-0").exists() && !paths[to].join(FUTURE).exists());

    // The partition is already in the target directory, so the future replica is stale.
    let node = node.restart(|| copy(&paths[to].join("t-0"), &paths[to].join(FUTURE))).await;
    let removed = async {
        while paths[to].join(FUTURE).exists() {
            pause().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), removed).await.expect("the stale copy is removed");
    node.running.stop().await;
}

/// The broker was killed after the target of a move became the partition's log but before the source was deleted. The
/// metadata still names the source, which may have lost records in the crash that the target has.
#[tokio::test(flavor = "multi_thread")]
async fn longer_log_is_kept_when_a_crash_leaves_two_copies() {
    let dirs = TempDir::new().unwrap();
    let paths = ["a", "b"].map(|name| dirs.path().join(name));
    let mut node =
        TestNode::start(&format!("log.dirs={},{}\n", paths[0].display(), paths[1].display())).await;
    let topic_id = create_topic(&node, &[1], &[]).await;
    for offset in 0..5 {
        let response = node.client().await.send(&produce(topic_id, b"v", -1, 1000), 13).await;
        assert_eq!(error_of(&response), (Some(ErrorCode::None), offset));
    }
    assert!(paths[0].join("t-0").exists());
    for (lost, kept) in [(0, 0), (2, 1)] {
        node = node
            .restart(|| {
                copy(&paths[0].join("t-0"), &paths[1].join("t-0"));
                let log = paths[0].join("t-0/00000000000000000000.log");
                let log = std::fs::OpenOptions::new().write(true).open(log).unwrap();
                log.set_len((5 - lost) * batch(b"v").len() as u64).unwrap();
                std::fs::remove_file(paths[0].join(".kafka_cleanshutdown")).unwrap();
            })
            .await;
        assert_eq!(latest(&mut node.client().await).await, 5);
        assert!(paths[kept].join("t-0").exists() && !paths[1 - kept].join("t-0").exists());
        let is_stray = |name: &String| name.starts_with("t-0.") && name.ends_with("-stray");
        assert!(names(&paths[1 - kept]).iter().any(is_stray));
    }
    node.running.stop().await;
}

/// Starts a node with two directories and a move rate of one byte per second. Creates a topic with one record in each
/// partition.
async fn start_slow(dirs: &TempDir, partitions: i32) -> (TestNode, Uuid) {
    let paths = ["a", "b"].map(|name| dirs.path().join(name));
    let rate = "replica.alter.log.dirs.io.max.bytes.per.second=1";
    let node =
        TestNode::start(&format!("log.dirs={},{}\n{rate}\n", paths[0].display(), paths[1].display())).await;
    let mut client = node.client().await;
    let topic_id = client.send(&create("t", partitions), 7).await.topics[0].topic_id;
    for index in 0..partitions {
        let mut request = produce(topic_id, &[0; 1000], -1, 1000);
        request.topic_data[0].partition_data[0].index = index;
        assert_eq!(error_of(&client.send(&request, 13).await), (Some(ErrorCode::None), 0));
    }
    (node, topic_id)
}

/// Starts moving a partition to the other of the two directories.
fn begin_move(broker: &Arc<Broker>, topic_id: Uuid, index: i32) {
    let handle = broker.partitions.by_id(topic_id, index).unwrap();
    let to = broker.log_dirs.opened().iter().find(|dir| dir.id != handle.dir_id).unwrap().id;
    broker.start_move(&handle, to);
}

/// The rate limit applies to the sum of all concurrent moves.
#[tokio::test(flavor = "multi_thread")]
async fn concurrent_moves_share_one_rate_limit() {
    let dirs = TempDir::new().unwrap();
    let (node, topic_id) = start_slow(&dirs, 2).await;
    let broker = node.running.node.broker();
    let copied = async |count| {
        let is_begun = |moving: &Arc<Move>| moving.log_end_offset() > Offset(0);
        while broker.log_dir_moves.running().into_iter().filter(is_begun).count() < count {
            pause().await;
        }
    };
    begin_move(broker, topic_id, 0);
    copied(1).await;
    begin_move(broker, topic_id, 1);
    // The second move can copy data within this time only if it exceeds the rate.
    let early = tokio::time::timeout(Duration::from_millis(300), copied(2)).await;
    node.running.stop().await;
    assert!(early.is_err(), "the second move exceeded the rate limit");
}

/// The runtime's blocking threads also resolve host names and load groups. Moves must not occupy all of them, however
/// many partitions are moving.
#[test]
fn moves_do_not_exhaust_the_blocking_thread_pool() {
    const THREADS: usize = 8;
    let runtime = Builder::new_multi_thread().max_blocking_threads(THREADS).enable_all().build().unwrap();
    runtime.block_on(async {
        let dirs = TempDir::new().unwrap();
        let (node, topic_id) = start_slow(&dirs, THREADS as i32).await;
        (0..THREADS as i32).for_each(|index| begin_move(node.running.node.broker(), topic_id, index));
        let futures =
            |dir: &str| names(&dirs.path().join(dir)).iter().filter(|name| name.ends_with("-future")).count();
        while futures("a") + futures("b") < THREADS {
            pause().await;
        }
        let others = tokio::time::timeout(Duration::from_secs(5), tokio::task::spawn_blocking(|| ())).await;
        node.running.stop().await;
        assert!(others.is_ok(), "no blocking thread is available");
    });
}

/// A throttled move is interrupted when the broker stops, and resumes at the next start.
#[tokio::test(flavor = "multi_thread")]
async fn throttled_move_does_not_delay_shutdown() {
    let dirs = TempDir::new().unwrap();
    let paths: Vec<_> = ["a", "b"].map(|name| dirs.path().join(name)).into();
    let rate = "replica.alter.log.dirs.io.max.bytes.per.second=1";
    let node =
        TestNode::start(&format!("log.dirs={},{}\n{rate}\n", paths[0].display(), paths[1].display())).await;
    let topic_id = create_topic(&node, &[1], &[]).await;
    let mut client = node.client().await;
    client.send(&produce(topic_id, &[0; 1000], -1, 1000), 13).await;
    let to = if paths[0].join("t-0").exists() { 1 } else { 0 };
    client.send(&move_to_log_dir(&["t"], paths[to].to_str().unwrap()), 2).await;
    let running = |node: &TestNode| node.running.node.broker().log_dir_moves.running();
    let futures = || names(&paths[to]).iter().filter(|name| name.ends_with("-future")).count();
    while running(&node).iter().all(|moving| moving.log_end_offset() == Offset(0)) {
        pause().await;
    }
    let stop = node.restart(|| assert_eq!(futures(), 1));
    let node = tokio::time::timeout(Duration::from_secs(20), stop).await.expect("the node restarts promptly");
    // The only batch has been copied, so the resumed move may have ended already.
    let moved = async {
        while futures() > 0 || !paths[to].join("t-0").exists() {
            pause().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(20), moved).await.expect("the move resumes and completes");
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn new_replica_is_created_in_the_directory_that_was_requested_before() {
    let dirs = TempDir::new().unwrap();
    let [a, b] = ["a", "b"].map(|name| dirs.path().join(name).display().to_string());
    let node = TestNode::start(&format!("log.dirs={a},{b}\n")).await;
    let mut client = node.client().await;
    let topics = ["t", "u", "v"];
    client.send(&move_to_log_dir(&topics, &a), 2).await;
    let response = client.send(&move_to_log_dir(&topics, &b), 2).await;
    assert_eq!(response.results[0].partitions[0].error_code, ErrorCode::UnknownTopicOrPartition.code());
    for topic in topics {
        client.send(&create(topic, 1), 7).await;
        assert!(Path::new(&b).join(format!("{topic}-0")).exists(), "{topic}");
    }
    let response = client.send(&move_to_log_dir(&[&"t".repeat(249)], "/nowhere"), 2).await;
    assert_eq!(response.results[0].partitions[0].error_code, ErrorCode::InvalidTopicException.code());
    node.running.stop().await;
}
