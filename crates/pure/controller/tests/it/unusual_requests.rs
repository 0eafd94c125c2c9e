//! Tests requests with repeated, negative or unknown fields.

use ottla_metadata::features::SUPPORTED;
use ottla_model::{NodeId, Uuid};
use ottla_protocol::api::alter_client_quotas::{
    AlterClientQuotasRequest, AlterClientQuotasRequestEntityData, AlterClientQuotasRequestEntryData, OpData,
};
use ottla_protocol::api::broker_registration::{BrokerRegistrationRequest, Feature, Listener};
use ottla_protocol::api::create_topics::{CreatableTopic, CreateTopicsRequest};
use ottla_protocol::api::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use ottla_protocol::api::update_features::{FeatureUpdateKey, UpdateFeaturesRequest};

use crate::cluster::{Cluster, WITH_ELR};

#[test]
fn validating_a_topic_fails_if_its_records_exceed_one_batch() {
    let mut cluster = Cluster::new(WITH_ELR);
    cluster.start(1);
    for (num_partitions, expected) in [(9_999, 0), (10_000, 44)] {
        let topic =
            CreatableTopic { name: "t".into(), num_partitions, replication_factor: 1, ..Default::default() };
        let request = CreateTopicsRequest { topics: vec![topic], validate_only: true, ..Default::default() };
        assert_eq!(
            cluster.controller.create_topics(&request, &mut Default::default()).response.topics[0].error_code,
            expected
        );
    }
}

#[test]
fn quota_entity_in_two_entries_gets_one_error_and_no_quota() {
    let cluster = Cluster::new(WITH_ELR);
    let entry = |types: [&str; 2]| AlterClientQuotasRequestEntryData {
        entity: types
            .map(|kind| AlterClientQuotasRequestEntityData { entity_type: kind.into(), entity_name: None })
            .to_vec(),
        ops: vec![OpData { key: "producer_byte_rate".into(), value: 1000.0, remove: false }],
    };
    let entries = vec![entry(["user", "client-id"]), entry(["client-id", "user"])];
    let outcome =
        cluster.controller.alter_client_quotas(&AlterClientQuotasRequest { entries, validate_only: false });
    let errors: Vec<i16> = outcome.response.entries.iter().map(|entry| entry.error_code).collect();
    assert_eq!((errors, outcome.records), (vec![42], vec![]));
}

#[test]
fn appending_an_empty_cleanup_policy_is_an_invalid_config() {
    let mut cluster = Cluster::new(WITH_ELR);
    cluster.start(1);
    cluster.create("t", &[&[1]], &[]);
    let configs =
        vec![AlterableConfig { name: "cleanup.policy".into(), config_operation: 2, value: Some("".into()) }];
    let resources = vec![AlterConfigsResource { resource_type: 2, resource_name: "t".into(), configs }];
    let request = IncrementalAlterConfigsRequest { resources, validate_only: false };
    assert_eq!(cluster.controller.incremental_alter_configs(&request).response.responses[0].error_code, 40);
}

#[test]
fn last_update_of_a_repeated_feature_applies() {
    let mut cluster = Cluster::new(WITH_ELR);
    let update = |max_version_level| FeatureUpdateKey {
        feature: "transaction.version".into(),
        max_version_level,
        // The flag of version 0 permits a downgrade, and does not forbid an upgrade.
        allow_downgrade: true,
        ..Default::default()
    };
    let request = UpdateFeaturesRequest { feature_updates: vec![update(2), update(1)], ..Default::default() };
    let outcome = cluster.controller.update_features(&request, 1, &[]).outcome;
    assert_eq!(cluster.perform(outcome).error_code, 0);
    assert_eq!(cluster.controller.image().features.level("transaction.version"), 1);
}

#[test]
fn registration_is_rejected_if_other_nodes_could_not_use_it() {
    let mut cluster = Cluster::new(WITH_ELR);
    let listener = |port| Listener { name: "PLAINTEXT".into(), host: "h".into(), port, security_protocol: 0 };
    let feature = |name: &str, min_supported_version, max_supported_version| Feature {
        name: name.into(),
        min_supported_version,
        max_supported_version,
    };
    let valid = BrokerRegistrationRequest {
        broker_id: 1,
        cluster_id: "cluster".into(),
        listeners: vec![listener(9092), listener(9093)],
        features: SUPPORTED.iter().map(|it| feature(it.name, it.min, it.max)).collect(),
        log_dirs: vec![Uuid([7; 16])],
        ..Default::default()
    };
    let error_with = |change: &dyn Fn(&mut BrokerRegistrationRequest)| {
        let mut request = valid.clone();
        change(&mut request);
        cluster.controller.register_broker(cluster.now, &request, 1).response.error_code
    };
    assert_eq!(error_with(&|request| request.broker_id = -1), 119);
    assert_eq!(error_with(&|request| request.listeners[0].security_protocol = 77), 119);
    assert_eq!(error_with(&|request| request.listeners[0].name = "".into()), 119);
    assert_eq!(error_with(&|request| request.features.clear()), 119);
    assert_eq!(error_with(&|request| request.features.push(feature("not.finalized", 1, 2))), 35);
    assert_eq!(error_with(&|request| request.features.retain(|it| it.name != "kraft.version")), 35);

    let outcome = cluster.controller.register_broker(cluster.now, &valid, 1);
    assert_eq!(cluster.perform(outcome).error_code, 0);
    let registered = cluster.controller.image().cluster.broker(NodeId(1)).unwrap();
    assert_eq!(registered.listener("PLAINTEXT").unwrap().port, 9093, "the last listener of a name wins");
}

#[test]
fn configs_are_rejected_while_a_node_may_not_know_their_resource_type() {
    use ottla_protocol::api::alter_configs::{AlterConfigsRequest, AlterConfigsResource, AlterableConfig};
    for (features, expected) in [
        (&[("metadata.version", 14)][..], [42, 42]),
        (&[("metadata.version", 21)], [0, 42]),
        (&[("metadata.version", 21), ("group.version", 1)], [0, 0]),
        (&[("metadata.version", 22)], [0, 0]),
    ] {
        let codes =
            [(16, "interval.ms"), (32, "consumer.session.timeout.ms")].map(|(resource_type, name)| {
                let configs = vec![AlterableConfig { name: name.into(), value: Some("50000".into()) }];
                let resources =
                    vec![AlterConfigsResource { resource_type, resource_name: "a".into(), configs }];
                let request = AlterConfigsRequest { resources, validate_only: false };
                Cluster::new(features).controller.alter_configs(&request).response.responses[0].error_code
            });
        assert_eq!(codes, expected, "{features:?}");
    }
}
