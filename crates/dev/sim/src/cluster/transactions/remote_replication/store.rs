//! The faults of the object store: slow calls, failures, outages of writes, and objects that change or vanish.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use ottla_store::{Fault, MemoryStore, Outcome};

use super::Counts;
use crate::cluster::life::lock;
use crate::random::Random;

/// Longer than the timeouts of uploads and downloads.
const HANG_MS: i64 = 2_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// A call takes several intervals of the uploader, but less than its timeout.
    Slow,
    /// As `Slow`, and no write ends in time.
    WritesHang,
    /// As `Slow`, and every object is damaged before it is read.
    Damaging,
    /// Calls are fast and succeed.
    Calm,
    /// Calls have random faults. Those of reads are rare, because each stops a follower's downloads for the whole run.
    Faulty,
}

pub struct State {
    pub mode: Mode,
    pub counts: Counts,
    random: Random,
    /// The number of further writes that fail.
    outage: i64,
}

pub type SharedStore = Arc<Mutex<State>>;

impl State {
    pub fn new(seed: u64) -> Self {
        Self { mode: Mode::Slow, counts: Counts::default(), random: Random::new(seed), outage: 0 }
    }

    /// Deletes an object, or changes it. The change is often in the first offset, which no batch's CRC covers.
    fn damage(&mut self, store: &MemoryStore, key: &str) {
        let Some(mut object) = store.remove(key).map(Vec::from).filter(|_| self.random.chance(700)) else {
            return;
        };
        let index = if self.random.chance(500) { 0 } else { self.random.below(object.len() as i64) as usize };
        // A second change for the next reader must not undo the first.
        object[index] = object[index].wrapping_add(1);
        store.insert(key, object);
    }

    fn random_fault(&mut self, store: &MemoryStore, action: &str, key: &str) -> (i64, Outcome) {
        self.counts.uploads += usize::from(action == "write");
        self.counts.downloads += usize::from(action == "read");
        let per_thousand = if action == "read" { 3 } else { 8 };
        if action == "read" && self.random.chance(2 * per_thousand) {
            self.counts.damages += 1;
            self.damage(store, key);
        }
        if action == "write" && self.outage > 0 {
            self.outage -= 1;
        } else if !self.random.chance(3 * per_thousand) {
            let delay_ms_max = if self.random.chance(200) { 250 } else { 30 };
            return (self.random.below(delay_ms_max), Outcome::Succeed);
        } else if action == "write" {
            self.outage = self.random.below(3);
        }
        self.counts.store_failures += 1;
        [(HANG_MS, Outcome::Succeed), (5, Outcome::Fail), (5, Outcome::FailAfterEffect)]
            [self.random.below(3) as usize]
    }
}

pub fn inject_faults(store: &Arc<MemoryStore>, state: SharedStore) {
    let objects = Arc::downgrade(store);
    store.set_faults(move |action, key| {
        let (mut state, store) = (lock(&state), objects.upgrade().expect("the store is being called"));
        if state.mode == Mode::Damaging && action == "read" {
            state.damage(&store, key);
        }
        let (delay_ms, outcome) = match state.mode {
            Mode::WritesHang if action == "write" => (HANG_MS, Outcome::Succeed),
            Mode::Slow | Mode::WritesHang | Mode::Damaging => {
                (120 + state.random.below(80), Outcome::Succeed)
            }
            Mode::Calm => (state.random.below(20), Outcome::Succeed),
            Mode::Faulty => state.random_fault(&store, action, key),
        };
        Fault { delay: Duration::from_millis(delay_ms as u64), outcome }
    });
}
