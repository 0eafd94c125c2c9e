//! The routes that describe topics, partitions and brokers.

use ottla_client::admin::{ConfigResourceType, OffsetSpec, Resource};
use ottla_client::{Admin, Client, Error};
use ottla_model::{ErrorCode, Offset, TopicPartition};
use ottla_protocol::api::metadata::MetadataResponsePartition;
use serde::Serialize;
use serde_json::{Map, Value, json};

use super::terms::{check_partition, failed};
use crate::describe::{describe_topic, describe_topics};
use crate::error::ApiError;

const TOPIC_NOT_FOUND: u32 = 40401;
/// The longest name of a topic.
const TOPIC_BYTES_MAX: usize = 249;

/// A topic that exists, and that the caller may describe.
pub struct Topic<'a> {
    pub name: &'a str,
    /// In the order of their indexes.
    pub partitions: Vec<MetadataResponsePartition>,
}

/// The response to `GET /topics/{topic}`.
#[derive(Serialize)]
pub struct TopicView<'a> {
    name: &'a str,
    configs: Map<String, Value>,
    partitions: Vec<PartitionView>,
}

#[derive(Serialize)]
pub struct PartitionView {
    partition: i32,
    leader: i32,
    replicas: Vec<ReplicaView>,
}

#[derive(Serialize)]
struct ReplicaView {
    broker: i32,
    leader: bool,
    in_sync: bool,
}

impl<'a> Topic<'a> {
    pub async fn find(client: &Client, name: &'a str) -> Result<Self, ApiError> {
        let not_found = || ApiError::new(TOPIC_NOT_FOUND, format!("Topic {name:.300} not found."));
        if name.len() > TOPIC_BYTES_MAX {
            return Err(not_found());
        }
        let described = describe_topic(client, name, false).await;
        let checked =
            described.and_then(|it| Error::check(it.error_code, Some(name)).map(|()| it.partitions));
        let mut partitions = checked.map_err(|error| match error.code() {
            Some(ErrorCode::UnknownTopicOrPartition | ErrorCode::InvalidTopicException) => not_found(),
            _ => failed("describe the topic", &error),
        })?;
        partitions.sort_unstable_by_key(|it| it.partition_index);
        Ok(Self { name, partitions })
    }

    /// Returns the partition that a segment of the path names.
    pub fn partition(&self, index: &str) -> Result<TopicPartition, ApiError> {
        Ok(TopicPartition::new(self.name, check_partition(index, self.partitions.len())?))
    }

    pub async fn view(&self, client: &Client) -> Result<TopicView<'a>, ApiError> {
        let resource = Resource { kind: ConfigResourceType::Topic, name: self.name.to_owned() };
        let configs = Admin::with_client(client.clone()).describe_configs(&resource).await;
        let configs = configs.map_err(|error| failed("describe the topic's configs", &error))?;
        let configs = configs.into_iter().map(|it| (it.name, it.value.into())).collect();
        Ok(TopicView { name: self.name, configs, partitions: self.partition_views() })
    }

    pub fn partition_views(&self) -> Vec<PartitionView> {
        self.partitions.iter().map(PartitionView::of).collect()
    }

    pub fn partition_view(&self, index: &str) -> Result<PartitionView, ApiError> {
        Ok(PartitionView::of(&self.partitions[self.partition(index)?.partition as usize]))
    }
}

impl PartitionView {
    fn of(partition: &MetadataResponsePartition) -> Self {
        let leader = partition.leader_id;
        let replica = |&broker: &i32| ReplicaView {
            broker,
            leader: broker == leader,
            in_sync: partition.isr_nodes.contains(&broker),
        };
        let replicas = partition.replica_nodes.iter().map(replica).collect();
        Self { partition: partition.partition_index, leader, replicas }
    }
}

pub async fn topic_names(client: &Client) -> Result<Value, ApiError> {
    let topics = describe_topics(client, None, false).await;
    let topics = topics.map_err(|error| failed("list the topics", &error))?;
    let mut names: Vec<_> = topics.iter().filter_map(|topic| topic.name.as_deref()).collect();
    names.sort_unstable();
    Ok(json!(names))
}

pub async fn brokers(client: &Client) -> Result<Value, ApiError> {
    let metadata = client.updated_metadata().await.map_err(|error| failed("list the brokers", &error))?;
    let mut ids: Vec<_> = metadata.brokers.values().map(|broker| broker.id.0).collect();
    ids.sort_unstable();
    Ok(json!({ "brokers": ids }))
}

pub async fn offsets(client: &Client, partition: &TopicPartition) -> Result<Value, ApiError> {
    let beginning = offset(client, partition, OffsetSpec::Earliest).await?;
    let end = offset(client, partition, OffsetSpec::Latest).await?;
    Ok(json!({ "beginning_offset": beginning.0, "end_offset": end.0 }))
}

/// Returns the log start offset or the high watermark.
pub async fn offset(
    client: &Client,
    partition: &TopicPartition,
    spec: OffsetSpec,
) -> Result<Offset, ApiError> {
    let mut found =
        Admin::with_client(client.clone()).list_offsets(std::slice::from_ref(partition), spec).await;
    let found = found.remove(partition).transpose().map_err(|error| failed("list the offsets", &error))?;
    Ok(found.flatten().map_or(Offset::ZERO, |it| it.offset))
}
