//! The validation of requests and topologies, and the partition counts of internal topics.

use ottla_protocol::api::streams_group_heartbeat::{CopartitionGroup, KeyValue, TaskOffset};

use super::*;
use crate::group::streams::topology::sort_as_java_map;

/// Returns a subtopology that reads `sources` and `repartitioned`, and writes to the repartition topics `sinks`.
fn stage(id: &str, sources: &[&str], repartitioned: &[(&str, i32)], sinks: &[&str]) -> Subtopology {
    Subtopology {
        repartition_source_topics: repartitioned.iter().map(|(name, count)| topic(name, *count)).collect(),
        repartition_sink_topics: names(sinks),
        ..subtopology(id, sources)
    }
}

/// Makes all inputs of a subtopology one copartition group.
fn joined(subtopology: Subtopology) -> Subtopology {
    let group = CopartitionGroup {
        source_topics: (0..subtopology.source_topics.len() as i16).collect(),
        repartition_source_topics: (0..subtopology.repartition_source_topics.len() as i16).collect(),
        ..Default::default()
    };
    Subtopology { copartition_groups: vec![group], ..subtopology }
}

/// Returns a coordinator with the topics `t2`, `t3` and `t5`, which have that many partitions.
fn with_topics() -> Fixture {
    let mut fixture = fixture(1, &[]);
    [2, 3, 5].into_iter().for_each(|count| fixture.set_topic(&format!("t{count}"), count));
    fixture
}

/// Returns the sorted topics that the broker would create.
fn created(subtopologies: Vec<Subtopology>) -> Vec<String> {
    let topics = with_topics().outcome(1, join_with("a", subtopologies)).missing_topics;
    let mut topics: Vec<_> = topics.iter().map(|it| format!("{}={}", it.name, it.num_partitions)).collect();
    topics.sort();
    topics
}

fn first_reply(subtopologies: Vec<Subtopology>) -> String {
    with_topics().beat(join_with("a", subtopologies))
}

#[test]
fn internal_topics_get_the_highest_partition_count_of_their_inputs() {
    let last =
        Subtopology { state_changelog_topics: vec![topic("c", 0)], ..stage("0", &[], &[("r2", 0)], &[]) };
    let chain = vec![last, stage("1", &[], &[("r1", 0)], &["r2"]), stage("2", &["t2", "t5"], &[], &["r1"])];
    assert_eq!(created(chain), ["c=5", "r1=5", "r2=5"]);
    let fixed = vec![
        stage("0", &["t5"], &[], &["r1"]),
        stage("1", &[], &[("r1", 4)], &["r2"]),
        stage("2", &[], &[("r2", 0)], &[]),
    ];
    assert_eq!(created(fixed), ["r1=4", "r2=4"]);
}

#[test]
fn copartitioned_repartition_topics_follow_a_source_topic_then_a_fixed_count_then_the_highest() {
    let feeding =
        |last| vec![stage("0", &["t2"], &[], &["r1"]), stage("1", &["t5"], &[], &["r2"]), joined(last)];
    assert_eq!(created(feeding(stage("2", &["t3"], &[("r1", 0), ("r2", 0)], &[]))), ["r1=3", "r2=3"]);
    assert_eq!(created(feeding(stage("2", &[], &[("r1", 4), ("r2", 0)], &[]))), ["r1=4", "r2=4"]);
    assert_eq!(created(feeding(stage("2", &[], &[("r1", 0), ("r2", 0)], &[]))), ["r1=5", "r2=5"]);
}

#[test]
fn subtopologies_are_visited_in_the_order_of_a_java_hash_map() {
    // "10".hashCode() is 1567, the last of 16 buckets. That of "11" is in the first one, with "0".
    let mut ids = names(&["0", "1", "2", "10", "11"]);
    sort_as_java_map(&mut ids, |id| id);
    assert_eq!(ids, ["0", "11", "1", "2", "10"]);
    // The count of r2 depends on whether that of r1 is known when its writer is visited.
    let with_first = |id| {
        vec![
            stage(id, &["t5"], &[], &["r1"]),
            stage("1", &["t2"], &[("r1", 0)], &["r2"]),
            stage("2", &[], &[("r2", 0)], &[]),
        ]
    };
    assert_eq!(created(with_first("11")), ["r1=5", "r2=5"]);
    assert_eq!(created(with_first("10")), ["r1=5", "r2=2"]);
}

