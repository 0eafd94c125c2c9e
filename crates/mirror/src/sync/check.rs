//! Checks the rights of a new mirror's user in the source.
//!
//! It sends the requests that need the rights, because older brokers do not report authorized operations.

use ottla_admin::mirror_topics::describe_topic_configs;
use ottla_client::admin::AclFilter;
use ottla_client::metadata::Metadata;
use ottla_client::{Admin, CallOptions, Error, Target};
use ottla_mirroring::patterns::Selection;
use ottla_mirroring::status::some_of;
use ottla_model::ErrorCode;
use ottla_protocol::api::fetch::{FetchPartition, FetchRequest, FetchTopic};
use ottla_protocol::api::metadata::{MetadataRequest, MetadataRequestTopic};

use super::steps::REQUEST_TIMEOUT;

/// The last version of Fetch that names topics.
const FETCH_VERSION_MAX: i16 = 12;
/// The most topics whose rights are checked.
const TOPICS_MAX: usize = 1000;
/// The most groups whose rights are checked.
const GROUPS_MAX: usize = 20;
/// A name that reveals whether the user has DESCRIBE on all topics.
const ABSENT_TOPIC: &str = "ottla-mirror-check";

/// Returns the missing rights without which records are still copied. Fails with a message if they would not be.
pub async fn check(
    source: &Admin,
    metadata: &Metadata,
    selection: &Selection,
) -> Result<Vec<String>, String> {
    let (required, optional) =
        missing_rights(source, metadata, selection).await.map_err(|error| error.to_string())?;
    match required.is_empty() {
        true => Ok(optional),
        false => Err(format!("its user lacks {}", [required, optional].concat().join("; "))),
    }
}

async fn missing_rights(
    source: &Admin,
    metadata: &Metadata,
    selection: &Selection,
) -> Result<(Vec<String>, Vec<String>), Error> {
    let (mut required, mut optional, patterns) = (Vec::new(), Vec::new(), &selection.topics);
    let mut topics: Vec<_> = metadata.topics.keys().map(|name| &**name).collect();
    topics.retain(|name| !selection.excludes_topic(name) && (patterns.is_empty() || patterns.matches(name)));
    topics.sort_unstable();
    topics.truncate(TOPICS_MAX);

    let mut absent: Vec<_> = patterns.names().iter().map(String::as_str).collect();
    absent.retain(|name| metadata.topic(name).is_none());
    let hidden = undescribable(source, &absent).await?;
    if !hidden.is_empty() {
        required.push(format!("DESCRIBE and READ on the topics {}", some_of(hidden)));
    } else if topics.is_empty()
        && absent.is_empty()
        && !undescribable(source, &[ABSENT_TOPIC]).await?.is_empty()
    {
        required.push("DESCRIBE and READ on the topics to mirror, of which it sees none".to_owned());
    }
    let unreadable = unreadable(source, &topics).await?;
    if !unreadable.is_empty() {
        // Without `topics.include`, the operator may mean only the other topics.
        let is_required = !patterns.is_empty() || unreadable.len() == topics.len();
        let list = if is_required { &mut required } else { &mut optional };
        list.push(format!("READ on the topics {}", some_of(unreadable)));
    }
    let mut configs = describe_topic_configs(source, &topics).await;
    configs.retain(|_, it| {
        it.as_ref().is_err_and(|error| error.code() == Some(ErrorCode::TopicAuthorizationFailed))
    });
    if !configs.is_empty() {
        optional.push(format!(
            "DESCRIBE_CONFIGS on the topics {}, to copy their configs",
            some_of(configs.keys())
        ));
    }
    let acls = source.describe_acls(&AclFilter::default()).await;
    let is_restricted = acls.is_err_and(|error| error.code() == Some(ErrorCode::ClusterAuthorizationFailed));
    if is_restricted {
        optional.push("DESCRIBE on the cluster, to copy ACLs and to find all groups".to_owned());
    }
    let (listed, mut denied) = (source.list_groups().await.unwrap_or_default(), Vec::new());
    for group in listed.iter().filter(|group| selection.has_group(&group.id)).take(GROUPS_MAX) {
        let offsets = source.committed_offsets(&group.id).await;
        if offsets.is_err_and(|error| error.code() == Some(ErrorCode::GroupAuthorizationFailed)) {
            denied.push(&group.id);
        }
    }
    if !denied.is_empty() {
        optional.push(format!("DESCRIBE on the groups {}, to copy their offsets", some_of(denied)));
    } else if is_restricted && listed.is_empty() {
        optional.push("DESCRIBE on the groups whose offsets to copy, of which it sees none".to_owned());
    }
    Ok((required, optional))
}

/// Returns those of `topics` that the user may not describe.
pub async fn undescribable(source: &Admin, topics: &[&str]) -> Result<Vec<String>, Error> {
    let topic = |name: &&str| MetadataRequestTopic { name: Some((*name).into()), ..Default::default() };
    let topics = Some(topics.iter().map(topic).collect());
    let request = MetadataRequest { topics, allow_auto_topic_creation: false, ..Default::default() };
    let attempt = |_| source.client().call(Target::Any, request.clone());
    let response = source.client().retry(REQUEST_TIMEOUT, "describing topics", attempt).await?;
    let denied =
        response.topics.into_iter().filter(|it| it.error_code == ErrorCode::TopicAuthorizationFailed.code());
    Ok(denied.filter_map(|topic| Some(topic.name?.as_str().to_owned())).collect())
}

/// Fetches past the end of each topic. Any broker authorizes that, whether it leads the partition or not.
async fn unreadable(source: &Admin, topics: &[&str]) -> Result<Vec<String>, Error> {
    let partition =
        FetchPartition { partition: 0, fetch_offset: i64::MAX, partition_max_bytes: 1, ..Default::default() };
    let topic = |name: &&str| FetchTopic {
        topic: (*name).into(),
        partitions: vec![partition.clone()],
        ..Default::default()
    };
    let request = FetchRequest {
        max_wait_ms: 0,
        max_bytes: 1,
        topics: topics.iter().map(topic).collect(),
        ..Default::default()
    };
    let options = CallOptions { version_max: Some(FETCH_VERSION_MAX), ..CallOptions::default() };
    let attempt = |_| source.client().call_with(Target::Any, request.clone(), options);
    let mut denied = source.client().retry(REQUEST_TIMEOUT, "fetching", attempt).await?.responses;
    denied.retain(|topic| {
        topic.partitions.iter().any(|it| it.error_code == ErrorCode::TopicAuthorizationFailed.code())
    });
    Ok(denied.into_iter().map(|topic| topic.topic.as_str().to_owned()).collect())
}
