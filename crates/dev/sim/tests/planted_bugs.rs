//! The simulator must find every planted bug. These tests take minutes, so only the full tier builds and runs them.

use std::panic::{AssertUnwindSafe, catch_unwind};

use ottla_sim::{Failure, PlantedBug, cluster, ensemble, run};

/// A planted bug that needs more seeds than this counts as not found.
const SEEDS_MAX: u64 = 5;
/// The same limit for the workloads of transactions, groups, tiering and mirroring, whose seeds are cheaper.
const SHORT_SEEDS_MAX: u64 = 30;
/// The symptoms of lost acknowledged records: for producers, for consumers, for groups and in the logs.
const LOST: &[&str] = &[
    "OUT_OF_ORDER_SEQUENCE_NUMBER",
    "found number",
    "at offset",
    "out of range",
    "was committed",
    "ends at",
];

#[test]
fn simulator_finds_every_planted_bug_of_quorums() {
    for planted_bug in PlantedBug::OF_QUORUMS {
        let symptoms: &[&str] = match planted_bug {
            PlantedBug::ForgetSync => &["cannot start", "believes", "lost", "another id"],
            PlantedBug::ForgetNames | PlantedBug::ForgetVote => &["two leaders", "already leads", "believes"],
            PlantedBug::GrantEveryVote => &["two leaders", "believes", "below the high watermark"],
            PlantedBug::SkipEpochOfLog => &["believes", "knows something else"],
            PlantedBug::AnswerEarly => &["were acknowledged"],
            PlantedBug::RepeatAnswers => &["given out twice"],
            _ => &[],
        };
        let found = is_found(planted_bug, 0..150, symptoms, |seed| run(seed, 60, Some(planted_bug)));
        assert!(found, "the simulator does not find {planted_bug:?}");
    }
}

#[test]
fn simulator_finds_every_planted_bug_of_whole_nodes() {
    // The simulations can run concurrently, because each keeps its state in its own thread.
    std::thread::scope(|scope| {
        for planted_bug in PlantedBug::OF_CLUSTERS {
            scope.spawn(move || find(planted_bug));
        }
    });
}

#[test]
fn simulator_finds_every_planted_bug_of_ensembles() {
    for planted_bug in PlantedBug::OF_ENSEMBLES {
        let symptoms: &[&str] = match planted_bug {
            PlantedBug::ForgetSync => &["lost", "cannot start"],
            PlantedBug::RepeatForward | PlantedBug::ReorderForwards => &["session order", "repeated write"],
            _ => &["watch order"],
        };
        let found = is_found(planted_bug, 0..SHORT_SEEDS_MAX, symptoms, |seed| {
            ensemble::run(seed, 15, Some(planted_bug))
        });
        assert!(found, "the simulator does not find {planted_bug:?}");
    }
}

fn find(planted_bug: PlantedBug) {
    // Few seeds expose some of these bugs. When the simulation changes, find a new first seed with `cargo xtask sim
    // --planted-bug`. Without the bug, that seed must pass or fail with a different symptom.
    let (seed, symptoms): (u64, &[&str]) = match planted_bug {
        PlantedBug::ForgetSync => (2, &["cannot start"]),
        PlantedBug::ForgetRecords => (1, LOST),
        PlantedBug::AnswerEarly => (5, LOST),
        PlantedBug::ForgetVote => (3, &["already leads", "two leaders", "out of range"]),
        PlantedBug::SkipDivergence => (16, &["differ on hosts", "found number", "at offset"]),
        PlantedBug::SkipLeaderEpoch => (0, &["serves partition"]),
        PlantedBug::SkipBrokerEpoch => (0, &["takes a heartbeat"]),
        PlantedBug::TakeCrashForStop => (9, LOST),
        PlantedBug::AssumeInSync => (38, LOST),
        PlantedBug::LetAllIn => (0, &["is in sync and ends at"]),
        PlantedBug::ForgetCommits => (0, &["was committed"]),
        PlantedBug::AnswerWhileLoading => (10, &["is at -1"]),
        PlantedBug::SkipGeneration => (0, &["was committed"]),
        PlantedBug::SkipFencing => (0, &["replaced"]),
        PlantedBug::MixAssignments => (0, &["both"]),
        _ => (0, &[]),
    };
    let found = is_found(planted_bug, seed..seed + SEEDS_MAX, symptoms, |seed| {
        cluster::run(seed, 60, Some(planted_bug))
    });
    assert!(found, "the simulator does not find {planted_bug:?}");
}

#[test]
fn simulator_finds_every_planted_bug_of_transactions() {
    std::thread::scope(|scope| {
        for planted_bug in PlantedBug::OF_TRANSACTIONS {
            scope.spawn(move || find_in_transactions(planted_bug));
        }
    });
}