#[test]
fn unfit_topics_yield_a_status_and_no_tasks() {
    let different = "2 Following topics do not have the same number of partitions:";
    for (subtopologies, status) in [
        (
            vec![subtopology("0", &["e", "d", "t2", "c", "b", "a"])],
            "1 Source topics a, b, c and 2 additional topics are missing.",
        ),
        (vec![joined(subtopology("0", &["t3", "t2"]))], &format!("{different} [{{t2=2, t3=3}}]")),
        (
            vec![joined(stage("0", &[], &[("r1", 4), ("r2", 6)], &[]))],
            &format!("{different} [{{r1=4, r2=6}}]"),
        ),
        (
            vec![joined(stage("0", &["t2"], &[("r", 4)], &[]))],
            "2 Number of partitions [4] of repartition topic [r] doesn't match number of partitions [2] of the source \
             topic.",
        ),
        (
            vec![Subtopology { source_topics: names(&["t3"]), ..stateful() }],
            "2 Existing topic log has different number of partitions: expected 3, found 1",
        ),
        (
            vec![stage("0", &[], &[("r", i32::MAX)], &[]), subtopology("1", &["t2"])],
            "2 The topics have so many partitions that the topology has 2147483649 tasks. The limit is 100000.",
        ),
    ] {
        assert_eq!(first_reply(subtopologies), format!("2 [] | {status}"));
    }
}

#[test]
fn group_follows_its_topics_as_they_appear_grow_and_disappear() {
    let mut fixture = Fixture::new(config_with(NO_DELAYS));
    assert_eq!(fixture.beat(join("a")), "2 [] | 1 Source topics in are missing.");
    fixture.set_topic("in", 1);
    assert_eq!(fixture.beat(heartbeat("a", 2)), "3 | 3 Internal topics are missing: log");
    assert_eq!(fixture.streams_state(), "NotReady");
    fixture.set_topic("log", 1);
    assert_eq!(fixture.beat(heartbeat("a", 3)), "4 [A0_0]");
    fixture.set_topic("unrelated", 1);
    assert_eq!(fixture.beat(heartbeat("a", 4)), "4");
    ["in", "log"].into_iter().for_each(|topic| fixture.set_topic(topic, 2));
    assert_eq!(fixture.beat(heartbeat("a", 4)), "5 [A0_0 A0_1]");
    fixture.delete_topic("in");
    assert_eq!(fixture.beat(heartbeat("a", 5)), "5 [] | 1 Source topics in are missing.");
}

#[test]
fn invalid_topologies_are_rejected_without_a_record() {
    let with_changelogs = |state_changelog_topics| vec![Subtopology { state_changelog_topics, ..stateful() }];
    let config = KeyValue { key: "k".into(), value: "v".into() };
    let failed = "Failed to compute number of partitions for all repartition topics";
    let too_large = "A topology cannot have more than 1000 subtopologies or 20000 topics.";
    for (subtopologies, message) in [
        (
            with_changelogs(vec![topic("c", 2)]),
            "Changelog topic c must have an undefined partition count, but it is set to 2.",
        ),
        (with_changelogs(vec![topic("c", 0); 2]), "Subtopology 0 defines topic c twice."),
        (
            with_changelogs(vec![TopicInfo { topic_configs: vec![config; 2], ..topic("c", 0) }]),
            "Config k of topic c is given twice.",
        ),
        (vec![stateful(), stateful()], "Subtopology 0 is defined twice."),
        (vec![subtopology("0", &[])], "No source topics found for subtopology 0"),
        (vec![stage("0", &[], &[("r", -1)], &[])], "Repartition topic r has the partition count -1."),
        (
            vec![Subtopology { source_topics: Vec::new(), ..joined(stateful()) }],
            "A copartition group refers to a topic that subtopology 0 does not have.",
        ),
        (
            vec![stage("0", &[], &[("r", 0)], &["r"])],
            &format!("{failed}. There may be loops in the topology that cannot be resolved."),
        ),
        (
            vec![stage("0", &["t2"], &[("r", 0)], &[])],
            &format!("{failed}, because a repartition source topic is never used as a sink topic."),
        ),
        (vec![stateful(); 1_001], too_large),
        (vec![subtopology("0", &["t2"].repeat(20_001))], too_large),
    ] {
        let mut fixture = with_topics();
        assert_eq!(
            fixture.beat(join_with("a", subtopologies)),
            format!("STREAMS_INVALID_TOPOLOGY: {message}")
        );
        assert!(fixture.log.is_empty() && fixture.streams().is_none());
    }
}

