//! The one step that deletes the objects of segments. It takes a reason, and verifies both that and the store.
//!
//! Deletions have their own tasks and limits, so no copy waits for them.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::try_join;
use futures_util::stream::{FuturesUnordered, TryStreamExt};
use ottla_metadata::topic_key;
use ottla_model::{ErrorCode, LeaderEpoch};
use ottla_store::StoreError;
use ottla_tier::{PartitionId, RemoteSegment, SegmentObject, SegmentState};
use tokio::sync::Semaphore;

use super::shared::{CurrentImage, Shared, TierError};
use super::snapshot::Snapshot;
use crate::broker::partition::PartitionHandle;

/// The most segments whose deletion shares a batch of records.
const DELETIONS_PER_BATCH: usize = 64;

/// Why segments are deleted.
#[derive(Clone, Copy)]
pub enum Reason<'a> {
    /// They are [garbage](ottla_tier::Garbage) for the leader of this epoch.
    Garbage(&'a PartitionHandle, LeaderEpoch),
    /// The topic has `remote.log.delete.on.disable`, and is no longer tiered.
    TierDisabled(&'a PartitionHandle, CurrentImage),
    TopicDeleted(CurrentImage),
    /// This broker has begun the copies and given them up. Either it has never tried to record them as finished, or it
    /// has read that they are being deleted.
    Abandoned,
}

/// Deletes those segments of one partition for which `reason` holds, in order, and records each step.
pub async fn delete(
    shared: &Shared,
    segments: &[Arc<RemoteSegment>],
    reason: Reason<'_>,
) -> Result<(), TierError> {
    for batch in segments.chunks(DELETIONS_PER_BATCH) {
        // The semaphore is never closed.
        let _permit = shared.deletion_batches.acquire().await;
        shared.ownership.confirm().await?;
        let batch = verified(shared, batch, reason).await?;
        shared.metadata.advance(&batch, SegmentState::DeleteStarted).await?;
        delete_objects(shared, &batch).await?;
        // Confirm the store again before recording the result. In the wrong store, the deletions would have succeeded
        // without deleting anything.
        shared.ownership.confirm().await?;
        shared.metadata.advance(&batch, SegmentState::DeleteFinished).await?;
        if let Some((first, last)) = batch.first().zip(batch.last()) {
            let cause = match reason {
                Reason::Garbage(..) => "they are below the log start offset, or no part of the leader's log",
                Reason::TierDisabled(..) => "of remote.log.delete.on.disable",
                Reason::TopicDeleted(_) => "their topic is deleted",
                Reason::Abandoned => "their copies were not finished",
            };
            let (partition, count) = (format!("{}-{}", first.topic, first.partition.index), batch.len());
            let offsets = format!("{}-{}", first.start, last.end + -1);
            tracing::info!(%partition, %offsets, count, "deleted remote segments, because {cause}");
        }
    }
    Ok(())
}

/// Returns those of `segments` for which `reason` holds now.
async fn verified(
    shared: &Shared,
    segments: &[Arc<RemoteSegment>],
    reason: Reason<'_>,
) -> Result<Vec<Arc<RemoteSegment>>, TierError> {
    let mut segments = segments.to_vec();
    match reason {
        Reason::Garbage(handle, epoch) => {
            let snapshot = Snapshot::take(shared, handle).await?;
            if snapshot.deleting_epoch() != Some(epoch) {
                return Err(ErrorCode::NotLeaderOrFollower.into());
            }
            let garbage = snapshot.facts().garbage(&snapshot.listed.segments);
            let garbage: BTreeSet<_> = garbage.iter().map(|(segment, _)| segment.id).collect();
            segments.retain(|it| garbage.contains(&it.id));
        }
        Reason::TierDisabled(handle, _) if is_tier_disabled(shared, handle) => {}
        Reason::TierDisabled(..) => return Err(ErrorCode::NotLeaderOrFollower.into()),
        Reason::TopicDeleted(_) => segments.retain(|it| is_topic_deleted(shared, it.partition)),
        Reason::Abandoned => segments.retain(|it| {
            shared.metadata.state(it) != Some(SegmentState::CopyFinished)
                && !shared.metadata.has_forgotten(it)
        }),
    }
    Ok(segments)
}

/// Returns whether this broker leads a partition whose operator has given up its tier.
pub fn is_tier_disabled(shared: &Shared, handle: &PartitionHandle) -> bool {
    shared.topic_flag(&handle.name.topic, topic_key!("remote.log.delete.on.disable"))
        && !shared.topic_flag(&handle.name.topic, topic_key!("remote.storage.enable"))
        && !handle.view().is_tiered()
        && handle.leadership().leads
}

pub fn is_topic_deleted(shared: &Shared, partition: PartitionId) -> bool {
    shared.broker.image().topics.by_id(partition.topic_id).is_none()
}

/// Deletes the manifests one after the other, so that those that remain after an interruption describe a log without a
/// hole. The other objects of each segment follow concurrently.
async fn delete_objects(shared: &Shared, segments: &[Arc<RemoteSegment>]) -> Result<(), StoreError> {
    // The semaphore serves its waiters in order, so the manifests are deleted in order. The first failure cancels all
    // remaining deletions.
    let turn = &Semaphore::new(1);
    let mut deletions = FuturesUnordered::new();
    for segment in segments {
        deletions.push(async move {
            let permit = turn.acquire().await;
            delete_object(shared, segment, SegmentObject::Manifest).await?;
            drop(permit);
            let [indexes, log] =
                [SegmentObject::Indexes, SegmentObject::Log].map(|it| delete_object(shared, segment, it));
            try_join(indexes, log).await
        });
    }
    while deletions.try_next().await?.is_some() {}
    Ok(())
}

async fn delete_object(
    shared: &Shared,
    segment: &RemoteSegment,
    object: SegmentObject,
) -> Result<(), StoreError> {
    let _permit = shared.deletion_requests.acquire().await;
    shared.storage.delete(segment, object).await
}
