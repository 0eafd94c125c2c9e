//! A member of a streams group, whose topology only reads the feeder's topic.
//!
//! Ottla's client cannot join such a group, so the member sends its own heartbeats and commits.

use std::time::{Duration, Instant};

use ottla_client::blocking::{Consumer, block_on};
use ottla_client::model::{ErrorCode, TopicPartition};
use ottla_client::{CallOptions, Client, CoordinatorKey, Error, Target};
use ottla_protocol::api::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::api::streams_group_heartbeat::{
    StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatRequestTaskIds, Subtopology, Topology,
};
use ottla_protocol::{Request, Str};

use super::feeder::EVENTS;
use super::groups::{self, Ledgers, Offsets};
use super::run::{Group, Run};

const SUBTOPOLOGY: &str = "0";
const JOINING: i32 = 0;
const LEAVING: i32 = -1;
/// How long a member tries to leave, as in Ottla's consumer.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs a member for as long as `stays` returns true. It reads only right after a successful heartbeat.
pub fn member(run: &Run, group: Group, ledgers: &Ledgers, stays: &dyn Fn() -> bool) -> anyhow::Result<()> {
    let mut consumer = Consumer::new(&groups::config(run, group)?)?;
    let mut member = Member {
        client: Client::new(run.config())?,
        group: group.to_string().into(),
        id: format!("member-{:x}", fastrand::u64(..)).into(),
        epoch: JOINING,
        tasks: Vec::new(),
    };
    while stays() {
        let is_member = run.tolerate(member.heartbeat())?;
        consumer.assign(member.tasks.iter().map(|partition| TopicPartition::new(EVENTS, *partition)))?;
        if is_member.is_none() {
            // A new client looks up the coordinator again.
            member.client = Client::new(run.config())?;
        } else if !member.tasks.is_empty() {
            ledgers.poll(run, &mut consumer)?;
            let offsets = ledgers.uncommitted(&consumer);
            if !offsets.is_empty() && run.tolerate(member.commit(&offsets))?.is_some() {
                ledgers.commit(&offsets)?;
                ledgers.report(run, group);
            }
        }
    }
    member.epoch = LEAVING;
    let deadline = Instant::now() + LEAVE_TIMEOUT;
    loop {
        match member.heartbeat() {
            Err(error) if error.is_retriable() && Instant::now() < deadline => {
                member.client = Client::new(run.config())?;
            }
            left => return run.tolerate(left).map(drop),
        }
    }
}

struct Member {
    client: Client,
    group: Str,
    id: Str,
    epoch: i32,
    /// The partitions of the active tasks.
    tasks: Vec<i32>,
}

impl Member {
    /// Reports the member's tasks, and replaces them with those of the response.
    fn heartbeat(&mut self) -> ottla_client::Result<()> {
        let tasks = StreamsGroupHeartbeatRequestTaskIds {
            subtopology_id: SUBTOPOLOGY.into(),
            partitions: self.tasks.clone(),
        };
        let mut request = StreamsGroupHeartbeatRequest {
            group_id: self.group.clone(),
            member_id: self.id.clone(),
            member_epoch: self.epoch,
            active_tasks: Some(if self.tasks.is_empty() { Vec::new() } else { vec![tasks] }),
            standby_tasks: Some(Vec::new()),
            warmup_tasks: Some(Vec::new()),
            ..Default::default()
        };
        if self.epoch == JOINING {
            let subtopology = Subtopology {
                subtopology_id: SUBTOPOLOGY.into(),
                source_topics: vec![EVENTS.into()],
                ..Default::default()
            };
            request.topology = Some(Topology { epoch: 0, subtopologies: vec![subtopology] });
            request.process_id = Some(self.id.clone());
            request.rebalance_timeout_ms = 60_000;
        }
        let response = self.call(request, None)?;
        if let Err(error) = Error::check(response.error_code, response.error_message.as_deref()) {
            if matches!(error.code(), Some(ErrorCode::FencedMemberEpoch | ErrorCode::UnknownMemberId)) {
                (self.epoch, self.tasks) = (JOINING, Vec::new());
                // Unlike the other code, this one is abortable.
                return Err(ErrorCode::UnknownMemberId.into());
            }
            return Err(error);
        }
        self.epoch = response.member_epoch;
        if let Some(tasks) = response.active_tasks {
            self.tasks = tasks.into_iter().flat_map(|tasks| tasks.partitions).collect();
        }
        Ok(())
    }

    fn commit(&self, offsets: &Offsets) -> ottla_client::Result<()> {
        let partitions = offsets.iter().map(|(of, committed)| OffsetCommitRequestPartition {
            partition_index: of.partition,
            committed_offset: committed.offset.0,
            ..Default::default()
        });
        let topic = OffsetCommitRequestTopic {
            name: EVENTS.into(),
            partitions: partitions.collect(),
            ..Default::default()
        };
        let request = OffsetCommitRequest {
            group_id: self.group.clone(),
            member_id: self.id.clone(),
            generation_id_or_member_epoch: self.epoch,
            topics: vec![topic],
            ..Default::default()
        };
        // The last version with topic names.
        let response = self.call(request, Some(9))?;
        let mut partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        partitions.try_for_each(|partition| Error::check(partition.error_code, None::<&str>))
    }

    fn call<R: Request>(&self, request: R, version_max: Option<i16>) -> ottla_client::Result<R::Response> {
        let coordinator = Target::Coordinator(CoordinatorKey::Group(self.group.clone()));
        let options = CallOptions { version_max, ..CallOptions::default() };
        block_on(self.client.call_with(coordinator, request, options))
    }
}
