//! Incremental fetch sessions (KIP-227). The broker caches the partitions that a client fetches, so that requests and
//! responses contain only changes.
//!
//! Consumers and followers have a cache each, bounded by a number of sessions and by a memory budget for their
//! partitions. A fetch that does not fit is served without a session. Only opening and closing a session lock the
//! cache.

pub(crate) mod session;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use imbl::OrdMap;
use ottla_model::{ErrorCode, NodeId};
use ottla_protocol::api::fetch::FetchRequest;
use ottla_runtime::random;
use ottla_transport::{Budget, Charge};
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use tokio::time::Instant;

use super::partition::Waiter;
pub use session::{Report, Reread, Session, SessionPartition, TopicKey};

/// The first Fetch version that identifies topics by id.
pub const TOPIC_ID_VERSION: i16 = 13;
/// The idle time after which a consumer's session may be evicted for a new one, and a follower's is removed.
pub const IDLE_BEFORE_EVICTION: Duration = Duration::from_secs(120);
/// The idle time after which a consumer's session ends its subscriptions, so that it costs producers nothing.
pub const IDLE_BEFORE_UNSUBSCRIBING: Duration = Duration::from_secs(5);
/// The estimated memory of a partition in a session. An empty session costs as much as two partitions.
pub const PARTITION_BYTES: usize = 512;
/// The longest valid topic name. The estimate does not cover longer names, so a session cannot have them.
const TOPIC_NAME_BYTES_MAX: usize = 249;
/// The most partitions of a session that a network thread reads.
const SMALL_SESSION_PARTITIONS_MAX: usize = 2_000;

/// The sessions of all consumers, or of all followers, of a broker.
pub struct FetchSessions {
    slots_max: usize,
    pub budget: Arc<Budget>,
    sessions: ArcSwap<OrdMap<i32, Arc<Cached>>>,
    /// Locked while `sessions` is being replaced.
    ids: Mutex<SessionIds>,
    /// Whether any session has ever been large. Until then, a fetch does not look up the size of its session.
    has_large: AtomicBool,
}

/// The source of session ids. Those from before a restart must not be accepted.
pub enum SessionIds {
    From(u64),
    /// Any client that knows the id of a session can read its topic names and end it.
    Random,
}

struct Cached {
    /// The partitions that are charged to the budget. It never shrinks, because the session's tables do not.
    partitions: AtomicUsize,
    state: Mutex<CachedState>,
}

struct CachedState {
    session: Session,
    by_topic_id: bool,
    /// The epoch of the latest fetch.
    epoch: i32,
    last_used: Instant,
    is_subscribed: bool,
    /// `None` for a fetch without a session.
    memory: Option<Charge>,
}

/// One fetch's access to its session.
pub struct SessionFetch {
    /// The session id for the response. If it is 0, the session ends with the fetch.
    pub id: i32,
    pub waiter: Arc<Waiter>,
    /// Whether the request opens a session, or adds a partition to one.
    pub adds_partitions: bool,
    /// Whether the fetch has partitions to read before it waits for a change.
    pub has_due: bool,
    epoch: i32,
    cached: Arc<Cached>,
}

impl SessionFetch {
    /// Errors: as in Kafka, INVALID_FETCH_SESSION_EPOCH if another connection has continued the session meanwhile.
    pub fn lock(&self) -> Result<MappedMutexGuard<'_, Session>, ErrorCode> {
        let state = self.cached.state.lock();
        if state.epoch != self.epoch {
            // This fetch may have changed what the other one waits for.
            self.waiter.wake();
            return Err(ErrorCode::InvalidFetchSessionEpoch);
        }
        Ok(MutexGuard::map(state, |state| &mut state.session))
    }
}

/// Returns the follower that has sent a request, or `None` for a consumer.
pub fn follower_of(request: &FetchRequest) -> Option<NodeId> {
    Some(NodeId(request.replica_id.max(request.replica_state.replica_id))).filter(|id| id.0 >= 0)
}

