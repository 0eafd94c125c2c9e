//! A fetcher's partitions and its fetch session with the leader. Builds each incremental request from the changes.
//!
//! This module only keeps state. It does not access connections or shards.
//!
//! Each partition has a slot, so that it is looked up only once for a response. A slot is reused after its partition is
//! forgotten. A list that still has it then names the new partition in one more request, which is harmless.

use std::collections::HashMap;
use std::sync::Arc;

use foldhash::fast::FixedState;
use ottla_model::{ErrorCode, LeaderEpoch, Monotonic, NodeId, Offset};
use ottla_protocol::Str;
use ottla_protocol::api::fetch::{FetchPartition, FetchRequest, FetchTopic, ForgottenTopic};
use ottla_replication::{FollowerState, Phase};

use super::fetcher_inbox::PartitionKey;
use crate::broker::partition::{FollowedSlot, PartitionHandle, Side};

/// A partition that the fetcher replicates.
pub struct Followed {
    pub slot: FollowedSlot,
    pub key: PartitionKey,
    pub handle: Arc<PartitionHandle>,
    pub state: FollowerState,
    in_session: bool,
    /// The leader epoch and fetch offset that were last sent to the leader.
    pub asked: (LeaderEpoch, Offset),
    /// The sequence number of the request that sent the values in `asked`.
    requested_in: u64,
    /// The follower's durable log start offset, which its fetch requests report. The leader completes a DeleteRecords
    /// request based on this offset, so a new value is reported only once it is durable.
    stored_log_start: Offset,
    /// The follower's newest log start offset, which may not be durable yet.
    latest_log_start: Offset,
}

/// The partitions of one fetcher.
#[derive(Default)]
pub struct FetchSession {
    /// The id of the most recent session. The leader closes that session when the next one is opened.
    id: i32,
    /// The session epoch. If it is 0, the next request opens a session.
    epoch: i32,
    /// Whether a request that opens a session is in flight.
    opening: bool,
    /// The numbers of requests sent and responses processed since the fetcher started.
    requests: u64,
    responses: u64,
    slots: Vec<Option<Followed>>,
    /// Clients cannot choose topic ids, so a fixed hasher is safe.
    occupied: HashMap<PartitionKey, FollowedSlot, FixedState>,
    free: Vec<FollowedSlot>,
    /// Partitions to include in the next request, or to remove from the session.
    changed: Vec<FollowedSlot>,
    /// Partitions that are waiting for a backoff or a throttle to expire.
    delayed: Vec<FollowedSlot>,
    /// Partitions that were removed here but are still in the leader's session.
    forgotten: Vec<PartitionKey>,
    in_session: usize,
}

/// The limits for a fetch request.
#[derive(Clone, Copy, Debug)]
pub struct FetchLimits {
    pub partition_bytes_max: i32,
    /// Throttled partitions whose ISR does not include this broker are omitted until this time.
    pub throttled_until: Option<Monotonic>,
    pub node_id: NodeId,
}

impl FetchSession {
    pub fn follow(&mut self, handle: Arc<PartitionHandle>, epoch: LeaderEpoch) -> FollowedSlot {
        let key = (handle.topic_id, handle.name.partition);
        let (offset, last_epoch) = handle.view().fetch_position();
        let state = FollowerState::new(epoch, offset, last_epoch);
        let slot = *self.occupied.entry(key).or_insert_with(|| {
            self.free.pop().unwrap_or_else(|| {
                self.slots.push(None);
                FollowedSlot(self.slots.len() as u32 - 1)
            })
        });
        match &mut self.slots[slot.0 as usize] {
            Some(known) => (known.handle, known.state) = (handle, state),
            free => {
                let log_start = handle.log_start_offset();
                let (asked, in_session) = ((LeaderEpoch::NONE, Offset::NONE), false);
                *free = Some(Followed {
                    slot,
                    key,
                    handle,
                    state,
                    in_session,
                    asked,
                    requested_in: 0,
                    stored_log_start: log_start,
                    latest_log_start: log_start,
                });
            }
        }
        self.changed.push(slot);
        slot
    }

