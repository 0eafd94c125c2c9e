//! From znodes to a metadata image.

use std::collections::BTreeSet;

use ottla_auth::acl::AclBinding;
use ottla_auth::{ScramCredential, ScramMechanism};
use ottla_metadata::ConfigResource;
use ottla_model::NodeId;
use ottla_zk_migration::{Cluster, Error, translate};
use serde_json::Value;

use crate::{KAFKA_2_8, KAFKA_3_9, assert_only, cluster, cluster_with, parse};

#[track_caller]
fn assert_lines(actual: impl Iterator<Item = String>, expected: &[&str]) {
    assert_eq!(actual.collect::<BTreeSet<_>>(), expected.iter().map(ToString::to_string).collect());
}

#[test]
fn topics_keep_their_ids_and_replicas_and_get_new_epochs() {
    for znodes in [KAFKA_2_8, KAFKA_3_9].map(parse) {
        let json = |path: &str| serde_json::from_slice::<Value>(&znodes[path].data).unwrap();
        let ids = |nodes: &[NodeId]| Value::from_iter(nodes.iter().map(|node| node.0));
        let Cluster { id, image, findings, .. } = cluster(&znodes);
        assert_eq!(findings.obstacles, [""; 0]);
        assert_eq!(json("/cluster/id")["id"], id);
        assert_eq!(image.metadata_version().name(), "3.9-IV0");
        let topics = image.topics.iter().map(|topic| format!("{} {}", topic.name, topic.partitions.len()));
        assert_lines(topics, &["orders 3", "ledger 1", "__consumer_offsets 3", "__transaction_state 3"]);
        for topic in image.topics.iter() {
            let path = format!("/brokers/topics/{}", topic.name);
            assert_eq!(json(&path)["topic_id"], topic.id.to_string());
            for (index, partition) in &topic.partitions {
                assert_eq!(json(&path)["partitions"][index.to_string()], ids(&partition.replicas));
                let path = format!("{path}/partitions/{index}/state");
                assert_eq!(json(&path)["isr"], ids(&partition.isr));
                assert_eq!(json(&path)["leader_epoch"], partition.leader_epoch.0 - 1);
                assert_eq!(znodes[&path].stat.version, partition.partition_epoch.0 - 1);
                assert!(!partition.has_leader());
            }
        }
        let last_producer_id = (image.producer_ids.next_producer_id - 1).to_string();
        assert_eq!(json("/latest_producer_id_block")["block_end"], last_producer_id);
    }
}

#[test]
fn configs_are_decrypted_and_adapted_to_kafka_4() {
    for znodes in [KAFKA_2_8, KAFKA_3_9].map(parse) {
        let Cluster { image, findings, .. } = cluster(&znodes);
        let resources = [
            ConfigResource::topic("orders"),
            ConfigResource::topic("ledger"),
            ConfigResource::broker(NodeId(1)),
            ConfigResource::default_broker(),
        ];
        let configs = resources.iter().flat_map(|resource| {
            image
                .configs
                .of(resource)
                .into_iter()
                .map(|(name, value)| format!("{}: {name}={value}", resource.name))
        });
        let expected = [
            "orders: retention.ms=-1",
            "orders: min.insync.replicas=2",
            "ledger: segment.bytes=1048576",
            "ledger: message.timestamp.before.max.ms=86400000",
            "ledger: message.timestamp.after.max.ms=86400000",
            "1: log.cleaner.threads=2",
            "1: listener.name.other.ssl.key.password=heslo,ž:1",
            ": log.cleaner.backoff.ms=20000",
        ];
        assert_lines(configs, &expected);
        assert_eq!(findings.warnings.len(), 2, "{findings:#?}");
    }
}

