//! The operations that a client is waiting for, so that a program can tell its user why it makes no progress.
//!
//! An operation is registered for as long as its [`Waiting`] guard exists. Produce and fetch requests that succeed
//! register nothing: they are read from the connections when someone asks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::error::Error;

/// An operation that has not completed, as returned by [`Client::waits`](super::Client::waits).
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Wait {
    /// A description for people, such as "CreateTopics" or "fetching records from broker 1". Its wording may change.
    pub what: Arc<str>,
    /// How long the operation has taken so far.
    pub elapsed: Duration,
    /// The error of its last failed attempt, if any.
    pub last: Option<Error>,
}

/// The registered operations of a client.
#[derive(Debug, Default)]
pub(crate) struct Waits(Mutex<BTreeMap<u64, Entry>>);

#[derive(Debug)]
struct Entry {
    what: Arc<str>,
    since: Instant,
    last: Option<Error>,
}

/// A guard that lists an operation in [`Client::waits`](super::Client::waits) until it is dropped.
#[derive(Debug)]
#[must_use]
pub struct Waiting {
    waits: Arc<Waits>,
    key: u64,
}

impl Waits {
    pub fn begin(self: &Arc<Self>, what: &str) -> Waiting {
        let mut entries = self.0.lock();
        let key = entries.last_key_value().map_or(0, |(key, _)| key + 1);
        entries.insert(key, Entry { what: what.into(), since: Instant::now(), last: None });
        Waiting { waits: Arc::clone(self), key }
    }

    /// Returns the operations, the oldest first.
    pub fn list(&self) -> Vec<Wait> {
        let wait = |entry: &Entry| Wait {
            what: Arc::clone(&entry.what),
            elapsed: entry.since.elapsed(),
            last: entry.last.clone(),
        };
        self.0.lock().values().map(wait).collect()
    }
}

impl Waiting {
    /// Records the error of a failed attempt.
    pub fn failed(&self, error: &Error) {
        if let Some(entry) = self.waits.0.lock().get_mut(&self.key) {
            entry.last = Some(error.clone());
        }
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        self.waits.0.lock().remove(&self.key);
    }
}
