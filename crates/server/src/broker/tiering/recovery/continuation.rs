//! Replaces the local records of a leader by the tier. Those that are not found in the store are kept aside.

use std::sync::Arc;

use ottla_commit_log::producer_state::encode_snapshot;
use ottla_commit_log::{EpochEntry, LocalStart};
use ottla_model::{LeaderEpoch, Offset};
use ottla_remote_log::RemoteError;
use ottla_tier::{LocalLog, RebuildPlan, RemoteSegment, complete_epochs};
use tracing::warn;

use super::evidence;
use crate::broker::partition::PartitionHandle;
use crate::broker::tiering::shared::{Shared, TierError};
use crate::broker::tiering::snapshot::Snapshot;

pub struct Continuation {
    epoch: LeaderEpoch,
    start: LocalStart,
    /// The first local offset that the store lacks, or has in another leader epoch.
    pub untiered: Offset,
    /// The log as it will be after the continuation.
    pub log: LocalLog,
    /// The segments of that log that the store has and the catalog lacks.
    pub unlisted: Vec<Arc<RemoteSegment>>,
    /// Why the last segment cannot be read. The log then forgets its producers, which needs an operator's consent.
    pub damage: Option<Arc<str>>,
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
        let (start, damage) = match shared.storage.start_after(last, local.log_start).await {
            Err(RemoteError::Damaged(cause)) => (start_from_catalog(snapshot, last), Some(cause)),
            start => (start?, None),
        };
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
        Ok(Self { epoch, start, untiered: stored.min(divergence), log, unlisted, damage })
    }

    /// Replaces the leader's local log, so that it continues after the tier. Fails if there is [`Self::damage`], if the
    /// log no longer ends at `log_end`, or if the leader has appended.
    pub async fn carry_out(
        self,
        shared: &Shared,
        handle: &PartitionHandle,
        log_end: Offset,
    ) -> Result<(), TierError> {
        if let Some(cause) = self.damage {
            let (topic, index) = (handle.name.topic.clone(), handle.name.partition);
            return Err(TierError::LeaderBlocked { topic, index, cause });
        }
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

/// Returns the start after `last` as far as the catalog knows it: with the leader epochs, but without producers.
fn start_from_catalog(snapshot: &Snapshot, last: &RemoteSegment) -> LocalStart {
    let log_start = snapshot.local.log.log_start;
    let log = LocalLog { log_start, segments: Vec::new(), log_end: last.end, epochs: last.epochs.clone() };
    let epochs = complete_epochs(&snapshot.listed.segments, &log).unwrap_or(log.epochs);
    let epochs = epochs.into_iter().map(|(epoch, start_offset)| EpochEntry { epoch, start_offset }).collect();
    LocalStart { log_start, offset: last.end, epochs, producer_snapshot: encode_snapshot(&[]).into() }
}
