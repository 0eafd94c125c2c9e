//! Keeps the cleanings and the repairs of a log apart, because both write the same `.cleaned` names.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The rewrites of one log that are in progress. A repair takes precedence: it stops a cleaning, and waits for that.
#[derive(Debug, Default)]
pub(crate) struct RewriteExclusion {
    cleanings: Arc<()>,
    repairs: Arc<()>,
    stops_cleaning: AtomicBool,
}

/// Counts as a cleaning or a repair until it is dropped.
#[derive(Debug)]
pub(crate) struct RewriteGuard {
    _counted: Arc<()>,
}

impl RewriteExclusion {
    pub fn begin_cleaning(&self) -> RewriteGuard {
        self.stops_cleaning.store(false, Ordering::Relaxed);
        RewriteGuard { _counted: self.cleanings.clone() }
    }

    pub fn begin_repair(&self) -> RewriteGuard {
        self.stops_cleaning.store(true, Ordering::Relaxed);
        RewriteGuard { _counted: self.repairs.clone() }
    }

    /// Returns whether a repair has begun since the last cleaning did.
    pub fn must_stop_cleaning(&self) -> bool {
        self.stops_cleaning.load(Ordering::Relaxed)
    }

    pub fn is_cleaning(&self) -> bool {
        Arc::strong_count(&self.cleanings) > 1
    }

    pub fn is_repairing(&self) -> bool {
        Arc::strong_count(&self.repairs) > 1
    }
}
