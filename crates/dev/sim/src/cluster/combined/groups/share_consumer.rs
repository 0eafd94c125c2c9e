//! A member of a share group. It fetches in either acquire mode, and accepts, releases, rejects or renews its records,
//! lets their locks expire, or vanishes. It stays with a partition's leader until that fails, even if it is deposed.

use std::collections::{BTreeMap, BTreeSet};

use ottla_model::ErrorCode;
use ottla_protocol::Str;
use ottla_protocol::api::share_acknowledge::{
    self, AcknowledgePartition, AcknowledgeTopic, ShareAcknowledgeRequest,
};
use ottla_protocol::api::share_fetch::{
    self, FetchPartition, FetchTopic, ForgottenTopic, PartitionData, ShareFetchRequest,
};
use ottla_protocol::api::share_group_heartbeat::ShareGroupHeartbeatRequest;

use super::{COMMITTED_QUEUE, SLOW_REQUEST_TIMEOUT};
use crate::cluster::batches::read_committed;
use crate::cluster::combined::configs::{HEARTBEAT_INTERVAL_MS, LOCK_MS};
use crate::cluster::combined::consumer::check_due;
use crate::cluster::combined::deliveries::{
    Acknowledge, AcknowledgeResult, STATE_TOPICS, Sent, SharePartition,
};
use crate::cluster::combined::plan::Part;
use crate::cluster::combined::state::{Session, now};
use crate::cluster::findings::Event;
use crate::cluster::session::{Partition, Phase, error_code};
use crate::cluster::topics::{DEAD_LETTER_TOPIC, TOPIC};

/// The member epoch that leaves a group, and the session epoch that closes a session.
const FINAL_EPOCH: i32 = -1;
const FETCH_WAIT_MS: i32 = 200;
/// The most fetches in a row that carry the acknowledgements of the previous one.
const FETCHES_IN_A_ROW_MAX: usize = 3;

/// Acquired offsets by partition index, each with its acknowledgement. Markers have [`Acknowledge::Gap`].
type Acquired = BTreeMap<i32, Vec<(i64, Acknowledge)>>;

struct Member {
    session: Session,
    group: &'static str,
    id: Str,
    epoch: i32,
    heartbeat_due: i64,
    limits_records: bool,
    /// The assigned partition indexes, each with the broker that the member fetches it from.
    routes: BTreeMap<i32, i32>,
    /// By broker: the next epoch of the share session, and its partitions.
    share_sessions: BTreeMap<i32, (i32, BTreeSet<i32>)>,
}

/// Runs one member after the other. The connections of a member close when it ends.
pub async fn run_members(mut session: Session, group: &'static str) {
    session.client.request_timeout = SLOW_REQUEST_TIMEOUT;
    while session.phase() != Phase::Stopping {
        let member = Member {
            id: format!("member-{}", session.next_member_number()).into(),
            limits_records: session.chance(500),
            session: session.fork(),
            group,
            epoch: 0,
            heartbeat_due: 0,
            routes: BTreeMap::new(),
            share_sessions: BTreeMap::new(),
        };
        member.run().await;
        session.client.pause(HEARTBEAT_INTERVAL_MS).await;
    }
}

impl Member {
    async fn run(mut self) {
        while self.session.phase() != Phase::Stopping && !self.session.misbehaves(15) {
            if now() >= self.heartbeat_due {
                self.heartbeat().await;
            }
            let nodes: Vec<i32> = self.routes.values().copied().collect();
            if !nodes.is_empty() {
                let node = self.session.pick(&nodes);
                if !self.consume(node).await {
                    self.note("vanishes");
                    return self.session.count(Event::Vanished);
                }
            }
            self.session.client.pause(100).await;
        }
        self.epoch = FINAL_EPOCH;
        for node in Vec::from_iter(self.share_sessions.keys().copied()) {
            self.share_sessions.insert(node, (FINAL_EPOCH, BTreeSet::new()));
            self.acknowledge(node, Acquired::new()).await;
        }
        self.heartbeat().await;
    }

