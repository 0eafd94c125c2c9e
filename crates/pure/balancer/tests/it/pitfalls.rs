//! The mistakes that other balancers have made.

use ottla_balancer::{Action, Balancer, Goal, Rate, State};
use ottla_model::NodeId;

use crate::cluster::{Cluster, GIB, MIB, MINUTE_MS, config, ids};

/// Returns four brokers, of which the last is empty, and copies that make no progress.
fn stuck(partitions: usize) -> Cluster {
    let mut cluster = Cluster::new("aaaa");
    cluster.add_striped("t", &[1, 2, 3], partitions, 3, GIB);
    cluster.speed = 0;
    cluster
}

#[test]
fn rack_goal_does_not_return_a_replica_that_left_a_full_disk() {
    let mut cluster = Cluster::new("abb");
    cluster.set_dirs(1, &[100 * GIB]);
    cluster.add_striped("t", &[1, 2], 3, 2, 30 * GIB);
    let (mut balancer, config) = (Balancer::default(), config("mode=continuous"));
    let status = cluster.settle(&mut balancer, &config);
    assert_eq!((status.violations[&Goal::DiskLimit], status.violations[&Goal::Racks]), (0, 1));
    let copied = cluster.copied;
    cluster.tick(120 * MINUTE_MS);
    cluster.settle(&mut balancer, &config);
    assert_eq!((cluster.counts()[0], cluster.copied), (2, copied));
}

#[test]
fn moving_replica_counts_at_full_size_on_its_target() {
    let mut cluster = Cluster::new("aaa");
    cluster.set_dirs(3, &[100 * GIB]);
    cluster.set_dirs(2, &[61 * GIB]);
    cluster.add("other", &[2], 60 * GIB);
    cluster.add("t", &[1], 60 * GIB);
    cluster.reassign("other", 0, &ids(&[3]));
    let plan = cluster.plan("retiring.brokers=1");
    assert_eq!((plan.moves.len(), plan.brokers[2].before.bytes, plan.obstacles.len()), (0, 60 * GIB, 1));
}

#[test]
fn source_is_freed_only_in_the_plan() {
    let mut cluster = Cluster::new("aaa");
    cluster.set_dirs(2, &[100 * GIB]);
    cluster.add("other", &[2], 60 * GIB);
    cluster.add("t", &[1, 3], 60 * GIB);
    cluster.reassign("other", 0, &ids(&[3]));
    cluster.speed = 0;
    let (mut balancer, config) = (Balancer::default(), config("retiring.brokers=1"));
    let round = cluster.round(&mut balancer, &config);
    assert_eq!((round.actions.len(), round.status.moves_planned, round.status.state), (0, 1, State::Waiting));
    cluster.speed = u64::MAX;
    cluster.tick(0);
    cluster.settle(&mut balancer, &config);
    assert_eq!(cluster.counts(), [0, 1, 2]);
}

#[test]
fn full_source_is_not_emptied_while_its_files_await_deletion() {
    let mut cluster = Cluster::new("aa");
    cluster.set_dirs(1, &[100 * GIB]);
    (0..9).for_each(|_| cluster.add("t", &[1], 10 * GIB));
    (0..9).for_each(|_| cluster.add("t", &[2], GIB));
    let (mut balancer, config) = (Balancer::default(), config("mode=membership"));
    cluster.round(&mut balancer, &config);
    cluster.dir(1, 0).usable_bytes = Some(90 * GIB);
    cluster.settle(&mut balancer, &config);
    assert_eq!(cluster.counts(), [8, 10]);
}

#[test]
fn new_instance_starts_the_timer_of_a_fenced_broker_at_zero() {
    let (mut cluster, config) = (stuck(3), config("mode=membership"));
    cluster.fence(1);
    cluster.round(&mut Balancer::default(), &config);
    cluster.tick(60 * MINUTE_MS);
    let mut balancer = Balancer::default();
    assert_eq!(cluster.round(&mut balancer, &config).status.state, State::Waiting);
    cluster.tick(29 * MINUTE_MS);
    assert_eq!(cluster.round(&mut balancer, &config).actions, []);
    cluster.tick(MINUTE_MS);
    cluster.round(&mut balancer, &config);
    assert_eq!(cluster.reassignments(), 3);
}

