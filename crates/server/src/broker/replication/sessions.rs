//! The leader's side of follower fetch sessions.
//!
//! Tracks the partitions of each session and the offsets last sent for them. A partition that changes adds itself to
//! the [`ReadyList`] of each of its sessions. A fetch therefore reads only the changed partitions and those that it
//! names, regardless of the session's size. This module does not access logs; the Fetch handler reads them.
//!
//! A new high watermark is sent with the partition's next records. To deliver it when no records follow, the session
//! tracks the partitions whose follower may have a stale high watermark, and checks them together periodically.

use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use foldhash::fast::RandomState;
use hashbrown::HashMap;
use ottla_model::{ErrorCode, LeaderEpoch, Millis, NodeId};
use ottla_protocol::api::fetch::{FetchPartition, FetchRequest, FetchableTopicResponse, PartitionData};
use ottla_transport::Budget;
use parking_lot::{Mutex, MutexGuard};

use crate::broker::fetch_session::{SessionMemory, TopicKey, by_topic, targets_of};
use crate::broker::partition::PartitionHandle;
use crate::broker::partition::Slot;
use crate::broker::partition::{ReadyList, Subscription};

/// The idle time after which a follower's session is removed.
const IDLE_MAX_MS: i64 = 120_000;

/// How often a busy follower receives high watermarks that were not sent with records. An idle follower receives them
/// when its fetch times out.
const UNSETTLED_MS: i64 = 100;

/// The high watermark and log start offset of a partition for which nothing has been sent yet.
const NOT_SENT: (i64, i64) = (-1, -1);

/// The sessions of this broker's followers: one for each of their fetchers.
pub struct ReplicaSessions {
    sessions: Mutex<HashMap<i32, (Arc<ReplicaSession>, SessionMemory)>>,
    budget: Arc<Budget>,
    next_id: AtomicU64,
}

/// One follower's session.
pub struct ReplicaSession {
    pub replica: NodeId,
    pub ready: Arc<ReadyList>,
    state: Mutex<SessionState>,
}

/// The partitions and fetch state of a session.
pub struct SessionState {
    next_epoch: i32,
    last_used: Millis,
    by_topic_id: bool,
    partitions: Vec<Option<SessionPartition>>,
    places: HashMap<(TopicKey, i32), u32, RandomState>,
    /// The indexes of the empty entries of `partitions`.
    free: Vec<u32>,
    /// The index at which reading starts. It rotates so that no partition starves.
    first: u32,
    /// Whether the last response was large and contained all available data. If so, the next one waits until as much
    /// has accumulated again.
    pub collects: bool,
    /// Partitions whose high watermark has advanced, or may advance, past the value that the follower knows.
    unsettled: Vec<u32>,
    unsettled_due: Millis,
}

/// One partition of a session.
pub struct SessionPartition {
    pub topic: TopicKey,
    pub request: FetchPartition,
    sent: (i64, i64),
    is_unsettled: bool,
    /// The slot and leader epoch of the leader that has recorded the fetch position in `request`.
    pub noted_by: Option<(Slot, LeaderEpoch)>,
    subscription: Option<(Arc<PartitionHandle>, Arc<Subscription>)>,
}

/// One fetch of a session.
pub struct ReplicaFetch {
    pub session: Arc<ReplicaSession>,
    /// The session id for the response. If it is 0, the session ends with the response.
    session_id: i32,
    /// Whether the response includes all partitions instead of only the changed ones.
    full: bool,
    /// The partitions that the request named.
    pub named: Vec<u32>,
}

impl ReplicaSessions {
    /// Returns an empty cache. Session ids start at a value derived from `seed`, so that ids from before a restart are
    /// not accepted.
    pub fn new(seed: u64) -> Self {
        Self { sessions: Mutex::default(), budget: Budget::new(u64::MAX), next_id: AtomicU64::new(seed) }
    }

    /// Returns the memory budget of all sessions.
    pub fn budget(&self) -> &Budget {
        &self.budget
    }

    /// Limits the memory of all sessions. A full fetch that does not fit is served without a session, and a session
    /// that outgrows the limit ends with FETCH_SESSION_ID_NOT_FOUND.
    pub fn limited_to(self, bytes_max: u64) -> Self {
        Self { budget: Budget::new(bytes_max), ..self }
    }

