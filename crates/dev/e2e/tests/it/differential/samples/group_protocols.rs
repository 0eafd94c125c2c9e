//! Samples of the heartbeats and descriptions of consumer, share and streams groups, and of every group API on every
//! type of group.

use ottla_model::ErrorCode;
use ottla_protocol::ApiKey::{self, *};
use serde_json::{Value, json};

use super::Sample;
use super::groups::with_offsets;
use super::shares::with_share_offsets;
use crate::differential::fixtures::*;
use crate::differential::outcome::ALL_FIELDS;
use crate::differential::session::Step;

/// The groups of the newer types that a request can find. Consumer and streams groups have offsets.
const GROUPS: [(&str, &[Step]); 7] = [
    ("consumer", &[consumer_group, member_offsets, raised_consumer_epoch]),
    ("empty-consumer", &[consumer_group, member_offsets, emptied]),
    ("mixed", &[mixed_group]),
    ("share", &[share_group]),
    ("empty-share", &[empty_share_group]),
    ("streams", &[streams_group, member_offsets]),
    ("empty-streams", &[streams_group, member_offsets, emptied]),
];

/// What else a request of the newer protocols can find.
const OTHER_GROUPS: [(&str, &[Step]); 4] = [
    ("missing", &[member_names]),
    ("classic", &[classic_consumer_group]),
    ("empty-classic", &[member_names, group_with_offsets]),
    ("disabled", &[member_names, disabled_protocols]),
];

const EPOCHS: [(&str, &str); 3] =
    [("previous", "{previous_epoch}"), ("current", "{member_epoch}"), ("next", "{next_epoch}")];

pub fn samples() -> Vec<Sample> {
    [consumer(), share(), streams(), classic_apis_on_every_type(), newer_apis_on_every_type()].concat()
}

fn describe() -> Value {
    json!({"GroupIds": ["{group}"]})
}

/// Compares the complete description of `{group}` after a heartbeat.
fn with_description(sample: Sample) -> Sample {
    let key = match sample.key {
        ShareGroupHeartbeat => ShareGroupDescribe,
        StreamsGroupHeartbeat => StreamsGroupDescribe,
        _ => ConsumerGroupDescribe,
    };
    sample.effect(key, describe(), ALL_FIELDS)
}

fn with_listing(sample: Sample) -> Sample {
    sample.effect(ListGroups, json!({}), ALL_FIELDS)
}

/// Returns the requests with which static members join and leave, given the first heartbeat of `{member}`.
fn static_members(join: &Value) -> Vec<(&'static str, Value)> {
    let named = |request: &Value, member: &str, instance: &str| {
        changed(request.clone(), json!({"MemberId": member, "InstanceId": instance}))
    };
    vec![
        ("rejoin", join.clone()),
        ("join-as-replacement", named(join, "{other_member}", "instance")),
        ("continue", named(&heartbeat("{member_epoch}"), "{member}", "instance")),
        ("continue-as-replacement", named(&heartbeat("{member_epoch}"), "{other_member}", "instance")),
        ("leave", named(&heartbeat(-1), "{member}", "instance")),
        ("leave-temporarily", named(&heartbeat(-2), "{member}", "instance")),
        ("leave-as-replacement", named(&heartbeat(-2), "{other_member}", "instance")),
        ("leave-as-other-instance", named(&heartbeat(-2), "{member}", "other")),
    ]
}

