//! The requests that the tests send. A test changes the fields that matter to it with the struct update syntax.

pub mod transactions;

use bytes::Bytes;
use ottla_model::{Millis, Uuid};
use ottla_protocol::api::alter_client_quotas::{
    AlterClientQuotasRequest, AlterClientQuotasRequestEntityData, AlterClientQuotasRequestEntryData, OpData,
};
use ottla_protocol::api::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use ottla_protocol::api::alter_replica_log_dirs::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic, AlterReplicaLogDirsRequest,
};
use ottla_protocol::api::api_versions::ApiVersionsRequest;
use ottla_protocol::api::create_acls::AclCreation;
use ottla_protocol::api::create_topics::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig, CreateTopicsRequest,
};
use ottla_protocol::api::delete_acls::{DeleteAclsFilter, DeleteAclsRequest};
use ottla_protocol::api::delete_records::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic};
use ottla_protocol::api::delete_topics::{DeleteTopicState, DeleteTopicsRequest};
use ottla_protocol::api::describe_cluster::DescribeClusterRequest;
use ottla_protocol::api::describe_groups::DescribeGroupsRequest;
use ottla_protocol::api::describe_quorum::{
    DescribeQuorumRequest, DescribeQuorumRequestPartitionData, DescribeQuorumRequestTopicData,
};
use ottla_protocol::api::envelope::EnvelopeRequest;
use ottla_protocol::api::fetch::{FetchPartition, FetchRequest, FetchTopic, ReplicaState};
use ottla_protocol::api::find_coordinator::FindCoordinatorRequest;
use ottla_protocol::api::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use ottla_protocol::api::init_producer_id::InitProducerIdRequest;
use ottla_protocol::api::list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use ottla_protocol::api::metadata::{MetadataRequest, MetadataRequestTopic};
use ottla_protocol::api::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::api::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use ottla_protocol::{Records, Str};
use ottla_record::BatchBuilder;

/// The id of the broker that a test plays beside its node.
pub const PEER: i32 = 2;
/// A generous timeout that only a hang reaches.
const TIMEOUT_MS: i32 = 60_000;
const MIB: i32 = 1 << 20;

/// A topic in Produce and Fetch, whose versions from 13 on have its id instead of its name.
#[derive(Default)]
pub struct TopicKey {
    name: Str,
    id: Uuid,
}

impl From<&str> for TopicKey {
    fn from(name: &str) -> Self {
        Self { name: name.into(), ..Default::default() }
    }
}

impl From<Uuid> for TopicKey {
    fn from(id: Uuid) -> Self {
        Self { id, ..Default::default() }
    }
}

/// Returns a request for a topic with the default replication factor.
pub fn create(name: &str, partitions: i32) -> CreateTopicsRequest {
    create_all(&[(name, partitions)])
}

/// Returns a request for several topics, each with its number of partitions.
pub fn create_all(topics: &[(&str, i32)]) -> CreateTopicsRequest {
    let topic = |&(name, num_partitions): &(&str, i32)| CreatableTopic {
        name: name.into(),
        num_partitions,
        replication_factor: -1,
        ..Default::default()
    };
    CreateTopicsRequest {
        topics: topics.iter().map(topic).collect(),
        timeout_ms: TIMEOUT_MS,
        validate_only: false,
    }
}

pub fn create_with(name: &str, partitions: i32, configs: &[(&str, &str)]) -> CreateTopicsRequest {
    let config =
        |&(name, value): &(&str, &str)| CreatableTopicConfig { name: name.into(), value: Some(value.into()) };
    let mut request = create(name, partitions);
    request.topics[0].configs = configs.iter().map(config).collect();
    request
}

