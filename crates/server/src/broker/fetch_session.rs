//! Incremental fetch sessions (KIP-227). The broker caches the partitions that a client fetches, so that requests and
//! responses contain only changes.
//!
//! Owns the sessions of this broker, bounded by `max.incremental.fetch.session.cache.slots` and by a memory budget for
//! their partitions. A fetch that does not fit is served without a session. This module does not access logs: it turns
//! a request into a list of partitions to read, and filters the results.
//!
//! Every fetch locks the table of sessions, so no session is built, dropped or waited for while the table is locked.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use ottla_model::{ErrorCode, Millis, Uuid};
use ottla_protocol::Str;
use ottla_protocol::api::fetch::{FetchPartition, FetchRequest, FetchableTopicResponse, PartitionData};
use ottla_runtime::random;
use ottla_transport::{Budget, Charge};
use parking_lot::Mutex;

/// The idle time after which a session may be evicted for a new one.
const IDLE_BEFORE_EVICTION_MS: i64 = 120_000;
/// The first Fetch version that identifies topics by id.
const TOPIC_ID_VERSION: i16 = 13;
/// The estimated memory of a partition in a session. An empty session costs as much as two partitions.
const PARTITION_BYTES: usize = 512;
/// The longest valid topic name. The estimate does not cover longer names, so a session cannot have them.
const TOPIC_NAME_BYTES_MAX: usize = 249;
/// The most partitions of a session that a network thread reads.
const SMALL_SESSION_PARTITIONS_MAX: usize = 2_000;

/// A topic as the request named it: by id (v13 and later, name empty) or by name (id zero).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct TopicKey {
    pub id: Uuid,
    pub name: Str,
}

/// One partition to read.
#[derive(Clone, Debug)]
pub struct FetchTarget {
    pub topic: TopicKey,
    pub request: FetchPartition,
}

/// The partitions to read for one request, and the session that the response belongs to.
#[derive(Debug)]
pub struct FetchPlan {
    pub targets: Vec<FetchTarget>,
    kind: Kind,
}

#[derive(Debug)]
enum Kind {
    Sessionless,
    Created(SessionId),
    Incremental(SessionId, Arc<Mutex<Session>>),
}

type SessionId = i32;
type PartitionKey = (TopicKey, i32);
type CachedSession = (Arc<Mutex<Session>>, SessionMemory);

#[derive(Debug)]
struct Session {
    by_topic_id: bool,
    next_epoch: i32,
    last_used: Millis,
    partitions: HashMap<PartitionKey, SessionPartition>,
    /// The reading order. Partitions that returned records move to the end, so that no partition starves.
    order: BTreeMap<u64, PartitionKey>,
    next_position: u64,
}

#[derive(Debug)]
struct SessionPartition {
    position: u64,
    request: FetchPartition,
    high_watermark: i64,
    log_start_offset: i64,
}

/// The charge for a session of a consumer or a follower. It never shrinks, because the session's tables do not.
#[derive(Debug)]
pub struct SessionMemory {
    charge: Charge,
    partitions: usize,
}

impl SessionMemory {
    /// Returns a charge for a new session, or `None` if the budget does not have that much left.
    pub fn reserve(budget: &Arc<Budget>, partitions: usize) -> Option<Self> {
        let mut memory = Self { charge: budget.empty_charge(), partitions: 0 };
        memory.grow_to(partitions).then_some(memory)
    }

    /// Raises the charge to this many partitions. Returns whether the budget allows it.
    pub fn grow_to(&mut self, partitions: usize) -> bool {
        self.partitions = self.partitions.max(partitions);
        self.charge.try_grow_to((partitions + 2) * PARTITION_BYTES)
    }

    /// Returns whether the charge per partition covers the topic names of a request.
    pub fn covers_names(request: &FetchRequest) -> bool {
        request.topics.iter().all(|topic| topic.topic.len() <= TOPIC_NAME_BYTES_MAX)
    }
}

/// The sessions of all consumers of a broker.
#[derive(Debug)]
pub struct FetchSessions {
    slots_max: usize,
    budget: Arc<Budget>,
    sessions: Mutex<HashMap<SessionId, CachedSession>>,
    /// Whether any session has ever been large. Until then, a fetch does not look up the size of its session.
    has_large: AtomicBool,
    next_id: AtomicU64,
    has_random_ids: bool,
}

