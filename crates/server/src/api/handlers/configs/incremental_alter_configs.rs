//! IncrementalAlterConfigs (44): versions 0 and 1. The broker changes its own log levels and validates changes to its
//! own configs. The controller handles everything else.

use std::collections::{HashMap, HashSet};

use ottla_auth::acl::Operation;
use ottla_metadata::configs::{AlterOperation, BrokerTarget};
use ottla_model::{ConfigResourceType, ErrorCode};
use ottla_protocol::api::incremental_alter_configs::{
    AlterConfigsResource, AlterConfigsResourceResponse, AlterableConfig, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse,
};
use ottla_protocol::{Listener, Str};
use ottla_runtime::log_levels;
use ottla_runtime::log_limit::unknown_error;

use crate::api::access::Access;
use crate::api::context::RequestContext;
use crate::api::handlers::shared::broker_support::Objections;
use crate::api::handlers::shared::config_access::{
    self, ConfigChanges, ResourceKey, ResourceResult, decide, denial,
};
use crate::api::handlers::shared::repeats;
use crate::broker::Broker;
use crate::config::dynamic::apply_change;
use crate::controller::{ControllerClient, ControllerError};
use crate::roles::Node;
use crate::security::Security;

/// An error code and its message.
pub(super) type Rejection = (ErrorCode, String);

/// The result of validating one resource on the broker.
pub(super) enum Checked {
    /// The resource must be sent to the controller.
    Forward,
    /// The broker has applied or rejected the change.
    Done(Result<(), Rejection>),
    /// The sender lacks the right on the cluster that a change to the broker itself needs.
    Denied,
}

impl Checked {
    /// Rejects a change to which there is an objection.
    pub(super) fn unless(self, objection: Option<&str>) -> Self {
        match (self, objection) {
            (Self::Forward, Some(message)) => Self::Done(Err((ErrorCode::InvalidConfig, message.to_owned()))),
            (checked, _) => checked,
        }
    }
}

pub async fn handle(
    node: &Node,
    context: &RequestContext,
    request: IncrementalAlterConfigsRequest,
) -> IncrementalAlterConfigsResponse {
    let objections =
        Objections::to::<IncrementalAlterConfigsRequest>(node, context, &request.resources).await;
    let validate_only = request.validate_only;
    alter(node.broker(), context, Listener::Broker, request, |resource| {
        check(node.broker(), node.security(), context, resource, validate_only)
            .unless(objections.message(&IncrementalAlterConfigsRequest::key(resource)))
    })
    .await
}

/// The handler for a controller listener. The forwarding broker has already validated changes to its own configs.
pub mod at_controller {
    use super::*;

    pub async fn handle(
        node: &Node,
        context: &RequestContext,
        mut request: IncrementalAlterConfigsRequest,
    ) -> IncrementalAlterConfigsResponse {
        let broker = node.broker();
        let objections = Objections::to::<IncrementalAlterConfigsRequest>(node, context, &request.resources)
            .await
            .at_controller::<IncrementalAlterConfigsRequest>(node, context, &request.resources);
        // A Kafka controller is more lenient than a broker: loggers and keys may be repeated, and setting null deletes.
        let is_logger =
            |it: &mut AlterConfigsResource| it.resource_type == ConfigResourceType::BrokerLogger as i8;
        let of_logger = |resource: AlterConfigsResource| {
            // Unlike a broker, a controller requires CLUSTER_ACTION for this.
            let (error_code, error_message) = match Access::new(broker, context)
                .allows_cluster(Operation::ClusterAction)
            {
                true => code_and_message(alter_loggers(broker, context, &resource, request.validate_only)),
                false => denial(ErrorCode::ClusterAuthorizationFailed),
            };
            let AlterConfigsResource { resource_type, resource_name, .. } = resource;
            AlterConfigsResourceResponse { error_code, error_message, resource_type, resource_name }
        };
        let of_loggers: Vec<_> = request.resources.extract_if(.., is_logger).map(of_logger).collect();
        for resource in &mut request.resources {
            keep_last_of_each_key(&mut resource.configs, |config| &config.name);
            for config in resource.configs.iter_mut().filter(|config| config.value.is_none()) {
                if config.config_operation == AlterOperation::Set as i8 {
                    config.config_operation = AlterOperation::Delete as i8;
                }
            }
        }
        let check = |resource: &AlterConfigsResource| {
            check_type_at_controller(resource.resource_type)
                .unless(objections.message(&IncrementalAlterConfigsRequest::key(resource)))
        };
        let mut response = alter(broker, context, Listener::Controller, request, check).await;
        let mut seen = HashSet::new();
        response.responses.retain(|result| seen.insert((result.resource_type, result.resource_name.clone())));
        response.responses.extend(of_loggers);
        response
    }
}

