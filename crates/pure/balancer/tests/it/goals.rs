//! Each goal and rule of the planner, on a small cluster.

use std::collections::BTreeSet;

use ottla_balancer::{DirMove, Goal, History, Plan, Stranded, check_retirement, plan};
use ottla_model::NodeId;

use crate::cluster::{Cluster, GIB, MIB, config, ids};

fn after<T>(plan: &Plan, figure: impl Fn(&ottla_balancer::Load) -> T) -> Vec<T> {
    plan.brokers.iter().map(|broker| figure(&broker.after)).collect()
}

fn with_rates(cluster: &Cluster, rates: &[u64]) -> History {
    let mut history = History::default();
    history.bytes_in = cluster.state.partitions().map(|(id, ..)| id).zip(rates.iter().copied()).collect();
    history
}

/// Returns two brokers with single replicas of these sizes in MiB.
fn pair(first: &[u64], second: &[u64]) -> Cluster {
    let mut cluster = Cluster::new("aa");
    first.iter().for_each(|size| cluster.add("t", &[1], size * MIB));
    second.iter().for_each(|size| cluster.add("t", &[2], size * MIB));
    cluster
}

#[test]
fn retiring_broker_is_emptied_in_every_mode_and_within_its_rack() {
    let mut cluster = Cluster::new("abca");
    cluster.add_striped("t", &[1, 2, 3], 6, 3, GIB);
    for mode in ["off", "membership", "continuous"] {
        let plan = cluster.plan(&format!("mode={mode} retiring.brokers=1 exclude.topics=t"));
        assert_eq!((after(&plan, |it| it.replicas), plan.bytes()), (vec![0, 6, 6, 6], 6 * GIB));
        assert_eq!(after(&plan, |it| it.leaders), [0, 2, 2, 2]);
        assert!(plan.moves.iter().all(|it| it.reason == "broker 1 is retiring"));
        assert_eq!((plan.violations[&Goal::Evacuation], plan.violations_after[&Goal::Evacuation]), (6, 0));
    }
}

#[test]
fn retirement_check_names_the_topics_that_do_not_fit() {
    let mut cluster = Cluster::new("aaa");
    cluster.add("wide", &[1, 2, 3], MIB);
    cluster.add("large", &[1, 2], 990 * GIB);
    cluster.add("small", &[1], MIB);
    let misfit = check_retirement(&config("retiring.brokers=1"), &cluster.snapshot()).unwrap_err();
    assert_eq!(misfit.topics, BTreeSet::from(["large".into(), "wide".into()]));
    assert_eq!(
        misfit.to_string(),
        "only 2 brokers can take replicas, too few for the replication factor of topic wide; \
         no other broker has room for the replicas of topic large without filling a disk beyond 95 %"
    );
}

#[test]
fn retirement_check_names_the_brokers_that_take_no_replicas() {
    let mut cluster = Cluster::new("aaaa");
    cluster.add("t", &[1, 2], MIB);
    cluster.fence(3);
    let config = config("retiring.brokers=1 maintenance.brokers=4");
    assert_eq!(
        Vec::from_iter(check_retirement(&config, &cluster.snapshot()).unwrap_err().unavailable),
        ids(&[3, 4])
    );
}

#[test]
fn retirement_check_leaves_out_the_partitions_without_a_leader() {
    let mut cluster = Cluster::new("aaa");
    cluster.add("safe", &[1, 2], MIB);
    cluster.add("single", &[1], MIB);
    cluster.fence(1);
    let plan = check_retirement(&config("retiring.brokers=1"), &cluster.snapshot()).unwrap();
    assert_eq!(Vec::from_iter(plan.moves.iter().map(|it| it.partition.to_string())), ["safe-0"]);
    let find = |cluster: &Cluster, id| Stranded::find(&cluster.snapshot(), &[NodeId(id)].into());
    let stranded = find(&cluster, 1).unwrap();
    assert_eq!(stranded.to_string(), "partition single-0 cannot move, for lack of a leader to copy from");
    assert_eq!((stranded.has_candidate, find(&cluster, 2)), (false, None));

    // The retiring broker runs, and its replica is behind that of the dead one.
    cluster.add("behind", &[2, 1], MIB);
    (cluster.partition("behind", 0).isr, cluster.partition("behind", 0).leader) = (ids(&[1]), None);
    let stranded = find(&cluster, 2).unwrap();
    assert_eq!((stranded.has_candidate, Vec::from_iter(stranded.brokers_down)), (true, ids(&[1])));
}

