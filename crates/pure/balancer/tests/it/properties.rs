//! Properties of the planner and the loop on generated clusters. `BALANCER_SEEDS` multiplies the number of seeds.
//!
//! The search is greedy, so with more seeds a few miss the bounds for a new broker, or let noise start a move.

use std::collections::BTreeSet;

use ottla_balancer::{Balancer, Goal, History, Plan, Rate, State, plan};
use ottla_model::NodeId;
use ottla_model::random::Random;

use crate::cluster::{Cluster, MIB, config};
use crate::generated::{balanced, between, untidy};

fn for_seeds(count: u64, check: impl Fn(&mut Random)) {
    let factor: u64 = std::env::var("BALANCER_SEEDS").map_or(1, |text| text.parse().unwrap());
    let fails = |seed: &u64| {
        std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| check(&mut Random::new(*seed)))).is_err()
    };
    let failed: Vec<u64> = (0..count * factor).filter(fails).take(12).collect();
    assert!(failed.is_empty(), "the seeds {failed:?} fail");
}

/// Returns a history in which each partition appends up to 8 MiB/s.
fn traffic(random: &mut Random, cluster: &Cluster) -> History {
    let mut history = History::default();
    history.bytes_in =
        cluster.state.partitions().map(|(id, ..)| (id, (8 * MIB) >> random.below(6))).collect();
    history
}

fn racks(cluster: &Cluster, replicas: &[NodeId]) -> usize {
    replicas.iter().map(|id| &cluster.state.brokers[id].rack).collect::<BTreeSet<_>>().len()
}

fn summary(plan: &Plan) -> Vec<String> {
    plan.moves
        .iter()
        .take(4)
        .map(|it| format!("{} {:?} {:?} {}", it.partition, it.replicas, it.target, it.reason))
        .collect()
}

#[test]
fn result_of_a_plan_plans_no_further_move() {
    for_seeds(150, |random| {
        let mut cluster = untidy(random, 12);
        let mode = ["continuous", "continuous", "membership"][random.below(3) as usize];
        let config = config(&format!("mode={mode} retiring.brokers={}", between(random, 1, 20)));
        let history = if random.below(2) == 0 { traffic(random, &cluster) } else { History::default() };
        let first = plan(&config, &cluster.snapshot(), &history);
        assert_eq!(first, plan(&config, &cluster.snapshot(), &history));
        assert!(first.moves.iter().all(|it| it.target.len() == it.replicas.len() && !it.reason.is_empty()));
        cluster.carry_out(&first);
        let second = plan(&config, &cluster.snapshot(), &history);
        assert_eq!(summary(&second), [""; 0]);
        assert_eq!(second.violations, first.violations_after);
        assert!(
            first.brokers.iter().zip(&second.brokers).all(|(first, second)| first.after == second.before)
        );
    });
}

#[test]
fn no_move_takes_an_earlier_goal_out_of_its_bounds() {
    for_seeds(150, |random| {
        let mut cluster = untidy(random, 12);
        // The first plan leaves only goal 7 to the second.
        for history in [History::default(), traffic(random, &cluster)] {
            let plan = plan(&config("mode=continuous"), &cluster.snapshot(), &history);
            let Some(earliest) = plan.moves.iter().filter(|it| it.bytes > 0).map(|it| it.goal).min() else {
                continue;
            };
            for goal in Goal::ALL.into_iter().filter(|goal| *goal != Goal::Leaders) {
                if goal < earliest || goal <= Goal::DiskLimit {
                    assert!(
                        plan.violations_after[&goal] <= plan.violations[&goal],
                        "{goal:?}: {:?}",
                        summary(&plan)
                    );
                }
            }
            for it in plan.moves.iter().filter(|it| it.goal > Goal::DiskLimit) {
                assert!(racks(&cluster, &it.target) >= racks(&cluster, &it.replicas), "{it:?}");
            }
            cluster.carry_out(&plan);
        }
    });
}

#[test]
fn racks_and_replica_counts_are_reached_where_disks_have_room() {
    for_seeds(100, |random| {
        let mut cluster = untidy(random, 12);
        (1..=cluster.state.brokers.len() as i32).for_each(|id| cluster.set_dirs(id, &[u64::MAX / 4]));
        let plan = cluster.plan("mode=continuous tolerance.percent=0");
        assert_eq!(plan.violations_after[&Goal::Racks], 0);
        for (a, b) in plan.brokers.iter().flat_map(|a| plan.brokers.iter().map(move |b| (a, b))) {
            assert!(a.rack != b.rack || a.after.replicas <= b.after.replicas + 1, "{a:?} {b:?}");
        }
    });
}

