//! Creates topics on first use: internal topics, those of streams groups, and any topic if `auto.create.topics.enable`
//! is set.

use std::collections::{BTreeMap, HashMap};
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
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
use tokio::sync::Notify;
use tokio::time::Instant;

use super::BrokerContext;
use super::internal_topics::{CONSUMER_OFFSETS, SHARE_GROUP_STATE, TRANSACTION_STATE};
use crate::config::ServerConfig;
use crate::controller::ControllerError;
use crate::counters::shortened;

/// The most topics that one request creates. The client requests the others again.
const TOPICS_PER_REQUEST_MAX: usize = 1_000;
/// The most failed creations that are remembered. Those that expire first make room.
pub const ERRORS_MAX: usize = 1_000;

/// The result of a CreateTopics request.
type Outcome = Result<CreateTopicsResponse, ControllerError>;

/// The client whose request has caused a topic's creation, as the log message names it.
pub struct Requester {
    pub client_id: Option<Str>,
    pub peer: SocketAddr,
}

/// One CreateTopics request.
pub struct Creation {
    /// When the request was sent.
    pub began: Instant,
    /// The error of each topic, once the request has ended. It is empty if no controller has responded.
    errors: OnceLock<HashMap<Str, ErrorCode>>,
    ended: Notify,
}

impl Creation {
    /// Waits for the controller's response, and returns why the topic does not exist.
    pub async fn outcome(&self, topic: &str) -> Result<(), ErrorCode> {
        loop {
            let ended = self.ended.notified();
            match self.errors.get().map(|errors| errors.get(topic)) {
                Some(Some(ErrorCode::None | ErrorCode::TopicAlreadyExists)) => return Ok(()),
                Some(error) => return Err(error.copied().unwrap_or(ErrorCode::NotController)),
                None => ended.await,
            }
        }
    }

    fn end(&self, outcome: &Outcome) {
        let results = outcome.iter().flat_map(|response| &response.topics);
        let errors = results.map(|topic| (topic.name.clone(), ErrorCode::from_wire(topic.error_code)));
        self.errors.get_or_init(|| errors.collect());
        self.ended.notify_waiters();
    }
}

/// Sends CreateTopics requests for missing topics, at most one at a time for each name.
#[derive(Clone)]
pub struct AutoTopics {
    broker: Arc<BrokerContext>,
    in_flight: Arc<Mutex<HashMap<Str, Arc<Creation>>>>,
    errors: Arc<Mutex<RecentErrors>>,
}

impl AutoTopics {
    pub fn new(broker: Arc<BrokerContext>) -> Self {
        Self { broker, in_flight: Arc::default(), errors: Arc::default() }
    }

    /// Starts to create internal topics, with the broker's own rights.
    pub fn create_in_background(&self, names: Vec<Str>) {
        let controller = self.broker.controller.clone();
        let topics = names.into_iter().map(|name| automatic_topic(&self.broker.config, name));
        self.start(topics, None, None, |request| async move { controller.create_topics(request).await });
    }

    /// Starts to create a client's topics with `send`. Returns the creation of each, which may have begun earlier.
    pub fn create_through<F>(
        &self,
        names: Vec<Str>,
        requester: Requester,
        send: impl FnOnce(CreateTopicsRequest) -> F,
    ) -> Vec<(Str, Arc<Creation>)>
    where
        F: Future<Output = Outcome> + Send + 'static,
    {
        let topics = names.into_iter().map(|name| automatic_topic(&self.broker.config, name));
        self.start(topics, Some(requester), None, send)
    }

    /// As [`Self::create_through`], for topics that a client has defined. A topic whose creation fails is skipped for
    /// `backoff_ms`. Returns the names and errors of the skipped topics.
    pub fn create_with_backoff<F>(
        &self,
        topics: &[CreatableTopic],
        requester: Requester,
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
        self.start(wanted.into_iter().cloned(), Some(requester), Some(backoff_ms), send);
        skipped
    }

    fn start<F>(
        &self,
        topics: impl Iterator<Item = CreatableTopic>,
        requester: Option<Requester>,
        backoff_ms: Option<i64>,
        send: impl FnOnce(CreateTopicsRequest) -> F,
    ) -> Vec<(Str, Arc<Creation>)>
    where
        F: Future<Output = Outcome> + Send + 'static,
    {
        let mut topics: Vec<_> = topics.take(TOPICS_PER_REQUEST_MAX).collect();
        let own = Arc::new(Creation { began: Instant::now(), errors: OnceLock::new(), ended: Notify::new() });
        let mut creations = Vec::new();
        {
            let mut in_flight = self.in_flight.lock();
            topics.retain(|topic| {
                let is_new = !in_flight.contains_key(&topic.name);
                let creation = in_flight.entry(topic.name.clone()).or_insert_with(|| Arc::clone(&own));
                creations.push((topic.name.clone(), Arc::clone(creation)));
                is_new
            });
        }
        if topics.is_empty() {
            return creations;
        }
        let names: Vec<Str> = topics.iter().map(|topic| topic.name.clone()).collect();
        let response = send(CreateTopicsRequest { topics, ..Default::default() });
        let in_flight = Arc::clone(&self.in_flight);
        let errors = Arc::clone(&self.errors);
        tokio::spawn(async move {
            let outcome = response.await;
            log_outcome(&outcome, requester.as_ref());
            if let Some(backoff_ms) = backoff_ms {
                errors.lock().insert_failures(&names, &outcome, clock::steady() + backoff_ms);
            }
            for name in &names {
                in_flight.lock().remove(name);
            }
            own.end(&outcome);
        });
        creations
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
fn log_outcome(outcome: &Outcome, requester: Option<&Requester>) {
    static FAILURES: LogLimit<String> = LogLimit::with_keys_max(Duration::from_secs(10), 20);
    let client_id = requester.and_then(|it| it.client_id.as_deref()).map(shortened);
    let client_id = client_id.as_deref();
    let peer = requester.map(|it| tracing::field::display(it.peer));
    match outcome {
        Err(error) => tracing::warn!(%error, "cannot create topics"),
        Ok(response) => {
            for topic in &response.topics {
                match ErrorCode::from_wire(topic.error_code) {
                    ErrorCode::None => {
                        tracing::info!(topic = %topic.name, peer, client_id, "created a topic on first use")
                    }
                    ErrorCode::TopicAlreadyExists => {}
                    _ if !FAILURES.is_due(topic.name.to_string()) => {}
                    error => {
                        let reason = topic.error_message.as_deref();
                        tracing::warn!(topic = %topic.name, peer, client_id, %error, reason, "cannot create a topic on first use");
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
