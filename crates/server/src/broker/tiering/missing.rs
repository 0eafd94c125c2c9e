//! Finds the segments that the catalog lists and the store lacks, by listing a partition's folder.
//!
//! Every replica lists its folder after each pass of its scrub and on request, because brokers may have different
//! stores during a roll. A leader also lists it when another step suggests a missing segment. A replica repeats the
//! listing for as long as it reports a missing segment. A listing changes nothing if it fails, or if the store is not
//! confirmed.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use ottla_model::{Millis, Offset, Uuid};
use ottla_tier::{RemoteSegment, SegmentState, Tier, missing_object, offset_ranges, without_replaceable};
use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::{debug, error, warn};

use super::shared::{Shared, TierError, partition_id, remedy_for_lost_objects};
use super::snapshot::Snapshot;
use crate::broker::partition::PartitionHandle;

/// The most ranges of offsets that a report names.
const RANGES_MAX: usize = 8;

/// What one replica knows of its missing segments.
pub struct MissingSegments(Mutex<State>);

struct State {
    /// The key of one missing object, by the id of its segment.
    objects: BTreeMap<Uuid, String>,
    is_suspected: bool,
    /// The start of the last scrub pass for which a listing has been attempted.
    scrub_pass: Option<Millis>,
    attempted_at: Option<Instant>,
    /// The number of requests for a listing.
    requests: u64,
    /// The number of requests for which a listing has been attempted.
    served_requests: u64,
    /// Whether the last attempt has failed. A listing that the store denies does not count as a failure.
    has_failed: bool,
}

/// The state of a requested listing.
pub enum Listing {
    Pending,
    Failed,
    /// The store is known to lack the segments with these offsets.
    Lacks(Vec<Range<Offset>>),
}

impl State {
    /// Returns the missing segments that the replica still needs.
    fn missing<'a>(&self, handle: &PartitionHandle, tier: &'a Tier) -> Vec<&'a RemoteSegment> {
        if self.objects.is_empty() {
            return Vec::new();
        }
        let needed = tier.segments_from(tier.first_offset().max(handle.log_start_offset()));
        needed.iter().map(|it| &**it).filter(|it| self.objects.contains_key(&it.id)).collect()
    }
}

impl MissingSegments {
    pub fn new(handle: &PartitionHandle) -> Self {
        let scrub_pass = handle.view().scrub_state().last_pass;
        Self(Mutex::new(State {
            objects: BTreeMap::new(),
            is_suspected: false,
            scrub_pass,
            attempted_at: None,
            requests: 0,
            served_requests: 0,
            has_failed: false,
        }))
    }

    /// Makes a listing due.
    pub fn suspect(&self) {
        self.0.lock().is_suspected = true;
    }

    /// Returns whether a listing is due, because none has been attempted since the scrub's last pass.
    pub fn is_scrub_pending(&self, handle: &PartitionHandle) -> bool {
        let last_pass = handle.view().scrub_state().last_pass;
        self.0.lock().scrub_pass != last_pass
    }

    /// Makes a listing due at once.
    pub fn request(&self) {
        self.0.lock().requests += 1;
    }

    /// Returns the state of the last requested listing. `tier` is `None` until the catalog has been read.
    pub fn listing(&self, handle: &PartitionHandle, tier: Option<&Tier>) -> Listing {
        let state = self.0.lock();
        match tier {
            _ if state.served_requests < state.requests => Listing::Pending,
            Some(tier) if !state.has_failed => Listing::Lacks(offset_ranges(state.missing(handle, tier))),
            _ => Listing::Failed,
        }
    }

    /// Makes the tier of `snapshot` use other segments instead of the missing ones, where those have all their offsets.
    pub fn replace_in(&self, snapshot: &mut Snapshot) {
        let state = self.0.lock();
        if state.objects.is_empty() {
            return;
        }
        let (listed, log) = (&snapshot.listed, &snapshot.local.log);
        let usable = without_replaceable(&listed.segments, log, |it| state.objects.contains_key(&it.id));
        snapshot.tier = Arc::new(Tier::new(&usable, log).after_deletions(&listed.deleted_ends, log));
    }