fn find_in_transactions(planted_bug: PlantedBug) {
    let (seed, symptoms): (u64, &[&str]) = match planted_bug {
        PlantedBug::AcceptLateEndTxn => (1, &["read while open", "aborted but committed"]),
        PlantedBug::ReportRetriedCommitAborted => (3, &["EndTxn failed with TRANSACTION_ABORTABLE"]),
        PlantedBug::AcceptLateMarker => (7, &["read while open", "aborted but committed", "lost commit"]),
        PlantedBug::RejectRepeatedMarker => (4, &["has not committed since", "is still Prepare"]),
        PlantedBug::ReuseVerification => (6, &["aborted but committed", "stuck"]),
        PlantedBug::ForgetTimeout => (0, &["is still Ongoing"]),
        PlantedBug::OmitEarlierAborts => (0, &["aborted but committed"]),
        PlantedBug::ForgetOpenTransactions => (0, &["read while open", "aborted but committed"]),
        PlantedBug::CutFetchAtStart => (0, &["lost record"]),
        PlantedBug::ForgetPendingOffsets => (1, &["the stable offset"]),
        _ => (0, &[]),
    };
    let found = is_found(planted_bug, seed..seed + SHORT_SEEDS_MAX, symptoms, |seed| {
        cluster::transactions::run(seed, 20, Some(planted_bug))
    });
    assert!(found, "the simulator does not find {planted_bug:?}");
}

#[test]
fn simulator_finds_every_planted_bug_of_groups() {
    std::thread::scope(|scope| {
        for planted_bug in PlantedBug::OF_GROUPS {
            scope.spawn(move || find_in_groups(planted_bug));
        }
    });
}

fn find_in_groups(planted_bug: PlantedBug) {
    let symptoms: &[&str] = match planted_bug {
        PlantedBug::AssumeRevoked => &["has two owners", "neither revoked it nor been removed"],
        PlantedBug::SkipMemberEpoch => &["a stale commit"],
        PlantedBug::ForgetStateBatches => &["confirmed Accept"],
        PlantedBug::ArchiveReleased => &["without an acceptance or rejection"],
        PlantedBug::SkipDeadLetters => &["without a dead letter"],
        _ => &[],
    };
    let found = is_found(planted_bug, 0..SHORT_SEEDS_MAX, symptoms, |seed| {
        cluster::groups::run(seed, 10, Some(planted_bug))
    });
    assert!(found, "the simulator does not find {planted_bug:?}");
}

#[test]
fn simulator_finds_every_planted_bug_of_tiering() {
    for planted_bug in PlantedBug::OF_TIERING {
        let symptoms: &[&str] = match planted_bug {
            PlantedBug::CountSegmentsTwice => &["sized must keep its records"],
            PlantedBug::StartAtLocalStart => &["must keep its records from offset 0 on"],
            _ => &[],
        };
        let found = is_found(planted_bug, 0..SHORT_SEEDS_MAX, symptoms, |seed| {
            cluster::tiering::run(seed, 20, Some(planted_bug))
        });
        assert!(found, "the simulator does not find {planted_bug:?}");
    }
}

#[test]
fn simulator_finds_every_planted_bug_of_mirroring() {
    for planted_bug in PlantedBug::OF_MIRRORING {
        let symptoms: &[&str] = match planted_bug {
            PlantedBug::KeepProducerIds => &["which holds a mirrored record"],
            PlantedBug::IgnoreVerification => &["after a planned switch"],
            PlantedBug::ForgetFailure => &["is MIRRORING after"],
            _ => &[],
        };
        let found = is_found(planted_bug, 0..SHORT_SEEDS_MAX, symptoms, |seed| {
            cluster::mirroring::run(seed, 10, Some(planted_bug))
        });
        assert!(found, "the simulator does not find {planted_bug:?}");
    }
}

#[test]
fn simulator_finds_the_splice_of_a_compacted_range() {
    let (planted_bug, symptoms) = (PlantedBug::SpliceCompacted, ["deleted key", "aborted record"]);
    let found = is_found(planted_bug, 0..SHORT_SEEDS_MAX, &symptoms, |seed| {
        cluster::repair::run(seed, 15, Some(planted_bug))
    });
    assert!(found, "the simulator does not find {planted_bug:?}");
}

/// Runs seeds with a planted bug until one fails with one of its `symptoms`. Other failures do not count, because they
/// are not what the bug was planted for.
fn is_found<R>(
    planted_bug: PlantedBug,
    mut seeds: impl Iterator<Item = u64>,
    symptoms: &[&str],
    run: impl Fn(u64) -> Result<R, Failure>,
) -> bool {
    seeds.any(|seed| {
        let what = match catch_unwind(AssertUnwindSafe(|| run(seed))) {
            Ok(Ok(_)) => return false,
            Ok(Err(failure)) => failure.what,
            Err(_) => "a node panicked".to_owned(),
        };
        println!("{planted_bug:?}, seed {seed}: {what}");
        symptoms.iter().any(|symptom| what.contains(symptom))
    })
}