/// Returns a request for a topic with one partition per list of replicas.
pub fn create_assigned(name: &str, replicas: &[&[i32]], configs: &[(&str, &str)]) -> CreateTopicsRequest {
    let assignment = |(partition_index, brokers): (i32, &&[i32])| CreatableReplicaAssignment {
        partition_index,
        broker_ids: brokers.to_vec(),
    };
    let mut request = create_with(name, -1, configs);
    request.topics[0].assignments = (0..).zip(replicas).map(assignment).collect();
    request
}

/// Returns a request of version 6 or later.
pub fn delete_topic(name: Option<&str>, topic_id: Uuid) -> DeleteTopicsRequest {
    let topics = vec![DeleteTopicState { name: name.map(Into::into), topic_id }];
    DeleteTopicsRequest { topics, ..Default::default() }
}

/// Returns a request of a version before 6.
pub fn delete_topic_by_name(name: &str) -> DeleteTopicsRequest {
    DeleteTopicsRequest { topic_names: vec![name.into()], timeout_ms: TIMEOUT_MS, ..Default::default() }
}

pub fn metadata_of(name: Option<&str>, topic_id: Uuid) -> MetadataRequest {
    let topics = Some(vec![MetadataRequestTopic { topic_id, name: name.map(Into::into) }]);
    MetadataRequest { topics, ..Default::default() }
}

/// Returns a request that gives `partitions` of `t` the same replicas, or cancels their reassignments.
pub fn reassign(
    partitions: impl IntoIterator<Item = i32>,
    replicas: Option<&[i32]>,
) -> AlterPartitionReassignmentsRequest {
    let partition =
        |partition_index| ReassignablePartition { partition_index, replicas: replicas.map(Vec::from) };
    let topic =
        ReassignableTopic { name: "t".into(), partitions: partitions.into_iter().map(partition).collect() };
    AlterPartitionReassignmentsRequest { topics: vec![topic], ..Default::default() }
}

/// Returns a request that moves partition 0 of each topic to the log directory `path`.
pub fn move_to_log_dir(topics: &[&str], path: &str) -> AlterReplicaLogDirsRequest {
    let topic = |name: &&str| AlterReplicaLogDirTopic { name: (*name).into(), partitions: vec![0] };
    let dir = AlterReplicaLogDir { path: path.into(), topics: topics.iter().map(topic).collect() };
    AlterReplicaLogDirsRequest { dirs: vec![dir] }
}

/// Returns a batch of one record.
pub fn batch(value: &[u8]) -> Bytes {
    let mut builder = BatchBuilder::default();
    builder.append(Millis(1), None, Some(value));
    builder.build()
}

/// Returns a request with each batch for the partition that accompanies it.
pub fn produce_batches(
    topic: impl Into<TopicKey>,
    acks: i16,
    batches: impl IntoIterator<Item = (i32, Bytes)>,
) -> ProduceRequest {
    let TopicKey { name, id } = topic.into();
    let data = |(index, batch)| PartitionProduceData { index, records: Some(Records::Bytes(batch)) };
    let topic =
        TopicProduceData { name, topic_id: id, partition_data: batches.into_iter().map(data).collect() };
    ProduceRequest { transactional_id: None, acks, timeout_ms: TIMEOUT_MS, topic_data: vec![topic] }
}

pub fn produce_batch(
    (topic, partition): (impl Into<TopicKey>, i32),
    acks: i16,
    batch: Bytes,
) -> ProduceRequest {
    produce_batches(topic, acks, [(partition, batch)])
}

/// Returns a request with one record for partition 0.
pub fn produce(topic: impl Into<TopicKey>, value: &[u8], acks: i16, timeout_ms: i32) -> ProduceRequest {
    ProduceRequest { timeout_ms, ..produce_batch((topic, 0), acks, batch(value)) }
}

/// Returns a request with any record for partition 0, which only the leader acknowledges.
pub fn produce_to(topic: &str) -> ProduceRequest {
    produce(topic, b"value", 1, TIMEOUT_MS)
}