#[test]
fn no_broker_is_replaced_while_more_than_a_third_are_fenced() {
    let (mut cluster, config) = (stuck(3), config("mode=continuous dead.broker.timeout.ms=0"));
    cluster.add_broker('a', &[1000 * GIB]);
    [1, 2].into_iter().for_each(|id| cluster.fence(id));
    let round = cluster.round(&mut Balancer::default(), &config);
    assert!(round.actions.is_empty() && round.status.reason.contains("more than a third"), "{round:?}");
    cluster.add_broker('a', &[1000 * GIB]);
    assert_ne!(cluster.round(&mut Balancer::default(), &config).actions, []);
}

#[test]
fn partition_without_a_leader_is_not_moved() {
    let mut cluster = Cluster::new("aaaa");
    cluster.add("t", &[1], GIB);
    cluster.fence(1);
    let round = cluster.round(&mut Balancer::default(), &config("retiring.brokers=1"));
    assert_eq!(
        (round.actions.len(), &*round.status.reason),
        (0, "partitions of topic t have no leader to copy from")
    );
}

#[test]
fn move_to_a_broker_that_dies_is_cancelled_and_planned_again() {
    let (mut cluster, mut balancer, config) = (stuck(1), Balancer::default(), config("retiring.brokers=1"));
    cluster.round(&mut balancer, &config);
    cluster.add_broker('a', &[1000 * GIB]);
    cluster.fence(4);
    cluster.speed = u64::MAX;
    assert_eq!(cluster.settle(&mut Balancer::default(), &config).state, State::Off);
    assert_eq!(cluster.counts(), [0, 1, 1, 0, 1]);
    // The fenced broker's rates are removed when it returns.
    cluster.broker(4).is_fenced = false;
    cluster.settle(&mut Balancer::default(), &config);
    assert_eq!(cluster.throttles(), [""; 0]);
}

#[test]
fn move_is_not_cancelled_if_only_a_new_replica_is_in_sync() {
    let mut cluster = Cluster::new("aaaa");
    cluster.add("t", &[1, 2], GIB);
    cluster.speed = 0;
    let (mut balancer, config) = (Balancer::default(), config("retiring.brokers=1,2"));
    cluster.round(&mut balancer, &config);
    cluster.partition("t", 0).isr.push(NodeId(3));
    [1, 2, 4].into_iter().for_each(|id| cluster.fence(id));
    assert_eq!((cluster.round(&mut balancer, &config).actions, cluster.reassignments()), (vec![], 1));
}

#[test]
fn later_goals_are_suspended_while_a_broker_is_fenced_or_in_maintenance() {
    let mut cluster = stuck(12);
    let plan = cluster.plan("mode=continuous maintenance.brokers=2");
    assert_eq!((plan.moves.len(), plan.suspended.as_deref()), (0, Some("broker 2 is in maintenance")));
    let empty = cluster.add_broker('a', &[1000 * GIB]);
    cluster.fence(empty);
    assert_eq!(cluster.plan("mode=continuous").moves.iter().filter(|it| it.copies()).count(), 9);
    cluster.fence(1);
    let plan = cluster.plan("mode=continuous");
    assert_eq!((plan.moves.len(), plan.suspended.as_deref()), (0, Some("broker 1 is fenced")));
    let config = config("mode=continuous maintenance.brokers=1 dead.broker.timeout.ms=0");
    assert_eq!(cluster.round(&mut Balancer::default(), &config).actions, [], "it never counts as dead");
}

