//! Incremental fetch sessions (KIP-227). The broker caches the partitions that a client fetches, so that requests and
//! responses contain only changes.
//!
//! Owns the sessions of this broker, bounded by `max.incremental.fetch.session.cache.slots` and by a memory budget for
//! their partitions. A fetch that does not fit is served without a session. This module does not access logs: it turns
//! a request into a list of partitions to read, and filters the results.
//!
//! Every fetch locks the table of sessions, so no session is built, dropped or waited for while the table is locked.

mod session;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use foldhash::fast::RandomState;
use hashbrown::HashMap;
use ottla_model::{ErrorCode, Millis};
use ottla_protocol::api::fetch::{FetchRequest, FetchableTopicResponse, PartitionData};
use ottla_runtime::random;
use ottla_transport::{Budget, Charge};
use parking_lot::Mutex;

use super::partition::ChangeList;
use session::Session;
pub use session::{FetchTarget, TopicKey};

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

/// The partitions to read for one request, and the session that the response belongs to.
#[derive(Debug)]
pub struct FetchPlan {
    /// In reading order. The unchanged partitions of a session may be missing.
    pub targets: Vec<FetchTarget>,
    /// The list with which the targets must be registered before they are read, if the fetch has a session or may wait.
    pub changes: Arc<ChangeList>,
    kind: Kind,
}

#[derive(Debug)]
enum Kind {
    Sessionless,
    Created(SessionId, Turn),
    Incremental(SessionId, Turn),
}

/// A fetch in progress in a session.
#[derive(Debug)]
struct Turn {
    session: Arc<Mutex<Session>>,
    /// The result of [`Session::begin_fetch`].
    version: u64,
}

type SessionId = i32;
type CachedSession = (Arc<Mutex<Session>>, SessionMemory);

impl FetchPlan {
    fn sessionless(targets: Vec<FetchTarget>) -> Self {
        Self { targets, changes: Arc::default(), kind: Kind::Sessionless }
    }

    pub fn has_session(&self) -> bool {
        !matches!(self.kind, Kind::Sessionless)
    }

    /// Adds the partitions that have changed since they were registered to the targets.
    pub fn add_changed(&mut self) {
        let mut positions = Vec::new();
        self.changes.take(&mut positions);
        if let Kind::Incremental(_, turn) = &self.kind {
            positions.extend(self.targets.iter().map(|target| target.position));
            self.targets = turn.session.lock().targets_at(positions);
        }
    }

    /// Adds all other partitions of the session to the targets. Returns whether there were any.
    pub fn add_all(&mut self, now: Millis) -> bool {
        let Kind::Incremental(_, turn) = &self.kind else { return false };
        let mut session = turn.session.lock();
        let is_partial = self.targets.len() < session.len();
        if is_partial {
            (self.targets, self.changes) = session.all_targets(now);
        }
        is_partial
    }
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
                let has_session = wants_session && !targets.is_empty();
                let created = has_session.then(|| self.create(by_topic_id, &targets, now)).flatten();
                Ok(FetchPlan {
                    kind: created.unwrap_or(Kind::Sessionless),
                    ..FetchPlan::sessionless(targets)
                })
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
        let (before, covers_names) = (state.len(), SessionMemory::covers_names(&request));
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
        let after = state.len();
        if !covers_names || (after > before && !self.grow(id, after)) {
            self.remove(id);
            return Err(ErrorCode::FetchSessionIdNotFound);
        }
        if after == 0 {
            self.remove(id);
            return Ok(FetchPlan::sessionless(Vec::new()));
        }
        let version = state.begin_fetch();
        let (targets, changes) = state.first_targets(now);
        drop(state);
        Ok(FetchPlan { targets, changes, kind: Kind::Incremental(id, Turn { session, version }) })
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

    fn create(&self, by_topic_id: bool, targets: &[FetchTarget], now: Millis) -> Option<Kind> {
        let memory = self.make_room(targets.len(), now)?;
        self.note_size(targets.len());
        let mut session = Session::new(by_topic_id, targets, now);
        let turn = Turn { version: session.begin_fetch(), session: Arc::new(Mutex::new(session)) };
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
        sessions.insert(id, (Arc::clone(&turn.session), memory));
        Some(Kind::Created(id, turn))
    }