    async fn heartbeat(&mut self) {
        let request = ShareGroupHeartbeatRequest {
            group_id: self.group.into(),
            member_id: self.id.clone(),
            member_epoch: self.epoch,
            rack_id: None,
            subscribed_topic_names: (self.heartbeat_due == 0).then(|| vec![TOPIC.into()]),
        };
        self.heartbeat_due = 0;
        match self.session.send_to_coordinator(self.group, &request, |response| response.error_code).await {
            Ok((response, _)) => {
                (self.epoch, self.heartbeat_due) = (response.member_epoch, now() + HEARTBEAT_INTERVAL_MS);
                if let Some(assignment) = response.assignment {
                    let indexes = assignment.topic_partitions.into_iter().flat_map(|topic| topic.partitions);
                    let route = |index| self.routes.get(&index).copied().unwrap_or(self.leader(index));
                    self.routes = indexes.map(|index| (index, route(index))).collect();
                }
            }
            Err(ErrorCode::UnknownMemberId | ErrorCode::FencedMemberEpoch) => self.epoch = 0,
            Err(ErrorCode::GroupIdNotFound) if self.epoch == FINAL_EPOCH => {}
            Err(error) => self.check_error("ShareGroupHeartbeat", error),
        }
    }

    /// Fetches from a broker and acknowledges the records. Returns false if the member vanishes with them.
    async fn consume(&mut self, node: i32) -> bool {
        let indexes: BTreeSet<i32> = self.routes.iter().filter(|it| *it.1 == node).map(|it| *it.0).collect();
        let mut acquired = Acquired::new();
        for _ in 0..FETCHES_IN_A_ROW_MAX {
            acquired = self.fetch(node, &indexes, acquired).await;
            if acquired.is_empty() {
                return true;
            }
            if self.session.misbehaves(20) {
                return false;
            }
            if self.session.chance(60) {
                let renew = |records: &Vec<(i64, Acknowledge)>| {
                    let records = records.iter().filter(|(_, kind)| *kind != Acknowledge::Gap);
                    records.map(|(offset, _)| (*offset, Acknowledge::Renew)).collect()
                };
                self.session.client.pause(LOCK_MS / 2).await;
                self.acknowledge(node, acquired.iter().map(|(index, it)| (*index, renew(it))).collect())
                    .await;
            }
            let stalls = self.session.misbehaves(80);
            self.session.client.pause(if stalls { 3 * LOCK_MS } else { 30 }).await;
            if self.session.chance(500) {
                break;
            }
        }
        self.acknowledge(node, acquired).await;
        true
    }

    /// Sends acknowledgements with a ShareFetch, and returns the offsets that it has acquired.
    async fn fetch(&mut self, node: i32, indexes: &BTreeSet<i32>, mut acknowledged: Acquired) -> Acquired {
        let (epoch, before) = self.share_sessions.remove(&node).unwrap_or_default();
        if epoch == 0 {
            // The session has ended, and the broker has released its records.
            acknowledged.clear();
        }
        let topic_id = self.session.topic_id(TOPIC);
        let partitions = indexes.iter().map(|&partition_index| {
            let records = acknowledged.get(&partition_index).map_or(&[][..], Vec::as_slice);
            let batches = batches(records).map(|(first_offset, last_offset, acknowledge_types)| {
                share_fetch::AcknowledgementBatch { first_offset, last_offset, acknowledge_types }
            });
            FetchPartition {
                partition_index,
                acknowledgement_batches: batches.collect(),
                ..Default::default()
            }
        });
        let request = ShareFetchRequest {
            group_id: Some(self.group.into()),
            member_id: Some(self.id.clone()),
            share_session_epoch: epoch,
            max_wait_ms: FETCH_WAIT_MS,
            min_bytes: 1,
            max_bytes: if self.session.misbehaves(500) { self.session.pick(&[1, 300]) } else { 1 << 20 },
            // A new session acquires nothing, so that attempts to reach a dead broker are no possible deliveries.
            max_records: if epoch == 0 {
                0
            } else if self.session.misbehaves(600) {
                self.session.pick(&[2, 8])
            } else {
                60
            },
            share_acquire_mode: self.limits_records.into(),
            topics: vec![FetchTopic { topic_id, partitions: partitions.collect() }],
            forgotten_topics_data: vec![ForgottenTopic {
                topic_id,
                partitions: before.difference(indexes).copied().collect(),
            }],
            ..Default::default()
        };
        let sent: BTreeMap<i32, Sent> =
            indexes.iter().map(|index| (*index, self.session.sent(node, partition(*index)))).collect();
        self.session.state().triggers += usize::from(!acknowledged.is_empty());
        let response = self.session.send_to(node, &request).await;
        let error = response.as_ref().map(|response| error_code(response.error_code));
        let partitions: Vec<_> =
            response.into_iter().flat_map(|it| it.responses).flat_map(|it| it.partitions).collect();
        let codes = partitions.iter().map(|it| (it.partition_index, it.acknowledge_error_code)).collect();
        self.record_results(node, &acknowledged, error, &codes);

        let (mut acquired, mut failed) = (Acquired::new(), Vec::new());
        if error == Some(ErrorCode::None) {
            self.share_sessions.insert(node, (epoch + 1, indexes.clone()));
        } else {
            failed.extend(indexes);
        }
        for (index, sent) in sent.iter().filter(|_| error.is_none() && epoch > 0) {
            self.session.state().deliveries.lose_fetch(self.key(*index), sent.at, now());
        }
        for data in partitions {
            let index = data.partition_index;
            if data.error_code != 0 {
                self.check_error("ShareFetch", error_code(data.error_code));
                failed.push(index);
            } else if !data.acquired_records.is_empty() {
                acquired.insert(index, self.receive(data, sent[&index]));
            }
        }
        let count: usize = acquired.values().map(Vec::len).sum();
        if self.limits_records && count > request.max_records as usize {
            self.session
                .fail(format!("a fetch with a limit of {} records acquires {count}", request.max_records));
        }
        if let Some(&index) = failed.first() {
            self.session.back_off(partition(index), ErrorCode::NotLeaderOrFollower).await;
        }
        // A member learns of a new leader from an error, or eventually from its metadata.
        let refreshes = self.session.chance(100);
        for index in indexes.iter().filter(|index| refreshes || failed.contains(index)) {
            self.routes.insert(*index, self.leader(*index));
        }
        acquired
    }

