//! The one step that deletes the objects of segments. It takes a reason, and verifies both that and the store.
//!
//! Deletions have their own tasks and limits, so no copy waits for them.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::try_join;
use futures_util::stream::{FuturesUnordered, TryStreamExt};
use ottla_metadata::topic_key;
use ottla_model::{ErrorCode, LeaderEpoch, Uuid};
use ottla_store::{StoreError, StoreErrorKind};
use ottla_tier::{Garbage, PartitionId, RemoteSegment, SegmentObject, SegmentState};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::shared::{CurrentImage, Shared, TierError};
use super::snapshot::Snapshot;
use crate::broker::partition::PartitionHandle;

/// The most segments whose deletion shares a batch of records.
const DELETIONS_PER_BATCH: usize = 64;

/// Why segments are deleted.
#[derive(Clone, Copy)]
pub enum Reason<'a> {
    /// They are [`Garbage`] for the leader of this epoch.
    Garbage(&'a PartitionHandle, LeaderEpoch, &'a KeptCopies),
    /// The topic has `remote.log.delete.on.disable`, and is no longer tiered.
    TierDisabled(&'a PartitionHandle, CurrentImage),
    TopicDeleted(CurrentImage),
    /// This broker has begun the copies and given them up. Either it has never tried to record them as finished, or it
    /// has read that they are being deleted.
    Abandoned,
}

/// The [superseded](Garbage::Superseded) copies of one partition that may be complete in the store.
///
/// They stay until the log start offset passes them. A rebuild may be listing such a copy. Or a former leader of the
/// metadata has the record that finishes it, and an unclean election would make the catalog list a deleted segment.
#[derive(Default)]
pub struct KeptCopies(Mutex<BTreeSet<Uuid>>);

impl KeptCopies {
    /// Returns the garbage of `snapshot` without these copies, and forgets those that are no longer superseded.
    pub fn other_garbage(&self, snapshot: &Snapshot) -> Vec<Arc<RemoteSegment>> {
        let garbage = snapshot.facts().garbage(&snapshot.listed.segments);
        let mut kept = self.0.lock();
        let (still_kept, others): (Vec<_>, Vec<_>) =
            garbage.into_iter().partition(|(it, why)| *why == Garbage::Superseded && kept.contains(&it.id));
        *kept = still_kept.iter().map(|(segment, _)| segment.id).collect();
        others.into_iter().map(|(segment, _)| segment).collect()
    }

    /// Looks up the unfinished copies among `segments`. Returns the ids of the incomplete ones, and keeps the others.
    async fn find_incomplete(
        &self,
        shared: &Shared,
        segments: &[Arc<RemoteSegment>],
    ) -> Result<BTreeSet<Uuid>, TierError> {
        let mut incomplete = BTreeSet::new();
        for segment in segments {
            if shared.metadata.state(segment) != Some(SegmentState::CopyStarted) {
                continue;
            }
            let may_be_complete = match shared.storage.has(segment).await {
                // The object may be archived. S3 also denies a missing key to a caller that may not list.
                Err(error) if error.kind == StoreErrorKind::Denied => true,
                found => found?,
            };
            if may_be_complete {
                self.0.lock().insert(segment.id);
            } else {
                incomplete.insert(segment.id);
            }
        }
        if !incomplete.is_empty() {
            // Confirm the store again, because a vanished mount would make every copy look incomplete.
            shared.ownership.confirm().await?;
        }
        Ok(incomplete)
    }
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
                Reason::Garbage(..) => {
                    "they are incomplete, below the log start offset, or no part of the leader's log"
                }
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
        Reason::Garbage(handle, epoch, kept) => {
            let incomplete = kept.find_incomplete(shared, &segments).await?;
            let snapshot = Snapshot::take(shared, handle).await?;
            if snapshot.deleting_epoch() != Some(epoch) {
                return Err(ErrorCode::NotLeaderOrFollower.into());
            }
            let mut garbage = snapshot.facts().garbage(&snapshot.listed.segments);
            garbage.retain(|(it, why)| *why != Garbage::Superseded || incomplete.contains(&it.id));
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
