//! A cache that loads its values in the background, within a budget that includes the loads in flight.
//!
//! A load is never cancelled, so a slow one completes for the reader's next attempt. A value that a reader has asked
//! for is pinned briefly, so every reader makes progress however many compete. Loads wait for memory in order.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_store::BoxFuture;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

/// How long a value stays for the reader that has asked for it.
const PIN: Duration = Duration::from_secs(2);
/// The idle time after which a value may make room for one that is only read ahead.
const STALE: Duration = Duration::from_secs(5);
/// The idle time after which a value is dropped.
const IDLE: Duration = Duration::from_secs(30);
/// How long damage is remembered before the object is read again.
const DAMAGE: Duration = Duration::from_secs(5);
/// The backoff after the store was unavailable.
const RETRY: Duration = Duration::from_secs(1);
/// The most loads that are in flight or wait for memory. Further readers try again later.
const LOADS_MAX: usize = 1024;
/// The memory of an entry besides its value.
const ENTRY_BYTES: usize = 256;

/// Why a value is requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Need {
    Now,
    /// A reader will probably want it. Such a load neither waits for memory nor displaces values in use.
    Ahead,
}

#[derive(Debug)]
pub(crate) enum LoadError {
    /// The store or the local disk has failed, and another attempt may succeed.
    Unavailable,
    NoRoom,
    /// An object is missing or damaged. The text names it.
    Damaged(Arc<str>),
}

pub(crate) trait Cached: Send + Sync + 'static {
    fn memory_bytes(&self) -> usize;

    /// Returns whether a part of the value could not be read, so that it should be loaded again soon.
    fn is_damaged(&self) -> bool {
        false
    }
}

/// The state of a requested value.
pub(crate) struct Lookup<V> {
    /// `None` while it is being loaded.
    pub value: Option<Result<Arc<V>, Arc<str>>>,
    /// Why the value was loaded, if this is the first time that a reader needs it.
    pub first_use: Option<Need>,
}

/// The figures of a cache.
#[derive(Clone, Copy, Debug, Default)]
pub struct CacheUsage {
    pub used_bytes: usize,
    pub limit_bytes: usize,
    /// The values that a reader needed and that were cached or being read ahead.
    pub hits: u64,
    pub misses: u64,
}

pub(crate) type Wake = Arc<dyn Fn() + Send + Sync>;

pub(crate) struct Cache<K, V> {
    limit_bytes: usize,
    state: Mutex<State<K, V>>,
    /// Held by the load that waits for memory next.
    turn: tokio::sync::Mutex<()>,
    /// Notified when a load has ended, or memory may have become free.
    changed: Arc<Notify>,
    runtime: Handle,
}

struct State<K, V> {
    entries: BTreeMap<K, Entry<V>>,
    /// The sum of the entries' `bytes`.
    used_bytes: usize,
    loads: usize,
    hits: u64,
    misses: u64,
}

struct Entry<V> {
    /// `None` while it is being loaded.
    value: Option<Result<Arc<V>, Arc<str>>>,
    bytes: usize,
    usage: Usage,
    /// When it was loaded, or last needed.
    used_at: Instant,
    /// When it is no longer returned, if it is damaged.
    expires_at: Option<Instant>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Usage {
    Ahead,
    /// A reader has needed it since this time, or since it was loaded.
    Needed(Instant),
    /// The last reader has reached its end.
    Spent,
}

/// A load's claim on the budget.
pub(crate) struct Reservation<K, V> {
    cache: Arc<Cache<K, V>>,
    key: K,
}

impl<K: Copy + Ord + Send + Sync + 'static, V: Cached> Cache<K, V> {
    pub fn new(limit_bytes: usize, changed: Arc<Notify>, runtime: Handle) -> Arc<Self> {
        let state = State { entries: BTreeMap::new(), used_bytes: 0, loads: 0, hits: 0, misses: 0 };
        Arc::new(Self { limit_bytes, state: Mutex::new(state), turn: Default::default(), changed, runtime })
    }

    pub fn usage(&self) -> CacheUsage {
        let State { used_bytes, hits, misses, .. } = *self.state.lock();
        CacheUsage { used_bytes, limit_bytes: self.limit_bytes, hits, misses }
    }

    /// Returns the value of `key`, or starts `load`. `wake` runs when a load that a reader needs has ended.
    pub fn get(
        self: &Arc<Self>,
        key: K,
        need: Need,
        wake: &Wake,
        load: impl FnOnce(Reservation<K, V>) -> BoxFuture<'static, Result<V, LoadError>>,
    ) -> Lookup<V> {
        let (mut state, now) = (self.state.lock(), Instant::now());
        if state.entries.get(&key).is_some_and(|it| it.expires_at.is_some_and(|at| at <= now)) {
            state.remove(&key);
        }
        if let Some(entry) = state.entries.get_mut(&key) {
            let is_first_use = need == Need::Now && entry.usage == Usage::Ahead;
            if need == Need::Now && !matches!(entry.usage, Usage::Needed(_)) {
                entry.usage = Usage::Needed(now);
            }
            entry.used_at = now;
            let value = entry.value.clone();
            state.hits += u64::from(is_first_use);
            return Lookup { value, first_use: is_first_use.then_some(Need::Ahead) };
        }
        if state.loads >= if need == Need::Now { LOADS_MAX } else { LOADS_MAX / 4 } {
            return Lookup { value: None, first_use: None };
        }
        let usage = if need == Need::Now { Usage::Needed(now) } else { Usage::Ahead };
        state.entries.insert(key, Entry { value: None, bytes: 0, usage, used_at: now, expires_at: None });
        state.loads += 1;
        state.misses += u64::from(need == Need::Now);
        drop(state);
        let (cache, wake, load) =
            (self.clone(), wake.clone(), load(Reservation { cache: self.clone(), key }));
        self.runtime.spawn(async move {
            let result = load.await;
            if matches!(result, Err(LoadError::Unavailable)) {
                cache.state.lock().set_bytes(&key, 0);
                cache.changed.notify_waiters();
                sleep(RETRY).await;
            }
            if cache.complete(key, result) {
                wake();
            }
            cache.changed.notify_waiters();
        });
        Lookup { value: None, first_use: (need == Need::Now).then_some(Need::Now) }
    }