    /// Checks the acquired records of a partition, and decides how to acknowledge them.
    fn receive(&mut self, data: PartitionData, sent: Sent) -> Vec<(i64, Acknowledge)> {
        let key = self.key(data.partition_index);
        let read = read_committed(data.records.to_bytes().unwrap_or_default(), Vec::new(), 0);
        let (records, end) = read.expect("a broker returns valid batches");
        let (mut acquired, mut keys, arrival) =
            (Vec::new(), BTreeSet::new(), self.session.sent(sent.node, key.partition));
        for range in &data.acquired_records {
            let (first, last, count) = (range.first_offset, range.last_offset, range.delivery_count);
            self.note(&format!(
                "acquires {first} to {last} of {} on host {}, count {count}",
                key.partition, sent.node
            ));
            if last >= end {
                self.session
                    .fail(format!("offset {last} of {key} is acquired, but the batches end at {end}"));
            }
            for offset in first..=last {
                let Some(record) = records.iter().find(|record| record.offset == offset) else {
                    acquired.push((offset, Acknowledge::Gap));
                    continue;
                };
                // The groups must catch up after the faults.
                let choices = if self.session.phase() == Phase::Faults { 10 } else { 60 };
                acquired.push(match self.session.client.random.below(choices) {
                    0 => (offset, Acknowledge::Reject),
                    1..=3 => (offset, Acknowledge::Release),
                    _ => (offset, Acknowledge::Accept),
                });
                let state = &mut **self.session.state();
                state.deliveries.deliver(
                    key,
                    (offset, record.record as i64),
                    count,
                    sent,
                    &mut state.history,
                );
                state.history.locate(record.record, key.partition, offset);
                if let Err(early) = check_due(state, key.partition, &[*record]) {
                    state.history.fail(format!("in {key}, {early}"));
                }
                if let Some(content) =
                    state.history.content(record.record).filter(|_| state.plan.has(Part::KeyOrder))
                {
                    state.deliveries.check_order(
                        key,
                        (offset, content.key),
                        [sent, arrival],
                        &mut state.history,
                    );
                    if !keys.insert(content.key) {
                        state.history.fail(format!(
                            "offset {offset} of {key} is acquired beside another with its key"
                        ));
                    }
                }
                state.history.count(if self.limits_records {
                    Event::RecordLimitDelivery
                } else {
                    Event::BatchDelivery
                });
            }
        }
        acquired
    }

