//! The balancer removes all of its throttles, and none of an operator's.

use ottla_balancer::Action;
use ottla_balancer::{Balancer, BalancerConfig, Rate, Rates, State, is_idle};

use crate::cluster::{Cluster, GIB, MIB, config, ids};

fn three_partitions() -> Cluster {
    let mut cluster = Cluster::new("aaaa");
    cluster.add_striped("t", &[1, 2, 3], 2, 3, GIB);
    cluster.add("u", &[1, 2], GIB);
    cluster.speed = GIB / 2;
    cluster
}

fn set_rates(cluster: &mut Cluster, brokers: &[i32], rate: u64) {
    brokers.iter().for_each(|id| cluster.rates(*id).extend([(Rate::Leader, rate), (Rate::Follower, rate)]));
}

fn is_cluster_idle(cluster: &Cluster) -> bool {
    is_idle(
        &BalancerConfig::default(),
        cluster.state.brokers.values().filter_map(|broker| broker.rates.as_ref()),
    )
}

#[test]
fn instance_that_is_off_cleans_up_after_one_that_died_between_any_two_actions() {
    let retiring = config("retiring.brokers=1 max.moves.per.broker=2 throttle.bytes.per.second=12345");
    for actions_max in 0.. {
        let (mut cluster, mut balancer, mut left) = (three_partitions(), Balancer::default(), actions_max);
        for _ in 0..10 {
            let actions = balancer.step(cluster.now, &retiring, &cluster.snapshot()).actions;
            let count = actions.len().min(left);
            cluster.apply_all(&mut balancer, &actions[..count]);
            left -= count;
            if left == 0 {
                break;
            }
            cluster.tick(1000);
        }
        assert_eq!(is_cluster_idle(&cluster), cluster.throttles().is_empty());
        let mut successor = Balancer::default();
        assert_eq!(cluster.settle(&mut successor, &BalancerConfig::default()).state, State::Off);
        assert_eq!(
            (cluster.reassignments(), cluster.throttles()),
            (0, vec![]),
            "after {actions_max} actions"
        );
        assert!(successor.is_settled());
        if left > 0 {
            assert!(actions_max > 15 && cluster.counts()[0] == 0);
            return;
        }
    }
}

#[test]
fn move_that_was_planned_before_its_target_failed_gets_no_entries() {
    let (mut cluster, mut balancer) = (three_partitions(), Balancer::default());
    let retiring = config("retiring.brokers=1 max.moves.per.broker=1");
    cluster.round(&mut balancer, &retiring);
    while cluster.reassignments() > 0 {
        cluster.tick(100);
    }
    cluster.fence(4);
    for _ in 0..5 {
        for action in cluster.round(&mut balancer, &retiring).actions {
            let Action::List(edit) = &action else { continue };
            assert!(edit.entries.followers.entries.iter().all(|(_, id)| id.0 != 4), "{action:?}");
        }
        cluster.tick(1000);
    }
}

#[test]
fn move_that_could_not_start_gets_no_entries_later() {
    let (mut cluster, mut balancer) = (three_partitions(), Balancer::default());
    let retiring = config("retiring.brokers=1");
    let actions = balancer.step(cluster.now, &retiring, &cluster.snapshot()).actions;
    let is_for_target = |it: &&Action| matches!(it, Action::SetRates { broker, .. } if broker.0 == 4);
    balancer.failed(cluster.now, actions.iter().find(is_for_target).unwrap(), "NETWORK_EXCEPTION");
    cluster.fence(4);
    cluster.tick(400);
    for action in cluster.round(&mut balancer, &retiring).actions {
        let Action::List(edit) = &action else { continue };
        assert!(edit.entries.followers.entries.iter().all(|(_, id)| id.0 != 4), "{action:?}");
    }
}

#[test]
fn switch_to_off_finishes_the_moves_in_progress_and_starts_no_other() {
    let (mut cluster, mut balancer) = (Cluster::new("aa"), Balancer::default());
    cluster.add_striped("t", &[1], 20, 1, GIB);
    cluster.speed = GIB / 4;
    cluster.round(&mut balancer, &config("mode=continuous"));
    assert_eq!(cluster.round(&mut balancer, &config("mode=off")).status.moves.len(), 4);
    assert_eq!(cluster.settle(&mut balancer, &config("mode=off")).state, State::Off);
    assert_eq!((cluster.counts(), cluster.throttles()), (vec![16, 4], vec![]));
}

