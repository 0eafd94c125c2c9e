//! Loads a share-partition from its share coordinator, and chooses the start offset of a new one.

use std::sync::Arc;
use std::time::Duration;

use ottla_delivery::{SharePartition, StateWrite};
use ottla_model::{ErrorCode, LeaderEpoch, Millis, Offset};
use ottla_runtime::clock;
use tokio::time::timeout;

use super::group::{Group, OffsetReset, PartitionKey};
use super::persister::Persister;
use crate::broker::mirror::Mirrors;
use crate::broker::partition::PartitionHandle;

/// How long a search by time waits for the tier's store.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(30);

/// Reads the stored state, which fences earlier leaders.
///
/// A start offset that `share.auto.offset.reset` chooses is stored at once. Otherwise the next leader would choose
/// again, and `latest` would skip the records in between.
///
/// Errors: those of the [`Persister`], NOT_LEADER_OR_FOLLOWER, OFFSET_NOT_AVAILABLE, KAFKA_STORAGE_ERROR.
pub async fn load(
    persister: &Persister,
    mirrors: &Mirrors,
    group: &Group,
    key: PartitionKey,
    handle: Arc<PartitionHandle>,
) -> Result<SharePartition, ErrorCode> {
    let leader_epoch = handle.check_leader_epoch(LeaderEpoch::NONE)?;
    let mut stored = persister.read(&group.id, key, leader_epoch).await?;
    if stored.start_offset < Offset::ZERO {
        stored.start_offset = match mirrors.share_start(&group.id, &handle).await? {
            Some(offset) => offset,
            None => reset_offset(handle, group.config().offset_reset).await?,
        };
        let write = StateWrite {
            state_epoch: stored.state_epoch,
            leader_epoch,
            start_offset: stored.start_offset,
            delivery_complete_count: 0,
            batches: Vec::new(),
        };
        persister.write(&group.id, key, write).await?;
    }
    Ok(SharePartition::load(stored, leader_epoch, &group.config().delivery))
}

async fn reset_offset(handle: Arc<PartitionHandle>, reset: OffsetReset) -> Result<Offset, ErrorCode> {
    let is_current = handle.is_high_watermark_current();
    let latest = handle.view().high_watermark();
    match reset {
        OffsetReset::Earliest => Ok(handle.log_start_offset()),
        // A newly elected leader does not yet know how far the previous leader had committed.
        _ if !is_current => Err(ErrorCode::OffsetNotAvailable),
        // `latest` must not skip records that are not due yet, so it starts at the first of them.
        OffsetReset::Latest => {
            let first_waiting = handle.delivery_limit().map_err(|error| error.error_code())?.offset;
            Ok(first_waiting.min(latest))
        }
        OffsetReset::ByDuration { ms } => {
            let timestamp = Millis(clock::now().0.saturating_sub(ms).max(0));
            let found = timeout(SEARCH_TIMEOUT, handle.find_timestamp_with_tier(timestamp)).await;
            let found =
                found.map_err(|_| ErrorCode::OffsetNotAvailable)?.map_err(|error| error.error_code())?;
            Ok(found.map_or(latest, |(_, offset)| offset.min(latest)))
        }
    }
}
