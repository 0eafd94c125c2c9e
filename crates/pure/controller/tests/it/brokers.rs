//! Brokers come and go, partitions follow.

use ottla_model::{Monotonic, NodeId};
use ottla_protocol::Str;
use ottla_protocol::api::alter_partition::{
    AlterPartitionRequest, AlterPartitionRequestPartitionData, AlterPartitionRequestTopicData, BrokerState,
};
use ottla_protocol::api::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use ottla_protocol::api::broker_heartbeat::BrokerHeartbeatRequest;
use ottla_protocol::api::elect_leaders::{ElectLeadersRequest, TopicPartitions};
use ottla_protocol::records::metadata::UnregisterBrokerRecord;

use crate::cluster::{Cluster, WITH_ELR, WITHOUT_ELR, ids};

impl Cluster {
    fn reassign(&mut self, topic: &str, replicas: Option<Vec<i32>>) -> i16 {
        let partition = ReassignablePartition { partition_index: 0, replicas };
        let topic = ReassignableTopic { name: Str::from(topic), partitions: vec![partition] };
        let request = AlterPartitionReassignmentsRequest { topics: vec![topic], ..Default::default() };
        let outcome = self.controller.alter_partition_reassignments(&request);
        self.perform(outcome).responses[0].partitions[0].error_code
    }

    /// The leader's report.
    fn alter(&mut self, topic: &str, leader: i32, isr: &[i32]) -> i16 {
        let partition = self.partition(topic, 0);
        let topic_id = self.controller.image().topics.by_name(topic).unwrap().id;
        let state = |&id: &i32| BrokerState { broker_id: id, broker_epoch: self.epochs[&id] };
        let data = AlterPartitionRequestPartitionData {
            partition_index: 0,
            leader_epoch: partition.leader_epoch.0,
            new_isr_with_epochs: isr.iter().map(state).collect(),
            partition_epoch: partition.partition_epoch.0,
            ..Default::default()
        };
        let request = AlterPartitionRequest {
            broker_id: leader,
            broker_epoch: self.epochs[&leader],
            topics: vec![AlterPartitionRequestTopicData { topic_id, partitions: vec![data] }],
        };
        let outcome = self.controller.alter_partition(&request);
        self.perform(outcome).topics[0].partitions[0].error_code
    }
}

#[test]
fn a_lost_leader_is_replaced_from_the_in_sync_replicas() {
    let mut cluster = Cluster::new(WITHOUT_ELR);
    [1, 2, 3].into_iter().for_each(|id| cluster.start(id));
    cluster.create("t", &[&[1, 2, 3]], &[]);
    assert_eq!(cluster.state("t"), (1, vec![1, 2, 3], vec![], vec![], 0));
    cluster.now = Monotonic(9001);
    [2, 3].into_iter().for_each(|id| assert_eq!(cluster.heartbeat(id, false), (0, false, false)));
    let records = cluster.controller.fence_stale_broker(cluster.now);
    assert_eq!(records.len(), 2, "the partition first, then the broker");
    cluster.append(records);
    assert_eq!(cluster.state("t"), (2, vec![2, 3], vec![], vec![], 1));
    assert!(cluster.controller.fence_stale_broker(cluster.now).is_empty());
    // Back, and in sync again when the leader says so; then the preferred leader is elected on request.
    assert_eq!(cluster.register(1, 11, -1), 0);
    assert_eq!(cluster.heartbeat(1, false), (0, false, false));
    assert_eq!(cluster.alter("t", 2, &[1, 2, 3]), 0);
    let requested = TopicPartitions { topic: Str::from("t"), partitions: vec![0] };
    let request = ElectLeadersRequest { topic_partitions: Some(vec![requested]), ..Default::default() };
    for expected in [0, 84] {
        let outcome = cluster.controller.elect_leaders(&request);
        let response = cluster.perform(outcome);
        assert_eq!(response.replica_election_results[0].partition_result[0].error_code, expected);
    }
    assert_eq!(cluster.state("t").0, 1);
}

#[test]
fn the_last_in_sync_replica_stays_without_elr_and_becomes_eligible_with_it() {
    for (features, stopped) in
        [(WITHOUT_ELR, (-1, vec![1], vec![], vec![], 1)), (WITH_ELR, (-1, vec![], vec![1], vec![1], 1))]
    {
        let mut cluster = Cluster::new(features);
        cluster.start(1);
        cluster.create("t", &[&[1]], &[]);
        // Controlled shutdown of the only broker: no other replica can lead, so it may stop.
        assert_eq!(cluster.heartbeat(1, true), (0, false, false));
        assert_eq!(cluster.state("t"), stopped);
        assert_eq!(cluster.heartbeat(1, true), (0, true, true));
        let epoch = cluster.epochs[&1];
        assert_eq!(cluster.register(1, 2, epoch), 0);
        assert_eq!(cluster.heartbeat(1, false), (0, false, false));
        assert_eq!(cluster.state("t"), (1, vec![1], vec![], vec![], 2));
        assert_eq!(cluster.partition("t", 0).leader_recovery_state as i8, 0, "nothing was lost");
    }
}

#[test]
fn an_unclean_return_leads_again_but_has_to_recover() {
    let mut cluster = Cluster::new(WITH_ELR);
    cluster.start(1);
    cluster.create("t", &[&[1]], &[]);
    assert_eq!(cluster.register(1, 2, -1), 101, "the old incarnation may still live");
    cluster.now = Monotonic(9001);
    assert_eq!(cluster.register(1, 2, -1), 0);
    assert_eq!(cluster.state("t"), (-1, vec![], vec![], vec![1], 1));
    assert_eq!(cluster.heartbeat(1, false), (0, false, false));
    assert_eq!(cluster.state("t"), (1, vec![1], vec![], vec![], 2));
    assert_eq!(cluster.partition("t", 0).leader_recovery_state as i8, 1);
}

