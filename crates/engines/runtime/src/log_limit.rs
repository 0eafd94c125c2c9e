//! A limit on how often a message is logged, for failures that are retried or that clients repeat.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::panic::Location;
use std::time::Duration;

use ottla_model::{ErrorCode, Monotonic};
use parking_lot::Mutex;

use crate::clock;

/// Lets one message per key and interval pass.
#[derive(Debug)]
pub struct LogLimit<K = ()> {
    interval_ms: i64,
    keys_max: usize,
    logged: Mutex<BTreeMap<K, Monotonic>>,
}

impl<K: Ord> LogLimit<K> {
    /// Returns a limit for keys whose number is bounded by the caller.
    pub const fn new(interval: Duration) -> Self {
        Self::with_keys_max(interval, usize::MAX)
    }

    /// Returns a limit that lets at most `keys_max` messages pass in an interval, for keys that clients choose.
    pub const fn with_keys_max(interval: Duration, keys_max: usize) -> Self {
        Self { interval_ms: interval.as_millis() as i64, keys_max, logged: Mutex::new(BTreeMap::new()) }
    }

    /// Returns whether a message about `key` is due, and counts it as logged if so.
    pub fn is_due(&self, key: K) -> bool {
        let (mut logged, now) = (self.logged.lock(), clock::steady());
        logged.retain(|_, at| (0..self.interval_ms).contains(&(now - *at)));
        let is_due = logged.len() < self.keys_max && !logged.contains_key(&key);
        if is_due {
            logged.insert(key, now);
        }
        is_due
    }

    /// Makes the next message about `key` due. Returns whether one was logged and not yet forgotten.
    pub fn forget(&self, key: &K) -> bool {
        self.logged.lock().remove(key).is_some()
    }
}

/// Logs why a request fails with UNKNOWN_SERVER_ERROR, which tells its sender nothing, and returns that code. Each
/// caller logs once in 10 s.
#[cold]
#[track_caller]
pub fn unknown_error(cause: impl Display) -> ErrorCode {
    static LIMIT: LogLimit<&Location<'_>> = LogLimit::new(Duration::from_secs(10));
    match LIMIT.is_due(Location::caller()) {
        true => tracing::warn!("a request fails with UNKNOWN_SERVER_ERROR: {cause}"),
        false => tracing::debug!("a request fails with UNKNOWN_SERVER_ERROR: {cause}"),
    }
    ErrorCode::UnknownServerError
}

/// Returns `code`, after [`unknown_error`] if it is UNKNOWN_SERVER_ERROR.
#[track_caller]
pub fn explained(code: ErrorCode, cause: impl Display) -> ErrorCode {
    if code == ErrorCode::UnknownServerError { unknown_error(cause) } else { code }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicI64, Ordering};

    use ottla_model::Millis;

    use super::*;

    #[derive(Default)]
    struct Manual(AtomicI64);

    impl clock::Clock for Manual {
        fn now(&self) -> Millis {
            Millis(self.0.load(Ordering::Relaxed))
        }
    }

    #[test]
    fn each_key_passes_once_per_interval_up_to_the_most_keys() {
        let (time, limit) = (Arc::new(Manual::default()), LogLimit::with_keys_max(Duration::from_secs(1), 2));
        clock::set_for_thread(Some(time.clone()));
        assert_eq!(["a", "a", "b", "c"].map(|key| limit.is_due(key)), [true, false, true, false]);
        time.0.store(999, Ordering::Relaxed);
        assert!(limit.forget(&"b") && !limit.forget(&"b"));
        assert_eq!(["a", "b"].map(|key| limit.is_due(key)), [false, true]);
        time.0.store(1000, Ordering::Relaxed);
        assert_eq!(["b", "c", "a"].map(|key| limit.is_due(key)), [false, true, false]);
    }
}
