//! The examples do what they say, against a node in this process.

use ottla_client::admin::{NewTopic, OffsetSpec};
use ottla_client::blocking::{Admin, Producer};
use ottla_client::model::{ErrorCode, TopicPartition};
use ottla_testing::{ApiKey, Fault, TestBroker};

use crate::modern_groups::scenario::{BROKER_CONFIGS, Fixture, acquire, deliveries};
use crate::transactions::committed_values;
use crate::{Bootstrap, start};

#[path = "../../examples/admin.rs"]
#[allow(dead_code)]
mod admin;
#[path = "../../examples/blocking.rs"]
#[allow(dead_code)]
mod blocking;
#[path = "../../examples/consume.rs"]
#[allow(dead_code)]
mod consume;
#[path = "../../examples/partitioner.rs"]
#[allow(dead_code)]
mod partitioner;
#[path = "../../examples/produce.rs"]
#[allow(dead_code)]
mod produce;
#[path = "../../examples/transform.rs"]
#[allow(dead_code)]
mod transform;
#[path = "../../examples/work_queue.rs"]
#[allow(dead_code)]
mod work_queue;

const GROUPS: &str = "group.initial.rebalance.delay.ms=0";

fn run(node: &TestBroker, example: fn(&[String]) -> anyhow::Result<()>, arguments: &[&str]) {
    let address = node.address().to_string();
    let arguments: Vec<String> =
        [&[address.as_str()], arguments].concat().into_iter().map(Into::into).collect();
    example(&arguments).unwrap();
    assert!(example(&[]).unwrap_err().to_string().starts_with("usage: "));
}

/// Where the partitions of a topic end.
fn ends(admin: &Admin, topic: &str, partitions: i32) -> Vec<i64> {
    let partitions: Vec<_> = (0..partitions).map(|partition| TopicPartition::new(topic, partition)).collect();
    let found = admin.list_offsets(&partitions, OffsetSpec::Latest);
    found.into_values().map(|found| found.unwrap().unwrap().offset.0).collect()
}

#[test]
fn what_is_produced_is_consumed() {
    let node = start(GROUPS);
    let admin = Admin::new(&node.config()).unwrap();
    admin
        .create_topic(&NewTopic { name: "orders".into(), partitions: Some(4), ..Default::default() })
        .unwrap();
    run(&node, produce::run, &["orders", "100"]);
    assert_eq!(ends(&admin, "orders", 4).iter().sum::<i64>(), 100);
    run(&node, consume::run, &["orders", "reports", "100"]);
    let committed = admin.committed_offsets("reports").unwrap();
    assert_eq!(committed.values().map(|committed| committed.offset.0).sum::<i64>(), 100);
}

#[test]
fn transform_writes_each_record_once_despite_aborts_and_stops_when_fenced() {
    let node = start(GROUPS);
    run(&node, produce::run, &["orders", "100"]);
    let faults = [
        node.inject(Fault::on(ApiKey::TxnOffsetCommit).times(1).error(ErrorCode::IllegalGeneration)),
        node.inject(Fault::on(ApiKey::EndTxn).after(1).times(1).error(ErrorCode::TransactionAbortable)),
    ];
    run(&node, transform::run, &["orders", "shouted", "worker-1", "100"]);
    assert_eq!(faults.map(|fault| fault.hits()), [1, 1]);
    let input = committed_values(&node.config(), "orders");
    assert_eq!(input.len(), 100);
    let expected: Vec<_> = input.iter().map(|value| value.to_uppercase()).collect();
    assert_eq!(committed_values(&node.config(), "shouted"), expected);

    run(&node, produce::run, &["orders", "1"]);
    node.inject(Fault::on(ApiKey::EndTxn).error(ErrorCode::ProducerFenced));
    let arguments = [node.bootstrap_servers().as_str(), "orders", "shouted", "worker-1"].map(String::from);
    let error = transform::run(&arguments).unwrap_err().to_string();
    assert!(error.contains("a newer producer has transactional.id worker-1"), "{error}");
}

#[test]
fn work_queue_finishes_every_job() {
    let node = start(BROKER_CONFIGS);
    let queue = Fixture::new(&node.config(), "jobs", 1, 12).share_from_earliest();
    run(&node, work_queue::run, &["jobs", "jobs", "12"]);
    queue.produce(&Producer::new(&node.config()).unwrap(), 1);
    assert_eq!(deliveries(&acquire(&mut queue.share_consumer(&[]))), [(12, 1)]);
}

#[test]
fn operators_and_programs_without_async() {
    let node = start(GROUPS);
    run(&node, blocking::run, &["greetings"]);
    let admin = Admin::new(&node.config()).unwrap();
    assert_eq!(ends(&admin, "greetings", 1), [3]);
    run(&node, admin::run, &["orders"]);
    run(&node, admin::run, &["orders"]);
    run(&node, partitioner::run, &["orders"]);
    assert_eq!(ends(&admin, "orders", 3)[2], 2, "both vips have the last partition");
}