#[test]
fn throttles_of_other_moves_stay_when_one_finishes() {
    let (mut cluster, mut balancer, config) = (stuck(2), Balancer::default(), config("retiring.brokers=1"));
    cluster.round(&mut balancer, &config);
    cluster.partition("t", 0).isr.push(NodeId(4));
    cluster.tick(0);
    cluster.round(&mut balancer, &config);
    assert_eq!(cluster.lists("t"), ["1:1,1:2,1:3", "1:4"]);
    assert!((1..=4).all(|id| cluster.rates(id)[&Rate::Leader] == 50 * MIB));
}

#[test]
fn move_that_does_not_gain_on_the_writes_is_stalled_after_ten_minutes() {
    let (mut cluster, mut balancer, config) = (stuck(1), Balancer::default(), config("retiring.brokers=1"));
    let mut states = Vec::new();
    for _ in 0..12 {
        states.push(cluster.round(&mut balancer, &config).status.state);
        cluster.partition("t", 0).logs.iter_mut().for_each(|log| log.bytes += MIB);
        cluster.tick(MINUTE_MS - 1000);
    }
    assert_eq!(states, [[State::Moving; 10].as_slice(), &[State::Stalled; 2]].concat());
    // A higher throttle reaches the move in progress.
    cluster.speed = MIB;
    cluster.tick(0);
    let status =
        cluster.round(&mut balancer, &crate::cluster::config("throttle.bytes.per.second=999999999")).status;
    assert_eq!((status.state, cluster.rates(4)[&Rate::Follower]), (State::Moving, 999_999_999));
}

#[test]
fn move_that_finishes_does_not_hide_the_stall_of_another() {
    let (mut cluster, mut balancer, config) = (stuck(2), Balancer::default(), config("retiring.brokers=1"));
    for minute in 0..11 {
        cluster.round(&mut balancer, &config);
        if minute == 5 {
            cluster.partition("t", 0).isr.push(NodeId(4));
        }
        cluster.tick(MINUTE_MS);
    }
    assert_eq!(cluster.round(&mut balancer, &config).status.state, State::Stalled);
}

#[test]
fn replica_that_only_fell_out_of_the_isr_is_not_throttled() {
    let mut cluster = stuck(1);
    cluster.partition("t", 0).isr.pop();
    cluster.round(&mut Balancer::default(), &config("retiring.brokers=1"));
    assert_eq!(cluster.lists("t")[1], "0:4");
    let mut cluster = stuck(12);
    cluster.topic("t").partitions.values_mut().for_each(|partition| _ = partition.isr.pop());
    let round = cluster.round(&mut Balancer::default(), &config("mode=continuous"));
    assert_eq!(
        (round.actions.len(), &*round.status.reason),
        (0, "partitions of topic t are under-replicated")
    );
}

#[test]
fn topic_that_is_deleted_or_recreated_during_a_move_affects_only_itself() {
    let (mut cluster, mut balancer, config) = (stuck(1), Balancer::default(), config("retiring.brokers=1"));
    cluster.add("gone", &[1, 2, 3], GIB);
    cluster.add("again", &[1, 2, 3], GIB);
    let round = balancer.step(cluster.now, &config, &cluster.snapshot());
    cluster.state.topics.retain(|_, topic| &*topic.name != "gone");
    cluster.apply_all(&mut balancer, &round.actions);
    assert_eq!(cluster.reassignments(), 2);
    cluster.state.topics.retain(|_, topic| &*topic.name != "again");
    cluster.add("again", &[2, 3], GIB);
    cluster.speed = u64::MAX;
    assert_eq!(cluster.settle(&mut balancer, &config).state, State::Off);
    assert_eq!((cluster.counts(), cluster.throttles()), (vec![0, 2, 2, 1], vec![]));
}

#[test]
fn rejected_partition_pauses_and_lets_the_others_proceed() {
    let (mut cluster, mut balancer) = (stuck(3), Balancer::default());
    let config = config("retiring.brokers=1 max.moves.per.broker=1");
    cluster.speed = u64::MAX;
    let mut reasons = String::new();
    for _ in 0..30 {
        let round = balancer.step(cluster.now, &config, &cluster.snapshot());
        for action in &round.actions {
            match action {
                Action::Reassign(it) if it.partition.partition == 0 => {
                    balancer.failed(cluster.now, action, "a policy")
                }
                _ => cluster.apply(action).unwrap(),
            }
        }
        reasons += &round.status.reason;
        cluster.tick(1000);
    }
    assert!(cluster.counts()[0] == 1 && reasons.contains("a request failed: a policy"), "{reasons}");
}

