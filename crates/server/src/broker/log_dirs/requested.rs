//! The log directories that were requested for replicas before this broker had them (KIP-113).

use std::collections::BTreeMap;

use ottla_model::{TopicPartition, Uuid};

/// The most requests that are remembered. The oldest makes room; its replica can still be moved later.
pub const REQUESTS_MAX: usize = 10_000;

/// The requests that no new log has used yet. They are lost at a restart, as in Apache Kafka.
#[derive(Default)]
pub struct RequestedDirs {
    /// The directory of each partition, and the number of its request.
    by_partition: BTreeMap<TopicPartition, (Uuid, u64)>,
    by_number: BTreeMap<u64, TopicPartition>,
    next_number: u64,
}

impl RequestedDirs {
    /// Remembers the directory for a partition, in place of an earlier one.
    pub fn insert(&mut self, partition: TopicPartition, dir: Uuid) {
        self.take(&partition);
        if self.by_number.len() >= REQUESTS_MAX
            && let Some((_, oldest)) = self.by_number.pop_first()
        {
            self.by_partition.remove(&oldest);
        }
        self.by_number.insert(self.next_number, partition.clone());
        self.by_partition.insert(partition, (dir, self.next_number));
        self.next_number += 1;
    }

    /// Returns the directory that was requested for a partition, and forgets the request.
    pub fn take(&mut self, partition: &TopicPartition) -> Option<Uuid> {
        let (dir, number) = self.by_partition.remove(partition)?;
        self.by_number.remove(&number);
        Some(dir)
    }
}
