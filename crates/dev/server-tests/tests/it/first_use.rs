//! Topics that a Metadata request creates.

use ottla_model::{ErrorCode, Uuid};
use ottla_poll::until_async;
use ottla_protocol::api::metadata::{MetadataRequest, MetadataResponseTopic};

use crate::audit_log::AuditLog;
use crate::node::TestNode;
use crate::quotas::set_quota;
use crate::requests::{create, metadata_of};

async fn describe(node: &TestNode, allow_auto_topic_creation: bool) -> MetadataResponseTopic {
    let request = MetadataRequest { allow_auto_topic_creation, ..metadata_of(Some("new"), Uuid::ZERO) };
    node.client().await.send(&request, 12).await.topics.remove(0)
}

#[tokio::test]
async fn request_that_creates_a_topic_describes_it_and_is_named_in_the_log() {
    let log = AuditLog::with_filter("ottla_server::broker::context::auto_topics=info");
    let node = TestNode::start("num.partitions=2\n").await;
    assert_eq!(describe(&node, false).await.error_code, ErrorCode::UnknownTopicOrPartition.code());
    let mut created = describe(&node, true).await;
    // A slow machine may need longer than the request waits.
    while created.error_code == ErrorCode::LeaderNotAvailable.code() {
        created = describe(&node, true).await;
    }
    assert_eq!((created.error_code, created.partitions.len(), created.partitions[0].leader_id), (0, 2, 1));
    let line = log.take().remove(0);
    assert!(line.contains("topic=new peer=127.0.0.1:") && line.contains("client_id="), "{line}");
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn topic_that_will_not_be_created_stays_unknown() {
    for configs in ["default.replication.factor=2\n", "auto.create.topics.enable=false\n"] {
        let node = TestNode::start(configs).await;
        assert_eq!(describe(&node, true).await.error_code, ErrorCode::UnknownTopicOrPartition.code());
        node.running.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn topic_has_no_leader_while_a_quota_postpones_its_creation() {
    let node = TestNode::start("").await;
    let mut client = node.client().await;
    set_quota(&mut client, ("client-id", None), "controller_mutation_rate", Some(0.01)).await;
    until_async(async || node.running.node.image().client_quotas.iter().next().is_some()).await;
    client.send(&create("large", 10), 7).await;
    assert_eq!(describe(&node, true).await.error_code, ErrorCode::LeaderNotAvailable.code());
    node.running.stop().await;
}
