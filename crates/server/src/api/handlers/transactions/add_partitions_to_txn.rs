//! AddPartitionsToTxn (24): versions 0 to 5.
//!
//! Versions 0 to 3 come from producers of the original protocol. Later versions come from partition leaders and contain
//! several transactions. A leader either verifies that a partition belongs to a transaction, or adds it on behalf of a
//! producer that uses version 2 of the protocol (KIP-890).

use std::sync::Arc;

use ottla_auth::acl::Operation;
use ottla_coordinator::transaction::Protocol;
use ottla_model::ErrorCode;
use ottla_protocol::api::add_partitions_to_txn::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, AddPartitionsToTxnTransaction,
};

use crate::api::access::Access;
use crate::api::context::RequestContext;
use crate::api::handlers::shared::{groups, transactions};
use crate::broker::Broker;
use crate::broker::coordinators::transactions::results;

/// The first version with PRODUCER_FENCED.
const FENCED_VERSION: i16 = 2;
/// The first version for brokers.
const BROKER_VERSION: i16 = 4;

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: AddPartitionsToTxnRequest,
) -> AddPartitionsToTxnResponse {
    let access = Access::new(broker, context);
    if context.api_version >= BROKER_VERSION {
        if !access.allows_cluster(Operation::ClusterAction) {
            let error_code = ErrorCode::ClusterAuthorizationFailed.code();
            return AddPartitionsToTxnResponse { error_code, ..Default::default() };
        }
        let additions: Vec<_> =
            request.transactions.into_iter().map(|it| broker.transactions.add_partitions(it)).collect();
        let mut results_by_transaction = groups::all(additions.into_iter()).await;
        if context.api_version == BROKER_VERSION
            && !broker.image().metadata_version().supports_transaction_abortable()
        {
            // A leader of Apache Kafka 3.6 or 3.7 would pass UNKNOWN_SERVER_ERROR on to the producer.
            let topics = results_by_transaction.iter_mut().flat_map(|it| &mut it.topic_results);
            for partition in topics.flat_map(|topic| &mut topic.results_by_partition) {
                if partition.partition_error_code == ErrorCode::TransactionAbortable.code() {
                    partition.partition_error_code = ErrorCode::InvalidTxnState.code();
                }
            }
        }
        return AddPartitionsToTxnResponse { results_by_transaction, ..Default::default() };
    }
    if !access.allows_transactional_id(Operation::Write, &request.v3_and_below_transactional_id) {
        let topics = request.v3_and_below_topics.into_iter().map(|topic| (topic.name, topic.partitions));
        let topics = results(topics, |_| ErrorCode::TransactionalIdAuthorizationFailed);
        return AddPartitionsToTxnResponse { results_by_topic_v3_and_below: topics, ..Default::default() };
    }
    let names = request.v3_and_below_topics.iter().map(|topic| &topic.name);
    let unauthorized = names.filter(|name| !access.allows_topic(Operation::Write, name)).cloned().collect();
    let transaction = AddPartitionsToTxnTransaction {
        transactional_id: request.v3_and_below_transactional_id,
        producer_id: request.v3_and_below_producer_id,
        producer_epoch: request.v3_and_below_producer_epoch,
        verify_only: false,
        topics: request.v3_and_below_topics,
    };
    let mut topics = broker
        .transactions
        .add_partitions_in(Protocol::Original, transaction, &unauthorized)
        .await
        .topic_results;
    for partition in topics.iter_mut().flat_map(|topic| &mut topic.results_by_partition) {
        let code = &mut partition.partition_error_code;
        *code = transactions::code_for(context, FENCED_VERSION, *code);
    }
    AddPartitionsToTxnResponse { results_by_topic_v3_and_below: topics, ..Default::default() }
}
