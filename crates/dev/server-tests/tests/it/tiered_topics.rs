//! Tests the errors that a broker logs when it has a replica of a tiered topic.

use std::fs::{self, File};
use std::sync::Arc;

use ottla_metadata::{MetadataDelta, MetadataImage};
use ottla_model::{ConfigResourceType, ErrorCode, Uuid};
use ottla_protocol::api::fetch::PartitionData;
use ottla_protocol::records::metadata::{ConfigRecord, MetadataRecord, PartitionRecord, TopicRecord};
use tempfile::NamedTempFile;
use tokio::net::TcpListener;
use tracing::Level;
use tracing::subscriber::DefaultGuard;

use crate::cluster::within;
use crate::node::TestNode;
use crate::replication::{FakeLeader, Peer, create_topic, fetch_response};
use crate::requests::PEER;

/// The errors that are logged on this thread. On a single-threaded runtime, that includes all of a node's.
struct Errors {
    file: NamedTempFile,
    _guard: DefaultGuard,
}

impl Errors {
    fn capture() -> Self {
        let file = NamedTempFile::new().unwrap();
        let writer: Arc<File> = Arc::new(file.reopen().unwrap());
        let subscriber =
            tracing_subscriber::fmt().with_max_level(Level::ERROR).with_ansi(false).with_writer(writer);
        Self { file, _guard: tracing::subscriber::set_default(subscriber.finish()) }
    }

    /// Returns the topics that the errors containing `text` name.
    fn topics(&self, text: &str) -> Vec<String> {
        let log = fs::read_to_string(self.file.path()).unwrap();
        let words = log.lines().filter(|line| line.contains(text)).flat_map(str::split_whitespace);
        words.filter_map(|word| word.strip_prefix("topic=")).map(str::to_owned).collect()
    }
}

/// Returns the records of a topic whose two partitions have their only replica on `broker`.
fn topic(name: &str, number: u128, broker: i32) -> Vec<MetadataRecord> {
    let topic_id = Uuid::from_u128(number << 80);
    let partition = |partition_id| {
        let (replicas, isr) = (vec![broker], vec![broker]);
        let (leader_epoch, partition_epoch) = (0, 0);
        PartitionRecord {
            partition_id,
            topic_id,
            replicas,
            isr,
            leader: broker,
            leader_epoch,
            partition_epoch,
            ..Default::default()
        }
    };
    vec![TopicRecord { name: name.into(), topic_id }.into(), partition(0).into(), partition(1).into()]
}

fn set(topic: &str, name: &str, value: &str) -> Vec<MetadataRecord> {
    let (resource_type, resource_name) = (ConfigResourceType::Topic as i8, topic.into());
    vec![ConfigRecord { resource_type, resource_name, name: name.into(), value: Some(value.into()) }.into()]
}

/// The test builds the images, because only the controller of a cluster with tiered storage writes these records.
#[tokio::test]
async fn broker_logs_one_error_for_each_tiered_topic_that_it_hosts() {
    let errors = Errors::capture();
    let node = TestNode::start("").await;
    let mut image = Arc::new(MetadataImage::clone(&node.running.node.image()));
    let mut apply = |records: &[Vec<MetadataRecord>]| {
        let mut delta = MetadataDelta::new(&image);
        records.iter().flatten().for_each(|record| delta.replay(record).unwrap());
        image = Arc::new(delta.apply(image.provenance));
        node.running.node.broker().reconciler.lock().apply(&image, delta.changes());
        errors.topics("has a replica of a tiered topic")
    };
    let tier = |topic| set(topic, "remote.storage.enable", "true");
    let created = [
        topic("first", 1, 1),
        tier("first"),
        topic("later", 2, 1),
        topic("elsewhere", 3, 2),
        tier("elsewhere"),
    ];
    assert_eq!(apply(&created), ["first"]);
    assert_eq!(apply(&[set("first", "retention.ms", "1000")]), ["first"]);
    assert_eq!(apply(&[tier("later")]), ["first", "later"]);
    assert_eq!(apply(&[set("first", "remote.storage.enable", "false")]), ["first", "later"]);
    assert_eq!(apply(&[tier("first")]), ["first", "later", "first"]);
    node.running.stop().await;
}

#[tokio::test]
async fn follower_logs_one_error_when_its_next_records_are_only_in_remote_storage() {
    let errors = Errors::capture();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let node = TestNode::start("replica.fetch.backoff.ms=20\n").await;
    let _peer = Peer::register(&node, PEER, listener.local_addr().unwrap().port()).await;
    let topic_id = create_topic(&node, &[PEER, 1], &[]).await;
    let mut leader = within(FakeLeader::accept(&listener)).await;
    let moved =
        PartitionData { error_code: ErrorCode::OffsetMovedToTieredStorage.code(), ..Default::default() };
    for _ in 0..3 {
        let (header, ..) = within(leader.fetched(topic_id)).await;
        leader.reply(&header, &fetch_response(topic_id, Some(moved.clone()))).await;
    }
    assert_eq!(errors.topics("cannot replicate a tiered topic"), ["t"]);
    node.running.stop().await;
}
