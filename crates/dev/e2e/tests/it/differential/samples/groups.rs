//! Samples of the APIs of the group coordinator.

use ottla_protocol::ApiKey::*;
use serde_json::{Value, json};

use super::Sample;
use crate::differential::fixtures::*;

pub fn samples() -> Vec<Sample> {
    [membership(), offsets()].into_iter().flatten().collect()
}

fn with_state(sample: Sample) -> Sample {
    sample.effect(DescribeGroups, json!({"Groups": ["{group}"]}), &["GroupState", "MemberAssignment"])
}

pub fn with_offsets(sample: Sample) -> Sample {
    let fields = &["TopicId", "PartitionIndex", "CommittedOffset", "CommittedLeaderEpoch", "Metadata"];
    sample.effect(OffsetFetch, json!({"Groups": [{"GroupId": "{group}", "Topics": null}]}), fields)
}

fn membership() -> Vec<Sample> {
    let heartbeat = json!({
        "GroupId": "{group}", "GenerationId": 1, "MemberId": "{member}", "GroupInstanceId": "instance",
    });
    let leave = json!({
        "GroupId": "{group}", "MemberId": "{member}",
        "Members": [{"MemberId": "{member}", "GroupInstanceId": "instance", "Reason": "test"}],
    });
    let filters = json!({"StatesFilter": [" sTABLE ", "Empty"], "TypesFilter": ["cLASSIC", "share"]});
    vec![
        Sample::new(FindCoordinator, &[], json!({"Key": "one", "CoordinatorKeys": ["one", "two"]})),
        Sample::new(JoinGroup, &[group_name], join_group()).label("new"),
        // In version 0, an empty member id would be a second member, which waits for the first to rejoin.
        Sample::new(JoinGroup, &[stable_group], rejoin_group()).label("known").highest_version(),
        with_state(Sample::new(SyncGroup, &[joined_group], sync_group())),
        Sample::new(Heartbeat, &[stable_group], heartbeat),
        with_state(Sample::new(LeaveGroup, &[stable_group], leave)),
        Sample::new(DescribeGroups, &[stable_group], json!({"Groups": ["{group}"]})),
        Sample::new(ListGroups, &[stable_group], filters),
        with_state(Sample::new(DeleteGroups, &[group_with_offsets], json!({"GroupsNames": ["{group}"]}))),
    ]
}

fn offsets() -> Vec<Sample> {
    let topics = |field: &str, partitions: Value| {
        json!([
            {"Name": "first", "TopicId": "{first_id}", field: partitions},
            {"Name": "second", "TopicId": "{second_id}", field: partitions},
        ])
    };
    let partitions = json!([
        {"PartitionIndex": 0, "CommittedOffset": 2, "CommittedLeaderEpoch": 0, "CommittedMetadata": "note"},
        {"PartitionIndex": 1, "CommittedOffset": 3},
    ]);
    let committed = topics("Partitions", partitions);
    let by_member = json!({
        "GroupId": "{group}", "GenerationIdOrMemberEpoch": 1, "MemberId": "{member}", "GroupInstanceId": "instance",
        "Topics": committed,
    });
    let simple = json!({"GroupId": "{group}", "Topics": committed});
    let fetch = json!({
        "GroupId": "{group}", "Topics": [{"Name": "first", "PartitionIndexes": [0, 1]}],
        "Groups": [{"GroupId": "{group}", "Topics": topics("PartitionIndexes", json!([0, 1]))}],
    });
    let delete = json!({"GroupId": "{group}", "Topics": [
        {"Name": "first", "Partitions": [{"PartitionIndex": 0}, {"PartitionIndex": 1}]},
        {"Name": "second", "Partitions": [{"PartitionIndex": 0}]},
    ]});
    vec![
        with_offsets(Sample::new(OffsetCommit, &[stable_group], by_member)).label("member"),
        with_offsets(Sample::new(OffsetCommit, &[group_name], simple)).label("simple").highest_version(),
        Sample::new(OffsetFetch, &[group_with_offsets], fetch),
        with_offsets(Sample::new(OffsetDelete, &[group_with_offsets], delete)),
    ]
}
