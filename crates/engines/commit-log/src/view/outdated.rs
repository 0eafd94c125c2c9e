//! The progress of a follower's compacted log that may have missed tombstones, as other threads see it.

use super::LogStatus;

/// The progress of an outdated log.
#[derive(Clone, Debug, Default)]
pub struct Outdated {
    /// Whether the follower has caught up, so that a refresh may begin.
    pub is_due: bool,
    /// Why the last refresh has failed.
    pub cause: Option<String>,
    /// Whether no in-sync replica can supply a copy. The follower then joins the ISR with its own.
    pub lacks_source: bool,
    /// The refreshes that have failed since the last mark.
    pub failures: u32,
    /// Counts the calls of [`crate::Log::mark_outdated`], each of which voids a refresh in progress.
    pub(crate) marks: u32,
}

impl LogStatus {
    /// Returns the progress if the log is outdated.
    pub fn outdated(&self) -> Option<Outdated> {
        self.integrity.state.lock().outdated.clone()
    }

    /// Records why a refresh has failed, and whether that is for [lack of a source](Outdated::lacks_source).
    pub fn set_refresh_failure(&self, cause: String, lacks_source: bool) {
        if let Some(outdated) = &mut self.integrity.state.lock().outdated {
            (outdated.cause, outdated.lacks_source) = (Some(cause), lacks_source);
            outdated.failures = outdated.failures.saturating_add(1);
        }
    }
}
