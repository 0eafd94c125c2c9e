//! A leader's copies of its closed segments, one at a time and in order.
//!
//! A failed upload is repeated under the same segment id, so an outage of the store adds no records to the metadata.

use std::sync::Arc;
use std::time::Duration;

use ottla_commit_log::ExportJob;
use ottla_model::{ErrorCode, LeaderEpoch, Offset};
use ottla_remote_log::{UploadError, describe};
use ottla_runtime::{clock, loops, random};
use ottla_tier::{CopyLag, RemoteSegment, SegmentState};
use tokio::time::Instant;
use tracing::{debug, info};

use crate::broker::partition::PartitionHandle;
use crate::broker::tiering::deletion::{self, Reason};
use crate::broker::tiering::shared::{Shared, TierError, partition_id};

/// The pause before a damaged segment is read and uploaded again.
const DAMAGE_PAUSE: Duration = Duration::from_secs(300);

/// The copy that one replica has begun.
#[derive(Default)]
pub struct Copier(Option<Attempt>);

struct Attempt {
    segment: Arc<RemoteSegment>,
    epoch: LeaderEpoch,
    /// Whether its objects have been written, although perhaps not to the cluster's store.
    is_sent: bool,
    /// Whether the objects are confirmed to be in the cluster's store. From then on, COPY_FINISHED may have been
    /// written.
    is_uploaded: bool,
    /// Why the segment could not be read, when that was, and the log's change count at the time. A later change, such
    /// as a repair, ends the pause early.
    damage: Option<(String, Instant, u64)>,
}

impl Copier {
    /// Copies the segment that holds `offset`, if that is due. Returns the copy.
    pub async fn copy(
        &mut self,
        shared: &Shared,
        handle: &Arc<PartitionHandle>,
        (offset, epoch): (Offset, LeaderEpoch),
        lag: CopyLag,
    ) -> Result<Option<Arc<RemoteSegment>>, TierError> {
        let is_current = |it: &Attempt| it.epoch == epoch && it.segment.contains(offset);
        if self.0.as_ref().is_some_and(|it| {
            !is_current(it) || shared.metadata.state(&it.segment) > Some(SegmentState::CopyStarted)
        }) {
            self.abandon(shared);
        }
        if let Some(Attempt { damage: Some((cause, at, changes)), .. }) = &self.0
            && at.elapsed() < DAMAGE_PAUSE
            && handle.view().changes() == *changes
        {
            return Err(TierError::Damaged(cause.clone()));
        }
        if !self.0.as_ref().is_some_and(|it| it.is_uploaded) {
            let job = handle.run(move |partition| Ok(partition.log.export_job(offset, clock::now()))).await?;
            let Some(job) = job else { return Ok(None) };
            if !lag.is_due(loops::run_long_here(|| job.max_timestamp())?, job.later_bytes(), clock::now()) {
                return Ok(None);
            }
            self.upload(shared, handle, epoch, job).await?;
        }
        let Some(Attempt { segment, .. }) = &self.0 else { return Ok(None) };
        shared.metadata.advance(std::slice::from_ref(segment), SegmentState::CopyFinished).await?;
        let is_finished = shared.metadata.state(segment) == Some(SegmentState::CopyFinished);
        // If the copy is not finished now, another broker has deleted the segment in the meantime.
        let Some(Attempt { segment, .. }) = self.0.take().filter(|_| is_finished) else { return Ok(None) };
        let RemoteSegment { start, end, size_bytes, .. } = *segment;
        info!(partition = %handle.name, %start, %end, bytes = size_bytes, "copied a segment to the tier");
        Ok(Some(segment))
    }

