//! Samples of the delivery, the offsets and the stored state of share groups.

use ottla_protocol::ApiKey::*;
use serde_json::{Value, json};

use super::Sample;
use crate::differential::fixtures::*;
use crate::differential::mutations::UNKNOWN_ID;
use crate::differential::outcome::ALL_FIELDS;
use crate::differential::session::Step;

/// The types of acknowledgements.
const GAP: i8 = 0;
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;
const RENEW: i8 = 4;

pub fn samples() -> Vec<Sample> {
    [delivery(), offsets(), state()].concat()
}

/// Compares the start offsets and the lag of `{group}`.
pub fn with_share_offsets(sample: Sample) -> Sample {
    let topics = ["first", "second"].map(|name| json!({"TopicName": name, "Partitions": [0, 1]}));
    sample.effect(
        DescribeShareGroupOffsets,
        json!({"Groups": [{"GroupId": "{group}", "Topics": topics}]}),
        ALL_FIELDS,
    )
}

/// Returns an acknowledgement batch.
fn batch(first: i64, last: i64, types: &[i8]) -> Value {
    json!({"FirstOffset": first, "LastOffset": last, "AcknowledgeTypes": types})
}

/// Returns the next request of the [`share_session`], with the same acknowledgements for each partition.
fn acknowledge(batches: &[Value]) -> Value {
    let topics =
        share_partitions(|index| json!({"PartitionIndex": index, "AcknowledgementBatches": batches}));
    in_session(SESSION_EPOCH, json!({ "Topics": topics }))
}

/// Adds the limits of a fetch to a request.
fn fetch(request: Value) -> Value {
    changed(
        request,
        json!({"MaxWaitMs": 10, "MinBytes": 1, "MaxBytes": 10_000, "MaxRecords": 100, "BatchSize": 100}),
    )
}

fn delivery() -> Vec<Sample> {
    let all = fetch(changed(acknowledge(&[]), json!({"MemberId": "{other_member}", "ShareSessionEpoch": 0})));
    // One partition and a long wait, so that the outcome of loading it is in the response. No minimum of bytes makes
    // this fetch wait, because the maximum is below the size of a batch.
    let topics = json!([{"TopicId": "{first_id}", "Partitions": [{"PartitionIndex": 0}]}]);
    let open = changed(all.clone(), json!({"MaxWaitMs": 4000, "MaxBytes": 50, "Topics": topics}));
    // Nothing stays acquired, because Kafka releases the records of a closed session only after its response.
    let complete = acknowledge(&[batch(0, 0, &[ACCEPT]), batch(1, 1, &[REJECT])]);
    let forgotten = json!({"ForgottenTopicsData": [{"TopicId": "{second_id}", "Partitions": [0, 1]}]});
    let renewal = changed(acknowledge(&[batch(0, 1, &[RENEW])]), json!({"IsRenewAck": true}));
    let acknowledgements = [
        ("release", acknowledge(&[batch(0, 1, &[RELEASE])])),
        ("gap", acknowledge(&[batch(0, 1, &[GAP])])),
        ("second-only", acknowledge(&[batch(1, 1, &[ACCEPT])])),
        ("type-per-offset", acknowledge(&[batch(0, 1, &[RELEASE, ACCEPT])])),
        ("too-many-types", acknowledge(&[batch(0, 1, &[ACCEPT; 3])])),
        ("descending", acknowledge(&[batch(1, 1, &[ACCEPT]), batch(0, 0, &[ACCEPT])])),
        ("not-acquired", acknowledge(&[batch(2, 2, &[ACCEPT])])),
        ("partly-acquired", acknowledge(&[batch(0, 2, &[ACCEPT])])),
        ("past-the-end", acknowledge(&[batch(3, 3, &[ACCEPT])])),
        ("undeclared-renewal", acknowledge(&[batch(0, 1, &[RENEW])])),
        ("renewal", renewal.clone()),
    ];
    let renewals =
        [("renewal", changed(renewal.clone(), json!({"MaxBytes": 0}))), ("with-limits", fetch(renewal))];
    // Another member shows which records are available afterwards, and their delivery counts.
    let with_available = |sample: Sample| {
        sample.effect(
            ShareFetch,
            all.clone(),
            &["PartitionIndex", "FirstOffset", "LastOffset", "DeliveryCount"],
        )
    };
    let disabled: &[Step] = &[member_names, disabled_protocols];
    vec![
        Sample::new(ShareFetch, &[share_session], open.clone()).label("open"),
        with_share_offsets(Sample::new(
            ShareFetch,
            &[share_session],
            fetch(changed(complete.clone(), forgotten)),
        ))
        .label("continued"),
        Sample::listed(ShareFetch, &[share_session], renewals).label("renewals").highest_version(),
        Sample::listed(ShareFetch, disabled, [("open", open.clone())]).label("disabled").highest_version(),
        with_share_offsets(Sample::new(ShareAcknowledge, &[share_session], complete.clone())),
        with_available(with_share_offsets(Sample::listed(
            ShareAcknowledge,
            &[share_session],
            acknowledgements,
        )))
        .label("types"),
        Sample::listed(ShareAcknowledge, disabled, [("accept", complete)])
            .label("disabled")
            .highest_version(),
    ]
}