/// Removes the entries of `configs` whose key occurs again later.
pub(super) fn keep_last_of_each_key<C>(configs: &mut Vec<C>, key: impl Fn(&C) -> &Str) {
    let mut seen = HashSet::new();
    configs.reverse();
    configs.retain(|config| seen.insert(key(config).clone()));
    configs.reverse();
}

/// Rejects an unknown resource type on a controller listener, where the error differs from a broker's.
pub(super) fn check_type_at_controller(resource_type: i8) -> Checked {
    match ConfigResourceType::from_number(resource_type) {
        Some(_) => Checked::Forward,
        None => Checked::Done(Err((
            ErrorCode::UnsupportedVersion,
            format!("Unknown resource type {resource_type}."),
        ))),
    }
}

impl ConfigChanges for IncrementalAlterConfigsRequest {
    type Resource = AlterConfigsResource;

    fn resources(&mut self) -> &mut Vec<AlterConfigsResource> {
        &mut self.resources
    }

    fn key(resource: &AlterConfigsResource) -> ResourceKey {
        (resource.resource_type, resource.resource_name.clone())
    }

    fn names(resource: &AlterConfigsResource) -> impl Iterator<Item = &str> {
        resource.configs.iter().map(|config| &*config.name)
    }

    fn values(resource: &AlterConfigsResource) -> impl Iterator<Item = (&str, &str)> {
        let set =
            resource.configs.iter().filter(|config| config.config_operation == AlterOperation::Set as i8);
        set.filter_map(|config| Some((&*config.name, config.value.as_deref()?)))
    }

    fn appended(resource: &AlterConfigsResource) -> impl Iterator<Item = (&str, &str)> {
        let appended =
            resource.configs.iter().filter(|it| it.config_operation == AlterOperation::Append as i8);
        appended.filter_map(|config| Some((&*config.name, config.value.as_deref()?)))
    }

    fn results(
        response: IncrementalAlterConfigsResponse,
    ) -> impl Iterator<Item = (ResourceKey, ResourceResult)> {
        let results = response.responses.into_iter();
        results.map(|it| ((it.resource_type, it.resource_name), (it.error_code, it.error_message)))
    }

    fn response(
        results: impl Iterator<Item = (ResourceKey, ResourceResult)>,
    ) -> IncrementalAlterConfigsResponse {
        let response = |((resource_type, resource_name), (error_code, error_message))| {
            AlterConfigsResourceResponse { error_code, error_message, resource_type, resource_name }
        };
        IncrementalAlterConfigsResponse { responses: results.map(response).collect(), ..Default::default() }
    }

    async fn apply(
        self,
        controller: &ControllerClient,
    ) -> Result<IncrementalAlterConfigsResponse, ControllerError> {
        controller.incremental_alter_configs(self).await
    }

    fn audit(&self, context: &RequestContext, is_accepted: impl Fn(&AlterConfigsResource) -> bool) {
        for resource in self.resources.iter().filter(|resource| !self.validate_only && is_accepted(resource))
        {
            audit_changes(context, resource);
        }
    }
}

fn audit_changes(context: &RequestContext, resource: &AlterConfigsResource) {
    for config in &resource.configs {
        let (resource, change) =
            ((resource.resource_type, &*resource.resource_name), (&*config.name, config.value.as_deref()));
        config_access::audit_change(context, resource, config.config_operation, change);
    }
}

