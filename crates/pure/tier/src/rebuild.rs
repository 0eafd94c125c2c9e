//! Recovery from the store: of the catalog after its records were lost, and of a leader that has lost its log.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_model::{LeaderEpoch, Offset};

use crate::catalog::CatalogEntry;
use crate::segment::{RemoteSegment, SegmentState};
use crate::tier::{LocalLog, Tier, complete_epochs};

/// The segments in the store that belong to a log, and that its catalog does not list as finished.
#[derive(Debug)]
pub struct RebuildPlan {
    /// Those that end after the log start offset, ascending. The others stay unlisted, or a leader would delete them.
    pub added: Vec<Arc<RemoteSegment>>,
    /// The lowest log start offset that leaves no hole before the current one. The records in between may have been
    /// deleted on purpose.
    pub lowest_start: Offset,
    /// The log with the leader epochs that the segments add, and its tier.
    pub log: LocalLog,
    pub tier: Tier,
}

impl RebuildPlan {
    /// Plans for the leader of `log`. `stored` are the segments whose objects are complete.
    pub fn new(catalog: &[CatalogEntry], stored: &[Arc<RemoteSegment>], log: &LocalLog) -> Self {
        let states: BTreeMap<_, _> = catalog.iter().map(|it| (it.segment.id, it.state)).collect();
        // An unfinished copy of local records is its leader's to finish or to delete.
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
        let (tier, log) = with_start(log.log_start);
        let mut added: Vec<_> =
            unlisted.into_iter().filter(|it| it.end > log.log_start && log.includes(it)).cloned().collect();
        added.sort_by_key(|it| (it.start, it.end, it.id));
        Self { added, lowest_start, log, tier }
    }
}

/// Returns the segment after which a leader must continue, because `log` lacks committed records that the tier has. Its
/// leader must not have appended yet.
pub fn continuation<'a>(
    segments: impl IntoIterator<Item = &'a Arc<RemoteSegment>>,
    log: &LocalLog,
) -> Option<&'a Arc<RemoteSegment>> {
    let newest = segments.into_iter().max_by_key(|it| (it.last_epoch(), it.end, it.id))?;
    let last_epoch = log.epochs.iter().rfind(|(_, start)| *start < log.log_end).map(|(epoch, _)| *epoch);
    // Records of a later epoch have replaced the tier's, as after an earlier unclean election.
    let last_epoch = last_epoch.unwrap_or(LeaderEpoch::NONE);
    let is_behind = newest.last_epoch() >= last_epoch && newest.end > log.log_end
        || last_epoch.is_some() && newest.last_epoch() > last_epoch;
    Some(newest).filter(|it| is_behind && it.end > log.log_start)
}

/// Returns the newest segment in the store, if the catalog does not list it and `log` has not deleted its offsets.
pub fn newest_unlisted<'a>(
    listed: &[Arc<RemoteSegment>],
    unlisted: &'a [Arc<RemoteSegment>],
    log: &LocalLog,
) -> Option<&'a Arc<RemoteSegment>> {
    let age = |it: &RemoteSegment| (it.last_epoch(), it.end);
    let newest = unlisted.iter().max_by_key(|it| age(it))?;
    (newest.end > log.log_start && listed.iter().all(|it| age(it) < age(newest))).then_some(newest)
}
