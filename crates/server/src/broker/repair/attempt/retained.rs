//! The copy of a compacted prefix from an in-sync replica whose log starts later than this one.
//!
//! Each replica applies retention to its own segments, so a follower often starts later than its leader. The copy drops
//! the local records before that start. It is therefore the last resort, and retention must allow their deletion.

use std::ops::Range;

use ottla_commit_log::{Damage, Repair, StorageError};
use ottla_model::Offset;
use ottla_record::Batches;
use ottla_replication::repair::{DroppedPrefix, Reply, RetentionLimits, Rule, Source};
use ottla_runtime::clock;
use ottla_runtime::loops::run_long_here;
use tracing::info;

use super::Attempt;

const READ_BYTES: usize = 1 << 20;

impl Attempt<'_> {
    /// Tries the `sources` from which no whole copy could be made, and returns the one that has supplied the prefix.
    pub(super) async fn copy_retained_prefix(
        &mut self,
        repair: &mut Repair,
        damage: &Damage,
        sources: &[Source],
    ) -> Result<Option<Source>, StorageError> {
        for &source in sources {
            let offsets = (self.handle.log_start_offset(), damage.offsets.end);
            if offsets.0 >= offsets.1 {
                break;
            }
            let start = match self.sources.read(source, offsets, Rule::Copy).await {
                // This replica may have adopted the source's log start offset since the copy that has failed.
                Ok(_) => Offset::ZERO,
                Err(Reply::Outside { until }) if until <= damage.offsets.start => until,
                Err(_) => continue,
            };
            let drops_records = start > offsets.0;
            if drops_records && !self.may_delete_below(start).await {
                continue;
            }
            if self.copy_prefix(repair, damage, (source, start)).await?.is_ok() {
                if drops_records {
                    self.delete_below(start).await?;
                    info!(partition = %self.handle.name, %source, offset = %start,
                        "the repair leaves out the earlier records, which the source's retention has deleted");
                }
                return Ok(Some(source));
            }
        }
        Ok(None)
    }

    /// Raises the log start offset durably, as retention would. Otherwise the dropped offsets would count as a part of
    /// the next batch's range if that is damaged later, and no source has them.
    async fn delete_below(&self, start: Offset) -> Result<(), StorageError> {
        // If the replica has stopped or is offline, the swap fails too.
        let _ = self.handle.run(move |it| it.delete_records(start.min(it.log.high_watermark()))).await;
        run_long_here(|| self.dir.checkpoint_log_starts())
    }

    /// Returns whether retention allows this replica to delete its records below `end`.
    async fn may_delete_below(&self, end: Offset) -> bool {
        let limits = self.handle.run(|partition| {
            let config = partition.log.config();
            let limits = RetentionLimits { bytes: config.retention_bytes, ms: config.retention_ms };
            Ok(config.cleanup_delete.then_some(limits))
        });
        let Ok(Some(limits)) = limits.await else { return false };
        let dropped = self.handle.log_start_offset()..end;
        let Some(prefix) = run_long_here(|| self.read_prefix(dropped.clone())) else { return false };
        let remaining = prefix.remaining_bytes(&self.handle.view().segment_sizes(), dropped);
        prefix.is_past(limits, remaining, clock::now())
    }

    /// Measures the batches at these offsets. Returns `None` unless all of them can be read.
    fn read_prefix(&self, Range { start, end }: Range<Offset>) -> Option<DroppedPrefix> {
        let (mut offset, mut prefix) = (start, DroppedPrefix::default());
        while offset < end {
            let from = offset;
            let bytes = self.handle.read_bytes(from, READ_BYTES).ok()?;
            for batch in Batches::new(bytes).map_while(Result::ok) {
                if batch.header.base_offset < end {
                    match batch.header.record_count {
                        0 => prefix.add_empty(batch.bytes.len()),
                        _ => prefix.add(batch.bytes.len(), batch.header.max_timestamp),
                    }
                }
                offset = batch.header.next_offset();
            }
            if offset <= from {
                return None;
            }
        }
        Some(prefix)
    }
}