/// Validates every resource locally, sends those that pass to the controller, and merges the results in request order.
pub(super) async fn alter<R: ConfigChanges>(
    broker: &Broker,
    context: &RequestContext,
    listener: Listener,
    mut request: R,
    check: impl Fn(&R::Resource) -> Checked,
) -> R::Response {
    let resources = request.resources();
    let keys: Vec<ResourceKey> = resources.iter().map(R::key).collect();
    let twice = repeats::named_twice(&keys);
    let check = |(resource, key)| match twice.contains(key) {
        true => Checked::Done(Err(duplicate_resource_error())),
        false => check(resource),
    };
    let checked: Vec<Checked> = resources.iter().zip(&keys).map(check).collect();
    let mut forwarded = checked.iter().map(|checked| matches!(checked, Checked::Forward));
    resources.retain(|_| forwarded.next() == Some(true));
    let decided = match resources.is_empty() {
        true => Ok(HashMap::new()),
        false => decide(broker, context, listener, request).await,
    };
    let merge = |(key, checked): (ResourceKey, Checked)| {
        // Apache Kafka's controllers return the results in any order.
        let outcome = match (checked, &decided) {
            (Checked::Done(result), _) => code_and_message(result),
            (Checked::Denied, _) => (ErrorCode::ClusterAuthorizationFailed.code(), None),
            (Checked::Forward, Ok(decided)) => decided.get(&key).cloned().unwrap_or_else(|| {
                code_and_message(Err((
                    unknown_error("the controller returned no result for a config resource"),
                    "The controller returned no result for this resource.".into(),
                )))
            }),
            (Checked::Forward, Err(error)) => code_and_message(Err((error.error_code(), error.to_string()))),
        };
        (key, outcome)
    };
    R::response(keys.into_iter().zip(checked).map(merge))
}

fn duplicate_resource_error() -> Rejection {
    (ErrorCode::InvalidRequest, "Each resource must appear at most once.".to_owned())
}

fn code_and_message(result: Result<(), Rejection>) -> ResourceResult {
    match result {
        Ok(()) => (ErrorCode::None.code(), None),
        Err((error, message)) => (error.code(), Some(Str::from(message))),
    }
}

/// Rejects duplicate keys, and null where a value is required.
pub(super) fn check_keys<'a>(entries: impl Iterator<Item = (&'a Str, bool)>) -> Result<(), Rejection> {
    let mut seen = HashSet::new();
    let mut nulls = Vec::new();
    for (name, is_null) in entries {
        if !seen.insert(name) {
            return Err((ErrorCode::InvalidRequest, "Error due to duplicate config keys".to_owned()));
        }
        if is_null {
            nulls.push(&**name);
        }
    }
    match nulls.is_empty() {
        true => Ok(()),
        false => {
            Err((ErrorCode::InvalidRequest, format!("Null value not supported for : {}", nulls.join(", "))))
        }
    }
}

fn check(
    broker: &Broker,
    security: &Security,
    context: &RequestContext,
    resource: &AlterConfigsResource,
    validate_only: bool,
) -> Checked {
    let is_null =
        |c: &AlterableConfig| c.value.is_none() && c.config_operation != AlterOperation::Delete as i8;
    let entries = resource.configs.iter().map(|config| (&config.name, is_null(config)));
    if let Err(rejection) = check_keys(entries) {
        return Checked::Done(Err(rejection));
    }
    match ConfigResourceType::from_number(resource.resource_type) {
        Some(ConfigResourceType::Broker | ConfigResourceType::BrokerLogger)
            if !Access::new(broker, context).allows_cluster(Operation::AlterConfigs) =>
        {
            Checked::Denied
        }
        Some(ConfigResourceType::BrokerLogger) => {
            Checked::Done(alter_loggers(broker, context, resource, validate_only))
        }
        Some(ConfigResourceType::Broker) => match check_broker(broker, security, resource) {
            Ok(()) => Checked::Forward,
            Err(rejection) => Checked::Done(Err(rejection)),
        },
        Some(_) => Checked::Forward,
        None => Checked::Done(Err((
            ErrorCode::InvalidRequest,
            format!("Unknown resource type {}", resource.resource_type),
        ))),
    }
}