    /// Opens or continues the session for a follower's fetch request.
    ///
    /// Errors: FETCH_SESSION_ID_NOT_FOUND, INVALID_FETCH_SESSION_EPOCH, FETCH_SESSION_TOPIC_ID_ERROR.
    pub fn begin(
        &self,
        replica: NodeId,
        request: FetchRequest,
        by_topic_id: bool,
        now: Millis,
    ) -> Result<ReplicaFetch, ErrorCode> {
        let (id, epoch) = (request.session_id, request.session_epoch);
        let covers_names = SessionMemory::covers_names(&request);
        if matches!(epoch, -1 | 0) {
            self.remove(id);
            let partitions = request.topics.iter().map(|topic| topic.partitions.len()).sum();
            let mut sessions = self.sessions.lock();
            let session = Arc::new(ReplicaSession::new(replica, by_topic_id, now));
            let mut session_id = 0;
            if epoch == 0
                && !request.topics.is_empty()
                && covers_names
                && let Some(memory) = SessionMemory::reserve(&self.budget, partitions)
            {
                session_id = self.next_id(&sessions);
                sessions.insert(session_id, (Arc::clone(&session), memory));
            }
            drop(sessions);
            let named = session.state.lock().change(request);
            return Ok(ReplicaFetch { session, session_id, full: true, named });
        }
        let found = self.sessions.lock().get(&id).map(|(session, _)| Arc::clone(session));
        let session =
            found.filter(|session| session.replica == replica).ok_or(ErrorCode::FetchSessionIdNotFound)?;
        let mut state = session.state.lock();
        if epoch != state.next_epoch {
            return Err(ErrorCode::InvalidFetchSessionEpoch);
        }
        if by_topic_id != state.by_topic_id {
            return Err(ErrorCode::FetchSessionTopicIdError);
        }
        let before = state.partitions.len();
        state.next_epoch = if epoch == i32::MAX { 1 } else { epoch + 1 };
        state.last_used = now;
        let named = state.change(request);
        session.ready.record_fetch(now);
        let after = state.partitions.len();
        drop(state);
        let grow = || self.sessions.lock().get_mut(&id).is_some_and(|(_, memory)| memory.grow_to(after));
        if !covers_names || (after > before && !grow()) {
            self.remove(id);
            return Err(ErrorCode::FetchSessionIdNotFound);
        }
        Ok(ReplicaFetch { session, session_id: id, full: false, named })
    }

    /// Removes a session, and drops it after unlocking the table.
    fn remove(&self, id: i32) {
        let removed = self.sessions.lock().remove(&id);
        drop(removed);
    }

    /// Removes the sessions of followers that have stopped fetching. Called periodically.
    pub fn forget_idle(&self, now: Millis) {
        // A locked session is in use.
        let is_used = |session: &ReplicaSession| {
            session.state.try_lock().is_none_or(|state| now - state.last_used <= IDLE_MAX_MS)
        };
        self.sessions.lock().retain(|_, (session, _)| is_used(session));
    }

    fn next_id(&self, sessions: &HashMap<i32, (Arc<ReplicaSession>, SessionMemory)>) -> i32 {
        loop {
            let id = (self.next_id.fetch_add(1, Ordering::Relaxed) & 0x7fff_ffff) as i32;
            if id != 0 && !sessions.contains_key(&id) {
                return id;
            }
        }
    }
}

impl ReplicaSession {
    fn new(replica: NodeId, by_topic_id: bool, now: Millis) -> Self {
        let state = SessionState {
            next_epoch: 1,
            last_used: now,
            by_topic_id,
            partitions: Vec::new(),
            places: HashMap::default(),
            free: Vec::new(),
            first: 0,
            collects: false,
            unsettled: Vec::new(),
            unsettled_due: now,
        };
        Self { replica, ready: Arc::new(ReadyList::new(replica, now)), state: Mutex::new(state) }
    }

    pub fn lock(&self) -> MutexGuard<'_, SessionState> {
        self.state.lock()
    }
}

impl Drop for ReplicaSession {
    fn drop(&mut self) {
        self.state.get_mut().partitions.iter_mut().flatten().for_each(SessionPartition::unsubscribe);
    }
}

impl SessionState {
    /// Applies the partitions that a request adds, updates and removes. Returns the indexes of the partitions that it
    /// names.
    fn change(&mut self, request: FetchRequest) -> Vec<u32> {
        for topic in &request.forgotten_topics_data {
            let key = TopicKey { id: topic.topic_id, name: topic.topic.clone() };
            for index in &topic.partitions {
                if let Some(place) = self.places.remove(&(key.clone(), *index))
                    && let Some(mut forgotten) = self.partitions[place as usize].take()
                {
                    forgotten.unsubscribe();
                    self.free.push(place);
                }
            }
        }
        let mut named = Vec::new();
        for target in targets_of(request) {
            let key = (target.topic, target.request.partition);
            let place = match self.places.get(&key) {
                Some(place) => *place,
                None => {
                    let place = self.free.pop().unwrap_or_else(|| {
                        self.partitions.push(None);
                        self.partitions.len() as u32 - 1
                    });
                    self.places.insert(key.clone(), place);
                    place
                }
            };
            match &mut self.partitions[place as usize] {
                // The follower may discard responses to earlier requests, so the offsets must be sent again.
                Some(known) => (known.request, known.noted_by, known.sent) = (target.request, None, NOT_SENT),
                empty => {
                    *empty = Some(SessionPartition {
                        topic: key.0,
                        request: target.request,
                        sent: NOT_SENT,
                        is_unsettled: false,
                        noted_by: None,
                        subscription: None,
                    });
                }
            }
            named.push(place);
        }
        named
    }

