//! Makes a new leader that is behind the tier continue after it, as a restored partition does.
//!
//! A leader that has lost its log, or that an unclean election has chosen, would otherwise reuse the offsets of tiered
//! records. Such a replica [waits for this check](PartitionHandle::awaited_epoch) before it serves anything.
//! Every other leader [compares](compare) its log with the store before it copies.

use std::sync::Arc;
use std::time::Duration;

use ottla_commit_log::LocalStart;
use ottla_commit_log::producer_state::{decode_snapshot, encode_snapshot};
use ottla_model::{LeaderEpoch, Offset};
use ottla_store::StoreErrorKind;
use ottla_tier::{ObjectKeys, RemoteSegment, SegmentObject, continuation, newest_unlisted};
use tokio::time::{Instant, sleep, timeout};
use tracing::warn;

use super::divergence::has_diverged;
use super::metadata_topic::MetadataError;
use super::shared::{Shared, TierError, partition_id};
use super::snapshot::Snapshot;
use super::takeover;
use crate::broker::partition::PartitionHandle;

/// How long the check waits for the catalog, and then for the store. Requests wait longer for both.
const SOURCE_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY: Duration = Duration::from_millis(20);
/// The number of manifests that are read if the catalog has none.
const NEWEST_MAX: usize = 8;

/// Ends the wait of a leader. One of the catalog and the store must show what is tiered.
pub async fn check(shared: &Shared, handle: &PartitionHandle, epoch: LeaderEpoch) -> Result<(), TierError> {
    let (id, began) = (partition_id(handle), Instant::now());
    let loaded = loop {
        match shared.metadata.catch_up(id, Instant::now()).await {
            Err(MetadataError::Missing) => break Ok(()),
            Err(_) if began.elapsed() < SOURCE_TIMEOUT => sleep(RETRY).await,
            loaded => break loaded,
        }
    };
    let snapshot = Snapshot::take(shared, handle).await?;
    let mut segments = readable(&snapshot);
    if loaded.is_err() || segments.is_empty() {
        let known: Vec<_> = snapshot.listed.segments.iter().map(|it| it.segment.clone()).collect();
        let inventory = shared.storage.inventory((&handle.name.topic, id), &known, NEWEST_MAX);
        // An empty log is real if it has had a leader epoch, or if a leader had nothing to replicate.
        let is_lost = snapshot.local.log.epochs.is_empty() && !handle.has_followed();
        match timeout(SOURCE_TIMEOUT, inventory).await {
            Ok(Ok(stored))
                if shared.ownership.is_confirmed()
                    || loaded.is_ok() && !(is_lost && stored.segments.is_empty()) =>
            {
                segments.extend(stored.segments)
            }
            // The catalog may have been on the same disk.
            _ if is_lost && loaded.is_ok() && snapshot.listed.deleted_ends.is_empty() => {
                return Err(TierError::LostLog);
            }
            // An outage of the store must not stop a partition that has never been copied.
            _ => loaded?,
        }
    }
    lead(shared, handle, epoch, last_missing(&segments, &snapshot, epoch), &snapshot).await
}

/// Checks a leader that did not have to wait, for as long as it has not appended. Returns whether it was behind.
pub async fn check_unwritten(
    shared: &Shared,
    handle: &PartitionHandle,
    snapshot: &Snapshot,
    epoch: LeaderEpoch,
) -> Result<bool, TierError> {
    if snapshot.local.log.log_end != handle.epoch_start() || is_read_only(handle) {
        return Ok(false);
    }
    let mut segments = readable(snapshot);
    remove_replaced(&mut segments, handle, snapshot);
    let Some(last) = last_missing(&segments, snapshot, epoch) else { return Ok(false) };
    lead(shared, handle, epoch, Some(last), snapshot).await.map(|()| true)
}