    /// Describes the missing segments of `tier`, if there are any.
    pub fn problem(&self, handle: &PartitionHandle, tier: &Tier) -> Option<String> {
        let state = self.0.lock();
        let missing = state.missing(handle, tier);
        let (key, end) = (&state.objects[&missing.first()?.id], missing.last()?.end);
        let (count, ranges) = (missing.len(), offset_ranges(missing));
        let named = ranges.iter().take(RANGES_MAX).map(|it| format!("{} to {}", it.start, it.end + -1));
        let offsets = Vec::from_iter(named).join(", ");
        let others = if ranges.len() > RANGES_MAX { " and others" } else { "" };
        let noun = if count == 1 { "segment" } else { "segments" };
        Some(format!(
            "the store lacks {count} {noun} with the offsets {offsets}{others}, beginning with the object {key}. Their \
             local copies are kept, if there are any. `ottla tier rebuild` finds other copies in the store. {}",
            remedy_for_lost_objects(&handle.name, end)
        ))
    }

    /// Lists the folder if that is due. Returns whether the missing segments have changed.
    pub async fn update(&self, shared: &Shared, handle: &PartitionHandle) -> bool {
        let problem = || handle.remote().and_then(|it| self.problem(handle, &*it.tier()?));
        let (scrub_pass, was_reported) = (handle.view().scrub_state().last_pass, problem().is_some());
        let requests = {
            let state = &mut *self.0.lock();
            let has_rested = state.attempted_at.is_none_or(|at| at.elapsed() >= shared.config.task_interval);
            let may_repeat = has_rested && shared.ownership.is_confirmed();
            let is_due = state.scrub_pass != scrub_pass || state.served_requests < state.requests;
            if !(is_due || may_repeat && (state.is_suspected || was_reported)) {
                return false;
            }
            (state.is_suspected, state.attempted_at) = (false, Some(Instant::now()));
            state.requests
        };
        let found = find(shared, handle).await;
        let has_changed = {
            let state = &mut *self.0.lock();
            (state.scrub_pass, state.served_requests) = (scrub_pass, requests);
            state.has_failed = found.as_ref().is_err_and(|error| !error.is_denied_listing());
            match found {
                Ok(objects) => std::mem::replace(&mut state.objects, objects) != state.objects,
                Err(error) => {
                    debug!(partition = %handle.name, %error, "cannot look for missing segments");
                    state.is_suspected |= state.has_failed;
                    false
                }
            }
        };
        if let Some(problem) = problem().filter(|_| !was_reported) {
            if self.are_replaceable(shared, handle).await {
                warn!(partition = %handle.name, "the store lacks segments, but others have all their offsets");
            } else {
                error!(partition = %handle.name, "{problem}");
            }
        }
        has_changed
    }

    /// Returns whether other listed segments are known to have all offsets of the missing ones.
    async fn are_replaceable(&self, shared: &Shared, handle: &PartitionHandle) -> bool {
        let Ok(mut snapshot) = Snapshot::take(shared, handle).await else { return false };
        self.replace_in(&mut snapshot);
        self.problem(handle, &snapshot.tier).is_none()
    }
}

/// Returns a missing object of each readable segment that has one.
async fn find(shared: &Shared, handle: &PartitionHandle) -> Result<BTreeMap<Uuid, String>, TierError> {
    // The semaphore is never closed.
    let _permit = shared.listings.acquire().await;
    shared.ownership.last_check()?;
    let id = partition_id(handle);
    shared.metadata.catch_up(id, Instant::now()).await?;
    // Take the catalog's segments before the listing, so that all their objects were complete when the listing began.
    let mut listed = shared.metadata.segments(id);
    listed.retain(|it| it.is_readable());
    if listed.is_empty() {
        return Ok(BTreeMap::new());
    }
    let objects = shared.storage.objects(&handle.name.topic, id).await?.into_iter().collect();
    let with_key = |segment| Some((segment, missing_object(shared.storage.prefix(), segment, &objects)?));
    let mut missing = Vec::from_iter(listed.iter().map(|it| &*it.segment).filter_map(with_key));
    if !missing.is_empty() {
        // Confirm the store again, because a vanished mount would make every object look missing.
        shared.ownership.confirm().await?;
        // Read the catalog again, and skip the segments that are being deleted. A deletion is recorded before it
        // removes any object.
        shared.metadata.catch_up(id, Instant::now()).await?;
        missing.retain(|(segment, _)| shared.metadata.state(segment) == Some(SegmentState::CopyFinished));
    }
    Ok(missing.into_iter().map(|(segment, key)| (segment.id, key)).collect())
}
