//! The share session of one member: the epoch of its next request, and the partitions that it fetches from.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use ottla_delivery::MemberId;
use ottla_model::ErrorCode;
use parking_lot::Mutex;

use super::group::{Group, PartitionKey};

/// The epoch of the request that opens a session.
pub const INITIAL_EPOCH: i32 = 0;
/// The epoch of the request that closes a session.
pub const FINAL_EPOCH: i32 = -1;

/// The most partitions of one session.
const PARTITIONS_MAX: usize = 100_000;
/// The memory of a session's partition while a fetch waits for it.
const PARTITION_BYTES: usize = 256;

/// The sum of the partitions of all sessions, and its limit.
pub(super) struct PartitionBudget {
    count: AtomicUsize,
    count_max: usize,
}

impl PartitionBudget {
    pub fn new(bytes_max: usize) -> Arc<Self> {
        Arc::new(Self { count: AtomicUsize::new(0), count_max: bytes_max / PARTITION_BYTES })
    }

    /// Returns the sum and its limit.
    pub fn usage(&self) -> (usize, usize) {
        (self.count.load(Ordering::Relaxed), self.count_max)
    }
}

/// One member's session on this broker.
pub struct ShareSession {
    pub member_id: MemberId,
    pub(super) group: Arc<Group>,
    /// The connection whose end closes the session.
    pub(super) connection_id: u64,
    all_partitions: Arc<PartitionBudget>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    next_epoch: i32,
    /// The error code of each partition in the previous response, or `None` if no response has listed it.
    partitions: BTreeMap<PartitionKey, Option<ErrorCode>>,
    /// The last partition that returned records. The next fetch begins after it, so that none starves.
    last_served: Option<PartitionKey>,
    is_closed: bool,
}

impl ShareSession {
    pub(super) fn new(
        group: Arc<Group>,
        member_id: MemberId,
        connection_id: u64,
        all_partitions: Arc<PartitionBudget>,
    ) -> Arc<Self> {
        let state = Mutex::new(State { next_epoch: INITIAL_EPOCH + 1, ..State::default() });
        Arc::new(Self { member_id, group, connection_id, all_partitions, state })
    }

    /// Accepts the next request of the session. The final one may come at any time.
    ///
    /// Errors: INVALID_SHARE_SESSION_EPOCH.
    pub fn advance(&self, epoch: i32) -> Result<(), ErrorCode> {
        let mut state = self.state.lock();
        if epoch == state.next_epoch {
            state.next_epoch = epoch.checked_add(1).unwrap_or(INITIAL_EPOCH + 1);
        } else if epoch != FINAL_EPOCH {
            return Err(ErrorCode::InvalidShareSessionEpoch);
        }
        Ok(())
    }

    /// Adds and then removes partitions.
    ///
    /// Errors: SHARE_SESSION_LIMIT_REACHED, after which the caller must close the session.
    pub fn change_partitions(
        &self,
        added: impl Iterator<Item = PartitionKey>,
        forgotten: impl Iterator<Item = PartitionKey>,
    ) -> Result<(), ErrorCode> {
        let mut state = self.state.lock();
        if state.is_closed {
            return Ok(());
        }
        let before = state.partitions.len();
        added.for_each(|key| _ = state.partitions.entry(key).or_default());
        forgotten.for_each(|key| _ = state.partitions.remove(&key));
        let count = state.partitions.len();
        if count <= before {
            self.all_partitions.count.fetch_sub(before - count, Ordering::Relaxed);
            return Ok(());
        }
        let all = self.all_partitions.count.fetch_add(count - before, Ordering::Relaxed) + (count - before);
        let fits = count <= PARTITIONS_MAX && all <= self.all_partitions.count_max;
        fits.then_some(()).ok_or(ErrorCode::ShareSessionLimitReached)
    }

    /// Returns the partitions in the order in which to fetch, each with its error code in the previous response.
    pub fn partitions(&self) -> Vec<(PartitionKey, Option<ErrorCode>)> {
        let state = self.state.lock();
        let later = state.partitions.range((state.last_served.map_or(Unbounded, Excluded), Unbounded));
        let rotated = later.chain(&state.partitions).take(state.partitions.len());
        rotated.map(|(key, reported)| (*key, *reported)).collect()
    }

    pub fn partition_count(&self) -> usize {
        self.state.lock().partitions.len()
    }

    /// Records the error codes in a response, and the last partition that had records.
    pub fn responded(&self, errors: &[(PartitionKey, ErrorCode)], last_served: Option<PartitionKey>) {
        let mut state = self.state.lock();
        for (key, error) in errors {
            state.partitions.entry(*key).and_modify(|reported| *reported = Some(*error));
        }
        state.last_served = last_served.or(state.last_served);
    }

    /// Returns the group's `share.record.lock.duration.ms`.
    pub fn lock_duration_ms(&self) -> i32 {
        self.group.config().delivery.lock_duration_ms
    }

    /// Returns whether the session has ended or was replaced. A fetch that still waits must acquire nothing then.
    pub fn is_closed(&self) -> bool {
        self.state.lock().is_closed
    }

    pub(super) fn close(&self) {
        let mut state = self.state.lock();
        state.is_closed = true;
        self.all_partitions.count.fetch_sub(std::mem::take(&mut state.partitions).len(), Ordering::Relaxed);
    }
}
