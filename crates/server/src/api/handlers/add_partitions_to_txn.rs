//! AddPartitionsToTxn (24): versions 0 to 5. Always fails, because there is no transaction coordinator yet.
//!
//! A partition leader sends this request to verify that records belong to a transaction. If the API were not served, an
//! Apache Kafka leader would accept the records unverified. The error makes them wait for another coordinator.

use std::sync::Arc;

use ottla_metadata::MetadataImage;
use ottla_model::ErrorCode;
use ottla_protocol::api::add_partitions_to_txn::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse,
    AddPartitionsToTxnResult, AddPartitionsToTxnTopic, AddPartitionsToTxnTopicResult,
};

use super::repeats;
use crate::api::context::RequestContext;
use crate::broker::Broker;

pub async fn handle(
    broker: &Arc<Broker>,
    _: &RequestContext,
    request: AddPartitionsToTxnRequest,
) -> AddPartitionsToTxnResponse {
    let image = broker.image();
    let results = request.transactions.into_iter().map(|transaction| {
        // Kafka returns each partition of a verification once, and repeats the entries of other requests.
        let topics = if transaction.verify_only { merge(transaction.topics) } else { transaction.topics };
        let topic_results = reject(&image, &transaction.transactional_id, topics);
        AddPartitionsToTxnResult { transactional_id: transaction.transactional_id, topic_results }
    });
    let single = reject(&image, &request.v3_and_below_transactional_id, request.v3_and_below_topics);
    AddPartitionsToTxnResponse {
        results_by_transaction: results.collect(),
        results_by_topic_v3_and_below: single,
        ..Default::default()
    }
}

fn merge(topics: Vec<AddPartitionsToTxnTopic>) -> Vec<AddPartitionsToTxnTopic> {
    let named =
        topics.into_iter().map(|topic| (topic.name, topic.partitions.into_iter().map(|index| (index, ()))));
    let merged = repeats::merge(named, repeats::keep_last).into_iter().map(|(name, partitions)| {
        AddPartitionsToTxnTopic {
            name,
            partitions: partitions.into_iter().map(|(index, ())| index).collect(),
        }
    });
    merged.collect()
}

/// Returns an error for each partition of one transaction. One unknown partition fails the others too.
fn reject(
    image: &MetadataImage,
    transactional_id: &str,
    topics: Vec<AddPartitionsToTxnTopic>,
) -> Vec<AddPartitionsToTxnTopicResult> {
    let exists = |topic: &AddPartitionsToTxnTopic, index: &i32| {
        image.topics.by_name(&topic.name).is_some_and(|known| known.partitions.contains_key(index))
    };
    let error = if topics.iter().any(|topic| topic.partitions.iter().any(|index| !exists(topic, index))) {
        ErrorCode::OperationNotAttempted
    } else if transactional_id.is_empty() {
        ErrorCode::InvalidRequest
    } else {
        ErrorCode::NotCoordinator
    };
    let results = topics.iter().map(|topic| {
        let result = |index: &i32| AddPartitionsToTxnPartitionResult {
            partition_index: *index,
            partition_error_code: if exists(topic, index) {
                error
            } else {
                ErrorCode::UnknownTopicOrPartition
            }
            .code(),
        };
        let results_by_partition = topic.partitions.iter().map(result).collect();
        AddPartitionsToTxnTopicResult { name: topic.name.clone(), results_by_partition }
    });
    results.collect()
}
