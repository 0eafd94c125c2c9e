//! The limit on the memory of modern groups.
//!
//! All coordinators of a broker share one limit, because a single large group would exceed an equal share of it. Only a
//! write that makes a group larger can fail, so stored groups always load, and members can always leave.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering::Relaxed};

use ottla_model::{ErrorCode, Monotonic};
use ottla_protocol::Str;

use crate::group::error::GroupError;

const WARNING_INTERVAL_MS: i64 = 10_000;

/// The memory of a name in a list and in an index, besides its text.
pub(crate) const NAME_BYTES: usize = 128;

/// A value with an estimate of its memory, including its entries in the group's indexes.
pub(crate) trait Footprint {
    /// Returns the estimate in bytes. Equal values have equal estimates.
    fn bytes(&self) -> usize;
}

impl<T: Footprint + ?Sized> Footprint for Arc<T> {
    fn bytes(&self) -> usize {
        T::bytes(self)
    }
}

impl<T: Footprint> Footprint for Option<T> {
    fn bytes(&self) -> usize {
        self.as_ref().map_or(0, T::bytes)
    }
}

/// Returns the memory of `names` and of their entries in an index.
pub(crate) fn name_bytes<'a>(names: impl IntoIterator<Item = &'a Str>) -> usize {
    names.into_iter().map(|name| NAME_BYTES + name.len()).sum()
}

/// The memory that the consumer, share and streams groups of one broker use, and its limit.
#[derive(Debug)]
pub struct GroupMemory {
    bytes_max: usize,
    bytes: AtomicUsize,
    next_warning: AtomicI64,
}

/// The size of a group.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Size {
    pub bytes: usize,
    pub members: usize,
}

impl GroupMemory {
    /// Returns an account without groups.
    pub fn new(bytes_max: usize) -> Arc<Self> {
        Arc::new(Self { bytes_max, bytes: AtomicUsize::new(0), next_warning: AtomicI64::new(i64::MIN) })
    }

    /// Returns the estimated memory of all groups.
    pub fn bytes(&self) -> usize {
        self.bytes.load(Relaxed)
    }

    /// Returns the limit at which new groups and members are rejected.
    pub fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    /// Checks that a group may change its size. `before` is `None` for a new group. The existing members may use twice
    /// the limit, so that their groups still rebalance when it is reached.
    ///
    /// Errors: `GROUP_MAX_SIZE_REACHED` for a new group or member, and otherwise `COORDINATOR_NOT_AVAILABLE`.
    pub(crate) fn check(&self, now: Monotonic, before: Option<Size>, after: Size) -> Result<(), GroupError> {
        let growth = after.bytes.saturating_sub(before.map_or(0, |before| before.bytes));
        let (code, bytes_max) = match before {
            Some(before) if after.members <= before.members => {
                (ErrorCode::CoordinatorNotAvailable, self.bytes_max.saturating_mul(2))
            }
            _ => (ErrorCode::GroupMaxSizeReached, self.bytes_max),
        };
        if growth == 0 || self.bytes() + growth <= bytes_max {
            return Ok(());
        }
        let message = format!(
            "The consumer, share and streams groups of this broker have reached their memory limit of {} bytes. \
             Delete unused groups, or raise memory.limit.bytes.",
            self.bytes_max
        );
        if now.0 >= self.next_warning.load(Relaxed) {
            self.next_warning.store(now.0 + WARNING_INTERVAL_MS, Relaxed);
            tracing::warn!("rejecting a change of a group: {message}");
        }
        Err(GroupError::new(code, message))
    }
}

/// One group's part of a [`GroupMemory`]. It is returned when the charge is dropped.
#[derive(Debug)]
pub(crate) struct Charge {
    memory: Arc<GroupMemory>,
    bytes: usize,
}

impl Charge {
    /// Replaces the charge in `slot`, unless it has this size already.
    pub fn update(slot: &mut Option<Self>, memory: &Arc<GroupMemory>, bytes: usize) {
        if slot.as_ref().is_none_or(|charge| charge.bytes != bytes) {
            *slot = None;
            memory.bytes.fetch_add(bytes, Relaxed);
            *slot = Some(Self { memory: Arc::clone(memory), bytes });
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.memory.bytes.fetch_sub(self.bytes, Relaxed);
    }
}
