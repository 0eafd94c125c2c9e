//! Replaces the local records of a leader by the tier. Those that are not found in the store are kept aside.

use std::sync::Arc;

use ottla_commit_log::LocalStart;
use ottla_model::{LeaderEpoch, Offset};
use ottla_tier::{LocalLog, RebuildPlan, RemoteSegment};
use tracing::warn;

use super::evidence;
use super::shared::{Shared, TierError};
use super::snapshot::Snapshot;
use crate::broker::partition::PartitionHandle;

pub struct Continuation {
    epoch: LeaderEpoch,
    start: LocalStart,
    /// The first local offset that the store lacks, or has in another leader epoch.
    pub untiered: Offset,
    /// The log afterwards, and the segments of it that only the store has.
    pub log: LocalLog,
    pub unlisted: Vec<Arc<RemoteSegment>>,
}

impl Continuation {
    /// Plans for the leader of `epoch` to continue after the segment `last`.
    pub async fn plan(
        shared: &Shared,
        handle: &PartitionHandle,
        snapshot: &Snapshot,
        epoch: LeaderEpoch,
        last: &Arc<RemoteSegment>,
    ) -> Result<Self, TierError> {
        let local = &snapshot.local.log;
        let start = shared.storage.start_after(last, local.log_start).await?;
        let epochs = start.epochs.iter().filter(|it| it.start_offset < last.end);
        let epochs: Vec<_> = epochs.map(|it| (it.epoch, it.start_offset)).collect();
        if epochs.iter().any(|(it, _)| *it > last.last_epoch()) {
            return Err(TierError::Damaged(format!(
                "the leader epochs of the segment {} do not ascend",
                last.id
            )));
        }
        let divergence = snapshot.leader_log(epoch).divergence(&epochs, last.end);
        let log = LocalLog { log_start: local.log_start, segments: Vec::new(), log_end: last.end, epochs };
        let unlisted = match shared.metadata.state(last) {
            None => evidence::unlisted(shared, handle, snapshot, true).await?,
            Some(_) => Vec::new(),
        };
        let plan = RebuildPlan::new(&snapshot.listed.segments, &unlisted, &log);
        let tier = plan.tier.after_deletions(&snapshot.listed.deleted_ends, &plan.log);
        let mut stored = local.local_start().max(tier.first_offset());
        while let Some(segment) = tier.find(stored).filter(|_| stored < divergence)
            && shared.storage.has(segment).await?
        {
            stored = segment.end;
        }
        Ok(Self { epoch, start, untiered: stored.min(divergence), log, unlisted })
    }

    /// Fails unless the log still ends at `log_end`, and the leader has not appended.
    pub async fn carry_out(
        self,
        shared: &Shared,
        handle: &PartitionHandle,
        log_end: Offset,
    ) -> Result<(), TierError> {
        let Self { epoch, start, untiered, .. } = self;
        let tier_end = start.offset;
        handle
            .run(move |partition| partition.continue_after_tier((epoch, log_end), &start, untiered))
            .await?;
        shared.partitions.wake_pending();
        warn!(partition = %handle.name, %log_end, %tier_end,
            "the leader's log lacks records that are in the tier; continuing after the tier");
        Ok(())
    }
}
