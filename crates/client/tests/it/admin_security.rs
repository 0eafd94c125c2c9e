//! The admin client's calls for ACLs, SCRAM credentials and delegation tokens, against secured brokers.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_client::admin::{
    AclBinding, AclFilter, Committed, NewDelegationToken, NewTopic, Operation, PatternType, PermissionType,
    ResourceType, ScramMechanism,
};
use ottla_client::blocking::{Admin, block_on};
use ottla_client::model::{ErrorCode, LeaderEpoch, Offset, TopicPartition};
use ottla_client::{ClientConfig, Result};
use ottla_testing::{ApiKey, Fault, TestBroker, TestCluster};

use crate::{Bootstrap, start};

fn secured() -> TestBroker {
    block_on(TestBroker::builder().tls().user("alice", "wonder").user("bob", "builder").authorizer().start())
}

fn admin_as(broker: &TestBroker, user: &str) -> Admin {
    Admin::new(&ClientConfig::from_pairs(broker.client_configs_of(user)).unwrap()).unwrap()
}

/// Returns a client that logs in with SCRAM-SHA-512 and these JAAS options.
fn admin_with(broker: &TestBroker, options: &str) -> Admin {
    let jaas = format!("org.apache.kafka.common.security.scram.ScramLoginModule required {options};");
    let config = ClientConfig::from_pairs(broker.client_configs()).unwrap();
    Admin::new(&config.with("sasl.jaas.config", jaas).unwrap()).unwrap()
}

fn allow_alice(operation: Operation, resource_type: ResourceType, name: &str) -> AclBinding {
    AclBinding {
        resource_type,
        resource_name: name.into(),
        pattern_type: PatternType::Literal,
        principal: "User:alice".into(),
        host: "*".into(),
        operation,
        permission_type: PermissionType::Allow,
    }
}

fn topic(name: &str) -> NewTopic {
    NewTopic { name: name.into(), ..NewTopic::default() }
}

fn code<T>(result: Result<T>) -> Option<ErrorCode> {
    result.err().and_then(|error| error.code())
}

#[test]
fn acls_are_created_described_and_deleted_with_a_result_for_each() {
    let broker = secured();
    let admin = admin_as(&broker, "admin");
    let on = |name| allow_alice(Operation::Read, ResourceType::Topic, name);
    let created = admin.create_acls(&[on("b"), on(""), on("a")]).unwrap();
    assert_eq!(Vec::from_iter(created.into_iter().map(code)), [None, Some(ErrorCode::InvalidRequest), None]);
    assert_eq!(admin.describe_acls(&AclFilter::default()).unwrap(), [on("a"), on("b")]);
    let named = |name: &str| AclFilter { resource_name: Some(name.into()), ..AclFilter::default() };
    assert_eq!(admin.delete_acls(&[named("a"), named("c")]).unwrap(), [Ok(vec![on("a")]), Ok(Vec::new())]);
    assert_eq!(admin.describe_acls(&AclFilter::default()).unwrap(), [on("b")]);

    let open = start("");
    for (client, expected) in [
        (admin_as(&broker, "alice"), ErrorCode::ClusterAuthorizationFailed),
        (Admin::new(&open.config()).unwrap(), ErrorCode::SecurityDisabled),
    ] {
        assert_eq!(code(client.create_acls(&[on("a")])), Some(expected));
        assert_eq!(code(client.describe_acls(&named("a"))), Some(expected));
        assert_eq!(code(client.delete_acls(&[named("b")])), Some(expected));
    }
}

#[test]
fn authorized_operations_follow_the_acls() {
    use Operation::*;
    use ResourceType::{Cluster, Group, Topic};
    let broker = secured();
    let (admin, alice) = (admin_as(&broker, "admin"), admin_as(&broker, "alice"));
    admin.create_topic(&topic("t")).unwrap();
    let committed = Committed { offset: Offset(0), leader_epoch: LeaderEpoch::NONE, metadata: String::new() };
    admin.commit_offsets("g", &BTreeMap::from([(TopicPartition::new("t", 0), committed)])).unwrap();
    assert_eq!(code(alice.authorized_operations(Topic, "t")), Some(ErrorCode::TopicAuthorizationFailed));
    assert_eq!(code(alice.authorized_operations(Group, "g")), Some(ErrorCode::GroupAuthorizationFailed));
    assert_eq!(alice.authorized_operations(Cluster, ""), Ok(Vec::new()));
    let acls = [(Write, Topic, "t"), (Read, Group, "g"), (Alter, Cluster, "kafka-cluster")];
    admin.create_acls(&acls.map(|(operation, kind, name)| allow_alice(operation, kind, name))).unwrap();
    for (operation, kind, name) in acls {
        assert_eq!(alice.authorized_operations(kind, name), Ok(vec![operation, Describe]));
    }
    assert_eq!(code(admin.authorized_operations(Topic, "missing")), Some(ErrorCode::UnknownTopicOrPartition));
    assert!(admin.metadata().unwrap().topic("missing").is_none());
}

