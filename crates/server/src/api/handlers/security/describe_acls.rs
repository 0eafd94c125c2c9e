//! DescribeAcls (29): versions 1 to 3. Served from the metadata image.

use std::collections::BTreeSet;

use ottla_auth::acl::{AclBinding, AclFilter};
use ottla_controller::acl_binding;
use ottla_model::ErrorCode;
use ottla_protocol::Str;
use ottla_protocol::api::describe_acls::{
    AclDescription, DescribeAclsRequest, DescribeAclsResource, DescribeAclsResponse,
};

use crate::api::access::Access;
use crate::api::context::RequestContext;
use crate::roles::Node;

pub async fn handle(
    node: &Node,
    context: &RequestContext,
    request: DescribeAclsRequest,
) -> DescribeAclsResponse {
    if !Access::new(node.broker(), context).is_enabled() {
        return DescribeAclsResponse {
            error_code: ErrorCode::SecurityDisabled.code(),
            error_message: Some("No Authorizer is configured on the broker".into()),
            ..Default::default()
        };
    }
    let filter = AclFilter::from_ids(
        request.resource_type_filter,
        request.resource_name_filter.as_deref(),
        request.pattern_type_filter,
        request.principal_filter.as_deref(),
        request.host_filter.as_deref(),
        request.operation,
        request.permission_type,
    );
    let acls = node.image().acls.clone();
    // Sorting groups the ACLs by their pattern, and merges equal ones that an old controller stored twice.
    let matching: BTreeSet<_> =
        acls.iter().map(|(_, acl)| acl_binding(acl)).filter(|it| filter.matches(it)).collect();
    let matching = Vec::from_iter(matching);
    let is_same_pattern = |a: &AclBinding, b: &AclBinding| {
        (a.resource_type, &a.resource_name, a.pattern_type)
            == (b.resource_type, &b.resource_name, b.pattern_type)
    };
    let resources = matching.chunk_by(is_same_pattern).map(|acls| DescribeAclsResource {
        resource_type: acls[0].resource_type.id(),
        resource_name: acls[0].resource_name.as_ref().into(),
        pattern_type: acls[0].pattern_type.id(),
        acls: acls.iter().map(description).collect(),
    });
    // Kafka sends an empty message instead of null here.
    DescribeAclsResponse {
        error_message: Some(Str::EMPTY),
        resources: resources.collect(),
        ..Default::default()
    }
}

fn description(acl: &AclBinding) -> AclDescription {
    AclDescription {
        principal: acl.principal.as_ref().into(),
        host: acl.host.as_ref().into(),
        operation: acl.operation.id(),
        permission_type: acl.permission_type.id(),
    }
}
