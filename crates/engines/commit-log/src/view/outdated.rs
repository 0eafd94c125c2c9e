//! The progress of a follower's compacted log that may have missed tombstones, as other threads see it.

use super::LogStatus;

/// The number of failed refreshes under one leader after which the follower joins the ISR with its old log. Redundancy
/// then matters more than the missed tombstones.
const FAILURES_MAX: u32 = 8;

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
        self.lacks_source || self.failures >= FAILURES_MAX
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
    pub fn set_refresh_failure(&self, cause: String, lacks_source: bool) {
        if let Some(outdated) = &mut self.integrity.state.lock().outdated {
            (outdated.cause, outdated.lacks_source) = (Some(cause), lacks_source);
            outdated.failures = outdated.failures.saturating_add(1);
        }
    }
}
