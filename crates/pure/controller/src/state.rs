//! The state that the controls read: the image with all decisions so far, the controller's own config, and the brokers'
//! reports of their logs.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_auth::Secret;
use ottla_metadata::configs::{ConfigMap, Layers};
use ottla_metadata::features::{ELIGIBLE_LEADER_REPLICAS_VERSION, MetadataVersion};
use ottla_metadata::{BrokerRegistration, ConfigResource, MetadataImage, TopicImage, topic_key};
use ottla_model::{ConfigResourceType, NodeId, Uuid};
use ottla_protocol::Str;

use crate::balancer_configs::BrokerList;
use crate::log_reports::LogReports;

/// The node's configs that affect the controller's decisions.
#[derive(Clone, Debug)]
pub struct ControllerConfig {
    pub node_id: NodeId,
    /// Of the broker in this process, if there is one.
    pub incarnation: Option<Uuid>,
    pub cluster_id: Str,
    /// The node's `server.properties`.
    pub static_broker: ConfigMap,
    /// `num.partitions`
    pub default_partitions: i32,
    /// `default.replication.factor`
    pub default_replication_factor: i16,
    /// `broker.session.timeout.ms`
    pub session_timeout_ms: i64,
    /// `broker.heartbeat.interval.ms`, which brokers may have set otherwise.
    pub heartbeat_interval_ms: i64,
    /// `delete.topic.enable`
    pub delete_topic_enable: bool,
    pub tokens: TokenConfig,
}

impl ControllerConfig {
    /// Returns whether an incarnation is one of the broker in this process, which may have taken over the first
    /// half of its predecessor's.
    pub(crate) fn is_own(&self, incarnation: Uuid) -> bool {
        let is_same = |own: &Uuid| own.0[8..] == incarnation.0[8..];
        self.incarnation.is_some_and(|first| [first, second_incarnation(first)].iter().any(is_same))
    }
}

/// Returns the incarnation with which a process registers again, to withdraw the claim that it has lost no records. It
/// follows from the first, so that a controller in the same process still recognises its broker.
pub fn second_incarnation(mut first: Uuid) -> Uuid {
    first.0[15] ^= 0xff;
    first
}

/// The directory of a replica that no broker has placed yet.
const UNASSIGNED: Uuid = Uuid::ONE;
/// The directory of a replica whose broker does not report directories.
const MIGRATING: Uuid = Uuid::ZERO;

#[derive(Clone, Copy)]
pub(crate) struct State<'a> {
    pub image: &'a MetadataImage,
    pub config: &'a ControllerConfig,
    pub reports: &'a LogReports,
}

impl State<'_> {
    pub fn metadata_version(&self) -> MetadataVersion {
        self.image.metadata_version()
    }

    pub fn elr_enabled(&self) -> bool {
        self.metadata_version().supports_eligible_leader_replicas()
            && self.image.features.level(ELIGIBLE_LEADER_REPLICAS_VERSION) > 0
    }

    pub fn has_directories(&self) -> bool {
        self.metadata_version().supports_directories()
    }

    pub fn topic(&self, name: &str) -> Option<&TopicImage> {
        self.image.topics.by_name(name).map(|topic| &**topic)
    }

    pub fn topic_by_id(&self, id: Uuid) -> Option<&TopicImage> {
        self.image.topics.by_id(id).map(|topic| &**topic)
    }

    pub fn topics(&self) -> impl Iterator<Item = &TopicImage> {
        self.image.topics.iter_by_name("").map(|topic| &**topic)
    }

    pub fn broker(&self, id: NodeId) -> Option<&BrokerRegistration> {
        self.image.cluster.broker(id).map(|broker| &**broker)
    }

    pub fn brokers(&self) -> impl Iterator<Item = &BrokerRegistration> {
        self.image.cluster.brokers().map(|broker| &**broker)
    }

    /// Whether the broker may lead and be in sync.
    pub fn is_active(&self, id: NodeId) -> bool {
        self.broker(id).is_some_and(BrokerRegistration::is_active)
    }

    /// Returns the brokers that are in maintenance, or retiring.
    pub fn listed(&self, list: BrokerList) -> BTreeSet<NodeId> {
        list.brokers(&self.image.configs, &self.config.static_broker)
    }

    pub fn is_controller(&self, id: NodeId) -> bool {
        id == self.config.node_id || self.image.cluster.controller(id).is_some()
    }

    /// Whether the broker wants no new replicas in any of its directories.
    pub fn is_cordoned(broker: &BrokerRegistration) -> bool {
        let cordoned = broker.cordoned_directories.as_deref().unwrap_or_default();
        !broker.directories.is_empty()
            && broker.directories.iter().all(|directory| cordoned.contains(directory))
    }

    /// Returns the directory for a new replica. The controller can choose only if the broker has exactly one.
    pub fn default_directory(&self, id: NodeId) -> Uuid {
        match self.broker(id).map(|broker| &broker.directories[..]) {
            Some([only]) => *only,
            Some([]) => MIGRATING,
            Some(_) | None => UNASSIGNED,
        }
    }

    /// Returns the node's static config, overridden by the cluster's dynamic defaults and its own dynamic config.
    pub fn layers(&self) -> Layers {
        self.image.configs.layers(self.config.node_id, self.config.static_broker.clone())
    }

    pub fn configs(&self, resource_type: i8, name: &str) -> ConfigMap {
        match ConfigResourceType::from_number(resource_type) {
            Some(kind) => self.image.configs.of(&ConfigResource { kind, name: Arc::from(name) }),
            None => ConfigMap::new(),
        }
    }

    pub fn unclean_election_enabled(&self, topic: &str) -> bool {
        let own = self.image.configs.topic(topic);
        self.layers().of_topic(&own).get(topic_key!("unclean.leader.election.enable"))
    }

    /// Returns whether a topic has `remote.storage.enable=true`.
    pub fn is_tiered(&self, topic: &str) -> bool {
        let own = self.image.configs.topic(topic);
        self.layers().of_topic(&own).get(topic_key!("remote.storage.enable"))
    }

    /// The in-sync replicas a partition needs, never more than it has replicas.
    pub fn effective_min_isr(&self, topic: &str, replicas: usize) -> usize {
        let own = self.image.configs.topic(topic);
        let min_isr = self.layers().of_topic(&own).get(topic_key!("min.insync.replicas"));
        replicas.min(min_isr as usize)
    }
}

/// The `delegation.token.*` configs.
#[derive(Clone, Debug, Default)]
pub struct TokenConfig {
    /// `delegation.token.secret.key`. `None` disables tokens.
    pub secret: Option<Secret>,
    /// `delegation.token.max.lifetime.ms`
    pub lifetime_ms_max: i64,
    /// `delegation.token.expiry.time.ms`
    pub renewal_ms: i64,
    /// `delegation.token.expiry.check.interval.ms`
    pub sweep_interval_ms: i64,
}
