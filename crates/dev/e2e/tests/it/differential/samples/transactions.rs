//! Samples of the APIs of the transaction coordinator, and of the transactional use of other APIs.

use ottla_model::ErrorCode;
use ottla_protocol::ApiKey::{self, *};
use serde_json::{Value, json};

use super::Sample;
use super::partitions::fetched;
use crate::differential::fixtures::Protocol::{V1, V2};
use crate::differential::fixtures::*;
use crate::differential::session::Step;

/// An open transaction of a producer that uses the original protocol.
const ONGOING: Step = |session| ongoing(session, V1);

const AT_LEVEL_0: &str = "ongoing-at-level-0";

/// The states in which a request can find `{transaction}`. Its epoch is 1, or 2 after the last three.
const STATES: [(&str, Step); 9] = [
    ("empty", idle),
    ("ongoing-v1", ONGOING),
    ("ongoing-v2", |session| ongoing(session, V2)),
    (AT_LEVEL_0, ongoing_at_level_0),
    ("committed-v1", |session| ended(session, V1, commit(1))),
    ("aborted-v1", |session| ended(session, V1, abort(1))),
    ("committed-v2", |session| ended(session, V2, commit(1))),
    ("aborted-v2", |session| ended(session, V2, abort(1))),
    ("fenced", fenced),
];

pub fn samples() -> Vec<Sample> {
    [coordinator(), descriptions(), writes(), reads(), in_every_state()].into_iter().flatten().collect()
}

fn with_transactions(sample: Sample) -> Sample {
    let fields = &[
        "TransactionalId",
        "TransactionState",
        "TransactionTimeoutMs",
        "TransactionStartTimeMs",
        "ProducerId",
        "ProducerEpoch",
        "Topic",
        "Partitions",
    ];
    sample.effect(DescribeTransactions, json!({ "TransactionalIds": TRANSACTIONS }), fields)
}

/// Compares the producers of `{topic}`, and its last stable offsets.
fn with_partitions(sample: Sample) -> Sample {
    let fields = &[
        "PartitionIndex",
        "ProducerId",
        "ProducerEpoch",
        "LastSequence",
        "CoordinatorEpoch",
        "CurrentTxnStartOffset",
    ];
    let mut stable = list_offsets("{topic}", -1);
    stable["IsolationLevel"] = json!(1);
    sample
        .effect(
            DescribeProducers,
            json!({"Topics": [{"Name": "{topic}", "PartitionIndexes": [0, 1]}]}),
            fields,
        )
        .effect(ListOffsets, stable, &["PartitionIndex", "Offset"])
}

fn with_offsets(sample: Sample) -> Sample {
    let fields = &["TopicId", "PartitionIndex", "CommittedOffset", "CommittedLeaderEpoch", "Metadata"];
    sample.effect(OffsetFetch, fetch_stable_offsets(), fields)
}

fn with_everything(sample: Sample) -> Sample {
    with_offsets(with_partitions(with_transactions(sample)))
}

fn fetch_stable_offsets() -> Value {
    let topics = [("first", "{first_id}"), ("second", "{second_id}")];
    let by_name = topics.map(|(name, _)| json!({"Name": name, "PartitionIndexes": [0, 1]}));
    let by_id = topics.map(|(name, id)| json!({"Name": name, "TopicId": id, "PartitionIndexes": [0, 1]}));
    json!({
        "GroupId": "{group}", "Topics": by_name, "Groups": [{"GroupId": "{group}", "Topics": by_id}],
        "RequireStable": true,
    })
}

/// Returns the InitProducerId request with which a producer raises its own epoch.
fn resume(epoch: i16) -> Value {
    by_producer(epoch, init("{transaction}"))
}

/// Returns the AddPartitionsToTxn request with which a broker verifies the partitions of `{topic}`.
fn verify(epoch: i16) -> Value {
    let mut request = add_partitions("{topic}", epoch);
    request["Transactions"][0]["VerifyOnly"] = json!(true);
    request
}

