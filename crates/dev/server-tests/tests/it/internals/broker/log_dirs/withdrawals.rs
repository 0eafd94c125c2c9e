use ottla_metadata::{PartitionRegistration, full_directory};
use ottla_model::{NodeId, Uuid};
use ottla_protocol::records::metadata::PartitionRecord;
use ottla_server::internals::Replica;

const DIR: Uuid = Uuid::from_u128(7 << 64);
const FULL: Replica = Replica { id: NodeId(1), dir: DIR, is_full: true, is_starved: false, min_in_sync: 2 };

fn report(replica: Replica, assigned: Uuid, leader: i32, isr: &[i32]) -> Option<Uuid> {
    let (replicas, directories) = (vec![1, 2, 3], vec![assigned, Uuid::ONE, Uuid::ONE]);
    let record = PartitionRecord { replicas, directories, leader, isr: isr.to_vec(), ..Default::default() };
    replica.directory_to_report(&PartitionRegistration::from_record(&record).unwrap())
}

#[test]
fn full_replica_is_withdrawn_only_while_enough_others_are_in_sync() {
    let withdrawn = full_directory::id_of(DIR);
    assert_eq!(report(FULL, DIR, 1, &[1, 2, 3]), Some(withdrawn));
    assert_eq!(report(FULL, DIR, 1, &[1, 2]), None);
    assert_eq!(report(FULL, withdrawn, 2, &[2, 3]), None);
    assert_eq!(report(FULL, withdrawn, 2, &[2]), Some(DIR));
    assert_eq!(report(Replica { is_full: false, ..FULL }, withdrawn, 2, &[2, 3]), Some(DIR));
}

#[test]
fn replica_that_was_added_again_withdraws_when_it_delays_the_leader() {
    let withdrawn = full_directory::id_of(DIR);
    assert_eq!(report(FULL, withdrawn, 2, &[1, 2, 3]), None);
    assert_eq!(report(Replica { is_starved: true, ..FULL }, withdrawn, 2, &[1, 2, 3]), Some(withdrawn));
}

#[test]
fn last_in_sync_replica_reports_until_it_is_elected() {
    assert_eq!(report(FULL, DIR, -1, &[1]), Some(DIR));
    assert_eq!(report(FULL, DIR, -1, &[2]), None);
}