    /// Returns the session id for a response without partitions. The consumer does not learn of a new session.
    pub fn abandon(&self, plan: FetchPlan) -> SessionId {
        match plan.kind {
            Kind::Sessionless => 0,
            Kind::Created(id, _) => {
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
        let FetchPlan { targets, changes, kind } = plan;
        let read = targets.into_iter().zip(read);
        let (id, turn, is_full) = match kind {
            Kind::Sessionless => return (0, by_topic(read.map(|(target, data)| (target.topic, data)))),
            Kind::Created(id, turn) => (id, turn, true),
            Kind::Incremental(id, turn) => (id, turn, false),
        };
        let mut session = turn.session.lock();
        let topics = by_topic(read.filter_map(|(target, data)| {
            (session.remember(&target, &data) || is_full).then_some((target.topic, data))
        }));
        session.end_fetch(turn.version, changes);
        (id, topics)
    }
}

/// Returns the partitions that a request names, detached from the request buffer because sessions retain them. If a
/// partition is listed twice, the last entry wins.
pub fn targets_of(request: FetchRequest) -> Vec<FetchTarget> {
    let mut targets: Vec<FetchTarget> = Vec::new();
    for topic in request.topics {
        let key = TopicKey { id: topic.topic_id, name: topic.topic.detached() };
        for partition in topic.partitions {
            targets.push(FetchTarget {
                topic: key.clone(),
                request: partition,
                position: targets.len() as u64,
            });
        }
    }
    if targets.len() > 1 {
        let mut last = HashMap::with_capacity_and_hasher(targets.len(), RandomState::default());
        last.extend(
            targets.iter().map(|target| ((&target.topic, target.request.partition), target.position)),
        );
        if last.len() < targets.len() {
            let mut kept: Vec<u64> = last.into_values().collect();
            kept.sort_unstable();
            return kept.into_iter().map(|position| targets[position as usize].clone()).collect();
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
    use ottla_model::Uuid;
    use ottla_protocol::api::fetch::{FetchPartition, FetchTopic, ForgottenTopic};
    use ottla_protocol::{Records, Str};

    use super::*;
    use crate::broker::partition::Waiters;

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

    /// Opens a session for three empty partitions, and registers it with their waiters.
    fn open_idle(sessions: &FetchSessions) -> (SessionId, [Waiters; 3]) {
        let waiters: [Waiters; 3] = Default::default();
        let plan = sessions.plan(request(0, 0, &[0, 1, 2]), VERSION, Millis(0)).unwrap();
        (read_nothing(sessions, plan, &waiters), waiters)
    }

    fn read_nothing(sessions: &FetchSessions, plan: FetchPlan, waiters: &[Waiters]) -> SessionId {
        let read = plan.targets.iter().map(|target| {
            waiters[target.request.partition as usize].register_fetch(&plan.changes, target.position);
            data(target.request.partition, 0, b"", ErrorCode::None)
        });
        let read = read.collect();
        sessions.finish(plan, read).0
    }

    #[test]
    fn idle_partition_is_read_only_when_it_is_named_or_has_changed() {
        let sessions = FetchSessions::new(10, BYTES_MAX, 1);
        let (id, waiters) = open_idle(&sessions);
        waiters[2].wake();
        let mut plan = sessions.plan(request(id, 1, &[1]), VERSION, Millis(1)).unwrap();
        assert_eq!(planned(&plan), [1, 2]);
        waiters[0].wake();
        plan.add_changed();
        assert_eq!(planned(&plan), [0, 1, 2]);
        read_nothing(&sessions, plan, &waiters);

        let mut plan = sessions.plan(request(id, 2, &[]), VERSION, Millis(2)).unwrap();
        assert_eq!(planned(&plan), [0; 0]);
        assert!(plan.add_all(Millis(2)) && !plan.add_all(Millis(2)));
        read_nothing(&sessions, plan, &waiters);
        let plan = sessions.plan(request(id, 3, &[]), VERSION, Millis(2 + session::READ_ALL_MS)).unwrap();
        assert_eq!(planned(&plan), [0, 1, 2], "all partitions are read periodically");
    }

    #[test]
    fn all_partitions_are_read_after_an_abandoned_or_overlapping_fetch() {
        let sessions = FetchSessions::new(10, BYTES_MAX, 1);
        let (id, waiters) = open_idle(&sessions);
        let plan = |epoch| sessions.plan(request(id, epoch, &[]), VERSION, Millis(1)).unwrap();
        waiters[1].wake();
        sessions.abandon(plan(1));
        let (first, second) = (plan(2), plan(3));
        assert_eq!(planned(&first), [0, 1, 2]);
        assert_eq!(planned(&second), [0, 1, 2]);
        read_nothing(&sessions, first, &waiters);
        read_nothing(&sessions, second, &waiters);
        assert_eq!(planned(&plan(4)), [0, 1, 2]);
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
