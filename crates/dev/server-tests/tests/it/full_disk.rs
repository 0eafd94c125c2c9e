//! Tests one node on a simulated disk that has no free blocks or inodes. The simulator tests clusters.

use std::sync::Arc;

use ottla_commit_log::disk::SimFault;
use ottla_commit_log::{Disk, OpenMode, SimDisk};
use ottla_model::{ConfigResourceType, ErrorCode};
use ottla_server::environment::Environment;

use crate::configs::set;
use crate::node::TestNode;
use crate::replication::{create_topic, error_of};
use crate::requests::{delete_topic_by_name, produce};

const TOPIC: i8 = ConfigResourceType::Topic as i8;

fn small_disk() -> (SimDisk, Environment) {
    let disk = SimDisk::new();
    disk.inject(SimFault::Full(8 << 20));
    (disk.clone(), Environment { disk: Arc::new(disk), ..Environment::default() })
}

#[tokio::test(flavor = "multi_thread")]
async fn controller_rejects_changes_in_time_to_restart_and_delete_a_topic() {
    let (disk, environment) = small_disk();
    let node = TestNode::start_in(environment.clone(), "").await;
    create_topic(&node, &[1], &[]).await;
    let filler = disk.open("/filler".as_ref(), OpenMode::Create).unwrap();
    filler.extend((8 << 20) - (16 << 10) - disk.used_bytes()).unwrap();
    let (mut client, mut results) = (node.client().await, Vec::new());
    for round in 100..200 {
        let value =
            format!("{round}:1,{}", (1000..2000).map(|n| format!("{n}:1")).collect::<Vec<_>>().join(","));
        results.push(set(&mut client, TOPIC, "t", "leader.replication.throttled.replicas", &value).await);
    }
    assert_eq!((results[20].0, results[99].0), (0, ErrorCode::PolicyViolation.code()));
    assert!(results[99].1.contains("disk of the active controller is full"), "{}", results[99].1);

    let node = node.restart_in(environment, || ()).await;
    let mut client = node.client().await;
    assert_eq!(set(&mut client, TOPIC, "t", "retention.ms", "1000").await.0, 0);
    let request = delete_topic_by_name("t");
    assert_eq!(client.send(&request, 5).await.responses[0].error_code, 0);
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_starts_and_appends_without_free_inodes() {
    let (disk, environment) = small_disk();
    let node = TestNode::start_in(environment.clone(), "").await;
    let topic_id = create_topic(&node, &[1], &[]).await;
    let node = node.restart_in(environment, || disk.inject(SimFault::InodesLeft(0))).await;
    let response = node.client().await.send(&produce(topic_id, b"v", -1, 30_000), 13).await;
    assert_eq!(error_of(&response), (Some(ErrorCode::None), 0));
    assert_eq!(node.running.node.broker().log_dirs.full().len(), 1);
    node.running.stop().await;
}
