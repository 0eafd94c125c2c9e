//! Recovery of the catalog from the store, after its records were lost.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_model::Offset;

use crate::catalog::CatalogEntry;
use crate::segment::{RemoteSegment, SegmentState};
use crate::tier::{LocalLog, Tier, complete_epochs};

/// The segments in the store that belong to a log, and that its catalog does not list as finished.
#[derive(Debug)]
pub struct RebuildPlan {
    /// The segments to add to the catalog, in ascending order: those that end after the log start offset. Earlier
    /// segments stay out of the catalog, because a leader would delete them.
    pub added: Vec<Arc<RemoteSegment>>,
    /// The lowest value to which an operator can lower the log start offset without exposing a hole. The plan does not
    /// lower it, because the records below the current log start offset may have been deleted on purpose.
    pub lowest_start: Offset,
    /// The log with the leader epochs that the segments add, and its tier.
    pub log: LocalLog,
    pub tier: Tier,
}

impl RebuildPlan {
    /// Plans for the leader of `log`. `stored` are the segments whose objects are complete.
    pub fn new(catalog: &[CatalogEntry], stored: &[Arc<RemoteSegment>], log: &LocalLog) -> Self {
        let states: BTreeMap<_, _> = catalog.iter().map(|it| (it.segment.id, it.state)).collect();
        // Skip an unfinished copy of records that are still on disk. The leader finishes or deletes that copy.
        let is_unlisted = |it: &&Arc<RemoteSegment>| match states.get(&it.id) {
            None => true,
            Some(state) => {
                *state == SegmentState::CopyStarted
                    && log.segments.first().is_none_or(|(base, _)| it.start < *base)
            }
        };
        let unlisted: Vec<_> = stored.iter().filter(is_unlisted).collect();
        let finished = |it: &&Arc<RemoteSegment>| CatalogEntry {
            segment: Arc::clone(it),
            state: SegmentState::CopyFinished,
        };
        let all: Vec<_> = catalog.iter().cloned().chain(unlisted.iter().map(finished)).collect();
        let with_start = |log_start| {
            let mut log = LocalLog { log_start, ..log.clone() };
            log.epochs = complete_epochs(&all, &log).unwrap_or(log.epochs);
            (Tier::new(&all, &log), log)
        };
        // A log start offset inside a listed segment has never depended on lost records.
        let (from_zero, whole_log) = with_start(Offset::ZERO);
        let mut lowest_start = log.log_start;
        if unlisted.iter().any(|it| it.start < log.log_start && whole_log.includes(it)) {
            lowest_start = lowest_start.min(whole_log.local_start());
            for segment in from_zero.segments_from(Offset::ZERO).iter().rev() {
                if segment.end >= lowest_start {
                    lowest_start = lowest_start.min(segment.start);
                }
            }
        }
        assert!(lowest_start <= log.log_start, "invariant: a rebuild never raises the log start offset");
        let (tier, log) = with_start(log.log_start);
        let mut added: Vec<_> =
            unlisted.into_iter().filter(|it| it.end > log.log_start && log.includes(it)).cloned().collect();
        added.sort_by_key(|it| (it.start, it.end, it.id));
        Self { added, lowest_start, log, tier }
    }
}
