//! Tests a broker that returns after one of its two log directories was given up or replaced.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use ottla_commit_log::RealDisk;
use ottla_metadata::MetadataImage;
use ottla_model::{Millis, NodeId};
use ottla_protocol::ApiKey;
use ottla_runtime::random;
use ottla_server::api::{Intervention, RequestContext, RequestHook};
use ottla_server::environment::Environment;
use ottla_server::node::RunningNode;
use ottla_server::storage::{self, FormatOptions};
use tempfile::TempDir;

use crate::cluster::within;
use crate::node::TestNode;
use crate::quorum::config;
use crate::requests::create;

const BROKER: NodeId = NodeId(2);
const PARTITIONS: i32 = 4;

/// Delays AssignReplicasToDirs, so that a heartbeat that is sent at the same time overtakes it.
#[derive(Debug)]
struct SlowAssignments;

impl RequestHook for SlowAssignments {
    fn intervene(&self, request: &RequestContext, _: Bytes) -> Option<Intervention> {
        (request.api_key == ApiKey::AssignReplicasToDirs)
            .then_some(Intervention::Delay(Duration::from_millis(200)))
    }
}

/// Keeps the assignments of replicas to directories from the controller while it is set.
#[derive(Debug)]
struct LostAssignments(AtomicBool);

impl RequestHook for LostAssignments {
    fn intervene(&self, request: &RequestContext, body: Bytes) -> Option<Intervention> {
        // The broker's id and epoch, no directories and no tags. A shutdown would wait for a request that fails.
        let emptied = || Intervention::Replace([&body[..12], &[1, 0]].concat().into());
        (request.api_key == ApiKey::AssignReplicasToDirs && self.0.load(Ordering::Relaxed)).then(emptied)
    }
}

/// Starts [`BROKER`] on the directories `a` and `names` in `home`, and formats those that are new.
async fn start_broker(controller: &TestNode, home: &Path, names: &[&str]) -> RunningNode {
    let dirs: Vec<String> =
        ["a"].iter().chain(names).map(|name| home.join(name).display().to_string()).collect();
    let properties = format!(
        "node.id={BROKER}\nprocess.roles=broker\nlisteners=PLAINTEXT://127.0.0.1:0\n\
         listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT\n\
         controller.quorum.bootstrap.servers={}\nlog.dirs={}\n",
        controller.running.addresses[0].1,
        dirs.join(",")
    );
    let config = config(home, &properties);
    let cluster_id = controller.running.node.cluster_id().to_owned();
    let options = FormatOptions { cluster_id, ignore_formatted: true, ..Default::default() };
    storage::format(&RealDisk, &config, &options, Millis(1), random::uuid).unwrap();
    within(RunningNode::start(config)).await.unwrap()
}

