//! The surroundings of a transaction coordinator in tests: metadata, records, and the responses of brokers.

use std::sync::Arc;

use ottla_coordinator::transaction::{
    Actions, Event, Operation, Request, Response, TransactionConfig, TransactionCoordinator,
};
use ottla_coordinator::{ClientContext, ImageUpdate, Outbound, Record, StateMachine, Ticket};
use ottla_metadata::{MetadataChanges, MetadataDelta, MetadataImage, Provenance};
use ottla_model::{ErrorCode, Millis, Now, Offset, Uuid};
use ottla_protocol::api::init_producer_id::InitProducerIdResponse;
use ottla_protocol::api::write_txn_markers::{
    WritableTxnMarker, WritableTxnMarkerPartitionResult, WritableTxnMarkerResult,
    WritableTxnMarkerTopicResult, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
use ottla_protocol::records::metadata::{
    FeatureLevelRecord, MetadataRecord, PartitionChangeRecord, PartitionRecord, RemoveTopicRecord,
    TopicRecord,
};
use ottla_protocol::records::transaction::{
    TransactionLogKey, TransactionLogValue, TransactionRecordKey, TransactionRecordValue,
};
use ottla_protocol::{AnyMessage, Str};

/// The cluster metadata, and its last change.
#[derive(Default)]
pub struct Metadata {
    pub image: Arc<MetadataImage>,
    changes: MetadataChanges,
}

impl Metadata {
    pub fn change(&mut self, records: impl IntoIterator<Item = MetadataRecord>) {
        let mut delta = MetadataDelta::new(&self.image);
        for record in records {
            delta.replay(&record).unwrap();
        }
        let provenance = Provenance { offset: self.image.provenance.offset + 1, ..Provenance::NONE };
        self.image = Arc::new(delta.apply(provenance));
        self.changes = delta.into_changes();
    }

    pub fn set_transaction_version(&mut self, feature_level: i16) {
        self.change([FeatureLevelRecord { name: "transaction.version".into(), feature_level }.into()]);
    }

    /// Creates a topic with one partition for each leader.
    pub fn create_topic(&mut self, name: &str, leaders: &[i32]) {
        let topic_id = Uuid::from_u128((100 + self.image.provenance.offset.0) as u128);
        let partitions = (0..).zip(leaders).map(|(partition_id, leader)| {
            let (replicas, isr, leader) = (vec![1, 2, 3], vec![1, 2, 3], *leader);
            PartitionRecord { partition_id, topic_id, replicas, isr, leader, ..Default::default() }.into()
        });
        self.change([TopicRecord { name: name.into(), topic_id }.into()].into_iter().chain(partitions));
    }

    pub fn delete_topic(&mut self, name: &str) {
        self.change([RemoveTopicRecord { topic_id: self.image.topics.id(name).unwrap() }.into()]);
    }

    pub fn set_leader(&mut self, topic: &str, partition_id: i32, leader: i32) {
        let topic_id = self.image.topics.id(topic).unwrap();
        self.change([PartitionChangeRecord { partition_id, topic_id, leader, ..Default::default() }.into()]);
    }

    pub fn update(&self) -> ImageUpdate<'_> {
        ImageUpdate { image: &self.image, changes: &self.changes, deleted_topics: &[] }
    }
}

/// Returns a coordinator that has replayed `log` and is not started yet.
pub fn replayed(config: &TransactionConfig, log: &[Record]) -> TransactionCoordinator {
    let mut coordinator = TransactionCoordinator::empty(config, 0);
    for (offset, record) in (0..).zip(log) {
        coordinator.replay(Offset(offset), None, &record.key, record.value.as_ref()).unwrap();
    }
    coordinator
}

pub fn request_event(ticket: Ticket, id: &str, operation: Operation) -> Event {
    let request = Request { transactional_id: id.into(), operation };
    Event::Request { ticket, context: ClientContext::default(), request }
}

/// Returns the response to a request that needs no append.
pub fn read(
    coordinator: &mut TransactionCoordinator,
    now: Millis,
    id: &str,
    operation: Operation,
) -> Response {
    let Actions { mut replies, appends, requests, .. } =
        coordinator.step(Now::at(now.0), request_event(Ticket(0), id, operation));
    assert!(replies.len() == 1 && appends.is_empty() && requests.is_empty());
    replies.remove(0).1
}

pub fn record_of(id: &str, version: i16, value: TransactionLogValue) -> Record {
    let key = TransactionRecordKey::TransactionLog(TransactionLogKey { transactional_id: id.into() });
    let value = TransactionRecordValue::TransactionLog(value).encode(version).unwrap();
    Record { key: key.encode().unwrap(), value: Some(value) }
}

/// Returns the transactional id of a record, and its value with the version.
pub fn decode(record: &Record) -> (Str, Option<(i16, TransactionLogValue)>) {
    let Ok(TransactionRecordKey::TransactionLog(key)) = TransactionRecordKey::decode(record.key.clone())
    else {
        panic!("invalid key in {record:?}");
    };
    let value = record.value.clone().map(|value| {
        let (version, TransactionRecordValue::TransactionLog(value)) =
            TransactionRecordValue::decode(0, value).unwrap();
        (version, value)
    });
    (key.transactional_id, value)
}

pub fn partitions_in(value: &TransactionLogValue) -> Vec<(Str, i32)> {
    let topics = value.transaction_partitions.iter().flatten();
    topics.flat_map(|it| it.partition_ids.iter().map(|index| (it.topic.clone(), *index))).collect()
}

/// Returns the marker of a WriteTxnMarkers request, or `None` for a request for a producer id.
pub fn marker_of(outbound: &Outbound) -> Option<&WritableTxnMarker> {
    let request = outbound.request.downcast_ref::<WriteTxnMarkersRequest>()?;
    assert_eq!(request.markers.len(), 1);
    request.markers.first()
}

pub fn marker_response(
    marker: &WritableTxnMarker,
    mut error_of: impl FnMut(&Str, i32) -> ErrorCode,
) -> AnyMessage {
    let mut topics = Vec::new();
    for topic in &marker.topics {
        let partitions = topic.partition_indexes.iter().map(|index| WritableTxnMarkerPartitionResult {
            partition_index: *index,
            error_code: error_of(&topic.name, *index).code(),
        });
        topics.push(WritableTxnMarkerTopicResult {
            name: topic.name.clone(),
            partitions: partitions.collect(),
        });
    }
    let markers = vec![WritableTxnMarkerResult { producer_id: marker.producer_id, topics }];
    AnyMessage::new(WriteTxnMarkersResponse { markers })
}

pub fn producer_id_response(producer_id: i64) -> AnyMessage {
    AnyMessage::new(InitProducerIdResponse { producer_id, ..Default::default() })
}
