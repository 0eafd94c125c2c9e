//! Gathers the [`Evidence`] for a leader from its log, the catalog and the store. It changes none of them.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ottla_model::{ErrorCode, LeaderEpoch};
use ottla_record::BatchHeader;
use ottla_remote_log::Inventory;
use ottla_tier::{
    Evidence, LastBatch, LogState, Owner, Relation, RemoteSegment, missing_object, newest_unlisted,
};
use ottla_timers::Timer;
use tokio::time::{Instant, sleep, timeout};

use crate::broker::partition::PartitionHandle;
use crate::broker::tiering::metadata_topic::MetadataError;
use crate::broker::tiering::shared::{Shared, TierError, partition_id};
use crate::broker::tiering::snapshot::Snapshot;
use crate::broker::tiering::store::takeover;

/// How long a leader that holds its requests waits for the catalog, and then for the store.
const SOURCE_TIMEOUT: Duration = Duration::from_secs(2);
const READ_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY: Duration = Duration::from_millis(20);
/// The number of unlisted manifests that are read to find the newest segment.
const NEWEST_MAX: usize = 8;
/// The number of manifests that are searched for an offset. The segments of different leaders overlap.
const CANDIDATES_MAX: usize = 4;

pub struct Findings {
    pub evidence: Evidence,
    pub snapshot: Snapshot,
    /// The catalog's segment on which the comparison with the catalog is based.
    pub listed: Option<Arc<RemoteSegment>>,
    /// The newest segment that only the store has, and the result of comparing the last batch that the log shares.
    pub unlisted: Option<(Arc<RemoteSegment>, LastBatch)>,
    /// Whether the store was listed, and lacks a segment that the catalog had before that listing began.
    pub lacks_segments: bool,
    /// Why a source could not be read.
    pub failure: Option<TierError>,
}

/// What one listing of a partition's folder shows.
#[derive(Default)]
struct Stored {
    /// The newest segment, if the catalog does not list it.
    newest: Option<(Arc<RemoteSegment>, LastBatch)>,
    lacks_segments: bool,
    /// Why the catalog cannot show whether a later leader has copied that segment.
    doubt: Option<TierError>,
}

/// Returns the findings of the leader of `epoch`. Without `reads_store`, an earlier listing counts as still valid.
pub async fn gather(
    shared: &Shared,
    handle: &PartitionHandle,
    epoch: LeaderEpoch,
    reads_store: bool,
) -> Result<Findings, TierError> {
    let patience =
        if handle.awaited_epoch().is_some() { Timer::TierCatalog.or(SOURCE_TIMEOUT) } else { Duration::ZERO };
    let loaded = load_catalog(shared, handle, patience).await;
    let snapshot = Snapshot::take(shared, handle).await?;
    if snapshot.local.leader_epoch.or(handle.awaited_epoch()) != Some(epoch) {
        return Err(ErrorCode::NotLeaderOrFollower.into());
    }
    let log = match snapshot.local.is_suspect {
        true if snapshot.local.log.epochs.is_empty() && snapshot.local.may_be_lost => LogState::Lost,
        true => LogState::Suspect,
        false => LogState::Intact,
    };
    let (leader, has_conflict) = (snapshot.leader_log(epoch), snapshot.local.is_in_conflict);
    let readable = own_segments(handle, &snapshot, snapshot.readable());
    let known = leader.compare_listed(&readable, has_conflict);
    // The store's listing below omits the segments that the catalog had when it was last read. If the catalog is
    // unreadable now, those segments could hide a conflict.
    let hides_segments = loaded.is_err() && matches!(known.0, Relation::Ahead | Relation::Differs);
    let (catalog, listed) = match known {
        _ if loaded.is_err() => (Relation::Unknown, None),
        (Relation::Empty, _) if !snapshot.listed.deleted_ends.is_empty() => (Relation::Agrees, None),
        (relation, segment) => (relation, segment.cloned()),
    };
    let read = || read_store(shared, handle, &snapshot, (epoch, log));
    let stored = match reads_store || has_conflict {
        false => Ok(Stored::default()),
        true if patience.is_zero() => read().await,
        true => tokio::select! {
            biased;
            stored = read() => stored,
            () = lose_patience(shared) => Err(TierError::Uncompared),
        },
    };
    let lacks_segments = stored.as_ref().is_ok_and(|it| it.lacks_segments);
    let (newest, doubt) = stored.map_or_else(|error| (Err(error), None), |it| (Ok(it.newest), it.doubt));
    let store = match &newest {
        Ok(Some((segment, batch))) => leader.compare_unlisted(segment, *batch),
        Ok(None) => Relation::Empty,
        Err(_) => Relation::Unknown,
    };
    // A segment in doubt proves no conflict and is no base to continue from. The leader must not reuse its offsets
    // either, so it waits, as it does for a different log that the catalog cannot confirm.
    let (catalog, store) = match (&doubt, store) {
        (None, _) => (catalog, store),
        (Some(_), Relation::Ahead | Relation::Differs) => (Relation::Unknown, Relation::Differs),
        (Some(_), _) => (catalog, Relation::Unknown),
    };
    let newest = doubt.map_or(newest, Err);
    let is_incomplete = hides_segments && matches!(store, Relation::Empty | Relation::Agrees);
    let store = if is_incomplete { Relation::Unknown } else { store };
    let has_diverged = shared.broker.image().configs.store_owner().diverged.is_some();
    let evidence =
        Evidence { log, catalog, store, owner: shared.ownership.owner(), has_diverged, has_conflict };
    let (unlisted, failure) = newest.map_or_else(|error| (None, Some(error)), |found| (found, None));
    let failure = failure.filter(|it| !it.is_denied_listing());
    Ok(Findings {
        evidence,
        snapshot,
        listed,
        unlisted,
        lacks_segments,
        failure: loaded.err().map(Into::into).or(failure),
    })
}

