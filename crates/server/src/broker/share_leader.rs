//! The partition leader's side of share groups (KIP-932): the sessions of members, and the share-partitions that they
//! fetch from.
//!
//! A share-partition is loaded from its share coordinator at the first fetch. It is dropped when this broker stops
//! leading, when the coordinator fences it, and when its group has no session here any more. An administrator can reset
//! only the offsets of an empty group, so the next session starts from the new ones.
//!
//! A ShareFetch first applies its acknowledgements, and then queues at each partition. In its turn it looks up only the
//! first and the last batch of the available offsets, locks those offsets, and returns the file range, as a Fetch does.
//!
//! Invariant: the table has at most one state for each share-partition, and replaces it only after its last write.
//! Partitions know nothing of this module, and cost nothing without share consumers.

pub(crate) mod batch_cache;
mod dead_letters;
mod group;
mod kept_pauses;
mod key_reads;
mod led_partition;
mod load;
mod persister;
mod report;
pub(crate) mod schedule;
mod session;
pub(crate) mod span_budget;
mod turn;

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_delivery::MemberId;
use ottla_metadata::broker_key;
use ottla_model::{ErrorCode, LeaderEpoch};
use ottla_protocol::Str;
use ottla_rpc::RpcNetwork;
use parking_lot::Mutex;
use tokio::task::AbortHandle;

use super::context::BrokerContext;
use super::coordinators::share_state::ShareState;
use super::leadership::{LeadershipListener, ReplicaRole};
use super::mirror::Mirrors;
use super::partition::{PartitionHandle, Partitions};
use batch_cache::BatchCache;
use dead_letters::DeadLetterWriter;
pub use dead_letters::{DEAD_LETTERS_REFUSED, flaw_of_dead_letter_topic, takes_dead_letters};
use group::Group;
pub use group::PartitionKey;
use led_partition::Services;
pub use led_partition::{LedPartition, PendingAcknowledgement};
use persister::Persister;
pub use report::REPORT_TIMEOUT;
pub use schedule::Effort;
use session::PartitionBudget;
pub use session::{FINAL_EPOCH, INITIAL_EPOCH, ShareSession};
use span_budget::SpanBudget;
pub use turn::{Delivery, Turn};

/// The memory of a loaded share-partition with its task.
const PARTITION_BYTES: usize = 2048;

/// The share sessions and share-partitions of this broker.
pub struct ShareLeader {
    broker: Arc<BrokerContext>,
    services: Arc<Services>,
    /// `group.share.max.share.sessions`
    sessions_max: usize,
    /// The most share-partitions that are loaded at once.
    partitions_max: usize,
    session_partitions: Arc<PartitionBudget>,
    table: Arc<Mutex<Table>>,
}

/// A member of a group, as a request names it.
#[derive(Clone, Copy, Debug)]
pub struct Member<'a> {
    pub group_id: &'a str,
    pub member_id: &'a str,
}

#[derive(Default)]
struct Table {
    /// The groups that have a session or a share-partition.
    groups: BTreeMap<Str, GroupEntry>,
    session_count: usize,
    partition_count: usize,
    is_stopped: bool,
}

struct GroupEntry {
    group: Arc<Group>,
    sessions: BTreeMap<MemberId, Arc<ShareSession>>,
    partitions: BTreeMap<PartitionKey, (Arc<LedPartition>, AbortHandle)>,
}

impl ShareLeader {
    pub fn new(
        broker: Arc<BrokerContext>,
        network: &Arc<RpcNetwork>,
        partitions: Arc<Partitions>,
        state: Arc<ShareState>,
        mirrors: Arc<Mirrors>,
    ) -> Self {
        let sessions_max = broker.layers().get(broker_key!("group.share.max.share.sessions")) as usize;
        let bytes_max = broker.config.resources.share_partitions_bytes();
        let services = Services {
            spans: SpanBudget::new(bytes_max),
            batches: BatchCache::new(bytes_max),
            kept_pauses: Mutex::default(),
            mirrors,
            persister: Persister::new(&broker, network.clone(), state),
            dead_letters: DeadLetterWriter::new(broker.clone(), network.clone(), partitions.clone()),
            partitions,
        };
        Self {
            broker,
            services: Arc::new(services),
            sessions_max,
            partitions_max: bytes_max / PARTITION_BYTES,
            session_partitions: PartitionBudget::new(bytes_max),
            table: Arc::default(),
        }
    }

