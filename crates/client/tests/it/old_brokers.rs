//! The client against a broker that advertises the API versions of older releases, down to Apache Kafka 2.1.

mod scenario;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use ottla_client::admin::{ConfigResourceType, Resource};
use ottla_client::blocking::{Admin, Consumer, Producer};
use ottla_client::model::{ErrorCode, LeaderEpoch, Offset, TopicPartition};
use ottla_client::protocol::ApiKey::{self, *};
use ottla_client::protocol::api::api_versions::{ApiVersion, ApiVersionsRequest, ApiVersionsResponse};
use ottla_client::{ClientConfig, Record, consumer};
use ottla_testing::Fault;

use crate::proxy::{self, Response, start_behind_proxy};
use crate::start;

/// The APIs of Apache Kafka 2.1 that the client uses, with their highest versions in that release.
const KAFKA_2_1: &[(ApiKey, i16)] = &[
    (Produce, 7),
    (Fetch, 10),
    (ListOffsets, 4),
    (Metadata, 7),
    (OffsetCommit, 6),
    (OffsetFetch, 5),
    (FindCoordinator, 2),
    (JoinGroup, 3),
    (Heartbeat, 2),
    (LeaveGroup, 2),
    (SyncGroup, 2),
    (DescribeGroups, 2),
    (ListGroups, 2),
    (ApiVersions, 2),
    (CreateTopics, 3),
    (DeleteTopics, 3),
    (DeleteRecords, 1),
    (InitProducerId, 1),
    (OffsetForLeaderEpoch, 2),
    (AddPartitionsToTxn, 1),
    (AddOffsetsToTxn, 1),
    (EndTxn, 1),
    (WriteTxnMarkers, 0),
    (TxnOffsetCommit, 2),
    (DescribeAcls, 1),
    (CreateAcls, 1),
    (DeleteAcls, 1),
    (DescribeConfigs, 2),
    (AlterReplicaLogDirs, 1),
    (DescribeLogDirs, 1),
    (CreatePartitions, 1),
    (CreateDelegationToken, 1),
    (RenewDelegationToken, 1),
    (ExpireDelegationToken, 1),
    (DescribeDelegationToken, 1),
    (DeleteGroups, 1),
];

/// The later APIs that the client uses and that an Ottla node serves.
const LATER: &[ApiKey] = &[
    ElectLeaders,
    IncrementalAlterConfigs,
    AlterPartitionReassignments,
    ListPartitionReassignments,
    OffsetDelete,
    DescribeClientQuotas,
    AlterClientQuotas,
    DescribeUserScramCredentials,
    AlterUserScramCredentials,
    DescribeQuorum,
    UpdateFeatures,
    DescribeCluster,
    DescribeProducers,
    UnregisterBroker,
    DescribeTransactions,
    ListTransactions,
    ListConfigResources,
    AddRaftVoter,
    RemoveRaftVoter,
];

/// Returns the highest version of an API when each API is `step` versions ahead of Apache Kafka 2.1. It is negative if
/// the API does not exist yet.
fn version_at(step: i16, key: ApiKey) -> i16 {
    let first = KAFKA_2_1.iter().find(|(known, _)| *known == key).map_or(-1, |(_, version)| *version);
    // Version 3 is used only together with the leader epochs of Metadata version 9, which is step 2.
    let step = if key == OffsetForLeaderEpoch { (step - 1).max(0) } else { step };
    (first + step).min(key.stable_versions().max)
}

