//! A fixed sample of the damage matrix. `cargo xtask sim --matrix` runs all of it.

use ottla_sim::cluster::matrix::{
    Replicas, Report, Setting, Stop, Successor, run_empty_majority, run_return_of_leader,
};

/// Runs the first cell that matches each of `cells`, and returns how many were served, reported and refused.
fn run(replicas: Replicas, has_elr: bool, stop: Stop, cells: &[&str]) -> [usize; 3] {
    let (mut report, mut left) = (Report::default(), cells.to_vec());
    let mut is_wanted = |name: &str| left.extract_if(.., |cell| name.contains(*cell)).count() > 0;
    Setting { replicas, has_elr, stop }.run(&mut is_wanted, &mut report);
    assert!(report.failures.is_empty() && left.is_empty(), "{report}; not found: {left:?}");
    [report.served, report.reported, report.refused]
}

#[test]
fn only_replica_names_what_it_has_lost_after_a_clean_shutdown() {
    let cells = [
        "plain-0/000.log Missing",
        "plain-0/008.log Missing",
        "plain-0/020.log Missing",
        "fsync-0/ Missing",
        "compacted-0/020.log Cut",
    ];
    assert_eq!(run(Replicas::One, true, Stop::Clean, &cells), [0, 5, 0]);
}

#[test]
fn only_replica_names_what_it_has_lost_after_it_was_killed() {
    let cells = [
        "plain-0/016.log Flipped",
        "plain-0/020.log Older",
        "transactions-0/020.log Missing",
        "compacted-0/000.log Missing",
        "plain-0/ Older",
    ];
    assert_eq!(run(Replicas::One, true, Stop::Killed, &cells), [0, 5, 0]);
}

#[test]
fn failed_sync_and_wrong_checkpoints_lose_nothing() {
    let cells = [
        "plain-0/020.log FailedSync",
        "fsync-0/020.log FailedWrite",
        " log-start-offset-checkpoint Older",
        " cleaner-offset-checkpoint Flipped(16, 4)",
        ".* Older",
    ];
    assert_eq!(run(Replicas::One, false, Stop::Clean, &cells), [5, 0, 0]);
}

#[test]
fn node_refuses_to_start_without_its_journal_or_the_only_metadata_log() {
    let cells = [".* Missing", "journal.0 Zeroed", "meta.properties Older", "__cluster_metadata-0/ Missing"];
    assert_eq!(run(Replicas::One, false, Stop::PowerCut, &cells), [0, 0, 4]);
}

#[test]
fn only_voter_refuses_to_start_with_another_directory_id() {
    assert_eq!(run(Replicas::One, true, Stop::Clean, &["meta.properties Flipped(33, 4)"]), [0, 0, 1]);
}

#[test]
fn broker_refuses_to_start_with_the_directory_id_of_another() {
    assert_eq!(run(Replicas::LeadsNext, true, Stop::Clean, &["meta.properties Flipped(33, 4)"]), [0, 0, 1]);
}

#[test]
fn next_leader_is_repaired_after_it_was_killed() {
    let cells = [
        "plain-0/000.log Missing",
        "compacted-0/000.log Missing",
        "plain-0/020.log Cut",
        "compacted-0/000.log Older(0)",
        "compacted-0/012.log Older(14)",
    ];
    assert_eq!(run(Replicas::LeadsNext, true, Stop::Killed, &cells), [5, 0, 0]);
}

#[test]
fn last_member_of_the_isr_does_not_lead_without_its_records() {
    assert_eq!(
        run(Replicas::LeadsNext, false, Stop::Clean, &["plain-0/020.log Missing", "fsync-0/ Missing"]),
        [2, 0, 0]
    );
}

#[test]
fn batch_that_has_moved_within_a_compacted_log_is_fetched_again() {
    let cells = ["compacted-0/016.log Flipped(7, 4)"];
    assert_eq!(run(Replicas::LeadsNext, true, Stop::PowerCut, &cells), [1, 0, 0]);
}

#[test]
fn follower_is_repaired_after_a_power_cut() {
    let cells = ["transactions-0/000.log Zeroed", "fsync-0/016.log Missing", " compacted-0/ Older(0)"];
    assert_eq!(run(Replicas::Follows, true, Stop::PowerCut, &cells), [3, 0, 0]);
}

#[test]
fn static_voter_is_repaired_on_a_replaced_disk() {
    assert_eq!(run(Replicas::Follows, false, Stop::Clean, &["Clean * Missing"]), [1, 0, 0]);
}

#[test]
fn node_keeps_its_metadata_when_empty_voters_have_formed_a_new_cluster() {
    let reasons = run_empty_majority(Stop::Killed).unwrap();
    assert!(reasons.iter().all(|it| it.contains("docs/operations/lost-quorum.md")), "{reasons:#?}");
    assert!(
        reasons.iter().any(|it| it.starts_with("node 1") && it.contains("committed metadata")),
        "{reasons:#?}"
    );
}

#[test]
fn killed_replica_keeps_what_it_truncates_only_after_an_election_that_may_have_lost_it() {
    assert_eq!(run_return_of_leader(Successor::Empty), Ok(Vec::from_iter(2..24)));
    assert_eq!(run_return_of_leader(Successor::Eligible), Ok(Vec::new()));
}

#[test]
fn damaged_topic_id_is_restored_after_a_power_cut() {
    let cells =
        ["fsync-0/partition.metadata Flipped(42, 4)", "compacted-0/partition.metadata Flipped(42, 4)"];
    // The node reports only the unsynced records that the power cut has taken.
    assert_eq!(run(Replicas::One, true, Stop::PowerCut, &cells), [0, 2, 0]);
}
