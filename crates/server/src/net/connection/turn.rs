//! Fairness: when a busy connection lets the others on its thread run.

use ottla_model::Monotonic;

/// The time that a connection may spend on validating the produce requests of one read.
const TURN_MS: i64 = 10;
/// The bytes of requests and responses in one turn. A client that always has another large request in flight would
/// otherwise keep the thread for hundreds of them.
const TURN_BYTES: u64 = 256 * 1024;

/// What a connection has done since it last waited or yielded.
#[derive(Default)]
pub struct Turn {
    bytes: u64,
    first_produce: Option<Monotonic>,
}

impl Turn {
    pub fn count(&mut self, bytes: u64) {
        self.bytes += bytes;
    }

    pub fn has_used_bytes(&self) -> bool {
        self.bytes >= TURN_BYTES
    }

    pub fn reset_bytes(&mut self) {
        self.bytes = 0;
    }

    /// Records that a produce request began at `now`, and returns whether the turn's time is over.
    pub fn has_used_time(&mut self, now: Monotonic) -> bool {
        now - *self.first_produce.get_or_insert(now) > TURN_MS
    }

    pub fn reset_time(&mut self) {
        self.first_produce = None;
    }
}
