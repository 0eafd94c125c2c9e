//! Counts the calls to a store, and remembers what is wrong with it.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_store::{BoxFuture, Parts, Store, StoreError, StoreErrorKind};
use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::{error, info, warn};

/// How often a lasting problem is logged.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// How long a damaged object is reported after a reader has last needed it.
const DAMAGE_MEMORY: Duration = Duration::from_secs(600);
const DAMAGES_MAX: usize = 100;

/// A store that reports on the one that it wraps.
#[derive(Debug)]
pub struct Monitor {
    store: Arc<dyn Store>,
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
    /// The descriptions of missing and damaged objects, and when each was logged.
    damages: BTreeMap<Arc<str>, Instant>,
}

impl Monitor {
    pub fn new(store: Arc<dyn Store>) -> Arc<Self> {
        Arc::new(Self { store, state: Mutex::default() })
    }

    /// Returns the totals of `read`, `write`, `delete` or `list`.
    pub fn counters(&self, action: &str) -> StoreCounters {
        self.state.lock().counters.get(action).copied().unwrap_or_default()
    }

    /// Returns why the store is unavailable, if the last call of some kind has found it so.
    pub fn outage(&self) -> Option<String> {
        self.state.lock().outages.values().next().map(|(error, _)| error.to_string())
    }

    /// Returns whether the last write, if any, has found the store available.
    pub fn is_writable(&self) -> bool {
        !self.state.lock().outages.contains_key("write")
    }

    /// Returns the missing and damaged objects that readers have needed recently.
    pub fn damages(&self) -> Vec<Arc<str>> {
        let mut state = self.state.lock();
        state.damages.retain(|_, logged| logged.elapsed() < DAMAGE_MEMORY);
        state.damages.keys().cloned().collect()
    }

    /// Records that a reader gets an error instead of records.
    pub(crate) fn report_damage(&self, description: &Arc<str>) {
        let damages = &mut self.state.lock().damages;
        if damages.len() >= DAMAGES_MAX {
            damages.retain(|_, logged| logged.elapsed() < LOG_INTERVAL);
        }
        let is_due =
            damages.get(description).map_or(damages.len() < DAMAGES_MAX, |it| it.elapsed() >= LOG_INTERVAL);
        if is_due {
            damages.insert(description.clone(), Instant::now());
            error!("cannot read from the tier: {description}");
        }
    }

    fn watch<'a, T: Send + 'a>(
        &'a self,
        action: &'static str,
        call: BoxFuture<'a, Result<T, StoreError>>,
        bytes: impl FnOnce(&T) -> u64 + Send + 'a,
    ) -> BoxFuture<'a, Result<T, StoreError>> {
        Box::pin(async move {
            let result = call.await;
            self.record(action, result.as_ref().map(bytes));
            result
        })
    }

    fn record(&self, action: &'static str, result: Result<u64, &StoreError>) {
        let State { counters, outages, .. } = &mut *self.state.lock();
        let counters = counters.entry(action).or_default();
        counters.requests += 1;
        counters.errors += u64::from(result.is_err());
        counters.bytes += result.unwrap_or(0);
        match result.map_err(|error| (error.kind, error)) {
            Err((StoreErrorKind::Source, _)) => {}
            Err((StoreErrorKind::Unavailable | StoreErrorKind::Denied, error)) => {
                let logged = outages.get(action).map(|(_, at)| *at).filter(|at| at.elapsed() < LOG_INTERVAL);
                if logged.is_none() {
                    warn!("the object store is unavailable: {error}");
                }
                outages.insert(action, (error.clone(), logged.unwrap_or_else(Instant::now)));
            }
            _ if outages.remove(action).is_some() && outages.is_empty() => {
                info!("the object store is available again");
            }
            _ => {}
        }
    }
}

impl Store for Monitor {
    fn get<'a>(
        &'a self,
        key: &'a str,
        range: Option<Range<u64>>,
    ) -> BoxFuture<'a, Result<Bytes, StoreError>> {
        self.watch("read", self.store.get(key, range), |bytes| bytes.len() as u64)
    }

    fn put<'a>(&'a self, key: &'a str, bytes: Bytes) -> BoxFuture<'a, Result<(), StoreError>> {
        let size = bytes.len() as u64;
        self.watch("write", self.store.put(key, bytes), move |()| size)
    }

    fn put_parts<'a>(
        &'a self,
        key: &'a str,
        size: u64,
        parts: &'a Parts<'a>,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        self.watch("write", self.store.put_parts(key, size, parts), move |()| size)
    }

    fn delete<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<(), StoreError>> {
        self.watch("delete", self.store.delete(key), |()| 0)
    }

    fn list<'a>(&'a self, prefix: &'a str) -> BoxFuture<'a, Result<Vec<(String, u64)>, StoreError>> {
        self.watch("list", self.store.list(prefix), |_| 0)
    }
}
