//! Fixed seeds of the workload of consumer groups and share groups.

use ottla_sim::cluster::groups::{Counts, Event, run};

use crate::cluster::{passed, repeated};

/// A change of the server changes every run, and few events are certain in one seed. One or two seeds usually suffice.
const SEEDS_MAX: u64 = 7;
const EVENTS: [Event; 27] = [
    Event::Handover,
    Event::Takeover,
    Event::RegexGrant,
    Event::NewPartitionGrant,
    Event::SubscriptionChange,
    Event::StaticReturn,
    Event::Fenced,
    Event::Vanished,
    Event::Upgrade,
    Event::Downgrade,
    Event::Commit,
    Event::StaleCommit,
    Event::OffsetFetched,
    Event::BatchDelivery,
    Event::RecordLimitDelivery,
    Event::DeliveryByNewLeader,
    Event::Accepted,
    Event::Released,
    Event::Rejected,
    Event::Renewed,
    Event::LostLock,
    Event::UnknownOutcome,
    Event::ReachedLimit,
    Event::AbortedRecordSkipped,
    Event::DeadLetter,
    Event::DelayedDeadLetter,
    Event::Crash,
];

/// Slow because it simulates whole nodes until every rare event has occurred.
#[test]
fn groups_keep_their_guarantees_in_seeds_that_have_every_event() {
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
fn the_same_seed_gives_the_same_trace_of_groups() {
    repeated(|| run(1, 5, None));
}
