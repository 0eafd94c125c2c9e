//! Fixed seeds of two clusters with mirrors, groups, switches and faults.

use ottla_sim::cluster::mirroring::{Counts, Event, run};

use crate::cluster::{passed, repeated};

/// A change of the server changes every run, and few events are certain in one seed.
const SEEDS_MAX: u64 = 12;
const EVENTS: [Event; 10] = [
    Event::PlannedStop,
    Event::Failover,
    Event::Reversal,
    Event::Divergence,
    Event::CompactedDivergence,
    Event::Preview,
    Event::Rewind,
    Event::SwitchedOffset,
    Event::Commit,
    Event::Crash,
];

/// Slow because it simulates whole nodes until every rare event has occurred.
#[test]
fn mirrors_lose_and_duplicate_nothing_in_seeds_that_have_every_event() {
    let mut counts = Counts::default();
    let has_all = (0..SEEDS_MAX).any(|seed| {
        counts.add(&passed(run(seed, 8, None)).counts);
        EVENTS.iter().all(|event| counts.get(*event) > 0)
    });
    assert!(has_all, "the runs have only {counts:?}");
}

#[test]
fn the_same_seed_gives_the_same_trace_of_mirroring() {
    repeated(|| run(2, 3, None));
}