fn coordinator() -> Vec<Sample> {
    let find = json!({"KeyType": 1, "Key": "one", "CoordinatorKeys": ["one", "two"]});
    let with_other = |mut request: Value| {
        let other = json!({
            "TransactionalId": "{other_transaction}", "ProducerId": "{other_producer}", "ProducerEpoch": 1,
            "Topics": [{"Name": "{topic}", "Partitions": [1]}],
        });
        request["Transactions"] = json!([request["Transactions"][0], other]);
        request
    };
    let internal = ["__consumer_offsets", "__transaction_state"].map(|name| {
        let mut request = add_partitions(name, 1);
        request["V3AndBelowTopics"][0]["Partitions"] = json!([0]);
        request["Transactions"][0]["Topics"][0]["Partitions"] = json!([0]);
        request["Transactions"][0]["VerifyOnly"] = json!(true);
        (name, request)
    });
    let timeouts = [1, 900_000, 900_001].map(|timeout| {
        (
            format!("timeout-{timeout}"),
            json!({"TransactionalId": "{transaction}", "TransactionTimeoutMs": timeout}),
        )
    });
    let samples = [
        Sample::new(InitProducerId, &[transactional_ids], init("{transaction}")).label("transactional"),
        Sample::new(InitProducerId, &[transactional_ids], resume(1)).label("resume").versions(&[3, 5]),
        Sample::listed(InitProducerId, &[transactional_ids], timeouts).label("limits").highest_version(),
        Sample::new(AddPartitionsToTxn, &[idle], with_other(add_partitions("{topic}", 1)))
            .versions(&[0, 3, 5]),
        Sample::new(AddPartitionsToTxn, &[idle, added_partitions], with_other(verify(1)))
            .label("verify")
            .versions(&[4]),
        Sample::listed(AddPartitionsToTxn, &[transactional_ids], internal).label("internal"),
        Sample::new(AddOffsetsToTxn, &[group_name, transactional_ids], add_offsets(1)),
    ];
    let mut samples = Vec::from(samples.map(with_transactions));
    samples.extend([
        Sample::new(FindCoordinator, &[], find).label("transaction").versions(&[1, 6]),
        with_everything(Sample::new(EndTxn, &[ONGOING], commit(1))),
    ]);
    samples
}

fn descriptions() -> Vec<Sample> {
    let list = json!({
        "StateFilters": ["Ongoing", "Empty"], "ProducerIdFilters": PRODUCERS, "TransactionalIdPattern": ".*transaction-[0-9]+",
    });
    let patterns = [("invalid", "("), ("prefix", "transaction"), ("any", ".*"), ("backreference", r"(n)\1")]
        .map(|(name, pattern)| (format!("pattern-{name}"), json!({ "TransactionalIdPattern": pattern })));
    let states = ["ONGOING", "CompleteCommit", "PrepareEpochFence", "Dead"]
        .map(|state| (format!("state-{state}"), json!({"StateFilters": [state]})));
    let configs = json!({"Resources": [{"ResourceType": TOPIC, "ResourceName": "__transaction_state"}]});
    let open: &[Step] = &[group_name, transactional_ids, added_offsets, aged];
    vec![
        Sample::new(DescribeTransactions, &[ONGOING], json!({ "TransactionalIds": TRANSACTIONS })),
        Sample::new(ListTransactions, open, list),
        Sample::listed(ListTransactions, open, patterns.into_iter().chain(states))
            .label("filters")
            .highest_version(),
        Sample::listed(DescribeConfigs, &[], [("all", configs)]).label("transaction-state").highest_version(),
    ]
}

fn writes() -> Vec<Sample> {
    let marker = |epoch: i16, topic: &str, partitions: &[i32]| {
        json!({"Markers": [{
            "ProducerId": "{producer}", "ProducerEpoch": epoch, "TransactionResult": true, "TransactionVersion": 2,
            "Topics": [{"Name": topic, "PartitionIndexes": partitions}],
        }]})
    };
    let markers = |topic| [0, 1, 2].map(|epoch| (format!("epoch-{epoch}"), marker(epoch, topic, &[0])));
    let mut by_member = commit_offsets(1, 2);
    by_member["GenerationIdOrMemberEpoch"] = json!(1);
    by_member["MemberId"] = json!("{member}");
    by_member["GroupInstanceId"] = json!("instance");
    by_member["Topics"][0]["Partitions"] = json!([
        {"PartitionIndex": 0, "CommittedOffset": 2, "CommittedLeaderEpoch": 0, "CommittedMetadata": "note"},
        {"PartitionIndex": 1, "CommittedOffset": 3},
    ]);
    let offsets = |fixtures: &[Step], request| {
        let pending = with_offsets(with_transactions(Sample::new(TxnOffsetCommit, fixtures, request)));
        with_offsets(pending.effect(EndTxn, commit(1), &[]))
    };
    let append = |fixtures: &[Step], sequence| {
        with_partitions(with_transactions(Sample::new(Produce, fixtures, produce(1, sequence))))
    };
    vec![
        append(&[idle, added_partitions], 0).label("transaction-v1").versions(&[3, 11]),
        append(&[idle], 0).label("transaction-v2").highest_version(),
        append(&[|session| ongoing(session, V2)], 3).label("transaction-continued").highest_version(),
        with_partitions(Sample::new(WriteTxnMarkers, &[ONGOING], marker(2, "{topic}", &[0, 1])))
            .label("open")
            .highest_version(),
        with_partitions(Sample::listed(WriteTxnMarkers, &[ONGOING], markers("{topic}"))).label("records"),
        with_partitions(Sample::listed(
            WriteTxnMarkers,
            &[|session| ended(session, V2, abort(1))],
            markers("{topic}"),
        ))
        .label("repeated"),
        with_offsets(Sample::listed(WriteTxnMarkers, &[ONGOING], markers("__consumer_offsets")))
            .label("offsets"),
        offsets(&[group_name, transactional_ids, added_offsets], commit_offsets(1, 2))
            .label("v1")
            .versions(&[0]),
        offsets(&[stable_group, transactional_ids, added_offsets], by_member.clone())
            .label("member-v1")
            .versions(&[4]),
        offsets(&[stable_group, transactional_ids], by_member).label("member-v2").highest_version(),
    ]
}