    pub fn forget(&mut self, key: PartitionKey) {
        let Some(slot) = self.occupied.remove(&key) else { return };
        self.free.push(slot);
        if self.slots[slot.0 as usize].take().is_some_and(|followed| followed.in_session) {
            self.in_session -= 1;
            self.forgotten.push(key);
        }
    }

    pub fn is_empty(&self) -> bool {
        self.occupied.is_empty()
    }

    pub fn get(&mut self, slot: FollowedSlot) -> Option<&mut Followed> {
        self.slots[slot.0 as usize].as_mut()
    }

    pub fn find(&mut self, key: &PartitionKey) -> Option<&mut Followed> {
        self.get(*self.occupied.get(key)?)
    }

    /// Returns a partition if the last response belongs to the latest request for it. If a newer request is in flight,
    /// possibly with another epoch, the response's error or records for the partition are stale.
    pub fn find_if_current(&mut self, key: &PartitionKey) -> Option<&mut Followed> {
        let responses = self.responses;
        self.find(key).filter(|followed| followed.requested_in <= responses)
    }

    /// Marks a partition for the next request because its position, log start offset or phase has changed.
    pub fn touch(&mut self, slot: FollowedSlot) {
        self.changed.push(slot);
    }

    /// As [`Self::touch`], for a partition that may have been forgotten.
    pub fn touch_key(&mut self, key: &PartitionKey) {
        self.changed.extend(self.occupied.get(key));
    }

    /// Records that a partition's log is synced up to `offset`.
    pub fn synced(&mut self, key: PartitionKey, offset: Offset) {
        if let Some(followed) = self.find(&key) {
            followed.state.synced(offset);
            self.touch_key(&key);
        }
    }

    pub fn log_start_stored(&mut self, key: PartitionKey, offset: Offset) {
        if let Some(followed) = self.find(&key) {
            followed.stored_log_start =
                offset.max(followed.stored_log_start).min(followed.handle.log_start_offset());
            self.touch_key(&key);
        }
    }

    /// Returns whether the next request would contain any change.
    pub fn has_news(&self, now: Monotonic) -> bool {
        !self.changed.is_empty()
            || !self.forgotten.is_empty()
            || self.next_due().is_some_and(|due| due <= now)
    }

    /// Returns when the earliest delayed partition is due.
    pub fn next_due(&self) -> Option<Monotonic> {
        self.delayed.iter().filter_map(|slot| at(&self.slots, *slot)).map(|it| it.state.delayed_until()).min()
    }

    /// Discards the session. The next request is a full fetch that opens a new one.
    pub fn reset(&mut self) {
        self.epoch = 0;
        self.opening = false;
        self.responses = self.requests;
        self.forgotten.clear();
        self.changed.clear();
        self.delayed.clear();
        self.in_session = 0;
        for followed in self.slots.iter_mut().flatten() {
            followed.in_session = false;
            self.changed.push(followed.slot);
        }
    }