/// Apache Kafka's controller leaves it among the eligible ones, and the next broker of its id has an empty disk.
#[test]
fn an_unregistered_broker_is_eligible_no_more_when_its_id_comes_back() {
    let mut cluster = Cluster::new(WITH_ELR);
    [1, 2].into_iter().for_each(|id| cluster.start(id));
    cluster.create("t", &[&[1, 2]], &[("min.insync.replicas", "2")]);
    assert_eq!(cluster.alter("t", 1, &[1]), 0);
    assert_eq!(cluster.state("t").2, [2]);
    let broker_epoch = cluster.epochs[&2];
    cluster.append(vec![UnregisterBrokerRecord { broker_id: 2, broker_epoch }.into()]);
    assert_eq!(cluster.register(2, 22, -1), 0);
    assert_eq!(cluster.state("t"), (1, vec![1], vec![], vec![], 0));
}

#[test]
fn reassignment_adds_first_and_removes_when_the_new_are_in_sync() {
    let mut cluster = Cluster::new(WITH_ELR);
    [1, 2, 3, 4].into_iter().for_each(|id| cluster.start(id));
    cluster.create("t", &[&[1, 2]], &[]);
    assert_eq!(cluster.reassign("t", None), 85);
    assert_eq!(cluster.reassign("t", Some(vec![3, 9])), 39);
    assert_eq!(cluster.reassign("t", Some(vec![3, 4])), 0);
    let moving = cluster.partition("t", 0);
    assert_eq!(ids(&moving.replicas), [3, 4, 1, 2]);
    assert_eq!((ids(&moving.adding_replicas), ids(&moving.removing_replicas)), (vec![3, 4], vec![1, 2]));
    assert_eq!(moving.directories.len(), 4);
    assert_eq!(cluster.alter("t", 1, &[1, 2, 3]), 0);
    // The ISR change that completes the reassignment moves leadership away from its sender.
    assert_eq!(cluster.alter("t", 1, &[1, 2, 3, 4]), 108);
    let done = cluster.partition("t", 0);
    assert_eq!((ids(&done.replicas), ids(&done.isr), done.leader), (vec![3, 4], vec![3, 4], NodeId(3)));
    assert!(!done.is_reassigning() && done.directories.len() == 2);
    // Cancelled, it is as before.
    assert_eq!(cluster.reassign("t", Some(vec![1, 3])), 0);
    assert_eq!(cluster.reassign("t", None), 0);
    let mut back = ids(&cluster.partition("t", 0).replicas);
    back.sort_unstable();
    assert_eq!(back, [3, 4]);
}

#[test]
fn reports_of_leaders_are_checked() {
    let mut cluster = Cluster::new(WITH_ELR);
    [1, 2, 3].into_iter().for_each(|id| cluster.start(id));
    cluster.create("t", &[&[1, 2]], &[]);
    assert_eq!(cluster.alter("t", 2, &[2]), 42, "not the leader");
    assert_eq!(cluster.alter("t", 1, &[1, 3]), 42, "not a replica");
    assert_eq!(cluster.alter("t", 1, &[2]), 42, "without itself");
    assert_eq!(cluster.alter("t", 1, &[1, 1]), 42, "twice");
    assert_eq!(cluster.alter("t", 1, &[1]), 0);
    assert_eq!(cluster.heartbeat(2, true), (0, true, true), "leads nothing");
    assert_eq!(cluster.alter("t", 1, &[1, 2]), 107, "a fenced broker is not in sync");
}

#[test]
fn broker_in_the_controllers_process_keeps_its_session_after_withdrawing_its_claim() {
    let mut cluster = Cluster::new(WITH_ELR);
    let first = crate::cluster::config().incarnation.unwrap();
    for incarnation in [first, ottla_controller::second_incarnation(first)] {
        let earlier = cluster.epochs.get(&100).copied();
        assert_eq!(cluster.register(100, u128::from_be_bytes(incarnation.0) - 1000, -1), 0);
        assert!(Some(cluster.epochs[&100]) > earlier);
    }
    assert_eq!(cluster.heartbeat(100, false), (0, false, false));
    assert_eq!(cluster.controller.next_session_end(), None);
}

/// Each record would make a broker send the next heartbeat while another one is in its controlled shutdown.
#[test]
fn broker_that_may_stop_is_fenced_only_once() {
    let mut cluster = Cluster::new(WITH_ELR);
    cluster.start(1);
    let before = cluster.log.len();
    for _ in 0..3 {
        assert_eq!(cluster.heartbeat(1, true), (0, true, true));
        assert_eq!(cluster.log.len(), before + 1);
    }
}

/// A record cannot empty a broker's list of directories, so each heartbeat would write it again.
#[test]
fn failure_of_all_directories_is_not_recorded_repeatedly() {
    let mut cluster = Cluster::new(WITH_ELR);
    cluster.start(1);
    cluster.create("t", &[&[1]], &[]);
    let request = BrokerHeartbeatRequest {
        broker_id: 1,
        broker_epoch: cluster.epochs[&1],
        current_metadata_offset: cluster.log.len() as i64 - 1,
        offline_log_dirs: cluster.controller.image().cluster.broker(NodeId(1)).unwrap().directories.clone(),
        ..Default::default()
    };
    let lengths = [0; 2].map(|_| {
        let outcome = cluster.controller.heartbeat(cluster.now, &request);
        cluster.perform(outcome);
        cluster.log.len()
    });
    assert!(!cluster.partition("t", 0).has_leader());
    assert_eq!(lengths[0], lengths[1]);
}
