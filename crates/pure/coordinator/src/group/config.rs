//! The group coordinator's configs. All of them can change at run time.

pub(crate) mod consumer;

use std::sync::Arc;

use ottla_metadata::broker_key;
use ottla_metadata::configs::{ConfigMap, Layers};
use ottla_model::NodeId;

use self::consumer::ConsumerConfig;
use crate::group::memory::GroupMemory;

/// The values of the broker's `group.*` and `offsets.*` configs. Times are in milliseconds.
#[derive(Clone, Debug)]
pub struct CoordinatorConfig {
    /// `group.min.session.timeout.ms`
    pub min_session_timeout_ms: i32,
    /// `group.max.session.timeout.ms`
    pub max_session_timeout_ms: i32,
    /// `group.initial.rebalance.delay.ms`
    pub initial_rebalance_delay_ms: i32,
    /// `group.max.size`
    pub max_size: usize,
    /// `offsets.retention.minutes`, in milliseconds.
    pub offsets_retention_ms: i64,
    /// `offsets.retention.check.interval.ms`
    pub offsets_retention_check_interval_ms: i64,
    /// `offset.metadata.max.bytes`, counted in UTF-16 code units as in Kafka.
    pub offset_metadata_max: usize,
    /// `offsets.commit.timeout.ms`: how long a response waits for its records to be committed.
    pub write_timeout_ms: i64,
    pub consumer: ConsumerConfig,
    /// The broker whose dynamic configs apply.
    pub node_id: NodeId,
    /// The broker's own file. With the image, it yields the configs that a group or the cluster can override.
    pub static_broker: ConfigMap,
    /// The account that all coordinators of the broker share. It must not be replaced while they have groups.
    pub memory: Arc<GroupMemory>,
}

impl CoordinatorConfig {
    /// The time that a new member has to complete its first join. Kafka has no config for it.
    pub(crate) const NEW_MEMBER_JOIN_TIMEOUT_MS: i64 = 5 * 60 * 1000;

    /// The maximum number of pending member ids per group. This limit is specific to Ottla: requesting an id costs a
    /// client nothing, and each id is kept for the session timeout that the client chooses.
    pub const PENDING_MEMBERS_MAX: usize = 10_000;
}

impl Default for CoordinatorConfig {
    fn default() -> Self {
        let layers = Layers::default();
        Self {
            min_session_timeout_ms: layers.get(broker_key!("group.min.session.timeout.ms")),
            max_session_timeout_ms: layers.get(broker_key!("group.max.session.timeout.ms")),
            initial_rebalance_delay_ms: layers.get(broker_key!("group.initial.rebalance.delay.ms")),
            max_size: layers.get(broker_key!("group.max.size")) as usize,
            offsets_retention_ms: i64::from(layers.get(broker_key!("offsets.retention.minutes"))) * 60 * 1000,
            offsets_retention_check_interval_ms: layers
                .get(broker_key!("offsets.retention.check.interval.ms")),
            offset_metadata_max: layers.get(broker_key!("offset.metadata.max.bytes")) as usize,
            write_timeout_ms: layers.get(broker_key!("offsets.commit.timeout.ms")).into(),
            consumer: ConsumerConfig::new(&layers),
            node_id: NodeId(0),
            static_broker: ConfigMap::new(),
            memory: GroupMemory::new(512 << 20),
        }
    }
}