fn consumer() -> Vec<Sample> {
    const KEY: ApiKey = ConsumerGroupHeartbeat;
    let owning = |epoch: &str, partitions: &[i32]| {
        let owned = ["{first_id}", "{second_id}"].map(|id| json!({"TopicId": id, "Partitions": partitions}));
        changed(join_consumer_group(), json!({"MemberEpoch": epoch, "TopicPartitions": owned}))
    };
    let reports = || {
        let with_epoch = |(name, epoch)| {
            [
                (format!("{name}-unchanged"), heartbeat(epoch)),
                (format!("{name}-owning-all"), owning(epoch, &[0, 1])),
                (format!("{name}-owning-half"), owning(epoch, &[0])),
            ]
        };
        EPOCHS.into_iter().flat_map(with_epoch)
    };
    let regexes =
        [("invalid", "("), ("backreference", r"(a)\1"), ("lookahead", "(?=a)"), ("named", "(?P<n>a)")].map(
            |(name, regex)| (name, changed(join_consumer_group(), json!({ "SubscribedTopicRegex": regex }))),
        );
    let revoking: Step = |session| send_heartbeat(session, KEY, heartbeat("{member_epoch}")).map(drop);
    let away: Step = |session| leave_temporarily(session, KEY);
    let listed = [
        Sample::listed(KEY, &[consumer_group, raised_consumer_epoch], reports()).label("stable"),
        Sample::listed(KEY, &[consumer_group, second_consumer], reports()).label("rebalancing"),
        Sample::listed(KEY, &[consumer_group, second_consumer, revoking], reports()).label("revoking"),
        Sample::listed(KEY, &[consumer_group], static_members(&join_consumer_group())).label("static"),
        Sample::listed(KEY, &[consumer_group, away], static_members(&join_consumer_group())).label("away"),
        Sample::listed(KEY, &[member_names], regexes).label("regex"),
    ];
    let mut samples = Vec::from(listed.map(|sample| with_description(sample.highest_version())));
    let leave = changed(heartbeat(-1), json!({"MemberId": "{other_member}"}));
    samples.extend([
        with_description(Sample::new(KEY, &[member_names], join_consumer_group())).label("new"),
        with_description(Sample::new(KEY, &[consumer_group], owning("{member_epoch}", &[0, 1])))
            .label("known")
            .highest_version(),
        with_listing(Sample::listed(KEY, &[mixed_group], [("leave", leave)]))
            .effect(DescribeGroups, json!({"Groups": ["{group}"]}), ALL_FIELDS)
            .label("downgrade"),
        Sample::new(ConsumerGroupDescribe, &[consumer_group], describe()),
        Sample::listed(ConsumerGroupDescribe, &[consumer_group_with_regex], [("regex", describe())]),
    ]);
    samples
}

fn share() -> Vec<Sample> {
    const KEY: ApiKey = ShareGroupHeartbeat;
    let known = changed(join_share_group(), json!({"MemberEpoch": "{member_epoch}"}));
    let ids = [36, 37].map(|length| {
        (format!("id-{length}"), changed(join_share_group(), json!({"MemberId": "m".repeat(length)})))
    });
    vec![
        with_description(Sample::new(KEY, &[member_names], join_share_group())).label("new"),
        with_description(Sample::new(KEY, &[share_group], known)).label("known"),
        with_description(Sample::listed(KEY, &[member_names], ids)).label("limits"),
        Sample::new(ShareGroupDescribe, &[share_group], describe()),
    ]
}

/// Returns the first heartbeat of a member whose topology has the changelog topic `{topic}`, with these fields.
pub fn join_with_changelog(fields: Value) -> Value {
    let changelog = changed(json!({"Name": "{topic}"}), fields);
    let subtopology =
        json!({"SubtopologyId": "0", "SourceTopics": ["first"], "StateChangelogTopics": [changelog]});
    with_topology(json!([subtopology]))
}

/// Returns a first heartbeat without an endpoint. With one, Kafka fails if the topics do not fit the topology.
fn with_topology(subtopologies: Value) -> Value {
    changed(join_streams_group(), json!({"Topology": {"Subtopologies": subtopologies}, "UserEndpoint": null}))
}

fn cleanup_policy(value: &str) -> Value {
    json!({"TopicConfigs": [{"Key": "cleanup.policy", "Value": value}]})
}

/// Compares the partitions of `{topic}`.
pub fn with_created_topic(sample: Sample) -> Sample {
    sample.effect(DescribeTopicPartitions, json!({"Topics": [{"Name": "{topic}"}]}), &["PartitionIndex"])
}