/// Runs a broker on the directories `a` and `b`, stops it, calls `change`, and restarts it on `a` and `names`. Checks
/// that it leads all partitions at the moment at which it is unfenced.
async fn restart_after(change: impl FnOnce(&Path), names: &[&str]) {
    let environment = Environment { hook: Some(Arc::new(SlowAssignments)), ..Environment::default() };
    let roles = "process.roles=controller\nlisteners=CONTROLLER://127.0.0.1:0\n";
    let controller = TestNode::start_in(environment, roles).await;
    let home = TempDir::new().unwrap();
    let broker = start_broker(&controller, home.path(), &["b"]).await;
    let created = controller.client_of("CONTROLLER").await.send(&create("t", PARTITIONS), 7).await;
    assert_eq!(created.topics[0].error_code, 0);
    let mut metadata = broker.node.metadata().clone();
    let is_assigned = |image: &MetadataImage| {
        let topic = image.topics.by_name("t");
        topic.is_some_and(|topic| topic.partitions.values().all(|known| !known.directories[0].is_reserved()))
    };
    while !is_assigned(&metadata.image()) {
        within(metadata.changed()).await;
    }
    broker.stop().await;
    assert!(home.path().join("b/t-1").exists() && home.path().join("b/t-3").exists());

    change(home.path());
    let broker = start_broker(&controller, home.path(), names).await;
    let image = broker.node.image();
    let leaders: Vec<NodeId> =
        image.topics.by_name("t").unwrap().partitions.values().map(|p| p.leader).collect();
    assert_eq!(leaders, [BROKER; PARTITIONS as usize]);
    drop(image);
    broker.stop().await;
    controller.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn broker_leads_partitions_that_were_moved_out_of_a_removed_directory() {
    let move_all = |home: &Path| {
        for name in ["t-1", "t-3"] {
            fs::rename(home.join("b").join(name), home.join("a").join(name)).unwrap();
        }
    };
    restart_after(move_all, &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn broker_leads_partitions_whose_disk_was_replaced() {
    restart_after(|home| fs::remove_dir_all(home.join("b")).unwrap(), &["b"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn log_is_lost_with_a_directory_that_the_controller_never_learned_of() {
    let hook = Arc::new(LostAssignments(AtomicBool::new(true)));
    let environment = Environment { hook: Some(hook.clone()), ..Environment::default() };
    let roles = "process.roles=controller\nlisteners=CONTROLLER://127.0.0.1:0\n";
    let controller = TestNode::start_in(environment, roles).await;
    let home = TempDir::new().unwrap();
    let broker = start_broker(&controller, home.path(), &["b"]).await;
    let created = controller.client_of("CONTROLLER").await.send(&create("t", 2), 7).await;
    assert_eq!(created.topics[0].error_code, 0);
    ottla_poll::until_async(async || broker.node.broker().partitions.by_name("t", 1).is_ok()).await;
    broker.stop().await;
    assert!(home.path().join("b/t-1").exists());

    hook.0.store(false, Ordering::Relaxed);
    let broker = start_broker(&controller, home.path(), &[]).await;
    let is_lost = |index| broker.node.broker().partitions.by_name("t", index).unwrap().view().needs_repair();
    assert_eq!([0, 1].map(is_lost), [false, true]);
    broker.stop().await;
    controller.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unreported_log_is_lost_with_a_directory_that_failed_before_its_removal() {
    let hook = Arc::new(LostAssignments(AtomicBool::new(true)));
    let environment = Environment { hook: Some(hook.clone()), ..Environment::default() };
    let roles = "process.roles=controller\nlisteners=CONTROLLER://127.0.0.1:0\n";
    let controller = TestNode::start_in(environment, roles).await;
    let home = TempDir::new().unwrap();
    let broker = start_broker(&controller, home.path(), &["b"]).await;
    let created = controller.client_of("CONTROLLER").await.send(&create("t", 2), 7).await;
    assert_eq!(created.topics[0].error_code, 0);
    ottla_poll::until_async(async || broker.node.broker().partitions.by_name("t", 1).is_ok()).await;
    assert!(home.path().join("b/t-1").exists());
    let dir = broker.node.broker().partitions.by_name("t", 1).unwrap().dir_id;
    broker.node.broker().log_dirs.fail(dir, &"failure injected by the test");
    let is_registered = || broker.node.image().cluster.broker(BROKER).unwrap().directories.contains(&dir);
    ottla_poll::until_async(async || !is_registered()).await;
    broker.stop().await;

    hook.0.store(false, Ordering::Relaxed);
    // The loss outlasts the start that forgets the directory.
    for _ in 0..2 {
        let broker = start_broker(&controller, home.path(), &[]).await;
        let partitions = &broker.node.broker().partitions;
        let is_lost =
            [0, 1].map(|index| partitions.by_name("t", index).unwrap().view().has_open_ended_loss());
        assert_eq!(is_lost, [false, true]);
        broker.stop().await;
    }
    controller.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn log_without_traces_is_new_if_no_directory_has_gone_since_the_last_start() {
    for names in [&["b"][..], &[]] {
        let roles = "process.roles=controller\nlisteners=CONTROLLER://127.0.0.1:0\n";
        let controller = TestNode::start_in(Environment::default(), roles).await;
        let home = TempDir::new().unwrap();
        start_broker(&controller, home.path(), &["b"]).await.stop().await;
        let broker = start_broker(&controller, home.path(), names).await;
        let created = controller.client_of("CONTROLLER").await.send(&create("t", 1), 7).await;
        assert_eq!(created.topics[0].error_code, 0);
        ottla_poll::until_async(async || broker.node.broker().partitions.by_name("t", 0).is_ok()).await;
        broker.stop().await;
        // This leaves the directory of a broker that has never created the log, and has no listing.
        fs::remove_dir_all(home.path().join("a/t-0")).unwrap();
        fs::remove_file(home.path().join("a/.ottla-checks")).unwrap();

        let broker = start_broker(&controller, home.path(), names).await;
        assert!(!broker.node.broker().partitions.by_name("t", 0).unwrap().view().needs_repair(), "{names:?}");
        broker.stop().await;
        controller.running.stop().await;
    }
}
