//! CreateAcls (30): versions 1 to 3.

use ottla_controller::requested_acl;
use ottla_protocol::api::create_acls::{AclCreationResult, CreateAclsRequest, CreateAclsResponse};

use crate::api::audit;
use crate::api::context::RequestContext;
use crate::api::handlers::cluster::decisions::with_authorizer;
use crate::roles::Node;

pub async fn handle(node: &Node, context: &RequestContext, request: CreateAclsRequest) -> CreateAclsResponse {
    let creations = request.creations.clone();
    let decided = with_authorizer(node, context, node.controller().create_acls(request)).await;
    let response = decided.unwrap_or_else(|(error_code, error_message)| {
        let results = vec![AclCreationResult { error_code, error_message }; creations.len()];
        CreateAclsResponse { results, ..Default::default() }
    });
    for (creation, _) in creations.iter().zip(&response.results).filter(|(_, result)| result.error_code == 0)
    {
        audit::changed(context, format_args!("created ACL {}", requested_acl(creation)));
    }
    response
}
