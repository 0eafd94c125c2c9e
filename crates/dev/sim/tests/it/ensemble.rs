//! Fixed seeds of the ZooKeeper ensemble.

use ottla_sim::ensemble::run;

use crate::cluster::{passed, repeated};

/// The seeds 0 to 4 have every layout.
fn assert_guarantees(seeds: &[u64]) {
    let reports: Vec<_> = seeds.iter().map(|seed| passed(run(*seed, 15, None))).collect();
    for report in &reports {
        assert!(
            report.writes > 100 && report.reads > 100 && report.events > 100,
            "too little happened: {report:?}"
        );
    }
    assert!(reports.iter().any(|report| report.crashes > 0 && report.resumed_sessions > 0));
    assert!(reports.iter().any(|report| report.expired_sessions > 0));
}

#[test]
fn ensemble_keeps_its_guarantees_in_seeds_0_and_4() {
    assert_guarantees(&[0, 4]);
}

#[test]
fn ensemble_keeps_its_guarantees_in_seeds_1_and_3() {
    assert_guarantees(&[1, 3]);
}

#[test]
fn ensemble_keeps_its_guarantees_in_seed_2() {
    assert_guarantees(&[2]);
}

#[test]
fn the_same_seed_gives_the_same_trace_of_an_ensemble() {
    repeated(|| run(1, 8, None));
}
