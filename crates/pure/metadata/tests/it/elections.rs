//! Which elections count as clean.

use ottla_metadata::PartitionRegistration;
use ottla_model::LeaderEpoch;
use ottla_protocol::records::metadata::{PartitionChangeRecord, PartitionRecord};

fn elect(leader: i32) -> PartitionChangeRecord {
    PartitionChangeRecord { leader, ..Default::default() }
}

/// Returns whether the elections cover epoch 5, which broker 1 has led.
fn is_covered(changes: &[PartitionChangeRecord]) -> bool {
    let record =
        PartitionRecord { replicas: vec![1, 2, 3], leader: 1, leader_epoch: 5, ..Default::default() };
    let first = PartitionRegistration::from_record(&record).unwrap();
    assert!(
        !first.clean_elections.cover(LeaderEpoch(4)..=LeaderEpoch(4)),
        "a snapshot has no earlier elections"
    );
    let last = changes.iter().fold(first, |partition, change| partition.merge(change).unwrap());
    assert!(last.clean_elections.cover(last.leader_epoch..=last.leader_epoch));
    last.clean_elections.cover(LeaderEpoch(5)..=LeaderEpoch(5))
}

#[test]
fn only_a_failover_or_another_eligible_replica_keeps_all_committed_records() {
    let offline = || PartitionChangeRecord {
        eligible_leader_replicas: Some(vec![1, 2]),
        last_known_elr: Some(vec![1]),
        ..elect(-1)
    };
    let unclean = PartitionChangeRecord { leader_recovery_state: 1, ..elect(3) };
    let recovered = PartitionChangeRecord { leader_recovery_state: 0, ..Default::default() };
    assert!(is_covered(&[elect(2), elect(1)]));
    assert!(is_covered(&[offline(), elect(2)]));
    assert!(!is_covered(&[offline(), elect(1)]));
    assert!(!is_covered(&[elect(-1), elect(1)]));
    assert!(!is_covered(&[unclean, recovered, elect(2)]));
}

/// After a kill of all brokers, the controller hands the partition from one dead broker to the next.
#[test]
fn last_leader_keeps_the_committed_records_of_its_predecessor_when_it_leads_again() {
    let offline = |last| PartitionChangeRecord {
        eligible_leader_replicas: Some(vec![1, 2]),
        last_known_elr: Some(vec![last]),
        ..elect(-1)
    };
    assert!(is_covered(&[elect(2), offline(2), elect(2)]));
    assert!(!is_covered(&[offline(1), elect(1), elect(2), offline(2), elect(2)]));
}
