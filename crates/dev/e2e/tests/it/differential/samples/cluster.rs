//! Samples of the APIs for connections, and of those with which the controller manages topics and nodes.

use ottla_model::ErrorCode;
use ottla_protocol::ApiKey::*;
use ottla_protocol::Listener;
use serde_json::{Value, json};

use super::Sample;
use crate::differential::fixtures::*;

pub fn samples() -> Vec<Sample> {
    [connections(), topics(), leaders(), nodes()].into_iter().flatten().collect()
}

fn with_partitions(sample: Sample) -> Sample {
    let fields = &["PartitionIndex", "LeaderId", "ReplicaNodes", "IsrNodes"];
    sample.effect(DescribeTopicPartitions, json!({"Topics": [{"Name": "{topic}"}]}), fields)
}

fn with_brokers(sample: Sample) -> Sample {
    sample.effect(DescribeCluster, json!({"IncludeFencedBrokers": true}), &["BrokerId", "Rack", "IsFenced"])
}

fn connections() -> Vec<Sample> {
    let client = json!({
        "ClientSoftwareName": "test", "ClientSoftwareVersion": "1.0", "ClusterId": "{cluster}", "NodeId": 1,
    });
    let describe = |kind: i8| Sample::new(DescribeCluster, &[], json!({ "EndpointType": kind }));
    vec![
        Sample::new(ApiVersions, &[], client),
        // The listeners do not use SASL.
        Sample::new(SaslHandshake, &[], json!({"Mechanism": "PLAIN"}))
            .fails_with(ErrorCode::IllegalSaslState),
        Sample::new(SaslAuthenticate, &[], json!({"AuthBytes": "hex:00610062"}))
            .fails_with(ErrorCode::IllegalSaslState),
        describe(1).only_on(Listener::Broker),
        describe(2).only_on(Listener::Controller).highest_version(),
        // Version 0 can only ask for brokers.
        describe(1).only_on(Listener::Controller).versions(&[0]).fails_with(ErrorCode::InvalidRequest),
    ]
}

fn topics() -> Vec<Sample> {
    let configs =
        json!([{"Name": "retention.ms", "Value": "9000000"}, {"Name": "segment.ms", "Value": "8000000"}]);
    let placed = json!({"Name": "{topic}", "NumPartitions": 2, "ReplicationFactor": 1, "Configs": configs});
    let assignments = [0, 1].map(|index| json!({"PartitionIndex": index, "BrokerIds": [1]}));
    let assigned =
        json!({"Name": "{topic}", "NumPartitions": -1, "ReplicationFactor": -1, "Assignments": assignments});
    let create =
        |topic: Value| with_partitions(Sample::new(CreateTopics, &[topic_name], json!({"Topics": [topic]})));
    let change = |key, mut request: Value| {
        request["TimeoutMs"] = json!(TIMEOUT_MS);
        with_partitions(Sample::new(key, &[topic], request))
    };
    let added = json!([{"BrokerIds": [1]}, {"BrokerIds": [1]}]);
    vec![
        create(placed).label("placed"),
        create(assigned).label("assigned").highest_version(),
        change(DeleteTopics, json!({"TopicNames": ["{topic}"], "Topics": [{"Name": "{topic}"}]}))
            .label("name"),
        change(DeleteTopics, json!({"Topics": [{"TopicId": "{topic_id}"}]})).label("id").highest_version(),
        change(CreatePartitions, json!({"Topics": [{"Name": "{topic}", "Count": 4, "Assignments": added}]})),
    ]
}

fn leaders() -> Vec<Sample> {
    let elect = json!({"TopicPartitions": [{"Topic": "{topic}", "Partitions": [0, 1]}]});
    let targets = json!([{"PartitionIndex": 0, "Replicas": [3, 2]}, {"PartitionIndex": 1, "Replicas": [3]}]);
    let reassignments = json!({"Topics": [{"Name": "{topic}", "Partitions": targets}]});
    let listed = json!({"Topics": [{"Name": "{topic}", "PartitionIndexes": [0, 1]}]});
    let states =
        [(2, "{epoch_2}"), (3, "{epoch_3}")].map(|(id, epoch)| json!({"BrokerId": id, "BrokerEpoch": epoch}));
    let isrs = json!([
        {"PartitionIndex": 0, "NewIsr": [2], "NewIsrWithEpochs": [states[0]]},
        {"PartitionIndex": 1, "NewIsr": [2, 3], "NewIsrWithEpochs": states},
    ]);
    let alter = json!({
        "BrokerId": 2, "BrokerEpoch": "{epoch_2}", "Topics": [{"TopicId": "{topic_id}", "Partitions": isrs}],
    });
    let directories = [0, 1].map(|index: u8| {
        let topics = json!([{"TopicId": "{topic_id}", "Partitions": [{"PartitionIndex": index}]}]);
        json!({"Id": directory(2, index + 1), "Topics": topics})
    });
    let assign = json!({"BrokerId": 2, "BrokerEpoch": "{epoch_2}", "Directories": directories});
    vec![
        with_partitions(Sample::new(
            ElectLeaders,
            &[topic_on_other_brokers, |session| reassign(session, &[3, 2])],
            elect,
        )),
        with_partitions(Sample::new(AlterPartitionReassignments, &[topic_on_other_brokers], reassignments)),
        Sample::new(
            ListPartitionReassignments,
            &[active_brokers, |session| topic_on(session, &[2]), |session| reassign(session, &[3])],
            listed,
        ),
        with_partitions(Sample::new(AlterPartition, &[topic_on_other_brokers], alter)),
        with_partitions(Sample::new(AssignReplicasToDirs, &[topic_on_other_brokers], assign)),
    ]
}

fn nodes() -> Vec<Sample> {
    let register = || with_brokers(Sample::new(BrokerRegistration, &[no_other_brokers], registration(2)));
    let heartbeat = json!({"BrokerId": 2, "BrokerEpoch": "{epoch_2}", "CurrentMetadataOffset": "{epoch_2}"});
    vec![
        register().versions(&[2, 4]),
        // The cluster's metadata version requires log directories, which earlier versions cannot send.
        register().versions(&[0]).fails_with(ErrorCode::InvalidRegistration),
        with_brokers(Sample::new(BrokerHeartbeat, &[fenced_brokers], heartbeat)),
        with_brokers(Sample::new(UnregisterBroker, &[fenced_brokers], json!({"BrokerId": 2}))),
        Sample::new(
            AllocateProducerIds,
            &[active_brokers],
            json!({"BrokerId": 2, "BrokerEpoch": "{epoch_2}"}),
        ),
        Sample::new(UnregisterController, &[other_controller], json!({"ControllerId": 2})),
        Sample::new(UpdateFeatures, &[lowered_features], upgrade_features()).effect(
            ApiVersions,
            json!({"ClientSoftwareName": "test", "ClientSoftwareVersion": "1.0"}),
            &["FinalizedFeatures", "Name", "MaxVersionLevel"],
        ),
    ]
}