impl FetchSessions {
    /// Returns an empty cache. Session ids start at a value derived from `seed`, so that ids from before a restart are
    /// not accepted.
    pub fn new(slots_max: usize, bytes_max: u64, seed: u64) -> Self {
        Self {
            slots_max,
            budget: Budget::new(bytes_max),
            sessions: Mutex::default(),
            has_large: AtomicBool::new(false),
            next_id: AtomicU64::new(seed),
            has_random_ids: false,
        }
    }

    /// Makes session ids unpredictable. Any client that knows the id of a session can read its topic names and end it.
    pub fn with_random_ids(self) -> Self {
        Self { has_random_ids: true, ..self }
    }

    /// Returns the number of sessions, and their limit.
    pub fn slot_usage(&self) -> (usize, usize) {
        (self.sessions.lock().len(), self.slots_max)
    }

    /// Returns the memory budget of all sessions.
    pub fn budget(&self) -> &Budget {
        &self.budget
    }

    /// Returns the most partitions that a session has had if they are too many for a network thread, and otherwise 0.
    pub fn partitions_if_large(&self, id: SessionId) -> usize {
        if !self.has_large.load(Ordering::Relaxed) {
            return 0;
        }
        let partitions = self.sessions.lock().get(&id).map(|(_, memory)| memory.partitions);
        partitions.filter(|count| *count > SMALL_SESSION_PARTITIONS_MAX).unwrap_or(0)
    }

    fn note_size(&self, partitions: usize) {
        if partitions > SMALL_SESSION_PARTITIONS_MAX {
            self.has_large.store(true, Ordering::Relaxed);
        }
    }

    fn get(&self, id: SessionId) -> Option<Arc<Mutex<Session>>> {
        self.sessions.lock().get(&id).map(|(session, _)| Arc::clone(session))
    }

    fn remove(&self, id: SessionId) {
        let removed = self.sessions.lock().remove(&id);
        drop(removed);
    }

    /// Returns the partitions to read for a request.
    ///
    /// Errors: FETCH_SESSION_ID_NOT_FOUND, INVALID_FETCH_SESSION_EPOCH, FETCH_SESSION_TOPIC_ID_ERROR. The response then
    /// contains only the error code. A session that outgrows the budget ends with the first of these.
    pub fn plan(&self, request: FetchRequest, version: i16, now: Millis) -> Result<FetchPlan, ErrorCode> {
        let by_topic_id = version >= TOPIC_ID_VERSION;
        match (request.session_id, request.session_epoch) {
            (id, epoch @ (-1 | 0)) => {
                if id != 0 {
                    self.remove(id);
                }
                let wants_session = epoch == 0 && SessionMemory::covers_names(&request);
                let targets = targets_of(request);
                let kind = match wants_session && !targets.is_empty() {
                    true => self.create(by_topic_id, &targets, now).map_or(Kind::Sessionless, Kind::Created),
                    false => Kind::Sessionless,
                };
                Ok(FetchPlan { targets, kind })
            }
            (id, epoch) => self.continue_session(id, epoch, by_topic_id, request, now),
        }
    }

    fn continue_session(
        &self,
        id: SessionId,
        epoch: i32,
        by_topic_id: bool,
        request: FetchRequest,
        now: Millis,
    ) -> Result<FetchPlan, ErrorCode> {
        let session = self.get(id).ok_or(ErrorCode::FetchSessionIdNotFound)?;
        let mut state = session.lock();
        if epoch != state.next_epoch {
            return Err(ErrorCode::InvalidFetchSessionEpoch);
        }
        if by_topic_id != state.by_topic_id {
            return Err(ErrorCode::FetchSessionTopicIdError);
        }
        state.next_epoch = if epoch == i32::MAX { 1 } else { epoch + 1 };
        state.last_used = now;
        let (before, covers_names) = (state.partitions.len(), SessionMemory::covers_names(&request));
        for forgotten in &request.forgotten_topics_data {
            for partition in &forgotten.partitions {
                state.forget(&(
                    TopicKey { id: forgotten.topic_id, name: forgotten.topic.clone() },
                    *partition,
                ));
            }
        }
        for target in targets_of(request) {
            state.update(target);
        }
        let after = state.partitions.len();
        if !covers_names || (after > before && !self.grow(id, after)) {
            self.remove(id);
            return Err(ErrorCode::FetchSessionIdNotFound);
        }
        if after == 0 {
            self.remove(id);
            return Ok(FetchPlan { targets: Vec::new(), kind: Kind::Sessionless });
        }
        let targets = state.targets();
        drop(state);
        Ok(FetchPlan { targets, kind: Kind::Incremental(id, session) })
    }