#[test]
fn noise_of_five_percent_moves_nothing() {
    for_seeds(20, |random| {
        let (mut cluster, config) = (balanced(random), config("mode=continuous"));
        cluster.add_broker('a', &[1000 * 1024 * MIB]);
        let mut history = traffic(random, &cluster);

        cluster.carry_out(&plan(&config, &cluster.snapshot(), &history));
        for partition in cluster.state.topics.values_mut().flat_map(|topic| topic.partitions.values_mut()) {
            let permille = between(random, 950, 1050);
            partition.logs.iter_mut().for_each(|log| log.bytes = log.bytes * permille / 1000);
        }
        history.bytes_in.values_mut().for_each(|rate| *rate = *rate * between(random, 950, 1050) / 1000);
        assert_eq!(summary(&plan(&config, &cluster.snapshot(), &history)), [""; 0]);
    });
}

#[test]
fn filling_a_new_broker_copies_at_most_a_fifth_more_than_the_fewest_bytes() {
    for_seeds(20, |random| {
        let mut cluster = balanced(random);
        cluster.add_broker('a', &[1000 * 1024 * MIB]);
        let mode = ["mode=continuous", "mode=membership"][random.below(2) as usize];
        let plan = cluster.plan(mode);
        let (new, peers) =
            (plan.brokers.last().unwrap(), plan.brokers.iter().filter(|it| it.rack.as_deref() == Some("a")));
        // The goal stops 5 % below the mean of the broker's rack, so no plan copies less than that.
        let fewest = 0.95 * peers.clone().map(|it| it.after.bytes).sum::<u64>() as f64 / peers.count() as f64;
        assert!(new.after.bytes as f64 >= fewest * 0.95, "{new:?} is not filled to {fewest}");
        assert!(
            plan.bytes() as f64 <= 1.2 * fewest,
            "{mode} copies {} times the fewest",
            plan.bytes() as f64 / fewest
        );
        assert_eq!(cluster.settle(&mut Balancer::default(), &config(mode)).state, State::Balanced);
        assert_eq!(cluster.copied, plan.bytes(), "the loop follows the plan");
    });
}

/// The model fails on an unthrottled copy, a changed replication factor and an unclean cancellation.
#[test]
fn loop_is_safe_and_leaves_no_throttle_despite_deaths_stale_metadata_and_restarts() {
    for_seeds(60, |random| {
        let mut cluster = untidy(random, 4);
        let brokers = cluster.state.brokers.len() as u64;
        (1..=brokers as i32).for_each(|id| cluster.dir(id, 0).total_bytes = None);
        cluster.speed = 200 * MIB;
        if random.below(3) == 0 {
            cluster.rates(1).extend([(Rate::Leader, 777), (Rate::Follower, 777)]);
            cluster.add("operator", &[1, 2], MIB);
            cluster.set_lists("operator", "*", "*");
        }
        let (operators, limit) = (cluster.throttles(), between(random, 1, 4) as usize);
        let mut config =
            config(&format!("mode=continuous dead.broker.timeout.ms=4000 max.moves.per.broker={limit}"));
        let (mut balancer, mut earlier, mut age) = (Balancer::default(), cluster.state.clone(), 0);
        for _ in 0..60 {
            let broker = between(random, 1, brokers) as i32;
            match random.below(24) {
                0 => cluster.fence(broker),
                1..=4 => cluster.broker(broker).is_fenced = false,
                5 => config.set("retiring.brokers", &broker.to_string()).unwrap(),
                6 => config.retiring_brokers.clear(),
                7 => {
                    config.set("mode", ["off", "membership", "continuous"][random.below(3) as usize]).unwrap()
                }
                8 if operators.is_empty() => {
                    config.throttle_bytes_per_second = between(random, 1, 100) * 1000
                }
                _ => {}
            }
            // A broker that has just taken over the loop has the newest metadata.
            let is_stale = age > 1 && random.below(4) == 0;
            let snapshot = if is_stale { cluster.stale_snapshot(&earlier) } else { cluster.snapshot() };
            let round = balancer.step(cluster.now, &config, &snapshot);
            let dies = !is_stale && random.below(6) == 0;
            let count = if dies {
                random.below(round.actions.len() as u64 + 1) as usize
            } else {
                round.actions.len()
            };
            earlier = if is_stale { earlier } else { cluster.state.clone() };
            cluster.apply_all(&mut balancer, &round.actions[..count]);
            age += 1;
            if dies {
                (balancer, age) = (Balancer::default(), 0);
            }
            assert!(cluster.most_moves_per_broker() <= limit);
            cluster.tick(if is_stale { 100 } else { 1000 });
        }
        cluster.state.brokers.values_mut().for_each(|broker| broker.is_fenced = false);
        config.retiring_brokers.clear();
        let (mode, state) = [("off", State::Off), ("continuous", State::Balanced)][random.below(2) as usize];
        config.set("mode", mode).unwrap();
        (0..20).for_each(|_| _ = cluster.round(&mut balancer, &config));
        let status = cluster.settle(&mut balancer, &config);
        assert_eq!(status.state, state, "{status:?}");
        assert_eq!((cluster.reassignments(), cluster.throttles()), (0, operators));
    });
}
