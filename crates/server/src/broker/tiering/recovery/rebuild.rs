//! Lists a partition's segments in `__remote_log_metadata` again, from their manifests (`ottla tier rebuild`).
//!
//! It only adds records. The log start offset is lowered in a step of its own, on every replica, because a leader with
//! the old one would delete the segments that are listed afterwards.

use std::ops::Range;
use std::sync::Arc;

use futures_util::stream::{self, StreamExt, TryStreamExt};
use ottla_model::{ErrorCode, LeaderEpoch, Offset};
use ottla_protocol::api::rebuild_tier::RebuildConflict;
use ottla_tier::{
    CatalogEntry, Facts, LastBatch, ObjectKeys, Owner, RebuildPlan, RemoteSegment, SegmentObject,
    SegmentState,
};
use tokio::time::Instant;
use tracing::{info, warn};

use super::conflict::{self, Conflict};
use super::continuation::Continuation;
use super::evidence;
use crate::broker::partition::PartitionHandle;
use crate::broker::tiering::shared::{Shared, TierError, partition_id};
use crate::broker::tiering::snapshot::Snapshot;

/// The most segments in a batch of records, each of which has about 150 bytes and its leader epochs.
const SEGMENTS_PER_BATCH: usize = 256;
/// The most segments that are looked up in the store at once.
const LOOKUPS_IN_FLIGHT_MAX: usize = 16;

/// What a rebuild does to one partition.
#[derive(Debug)]
pub struct Rebuild {
    pub plan: RebuildPlan,
    /// The log start offset after retention has been applied to the rebuilt log.
    pub retained_offset: Offset,
    /// The first offsets that stay missing.
    pub hole: Option<Range<Offset>>,
    /// One message for each manifest that the rebuild cannot use, with the reason.
    pub unusable: Vec<String>,
    /// With a conflict, the other fields say what follows if the tier is kept.
    pub conflict: Option<RebuildConflict>,
}

/// Plans a rebuild on the leader, with the log start offset lowered to `lowered` if that is given.
pub async fn plan(
    shared: &Shared,
    handle: &PartitionHandle,
    lowered: Option<Offset>,
) -> Result<Rebuild, TierError> {
    if handle.awaited_epoch().is_some() {
        let conflict = conflict::find(shared, handle).await?.ok_or(ErrorCode::NotLeaderOrFollower)?;
        return plan_after(shared, handle, conflict).await;
    }
    let (id, epoch) = (partition_id(handle), handle.check_leader_epoch(LeaderEpoch::NONE)?);
    shared.metadata.catch_up(id, Instant::now()).await?;
    let listed = shared.metadata.segments(id).into_iter().filter(|it| it.state != SegmentState::CopyStarted);
    let listed: Vec<_> = listed.map(|it| it.segment).collect();
    shared.ownership.check_marker().await?;
    let mut inventory = shared.storage.inventory((&handle.name.topic, id), &listed, usize::MAX).await?;
    shared.ownership.check_marker().await?;
    if let Some(conflict) = conflict::find(shared, handle).await? {
        return plan_after(shared, handle, conflict).await;
    }
    let snapshot = Snapshot::take(shared, handle).await?;
    let log = &snapshot.local.log;
    if let Some(last) = inventory.segments.iter().filter(|it| log.includes(it)).max_by_key(|it| it.end) {
        let doubt = match evidence::compare_batch(shared, handle, &snapshot, epoch, last).await {
            Ok(batch) => {
                (batch == LastBatch::Different).then(|| "the leader has other records there".to_owned())
            }
            Err(error) => Some(error.to_string()),
        };
        // Leave out the segments that overlap the local log, because their records may differ from the leader's. Once
        // they were listed, local retention would delete the leader's records in their favour.
        if let Some(doubt) = doubt {
            inventory.segments.retain(|it| it.start < log.local_start());
            inventory.unusable.push(format!("of each segment from offset {} on: {doubt}", log.local_start()));
        }
    }
    let Snapshot { mut local, listed, .. } = snapshot;
    if shared.ownership.owner() == Owner::OlderCopy {
        let missing =
            remove_missing(shared, handle, &mut listed.segments.clone(), local.log.log_start).await?;
        inventory.unusable.extend(missing.map(|it| format!("of {it}: the store no longer has them")));
    }
    handle.check_leader_epoch(epoch)?;
    let mut plan = RebuildPlan::new(&listed.segments, &inventory.segments, &local.log);
    if let Some(offset) = lowered.map(|it| it.max(plan.lowest_start)).filter(|it| *it < local.log.log_start) {
        local.log.log_start = offset;
        plan = RebuildPlan::new(&listed.segments, &inventory.segments, &local.log);
    }
    plan.tier = plan.tier.after_deletions(&listed.deleted_ends, &plan.log);
    let retained = local.facts(&plan.log, &plan.tier).next_log_start();
    let (retained_offset, hole) =
        (retained.map_or(plan.log.log_start, |(offset, _)| offset), plan.tier.hole());
    Ok(Rebuild { plan, retained_offset, hole, unusable: inventory.unusable, conflict: None })
}

