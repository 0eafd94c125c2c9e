//! Fixed seeds of the simulation of whole nodes.

use ottla_sim::cluster::{Report, run};

fn clean(seed: u64, seconds: u64) -> Report {
    run(seed, seconds, None).unwrap_or_else(|failure| {
        failure.event_log.iter().for_each(|line| println!("{line}"));
        panic!("seed {seed}: {}", failure.what)
    })
}

#[test]
fn the_same_seed_gives_the_same_trace_of_whole_nodes() {
    let first = clean(10, 25);
    assert_eq!(clean(10, 25), first);
    assert!(
        first.acknowledged > 500
            && first.reads > 500
            && first.topics > 2
            && first.generations > 0
            && first.crashes > 0
            && first.stops > 0,
        "the run did too little: {first:?}"
    );
    assert_ne!(clean(2, 8).trace, first.trace);
}
