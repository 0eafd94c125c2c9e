//! A member that uses the classic protocol, with eager or cooperative rebalancing. It does not know whether its group
//! is a classic group or a consumer group.

use std::collections::BTreeSet;

use bytes::Bytes;
use ottla_model::ErrorCode;
use ottla_protocol::api::heartbeat::HeartbeatRequest;
use ottla_protocol::api::join_group::{JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponse};
use ottla_protocol::api::leave_group::{LeaveGroupRequest, MemberIdentity};
use ottla_protocol::api::sync_group::{SyncGroupRequest, SyncGroupRequestAssignment};
use ottla_protocol::records::embedded::{
    ConsumerProtocolAssignment, ConsumerProtocolAssignmentTopicPartition as AssignedTopic,
    ConsumerProtocolSubscription, ConsumerProtocolSubscriptionTopicPartition as OwnedTopic,
};
use ottla_protocol::{Decoder, Encoder, Message, Str};

use super::consumer::{Consumer, Exit, SUBSCRIPTIONS};
use super::requests::{Receipt, by_topic};
use super::{SLOW_REQUEST_TIMEOUT, TOPICS};
use crate::cluster::combined::configs::TIMEOUT_MS;
use crate::cluster::findings::Event;
use crate::cluster::session::Partition;

const PROTOCOL_TYPE: &str = "consumer";
const PROTOCOL: &str = "in-turn";
/// The version of subscriptions and assignments.
const VERSION: i16 = 3;

struct Member {
    consumer: Consumer,
    is_cooperative: bool,
    must_join: bool,
    /// The partitions that existed at the last join.
    known: Vec<Partition>,
    /// Whether the last join of this member id was to a classic group, which alone has a leader.
    had_leader: Option<bool>,
}

/// Runs a member until it leaves or vanishes.
pub async fn run(mut consumer: Consumer) {
    consumer.session.client.request_timeout = SLOW_REQUEST_TIMEOUT;
    consumer.epoch = -1;
    let is_cooperative = consumer.session.chance(600);
    let mut member =
        Member { consumer, is_cooperative, must_join: true, known: Vec::new(), had_leader: None };
    member.subscribe();
    loop {
        let result = if member.must_join { member.join().await } else { member.work().await };
        if let Err(error) = result {
            member.handle_error(error);
        }
        match member.consumer.exit() {
            Some(Exit::Leave) => return member.leave().await,
            Some(Exit::Vanish) => return,
            None => {}
        }
    }
}

impl Member {
    /// A static member keeps its subscription, because a classic group does not rebalance when it is replaced.
    fn subscribe(&mut self) {
        let is_static = self.consumer.instance_id.is_some();
        let topics = if is_static { &TOPICS } else { self.consumer.session.pick(&SUBSCRIPTIONS) };
        (self.consumer.topics, self.must_join) = (topics.iter().copied().collect(), true);
    }

    fn existing_partitions(&self) -> Vec<Partition> {
        let state = self.consumer.session.state();
        TOPICS.iter().flat_map(|topic| state.partitions(topic)).collect()
    }

    async fn join(&mut self) -> Result<(), ErrorCode> {
        self.known = self.existing_partitions();
        let consumer = &mut self.consumer;
        if !self.is_cooperative {
            consumer.revoke_all();
        }
        let owned = by_topic(consumer.held.keys().copied()).into_iter();
        let subscription = ConsumerProtocolSubscription {
            topics: consumer.topics.iter().map(|topic| (*topic).into()).collect(),
            // A follower's join starts a rebalance only if its subscription has changed.
            user_data: Some(vec![self.known.len() as u8].into()),
            owned_partitions: owned
                .map(|(topic, partitions)| OwnedTopic { topic: topic.into(), partitions })
                .collect(),
            generation_id: consumer.epoch,
            rack_id: None,
        };
        let request = JoinGroupRequest {
            group_id: consumer.name.group.into(),
            session_timeout_ms: TIMEOUT_MS,
            rebalance_timeout_ms: TIMEOUT_MS,
            member_id: consumer.id.clone(),
            group_instance_id: consumer.instance_id.clone(),
            protocol_type: PROTOCOL_TYPE.into(),
            protocols: vec![JoinGroupRequestProtocol {
                name: PROTOCOL.into(),
                metadata: encode(&subscription),
            }],
            ..Default::default()
        };
        consumer.session.state().ownership.join(consumer.name);
        let result = consumer.session.send_to_coordinator(consumer.name.group, &request, |response| {
            if response.error_code == ErrorCode::MemberIdRequired.code() { 0 } else { response.error_code }
        });
        let (joined, receipt) = result.await?;
        consumer.id = joined.member_id.clone();
        if joined.error_code != 0 {
            return Ok(());
        }
        consumer.epoch = joined.generation_id;
        consumer.note(&format!("has joined as {}, and the leader is {:?}", consumer.id, joined.leader));
        let has_leader = !joined.leader.is_empty();
        if self.had_leader.replace(has_leader) == Some(!has_leader) {
            consumer.session.count(if has_leader { Event::Downgrade } else { Event::Upgrade });
        }
        self.sync(&joined, receipt.sent_at).await
    }

