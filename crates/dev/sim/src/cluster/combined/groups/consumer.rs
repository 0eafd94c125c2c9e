//! What a member of a consumer group does in both protocols: it holds and revokes partitions, commits and fetches their
//! offsets, and decides when to stall, leave or vanish.

use std::collections::{BTreeMap, BTreeSet};

use ottla_model::ErrorCode;
use ottla_protocol::Str;
use ottla_protocol::api::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::api::offset_fetch::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};

use crate::cluster::findings::Event;

use super::requests::Receipt;
use super::{INITIAL_PARTITIONS, MIGRATING_GROUP, TOPICS};
use crate::cluster::combined::configs::{HEARTBEAT_INTERVAL_MS, TIMEOUT_MS};
use crate::cluster::combined::ownership::{Committer, ConsumerStatus, Grant, MemberName, TenureNumber};
use crate::cluster::combined::plan::Part;
use crate::cluster::combined::state::{Session, now};
use crate::cluster::session::{Partition, Phase};
use crate::cluster::topics::{EXTRA_TOPIC, LATE_TOPIC, OFFSETS_TOPIC, TOPIC};

pub const SUBSCRIPTIONS: [&[&str]; 4] =
    [&TOPICS, &[TOPIC], &[TOPIC, EXTRA_TOPIC], &[EXTRA_TOPIC, LATE_TOPIC]];

/// A place in a consumer group, in which one member runs after the other.
#[derive(Clone, Copy, Debug)]
pub struct Slot {
    pub group: &'static str,
    pub index: usize,
}

impl Slot {
    fn instance_id(self) -> Option<Str> {
        self.index.is_multiple_of(3).then(|| format!("instance-{}", self.index).into())
    }

    fn is_classic(self, session: &Session) -> bool {
        self.group == MIGRATING_GROUP && self.index < session.state().classic_slots
    }
}

/// How a member's run ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    Leave,
    Vanish,
}

pub struct Consumer {
    pub session: Session,
    slot: Slot,
    pub name: MemberName,
    pub is_classic: bool,
    pub instance_id: Option<Str>,
    pub id: Str,
    /// The member epoch or the generation.
    pub epoch: i32,
    /// The topics that the subscription has, by name or by regular expression.
    pub topics: BTreeSet<&'static str>,
    /// The partitions that the member consumes. One has no tenure until the current coordinator has confirmed it.
    pub held: BTreeMap<Partition, Option<TenureNumber>>,
    /// The tenures that the member has ended, and for which it may still commit.
    revoked: BTreeMap<Partition, TenureNumber>,
    lease_until: i64,
    has_assignment: bool,
}

impl Consumer {
    pub fn new(session: Session, slot: Slot) -> Self {
        Self {
            slot,
            name: MemberName { group: slot.group, number: session.next_member_number() },
            is_classic: slot.is_classic(&session),
            instance_id: slot.instance_id(),
            id: Str::EMPTY,
            epoch: 0,
            topics: BTreeSet::new(),
            held: BTreeMap::new(),
            revoked: BTreeMap::new(),
            lease_until: 0,
            has_assignment: false,
            session,
        }
    }

    pub fn note(&self, text: &str) {
        self.session.note(format!("{} in epoch {}: {text}", self.name, self.epoch));
    }

    /// Reports an error that the member has no reaction to, unless it is retriable.
    pub fn check_error(&self, request: &str, error: ErrorCode) {
        // A group expires with its offsets.
        if !(error.is_retriable() || error == ErrorCode::GroupIdNotFound && self.session.may_expire_offsets())
        {
            let violation = format!("{request} of {} fails with {}", self.name, error.name());
            self.session.state().history.fail_unless_lost(&[OFFSETS_TOPIC], violation);
        }
    }

