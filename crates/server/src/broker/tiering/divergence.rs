//! Tells a leader's log from another one in the store by their batches.
//!
//! Leader epochs usually do that. They repeat after the cluster's metadata has come back from an older copy.

use std::sync::Arc;
use std::time::Duration;

use ottla_model::Offset;
use ottla_record::BatchHeader;
use ottla_tier::RemoteSegment;
use tokio::time::timeout;

use super::shared::{Shared, TierError, partition_id};
use super::snapshot::Snapshot;
use crate::broker::partition::PartitionHandle;

const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// The number of manifests that are searched for an offset. The segments of different leaders overlap.
const CANDIDATES_MAX: usize = 4;

/// Returns whether an unlisted segment contradicts the last local batch below `end`.
pub async fn has_diverged(
    shared: &Shared,
    handle: &PartitionHandle,
    snapshot: &Snapshot,
    end: Offset,
) -> Result<bool, TierError> {
    let log = &snapshot.local.log;
    let offset = end.min(log.log_end) + -1;
    let Some(remote) = handle.remote().filter(|_| offset >= log.local_start()) else { return Ok(false) };
    let known: Vec<Arc<RemoteSegment>> =
        snapshot.listed.segments.iter().map(|it| it.segment.clone()).collect();
    let partition = (&*handle.name.topic, partition_id(handle));
    let candidates =
        shared.storage.inventory_up_to(partition, &known, CANDIDATES_MAX, offset).await?.segments;
    let holders = candidates.iter().filter(|it| it.contains(offset));
    let Some(segment) = holders.max_by_key(|it| (it.last_epoch(), it.end)) else { return Ok(false) };
    let read = timeout(READ_TIMEOUT, remote.local_and_stored_header(&snapshot.tier, segment, offset)).await;
    let headers =
        read.map_err(|_| TierError::Outage)?.map_err(|error| TierError::Damaged(error.to_string()))?;
    Ok(headers.is_some_and(|(local, stored)| contradicts(&local, &stored)))
}

fn contradicts(local: &BatchHeader, stored: &BatchHeader) -> bool {
    // Compaction and repair remove records from one replica's batch.
    let is_complete = |it: &BatchHeader| it.record_count.checked_sub(1) == Some(it.last_offset_delta);
    // A later leader has replaced a batch that was never committed.
    let is_replaced = local.leader_epoch < stored.leader_epoch && local.max_timestamp <= stored.max_timestamp;
    local.crc != stored.crc && is_complete(local) && is_complete(stored) && !is_replaced
}
