//! A script in which an unclean election takes records from the source that the mirror has copied.
//!
//! The mirror partition must fail, keep its records and block a planned stop, also after a restart, a leader move or a
//! pause. It is then recovered, and the audit compares it with the source.

use bytes::Bytes;
use ottla_metadata::configs::mirrors::FAILED;
use ottla_metadata::configs::mirrors::MirrorState::{LogAlignment, Mirroring, Paused};
use ottla_protocol::api::elect_leaders::{ElectLeadersRequest, TopicPartitions};
use ottla_protocol::api::metadata::MetadataRequest;
use ottla_record::Batches;

use super::consumer::{committed, offsets_at};
use super::counts::Event;
use super::link::{Link, Status};
use super::producer::Producer;
use super::requests::{self, NO_MEMBER, commit_offsets};
use super::state::{Actor, DIVERGING, DIVERGING_COMPACTED, named};
use crate::cluster::batches::latest_by_key;
use crate::cluster::layout::{BROKERS, CLIENT_PORT};
use crate::cluster::session::Partition;
use crate::planted_bug::PlantedBug;

const UNCLEAN: i8 = 1;
const COMMON_RECORDS: u8 = 3;
/// The first may still reach the paused follower, in the response to its last fetch.
const LOST_RECORDS: u8 = 4;
/// The key that is written until the source's cleaner has removed its earlier records. All other keys are unique.
const HOT_KEY: u8 = 0;
/// Has read all records in the destination, including the lost ones.
const GROUP: &str = "diverging";
const COMPACTION: [(&str, &str); 3] =
    [("cleanup.policy", "compact"), ("segment.ms", "100"), ("min.cleanable.dirty.ratio", "0.01")];

/// What becomes of the records that take the offsets of the lost ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Divergence {
    /// They stay. The source's new log is shorter than the copy, as long or longer.
    Kept,
    /// The source compacts them away after the partition has failed, so only the stored failure is left as evidence.
    Erased,
    /// The source compacts the last of them away before the mirror reaches it, so only an earlier batch differs.
    Hidden,
}

#[derive(Clone, Copy, Debug)]
enum Disturbance {
    Restart,
    LeaderMove,
    Pause,
}

struct Script<'a> {
    source: &'a mut Actor,
    link: &'a mut Link,
    partition: Partition,
    /// The key of the last record, apart from [`HOT_KEY`].
    key: u8,
    /// The high watermark of the copy, and all its batches.
    copied: (i64, Bytes),
}

pub async fn run(
    source: &mut Actor,
    link: &mut Link,
    divergence: Divergence,
    planted_bug: Option<PlantedBug>,
) {
    let partition = if divergence == Divergence::Kept { DIVERGING } else { DIVERGING_COMPACTED };
    let mut script = Script { source, link, partition, key: HOT_KEY, copied: Default::default() };
    script.diverge(divergence).await;
    let mut epoch = script.await_failure(-1, "the divergence").await;
    if divergence == Divergence::Erased {
        script.compact().await;
    }
    let mut disturbances = [Disturbance::Restart, Disturbance::LeaderMove, Disturbance::Pause];
    disturbances.rotate_left(script.source.session.pick(&[0, 1, 2]));
    for disturbance in &disturbances[..2] {
        if planted_bug == Some(PlantedBug::ForgetFailure) {
            script.link.edit_topics(&[partition.topic], vec![(FAILED.to_owned(), None)]).await;
        }
        epoch = script.disturb(*disturbance, epoch).await;
    }
    let verification = script.link.verify(&[partition.topic]).await;
    if verification.obstacles.is_empty() && verification.differences.is_empty() {
        script.link.actor.fail(format!("the diverged {partition} passes the check of a planned stop"));
    }
    script.recover(epoch).await;
    let mut history = script.link.actor.history();
    history.diverged = Some(partition);
    history
        .counts
        .count(if partition == DIVERGING { Event::Divergence } else { Event::CompactedDivergence }, 1);
}