    /// Sends a ShareAcknowledge, unless the session has ended.
    async fn acknowledge(&mut self, node: i32, acknowledged: Acquired) {
        let Some((epoch, indexes)) = self.share_sessions.remove(&node) else { return };
        let partitions = acknowledged.iter().map(|(&partition_index, records)| {
            let batches = batches(records).map(|(first_offset, last_offset, acknowledge_types)| {
                share_acknowledge::AcknowledgementBatch { first_offset, last_offset, acknowledge_types }
            });
            AcknowledgePartition { partition_index, acknowledgement_batches: batches.collect() }
        });
        let topic_id = self.session.topic_id(TOPIC);
        let request = ShareAcknowledgeRequest {
            group_id: Some(self.group.into()),
            member_id: Some(self.id.clone()),
            share_session_epoch: epoch,
            is_renew_ack: acknowledged.values().flatten().any(|(_, kind)| *kind == Acknowledge::Renew),
            topics: vec![AcknowledgeTopic { topic_id, partitions: partitions.collect() }],
        };
        self.session.state().triggers += 1;
        let response = self.session.send_to(node, &request).await;
        let error = response.as_ref().map(|response| error_code(response.error_code));
        let partitions = response.into_iter().flat_map(|it| it.responses).flat_map(|it| it.partitions);
        self.record_results(
            node,
            &acknowledged,
            error,
            &partitions.map(|it| (it.partition_index, it.error_code)).collect(),
        );
        if error == Some(ErrorCode::None) && epoch != FINAL_EPOCH {
            self.share_sessions.insert(node, (epoch + 1, indexes));
        }
    }

    /// Passes the results of acknowledgements to the checker. `error` is that of the response, if one has arrived, and
    /// `codes` are those of its partitions.
    fn record_results(
        &self,
        node: i32,
        acknowledged: &Acquired,
        error: Option<ErrorCode>,
        codes: &BTreeMap<i32, i16>,
    ) {
        if let Some(error) = error.filter(|error| !error.is_ok()) {
            self.check_error("a request of a share session", error);
        }
        for (&index, records) in acknowledged {
            let code = match error {
                None => ErrorCode::NetworkException,
                Some(ErrorCode::None) => error_code(codes.get(&index).copied().unwrap_or(-1)),
                Some(error) => error,
            };
            self.note(&format!("{records:?} of {} on host {node}: {}", partition(index), code.name()));
            let result = match code {
                ErrorCode::None => AcknowledgeResult::Confirmed,
                // The second means that the state was loaded again, and ends before these offsets.
                ErrorCode::InvalidRecordState | ErrorCode::InvalidRequest => AcknowledgeResult::Failed,
                _ if error == Some(code) => AcknowledgeResult::Failed,
                _ => {
                    self.check_error("an acknowledgement", code);
                    AcknowledgeResult::Unknown
                }
            };
            let (arrival, is_delayed) =
                (self.session.sent(node, partition(index)), self.has_delayed_dead_letters());
            let state = &mut **self.session.state();
            for &(offset, kind) in records.iter().filter(|(_, kind)| *kind != Acknowledge::Gap) {
                state.deliveries.acknowledge(self.key(index), offset, kind, result, arrival);
                let event = match (result, kind) {
                    (AcknowledgeResult::Failed, _) => Event::LostLock,
                    (AcknowledgeResult::Unknown, _) => Event::UnknownOutcome,
                    (_, Acknowledge::Release) => Event::Released,
                    (_, Acknowledge::Reject) => Event::Rejected,
                    (_, Acknowledge::Renew) => Event::Renewed,
                    _ => Event::Accepted,
                };
                state.history.count(event);
                if event == Event::Rejected && is_delayed {
                    state.history.count(Event::DelayedDeadLetter);
                }
            }
        }
    }

    fn has_delayed_dead_letters(&self) -> bool {
        let place = (self.session.topic_id(DEAD_LETTER_TOPIC), 0);
        let in_sync = self.session.client.ledger().newest_state(place).in_sync;
        self.group == COMMITTED_QUEUE
            && self.session.state().dead_letter_min_isr.is_some_and(|min| in_sync < min)
    }

    fn leader(&self, index: i32) -> i32 {
        self.session.leader(partition(index)).node
    }

    fn key(&self, index: i32) -> SharePartition {
        SharePartition { group: self.group, partition: partition(index) }
    }

    fn note(&self, text: &str) {
        self.session.note(format!("{} of {}: {text}", self.id, self.group));
    }

    fn check_error(&self, request: &str, error: ErrorCode) {
        if !error.is_retriable() {
            let violation = format!("{request} of {} in {} fails with {}", self.id, self.group, error.name());
            self.session.state().history.fail_unless_lost(&STATE_TOPICS, violation);
        }
    }
}

fn partition(index: i32) -> Partition {
    Partition::new(TOPIC, index)
}

/// Returns the first offset, the last offset and the types of each run of consecutive offsets.
fn batches(records: &[(i64, Acknowledge)]) -> impl Iterator<Item = (i64, i64, Vec<i8>)> {
    let runs = records.chunk_by(|a, b| a.0 + 1 == b.0);
    runs.map(|run| (run[0].0, run[run.len() - 1].0, run.iter().map(|(_, kind)| *kind as i8).collect()))
}
