//! The consecutive failures of one of a replica's activities: when to try again, and when to report them.

use std::time::Duration;

use ottla_model::{Backoff, TopicPartition};
use ottla_timers::Timer;
use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::{debug, error, warn};

use super::shared::TierError;
use crate::config::TieringConfig;

/// The least time between two attempts, however often they are requested.
pub const PAUSE: Duration = Duration::from_millis(100);
/// How long attempts fail before that is reported. Elections and the creation of the metadata topic take less.
const REPORT_AFTER: Duration = Duration::from_secs(10);
const LOG_INTERVAL: Duration = Duration::from_secs(300);

#[derive(Default)]
pub struct Failures(Mutex<State>);

#[derive(Default)]
struct State {
    count: u32,
    since: Option<Instant>,
    logged_at: Option<Instant>,
    problem: Option<String>,
}

impl Failures {
    /// Returns the last error, once the failures have lasted long enough to be reported. Errors that need an operator
    /// are reported at once.
    pub fn problem(&self) -> Option<String> {
        self.0.lock().problem.clone()
    }

    pub fn clear(&self) {
        *self.0.lock() = State::default();
    }

    /// Records a failure, and returns the time until the next attempt.
    pub fn add(&self, partition: &TopicPartition, error: &TierError, config: &TieringConfig) -> Duration {
        debug!(%partition, %error, "a step of tiering failed");
        let state = &mut *self.0.lock();
        let delay = match error {
            // The broker reports these errors once for all partitions. They neither start nor end a problem of this
            // partition.
            TierError::Unconfirmed(_) | TierError::Outage => return config.task_interval,
            TierError::Storage(_)
            | TierError::Damaged(_)
            | TierError::Hole { .. }
            | TierError::LeaderBlocked { .. }
            | TierError::Conflict { .. } => Duration::ZERO,
            _ => Timer::TierFailure.or(REPORT_AFTER),
        };
        if state.since.get_or_insert_with(Instant::now).elapsed() >= delay {
            state.problem = Some(error.to_string());
            if state.logged_at.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
                state.logged_at = Some(Instant::now());
                match error {
                    TierError::Hole { .. } | TierError::Conflict { .. } => error!(%partition, "{error}"),
                    _ => warn!(%partition, %error, "cannot tier the partition; retrying"),
                }
            }
        }
        state.count += 1;
        let pause_max = config.backoff_max.min(config.task_interval.max(config.backoff));
        let mut pauses = Backoff::new((2 * config.backoff.min(PAUSE)).min(pause_max), pause_max).pauses();
        (0..state.count.min(u32::BITS)).fold(PAUSE, |_, _| pauses.after_failure())
    }
}
