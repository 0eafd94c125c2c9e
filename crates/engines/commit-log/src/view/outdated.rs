//! The progress of a follower's compacted log that may have missed tombstones, as other threads see it.

use ottla_model::Monotonic;

use super::LogStatus;

/// The number of failed refreshes under one leader after which the follower joins the ISR with its old log. Redundancy
/// then matters more than the missed tombstones.
const FAILURES_MAX: u32 = 8;
/// The least time from the first of those failures to the last, which is about what their retry intervals add up to.
/// Events such as the restart of any broker cause further attempts, and must not shorten the wait.
const FAILING_MS_MIN: i64 = 25_000;

/// The progress of an outdated log.
#[derive(Clone, Debug, Default)]
pub struct Outdated {
    /// Whether the follower has caught up, so that a refresh may begin.
    pub is_due: bool,
    /// Why the last refresh has failed.
    pub cause: Option<String>,
    /// Whether no in-sync replica can supply a copy.
    lacks_source: bool,
    /// The refreshes that have failed since the last mark, and since the leader epoch has changed.
    pub failures: u32,
    /// The times of the first and of the last of the `failures`, if there are any.
    first_failure: Monotonic,
    last_failure: Monotonic,
    /// Counts the calls of [`crate::Log::mark_outdated`], each of which voids a refresh in progress.
    pub(crate) marks: u32,
}

impl Outdated {
    /// Returns the state after a further mark.
    pub(crate) fn after(earlier: Option<&Self>) -> Self {
        Self { marks: earlier.map_or(0, |it| it.marks + 1), ..Self::default() }
    }

    /// Returns whether the follower joins the ISR with its old log, because a refresh is unlikely to succeed soon.
    pub fn may_join(&self) -> bool {
        let failing_ms = self.last_failure - self.first_failure;
        self.lacks_source || self.failures >= FAILURES_MAX && failing_ms >= FAILING_MS_MIN
    }
}

impl LogStatus {
    /// Returns the progress if the log is outdated.
    pub fn outdated(&self) -> Option<Outdated> {
        self.integrity.state.lock().outdated.clone()
    }

    /// Forgets the failed refreshes, because they say nothing about the next one.
    pub fn reset_refresh_failures(&self) {
        self.integrity.state.lock().outdated.iter_mut().for_each(|it| it.failures = 0);
    }

    /// Records why a refresh has failed, and whether no in-sync replica can supply a copy.
    pub fn set_refresh_failure(&self, cause: String, lacks_source: bool, now: Monotonic) {
        if let Some(outdated) = &mut self.integrity.state.lock().outdated {
            (outdated.cause, outdated.lacks_source) = (Some(cause), lacks_source);
            if outdated.failures == 0 {
                outdated.first_failure = now;
            }
            outdated.last_failure = now;
            outdated.failures = outdated.failures.saturating_add(1);
        }
    }
}
