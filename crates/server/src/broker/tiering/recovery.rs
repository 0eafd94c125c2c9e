//! Carries out what [`Evidence::decide`](ottla_tier::Evidence::decide) says about the log of a new leader.
//!
//! A leader that has lost records, or has come back from an older copy, would otherwise reuse the offsets of tiered
//! records. It [waits for this check](PartitionHandle::awaited_epoch). No leader copies before it has passed.

pub(crate) mod conflict;
mod continuation;
mod evidence;
pub(crate) mod rebuild;

use ottla_metadata::configs::ownership::conflict_name;
use ottla_model::{ErrorCode, LeaderEpoch};
use ottla_tier::{LogState, Recovery, Relation, Source};
use parking_lot::Mutex;
use tracing::info;

use self::continuation::Continuation;
use self::evidence::{Findings, gather};
use super::missing::MissingSegments;
use super::shared::{Shared, TierError};
use crate::broker::partition::PartitionHandle;

/// The checks of one replica.
#[derive(Default)]
pub struct Checks {
    /// Held during a check, and while an operator's decision is carried out.
    pub turn: tokio::sync::Mutex<()>,
    /// The leader epoch and the [term](super::ownership::Ownership::term) of the last check with all its evidence.
    passed: Mutex<Option<(LeaderEpoch, u64)>>,
}

impl Checks {
    /// Returns whether the leader may copy.
    pub fn has_passed(&self, shared: &Shared, epoch: LeaderEpoch) -> bool {
        shared.ownership.term().is_some_and(|term| *self.passed.lock() == Some((epoch, term)))
    }

    /// Checks a leader, unless it has passed.
    pub async fn run(
        &self,
        shared: &Shared,
        handle: &PartitionHandle,
        missing: &MissingSegments,
    ) -> Result<(), TierError> {
        let _turn = self.turn.lock().await;
        let (awaited, term) = (handle.awaited_epoch(), shared.ownership.term());
        let epoch = awaited.unwrap_or(handle.leader_epoch());
        if !epoch.is_some() || awaited.is_none() && self.has_passed(shared, epoch) {
            return Ok(());
        }
        let has_evidence = if handle.mirror().is_some_and(|it| it.state.is_read_only()) {
            // A mirror's leader needs no check, because it copies any missing records from its source again.
            end_conflict(shared, handle, epoch).await.map(|()| true)?
        } else {
            let is_listed = term.is_some_and(|term| self.passed.lock().is_some_and(|it| it.1 == term));
            let findings = gather(shared, handle, epoch, awaited.is_some() || !is_listed).await?;
            if findings.lacks_segments {
                missing.suspect();
            }
            carry_out(shared, handle, epoch, findings).await?
        };
        if has_evidence && let Some(term) = term {
            *self.passed.lock() = Some((epoch, term));
        }
        Ok(())
    }
}

/// Carries out the decision for the findings. Returns whether the check is final: the leader serves its log, and no
/// evidence was missing.
async fn carry_out(
    shared: &Shared,
    handle: &PartitionHandle,
    epoch: LeaderEpoch,
    Findings { evidence, snapshot, listed, unlisted, failure, .. }: Findings,
) -> Result<bool, TierError> {
    let unlisted = unlisted.map(|(segment, _)| segment);
    match evidence.decide() {
        Recovery::Serve => {}
        Recovery::Wait if let Some(TierError::Damaged(cause)) = &failure => {
            return Err(TierError::Damaged(format!("its log cannot be compared with the tier: {cause}")));
        }
        Recovery::Wait if evidence.log == LogState::Lost && evidence.catalog == Relation::Empty => {
            return Err(TierError::LostLog);
        }
        Recovery::Wait => return Err(TierError::Uncompared),
        Recovery::Continue(source) => {
            let last = if source == Source::Catalog { listed } else { unlisted };
            let last = last.expect("invariant: a source that is ahead has a segment");
            let continuation = Continuation::plan(shared, handle, &snapshot, epoch, &last).await?;
            continuation.carry_out(shared, handle, snapshot.local.log.log_end).await?;
        }
        Recovery::Conflict => {
            lead(shared, handle, epoch, true).await?;
            let stored = listed.iter().chain(&unlisted).map(|it| it.last_epoch()).max();
            if let Some(stored) = stored.filter(|_| !is_recorded(shared, handle)) {
                record_conflict(shared, handle, epoch, stored).await?;
            }
            return Err(TierError::Conflict {
                topic: handle.name.topic.clone(),
                index: handle.name.partition,
            });
        }
    }
    if evidence.has_conflict {
        end_conflict(shared, handle, epoch).await?
    } else {
        lead(shared, handle, epoch, false).await?
    }
    match failure {
        None => Ok(true),
        // An unconfirmed store is no error of this partition. The broker reports it, and starts a new round once the
        // store's state changes.
        Some(TierError::Unconfirmed(_)) => Ok(false),
        Some(error) => Err(error),
    }
}

async fn lead(
    shared: &Shared,
    handle: &PartitionHandle,
    epoch: LeaderEpoch,
    is_in_conflict: bool,
) -> Result<(), TierError> {
    handle.run(move |partition| partition.lead_in(epoch, is_in_conflict)).await?;
    shared.partitions.wake_pending();
    Ok(())
}

fn is_recorded(shared: &Shared, handle: &PartitionHandle) -> bool {
    shared.broker.image().configs.has_tier_conflict(handle.topic_id, handle.name.partition)
}

/// Makes a conflict known to every later leader. The controller then begins a leader epoch above `stored`.
pub async fn record_conflict(
    shared: &Shared,
    handle: &PartitionHandle,
    epoch: LeaderEpoch,
    stored: LeaderEpoch,
) -> Result<(), TierError> {
    change_record(shared, handle, epoch, Some(stored.to_string())).await
}

/// Lets the leader accept writes again, if it is in a conflict.
pub async fn end_conflict(
    shared: &Shared,
    handle: &PartitionHandle,
    epoch: LeaderEpoch,
) -> Result<(), TierError> {
    if is_recorded(shared, handle) {
        change_record(shared, handle, epoch, None).await?;
        info!(partition = %handle.name, "the conflict with the tier has ended");
    }
    lead(shared, handle, epoch, false).await
}

async fn change_record(
    shared: &Shared,
    handle: &PartitionHandle,
    epoch: LeaderEpoch,
    value: Option<String>,
) -> Result<(), TierError> {
    // Make sure that this broker still leads. A replaced leader would mistake its successor's segments for a conflict.
    shared.await_committed().await?;
    let (image, index) = (shared.broker.image().clone(), handle.name.partition);
    let known = image.topics.by_id(handle.topic_id).and_then(|it| it.partitions.get(&index));
    if known.is_none_or(|it| it.leader_epoch != epoch) {
        return Err(ErrorCode::NotLeaderOrFollower.into());
    }
    shared.set_hidden_config(&conflict_name(handle.topic_id, index), value).await
}
