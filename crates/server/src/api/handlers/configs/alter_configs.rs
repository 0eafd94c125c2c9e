//! AlterConfigs (33): versions 0 to 2. The legacy API, which deletes every config that the request omits.

use std::collections::HashSet;
use std::sync::Arc;

use ottla_auth::acl::Operation;
use ottla_metadata::configs::{AlterOperation, ConfigMap};
use ottla_model::{ConfigResourceType, ErrorCode};
use ottla_protocol::Listener;
use ottla_protocol::api::alter_configs::{
    AlterConfigsRequest, AlterConfigsResource, AlterConfigsResourceResponse, AlterConfigsResponse,
};

use super::incremental_alter_configs::{
    Checked, Rejection, alter, check_keys, check_type_at_controller, keep_last_of_each_key, target,
};
use crate::api::access::Access;
use crate::api::context::RequestContext;
use crate::api::handlers::shared::broker_support::Objections;
use crate::api::handlers::shared::config_access::{self, ConfigChanges, ResourceKey, ResourceResult};
use crate::broker::Broker;
use crate::controller::{ControllerClient, ControllerError};
use crate::roles::Node;
use crate::security::Security;

pub async fn handle(
    node: &Node,
    context: &RequestContext,
    request: AlterConfigsRequest,
) -> AlterConfigsResponse {
    let objections = Objections::to::<AlterConfigsRequest>(node, context, &request.resources).await;
    alter(node.broker(), context, Listener::Broker, request, |resource| {
        check(node.broker(), node.security(), context, resource)
            .unless(objections.message(&AlterConfigsRequest::key(resource)))
    })
    .await
}

/// The handler for a controller listener. The forwarding broker has already validated changes to its own configs.
pub mod at_controller {
    use super::*;

    pub async fn handle(
        node: &Node,
        context: &RequestContext,
        mut request: AlterConfigsRequest,
    ) -> AlterConfigsResponse {
        let broker = node.broker();
        let objections = Objections::to::<AlterConfigsRequest>(node, context, &request.resources)
            .await
            .at_controller::<AlterConfigsRequest>(node, context, &request.resources);
        // A Kafka controller is more lenient than a broker: a key may be repeated, and null deletes it.
        for resource in &mut request.resources {
            keep_last_of_each_key(&mut resource.configs, |config| &config.name);
            resource.configs.retain(|config| config.value.is_some());
        }
        let mut response = alter(broker, context, Listener::Controller, request, |resource| {
            check_type_at_controller(resource.resource_type)
                .unless(objections.message(&AlterConfigsRequest::key(resource)))
        })
        .await;
        let mut seen = HashSet::new();
        response.responses.retain(|result| seen.insert((result.resource_type, result.resource_name.clone())));
        response
    }
}

impl ConfigChanges for AlterConfigsRequest {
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
        resource.configs.iter().filter_map(|config| Some((&*config.name, config.value.as_deref()?)))
    }

    fn results(response: AlterConfigsResponse) -> impl Iterator<Item = (ResourceKey, ResourceResult)> {
        let results = response.responses.into_iter();
        results.map(|it| ((it.resource_type, it.resource_name), (it.error_code, it.error_message)))
    }

    fn response(results: impl Iterator<Item = (ResourceKey, ResourceResult)>) -> AlterConfigsResponse {
        let response = |((resource_type, resource_name), (error_code, error_message))| {
            AlterConfigsResourceResponse { error_code, error_message, resource_type, resource_name }
        };
        AlterConfigsResponse { responses: results.map(response).collect(), ..Default::default() }
    }

    async fn apply(self, controller: &ControllerClient) -> Result<AlterConfigsResponse, ControllerError> {
        controller.alter_configs(self).await
    }

    fn audit(&self, context: &RequestContext, is_accepted: impl Fn(&AlterConfigsResource) -> bool) {
        for resource in self.resources.iter().filter(|resource| !self.validate_only && is_accepted(resource))
        {
            audit_changes(context, resource);
        }
    }
}

fn audit_changes(context: &RequestContext, resource: &AlterConfigsResource) {
    let name = (resource.resource_type, &*resource.resource_name);
    config_access::audit_reset(context, name);
    for config in &resource.configs {
        config_access::audit_change(
            context,
            name,
            AlterOperation::Set as i8,
            (&config.name, config.value.as_deref()),
        );
    }
}

fn check(
    broker: &Broker,
    security: &Security,
    context: &RequestContext,
    resource: &AlterConfigsResource,
) -> Checked {
    let entries = resource.configs.iter().map(|config| (&config.name, config.value.is_none()));
    if let Err(rejection) = check_keys(entries) {
        return Checked::Done(Err(rejection));
    }
    match ConfigResourceType::from_number(resource.resource_type) {
        Some(ConfigResourceType::Broker)
            if !Access::new(broker, context).allows_cluster(Operation::AlterConfigs) =>
        {
            Checked::Denied
        }
        Some(ConfigResourceType::Broker) => match check_broker(broker, security, resource) {
            Ok(()) => Checked::Forward,
            Err(rejection) => Checked::Done(Err(rejection)),
        },
        // Only the newer IncrementalAlterConfigs can change log levels.
        Some(ConfigResourceType::BrokerLogger) | None => Checked::Done(Err((
            ErrorCode::InvalidRequest,
            format!("Unknown resource type {}", resource.resource_type),
        ))),
        Some(_) => Checked::Forward,
    }
}

fn check_broker(
    broker: &Broker,
    security: &Security,
    resource: &AlterConfigsResource,
) -> Result<(), Rejection> {
    let target = target(broker, &resource.resource_name)?;
    let after: ConfigMap = resource
        .configs
        .iter()
        .filter_map(|config| Some((Arc::from(&*config.name), Arc::from(&**config.value.as_ref()?))))
        .collect();
    let named: Vec<&str> = resource.configs.iter().map(|config| &*config.name).collect();
    security
        .check_change(&broker.context.layers(), target, &after, &named)
        .map_err(|message| (ErrorCode::InvalidRequest, message))
}