fn reads() -> Vec<Sample> {
    let fetch = |offset: i64, bytes: i32| {
        let mut topic = fetched("{topic}", "{topic_id}");
        topic["Partitions"][0]["FetchOffset"] = json!(offset);
        topic["Partitions"][0]["PartitionMaxBytes"] = json!(bytes);
        json!({"MaxWaitMs": 10, "MinBytes": 1, "MaxBytes": 10_000, "IsolationLevel": 1, "Topics": [topic]})
    };
    let from_offsets =
        [0, 3, 4, 7, 8, 9, 11, 12].map(|offset| (format!("offset-{offset}"), fetch(offset, 1000)));
    let one_batch = [0, 3, 4].map(|offset| (format!("one-batch-at-{offset}"), fetch(offset, 1)));
    let list = |timestamp: i64| {
        let mut request = list_offsets("{topic}", timestamp);
        request["IsolationLevel"] = json!(1);
        request
    };
    let mut all_offsets = fetch_stable_offsets();
    all_offsets["Topics"] = Value::Null;
    all_offsets["Groups"][0]["Topics"] = Value::Null;
    let pending: &[Step] = &[group_with_offsets, transactional_ids, pending_offsets];
    vec![
        Sample::new(Fetch, &[three_transactions], fetch(0, 1000)).label("read-committed").highest_version(),
        Sample::listed(Fetch, &[three_transactions], from_offsets.into_iter().chain(one_batch))
            .label("transactions"),
        Sample::new(ListOffsets, &[three_transactions], list(-1)).label("read-committed").versions(&[2]),
        // The only records, and so the first and the greatest timestamp, are past the last stable offset.
        Sample::listed(
            ListOffsets,
            &[ONGOING],
            [0, -1, -2, -3].map(|it| (format!("timestamp={it}"), list(it))),
        )
        .label("unstable")
        .highest_version(),
        Sample::new(OffsetFetch, pending, fetch_stable_offsets())
            .label("pending")
            .versions(&[7, 10])
            .fails_with(ErrorCode::UnstableOffsetCommit),
        Sample::listed(OffsetFetch, &[ONGOING], [("named", fetch_stable_offsets()), ("all", all_offsets)])
            .label("only-pending")
            .versions(&[6, 7, 10]),
    ]
}

/// Sends each request of a producer in each of the [`STATES`], with an old, the current and a future epoch.
fn in_every_state() -> Vec<Sample> {
    // The versions differ in the protocol, or in the error codes that the client understands.
    type Request = fn(i16) -> Value;
    let requests: [(ApiKey, &str, &[i16], Request); 10] = [
        (InitProducerId, "resume", &[3, 5], resume),
        (AddPartitionsToTxn, "add", &[1, 5], |epoch| add_partitions("{topic}", epoch)),
        (AddPartitionsToTxn, "verify", &[5], verify),
        (AddOffsetsToTxn, "add", &[4], add_offsets),
        (EndTxn, "commit", &[4, 5], commit),
        (EndTxn, "abort", &[1, 5], abort),
        (TxnOffsetCommit, "commit", &[3, 4, 5], |epoch| commit_offsets(epoch, 9)),
        (Produce, "sequence-0", &[10, 12], |epoch| produce(epoch, 0)),
        (Produce, "sequence-3", &[11, 12], |epoch| produce(epoch, 3)),
        (InitProducerId, "new", &[5], |_| init("{transaction}")),
    ];
    let mut samples = Vec::new();
    for (key, action, versions, request) in requests {
        let mut cases = Vec::from([0, 1, 2].map(|epoch| (format!("epoch-{epoch}"), request(epoch))));
        cases.dedup_by(|a, b| a.1 == b.1);
        for (state, fixture) in STATES {
            let sample =
                Sample::listed(key, &[fixture], cases.clone()).label(&format!("{action}-when-{state}"));
            let mut versions = versions.to_vec();
            // At level 0, Kafka accepts the newer protocol but cannot log it. The transaction then never ends.
            versions.retain(|version| state != AT_LEVEL_0 || *version <= V1.version(key));
            samples.push(with_everything(sample.versions(&versions)));
        }
    }
    samples
}
