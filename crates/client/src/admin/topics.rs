//! Creating and deleting topics, and adding partitions.

use ottla_protocol::api::create_partitions::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreatePartitionsTopic,
};
use ottla_protocol::api::create_topics::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig, CreateTopicsRequest,
    CreateTopicsResponse,
};
use ottla_protocol::api::delete_topics::{DeleteTopicState, DeleteTopicsRequest, DeleteTopicsResponse};

use super::{Admin, Effect, missing};
use crate::client::Target;
use crate::error::{Error, Result};

/// The specification of a topic to create.
#[derive(Clone, Debug, Default)]
pub struct NewTopic {
    /// The topic name: at most 249 ASCII letters, digits, dots, underscores and hyphens.
    pub name: String,
    /// The number of partitions. `None` uses the broker's `num.partitions`, from Apache Kafka 2.4 on.
    pub partitions: Option<i32>,
    /// The replication factor. `None` uses the broker's `default.replication.factor`, from Apache Kafka 2.4 on.
    pub replication_factor: Option<i16>,
    /// The broker ids of each partition's replicas, in partition order. If not empty, `partitions` and
    /// `replication_factor` are ignored.
    pub assignments: Vec<Vec<i32>>,
    /// Topic configs as name-value pairs, such as `retention.ms`.
    pub configs: Vec<(String, String)>,
}

impl Admin {
    /// Creates a topic. Returns when the controller has committed it; brokers may learn of it slightly later.
    ///
    /// # Errors
    /// TOPIC_ALREADY_EXISTS if the name is taken.
    pub async fn create_topic(&self, topic: &NewTopic) -> Result<()> {
        self.request_topic(topic, Effect::Apply).await
    }

    /// Returns the error with which [`Self::create_topic`] would fail, and creates nothing.
    pub async fn validate_topic(&self, topic: &NewTopic) -> Result<()> {
        self.request_topic(topic, Effect::ValidateOnly).await
    }

    async fn request_topic(&self, topic: &NewTopic, effect: Effect) -> Result<()> {
        let by_hand = !topic.assignments.is_empty();
        let assignments = (0..).zip(&topic.assignments).map(|(partition_index, replicas)| {
            CreatableReplicaAssignment { partition_index, broker_ids: replicas.clone() }
        });
        let configs = topic.configs.iter().map(|(name, value)| CreatableTopicConfig {
            name: name.as_str().into(),
            value: Some(value.as_str().into()),
        });
        let creatable = CreatableTopic {
            name: topic.name.as_str().into(),
            num_partitions: if by_hand { -1 } else { topic.partitions.unwrap_or(-1) },
            replication_factor: if by_hand { -1 } else { topic.replication_factor.unwrap_or(-1) },
            assignments: assignments.collect(),
            configs: configs.collect(),
        };
        let request = CreateTopicsRequest {
            topics: vec![creatable],
            timeout_ms: self.timeout_ms(),
            validate_only: effect == Effect::ValidateOnly,
        };
        let check = |response: &CreateTopicsResponse| {
            let Some(topic) = response.topics.first() else { return missing() };
            Error::check(topic.error_code, topic.error_message.as_deref())
        };
        self.request(Target::Controller, request, check).await.map(drop)
    }

    /// Deletes a topic and all its records.
    ///
    /// # Errors
    /// UNKNOWN_TOPIC_OR_PARTITION, without retrying, if the topic does not exist.
    pub async fn delete_topic(&self, name: &str) -> Result<()> {
        let request = DeleteTopicsRequest {
            topics: vec![DeleteTopicState { name: Some(name.into()), ..Default::default() }],
            timeout_ms: self.timeout_ms(),
            ..Default::default()
        };
        let check = |response: &DeleteTopicsResponse| {
            let Some(topic) = response.responses.first() else { return missing() };
            Error::check(topic.error_code, topic.error_message.as_deref())
        };
        self.request(Target::Controller, request, check).await.map(drop)
    }

    /// Increases the number of partitions of a topic to `count` in total.
    pub async fn create_partitions(&self, name: &str, count: i32) -> Result<()> {
        let topic = CreatePartitionsTopic { name: name.into(), count, assignments: None };
        let request = CreatePartitionsRequest {
            topics: vec![topic],
            timeout_ms: self.timeout_ms(),
            validate_only: false,
        };
        let check = |response: &CreatePartitionsResponse| {
            let Some(topic) = response.results.first() else { return missing() };
            Error::check(topic.error_code, topic.error_message.as_deref())
        };
        self.request(Target::Controller, request, check).await.map(drop)
    }
}
