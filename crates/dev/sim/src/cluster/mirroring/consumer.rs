//! The only consumer of a group at one site. It reads all partitions, and commits after each pass.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ottla_mirroring::snapshot::GroupOffset;
use ottla_model::ErrorCode;
use ottla_protocol::api::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;
use ottla_protocol::api::list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use tokio::task::JoinHandle;

use super::counts::Event;
use super::history::primary;
use super::offsets::resume;
use super::positions::Group;
use super::requests::{NO_MEMBER, Offsets, commit_offsets, fetch, fetch_offsets};
use super::state::{Actor, DATA, TOPICS, named};
use crate::cluster::batches::read_committed;
use crate::cluster::session::{Partition, group_coordinator};

const BETWEEN_MS_MAX: i64 = 600;
const REWIND_OFFSETS_MAX: i64 = 30;
const MEMBER_ID: &str = "member";
const LEAVE_EPOCH: i32 = -1;
const EARLIEST: i64 = -2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Commits without joining the group, and rewinds at times.
    Standalone,
    Member,
    /// Joins the group and commits nothing, like a member that reads another topic.
    Idle,
}

pub struct Consumer {
    actor: Actor,
    group: Group,
    term: usize,
    role: Role,
    /// The member epoch, or 0 before the consumer has joined.
    epoch: i32,
    /// The size of a fetch. A consumer with small ones stays far behind.
    fetch_bytes: i32,
    positions: BTreeMap<Partition, i64>,
}

/// A consumer that runs in the background.
pub struct Running {
    is_stopped: Arc<AtomicBool>,
    task: JoinHandle<()>,
}

impl Running {
    /// Tells the consumer to commit once more and to leave, and returns its task.
    pub fn stop(self) -> JoinHandle<()> {
        self.is_stopped.store(true, Ordering::Relaxed);
        self.task
    }
}

impl Consumer {
    pub fn new(mut actor: Actor, group: Group, term: usize, role: Role) -> Self {
        let fetch_bytes = actor.session.pick(&[1, 800, 1 << 20]);
        Self { actor, group, term, role, epoch: 0, fetch_bytes, positions: BTreeMap::new() }
    }

    /// Joins the group, and then continues in the background.
    pub async fn start(mut self) -> Running {
        self.heartbeat().await;
        let is_stopped = Arc::new(AtomicBool::new(false));
        Running { task: tokio::spawn(self.run(Arc::clone(&is_stopped))), is_stopped }
    }

    async fn run(mut self, is_stopped: Arc<AtomicBool>) {
        self.resume().await;
        loop {
            let is_last = is_stopped.load(Ordering::Relaxed);
            let rewinds =
                self.role == Role::Standalone && self.actor.session.chance(if is_last { 500 } else { 100 });
            for partition in Vec::from_iter(self.positions.keys().copied()) {
                if rewinds { self.rewind(partition) } else { self.read(partition).await }
            }
            self.commit().await;
            if is_last {
                return self.leave().await;
            }
            for _ in 0..6 {
                if !is_stopped.load(Ordering::Relaxed) {
                    self.actor.pause(BETWEEN_MS_MAX / 6).await;
                }
            }
        }
    }

    /// Returns whether the consumer has moved to the destination before the switch.
    fn is_early(&self) -> bool {
        self.actor.site != primary(self.term)
    }

    fn note(&self, what: String) {
        self.actor.note(format!("the consumer of {} {what}", self.group));
    }

    /// Continues at the committed offsets, or at the beginning.
    async fn resume(&mut self) {
        if self.role == Role::Idle {
            return;
        }
        let found = committed(&mut self.actor, self.group).await;
        for partition in DATA {
            let offset = found.get(&named(partition)).map_or(0, |it| it.offset);
            let (of, at) = ((self.group, partition), (self.term, self.actor.site));
            let checked = resume(&mut self.actor.history(), of, at, offset);
            checked.unwrap_or_else(|violation| self.actor.fail(violation));
            self.advance(partition, self.term, offset);
        }
    }

    fn advance(&mut self, partition: Partition, term: usize, offset: i64) {
        self.positions.insert(partition, offset);
        self.actor.history().positions.read((self.group, partition), term, offset);
    }

    fn rewind(&mut self, partition: Partition) {
        let offsets =
            self.actor.session.client.random.below(REWIND_OFFSETS_MAX).min(self.positions[&partition]);
        self.positions.insert(partition, self.positions[&partition] - offsets);
        self.actor.history().counts.count(Event::Rewind, usize::from(offsets > 0));
    }