impl Script<'_> {
    async fn diverge(&mut self, divergence: Divergence) {
        let partition = self.partition;
        self.source.begin_step(format!("{partition} has not been written"));
        let configs: &[_] = if divergence == Divergence::Kept { &[] } else { &COMPACTION };
        self.source.session.client.create_with(partition.topic, 1, configs).await;
        self.source.find_leader(partition).await;
        self.link.start(&[partition.topic]).await;
        self.produce(COMMON_RECORDS).await;
        if partition == DIVERGING_COMPACTED {
            // A key comes twice, as after a retry.
            self.key -= 1;
            self.produce(1).await;
        }
        self.link.wait(&[partition], "has not started", Status::is_copying).await;
        let stale = self.source.session.leader(partition).node % BROKERS + 1;
        self.source.session.state().paused = vec![stale];
        self.produce(LOST_RECORDS).await;
        let (end, _) = fetch(self.source, partition).await;
        self.link.wait(&[partition], "has not caught up", |it| it.leader.high_watermark == end).await;
        self.copied = fetch(&mut self.link.actor, partition).await;
        let read = offsets_at([(partition, end)]);
        while commit_offsets(&mut self.link.actor.session, GROUP, NO_MEMBER, &read).await.is_err() {
            self.link.actor.pause(100).await;
        }

        // The mirror must not see the short log if the source is to grow past it again.
        self.source.cut_off();
        self.source.session.state().paused = (1..=BROKERS).filter(|broker| *broker != stale).collect();
        let epoch = self.source.session.leader(partition).epoch;
        self.elect(stale).await;
        self.source.session.state().paused.clear();
        self.source.await_epoch(partition, epoch + 1).await;
        match divergence {
            Divergence::Kept => {
                let count = self.source.session.pick(&[0, LOST_RECORDS - 1, LOST_RECORDS, 2 * LOST_RECORDS]);
                self.produce(count).await;
            }
            Divergence::Erased => {}
            Divergence::Hidden => {
                self.produce(2).await;
                self.compact().await;
            }
        }
        self.source.net.heal();
    }

    async fn produce(&mut self, count: u8) {
        let mut producer = Producer::new(self.source.fork(), 0);
        for _ in 0..count {
            self.key += 1;
            while producer.produce_one(self.partition, self.key).await.is_err() {
                self.source.pause(100).await;
            }
        }
    }

    /// Overwrites one key until the source is longer than the copy, and has no batch at the copy's last offset.
    async fn compact(&mut self) {
        self.source.begin_step(format!("{} has not been compacted", self.partition));
        let (mut producer, last) = (Producer::new(self.source.fork(), 0), self.copied.0 - 1);
        loop {
            if producer.produce_one(self.partition, HOT_KEY).await.is_ok() {
                let (end, bytes) = fetch(self.source, self.partition).await;
                if end > last && !Batches::new(bytes).flatten().any(|it| it.header.last_offset().0 == last) {
                    return;
                }
            }
            self.source.pause(100).await;
        }
    }

    /// Requests unclean elections until this broker, the only one that runs, is the leader.
    async fn elect(&mut self, broker: i32) {
        let Self { source, partition, .. } = self;
        source.begin_step(format!("broker {broker} does not lead {partition}"));
        let partitions = TopicPartitions { topic: partition.topic.into(), partitions: vec![partition.index] };
        let request = ElectLeadersRequest {
            election_type: UNCLEAN,
            topic_partitions: Some(vec![partitions]),
            timeout_ms: 500,
        };
        let (election, client) = ([request], &mut source.session.client);
        let metadata = [MetadataRequest { topics: None, ..Default::default() }];
        loop {
            client.ask_all(broker, CLIENT_PORT, &election, None).await;
            let known = client.ask_all(broker, CLIENT_PORT, &metadata, None).await;
            let mut topics = known.iter().flat_map(|response| &response.topics);
            if topics
                .any(|it| it.name.as_deref() == Some(partition.topic) && it.partitions[0].leader_id == broker)
            {
                return;
            }
            client.pause(200).await;
        }
    }

    /// Begins a leader epoch after `epoch` in the destination, checks the partition in it, and returns it.
    async fn disturb(&mut self, disturbance: Disturbance, mut epoch: i32) -> i32 {
        let (partition, actor) = (self.partition, &mut self.link.actor);
        actor.begin_step(format!("{partition} keeps its leader"));
        actor.await_epoch(partition, epoch).await;
        match disturbance {
            Disturbance::Restart => {
                let leader = actor.session.leader(partition).node;
                actor.session.state().restarted.push(leader);
            }
            Disturbance::LeaderMove => {
                while actor.session.leader(partition).epoch <= epoch {
                    actor.session.change_leader(partition).await;
                }
            }
            Disturbance::Pause => {
                self.link.change_state(&[partition.topic], Mirroring, Paused).await;
                let found =
                    self.link.wait(&[partition], "has not paused", |it| it.state == Some(Paused)).await;
                if !found[0].leader.is_failed {
                    self.link
                        .actor
                        .fail(format!("a pause hides that {partition} has failed: {:?}", found[0]));
                }
                epoch = found[0].leader.leader_epoch;
                self.link.change_state(&[partition.topic], Paused, Mirroring).await;
            }
        }
        self.await_failure(epoch, &format!("{disturbance:?}")).await
    }

    /// Waits until a leader after `epoch` has compared the logs. Checks that the partition has failed and is unchanged,
    /// and returns that leader's epoch.
    async fn await_failure(&mut self, epoch: i32, cause: &str) -> i32 {
        let (partition, end) = (self.partition, self.copied.0);
        // The first leader may still show its last response from before the election.
        let has_decided = |it: &Status| {
            let has_compared = it.leader.is_failed && it.leader.last_known_source_end_offset >= 0;
            let goes_on = it.is_copying() && (epoch >= 0 || it.leader.source_end_offset != end);
            it.leader.leader_epoch > epoch && it.state == Some(Mirroring) && (has_compared || goes_on)
        };
        let status = self.link.wait(&[partition], "has not failed", has_decided).await.remove(0).leader;
        if !status.is_failed {
            self.link.actor.fail(format!("the diverged {partition} is MIRRORING after {cause}: {status:?}"));
        } else if status.error.is_none() || status.log_end_offset != end || !self.is_unchanged().await {
            self.link
                .actor
                .fail(format!("the failed {partition} has changed, or gives no reason: {status:?}"));
        }
        status.leader_epoch
    }

    /// Returns whether the mirror still has what it had copied. Its cleaner may remove the earlier records of a key.
    async fn is_unchanged(&mut self) -> bool {
        let (end, log) = fetch(&mut self.link.actor, self.partition).await;
        end == self.copied.0
            && match self.partition {
                DIVERGING => log == self.copied.1,
                _ => latest_by_key(log) == latest_by_key(self.copied.1.clone()),
            }
    }

    /// Has the partition aligned, and checks that its group continues no later than the first new record.
    async fn recover(&mut self, epoch: i32) {
        let partition = self.partition;
        self.link.change_state(&[partition.topic], Mirroring, LogAlignment).await;
        let has_recovered = |it: &Status| it.leader.leader_epoch > epoch && it.is_copying();
        self.link.wait(&[partition], "has not recovered", has_recovered).await;
        let found = committed(&mut self.link.actor, GROUP).await.get(&named(partition)).map(|it| it.offset);
        // A compacted partition is copied again from its start.
        let common = i64::from(COMMON_RECORDS);
        let cut = if partition == DIVERGING { common..=common + 1 } else { 0..=0 };
        if !found.is_some_and(|offset| cut.contains(&offset)) {
            self.link
                .actor
                .fail(format!("a group has the offset {found:?} after {partition} was cut in {cut:?}"));
        }
    }
}

/// Returns the high watermark and all batches below it.
async fn fetch(actor: &mut Actor, partition: Partition) -> (i64, Bytes) {
    let (mut bytes, mut next) = (Vec::new(), 0);
    loop {
        let Ok(data) = requests::fetch(&mut actor.session, partition, next, 1 << 20).await else { continue };
        let fetched = data.records.and_then(|records| records.to_bytes()).unwrap_or_default();
        match Batches::new(fetched.clone()).flatten().last() {
            Some(last) => next = last.header.next_offset().0,
            None => return (data.high_watermark, bytes.into()),
        }
        bytes.extend_from_slice(&fetched);
    }
}
