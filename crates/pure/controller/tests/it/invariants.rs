//! Misuse by the caller triggers the controller's assertions. Requests and inconsistent metadata do not.

use ottla_model::Offset;
use ottla_model::random::Random;
use ottla_protocol::records::metadata::PartitionChangeRecord;

use crate::cluster::{Cluster, WITH_ELR};
use crate::world::World;

#[test]
#[should_panic(expected = "records replayed at offset 0, below the next offset")]
fn replay_at_an_earlier_offset_panics() {
    let mut cluster = Cluster::new(WITH_ELR);
    let records = cluster.controller.no_op();
    cluster.controller.replay(cluster.now, Offset(0), &records).unwrap();
}

#[test]
fn partition_inherited_with_an_isr_outside_its_replicas_can_be_changed() {
    let mut cluster = Cluster::new(WITH_ELR);
    [1, 2].into_iter().for_each(|id| cluster.start(id));
    cluster.create("t", &[&[1, 2]], &[]);
    let topic_id = cluster.controller.image().topics.by_name("t").unwrap().id;
    let change =
        PartitionChangeRecord { topic_id, partition_id: 0, isr: Some(vec![1, 2, 9]), ..Default::default() };
    cluster.append(vec![change.into()]);
    cluster.heartbeat(1, true);
    assert_eq!(cluster.state("t").1, [2, 9]);
}

#[test]
fn last_known_leader_is_not_elected_after_its_replica_was_removed() {
    let mut world = World::default();
    for command in [
        "start 1 2 3",
        "create t replicas=1 unclean.leader.election.enable=true",
        "heartbeat 3 fence",
        "reassign t-0 to=2,3",
        "alter t-0 isr=1,2",
        "heartbeat 1 fence",
        "heartbeat 2 fence",
        // Broker 2 led last. Cancelling the reassignment removes its replica.
        "reassign t-0",
        "heartbeat 2",
        "register 1 incarnation=2",
    ] {
        world.run(command);
    }
    assert!(world.run("show t").starts_with("t-0 leader=-1 epoch=3 replicas=[1] isr=[] "));
}

/// Every partition change asserts its own result, so this only has to reach many states.
#[test]
fn random_requests_keep_partitions_consistent() {
    let mut changes = 0;
    for seed in 0..200 {
        let (mut random, mut world) = (Random::new(seed), World::default());
        world.run(if seed % 4 == 0 { "cluster" } else { "cluster elr" });
        world.run("start 1 2 3 4");
        let (unclean, min_isr) = (random.below(2) == 0, 1 + random.below(2));
        world.run(&format!(
            "create t replicas=1,2 unclean.leader.election.enable={unclean} min.insync.replicas={min_isr}"
        ));
        for step in 0..150 {
            let broker = 1 + random.below(4);
            let others = (1..=4).filter(|id| *id != broker && random.below(2) == 0);
            let brokers = others.fold(broker.to_string(), |list, id| format!("{list},{id}"));
            let command = match random.below(17) {
                0 | 1 => format!("heartbeat {broker}"),
                2 | 3 => format!("heartbeat {broker} fence"),
                4 => format!("register {broker} incarnation={step}"),
                5 => format!("reassign t-0 to={brokers}"),
                6 => "reassign t-0".to_owned(),
                7 => "elect unclean t-0".to_owned(),
                8 => "balance".to_owned(),
                9 => format!("config balancer.maintenance.brokers={brokers}"),
                10 => "maintain".to_owned(),
                11 | 12 => format!("report {broker} t-0 last={} end={step}", random.below(3)),
                13 => "recover".to_owned(),
                _ if world.run("show t").contains("leader=-1") => continue,
                _ => format!("alter t-0 isr={brokers}"),
            };
            changes += world.run(&command).matches("\n  t-0 ").count();
        }
    }
    assert!(changes > 2000, "only {changes} partition changes");
}
