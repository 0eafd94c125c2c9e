//! A few fixed seeds must pass, do real work, and give the same trace every time.

mod batches;
mod cluster;
mod combined;
mod ensemble;
mod matrix;
mod mirroring;

use ottla_sim::{Report, run};

fn clean(seed: u64) -> Report {
    run(seed, 40, None).unwrap_or_else(|failure| panic!("seed {seed}: {}", failure.what))
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    for seed in 0..6 {
        let first = cluster::repeated(|| run(seed, 40, None));
        assert!(first.steps > 1000 && first.committed > 10, "seed {seed} did too little: {first:?}");
    }
    assert_ne!(clean(1).trace, clean(2).trace);
}

#[test]
fn replica_gives_up_uncommitted_records_that_directly_follow_its_snapshot() {
    clean(44_836_474);
    clean(196_216_744);
}

#[test]
fn late_response_of_a_former_leader_does_not_stop_the_new_one() {
    clean(218_381_000);
}
