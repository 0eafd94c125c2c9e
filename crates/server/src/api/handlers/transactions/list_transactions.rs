//! ListTransactions (66): versions 0 to 2. The transactional ids that this broker coordinates, filtered by state,
//! producer id, duration (version 1, KIP-994) and a regular expression for the whole id (version 2, KIP-1152).

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_auth::acl::Operation::Describe;
use ottla_coordinator::ClientContext;
use ottla_coordinator::transaction::{ListFilter, Operation, Reply, Request, TransactionState};
use ottla_model::ErrorCode;
use ottla_protocol::Str;
use ottla_protocol::api::list_transactions::{ListTransactionsRequest, ListTransactionsResponse};
use regex::{Regex, RegexBuilder};

use crate::api::access::Access;
use crate::api::context::RequestContext;
use crate::broker::Broker;

/// The states that Apache Kafka accepts in a filter, although it never lists an id in them.
const UNLISTED_STATES: [&str; 2] = ["Dead", "PrepareEpochFence"];
/// The size of a compiled pattern, which bounds the time to match each byte of an id.
const PATTERN_BYTES_MAX: usize = 256 * 1024;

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
    let responses =
        broker.transactions.coordinators.request_all(&ClientContext::default(), new_request).await?;
    let pattern = request.transactional_id_pattern.filter(|pattern| !pattern.is_empty());
    let pattern =
        pattern.as_deref().map(compile).transpose().map_err(|_| ErrorCode::InvalidRegularExpression)?;
    let mut transaction_states = Vec::new();
    for response in responses {
        if let Reply::Listed(mut listed) = response? {
            listed.retain(|it| access.allows_transactional_id(Describe, &it.transactional_id));
            listed.retain(|it| pattern.as_ref().is_none_or(|pattern| pattern.is_match(&it.transactional_id)));
            transaction_states.append(&mut listed);
        }
    }
    let unknown_state_filters = names.into_iter().collect();
    Ok(ListTransactionsResponse { unknown_state_filters, transaction_states, ..Default::default() })
}

/// Compiles a pattern in RE2's syntax, which Apache Kafka uses, so that it matches whole ids only.
fn compile(pattern: &str) -> Result<Regex, regex::Error> {
    let build = |pattern: &str| RegexBuilder::new(pattern).size_limit(PATTERN_BYTES_MAX).build();
    let pattern = from_re2(pattern);
    // The group around the pattern would hide unbalanced parentheses, as in `a)(b`.
    build(&pattern)?;
    build(&format!("^(?:{pattern})$"))
}

/// Rewrites the escapes that differ in the `regex` crate: the classes that are ASCII in RE2, and `\Q...\E`.
fn from_re2(mut pattern: &str) -> String {
    let mut rewritten = String::with_capacity(pattern.len());
    while let Some((before, escape)) = pattern.split_once('\\') {
        rewritten.push_str(before);
        let mut rest = escape.chars();
        let escaped = rest.next();
        pattern = rest.as_str();
        match escaped {
            Some('d') => rewritten.push_str("[[:digit:]]"),
            Some('D') => rewritten.push_str("[[:^digit:]]"),
            Some('w') => rewritten.push_str("[[:word:]]"),
            Some('W') => rewritten.push_str("[[:^word:]]"),
            Some('s') => rewritten.push_str(r"[\t\n\f\r ]"),
            Some('S') => rewritten.push_str(r"[^\t\n\f\r ]"),
            Some('Q') => {
                let (literal, after) = pattern.split_once(r"\E").unwrap_or((pattern, ""));
                rewritten.push_str(&regex::escape(literal));
                pattern = after;
            }
            other => rewritten.extend(std::iter::once('\\').chain(other)),
        }
    }
    rewritten + pattern
}

#[cfg(test)]
mod tests {
    use super::compile;

    #[test]
    fn pattern_matches_whole_ids_in_the_syntax_of_re2() {
        for (pattern, matching, other) in [
            ("app|tx", "tx", "app-tx"),
            ("app-.*", "app-é", "my-app-1"),
            (r"\w{40}-[\d.]+", &*format!("{}-1.2", "a".repeat(40)), &*format!("{}-1.2", "é".repeat(40))),
            (r"\Qa.(b\E.", "a.(bc", "ax(bc"),
            (r"(?i)TX\\d\S", r"tx\d1", r"tx\d "),
        ] {
            let regex = compile(pattern).unwrap();
            assert!(regex.is_match(matching) && !regex.is_match(other), "{pattern}");
        }
    }

    #[test]
    fn invalid_or_huge_pattern_is_rejected() {
        for pattern in ["(", "a)(b", "a\\", "*", "(.{1000}){1000}"] {
            assert!(compile(pattern).is_err(), "{pattern}");
        }
    }
}
