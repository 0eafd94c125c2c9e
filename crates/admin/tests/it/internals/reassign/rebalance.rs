use std::collections::BTreeSet;

use ottla_admin::reassign::Assignment;
use ottla_admin::reassign::rebalance::Rebalance;
use ottla_model::TopicPartition;

fn plan(replicas: &[&[i32]]) -> Assignment {
    (0..).zip(replicas).map(|(index, ids)| (TopicPartition::new("a", index), ids.to_vec())).collect()
}

fn rebalance(brokers: &[i32], racks: &[&str]) -> Rebalance {
    let racks = brokers.iter().zip(racks).map(|(id, rack)| (*id, Some(rack.to_string())));
    Rebalance { racks: racks.collect(), replication: None, full: BTreeSet::new() }
}

#[test]
fn balanced_assignment_is_unchanged() {
    let even = plan(&[&[1, 2], &[2, 3], &[3, 1]]);
    assert_eq!(rebalance(&[1, 2, 3], &["a", "b", "c"]).plan(&even).unwrap(), even);
}

#[test]
fn new_broker_gets_its_share_and_retired_broker_gets_nothing() {
    let moved = rebalance(&[1, 2], &["a", "b"]).plan(&plan(&[&[1], &[1], &[1], &[1]])).unwrap();
    assert_eq!(moved, plan(&[&[1], &[1], &[2], &[2]]));
    let moved = rebalance(&[2, 3], &["a", "b"]).plan(&plan(&[&[1, 2], &[2, 1]])).unwrap();
    assert!(moved.len() == 2 && moved.values().all(|ids| *ids == [2, 3] || *ids == [3, 2]), "{moved:?}");
}

#[test]
fn full_broker_gains_only_the_replicas_that_have_no_other_place() {
    let avoiding = Rebalance { full: [2].into(), ..rebalance(&[1, 2], &["a", "b"]) };
    let uneven = plan(&[&[1], &[1], &[1], &[2]]);
    assert_eq!(avoiding.plan(&uneven).unwrap(), uneven);
    let wider = Rebalance { replication: Some(2), ..avoiding };
    assert_eq!(wider.plan(&plan(&[&[1]])).unwrap(), plan(&[&[1, 2]]));
}

#[test]
fn replicas_are_on_different_racks() {
    let moved = rebalance(&[1, 2, 3, 4], &["a", "a", "b", "b"]).plan(&plan(&[&[1, 2], &[3, 4]])).unwrap();
    for (partition, replicas) in &moved {
        assert!(
            replicas[0] <= 2 && replicas[1] > 2 || replicas[0] > 2 && replicas[1] <= 2,
            "{partition:?} {replicas:?}"
        );
    }
}

#[test]
fn replication_factor_grows_up_to_the_number_of_brokers() {
    let more = Rebalance { replication: Some(2), ..rebalance(&[1, 2, 3], &["a", "b", "c"]) };
    let grown = more.plan(&plan(&[&[1], &[2], &[3]])).unwrap();
    for (partition, replicas) in &grown {
        assert_eq!((replicas.len(), replicas[0]), (2, partition.partition + 1));
    }
    assert!(Rebalance { replication: Some(4), ..more }.plan(&grown).is_err());
}