/// Returns a consumer's request that does not wait. Each position is a partition and an offset.
pub fn fetch_from(
    topic: impl Into<TopicKey>,
    positions: impl IntoIterator<Item = (i32, i64)>,
    partition_max_bytes: i32,
) -> FetchRequest {
    let TopicKey { name, id } = topic.into();
    let partition = |(partition, fetch_offset)| FetchPartition {
        partition,
        fetch_offset,
        partition_max_bytes,
        ..Default::default()
    };
    let topic =
        FetchTopic { topic: name, topic_id: id, partitions: positions.into_iter().map(partition).collect() };
    FetchRequest { topics: vec![topic], ..Default::default() }
}

/// Returns a read-committed fetch from `t` that waits up to `max_wait_ms` for records.
pub fn fetch_committed(partition: i32, fetch_offset: i64, max_wait_ms: i32) -> FetchRequest {
    let request = fetch_from("t", [(partition, fetch_offset)], MIB);
    FetchRequest { isolation_level: transactions::READ_COMMITTED, max_wait_ms, min_bytes: 1, ..request }
}

/// Returns a fetch from the start of partition 0 that waits up to an hour for `min_bytes`.
pub fn long_poll_fetch(topic_id: Uuid, min_bytes: usize) -> FetchRequest {
    FetchRequest {
        max_wait_ms: 3_600_000,
        min_bytes: min_bytes as i32,
        ..fetch_from(topic_id, [(0, 0)], i32::MAX)
    }
}

/// Returns a fetch of the follower [`PEER`] from partition 0, with the id and the epoch of its session. Without an
/// offset, the request names no partition.
pub fn fetch(topic_id: Uuid, broker_epoch: i64, session: (i32, i32), offset: Option<i64>) -> FetchRequest {
    let partition = offset.map(|fetch_offset| FetchPartition {
        partition: 0,
        fetch_offset,
        current_leader_epoch: 0,
        last_fetched_epoch: if fetch_offset > 0 { 0 } else { -1 },
        log_start_offset: 0,
        partition_max_bytes: MIB,
        ..Default::default()
    });
    let topic =
        partition.map(|partition| FetchTopic { topic_id, partitions: vec![partition], ..Default::default() });
    FetchRequest {
        replica_state: ReplicaState { replica_id: PEER, replica_epoch: broker_epoch },
        max_wait_ms: 100,
        min_bytes: 1,
        max_bytes: MIB,
        session_id: session.0,
        session_epoch: session.1,
        topics: topic.into_iter().collect(),
        ..Default::default()
    }
}

/// Returns a consumer's request for the offset of a time, or of a special timestamp, in partition 0.
pub fn list_offsets(topic: &str, timestamp: i64) -> ListOffsetsRequest {
    let partition = ListOffsetsPartition { partition_index: 0, current_leader_epoch: -1, timestamp };
    let topics = vec![ListOffsetsTopic { name: topic.into(), partitions: vec![partition] }];
    ListOffsetsRequest { replica_id: -1, topics, ..Default::default() }
}

/// Returns a request that deletes the records before `offset` in partition 0.
pub fn delete_records(topic: &str, offset: i64) -> DeleteRecordsRequest {
    let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset }];
    DeleteRecordsRequest {
        topics: vec![DeleteRecordsTopic { name: topic.into(), partitions }],
        timeout_ms: TIMEOUT_MS,
    }
}

/// Returns a request of version 4 or later. The type is 0 for a group, 1 for a transactional id, and 2 for share state.
pub fn coordinator_of(key_type: i8, key: &str) -> FindCoordinatorRequest {
    FindCoordinatorRequest { key_type, coordinator_keys: vec![key.into()], ..Default::default() }
}

/// Returns a request that commits `committed_offset` of partition 0 for the group `g`.
pub fn commit_offset(topic: &str, committed_offset: i64) -> OffsetCommitRequest {
    let partitions = vec![OffsetCommitRequestPartition { committed_offset, ..Default::default() }];
    let topic = OffsetCommitRequestTopic { name: topic.into(), partitions, ..Default::default() };
    OffsetCommitRequest { group_id: "g".into(), topics: vec![topic], ..Default::default() }
}

