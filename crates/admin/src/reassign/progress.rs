//! How many bytes the reassignments in progress have yet to copy, estimated from the sizes of their replicas.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use ottla_client::Admin;
use ottla_model::TopicPartition;

use super::Ongoing;
use crate::Result;
use crate::survey::Storage;

/// How long a broker may take to describe its log directories.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The bytes of one partition's new replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Transfer {
    /// Their size when they are complete.
    pub total: u64,
    /// The part of `total` that has not been copied.
    pub left: u64,
}

/// Returns the transfer of each partition whose size is known. A broker that does not respond has copied nothing.
pub async fn transfers(admin: &Admin, ongoing: &Ongoing) -> Result<BTreeMap<TopicPartition, Transfer>> {
    if ongoing.is_empty() {
        return Ok(BTreeMap::new());
    }
    let topics = Vec::from_iter(ongoing.keys().map(|of| of.topic.clone()).collect::<BTreeSet<_>>());
    let storage = Storage::fetch(admin, &*admin.metadata().await?, Some(&topics), TIMEOUT).await;
    let mut sizes = HashMap::new();
    for (broker, directories) in &storage.brokers {
        for topic in directories.iter().flat_map(|directory| &directory.topics) {
            for replica in topic.partitions.iter().filter(|replica| !replica.is_future_key) {
                let size = u64::try_from(replica.partition_size).unwrap_or(0);
                sizes.insert((*broker, topic.name.as_str(), replica.partition_index), size);
            }
        }
    }
    let transfers = ongoing.iter().filter_map(|(of, moving)| {
        let size = |broker: &_| sizes.get(&(*broker, &*of.topic, of.partition)).copied();
        let complete =
            moving.replicas.iter().filter(|id| !moving.adding.contains(id)).filter_map(size).max()?;
        let left = moving.adding.iter().map(|broker| complete.saturating_sub(size(broker).unwrap_or(0)));
        Some((of.clone(), Transfer { total: complete * moving.adding.len() as u64, left: left.sum() }))
    });
    Ok(transfers.collect())
}
