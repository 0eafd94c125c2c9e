use ottla_model::Uuid;
use ottla_protocol::Message;
use ottla_protocol::api::alter_partition::{
    AlterPartitionRequest, AlterPartitionRequestPartitionData, AlterPartitionRequestTopicData, BrokerState,
};
use ottla_protocol::api::broker_heartbeat::BrokerHeartbeatRequest;
use ottla_protocol::api::fetch::{FetchRequest, ReplicaState};
use ottla_server::internals::{alter_partition, fetch, heartbeat};

fn received<R: Message>(request: &R, adapt: fn(&mut R, i16), version: i16) -> R {
    let mut request = request.clone();
    adapt(&mut request, version);
    R::decode_all(request.encode_to_bytes(version).unwrap(), version).unwrap()
}

#[test]
fn heartbeat_keeps_the_directories_that_its_version_has() {
    let (offline_log_dirs, cordoned_log_dirs) = (vec![Uuid::ONE], Some(Vec::new()));
    let request = BrokerHeartbeatRequest { offline_log_dirs, cordoned_log_dirs, ..Default::default() };
    let kept = [0, 1, 2]
        .map(|version| received(&request, heartbeat, version))
        .map(|it| (it.offline_log_dirs.len(), it.cordoned_log_dirs.is_some()));
    assert_eq!(kept, [(0, false), (1, false), (1, true)]);
}

#[test]
fn isr_and_replica_id_arrive_in_every_version() {
    let new_isr_with_epochs = [2, 1].map(|broker_id| BrokerState { broker_id, broker_epoch: 9 }).into();
    let partitions = vec![AlterPartitionRequestPartitionData { new_isr_with_epochs, ..Default::default() }];
    let topics = vec![AlterPartitionRequestTopicData { topic_id: Uuid::ONE, partitions }];
    let request = AlterPartitionRequest { topics, ..Default::default() };
    assert_eq!(received(&request, alter_partition, 2).topics[0].partitions[0].new_isr, [2, 1]);
    assert_eq!(received(&request, alter_partition, 3), request);

    let replica_state = ReplicaState { replica_id: 2, replica_epoch: 9 };
    let request = FetchRequest { replica_state, ..Default::default() };
    assert_eq!(received(&request, fetch, 14).replica_id, 2);
    assert_eq!(received(&request, fetch, 15), request);
}