    /// Takes the new partitions of an assignment, and returns the held ones that it lacks.
    pub fn assign(&mut self, assigned: &BTreeSet<Partition>, receipt: Receipt) -> Vec<Partition> {
        let revoked: Vec<_> = self.held.keys().copied().filter(|it| !assigned.contains(it)).collect();
        // The rebalance timeout runs until the member has revoked its partitions.
        if receipt.is_current && revoked.is_empty() {
            self.lease_until = receipt.renewed_at + i64::from(TIMEOUT_MS);
        }
        let is_first = !std::mem::replace(&mut self.has_assignment, true);
        let state = &mut **self.session.shared.lock();
        for &partition in assigned {
            let tenure = self.held.entry(partition).or_default();
            if !receipt.is_current {
                continue;
            }
            if tenure.is_none() {
                state.history.note(format!("{} in epoch {}: gets {partition}", self.name, self.epoch));
                if partition.topic == LATE_TOPIC || partition.index >= INITIAL_PARTITIONS {
                    state.history.count(Event::NewPartitionGrant);
                }
                let predecessor = state.consumers.get(&(self.slot.group, self.slot.index));
                if is_first
                    && predecessor.is_some_and(|it| it.held.contains(&partition))
                    && self.instance_id.is_some()
                {
                    state.history.count(Event::StaticReturn);
                }
            }
            let (member, lease_until) = (self.name, self.lease_until);
            let grant =
                Grant { member, partition, sent_at: receipt.sent_at, received_at: now(), lease_until };
            *tenure = Some(state.ownership.grant(grant, *tenure, &mut state.history));
        }
        let (topics, held) = (self.topics.clone(), self.held.keys().copied().collect());
        let status = ConsumerStatus { topics, held, lease_until: self.lease_until };
        state.consumers.insert((self.slot.group, self.slot.index), status);
        revoked
    }

    pub fn check_heartbeat(&self, receipt: Receipt) {
        if receipt.is_current {
            let state = &mut **self.session.state();
            state.ownership.check_heartbeat(self.name, receipt.sent_at, &mut state.history);
        }
    }

    pub fn revoke(&mut self, partition: Partition) {
        if let Some(tenure) = self.held.remove(&partition).flatten() {
            self.note(&format!("revokes {partition}"));
            self.session.state().ownership.revoke(tenure);
            self.revoked.insert(partition, tenure);
        }
    }

    pub fn revoke_all(&mut self) {
        while let Some(partition) = self.held.keys().next().copied() {
            self.revoke(partition);
        }
        self.lease_until = 0;
    }

    /// Gives up all partitions, because the coordinator has removed the member or its epoch.
    pub fn fence(&mut self, error: ErrorCode) {
        self.note(&format!("is fenced with {}", error.name()));
        self.session.count(Event::Fenced);
        self.revoke_all();
    }

    /// Passes the time until the next heartbeat. After a stall, the member commits as if nothing had happened.
    pub async fn work(&mut self) {
        let stalls = self.session.misbehaves(25);
        if stalls {
            self.note("stalls");
            self.session.client.pause(2 * i64::from(TIMEOUT_MS)).await;
        }
        let held: Vec<_> =
            self.held.iter().filter_map(|(partition, tenure)| Some((*partition, (*tenure)?))).collect();
        if !held.is_empty() && (stalls || self.session.chance(600)) {
            let (partition, tenure) = self.session.pick(&held);
            if !stalls && self.session.chance(300) {
                let _ = fetch_offset(&mut self.session, self.slot.group, partition).await;
            } else {
                self.commit(partition, Committer::Owner(tenure), self.epoch).await;
            }
        }
        if self.session.has(Part::LateCommits) {
            self.commit_revoked().await;
        }
        self.session.client.pause(2 * HEARTBEAT_INTERVAL_MS).await;
    }

    /// Commits for a partition that has had no other owner since its revocation, as a member does that finishes its
    /// records afterwards. Then it reads the offset back.
    async fn commit_revoked(&mut self) {
        let shared = self.session.shared.clone();
        self.revoked.retain(|it, tenure| {
            !self.held.contains_key(it) && !shared.lock().ownership.is_superseded(*tenure)
        });
        let chosen = self.session.client.random.choose(self.revoked.keys().copied());
        if let Some(partition) = chosen.filter(|_| self.epoch > 0 && self.session.misbehaves(500)) {
            self.commit(partition, Committer::FormerOwner, self.epoch).await;
            fetch_offset(&mut self.session, self.slot.group, partition).await;
        }
    }