impl FetchSessions {
    pub fn new(slots_max: usize, bytes_max: u64, ids: SessionIds) -> Arc<Self> {
        let (budget, ids) = (Budget::new(bytes_max), Mutex::new(ids));
        Arc::new(Self { slots_max, budget, sessions: ArcSwap::default(), ids, has_large: false.into() })
    }

    /// Returns the number of sessions, and their limit.
    pub fn slot_usage(&self) -> (usize, usize) {
        (self.sessions.load().len(), self.slots_max)
    }

    /// Returns the memory budget of all sessions.
    pub fn budget(&self) -> &Budget {
        &self.budget
    }

    /// Returns the most partitions that a session has had if they are too many for a network thread, and otherwise 0.
    pub fn partitions_if_large(&self, id: i32) -> usize {
        if !self.has_large.load(Ordering::Relaxed) {
            return 0;
        }
        let partitions = self.sessions.load().get(&id).map(|it| it.partitions.load(Ordering::Relaxed));
        partitions.filter(|count| *count > SMALL_SESSION_PARTITIONS_MAX).unwrap_or(0)
    }

    /// Opens, continues or closes the session of a request, and [applies](Session::apply) its partitions.
    ///
    /// Errors: FETCH_SESSION_ID_NOT_FOUND, INVALID_FETCH_SESSION_EPOCH, FETCH_SESSION_TOPIC_ID_ERROR. The response then
    /// contains only the error code. A session that outgrows the budget ends with the first of these.
    pub fn begin(
        &self,
        request: FetchRequest,
        version: i16,
        now: Instant,
        named: impl FnMut(&mut SessionPartition, &Arc<Waiter>) -> Reread,
    ) -> Result<SessionFetch, ErrorCode> {
        let (mut id, epoch, follower) = (request.session_id, request.session_epoch, follower_of(&request));
        let (by_topic_id, is_full) = (version >= TOPIC_ID_VERSION, matches!(epoch, -1 | 0));
        let has_short_names = request.topics.iter().all(|topic| topic.topic.len() <= TOPIC_NAME_BYTES_MAX);
        let entries: usize = request.topics.iter().map(|topic| topic.partitions.len()).sum();
        let cached = if is_full {
            self.remove(id);
            let session = Session::new(follower, now);
            let state = CachedState {
                session,
                by_topic_id,
                epoch,
                last_used: now,
                is_subscribed: true,
                memory: None,
            };
            Arc::new(Cached { partitions: 0.into(), state: Mutex::new(state) })
        } else {
            self.sessions.load().get(&id).cloned().ok_or(ErrorCode::FetchSessionIdNotFound)?
        };
        let mut state = cached.state.lock();
        if !is_full {
            state.advance(follower, epoch, by_topic_id, now)?;
        }
        let adds_partitions = state.session.apply(request, by_topic_id, named) && epoch != -1;
        // A follower drops partitions from its session while it syncs them, and soon adds them again.
        let is_kept = epoch != -1 && (!state.session.is_empty() || follower.is_some() && !is_full);
        let slots = state.session.slot_count();
        if is_full {
            let is_cached = is_kept && has_short_names && self.make_room(&cached, &mut state, entries, now);
            id = if is_cached { self.insert(&cached) } else { 0 };
        } else if !has_short_names || !self.charge(&cached, &mut state, slots) {
            self.remove(id);
            return Err(ErrorCode::FetchSessionIdNotFound);
        } else if !is_kept {
            self.remove(std::mem::take(&mut id));
        }
        let (waiter, has_due) = (state.session.waiter.clone(), state.session.has_due(now));
        drop(state);
        Ok(SessionFetch { id, waiter, adds_partitions, has_due, epoch, cached })
    }

    /// Returns the session id for a response without partitions. The consumer does not learn of a new session.
    pub fn abandon(&self, fetch: &SessionFetch) -> i32 {
        if fetch.epoch > 0 {
            return fetch.id;
        }
        self.remove(fetch.id);
        0
    }

