//! AlterConfigs (33): versions 0 to 2. The legacy API, which deletes every config that the request omits.

use std::collections::HashSet;
use std::sync::Arc;

use ottla_metadata::configs::ConfigMap;
use ottla_model::{ConfigResourceType, ErrorCode};
use ottla_protocol::api::alter_configs::{
    AlterConfigsRequest, AlterConfigsResource, AlterConfigsResourceResponse, AlterConfigsResponse,
};

use super::incremental_alter_configs::{
    Checked, Rejection, alter, check_keys, check_type_at_controller, keep_last_of_each_key, target,
};
use crate::api::context::RequestContext;
use crate::broker::Broker;
use crate::config::dynamic::check_broker_change;

pub async fn handle(
    broker: &Arc<Broker>,
    _: &RequestContext,
    request: AlterConfigsRequest,
) -> AlterConfigsResponse {
    process(broker, request, check).await
}

/// The handler for a controller listener. The forwarding broker has already validated changes to its own configs.
pub mod at_controller {
    use super::*;

    pub async fn handle(
        broker: &Arc<Broker>,
        _: &RequestContext,
        mut request: AlterConfigsRequest,
    ) -> AlterConfigsResponse {
        // A Kafka controller is more lenient than a broker: a key may be repeated, and null deletes it.
        for resource in &mut request.resources {
            keep_last_of_each_key(&mut resource.configs, |config| &config.name);
            resource.configs.retain(|config| config.value.is_some());
        }
        let mut response =
            process(broker, request, |_, resource| check_type_at_controller(resource.resource_type)).await;
        let mut seen = HashSet::new();
        response.responses.retain(|result| seen.insert((result.resource_type, result.resource_name.clone())));
        response
    }
}

async fn process(
    broker: &Arc<Broker>,
    request: AlterConfigsRequest,
    check: impl Fn(&Broker, &AlterConfigsResource) -> Checked,
) -> AlterConfigsResponse {
    let AlterConfigsRequest { resources, validate_only } = request;
    let decide = |resources| async move {
        let response =
            broker.context.controller.alter_configs(AlterConfigsRequest { resources, validate_only }).await?;
        let key_and_result = |result: AlterConfigsResourceResponse| {
            ((result.resource_type, result.resource_name), (result.error_code, result.error_message))
        };
        Ok(response.responses.into_iter().map(key_and_result).collect())
    };
    let key = |resource: &AlterConfigsResource| (resource.resource_type, resource.resource_name.clone());
    let results = alter(resources, key, |resource| check(broker, resource), decide).await;
    let response = |((resource_type, resource_name), (error_code, error_message))| {
        AlterConfigsResourceResponse { error_code, error_message, resource_type, resource_name }
    };
    let responses = results.into_iter().map(response).collect();
    AlterConfigsResponse { responses, ..Default::default() }
}

fn check(broker: &Broker, resource: &AlterConfigsResource) -> Checked {
    let entries = resource.configs.iter().map(|config| (&config.name, config.value.is_none()));
    if let Err(rejection) = check_keys(entries, "Null value not supported for : ") {
        return Checked::Done(Err(rejection));
    }
    match ConfigResourceType::from_number(resource.resource_type) {
        Some(ConfigResourceType::Broker) => match check_broker(broker, resource) {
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

fn check_broker(broker: &Broker, resource: &AlterConfigsResource) -> Result<(), Rejection> {
    let target = target(broker, &resource.resource_name)?;
    let after: ConfigMap = resource
        .configs
        .iter()
        .filter_map(|config| Some((Arc::from(&*config.name), Arc::from(&**config.value.as_ref()?))))
        .collect();
    check_broker_change(&broker.context.config, &broker.context.layers(), target, &after)
        .map_err(|message| (ErrorCode::InvalidRequest, message))
}
