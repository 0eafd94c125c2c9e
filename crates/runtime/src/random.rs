//! Random numbers of the node, for ids and hash seeds. Not for secrets.

use std::cell::RefCell;
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicU64, Ordering};

use ottla_model::Uuid;
use ottla_model::random::Random;

thread_local! {
    static OF_THREAD: RefCell<Option<Random>> = const { RefCell::new(None) };
}

/// Numbers that another process or another call will not give: a hash with keys of the operating system, or what comes
/// after this thread's seed.
pub fn u64() -> u64 {
    static COUNTER: AtomicU64 = AtomicU64::new(0);
    OF_THREAD.with_borrow_mut(|seeded| match seeded {
        None => RandomState::new().hash_one(COUNTER.fetch_add(1, Ordering::Relaxed)),
        Some(random) => random.number(),
    })
}

/// Has this thread draw what follows from a seed, so that a simulation can be played again; `None` for chance.
pub fn set_for_thread(seed: Option<u64>) {
    OF_THREAD.set(seed.map(Random::new));
}

pub fn bytes16() -> [u8; 16] {
    (u128::from(u64()) << 64 | u128::from(u64())).to_be_bytes()
}

/// A new id, as Kafka draws them.
pub fn uuid() -> Uuid {
    loop {
        if let Some(id) = Uuid::from_random(bytes16()) {
            return id;
        }
    }
}