fn streams() -> Vec<Sample> {
    const KEY: ApiKey = StreamsGroupHeartbeat;
    let offsets = [0, 1].map(|index| json!({"SubtopologyId": "0", "Partition": index, "Offset": index + 1}));
    let report = json!({
        "MemberEpoch": "{member_epoch}", "Topology": null, "TaskOffsets": offsets, "TaskEndOffsets": offsets,
        "ActiveTasks": (["0", "1"].map(|id| json!({"SubtopologyId": id, "Partitions": [0, 1]}))),
    });
    let repartitioned = |topic: &str, partitions: i32| {
        with_topology(json!([
            {"SubtopologyId": "0", "SourceTopics": ["first"], "RepartitionSinkTopics": [topic]},
            {"SubtopologyId": "1", "RepartitionSourceTopics": [{"Name": topic, "Partitions": partitions}]},
        ]))
    };
    let creations = [
        ("changelog", join_with_changelog(cleanup_policy("compact"))),
        ("invalid-name", join_with_changelog(json!({"Name": "a?"}))),
        ("internal-name", join_with_changelog(json!({"Name": "__consumer_offsets"}))),
        ("missing-source", with_topology(json!([{"SubtopologyId": "0", "SourceTopics": ["{topic}"]}]))),
        ("wrong-count", repartitioned("second", 3)),
        ("repartition", repartitioned("{topic}", 0)),
        ("repartition-with-count", repartitioned("{topic}", 3)),
    ];
    let topologies = [0, 1, 2].map(|epoch| {
        let mut request = changed(join_streams_group(), json!({"InstanceId": null}));
        request["Topology"]["Epoch"] = json!(epoch);
        request["Topology"]["Subtopologies"][1]["SourceTopics"] = json!(["first", "missing"]);
        (format!("epoch-{epoch}"), request)
    });
    let away: Step = |session| leave_temporarily(session, KEY);
    let topic_configs = json!({"Resources": [
        {"ResourceType": TOPIC, "ResourceName": "{topic}", "ConfigurationKeys": ["cleanup.policy"]},
    ]});
    let invalid_config: Step =
        |session| failed_creation(session, join_with_changelog(cleanup_policy("invalid")));
    let too_many_replicas: Step =
        |session| failed_creation(session, join_with_changelog(json!({"ReplicationFactor": 3})));
    let after_failure =
        |fixture, name| Sample::listed(KEY, &[topic_name, fixture], [(name, heartbeat("{member_epoch}"))]);
    let heartbeats = [
        Sample::new(KEY, &[member_names], join_streams_group()).label("new"),
        with_created_topic(Sample::listed(KEY, &[topic_name, member_names], creations))
            .effect(DescribeConfigs, topic_configs, &["Value"])
            .effect(KEY, changed(heartbeat(2), json!({"RackId": "west"})), ALL_FIELDS)
            .label("topics"),
        Sample::listed(KEY, &[streams_group], topologies).label("other-topology"),
        Sample::listed(KEY, &[streams_group], static_members(&join_streams_group())).label("static"),
        Sample::listed(KEY, &[streams_group, away], static_members(&join_streams_group())).label("away"),
    ];
    let mut samples = Vec::from(heartbeats.map(|sample| with_description(sample.highest_version())));
    let description = json!({"GroupId": "{group}", "MemberId": "{member}", "TopologyEpoch": 1,
        "TopologyDescription": {"Subtopologies": [{"SubtopologyId": "0", "Nodes": []}], "GlobalStores": []},
    });
    samples.extend([
        after_failure(invalid_config, "invalid-config").label("failed").highest_version(),
        after_failure(too_many_replicas, "too-many-replicas").label("failed").highest_version(),
        with_description(Sample::new(KEY, &[streams_group], changed(join_streams_group(), report)))
            .label("known"),
        Sample::new(StreamsGroupDescribe, &[streams_group], describe()),
        Sample::new(StreamsGroupTopologyDescriptionUpdate, &[streams_group], description)
            .fails_with(ErrorCode::UnsupportedVersion),
    ]);
    samples
}

/// Returns a case for each of the [`EPOCHS`].
fn in_each_epoch(request: impl Fn(&str) -> Value) -> Vec<(&'static str, Value)> {
    EPOCHS.map(|(name, epoch)| (name, request(epoch))).into()
}

