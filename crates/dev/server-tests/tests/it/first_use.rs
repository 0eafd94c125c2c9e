//! Topics that a Metadata request creates.

use ottla_model::{ErrorCode, Uuid};
use ottla_protocol::api::metadata::{MetadataRequest, MetadataResponseTopic};

use crate::audit_log::AuditLog;
use crate::cluster::{Cluster, Voters};
use crate::node::TestNode;
use crate::requests::metadata_of;

async fn describe(node: &TestNode, allow_auto_topic_creation: bool) -> MetadataResponseTopic {
    let request = MetadataRequest { allow_auto_topic_creation, ..metadata_of(Some("new"), Uuid::ZERO) };
    node.client().await.send(&request, 12).await.topics.remove(0)
}

#[tokio::test]
async fn request_that_creates_a_topic_describes_it_and_is_named_in_the_log() {
    let log = AuditLog::with_filter("ottla_server::broker::auto_topics=info");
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
async fn topic_has_no_leader_while_its_creation_waits_for_a_controller() {
    let mut cluster = Cluster::start(2, Voters::Static, "controlled.shutdown.enable=false\n").await;
    cluster.stop(2).await;
    let response = cluster.client(1).await.call(&metadata_of(Some("new"), Uuid::ZERO)).await.unwrap();
    assert_eq!(response.topics[0].error_code, ErrorCode::LeaderNotAvailable.code());
}