    pub fn partition(&mut self, place: u32) -> Option<&mut SessionPartition> {
        self.partitions.get_mut(place as usize)?.as_mut()
    }

    /// Marks a partition to be returned by the next [`Self::take_unsettled`].
    pub fn unsettle(&mut self, place: u32) {
        if self.partition(place).is_some_and(|partition| !mem::replace(&mut partition.is_unsettled, true)) {
            self.unsettled.push(place);
        }
    }

    /// Returns whether [`Self::take_unsettled`] is due.
    pub fn are_unsettled_due(&self, now: Millis) -> bool {
        now >= self.unsettled_due
    }

    /// Adds to `places` the partitions whose follower may have a stale high watermark.
    pub fn take_unsettled(&mut self, now: Millis, places: &mut Vec<u32>) {
        self.unsettled_due = now + UNSETTLED_MS;
        for place in self.unsettled.drain(..) {
            if let Some(partition) = &mut self.partitions[place as usize] {
                partition.is_unsettled = false;
                places.push(place);
            }
        }
    }

    /// Sorts `places` into reading order and removes duplicates.
    pub fn order(&self, places: &mut Vec<u32>) {
        places.sort_unstable();
        places.dedup();
        let first = places.partition_point(|place| *place < self.first);
        places.rotate_left(first);
    }

    /// Sets the index at which the next read starts.
    pub fn begin_at(&mut self, place: u32) {
        self.first = place;
    }
}

impl SessionPartition {
    /// Subscribes to the partition. It stays off the ready list until its next change.
    pub fn watch(&mut self, handle: &Arc<PartitionHandle>, ready: &Arc<ReadyList>, place: u32) {
        match &self.subscription {
            Some((known, subscription)) if Arc::ptr_eq(known, handle) => subscription.unlist(),
            _ => {
                self.unsubscribe();
                let subscription = handle.followers.subscribe(ready, place);
                self.subscription = Some((Arc::clone(handle), subscription));
            }
        }
    }

    /// Returns whether this entry is subscribed to changes of `handle`.
    pub fn watches(&self, handle: &Arc<PartitionHandle>) -> bool {
        self.subscription.as_ref().is_some_and(|(known, _)| Arc::ptr_eq(known, handle))
    }

    /// Keeps the partition on the ready list for the next fetch.
    pub fn keep(&self) {
        if let Some((_, subscription)) = &self.subscription {
            subscription.keep();
        }
    }

    fn unsubscribe(&mut self) {
        if let Some((handle, subscription)) = self.subscription.take() {
            handle.followers.unsubscribe(&subscription);
        }
    }

    /// Records the offsets that are sent to the follower. Returns whether `data` contains anything new.
    fn remember(&mut self, data: &PartitionData) -> bool {
        let failed = data.error_code != ErrorCode::None.code();
        let sent = (if failed { -1 } else { data.high_watermark }, data.log_start_offset);
        let known = mem::replace(&mut self.sent, sent);
        failed
            || known != sent
            || data.records.as_ref().is_some_and(|records| !records.is_empty())
            || data.diverging_epoch != Default::default()
    }
}

impl ReplicaFetch {
    /// Returns the session id and the topics for the response. An incremental response omits unchanged partitions.
    pub fn finish(self, read: Vec<(u32, PartitionData)>) -> (i32, Vec<FetchableTopicResponse>) {
        let mut state = self.session.state.lock();
        let full = self.full;
        let sent = read.into_iter().filter_map(|(place, data)| {
            let partition = state.partition(place)?;
            let changed = partition.remember(&data);
            (changed || full).then(|| (partition.topic.clone(), data))
        });
        (self.session_id, by_topic(sent))
    }
}

#[cfg(test)]
mod tests {
    use ottla_commit_log::SimDisk;
    use ottla_model::{BrokerEpoch, Offset, PartitionEpoch};
    use ottla_protocol::api::fetch::{FetchTopic, ForgottenTopic};
    use ottla_record::ValidBatch;
    use ottla_replication::{FollowerFetch, Registration};

    use super::*;
    use crate::broker::partition::tests::{durable_partition, registration, stamped};
    use crate::broker::partition::{Acks, Completion, Partition, ProduceTicket, StagedAppend};