    fn grow(&self, id: SessionId, partitions: usize) -> bool {
        self.note_size(partitions);
        self.sessions.lock().get_mut(&id).is_some_and(|(_, memory)| memory.grow_to(partitions))
    }

    /// Evicts idle sessions, the oldest first, until there are a slot and memory for a new one.
    fn make_room(&self, partitions: usize, now: Millis) -> Option<SessionMemory> {
        loop {
            let sessions = self.sessions.lock();
            if sessions.len() < self.slots_max
                && let Some(memory) = SessionMemory::reserve(&self.budget, partitions)
            {
                return Some(memory);
            }
            // A locked session is in use.
            let unused =
                sessions.iter().filter_map(|(id, (session, _))| Some((session.try_lock()?.last_used, *id)));
            let (_, idle) =
                unused.min().filter(|(last_used, _)| now - *last_used > IDLE_BEFORE_EVICTION_MS)?;
            drop(sessions);
            self.remove(idle);
        }
    }

    fn create(&self, by_topic_id: bool, targets: &[FetchTarget], now: Millis) -> Option<SessionId> {
        let memory = self.make_room(targets.len(), now)?;
        self.note_size(targets.len());
        let mut session = Session {
            by_topic_id,
            next_epoch: 1,
            last_used: now,
            partitions: HashMap::with_capacity(targets.len()),
            order: BTreeMap::new(),
            next_position: 0,
        };
        for target in targets {
            session.update(target.clone());
        }
        let mut sessions = self.sessions.lock();
        // Another thread may have taken the slot.
        if sessions.len() >= self.slots_max {
            return None;
        }
        let id = loop {
            let next = if self.has_random_ids {
                random::u64()
            } else {
                self.next_id.fetch_add(1, Ordering::Relaxed)
            };
            let id = (next & 0x7fff_ffff) as SessionId;
            if id != 0 && !sessions.contains_key(&id) {
                break id;
            }
        };
        sessions.insert(id, (Arc::new(Mutex::new(session)), memory));
        Some(id)
    }

    /// Returns the session id for a response without partitions. The consumer does not learn of a new session.
    pub fn abandon(&self, plan: FetchPlan) -> SessionId {
        match plan.kind {
            Kind::Sessionless => 0,
            Kind::Created(id) => {
                self.remove(id);
                0
            }
            Kind::Incremental(id, _) => id,
        }
    }

    /// Returns the session id and the topics for the response. An incremental response omits unchanged partitions.
    pub fn finish(
        &self,
        plan: FetchPlan,
        read: Vec<PartitionData>,
    ) -> (SessionId, Vec<FetchableTopicResponse>) {
        let FetchPlan { targets, kind } = plan;
        let read = targets.into_iter().zip(read);
        match kind {
            Kind::Sessionless => (0, by_topic(read.map(|(target, data)| (target.topic, data)))),
            Kind::Created(id) => {
                let session = self.get(id);
                let mut session = session.as_ref().map(|session| session.lock());
                let all = read.map(|(target, data)| {
                    if let Some(session) = &mut session {
                        session.remember(&target, &data);
                    }
                    (target.topic, data)
                });
                (id, by_topic(all))
            }
            Kind::Incremental(id, session) => {
                let mut session = session.lock();
                let changed = read.filter_map(|(target, data)| {
                    session.remember(&target, &data).then_some((target.topic, data))
                });
                (id, by_topic(changed))
            }
        }
    }
}

impl Session {
    fn update(&mut self, target: FetchTarget) {
        let key = (target.topic, target.request.partition);
        match self.partitions.get_mut(&key) {
            Some(known) => known.request = target.request,
            None => {
                let position = self.next_position;
                self.next_position += 1;
                self.order.insert(position, key.clone());
                let partition = SessionPartition {
                    position,
                    request: target.request,
                    high_watermark: -1,
                    log_start_offset: -1,
                };
                self.partitions.insert(key, partition);
            }
        }
    }

