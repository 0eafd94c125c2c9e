//! DeleteGroups (42): versions 0 to 3.

use std::collections::HashSet;
use std::sync::Arc;

use ottla_auth::acl::{Operation, ResourceType};
use ottla_coordinator::group::{Request, Response, ShareOperation};
use ottla_model::ErrorCode;
use ottla_protocol::Str;
use ottla_protocol::api::delete_groups::{DeletableGroupResult, DeleteGroupsRequest, DeleteGroupsResponse};
use ottla_runtime::log_limit::unknown_error;

use crate::api::access::Access;
use crate::api::audit;
use crate::api::context::RequestContext;
use crate::api::handlers::shared::groups::{self, expect_response};
use crate::broker::Broker;

/// Clients of earlier versions do not know GROUP_DELETION_FAILED.
const DELETION_FAILED_VERSION: i16 = 3;

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: DeleteGroupsRequest,
) -> DeleteGroupsResponse {
    let mut seen = HashSet::new();
    let group_ids = request.groups_names.into_iter().filter(|id| seen.insert(id.clone()));
    let delete = |group_id: Str| async move {
        let outcome = delete_group(broker, context, &group_id).await;
        expect_response!(outcome, DeleteGroups, error => {
            vec![DeletableGroupResult { group_id, error_code: error.code(), ..Default::default() }]
        })
    };
    let mut results: Vec<_> = groups::all(group_ids.map(delete)).await.into_iter().flatten().collect();
    for result in results.iter().filter(|result| result.error_code == 0) {
        audit::changed(context, format_args!("deleted group {}", result.group_id));
    }
    // Kafka lists the denied groups last.
    results.sort_by_key(|result| result.error_code == ErrorCode::GroupAuthorizationFailed.code());
    if context.api_version < DELETION_FAILED_VERSION {
        let failed = ErrorCode::GroupDeletionFailed.code();
        for result in results.iter_mut().filter(|result| result.error_code == failed) {
            result.error_code = unknown_error(format_args!(
                "cannot delete the state of group {}",
                result.group_id.escape_debug()
            ))
            .code();
        }
    }
    DeleteGroupsResponse { results, ..Default::default() }
}

/// Deletes one group. A share group first loses its state in the share coordinators.
async fn delete_group(
    broker: &Arc<Broker>,
    context: &RequestContext,
    group_id: &Str,
) -> Result<Response, ErrorCode> {
    Access::new(broker, context).check(Operation::Delete, ResourceType::Group, group_id)?;
    let deleted = broker.share_groups.change_offsets(group_id, ShareOperation::DeleteOffsets(None)).await;
    match deleted.and_then(|topics| topics.into_values().collect::<Result<(), _>>()) {
        Err(error) if error.code != ErrorCode::GroupIdNotFound => return Err(error.code),
        _ => {}
    }
    groups::request(broker, context, group_id, Request::DeleteGroups(vec![group_id.clone()])).await
}