/// Checks that the resource name is the id of this broker.
pub(super) fn check_is_this_broker(broker: &Broker, name: &str) -> Result<(), Rejection> {
    let invalid = |message| Err((ErrorCode::InvalidRequest, message));
    match name.parse::<i32>() {
        Err(_) => invalid(format!("Node id must be an integer, but it is: {name}")),
        Ok(id) if id != broker.context.node_id.0 => {
            invalid(format!("Unexpected broker id, expected {}, but received {name}", broker.context.node_id))
        }
        Ok(_) => Ok(()),
    }
}

fn check_broker(
    broker: &Broker,
    security: &Security,
    resource: &AlterConfigsResource,
) -> Result<(), Rejection> {
    let target = target(broker, &resource.resource_name)?;
    let layers = broker.context.layers();
    let mut after = match target {
        BrokerTarget::ThisBroker => layers.dynamic_broker.clone(),
        BrokerTarget::AllBrokers => layers.dynamic_default.clone(),
    };
    for config in &resource.configs {
        let Some(operation) = AlterOperation::from_number(config.config_operation) else {
            let message = format!("Unknown operations type {}", config.config_operation);
            return Err((ErrorCode::InvalidRequest, message));
        };
        let value = config.value.as_deref().unwrap_or_default();
        apply_change(&mut after, &config.name, operation, value)
            .map_err(|message| (ErrorCode::InvalidConfig, message))?;
    }
    let named: Vec<&str> = resource.configs.iter().map(|config| &*config.name).collect();
    security
        .check_change(&layers, target, &after, &named)
        .map_err(|message| (ErrorCode::InvalidRequest, message))
}

/// Returns the brokers that a BROKER resource with this name applies to.
pub(super) fn target(broker: &Broker, name: &str) -> Result<BrokerTarget, Rejection> {
    match name {
        "" => Ok(BrokerTarget::AllBrokers),
        name => check_is_this_broker(broker, name).map(|()| BrokerTarget::ThisBroker),
    }
}

fn alter_loggers(
    broker: &Broker,
    context: &RequestContext,
    resource: &AlterConfigsResource,
    validate_only: bool,
) -> Result<(), Rejection> {
    check_is_this_broker(broker, &resource.resource_name)?;
    let invalid = |message: String| Err((ErrorCode::InvalidRequest, message));
    let mut changes = Vec::new();
    for config in &resource.configs {
        let name: &str = &config.name;
        if !log_levels::exists(name) {
            let known: Vec<_> = log_levels::all().into_iter().map(|(logger, _)| logger).collect();
            let message = format!("Logger {name} does not exist! The loggers are {}.", known.join(", "));
            return Err((ErrorCode::InvalidConfig, message));
        }
        match AlterOperation::from_number(config.config_operation) {
            Some(AlterOperation::Set) => {
                let level = config.value.as_deref().unwrap_or_default();
                if !log_levels::LEVELS.contains(&level) {
                    let message = format!(
                        "Cannot set the log level of {name} to {level} as it is not a supported log level. Valid log \
                         levels are {}",
                        log_levels::LEVELS.join(", ")
                    );
                    return Err((ErrorCode::InvalidConfig, message));
                }
                changes.push((name, Some(level)));
            }
            Some(AlterOperation::Delete) if name == log_levels::ROOT => {
                return invalid("Removing the log level of the root logger is not allowed".to_owned());
            }
            Some(AlterOperation::Delete) => changes.push((name, None)),
            Some(operation) => {
                return invalid(format!(
                    "{} operation is not allowed for the BROKER_LOGGER resource",
                    operation.name()
                ));
            }
            None => return invalid(format!("Unknown operation type {}", config.config_operation)),
        }
    }
    if !validate_only {
        // Log first, because the change may turn the audit log off.
        audit_changes(context, resource);
        changes.into_iter().for_each(|(name, level)| log_levels::set(name, level));
    }
    Ok(())
}