#[test]
fn users_quotas_acls_and_tokens_keep_their_names_and_values() {
    for znodes in [KAFKA_2_8, KAFKA_3_9].map(parse) {
        let image = cluster(&znodes).image;
        for (mechanism, user, stored) in image.scram.iter() {
            let password = if user == "alice" { "alice-secret" } else { "bob-secret" };
            let mechanism = ScramMechanism::from_id(mechanism).unwrap();
            let derived = ScramCredential::from_password(
                mechanism,
                password.as_bytes(),
                &stored.salt,
                stored.iterations,
            );
            assert_eq!(
                (&*derived.stored_key, &*derived.server_key),
                (&*stored.stored_key, &*stored.server_key)
            );
        }
        let users =
            image.scram.iter().map(|(mechanism, user, it)| format!("{user} {mechanism} {}", it.iterations));
        assert_lines(users, &["alice 1 4096", "alice 2 4096", "CN=bob smith+* 2 8192"]);

        let quotas = image.client_quotas.iter().flat_map(|(entity, quotas)| {
            quotas.iter().map(|(key, value)| format!("{:?} {key}={value}", Vec::from_iter(entity.parts())))
        });
        let expected = [
            r#"[("user", Some("alice"))] producer_byte_rate=5000000"#,
            r#"[("client-id", Some("app/1")), ("user", Some("alice"))] request_percentage=250.5"#,
            r#"[("client-id", None), ("user", None)] consumer_byte_rate=7000000"#,
            r#"[("client-id", Some("batch"))] controller_mutation_rate=10"#,
            r#"[("ip", Some("192.0.2.1"))] connection_creation_rate=20"#,
        ];
        assert_lines(quotas, &expected);

        let acls = image.acls.iter().map(|(_, acl)| {
            let AclBinding { resource_type, pattern_type, operation, permission_type, .. } =
                AclBinding::from_ids(
                    acl.resource_type,
                    "",
                    acl.pattern_type,
                    "",
                    "",
                    acl.operation,
                    acl.permission_type,
                );
            let (name, principal, host) = (&acl.resource_name, &acl.principal, &acl.host);
            format!("{permission_type} {principal} {host} {operation} {pattern_type} {resource_type} {name}")
        });
        let expected = [
            "ALLOW User:alice * READ PREFIXED TOPIC ord",
            "ALLOW User:alice * READ LITERAL GROUP billing",
            "DENY User:alice * ALL LITERAL TOPIC ledger",
            "ALLOW User:CN=bob smith+* 192.0.2.1 DESCRIBE_CONFIGS LITERAL CLUSTER kafka-cluster",
        ];
        assert_lines(acls, &expected);

        let tokens = image.delegation_tokens.iter().map(|(id, token)| {
            assert!(znodes.contains_key(&format!("/delegation_token/tokens/{id}")));
            let (expires_ms, max_ms) = (token.expires - token.issued, token.max - token.issued);
            format!("{} {} {:?} {expires_ms} {max_ms}", token.owner, token.requester, token.renewers)
        });
        assert_lines(tokens, &[r#"User:alice User:alice ["User:bob"] 86400000 604800000"#]);
    }
}

#[test]
fn topic_without_id_and_state_gets_the_same_id_on_every_node() {
    let changes =
        ["/brokers/topics/a", "/brokers/topics/b"].map(|path| (path, r#"{"partitions":{"0":[3,1]}}"#));
    let image = cluster_with(&changes).image;
    assert_eq!(image, cluster_with(&changes).image);
    assert_ne!(image.topics.id("a"), image.topics.id("b"));
    let partition = &image.topics.by_name("a").unwrap().partitions[&0];
    assert_eq!((&partition.isr[..], partition.leader_epoch.0), (&[NodeId(3), NodeId(1)][..], 0));
}

#[test]
fn deletion_of_a_znode_raises_the_zxid() {
    let mut znodes = parse(KAFKA_3_9);
    let before = cluster(&znodes).zxid;
    znodes.remove("/kafka-acl/Group/billing").unwrap();
    znodes.get_mut("/kafka-acl/Group").unwrap().stat.pzxid = before + 1;
    assert_eq!(cluster(&znodes).zxid, before + 1);
}

#[test]
fn topic_that_is_marked_for_deletion_is_left_out_with_its_configs() {
    let Cluster { image, findings, .. } = cluster_with(&[("/admin/delete_topics/ledger", "")]);
    assert!(image.topics.id("ledger").is_none() && image.configs.topic("ledger").is_empty());
    assert_only(&findings.warnings, "/brokers/topics/ledger: the topic is marked for deletion");
}

#[test]
fn acl_of_a_resource_with_a_slash_is_migrated() {
    let acls = r#"{"acls":[{"principal":"User:a","permissionType":"Deny","operation":"Read","host":"*"}]}"#;
    let image = cluster_with(&[("/kafka-acl/Group/eu", ""), ("/kafka-acl/Group/eu/audit", acls)]).image;
    assert_eq!(image.acls.iter().filter(|(_, acl)| &*acl.resource_name == "eu/audit").count(), 1);
}

#[test]
fn config_without_a_place_in_kraft_is_left_out_with_a_warning() {
    for (path, name) in [
        ("/config/topics/orders", "message.format.version"),
        ("/config/topics/orders", "vendor.setting"),
        ("/config/brokers/2", "advertised.listeners"),
        ("/config/brokers/2", "listeners"),
        ("/config/brokers/2", "log.message.downconversion.enable"),
        ("/config/clients/batch", "SCRAM-SHA-256"),
    ] {
        let Cluster { image, findings, .. } =
            cluster_with(&[(path, &format!(r#"{{"config":{{"{name}":"1"}}}}"#))]);
        assert!(
            findings.obstacles.is_empty() && image.configs.iter().all(|(_, all)| !all.contains_key(name))
        );
        assert!(findings.warnings.iter().any(|it| it.contains(&format!("{path}: {name}"))), "{findings:#?}");
    }
}

#[test]
fn znode_without_data_is_no_sign_of_activity() {
    let empty = ["/migration", "/controller", "/admin/reassign_partitions", "/controller_epoch"]
        .map(|path| (path, ""));
    assert_eq!(cluster_with(&empty).findings.obstacles, [""; 0]);
}

#[test]
fn znode_that_prevents_the_migration_is_named_without_its_secrets() {
    let acl = r#"{"acls":[{"principal":"User:a","permissionType":"Deny","operation":"Fly","host":"*"}]}"#;
    for (path, data, cause) in [
        ("/controller", "{}", "a controller is active"),
        ("/migration", "{}", "own migration"),
        ("/admin/reassign_partitions", "{}", "a reassignment is in progress"),
        ("/brokers/topics/a", r#"{"partitions":{"0":[1,2]},"adding_replicas":{"0":[2]}}"#, "a reassignment"),
        ("/brokers/topics/a", r#"{"partitions":{"1":[1]}}"#, "the partitions must be numbered"),
        ("/brokers/topics/a", r#"{"partitions":{"0":[1,1]}}"#, "distinct replicas"),
        ("/brokers/topics/a", r#"{"topic_id":"?","partitions":{"0":[1]}}"#, "topic_id"),
        ("/brokers/topics/orders", "", "not the JSON"),
        ("/brokers/topics/orders/partitions/1/state", "{", "not the JSON"),
        ("/config/topics/orders", r#"{"config":{"cleanup.policy":"keep"}}"#, "cleanup.policy"),
        ("/config/topics/orders", r#"{"config":{"remote.storage.enable":"true"}}"#, "tiered storage"),
        ("/config/brokers/2", r#"{"config":{"log.retention.ms":"long"}}"#, "log.retention.ms is invalid"),
        ("/config/brokers/2", r#"{"config":{"listener.name.a.ssl.key.password":"hush"}}"#, "cannot decrypt"),
        ("/config/users/alice", r#"{"config":"hush"}"#, "not the JSON"),
        ("/config/users/alice", r#"{"config":{"SCRAM-SHA-256":"salt=hush"}}"#, "credential is malformed"),
        ("/config/users/%FF", "", "percent-encoded"),
        ("/config/clients/a", r#"{"config":{"producer_byte_rate":"NaN"}}"#, "not a number"),
        ("/kafka-acl/Topic/a", acl, "unknown type, operation or permission"),
        ("/delegation_token/tokens/a", "{}", "not the JSON"),
        ("/latest_producer_id_block", r#"{"block_end":"9223372036854775807"}"#, "block_end"),
    ] {
        let obstacles = cluster_with(&[(path, data)]).findings.obstacles;
        assert_only(&obstacles, &format!("znode {path}: "));
        assert!(obstacles[0].contains(cause) && !obstacles[0].contains("hush"), "{obstacles:?}");
    }
    let running = cluster_with(&[("/brokers/ids/1", "{}"), ("/brokers/ids/3", "{}"), ("/controller", "{}")]);
    assert_only(&running.findings.obstacles, "these brokers are running: 1, 3");
    assert!(matches!(translate(&parse("/ 0 0 0 0"), &[]), Err(Error::NoCluster)));
}

#[test]
fn password_without_its_secret_prevents_the_migration() {
    for (secrets, cause) in
        [(vec![], "is not set"), (vec!["wrong".into()], "is not the secret that encrypted it")]
    {
        let obstacles = translate(&parse(KAFKA_2_8), &secrets).unwrap().findings.obstacles;
        let expected =
            format!("cannot decrypt listener.name.other.ssl.key.password: password.encoder.secret {cause}");
        assert_only(&obstacles, &format!("/config/brokers/1: {expected}"));
    }
}
