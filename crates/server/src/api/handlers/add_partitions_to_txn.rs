//! AddPartitionsToTxn (24): versions 0 to 5.
//!
//! Versions 0 to 3 come from producers of the original protocol. Later versions come from partition leaders and contain
//! several transactions. A leader either verifies that a partition belongs to a transaction, or adds it on behalf of a
//! producer that uses version 2 of the protocol (KIP-890).

use std::sync::Arc;

use ottla_coordinator::transaction::Protocol;
use ottla_protocol::api::add_partitions_to_txn::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, AddPartitionsToTxnTransaction,
};

use super::{groups, transactions};
use crate::api::context::RequestContext;
use crate::broker::Broker;

/// The first version with PRODUCER_FENCED.
const FENCED_VERSION: i16 = 2;
/// The first version for brokers.
const BROKER_VERSION: i16 = 4;

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: AddPartitionsToTxnRequest,
) -> AddPartitionsToTxnResponse {
    if context.api_version >= BROKER_VERSION {
        let additions: Vec<_> =
            request.transactions.into_iter().map(|it| broker.transactions.add_partitions(it)).collect();
        let results_by_transaction = groups::all(additions.into_iter()).await;
        return AddPartitionsToTxnResponse { results_by_transaction, ..Default::default() };
    }
    let transaction = AddPartitionsToTxnTransaction {
        transactional_id: request.v3_and_below_transactional_id,
        producer_id: request.v3_and_below_producer_id,
        producer_epoch: request.v3_and_below_producer_epoch,
        verify_only: false,
        topics: request.v3_and_below_topics,
    };
    let mut topics =
        broker.transactions.add_partitions_in(Protocol::Original, transaction).await.topic_results;
    for partition in topics.iter_mut().flat_map(|topic| &mut topic.results_by_partition) {
        let code = &mut partition.partition_error_code;
        *code = transactions::code_for(context, FENCED_VERSION, *code);
    }
    AddPartitionsToTxnResponse { results_by_topic_v3_and_below: topics, ..Default::default() }
}
