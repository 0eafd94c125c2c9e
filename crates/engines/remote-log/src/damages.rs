//! The missing and damaged objects that the readers of one log have needed.
//!
//! The reports are stored with the log. A report therefore disappears when its records are deleted, or when the replica
//! is removed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_model::Offset;
use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::error;

/// How often a damaged object is logged.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// How long a damaged object is reported after a reader has last needed it.
const MEMORY: Duration = Duration::from_secs(600);
const DAMAGES_MAX: usize = 10;

/// The reports by their descriptions.
#[derive(Default)]
pub(crate) struct Damages(Mutex<BTreeMap<Arc<str>, Report>>);

struct Report {
    /// The highest offset from which a read has failed.
    offset: Offset,
    logged_at: Instant,
}

impl Damages {
    /// Records that a read from `offset` gets an error instead of records.
    pub fn add(&self, description: &Arc<str>, offset: Offset) {
        let reports = &mut *self.0.lock();
        if reports.len() >= DAMAGES_MAX {
            reports.retain(|_, it| it.logged_at.elapsed() < LOG_INTERVAL);
        }
        let has_room = reports.len() < DAMAGES_MAX;
        match reports.get_mut(description) {
            Some(known) if known.logged_at.elapsed() < LOG_INTERVAL => {
                known.offset = known.offset.max(offset)
            }
            None if !has_room => {}
            _ => {
                reports.insert(description.clone(), Report { offset, logged_at: Instant::now() });
                error!("cannot read from the tier: {description}");
            }
        }
    }

    /// Returns the descriptions that concern recent reads from `log_start` on.
    pub fn since(&self, log_start: Offset) -> Vec<Arc<str>> {
        let mut reports = self.0.lock();
        reports.retain(|_, it| it.offset >= log_start && it.logged_at.elapsed() < MEMORY);
        reports.keys().cloned().collect()
    }
}
