//! Fixed seeds of the simulation of whole nodes.

use std::fmt::Debug;

use ottla_sim::cluster::{Report, Scenario, run, run_scenario, run_scenario_with};
use ottla_sim::{Failure, PlantedBug};

fn clean(seed: u64, seconds: u64) -> Report {
    passed(run(seed, seconds, None))
}

pub fn passed<R>(outcome: Result<R, Failure>) -> R {
    outcome.unwrap_or_else(|failure| {
        failure.event_log.iter().for_each(|line| println!("{line}"));
        panic!("seed {}: {}", failure.seed, failure.what)
    })
}

/// Runs a simulation on two threads, which must give the same report.
pub fn repeated<R: Debug + PartialEq + Send>(run: impl Fn() -> Result<R, Failure> + Sync) -> R {
    std::thread::scope(|scope| {
        let (other, report) = (scope.spawn(|| passed(run())), passed(run()));
        assert_eq!(other.join().unwrap(), report);
        report
    })
}

#[test]
fn pipelined_batches_are_recognised_after_the_leader_stops() {
    assert_eq!(passed(run_scenario(0, Scenario::LeaderStopsWithPendingAcks)).stops, 1);
}

#[test]
fn pipelined_batches_are_recognised_after_the_leader_crashes() {
    assert_eq!(passed(run_scenario(0, Scenario::LeaderCrashesWithPendingAcks)).crashes, 3);
}

#[test]
fn replica_that_lost_a_segment_tail_rejoins_the_isr_without_a_hole() {
    assert_eq!(passed(run_scenario(0, Scenario::SegmentTailIsLost)).crashes, 1);
}

#[test]
fn replica_that_lost_a_segment_tail_under_apache_kafka_rejoins_the_isr_without_a_hole() {
    assert_eq!(passed(run_scenario(0, Scenario::SegmentTailIsLostWithoutMarkers)).crashes, 1);
}

#[test]
fn partitions_stay_writable_while_one_disk_is_full() {
    assert_eq!(passed(run_scenario(0, Scenario::OneDiskIsFull)).crashes, 0);
}

#[test]
fn partitions_stay_readable_while_all_disks_are_full() {
    assert_eq!(passed(run_scenario(0, Scenario::AllDisksAreFull)).crashes, 0);
}

#[test]
fn killed_brokers_are_fenced_before_any_timeout() {
    assert_eq!(passed(run_scenario(0, Scenario::ProcessesAreKilled)).crashes, 5);
}

/// Of the seeds 0 and 2, one has combined nodes, and the other separate controllers.
#[test]
fn killed_brokers_are_fenced_before_any_timeout_in_the_other_layout() {
    assert_eq!(passed(run_scenario(2, Scenario::ProcessesAreKilled)).crashes, 6);
}

#[test]
fn live_brokers_keep_their_sessions_behind_firewalls_and_proxies() {
    assert_eq!(passed(run_scenario(0, Scenario::ConnectionsAreRejected)).crashes, 1);
}

#[test]
fn outage_of_all_processes_leaves_the_replicas_eligible() {
    assert_eq!(passed(run_scenario(0, Scenario::AllProcessesDie)).crashes, 3);
}

#[test]
fn outage_of_all_machines_ends_with_the_election_of_the_best_log() {
    assert_eq!(passed(run_scenario(0, Scenario::AllReplicasLosePower)).crashes, 4);
}

#[test]
fn outage_of_all_volumes_loses_records_only_with_a_claim_by_boot_id() {
    let run = |planted_bug| run_scenario_with(0, Scenario::AllVolumesAreRemounted, planted_bug);
    assert_eq!(passed(run(None)).crashes, 4);
    let what = run(Some(PlantedBug::ClaimByBootId)).expect_err("the planted bug is found").what;
    assert!(what.contains("is back, may lead and ends at"), "{what}");
}

#[test]
fn outage_with_deleted_segments_withdraws_the_claims_even_across_a_crash() {
    let report = passed(run_scenario(0, Scenario::LastSegmentsAreDeleted));
    assert_eq!((report.stops, report.crashes), (2, 5));
}

/// Slow because it simulates a minute of a cluster under load. The runs share a thread, so none may leave state on it.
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