fn offsets() -> Vec<Sample> {
    let topics =
        json!([{"TopicName": "first", "Partitions": [0, 1]}, {"TopicName": "second", "Partitions": [1]}]);
    let describe =
        json!({"Groups": [{"GroupId": "{group}", "Topics": topics}, {"GroupId": "missing", "Topics": null}]});
    let delete = json!({"GroupId": "{group}", "Topics": [{"TopicName": "first"}, {"TopicName": "second"}]});
    let with_group = |sample| {
        with_share_offsets(sample).effect(ShareGroupDescribe, json!({"GroupIds": ["{group}"]}), ALL_FIELDS)
    };
    let offset_set: Step =
        |session| session.call(AlterShareGroupOffsets, alter_share_offsets([1, 2])).map(drop);
    vec![
        Sample::new(DescribeShareGroupOffsets, &[member_names, offset_set], describe),
        with_group(Sample::new(AlterShareGroupOffsets, &[empty_share_group], alter_share_offsets([1, 2]))),
        with_group(Sample::new(DeleteShareGroupOffsets, &[empty_share_group], delete)),
    ]
}

fn state() -> Vec<Sample> {
    let keys = ["one", "t:w:o"].map(|group| format!("{group}:{UNKNOWN_ID}:0"));
    let find = json!({"KeyType": 2, "Key": keys[0], "CoordinatorKeys": keys});
    let current = || state_request(json!({"LeaderEpoch": 2}));
    let write = |batches: &[Value]| {
        state_request(json!({
            "StateEpoch": 2, "LeaderEpoch": 2, "StartOffset": 6, "DeliveryCompleteCount": 5, "StateBatches": batches,
        }))
    };
    // The stored batches are 5-9, available, and 10-11, acknowledged. Both were delivered once.
    let overlaps = [
        ("higher-count", state_batch(7, 10, 0, 2)),
        ("lower-count", state_batch(7, 10, 4, 0)),
        ("higher-state", state_batch(7, 10, 4, 1)),
        ("adjacent", state_batch(12, 13, 2, 1)),
        ("before-the-start", state_batch(0, 6, 2, 1)),
    ];
    let stored = |key, request| Sample::new(key, &[share_state], request);
    let writes = [
        stored(InitializeShareGroupState, state_request(json!({"StateEpoch": 3, "StartOffset": 7}))),
        stored(ReadShareGroupState, current()),
        stored(WriteShareGroupState, write(&[state_batch(7, 8, 2, 2), state_batch(13, 14, 4, 3)])),
        Sample::listed(WriteShareGroupState, &[share_state], overlaps.map(|(name, it)| (name, write(&[it]))))
            .label("overlaps")
            .highest_version(),
        stored(DeleteShareGroupState, state_request(json!({}))),
    ];
    let with_state = |sample: Sample| {
        sample.effect(ReadShareGroupStateSummary, current(), ALL_FIELDS).effect(
            ReadShareGroupState,
            current(),
            ALL_FIELDS,
        )
    };
    let configs = json!({"Resources": [{"ResourceType": TOPIC, "ResourceName": "__share_group_state"}]});
    let mut samples = Vec::from(writes.map(with_state));
    samples.extend([
        stored(ReadShareGroupStateSummary, current()),
        Sample::new(FindCoordinator, &[], find.clone()).label("share").highest_version(),
        Sample::listed(FindCoordinator, &[], [("valid-key", find)]).label("share").versions(&[1, 5]),
        Sample::listed(DescribeConfigs, &[], [("all", configs)]).label("share-state").highest_version(),
    ]);
    samples
}
