//! The audit log records denials and changes, and neither secrets nor unescaped text.
//!
//! The node runs on the test's thread, so that the test's subscriber receives its events.

use std::cell::Cell;
use std::fs::{self, File};
use std::sync::Arc;
use std::time::Duration;

use ottla_poll::pause;
use ottla_protocol::api::alter_client_quotas::{
    AlterClientQuotasRequest, AlterClientQuotasRequestEntityData, AlterClientQuotasRequestEntryData, OpData,
};
use ottla_protocol::api::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsRequestTopic,
};
use ottla_protocol::api::delete_groups::DeleteGroupsRequest;
use ottla_protocol::api::delete_records::DeleteRecordsRequest;
use ottla_protocol::api::delete_share_group_offsets::{
    DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequestTopic,
};
use ottla_protocol::api::incremental_alter_configs::IncrementalAlterConfigsRequest;
use ottla_protocol::api::metadata::MetadataRequest;
use ottla_protocol::api::offset_delete::{OffsetDeleteRequest, OffsetDeleteRequestTopic};
use tempfile::NamedTempFile;
use tracing::Dispatch;
use tracing::subscriber::{DefaultGuard, NoSubscriber};

use crate::authorization::AUTHORIZER;
use crate::cluster::within;
use crate::configs::{BROKER, set};
use crate::node::TestNode;
use crate::requests::transactions::find_coordinator;
use crate::requests::{commit, create, delete_records, delete_topic, describe_groups, produce_to, resource};

/// The lines that this thread has written to the audit log.
pub struct AuditLog {
    file: NamedTempFile,
    taken: Cell<usize>,
    _guard: DefaultGuard,
    /// With only one subscriber in the process, `tracing` disables a log statement that another thread reaches first.
    _second: Dispatch,
}

impl AuditLog {
    pub fn capture() -> Self {
        Self::with_filter("kafka.authorizer.logger=info")
    }

    pub fn with_filter(filter: &str) -> Self {
        let (file, _second) = (NamedTempFile::new().unwrap(), Dispatch::new(NoSubscriber::new()));
        let writer: Arc<File> = Arc::new(file.reopen().unwrap());
        let subscriber = tracing_subscriber::fmt().with_env_filter(filter);
        let subscriber = subscriber.with_ansi(false).without_time().with_target(false).with_writer(writer);
        Self {
            file,
            taken: Cell::new(0),
            _guard: tracing::subscriber::set_default(subscriber.finish()),
            _second,
        }
    }

    /// Returns the lines since the previous call.
    pub fn take(&self) -> Vec<String> {
        let log = fs::read_to_string(self.file.path()).unwrap();
        log[self.taken.replace(log.len())..].lines().map(|line| line.trim().to_owned()).collect()
    }
}

/// Returns the line for a change.
fn entry(api: &str, change: &str) -> String {
    let origin = format!("principal=\"User:ANONYMOUS\" host=127.0.0.1 api={api} listener=PLAINTEXT");
    format!("INFO audit: changed {origin} change=\"{change}\"")
}

