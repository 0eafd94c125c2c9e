//! AlterClientQuotas (49): versions 0 and 1.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use ottla_model::ErrorCode;
use ottla_protocol::Str;
use ottla_protocol::api::alter_client_quotas::{
    AlterClientQuotasRequest, AlterClientQuotasRequestEntryData, AlterClientQuotasResponse,
    AlterClientQuotasResponseEntityData, AlterClientQuotasResponseEntryData,
};
use ottla_runtime::loops;
use tokio::time::{Instant, timeout_at};

use crate::api::audit;
use crate::api::context::RequestContext;
use crate::api::handlers::shared::controller::Failure;
use crate::controller::ControllerHandle;
use crate::quotas::resolve;

/// The name of each part of a quota entity, by its type. `None` is the default entity of the type.
type Entity<'a> = BTreeMap<&'a str, Option<&'a str>>;

/// The time for resolving the host names of one request.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(10);

pub async fn handle(
    controller: &ControllerHandle,
    context: &RequestContext,
    mut request: AlterClientQuotasRequest,
) -> AlterClientQuotasResponse {
    let unresolved = remove_unresolved(&mut request.entries).await;
    let requested = request.entries.clone();
    let validate_only = request.validate_only;
    let mut response = match controller.alter_client_quotas(request).await {
        Ok(response) if validate_only => response,
        Ok(response) => {
            audit_changes(context, &requested, &response);
            response
        }
        Err(error) => failed(requested, (error.error_code().code(), Some(Str::from(error.to_string())))),
    };
    response.entries.extend(unresolved);
    response
}

/// Takes the entries that set a quota for an unresolvable host out of `entries`, and returns their error results. An
/// entry that only removes a quota is not checked.
async fn remove_unresolved(
    entries: &mut Vec<AlterClientQuotasRequestEntryData>,
) -> Vec<AlterClientQuotasResponseEntryData> {
    let deadline = Instant::now() + RESOLVE_TIMEOUT;
    let mut results = Vec::new();
    for entry in std::mem::take(entries) {
        let failure = match host_name(&entry) {
            Some(host) => check_host(host, deadline).await.err(),
            None => None,
        };
        match failure {
            Some(failure) => results.extend(failed(vec![entry], failure).entries),
            None => entries.push(entry),
        }
    }
    results
}

/// Returns the host name for which an entry sets a quota. The controller checks addresses and the syntax.
fn host_name(entry: &AlterClientQuotasRequestEntryData) -> Option<&str> {
    let [part] = &entry.entity[..] else { return None };
    let name = part.entity_name.as_deref().filter(|_| part.entity_type == "ip")?;
    let is_name = !name.is_empty()
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-.".contains(&byte))
        && name.parse::<IpAddr>().is_err();
    (is_name && entry.ops.iter().any(|op| !op.remove)).then_some(name)
}

async fn check_host(host: &str, deadline: Instant) -> Result<(), Failure> {
    let name = host.to_owned();
    // A lookup cannot be cancelled, so none starts after the deadline.
    let address = match Instant::now() < deadline {
        true => timeout_at(deadline, loops::run_long(move || resolve(&name))).await.ok(),
        false => None,
    };
    let (error, message) = match address {
        Some(Ok(Some(_))) => return Ok(()),
        Some(_) => (ErrorCode::InvalidRequest, format!("{host} is not a valid IP or resolvable host.")),
        None => (ErrorCode::RequestTimedOut, format!("{host} was not resolved in time.")),
    };
    Err((error.code(), Some(message.into())))
}

/// Returns the response that fails every entry.
pub fn failed(
    requested: Vec<AlterClientQuotasRequestEntryData>,
    (error_code, error_message): Failure,
) -> AlterClientQuotasResponse {
    let entries = requested.into_iter().map(|entry| AlterClientQuotasResponseEntryData {
        error_code,
        error_message: error_message.clone(),
        entity: entry
            .entity
            .into_iter()
            .map(|part| AlterClientQuotasResponseEntityData {
                entity_type: part.entity_type,
                entity_name: part.entity_name,
            })
            .collect(),
    });
    AlterClientQuotasResponse { entries: entries.collect(), ..Default::default() }
}

fn audit_changes(
    context: &RequestContext,
    requested: &[AlterClientQuotasRequestEntryData],
    response: &AlterClientQuotasResponse,
) {
    let succeeded = response.entries.iter().filter(|entry| entry.error_code == 0);
    let changed: BTreeSet<Entity<'_>> = succeeded
        .map(|entry| entry.entity.iter().map(|it| (&*it.entity_type, it.entity_name.as_deref())).collect())
        .collect();
    for entry in requested {
        let entity: Entity<'_> =
            entry.entity.iter().map(|it| (&*it.entity_type, it.entity_name.as_deref())).collect();
        if !changed.contains(&entity) {
            continue;
        }
        let parts = entity.iter().map(|(kind, name)| format!("{kind}={}", name.unwrap_or("<default>")));
        let entity = parts.collect::<Vec<_>>().join(",");
        for op in &entry.ops {
            match op.remove {
                true => audit::changed(context, format_args!("quotas of {entity}: DELETE {}", op.key)),
                false => {
                    audit::changed(context, format_args!("quotas of {entity}: SET {}={}", op.key, op.value))
                }
            }
        }
    }
}
