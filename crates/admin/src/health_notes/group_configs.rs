//! Reads configs for the notes about groups. A resource whose configs this principal may not read has no values.

use ottla_client::admin::ConfigResourceType;
use ottla_client::{Client, Result, Target};
use ottla_model::NodeId;
use ottla_protocol::api::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResult,
};
use ottla_protocol::api::list_config_resources::ListConfigResourcesRequest;

/// Returns some configs of all groups that have any, according to one broker.
pub(super) async fn of_groups(
    client: &Client,
    broker: NodeId,
    keys: &[&str],
) -> Result<Vec<DescribeConfigsResult>> {
    let request = ListConfigResourcesRequest { resource_types: vec![ConfigResourceType::Group as i8] };
    let configured = client.call(Target::Node(broker), request).await?.config_resources;
    let names = Vec::from_iter(configured.iter().map(|it| it.resource_name.as_str()));
    describe(client, broker, ConfigResourceType::Group, &names, keys).await
}

pub(super) async fn describe(
    client: &Client,
    broker: NodeId,
    kind: ConfigResourceType,
    names: &[&str],
    keys: &[&str],
) -> Result<Vec<DescribeConfigsResult>> {
    if names.is_empty() {
        return Ok(Vec::new());
    }
    let resources = names.iter().map(|name| DescribeConfigsResource {
        resource_type: kind as i8,
        resource_name: (*name).into(),
        configuration_keys: Some(keys.iter().map(|key| (*key).into()).collect()),
    });
    let request = DescribeConfigsRequest { resources: resources.collect(), ..Default::default() };
    Ok(client.call(Target::Node(broker), request).await?.results)
}

pub(super) fn value<'a>(described: &'a DescribeConfigsResult, name: &str) -> Option<&'a str> {
    described.configs.iter().find(|it| it.name.as_str() == name)?.value.as_deref()
}