/// Returns the rebuild that follows if a conflict is decided for the tier.
async fn plan_after(
    shared: &Shared,
    handle: &PartitionHandle,
    conflict: Conflict,
) -> Result<Rebuild, TierError> {
    let Snapshot { local, mut listed, .. } = Snapshot::take(shared, handle).await?;
    let missing = remove_missing(shared, handle, &mut listed.segments, local.log.log_start).await?;
    let unusable = Vec::from_iter(missing.map(|it| format!("the store no longer has {it}")));
    let Continuation { log, unlisted, .. } = &conflict.continuation;
    let mut plan = RebuildPlan::new(&listed.segments, unlisted, log);
    plan.tier = plan.tier.after_deletions(&listed.deleted_ends, &plan.log);
    let facts = Facts {
        high_watermark: log.log_end,
        local_expired: Offset::ZERO,
        ..local.facts(&plan.log, &plan.tier)
    };
    let retained_offset = facts.next_log_start().map_or(log.log_start, |(offset, _)| offset);
    let (hole, conflict) = (plan.tier.hole(), Some(conflict.outline));
    Ok(Rebuild { plan, retained_offset, hole, unusable, conflict })
}

/// Removes the `listed` segments that another copy of the cluster has deleted. Describes those that are still needed.
async fn remove_missing(
    shared: &Shared,
    handle: &PartitionHandle,
    listed: &mut Vec<CatalogEntry>,
    log_start: Offset,
) -> Result<Option<String>, TierError> {
    let objects = shared.storage.objects(&handle.name.topic, partition_id(handle)).await?;
    let is_missing = |it: &mut CatalogEntry| {
        let key = ObjectKeys::new(shared.storage.prefix(), &it.segment).of(SegmentObject::Manifest);
        objects.binary_search_by(|(found, _)| found.cmp(&key)).is_err()
    };
    let missing = listed.extract_if(.., is_missing);
    let missing: Vec<_> = missing.filter(|it| it.is_readable() && it.segment.end > log_start).collect();
    let offsets =
        missing.iter().map(|it| it.segment.start).min().zip(missing.iter().map(|it| it.segment.end).max());
    Ok(offsets.map(|(start, end)| {
        format!("{} of its listed segments, with offsets from {start} to {}", missing.len(), end + -1)
    }))
}

/// Lowers the log start offset of a replica. The leader first verifies that the store has the records.
pub async fn lower(shared: &Shared, handle: &PartitionHandle, offset: Offset) -> Result<(), TierError> {
    let before = handle.log_start_offset();
    if offset >= before {
        return Ok(());
    } else if handle.leadership().leads && plan(shared, handle, None).await?.plan.lowest_start > offset {
        return Err(ErrorCode::OffsetOutOfRange.into());
    }
    handle.run(move |partition| partition.lower_log_start(offset)).await?;
    warn!(partition = %handle.name, from = %before, to = %offset, "lowered the log start offset on an operator's request");
    Ok(())
}

/// Lists the segments of a plan on the leader. An interrupted call leaves a hole, and can be repeated.
pub async fn register(shared: &Shared, handle: &PartitionHandle) -> Result<Rebuild, TierError> {
    let mut rebuild = plan(shared, handle, None).await?;
    if rebuild.conflict.is_some() {
        return Err(TierError::Conflict { topic: handle.name.topic.clone(), index: handle.name.partition });
    }
    let planned = std::mem::take(&mut rebuild.plan.added);
    for segments in planned.chunks(SEGMENTS_PER_BATCH) {
        shared.metadata.advance(segments, SegmentState::CopyStarted).await?;
        // Check that the segments are still in the store. A deletion may have finished since the plan was made, and the
        // catalog keeps no trace of a finished deletion. A deletion that begins later is recorded after the
        // COPY_STARTED above, and takes precedence over COPY_FINISHED.
        let stored = still_stored(shared, segments).await?;
        shared.metadata.advance(&stored, SegmentState::CopyFinished).await?;
        rebuild.plan.added.extend(stored);
    }
    if rebuild.plan.added.len() < planned.len() {
        rebuild.hole = Snapshot::take(shared, handle).await?.tier.hole();
    }
    if let count @ 1.. = rebuild.plan.added.len() {
        info!(partition = %handle.name, count, "listed the store's segments in the tier's metadata again");
    }
    Ok(rebuild)
}

/// Returns those of `segments` whose objects are in the store.
async fn still_stored(
    shared: &Shared,
    segments: &[Arc<RemoteSegment>],
) -> Result<Vec<Arc<RemoteSegment>>, TierError> {
    let lookups = Vec::from_iter(segments.iter().map(|it| shared.storage.has(it)));
    let found: Vec<bool> = stream::iter(lookups).buffered(LOOKUPS_IN_FLIGHT_MAX).try_collect().await?;
    Ok(segments.iter().zip(found).filter(|(_, is_found)| *is_found).map(|(it, _)| it.clone()).collect())
}
