//! Fixed seeds of the workload of remote replication.

use ottla_sim::PlantedBug;
use ottla_sim::cluster::transactions::remote_replication::{Counts, run, run_damage};

use crate::cluster::{passed, repeated};

/// A change of the server changes every run, and few events are certain in one seed. One or two seeds usually suffice.
const SEEDS_MAX: u64 = 8;

#[test]
fn replicas_stay_identical_in_seeds_that_have_every_event() {
    let mut counts = Counts::default();
    let has_every_event = (0..SEEDS_MAX).any(|seed| {
        counts.add(passed(run(seed, 15, None)).counts);
        counts.named().iter().all(|(_, count)| **count > 0)
    });
    assert!(has_every_event, "the runs have only {counts}");
}

#[test]
fn followers_accept_references_again_after_their_pause() {
    passed(run_damage(0));
}

#[test]
fn follower_resumes_after_a_download_that_overtakes_its_sync() {
    passed(run(574_591_742, 15, None));
}

#[test]
fn leader_that_compares_followers_with_its_log_end_shrinks_the_isr() {
    let failure = run(0, 0, Some(PlantedBug::CompareWithLogEnd)).unwrap_err();
    assert!(failure.what.contains("the ISR shrinks"), "{}", failure.what);
}

#[test]
fn the_same_seed_gives_the_same_trace_of_remote_replication() {
    repeated(|| run(1, 3, None));
}