/// Makes an ApiVersions response that of a broker whose APIs end at the versions `highest`.
fn cap_versions(response: &mut Response, highest: impl Fn(ApiKey) -> i16) {
    let max_version = highest(ApiVersions);
    if response.key == ApiVersions && response.version > max_version {
        // Only brokers that have version 3 list their versions in a rejection.
        let own = ApiVersion { api_key: ApiVersions as i16, min_version: 0, max_version };
        let api_keys = Vec::from_iter((max_version >= 3).then_some(own));
        let error_code = ErrorCode::UnsupportedVersion.code();
        return response.replace(&ApiVersionsResponse { error_code, api_keys, ..Default::default() }, 0);
    }
    response.edit::<ApiVersionsRequest>(|body| {
        body.api_keys.retain_mut(|api| {
            // Apache Kafka has none of Ottla's private APIs.
            let Some(key) = ApiKey::from_i16(api.api_key) else { return false };
            api.max_version = api.max_version.min(highest(key));
            api.max_version >= api.min_version
        });
    });
}

#[test]
fn client_uses_every_version_of_every_api_from_kafka_2_1_on() {
    let keys = || KAFKA_2_1.iter().map(|(key, _)| key).chain(LATER).copied();
    let is_newest = |step| keys().all(|key| version_at(step, key) == key.stable_versions().max);
    let used = Mutex::new(BTreeSet::new());
    let run_step = |step| {
        let seen = Arc::new(Mutex::new(BTreeSet::new()));
        let record = Arc::clone(&seen);
        let (_broker, config) = start_behind_proxy(move |response| {
            record.lock().unwrap().insert((response.key, response.version));
            cap_versions(response, |key| version_at(step, key));
        });
        scenario::run(&config);
        for (key, version) in seen.lock().unwrap().iter().copied() {
            assert!(
                key == ApiVersions || version <= version_at(step, key),
                "{key} version {version} was sent"
            );
            used.lock().unwrap().insert((key, version));
        }
    };
    // The scenario mostly waits.
    for steps in Vec::from_iter((0..).take_while(|step| *step == 0 || !is_newest(step - 1))).chunks(4) {
        std::thread::scope(|scope| {
            for step in steps {
                let thread =
                    std::thread::Builder::new().name(format!("{step} versions ahead of Apache Kafka 2.1"));
                thread.spawn_scoped(scope, || run_step(*step)).unwrap();
            }
        });
    }
    let used = used.into_inner().unwrap();
    let versions =
        |key: ApiKey| (version_at(0, key).max(0)..=key.stable_versions().max).map(move |v| (key, v));
    let unused: Vec<_> = keys().flat_map(versions).filter(|version| !used.contains(version)).collect();
    // The client commits by topic name. Only brokers may send those versions of OffsetForLeaderEpoch and
    // AddPartitionsToTxn, and Apache Kafka 4.0 has removed the first version of WriteTxnMarkers.
    assert_eq!(
        unused,
        [
            (OffsetCommit, 10),
            (OffsetFetch, 10),
            (OffsetForLeaderEpoch, 2),
            (AddPartitionsToTxn, 4),
            (AddPartitionsToTxn, 5),
            (WriteTxnMarkers, 0),
            (TxnOffsetCommit, 6)
        ]
    );
}

#[test]
fn transaction_without_epoch_bumps_survives_a_rejected_record_but_not_an_unknown_result() {
    let (broker, config) = start_behind_proxy(|response| cap_versions(response, |key| version_at(0, key)));
    let config = config.with("transactional.id", "old").unwrap().with("retries", 1).unwrap();
    let producer = Producer::new(&config).unwrap();
    producer.init_transactions().unwrap();
    let commit = |value| {
        producer.begin_transaction().unwrap();
        producer.send(Record::to("t").value(value)).unwrap();
        producer.commit_transaction()
    };
    commit("first").unwrap();
    broker.inject(Fault::on(Produce).times(1).error(ErrorCode::InvalidRecord));
    assert!(commit("rejected").unwrap_err().is_abortable());
    producer.abort_transaction().unwrap();
    commit("second").unwrap();
    assert_eq!(crate::transactions::committed_values(&config, "t"), ["first", "second"]);
    broker.inject(Fault::on(Produce).error(ErrorCode::RequestTimedOut));
    assert!(commit("unknown").unwrap_err().is_fatal());
}

