//! Deletes the segments of deleted topics.
//!
//! The leader of the `__remote_log_metadata` partition that lists the segments deletes them, so the cleanup survives
//! the loss of any broker. If that leader is an Apache Kafka broker, it does not delete them. Every broker therefore
//! also deletes the segments that remain for a long time.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_model::Offset;
use ottla_tier::{PartitionId, metadata_partition};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tracing::{debug, info};

use super::deletion::{self, Reason, is_topic_deleted};
use super::shared::{Shared, TierError};

/// The number of rounds between reads of all metadata partitions. Other rounds read only those that the broker leads.
const FOREIGN_ROUNDS: u64 = 10;

#[derive(Default)]
pub struct Orphans {
    rounds: u64,
    /// The orphans at the last read of all metadata partitions.
    earlier: BTreeSet<PartitionId>,
}

impl Orphans {
    /// Runs one round. Returns the other partitions that have segments.
    pub async fn clean_up(&mut self, shared: &Arc<Shared>) -> Vec<PartitionId> {
        let Some(topic) = shared.metadata.topic() else { return Vec::new() };
        let (reads_all, began) = (self.rounds.is_multiple_of(FOREIGN_ROUNDS), Instant::now());
        self.rounds += 1;
        let leads = |index| topic.partitions.get(&index).is_some_and(|it| it.leader == shared.broker.node_id);
        for index in topic.partitions.keys().copied().filter(|index| reads_all || leads(*index)) {
            if let Err(error) = shared.metadata.read(&topic, index, Some(began), Offset::ZERO).await {
                debug!(%error, "cannot look for the segments of deleted topics");
            }
        }
        let all = shared.metadata.partitions().into_iter().map(|(id, _)| id);
        let (orphans, others): (Vec<_>, Vec<_>) = all.partition(|id| is_topic_deleted(shared, *id));
        let is_due = |id: &PartitionId| {
            leads(metadata_partition(*id, topic.partitions.len())) || reads_all && self.earlier.contains(id)
        };
        let due: Vec<_> = orphans.iter().copied().filter(is_due).collect();
        if reads_all {
            self.earlier = orphans.into_iter().collect();
        }
        if !due.is_empty()
            && let Err(error) = delete(shared, due).await
        {
            debug!(%error, "cannot delete the segments of deleted topics");
        }
        others
    }
}

/// Returns the number of segments of deleted topics that this broker has yet to delete.
pub fn backlog(shared: &Shared) -> usize {
    let Some(topic) = shared.metadata.topic() else { return 0 };
    let is_due = |id| {
        let listing = topic.partitions.get(&metadata_partition(id, topic.partitions.len()));
        listing.is_some_and(|it| it.leader == shared.broker.node_id) && is_topic_deleted(shared, id)
    };
    shared.metadata.partitions().into_iter().filter(|(id, _)| is_due(*id)).map(|(_, count)| count).sum()
}

async fn delete(shared: &Arc<Shared>, partitions: Vec<PartitionId>) -> Result<(), TierError> {
    shared.ownership.last_check()?;
    let current = shared.await_current_image().await?;
    let mut deletions = JoinSet::new();
    for id in partitions.into_iter().filter(|id| is_topic_deleted(shared, *id)) {
        let shared = shared.clone();
        deletions.spawn(async move {
            shared.metadata.catch_up(id, Instant::now()).await?;
            let segments: Vec<_> = shared.metadata.segments(id).into_iter().map(|it| it.segment).collect();
            deletion::delete(&shared, &segments, Reason::TopicDeleted(current)).await?;
            if let Some(first) = segments.first() {
                let (topic, partition, count) = (&*first.topic, id.index, segments.len());
                info!(topic, partition, count, "deleted the remote segments of a deleted topic");
            }
            Ok(())
        });
    }
    deletions.join_all().await.into_iter().collect()
}
