//! Creates topics on first use: internal topics, and any topic if `auto.create.topics.enable` is set.

use std::collections::HashSet;
use std::sync::Arc;

use ottla_model::ErrorCode;
use ottla_protocol::Str;
use ottla_protocol::api::create_topics::{
    CreatableTopic, CreatableTopicConfig, CreateTopicsRequest, CreateTopicsResponse,
};
use parking_lot::Mutex;

use super::context::BrokerContext;
use super::internal_topics::{CONSUMER_OFFSETS, SHARE_GROUP_STATE, TRANSACTION_STATE};
use crate::config::ServerConfig;
use crate::controller::ControllerError;

/// The most topics that one request creates. The client requests the others again.
const TOPICS_PER_REQUEST_MAX: usize = 1_000;

/// Sends CreateTopics requests for missing topics, at most one at a time for each name.
#[derive(Clone)]
pub struct AutoTopics {
    broker: Arc<BrokerContext>,
    in_flight: Arc<Mutex<HashSet<Str>>>,
}

impl AutoTopics {
    pub fn new(broker: Arc<BrokerContext>) -> Self {
        Self { broker, in_flight: Arc::default() }
    }

    /// Starts to create internal topics, with the broker's own rights.
    pub fn create_in_background(&self, names: Vec<Str>) {
        let controller = self.broker.controller.clone();
        self.create_through(names, |request| async move { controller.create_topics(request).await });
    }

    /// Starts to create the topics with `send`, and returns immediately. The client finds them when it retries.
    pub fn create_through<F>(&self, mut names: Vec<Str>, send: impl FnOnce(CreateTopicsRequest) -> F)
    where
        F: Future<Output = Result<CreateTopicsResponse, ControllerError>> + Send + 'static,
    {
        names.truncate(TOPICS_PER_REQUEST_MAX);
        {
            let mut in_flight = self.in_flight.lock();
            names.retain(|name| in_flight.insert(name.clone()));
        }
        if names.is_empty() {
            return;
        }
        let topics = names.iter().map(|name| automatic_topic(&self.broker.config, name.clone())).collect();
        let creation = send(CreateTopicsRequest { topics, ..Default::default() });
        let in_flight = Arc::clone(&self.in_flight);
        tokio::spawn(async move {
            log_outcome(creation.await);
            let mut in_flight = in_flight.lock();
            names.iter().for_each(|name| drop(in_flight.take(name)));
        });
    }
}

/// Logs the results of a creation. Failures are only logged, because the client that needs the topic retries.
fn log_outcome(outcome: Result<CreateTopicsResponse, ControllerError>) {
    match outcome {
        Err(error) => tracing::warn!(%error, "cannot create topics"),
        Ok(response) => {
            for topic in response.topics {
                match ErrorCode::from_code(topic.error_code) {
                    Some(ErrorCode::None) => {
                        tracing::info!(topic = %topic.name, "created a topic on first use")
                    }
                    Some(ErrorCode::TopicAlreadyExists) => {}
                    code => {
                        let message = topic.error_message.as_deref().unwrap_or("");
                        tracing::warn!(topic = %topic.name, ?code, message, "cannot create a topic on first use");
                    }
                }
            }
        }
    }
}

fn automatic_topic(config: &ServerConfig, name: Str) -> CreatableTopic {
    let topic = |partitions: i32, replicas: i16, configs: &[(&str, String)]| CreatableTopic {
        name: name.clone(),
        num_partitions: partitions,
        replication_factor: replicas,
        assignments: Vec::new(),
        configs: configs
            .iter()
            .map(|(name, value)| CreatableTopicConfig {
                name: Str::from(*name),
                value: Some(Str::from(value.as_str())),
            })
            .collect(),
    };
    let text = |value: &str| value.to_string();
    let defaults = &config.topic_defaults;
    match &*name {
        CONSUMER_OFFSETS => topic(
            config.offsets.topic_num_partitions,
            config.offsets.topic_replication_factor,
            &[
                ("cleanup.policy", text("compact")),
                ("compression.type", text("producer")),
                ("segment.bytes", config.offsets.topic_segment_bytes.to_string()),
            ],
        ),
        TRANSACTION_STATE => topic(
            config.transactions.topic_num_partitions,
            config.transactions.topic_replication_factor,
            &[
                ("unclean.leader.election.enable", text("false")),
                ("compression.type", text("uncompressed")),
                ("cleanup.policy", text("compact")),
                ("min.insync.replicas", config.transactions.topic_min_insync_replicas.to_string()),
                ("segment.bytes", config.transactions.topic_segment_bytes.to_string()),
            ],
        ),
        SHARE_GROUP_STATE => topic(
            config.shares.topic_num_partitions,
            config.shares.topic_replication_factor,
            &[
                ("cleanup.policy", text("delete")),
                ("compression.type", text("producer")),
                ("segment.bytes", config.shares.topic_segment_bytes.to_string()),
                ("retention.ms", text("-1")),
                ("min.insync.replicas", config.shares.topic_min_insync_replicas.to_string()),
            ],
        ),
        _ => {
            // If this broker's config file has no value, -1 lets the controller apply its own config.
            let set = |name: &str| config.static_broker.contains_key(name);
            let partitions = if set("num.partitions") { defaults.num_partitions } else { -1 };
            let replicas = if set("default.replication.factor") { defaults.replication_factor } else { -1 };
            topic(partitions, replicas as i16, &[])
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config;

    /// The controller's defaults must not apply, because it may be another process with different configs.
    #[test]
    fn auto_created_topic_uses_the_brokers_defaults() {
        let overrides = ["num.partitions=7".to_owned(), "default.replication.factor=2".to_owned()];
        let (config, _) = config::load(None, &overrides).unwrap();
        let topic = automatic_topic(&config, "orders".into());
        assert_eq!((topic.num_partitions, topic.replication_factor), (7, 2));
    }
}
