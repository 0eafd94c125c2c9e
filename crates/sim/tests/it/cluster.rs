//! Whole nodes in the simulator: one story per seed, and deliberate faults that must be found.

use ottla_sim::Sabotage;
use ottla_sim::cluster::{Report, play};

use super::is_found;

/// A fault that needs more stories to show is not found.
const SEEDS_MAX: u64 = 5;
/// What the loss of acknowledged records looks like: to producers, to readers, to groups, in the logs.
const LOST: &[&str] = &[
    "OUT_OF_ORDER_SEQUENCE_NUMBER",
    "found number",
    "at offset",
    "out of range",
    "was committed",
    "ends at",
];

fn clean(seed: u64, seconds: u64) -> Report {
    play(seed, seconds, None).unwrap_or_else(|failure| {
        failure.story.iter().for_each(|line| println!("{line}"));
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
        "it does something: {first:?}"
    );
    assert_ne!(clean(2, 8).trace, first.trace);
}

#[test]
fn faults_of_whole_nodes_are_found() {
    // Side by side: a world lives in its thread.
    std::thread::scope(|scope| {
        for sabotage in Sabotage::OF_CLUSTERS {
            scope.spawn(move || find(sabotage));
        }
    });
}

fn find(sabotage: Sabotage) {
    // Stories that show the fault are rare for some. When the world changes, `cargo xtask sim --sabotage` finds
    // others to begin with; they have to pass without it, or show something else.
    let (seed, symptoms): (u64, &[&str]) = match sabotage {
        Sabotage::ForgetSync => (2, &["cannot start"]),
        Sabotage::ForgetRecords => (0, LOST),
        Sabotage::AnswerEarly => (5, LOST),
        Sabotage::ForgetVote => (3, &["already leads", "two leaders", "out of range"]),
        Sabotage::SkipDivergence => (16, &["holds other bytes", "found number", "at offset"]),
        Sabotage::SkipLeaderEpoch => (0, &["serves partition"]),
        Sabotage::SkipBrokerEpoch => (0, &["takes a heartbeat"]),
        Sabotage::TakeCrashForStop => (9, LOST),
        Sabotage::AssumeInSync => (38, LOST),
        Sabotage::LetAllIn => (20, &["is in sync and ends at"]),
        Sabotage::ForgetCommits => (0, &["was committed"]),
        Sabotage::AnswerWhileLoading => (10, &["is at -1"]),
        Sabotage::SkipGeneration => (0, &["was committed"]),
        Sabotage::SkipFencing => (0, &["replaced"]),
        Sabotage::MixAssignments => (0, &["both"]),
        _ => (0, &[]),
    };
    let found = is_found(sabotage, seed..seed + SEEDS_MAX, symptoms, |seed| play(seed, 60, Some(sabotage)));
    assert!(found, "{sabotage:?} goes unnoticed");
}