#[test]
fn retirement_warns_only_if_a_partition_ends_in_fewer_racks() {
    let mut cluster = Cluster::new("abca");
    cluster.add("wide", &[1, 2, 3], MIB);
    cluster.add("narrow", &[2, 3], MIB);
    let warnings = |configs| check_retirement(&config(configs), &cluster.snapshot()).unwrap().warnings;
    assert_eq!(warnings("retiring.brokers=1"), [""; 0]);
    let [warning] = &warnings("retiring.brokers=3")[..] else { panic!("expected one warning") };
    assert!(warning.contains("1 partition of topic wide will") && warning.contains("in rack c"), "{warning}");
    assert_eq!(cluster.plan("mode=continuous retiring.brokers=3").warnings, [warning.as_str()]);
}

#[test]
fn retirement_above_the_disk_limit_is_possible_with_a_warning() {
    let mut cluster = Cluster::new("aa");
    cluster.add("large", &[1], 850 * GIB);
    let check = |configs| check_retirement(&config(configs), &cluster.snapshot()).unwrap();
    assert!(check("retiring.brokers=1 disk.max.percent=90").obstacles.is_empty());
    let plan = check("retiring.brokers=1");
    assert!(
        plan.obstacles[0].contains("of broker 2 is 8") && plan.obstacles[0].contains("limit 80 %"),
        "{plan:?}"
    );
    assert_eq!((plan.moves.len(), cluster.plan("retiring.brokers=1").moves.len()), (1, 1));
}

#[test]
fn full_directory_prefers_another_directory_of_its_broker() {
    let mut cluster = Cluster::new("aa");
    cluster.set_dirs(1, &[100 * GIB, 100 * GIB]);
    [50, 25, 12].into_iter().for_each(|size| cluster.add("t", &[1], size * GIB));
    (0..3).for_each(|_| cluster.add("t", &[2], GIB));
    let plan = cluster.plan("mode=membership");
    let dir = DirMove { broker: NodeId(1), from: "/d0".into(), to: "/d1".into() };
    assert_eq!((plan.moves.len(), &plan.moves[0].dir, plan.bytes()), (1, &Some(dir), 12 * GIB));
    cluster.dir(1, 1).is_cordoned = true;
    let plan = cluster.plan("mode=membership");
    assert_eq!((&plan.moves[0].target, plan.bytes()), (&ids(&[2]), 12 * GIB));
    assert_eq!(plan.moves[0].reason, "log directory /d0 of broker 1 is 87 % full (limit 80 %)");
}

#[test]
fn disk_limit_counts_other_files_and_disk_use_only_replicas() {
    let mut cluster = pair(&[1024, 1024], &[1024, 1024]);
    cluster.dir(1, 0).usable_bytes = Some(300 * GIB);
    assert_eq!(cluster.plan("mode=continuous").moves, []);
    cluster.dir(1, 0).usable_bytes = Some(201 * GIB);
    assert_eq!(after(&cluster.plan("mode=continuous"), |it| it.replicas), [1, 3]);
}

#[test]
fn leaders_are_evened_by_reordering_also_along_a_chain() {
    let mut cluster = Cluster::new("aaaa");
    for replicas in [[1, 2], [1, 2], [2, 3], [3, 4]] {
        cluster.add(&format!("t{}", cluster.state.topics.len()), &replicas, 0);
    }
    cluster.add("u", &[4, 1], 0);
    cluster.add("v", &[1, 4], 0);
    cluster.add("w", &[3, 4], 0);
    cluster.add("x", &[2, 3], 0);
    cluster.partition("v", 0).isr.pop();
    cluster.partition("u", 0).isr.pop();
    let plan = cluster.plan("mode=continuous");
    assert_eq!(after(&plan, |it| it.leaders), [2, 2, 2, 2]);
    assert!(plan.moves.len() == 3 && plan.moves.iter().all(|it| !it.copies() && it.goal == Goal::Leaders));
}

#[test]
fn leaders_are_evened_by_bytes_in_unless_the_brokers_are_idle() {
    let mut cluster = Cluster::new("aa");
    cluster.add_striped("t", &[1, 2], 4, 2, MIB);
    let moves = |rates: &[u64]| {
        plan(&config("mode=continuous"), &cluster.snapshot(), &with_rates(&cluster, rates)).moves
    };
    let busy = moves(&[9 * MIB, MIB, 9 * MIB, MIB]);
    assert!(busy.len() == 2 && busy.iter().all(|it| it.goal == Goal::Leaders && it.bytes == 0), "{busy:?}");
    assert_eq!(moves(&[MIB / 4, 0, MIB / 4, 0]), []);
}

