//! Tests the log cleaner of a running node.

use std::fs;
use std::time::Duration;

use ottla_model::{Millis, TopicPartition};
use ottla_poll::pause;
use ottla_protocol::Records;
use ottla_protocol::api::produce::PartitionProduceData;
use ottla_record::BatchBuilder;

use crate::cluster::within;
use crate::log_dirs::create_topic;
use crate::node::TestNode;
use crate::replication::error_of;
use crate::requests::{create_with, produce};

const CONFIG: &str = "log.cleanup.policy=compact\nlog.cleaner.min.cleanable.ratio=0\nlog.cleaner.backoff.ms=10\n\
                        log.roll.ms=1\n";

/// A failure to clean one log may be temporary, and must not block the cleaning of other logs.
#[tokio::test(flavor = "multi_thread")]
async fn cleaner_retries_a_log_after_a_failure() {
    let node = TestNode::start(CONFIG).await;
    create_topic(&node, "t", 2).await;
    let obstacle = node.data_dir().join("t-0/00000000000000000000.log.cleaned");
    fs::create_dir(&obstacle).unwrap();
    let topic_id = node.running.node.image().topics.by_name("t").unwrap().id;
    let mut client = node.client().await;
    for (index, timestamp) in [(0, 1), (0, 1000), (1, 1), (1, 1000)] {
        let mut builder = BatchBuilder::default();
        builder.append(Millis(timestamp), Some(b"k"), Some(b"v"));
        let mut request = produce(topic_id, b"", 1, 1000);
        request.topic_data[0].partition_data =
            vec![PartitionProduceData { index, records: Some(Records::Bytes(builder.build())) }];
        assert_eq!(error_of(&client.send(&request, 13).await).0.unwrap().code(), 0);
    }
    let dir = &node.running.node.broker().log_dirs.opened()[0].dir;
    let is_clean = |partition| dir.cleaner_offset(&TopicPartition::new("t", partition)).is_some();
    let cleaned = async {
        while !is_clean(1) {
            pause().await;
        }
        assert!(!is_clean(0));
        fs::remove_dir(&obstacle).unwrap();
        while !is_clean(0) {
            pause().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), cleaned).await.expect("both logs are cleaned");
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn quiet_log_is_compacted_only_if_it_has_a_maximum_lag() {
    let node = TestNode::start("log.cleanup.policy=compact\nlog.cleaner.backoff.ms=10\n").await;
    let mut client = node.client().await;
    for (name, configs) in [("plain", &[("segment.ms", "1")]), ("erased", &[("max.compaction.lag.ms", "1")])]
    {
        let created = client.send(&create_with(name, 1, configs), 7).await.topics.remove(0);
        let mut builder = BatchBuilder::default();
        builder.append(Millis(1), Some(b"k"), Some(b"address"));
        builder.append(Millis(1), Some(b"k"), None);
        let mut request = produce(created.topic_id, b"", 1, 1000);
        request.topic_data[0].partition_data[0].records = Some(Records::Bytes(builder.build()));
        assert_eq!(error_of(&client.send(&request, 13).await).0.unwrap().code(), 0);
    }
    let dir = &node.running.node.broker().log_dirs.opened()[0].dir;
    let is_clean = |name| dir.cleaner_offset(&TopicPartition::new(name, 0)).is_some();
    within(async {
        while !is_clean("erased") {
            pause().await;
        }
    })
    .await;
    assert!(!is_clean("plain"));
    node.running.stop().await;
}
