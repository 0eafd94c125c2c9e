//! Sets up the coordinator runtime for consumer groups.

use std::sync::Arc;
use std::time::Duration;

use ottla_coordinator::group::{ConsumerConfig, CoordinatorConfig, GroupCoordinator, GroupMemory};
use ottla_record::{Codec, Compression};

use super::coordinator_runtime::{CoordinatorRuntime, RuntimeConfig};
use crate::broker::context::BrokerContext;
use crate::broker::context::internal_topics::CONSUMER_OFFSETS;

/// The group coordinators of this broker.
pub type GroupCoordinators = CoordinatorRuntime<GroupCoordinator>;

/// Returns the runtime for `__consumer_offsets`, configured by the broker's `group.*` and `offsets.*` configs.
pub fn runtime(broker: &BrokerContext) -> Arc<GroupCoordinators> {
    let (groups, offsets) = (&broker.config.groups, &broker.config.offsets);
    let machine = CoordinatorConfig {
        min_session_timeout_ms: groups.min_session_timeout_ms,
        max_session_timeout_ms: groups.max_session_timeout_ms,
        initial_rebalance_delay_ms: groups.initial_rebalance_delay_ms,
        max_size: usize::try_from(groups.size_max).unwrap_or(0),
        offsets_retention_ms: i64::from(offsets.retention_minutes) * 60_000,
        offsets_retention_check_interval_ms: offsets.retention_check_interval_ms,
        offset_metadata_max: usize::try_from(offsets.metadata_bytes_max).unwrap_or(0),
        write_timeout_ms: i64::from(offsets.commit_timeout_ms),
        consumer: ConsumerConfig::new(&broker.config.layers()),
        node_id: broker.node_id,
        static_broker: broker.config.static_broker.clone(),
        memory: GroupMemory::new(broker.config.resources.groups_bytes()),
    };
    let codec = u8::try_from(offsets.topic_compression_codec).ok().and_then(Codec::from_id);
    let config = RuntimeConfig {
        topic: CONSUMER_OFFSETS,
        partitions: offsets.topic_num_partitions,
        compression: Compression::of(codec.unwrap_or(Codec::None)),
        load_buffer_bytes: usize::try_from(offsets.load_buffer_bytes).unwrap_or(0).max(1),
        commit_timeout: Duration::from_millis(machine.write_timeout_ms.max(0) as u64),
    };
    Arc::new(CoordinatorRuntime::new(config, machine, broker.shared_image(), None))
}
