//! Fixed seeds of the workload of tiered topics.

use ottla_sim::cluster::tiering::{Counts, Event, Records, Replicas, Slip, run};

use crate::cluster::{passed, repeated};

/// A change of the server changes every run, and few events are certain in one seed. One or two seeds usually suffice.
const SEEDS_MAX: usize = 6;
/// The time of faults in a run with a slip, which happens in the middle.
const SLIP_SECONDS: u64 = 8;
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

fn run_until(slips: &[Slip], seconds: u64, events: &[Event]) {
    run_from(0, slips, seconds, events);
}

/// Runs the seeds from `first` on that have these slips, until all `events` have occurred.
fn run_from(first: u64, slips: &[Slip], seconds: u64, events: &[Event]) {
    let mut counts = Counts::default();
    let missing = |counts: &Counts| events.iter().find(|event| counts.get(**event) == 0);
    for seed in (first..1_000).filter(|seed| Slip::of_seed(*seed) == slips).take(SEEDS_MAX) {
        counts.add(&passed(run(seed, seconds, None)).counts);
        if missing(&counts).is_none() {
            break;
        }
    }
    assert_eq!(missing(&counts), None, "the runs have only {counts}");
}

/// Slow because it simulates whole nodes until every rare event has occurred.
#[test]
fn tiered_records_stay_readable_in_seeds_that_have_every_event() {
    run_until(&[], 20, &EVENTS);
}

#[test]
fn rebuild_recovers_tiered_records_after_the_loss_of_all_metadata() {
    let events = [Event::LostAllMetadata, Event::ReadInHole, Event::Relisted];
    run_until(&[Slip::LostMetadata(Records::All)], SLIP_SECONDS, &events);
}

#[test]
fn rebuild_recovers_tiered_records_after_the_loss_of_the_first_metadata() {
    run_until(
        &[Slip::LostMetadata(Records::First)],
        SLIP_SECONDS,
        &[Event::LostFirstMetadata, Event::Relisted],
    );
}

#[test]
fn rebuild_recovers_tiered_records_after_the_loss_of_the_last_metadata() {
    run_from(
        18,
        &[Slip::LostMetadata(Records::Last)],
        SLIP_SECONDS,
        &[Event::LostLastMetadata, Event::Relisted],
    );
}

#[test]
fn broker_with_another_store_copies_and_deletes_nothing() {
    run_from(13, &[Slip::OtherStore], SLIP_SECONDS, &[Event::OtherStoreCall]);
}

#[test]
fn tiered_records_survive_a_wipe_of_one_of_three_replicas() {
    run_until(&[Slip::Wipe(Replicas::OneOfThree)], SLIP_SECONDS, &[Event::WipedOneReplica]);
}

#[test]
fn tiered_records_survive_a_wipe_of_the_only_replica() {
    run_until(&[Slip::Wipe(Replicas::Only)], SLIP_SECONDS, &[Event::WipedOnlyReplica, Event::AcceptedLoss]);
}

#[test]
fn tiered_records_survive_a_wipe_of_all_replicas() {
    run_until(&[Slip::Wipe(Replicas::All)], SLIP_SECONDS, &[Event::WipedAllReplicas]);
}

#[test]
fn clone_changes_nothing_in_the_store() {
    run_until(&[Slip::Clone], 2, &[Event::LiveClone]);
}

#[test]
fn nodes_from_an_older_copy_reject_writes_until_an_operator_keeps_the_tier() {
    run_until(&[Slip::OlderCopy], 2, &[Event::KeptTier]);
}

#[test]
fn the_same_seed_gives_the_same_trace_of_tiering() {
    repeated(|| run(1, 5, None));
}
