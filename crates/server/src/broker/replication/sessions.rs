//! Fetch sessions of followers, on their leader.
//!
//! Owns what each session fetches and what it was told. A partition that changes puts itself on its sessions' lists
//! ([`ReadyList`]), so a fetch looks at what changed and at what it names, however many partitions the session
//! has. Knows nothing of logs; what a partition has is read by `api/replica_fetch`.
//!
//! A high watermark goes with the partition's next records. So that it also gets there without any, the session keeps
//! the partitions whose follower may not know the last one, and they are looked at together from time to time.

use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use foldhash::fast::RandomState;
use hashbrown::HashMap;
use ottla_model::{ErrorCode, LeaderEpoch, Millis, NodeId};
use ottla_protocol::api::fetch::{FetchPartition, FetchRequest, FetchableTopicResponse, PartitionData};
use parking_lot::{Mutex, MutexGuard};

use crate::broker::fetch_session::{TopicKey, by_topic, targets_of};
use crate::broker::partition::PartitionHandle;
use crate::broker::partition::Slot;
use crate::broker::partition::{ReadyList, Subscription};

/// A session of a follower that has gone is forgotten after this.
const IDLE_MAX_MS: i64 = 120_000;

/// How often a busy follower is told high watermarks that no records have brought. An idle one hears of them when its
/// fetch has waited to the end.
const UNSETTLED_MS: i64 = 100;

/// High watermark and log start of which nothing was said.
const UNTOLD: (i64, i64) = (-1, -1);

/// The sessions of this broker's followers: one for each of their fetchers.
pub struct ReplicaSessions {
    sessions: Mutex<HashMap<i32, Arc<ReplicaSession>>>,
    next_id: AtomicU64,
}

/// One follower's session.
pub struct ReplicaSession {
    pub replica: NodeId,
    pub ready: Arc<ReadyList>,
    state: Mutex<SessionState>,
}

/// What a session fetches.
pub struct SessionState {
    next_epoch: i32,
    last_used: Millis,
    by_topic_id: bool,
    partitions: Vec<Option<SessionPartition>>,
    places: HashMap<(TopicKey, i32), u32, RandomState>,
    /// Where reading begins, so that none starves.
    first: u32,
    /// The last answer brought much, and all there was: the next one waits until there is as much again.
    pub collects: bool,
    /// Partitions whose high watermark may move, or have moved, beyond what the follower knows.
    unsettled: Vec<u32>,
    unsettled_due: Millis,
}

/// One partition of a session.
pub struct SessionPartition {
    pub topic: TopicKey,
    pub request: FetchPartition,
    told: (i64, i64),
    is_unsettled: bool,
    /// Which leader knows what the follower has, as the request says: the partition's slot, and its epoch.
    pub noted_by: Option<(Slot, LeaderEpoch)>,
    subscription: Option<(Arc<PartitionHandle>, Arc<Subscription>)>,
}

/// One fetch of a session.
pub struct ReplicaFetch {
    pub session: Arc<ReplicaSession>,
    /// To be answered; 0: the session ends with the answer.
    session_id: i32,
    /// Everything is told, not only changes.
    full: bool,
    /// The partitions that the request named.
    pub named: Vec<u32>,
}

impl ReplicaSessions {
    /// Sessions whose ids start at a place given by `seed`, so that those of an earlier run are not honoured.
    pub fn new(seed: u64) -> Self {
        Self { sessions: Mutex::default(), next_id: AtomicU64::new(seed) }
    }