    /// Returns the number and the limit of the sessions, of the partitions in them, of the share-partitions, and of
    /// their spans.
    pub fn usage(&self) -> [(usize, usize); 4] {
        let table = self.table.lock();
        [
            (table.session_count, self.sessions_max),
            self.session_partitions.usage(),
            (table.partition_count, self.partitions_max),
            self.services.spans.usage(),
        ]
    }

    /// Opens a session without partitions on a connection. It replaces the member's earlier one, whose records stay
    /// acquired.
    ///
    /// Errors: SHARE_SESSION_LIMIT_REACHED.
    pub fn open_session(
        &self,
        member: Member<'_>,
        connection_id: u64,
    ) -> Result<Arc<ShareSession>, ErrorCode> {
        let mut table = self.table.lock();
        let is_new = table.session(member).is_none();
        if is_new && table.session_count >= self.sessions_max {
            return Err(ErrorCode::ShareSessionLimitReached);
        }
        table.session_count += usize::from(is_new);
        let entry = table.groups.entry(member.group_id.into()).or_insert_with_key(|id| GroupEntry {
            group: Group::new(id.clone(), self.broker.clone()),
            sessions: BTreeMap::new(),
            partitions: BTreeMap::new(),
        });
        let (group, budget) = (entry.group.clone(), self.session_partitions.clone());
        let session = ShareSession::new(group, member.member_id.into(), connection_id, budget);
        if let Some(earlier) = entry.sessions.insert(session.member_id.clone(), session.clone()) {
            earlier.close();
        }
        entry.group.set_session_count(entry.sessions.len());
        Ok(session)
    }

    /// Returns a member's session.
    ///
    /// Errors: SHARE_SESSION_NOT_FOUND.
    pub fn session(&self, member: Member<'_>) -> Result<Arc<ShareSession>, ErrorCode> {
        self.table.lock().session(member).cloned().ok_or(ErrorCode::ShareSessionNotFound)
    }

    /// Ends a session and releases its member's records on this broker, unless a newer session has replaced it.
    pub fn close_session(&self, session: &Arc<ShareSession>) {
        let mut table = self.table.lock();
        let Some(entry) = table.groups.get_mut(&session.group.id) else { return };
        if !entry.sessions.get(&session.member_id).is_some_and(|known| Arc::ptr_eq(known, session)) {
            return;
        }
        entry.sessions.remove(&session.member_id);
        entry.group.set_session_count(entry.sessions.len());
        session.close();
        // Under the lock, so that the member's next session cannot acquire records that this would release.
        entry.partitions.values().for_each(|(partition, _)| partition.release_member(&session.member_id));
        table.session_count -= 1;
        table.remove_if_unused(&session.group.id);
    }

    /// Ends the sessions that were opened on a connection.
    pub fn disconnected(&self, connection_id: u64) {
        let sessions: Vec<_> = {
            let table = self.table.lock();
            let all = table.groups.values().flat_map(|entry| entry.sessions.values());
            all.filter(|session| session.connection_id == connection_id).cloned().collect()
        };
        sessions.iter().for_each(|session| self.close_session(session));
    }

