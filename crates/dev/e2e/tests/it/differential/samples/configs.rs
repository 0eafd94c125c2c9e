//! Samples of the APIs for configs and client quotas.

use ottla_protocol::ApiKey::*;
use serde_json::{Value, json};

use super::Sample;
use crate::differential::fixtures::*;

pub fn samples() -> Vec<Sample> {
    let filter = json!({"Components": [
        {"EntityType": "user", "MatchType": 0, "Match": "alice"},
        {"EntityType": "client-id", "MatchType": 2},
    ]});
    let others = vec![
        Sample::new(ListConfigResources, &[], json!({"ResourceTypes": [TOPIC, GROUP]})),
        Sample::new(DescribeClientQuotas, &[quotas], filter),
        Sample::new(AlterClientQuotas, &[no_quotas], alter_quotas()).effect(
            DescribeClientQuotas,
            json!({}),
            &["EntityType", "EntityName", "Key", "Value"],
        ),
    ];
    [descriptions(), alterations(), others].into_iter().flatten().collect()
}

fn described(kind: i8, name: &str, keys: [&str; 2]) -> Value {
    json!({"ResourceType": kind, "ResourceName": name, "ConfigurationKeys": keys})
}

fn descriptions() -> Vec<Sample> {
    let describe = |resources: &[Value]| Sample::new(DescribeConfigs, &[], json!({ "Resources": resources }));
    let group_keys = ["consumer.session.timeout.ms", "consumer.assignor.offload.enable"];
    let topics = ["first", "second"].map(|name| described(TOPIC, name, ["retention.ms", "segment.ms"]));
    vec![
        describe(&topics).label("topic"),
        describe(&[described(BROKER, "1", ["log.retention.ms", "log.dirs"])])
            .label("broker")
            .highest_version(),
        describe(&[described(GROUP, "configured", group_keys)]).label("group").highest_version(),
        describe(&[described(CLIENT_METRICS, "subscription", ["interval.ms", "metrics"])])
            .label("metrics")
            .highest_version(),
    ]
}

fn alterations() -> Vec<Sample> {
    const APPEND: i8 = 2;
    let alter = |kind: i8, name: &str, configs: &Value| {
        let resource = json!({"ResourceType": kind, "ResourceName": name, "Configs": configs});
        json!({"Resources": [resource]})
    };
    let with_values = |sample: Sample, resource: Value| {
        sample.effect(DescribeConfigs, json!({"Resources": [resource]}), &["Name", "Value", "ConfigSource"])
    };
    let of_topic = |key, configs: Value| {
        let sample = Sample::new(key, &[topic], alter(TOPIC, "{topic}", &configs)).label("topic");
        with_values(sample, described(TOPIC, "{topic}", ["cleanup.policy", "retention.ms"]))
    };
    let retention = json!({"Name": "retention.ms", "Value": "9000000"});
    let of_broker = json!([
        {"Name": "log.cleaner.backoff.ms", "Value": "20000"},
        {"Name": "log.index.interval.bytes", "Value": "5000"},
    ]);
    let of_broker =
        |key| Sample::new(key, &[restored_configs], alter(BROKER, "1", &of_broker)).label("broker");
    let of_group =
        alter(GROUP, "{group}", &json!([{"Name": "consumer.session.timeout.ms", "Value": "50000"}]));
    let of_group = Sample::new(IncrementalAlterConfigs, &[restored_configs], of_group).label("group");
    let group_keys = ["consumer.session.timeout.ms", "consumer.heartbeat.interval.ms"];
    let of_logger = alter(BROKER_LOGGER, "1", &json!([{"Name": "root", "Value": "WARN"}]));
    vec![
        of_topic(AlterConfigs, json!([{"Name": "cleanup.policy", "Value": "compact"}, retention])),
        of_broker(AlterConfigs).highest_version(),
        of_topic(
            IncrementalAlterConfigs,
            json!([{"Name": "cleanup.policy", "ConfigOperation": APPEND, "Value": "compact"}, retention]),
        ),
        of_broker(IncrementalAlterConfigs).highest_version(),
        with_values(of_group, described(GROUP, "{group}", group_keys)).highest_version(),
        Sample::new(IncrementalAlterConfigs, &[], of_logger).label("logger").highest_version(),
    ]
}
