//! Fixed seeds of the simulation of whole nodes.

use ottla_sim::Failure;
use ottla_sim::cluster::{Report, Scenario, run, run_scenario};

fn clean(seed: u64, seconds: u64) -> Report {
    passed(run(seed, seconds, None))
}

pub fn passed<R>(outcome: Result<R, Failure>) -> R {
    outcome.unwrap_or_else(|failure| {
        failure.event_log.iter().for_each(|line| println!("{line}"));
        panic!("seed {}: {}", failure.seed, failure.what)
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
    let crashes = [0, 2].map(|seed| passed(run_scenario(seed, Scenario::ProcessesAreKilled)).crashes);
    assert_eq!(crashes, [5, 6], "one seed has combined nodes, and the other separate controllers");
}

#[test]
fn live_brokers_keep_their_sessions_behind_firewalls_and_proxies() {
    assert_eq!(passed(run_scenario(0, Scenario::ConnectionsAreRejected)).crashes, 1);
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
