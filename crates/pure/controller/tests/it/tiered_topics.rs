//! Tests the validation of tiered topics in CreateTopics, AlterConfigs and IncrementalAlterConfigs. The expected
//! messages are those of Apache Kafka 4.4.0.

use ottla_controller::ControllerConfig;
use ottla_model::ErrorCode;
use ottla_protocol::Str;
use ottla_protocol::api::create_topics::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest};
use ottla_protocol::api::{alter_configs as legacy, incremental_alter_configs as incremental};

use crate::cluster::{Cluster, WITH_ELR, config};

const TOPIC: i8 = 2;
const SYSTEM_ENABLED: &str = "remote.log.storage.system.enable=true";
const TIERED: &str = "remote.storage.enable=true";
const DISABLED_WITHOUT_DELETION: &str = "It is invalid to disable remote storage without deleting remote data. If you \
    want to keep the remote data and turn to read only, please set \
    `remote.storage.enable=true,remote.log.copy.disable=true`. If you want to disable remote storage and delete all \
    remote data, please set `remote.storage.enable=false,remote.log.delete.on.disable=true`.";

/// Splits `name=value name=value`. A name without `=` has no value.
pub fn entries(text: &str) -> impl Iterator<Item = (Str, Option<Str>)> {
    text.split_whitespace().map(|word| match word.split_once('=') {
        Some((name, value)) => (Str::from(name), Some(Str::from(value))),
        None => (Str::from(word), None),
    })
}

/// Returns a cluster of one broker whose controller has these static configs.
fn cluster_with(properties: &str) -> Cluster {
    let static_broker =
        entries(properties).map(|(name, value)| (name.to_string(), value.unwrap().to_string()));
    let config = ControllerConfig { static_broker: static_broker.collect(), ..config() };
    let mut cluster = Cluster::with_config(WITH_ELR, config);
    cluster.start(1);
    cluster
}

/// Returns the message of an INVALID_CONFIG error, or an empty string on success.
pub fn message_of(error_code: i16, message: Option<Str>) -> String {
    let message = message.map(String::from).unwrap_or_default();
    let expected = if message.is_empty() { ErrorCode::None } else { ErrorCode::InvalidConfig };
    assert_eq!(error_code, expected.code(), "{message}");
    message
}

pub fn create(cluster: &mut Cluster, name: &str, configs: &str) -> String {
    let configs = entries(configs).map(|(name, value)| CreatableTopicConfig { name, value }).collect();
    let topic = CreatableTopic {
        name: name.into(),
        num_partitions: 1,
        replication_factor: 1,
        configs,
        assignments: Vec::new(),
    };
    let outcome = cluster.controller.create_topics(
        &CreateTopicsRequest { topics: vec![topic], ..Default::default() },
        &mut Default::default(),
    );
    let result = cluster.perform(outcome).topics.remove(0);
    message_of(result.error_code, result.error_message)
}

/// Sets the configs of topic `t` that have a value, and deletes those that are named without one.
fn alter(cluster: &mut Cluster, configs: &str) -> String {
    let change = |(name, value): (Str, Option<Str>)| incremental::AlterableConfig {
        name,
        config_operation: value.is_none().into(),
        value,
    };
    let configs = entries(configs).map(change).collect();
    let resource =
        incremental::AlterConfigsResource { resource_type: TOPIC, resource_name: "t".into(), configs };
    let request =
        incremental::IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false };
    let outcome = cluster.controller.incremental_alter_configs(&request);
    let result = cluster.perform(outcome).responses.remove(0);
    message_of(result.error_code, result.error_message)
}

/// Replaces all configs of topic `t`.
fn replace(cluster: &mut Cluster, configs: &str) -> String {
    let configs = entries(configs).map(|(name, value)| legacy::AlterableConfig { name, value }).collect();
    let resource = legacy::AlterConfigsResource { resource_type: TOPIC, resource_name: "t".into(), configs };
    let request = legacy::AlterConfigsRequest { resources: vec![resource], validate_only: false };
    let outcome = cluster.controller.alter_configs(&request);
    let result = cluster.perform(outcome).responses.remove(0);
    message_of(result.error_code, result.error_message)
}

#[test]
fn every_request_validates_the_configs_of_a_tiered_topic() {
    let cases =
        include_str!("../../testdata/tiered-topics.tsv").lines().filter(|line| !line.starts_with('#'));
    for case in cases {
        let (configs, expected) = case.split_once('\t').unwrap_or((case, ""));
        let tiered = format!("{TIERED} {configs}");
        let mut cluster = cluster_with(SYSTEM_ENABLED);
        assert_eq!(create(&mut cluster, "new", &tiered), expected, "{configs}");
        assert_eq!(create(&mut cluster, "not-tiered", configs), "", "{configs}");
        assert_eq!(create(&mut cluster, "t", TIERED), "");
        assert_eq!(alter(&mut cluster, configs), expected, "{configs}");
        assert_eq!(replace(&mut cluster, &tiered), expected, "{configs}");
        let is_unchanged = cluster.controller.image().configs.topic("t").len() == 1;
        assert_eq!(is_unchanged, !expected.is_empty(), "{configs}");
    }
}

#[test]
fn tiering_is_disabled_only_together_with_the_deletion_of_remote_data() {
    let mut cluster = cluster_with(SYSTEM_ENABLED);
    assert_eq!(create(&mut cluster, "t", TIERED), "");
    assert_eq!(alter(&mut cluster, "remote.storage.enable=false"), DISABLED_WITHOUT_DELETION);
    assert_eq!(alter(&mut cluster, "remote.storage.enable"), DISABLED_WITHOUT_DELETION);
    assert_eq!(replace(&mut cluster, "retention.ms=1"), DISABLED_WITHOUT_DELETION);
    assert_eq!(alter(&mut cluster, "remote.storage.enable=false remote.log.delete.on.disable=true"), "");
    assert_eq!(replace(&mut cluster, "cleanup.policy=compact"), "");
}

#[test]
fn tiered_topic_is_validated_with_the_defaults_of_the_controller() {
    let message = create(&mut cluster_with(""), "t", TIERED);
    assert!(message.starts_with("Tiered Storage functionality is disabled in the broker."), "{message}");
    let mut cluster =
        cluster_with(&format!("{SYSTEM_ENABLED} log.cleanup.policy=compact log.retention.hours=1"));
    assert_eq!(create(&mut cluster, "t", "local.retention.ms=3600001"), "");
    let message = alter(&mut cluster, TIERED);
    assert!(
        message.starts_with("Remote log storage only supports topics with cleanup.policy=delete"),
        "{message}"
    );
    let message = alter(&mut cluster, &format!("{TIERED} cleanup.policy=delete"));
    assert!(message.ends_with("retention.ms property value: 3600000"), "{message}");
}