    fn forget(&mut self, key: &PartitionKey) {
        if let Some(partition) = self.partitions.remove(key) {
            self.order.remove(&partition.position);
        }
    }

    fn targets(&self) -> Vec<FetchTarget> {
        self.order
            .values()
            .map(|key| FetchTarget { topic: key.0.clone(), request: self.partitions[key].request.clone() })
            .collect()
    }

    /// Records the offsets that are sent to the client. Returns whether the response must include the partition.
    fn remember(&mut self, target: &FetchTarget, data: &PartitionData) -> bool {
        let key = (target.topic.clone(), data.partition_index);
        let Some(partition) = self.partitions.get_mut(&key) else { return true };
        let has_records = data.records.as_ref().is_some_and(|records| !records.is_empty());
        let failed = data.error_code != ErrorCode::None.code();
        let changed = has_records
            || failed
            || data.preferred_read_replica >= 0
            || data.diverging_epoch != Default::default()
            || partition.high_watermark != data.high_watermark
            || partition.log_start_offset != data.log_start_offset;
        // Reset the high watermark on an error, so that the recovery is also reported as a change.
        partition.high_watermark = if failed { -1 } else { data.high_watermark };
        partition.log_start_offset = data.log_start_offset;
        if has_records {
            let position = self.next_position;
            self.next_position += 1;
            let previous = std::mem::replace(&mut partition.position, position);
            self.order.remove(&previous);
            self.order.insert(position, key);
        }
        changed
    }
}

/// Returns the partitions that a request names, detached from the request buffer because sessions retain them. If a
/// partition is listed twice, the last entry wins.
pub fn targets_of(request: FetchRequest) -> Vec<FetchTarget> {
    let mut targets: Vec<FetchTarget> = Vec::new();
    for topic in request.topics {
        let key = TopicKey { id: topic.topic_id, name: topic.topic.detached() };
        for partition in topic.partitions {
            targets.push(FetchTarget { topic: key.clone(), request: partition });
        }
    }
    if targets.len() > 1 {
        let mut last = HashMap::with_capacity(targets.len());
        for (i, target) in targets.iter().enumerate() {
            last.insert((target.topic.clone(), target.request.partition), i);
        }
        if last.len() < targets.len() {
            let mut i = 0;
            targets.retain(|target| {
                i += 1;
                last[&(target.topic.clone(), target.request.partition)] == i - 1
            });
        }
    }
    targets
}