    /// Returns the next request, or `None` if no partition is ready to be fetched.
    pub fn next_request(&mut self, now: Monotonic, limits: FetchLimits) -> Option<FetchRequest> {
        let due = |slot: &mut FollowedSlot| {
            at(&self.slots, *slot).is_none_or(|followed| followed.state.delayed_until() <= now)
        };
        self.changed.extend(self.delayed.extract_if(.., due));
        let mut topics: Vec<FetchTopic> = Vec::new();
        let mut changed = std::mem::take(&mut self.changed);
        let order = |Followed { key: (topic, index), .. }: &Followed| (u128::from_be_bytes(topic.0), *index);
        changed.sort_unstable_by_key(|slot| at(&self.slots, *slot).map(order));
        changed.dedup();
        for (place, &slot) in changed.iter().enumerate() {
            let Some(followed) = &mut self.slots[slot.0 as usize] else { continue };
            let key = followed.key;
            if let Some(until) = limits.throttled_until
                && followed.is_throttled(limits.node_id)
            {
                followed.state.hold(until);
            }
            if followed.state.is_ready(now) {
                if !std::mem::replace(&mut followed.in_session, true) {
                    self.in_session += 1;
                }
                let partition = followed.request(limits, self.requests + 1);
                match topics.last_mut() {
                    Some(last) if last.topic_id == key.0 => last.partitions.push(partition),
                    _ => {
                        let is_of_topic =
                            |next: &_| at(&self.slots, *next).is_some_and(|it| it.key.0 == key.0);
                        let mut partitions =
                            Vec::with_capacity(changed[place..].partition_point(is_of_topic));
                        partitions.push(partition);
                        topics.push(FetchTopic { topic: Str::EMPTY, topic_id: key.0, partitions });
                    }
                }
                continue;
            }
            if std::mem::replace(&mut followed.in_session, false) {
                self.in_session -= 1;
                self.forgotten.push(key);
            }
            if followed.state.phase() == Phase::Fetching {
                self.delayed.push(slot);
            }
        }
        changed.clear();
        self.changed = changed;
        if self.in_session == 0 {
            let is_syncing = |followed: &Followed| followed.state.phase() == Phase::Syncing;
            // Keep the session, because a syncing partition rejoins it shortly.
            if self.slots.iter().flatten().any(is_syncing) {
                return None;
            }
            self.epoch = 0;
            self.forgotten.clear();
            return None;
        }
        let mut request =
            FetchRequest { session_id: self.id, session_epoch: self.epoch, topics, ..Default::default() };
        self.requests += 1;
        self.opening = self.epoch == 0;
        if self.epoch > 0 {
            request.forgotten_topics_data = self.take_forgotten();
            self.epoch = if self.epoch == i32::MAX { 1 } else { self.epoch + 1 };
        }
        self.forgotten.clear();
        Some(request)
    }

    fn take_forgotten(&mut self) -> Vec<ForgottenTopic> {
        let mut topics: Vec<ForgottenTopic> = Vec::new();
        for (topic_id, partition) in self.forgotten.drain(..) {
            // A partition that has already rejoined the session is listed in the request's topics instead.
            let slot = self.occupied.get(&(topic_id, partition));
            if slot.and_then(|slot| at(&self.slots, *slot)).is_some_and(|known| known.in_session) {
                continue;
            }
            match topics.last_mut() {
                Some(last) if last.topic_id == topic_id => last.partitions.push(partition),
                _ => topics.push(ForgottenTopic {
                    topic_id,
                    partitions: vec![partition],
                    ..Default::default()
                }),
            }
        }
        topics
    }

    /// Returns whether the session is established, so that a request may be pipelined after one that is in flight.
    pub fn is_open(&self) -> bool {
        self.epoch > 0
    }

    /// Applies the top-level error code and session id of a response. An error resets the session and is returned.
    pub fn on_response(&mut self, error_code: i16, session_id: i32) -> Result<(), ErrorCode> {
        self.responses += 1;
        match ErrorCode::from_wire(error_code) {
            ErrorCode::None => {}
            code => {
                self.reset();
                return Err(code);
            }
        }
        if session_id == 0 {
            // The leader did not create a session, so every request must be a full fetch.
            self.reset();
        } else if std::mem::take(&mut self.opening) {
            (self.id, self.epoch) = (session_id, 1);
        }
        Ok(())
    }
}

fn at(slots: &[Option<Followed>], slot: FollowedSlot) -> Option<&Followed> {
    slots[slot.0 as usize].as_ref()
}

impl Followed {
    /// Returns whether the log start offset has changed since the last call.
    pub fn has_log_start_moved(&mut self) -> bool {
        std::mem::replace(&mut self.latest_log_start, self.handle.log_start_offset()) != self.latest_log_start
    }

    fn is_throttled(&self, node_id: NodeId) -> bool {
        self.handle.is_throttled(Side::Follower) && !self.handle.replicas.load().in_sync.contains(&node_id)
    }

    fn request(&mut self, limits: FetchLimits, number: u64) -> FetchPartition {
        self.requested_in = number;
        self.asked = (self.state.leader_epoch(), self.state.offset());
        FetchPartition {
            partition: self.handle.name.partition,
            current_leader_epoch: self.state.leader_epoch().0,
            fetch_offset: self.state.offset().0,
            last_fetched_epoch: self.state.last_epoch().0,
            log_start_offset: self.stored_log_start.min(self.latest_log_start).0,
            partition_max_bytes: limits.partition_bytes_max,
            ..Default::default()
        }
    }
}
