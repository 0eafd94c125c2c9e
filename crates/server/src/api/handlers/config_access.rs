//! The ACLs that protect each kind of config resource, and the audit entries for changes to configs.

use ottla_auth::acl::{CLUSTER_NAME, Operation, ResourceType};
use ottla_metadata::configs::{self, AlterOperation};
use ottla_model::{ConfigResourceType, ErrorCode};

use crate::api::access::Access;
use crate::api::audit;
use crate::api::context::RequestContext;

/// Checks DESCRIBE_CONFIGS or ALTER_CONFIGS on a resource. All but topics and groups belong to the cluster.
pub fn check(
    access: Access<'_>,
    operation: Operation,
    resource_type: i8,
    name: &str,
) -> Result<(), ErrorCode> {
    match ConfigResourceType::from_number(resource_type) {
        Some(ConfigResourceType::Topic) => access.check(operation, ResourceType::Topic, name),
        Some(ConfigResourceType::Group) => access.check(operation, ResourceType::Group, name),
        _ => access.check(operation, ResourceType::Cluster, CLUSTER_NAME),
    }
}

/// Logs the change of one config. The value is hidden unless the config is known not to be sensitive.
pub fn audit_change(
    context: &RequestContext,
    (resource_type, resource): (i8, &str),
    operation: i8,
    (name, value): (&str, Option<&str>),
) {
    let Some(kind) = ConfigResourceType::from_number(resource_type) else { return };
    let def = match kind {
        ConfigResourceType::Topic => configs::topic(name),
        ConfigResourceType::Group => configs::group(name),
        ConfigResourceType::ClientMetrics => configs::client_metrics(name),
        ConfigResourceType::Broker => configs::broker_or_listener(name),
        ConfigResourceType::BrokerLogger => None,
    };
    let is_public = kind == ConfigResourceType::BrokerLogger || def.is_some_and(|def| !def.is_sensitive());
    let value = if is_public { value.unwrap_or_default() } else { "[hidden]" };
    match AlterOperation::from_number(operation).unwrap_or(AlterOperation::Set) {
        AlterOperation::Delete => {
            audit::changed(context, format_args!("configs of {kind:?}:{resource}: DELETE {name}"))
        }
        other => audit::changed(
            context,
            format_args!("configs of {kind:?}:{resource}: {} {name}={value}", other.name()),
        ),
    }
}

/// Logs that AlterConfigs has deleted the configs of a resource. The entries for its new configs follow.
pub fn audit_reset(context: &RequestContext, (resource_type, resource): (i8, &str)) {
    if let Some(kind) = ConfigResourceType::from_number(resource_type) {
        audit::changed(context, format_args!("configs of {kind:?}:{resource}: DELETE all"));
    }
}