    async fn sync(&mut self, joined: &JoinGroupResponse, joined_at: i64) -> Result<(), ErrorCode> {
        let (assignments, is_complete) = assign(joined, &self.existing_partitions());
        let consumer = &mut self.consumer;
        let request = SyncGroupRequest {
            group_id: consumer.name.group.into(),
            generation_id: consumer.epoch,
            member_id: consumer.id.clone(),
            group_instance_id: consumer.instance_id.clone(),
            protocol_type: Some(PROTOCOL_TYPE.into()),
            protocol_name: Some(PROTOCOL.into()),
            assignments,
        };
        let (synced, receipt) =
            consumer.session.send_to_coordinator(consumer.name.group, &request, |it| it.error_code).await?;
        let assignment: ConsumerProtocolAssignment = decode(&synced.assignment);
        let topics = assignment.assigned_partitions.iter();
        let assigned = topics.flat_map(|topic| partitions(&topic.topic, &topic.partitions)).collect();
        // In a stable group, SyncGroup does not restart the session timer.
        let revoked = consumer.assign(&assigned, Receipt { renewed_at: joined_at, ..receipt });
        // A leader that has replaced a static member does not know whether the assignment is complete.
        self.must_join = !revoked.is_empty() || !is_complete || joined.skip_assignment;
        if self.must_join && consumer.session.misbehaves(300) {
            consumer.session.client.pause(i64::from(TIMEOUT_MS) * 3 / 2).await;
        }
        revoked.into_iter().for_each(|partition| consumer.revoke(partition));
        Ok(())
    }

    /// Works for one heartbeat interval, and sends the heartbeat.
    async fn work(&mut self) -> Result<(), ErrorCode> {
        self.consumer.work().await;
        if self.consumer.instance_id.is_none() && self.consumer.session.misbehaves(40) {
            self.consumer.session.count(Event::SubscriptionChange);
            self.subscribe();
        }
        self.must_join |= self.known != self.existing_partitions();
        let consumer = &mut self.consumer;
        let request = HeartbeatRequest {
            group_id: consumer.name.group.into(),
            generation_id: consumer.epoch,
            member_id: consumer.id.clone(),
            group_instance_id: consumer.instance_id.clone(),
        };
        let (_, receipt) =
            consumer.session.send_to_coordinator(consumer.name.group, &request, |it| it.error_code).await?;
        consumer.check_heartbeat(receipt);
        // The response names no partitions, so it confirms only those that the current coordinator has assigned.
        if consumer.held.values().all(Option::is_some) {
            consumer.assign(&consumer.held.keys().copied().collect(), receipt);
        } else {
            self.must_join = true;
        }
        Ok(())
    }

    fn handle_error(&mut self, error: ErrorCode) {
        match error {
            ErrorCode::RebalanceInProgress => {}
            ErrorCode::IllegalGeneration => self.consumer.fence(error),
            ErrorCode::UnknownMemberId | ErrorCode::FencedInstanceId => {
                self.consumer.fence(error);
                (self.consumer.id, self.consumer.epoch, self.had_leader) = (Str::EMPTY, -1, None);
            }
            _ => return self.consumer.check_error("a classic request", error),
        }
        self.must_join = true;
    }

    /// A static member does not leave, because its successor replaces it.
    async fn leave(self) {
        let Consumer { mut session, name, id, instance_id: None, .. } = self.consumer else { return };
        let members = vec![MemberIdentity { member_id: id, ..Default::default() }];
        let request = LeaveGroupRequest { group_id: name.group.into(), members, ..Default::default() };
        // If this fails, the session expires.
        let _ = session.send_to_coordinator(name.group, &request, |response| response.error_code).await;
    }
}

/// Assigns the partitions in turn, if this member is the leader. A partition is withheld until no other member reports
/// owning it. Also returns whether none was withheld.
fn assign(joined: &JoinGroupResponse, existing: &[Partition]) -> (Vec<SyncGroupRequestAssignment>, bool) {
    let members = if joined.skip_assignment { &[] } else { &joined.members[..] };
    let subscriptions: Vec<ConsumerProtocolSubscription> =
        members.iter().map(|it| decode(&it.metadata)).collect();
    let (mut assigned, mut is_complete) = (vec![BTreeSet::new(); members.len()], true);
    for (turn, &partition) in existing.iter().enumerate() {
        let subscribes = |at: &usize| subscriptions[*at].topics.iter().any(|topic| *topic == partition.topic);
        let subscribers: Vec<usize> = (0..members.len()).filter(subscribes).collect();
        let Some(&chosen) = subscribers.get(turn % subscribers.len().max(1)) else { continue };
        let others = subscriptions.iter().enumerate().filter(|(at, _)| *at != chosen);
        let mut owned = others.flat_map(|(_, subscription)| &subscription.owned_partitions);
        if owned.any(|it| it.topic == partition.topic && it.partitions.contains(&partition.index)) {
            is_complete = false;
        } else {
            assigned[chosen].insert(partition);
        }
    }
    let assignments = members.iter().zip(assigned).map(|(member, assigned)| {
        let topics = by_topic(assigned).into_iter();
        let topics = topics.map(|(topic, partitions)| AssignedTopic { topic: topic.into(), partitions });
        let assignment =
            ConsumerProtocolAssignment { assigned_partitions: topics.collect(), user_data: None };
        SyncGroupRequestAssignment { member_id: member.member_id.clone(), assignment: encode(&assignment) }
    });
    (assignments.collect(), is_complete)
}

fn partitions(topic: &str, indexes: &[i32]) -> impl Iterator<Item = Partition> {
    let topic =
        TOPICS.into_iter().find(|known| *known == topic).expect("only subscribed topics are assigned");
    indexes.iter().map(move |index| Partition::new(topic, *index))
}

fn encode(message: &impl Message) -> Bytes {
    let mut encoder = Encoder::new();
    encoder.i16(VERSION);
    message.encode(&mut encoder, VERSION).and_then(|()| encoder.finish_bytes()).expect("the message is valid")
}

/// Decodes a subscription or an assignment. A member that the leader has left out gets no bytes.
fn decode<M: Message + Default>(bytes: &Bytes) -> M {
    let mut decoder = Decoder::new(bytes.clone());
    let Ok(version) = decoder.i16() else { return M::default() };
    M::decode(&mut decoder, version).expect("the coordinator returns valid messages")
}
