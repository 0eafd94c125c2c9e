//! Tests the paced syncs of a node on a simulated disk.

use std::path::Path;
use std::sync::Arc;

use ottla_commit_log::SimDisk;
use ottla_commit_log::disk::SimFault;
use ottla_model::{ErrorCode, Uuid};
use ottla_poll::pause;
use ottla_server::environment::Environment;

use crate::cluster::within;
use crate::node::TestNode;
use crate::replication::{create_topic, error_of};
use crate::requests::produce;

const SEGMENT: &str = "t-0/00000000000000000000.log";

/// Starts a node whose topic is not in the directory of the metadata log.
async fn start(limit_bytes: i64) -> (SimDisk, TestNode, Uuid) {
    let disk = SimDisk::new();
    let environment = Environment { disk: Arc::new(disk.clone()), ..Environment::default() };
    let configs =
        format!("log.flush.backlog.bytes={limit_bytes}\nlog.dirs=/a,/b\nmetadata.log.dir=/metadata\n");
    let node = TestNode::start_in(environment, &configs).await;
    let topic_id = create_topic(&node, &[1], &[]).await;
    (disk, node, topic_id)
}

async fn write(node: &TestNode, topic_id: Uuid, bytes: usize) -> Option<ErrorCode> {
    error_of(&node.client().await.send(&produce(topic_id, &vec![7; bytes], -1, 30_000), 13).await).0
}

fn is_segment(path: &Path) -> bool {
    path.ends_with(SEGMENT)
}

#[tokio::test(flavor = "multi_thread")]
async fn segment_is_synced_beyond_the_limit_unless_that_is_turned_off() {
    let nodes = [start(-1).await, start(10_000).await];
    for (_, node, topic_id) in &nodes {
        assert_eq!(write(node, *topic_id, 20_000).await, Some(ErrorCode::None));
    }
    let synced = async {
        while nodes[1].0.syncs(is_segment) == 0 {
            pause().await;
        }
    };
    within(synced).await;
    assert_eq!(nodes[0].0.syncs(is_segment), 0);
    for (_, node, _) in nodes {
        node.running.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_sync_takes_only_its_log_directory_offline() {
    let (disk, node, topic_id) = start(10_000).await;
    assert_eq!(write(&node, topic_id, 1).await, Some(ErrorCode::None));
    let (segment, ..) = disk.files().into_iter().find(|(path, ..)| is_segment(path)).unwrap();
    disk.aim_at(&segment);
    disk.inject(SimFault::FailSync(0));
    write(&node, topic_id, 20_000).await;
    let log_dirs = node.running.node.broker().log_dirs.clone();
    let failed = async {
        while log_dirs.online().any(|it| segment.starts_with(it.dir.path())) {
            pause().await;
        }
    };
    within(failed).await;
    assert_eq!(log_dirs.online().count(), 1);
    assert_ne!(write(&node, topic_id, 1).await, Some(ErrorCode::None));
    node.running.stop().await;
}
