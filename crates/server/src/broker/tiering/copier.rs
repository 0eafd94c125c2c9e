//! A leader's copies of its closed segments, one at a time and in order.
//!
//! A failed upload is repeated under the same segment id, so an outage of the store adds no records to the metadata.

use std::sync::Arc;

use ottla_commit_log::{ExportJob, SyncKind};
use ottla_model::{ErrorCode, LeaderEpoch, Offset};
use ottla_remote_log::describe;
use ottla_runtime::{clock, loops, random};
use ottla_tier::{CopyLag, RemoteSegment, SegmentState};
use tokio::time::Instant;
use tracing::{debug, info};

use super::shared::{Shared, TierError, partition_id};
use crate::broker::partition::PartitionHandle;

/// The copy that one replica has begun.
#[derive(Default)]
pub struct Copier(Option<Attempt>);

struct Attempt {
    segment: Arc<RemoteSegment>,
    epoch: LeaderEpoch,
    /// Whether its objects are complete, after which COPY_FINISHED may have been written.
    is_uploaded: bool,
}

impl Copier {
    /// Copies the segment that holds `offset`, if that is due. Returns whether it has.
    pub async fn copy(
        &mut self,
        shared: &Shared,
        handle: &Arc<PartitionHandle>,
        (offset, epoch): (Offset, LeaderEpoch),
        lag: CopyLag,
    ) -> Result<bool, TierError> {
        let is_current = |it: &Attempt| it.epoch == epoch && it.segment.contains(offset);
        if self.0.as_ref().is_some_and(|it| {
            !is_current(it) || shared.metadata.state(&it.segment) > Some(SegmentState::CopyStarted)
        }) {
            self.abandon(shared);
        }
        if !self.0.as_ref().is_some_and(|it| it.is_uploaded) {
            // During an outage, the probe finds out when another attempt is worth reading the segment for.
            let job = handle.run(move |partition| Ok(partition.log.export_job(offset, clock::now()))).await?;
            let Some(job) = job.filter(|_| shared.storage.store().is_writable()) else { return Ok(false) };
            if !lag.is_due(loops::run_long_here(|| job.max_timestamp())?, job.later_bytes(), clock::now()) {
                return Ok(false);
            }
            self.upload(shared, handle, epoch, job).await?;
        }
        let Some(Attempt { segment, .. }) = &self.0 else { return Ok(false) };
        shared.metadata.advance(std::slice::from_ref(segment), SegmentState::CopyFinished).await?;
        if shared.metadata.state(segment) != Some(SegmentState::CopyFinished) {
            // Another broker has deleted it in the meantime.
            self.abandon(shared);
            return Ok(false);
        }
        let RemoteSegment { start, end, size_bytes, .. } = **segment;
        info!(partition = %handle.name, %start, %end, bytes = size_bytes, "copied a segment to the tier");
        self.0 = None;
        Ok(true)
    }

    async fn upload(
        &mut self,
        shared: &Shared,
        handle: &Arc<PartitionHandle>,
        epoch: LeaderEpoch,
        job: ExportJob,
    ) -> Result<(), TierError> {
        // The semaphore is never closed.
        let _permit = shared.copies.acquire().await;
        handle.check_leader_epoch(epoch)?;
        // A crash must not take records from the leader that the tier has.
        make_durable(handle, job.offsets().end)?;
        let local = loops::run_long(move || job.run()).await.map_err(|_| ErrorCode::NotLeaderOrFollower)?;
        let local = Arc::new(local?);
        let is_same = |it: &RemoteSegment| {
            (it.start..it.end) == local.offsets && u64::from(it.size_bytes) == local.size_bytes
        };
        if self.0.as_ref().is_some_and(|it| !is_same(&it.segment)) {
            self.abandon(shared);
        }
        let attempt = self.0.get_or_insert_with(|| {
            let partition = (handle.name.topic.clone(), partition_id(handle));
            let segment = describe(&local, random::uuid(), partition, shared.broker.node_id, clock::now());
            Attempt { segment: Arc::new(segment), epoch, is_uploaded: false }
        });
        shared.metadata.advance(std::slice::from_ref(&attempt.segment), SegmentState::CopyStarted).await?;
        shared.storage.upload(&attempt.segment, &local).await?;
        // A follower may truncate the file while it is being read.
        handle.check_leader_epoch(epoch)?;
        attempt.is_uploaded = true;
        Ok(())
    }

    /// Leaves the unfinished copy to [`delete_abandoned`].
    pub fn abandon(&mut self, shared: &Shared) {
        shared.abandoned.lock().extend(self.0.take().map(|it| (it.segment, it.is_uploaded)));
    }
}

/// Deletes the abandoned copies, except those that may count as finished. A later leader deletes what this leaves.
///
/// A failure is retried by the next call. Another broker may have deleted the segment while this one was writing its
/// objects, and then nothing else knows of them.
pub async fn delete_abandoned(shared: &Shared) {
    let abandoned = std::mem::take(&mut *shared.abandoned.lock());
    let began = Instant::now();
    for (segment, is_uploaded) in abandoned {
        let deleted = async {
            shared.metadata.catch_up(segment.partition, began).await?;
            let is_listed =
                shared.metadata.state(&segment).is_some_and(|it| it < SegmentState::DeleteStarted);
            if is_uploaded && is_listed {
                Ok(())
            } else {
                shared.delete(std::slice::from_ref(&segment)).await
            }
        };
        if let Err(error) = deleted.await {
            debug!(topic = &*segment.topic, segment = %segment.id, %error, "cannot delete an unfinished copy");
            shared.abandoned.lock().push((segment, is_uploaded));
        }
    }
}

/// Syncs a log, with its indexes, its leader epochs and the producer snapshot at `offset`, unless its recovery point
/// has passed that. Blocks.
pub fn make_durable(handle: &PartitionHandle, offset: Offset) -> Result<(), TierError> {
    if handle.view().recovery_point() > offset {
        return Ok(());
    }
    let synced = loops::run_long_here(|| {
        let _turn = handle.checkpoint_turn.lock();
        let Some(job) = handle.run_blocking(|partition| partition.log.sync_job(SyncKind::Checkpoint))? else {
            return Some(Ok(()));
        };
        let outcome = job.run();
        handle.run_blocking(|partition| partition.log.complete_sync(outcome))
    });
    Ok(synced.ok_or(ErrorCode::NotLeaderOrFollower)??)
}