    pub async fn commit(&mut self, partition: Partition, committer: Committer, epoch: i32) {
        let offset =
            self.session.state().ownership.begin_commit((self.slot.group, partition), committer, now());
        let topic = commit_topic(&self.session, partition, offset);
        let request = OffsetCommitRequest {
            group_id: self.slot.group.into(),
            generation_id_or_member_epoch: epoch,
            member_id: self.id.clone(),
            group_instance_id: self.instance_id.clone(),
            topics: vec![topic],
            ..Default::default()
        };
        let is_stale = matches!(committer, Committer::Owner(tenure) if self.session.state().ownership.is_superseded(tenure));
        let result = self.session.send_to_coordinator(self.slot.group, &request, |response| {
            response.topics.first().and_then(|topic| topic.partitions.first()).map_or(-1, |it| it.error_code)
        });
        match result.await {
            Ok(_) => {
                let state = &mut **self.session.state();
                state.ownership.check_commit(offset, now(), &mut state.history);
            }
            Err(
                ErrorCode::UnknownMemberId
                | ErrorCode::StaleMemberEpoch
                | ErrorCode::IllegalGeneration
                | ErrorCode::FencedInstanceId
                | ErrorCode::RebalanceInProgress,
            ) => self.session.state().history.findings.events.count(Event::StaleCommit, is_stale.into()),
            Err(error) => self.check_error("OffsetCommit", error),
        }
    }

    /// Decides whether the member's run ends now. A member that vanishes keeps its partitions, unless its successor may
    /// get them at once.
    pub fn exit(&mut self) -> Option<Exit> {
        let must_leave =
            self.session.phase() == Phase::Stopping || self.slot.is_classic(&self.session) != self.is_classic;
        let exit = if must_leave || self.session.misbehaves(25) {
            Exit::Leave
        } else if self.session.misbehaves(15) {
            self.session.count(Event::Vanished);
            Exit::Vanish
        } else {
            return None;
        };
        self.note(&format!("exits: {exit:?}"));
        if exit == Exit::Leave || self.instance_id.is_some() {
            self.revoke_all();
        }
        if let Some(status) = self.session.state().consumers.get_mut(&(self.slot.group, self.slot.index)) {
            status.lease_until = 0;
        }
        Some(exit)
    }
}

pub fn commit_topic(session: &Session, partition: Partition, offset: i64) -> OffsetCommitRequestTopic {
    let committed = OffsetCommitRequestPartition {
        partition_index: partition.index,
        committed_offset: offset,
        ..Default::default()
    };
    let (name, topic_id) = (partition.topic.into(), session.topic_id(partition.topic));
    OffsetCommitRequestTopic { name, topic_id, partitions: vec![committed] }
}

/// Fetches a committed offset once and checks it. Returns whether the current coordinator responded.
pub async fn fetch_offset(session: &mut Session, group: &'static str, partition: Partition) -> bool {
    let topic = OffsetFetchRequestTopics {
        name: partition.topic.into(),
        topic_id: session.topic_id(partition.topic),
        partition_indexes: vec![partition.index],
    };
    let groups = vec![OffsetFetchRequestGroup {
        group_id: group.into(),
        topics: Some(vec![topic]),
        ..Default::default()
    }];
    let request = OffsetFetchRequest { groups, require_stable: true, ..Default::default() };
    let Some(committed) = session.state().ownership.committed(group, partition) else { return true };
    let result = session.send_to_coordinator(group, &request, |response| {
        let group = &response.groups[0];
        if group.error_code == 0 { group.topics[0].partitions[0].error_code } else { group.error_code }
    });
    let Ok((response, Receipt { is_current: true, .. })) = result.await else { return false };
    let fetched = response.groups[0].topics[0].partitions[0].committed_offset;
    if fetched >= 0 || !session.may_expire_offsets() {
        let state = &mut **session.state();
        state.ownership.check_fetch(fetched, committed, &mut state.history);
    }
    true
}