    /// Returns the share-partition of a session's group, and starts to load it if necessary.
    ///
    /// Errors: UNKNOWN_TOPIC_ID, UNKNOWN_TOPIC_OR_PARTITION, NOT_LEADER_OR_FOLLOWER, KAFKA_STORAGE_ERROR, and
    /// UNKNOWN_SERVER_ERROR if the table is full.
    pub fn partition(
        &self,
        session: &ShareSession,
        key: PartitionKey,
    ) -> Result<Arc<LedPartition>, ErrorCode> {
        let known = self.known_partition(session, key)?;
        if let Some(known) = known.as_ref().filter(|known| !known.is_finished()) {
            return Ok(known.clone());
        }
        let mut guard = self.table.lock();
        let Table { groups, partition_count, is_stopped, .. } = &mut *guard;
        let entry = groups.get_mut(&session.group.id).filter(|_| !*is_stopped);
        let entry = entry.ok_or(ErrorCode::NotLeaderOrFollower)?;
        match entry.partitions.get(&key) {
            Some((current, _)) if known.is_none_or(|known| !Arc::ptr_eq(&known, current)) => {
                return Ok(current.clone());
            }
            Some(_) => {}
            None if *partition_count >= self.partitions_max => return Err(ErrorCode::UnknownServerError),
            None => *partition_count += 1,
        }
        let partition = LedPartition::new(entry.group.clone(), key, self.services.clone());
        let (table, running) = (self.table.clone(), partition.clone());
        let task = tokio::spawn(async move {
            running.run().await;
            table.lock().remove_partition(&running);
        });
        entry.partitions.insert(key, (partition.clone(), task.abort_handle()));
        Ok(partition)
    }

    /// Returns the share-partition of a session's group, if it is in the table.
    ///
    /// Errors: UNKNOWN_TOPIC_ID, UNKNOWN_TOPIC_OR_PARTITION, NOT_LEADER_OR_FOLLOWER, KAFKA_STORAGE_ERROR.
    pub fn known_partition(
        &self,
        session: &ShareSession,
        key: PartitionKey,
    ) -> Result<Option<Arc<LedPartition>>, ErrorCode> {
        let handle = self.services.partitions.by_id(key.topic_id, key.index)?;
        handle.check_leader_epoch(LeaderEpoch::NONE)?;
        let table = self.table.lock();
        let entry = table.groups.get(&session.group.id);
        Ok(entry.and_then(|entry| entry.partitions.get(&key)).map(|(partition, _)| partition.clone()))
    }

    /// Drops all share-partitions and loads no more. Pending requests fail with NOT_LEADER_OR_FOLLOWER.
    pub fn stop(&self) {
        let partitions: Vec<_> = {
            let mut table = self.table.lock();
            (table.is_stopped, table.partition_count) = (true, 0);
            table.groups.values_mut().flat_map(|entry| std::mem::take(&mut entry.partitions)).collect()
        };
        for (_, (partition, task)) in partitions {
            partition.stop();
            task.abort();
        }
    }
}

impl LeadershipListener for ShareLeader {
    fn on_role(self: Arc<Self>, partition: &Arc<PartitionHandle>, role: ReplicaRole) {
        if matches!(role, ReplicaRole::Follower(..) | ReplicaRole::Lost) {
            let key = PartitionKey { topic_id: partition.topic_id, index: partition.name.partition };
            for (led, _) in self.table.lock().groups.values().filter_map(|entry| entry.partitions.get(&key)) {
                led.check_leadership();
            }
        }
    }
}

impl Table {
    fn session(&self, member: Member<'_>) -> Option<&Arc<ShareSession>> {
        self.groups.get(member.group_id)?.sessions.get(member.member_id)
    }

    /// Removes a share-partition whose task has ended, unless it has been replaced.
    fn remove_partition(&mut self, partition: &Arc<LedPartition>) {
        let Some(entry) = self.groups.get_mut(&partition.group.id) else { return };
        if entry.partitions.get(&partition.key).is_some_and(|(known, _)| Arc::ptr_eq(known, partition)) {
            entry.partitions.remove(&partition.key);
            self.partition_count -= 1;
            self.remove_if_unused(&partition.group.id);
        }
    }

    fn remove_if_unused(&mut self, group_id: &Str) {
        if self.groups.get(group_id).is_some_and(|it| it.sessions.is_empty() && it.partitions.is_empty()) {
            self.groups.remove(group_id);
        }
    }
}
