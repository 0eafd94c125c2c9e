//! Reads of a mirror partition's own log and configs, for the comparison with its source.

use ottla_commit_log::ReadLimit;
use ottla_metadata::configs::mirrors::CAUGHT_UP_TIMESTAMP;
use ottla_metadata::topic_key;
use ottla_mirroring::evidence::Evidence;
use ottla_mirroring::failure::Failure;
use ottla_model::{Millis, Offset, TopicPartition};
use ottla_record::{Batch, Batches};
use ottla_runtime::{clock, loops};

use super::led::Problem;
use crate::broker::context::BrokerContext;
use crate::broker::partition::{PartitionHandle, ReadBudget};

/// Reads at least one batch from `offset` on, unless the log has none. Returns `None` while they are being loaded from
/// the tier.
pub fn read(
    handle: &PartitionHandle,
    offset: Offset,
    max_bytes: usize,
) -> Result<Option<Vec<Batch>>, Problem> {
    let unreadable = |error: &dyn ToString| {
        Problem::of(format_args!("cannot read the local log at offset {offset}: {}", error.to_string()))
    };
    let is_local = offset >= handle.view().local_start_offset();
    let limit = if is_local { ReadLimit::LogEnd } else { ReadLimit::HighWatermark };
    let mut budget = ReadBudget::new(1, max_bytes);
    let bytes = loops::run_long_here(|| {
        let read = handle.read(offset, limit, max_bytes, &mut budget).map_err(|error| unreadable(&error))?;
        read.records.to_bytes().map_err(|error| unreadable(&error))
    })?;
    // Damage must not be taken for a divergence, which would delete records.
    let checked = Batches::new(bytes).map(|batch| batch.and_then(|it| it.verify_crc().map(|()| it)));
    let batches = checked.collect::<Result<_, _>>().map_err(|error| unreadable(&error))?;
    Ok((!budget.awaits_records).then_some(batches))
}

/// The configs of a compacted topic that limit how long it may be behind.
#[derive(Clone, Copy, Debug)]
pub struct Compaction {
    /// Whether the local topic is compacted. Otherwise the source's `cleanup.policy` is unknown, or is not copied.
    pub is_local: bool,
    pub delete_retention_ms: i64,
    /// `mirror.caught.up.timestamp`
    pub caught_up_at: Option<Millis>,
}

impl Compaction {
    /// Returns the configs that apply if the source compacts the topic.
    pub fn of(broker: &BrokerContext, topic: &str) -> Self {
        let image = broker.image();
        let (layers, own) = (broker.layers_of(&image), image.configs.topic(topic));
        let configs = layers.of_topic(&own);
        Self {
            is_local: configs.get(topic_key!("cleanup.policy")).iter().any(|policy| policy == "compact"),
            delete_retention_ms: configs.get(topic_key!("delete.retention.ms")),
            caught_up_at: configs.get(topic_key!(CAUGHT_UP_TIMESTAMP)).map(Millis),
        }
    }

    /// Returns the configs for an alignment, or `None` if nothing shows that the partition is compacted. One that has
    /// failed as stale stays so with any later configs.
    pub fn known(broker: &BrokerContext, partition: &TopicPartition) -> Option<Self> {
        let (own, configs) =
            (Self::of(broker, &partition.topic), broker.image().configs.topic(&partition.topic));
        match Evidence::read(|name| configs.get(name).map(|value| &**value), partition.partition).failure {
            Some(Failure::Stale(delete_retention_ms)) => {
                Some(Self { delete_retention_ms, caught_up_at: Some(Millis(0)), ..own })
            }
            _ => (own.is_local || own.caught_up_at.is_some()).then_some(own),
        }
    }

    /// Returns whether the source may have dropped a tombstone or marker that was written after `caught_up_at`.
    pub fn has_expired(&self, caught_up_at: Millis) -> bool {
        clock::now() - caught_up_at > self.delete_retention_ms
    }
}
