//! AlterClientQuotas (49): versions 0 and 1.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::Str;
use ottla_protocol::api::alter_client_quotas::{
    AlterClientQuotasRequest, AlterClientQuotasRequestEntryData, AlterClientQuotasResponse,
    AlterClientQuotasResponseEntityData, AlterClientQuotasResponseEntryData,
};

use crate::api::audit;
use crate::api::context::RequestContext;
use crate::api::handlers::cluster::decisions::Failure;
use crate::controller::ControllerHandle;

/// The name of each part of a quota entity, by its type. `None` is the default entity of the type.
type Entity<'a> = BTreeMap<&'a str, Option<&'a str>>;

pub async fn handle(
    controller: &ControllerHandle,
    context: &RequestContext,
    request: AlterClientQuotasRequest,
) -> AlterClientQuotasResponse {
    let (requested, validate_only) = (request.entries.clone(), request.validate_only);
    match controller.alter_client_quotas(request).await {
        Ok(response) if validate_only => response,
        Ok(response) => {
            audit_changes(context, &requested, &response);
            response
        }
        Err(error) => failed(requested, (error.error_code().code(), Some(Str::from(error.to_string())))),
    }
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
