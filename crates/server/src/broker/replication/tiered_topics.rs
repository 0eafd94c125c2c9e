//! Reports the tiered topics that this broker cannot treat as their configs say, above all because it is not
//! configured for tiered storage.
//!
//! Tiering is a topic config, so the controller can place such a replica here whatever this broker's own
//! configs are. The replica keeps its log start offset, and serves its local records. Each problem is logged once per
//! topic.

use std::collections::HashSet;

use ottla_model::{NodeId, Uuid};
use parking_lot::Mutex;
use tracing::{error, warn};

use crate::broker::partition::{PartitionHandle, TopicSettings};

/// The problems that have been logged, by topic id.
pub struct TieredTopics {
    has_store: bool,
    reported: Mutex<HashSet<(Uuid, Problem)>>,
}

#[derive(PartialEq, Eq, Hash)]
enum Problem {
    Hosted,
    CannotCatchUp,
    NotCompacted,
}

impl TieredTopics {
    pub fn new(has_store: bool) -> Self {
        Self { has_store, reported: Mutex::default() }
    }

    /// Logs an error if a replica is tiered and the broker has no store, and a warning if it inherits compaction.
    pub fn check(&self, replica: &PartitionHandle, settings: &TopicSettings) {
        if settings.skips_compaction && self.reported.lock().insert((replica.topic_id, Problem::NotCompacted))
        {
            warn!(
                topic = %replica.name.topic,
                "the topic is tiered, and is therefore not compacted although it inherits cleanup.policy=compact. Set \
                 cleanup.policy=delete on the topic"
            );
        }
        if !replica.view().is_tiered() {
            self.forget(replica.topic_id);
        } else if !self.has_store && self.reported.lock().insert((replica.topic_id, Problem::Hosted)) {
            error!(
                topic = %replica.name.topic,
                "this broker has a replica of a tiered topic (remote.storage.enable=true), but is not configured for \
                 tiered storage. While it leads a partition, nothing is copied to remote storage, and records that are \
                 only there cannot be read. Set remote.log.storage.system.enable=true and the store's configs"
            );
        }
    }

    /// Logs an error after `leader` has responded to a fetch with OFFSET_MOVED_TO_TIERED_STORAGE.
    pub fn offset_moved(&self, replica: &PartitionHandle, leader: NodeId) {
        if self.reported.lock().insert((replica.topic_id, Problem::CannotCatchUp)) {
            error!(
                topic = %replica.name.topic,
                partition = replica.name.partition,
                leader = leader.0,
                "cannot replicate a tiered topic: the leader has moved the next records to remote storage, which this \
                 broker cannot read. The replica will not join the ISR, and a reassignment to this broker will not \
                 complete. Set remote.log.storage.system.enable=true and the store's configs"
            );
        }
    }

    /// Forgets a topic that was deleted or is no longer tiered.
    pub fn forget(&self, topic_id: Uuid) {
        let mut reported = self.reported.lock();
        reported.remove(&(topic_id, Problem::Hosted));
        reported.remove(&(topic_id, Problem::CannotCatchUp));
        reported.remove(&(topic_id, Problem::NotCompacted));
    }
}