#[test]
fn poll_reports_a_request_that_the_broker_does_not_support() {
    for missing in [FindCoordinator, JoinGroup, SyncGroup, OffsetFetch, ListOffsets, Fetch] {
        let (_broker, config) = start_behind_proxy(move |response| {
            cap_versions(response, |key| if key == missing { -1 } else { i16::MAX });
        });
        let mut consumer = Consumer::new(&config.with("group.id", "g").unwrap()).unwrap();
        consumer.subscribe(["t"]).unwrap();
        let error = consumer.poll(scenario::LIMIT).unwrap_err();
        assert!(matches!(error, ottla_client::Error::Unsupported { key, .. } if key == missing), "{error}");
    }
}

/// Versions without compact strings limit a string to 32,767 bytes.
#[test]
fn poll_reports_a_request_that_cannot_be_encoded() {
    for (config, api) in [("group.id", "FindCoordinator"), ("client.rack", "Fetch")] {
        let (_broker, base) = start_behind_proxy(|response| {
            cap_versions(response, |key| version_at(i16::from(key == Fetch), key));
        });
        let mut consumer = Consumer::new(&base.with(config, "x".repeat(40_000)).unwrap()).unwrap();
        match config {
            "group.id" => consumer.subscribe(["t"]).unwrap(),
            _ => consumer.assign([TopicPartition::new("t", 0)]).unwrap(),
        }
        let error = consumer.poll(scenario::LIMIT).unwrap_err().to_string();
        assert!(error.starts_with(&format!("cannot encode {api}: a value is too long")), "{error}");
    }
}

#[test]
fn position_is_used_unchecked_when_the_broker_cannot_validate_it() {
    let (_broker, config) = start_behind_proxy(|response| {
        cap_versions(response, |key| if key == OffsetForLeaderEpoch { 2 } else { i16::MAX });
    });
    Producer::new(&config).unwrap().send(Record::to("t").value("v")).unwrap().wait().unwrap();
    let (mut consumer, partition) = (Consumer::new(&config).unwrap(), TopicPartition::new("t", 0));
    consumer.assign([partition.clone()]).unwrap();
    consumer.seek(&partition, consumer::Position { offset: Offset(0), epoch: LeaderEpoch(0) }).unwrap();
    assert_eq!(consumer.poll(scenario::LIMIT).unwrap().len(), 1);
}

#[test]
fn invalid_group_config_request_is_blamed_on_the_release_only_if_the_broker_is_old() {
    for (version, expected) in [(1, ErrorCode::UnsupportedVersion), (2, ErrorCode::InvalidRequest)] {
        let (broker, config) = start_behind_proxy(move |response| {
            cap_versions(response, |key| if key == DescribeCluster { version } else { i16::MAX });
        });
        broker.inject(Fault::on(DescribeConfigs).error(ErrorCode::InvalidRequest));
        let group = Resource { kind: ConfigResourceType::Group, name: "g".into() };
        let error = Admin::new(&config).unwrap().describe_configs(&group).unwrap_err();
        assert_eq!(error.code(), Some(expected), "{error}");
    }
}

#[test]
fn admin_client_fails_at_once_when_the_controllers_are_too_old_to_connect_to() {
    let node = start("");
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let config =
        ClientConfig::default().with("bootstrap.controllers", listener.local_addr().unwrap()).unwrap();
    proxy::serve(listener, node.controller_address(), |response| {
        cap_versions(response, |key| if key == DescribeCluster { 0 } else { i16::MAX });
    });
    let admin = Admin::new(&config).unwrap();
    for error in [admin.describe_cluster().unwrap_err(), admin.describe_quorum().unwrap_err()] {
        let expected = "does not support bootstrap.controllers, which needs Apache Kafka 3.7 or later";
        assert!(error.is_unsupported() && error.to_string().contains(expected), "{error}");
    }
}
