//! Keeps a wide window small, and its stored form complete and current.

use std::mem;

use ottla_model::{Monotonic, Offset};

use super::{SharePartition, WRITE_DELAY_MS};
use crate::config::DeliveryConfig;
use crate::stored::StoredStatus;
use crate::window::{RecordState, Span, Status, Storage};

/// The number of complete spans after other complete ones from which they are merged.
const MERGEABLE_MAX: usize = 64;

impl SharePartition {
    /// Must precede each other call while the window [is wide](Self::is_wide). Returns whether it has made room.
    pub fn maintain(&mut self, now: Monotonic, config: &DeliveryConfig) -> bool {
        let ends_order = self.keys.take_if(|_| !config.is_ordered).is_some();
        // Apache Kafka would not move its start offset past a hole in the stored state while its window is full.
        let new = mem::replace(&mut self.covered_end, self.window.end())..Offset::MAX;
        self.window.edit([(new, ())], |_, state, ()| {
            if state.storage == Storage::Current && state.to_stored() == (StoredStatus::Available, 0) {
                state.storage = Storage::Unwritten;
            }
        });
        // The start offset can jump far, and it is all that a mirror or a backup copies.
        if self.window.start() > self.written_start {
            self.changed(now + WRITE_DELAY_MS);
        }
        let merges = self.window.summary().mergeable >= (config.spans_max / 4).clamp(1, MERGEABLE_MAX);
        if merges {
            self.merge_complete();
            self.changed(now + WRITE_DELAY_MS);
        }
        merges || ends_order
    }

    /// Gives consecutive complete records one state. Otherwise the retries, rejections and transaction markers after a
    /// single waiting record would fill the window. That state has the highest rank, so the coordinator adopts it too.
    fn merge_complete(&mut self) {
        let is_complete = |span: &Span| span.state.status.is_complete();
        let runs =
            self.window.spans().chunk_by(|a, b| is_complete(a) && is_complete(b)).filter(|run| run.len() > 1);
        let merged = runs.filter_map(|run| {
            let delivery_count = run.iter().map(|span| span.state.delivery_count).max()?;
            let is_skipped = run.iter().all(|span| span.state.status == Status::Skipped);
            let status = if is_skipped { Status::Skipped } else { Status::Archived };
            let state =
                RecordState { status, delivery_count, storage: Storage::Unwritten, ..Default::default() };
            Some((run.first()?.offsets.start..run.last()?.offsets.end, state))
        });
        self.window.edit(Vec::from_iter(merged), |_, state, merged| state.clone_from(merged));
    }
}
