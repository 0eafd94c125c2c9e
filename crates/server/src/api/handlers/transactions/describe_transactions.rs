//! DescribeTransactions (65): version 0. An id that the request repeats is described once.

use std::collections::HashSet;
use std::sync::Arc;

use ottla_auth::acl::Operation::Describe;
use ottla_coordinator::transaction::{Operation, Reply};
use ottla_protocol::api::describe_transactions::{
    DescribeTransactionsRequest, DescribeTransactionsResponse, TransactionState,
};

use crate::api::access::Access;
use crate::api::context::RequestContext;
use crate::api::handlers::shared::transactions;
use crate::broker::Broker;

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: DescribeTransactionsRequest,
) -> DescribeTransactionsResponse {
    let mut response = DescribeTransactionsResponse::default();
    let mut seen = HashSet::new();
    for transactional_id in request.transactional_ids.into_iter().filter(|id| seen.insert(id.clone())) {
        let outcome = transactions::request_if_allowed(
            broker,
            context,
            Describe,
            &transactional_id,
            Operation::Describe,
        );
        let mut described = match outcome.await {
            Ok(Reply::Described(described)) => described,
            Ok(other) => unreachable!("coordinator response does not match the request: {other:?}"),
            Err(error) => {
                TransactionState { transactional_id, error_code: error.code(), ..Default::default() }
            }
        };
        described
            .topics
            .retain(|topic| Access::new(broker, context).quiet().allows_topic(Describe, &topic.topic));
        response.transaction_states.push(described);
    }
    response
}
