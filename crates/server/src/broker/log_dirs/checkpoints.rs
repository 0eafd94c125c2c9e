//! Checkpoints of logs, which advance their recovery points.
//!
//! Concurrent checkpoints fill the disk's queue, and appends then wait for their own small requests. So the periodic
//! round takes one log at a time. It is spread over several ticks, so that the directory's other tasks continue.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;

use ottla_commit_log::SyncKind;
use ottla_runtime::loops;
use tokio::time::Instant;
use tracing::warn;

use crate::broker::partition::PartitionHandle;

/// The syncs in flight per directory. A file system combines concurrent syncs into one journal commit.
const SYNCS_MAX: usize = 8;
/// No further checkpoint begins in a tick after this time.
const SLICE: Duration = Duration::from_millis(500);
/// What is left of a round after this time is checkpointed concurrently.
const SEQUENTIAL_FOR: Duration = Duration::from_secs(10);

/// The logs that still lack their checkpoint.
pub struct CheckpointRound {
    began: Instant,
    remaining: VecDeque<Weak<PartitionHandle>>,
}

impl CheckpointRound {
    pub fn new(handles: &[&Arc<PartitionHandle>]) -> Self {
        Self { began: Instant::now(), remaining: handles.iter().copied().map(Arc::downgrade).collect() }
    }

    /// Runs one tick's checkpoints, or all of them if `is_urgent`. Returns whether the round is complete. Blocks.
    pub fn advance(&mut self, is_urgent: bool) -> bool {
        if is_urgent || self.began.elapsed() >= SEQUENTIAL_FOR {
            let handles = Vec::from_iter(self.remaining.drain(..).filter_map(|handle| handle.upgrade()));
            checkpoint_all(&Vec::from_iter(&handles));
        }
        let slice_end = Instant::now() + SLICE;
        while Instant::now() < slice_end
            && let Some(handle) = self.remaining.pop_front()
        {
            handle.upgrade().iter().for_each(checkpoint);
        }
        self.remaining.is_empty()
    }
}

/// Calls [`checkpoint`] for several logs at a time.
pub fn checkpoint_all(handles: &[&Arc<PartitionHandle>]) {
    loops::for_each_concurrently(handles, SYNCS_MAX, |handle| checkpoint(handle));
}

/// Syncs dirty data and advances the recovery point, so that recovery after a crash has little to scan. Blocks.
pub fn checkpoint(handle: &Arc<PartitionHandle>) {
    let _turn = handle.checkpoint_turn.lock();
    let job = handle.run_blocking(|partition| partition.log.sync_job(SyncKind::Checkpoint));
    let Some(outcome) = job.flatten().map(|job| job.run()) else { return };
    handle.run_blocking(move |partition| {
        if let Err(error) = partition.log.complete_sync(outcome) {
            warn!(partition = %partition.handle.name, %error, "cannot sync the log");
        }
    });
}
