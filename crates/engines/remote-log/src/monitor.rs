//! Counts the calls to a store, and remembers what is wrong with it.
//!
//! A failed call may be the fault of one key, such as an archived object or a denied folder. A monitor with *probe
//! keys* therefore lets only the calls for those keys begin or end an outage. Any other failure asks for a probe.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_backup::Lease;
use ottla_store::{BoxFuture, Parts, Store, StoreError, StoreErrorKind};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;
use tracing::{info, warn};

/// How often a lasting problem is logged.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
const UNREADABLE_MAX: usize = 100;
/// How long the reads of one object fail in a store that works before that counts as damage, unless they are denied.
const LASTING: Duration = Duration::from_secs(60);

/// A store that reports on the one that it wraps.
#[derive(Debug)]
pub struct Monitor {
    store: Arc<dyn Store>,
    /// The starts of the probe keys.
    probe_prefixes: Vec<String>,
    needs_probe: Notify,
    state: Mutex<State>,
}

/// The totals for one kind of call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoreCounters {
    pub requests: u64,
    pub errors: u64,
    pub bytes: u64,
}

#[derive(Debug, Default)]
struct State {
    counters: BTreeMap<&'static str, StoreCounters>,
    /// The error of each kind of call whose last attempt has found the store unavailable, and when it was logged.
    outages: BTreeMap<&'static str, (StoreError, Instant)>,
    /// The keys whose reads have been failing since the last outage.
    unreadable: BTreeMap<String, Failures>,
}

/// The consecutive failures of one key.
#[derive(Debug)]
struct Failures {
    first: Instant,
    last: Instant,
    /// Whether a probe has been read since the first.
    is_store_working: bool,
}

impl Monitor {
    /// Returns a monitor for which every key is a probe key.
    pub fn new(store: Arc<dyn Store>) -> Arc<Self> {
        Self::with_probes(store, vec![String::new()])
    }

    pub(crate) fn with_probes(store: Arc<dyn Store>, probe_prefixes: Vec<String>) -> Arc<Self> {
        Arc::new(Self { store, probe_prefixes, needs_probe: Notify::new(), state: Mutex::default() })
    }

    /// Waits until a call for another key than a probe key has failed.
    pub async fn suspected(&self) {
        self.needs_probe.notified().await;
    }

    /// Returns whether `error` is that of a read which keeps failing although the store works.
    pub(crate) fn is_lasting(&self, error: &StoreError) -> bool {
        self.state.lock().unreadable.get(&error.key).is_some_and(|it| {
            it.is_store_working && (error.kind == StoreErrorKind::Denied || it.first.elapsed() >= LASTING)
        })
    }

    /// Returns the totals of `read`, `write`, `delete` or `list`.
    pub fn counters(&self, action: &str) -> StoreCounters {
        self.state.lock().counters.get(action).copied().unwrap_or_default()
    }

    /// Returns why the store is unavailable, if the last probe of some kind has found it so.
    pub fn outage(&self) -> Option<String> {
        self.state.lock().outages.values().next().map(|(error, _)| error.to_string())
    }

    /// Returns whether the last write of a probe key, if any, has found the store available.
    pub fn is_writable(&self) -> bool {
        !self.state.lock().outages.contains_key("write")
    }

    fn watch<'a, T: Send + 'a>(
        &'a self,
        (action, key): (&'static str, &'a str),
        call: BoxFuture<'a, Result<T, StoreError>>,
        bytes: impl FnOnce(&T) -> u64 + Send + 'a,
    ) -> BoxFuture<'a, Result<T, StoreError>> {
        Box::pin(async move {
            let result = call.await;
            self.record(action, key, result.as_ref().map(bytes));
            result
        })
    }

    fn record(&self, action: &'static str, key: &str, result: Result<u64, &StoreError>) {
        let state = &mut *self.state.lock();
        let counters = state.counters.entry(action).or_default();
        counters.requests += 1;
        // A broker looks for leases that have never been written.
        let is_answer =
            |error: &StoreError| error.kind == StoreErrorKind::Missing && key.contains(&Lease::root(""));
        counters.errors += u64::from(result.is_err_and(|error| !is_answer(error)));
        counters.bytes += result.unwrap_or(0);
        let failure = match result.map_err(|error| (error.kind, error)) {
            Err((StoreErrorKind::Source, _)) => return,
            Err((StoreErrorKind::Unavailable | StoreErrorKind::Denied, error)) => Some(error),
            Ok(_) | Err((StoreErrorKind::Missing | StoreErrorKind::Exists, _)) => None,
        };
        // Tiering needs no right to list.
        if action == "list" && key.contains(&Lease::root("")) {
            return;
        } else if self.probe_prefixes.iter().any(|prefix| key.starts_with(prefix)) {
            return state.record_probe(action, failure);
        } else if action == "read" {
            state.record_read(key, failure.is_some());
        }
        if failure.is_some() {
            self.needs_probe.notify_one();
        }
    }
}

impl State {
    fn record_probe(&mut self, action: &'static str, failure: Option<&StoreError>) {
        let Some(error) = failure else {
            if action == "read" {
                self.unreadable.values_mut().for_each(|it| it.is_store_working = true);
            }
            if self.outages.remove(action).is_some() && self.outages.is_empty() {
                info!("the object store is available again");
            }
            return;
        };
        let logged = self.outages.get(action).map(|(_, at)| *at).filter(|at| at.elapsed() < LOG_INTERVAL);
        if logged.is_none() {
            warn!("the object store is unavailable: {error}");
        }
        self.outages.insert(action, (error.clone(), logged.unwrap_or_else(Instant::now)));
        if action == "read" {
            self.unreadable.clear();
        }
    }

    fn record_read(&mut self, key: &str, has_failed: bool) {
        if !has_failed {
            self.unreadable.remove(key);
            return;
        }
        let now = Instant::now();
        self.unreadable.retain(|_, it| now - it.last < LASTING);
        if self.unreadable.len() < UNREADABLE_MAX || self.unreadable.contains_key(key) {
            let first = Failures { first: now, last: now, is_store_working: false };
            self.unreadable.entry(key.to_owned()).or_insert(first).last = now;
        }
    }
}

impl Store for Monitor {
    fn create(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        self.store.create()
    }

    fn get<'a>(
        &'a self,
        key: &'a str,
        range: Option<Range<u64>>,
    ) -> BoxFuture<'a, Result<Bytes, StoreError>> {
        self.watch(("read", key), self.store.get(key, range), |bytes| bytes.len() as u64)
    }

    fn put<'a>(&'a self, key: &'a str, bytes: Bytes) -> BoxFuture<'a, Result<(), StoreError>> {
        let size = bytes.len() as u64;
        self.watch(("write", key), self.store.put(key, bytes), move |()| size)
    }

    fn put_parts<'a>(
        &'a self,
        key: &'a str,
        size: u64,
        parts: &'a Parts<'a>,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        self.watch(("write", key), self.store.put_parts(key, size, parts), move |()| size)
    }

    fn delete<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<(), StoreError>> {
        self.watch(("delete", key), self.store.delete(key), |()| 0)
    }

    fn list<'a>(&'a self, prefix: &'a str) -> BoxFuture<'a, Result<Vec<(String, u64)>, StoreError>> {
        self.watch(("list", prefix), self.store.list(prefix), |_| 0)
    }
}
