//! Fixed seeds of the workload with damaged disks.

use ottla_server::broker::repair::RepairMethod;
use ottla_sim::PlantedBug;
use ottla_sim::cluster::repair::{Counts, Event, run, run_divergence};

use crate::cluster::{passed, repeated};

/// A change of the server changes every run, and few events are certain in one seed. One or two seeds usually suffice.
const SEEDS_MAX: u64 = 12;

const EVENTS: [Event; 17] = [
    Event::FlippedBit,
    Event::FlippedHeaderBit,
    Event::FlippedBitBelowCache,
    Event::ZeroedSector,
    Event::UnreadableSector,
    Event::LostSegment,
    Event::DamagedIndex,
    Event::DamagedTxnIndex,
    Event::DamageWhileDown,
    Event::DamageOnAllReplicas,
    Event::Repair(RepairMethod::PageCache),
    Event::Repair(RepairMethod::Splice),
    Event::Repair(RepairMethod::GapFill),
    Event::Repair(RepairMethod::SameBatches),
    Event::Repair(RepairMethod::PrefixCopy),
    Event::OffsetGivenUp,
    Event::Crash,
];

/// Slow because it simulates whole nodes until every rare event has occurred.
#[test]
fn damage_heals_in_seeds_that_have_every_kind_of_damage_and_repair() {
    let mut counts = Counts::default();
    let has_every_event = (0..SEEDS_MAX).any(|seed| {
        counts.add(&passed(run(seed, 10, None)).counts);
        EVENTS.iter().all(|event| counts.get(*event) > 0)
    });
    assert!(has_every_event, "the runs have only {counts}");
}

#[test]
fn diverged_replica_is_a_source_only_with_the_planted_bug() {
    passed(run_divergence(0, None));
    let what = run_divergence(0, Some(PlantedBug::AcceptDivergedSource)).unwrap_err().what;
    assert!(what.contains("has a batch of the diverged replica"), "{what}");
}

#[test]
fn the_same_seed_gives_the_same_trace_of_repairs() {
    repeated(|| run(1, 1, None));
}

#[test]
fn aborted_records_stay_hidden_if_a_copied_prefix_restores_an_earlier_marker() {
    passed(run(295_264_123, 10, None));
}
