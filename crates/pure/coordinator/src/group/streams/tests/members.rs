//! Members: delays, reconciliation, timeouts, static members, endpoints, shutdown, and group types.

use ottla_protocol::api::join_group::{JoinGroupRequest, JoinGroupRequestProtocol};
use ottla_protocol::api::leave_group::{LeaveGroupRequest, MemberIdentity};
use ottla_protocol::api::list_groups::ListGroupsRequest;
use ottla_protocol::api::streams_group_heartbeat::{
    KeyValue, StreamsGroupHeartbeatRequestEndpoint, TaskOffset,
};

use super::*;

const INITIAL_DELAY: &str = "5 Assignment delayed due to the configured initial rebalance delay.";

/// Returns a group in which `a` has been told to give up `A0_1` for `b`.
pub(super) fn revoking() -> Fixture {
    let mut fixture = fixture(2, &[]);
    assert_eq!(fixture.beat(join("a")), "2 [A0_0 A0_1]");
    assert_eq!(fixture.beat(join("b")), "3 []");
    assert_eq!(fixture.beat(heartbeat("a", 2)), "2 [A0_0]");
    fixture
}

#[test]
fn first_assignment_waits_for_the_initial_delay_each_time_the_group_was_empty() {
    let mut fixture = fixture(2, &[("group.streams.initial.rebalance.delay.ms", "3000")]);
    assert_eq!(fixture.beat(join("a")), format!("1 [] | {INITIAL_DELAY}"));
    fixture.advance(2_999);
    assert_eq!(fixture.beat(join("b")), format!("1 [] | {INITIAL_DELAY}"));
    assert_eq!(fixture.streams_state(), "Assigning");
    fixture.advance(1);
    assert_eq!(fixture.streams_state(), "Reconciling");
    assert_eq!(fixture.beat(heartbeat("a", 1)), "3 [A0_0]");
    assert_eq!(fixture.beat(heartbeat("b", 1)), "3 [A0_1]");
    assert_eq!(fixture.streams_state(), "Stable");

    assert_eq!([fixture.beat(heartbeat("a", -1)), fixture.beat(heartbeat("b", -1))], ["-1", "-1"]);
    assert_eq!(fixture.beat(join("c")), format!("5 [] | {INITIAL_DELAY}"));
    // A new coordinator does not wait.
    fixture.reload();
    assert_eq!(fixture.beat(heartbeat("c", 5)), "6 [A0_0 A0_1]");
}

#[test]
fn next_assignment_waits_for_the_assignment_interval() {
    let mut fixture = fixture(2, &[("group.streams.assignment.interval.ms", "1000")]);
    assert_eq!(fixture.beat(join("a")), "2 [A0_0 A0_1]");
    assert_eq!(
        fixture.beat(join("b")),
        "2 [] | 5 Assignment delayed due to the configured assignment interval."
    );
    fixture.advance(1_000);
    assert_eq!(fixture.beat(heartbeat("b", 2)), "3");
}

#[test]
fn active_task_moves_only_after_its_revocation() {
    let mut fixture = revoking();
    assert_eq!(fixture.beat(heartbeat("a", 2)), "2");
    assert_eq!(fixture.beat(heartbeat("b", 3)), "3");
    assert_eq!(fixture.beat(report("a", 2, "A0_0")), "3");
    assert_eq!(fixture.beat(heartbeat("b", 3)), "3 [A0_1]");
    let records = fixture.log.len();
    assert_eq!([fixture.beat(heartbeat("a", 3)), fixture.beat(report("b", 3, "A0_1"))], ["3", "3"]);
    assert_eq!((fixture.streams_state(), fixture.log.len()), ("Stable", records));
}

#[test]
fn member_that_missed_a_response_receives_its_tasks_again_or_is_fenced() {
    let mut fixture = revoking();
    assert_eq!(fixture.beat(report("a", 2, "A0_0 A0_1")), "2 [A0_0]");
    assert_eq!(fixture.beat(report("a", 2, "A0_0")), "3");
    assert_eq!(fixture.beat(report("a", 2, "A0_0")), "3");
    for request in [report("a", 2, "A0_0 A0_1"), heartbeat("a", 2), report("a", 1, ""), heartbeat("a", 4)] {
        assert!(fixture.beat(request).starts_with("FENCED_MEMBER_EPOCH: The streams group member has a "));
    }
    assert_eq!(fixture.beat(heartbeat("b", 3)), "3 [A0_1]");
    assert_eq!(fixture.beat(report("b", 3, "")), "3 [A0_1]");
    assert_eq!(fixture.beat(heartbeat("x", 3)), "UNKNOWN_MEMBER_ID: Member x is not a member of group g.");
}

