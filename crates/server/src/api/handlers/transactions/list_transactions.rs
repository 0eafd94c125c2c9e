//! ListTransactions (66): versions 0 to 2. The transactional ids that this broker coordinates, filtered by state,
//! producer id, duration (version 1, KIP-994) and a regular expression for the whole id (version 2, KIP-1152).

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_auth::acl::Operation::Describe;
use ottla_coordinator::ClientContext;
use ottla_coordinator::transaction::{ListFilter, Operation, Reply, Request, TransactionState};
use ottla_model::ErrorCode;
use ottla_patterns::{Budget, Dialect, Pattern};
use ottla_protocol::Str;
use ottla_protocol::api::list_transactions::{ListTransactionsRequest, ListTransactionsResponse};

use crate::api::access::Access;
use crate::api::context::RequestContext;
use crate::broker::Broker;

/// The states that Apache Kafka accepts in a filter, although it never lists an id in them.
const UNLISTED_STATES: [&str; 2] = ["Dead", "PrepareEpochFence"];
/// The work of compiling a pattern, about 20 ms. Any login may send one, and Metadata needs the same threads.
const COMPILE_STEPS_MAX: u64 = 1_000_000;
/// The work of matching all ids: about 0.1 s, and more for each of their bytes.
const MATCH_STEPS_BASE: u64 = 5_000_000;
const MATCH_STEPS_PER_BYTE: u64 = 2;
const PATTERN_MEMORY_BYTES_MAX: usize = 16 << 20;

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: ListTransactionsRequest,
) -> ListTransactionsResponse {
    let listed = list(broker, Access::new(broker, context).quiet(), request).await;
    listed.unwrap_or_else(|error| ListTransactionsResponse { error_code: error.code(), ..Default::default() })
}

/// Lists the ids that `access` may describe. Errors: COORDINATOR_LOAD_IN_PROGRESS, INVALID_REGULAR_EXPRESSION.
pub async fn list(
    broker: &Broker,
    access: Access<'_>,
    request: ListTransactionsRequest,
) -> Result<ListTransactionsResponse, ErrorCode> {
    let mut names: BTreeSet<Str> = request.state_filters.into_iter().collect();
    let states = (!names.is_empty())
        .then(|| TransactionState::ALL.into_iter().filter(|state| names.remove(state.name())).collect());
    names.retain(|name| !UNLISTED_STATES.contains(&name.as_str()));
    let filter = Arc::new(ListFilter {
        states,
        producer_ids: request.producer_id_filters.into_iter().collect(),
        older_than_ms: Some(request.duration_filter).filter(|duration| *duration >= 0),
    });
    let new_request = || Request { transactional_id: Str::EMPTY, operation: Operation::List(filter.clone()) };
    let responses = broker
        .transactions
        .coordinators
        .request_all(broker.context.node_id, &ClientContext::default(), new_request)
        .await?;
    let mut transaction_states = Vec::new();
    for response in responses {
        if let Reply::Listed(mut listed) = response? {
            listed.retain(|it| access.allows_transactional_id(Describe, &it.transactional_id));
            transaction_states.append(&mut listed);
        }
    }
    if let Some(pattern) = request.transactional_id_pattern.filter(|pattern| !pattern.is_empty()) {
        keep_matching(&mut transaction_states, &pattern, |it| &it.transactional_id)
            .ok_or(ErrorCode::InvalidRegularExpression)?;
    }
    let unknown_state_filters = names.into_iter().collect();
    Ok(ListTransactionsResponse { unknown_state_filters, transaction_states, ..Default::default() })
}

/// Keeps the items whose whole id matches a pattern in RE2's syntax. Fails if the pattern is invalid or too costly.
pub fn keep_matching<T>(items: &mut Vec<T>, pattern: &str, id: impl Fn(&T) -> &str) -> Option<()> {
    let budget = |steps| Budget::new(steps, PATTERN_MEMORY_BYTES_MAX);
    let pattern = Pattern::compile(pattern, Dialect::Re2, &budget(COMPILE_STEPS_MAX)).ok()?;
    let bytes: usize = items.iter().map(|it| id(it).len()).sum();
    let budget = budget(MATCH_STEPS_BASE + MATCH_STEPS_PER_BYTE * bytes as u64);
    items.retain(|it| pattern.matches(id(it), &budget) == Ok(true));
    budget.failure().is_none().then_some(())
}
