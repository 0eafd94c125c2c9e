//! A share group as a partition leader knows it: its id and its configs.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use ottla_commit_log::ReadLimit;
use ottla_delivery::{DeliveryConfig, RedeliveryBackoff};
use ottla_metadata::configs::iso_8601_millis;
use ottla_metadata::configs::pauses::Pauses;
use ottla_metadata::features::SHARE_VERSION;
use ottla_metadata::{MetadataImage, group_key};
use ottla_model::Uuid;
use ottla_protocol::Str;
use parking_lot::Mutex;

use crate::broker::context::BrokerContext;

/// The first `share.version` with dead-letter topics.
const DEAD_LETTER_VERSION: i16 = 2;

/// A partition of a topic. With a group, it identifies a share-partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PartitionKey {
    pub topic_id: Uuid,
    pub index: i32,
}

/// What the sessions and share-partitions of one group have in common.
pub struct Group {
    pub id: Str,
    broker: Arc<BrokerContext>,
    session_count: AtomicUsize,
    /// The share-partitions that are in memory.
    pub(super) partition_count: AtomicUsize,
    /// The configs, and the image that they were read from.
    config: Mutex<(Weak<MetadataImage>, Arc<GroupConfig>)>,
}

/// The configs of a group that take effect.
#[derive(Debug)]
pub struct GroupConfig {
    /// Each share-partition adds what depends on its topic and on the free memory.
    pub delivery: DeliveryConfig,
    pub pauses: Pauses,
    pub isolation: ReadLimit,
    pub offset_reset: OffsetReset,
    pub dead_letter_topic: Option<String>,
    /// Whether dead letters have the key and the value of the original record.
    pub copies_dead_letters: bool,
}

/// `share.auto.offset.reset`
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetReset {
    Earliest,
    Latest,
    ByDuration { ms: i64 },
}

impl Group {
    pub fn new(id: Str, broker: Arc<BrokerContext>) -> Arc<Self> {
        let image = Arc::clone(&broker.image());
        let config = Mutex::new((Arc::downgrade(&image), GroupConfig::read(&broker, &image, &id)));
        Arc::new(Self {
            id,
            broker,
            session_count: AtomicUsize::new(0),
            partition_count: AtomicUsize::new(0),
            config,
        })
    }

    /// Returns the current configs. They are parsed again only after the metadata has changed.
    pub fn config(&self) -> Arc<GroupConfig> {
        let mut cached = self.config.lock();
        let image = self.broker.image();
        if cached.0.as_ptr() != Arc::as_ptr(&image) {
            *cached = (Arc::downgrade(&image), GroupConfig::read(&self.broker, &image, &self.id));
        }
        cached.1.clone()
    }

    /// Returns whether a member of the group has a session on this broker.
    pub fn has_sessions(&self) -> bool {
        self.session_count() > 0
    }

    pub fn session_count(&self) -> usize {
        self.session_count.load(Ordering::SeqCst)
    }

    pub fn set_session_count(&self, count: usize) {
        self.session_count.store(count, Ordering::SeqCst);
    }
}

impl GroupConfig {
    pub fn read(broker: &BrokerContext, image: &MetadataImage, group_id: &str) -> Arc<Self> {
        let (layers, own) = (broker.layers_of(image), image.configs.group(group_id));
        let configs = layers.of_group(&own);
        let dead_letter_topic = Some(configs.get(group_key!("errors.deadletterqueue.topic.name")))
            .filter(|name| !name.is_empty() && image.features.level(SHARE_VERSION) >= DEAD_LETTER_VERSION);
        let reset = configs.get(group_key!("share.auto.offset.reset"));
        Arc::new(Self {
            delivery: DeliveryConfig {
                lock_duration_ms: configs.get(group_key!("share.record.lock.duration.ms")),
                delivery_count_max: configs.get(group_key!("share.delivery.count.limit")) as i16,
                in_flight_max: configs.get(group_key!("share.partition.max.record.locks")).into(),
                allows_renewal: configs.get(group_key!("share.renew.acknowledge.enable")),
                has_dead_letter_topic: dead_letter_topic.is_some(),
                backoff: RedeliveryBackoff {
                    first_ms: configs.get(group_key!("share.redelivery.backoff.ms")),
                    multiplier: configs.get(group_key!("share.redelivery.backoff.multiplier")),
                    pause_ms_max: configs.get(group_key!("share.redelivery.backoff.max.ms")),
                },
                is_ordered: configs.get(group_key!("share.delivery.order")) == "key",
                ..DeliveryConfig::default()
            },
            pauses: Pauses::of(&own),
            isolation: match configs.get(group_key!("share.isolation.level")) == "read_committed" {
                true => ReadLimit::LastStableOffset,
                false => ReadLimit::HighWatermark,
            },
            offset_reset: match reset.strip_prefix("by_duration:").and_then(iso_8601_millis) {
                Some(ms) => OffsetReset::ByDuration { ms },
                None if reset == "earliest" => OffsetReset::Earliest,
                None => OffsetReset::Latest,
            },
            dead_letter_topic,
            copies_dead_letters: configs.get(group_key!("errors.deadletterqueue.copy.record.enable")),
        })
    }
}