#[test]
fn operators_rates_and_lists_survive_the_moves() {
    let cases = [
        ("0:1,0:2", "0:1,0:2", 777),
        ("1:2", "1:3", 777),
        ("*", "*", 777),
        ("", "*", 777),
        ("*", "*", 50 * MIB),
    ];
    for (leaders, followers, rate) in cases {
        let mut cluster = three_partitions();
        set_rates(&mut cluster, &[2, 4], rate);
        cluster.rates(3).insert(Rate::LogDir, 5);
        cluster.set_lists("t", leaders, followers);
        let (before, mut balancer) = (cluster.throttles(), Balancer::default());
        cluster.round(&mut balancer, &config("retiring.brokers=1"));
        assert_eq!((cluster.rates(2)[&Rate::Leader], cluster.rates(1)[&Rate::Leader]), (rate, 50 * MIB));
        cluster.settle(&mut balancer, &config("retiring.brokers=1"));
        (0..15).for_each(|_| _ = cluster.round(&mut balancer, &config("")));
        assert_eq!((cluster.counts()[0], cluster.throttles()), (0, before), "{leaders} {followers} {rate}");
    }
}

#[test]
fn move_with_only_one_mark_is_another_tools() {
    for (rate, is_listed) in [(777, true), (50 * MIB, false)] {
        let mut cluster = three_partitions();
        set_rates(&mut cluster, &[1, 2, 4], rate);
        if is_listed {
            cluster.set_lists("u", "0:1,0:2", "0:4");
        }
        cluster.reassign("u", 0, &ids(&[1, 4]));
        cluster.fence(4);
        let (lists, mut balancer) = (cluster.lists("u"), Balancer::default());
        (0..5).for_each(|_| assert_eq!(cluster.round(&mut balancer, &config("")).status.moves, []));
        assert_eq!((cluster.reassignments(), cluster.lists("u")), (1, lists));
    }
}

#[test]
fn next_instance_keeps_the_rates_of_a_move_whose_entries_were_deleted() {
    let mut cluster = Cluster::new("aaaa");
    cluster.add("slow", &[1, 3], 10 * GIB);
    cluster.speed = GIB;
    cluster.round(&mut Balancer::default(), &config("retiring.brokers=1"));
    cluster.set_lists("slow", "", "");
    let (mut next, mut rounds) = (Balancer::default(), 0);
    while cluster.reassignments() > 0 {
        assert_ne!(cluster.throttles(), [""; 0], "after {rounds} rounds");
        cluster.round(&mut next, &config(""));
        rounds += 1;
    }
    cluster.settle(&mut next, &config(""));
    assert!(rounds > 5 && cluster.throttles().is_empty(), "{rounds}");
}

#[test]
fn move_with_both_marks_is_adopted() {
    let mut cluster = three_partitions();
    set_rates(&mut cluster, &[1, 2, 4], 50 * MIB);
    cluster.set_lists("u", "0:1,0:2", "0:4");
    cluster.reassign("u", 0, &ids(&[1, 4]));
    let mut balancer = Balancer::default();
    assert_eq!(cluster.round(&mut balancer, &config("")).status.moves.len(), 1);
    cluster.settle(&mut balancer, &config(""));
    assert_eq!(cluster.throttles(), [""; 0]);
}

#[test]
fn moves_beside_a_throttled_move_of_another_tool_keep_its_throttle() {
    let mut cluster = three_partitions();
    cluster.add("slow", &[2, 3], 900 * GIB / 10);
    set_rates(&mut cluster, &[2, 3, 4], 777);
    cluster.set_lists("slow", "0:2,0:3", "0:4");
    cluster.reassign("slow", 0, &ids(&[2, 4]));
    let (before, mut balancer) = (cluster.throttles(), Balancer::default());
    cluster.settle(&mut balancer, &config("retiring.brokers=1"));
    assert_eq!((cluster.counts()[0], cluster.reassignments(), cluster.throttles()), (0, 1, before));
}

#[test]
fn no_rate_is_set_that_would_override_the_default_rate_of_another_tools_move() {
    let mut cluster = three_partitions();
    cluster.set_lists("u", "0:1,0:2", "0:4");
    cluster.reassign("u", 0, &ids(&[1, 4]));
    let round = cluster.round(&mut Balancer::default(), &config("retiring.brokers=3"));
    assert_eq!((round.actions.len(), round.status.state), (0, State::Waiting));
}

#[test]
fn instance_that_is_off_leaves_the_rate_of_a_concurrent_command() {
    let (mut cluster, mut command, mut hosted) =
        (three_partitions(), Balancer::default(), Balancer::default());
    cluster.speed = 0;
    cluster.round(&mut command, &config("retiring.brokers=1 throttle.bytes.per.second=1000"));
    (0..5).for_each(|_| assert_eq!(cluster.round(&mut hosted, &config("")).actions, []));
}