#[test]
fn tasks_change_roles_in_place() {
    let mut fixture = fixture(2, &[("group.streams.num.standby.replicas", "1")]);
    assert_eq!(fixture.beat(join("a")), "2 [A0_0 A0_1]");
    assert_eq!(fixture.beat(join("b")), "3 [S0_0]");
    assert_eq!(fixture.beat(heartbeat("a", 2)), "2 [A0_0 S0_1]");
    assert_eq!(fixture.beat(report("a", 2, "A0_0 S0_1")), "3");
    assert_eq!(fixture.beat(heartbeat("b", 3)), "3 [A0_1 S0_0]");
    fixture.beat(heartbeat("a", -1));
    assert_eq!(fixture.beat(heartbeat("b", 3)), "4 [A0_0 A0_1]");
}

#[test]
fn standby_task_waits_until_the_other_member_of_the_process_has_released_it() {
    let mut fixture = fixture(2, &[("group.streams.num.standby.replicas", "1")]);
    fixture.beat(join("a1"));
    fixture.beat(join("b"));
    fixture.beat(report("a1", 2, "A0_0"));
    assert_eq!(fixture.beat(heartbeat("a1", 3)), "3");
    assert_eq!(fixture.beat(heartbeat("b", 3)), "3 [A0_1 S0_0]");
    assert_eq!(fixture.beat(join("a2")), "4 []");
    assert_eq!(text(&fixture.streams().unwrap().target(&"a2".into())), "S0_1");
    assert_eq!(fixture.beat(heartbeat("a1", 3)), "3 [A0_0]");
    assert_eq!(fixture.beat(heartbeat("a2", 4)), "4");
    assert_eq!(fixture.beat(report("a1", 3, "A0_0")), "4");
    assert_eq!(fixture.beat(heartbeat("a2", 4)), "4 [S0_1]");
}

#[test]
fn loading_gives_each_member_a_whole_session_and_restarts_the_rebalance_timer() {
    let mut fixture = revoking();
    let members =
        |fixture: &Fixture| fixture.streams().unwrap().membership.members.keys().cloned().collect::<Vec<_>>();
    fixture.advance(19_000);
    fixture.reload();
    fixture.advance(19_999);
    assert_eq!(members(&fixture), ["a", "b"]);
    fixture.advance(1);
    assert_eq!(members(&fixture), ["b"]);
    fixture.advance(24_999);
    assert_eq!(members(&fixture), ["b"]);
    fixture.advance(1);
    assert_eq!(fixture.streams_state(), "Empty");
}

#[test]
fn static_member_keeps_its_tasks_across_a_restart_without_a_new_epoch() {
    let mut fixture = fixture(2, &[("group.streams.max.size", "1")]);
    let of_instance = |request| Heartbeat { instance_id: Some("i".into()), ..request };
    assert_eq!(fixture.beat(of_instance(join("a1"))), "2 [A0_0 A0_1]");
    assert_eq!(
        fixture.beat(join("b")),
        "GROUP_MAX_SIZE_REACHED: The streams group has reached its maximum capacity of 1 members."
    );
    assert!(fixture.beat(of_instance(join("a2"))).starts_with("UNRELEASED_INSTANCE_ID"));
    assert_eq!(fixture.beat(of_instance(heartbeat("a1", -2))), "-2");
    assert_eq!(
        fixture.beat(of_instance(Heartbeat { rebalance_timeout_ms: 1, ..join("a2") })),
        "2 [A0_0 A0_1]"
    );
    assert!(fixture.beat(of_instance(heartbeat("a1", 2))).starts_with("FENCED_INSTANCE_ID"));

    // Another process has no local state.
    fixture.beat(of_instance(heartbeat("a2", -2)));
    assert_eq!(fixture.beat(of_instance(join("b"))), "3 [A0_0 A0_1]");
    fixture.beat(of_instance(heartbeat("b", -2)));
    fixture.advance(45_000);
    assert_eq!(fixture.beat(of_instance(heartbeat("b", 3))), "UNKNOWN_MEMBER_ID: Instance id i is unknown.");
}

