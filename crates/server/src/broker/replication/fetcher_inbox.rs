//! The commands that a fetcher receives while it runs.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ottla_model::{LeaderEpoch, Offset, Uuid};
use ottla_runtime::threads::Seat;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::broker::partition::PartitionHandle;

/// A topic id and a partition index.
pub type PartitionKey = (Uuid, i32);

/// The command queue of one fetcher.
#[derive(Default)]
pub struct Inbox {
    /// The thread and the load of the fetcher's task.
    pub seat: Arc<Seat>,
    commands: Mutex<Vec<Command>>,
    /// Notified for each command, and when the fetcher must stop.
    pub changed: Notify,
    stopped: AtomicBool,
}

pub enum Command {
    /// Starts to fetch the partition in this leader epoch.
    Follow(Arc<PartitionHandle>, LeaderEpoch),
    /// Stops fetching the partition.
    Forget(PartitionKey),
    /// Stops fetching the partition, and runs the callback once no write is in flight. The callback starts another
    /// fetcher in the same leader epoch.
    HandOver(PartitionKey, Box<dyn FnOnce() + Send>),
    /// The partition's log is synced up to the offset.
    Synced(PartitionKey, Offset),
    /// The partition's log start offset is durable up to the offset.
    LogStartStored(PartitionKey, Offset),
}

impl Inbox {
    pub fn send(&self, command: Command) {
        self.commands.lock().push(command);
        self.changed.notify_one();
    }

    /// Removes and returns all queued commands.
    pub fn take(&self) -> Vec<Command> {
        std::mem::take(&mut *self.commands.lock())
    }

    pub fn stop(&self) {
        self.stopped.store(true, Ordering::Release);
        self.changed.notify_one();
    }

    pub fn is_stopped(&self) -> bool {
        self.stopped.load(Ordering::Acquire)
    }
}
