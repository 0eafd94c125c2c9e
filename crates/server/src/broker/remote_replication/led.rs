//! The partitions with remote replication that this broker leads, and which of them have new records.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ottla_model::{LeaderEpoch, NodeId, Offset, Uuid};
use ottla_replication::{DirectCause, Releases, Route};
use ottla_runtime::clock;
use parking_lot::Mutex;

use crate::broker::partition::{PartitionHandle, SharedReleases, Subscription, Waiter};

/// A partition in one leader epoch.
#[derive(Clone)]
pub struct Led {
    pub handle: Arc<PartitionHandle>,
    pub releases: SharedReleases,
}

pub struct LedPartitions {
    /// Receives the appends, as the session of a follower does.
    pub waiter: Arc<Waiter>,
    table: Mutex<Table>,
    appended_bytes: AtomicU64,
}

#[derive(Default)]
struct Table {
    indexes: BTreeMap<(Uuid, i32), u32>,
    /// By the index of the subscription.
    partitions: BTreeMap<u32, (Led, Subscription)>,
    next_index: u32,
}

impl Led {
    /// Returns the log end offset, if there are unclaimed records and this broker still leads.
    pub fn unclaimed_end(&self) -> Option<Offset> {
        let (end, releases) = (self.handle.view().log_end_offset(), self.releases.lock());
        (releases.unclaimed() < end && releases.epoch() == self.handle.leader_epoch()).then_some(end)
    }

    /// Claims the offsets below `end`, and resolves them without an object.
    pub fn send_directly(&self, end: Offset, cause: DirectCause) {
        let base = self.releases.lock().claim(end, clock::steady()).start;
        self.handle.resolve(&self.releases, base, Route::Direct(cause));
    }
}

impl LedPartitions {
    pub fn new(node: NodeId) -> Self {
        Self {
            waiter: Waiter::new(Some(node)),
            table: Mutex::default(),
            appended_bytes: AtomicU64::default(),
        }
    }

    pub fn count(&self) -> usize {
        self.table.lock().partitions.len()
    }

    /// Returns about how many bytes have been appended to the partitions since the broker started.
    pub fn appended_bytes(&self) -> u64 {
        self.appended_bytes.load(Ordering::Relaxed)
    }

    /// Covers a partition from its log end on, unless it is covered in this epoch already.
    pub fn add(&self, handle: &Arc<PartitionHandle>, epoch: LeaderEpoch) {
        let (table, key) = (&mut *self.table.lock(), (handle.topic_id, handle.name.partition));
        let known = table.indexes.get(&key).and_then(|index| table.partitions.get(index));
        if known
            .is_some_and(|(led, _)| Arc::ptr_eq(&led.handle, handle) && led.releases.lock().epoch() == epoch)
        {
            return;
        }
        let index = table.next_index;
        table.next_index = index.wrapping_add(1);
        // Subscribe first, so that every append after the log end that is read here is listed.
        let subscription = Subscription::new(handle.clone(), &self.waiter, index);
        let releases = Arc::new(Mutex::new(Releases::new(epoch, handle.view().log_end_offset())));
        handle.set_releases(Some(releases.clone()));
        table.partitions.insert(index, (Led { handle: handle.clone(), releases }, subscription));
        if let Some(former) = table.indexes.insert(key, index) {
            table.partitions.remove(&former);
        }
    }

    /// Stops covering a partition, which releases all its records.
    pub fn remove(&self, handle: &Arc<PartitionHandle>) {
        let (table, key) = (&mut *self.table.lock(), (handle.topic_id, handle.name.partition));
        // After a log directory move, the entry may already belong to the new handle.
        if let Some(&index) = table.indexes.get(&key)
            && Arc::ptr_eq(&table.partitions[&index].0.handle, handle)
        {
            table.indexes.remove(&key);
            table.partitions.remove(&index);
            handle.set_releases(None);
        }
    }

    /// Adds the partitions with unclaimed records that have changed since the previous call to `changed`. Returns about
    /// how many bytes were appended.
    pub fn take_changes(&self, changed: &mut BTreeMap<u32, Led>) -> usize {
        let (bytes, mut listed) = (self.waiter.changed_bytes(), Vec::new());
        self.waiter.take(|indexes| listed.extend_from_slice(indexes));
        self.appended_bytes.fetch_add(bytes, Ordering::Relaxed);
        let table = self.table.lock();
        for index in listed {
            if let Some((led, _)) =
                table.partitions.get(&index).filter(|(led, _)| led.unclaimed_end().is_some())
            {
                changed.insert(index, led.clone());
            }
        }
        bytes as usize
    }
}
