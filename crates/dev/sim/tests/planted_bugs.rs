//! The simulator must find every planted bug. These tests take minutes, so only the full tier builds and runs them.

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};

use ottla_sim::cluster::allowances::KnownFault;
use ottla_sim::cluster::combined::Part::{
    Compaction, ConstantScrub, Cut, Damage, Divergence, Freeze, Groups, Kill, MoveLeader, OldReads,
    RemoteReplication, ShareGroups, ShortTombstones, Shutdown, SizeRetention, SlowNetwork, SlowWork, Tier,
    Transactions,
};
use ottla_sim::cluster::combined::{self, Part, Plan, Selection};
use ottla_sim::{Failure, PlantedBug, cluster, ensemble, run};

/// A planted bug that needs more seeds than this counts as not found.
const SEEDS_MAX: u64 = 5;
/// The same limit in the combined world, whose seeds also choose the shape of the cluster.
const COMBINED_SEEDS_MAX: u64 = 300;
/// The same limit for ensembles and mirrors.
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
    let parts = [Transactions, OldReads, Kill, MoveLeader, Shutdown, Freeze, Cut, SlowNetwork];
    for planted_bug in PlantedBug::OF_TRANSACTIONS {
        let symptoms: &[&str] = match planted_bug {
            PlantedBug::AcceptLateEndTxn | PlantedBug::ForgetOpenTransactions => {
                &["read while open", "aborted but committed"]
            }
            PlantedBug::ReportRetriedCommitAborted => &["EndTxn failed with TRANSACTION_ABORTABLE"],
            PlantedBug::AcceptLateMarker => &["read while open", "aborted but committed", "lost commit"],
            PlantedBug::RejectRepeatedMarker => &["has not committed since", "is still Prepare"],
            PlantedBug::ReuseVerification => &["aborted but committed", "stuck"],
            PlantedBug::ForgetTimeout => &["is still Ongoing"],
            PlantedBug::OmitEarlierAborts => &["aborted but committed"],
            PlantedBug::CutFetchAtStart => &["lost record"],
            PlantedBug::ForgetPendingOffsets => &["the stable offset"],
            _ => &[],
        };
        find_in_combined(planted_bug, &parts, symptoms);
    }
}

#[test]
fn simulator_finds_every_planted_bug_of_groups() {
    for planted_bug in PlantedBug::OF_GROUPS {
        let (kind, symptoms): (Part, &[&str]) = match planted_bug {
            PlantedBug::AssumeRevoked => (Groups, &["has two owners", "neither revoked it nor been removed"]),
            PlantedBug::SkipMemberEpoch => (Groups, &["a stale commit"]),
            PlantedBug::ForgetStateBatches => (ShareGroups, &["confirmed Accept"]),
            PlantedBug::ArchiveReleased => (ShareGroups, &["without an acceptance or rejection"]),
            PlantedBug::SkipDeadLetters => (ShareGroups, &["without a dead letter"]),
            _ => unreachable!("{planted_bug:?} has no symptom"),
        };
        find_in_combined(planted_bug, &[kind, Kill, MoveLeader], symptoms);
    }
}

#[test]
fn simulator_finds_every_planted_bug_of_storage() {
    for planted_bug in PlantedBug::OF_STORAGE {
        let (parts, symptom): (&[Part], &str) = match planted_bug {
            PlantedBug::CountSegmentsTwice => (&[Tier, SizeRetention, MoveLeader, Kill], "lost record"),
            PlantedBug::StartAtLocalStart => (&[Tier, Kill, Shutdown], "lost record: offset 0"),
            PlantedBug::CompareWithLogEnd => (&[RemoteReplication], "the ISR shrinks"),
            PlantedBug::SpliceCompacted => {
                (&[Compaction, ShortTombstones, Damage, ConstantScrub, SlowWork], "a deleted key is back")
            }
            PlantedBug::AcceptDivergedSource => (&[Divergence], "from a diverged replica"),
            _ => unreachable!("{planted_bug:?} has no symptom"),
        };
        find_in_combined(planted_bug, parts, &[symptom]);
    }
}

/// Searches the seeds of the combined world from 0 on, with plans that have exactly these parts.
fn find_in_combined(planted_bug: PlantedBug, parts: &[Part], symptoms: &[&str]) {
    let parts = BTreeSet::from_iter(parts.iter().copied());
    let selection = Selection { with: parts.clone(), only: Some(parts) };
    let found = is_found(planted_bug, 0..COMBINED_SEEDS_MAX, symptoms, |seed| {
        combined::run(&Plan::of(seed, &selection), 15, Some(planted_bug))
    });
    assert!(found, "the simulator does not find {planted_bug:?}");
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
        KnownFault::of(&what).is_none() && symptoms.iter().any(|symptom| what.contains(symptom))
    })
}