#[test]
fn scram_credential_logs_in_until_it_is_replaced_or_deleted() {
    let broker = secured();
    let (admin, mechanism) = (admin_as(&broker, "admin"), ScramMechanism::Sha512);
    let logs_in = |password: &str| {
        let result = admin_with(&broker, &format!("username=\"carol\" password=\"{password}\"")).metadata();
        assert!(result.as_ref().err().is_none_or(|error| error.is_authentication()), "{result:?}");
        result.is_ok()
    };
    admin.set_scram_credential("carol", mechanism, "first", 4096).unwrap();
    assert!(logs_in("first"));
    admin.set_scram_credential("carol", mechanism, "second", 5000).unwrap();
    assert!(logs_in("second") && !logs_in("first"));
    let described = admin.describe_scram_credentials(&["carol", "nobody", "carol"]).unwrap();
    assert_eq!(described, BTreeMap::from([("carol".into(), BTreeMap::from([(mechanism, 5000)]))]));
    for (password, iterations) in [("", 4096), ("x", 4095), ("x", i32::MAX)] {
        let result = admin.set_scram_credential("carol", mechanism, password, iterations);
        assert_eq!(code(result), Some(ErrorCode::UnacceptableCredential));
    }
    admin.delete_scram_credential("carol", mechanism).unwrap();
    assert!(!logs_in("second"));
    assert_eq!(code(admin.delete_scram_credential("carol", mechanism)), Some(ErrorCode::ResourceNotFound));
    assert_eq!(
        Vec::from_iter(admin.describe_scram_credentials(&[]).unwrap().into_keys()),
        ["admin", "alice", "bob"]
    );
}

#[test]
fn delegation_token_logs_in_as_its_owner_until_it_expires() {
    let broker = secured();
    let [admin, alice, bob] = ["admin", "alice", "bob"].map(|user| admin_as(&broker, user));
    let hour = Duration::from_secs(3600);
    let new = NewDelegationToken {
        owner: Some("User:alice".into()),
        renewers: vec!["User:carol".into()],
        max_lifetime: Some(2 * hour),
    };
    let token = admin.create_delegation_token(&new).unwrap();
    assert_eq!((&*token.owner, &*token.requester), ("User:alice", "User:admin"));
    assert_eq!(token.max_time.0 - token.issue_time.0, 7_200_000);
    assert!(!format!("{token:?}").contains(token.hmac.expose()));
    assert_eq!(alice.describe_delegation_tokens(&[]).unwrap(), std::slice::from_ref(&token));
    assert_eq!(admin.describe_delegation_tokens(&["User:bob"]).unwrap(), []);
    assert_eq!(bob.describe_delegation_tokens(&[]).unwrap(), []);

    admin.create_acls(&[allow_alice(Operation::Create, ResourceType::Topic, "t")]).unwrap();
    let options =
        format!("username=\"{}\" password=\"{}\" tokenauth=\"true\"", token.id, token.hmac.expose());
    let holder = admin_with(&broker, &options);
    holder.create_topic(&topic("t")).unwrap();
    let own = NewDelegationToken::default();
    assert_eq!(code(holder.create_delegation_token(&own)), Some(ErrorCode::DelegationTokenRequestNotAllowed));

    assert_eq!(
        code(bob.renew_delegation_token(&token.hmac, None)),
        Some(ErrorCode::DelegationTokenOwnerMismatch)
    );
    assert!(alice.renew_delegation_token(&token.hmac, Some(hour)).unwrap() < token.max_time);
    alice.expire_delegation_token(&token.hmac, None).unwrap();
    assert!(admin_with(&broker, &options).metadata().unwrap_err().is_authentication());
    assert_eq!(bob.create_delegation_token(&own).unwrap().owner, "User:bob");
}

#[test]
fn secured_cluster_replicates_and_keeps_its_identity_over_a_restart() {
    let mut cluster = block_on(TestCluster::of(3, |_, broker| broker.tls().authorizer()));
    let admin = admin_as(cluster.broker(1), "admin");
    admin.create_topic(&topic("t")).unwrap();
    let acl = allow_alice(Operation::Read, ResourceType::Topic, "t");
    assert_eq!(admin.create_acls(&[acl]).unwrap(), [Ok(())]);
    let config = ClientConfig::from_file(cluster.broker(2).client_file("admin")).unwrap();
    let producer = ottla_client::blocking::Producer::new(&config).unwrap();
    producer.send(ottla_client::Record::to("t").value("v")).unwrap().wait().unwrap();
    block_on(cluster.broker(2).stop());
    block_on(cluster.broker(2).restart());
    assert!(Admin::new(&config).unwrap().metadata().unwrap().topic("t").is_some());
}

#[test]
fn exceeded_mutation_quota_is_retried_and_reported_after_the_timeout() {
    let broker = start("");
    let exceeded = || Fault::on(ApiKey::CreateTopics);
    broker.inject(exceeded().times(2).error(ErrorCode::ThrottlingQuotaExceeded));
    Admin::new(&broker.config()).unwrap().create_topic(&topic("a")).unwrap();
    broker.inject(exceeded().error(ErrorCode::ThrottlingQuotaExceeded));
    let admin = Admin::new(&broker.config().with("default.api.timeout.ms", 2000).unwrap()).unwrap();
    assert_eq!(code(admin.create_topic(&topic("b"))), Some(ErrorCode::ThrottlingQuotaExceeded));
}
