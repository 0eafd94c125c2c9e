//! AddPartitionsToTxn (24): versions 0 to 5. Transactions are not coordinated here yet, and whoever leads a partition
//! asks the coordinator whether records belong to one. Were it not served, Apache Kafka would take them unasked; as
//! it is refused, they wait for another coordinator.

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
    let refused = |topic: AddPartitionsToTxnTopic| AddPartitionsToTxnTopicResult {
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
    let results_by_topic_v3_and_below = request.v3_and_below_topics.into_iter().map(refused).collect();
    AddPartitionsToTxnResponse { error_code, results_by_topic_v3_and_below, ..Default::default() }
}