    /// Follower 2 opens a session at the log end at time 1,000, and then `continues` it. A record is appended at time
    /// 100,000. Returns whether the ISR check right after it removes the follower.
    async fn follower_is_removed(continues: fn(&ReplicaSessions, i32)) -> bool {
        let (shard, slot) = durable_partition(&SimDisk::new()).await;
        let run = move |partition: &mut Partition| {
            let (replica, opened, appended) = (NodeId(2), Millis(1_000), Millis(100_000));
            let replicas = vec![NodeId(1), replica];
            partition
                .apply(&Registration { isr: replicas.clone(), replicas, ..registration(NodeId(1)) }, opened);
            let sessions = ReplicaSessions::new(1);
            let topics = vec![FetchTopic { partitions: vec![Default::default()], ..Default::default() }];
            let request = FetchRequest { session_epoch: 0, topics, ..Default::default() };
            let ReplicaFetch { session, session_id, .. } =
                sessions.begin(replica, request, true, opened).unwrap();
            session.lock().partition(0).unwrap().watch(&partition.handle, &session.ready, 0);
            drop(session);
            let (offset, broker_epoch) = (Offset::ZERO, BrokerEpoch::NONE);
            partition.fetched(FollowerFetch { replica, broker_epoch, offset, log_start: offset }, opened);
            continues(&sessions, session_id);
            let completion =
                Completion::Produce { ticket: ProduceTicket::new(1, None, Arc::default()), index: 0 };
            let batch = ValidBatch::trusted(stamped(0, 0));
            partition
                .stage(StagedAppend { batch, acks: Acks::None, deadline: Millis::MAX, completion }, appended);
            partition.write_staged(appended);
            partition.check_followers(appended + 1);
            !partition.is_settled(PartitionEpoch(0))
        };
        shard.run(move |state| run(state.partition(slot).unwrap())).await
    }

    /// Sends an incremental fetch that names no partition, and removes the partitions `forgotten` from the session.
    fn fetch(
        sessions: &ReplicaSessions,
        (session_id, session_epoch): (i32, i32),
        forgotten: &[i32],
        now: i64,
    ) {
        let forgotten_topics_data =
            vec![ForgottenTopic { partitions: forgotten.to_vec(), ..Default::default() }];
        let request = FetchRequest { session_id, session_epoch, forgotten_topics_data, ..Default::default() };
        sessions.begin(NodeId(2), request, true, Millis(now)).unwrap();
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn follower_that_hung_while_idle_leaves_the_isr_at_the_first_check_after_an_append() {
        assert!(follower_is_removed(|sessions, id| fetch(sessions, (id, 1), &[], 70_000)).await);
        assert!(!follower_is_removed(|sessions, id| fetch(sessions, (id, 1), &[], 70_001)).await);
    }

    /// A follower drops a partition from its session while it syncs it, and replaces its session when it reconnects.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn session_counts_for_a_partition_until_the_partition_leaves_it() {
        let left_recently = |sessions: &ReplicaSessions, id| {
            fetch(sessions, (id, 1), &[], 99_000);
            fetch(sessions, (id, 2), &[0], 99_500);
        };
        let closed_recently = |sessions: &ReplicaSessions, id| {
            fetch(sessions, (id, 1), &[], 99_000);
            fetch(sessions, (id, -1), &[], 99_500);
        };
        let left_long_ago = |sessions: &ReplicaSessions, id| {
            fetch(sessions, (id, 1), &[0], 2_000);
            fetch(sessions, (id, 2), &[], 99_500);
        };
        assert!(!follower_is_removed(left_recently).await);
        assert!(!follower_is_removed(closed_recently).await);
        assert!(follower_is_removed(left_long_ago).await);
    }

    #[test]
    fn idle_follower_session_is_removed() {
        let sessions = ReplicaSessions::new(1);
        let request = |session_id, session_epoch| FetchRequest {
            session_id,
            session_epoch,
            topics: vec![Default::default()],
            ..Default::default()
        };
        let begin = |id, epoch, now| sessions.begin(NodeId(2), request(id, epoch), true, Millis(now));
        let id = begin(0, 0, 0).unwrap().session_id;
        sessions.forget_idle(Millis(IDLE_MAX_MS));
        begin(id, 1, IDLE_MAX_MS).unwrap();
        sessions.forget_idle(Millis(2 * IDLE_MAX_MS));
        begin(id, 2, 2 * IDLE_MAX_MS).unwrap();
        sessions.forget_idle(Millis(3 * IDLE_MAX_MS + 1));
        assert_eq!(begin(id, 3, 0).err(), Some(ErrorCode::FetchSessionIdNotFound));
    }
}
