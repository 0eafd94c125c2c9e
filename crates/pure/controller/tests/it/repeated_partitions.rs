//! Tests requests that name one partition twice. The second entry is decided against the result of the first.

use ottla_model::{ErrorCode, NodeId};
use ottla_protocol::api::alter_partition::{
    AlterPartitionRequest, AlterPartitionRequestPartitionData, AlterPartitionRequestTopicData,
};
use ottla_protocol::api::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};

use crate::cluster::{Cluster, WITH_ELR, ids};

/// Returns a cluster of three brokers with the partition `t-0`.
fn cluster_with(replicas: &[i32]) -> Cluster {
    let mut cluster = Cluster::new(WITH_ELR);
    (1..=3).for_each(|id| cluster.start(id));
    cluster.create("t", &[replicas], &[("min.insync.replicas", "2")]);
    cluster
}

/// Sends one AlterPartition request from broker 1 with an entry for each of `isrs`. Returns the error codes.
fn alter(cluster: &mut Cluster, isrs: &[&[i32]]) -> Vec<ErrorCode> {
    let partition = cluster.partition("t", 0);
    let entry = |isr: &&[i32]| AlterPartitionRequestPartitionData {
        leader_epoch: partition.leader_epoch.0,
        partition_epoch: partition.partition_epoch.0,
        new_isr: isr.to_vec(),
        ..Default::default()
    };
    let topic_id = cluster.controller.image().topics.id("t").unwrap();
    let topics =
        vec![AlterPartitionRequestTopicData { topic_id, partitions: isrs.iter().map(entry).collect() }];
    let request = AlterPartitionRequest { broker_id: 1, broker_epoch: cluster.epochs[&1], topics };
    let outcome = cluster.controller.alter_partition(&request);
    let results = cluster.perform(outcome).topics.remove(0).partitions;
    results.iter().map(|result| ErrorCode::from_code(result.error_code).unwrap()).collect()
}

/// Sends one AlterPartitionReassignments request with an entry for each of `targets`.
fn reassign(cluster: &mut Cluster, targets: &[&[i32]]) {
    let entry =
        |target: &&[i32]| ReassignablePartition { partition_index: 0, replicas: Some(target.to_vec()) };
    let topics =
        vec![ReassignableTopic { name: "t".into(), partitions: targets.iter().map(entry).collect() }];
    let request = AlterPartitionReassignmentsRequest {
        topics,
        allow_replication_factor_change: true,
        ..Default::default()
    };
    let outcome = cluster.controller.alter_partition_reassignments(&request);
    assert!(cluster.perform(outcome).responses[0].partitions.iter().all(|result| result.error_code == 0));
}

/// Accepting both entries would leave broker 2 in the ISR and in the ELR.
#[test]
fn second_isr_change_of_a_request_is_stale() {
    let mut cluster = cluster_with(&[1, 2, 3]);
    assert_eq!(alter(&mut cluster, &[&[1], &[1, 2]]), [ErrorCode::None, ErrorCode::InvalidUpdateVersion]);
    assert_eq!(cluster.state("t"), (1, vec![1], vec![2, 3], vec![], 0));
}

/// Accepting both entries would leave only a removed replica in the ISR.
#[test]
fn isr_change_is_fenced_after_an_earlier_entry_completes_a_reassignment() {
    let mut cluster = cluster_with(&[1, 2]);
    reassign(&mut cluster, &[&[2, 3]]);
    let errors = alter(&mut cluster, &[&[1, 2, 3], &[1]]);
    assert_eq!(errors, [ErrorCode::NewLeaderElected, ErrorCode::FencedLeaderEpoch]);
    let partition = cluster.partition("t", 0);
    assert_eq!((partition.leader, ids(&partition.isr)), (NodeId(2), vec![2, 3]));
}

/// The first entry removes broker 1 at once, so the second must add it as a new replica.
#[test]
fn two_reassignments_in_one_request_equal_two_requests() {
    let (mut together, mut apart) = (cluster_with(&[1, 2]), cluster_with(&[1, 2]));
    reassign(&mut together, &[&[2], &[1, 3]]);
    reassign(&mut apart, &[&[2]]);
    reassign(&mut apart, &[&[1, 3]]);
    assert_eq!(together.partition("t", 0), apart.partition("t", 0));
}