/// Groups consecutive partitions of the same topic, as a response lists them.
pub fn by_topic(partitions: impl Iterator<Item = (TopicKey, PartitionData)>) -> Vec<FetchableTopicResponse> {
    let mut topics: Vec<FetchableTopicResponse> = Vec::new();
    for (key, data) in partitions {
        match topics.last_mut() {
            Some(last) if last.topic_id == key.id && last.topic == key.name => last.partitions.push(data),
            _ => topics.push(FetchableTopicResponse {
                topic_id: key.id,
                topic: key.name,
                partitions: vec![data],
            }),
        }
    }
    topics
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use ottla_protocol::api::fetch::{FetchTopic, ForgottenTopic};
    use ottla_protocol::{Records, Str};

    use super::*;

    const VERSION: i16 = 18;
    const BYTES_MAX: u64 = 16 << 20;
    const TOPIC: Uuid = Uuid::from_u128(7 << 100);

    fn request(session_id: i32, session_epoch: i32, partitions: &[i32]) -> FetchRequest {
        let topic = FetchTopic {
            topic_id: TOPIC,
            partitions: partitions
                .iter()
                .map(|index| FetchPartition { partition: *index, ..Default::default() })
                .collect(),
            ..Default::default()
        };
        FetchRequest { session_id, session_epoch, topics: vec![topic], ..Default::default() }
    }

    fn data(index: i32, high_watermark: i64, records: &'static [u8], error: ErrorCode) -> PartitionData {
        PartitionData {
            partition_index: index,
            error_code: error.code(),
            high_watermark,
            records: Some(Records::Bytes(Bytes::from_static(records))),
            ..Default::default()
        }
    }

    fn planned(plan: &FetchPlan) -> Vec<i32> {
        plan.targets.iter().map(|target| target.request.partition).collect()
    }

    fn returned(topics: &[FetchableTopicResponse]) -> Vec<i32> {
        topics.iter().flat_map(|topic| &topic.partitions).map(|partition| partition.partition_index).collect()
    }

    /// Opens a session for partitions 0 and 1, whose high watermarks are 5 and 6.
    fn open(sessions: &FetchSessions) -> SessionId {
        let plan = sessions.plan(request(0, 0, &[0, 1]), VERSION, Millis(0)).unwrap();
        let read = vec![data(0, 5, b"", ErrorCode::None), data(1, 6, b"", ErrorCode::None)];
        let (id, topics) = sessions.finish(plan, read);
        assert_eq!(returned(&topics), [0, 1], "a full fetch returns all partitions");
        id
    }

    #[test]
    fn incremental_fetch_returns_changes_and_reads_partitions_with_records_last() {
        let sessions = FetchSessions::new(10, BYTES_MAX, 1);
        let id = open(&sessions);
        let plan = sessions.plan(request(id, 1, &[]), VERSION, Millis(0)).unwrap();
        assert_eq!(planned(&plan), [0, 1]);
        let read = vec![data(0, 5, b"batch", ErrorCode::None), data(1, 6, b"", ErrorCode::None)];
        assert_eq!(returned(&sessions.finish(plan, read).1), [0]);

        let plan = sessions.plan(request(id, 2, &[]), VERSION, Millis(0)).unwrap();
        assert_eq!(planned(&plan), [1, 0]);
        let read = vec![data(1, -1, b"", ErrorCode::NotLeaderOrFollower), data(0, 5, b"", ErrorCode::None)];
        assert_eq!(returned(&sessions.finish(plan, read).1), [1]);

        let plan = sessions.plan(request(id, 3, &[]), VERSION, Millis(0)).unwrap();
        let read = vec![data(1, 6, b"", ErrorCode::None), data(0, 5, b"", ErrorCode::None)];
        assert_eq!(returned(&sessions.finish(plan, read).1), [1], "recovery from an error is a change");
    }

    #[test]
    fn partitions_are_added_and_forgotten_and_an_empty_session_ends() {
        let sessions = FetchSessions::new(10, BYTES_MAX, 1);
        let id = open(&sessions);
        let mut change = request(id, 1, &[4]);
        change.forgotten_topics_data =
            vec![ForgottenTopic { topic_id: TOPIC, partitions: vec![0], ..Default::default() }];
        assert_eq!(planned(&sessions.plan(change, VERSION, Millis(0)).unwrap()), [1, 4]);
        let mut rest = request(id, 2, &[]);
        rest.forgotten_topics_data =
            vec![ForgottenTopic { topic_id: TOPIC, partitions: vec![1, 4], ..Default::default() }];
        assert!(sessions.plan(rest, VERSION, Millis(0)).unwrap().targets.is_empty());
        assert_eq!(sessions.sessions.lock().len(), 0);
    }

    #[test]
    fn session_requires_matching_id_epoch_and_topic_id_usage() {
        let sessions = FetchSessions::new(10, BYTES_MAX, 1);
        let id = open(&sessions);
        let error_of = |id, epoch, version| sessions.plan(request(id, epoch, &[]), version, Millis(0)).err();
        assert_eq!(error_of(id + 1, 1, VERSION), Some(ErrorCode::FetchSessionIdNotFound));
        assert_eq!(error_of(0, 1, VERSION), Some(ErrorCode::FetchSessionIdNotFound));
        assert_eq!(error_of(id, 2, VERSION), Some(ErrorCode::InvalidFetchSessionEpoch));
        assert_eq!(error_of(id, 1, 12), Some(ErrorCode::FetchSessionTopicIdError));
        assert_eq!(error_of(id, -1, VERSION), None);
        assert_eq!(sessions.sessions.lock().len(), 0, "epoch -1 closes the session");
    }

    #[test]
    fn session_does_not_retain_the_request_buffer() {
        let sessions = FetchSessions::new(1, BYTES_MAX, 1);
        let frame = Bytes::from(b"orders".to_vec());
        let mut named = request(0, 0, &[0]);
        named.topics[0].topic = Str::from_utf8(frame.clone()).unwrap();
        sessions.plan(named, 12, Millis(0)).unwrap();
        assert_eq!(sessions.sessions.lock().len(), 1);
        assert!(frame.is_unique());
    }

    #[test]
    fn full_cache_evicts_only_idle_sessions() {
        let sessions = FetchSessions::new(1, BYTES_MAX, 1);
        let first = open(&sessions);
        let plan = sessions.plan(request(0, 0, &[0]), VERSION, Millis(1)).unwrap();
        assert_eq!(sessions.finish(plan, vec![data(0, 0, b"", ErrorCode::None)]).0, 0, "the cache is full");
        let later = Millis(IDLE_BEFORE_EVICTION_MS + 1);
        let plan = sessions.plan(request(0, 0, &[0]), VERSION, later).unwrap();
        let (second, _) = sessions.finish(plan, vec![data(0, 0, b"", ErrorCode::None)]);
        assert!(second != 0 && second != first);
    }

    /// Sends a full fetch and returns its session id. The response must have all partitions, with or without a session.
    fn fetch_fully(sessions: &FetchSessions, request: FetchRequest, now: i64) -> SessionId {
        let partitions: Vec<i32> = request.topics[0].partitions.iter().map(|p| p.partition).collect();
        let plan = sessions.plan(request, VERSION, Millis(now)).unwrap();
        let read = partitions.iter().map(|index| data(*index, 0, b"", ErrorCode::None)).collect();
        let (id, topics) = sessions.finish(plan, read);
        assert_eq!(returned(&topics), partitions);
        id
    }

    #[test]
    fn fetch_beyond_the_budget_has_no_session_until_others_are_idle() {
        let sessions = FetchSessions::new(10, 10 * PARTITION_BYTES as u64, 1);
        let large = || request(0, 0, &[0, 1, 2, 3, 4, 5]);
        open(&sessions);
        open(&sessions);
        assert_eq!(fetch_fully(&sessions, large(), 1), 0);
        assert_ne!(fetch_fully(&sessions, large(), IDLE_BEFORE_EVICTION_MS + 1), 0);
        assert_eq!(sessions.sessions.lock().len(), 1);
    }

    #[test]
    fn session_that_outgrows_the_budget_ends_and_releases_its_memory() {
        let sessions = FetchSessions::new(10, 6 * PARTITION_BYTES as u64, 1);
        let id = open(&sessions);
        let add = |epoch, partitions| sessions.plan(request(id, epoch, partitions), VERSION, Millis(0)).err();
        assert_eq!(add(1, &[2, 3]), None);
        assert_eq!(add(2, &[4]), Some(ErrorCode::FetchSessionIdNotFound));
        assert_eq!(sessions.budget.used_bytes(), 0);
    }

    #[test]
    fn fetch_with_an_overlong_topic_name_has_no_session() {
        let mut named = request(0, 0, &[0]);
        named.topics[0].topic = "t".repeat(250).into();
        assert_eq!(fetch_fully(&FetchSessions::new(10, BYTES_MAX, 1), named, 0), 0);
    }

    #[test]
    fn session_that_grows_in_small_steps_becomes_large() {
        let sessions = FetchSessions::new(10, BYTES_MAX, 1);
        let (id, small) = (open(&sessions), open(&sessions));
        for (epoch, expected) in [(1, 0), (2, 2_002)] {
            let added: Vec<i32> = (epoch * 1_000..).take(1_000).collect();
            sessions.plan(request(id, epoch, &added), VERSION, Millis(0)).unwrap();
            assert_eq!([id, small].map(|id| sessions.partitions_if_large(id)), [expected, 0]);
        }
    }

    #[test]
    fn last_entry_wins_for_a_duplicate_partition() {
        let sessions = FetchSessions::new(1, BYTES_MAX, 1);
        let mut twice = request(0, -1, &[3, 2, 3]);
        twice.topics[0].partitions[2].fetch_offset = 9;
        let plan = sessions.plan(twice, VERSION, Millis(0)).unwrap();
        assert_eq!(planned(&plan), [2, 3]);
        assert_eq!(plan.targets[1].request.fetch_offset, 9);
    }
}
