//! Fixed seeds of the workload of tiered topics.

use ottla_sim::cluster::tiering::{Counts, Event, run};

use crate::cluster::passed;

/// A change of the server changes every run, and few events are certain in one seed. One or two seeds usually suffice.
const SEEDS_MAX: u64 = 6;
const EVENTS: [Event; 18] = [
    Event::Copy,
    Event::OverlappingCopy,
    Event::UnfinishedCopy,
    Event::Deletion,
    Event::TieredRecordRead,
    Event::TieredRecordAborted,
    Event::TieredSearch,
    Event::RestartAtLocalStart,
    Event::RestartAtLastTiered,
    Event::SizeRetention,
    Event::TimeRetention,
    Event::DeleteRecords,
    Event::SwitchedOff,
    Event::TopicDeletion,
    Event::StoreFailure,
    Event::StoreFailureAfterEffect,
    Event::StoreOutage,
    Event::Crash,
];

#[test]
fn tiered_records_stay_readable_in_seeds_that_have_every_event() {
    let mut counts = Counts::default();
    let missing = |counts: &Counts| EVENTS.into_iter().find(|event| counts.get(*event) == 0);
    for seed in 0..SEEDS_MAX {
        counts.add(&passed(run(seed, 20, None)).counts);
        if missing(&counts).is_none() {
            break;
        }
    }
    assert_eq!(missing(&counts), None, "the runs have only {counts}");
}

#[test]
fn the_same_seed_gives_the_same_trace_of_tiering() {
    let first = passed(run(1, 5, None));
    assert_eq!(passed(run(1, 5, None)), first);
}
