//! Fixed seeds of the ZooKeeper ensemble.

use ottla_sim::ensemble::run;

use crate::cluster::{passed, repeated};

#[test]
fn ensemble_keeps_its_guarantees_in_every_layout() {
    let reports: Vec<_> = (0..5).map(|seed| passed(run(seed, 15, None))).collect();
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
fn the_same_seed_gives_the_same_trace_of_an_ensemble() {
    repeated(|| run(1, 8, None));
}
