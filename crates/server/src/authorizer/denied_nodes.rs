//! The limit on warnings about denied requests that only nodes send. A denied node retries many times a second.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The minimum interval between the warnings about one principal.
const INTERVAL: Duration = Duration::from_secs(10);
/// The most principals that get a warning in one interval.
const PRINCIPALS_MAX: usize = 32;

/// The principals of the recent warnings.
#[derive(Default)]
pub struct DeniedNodes(Mutex<BTreeMap<String, Instant>>);

impl DeniedNodes {
    /// Returns whether a warning about `principal` is due, and records it if so.
    pub fn is_due(&self, principal: &str) -> bool {
        let (mut warned, now) = (self.0.lock(), Instant::now());
        warned.retain(|_, at| now < *at + INTERVAL);
        let is_due = warned.len() < PRINCIPALS_MAX && !warned.contains_key(principal);
        if is_due {
            warned.insert(principal.to_owned(), now);
        }
        is_due
    }
}