    /// Releases what the sessions of clients that have stopped fetching hold. Called periodically.
    pub fn expire(&self, now: Instant) {
        for (id, cached) in &*self.sessions.load_full() {
            // A fetch in progress has a reference of its own.
            let Some(mut state) = cached.state.try_lock().filter(|_| Arc::strong_count(cached) == 1) else {
                continue;
            };
            let idle = now.saturating_duration_since(state.last_used);
            match state.session.waiter.follower() {
                Some(_) if idle > IDLE_BEFORE_EVICTION => self.remove(*id),
                None if idle > IDLE_BEFORE_UNSUBSCRIBING && state.is_subscribed => {
                    state.is_subscribed = false;
                    state.session.unsubscribe();
                }
                _ => {}
            }
        }
    }

    /// Raises a session's charge to this many partitions. Returns whether the budget allows it.
    fn charge(&self, cached: &Cached, state: &mut CachedState, partitions: usize) -> bool {
        if partitions > cached.partitions.load(Ordering::Relaxed) {
            let memory = state.memory.get_or_insert_with(|| self.budget.empty_charge());
            if !memory.try_grow_to((partitions + 2) * PARTITION_BYTES) {
                return false;
            }
            cached.partitions.store(partitions, Ordering::Relaxed);
            self.has_large.fetch_or(partitions > SMALL_SESSION_PARTITIONS_MAX, Ordering::Relaxed);
        }
        true
    }

    /// Evicts idle sessions, the oldest first, until there are a slot and memory for a new one.
    fn make_room(&self, new: &Cached, state: &mut CachedState, partitions: usize, now: Instant) -> bool {
        while self.sessions.load().len() >= self.slots_max || !self.charge(new, state, partitions) {
            // A locked session is in use.
            let last_use = |(id, it): (&i32, &Arc<Cached>)| Some((it.state.try_lock()?.last_used, *id));
            let oldest = self.sessions.load().iter().filter_map(last_use).min();
            match oldest {
                Some((last_used, id)) if now > last_used + IDLE_BEFORE_EVICTION => self.remove(id),
                _ => return false,
            }
        }
        true
    }

    /// Returns the id of the new session, or 0 if another thread has taken the last slot.
    fn insert(&self, cached: &Arc<Cached>) -> i32 {
        let mut ids = self.ids.lock();
        let sessions = self.sessions.load_full();
        while sessions.len() < self.slots_max {
            let id = ids.next();
            if id != 0 && !sessions.contains_key(&id) {
                self.sessions.store(Arc::new(sessions.update(id, cached.clone())));
                return id;
            }
        }
        0
    }

    fn remove(&self, id: i32) {
        if id != 0 {
            let ids = self.ids.lock();
            // Dropping a large session takes long, so that happens after unlocking.
            let _earlier = self.sessions.swap(Arc::new(self.sessions.load().without(&id)));
            drop(ids);
        }
    }
}

impl CachedState {
    /// Accepts the next incremental fetch.
    fn advance(
        &mut self,
        follower: Option<NodeId>,
        epoch: i32,
        by_topic_id: bool,
        now: Instant,
    ) -> Result<(), ErrorCode> {
        if follower != self.session.waiter.follower() {
            return Err(ErrorCode::FetchSessionIdNotFound);
        } else if epoch != self.epoch.checked_add(1).unwrap_or(1) {
            return Err(ErrorCode::InvalidFetchSessionEpoch);
        } else if by_topic_id != self.by_topic_id {
            return Err(ErrorCode::FetchSessionTopicIdError);
        }
        (self.epoch, self.last_used) = (epoch, now);
        if !std::mem::replace(&mut self.is_subscribed, true) {
            self.session.recheck(now);
        }
        Ok(())
    }
}

impl SessionIds {
    fn next(&mut self) -> i32 {
        let next = match self {
            Self::From(next) => std::mem::replace(next, next.wrapping_add(1)),
            Self::Random => random::u64(),
        };
        (next & 0x7fff_ffff) as i32
    }
}
