//! The cluster metadata as modern groups use it: configs, topic hashes, and the topics that have changed recently.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use ottla_metadata::configs::{BrokerKey, GroupKey, Layers};
use ottla_metadata::features::MetadataVersion;
use ottla_metadata::{
    MetadataChanges, MetadataImage, TopicChange, TopicChangeKind, TopicImage, broker_key, group_key,
};
use ottla_model::{ConfigResourceType, NodeId, Offset, Uuid};
use ottla_protocol::Str;
use twox_hash::XxHash3_64;

use crate::group::config::CoordinatorConfig;
use crate::group::group_type::GroupType;

/// The number of topic changes that are remembered. A group that has missed more computes its metadata hash again.
const CHANGED_TOPICS_MAX: usize = 256;

/// The effective configs of one group that all group types have.
#[derive(Clone, Copy, Debug)]
pub(crate) struct GroupLimits {
    pub session_timeout_ms: i32,
    pub heartbeat_interval_ms: i32,
    /// The minimum time between two target assignments.
    pub assignment_interval_ms: i32,
    pub max_size: usize,
}

/// The current metadata image, and the values derived from it.
#[derive(Debug)]
pub(crate) struct Cluster {
    pub image: Arc<MetadataImage>,
    /// The offset of the last image that created a topic, or of the first image.
    pub topics_created_at: Offset,
    pub metadata_version: MetadataVersion,
    layers: Layers,
    config_version: u64,
    /// Contains only topics that exist.
    topic_hashes: BTreeMap<Arc<str>, i64>,
    /// The latest topics whose hash has changed, oldest first.
    changed_topics: VecDeque<Arc<str>>,
    /// The number of topic changes so far.
    topics_version: u64,
}

impl Cluster {
    pub fn new(config: &CoordinatorConfig, image: Arc<MetadataImage>) -> Self {
        Self {
            topics_created_at: image.provenance.offset,
            metadata_version: image.features.metadata_version().unwrap_or(MetadataVersion::LATEST),
            layers: image.configs.layers(config.node_id, config.static_broker.clone()),
            image,
            config_version: 0,
            topic_hashes: BTreeMap::new(),
            changed_topics: VecDeque::new(),
            topics_version: 0,
        }
    }

    /// Moves to the next image. The cost depends on `changes` only; groups notice them at their next heartbeat.
    pub fn update(
        &mut self,
        config: &CoordinatorConfig,
        image: &Arc<MetadataImage>,
        changes: &MetadataChanges,
    ) {
        let before = std::mem::replace(&mut self.image, Arc::clone(image));
        self.metadata_version = image.features.metadata_version().unwrap_or(self.metadata_version);
        if changes
            .configs
            .iter()
            .any(|it| matches!(it.kind, ConfigResourceType::Broker | ConfigResourceType::Group))
        {
            self.reconfigure(config);
        }
        if changes.brokers.iter().any(|broker| rack(&before, *broker) != rack(image, *broker)) {
            // Any topic may have a replica there.
            self.topic_hashes.clear();
            self.changed_topics.clear();
            self.topics_version += 1;
        }
        for (id, change) in &changes.topics {
            if change.kind == TopicChangeKind::Created {
                self.topics_created_at = image.provenance.offset;
            }
            if change.kind != TopicChangeKind::Changed || have_replicas_changed(&before, image, *id, change) {
                self.topic_hashes.remove(&change.name);
                if self.changed_topics.len() == CHANGED_TOPICS_MAX {
                    self.changed_topics.pop_front();
                }
                self.changed_topics.push_back(Arc::clone(&change.name));
                self.topics_version += 1;
            }
        }
    }

    /// Reads the configs again, and invalidates the values that groups have cached.
    pub fn reconfigure(&mut self, config: &CoordinatorConfig) {
        self.layers = self.image.configs.layers(config.node_id, config.static_broker.clone());
        self.config_version += 1;
    }

    /// Returns a number that changes whenever a group or broker config does.
    pub fn config_version(&self) -> u64 {
        self.config_version
    }

    pub fn broker_config<T>(&self, key: BrokerKey<T>) -> T {
        self.layers.get(key)
    }

    /// Returns the group's own value within the broker's bounds, or else the broker's value.
    pub fn group_config<T>(&self, group_id: &str, key: GroupKey<T>) -> T {
        self.layers.of_group(&self.image.configs.group(group_id)).get(key)
    }

