//! AddPartitionsToTxn (24): versions 0 to 5. Always fails, because there is no transaction coordinator yet.
//!
//! A partition leader sends this request to verify that records belong to a transaction. If the API were not served, an
//! Apache Kafka leader would accept the records unverified. The error makes them wait for another coordinator.

use std::sync::Arc;

use ottla_model::ErrorCode;
use ottla_protocol::api::add_partitions_to_txn::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse,
    AddPartitionsToTxnTopic, AddPartitionsToTxnTopicResult,
};

use crate::api::context::RequestContext;
use crate::broker::Broker;

pub async fn handle(
    _: &Arc<Broker>,
    _: &RequestContext,
    request: AddPartitionsToTxnRequest,
) -> AddPartitionsToTxnResponse {
    let error_code = ErrorCode::NotCoordinator.code();
    let failed = |topic: AddPartitionsToTxnTopic| AddPartitionsToTxnTopicResult {
        name: topic.name,
        results_by_partition: topic
            .partitions
            .into_iter()
            .map(|partition_index| AddPartitionsToTxnPartitionResult {
                partition_index,
                partition_error_code: error_code,
            })
            .collect(),
    };
    let results_by_topic_v3_and_below = request.v3_and_below_topics.into_iter().map(failed).collect();
    AddPartitionsToTxnResponse { error_code, results_by_topic_v3_and_below, ..Default::default() }
}
