//! Finds the topics that only a mirror may write to. The rest of mirroring is in `ottla-mirror`.

use std::collections::BTreeMap;

use ottla_client::admin::ConfigResourceType;
use ottla_client::{Admin, Client, Target};
use ottla_metadata::configs::mirrors;
pub use ottla_metadata::configs::mirrors::MirrorState;
use ottla_mirroring::snapshot::TopicConfigs;
use ottla_model::ErrorCode;
use ottla_protocol::api::describe_configs::{DescribeConfigsRequest, DescribeConfigsResource};
use ottla_protocol::api::mirrors::{MirrorsRequest, MirrorsResponse};

use crate::Result;

/// The most topics in one DescribeConfigs request.
const TOPICS_PER_REQUEST_MAX: usize = 500;

/// Returns the request that describes all mirrors with all their topics.
pub fn everything() -> MirrorsRequest {
    MirrorsRequest { mirror: None, topics: None, preview_alignment: false, add_partitions: Vec::new() }
}

/// Sends a Mirrors request. The response of a broker without that API is empty.
pub async fn call(
    client: &Client,
    target: Target,
    request: MirrorsRequest,
) -> ottla_client::Result<MirrorsResponse> {
    match client.call_private(target, request).await {
        Err(error) if error.is_unsupported() => Ok(MirrorsResponse::default()),
        Err(error) => Err(error),
        Ok(response) => ottla_client::Error::check(response.error_code, response.error_message.as_deref())
            .map(|()| response),
    }
}

/// Returns those of `topics` that only a mirror may write to, each with the name of its mirror and its state. That
/// takes DESCRIBE on the cluster, or DESCRIBE_CONFIGS on the topic; without either, a topic is not returned.
pub async fn read_only_topics(
    admin: &Admin,
    topics: &[&str],
) -> Result<BTreeMap<String, (String, MirrorState)>> {
    let request =
        MirrorsRequest { topics: Some(topics.iter().map(|name| (*name).into()).collect()), ..everything() };
    let client = admin.client();
    let attempt = |_| call(client, Target::Any, request.clone());
    let entry = |topic: &str, mirror: Option<&str>, state: Option<&str>| {
        let state = MirrorState::parse(state?).filter(|state| state.is_read_only())?;
        Some((topic.to_owned(), (mirror?.to_owned(), state)))
    };
    match client.retry(client.api_timeout(), "describing mirrors", attempt).await {
        Ok(response) => {
            let topics = response.topics.iter();
            Ok(topics.filter_map(|it| entry(&it.name, it.mirror.as_deref(), it.state.as_deref())).collect())
        }
        Err(error) if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) => {
            let described = describe_topic_configs(admin, topics).await;
            let entries = described.iter().filter_map(|(topic, configs)| {
                let get = |name| Some(&*configs.as_ref().ok()?.get(name)?.0);
                entry(topic, get(mirrors::NAME), get(mirrors::STATE))
            });
            Ok(entries.collect())
        }
        Err(error) => Err(error.into()),
    }
}

/// Describes the configs of many topics with few requests.
pub async fn describe_topic_configs(
    admin: &Admin,
    topics: &[&str],
) -> BTreeMap<String, ottla_client::Result<TopicConfigs>> {
    const DYNAMIC_TOPIC_CONFIG: i8 = 1;
    let (client, mut described) = (admin.client(), BTreeMap::new());
    for chunk in topics.chunks(TOPICS_PER_REQUEST_MAX) {
        let mut request = DescribeConfigsRequest::default();
        request.resources.extend(chunk.iter().map(|name| DescribeConfigsResource {
            resource_type: ConfigResourceType::Topic as i8,
            resource_name: (*name).into(),
            configuration_keys: None,
        }));
        let attempt = |_| client.call(Target::Any, request.clone());
        match client.retry(client.api_timeout(), "describing configs", attempt).await {
            Ok(response) => described.extend(response.results.into_iter().map(|result| {
                let configs = result.configs.iter().filter_map(|it| {
                    let value = (it.value.as_deref()?.to_owned(), it.config_source == DYNAMIC_TOPIC_CONFIG);
                    Some((it.name.as_str().to_owned(), value))
                });
                let checked = ottla_client::Error::check(result.error_code, result.error_message.as_deref());
                (result.resource_name.as_str().to_owned(), checked.map(|()| configs.collect()))
            })),
            Err(error) => described.extend(chunk.iter().map(|name| (name.to_string(), Err(error.clone())))),
        }
    }
    described
}
