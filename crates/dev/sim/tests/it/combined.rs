//! The combined world: its plans, its determinism, and the events that its seeds reach.

use std::collections::BTreeSet;

use clap::ValueEnum;
use ottla_sim::PlantedBug;
use ottla_sim::cluster::allowances::name;
use ottla_sim::cluster::combined::{Part, Plan, Selection, run};
use ottla_sim::outcome::{Kind, Trial, kind_of};
use ottla_sim::shrink::shrink;

use crate::cluster::repeated;

/// A change of the server changes every run, and few events are certain in one seed.
const SEEDS_MAX: u64 = 40;

fn only(parts: &[Part]) -> Selection {
    let parts = BTreeSet::from_iter(parts.iter().copied());
    Selection { with: parts.clone(), only: Some(parts) }
}

/// Runs seeds with exactly these parts until all `events` have occurred. A known fault only ends its seed.
fn run_until(parts: &[Part], events: &[&str]) {
    let mut missing = BTreeSet::from_iter(events.iter().copied());
    for seed in 0..SEEDS_MAX {
        let outcome =
            Trial { kind: Kind::Combined, seed, seconds: 8, planted_bug: None, selection: only(parts) }.run();
        if let (Some(failure), None) = (&outcome.failure, outcome.known_fault()) {
            panic!("seed {seed}: {}", failure.what);
        }
        missing.retain(|event| outcome.events.get(*event).is_none_or(|count| *count == 0));
        if missing.is_empty() {
            return;
        }
    }
    panic!("no seed has {missing:?}");
}

#[test]
fn transactions_are_atomic_under_crashes() {
    run_until(
        &[Part::Transactions, Part::Compaction, Part::Compression, Part::Kill, Part::MoveLeader],
        &[
            "original-commit",
            "version2-commit",
            "abort",
            "abandoned",
            "fenced-producer",
            "late-request",
            "stable-offset",
            "crash",
        ],
    );
}

#[test]
fn partitions_have_one_owner_across_pauses_and_protocols() {
    run_until(
        &[Part::Groups, Part::Pauses, Part::Kill, Part::MoveLeader],
        &["handover", "takeover", "regex-grant", "upgrade", "commit", "offset-fetched", "live-reset"],
    );
}

#[test]
fn share_groups_deliver_every_record() {
    run_until(
        &[Part::ShareGroups, Part::KeyOrder, Part::Backoff, Part::Kill, Part::MoveLeader],
        &["accepted", "released", "rejected", "renewed", "delivery-by-new-leader", "dead-letter"],
    );
}

#[test]
fn tiered_records_stay_readable_with_a_faulty_store() {
    run_until(
        &[Part::Tier, Part::RemoteReplication, Part::OldReads, Part::StoreErrors, Part::Kill, Part::Clone],
        &["tiered-record-read", "store-failure", "search", "reference", "clone"],
    );
}

#[test]
fn damage_heals_beside_interruptions() {
    run_until(
        &[Part::Compaction, Part::Damage, Part::Interruption, Part::SlowWork, Part::Minority],
        &["damage", "repair", "interruption", "progress-without-minority"],
    );
}

#[test]
fn balancer_leaves_no_throttles() {
    run_until(&[Part::Balancer, Part::Kill], &["balancer-move"]);
}

#[test]
fn the_same_plan_gives_the_same_trace() {
    let parts =
        [Part::Transactions, Part::Groups, Part::ShareGroups, Part::Tier, Part::SlowWork, Part::Interruption];
    repeated(|| run(&Plan::of(1, &only(&parts)), 3, None));
}

#[test]
fn every_part_and_every_pair_of_main_features_is_in_some_plans() {
    let plans = Vec::from_iter((0..1_000).map(|seed| Plan::of(seed, &Selection::default())));
    let count =
        |parts: [Part; 2]| plans.iter().filter(|plan| parts.iter().all(|part| plan.has(*part))).count();
    for one in Part::value_variants() {
        let others = Part::value_variants()
            .iter()
            .filter(|it| *it == one || one.is_main_feature() && it.is_main_feature());
        for other in others {
            assert!(count([*one, *other]) >= 3, "{} is too rare with {}", name(one), name(other));
        }
    }
}

#[test]
fn plan_without_a_part_keeps_its_shape_and_the_intervals_of_its_other_faults() {
    let with = BTreeSet::from([Part::Kill, Part::Cut]);
    let whole = Plan::of(7, &Selection { with: with.clone(), only: None });
    let smaller = Plan::of(7, &Selection { with, only: Some([Part::Cut].into()) });
    assert_eq!(smaller.intervals_ms[&Part::Cut], whole.intervals_ms[&Part::Cut]);
    let (whole, smaller) = (whole.to_string(), smaller.to_string());
    assert_eq!(smaller.lines().next(), whole.lines().next());
    assert!(
        whole.contains("kill every") && smaller.contains("faults: cut every") && !smaller.contains("kill"),
        "{smaller}"
    );
}

#[test]
fn failure_shrinks_to_the_feature_that_it_needs() {
    let selection = only(&[Part::RemoteReplication, Part::Compression, Part::Kill]);
    let planted_bug = Some(PlantedBug::CompareWithLogEnd);
    let trials = (0..SEEDS_MAX).map(|seed| Trial {
        kind: Kind::Combined,
        seed,
        seconds: 2,
        planted_bug,
        selection: selection.clone(),
    });
    let (trial, failure) =
        trials.into_iter().find_map(|trial| Some((trial.clone(), trial.run().failure?))).unwrap();
    let kind = kind_of(&failure.what);
    let (smallest, same) = shrink(trial, failure);
    assert!(same.what.contains("the ISR shrinks") && kind_of(&same.what) == kind, "{}", same.what);
    assert_eq!((smallest.plan().unwrap().parts, smallest.seconds), ([Part::RemoteReplication].into(), 1));
}
