//! Describes topics and rights as the cluster has them now, without the client's cache and without creating a topic.

use ottla_client::{Client, Error, Target};
use ottla_model::ErrorCode;
use ottla_protocol::api::describe_acls::DescribeAclsRequest;
use ottla_protocol::api::describe_cluster::DescribeClusterRequest;
use ottla_protocol::api::metadata::{MetadataRequest, MetadataRequestTopic, MetadataResponseTopic};

/// Returns one bit for each operation on the cluster that the client may perform.
pub async fn cluster_operations(client: &Client) -> Result<i32, Error> {
    let request =
        DescribeClusterRequest { include_cluster_authorized_operations: true, ..Default::default() };
    let attempt = |_| client.call(Target::Any, request.clone());
    let response = client.retry(client.api_timeout(), "describing the cluster", attempt).await?;
    Error::check(response.error_code, response.error_message.as_deref())?;
    Ok(response.cluster_authorized_operations)
}

/// Returns whether a broker states that it has no authorizer.
pub async fn lacks_authorizer(client: &Client) -> bool {
    /// The value that matches everything in a filter of ACLs.
    const ANY: i8 = 1;
    let request = DescribeAclsRequest {
        resource_type_filter: ANY,
        resource_name_filter: Some("kafka-cluster".into()),
        operation: ANY,
        permission_type: ANY,
        ..Default::default()
    };
    let response =
        client.within(client.api_timeout(), "DescribeAcls", client.call(Target::Any, request)).await;
    response.is_ok_and(|it| it.error_code == ErrorCode::SecurityDisabled.code())
}

/// Returns the metadata of a topic without creating it. The caller checks its error code.
pub async fn describe_topic(
    client: &Client,
    name: &str,
    with_rights: bool,
) -> Result<MetadataResponseTopic, Error> {
    let topics = vec![MetadataRequestTopic { name: Some(name.into()), ..Default::default() }];
    let found = describe_topics(client, Some(topics), with_rights).await?.pop();
    found.ok_or_else(|| Error::invalid("the response does not describe the topic"))
}

/// Returns the metadata of these topics, or of all that the client may describe.
pub async fn describe_topics(
    client: &Client,
    topics: Option<Vec<MetadataRequestTopic>>,
    include_topic_authorized_operations: bool,
) -> Result<Vec<MetadataResponseTopic>, Error> {
    let request = MetadataRequest {
        topics,
        allow_auto_topic_creation: false,
        include_topic_authorized_operations,
        ..Default::default()
    };
    let attempt = |_| client.call(Target::Any, request.clone());
    Ok(client.retry(client.api_timeout(), "describing topics", attempt).await?.topics)
}
