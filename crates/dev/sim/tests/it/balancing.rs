//! Fixed seeds of the balancer's loop beside faults.

use ottla_sim::cluster::balancing::{Counts, Event, run};

use crate::cluster::{passed, repeated};

/// A change of the server changes every run, and few events are certain in one seed.
const SEEDS_MAX: u64 = 12;
const EVENTS: [Event; 5] = [Event::Takeover, Event::Move, Event::Retirement, Event::Election, Event::Crash];

#[test]
fn cluster_ends_balanced_and_without_throttles_in_seeds_that_have_every_event() {
    let mut counts = Counts::default();
    let has_all = (1..=SEEDS_MAX).any(|seed| {
        counts.add(&passed(run(seed, 20)).counts);
        EVENTS.iter().all(|event| counts.get(*event) > 0)
    });
    assert!(has_all, "the runs have only {counts}");
}

#[test]
fn the_same_seed_gives_the_same_trace_of_balancing() {
    repeated(|| run(1, 5));
}
