//! The requests of transactional producers and read-committed consumers, for the topic `t` and the group `g`.

use ottla_model::{ErrorCode, ProducerEpoch, ProducerId, Uuid};
use ottla_poll::pause;
use ottla_protocol::Records;
use ottla_protocol::api::fetch::PartitionData;
use ottla_protocol::api::list_offsets::ListOffsetsRequest;
use ottla_protocol::api::offset_fetch::{OffsetFetchRequest, OffsetFetchRequestTopic};
use ottla_protocol::api::produce::ProduceRequest;
use ottla_protocol::api::txn_offset_commit::{
    TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
    TxnOffsetCommitResponse,
};
use ottla_protocol::api::write_txn_markers::{
    WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest,
};
use ottla_record::control::TransactionResult;
use ottla_record::{BatchBuilder, Batches};
use ottla_runtime::clock;
use tokio::io::AsyncWriteExt;

use crate::cluster::within;
use crate::node::{Client, frame_of};
use crate::requests::{coordinator_of, list_offsets, produce_batches};

/// The last version of Produce before transaction version 2.
pub const PRODUCE_V1: i16 = 11;
/// The first version of Produce that adds its partitions to the transaction.
pub const PRODUCE_V2: i16 = 12;
/// The last version of Fetch that names topics.
pub const FETCH_BY_NAME: i16 = 12;
pub const READ_UNCOMMITTED: i8 = 0;
pub const READ_COMMITTED: i8 = 1;

/// A producer whose transactional id is `txn-` followed by `name`.
#[derive(Clone, Copy, Debug)]
pub struct Producer {
    pub name: i64,
    pub id: i64,
    pub epoch: i16,
}

impl Producer {
    pub fn new(id: i64, epoch: i16) -> Self {
        Self { name: id, id, epoch }
    }

    pub fn transactional_id(self) -> String {
        format!("txn-{}", self.name)
    }

    /// Returns a request with one record for each of `partitions`.
    pub fn produce_to(self, partitions: &[i32], sequence: i32, value: &str) -> ProduceRequest {
        let builder =
            BatchBuilder::default().producer(ProducerId(self.id), ProducerEpoch(self.epoch), sequence);
        let mut builder = builder.transactional();
        builder.append(clock::now(), None, Some(value.as_bytes()));
        let batch = builder.build();
        let batches = partitions.iter().map(|index| (*index, batch.clone()));
        let transactional_id = Some(self.transactional_id().into());
        ProduceRequest { transactional_id, ..produce_batches("t", -1, batches) }
    }

    /// Sends a record to partition 0 without waiting for the response.
    pub async fn send(self, client: &mut Client, version: i16, sequence: i32, value: &str) {
        let request = self.produce_to(&[0], sequence, value);
        client.stream().write_all(&frame_of(&request, version)).await.unwrap();
    }

    /// Returns a marker of transaction version 0 for partition 0 of `topic`.
    pub fn marker(self, topic: &str, result: TransactionResult) -> WritableTxnMarker {
        WritableTxnMarker {
            producer_id: self.id,
            producer_epoch: self.epoch,
            transaction_result: result == TransactionResult::Commit,
            topics: vec![WritableTxnMarkerTopic { name: topic.into(), partition_indexes: vec![0] }],
            coordinator_epoch: 0,
            transaction_version: 0,
        }
    }

    /// Returns a request that commits `offset` for partition 0. Only version 6 sends `topic_id`.
    pub fn commit_offset(self, topic_id: Uuid, offset: i64) -> TxnOffsetCommitRequest {
        let partition = TxnOffsetCommitRequestPartition { committed_offset: offset, ..Default::default() };
        TxnOffsetCommitRequest {
            transactional_id: self.transactional_id().into(),
            group_id: "g".into(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            topics: vec![TxnOffsetCommitRequestTopic {
                name: "t".into(),
                topic_id,
                partitions: vec![partition],
            }],
            ..Default::default()
        }
    }
}

pub fn error(code: i16) -> ErrorCode {
    ErrorCode::from_code(code).unwrap()
}

fn unless_error<T>(code: i16, value: T) -> Result<T, ErrorCode> {
    if code == 0 { Ok(value) } else { Err(error(code)) }
}

pub fn commit_error(response: &TxnOffsetCommitResponse) -> ErrorCode {
    error(response.topics[0].partitions[0].error_code)
}

/// Receives the base offset for the first partition of the oldest produce request.
pub async fn produced(client: &mut Client, version: i16) -> Result<i64, ErrorCode> {
    let response = within(client.receive::<ProduceRequest>(version)).await;
    let partition = &response.responses[0].partition_responses[0];
    assert_eq!(partition.error_code != 0, partition.base_offset == -1, "{partition:?}");
    unless_error(partition.error_code, partition.base_offset)
}

pub async fn write_marker(client: &mut Client, marker: WritableTxnMarker) -> ErrorCode {
    let response = client.send(&WriteTxnMarkersRequest { markers: vec![marker] }, 2).await;
    error(response.markers[0].topics[0].partitions[0].error_code)
}

/// Returns the latest offset of partition 0 that a consumer with `isolation_level` may see.
pub async fn latest_offset(client: &mut Client, isolation_level: i8) -> i64 {
    let request = ListOffsetsRequest { isolation_level, ..list_offsets("t", -1) };
    client.send(&request, 7).await.topics[0].partitions[0].offset
}

/// Returns the values that a read-committed consumer delivers from a fetched partition.
pub fn committed_values(data: &PartitionData) -> Vec<String> {
    let Some(Records::Bytes(records)) = &data.records else { panic!("no records in {data:?}") };
    let mut aborted = data.aborted_transactions.clone().unwrap_or_default();
    let mut values = Vec::new();
    for batch in Batches::new(records.clone()) {
        let batch = batch.unwrap();
        let header = batch.header;
        let position = aborted.iter().position(|txn| {
            txn.producer_id == header.producer_id.0 && txn.first_offset <= header.base_offset.0
        });
        match position {
            Some(position) if header.is_control() => _ = aborted.remove(position),
            None if !header.is_control() => {
                let value = |record: ottla_record::Record| String::from_utf8(record.value.unwrap().to_vec());
                values.extend(batch.records().unwrap().map(|record| value(record.unwrap()).unwrap()));
            }
            _ => {}
        }
    }
    values
}

/// Returns the broker that coordinates a group (`key_type` 0) or a transactional id (1), once there is one.
pub async fn find_coordinator(client: &mut Client, key_type: i8, key: &str) -> i32 {
    let request = coordinator_of(key_type, key);
    within(async {
        loop {
            let found = client.send(&request, 4).await.coordinators.remove(0);
            if found.error_code == 0 {
                return found.node_id;
            }
            pause().await;
        }
    })
    .await
}

/// Returns the group's stable offset for partition 0, once its coordinator has loaded.
pub async fn stable_offset(client: &mut Client) -> Result<i64, ErrorCode> {
    let topics = Some(vec![OffsetFetchRequestTopic { name: "t".into(), partition_indexes: vec![0] }]);
    let request =
        OffsetFetchRequest { group_id: "g".into(), topics, require_stable: true, groups: Vec::new() };
    within(async {
        loop {
            let response = client.send(&request, 7).await;
            if response.error_code == 0 {
                let partition = &response.topics[0].partitions[0];
                return unless_error(partition.error_code, partition.committed_offset);
            }
            pause().await;
        }
    })
    .await
}
