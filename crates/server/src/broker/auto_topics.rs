//! Creates topics on first use: internal topics, those of streams groups, and any topic if `auto.create.topics.enable`
//! is set.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::broker_key;
use ottla_metadata::configs::BrokerKey;
use ottla_model::{ErrorCode, Monotonic};
use ottla_protocol::Str;
use ottla_protocol::api::create_topics::{
    CreatableTopic, CreatableTopicConfig, CreateTopicsRequest, CreateTopicsResponse,
};
use ottla_runtime::clock;
use ottla_runtime::log_limit::LogLimit;
use ottla_tier::METADATA_TOPIC;
use parking_lot::Mutex;

use super::context::BrokerContext;
use super::internal_topics::{CONSUMER_OFFSETS, SHARE_GROUP_STATE, TRANSACTION_STATE};
use crate::config::ServerConfig;
use crate::controller::ControllerError;

/// The most topics that one request creates. The client requests the others again.
const TOPICS_PER_REQUEST_MAX: usize = 1_000;
/// The most failed creations that are remembered. Those that expire first make room.
pub const ERRORS_MAX: usize = 1_000;

/// The result of a CreateTopics request.
type Outcome = Result<CreateTopicsResponse, ControllerError>;

/// Sends CreateTopics requests for missing topics, at most one at a time for each name.
#[derive(Clone)]
pub struct AutoTopics {
    broker: Arc<BrokerContext>,
    in_flight: Arc<Mutex<HashSet<Str>>>,
    errors: Arc<Mutex<RecentErrors>>,
}

impl AutoTopics {
    pub fn new(broker: Arc<BrokerContext>) -> Self {
        Self { broker, in_flight: Arc::default(), errors: Arc::default() }
    }

    /// Starts to create internal topics, with the broker's own rights.
    pub fn create_in_background(&self, names: Vec<Str>) {
        let controller = self.broker.controller.clone();
        self.create_through(names, |request| async move { controller.create_topics(request).await });
    }

    /// Starts to create the topics with `send`, and returns immediately. The client finds them when it retries.
    pub fn create_through<F>(&self, names: Vec<Str>, send: impl FnOnce(CreateTopicsRequest) -> F)
    where
        F: Future<Output = Outcome> + Send + 'static,
    {
        self.start(names.into_iter().map(|name| automatic_topic(&self.broker.config, name)), None, send);
    }

    /// As [`Self::create_through`], for topics that a client has defined. A topic whose creation fails is skipped for
    /// `backoff_ms`. Returns the names and errors of the skipped topics.
    pub fn create_with_backoff<F>(
        &self,
        topics: &[CreatableTopic],
        backoff_ms: i64,
        send: impl FnOnce(CreateTopicsRequest) -> F,
    ) -> Vec<(Str, Str)>
    where
        F: Future<Output = Outcome> + Send + 'static,
    {
        let (mut wanted, mut skipped) = (Vec::new(), Vec::new());
        let (errors, now) = (self.errors.lock(), clock::steady());
        for topic in topics {
            match errors.get(&topic.name, now) {
                Some(error) => skipped.push((topic.name.clone(), error.clone())),
                None => wanted.push(topic),
            }
        }
        drop(errors);
        self.start(wanted.into_iter().cloned(), Some(backoff_ms), send);
        skipped
    }

    fn start<F>(
        &self,
        topics: impl Iterator<Item = CreatableTopic>,
        backoff_ms: Option<i64>,
        send: impl FnOnce(CreateTopicsRequest) -> F,
    ) where
        F: Future<Output = Outcome> + Send + 'static,
    {
        let mut topics: Vec<_> = topics.take(TOPICS_PER_REQUEST_MAX).collect();
        {
            let mut in_flight = self.in_flight.lock();
            topics.retain(|topic| in_flight.insert(topic.name.clone()));
        }
        if topics.is_empty() {
            return;
        }
        let names: Vec<Str> = topics.iter().map(|topic| topic.name.clone()).collect();
        let creation = send(CreateTopicsRequest { topics, ..Default::default() });
        let (in_flight, errors) = (Arc::clone(&self.in_flight), Arc::clone(&self.errors));
        tokio::spawn(async move {
            let outcome = creation.await;
            log_outcome(&outcome);
            if let Some(backoff_ms) = backoff_ms {
                errors.lock().insert_failures(&names, &outcome, clock::steady() + backoff_ms);
            }
            let mut in_flight = in_flight.lock();
            names.iter().for_each(|name| drop(in_flight.take(name)));
        });
    }
}