    pub fn limits(&self, kind: GroupType, group_id: &str) -> GroupLimits {
        let (session, heartbeat, assignment, max_size) = match kind {
            GroupType::Consumer => (
                group_key!("consumer.session.timeout.ms"),
                group_key!("consumer.heartbeat.interval.ms"),
                group_key!("consumer.assignment.interval.ms"),
                broker_key!("group.consumer.max.size"),
            ),
            GroupType::Share => (
                group_key!("share.session.timeout.ms"),
                group_key!("share.heartbeat.interval.ms"),
                group_key!("share.assignment.interval.ms"),
                broker_key!("group.share.max.size"),
            ),
            GroupType::Streams => (
                group_key!("streams.session.timeout.ms"),
                group_key!("streams.heartbeat.interval.ms"),
                group_key!("streams.assignment.interval.ms"),
                broker_key!("group.streams.max.size"),
            ),
        };
        GroupLimits {
            session_timeout_ms: self.group_config(group_id, session),
            heartbeat_interval_ms: self.group_config(group_id, heartbeat),
            assignment_interval_ms: self.group_config(group_id, assignment),
            max_size: self.broker_config(max_size) as usize,
        }
    }

    pub fn topics_version(&self) -> u64 {
        self.topics_version
    }

    /// Returns whether a topic that is `relevant` may have changed since `version`.
    pub fn has_changed_since(&self, version: u64, relevant: impl Fn(&str) -> bool) -> bool {
        let missed = (self.topics_version - version) as usize;
        missed > self.changed_topics.len()
            || self.changed_topics.iter().rev().take(missed).any(|topic| relevant(topic))
    }

    /// Returns Apache Kafka's hash of the topics that exist, or zero if none does. `topics` must be sorted.
    pub fn metadata_hash<'a>(&mut self, topics: impl IntoIterator<Item = &'a Str>) -> i64 {
        let mut hashes = Vec::new();
        for name in topics {
            let name = name.as_str();
            let hash = self.topic_hashes.get(name).copied().or_else(|| {
                let topic = self.image.topics.by_name(name)?;
                let hash = topic_hash(&self.image, topic);
                self.topic_hashes.insert(Arc::clone(&topic.name), hash);
                Some(hash)
            });
            hashes.extend(hash.into_iter().flat_map(i64::to_le_bytes));
        }
        if hashes.is_empty() { 0 } else { XxHash3_64::oneshot(&hashes) as i64 }
    }
}

fn rack(image: &MetadataImage, broker: NodeId) -> Option<&str> {
    image.cluster.broker(broker)?.rack.as_deref()
}

/// Distinguishes new and reassigned partitions from changes of leaders and ISRs, which are far more frequent.
fn have_replicas_changed(
    before: &MetadataImage,
    after: &MetadataImage,
    id: Uuid,
    change: &TopicChange,
) -> bool {
    change.partitions.iter().any(|partition| {
        let [before, after] = [before, after].map(|image| image.topics.partition(id, *partition));
        before.map(|it| &it.replicas) != after.map(|it| &it.replicas)
    })
}

/// Hashes a topic's id, name, and the racks of each partition, in the byte layout of Kafka's hash stream.
fn topic_hash(image: &MetadataImage, topic: &TopicImage) -> i64 {
    let utf16 = |text: &str| text.encode_utf16().collect::<Vec<u16>>();
    let put_string = |bytes: &mut Vec<u8>, text: &[u16]| {
        bytes.extend(text.iter().flat_map(|unit| unit.to_le_bytes()));
        bytes.extend((text.len() as i32).to_le_bytes());
    };
    // The first byte is the version of the layout. The id follows as two little-endian longs.
    let mut bytes = vec![0];
    bytes.extend(topic.id.0.chunks(8).flat_map(|half| half.iter().rev()));
    put_string(&mut bytes, &utf16(&topic.name));
    bytes.extend((topic.partitions.len() as i32).to_le_bytes());
    for (index, partition) in &topic.partitions {
        bytes.extend(index.to_le_bytes());
        let mut racks: Vec<_> =
            partition.replicas.iter().filter_map(|id| rack(image, *id)).map(utf16).collect();
        racks.sort_unstable();
        for rack in racks {
            bytes.extend((rack.len() as i32).to_le_bytes());
            put_string(&mut bytes, &rack);
        }
    }
    XxHash3_64::oneshot(&bytes) as i64
}