/// Compares a leader's log with the store, because the catalog may be as stale as the log. Returns whether the leader
/// was behind, and now continues after the tier.
///
/// Errors: [`TierError::EarlierLog`] if it has appended already, or if the store has its epoch or a later one. The
/// second case means that the cluster's metadata is stale too.
pub async fn compare(
    shared: &Shared,
    handle: &PartitionHandle,
    epoch: LeaderEpoch,
) -> Result<bool, TierError> {
    if epoch == LeaderEpoch(0) || is_read_only(handle) {
        return Ok(false);
    }
    // The semaphore is never closed.
    let (id, _permit) = (partition_id(handle), shared.comparisons.acquire().await);
    shared.ownership.last_check()?;
    let known: Vec<_> = shared.metadata.segments(id).into_iter().map(|it| it.segment).collect();
    let mut unlisted = match shared.storage.inventory((&handle.name.topic, id), &known, NEWEST_MAX).await {
        // Tiering needs no right to list, and copies delete nothing.
        Err(error) if error.kind == StoreErrorKind::Denied => return Ok(false),
        inventory => inventory?.segments,
    };
    if !unlisted.is_empty()
        && let Some(taken_over_at) = takeover::time(shared).await?
    {
        // A restore leaves segments out on purpose.
        unlisted.retain(|it| it.copied_at > taken_over_at);
    }
    if unlisted.iter().any(|it| it.last_epoch() >= epoch) {
        // A successor of this leader lists a segment before it uploads it.
        shared.metadata.catch_up(id, Instant::now()).await?;
        unlisted.retain(|it| shared.metadata.state(it).is_none());
    }
    shared.ownership.confirm().await?;
    let snapshot = Snapshot::take(shared, handle).await?;
    handle.check_leader_epoch(epoch)?;
    remove_replaced(&mut unlisted, handle, &snapshot);
    let (listed, log) = (readable(&snapshot), &snapshot.local.log);
    let Some(last) = newest_unlisted(&listed, &unlisted, log) else { return Ok(false) };
    let later_epoch = log.epochs.iter().find(|(epoch, _)| *epoch > last.last_epoch());
    let is_overlapping = last.end > later_epoch.map_or(handle.epoch_start(), |(_, start)| *start);
    let is_only_behind = last.last_epoch() < epoch
        && log.log_end == handle.epoch_start()
        && continuation([last], log).is_some();
    if is_overlapping && !is_only_behind || has_diverged(shared, handle, &snapshot, last.end).await? {
        let key = ObjectKeys::new(shared.storage.prefix(), last).of(SegmentObject::Manifest);
        return Err(TierError::EarlierLog { last: last.end + -1, key });
    }
    if is_overlapping {
        let mut start = shared.storage.start_after(last, log.log_start).await?;
        forget_idle_producers(&mut start);
        lead_from(shared, handle, epoch, Some(start), log.log_end).await?;
    }
    Ok(is_overlapping)
}

/// Keeps only the producers with an open transaction. Stale cluster metadata assigns the ids of the others again, and
/// the first batches of their new owners would be acknowledged as duplicates.
fn forget_idle_producers(start: &mut LocalStart) {
    // The log rejects a damaged snapshot.
    if let Ok(mut producers) = decode_snapshot(&start.producer_snapshot) {
        producers.retain(|it| it.current_txn_first_offset >= 0);
        start.producer_snapshot = encode_snapshot(&producers).into();
    }
}

/// Returns whether a mirror writes the log, which copies missing records again.
fn is_read_only(handle: &PartitionHandle) -> bool {
    handle.mirror().is_some_and(|it| it.state.is_read_only())
}

/// Removes the segments of a log that a mirror has replaced. It may have stopped before they were deleted.
fn remove_replaced(segments: &mut Vec<Arc<RemoteSegment>>, handle: &PartitionHandle, snapshot: &Snapshot) {
    if handle.mirror().is_some() {
        let first = snapshot.local.log.epochs.first();
        segments.retain(|it| first.is_some_and(|(epoch, _)| it.last_epoch() >= *epoch));
    }
}

/// A segment of this epoch or a later one is no part of the history of this leader, which is stale or has been reset.
fn last_missing<'a>(
    segments: &'a [Arc<RemoteSegment>],
    snapshot: &Snapshot,
    epoch: LeaderEpoch,
) -> Option<&'a Arc<RemoteSegment>> {
    continuation(segments.iter().filter(|it| it.last_epoch() < epoch), &snapshot.local.log)
}

fn readable(snapshot: &Snapshot) -> Vec<Arc<RemoteSegment>> {
    snapshot.listed.segments.iter().filter(|it| it.is_readable()).map(|it| it.segment.clone()).collect()
}

async fn lead(
    shared: &Shared,
    handle: &PartitionHandle,
    epoch: LeaderEpoch,
    last: Option<&Arc<RemoteSegment>>,
    snapshot: &Snapshot,
) -> Result<(), TierError> {
    let log = &snapshot.local.log;
    let start = match last {
        Some(last) => Some(shared.storage.start_after(last, log.log_start).await?),
        None => None,
    };
    lead_from(shared, handle, epoch, start, log.log_end).await
}

async fn lead_from(
    shared: &Shared,
    handle: &PartitionHandle,
    epoch: LeaderEpoch,
    start: Option<LocalStart>,
    log_end: Offset,
) -> Result<(), TierError> {
    let tier_end = start.as_ref().map(|it| it.offset);
    handle.run(move |partition| partition.lead_after_tier(epoch, log_end, start)).await?;
    shared.partitions.wake_pending();
    if let Some(tier_end) = tier_end {
        warn!(partition = %handle.name, %log_end, %tier_end,
            "the leader's log lacks records that are in the tier; continuing after the tier");
    }
    Ok(())
}
