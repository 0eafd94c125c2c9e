//! Shows an operator both sides of a conflict between a leader's log and the store's, and keeps the chosen one.
//!
//! A leader that is behind a tier whose last segment cannot be read is *blocked*. It has only one choice, the tier.
//!
//! Neither choice deletes records. Every step can be repeated, and the partition rejects writes until the last.

use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::configs::ownership::given_up_name;
use ottla_model::{ErrorCode, LeaderEpoch, Offset};
use ottla_protocol::api::rebuild_tier::RebuildConflict;
use ottla_tier::{Owner, Recovery, Relation, RemoteSegment, Source};
use tokio::time::{Instant, sleep};
use tracing::warn;

use super::continuation::Continuation;
use super::evidence::{self, Findings};
use super::{end_conflict, record_conflict};
use crate::broker::partition::PartitionHandle;
use crate::broker::tiering::failures::PAUSE;
use crate::broker::tiering::shared::{Shared, TierError};
use crate::broker::tiering::snapshot::Snapshot;
use crate::broker::tiering::store::claim;
use crate::broker::tiering::store::leases::SharedLeases;

/// How long a lease may take to expire, and the followers to truncate their logs.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// The value of `tier_loss_segments` for a blocked leader, which cannot choose [`Side::Log`].
const NO_CHOICE: i32 = -1;

/// The log that an operator keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    Log,
    Tier,
}

pub struct Conflict {
    pub outline: RebuildConflict,
    epoch: LeaderEpoch,
    /// What [`Side::Tier`] leads to.
    pub continuation: Continuation,
    /// The newest segment of the store's log.
    last: Arc<RemoteSegment>,
    /// The unlisted segments that are no part of the leader's log, oldest first.
    foreign: Vec<Arc<RemoteSegment>>,
}

/// Returns the conflict of a leader, if it has one.
pub async fn find(shared: &Shared, handle: &PartitionHandle) -> Result<Option<Conflict>, TierError> {
    let awaited = handle.awaited_epoch();
    let epoch = awaited.map_or_else(|| handle.check_leader_epoch(LeaderEpoch::NONE), Ok)?;
    if handle.mirror().is_some_and(|it| it.state.is_read_only()) {
        return Ok(None);
    }
    let began = Instant::now();
    while matches!(shared.ownership.owner(), Owner::Pending | Owner::Vacant) && began.elapsed() < WAIT_MAX {
        sleep(PAUSE).await;
    }
    let Findings { evidence, snapshot, listed, unlisted, failure, .. } =
        evidence::gather(shared, handle, epoch, true).await?;
    match evidence.decide() {
        Recovery::Conflict if awaited.is_none() => {}
        Recovery::Continue(source) => {
            let last = if source == Source::Catalog { listed } else { unlisted.map(|(last, _)| last) };
            let last = last.expect("invariant: a source that is ahead has a segment");
            return find_blocked(shared, handle, &snapshot, epoch, last).await;
        }
        _ => return Ok(None),
    }
    let (leader, log) = (snapshot.leader_log(epoch), &snapshot.local.log);
    let unlisted = unlisted.filter(|_| evidence.store != Relation::Agrees);
    let is_prefix = unlisted.as_ref().is_some_and(|(last, batch)| leader.is_prefix_of(last, *batch));
    let last = unlisted.map(|(last, _)| last).or(listed).filter(|_| evidence.store != Relation::Unknown);
    let (Some(last), None) = (last, &failure) else { return Err(failure.unwrap_or(TierError::Uncompared)) };
    let mut foreign = Vec::new();
    for segment in evidence::unlisted(shared, handle, &snapshot, false).await? {
        if segment.end > log.log_end
            || segment.end > log.log_start && {
                let batch = evidence::compare_batch(shared, handle, &snapshot, epoch, &segment).await?;
                leader.compare_unlisted(&segment, batch) != Relation::Agrees
            }
        {
            foreign.push(segment);
        }
    }
    foreign.sort_by_key(|it| (it.last_epoch(), it.end, it.id));
    let replaced = snapshot.readable().into_iter().filter(|it| it.end > log.log_start && !log.includes(it));
    let lost: Vec<_> = foreign.iter().cloned().chain(replaced).map(|it| it.start).collect();
    let continuation = Continuation::plan(shared, handle, &snapshot, epoch, &last).await?;
    // The two logs may use the same leader epochs, which then do not show where they diverge. Unless the log is a
    // prefix of the store's, only the tiered offsets are known to be equal.
    let equal_end = if is_prefix { log.log_end } else { snapshot.tier.pending_offset() };
    let outline = RebuildConflict {
        log_end_offset: log.log_end.0,
        log_loss_offset: equal_end.min(continuation.untiered).0,
        tier_end_offset: last.end.0,
        tier_loss_offset: lost.iter().min().map_or(last.end, |first| *first).0,
        tier_loss_segments: lost.len() as i32,
        takes_store: evidence.owner == Owner::OlderCopy,
    };
    Ok(Some(Conflict { outline, epoch, continuation, last, foreign }))
}

