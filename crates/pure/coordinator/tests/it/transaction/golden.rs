//! Compares the coordinator with the `__transaction_state` partition that Apache Kafka 4.4.0 wrote
//! (testdata/golden/internal), which has transactions of both protocols.

use bytes::Bytes;
use ottla_coordinator::transaction::{
    Event, Operation, Producer, Protocol, Reply, TransactionConfig, TransactionCoordinator,
};
use ottla_coordinator::{DecodeRecordError, Record, Replayed, StateMachine, Ticket, TransactionResult};
use ottla_model::{ErrorCode, Millis, Now, Offset};
use ottla_protocol::records::transaction::TransactionLogValue;
use ottla_record::Batches;

use super::fixture::{self, Metadata};

const LOG: &[u8] = include_bytes!(
    "../../../../../../testdata/golden/internal/__transaction_state-0/00000000000000000000.log"
);

fn golden_records() -> Vec<Record> {
    let mut records = Vec::new();
    for batch in Batches::new(Bytes::from_static(LOG)) {
        let batch = batch.unwrap();
        assert_eq!(batch.header.base_sequence, TransactionCoordinator::BASE_SEQUENCE);
        for record in batch.records().unwrap() {
            let record = record.unwrap();
            records.push(Record { key: record.key.unwrap(), value: record.value });
        }
    }
    records
}

fn metadata(transaction_version: i16) -> Metadata {
    let mut metadata = Metadata::default();
    metadata.set_transaction_version(transaction_version);
    for topic in ["txn", "cmp", "cmp0", "sweep", "__consumer_offsets"] {
        metadata.create_topic(topic, &[1]);
    }
    metadata
}

/// Returns the operation that results in `value`, or `None` if it is the completion of a prepared transaction.
fn operation_for(value: &TransactionLogValue) -> Option<Operation> {
    let protocol = if value.client_transaction_version == 2 { Protocol::V2 } else { Protocol::Original };
    let end = |result| {
        let epoch = value.producer_epoch - i16::from(protocol == Protocol::V2);
        Some(Operation::EndTxn { producer: Producer::new(value.producer_id, epoch), result, protocol })
    };
    match value.transaction_status {
        0 => Some(Operation::InitProducerId { timeout_ms: value.transaction_timeout_ms, expected: None }),
        1 => Some(Operation::AddPartitions {
            producer: Producer::new(value.producer_id, value.producer_epoch),
            partitions: fixture::partitions_in(value).into_iter().collect(),
            protocol,
        }),
        2 => end(TransactionResult::Commit),
        3 => end(TransactionResult::Abort),
        _ => None,
    }
}

/// Returns the record that a coordinator with the `earlier` records of an id appends where Kafka appended `value`.
fn next_record(metadata: &Metadata, earlier: &[Record], id: &str, value: &TransactionLogValue) -> Record {
    let now = Millis(value.transaction_last_update_timestamp_ms);
    let mut coordinator = fixture::replayed(&TransactionConfig::default(), earlier);
    let mut actions = coordinator.on_loaded(Now::at(now.0), &metadata.image);
    if let Some(operation) = operation_for(value) {
        actions = coordinator.step(Now::at(now.0), fixture::request_event(Ticket(0), id, operation));
    }
    if let Some(outbound) = actions.requests.pop() {
        let response = match fixture::marker_of(&outbound) {
            Some(marker) => fixture::marker_response(marker, |_, _| ErrorCode::None),
            None => fixture::producer_id_response(value.producer_id),
        };
        actions =
            coordinator.step(Now::at(now.0), Event::Response { request: outbound.id, result: Ok(response) });
    }
    actions.appends.remove(0).records.remove(0)
}

#[test]
fn same_requests_result_in_the_bytes_that_kafka_wrote() {
    let (records, metadata) = (golden_records(), metadata(2));
    assert_eq!(records.len(), 44);
    for (offset, record) in records.iter().enumerate() {
        let (id, Some((version, mut value))) = fixture::decode(record) else {
            panic!("unexpected tombstone")
        };
        let earlier: Vec<_> = records[..offset].iter().filter(|it| it.key == record.key).cloned().collect();
        let written = next_record(&metadata, &earlier, &id, &value);
        match value.transaction_partitions.as_mut().filter(|topics| topics.len() > 1) {
            None => assert_eq!(&written, record, "offset {offset}"),
            // Kafka lists the topics in hash order.
            Some(topics) => {
                topics.sort_by(|a, b| a.topic.cmp(&b.topic));
                assert_eq!(written, fixture::record_of(&id, version, value), "offset {offset}");
            }
        }
    }
}

#[test]
fn transaction_version_0_writes_values_without_tagged_fields() {
    let records = golden_records();
    // The first AddPartitionsToTxn of the original protocol.
    let (id, value) = fixture::decode(&records[38]);
    let written = next_record(&metadata(0), &records[..38], &id, &value.unwrap().1);
    let time = 1_795_364_686_291i64.to_be_bytes();
    let partitions = b"\0\0\0\x01\0\x05sweep\0\0\0\x01\0\0\0\0";
    let header = [&[0, 0][..], &5i64.to_be_bytes(), &5i16.to_be_bytes(), &60_000i32.to_be_bytes(), &[1]];
    assert_eq!(written.value.unwrap(), [&header.concat()[..], partitions, &time, &time].concat());
}

#[test]
fn full_replay_restores_the_ids_that_kafka_had() {
    let mut coordinator = fixture::replayed(&TransactionConfig::default(), &golden_records());
    let list = Operation::List(Default::default());
    let Ok(Reply::Listed(listed)) = fixture::read(&mut coordinator, Millis(0), "", list) else {
        panic!("no list")
    };
    let listed: Vec<_> =
        listed.iter().map(|it| (&*it.transactional_id, it.producer_id, &*it.transaction_state)).collect();
    assert_eq!(
        listed,
        [
            ("sweep-tx", 5, "CompleteAbort"),
            ("tx-1", 1, "CompleteAbort"),
            ("tx-2", 2, "CompleteCommit"),
            ("tx-c", 4, "CompleteCommit")
        ]
    );
}

#[test]
fn records_of_later_versions_are_skipped_and_damaged_ones_fail_the_load() {
    let Record { key, value } = golden_records().remove(2);
    let value = value.unwrap();
    let mut coordinator = fixture::replayed(&TransactionConfig::default(), &[]);
    let mut replay = |key: &[u8], value: &[u8]| {
        coordinator.replay(
            Offset(0),
            None,
            &Bytes::copy_from_slice(key),
            Some(&Bytes::copy_from_slice(value)),
        )
    };
    assert_eq!(replay(&[0, 7, 1], &value).unwrap(), Replayed::UnknownType(7));
    assert_eq!(replay(&key, &[0, 2, 1]).unwrap(), Replayed::UnknownVersion(2));
    assert!(matches!(replay(&[0], &value), Err(DecodeRecordError::ShortKey(1))));
    for length in 0..value.len() {
        assert!(
            matches!(replay(&key, &value[..length]), Err(DecodeRecordError::Body { .. })),
            "{length} bytes"
        );
    }
    let unknown_state = TransactionLogValue { transaction_status: 9, ..Default::default() };
    let unknown_state = fixture::record_of("tx-1", 1, unknown_state).value.unwrap();
    assert!(matches!(replay(&key, &unknown_state), Err(DecodeRecordError::TransactionState(9))));
    let described = fixture::read(&mut coordinator, Millis(0), "tx-1", Operation::Describe);
    assert_eq!(described, Err(ErrorCode::TransactionalIdNotFound));
}
