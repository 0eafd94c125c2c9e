//! The simulator must find every planted bug. These tests take minutes, so only the full tier builds and runs them.

use std::panic::{AssertUnwindSafe, catch_unwind};

use ottla_sim::{Failure, Sabotage, cluster, play};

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

#[test]
fn every_deliberate_fault_is_found() {
    for sabotage in Sabotage::OF_QUORUMS {
        let symptoms: &[&str] = match sabotage {
            Sabotage::ForgetSync => &["cannot start", "believes", "lost", "another id"],
            Sabotage::ForgetNames | Sabotage::ForgetVote => &["two leaders", "already leads", "believes"],
            Sabotage::GrantEveryVote => &["two leaders", "believes", "below what is committed"],
            Sabotage::SkipEpochOfLog => &["believes", "knows something else"],
            Sabotage::AnswerEarly => &["were acknowledged"],
            Sabotage::RepeatAnswers => &["given out twice"],
            _ => &[],
        };
        let found = is_found(sabotage, 0..150, symptoms, |seed| play(seed, 60, Some(sabotage)));
        assert!(found, "{sabotage:?} goes unnoticed");
    }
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
    let found =
        is_found(sabotage, seed..seed + SEEDS_MAX, symptoms, |seed| cluster::play(seed, 60, Some(sabotage)));
    assert!(found, "{sabotage:?} goes unnoticed");
}

/// Plays stories with a deliberate fault until one shows it by one of its `symptoms`. What is found instead is not
/// what the fault was made for.
fn is_found<R>(
    sabotage: Sabotage,
    mut seeds: impl Iterator<Item = u64>,
    symptoms: &[&str],
    play: impl Fn(u64) -> Result<R, Failure>,
) -> bool {
    seeds.any(|seed| {
        let what = match catch_unwind(AssertUnwindSafe(|| play(seed))) {
            Ok(Ok(_)) => return false,
            Ok(Err(failure)) => failure.what,
            Err(_) => "a node panicked".to_owned(),
        };
        println!("{sabotage:?}, seed {seed}: {what}");
        symptoms.iter().any(|symptom| what.contains(symptom))
    })
}