pub fn commit(topic: &str) -> OffsetCommitRequest {
    commit_offset(topic, 0)
}

pub fn describe_groups(ids: impl IntoIterator<Item = String>) -> DescribeGroupsRequest {
    DescribeGroupsRequest { groups: ids.into_iter().map(Into::into).collect(), ..Default::default() }
}

pub fn init_producer(transactional_id: Option<&str>) -> InitProducerIdRequest {
    let transactional_id = transactional_id.map(Into::into);
    InitProducerIdRequest { transactional_id, transaction_timeout_ms: 60_000, ..Default::default() }
}

/// Returns the changes of one resource. Each has the name of a config, an operation and a value.
pub fn resource(kind: i8, name: &str, changes: &[(&str, i8, Option<&str>)]) -> AlterConfigsResource {
    let config = |&(name, config_operation, value): &(&str, i8, Option<&str>)| AlterableConfig {
        name: name.into(),
        config_operation,
        value: value.map(Str::from),
    };
    AlterConfigsResource {
        resource_type: kind,
        resource_name: name.into(),
        configs: changes.iter().map(config).collect(),
    }
}

pub fn alter_configs(resources: Vec<AlterConfigsResource>) -> IncrementalAlterConfigsRequest {
    IncrementalAlterConfigsRequest { resources, validate_only: false }
}

pub fn deletion_of(acl: AclCreation) -> DeleteAclsRequest {
    let filter = DeleteAclsFilter {
        resource_type_filter: acl.resource_type,
        resource_name_filter: Some(acl.resource_name),
        pattern_type_filter: acl.resource_pattern_type,
        principal_filter: Some(acl.principal),
        host_filter: Some(acl.host),
        operation: acl.operation,
        permission_type: acl.permission_type,
    };
    DeleteAclsRequest { filters: vec![filter] }
}

pub fn describe_controllers() -> DescribeClusterRequest {
    DescribeClusterRequest { endpoint_type: 2, ..Default::default() }
}

pub fn describe_quorum_request() -> DescribeQuorumRequest {
    let partition = DescribeQuorumRequestPartitionData { partition_index: 0 };
    let topic = DescribeQuorumRequestTopicData {
        topic_name: "__cluster_metadata".into(),
        partitions: vec![partition],
    };
    DescribeQuorumRequest { topics: vec![topic] }
}

pub fn software(name: &str) -> ApiVersionsRequest {
    ApiVersionsRequest {
        client_software_name: name.into(),
        client_software_version: "1.2".into(),
        ..Default::default()
    }
}

pub fn envelope_of(frame: Vec<u8>, user: &str, address: [u8; 4]) -> EnvelopeRequest {
    let principal = [b"\0\0\x05User", &[user.len() as u8 + 1][..], user.as_bytes(), b"\0\0"].concat();
    EnvelopeRequest {
        request_data: Bytes::from(frame).split_off(4),
        request_principal: Some(principal.into()),
        client_host_address: Bytes::copy_from_slice(&address),
    }
}

/// Returns a request that sets a quota of an entity with this type and name, or removes it if `value` is `None`.
pub fn alter_quota(
    (kind, name): (&str, Option<&str>),
    key: &str,
    value: Option<f64>,
) -> AlterClientQuotasRequest {
    let entity = vec![AlterClientQuotasRequestEntityData {
        entity_type: kind.into(),
        entity_name: name.map(Into::into),
    }];
    let ops = vec![OpData { key: key.into(), value: value.unwrap_or(0.0), remove: value.is_none() }];
    AlterClientQuotasRequest {
        entries: vec![AlterClientQuotasRequestEntryData { entity, ops }],
        validate_only: false,
    }
}
