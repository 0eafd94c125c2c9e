//! Samples of the APIs that read and write partitions, and of those that describe them.

use ottla_e2e::batch::{Batch, TIME};
use ottla_protocol::ApiKey::*;
use serde_json::{Value, json};

use super::Sample;
use crate::differential::codec;
use crate::differential::fixtures::*;

pub fn samples() -> Vec<Sample> {
    [reads(), writes(), descriptions()].into_iter().flatten().collect()
}

/// Returns a Fetch entry for both partitions of a topic.
pub fn fetched(name: &str, id: &str) -> Value {
    let partition = |index: i32, offset: i64| {
        json!({
            "Partition": index, "CurrentLeaderEpoch": 0, "FetchOffset": offset, "PartitionMaxBytes": 1000,
        })
    };
    json!({"Topic": name, "TopicId": id, "Partitions": [partition(0, 0), partition(1, 1)]})
}

fn reads() -> Vec<Sample> {
    let topics = json!([fetched("first", "{first_id}"), fetched("second", "{second_id}")]);
    let consumer =
        json!({"MaxWaitMs": 10, "MinBytes": 1, "MaxBytes": 10_000, "IsolationLevel": 1, "Topics": topics});
    let incremental = json!({
        "MaxWaitMs": 10, "MinBytes": 1, "SessionId": "{session}", "SessionEpoch": 1,
        "Topics": [fetched("first", "{first_id}")],
        "ForgottenTopicsData": [{"TopicId": "{second_id}", "Partitions": [0, 1]}],
    });
    let mut follower = json!({
        "ClusterId": "{cluster}", "ReplicaId": 2, "ReplicaState": {"ReplicaId": 2, "ReplicaEpoch": "{epoch_2}"},
        "MaxWaitMs": 10, "MinBytes": 1, "Topics": [fetched("{topic}", "{topic_id}")],
    });
    follower["Topics"][0]["Partitions"][1]["FetchOffset"] = json!(0);
    let offsets = json!([
        {"PartitionIndex": 0, "CurrentLeaderEpoch": 0, "Timestamp": TIME},
        {"PartitionIndex": 1, "Timestamp": -2},
    ]);
    let list_offsets = json!({"ReplicaId": -1, "TimeoutMs": TIMEOUT_MS, "Topics": [
        {"Name": "first", "Partitions": offsets},
        {"Name": "second", "Partitions": [{"PartitionIndex": 0, "Timestamp": -1}]},
    ]});
    let epochs = json!([{"Partition": 0, "CurrentLeaderEpoch": 0}, {"Partition": 1, "LeaderEpoch": 1}]);
    let epochs = ["first", "second"].map(|name| json!({"Topic": name, "Partitions": epochs}));
    vec![
        Sample::new(Fetch, &[], consumer).label("consumer"),
        Sample::new(Fetch, &[fetch_session], incremental).label("session").highest_version(),
        Sample::new(Fetch, &[active_brokers, |session| topic_on(session, &[1, 2]), records], follower)
            .label("follower"),
        Sample::new(ListOffsets, &[], list_offsets),
        Sample::new(OffsetForLeaderEpoch, &[], json!({"ReplicaId": -1, "Topics": epochs})),
    ]
}

fn writes() -> Vec<Sample> {
    let data = |index: i32, batch: Batch| json!({"Index": index, "Records": codec::hex(&batch.encode())});
    let partitions = [data(0, batch()), data(1, Batch::of(&[b"d"]))];
    let produce = json!({"Acks": -1, "TimeoutMs": TIMEOUT_MS, "TopicData": [
        {"Name": "{topic}", "TopicId": "{topic_id}", "PartitionData": partitions},
    ]});
    let offsets = json!([{"PartitionIndex": 0, "Offset": 2}, {"PartitionIndex": 1, "Offset": 1}]);
    let delete = json!({"Topics": [{"Name": "{topic}", "Partitions": offsets}], "TimeoutMs": TIMEOUT_MS});
    let marker = |producer: i64| {
        json!({
            "ProducerId": producer, "ProducerEpoch": 2, "CoordinatorEpoch": 3, "TransactionVersion": 2,
            "Topics": [{"Name": "{topic}", "PartitionIndexes": [0, 1]}],
        })
    };
    let moved = json!([{"Name": "first", "Partitions": [0, 1]}, {"Name": "second", "Partitions": [0]}]);
    const OFFSETS: &[&str] = &["PartitionIndex", "Offset"];
    vec![
        Sample::new(Produce, &[topic], produce).effect(ListOffsets, list_offsets("{topic}", -1), OFFSETS),
        Sample::new(DeleteRecords, &[topic, records], delete).effect(
            ListOffsets,
            list_offsets("{topic}", -2),
            OFFSETS,
        ),
        Sample::new(InitProducerId, &[], json!({"TransactionTimeoutMs": 60_000})).label("new"),
        Sample::new(InitProducerId, &[], json!({"ProducerId": 5, "ProducerEpoch": 1}))
            .label("known")
            .highest_version(),
        Sample::new(WriteTxnMarkers, &[topic, producer], json!({"Markers": [marker(5), marker(6)]})).effect(
            ListOffsets,
            list_offsets("{topic}", -1),
            OFFSETS,
        ),
        // The node has one log directory, so nothing moves.
        Sample::new(AlterReplicaLogDirs, &[], json!({"Dirs": [{"Path": "{log_dir}", "Topics": moved}]})),
    ]
}

fn descriptions() -> Vec<Sample> {
    let metadata = |topics: Value| json!({"Topics": topics, "IncludeTopicAuthorizedOperations": true});
    let named = json!([{"Name": "first"}, {"Name": "second"}]);
    let page = json!({
        "Topics": named, "ResponsePartitionLimit": 2, "Cursor": {"TopicName": "first", "PartitionIndex": 1},
    });
    let dirs = json!([{"Topic": "first", "Partitions": [0, 1]}, {"Topic": "second", "Partitions": [1]}]);
    let producers = ["{topic}", "first"].map(|name| json!({"Name": name, "PartitionIndexes": [0, 1]}));
    vec![
        // Versions 10 and 11 have a field for the topic id, but must not use it.
        Sample::new(Metadata, &[], metadata(named.clone())).label("names").versions(&[0, 10, 13]),
        Sample::new(Metadata, &[], metadata(json!([{"TopicId": "{first_id}"}, {"TopicId": "{second_id}"}])))
            .label("ids")
            .highest_version(),
        Sample::new(DescribeTopicPartitions, &[], page),
        Sample::new(DescribeLogDirs, &[], json!({ "Topics": dirs })),
        Sample::new(DescribeProducers, &[topic, producer], json!({ "Topics": producers })),
    ]
}