/// Sends the APIs of classic groups and of offsets to each of the [`GROUPS`].
fn classic_apis_on_every_type() -> Vec<Sample> {
    let in_generation =
        |epoch: &str| json!({"GroupId": "{group}", "MemberId": "{member}", "GenerationId": epoch});
    let joins = vec![
        ("new", changed(join_group(), json!({"GroupInstanceId": "new"}))),
        ("dynamic", changed(join_group(), json!({"GroupInstanceId": null}))),
        ("replacement", join_group()),
        ("known", rejoin_group()),
        (
            "other-protocol",
            changed(join_group(), json!({"GroupInstanceId": "new", "ProtocolType": "connect"})),
        ),
    ];
    let leave = |member: Value| json!({"GroupId": "{group}", "Members": [member]});
    let leaves = vec![
        ("member", leave(json!({"MemberId": "{member}"}))),
        ("instance", leave(json!({"GroupInstanceId": "instance"}))),
        ("unknown", leave(json!({"MemberId": "unknown"}))),
    ];
    let listings = ["Stable", "Empty", "Reconciling"]
        .map(|state| (state, json!({"StatesFilter": [state]})))
        .into_iter()
        .chain(["consumer", "Share", "STREAMS"].map(|kind| (kind, json!({"TypesFilter": [kind]}))));
    let mut commits = in_each_epoch(|epoch| commit_as("{member}", epoch, 2));
    commits
        .extend([("simple", commit_as("", -1, 2)), ("unknown", commit_as("unknown", "{member_epoch}", 2))]);
    let fetch = |member: Value, epoch: Value| json!({"Groups": [{"GroupId": "{group}", "MemberId": member, "MemberEpoch": epoch, "Topics": null}]});
    let mut fetches = in_each_epoch(|epoch| fetch(json!("{member}"), json!(epoch)));
    fetches
        .extend([("simple", fetch(Value::Null, json!(-1))), ("unknown", fetch(json!("unknown"), json!(1)))]);
    let deletion = |topic: &str| json!({"GroupId": "{group}", "Topics": [{"Name": topic, "Partitions": [{"PartitionIndex": 0}]}]});
    let in_transaction = |member: &str, epoch: Value| {
        changed(commit_offsets(1, 2), json!({"MemberId": member, "GenerationIdOrMemberEpoch": epoch}))
    };
    let mut pending = in_each_epoch(|epoch| in_transaction("{member}", json!(epoch)));
    pending.push(("simple", in_transaction("", json!(-1))));

    let mut samples = Vec::new();
    for (name, fixtures) in GROUPS {
        let on = |key, versions: &[i16], cases| {
            Sample::listed(key, fixtures, cases).label(name).versions(versions)
        };
        let changes_members = |sample| with_description(with_listing(sample));
        samples.extend([
            changes_members(on(JoinGroup, &[9], joins.clone())),
            on(SyncGroup, &[5], in_each_epoch(in_generation)),
            on(Heartbeat, &[4], in_each_epoch(in_generation)),
            changes_members(on(LeaveGroup, &[5], leaves.clone())),
            on(DescribeGroups, &[5, 6], vec![("one", json!({"Groups": ["{group}"]}))]),
            on(ListGroups, &[0], vec![("all", json!({}))]),
            on(ListGroups, &[5], listings.clone().collect()),
            with_share_offsets(with_offsets(with_listing(on(
                DeleteGroups,
                &[3],
                vec![("one", json!({"GroupsNames": ["{group}"]}))],
            )))),
            with_offsets(on(OffsetCommit, &[8, 10], commits.clone())),
            on(OffsetFetch, &[10], fetches.clone()),
            with_offsets(on(OffsetDelete, &[0], vec![("subscribed", deletion("first"))])),
        ]);
        if !name.starts_with("empty") {
            let mut sample = on(TxnOffsetCommit, &[5, 6], pending.clone());
            sample.fixtures.push(transactional_ids);
            samples.push(with_offsets(sample.effect(EndTxn, commit(1), &[])));
        }
    }
    samples
}

/// Sends the APIs of the newer protocols to each of the [`GROUPS`] and [`OTHER_GROUPS`].
fn newer_apis_on_every_type() -> Vec<Sample> {
    let heartbeats = |join: Value| {
        let mut cases = in_each_epoch(|epoch| heartbeat(epoch));
        cases.extend([
            ("join", changed(join, json!({"MemberId": "{other_member}"}))),
            ("leave", heartbeat(-1)),
        ]);
        cases
    };
    let other = |join| changed(join, json!({"InstanceId": "other"}));
    let offsets = |topics: Value| json!({"Groups": [{"GroupId": "{group}", "Topics": topics}]});
    let described = vec![
        ("all", offsets(Value::Null)),
        ("named", offsets(json!([{"TopicName": "first", "Partitions": [0]}]))),
    ];
    let deletion = json!({"GroupId": "{group}", "Topics": [{"TopicName": "first"}]});
    let mut samples = Vec::new();
    for (name, fixtures) in GROUPS.into_iter().chain(OTHER_GROUPS) {
        let on =
            |key, cases| Sample::listed(key, fixtures, cases).label(&format!("on-{name}")).highest_version();
        let writes = [
            with_description(on(ConsumerGroupHeartbeat, heartbeats(other(join_consumer_group())))),
            // The assignors of these two may give the second member other partitions than Kafka's.
            on(
                ShareGroupHeartbeat,
                heartbeats(changed(join_share_group(), json!({"SubscribedTopicNames": ["none"]}))),
            ),
            on(StreamsGroupHeartbeat, heartbeats(other(join_streams_group()))),
            with_share_offsets(on(AlterShareGroupOffsets, vec![("alter", alter_share_offsets([1, 2]))])),
            with_share_offsets(on(DeleteShareGroupOffsets, vec![("delete", deletion.clone())])),
        ];
        samples.extend(writes.map(|sample| with_offsets(with_listing(sample))));
        for key in [ConsumerGroupDescribe, ShareGroupDescribe, StreamsGroupDescribe] {
            samples.push(on(key, vec![("one", describe())]));
        }
        samples.push(on(DescribeShareGroupOffsets, described.clone()));
    }
    samples
}
