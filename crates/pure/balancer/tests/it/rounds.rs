//! The loop over many rounds: limits, elections, rates and the status.

use ottla_balancer::{Action, Balancer, Goal, LocalOffsets, Rate, State, status};
use ottla_model::NodeId;

use crate::cluster::{Cluster, GIB, MIB, MINUTE_MS, config};

#[test]
fn both_halves_of_an_exchange_happen_with_one_move_per_broker() {
    let mut cluster = Cluster::new("aa");
    [(1, 60), (1, 60), (2, 20), (2, 20)]
        .into_iter()
        .for_each(|(id, size)| cluster.add("t", &[id], size * MIB));
    cluster.speed = 20 * MIB;
    let (mut balancer, config) = (Balancer::default(), config("mode=continuous max.moves.per.broker=1"));
    for _ in 0..10 {
        cluster.round(&mut balancer, &config);
        assert!(cluster.most_moves_per_broker() <= 1);
    }
    assert_eq!((cluster.copied, cluster.plan("mode=continuous").moves), (80 * MIB, vec![]));
}

#[test]
fn new_broker_is_filled_although_topics_change_and_the_instance_restarts() {
    let (mut cluster, mut balancer) = (Cluster::new("aa"), Balancer::default());
    cluster.add_striped("t", &[1], 80, 1, GIB);
    cluster.speed = GIB / 2;
    let config = config("mode=membership");
    for round in 0..40 {
        if round == 13 {
            assert!(cluster.counts()[1] > 20 && cluster.reassignments() > 0);
            balancer = Balancer::default();
        }
        cluster.state.topics.retain(|_, topic| &*topic.name == "t");
        cluster.add("passing", &[1, 2], 0);
        cluster.round(&mut balancer, &config);
    }
    assert_eq!(cluster.counts(), [43, 39]);
}

#[test]
fn preferred_leader_is_elected_once_it_is_in_sync() {
    let (mut cluster, mut balancer, config) =
        (Cluster::new("aa"), Balancer::default(), config("mode=continuous"));
    cluster.add("t", &[1, 2], GIB);
    cluster.fence(1);
    cluster.broker(1).is_fenced = false;
    assert_eq!(cluster.round(&mut balancer, &config).actions, []);
    assert_eq!(Balancer::default().step(cluster.now, &Default::default(), &cluster.snapshot()).actions, []);
    assert!(matches!(&cluster.round(&mut balancer, &config).actions[..], [Action::ElectPreferred(_)]));
    assert_eq!(cluster.partition("t", 0).leader, Some(NodeId(1)));
}

#[test]
fn move_between_directories_is_throttled_and_cleaned_up_by_the_next_instance() {
    let (mut cluster, config) = (Cluster::new("a"), config("mode=membership"));
    cluster.set_dirs(1, &[100 * GIB, 100 * GIB]);
    cluster.add_striped("t", &[1], 3, 1, 30 * GIB);
    cluster.speed = 5 * GIB;
    cluster.round(&mut Balancer::default(), &config);
    assert!(cluster.rates(1).contains_key(&Rate::LogDir));
    assert_eq!(status(&config, &cluster.snapshot()).bytes_left, 25 * GIB);
    assert_eq!(cluster.settle(&mut Balancer::default(), &config).state, State::Balanced);
    let moved = cluster.state.partitions().filter(|(_, _, it)| it.logs[0].dir == 1).count();
    assert_eq!((moved, cluster.throttles()), (1, vec![]));
}

/// Returns the minute in which the loop first moves, when two partitions of one broker grow by 1000 records a second.
fn first_move_for_traffic(local_records: i64) -> Option<i64> {
    let (mut cluster, mut balancer) = (Cluster::new("aa"), Balancer::default());
    [1, 1, 2, 2].into_iter().for_each(|id| cluster.add("t", &[id], GIB));
    (0..20).find(|minute| {
        for (index, partition) in &mut cluster.topic("t").partitions {
            let end = (1 << 40) + if *index < 2 { minute * 60_000 } else { 0 };
            partition.offsets = Some(LocalOffsets { start: end - local_records, end });
        }
        let round = cluster.round(&mut balancer, &config("mode=continuous"));
        cluster.tick(MINUTE_MS - 1000);
        round.actions.iter().any(|action| matches!(action, Action::Reassign(it) if it.goal == Goal::BytesIn))
    })
}

#[test]
fn rate_is_averaged_over_fifteen_minutes_with_the_record_size_of_local_offsets() {
    // Records of 1 KiB make 2 MB/s. Records of 256 bytes leave the broker idle.
    assert_eq!((first_move_for_traffic(1 << 20), first_move_for_traffic(1 << 22)), (Some(15), None));
}

#[test]
fn partition_rests_for_an_hour_after_it_moved() {
    let (mut cluster, mut balancer, config) =
        (Cluster::new("aa"), Balancer::default(), config("mode=continuous"));
    cluster.add_striped("t", &[1], 4, 1, MIB);
    cluster.settle(&mut balancer, &config);
    for partition in cluster.topic("t").partitions.values_mut().filter(|it| it.replicas == [NodeId(2)]) {
        partition.logs[0].bytes = GIB;
    }
    cluster.tick(59 * MINUTE_MS);
    let status = cluster.settle(&mut balancer, &config);
    assert_eq!((cluster.copied, &*status.reason), (2 * MIB, "no move can improve goal disk_use"));
    cluster.tick(MINUTE_MS);
    assert_eq!(cluster.settle(&mut balancer, &config).reason, "every goal of mode continuous is met");
}

#[test]
fn status_follows_from_one_snapshot() {
    let (mut cluster, continuous) = (Cluster::new("aa"), config("mode=continuous"));
    cluster.add_striped("t", &[1], 12, 1, GIB);
    cluster.speed = GIB / 2;
    assert_eq!(status(&config(""), &cluster.snapshot()).state, State::Off);
    let before = status(&continuous, &cluster.snapshot());
    assert_eq!((before.state, &*before.reason), (State::Moving, "6 moves planned, 6.0 GiB left"));
    let mut balancer = Balancer::default();
    cluster.round(&mut balancer, &continuous);
    let during = status(&continuous, &cluster.snapshot());
    assert_eq!((during.moves.len(), during.moves_planned, during.bytes_left), (4, 2, 4 * GIB));
    cluster.settle(&mut balancer, &continuous);
    assert_eq!(status(&continuous, &cluster.snapshot()).state, State::Balanced);
    cluster.fence(2);
    assert_eq!(status(&continuous, &cluster.snapshot()).state, State::Waiting);
}

#[test]
fn new_replica_is_redirected_if_its_broker_chose_a_directory_without_room() {
    let (mut cluster, mut balancer, config) =
        (Cluster::new("aa"), Balancer::default(), config("retiring.brokers=1"));
    cluster.set_dirs(2, &[10 * GIB, 100 * GIB]);
    cluster.add("t", &[1], 20 * GIB);
    cluster.speed = GIB;
    cluster.round(&mut balancer, &config);
    cluster.partition("t", 0).logs[1].dir = 0;
    let actions = cluster.round(&mut balancer, &config).actions;
    assert!(matches!(&actions[..], [Action::MoveToDir { path, .. }] if path == "/d1"), "{actions:?}");
}