    /// Takes a follower's request up.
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
        if matches!(epoch, -1 | 0) {
            let mut sessions = self.sessions.lock();
            sessions.remove(&id);
            let session = Arc::new(ReplicaSession::new(replica, by_topic_id, now));
            let mut session_id = 0;
            if epoch == 0 && !request.topics.is_empty() {
                session_id = self.next_id(&sessions);
                sessions.insert(session_id, Arc::clone(&session));
            }
            drop(sessions);
            let named = session.state.lock().change(request);
            return Ok(ReplicaFetch { session, session_id, full: true, named });
        }
        let found = self.sessions.lock().get(&id).filter(|session| session.replica == replica).cloned();
        let session = found.ok_or(ErrorCode::FetchSessionIdNotFound)?;
        let mut state = session.state.lock();
        if epoch != state.next_epoch {
            return Err(ErrorCode::InvalidFetchSessionEpoch);
        }
        if by_topic_id != state.by_topic_id {
            return Err(ErrorCode::FetchSessionTopicIdError);
        }
        state.next_epoch = if epoch == i32::MAX { 1 } else { epoch + 1 };
        state.last_used = now;
        let named = state.change(request);
        drop(state);
        Ok(ReplicaFetch { session, session_id: id, full: false, named })
    }

    /// Forgets the sessions of followers that have gone. Called from time to time.
    pub fn forget_idle(&self, now: Millis) {
        // One that is locked is in use.
        let is_used = |session: &ReplicaSession| {
            session.state.try_lock().is_none_or(|state| now - state.last_used <= IDLE_MAX_MS)
        };
        self.sessions.lock().retain(|_, session| is_used(session));
    }

    fn next_id(&self, sessions: &HashMap<i32, Arc<ReplicaSession>>) -> i32 {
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
            first: 0,
            collects: false,
            unsettled: Vec::new(),
            unsettled_due: now,
        };
        Self { replica, ready: Arc::default(), state: Mutex::new(state) }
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
    /// Takes over what a request adds, changes and takes away; the places of what it names.
    fn change(&mut self, request: FetchRequest) -> Vec<u32> {
        for topic in &request.forgotten_topics_data {
            let key = TopicKey { id: topic.topic_id, name: topic.topic.clone() };
            for index in &topic.partitions {
                if let Some(place) = self.places.remove(&(key.clone(), *index))
                    && let Some(mut forgotten) = self.partitions[place as usize].take()
                {
                    forgotten.unsubscribe();
                }
            }
        }
        let mut named = Vec::new();
        for target in targets_of(request) {
            let key = (target.topic, target.request.partition);
            let place = match self.places.get(&key) {
                Some(place) => *place,
                None => {
                    if self.places.len() == self.partitions.len() {
                        self.partitions.push(None);
                    }
                    let free = self.partitions.iter().rposition(Option::is_none);
                    let place = free.expect("invariant: every partition has its place");
                    self.places.insert(key.clone(), place as u32);
                    place as u32
                }
            };
            match &mut self.partitions[place as usize] {
                // Answers that come before it are not about this: the follower may pass them over.
                Some(known) => (known.request, known.noted_by, known.told) = (target.request, None, UNTOLD),
                empty => {
                    *empty = Some(SessionPartition {
                        topic: key.0,
                        request: target.request,
                        told: UNTOLD,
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

    /// Has a partition looked at with the next [`Self::take_unsettled`].
    pub fn unsettle(&mut self, place: u32) {
        if self.partition(place).is_some_and(|partition| !mem::replace(&mut partition.is_unsettled, true)) {
            self.unsettled.push(place);
        }
    }

    /// Whether it is time for [`Self::take_unsettled`].
    pub fn are_unsettled_due(&self, now: Millis) -> bool {
        now >= self.unsettled_due
    }

    /// Adds to `places` the partitions whose follower may not know their high watermark.
    pub fn take_unsettled(&mut self, now: Millis, places: &mut Vec<u32>) {
        self.unsettled_due = now + UNSETTLED_MS;
        for place in self.unsettled.drain(..) {
            if let Some(partition) = &mut self.partitions[place as usize] {
                partition.is_unsettled = false;
                places.push(place);
            }
        }
    }

    /// Brings places into the order in which they are read, each once.
    pub fn order(&self, places: &mut Vec<u32>) {
        places.sort_unstable();
        places.dedup();
        let first = places.partition_point(|place| *place < self.first);
        places.rotate_left(first);
    }

    /// Where reading begins next time.
    pub fn begin_at(&mut self, place: u32) {
        self.first = place;
    }
}

impl SessionPartition {
    /// Looks at the partition from now on: it is on the list when it changes, and not before.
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

    /// Whether it is on the list when `handle` changes.
    pub fn watches(&self, handle: &Arc<PartitionHandle>) -> bool {
        self.subscription.as_ref().is_some_and(|(known, _)| Arc::ptr_eq(known, handle))
    }

    /// To be looked at again with the next fetch.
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

    /// Notes what the follower is told; whether that is news.
    fn remember(&mut self, data: &PartitionData) -> bool {
        let failed = data.error_code != ErrorCode::None.code();
        let told = (if failed { -1 } else { data.high_watermark }, data.log_start_offset);
        let known = mem::replace(&mut self.told, told);
        failed
            || known != told
            || data.records.as_ref().is_some_and(|records| !records.is_empty())
            || data.diverging_epoch != Default::default()
    }
}

impl ReplicaFetch {
    /// What is told of what was read.
    pub fn finish(self, read: Vec<(u32, PartitionData)>) -> (i32, Vec<FetchableTopicResponse>) {
        let mut state = self.session.state.lock();
        let full = self.full;
        let told = read.into_iter().filter_map(|(place, data)| {
            let partition = state.partition(place)?;
            let news = partition.remember(&data);
            (news || full).then(|| (partition.topic.clone(), data))
        });
        (self.session_id, by_topic(told))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_session_of_a_follower_that_has_gone_is_forgotten() {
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
