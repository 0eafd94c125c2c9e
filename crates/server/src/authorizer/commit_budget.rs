//! The limit on the offset commits that the audit log records.
//!
//! A reset is a commit from outside the group. A consumer that assigns itself partitions sends the same request, but
//! keeps sending it on one connection. Only the first few of such a series are therefore recorded.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The most commits of one connection to one group that are recorded in a row.
pub const COMMITS_MAX: u8 = 3;
/// A series ends after a pause between this long and twice as long.
const GENERATION: Duration = Duration::from_secs(300);
/// The most series in a generation. A full one ends early.
const SERIES_MAX: usize = 50_000;

/// The recent series of commits.
#[derive(Default)]
pub struct CommitBudget {
    hasher: RandomState,
    generations: Mutex<Generations>,
}

/// The number of commits in each series, by the hash of its connection and group.
#[derive(Default)]
struct Generations {
    began: Option<Instant>,
    current: HashMap<u64, u8>,
    previous: HashMap<u64, u8>,
}

impl CommitBudget {
    /// Counts a commit, and returns its number in the series, from 1 on, if it may be recorded.
    pub fn admit(&self, now: Instant, connection_id: u64, group_id: &str) -> Option<u8> {
        let key = self.hasher.hash_one((connection_id, group_id));
        let Generations { began, current, previous } = &mut *self.generations.lock();
        let age = now - *began.get_or_insert(now);
        if age >= GENERATION || current.len() >= SERIES_MAX {
            (*began, *previous) = (Some(now), std::mem::take(current));
            if age >= 2 * GENERATION {
                previous.clear();
            }
        }
        let count = current.entry(key).or_insert_with(|| previous.get(&key).copied().unwrap_or(0));
        *count = count.saturating_add(1);
        (*count <= COMMITS_MAX).then_some(*count)
    }
}
