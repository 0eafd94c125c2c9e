//! Creates the groups, members and share sessions with which an oversized request gets past its first checks.

use std::net::SocketAddr;

use anyhow::{Result, ensure};
use ottla_e2e::batch::Batch;
use ottla_e2e::wire::Connection;
use ottla_model::Uuid;
use ottla_protocol::api::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use ottla_protocol::api::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;
use ottla_protocol::api::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use ottla_protocol::api::share_fetch::{FetchPartition, FetchTopic, ShareFetchRequest};
use ottla_protocol::api::streams_group_heartbeat::{StreamsGroupHeartbeatRequest, Subtopology, Topology};
use ottla_protocol::{ApiKey, Records};

use super::confined::{TIMEOUT, call, call_on};
use super::oversized::{KNOWN, KNOWN_PARTITIONS, Shape};

/// Creates the known group with the type that `key` needs.
pub fn create_known_group(address: SocketAddr, key: ApiKey) -> Result<()> {
    match key {
        ApiKey::ConsumerGroupDescribe => join_consumer_group(address, KNOWN).map(drop),
        ApiKey::StreamsGroupDescribe => join_streams_group(address, KNOWN).map(drop),
        _ if key.name().contains("Share") => create_share_group(address),
        _ => Ok(()),
    }
}

/// Creates the member or the session that the next request of `shape` continues. Returns the connection of a session.
pub fn prepare(address: SocketAddr, shape: &mut Shape) -> Result<Option<Connection>> {
    match shape.key {
        ApiKey::ShareFetch | ApiKey::ShareAcknowledge => {
            return open_share_session(address, shape.known.topic_id).map(Some);
        }
        _ if !shape.reports_assignment() => {}
        ApiKey::ConsumerGroupHeartbeat => {
            shape.known.member_epoch = join_consumer_group(address, &shape.new_group())?
        }
        _ => shape.known.member_epoch = join_streams_group(address, &shape.new_group())?,
    }
    Ok(None)
}

/// Adds the known member to a consumer group, and returns its epoch.
fn join_consumer_group(address: SocketAddr, group_id: &str) -> Result<i32> {
    let join = ConsumerGroupHeartbeatRequest {
        group_id: group_id.into(),
        member_id: KNOWN.into(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(vec![KNOWN.into()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    let joined = call(address, &join, 1)?;
    ensure!(joined.error_code == 0, "{joined:?}");
    Ok(joined.member_epoch)
}

/// Adds the known member to a streams group, and returns its epoch.
fn join_streams_group(address: SocketAddr, group_id: &str) -> Result<i32> {
    let subtopology =
        Subtopology { subtopology_id: KNOWN.into(), source_topics: vec![KNOWN.into()], ..Default::default() };
    let join = StreamsGroupHeartbeatRequest {
        group_id: group_id.into(),
        member_id: KNOWN.into(),
        rebalance_timeout_ms: 60_000,
        topology: Some(Topology { epoch: 0, subtopologies: vec![subtopology] }),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        ..Default::default()
    };
    let joined = call(address, &join, 1)?;
    ensure!(joined.error_code == 0, "{joined:?}");
    Ok(joined.member_epoch)
}

/// Creates the known share group, with state for all partitions of the known topic.
fn create_share_group(address: SocketAddr) -> Result<()> {
    let partition =
        |partition_index| AlterShareGroupOffsetsRequestPartition { partition_index, start_offset: 0 };
    let partitions = (0..KNOWN_PARTITIONS).map(partition).collect();
    let topics = vec![AlterShareGroupOffsetsRequestTopic { topic_name: KNOWN.into(), partitions }];
    let altered = call(address, &AlterShareGroupOffsetsRequest { group_id: KNOWN.into(), topics }, 0)?;
    let is_altered =
        altered.error_code == 0 && altered.responses[0].partitions.iter().all(|it| it.error_code == 0);
    ensure!(is_altered, "{altered:?}");
    Ok(())
}

/// Opens a session of the known member, and acquires a new record in partition 0 of the known topic.
fn open_share_session(address: SocketAddr, topic_id: Uuid) -> Result<Connection> {
    let records = Some(Records::Bytes(Batch::of(&[b"record"]).encode().into()));
    let partition_data = vec![PartitionProduceData { index: 0, records }];
    let topic_data = vec![TopicProduceData { name: KNOWN.into(), partition_data, ..Default::default() }];
    call(address, &ProduceRequest { acks: 1, timeout_ms: 10_000, topic_data, ..Default::default() }, 9)?;
    let fetch = ShareFetchRequest {
        group_id: Some(KNOWN.into()),
        member_id: Some(KNOWN.into()),
        max_wait_ms: 30_000,
        min_bytes: 1,
        max_records: 100,
        topics: vec![FetchTopic { topic_id, partitions: vec![FetchPartition::default()] }],
        ..Default::default()
    };
    let mut connection = Connection::open(address, TIMEOUT)?;
    let fetched = call_on(&mut connection, &fetch, 2)?;
    let mut partitions = fetched.responses.iter().flat_map(|topic| &topic.partitions);
    ensure!(partitions.any(|it| !it.acquired_records.is_empty()), "no record is acquired: {fetched:?}");
    Ok(connection)
}