/// The message of each topic's last failed creation, and the time at which it expires.
#[derive(Default)]
pub struct RecentErrors(BTreeMap<Str, (Str, Monotonic)>);

impl RecentErrors {
    pub fn get(&self, topic: &str, now: Monotonic) -> Option<&Str> {
        self.0.get(topic).filter(|(_, expiry)| now < *expiry).map(|(message, _)| message)
    }

    fn insert_failures(&mut self, topics: &[Str], outcome: &Outcome, expiry: Monotonic) {
        match outcome {
            Err(error) => topics
                .iter()
                .for_each(|topic| self.insert(topic.detached(), error.to_string().into(), expiry)),
            Ok(response) => {
                for topic in response.topics.iter().filter(|topic| topic.error_code != 0) {
                    let code = ErrorCode::from_wire(topic.error_code);
                    let message =
                        topic.error_message.as_deref().filter(|it| !it.is_empty()).unwrap_or(code.name());
                    self.insert(topic.name.detached(), message.into(), expiry);
                }
            }
        }
    }

    pub fn insert(&mut self, topic: Str, message: Str, expiry: Monotonic) {
        self.0.insert(topic, (message, expiry));
        if self.0.len() > ERRORS_MAX
            && let Some(first) =
                self.0.iter().min_by_key(|(_, (_, expiry))| *expiry).map(|(topic, _)| topic.clone())
        {
            self.0.remove(&first);
        }
    }
}

/// Logs the results of a creation. Failures are only logged, because the client that needs the topic retries.
fn log_outcome(outcome: &Outcome) {
    static VIOLATIONS: LogLimit<String> = LogLimit::with_keys_max(Duration::from_secs(10), 20);
    match outcome {
        Err(error) => tracing::warn!(%error, "cannot create topics"),
        Ok(response) => {
            for topic in &response.topics {
                match ErrorCode::from_wire(topic.error_code) {
                    ErrorCode::None => {
                        tracing::info!(topic = %topic.name, "created a topic on first use")
                    }
                    ErrorCode::TopicAlreadyExists => {}
                    ErrorCode::PolicyViolation if !VIOLATIONS.is_due(topic.name.to_string()) => {}
                    error => {
                        let reason = topic.error_message.as_deref();
                        tracing::warn!(topic = %topic.name, %error, reason, "cannot create a topic on first use");
                    }
                }
            }
        }
    }
}

pub fn automatic_topic(config: &ServerConfig, name: Str) -> CreatableTopic {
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
        METADATA_TOPIC if let Some(tiering) = &config.tiering => topic(
            tiering.metadata_partitions,
            tiering.metadata_replication_factor,
            &[
                ("cleanup.policy", text("delete")),
                ("retention.ms", text("-1")),
                ("retention.bytes", text("-1")),
                ("remote.storage.enable", text("false")),
                ("min.insync.replicas", tiering.metadata_min_isr.to_string()),
            ],
        ),
        _ => {
            // If this broker's config file has no value, -1 lets the controller apply its own config.
            let own = |key: BrokerKey<i32>, value: i32| {
                if config.static_broker.contains_key(key.name()) { value } else { -1 }
            };
            let partitions = own(broker_key!("num.partitions"), defaults.num_partitions);
            let replicas = own(broker_key!("default.replication.factor"), defaults.replication_factor);
            topic(partitions, replicas as i16, &[])
        }
    }
}
