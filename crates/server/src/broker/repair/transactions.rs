//! Queries the transaction coordinators for the outcomes of transactions whose markers are given up.
//!
//! It uses ListTransactions and Fetch, which Apache Kafka serves too. Whatever fails leaves the outcome unknown.

use bytes::Bytes;
use ottla_commit_log::Doubt;
use ottla_coordinator::partition_for;
use ottla_coordinator::transaction::TransactionState;
use ottla_model::{ErrorCode, ProducerEpoch, ProducerId, TopicPartition};
use ottla_protocol::api::fetch::{FetchPartition, FetchRequest, FetchTopic, PartitionData};
use ottla_protocol::api::list_offsets::{EARLIEST, ListOffsetsPartition, ListOffsetsRequest};
use ottla_protocol::api::list_transactions::ListTransactionsRequest;
use ottla_protocol::records::transaction::{
    TransactionLogValue, TransactionRecordKey, TransactionRecordValue,
};
use ottla_protocol::{Records, Str};
use ottla_record::control::TransactionResult;
use ottla_record::{Batch, Record};
use ottla_replication::repair::outcome::{self, Step, Transition};

use super::Repairs;
use crate::broker::context::internal_topics::TRANSACTION_STATE;
use crate::broker::producer::Destination;

const READ_BYTES: i32 = 1 << 20;
/// The `ReplicaId` of a consumer.
const CONSUMER: i32 = -1;

impl Repairs {
    /// Returns the outcome of a transaction in `partition`, if its coordinator's log proves it.
    pub(super) async fn outcome_of(
        &self,
        partition: &TopicPartition,
        doubt: &Doubt,
    ) -> Option<TransactionResult> {
        let log = self.coordinator_log(doubt.producer_id).await?;
        let (mut offset, mut history) = (self.log_start(&log).await?, Vec::new());
        loop {
            let data = self.fetch(&log, offset).await?;
            if offset >= data.high_watermark {
                break;
            }
            let Some(Records::Bytes(records)) = data.records else { return None };
            let (values, end) = read_values(records)?;
            let own = values.iter().filter(|it| it.producer_id == doubt.producer_id.0);
            history.extend(own.filter_map(|it| transition(it, partition)));
            offset = Some(end).filter(|end| *end > offset)?;
        }
        let is_committed = outcome::is_committed(&history, doubt.epoch, doubt.is_last)?;
        Some(if is_committed { TransactionResult::Commit } else { TransactionResult::Abort })
    }

    /// Returns the partition of `__transaction_state` that has a producer's transactional id.
    async fn coordinator_log(&self, producer_id: ProducerId) -> Option<Destination> {
        let topic = self.broker.image().topics.by_name(TRANSACTION_STATE)?.clone();
        let mut leaders =
            Vec::from_iter(topic.partitions.values().map(|it| it.leader).filter(|it| it.is_some()));
        leaders.sort_unstable();
        leaders.dedup();
        for leader in leaders {
            let request =
                ListTransactionsRequest { producer_id_filters: vec![producer_id.0], ..Default::default() };
            let listed = self.peers.call_remote(leader, request).await.ok();
            if let Some(found) = listed.and_then(|mut it| it.transaction_states.pop()) {
                let index = partition_for(&found.transactional_id, topic.partitions.len() as i32);
                return Destination::new(&topic, index).ok();
            }
        }
        None
    }

    async fn log_start(&self, log: &Destination) -> Option<i64> {
        let partition = ListOffsetsPartition {
            partition_index: log.index,
            current_leader_epoch: -1,
            timestamp: EARLIEST,
        };
        let request = ListOffsetsRequest::of(CONSUMER, [(&*log.topic, partition)]);
        let listed =
            self.peers.call_remote(log.leader, request).await.ok()?.topics.pop()?.partitions.pop()?;
        (listed.error_code == ErrorCode::None.code()).then_some(listed.offset)
    }

    async fn fetch(&self, log: &Destination, fetch_offset: i64) -> Option<PartitionData> {
        let partition = FetchPartition {
            partition: log.index,
            fetch_offset,
            partition_max_bytes: READ_BYTES,
            ..Default::default()
        };
        let topic =
            FetchTopic { topic: Str::from(&*log.topic), topic_id: log.topic_id, partitions: vec![partition] };
        let request = FetchRequest { topics: vec![topic], ..Default::default() };
        let data =
            self.peers.call_remote(log.leader, request).await.ok()?.responses.pop()?.partitions.pop()?;
        (data.error_code == ErrorCode::None.code()).then_some(data)
    }
}

/// Returns the values in the complete batches of `records`, and the offset after them.
fn read_values(mut records: Bytes) -> Option<(Vec<TransactionLogValue>, i64)> {
    let (mut values, mut end) = (Vec::new(), 0);
    while let Some((batch, rest)) = Batch::split_first(&records).ok()? {
        batch.verify_crc().ok()?;
        for record in batch.records().ok()? {
            let Record { key: Some(key), value: Some(value), .. } = record.ok()? else { continue };
            let record_type = TransactionRecordKey::decode(key).ok()?.record_type();
            let (_, TransactionRecordValue::TransactionLog(value)) =
                TransactionRecordValue::decode(record_type, value).ok()?;
            values.push(value);
        }
        (records, end) = (rest, batch.header.next_offset().0);
    }
    Some((values, end))
}

fn transition(value: &TransactionLogValue, partition: &TopicPartition) -> Option<Transition> {
    let mut topics = value.transaction_partitions.iter().flatten();
    let has_partition =
        topics.any(|it| *it.topic == *partition.topic && it.partition_ids.contains(&partition.partition));
    let has_raised_epoch = value.client_transaction_version >= 2;
    let step = match TransactionState::ALL.into_iter().find(|it| *it as i8 == value.transaction_status)? {
        TransactionState::Empty => Step::Initialised,
        _ if !has_partition => return None,
        TransactionState::Ongoing => Step::Ongoing,
        TransactionState::PrepareCommit => Step::Decided { is_committed: true, has_raised_epoch },
        TransactionState::PrepareAbort => Step::Decided { is_committed: false, has_raised_epoch },
        TransactionState::CompleteCommit | TransactionState::CompleteAbort => return None,
    };
    Some(Transition { epoch: ProducerEpoch(value.producer_epoch), step })
}