/// Completes when the leader should stop waiting for the store. While the cluster is known to be an older copy, it does
/// not complete.
async fn lose_patience(shared: &Shared) {
    sleep(SOURCE_TIMEOUT).await;
    while shared.ownership.owner() == Owner::OlderCopy {
        sleep(SOURCE_TIMEOUT).await;
    }
}

async fn load_catalog(
    shared: &Shared,
    handle: &PartitionHandle,
    patience: Duration,
) -> Result<(), MetadataError> {
    let began = Instant::now();
    loop {
        match shared.metadata.catch_up(partition_id(handle), Instant::now()).await {
            Err(MetadataError::Missing) => return Ok(()),
            Err(_) if began.elapsed() < patience => sleep(RETRY).await,
            loaded => return loaded,
        }
    }
}

async fn read_store(
    shared: &Shared,
    handle: &PartitionHandle,
    snapshot: &Snapshot,
    (epoch, log): (LeaderEpoch, LogState),
) -> Result<Stored, TierError> {
    while !shared.is_store_checked.load(Ordering::Relaxed) && shared.ownership.owner() == Owner::Unknown {
        if handle.awaited_epoch().is_none() {
            break;
        }
        sleep(RETRY).await;
    }
    if !shared.ownership.owner().has_own_logs() {
        return Err(shared.ownership.last_check().err().map_or(TierError::Outage, Into::into));
    }
    // The semaphore is never closed.
    let _permit = shared.comparisons.acquire().await;
    let (partition, readable) = ((&*handle.name.topic, partition_id(handle)), snapshot.readable());
    let Inventory { segments, objects, .. } =
        shared.storage.inventory(partition, &snapshot.known(), NEWEST_MAX).await?;
    let lacks_segments =
        readable.iter().any(|it| missing_object(shared.storage.prefix(), it, &objects).is_some());
    let mut unlisted = select_unlisted(shared, handle, snapshot, segments, log == LogState::Lost).await?;
    let mut doubt = None;
    if unlisted.iter().any(|it| it.last_epoch() >= epoch) {
        // Read the catalog again. A later leader records a segment there before it uploads it, so the segment may not
        // be unlisted after all.
        doubt = shared.metadata.catch_up(partition_id(handle), Instant::now()).await.err().map(Into::into);
        unlisted.retain(|it| shared.metadata.state(it).is_none());
    }
    let Some(newest) = newest_unlisted(&readable, &unlisted, &snapshot.local.log) else {
        // An empty listing counts only if the marker is still there, because a vanished mount looks empty too.
        shared.ownership.check_marker().await?;
        return Ok(Stored { newest: None, lacks_segments, doubt });
    };
    let batch = compare_batch(shared, handle, snapshot, epoch, newest).await?;
    Ok(Stored { newest: Some((newest.clone(), batch)), lacks_segments, doubt })
}