    /// Uploads a segment. On success, the attempt is marked as uploaded, or it is abandoned if the copy must start
    /// again.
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
        // Do not read the segment during an outage. The store's probe detects when uploads can work again.
        if !shared.storage.store().is_writable() {
            return Err(TierError::Outage);
        }
        shared.ownership.confirm().await?;
        // Sync the segment before it is uploaded. Otherwise a crash could leave the leader without records that the
        // tier has.
        make_durable(handle, job.offsets().end)?;
        let changes = handle.view().changes();
        loops::interleave().await;
        let local = loops::run_long_here(|| job.run())?;
        let is_same = |it: &RemoteSegment| {
            (it.start..it.end) == local.offsets
                && (u64::from(it.size_bytes), it.max_timestamp) == (local.size_bytes, local.max_timestamp)
        };
        if self.0.as_ref().is_some_and(|it| !is_same(&it.segment)) {
            self.abandon(shared);
        }
        let attempt = self.0.get_or_insert_with(|| {
            let partition = (handle.name.topic.clone(), partition_id(handle));
            let segment = describe(&local, random::uuid(), partition, shared.broker.node_id, clock::now());
            Attempt { segment: Arc::new(segment), epoch, is_sent: false, is_uploaded: false, damage: None }
        });
        let segment = attempt.segment.clone();
        shared.metadata.advance(std::slice::from_ref(&segment), SegmentState::CopyStarted).await?;
        let uploaded = match attempt.is_sent && shared.storage.has(&segment).await? {
            true => Ok(()),
            false => shared.storage.upload(&segment, local).await,
        };
        attempt.is_sent = uploaded.is_ok();
        // A follower may truncate the file while it is being read.
        handle.check_leader_epoch(epoch)?;
        let is_wanted = match uploaded {
            Ok(()) => {
                // Confirm the store again. If its mount has vanished meanwhile, the objects were written to the empty
                // mount point.
                shared.ownership.confirm().await?;
                // Check that no deletion began during the upload, because it may have missed objects that were written
                // after it. A later deletion finds them all.
                shared.metadata.catch_up(segment.partition, Instant::now()).await?;
                shared.metadata.state(&segment) == Some(SegmentState::CopyStarted)
            }
            Err(UploadError::Store(error)) => return Err(error.into()),
            Err(UploadError::Local(cause)) if segment.end > handle.log_start_offset() => {
                // Only damage that the log has not recorded needs a pause. Recorded damage makes the next export fail
                // at once, until it is repaired.
                let is_recorded = handle.view().needs_repair() || handle.view().changes() != changes;
                attempt.damage = (!is_recorded).then(|| (cause.clone(), Instant::now(), changes));
                return Err(TierError::Damaged(cause));
            }
            Err(UploadError::Local(_) | UploadError::Misdescribed) => false,
        };
        attempt.is_uploaded = is_wanted;
        if !is_wanted {
            self.abandon(shared);
        }
        Ok(())
    }

    /// Returns whether a copy has begun, and is neither finished nor abandoned.
    pub fn is_busy(&self) -> bool {
        self.0.is_some()
    }

    /// Gives up the unfinished copy, which [`delete_abandoned`] then deletes. A copy that may already be recorded as
    /// finished is not deleted; a later leader handles it.
    pub fn abandon(&mut self, shared: &Shared) {
        shared.abandoned.lock().extend(self.0.take().filter(|it| !it.is_uploaded).map(|it| it.segment));
    }
}

/// Deletes the abandoned copies.
///
/// A failure is retried by the next call. Another broker may have deleted the segment while this one was writing its
/// objects, and then nothing else knows of them.
pub async fn delete_abandoned(shared: &Shared) {
    let abandoned = std::mem::take(&mut *shared.abandoned.lock());
    let began = Instant::now();
    for segment in abandoned.into_iter().chain(shared.metadata.take_overtaken()) {
        let deleted = async {
            shared.metadata.catch_up(segment.partition, began).await?;
            deletion::delete(shared, std::slice::from_ref(&segment), Reason::Abandoned).await
        };
        if let Err(error) = deleted.await {
            debug!(topic = &*segment.topic, segment = %segment.id, %error, "cannot delete an unfinished copy");
            shared.abandoned.lock().push(segment);
        }
    }
}

/// Syncs the closed segments of a log with their indexes, leader epochs and producer snapshots, unless those up to
/// `offset` are durable. Blocks.
pub fn make_durable(handle: &PartitionHandle, offset: Offset) -> Result<(), TierError> {
    if handle.view().recovery_point() > offset {
        return Ok(());
    }
    let synced = loops::run_long_here(|| {
        let _turn = handle.checkpoint_turn.lock();
        let Some(job) = handle.run_blocking(move |partition| partition.log.closed_sync_job(offset))? else {
            return Some(Ok(()));
        };
        let outcome = job.run();
        handle.run_blocking(|partition| partition.log.complete_sync(outcome))
    });
    Ok(synced.ok_or(ErrorCode::NotLeaderOrFollower)??)
}