#[test]
fn each_topic_is_spread_although_the_totals_are_even() {
    let mut cluster = Cluster::new("aa");
    (0..4).for_each(|_| cluster.add("a", &[1], MIB));
    (0..4).for_each(|_| cluster.add("b", &[2], MIB));
    let plan = cluster.plan("mode=continuous");
    assert_eq!(
        (plan.moves.len(), plan.violations[&Goal::Replicas], plan.violations_after[&Goal::Replicas]),
        (4, 2, 0)
    );
    assert_eq!(cluster.plan("mode=continuous exclude.topics=a|b").moves, []);
}

#[test]
fn goal_starts_at_the_tolerance_and_stops_at_half_of_it() {
    let counts = |first, second| {
        after(&pair(&vec![0; first], &vec![0; second]).plan("mode=continuous"), |it| it.replicas)
    };
    assert_eq!(counts(109, 91), [109, 91]);
    assert_eq!(counts(110, 90), [105, 95]);
    assert_eq!(counts(2, 1), [2, 1]);
    assert_eq!(counts(3, 1), [2, 2]);
}

#[test]
fn disk_use_is_evened_by_an_exchange_when_counts_block_every_single_move() {
    let mut cluster = pair(&[60, 60], &[20, 20]);
    let plan = cluster.plan("mode=continuous");
    assert_eq!((plan.moves.len(), after(&plan, |it| it.bytes / MIB)), (2, vec![80, 80]));
    assert!(plan.moves.iter().all(|it| it.goal == Goal::DiskUse));
    // The same bytes are even as a share of these capacities.
    cluster.set_dirs(1, &[3000 * GIB]);
    assert_eq!(cluster.plan("mode=continuous").moves, []);
}

#[test]
fn bytes_in_are_evened_within_the_bounds_of_disk_use() {
    let moves = |cluster: Cluster| {
        let history = with_rates(&cluster, &[9 * MIB, 9 * MIB, MIB, MIB]);
        plan(&config("mode=continuous"), &cluster.snapshot(), &history).moves
    };
    let exchange = moves(pair(&[50, 50], &[50, 50]));
    assert!(exchange.len() == 2 && exchange.iter().all(|it| it.goal == Goal::BytesIn), "{exchange:?}");
    assert_eq!(moves(pair(&[10, 90], &[50, 50])), []);
}

#[test]
fn resting_partitions_move_for_counts_but_not_for_disk_use() {
    let moves = |cluster: Cluster| {
        let mut history = History::default();
        history.resting = cluster.state.partitions().map(|(id, ..)| id).collect();
        plan(&config("mode=continuous"), &cluster.snapshot(), &history).moves.len()
    };
    assert_eq!((moves(pair(&[60, 60], &[20, 20])), moves(pair(&[1, 1], &[]))), (0, 1));
}

#[test]
fn membership_fills_only_a_new_broker() {
    let mut cluster = Cluster::new("aaa");
    [(1, 24), (2, 10), (3, 14)]
        .into_iter()
        .for_each(|(id, count)| cluster.add_striped("t", &[id], count, 1, MIB));
    assert_eq!(cluster.plan("mode=membership").moves, []);
    cluster.add_broker('a', &[1000 * GIB]);
    let plan = cluster.plan("mode=membership");
    assert_eq!(after(&plan, |it| it.replicas), [13, 10, 13, 12]);
    assert!(plan.moves.iter().all(|it| it.target == ids(&[4])));
    assert_eq!(cluster.plan("mode=off").moves, []);
}

#[test]
fn dead_broker_is_replaced_except_in_excluded_topics() {
    let mut cluster = Cluster::new("aaaa");
    ["kept", "moved"].into_iter().for_each(|name| cluster.add(name, &[1, 2], MIB));
    cluster.fence(1);
    let mut history = History::default();
    history.dead.insert(NodeId(1));
    let plan = plan(&config("mode=membership exclude.topics=k.*"), &cluster.snapshot(), &history);
    assert_eq!((plan.moves.len(), &*plan.moves[0].reason, plan.bytes()), (1, "broker 1 is dead", MIB));
    assert_eq!(plan.obstacles, ["balancer.exclude.topics keeps replicas of topic kept on a dead broker"]);
}

#[test]
fn new_replica_gets_the_emptiest_directory_of_its_broker() {
    let mut cluster = Cluster::new("aa");
    cluster.set_dirs(2, &[10 * GIB, 100 * GIB]);
    cluster.add("t", &[1], 20 * GIB);
    assert_eq!(cluster.plan("retiring.brokers=1").moves[0].target_dirs, [(NodeId(2), "/d1".to_owned())]);
}

#[test]
fn smallest_of_equal_moves_goes_first() {
    let sizes: Vec<u64> =
        pair(&[30, 10, 20], &[]).plan("retiring.brokers=1").moves.iter().map(|it| it.bytes / MIB).collect();
    assert_eq!(sizes, [10, 20, 30]);
}