#[test]
fn endpoints_are_sent_when_the_member_has_another_endpoint_epoch() {
    let mut fixture = fixture(2, &[("group.streams.num.standby.replicas", "1")]);
    fixture.set_topic("short", 1);
    let join_at = |host: &str| Heartbeat {
        user_endpoint: Some(StreamsGroupHeartbeatRequestEndpoint { host: host.into(), port: 80 }),
        ..join_with(host, vec![Subtopology { source_topics: names(&["in", "short"]), ..stateful() }])
    };
    for request in [join_at("a"), join_at("b"), report("a", 2, "A0_0"), heartbeat("b", 3)] {
        assert_eq!(fixture.reply(request).error_code, 0);
    }
    let reply = fixture.reply(heartbeat("a", 3));
    let endpoints = reply.partitions_by_user_endpoint.iter().flatten().map(|it| {
        let [active, standby] = [&it.active_partitions, &it.standby_partitions].map(|topics| {
            topics.iter().map(|it| format!(" {}{:?}", it.topic, it.partitions)).collect::<String>()
        });
        format!("{}:{active} |{standby}", it.user_endpoint.host)
    });
    assert_eq!(endpoints.collect::<Vec<_>>(), ["b: in[1] | in[0] short[0]", "a: in[0] short[0] | in[1]"]);
    let up_to_date =
        Heartbeat { endpoint_information_epoch: reply.endpoint_information_epoch, ..heartbeat("a", 3) };
    assert_eq!(fixture.reply(up_to_date).partitions_by_user_endpoint, None);
}

#[test]
fn shutdown_request_reaches_all_members_until_the_group_is_empty() {
    let mut fixture = revoking();
    assert_eq!(fixture.beat(Heartbeat { shutdown_application: true, ..heartbeat("a", -1) }), "-1");
    assert_eq!(
        fixture.beat(Heartbeat { shutdown_application: true, ..heartbeat("b", 3) }),
        "4 [A0_0 A0_1] | 4 Streams group member a encountered a fatal error and requested a shutdown for the entire \
         application."
    );
    fixture.beat(Heartbeat { shutdown_application: true, ..heartbeat("b", -1) });
    assert_eq!(fixture.beat(join("c")), "6 [A0_0 A0_1]");
}

#[test]
fn group_configs_apply_at_the_next_heartbeat() {
    let mut fixture = revoking();
    fixture.set_streams_config("heartbeat.interval.ms", "7000");
    fixture.set_streams_config("task.offset.interval.ms", "20000");
    fixture.set_streams_config("acceptable.recovery.lag", "5");
    let reply = fixture.reply(heartbeat("b", 3));
    assert_eq!(
        (
            reply.member_epoch,
            reply.heartbeat_interval_ms,
            reply.task_offset_interval_ms,
            reply.acceptable_recovery_lag
        ),
        (3, 7_000, 20_000, 5)
    );
    fixture.set_streams_config("num.standby.replicas", "1");
    assert_eq!(fixture.beat(heartbeat("b", 3)), "4 [S0_0]");

    fixture.set_streams_config("rack.aware.assignment.tags", "zone,row,rack");
    let client_tags = Some(vec![KeyValue { key: "row".into(), value: "1".into() }]);
    assert_eq!(
        fixture.beat(Heartbeat { client_tags, ..heartbeat("b", 4) }),
        "5 | 6 Missing required client tags for rack-aware standby assignment: [zone, rack]. Configure them via \
         'client.tag.<tagKey>' in your Streams config."
    );
    assert_eq!(fixture.outcome(0, heartbeat("b", 5)).response.status, Some(Vec::new()));
}

#[test]
fn reported_task_offsets_steer_the_assignment_and_are_described() {
    let mut fixture = fixture(2, &[("group.streams.initial.rebalance.delay.ms", "3000")]);
    let offsets =
        |id: &str, partition| Some(vec![TaskOffset { subtopology_id: id.into(), partition, offset: 7 }]);
    fixture.beat(Heartbeat {
        task_offsets: offsets("0", 1),
        task_end_offsets: offsets("other", 0),
        ..join("a")
    });
    fixture.beat(join("b"));
    fixture.advance(3_000);
    assert_eq!(fixture.beat(heartbeat("a", 1)), "3 [A0_1]");
    let member = fixture.streams().unwrap().describe().members.remove(0);
    assert_eq!((member.task_offsets[0].offset, member.task_end_offsets.len()), (7, 0));
    fixture.beat(heartbeat("a", -1));
    assert!(fixture.streams().unwrap().unlogged.task_offsets.is_empty());
}

