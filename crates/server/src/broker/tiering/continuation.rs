//! Makes a new leader that is behind the tier continue after it, as a restored partition does.
//!
//! A leader that has lost its log, or that an unclean election has chosen, would otherwise reuse the offsets of tiered
//! records. Such a replica [waits for this check](PartitionHandle::awaited_epoch) before it serves anything.

use std::sync::Arc;
use std::time::Duration;

use ottla_model::LeaderEpoch;
use ottla_tier::{RemoteSegment, continuation};
use tokio::time::{Instant, sleep, timeout};
use tracing::warn;

use super::metadata_topic::MetadataError;
use super::shared::{Shared, TierError, partition_id};
use super::snapshot::Snapshot;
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
        match timeout(SOURCE_TIMEOUT, inventory).await {
            Ok(Ok(stored)) if loaded.is_ok() || shared.ownership.is_confirmed() => {
                segments.extend(stored.segments)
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
    if snapshot.local.log.log_end != handle.epoch_start() || handle.mirror().is_some() {
        return Ok(false);
    }
    let segments = readable(snapshot);
    let Some(last) = last_missing(&segments, snapshot, epoch) else { return Ok(false) };
    lead(shared, handle, epoch, Some(last), snapshot).await.map(|()| true)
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
    let log_end = log.log_end;
    handle.run(move |partition| partition.lead_after_tier(epoch, log_end, start)).await?;
    shared.partitions.wake_pending();
    if let Some(last) = last {
        warn!(partition = %handle.name, %log_end, tier_end = %last.end,
            "the leader's log lacks records that are in the tier; continuing after the tier");
    }
    Ok(())
}
