//! The steps that raise the log start offset of a tiered replica. Each verifies its reason inside the shard.

use ottla_model::{ErrorCode, LeaderEpoch};
use ottla_tier::{ObjectKeys, Tier};
use tracing::info;

use super::shared::{Shared, TierError, partition_id};
use super::snapshot::{Local, Snapshot};
use crate::broker::partition::PartitionHandle;

/// Applies the total retention on the leader.
///
/// It needs no store, and an incomplete catalog only makes it keep more.
pub async fn apply_retention(
    handle: &PartitionHandle,
    snapshot: &Snapshot,
    epoch: LeaderEpoch,
) -> Result<(), TierError> {
    let Some((log_start, reason)) = snapshot.facts().next_log_start() else { return Ok(()) };
    let listed = snapshot.listed.clone();
    let raised = handle.run(move |partition| {
        partition.handle.check_leader_epoch(epoch)?;
        // Check the reason again inside the shard, because the log or its config may have changed since the snapshot.
        let holds = Snapshot::new(Local::of(partition)?, listed).facts().log_start_for(reason) >= log_start;
        if holds && !partition.is_in_conflict {
            partition.delete_records(log_start).map(|()| true)
        } else {
            Ok(false)
        }
    });
    if raised.await? {
        info!(partition = %handle.name, %log_start, %reason, "raised the log start offset of a tiered partition");
    }
    Ok(())
}

/// Decides an [assumed](ottla_commit_log::LogStatus::is_start_assumed) log start offset.
///
/// A log that was not tiered at its last checkpoint began at its first segment. That is believed only if neither the
/// catalog nor the confirmed store has anything before that segment, because the checkpoint may be lost instead.
pub async fn settle_assumed(shared: &Shared, handle: &PartitionHandle, tier: &Tier) -> Result<(), TierError> {
    let mut first_record = tier.hole_at(tier.first_offset());
    if let Some(end) = first_record {
        let (topic, id) = (&handle.name.topic, partition_id(handle));
        shared.ownership.last_check()?;
        let objects = shared.storage.objects(topic, id).await?;
        shared.ownership.confirm().await?;
        // The keys sort by the base offset.
        let bound = format!("{}{:020}", ObjectKeys::folder(shared.storage.prefix(), topic, id), end.0);
        first_record = first_record.filter(|_| objects.iter().all(|(key, _)| *key >= bound));
    }
    let settled = handle.run(move |partition| -> Result<_, ErrorCode> {
        let first_record = first_record.filter(|_| partition.log.is_start_assumed());
        partition.log.confirm_log_start();
        first_record.map(|offset| partition.delete_records(offset).map(|()| offset)).transpose()
    });
    let Some(log_start) = settled.await? else { return Ok(()) };
    info!(partition = %handle.name, %log_start, "the log starts where it did before it was tiered");
    Ok(())
}