#[test]
fn idle_check_ignores_an_operators_rates() {
    let rates = [Rates::from([(Rate::Leader, 777), (Rate::Follower, 777), (Rate::LogDir, 777)])];
    assert!(is_idle(&config(""), &rates));
    assert!(!is_idle(&config("mode=membership"), &rates) && !is_idle(&config("retiring.brokers=1"), &rates));
}

#[test]
fn entries_of_two_moves_of_a_partition_do_not_mix_after_a_failed_request() {
    let (mut cluster, mut balancer) = (Cluster::new("aaa"), Balancer::default());
    cluster.add("t", &[1, 2], GIB);
    cluster.round(&mut balancer, &config("retiring.brokers=2"));
    // No request of this round arrives.
    balancer.step(cluster.now, &config("retiring.brokers=3"), &cluster.snapshot());
    cluster.round(&mut balancer, &config("retiring.brokers=3"));
    assert_eq!(cluster.lists("t"), ["0:1,0:3", "0:2"]);
}

#[test]
fn late_request_of_another_instance_neither_restores_nor_removes_the_entries_of_other_partitions() {
    let (mut cluster, mut first, mut second) =
        (Cluster::new("aaaaaa"), Balancer::default(), Balancer::default());
    cluster.add("t", &[1, 2], GIB);
    cluster.add("t", &[3, 4], GIB);
    cluster.speed = 0;
    let (of_first, of_second) = (config("retiring.brokers=1"), config("retiring.brokers=3"));
    let unaware = second.step(cluster.now, &of_second, &cluster.snapshot()).actions;
    cluster.round(&mut first, &of_first);
    cluster.apply_all(&mut second, &unaware);
    assert_eq!(cluster.lists("t")[0], "0:1,0:2,1:3,1:4");

    // Each removes its own entries, by a snapshot that has those of the other.
    cluster.speed = GIB;
    cluster.tick(5000);
    let snapshot = cluster.snapshot();
    for (balancer, config) in [(&mut first, &of_first), (&mut second, &of_second)] {
        let actions = balancer.step(cluster.now, config, &snapshot).actions;
        cluster.apply_all(balancer, &actions);
    }
    assert_eq!(cluster.lists("t"), ["", ""]);
    cluster.settle(&mut Balancer::default(), &config(""));
    assert_eq!(cluster.throttles(), [""; 0]);
}

#[test]
fn instance_removes_all_entries_of_its_partition_if_another_has_listed_a_move_from_the_same_source() {
    let (mut cluster, mut first, mut second) =
        (Cluster::new("aaa"), Balancer::default(), Balancer::default());
    cluster.add("t", &[1], GIB);
    cluster.speed = GIB;
    let late = second.step(cluster.now, &config("retiring.brokers=1,2"), &cluster.snapshot()).actions;
    cluster.round(&mut first, &config("retiring.brokers=1,3"));
    cluster.tick(5000);
    // The first instance ends here, and the second lists a move that is outdated.
    cluster.apply_all(&mut second, &late[..late.len() - 1]);
    assert_eq!(cluster.lists("t"), ["0:1", "0:2,0:3"]);
    cluster.settle(&mut second, &config(""));
    assert_eq!(cluster.throttles(), [""; 0]);
}

#[test]
fn instance_that_dies_between_two_requests_leaves_no_half_of_an_earlier_move() {
    let mut cluster = Cluster::new("aaaa");
    cluster.add("t", &[1, 2], GIB);
    for (retiring, is_last) in [
        ("retiring.brokers=2,4", (|it| matches!(it, Action::List(_))) as fn(&Action) -> bool),
        ("retiring.brokers=2,3", |it| matches!(it, Action::Unlist(_))),
    ] {
        let mut balancer = Balancer::default();
        let actions = balancer.step(cluster.now, &config(retiring), &cluster.snapshot()).actions;
        cluster.apply_all(&mut balancer, &actions[..=actions.iter().position(is_last).unwrap()]);
    }
    cluster.settle(&mut Balancer::default(), &config(""));
    assert_eq!(cluster.throttles(), [""; 0]);
}

#[test]
fn lists_that_a_snapshot_shows_as_empty_are_not_deleted() {
    let (mut cluster, mut balancer) = (Cluster::new("aaaa"), Balancer::default());
    cluster.add("t", &[1, 2], GIB);
    cluster.speed = GIB;
    for _ in 0..3 {
        cluster.round(&mut balancer, &config("retiring.brokers=2"));
        cluster.tick(2000);
    }
    assert_eq!(cluster.lists("t"), ["", ""]);
    let actions = balancer.step(cluster.now, &config("retiring.brokers=1,2"), &cluster.snapshot()).actions;
    assert!(actions.iter().any(|it| matches!(it, Action::List(_))), "{actions:?}");
    assert!(!actions.iter().any(|it| matches!(it, Action::Unlist(edit) if edit.is_whole)), "{actions:?}");
}
