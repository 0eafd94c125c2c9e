//! Random numbers of the node, for ids and hash seeds. Not for secrets.

use std::cell::RefCell;
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicU64, Ordering};

use ottla_model::Uuid;
use ottla_model::random::Random;

thread_local! {
    static THREAD_RANDOM: RefCell<Option<Random>> = const { RefCell::new(None) };
}

/// Returns a number that differs between processes and calls: a hash with keys from the operating system. On a seeded
/// thread, returns the next number of the seeded sequence instead.
pub fn u64() -> u64 {
    static COUNTER: AtomicU64 = AtomicU64::new(0);
    THREAD_RANDOM.with_borrow_mut(|seeded| match seeded {
        None => RandomState::new().hash_one(COUNTER.fetch_add(1, Ordering::Relaxed)),
        Some(random) => random.number(),
    })
}

/// Seeds this thread's random numbers, so that a simulation is reproducible. `None` restores real randomness.
pub fn set_for_thread(seed: Option<u64>) {
    THREAD_RANDOM.set(seed.map(Random::new));
}

pub fn bytes16() -> [u8; 16] {
    (u128::from(u64()) << 64 | u128::from(u64())).to_be_bytes()
}

/// Returns a random id that follows Kafka's rules for generated ids.
pub fn uuid() -> Uuid {
    loop {
        if let Some(id) = Uuid::from_random(bytes16()) {
            return id;
        }
    }
}
