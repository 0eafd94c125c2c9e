//! The ACLs that protect each kind of config resource, and the audit entries for changes to configs.

use std::collections::HashMap;

use ottla_auth::acl::{CLUSTER_NAME, Operation, ResourceType};
use ottla_metadata::configs::mirrors;
use ottla_metadata::configs::{self, AlterOperation, ownership};
use ottla_model::{ConfigResourceType, ErrorCode};
use ottla_protocol::{ApiKey, Listener, Request, Str};

use super::lent_rights::{self, Change};
use crate::api::access::{Access, denial_message};
use crate::api::context::RequestContext;
use crate::api::{audit, forwarding};
use crate::broker::Broker;
use crate::controller::{ControllerClient, ControllerError};

/// A resource type and name.
pub type ResourceKey = (i8, Str);
/// The error code and message of one resource in a response.
pub type ResourceResult = (i16, Option<Str>);

/// A request of AlterConfigs or IncrementalAlterConfigs.
pub trait ConfigChanges: Request + Clone {
    type Resource: Sync;

    fn resources(&mut self) -> &mut Vec<Self::Resource>;
    fn key(resource: &Self::Resource) -> ResourceKey;
    fn names(resource: &Self::Resource) -> impl Iterator<Item = &str>;

    /// Returns the configs that are set, with their values.
    fn values(resource: &Self::Resource) -> impl Iterator<Item = (&str, &str)>;

    /// Returns the lists that are appended to, with the new entries.
    fn appended(_resource: &Self::Resource) -> impl Iterator<Item = (&str, &str)> {
        std::iter::empty()
    }

    /// Returns the result of each resource in a response.
    fn results(response: Self::Response) -> impl Iterator<Item = (ResourceKey, ResourceResult)>;
    /// Builds the response from the result of each resource.
    fn response(results: impl Iterator<Item = (ResourceKey, ResourceResult)>) -> Self::Response;
    /// Sends the request to the active controller, with this node's own rights.
    fn apply(
        self,
        controller: &ControllerClient,
    ) -> impl Future<Output = Result<Self::Response, ControllerError>> + Send;
    /// Logs the changes to the accepted resources, unless the request only validates them.
    fn audit(&self, context: &RequestContext, is_accepted: impl Fn(&Self::Resource) -> bool);
}

/// Has the active controller apply the changes that the sender may make, and returns the result of each resource.
pub async fn decide<R: ConfigChanges>(
    broker: &Broker,
    context: &RequestContext,
    listener: Listener,
    mut request: R,
) -> Result<HashMap<ResourceKey, ResourceResult>, ControllerError> {
    let mut results = HashMap::new();
    for resource in request.resources().iter() {
        let ((kind, name), access) = (R::key(resource), Access::new(broker, context).quiet());
        let replaced = (R::KEY == ApiKey::IncrementalAlterConfigs).then(|| R::names(resource).collect());
        let change = Change { resource: (kind, name.clone()), set: R::values(resource).collect(), replaced };
        // A sender that may not change the resource must learn nothing about it.
        if check(access, Operation::AlterConfigs, kind, &name).is_ok()
            && let Err((error, message)) = lent_rights::check(broker, context, change).await
        {
            results.insert((kind, name), (error.code(), Some(message.into())));
        }
    }
    request.resources().retain(|it| !results.contains_key(&R::key(it)));
    let mut is_allowed = |resource: &R::Resource| {
        let ((kind, name), access) = (R::key(resource), Access::new(broker, context));
        if listener == Listener::Controller && is_claim_of_broker::<R>(resource, access) {
            return true;
        }
        let checked = check(access, Operation::AlterConfigs, kind, &name);
        let checked = checked.and_then(|()| check_mirror_configs(access, R::names(resource)));
        checked.map_err(|error| results.insert((kind, name), denial(error))).is_ok()
    };
    if listener == Listener::Broker {
        // A controller that knows no mirrors would store their configs for a sender with only ALTER_CONFIGS.
        request.resources().retain(|it| !R::names(it).any(mirrors::is_config) || is_allowed(it));
        if !request.resources().is_empty()
            && let Some(response) = forwarding::send(broker, context, &request, context.api_version).await?
        {
            results.extend(R::results(response));
            return Ok(results);
        }
    }
    request.resources().retain(is_allowed);
    if !request.resources().is_empty() {
        let response = request.clone().apply(&broker.context.controller).await?;
        results.extend(R::results(response));
    }
    request.audit(context, |resource| matches!(results.get(&R::key(resource)), Some((0, _))));
    Ok(results)
}

/// Returns whether a broker records the owner of the object store, or the evidence of its mirror partitions, for which
/// CLUSTER_ACTION is enough. AlterConfigs would delete the other configs.
fn is_claim_of_broker<R: ConfigChanges>(resource: &R::Resource, access: Access<'_>) -> bool {
    let (kind, name) = R::key(resource);
    let is_own = |config: &str| match ConfigResourceType::from_number(kind) {
        Some(ConfigResourceType::Broker) => name.is_empty() && ownership::is_hidden(config),
        Some(ConfigResourceType::Topic) => {
            [mirrors::ABORTED, mirrors::FAILED, mirrors::SKIPPED].contains(&config)
        }
        _ => false,
    };
    R::KEY == ApiKey::IncrementalAlterConfigs
        && R::names(resource).next().is_some()
        && R::names(resource).all(is_own)
        && access.quiet().allows_cluster(Operation::ClusterAction)
}

/// Returns the result of a resource that the sender may not alter.
pub fn denial(error: ErrorCode) -> ResourceResult {
    (error.code(), denial_message(error))
}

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

/// Checks ALTER on the cluster if any of `names` is a config of a mirror or of a mirror topic.
pub fn check_mirror_configs<'a>(
    access: Access<'_>,
    mut names: impl Iterator<Item = &'a str>,
) -> Result<(), ErrorCode> {
    match names.any(mirrors::is_config) {
        true => access.check(Operation::Alter, ResourceType::Cluster, CLUSTER_NAME),
        false => Ok(()),
    }
}

/// Logs the change of one config. The value is hidden unless the config is known not to be sensitive.
pub fn audit_change(
    context: &RequestContext,
    (resource_type, resource): (i8, &str),
    operation: i8,
    (name, value): (&str, Option<&str>),
) {
    let kind = ConfigResourceType::from_number(resource_type);
    let Some(kind) = kind.filter(|_| !mirrors::is_routine(name)) else { return };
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