/// Returns the conflict of a leader that is behind the segment `last`, if that cannot be read.
async fn find_blocked(
    shared: &Shared,
    handle: &PartitionHandle,
    snapshot: &Snapshot,
    epoch: LeaderEpoch,
    last: Arc<RemoteSegment>,
) -> Result<Option<Conflict>, TierError> {
    let continuation = Continuation::plan(shared, handle, snapshot, epoch, &last).await?;
    let log_end = snapshot.local.log.log_end;
    let outline = RebuildConflict {
        log_end_offset: log_end.0,
        log_loss_offset: continuation.untiered.min(log_end).0,
        tier_end_offset: last.end.0,
        tier_loss_offset: last.start.0,
        tier_loss_segments: NO_CHOICE,
        takes_store: false,
    };
    let is_blocked = continuation.damage.is_some();
    Ok(is_blocked.then_some(Conflict { outline, epoch, continuation, last, foreign: Vec::new() }))
}

/// Ends the conflict that an operator has `seen`. The caller holds the replica's turn.
pub async fn keep(
    (shared, leases): (&Shared, &SharedLeases),
    handle: &PartitionHandle,
    side: Side,
    seen: &RebuildConflict,
) -> Result<(), TierError> {
    let is_seen = |it: &Conflict| {
        // The conflict still matches if it no longer needs to take the store. Resolving another partition's conflict
        // may already have taken it.
        RebuildConflict { takes_store: seen.takes_store, ..it.outline } == *seen
            && (seen.takes_store || !it.outline.takes_store)
    };
    let changed =
        || TierError::Refused("its conflict has changed or ended; run the command again".to_owned());
    let conflict = find(shared, handle).await?.filter(is_seen).ok_or_else(changed)?;
    if conflict.outline.tier_loss_segments == NO_CHOICE {
        return unblock(shared, handle, side, conflict).await;
    }
    let epoch = conflict.epoch;
    if side == Side::Tier {
        check_tier_can_be_kept(shared, handle, &conflict).await?;
    }
    if conflict.outline.takes_store {
        claim::adopt(shared, leases).await?;
    }
    shared.ownership.confirm().await?;
    handle.run(move |partition| partition.lead_in(epoch, true)).await?;
    match side {
        Side::Log => {
            for segment in &conflict.foreign {
                shared.storage.give_up(segment).await?;
                warn!(partition = %handle.name, start = %segment.start, end = %segment.end, segment = %segment.id,
                    "gave up a segment in the store on an operator's request");
            }
        }
        Side::Tier => keep_tier(shared, handle, conflict).await?,
    }
    end_conflict(shared, handle, epoch).await
}

/// Makes a blocked leader continue after the tier. It would do that automatically if the tier's last segment were
/// readable.
async fn unblock(
    shared: &Shared,
    handle: &PartitionHandle,
    side: Side,
    conflict: Conflict,
) -> Result<(), TierError> {
    if side == Side::Log {
        let reason =
            "its log is only behind the tier, whose offsets it must not use again; pass `--keep tier`";
        return Err(TierError::Refused(reason.to_owned()));
    }
    shared.ownership.confirm().await?;
    let mut continuation = conflict.continuation;
    // The operator has seen the damage, and has accepted the loss of the producer state.
    continuation.damage = None;
    continuation.carry_out(shared, handle, Offset(conflict.outline.log_end_offset)).await?;
    warn!(partition = %handle.name, segment = %conflict.last.id,
        "continued without the producers of the tier's last segment on an operator's request");
    Ok(())
}

async fn check_tier_can_be_kept(
    shared: &Shared,
    handle: &PartitionHandle,
    conflict: &Conflict,
) -> Result<(), TierError> {
    if let Some(cause) = &conflict.continuation.damage {
        return Err(TierError::Refused(format!("{cause}. Put the objects back, or pass `--keep log`")));
    }
    let stored = conflict.last.last_epoch();
    if stored >= conflict.epoch {
        record_conflict(shared, handle, conflict.epoch, stored).await?;
        return Err(TierError::Refused(format!(
            "its leader epoch must first exceed {stored}; run the command again. If the controller is Apache Kafka or \
             an earlier version, only restarts of the leader raise it"
        )));
    }
    handle.run(|partition| partition.check_all_in_sync()).await.map_err(refusal)
}

async fn keep_tier(shared: &Shared, handle: &PartitionHandle, conflict: Conflict) -> Result<(), TierError> {
    let Conflict { outline, epoch, last, .. } = conflict;
    if outline.log_loss_offset < outline.log_end_offset {
        let offset = Offset(outline.log_loss_offset);
        handle.run(move |partition| partition.give_up_from(epoch, offset)).await.map_err(refusal)?;
    }
    // An earlier attempt may have truncated only the leader's log.
    let began = Instant::now();
    while !handle
        .run(move |it| it.check_all_in_sync().map(|()| it.is_replicated(epoch)))
        .await
        .map_err(refusal)?
    {
        if began.elapsed() >= WAIT_MAX {
            return Err(refusal(ErrorCode::NotEnoughReplicas));
        }
        sleep(PAUSE).await;
    }
    let name = given_up_name(handle.topic_id, handle.name.partition);
    shared.set_hidden_config(&name, Some(format!("{epoch}:{}", outline.log_loss_offset))).await?;
    if shared.metadata.state(&last).is_none() {
        shared.storage.expire_producers(&last).await?;
    }
    let snapshot = Snapshot::take(shared, handle).await?;
    let continuation = Continuation::plan(shared, handle, &snapshot, epoch, &last).await?;
    continuation.carry_out(shared, handle, snapshot.local.log.log_end).await
}

fn refusal(error: ErrorCode) -> TierError {
    match error {
        ErrorCode::NotEnoughReplicas => TierError::Refused(
            "all its replicas must be in sync. Start their brokers, or remove them with `ottla reassign`"
                .to_owned(),
        ),
        _ => error.into(),
    }
}