    /// Stores the result of a load. Returns whether a reader needs it.
    fn complete(&self, key: K, result: Result<V, LoadError>) -> bool {
        let (mut state, now) = (self.state.lock(), Instant::now());
        state.loads -= 1;
        let entry = state.entries.get_mut(&key).expect("invariant: only its load removes a loading entry");
        assert!(entry.value.is_none(), "invariant: a key has one load at a time");
        let is_needed = entry.usage != Usage::Ahead;
        let (bytes, is_damaged, value) = match result {
            Ok(value) => (value.memory_bytes(), value.is_damaged(), Ok(Arc::new(value))),
            Err(LoadError::Damaged(description)) => (description.len(), true, Err(description)),
            Err(LoadError::Unavailable | LoadError::NoRoom) => {
                state.remove(&key);
                return is_needed;
            }
        };
        (entry.value, entry.used_at, entry.expires_at) = (Some(value), now, is_damaged.then(|| now + DAMAGE));
        if is_needed {
            entry.usage = Usage::Needed(now);
        }
        state.set_bytes(&key, ENTRY_BYTES + bytes);
        state.evict(self.limit_bytes, Need::Now, Some(key));
        is_needed
    }

    /// Records that a reader has reached the end of a value, which makes it the first to be evicted.
    pub fn spend(&self, key: &K) {
        if let Some(entry) = self.state.lock().entries.get_mut(key).filter(|it| it.value.is_some()) {
            entry.usage = Usage::Spent;
        }
        self.changed.notify_waiters();
    }

    /// Drops the values that have been idle for long.
    pub fn trim(&self) {
        let State { entries, used_bytes, .. } = &mut *self.state.lock();
        let idle = entries.extract_if(.., |_, it| it.value.is_some() && it.used_at.elapsed() >= IDLE);
        *used_bytes -= idle.map(|(_, it)| it.bytes).sum::<usize>();
    }

    /// Charges `bytes` to a load if there is room. A value that exceeds the budget gets in when it is alone.
    fn try_reserve(&self, key: &K, bytes: usize) -> Result<(), Need> {
        let mut state = self.state.lock();
        let need = if state.entries[key].usage == Usage::Ahead { Need::Ahead } else { Need::Now };
        let target = self.limit_bytes.saturating_sub(bytes);
        if need == Need::Ahead && bytes > self.limit_bytes || !state.evict(target, need, None) {
            return Err(need);
        }
        state.set_bytes(key, bytes);
        Ok(())
    }
}

impl<K: Copy + Ord, V> State<K, V> {
    fn remove(&mut self, key: &K) {
        self.used_bytes -= self.entries.remove(key).map_or(0, |entry| entry.bytes);
    }

    fn set_bytes(&mut self, key: &K, bytes: usize) {
        if let Some(entry) = self.entries.get_mut(key) {
            self.used_bytes = self.used_bytes - std::mem::replace(&mut entry.bytes, bytes) + bytes;
        }
    }

    /// Evicts values other than `kept` until at most `target` bytes are used. Returns whether that was possible.
    fn evict(&mut self, target: usize, need: Need, kept: Option<K>) -> bool {
        if self.used_bytes <= target {
            return true;
        }
        let now = Instant::now();
        let rank = |entry: &Entry<V>| match entry.usage {
            _ if entry.value.is_none() => None,
            Usage::Spent => Some(0),
            _ if now - entry.used_at >= STALE => Some(1),
            _ if need == Need::Ahead => None,
            Usage::Ahead => Some(2),
            Usage::Needed(since) => (now - since >= PIN).then_some(3),
        };
        let others = self.entries.iter().filter(|(key, _)| Some(**key) != kept);
        let mut candidates: Vec<_> =
            others.filter_map(|(key, it)| Some((rank(it)?, it.used_at, *key))).collect();
        candidates.sort_unstable();
        for (_, _, key) in candidates {
            if self.used_bytes > target {
                self.remove(&key);
            }
        }
        self.used_bytes <= target
    }
}

impl<K: Copy + Ord + Send + Sync + 'static, V: Cached> Reservation<K, V> {
    /// Returns whether a reader needs the value by now.
    pub fn need(&self) -> Need {
        if self.cache.state.lock().entries[&self.key].usage == Usage::Ahead { Need::Ahead } else { Need::Now }
    }

    /// Replaces the load's claim by one of `bytes`, and waits for that memory if a reader needs the value.
    pub async fn reserve(&self, bytes: usize) -> Result<(), LoadError> {
        let cache = &self.cache;
        cache.state.lock().set_bytes(&self.key, 0);
        let _turn = match self.need() {
            Need::Now => cache.turn.lock().await,
            Need::Ahead => cache.turn.try_lock().map_err(|_| LoadError::NoRoom)?,
        };
        loop {
            let changed = cache.changed.notified();
            match cache.try_reserve(&self.key, bytes) {
                Ok(()) => return Ok(()),
                Err(Need::Ahead) => return Err(LoadError::NoRoom),
                // A pin ends without a notification.
                Err(Need::Now) => _ = timeout(PIN / 8, changed).await,
            }
        }
    }
}
