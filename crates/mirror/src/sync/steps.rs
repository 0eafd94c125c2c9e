//! What the steps of a round share: their limits, and the findings to which they report.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use ottla_mirroring::status::Finding;
use parking_lot::Mutex;

/// How long a request to either cluster is retried.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The most groups whose offsets are requested or committed at a time.
const GROUPS_IN_FLIGHT_MAX: usize = 64;

/// The findings of a round so far.
#[derive(Default)]
pub struct Findings(pub Mutex<BTreeMap<Finding, Vec<String>>>);

impl Findings {
    pub fn add(&self, finding: Finding, item: impl ToString) {
        self.0.lock().entry(finding).or_default().push(item.to_string());
    }

    /// Adds a failed step. `action` completes "cannot".
    pub fn failed(&self, action: impl std::fmt::Display, error: impl std::fmt::Display) {
        self.add(Finding::Errors, format!("cannot {action}: {error}"));
    }
}

/// Runs the futures, a limited number at a time.
pub async fn run_all<F: Future<Output = ()>>(futures: Vec<F>) {
    let mut in_flight = FuturesUnordered::new();
    for future in futures {
        if in_flight.len() >= GROUPS_IN_FLIGHT_MAX {
            in_flight.next().await;
        }
        in_flight.push(future);
    }
    while in_flight.next().await.is_some() {}
}
