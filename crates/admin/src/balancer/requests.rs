//! Requests that end in bounded time, even if a broker is dead or silent.

use std::time::Duration;

use ottla_client::admin::ConfigResourceType;
use ottla_client::{Admin, CallOptions, Error, Lane, Result, Target};
use ottla_model::NodeId;
use ottla_protocol::Request;
use ottla_protocol::api::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResult,
};
use ottla_protocol::api::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use ottla_protocol::api::list_partition_reassignments::{
    ListPartitionReassignmentsRequest, OngoingTopicReassignment,
};

/// Separate connections, because a timeout closes one, with the requests of all who share it.
const LANE: Lane = Lane::named("balancer");
/// The most resources in one request for configs.
pub const RESOURCES_MAX: usize = 1000;

/// An operation of IncrementalAlterConfigs. The discriminants are Kafka's wire values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    Set = 0,
    Delete = 1,
    Append = 2,
    Subtract = 3,
}

/// Returns whether an error may end without anybody's help, such as that of a broker that is restarting.
pub fn is_transient(error: &crate::Error) -> bool {
    matches!(error, crate::Error::Client(error) if error.is_retriable() || matches!(error, Error::TimedOut { .. }))
}

/// Sends a request once.
pub async fn call<R: Request>(
    admin: &Admin,
    broker: NodeId,
    request: R,
    timeout: Duration,
) -> Result<R::Response> {
    let (client, options) =
        (admin.client(), CallOptions { lane: LANE, timeout: Some(timeout), version_max: None });
    let response = client.call_with(Target::Node(broker), request, options);
    client.within(timeout, &format!("{:?}", R::KEY), response).await
}

/// Returns the live brokers, by ascending id. There is at least one.
pub async fn live_brokers(admin: &Admin, timeout: Duration) -> Result<Vec<NodeId>> {
    let client = admin.client();
    let metadata = match client.updated_metadata_within(timeout).await {
        // The request may have gone to a silent broker.
        Err(Error::TimedOut { .. }) if !client.metadata().brokers.is_empty() => client.metadata(),
        metadata => metadata?,
    };
    match metadata.brokers.is_empty() {
        true => {
            Err(Error::broker(ottla_model::ErrorCode::BrokerNotAvailable, Some("all brokers are fenced")))
        }
        false => Ok(metadata.brokers.keys().copied().collect()),
    }
}

/// Runs `attempt` with one broker after the other, until it succeeds or fails for good.
pub async fn with_any<T, F: Future<Output = Result<T>>>(
    admin: &Admin,
    brokers: &[NodeId],
    timeout: Duration,
    what: &str,
    attempt: impl Fn(NodeId) -> F,
) -> Result<T> {
    let next = |attempts: u32| Box::pin(attempt(brokers[attempts as usize % brokers.len()]));
    admin.client().retry(timeout * 2, what, next).await
}

/// Lists the reassignments in progress. The broker forwards the request, so the list is the controller's.
pub async fn reassignments(
    admin: &Admin,
    broker: NodeId,
    timeout: Duration,
) -> Result<Vec<OngoingTopicReassignment>> {
    let timeout_ms = i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX);
    let response =
        call(admin, broker, ListPartitionReassignmentsRequest { timeout_ms, topics: None }, timeout).await?;
    Error::check(response.error_code, response.error_message.as_deref())?;
    Ok(response.topics)
}

/// Describes the same configs of several resources. Each result has its own error code.
pub async fn describe(
    admin: &Admin,
    broker: NodeId,
    (kind, names): (ConfigResourceType, &[&str]),
    keys: &[&str],
    timeout: Duration,
) -> Result<Vec<DescribeConfigsResult>> {
    let mut results = Vec::with_capacity(names.len());
    for names in names.chunks(RESOURCES_MAX) {
        let resource = |name: &&str| DescribeConfigsResource {
            resource_type: kind as i8,
            resource_name: (*name).into(),
            configuration_keys: Some(keys.iter().map(|key| (*key).into()).collect()),
        };
        let request =
            DescribeConfigsRequest { resources: names.iter().map(resource).collect(), ..Default::default() };
        results.extend(call(admin, broker, request, timeout).await?.results);
    }
    Ok(results)
}

/// Describes some of a broker's own configs.
pub async fn describe_broker(
    admin: &Admin,
    broker: NodeId,
    keys: &[&str],
    timeout: Duration,
) -> Result<DescribeConfigsResult> {
    let name = broker.to_string();
    let mut results = describe(admin, broker, (ConfigResourceType::Broker, &[&name]), keys, timeout).await?;
    let result = results.pop().ok_or_else(no_result)?;
    Error::check(result.error_code, result.error_message.as_deref())?;
    Ok(result)
}

/// Returns changes to one resource.
pub fn changes<'a>(
    kind: ConfigResourceType,
    name: &str,
    changes: impl IntoIterator<Item = (&'a str, Operation, String)>,
) -> AlterConfigsResource {
    let config = |(name, operation, value): (&str, Operation, String)| AlterableConfig {
        name: name.into(),
        config_operation: operation as i8,
        value: (operation != Operation::Delete).then(|| value.as_str().into()),
    };
    let configs = changes.into_iter().map(config).collect();
    AlterConfigsResource { resource_type: kind as i8, resource_name: name.into(), configs }
}

/// Changes resources of one kind in one request, and returns their results in the same order.
pub async fn alter(
    admin: &Admin,
    broker: NodeId,
    resources: Vec<AlterConfigsResource>,
    timeout: Duration,
) -> Vec<Result<()>> {
    let names: Vec<_> = resources.iter().map(|it| it.resource_name.clone()).collect();
    let request = IncrementalAlterConfigsRequest { resources, validate_only: false };
    let response = call(admin, broker, request, timeout).await;
    let result = |name| {
        let mut responses = response.as_ref().map_err(Error::clone)?.responses.iter();
        let own = responses.find(|it| it.resource_name == name).ok_or_else(no_result)?;
        Error::check(own.error_code, own.error_message.as_deref())
    };
    names.into_iter().map(result).collect()
}

/// Changes one resource.
pub async fn alter_one(
    admin: &Admin,
    broker: NodeId,
    resource: AlterConfigsResource,
    timeout: Duration,
) -> Result<()> {
    alter(admin, broker, vec![resource], timeout).await.remove(0)
}

pub fn no_result() -> Error {
    Error::invalid("the broker's response has no result for a requested item")
}
