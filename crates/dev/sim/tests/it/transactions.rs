//! Fixed seeds of the workload of transactions.

use ottla_sim::cluster::transactions::{Event, run};

use crate::cluster::{passed, repeated};

/// Seed 0 starts at `transaction.version` 0 and is upgraded to 2.
#[test]
fn transactions_are_atomic_and_repeatable_under_faults_and_an_upgrade() {
    let first = repeated(|| run(0, 15, None));
    for event in [
        Event::OriginalCommit,
        Event::Version2Commit,
        Event::Abort,
        Event::Abandoned,
        Event::Fenced,
        Event::Exhausted,
        Event::LateRequest,
        Event::CommittedRecordRead,
        Event::AbortedRecordSkipped,
        Event::CompactedRecord,
        Event::StableOffset,
        Event::Crash,
    ] {
        assert!(first.counts.get(event) > 0, "the run has no {event:?}: {}", first.counts);
    }
}

/// A leader adds a follower and removes it again before its metadata shows either change.
#[test]
fn eligible_replica_in_outdated_metadata_may_lack_committed_records() {
    passed(run(794_882_930, 20, None));
}
