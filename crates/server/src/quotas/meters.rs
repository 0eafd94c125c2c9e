//! A bounded table with one meter for each quota entity that is in use.
//!
//! Clients choose their client ids, so a default quota can apply to any number of entities. The table keeps only a
//! keyed hash of each name, forgets idle meters, and lets entities share a meter while it is full.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, Hash, RandomState};

use ottla_auth::quota::{Rate, TokenBucket, Window};
use ottla_model::Monotonic;
use parking_lot::Mutex;

pub const SHARDS: usize = 16;
pub const SHARD_METERS_MAX: usize = 4096;

/// What a quota entity has used.
pub trait Meter: Default {
    /// Returns whether a new meter would give the same results.
    fn is_idle(&mut self, window: Window, now: Monotonic) -> bool;
}

impl Meter for Rate {
    fn is_idle(&mut self, window: Window, now: Monotonic) -> bool {
        Rate::is_idle(self, window, now)
    }
}

impl Meter for TokenBucket {
    fn is_idle(&mut self, _: Window, now: Monotonic) -> bool {
        self.is_full(now)
    }
}

#[derive(Default)]
pub struct Meters<M> {
    hasher: RandomState,
    pub shards: [Mutex<Shard<M>>; SHARDS],
}

#[derive(Default)]
pub struct Shard<M> {
    pub meters: BTreeMap<u64, M>,
    /// The meter of all entities that found `meters` full.
    overflow: M,
    swept: Monotonic,
}

impl<M: Meter> Meters<M> {
    /// Returns the number of meters, and their limit.
    pub fn usage(&self) -> (usize, usize) {
        (self.shards.iter().map(|shard| shard.lock().meters.len()).sum(), SHARDS * SHARD_METERS_MAX)
    }

    /// Calls `measure` with the meter of `entity`, under a lock.
    pub fn with<T>(
        &self,
        entity: impl Hash,
        window: Window,
        now: Monotonic,
        measure: impl FnOnce(&mut M) -> T,
    ) -> T {
        let hash = self.hasher.hash_one(entity);
        let mut shard = self.shards[hash as usize % SHARDS].lock();
        if let Some(meter) = shard.meters.get_mut(&hash) {
            return measure(meter);
        }
        if now - shard.swept >= window.sample_ms {
            shard.swept = now;
            shard.meters.retain(|_, meter| !meter.is_idle(window, now));
        }
        match shard.meters.len() < SHARD_METERS_MAX {
            true => measure(shard.meters.entry(hash).or_default()),
            false => measure(&mut shard.overflow),
        }
    }
}