#[test]
fn topology_cannot_change_but_a_member_with_an_older_one_may_join() {
    let mut fixture = with_topics();
    let of_epoch = |member_id, epoch, ids: &[&str]| {
        let subtopologies = ids.iter().map(|id| subtopology(id, &["in"])).collect();
        Heartbeat { topology: Some(Topology { epoch, subtopologies }), ..join(member_id) }
    };
    assert_eq!(fixture.beat(of_epoch("a", 2, &["0", "1"])), "2 [A0_0 A1_0]");
    assert_eq!(fixture.beat(of_epoch("b", 2, &["1", "0"])), "3 []");
    for request in [of_epoch("c", 2, &["0"]), of_epoch("c", 3, &["0", "1"])] {
        assert_eq!(fixture.beat(request), "INVALID_REQUEST: Topology updates are not supported yet.");
    }
    assert_eq!(
        fixture.beat(of_epoch("c", 1, &["0"])),
        "4 [] | 0 The member's topology epoch 1 is behind the group's topology epoch 2."
    );
    assert!(fixture.beat(of_epoch("d", -1, &["0"])).starts_with("STREAMS_INVALID_TOPOLOGY_EPOCH"));
}

#[test]
fn invalid_requests_name_their_field() {
    let mut fixture = fixture(2, &[]);
    fixture.beat(join("a"));
    let tags = |count| Some(vec![KeyValue { key: "k".into(), value: "v".into() }; count]);
    let offsets =
        |count| Some(vec![TaskOffset { subtopology_id: "0".into(), partition: 1, offset: 0 }; count]);
    let by_regex = Subtopology { source_topic_regex: names(&["i.*"]), ..stateful() };
    for (request, message) in [
        (join_with("b", vec![by_regex]), "Regular expressions for source topics are not supported yet."),
        (heartbeat(" ", 1), "MemberId can't be empty."),
        (Heartbeat { group_id: Str::EMPTY, ..join("b") }, "GroupId can't be empty."),
        (Heartbeat { instance_id: Some(Str::EMPTY), ..join("b") }, "InstanceId can't be empty."),
        (Heartbeat { rack_id: Some(Str::EMPTY), ..join("b") }, "RackId can't be empty."),
        (heartbeat("b", 0), "RebalanceTimeoutMs must be provided in first request."),
        (Heartbeat { standby_tasks: None, ..join("b") }, "StandbyTasks must be empty when (re-)joining."),
        (with_tasks(join("b"), &tasks("W0_0")), "WarmupTasks must be empty when (re-)joining."),
        (Heartbeat { topology: None, ..join("b") }, "Topology must be non-null when (re-)joining."),
        (heartbeat("a", -2), "InstanceId can't be null."),
        (heartbeat("a", -3), "MemberEpoch is -3, but must be greater than or equal to -2."),
        (
            Heartbeat { warmup_tasks: None, ..report("a", 2, "") },
            "If one task-type is non-null, all must be non-null.",
        ),
        (Heartbeat { member_epoch: 2, ..join("a") }, "Topology can only be provided when (re-)joining."),
        (report("a", 2, "S9_0"), "Subtopology 9 does not exist in the topology."),
        (
            report("a", 2, "A0_2"),
            "Task 2 for subtopology 0 is invalid. Number of tasks for this subtopology: 2",
        ),
        (Heartbeat { client_tags: tags(2), ..join("b") }, "Client tag k is given twice."),
        (
            Heartbeat { client_tags: tags(101), ..join("b") },
            "A member cannot have more than 100 client tags.",
        ),
        (
            Heartbeat { task_end_offsets: offsets(2), ..join("b") },
            "Task offsets contain a duplicate entry for subtopology 0 and partition 1.",
        ),
        (
            Heartbeat { task_offsets: offsets(100_001), ..join("b") },
            "A member cannot report the offsets of more than 100000 tasks.",
        ),
    ] {
        assert_eq!(fixture.beat(request), format!("INVALID_REQUEST: {message}"));
    }
}

#[test]
fn status_that_quotes_the_longest_member_id_fits_into_a_response() {
    let request = Heartbeat { shutdown_application: true, ..join(&"a".repeat(i16::MAX as usize)) };
    assert_eq!(fixture(1, &[]).reply(request).status.unwrap()[0].status_detail.len(), i16::MAX as usize);
}
