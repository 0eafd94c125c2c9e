//! DeleteAcls (31): versions 1 to 3.

use ottla_controller::deleted_acls;
use ottla_protocol::api::delete_acls::{DeleteAclsFilterResult, DeleteAclsRequest, DeleteAclsResponse};

use crate::api::audit;
use crate::api::context::RequestContext;
use crate::api::handlers::cluster::decisions::with_authorizer;
use crate::roles::Node;

pub async fn handle(node: &Node, context: &RequestContext, request: DeleteAclsRequest) -> DeleteAclsResponse {
    let filters = request.filters.len();
    let decided = with_authorizer(node, context, node.controller().delete_acls(request)).await;
    let response = decided.unwrap_or_else(|(error_code, error_message)| {
        let failed = DeleteAclsFilterResult { error_code, error_message, matching_acls: Vec::new() };
        DeleteAclsResponse { filter_results: vec![failed; filters], ..Default::default() }
    });
    for binding in deleted_acls(&response) {
        audit::changed(context, format_args!("deleted ACL {binding}"));
    }
    response
}