    /// Fetches once. The consumer reads uncommitted records too, so that it can get as far as possible.
    async fn read(&mut self, partition: Partition) {
        let position = self.positions[&partition];
        match fetch(&mut self.actor.session, partition, position, self.fetch_bytes).await {
            Ok(data) => {
                let bytes = data.records.and_then(|records| records.to_bytes()).unwrap_or_default();
                match read_committed(bytes, Vec::new(), position) {
                    // The destination's log continues with the records of the next term.
                    Ok((_, next)) => self.advance(partition, self.term + usize::from(self.is_early()), next),
                    Err(error) => self.actor.fail(format!("{partition} cannot be consumed: {error}")),
                }
            }
            Err(ErrorCode::OffsetOutOfRange) => self.skip_deleted(partition).await,
            Err(_) => {}
        }
    }

    async fn skip_deleted(&mut self, partition: Partition) {
        let wanted = ListOffsetsPartition {
            partition_index: partition.index,
            timestamp: EARLIEST,
            ..Default::default()
        };
        let topics = vec![ListOffsetsTopic { name: partition.topic.into(), partitions: vec![wanted] }];
        let request = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
        let response =
            self.actor.session.call(partition, &request, |it| it.topics[0].partitions[0].error_code);
        if let Ok(response) = response.await {
            let start = response.topics[0].partitions[0].offset;
            self.advance(partition, self.term, start.max(self.positions[&partition]));
        }
    }

    /// Repeats a commit until it is acknowledged, so that the group's offsets are known exactly.
    async fn commit(&mut self) {
        let offsets = offsets_at(self.positions.iter().map(|(partition, offset)| (*partition, *offset)));
        loop {
            self.heartbeat().await;
            if offsets.is_empty() {
                return;
            }
            let member = if self.role == Role::Standalone { NO_MEMBER } else { (MEMBER_ID, self.epoch) };
            if commit_offsets(&mut self.actor.session, self.group, member, &offsets).await.is_ok() {
                break;
            }
            self.actor.pause(100).await;
        }
        self.note(format!("has committed {:?}", Vec::from_iter(self.positions.values())));
        let (mut history, at) = (self.actor.history(), (self.term, self.actor.site));
        self.positions
            .iter()
            .for_each(|(of, offset)| history.positions.commit((self.group, *of), at, *offset));
        history.counts.count(Event::EarlyCommit, usize::from(self.is_early()));
    }

    /// Repeats a heartbeat until it succeeds. A session lasts longer than any fault.
    async fn heartbeat(&mut self) {
        while self.role != Role::Standalone {
            match self.send_heartbeat(self.epoch).await {
                Ok(epoch) => {
                    self.epoch = epoch;
                    return;
                }
                Err(ErrorCode::FencedMemberEpoch | ErrorCode::UnknownMemberId) => self.epoch = 0,
                Err(_) => self.actor.pause(100).await,
            }
        }
    }

    async fn leave(&mut self) {
        while self.role != Role::Standalone
            && !matches!(self.send_heartbeat(LEAVE_EPOCH).await, Ok(_) | Err(ErrorCode::UnknownMemberId))
        {
            self.actor.pause(100).await;
        }
        self.note("has left".to_owned());
    }

    async fn send_heartbeat(&mut self, member_epoch: i32) -> Result<i32, ErrorCode> {
        let mut request = ConsumerGroupHeartbeatRequest {
            group_id: self.group.into(),
            member_id: MEMBER_ID.into(),
            member_epoch,
            ..Default::default()
        };
        if member_epoch == 0 {
            self.note(format!("joins as {:?}", self.role));
            request.rebalance_timeout_ms = 60_000;
            request.subscribed_topic_names = Some(TOPICS.map(Into::into).into());
            request.topic_partitions = Some(Vec::new());
        }
        let response = self.actor.session.call(group_coordinator(self.group), &request, |it| it.error_code);
        Ok(response.await?.member_epoch)
    }
}

/// Returns offsets to commit without metadata.
pub fn offsets_at(positions: impl IntoIterator<Item = (Partition, i64)>) -> Offsets {
    let entry = |(partition, offset)| (named(partition), GroupOffset { offset, metadata: String::new() });
    positions.into_iter().map(entry).collect()
}

/// Requests the offsets of a group until its coordinator responds.
pub async fn committed(actor: &mut Actor, group: &str) -> Offsets {
    loop {
        match fetch_offsets(&mut actor.session, group).await {
            Ok(offsets) => return offsets,
            Err(_) => actor.pause(100).await,
        }
    }
}