#[test]
fn failed_append_rolls_the_group_back() {
    let mut fixture = revoking();
    fixture.holds_appends = true;
    fixture.send(1, Request::StreamsGroupHeartbeat(Box::new(report("a", 2, "A0_0"))));
    fixture.send(1, Request::StreamsGroupHeartbeat(Box::new(heartbeat("b", 3))));
    assert!(fixture.replies.is_empty());
    fixture.decide(Err(ErrorCode::NotEnoughReplicas));
    let failure = Response::StreamsGroupHeartbeat(
        crate::group::GroupError::from(ErrorCode::CoordinatorNotAvailable).into(),
    );
    assert_eq!(
        fixture.replies.drain(..).map(|(_, response)| response).collect::<Vec<_>>(),
        [failure.clone(), failure]
    );
    fixture.holds_appends = false;
    assert_eq!(fixture.beat(heartbeat("b", 3)), "3");
}

/// Joins with the classic protocol, as an application with `group.protocol=classic` does.
fn classic_join(fixture: &mut Fixture) -> Result<Str, ErrorCode> {
    let request = JoinGroupRequest {
        group_id: GROUP,
        session_timeout_ms: 30_000,
        rebalance_timeout_ms: 20_000,
        protocol_type: "consumer".into(),
        protocols: vec![JoinGroupRequestProtocol { name: "stream".into(), ..Default::default() }],
        ..Default::default()
    };
    match fixture.call(3, Request::JoinGroup { request, member_uuid: [1; 16] }) {
        Response::JoinGroup(response) if response.error_code == 0 => Ok(response.member_id),
        Response::JoinGroup(response) | Response::JoinMismatch(response, _) => {
            Err(ErrorCode::from_code(response.error_code).unwrap())
        }
        other => panic!("unexpected response {other:?}"),
    }
}

fn listed(fixture: &mut Fixture, states: &[&str]) -> Vec<String> {
    let request = ListGroupsRequest { states_filter: names(states), ..Default::default() };
    let Response::ListGroups(groups) = fixture.call(5, Request::ListGroups(request)) else {
        panic!("no list")
    };
    groups.iter().map(|group| format!("{} {}", group.group_type, group.group_state)).collect()
}

#[test]
fn group_changes_between_classic_and_streams_only_while_empty() {
    let mut fixture = fixture(1, &[]);
    assert_eq!(fixture.beat(heartbeat("a", 1)), "GROUP_ID_NOT_FOUND: Streams group g not found.");
    let member_id = classic_join(&mut fixture).unwrap();
    let records = fixture.log.len();
    assert_eq!(fixture.beat(join("a")), "GROUP_ID_NOT_FOUND: Group g is not a streams group.");
    assert_eq!(
        (listed(&mut fixture, &[]), fixture.log.len()),
        (vec!["classic CompletingRebalance".into()], records)
    );

    let members = vec![MemberIdentity { member_id, ..Default::default() }];
    fixture
        .call(5, Request::LeaveGroup(LeaveGroupRequest { group_id: GROUP, members, ..Default::default() }));
    assert_eq!(fixture.beat(join("a")), "2 [A0_0]");
    fixture.reload();
    assert_eq!(classic_join(&mut fixture), Err(ErrorCode::InconsistentGroupProtocol));

    fixture.beat(heartbeat("a", -1));
    classic_join(&mut fixture).unwrap();
    fixture.reload();
    assert_eq!(listed(&mut fixture, &[]), ["classic Empty"]);
    // The old topology went with the old group.
    assert_eq!(fixture.beat(join_with("a", vec![subtopology("7", &["in"])])), "2 [A7_0]");
}

#[test]
fn state_filter_accepts_both_spellings_of_not_ready() {
    let mut fixture = fixture(1, &[]);
    fixture.beat(join_with("a", vec![subtopology("0", &["missing"])]));
    assert_eq!(listed(&mut fixture, &["not_ready"]), ["streams NotReady"]);
    assert_eq!(listed(&mut fixture, &["NotReady"]), ["streams NotReady"]);
    assert!(listed(&mut fixture, &["Stable"]).is_empty());
}
