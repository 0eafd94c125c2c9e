//! A broker that is a super user forwards its clients' requests with their own rights.

use ottla_auth::acl::{Operation, ResourceType};
use ottla_model::{ErrorCode, Uuid};
use ottla_protocol::api::alter_configs::{AlterConfigsRequest, AlterConfigsResource};
use ottla_protocol::api::create_acls::{AclCreation, CreateAclsRequest};

use crate::acls_in_force::allow;
use crate::audit_log::AuditLog;
use crate::authorization::AUTHORIZER;
use crate::cluster::{Cluster, Voters, within};
use crate::configs::set;
use crate::exactly_once::connect;
use crate::node::Client;
use crate::requests::transactions::error;
use crate::requests::{create, deletion_of, metadata_of};
use crate::security::log_in;

/// The nodes are `User:ANONYMOUS` to the controllers, and `alice` to each other.
const CONFIGS: &str = r#"
listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT
inter.broker.listener.name=PLAINTEXT
sasl.mechanism.inter.broker.protocol=PLAIN
sasl.enabled.mechanisms=PLAIN
listener.name.plaintext.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required \
    username="alice" password="alice-secret" user_alice="alice-secret" user_bob="bob-secret";
super.users=User:ANONYMOUS;User:alice
controller.quorum.fetch.timeout.ms=10000
broker.session.timeout.ms=30000
"#;

const DENIED: ErrorCode = ErrorCode::TopicAuthorizationFailed;

fn bob_may(operation: Operation, topic: &str) -> AclCreation {
    AclCreation { principal: "User:bob".into(), ..allow(operation, ResourceType::Topic, topic) }
}

async fn grant(admin: &mut Client, creations: Vec<AclCreation>) {
    let response = admin.send(&CreateAclsRequest { creations }, 3).await;
    assert!(response.results.iter().all(|result| result.error_code == 0), "{response:?}");
}

async fn describe(client: &mut Client, topic: &str) -> ErrorCode {
    error(client.send(&metadata_of(Some(topic), Uuid::ZERO), 12).await.topics[0].error_code)
}

/// Returns the errors of IncrementalAlterConfigs and AlterConfigs for the topic `t`.
async fn alter_configs(client: &mut Client) -> [ErrorCode; 2] {
    let resources =
        vec![AlterConfigsResource { resource_type: 2, resource_name: "t".into(), configs: Vec::new() }];
    let replaced = client.send(&AlterConfigsRequest { resources, validate_only: false }, 2).await;
    [set(client, 2, "t", "retention.ms", "5").await.0, replaced.responses[0].error_code].map(error)
}

#[tokio::test]
async fn remote_controller_authorizes_the_client_of_a_broker() {
    let log = AuditLog::with_filter("kafka.authorizer.logger=debug");
    let mut cluster = Cluster::start(2, Voters::Static, &format!("{AUTHORIZER}{CONFIGS}")).await;
    let broker = cluster.active().await % 2 + 1;
    let mut alice = connect(&cluster, broker).await;
    let mut bob = Client::connect(alice.stream().peer_addr().unwrap()).await.unwrap();
    assert_eq!(log_in(&mut bob, "bob").await.error_code, 0);

    assert_eq!(error(bob.send(&create("t", 1), 7).await.topics[0].error_code), DENIED);
    let own_rights = CreateAclsRequest { creations: vec![bob_may(Operation::All, "*")] };
    assert_eq!(
        error(bob.send(&own_rights, 3).await.results[0].error_code),
        ErrorCode::ClusterAuthorizationFailed
    );
    assert_eq!(alice.send(&create("t", 1), 7).await.topics[0].error_code, 0);
    assert_eq!(alter_configs(&mut bob).await, [DENIED; 2]);
    grant(&mut alice, vec![bob_may(Operation::AlterConfigs, "t")]).await;
    assert_eq!(alter_configs(&mut bob).await, [ErrorCode::None; 2]);

    // A change is in force on the broker when that broker responds.
    for _ in 0..5 {
        grant(&mut alice, vec![bob_may(Operation::Describe, "t")]).await;
        assert_eq!(describe(&mut bob, "t").await, ErrorCode::None);
        alice.send(&deletion_of(bob_may(Operation::Describe, "t")), 3).await;
        assert_eq!(describe(&mut bob, "t").await, DENIED);
    }

    grant(&mut alice, vec![bob_may(Operation::Describe, "new"), bob_may(Operation::Create, "new")]).await;
    within(async { while describe(&mut bob, "new").await != ErrorCode::None {} }).await;
    let lines = log.take();
    for (event, api, detail) in [
        ("allowed", "CreateTopics", r#"operation="CREATE" resource="Topic:new""#),
        ("changed", "IncrementalAlterConfigs", r#"change="configs of Topic:t: SET retention.ms=5""#),
    ] {
        let entry = format!(
            r#"audit: {event} principal="User:bob" host=127.0.0.1 api={api} listener=CONTROLLER {detail}"#
        );
        assert!(lines.iter().any(|line| line.contains(&entry)), "no entry {entry}");
    }
    cluster.stop(broker).await;
    cluster.stop(broker % 2 + 1).await;
}

/// A controller of Apache Kafka or of an older Ottla would store the config.
#[tokio::test]
async fn broker_denies_a_change_of_a_mirror_without_relying_on_the_controller() {
    let mut cluster = Cluster::start(2, Voters::Static, &format!("{AUTHORIZER}{CONFIGS}")).await;
    let controller = cluster.active().await;
    let mut alice = connect(&cluster, controller % 2 + 1).await;
    let mut bob = Client::connect(alice.stream().peer_addr().unwrap()).await.unwrap();
    assert_eq!(log_in(&mut bob, "bob").await.error_code, 0);
    let acl = allow(Operation::AlterConfigs, ResourceType::Cluster, "kafka-cluster");
    grant(&mut alice, vec![AclCreation { principal: "User:bob".into(), ..acl }]).await;
    assert_eq!(set(&mut bob, 4, "", "log.retention.ms", "5").await.0, 0);

    cluster.stop(controller).await;
    let (code, _) = set(&mut bob, 4, "", "mirrors.m.bootstrap.servers", "127.0.0.1:1").await;
    assert_eq!(error(code), ErrorCode::ClusterAuthorizationFailed);
}