#[test]
fn fewer_racks_than_replicas_is_no_violation() {
    let mut cluster = Cluster::new("abab");
    cluster.add_striped("t", &[1, 2, 3, 4], 8, 3, GIB);
    let plan = cluster.plan("mode=continuous");
    assert_eq!((plan.moves.len(), plan.violations.values().sum::<usize>()), (0, 0));
}

#[test]
fn fair_share_is_computed_within_racks_of_unequal_size() {
    let mut cluster = Cluster::new("abcaa");
    cluster.add_striped("t", &[1, 2, 3], 30, 3, GIB);
    let plan = cluster.plan("mode=continuous");
    cluster.carry_out(&plan);
    assert_eq!(
        (cluster.counts(), plan.violations_after.values().sum::<usize>()),
        (vec![10, 30, 30, 10, 10], 0)
    );
}

#[test]
fn cordoned_replicas_are_replaced_in_the_same_request_or_the_partition_is_skipped() {
    let mut cluster = stuck(12);
    cluster.dir(2, 0).is_cordoned = true;
    assert_eq!(cluster.plan("mode=continuous").moves, []);
    let plan = cluster.plan("retiring.brokers=1");
    assert_eq!((plan.moves.len(), plan.obstacles.len()), (0, 1));
    cluster.add_broker('a', &[1000 * GIB]);
    assert_eq!(cluster.plan("retiring.brokers=1").moves[0].reason.matches("broker").count(), 2);
    cluster.speed = u64::MAX;
    cluster.settle(&mut Balancer::default(), &config("retiring.brokers=1"));
    assert_eq!(cluster.counts(), [0, 0, 12, 12, 12]);
}

#[test]
fn reassignment_of_another_tool_is_neither_replaced_nor_cancelled() {
    let mut cluster = stuck(1);
    cluster.reassign("t", 0, &ids(&[1, 2, 4]));
    cluster.fence(4);
    let round = cluster.round(&mut Balancer::default(), &config("mode=continuous retiring.brokers=1"));
    assert!(
        round.actions.is_empty() && round.status.reason.contains("another tool is reassigning topic t"),
        "{round:?}"
    );
}

#[test]
fn stale_metadata_of_a_finished_move_does_not_change_the_replication_factor() {
    let (mut cluster, config) = (stuck(2), config("retiring.brokers=2"));
    cluster.add_broker('a', &[1000 * GIB]);
    cluster.reassign("t", 0, &ids(&[4, 2, 3]));
    let earlier = cluster.state.clone();
    cluster.speed = u64::MAX;
    cluster.tick(0);
    let round = Balancer::default().step(cluster.now, &config, &cluster.stale_snapshot(&earlier));
    let started = round
        .actions
        .iter()
        .filter_map(|action| if let Action::Reassign(it) = action { Some(it) } else { None });
    assert_eq!(started.map(|it| it.partition.partition).collect::<Vec<_>>(), [1]);
}

#[test]
fn two_overlapping_instances_finish_the_work_and_leave_no_throttle() {
    let (mut cluster, config) = (stuck(24), config("mode=continuous"));
    cluster.speed = GIB / 2;
    let mut instances = [Balancer::default(), Balancer::default()];
    for _ in 0..6 {
        let snapshot = cluster.snapshot();
        for balancer in &mut instances {
            let round = balancer.step(cluster.now, &config, &snapshot);
            cluster.apply_all(balancer, &round.actions);
        }
        cluster.tick(1000);
    }
    assert_eq!(cluster.settle(&mut instances[0], &config).state, State::Balanced);
    assert_eq!((cluster.counts(), cluster.throttles()), (vec![18; 4], vec![]));
}