#[tokio::test]
async fn denied_request_is_logged_and_filtered_listing_is_not() {
    let log = AuditLog::capture();
    let node = TestNode::start(AUTHORIZER).await;
    node.running.node.controller().create_topics(create("t", 1)).await.unwrap();
    let mut client = node.client().await;
    client.send(&MetadataRequest { topics: None, ..Default::default() }, 12).await;
    client.send(&produce_to("t"), 9).await;
    let expected = "INFO audit: denied principal=\"User:ANONYMOUS\" host=127.0.0.1 api=Produce listener=PLAINTEXT \
         operation=\"WRITE\" resource=\"Topic:t\" reason=\"the resource has no ACL\"";
    assert_eq!(log.take(), [expected]);

    client.send(&describe_groups([format!("a\"\n\u{1b}[2J{}", "é".repeat(10_000))]), 5).await;
    let lines = log.take();
    assert!(lines.len() == 1 && lines[0].len() < 2_000, "{lines:?}");
    assert!(lines[0].contains(r#"resource="Group:a\"\n\u{1b}[2Jéé"#), "{lines:?}");
    node.running.stop().await;
}

#[tokio::test]
async fn flood_of_denials_is_limited_and_the_rest_is_counted() {
    let log = AuditLog::capture();
    let node = TestNode::start(AUTHORIZER).await;
    node.client().await.send(&describe_groups((0..1_000).map(|number| number.to_string())), 5).await;
    node.running.stop().await;
    tokio::time::pause();
    // The clock is paused, so this takes no time.
    tokio::time::sleep(Duration::from_secs(11)).await;
    let lines = log.take();
    let summary = "WARN audit: omitted denials of the last 10s principal=\"User:ANONYMOUS\" count=950";
    assert_eq!((lines.len(), lines[50].as_str()), (51, summary));
}

#[tokio::test]
async fn applied_changes_are_logged_without_secrets() {
    let log = AuditLog::capture();
    let node = TestNode::start("").await;
    let mut client = node.client().await;
    client.send(&create("t", 1), 7).await;
    let resources = vec![resource(2, "t", &[("retention.ms", 0, Some("5"))])];
    client.send(&IncrementalAlterConfigsRequest { resources, validate_only: true }, 1).await;
    assert_ne!(set(&mut client, 2, "t", "retention.ms", "invalid").await.0, 0);
    assert_eq!(log.take(), Vec::<String>::new());

    assert_eq!(set(&mut client, 2, "t", "retention.ms", "7").await.0, 0);
    for name in ["plugin.token", "listener.name.other.ssl.key.password"] {
        assert_eq!(set(&mut client, BROKER, "1", name, "hunter2").await.0, 0);
    }
    let entity = vec![AlterClientQuotasRequestEntityData { entity_type: "user".into(), entity_name: None }];
    let ops = vec![OpData { key: "producer_byte_rate".into(), value: 1024.0, remove: false }];
    let entries = vec![AlterClientQuotasRequestEntryData { entity, ops }];
    client.send(&AlterClientQuotasRequest { entries, validate_only: false }, 1).await;
    let config = |change| entry("IncrementalAlterConfigs", change);
    let expected = [
        config("configs of Topic:t: SET retention.ms=7"),
        config("configs of Broker:1: SET plugin.token=[hidden]"),
        config("configs of Broker:1: SET listener.name.other.ssl.key.password=[hidden]"),
        entry("AlterClientQuotas", "quotas of user=<default>: SET producer_byte_rate=1024"),
    ];
    assert_eq!(log.take(), expected);
    node.running.stop().await;
}

#[tokio::test]
async fn deletions_and_resets_are_logged_and_a_series_of_commits_only_at_its_start() {
    let log = AuditLog::capture();
    let node = TestNode::start("offsets.topic.replication.factor=1\noffsets.topic.num.partitions=1\n").await;
    let mut client = node.client().await;
    let topic_id = client.send(&create("t", 1), 7).await.topics[0].topic_id;
    find_coordinator(&mut client, 0, "g").await;
    within(async {
        while client.send(&commit("t"), 9).await.topics[0].partitions[0].error_code != 0 {
            pause().await;
        }
    })
    .await;
    for _ in 0..20 {
        client.send(&commit("t"), 9).await;
    }
    node.client().await.send(&commit("t"), 9).await;
    node.client().await.send(&commit("unknown"), 9).await;
    let topics = vec![OffsetDeleteRequestTopic { name: "t".into(), partitions: vec![Default::default()] }];
    client.send(&OffsetDeleteRequest { group_id: "g".into(), topics }, 0).await;
    client.send(&DeleteGroupsRequest { groups_names: vec!["g".into(), "unknown".into()] }, 2).await;
    client.send(&DeleteRecordsRequest { timeout_ms: 0, ..delete_records("t", 0) }, 2).await;
    for _ in 0..2 {
        client.send(&delete_topic(None, topic_id), 6).await;
    }
    let reset = |remark| entry("OffsetCommit", &format!("reset offsets in topic t of group g{remark}: 0=0"));
    let expected = [
        reset(""),
        reset(""),
        reset(" (further commits on this connection are omitted until it pauses)"),
        reset(""),
        entry("OffsetDelete", "deleted offsets in topic t of group g: 0"),
        entry("DeleteGroups", "deleted group g"),
        entry("DeleteRecords", "deleted records of t-0 before offset 0"),
        entry("DeleteTopics", &format!("deleted topic t with id {topic_id}")),
    ];
    assert_eq!(log.take(), expected);
    node.running.stop().await;
}

#[tokio::test]
async fn changes_to_the_offsets_of_a_share_group_are_logged() {
    let log = AuditLog::capture();
    let node = TestNode::start(
        "offsets.topic.replication.factor=1\noffsets.topic.num.partitions=1\n\
         share.coordinator.state.topic.replication.factor=1\nshare.coordinator.state.topic.min.isr=1\n\
         share.coordinator.state.topic.num.partitions=1\n",
    )
    .await;
    let mut client = node.client().await;
    client.send(&create("t", 1), 7).await;
    find_coordinator(&mut client, 0, "s").await;
    let topic =
        AlterShareGroupOffsetsRequestTopic { topic_name: "t".into(), partitions: vec![Default::default()] };
    let alter = AlterShareGroupOffsetsRequest { group_id: "s".into(), topics: vec![topic] };
    within(async {
        while client.send(&alter, 0).await.responses.first().is_none_or(|it| it.partitions[0].error_code != 0)
        {
            pause().await;
        }
    })
    .await;
    let topics = vec![DeleteShareGroupOffsetsRequestTopic { topic_name: "t".into() }];
    client.send(&DeleteShareGroupOffsetsRequest { group_id: "s".into(), topics }, 0).await;
    let expected = [
        entry("AlterShareGroupOffsets", "reset offsets in topic t of group s: 0=0"),
        entry("DeleteShareGroupOffsets", "deleted offsets in topic t of group s"),
    ];
    assert_eq!(log.take(), expected);
    node.running.stop().await;
}