/// Returns the segments that the store has and the catalog lacks. A restore omits some segments of its source cluster
/// on purpose; they are included only if `with_source` is set.
pub async fn unlisted(
    shared: &Shared,
    handle: &PartitionHandle,
    snapshot: &Snapshot,
    with_source: bool,
) -> Result<Vec<Arc<RemoteSegment>>, TierError> {
    let partition = (&*handle.name.topic, partition_id(handle));
    let stored = shared.storage.inventory(partition, &snapshot.known(), usize::MAX).await?.segments;
    select_unlisted(shared, handle, snapshot, stored, with_source).await
}

/// Returns those of an inventory's `segments` that count as [`unlisted`].
async fn select_unlisted(
    shared: &Shared,
    handle: &PartitionHandle,
    snapshot: &Snapshot,
    mut segments: Vec<Arc<RemoteSegment>>,
    with_source: bool,
) -> Result<Vec<Arc<RemoteSegment>>, TierError> {
    if !segments.is_empty()
        && !with_source
        && let Some(taken_over_at) = takeover::time(shared).await?
    {
        segments.retain(|it| it.copied_at > taken_over_at);
    }
    Ok(own_segments(handle, snapshot, segments))
}

/// Removes the segments of an earlier log that a mirror has replaced. They can remain if the mirror was stopped before
/// they were deleted.
fn own_segments(
    handle: &PartitionHandle,
    snapshot: &Snapshot,
    mut segments: Vec<Arc<RemoteSegment>>,
) -> Vec<Arc<RemoteSegment>> {
    if handle.mirror().is_some() && !snapshot.local.log.epochs.is_empty() {
        segments.retain(|it| it.last_epoch() >= snapshot.local.log.epochs[0].0);
    }
    segments
}

/// Compares the last batch whose offset both the log and the unlisted segments up to `segment` have.
pub async fn compare_batch(
    shared: &Shared,
    handle: &PartitionHandle,
    snapshot: &Snapshot,
    epoch: LeaderEpoch,
    segment: &Arc<RemoteSegment>,
) -> Result<LastBatch, TierError> {
    let offset = snapshot.leader_log(epoch).last_shared_offset(segment);
    if offset < snapshot.tier.pending_offset() {
        return Ok(LastBatch::Same);
    }
    let mut holders = vec![segment.clone()];
    if !segment.contains(offset) {
        let partition = (&*handle.name.topic, partition_id(handle));
        holders = shared
            .storage
            .inventory_up_to(partition, &snapshot.known(), CANDIDATES_MAX, offset)
            .await?
            .segments;
    }
    let holder = holders.iter().filter(|it| it.contains(offset)).max_by_key(|it| (it.last_epoch(), it.end));
    let Some((holder, remote)) = holder.zip(handle.remote()) else { return Ok(LastBatch::Incomparable) };
    let read = timeout(READ_TIMEOUT, remote.local_and_stored_header(&snapshot.tier, holder, offset)).await;
    let headers =
        read.map_err(|_| TierError::Uncompared)?.map_err(|error| TierError::Damaged(error.to_string()))?;
    // Different checksums prove different records only if both batches are complete. Compaction or a repair may have
    // removed records from one replica's batch.
    let is_complete = |it: &BatchHeader| it.record_count.checked_sub(1) == Some(it.last_offset_delta);
    Ok(match headers {
        Some((local, stored)) if is_complete(&local) && is_complete(&stored) && local.crc != stored.crc => {
            LastBatch::Different
        }
        Some((local, stored)) if (local.base_offset, local.crc) == (stored.base_offset, stored.crc) => {
            LastBatch::Same
        }
        _ => LastBatch::Incomparable,
    })
}
