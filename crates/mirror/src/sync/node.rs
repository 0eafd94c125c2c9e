//! What the loop needs from the broker that runs it, and one mirror's part of that broker's metadata.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_client::ClientConfig;
use ottla_metadata::configs::mirrors::{self, MirrorConfigs, MirrorState};
use ottla_metadata::{ConfigResource, ConfigsImage};
use ottla_mirroring::status::{END_PREFIX, Finding, LATE_WRITES, SERVED, VERIFIED};
use ottla_model::ConfigResourceType;
use tokio::time::Instant;

use crate::configs::BOOTSTRAP_SERVERS;

/// The broker that runs the loop. Each clone tracks which changes it has seen.
pub trait Node: Clone + Send + Sync + 'static {
    /// Returns the dynamic configs, including the credentials that DescribeConfigs hides.
    fn configs(&self) -> ConfigsImage;

    /// Waits until the dynamic configs may have changed since the last call.
    fn changed(&mut self) -> impl Future<Output = ()> + Send;

    /// Returns whether the broker is designated, and cannot have been fenced since `began`.
    fn is_surely_designated(&self, began: Instant) -> bool;

    /// Returns `mirror.metadata.refresh.interval.ms`.
    fn refresh_interval(&self) -> Duration;

    /// Returns whether the broker's `acks.durability` is `fsync`.
    fn is_fsync_default(&self) -> bool;

    /// Returns the config of a client of this cluster, with the broker's own credentials.
    fn client(&self) -> ClientConfig;

    /// Returns the config of a client of a mirror's source, or a message without credentials. It may read files.
    fn source_client(&self, configs: &MirrorConfigs) -> Result<ClientConfig, String>;

    /// Returns a message if the producer ids of a source with this cluster id would collide with this cluster's.
    fn check_source_id(&self, cluster_id: &str) -> Result<(), String>;
}

/// Returns whether any mirror has configs.
pub fn has_mirrors(configs: &ConfigsImage) -> bool {
    configs
        .of(&ConfigResource::default_broker())
        .keys()
        .any(|name| mirrors::split_config_name(name).is_some())
}

pub(crate) fn all_mirrors(configs: &ConfigsImage) -> BTreeMap<String, MirrorConfigs> {
    let cluster = configs.of(&ConfigResource::default_broker());
    MirrorConfigs::all(cluster.iter().map(|(name, value)| (&**name, &**value)))
}

/// Returns the state of a topic if it belongs to this mirror.
pub(crate) fn state_of(configs: &ConfigsImage, mirror: &str, topic: &str) -> Option<MirrorState> {
    let own = configs.topic(topic);
    MirrorState::parse(own.get(mirrors::STATE)?)
        .filter(|_| own.get(mirrors::NAME).is_some_and(|it| **it == *mirror))
}

/// What a mirror's rounds depend on. A change starts a round.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct Orders {
    /// The mirror's configs, without those in which the loop publishes its results.
    pub configs: MirrorConfigs,
    pub states: BTreeMap<String, MirrorState>,
    /// The stopped topics in which a group's offset may still need a correction.
    pub pending: BTreeSet<String>,
    pub interval: Duration,
}

impl Orders {
    pub fn read(node: &impl Node, mirror: &str) -> Self {
        let image = node.configs();
        let mut configs = all_mirrors(&image).remove(mirror).unwrap_or_default();
        let is_result = |key: &str| {
            [SERVED, VERIFIED, LATE_WRITES].contains(&key)
                || key.starts_with(END_PREFIX)
                || Finding::ALL.iter().any(|it| it.key() == key)
        };
        configs.0.retain(|key, _| !is_result(key));
        let mut orders = Self { configs, interval: node.refresh_interval(), ..Self::default() };
        for (topic, own) in image.iter().filter(|(resource, _)| resource.kind == ConfigResourceType::Topic) {
            let Some(state) = state_of(&image, mirror, &topic.name) else { continue };
            orders.states.insert(topic.name.to_string(), state);
            orders.pending.extend(own.contains_key(mirrors::OFFSETS_PENDING).then(|| topic.name.to_string()));
        }
        orders
    }

    /// Returns whether the mirror has a source.
    pub fn exists(&self) -> bool {
        self.configs.get(BOOTSTRAP_SERVERS).is_some()
    }

    pub fn has(&self, state: MirrorState) -> bool {
        self.states.values().any(|it| *it == state)
    }

    /// Returns whether a topic belongs to the mirror, and is neither paused nor stopped.
    pub fn is_synced(&self, topic: &str) -> bool {
        self.states.get(topic).is_some_and(|state| state.is_read_only() && *state != MirrorState::Paused)
    }
}
