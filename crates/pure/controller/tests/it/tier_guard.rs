//! The changes that are rejected because they would make tiered records unreadable.

use ottla_controller::ControllerConfig;
use ottla_metadata::configs::ownership::conflict_name;
use ottla_model::{ErrorCode, NodeId};
use ottla_protocol::Str;
use ottla_protocol::api::create_partitions::{CreatePartitionsRequest, CreatePartitionsTopic};
use ottla_protocol::api::delete_topics::{DeleteTopicState, DeleteTopicsRequest};
use ottla_protocol::api::{alter_configs as legacy, incremental_alter_configs as incremental};

use crate::cluster::{Cluster, WITHOUT_ELR, config};
use crate::tiered_topics::{create, entries, message_of};

const METADATA: &str = "__remote_log_metadata";
const KEEPS_ALL: &str = "cleanup.policy=delete retention.ms=-1 retention.bytes=-1";
const TIERED: &str = "remote.storage.enable=true";

/// A resource's type and name.
type Resource = (i8, &'static str);

const LISTING: Resource = (2, METADATA);
const ORDERS: Resource = (2, "orders");
const ALL_BROKERS: Resource = (4, "");
const BROKER: Resource = (4, "1");

/// Returns a cluster of the combined node 1, whose metadata topic has these configs. Nothing is tiered.
fn untiered(metadata_configs: &str) -> Cluster {
    let static_broker = [("remote.log.storage.system.enable", "true")].into_iter().collect();
    let config = ControllerConfig { node_id: NodeId(1), incarnation: None, static_broker, ..config() };
    let mut cluster = Cluster::with_config(WITHOUT_ELR, config);
    cluster.start(1);
    assert_eq!(
        [create(&mut cluster, METADATA, metadata_configs), create(&mut cluster, "orders", "")],
        ["", ""]
    );
    cluster
}

fn tiered(metadata_configs: &str) -> Cluster {
    let mut cluster = untiered(metadata_configs);
    assert_eq!(alter(&mut cluster, ORDERS, TIERED), "");
    cluster
}

/// Changes resources in one request, and returns each one's error message. A config without a value is deleted.
fn alter_together(cluster: &mut Cluster, changes: &[(Resource, &str)]) -> Vec<String> {
    let change = |(name, value): (Str, Option<Str>)| incremental::AlterableConfig {
        name,
        config_operation: value.is_none().into(),
        value,
    };
    let resource = |((resource_type, name), configs): &(Resource, &str)| incremental::AlterConfigsResource {
        resource_type: *resource_type,
        resource_name: (*name).into(),
        configs: entries(configs).map(change).collect(),
    };
    let resources = changes.iter().map(resource).collect();
    let request = incremental::IncrementalAlterConfigsRequest { resources, validate_only: false };
    let outcome = cluster.controller.incremental_alter_configs(&request);
    let responses = cluster.perform(outcome).responses;
    responses.into_iter().map(|it| message_of(it.error_code, it.error_message)).collect()
}

fn alter(cluster: &mut Cluster, resource: Resource, configs: &str) -> String {
    alter_together(cluster, &[(resource, configs)]).remove(0)
}

/// Replaces all configs of a resource.
fn replace(cluster: &mut Cluster, (resource_type, name): Resource, configs: &str) -> String {
    let configs = entries(configs).map(|(name, value)| legacy::AlterableConfig { name, value }).collect();
    let resources = vec![legacy::AlterConfigsResource { resource_type, resource_name: name.into(), configs }];
    let outcome =
        cluster.controller.alter_configs(&legacy::AlterConfigsRequest { resources, validate_only: false });
    let result = cluster.perform(outcome).responses.remove(0);
    message_of(result.error_code, result.error_message)
}

fn delete(cluster: &mut Cluster, topic: DeleteTopicState) -> (i16, String) {
    let request = DeleteTopicsRequest { topics: vec![topic], ..Default::default() };
    let outcome = cluster.controller.delete_topics(&request, &mut Default::default());
    let result = cluster.perform(outcome).responses.remove(0);
    (result.error_code, result.error_message.map(String::from).unwrap_or_default())
}

fn named(name: &str) -> DeleteTopicState {
    DeleteTopicState { name: Some(name.into()), ..Default::default() }
}

fn grow(cluster: &mut Cluster, name: &str) -> (i16, String) {
    let topics = vec![CreatePartitionsTopic { name: name.into(), count: 2, assignments: None }];
    let request = CreatePartitionsRequest { topics, ..Default::default() };
    let outcome = cluster.controller.create_partitions(&request, &mut Default::default());
    let result = cluster.perform(outcome).results.remove(0);
    (result.error_code, result.error_message.map(String::from).unwrap_or_default())
}

#[track_caller]
fn assert_says(message: &str, words: &str) {
    assert!(message.contains(words) && message.contains("could not be read"), "{message:?}");
}

#[test]
fn metadata_topic_is_deleted_or_grown_only_once_no_topic_is_tiered() {
    let mut cluster = tiered(KEEPS_ALL);
    let topic_id = cluster.controller.image().topics.id(METADATA).unwrap();
    for ((code, message), words) in [
        (delete(&mut cluster, named(METADATA)), "cannot be deleted"),
        (delete(&mut cluster, DeleteTopicState { name: None, topic_id }), "cannot be deleted"),
        (grow(&mut cluster, METADATA), "cannot get more partitions"),
    ] {
        assert_eq!(code, ErrorCode::PolicyViolation.code());
        assert_says(&message, words);
    }
    assert_eq!(cluster.controller.image().topics.by_id(topic_id).unwrap().partitions.len(), 1);
    assert_eq!([grow(&mut cluster, "orders").0, delete(&mut cluster, named("orders")).0], [0, 0]);
    assert_eq!([grow(&mut cluster, METADATA).0, delete(&mut cluster, named(METADATA)).0], [0, 0]);
}

#[test]
fn metadata_topic_is_neither_compacted_nor_expired_while_a_topic_is_tiered() {
    for (configs, words) in [
        ("cleanup.policy=compact", "cannot be compacted"),
        ("cleanup.policy=delete,compact", "cannot be compacted"),
        ("retention.ms=1000", "cannot expire by retention.ms=1000"),
        ("retention.bytes=0", "cannot expire by retention.bytes=0"),
        ("retention.ms", "cannot expire by retention.ms=604800000"),
    ] {
        let mut cluster = tiered(KEEPS_ALL);
        let before = cluster.controller.image().configs.clone();
        assert_says(&alter(&mut cluster, LISTING, configs), words);
        assert_eq!(cluster.controller.image().configs, before);
        assert_eq!(alter(&mut untiered(KEEPS_ALL), LISTING, configs), "");
    }
    let mut cluster = tiered(KEEPS_ALL);
    assert_says(&replace(&mut cluster, LISTING, "segment.ms=60000"), "retention.ms=604800000");
    assert_eq!(replace(&mut cluster, LISTING, &format!("{KEEPS_ALL} segment.ms=60000")), "");
}

#[test]
fn metadata_topic_with_a_retention_accepts_every_change_that_deletes_no_more() {
    let mut cluster = tiered("cleanup.policy=delete retention.ms=5000");
    for configs in ["min.insync.replicas=1", "retention.ms=5000", "retention.ms=6000", "cleanup.policy="] {
        assert_eq!(alter(&mut cluster, LISTING, configs), "", "{configs}");
    }
    assert_says(&alter(&mut cluster, LISTING, "retention.ms=5999"), "retention.ms=5999");
    assert_says(&alter(&mut cluster, LISTING, "cleanup.policy=delete"), "retention.ms=6000");
    assert_eq!(alter(&mut cluster, LISTING, KEEPS_ALL), "");
}

#[test]
fn broker_default_is_rejected_only_if_the_metadata_topic_would_inherit_a_loss() {
    for brokers in [ALL_BROKERS, BROKER] {
        let mut cluster = untiered("");
        assert_eq!(alter(&mut cluster, ALL_BROKERS, "log.retention.ms=-1"), "");
        assert_eq!(alter(&mut cluster, ORDERS, &format!("{TIERED} cleanup.policy=delete")), "");
        let defaults = ["log.retention.ms=1000", "log.retention.bytes=1000", "log.cleanup.policy=compact"];
        for configs in defaults {
            assert_says(&alter(&mut cluster, brokers, configs), "Topic __remote_log_metadata cannot");
        }
        assert_says(&alter(&mut cluster, ALL_BROKERS, "log.retention.ms"), "retention.ms=604800000");
        assert_eq!(alter(&mut cluster, LISTING, KEEPS_ALL), "");
        assert_eq!(alter(&mut cluster, brokers, &defaults.join(" ")), "");
        assert_says(&alter(&mut cluster, LISTING, "retention.bytes"), "retention.bytes=1000");
    }
}

#[test]
fn metadata_topic_does_not_start_to_inherit_from_a_file_that_the_controller_cannot_see() {
    assert_eq!(alter(&mut tiered(KEEPS_ALL), LISTING, "retention.bytes"), "");
    let mut cluster = tiered(KEEPS_ALL);
    cluster.start(2);
    assert_says(&alter(&mut cluster, LISTING, "retention.bytes"), "retention.bytes from the brokers' files");
    assert_eq!(alter(&mut cluster, ALL_BROKERS, "log.retention.bytes=-1"), "");
    assert_eq!(alter(&mut cluster, LISTING, "retention.bytes"), "");
}

#[test]
fn tiered_topic_inherits_compaction_from_no_broker() {
    for brokers in [ALL_BROKERS, (4, "2")] {
        let mut cluster = tiered(KEEPS_ALL);
        cluster.start(2);
        let compact = "log.cleanup.policy=compact,delete";
        assert_says(&alter(&mut cluster, brokers, compact), "tiered topic orders would inherit compaction");
        assert_says(&replace(&mut cluster, brokers, compact), "tiered topic orders would inherit compaction");
        assert_eq!(alter(&mut cluster, ORDERS, "cleanup.policy=delete"), "");
        assert_eq!(alter(&mut cluster, brokers, compact), "");
        assert_ne!(alter(&mut cluster, ORDERS, "cleanup.policy"), "");
        assert_ne!(create(&mut cluster, "new", TIERED), "");
    }
}

#[test]
fn changes_that_are_harmless_alone_are_rejected_in_one_request() {
    let (compact, expire) = ((ALL_BROKERS, "log.cleanup.policy=compact"), (BROKER, "log.retention.bytes=1"));
    let (enable, inherit) = ((ORDERS, TIERED), (LISTING, "retention.bytes"));
    for changes in [[compact, enable], [enable, compact]] {
        let messages = alter_together(&mut untiered(KEEPS_ALL), &changes);
        assert_eq!(messages[0], "");
        assert_says(&messages[1], "would inherit compaction");
    }
    for changes in [[expire, inherit], [inherit, expire]] {
        let messages = alter_together(&mut tiered(KEEPS_ALL), &changes);
        assert_eq!(messages[0], "");
        assert_says(&messages[1], "retention.bytes=1");
    }
}

#[test]
fn report_of_a_conflict_begins_a_leader_epoch_above_the_stores() {
    let mut cluster = tiered(KEEPS_ALL);
    let name = conflict_name(cluster.controller.image().topics.id("orders").unwrap(), 0);
    for (value, expected) in [("=7", 8), ("=3", 9), ("", 9), ("=x", 9), ("=2147483647", 1_009)] {
        assert_eq!(alter(&mut cluster, ALL_BROKERS, &format!("{name}{value}")), "");
        let image = cluster.controller.image();
        let partition = &image.topics.by_name("orders").unwrap().partitions[&0];
        assert_eq!((partition.leader, partition.leader_epoch.0), (NodeId(1), expected), "{value}");
    }
}
