//! Tests of streams groups, and the requests that they share.
//!
//! Tasks are written as in Kafka Streams, with a letter for the role: `A0_1` is the active task of partition 1 of
//! subtopology 0, `S0_1` its standby task, and `W0_1` its warm-up task.

mod golden;
mod members;
mod offsets;
mod random_walk;
mod topologies;

use ottla_model::ErrorCode;
use ottla_protocol::Str;
use ottla_protocol::api::streams_group_heartbeat::{
    StreamsGroupHeartbeatRequest as Heartbeat, StreamsGroupHeartbeatResponse as Reply, Subtopology,
    TopicInfo, Topology,
};
use ottla_protocol::records::metadata::ConfigRecord;

use super::task::{Role, Task, Tasks, from_lists, to_lists};
use super::{StreamsGroup, validate_streams_heartbeat};
use crate::group::fixture::{Fixture, GROUP, config_with};
use crate::group::modern::ModernGroup;
use crate::group::request::streams::StreamsHeartbeatOutcome;
use crate::group::{Request, Response};

const NO_DELAYS: [(&str, &str); 2] =
    [("group.streams.initial.rebalance.delay.ms", "0"), ("group.streams.assignment.interval.ms", "0")];

/// Returns a coordinator without delays, and with the topics of [`stateful`].
fn fixture(partitions: i32, properties: &[(&str, &str)]) -> Fixture {
    let mut fixture = Fixture::new(config_with(NO_DELAYS.iter().chain(properties).copied()));
    fixture.set_topic("in", partitions);
    fixture.set_topic("log", partitions);
    fixture
}

impl Fixture {
    /// Handles a request and returns its response. Its records are committed at once.
    fn call(&mut self, version: i16, request: Request) -> Response {
        self.send(version, request);
        self.replies.pop().expect("the request has a response").1
    }

    /// Validates a heartbeat as the server does, and handles it.
    fn outcome(&mut self, version: i16, request: Heartbeat) -> StreamsHeartbeatOutcome {
        if let Err(error) = validate_streams_heartbeat(&request) {
            return error.into();
        }
        match self.call(version, Request::StreamsGroupHeartbeat(Box::new(request))) {
            Response::StreamsGroupHeartbeat(outcome) => outcome,
            other => panic!("unexpected response {other:?}"),
        }
    }

    fn reply(&mut self, request: Heartbeat) -> Reply {
        self.outcome(1, request).response
    }

    /// Returns the response to a heartbeat as one line: the error, or the epoch, the tasks and the statuses.
    fn beat(&mut self, request: Heartbeat) -> String {
        let reply = self.reply(request);
        if reply.error_code != 0 {
            let name = ErrorCode::from_code(reply.error_code).unwrap().name();
            return format!("{name}: {}", reply.error_message.unwrap_or_default());
        }
        let tasks = assignment_of(&reply).map(|tasks| format!(" [{}]", text(&tasks))).unwrap_or_default();
        let statuses =
            reply.status.iter().flatten().map(|it| format!(" | {} {}", it.status_code, it.status_detail));
        format!("{}{tasks}{}", reply.member_epoch, statuses.collect::<String>())
    }

    fn streams(&self) -> Option<&StreamsGroup> {
        self.coordinator.committed_group(&GROUP).ok()
    }

    fn streams_state(&self) -> &'static str {
        self.streams().unwrap().state_name()
    }

    fn set_streams_config(&mut self, name: &str, value: &str) {
        let (name, value) = (format!("streams.{name}").into(), Some(value.into()));
        self.publish(vec![ConfigRecord { resource_type: 32, resource_name: GROUP, name, value }.into()]);
    }
}

fn names(names: &[&str]) -> Vec<Str> {
    names.iter().map(|name| Str::from(*name)).collect()
}

fn topic(name: &str, partitions: i32) -> TopicInfo {
    TopicInfo { name: name.into(), partitions, ..Default::default() }
}

fn subtopology(id: &str, sources: &[&str]) -> Subtopology {
    Subtopology { subtopology_id: id.into(), source_topics: names(sources), ..Default::default() }
}

/// Returns a subtopology that reads `in` and has the changelog `log`.
fn stateful() -> Subtopology {
    Subtopology { state_changelog_topics: vec![topic("log", 0)], ..subtopology("0", &["in"]) }
}

fn heartbeat(member_id: &str, member_epoch: i32) -> Heartbeat {
    Heartbeat { group_id: GROUP, member_id: member_id.into(), member_epoch, ..Default::default() }
}

fn with_tasks(request: Heartbeat, owned: &Tasks) -> Heartbeat {
    let [active_tasks, standby_tasks, warmup_tasks] = to_lists(owned).map(Some);
    Heartbeat { active_tasks, standby_tasks, warmup_tasks, ..request }
}

fn report(member_id: &str, member_epoch: i32, owned: &str) -> Heartbeat {
    with_tasks(heartbeat(member_id, member_epoch), &tasks(owned))
}

/// Returns a join. The first letter of the member id is the process id.
fn join_with(member_id: &str, subtopologies: Vec<Subtopology>) -> Heartbeat {
    Heartbeat {
        rebalance_timeout_ms: 20_000,
        process_id: Some(member_id[..1].into()),
        topology: Some(Topology { epoch: 1, subtopologies }),
        ..report(member_id, 0, "")
    }
}

fn join(member_id: &str) -> Heartbeat {
    join_with(member_id, vec![stateful()])
}

fn assignment_of(reply: &Reply) -> Option<Tasks> {
    Some(from_lists([
        reply.active_tasks.as_ref()?,
        reply.standby_tasks.as_ref()?,
        reply.warmup_tasks.as_ref()?,
    ]))
}

const ROLE_LETTERS: &str = "ASW";

fn tasks(text: &str) -> Tasks {
    let task = |word: &str| {
        let (subtopology, partition) = word[1..].split_once('_').unwrap();
        let role = Role::ALL[ROLE_LETTERS.find(&word[..1]).unwrap()];
        Task { role, subtopology: subtopology.into(), partition: partition.parse().unwrap() }
    };
    text.split_whitespace().map(task).collect()
}

fn text(tasks: &Tasks) -> String {
    let word =
        |it: &Task| format!("{}{}_{}", &ROLE_LETTERS[it.role as usize..][..1], it.subtopology, it.partition);
    tasks.iter().map(word).collect::<Vec<_>>().join(" ")
}
