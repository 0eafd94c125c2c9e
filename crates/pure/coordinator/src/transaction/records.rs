//! Encodes and decodes the records of `__transaction_state`, whose layouts are defined in
//! [`ottla_protocol::records::transaction`].
//!
//! The topic is compacted. Each record has the whole state of its id, and a tombstone removes an id that has expired.
//! Batches are uncompressed and have base sequence -1. A record may repeat the previous one of its id: the coordinator
//! confirms its leadership this way before it responds to an EndTxn that changes nothing.
//!
//! | state | partitions |
//! |---|---|
//! | 0 Empty | null |
//! | 1 Ongoing | those added so far |
//! | 2 PrepareCommit, 3 PrepareAbort | those that need a marker; a load writes all markers again |
//! | 4 CompleteCommit, 5 CompleteAbort | none |
//!
//! Ottla sorts the partitions, and Apache Kafka writes them in hash order. Values have version 1 from
//! `transaction.version` 1, and whenever they have a next producer id. Its tagged fields are:
//!
//! - the previous producer id, which identifies a retry after the id has changed;
//! - the next producer id, with which the producer continues after a prepared state with epoch 32767;
//! - the client's transaction version, which is 2 if the end of the transaction raises the epoch (KIP-890).

use bytes::Bytes;
use ottla_model::{Millis, ProducerEpoch, ProducerId};
use ottla_protocol::records::transaction::{
    PartitionsSchema, TransactionLogKey, TransactionLogValue, TransactionRecordKey, TransactionRecordValue,
};
use ottla_protocol::{Message, Str};

use super::metadata::{
    Partitions, Producer, Protocol, TransactionMetadata, TransactionState, add_detached, by_topic,
};
use crate::machine::{DecodeRecordError, Record, Replayed};

pub(super) const TOPIC: &str = "__transaction_state";

/// The only record type of the topic.
const TRANSACTION_LOG: i16 = 0;
/// The state of an id that is being removed.
const DEAD: i8 = 6;

/// Returns the record for a new state of an id, or its tombstone. `feature_level` is the `transaction.version`.
pub(super) fn encode(id: &Str, metadata: Option<&TransactionMetadata>, feature_level: i16) -> Record {
    const FITS: &str = "invariant: strings come from requests and records, which have the same length limit";
    let key = TransactionRecordKey::TransactionLog(TransactionLogKey { transactional_id: id.clone() });
    let value = metadata.map(|metadata| {
        // A next producer id must survive a failover, even if the cluster has not enabled version 2 of the protocol.
        let version = i16::from(feature_level >= 1 || metadata.next_producer_id.is_some());
        TransactionRecordValue::TransactionLog(value_of(metadata, version)).encode(version).expect(FITS)
    });
    Record { key: key.encode().expect(FITS), value }
}

fn value_of(metadata: &TransactionMetadata, version: i16) -> TransactionLogValue {
    let topics = by_topic(&metadata.partitions)
        .map(|(topic, partition_ids)| PartitionsSchema { topic, partition_ids });
    let mut value = TransactionLogValue {
        producer_id: metadata.producer.id.0,
        producer_epoch: metadata.producer.epoch.0,
        transaction_timeout_ms: metadata.timeout_ms,
        transaction_status: metadata.state as i8,
        transaction_partitions: (metadata.state != TransactionState::Empty).then(|| topics.collect()),
        transaction_last_update_timestamp_ms: metadata.updated.0,
        transaction_start_timestamp_ms: metadata.started.0,
        ..Default::default()
    };
    if version >= 1 {
        value.previous_producer_id = metadata.previous_producer_id.0;
        value.next_producer_id = metadata.next_producer_id.0;
        value.client_transaction_version = metadata.protocol.version().into();
    }
    value
}

/// A decoded record.
pub(super) enum Decoded {
    /// The new state of an id, or `None` if the id was removed.
    Change(Str, Option<TransactionMetadata>),
    /// A record from a later version of Kafka.
    Skipped(Replayed),
}

/// Decodes a record. The result keeps neither `key` nor `value` alive.
pub(super) fn decode(key: &Bytes, value: Option<&Bytes>) -> Result<Decoded, DecodeRecordError> {
    let invalid = |source| DecodeRecordError::Body { record_type: TRANSACTION_LOG, source };
    if key.len() < 2 {
        return Err(DecodeRecordError::ShortKey(key.len()));
    }
    let id = match TransactionRecordKey::decode(key.clone()).map_err(invalid)? {
        TransactionRecordKey::TransactionLog(key) => key.transactional_id.detached(),
        TransactionRecordKey::Unknown { record_type } => {
            return Ok(Decoded::Skipped(Replayed::UnknownType(record_type)));
        }
    };
    let Some(value) = value else { return Ok(Decoded::Change(id, None)) };
    if let Some(version) = value.first_chunk().copied().map(i16::from_be_bytes)
        && !TransactionLogValue::VERSIONS.contains(version)
    {
        return Ok(Decoded::Skipped(Replayed::UnknownVersion(version)));
    }
    let (_, TransactionRecordValue::TransactionLog(value)) =
        TransactionRecordValue::decode(TRANSACTION_LOG, value.clone()).map_err(invalid)?;
    let status = value.transaction_status;
    let Some(state) = TransactionState::ALL.into_iter().find(|state| *state as i8 == status) else {
        return match status {
            DEAD => Ok(Decoded::Change(id, None)),
            _ => Err(DecodeRecordError::TransactionState(status)),
        };
    };
    let mut partitions = Partitions::new();
    if state == TransactionState::Ongoing || state.prepared().is_some() {
        for topic in value.transaction_partitions.into_iter().flatten() {
            add_detached(&mut partitions, &topic.topic, topic.partition_ids);
        }
    }
    let metadata = TransactionMetadata {
        producer: Producer::new(value.producer_id, value.producer_epoch),
        previous_producer_id: ProducerId(value.previous_producer_id),
        next_producer_id: ProducerId(value.next_producer_id),
        last_epoch: ProducerEpoch::NONE,
        timeout_ms: value.transaction_timeout_ms,
        state,
        partitions,
        started: Millis(value.transaction_start_timestamp_ms),
        updated: Millis(value.transaction_last_update_timestamp_ms),
        protocol: Protocol::of_version(value.client_transaction_version),
    };
    Ok(Decoded::Change(id, Some(metadata)))
}
