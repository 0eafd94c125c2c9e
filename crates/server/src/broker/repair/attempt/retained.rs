//! The copy of a compacted prefix from an in-sync replica whose log starts later than this one.
//!
//! Each replica applies retention to its own segments, so a follower often starts later than its leader. The copy drops
//! the local records before that start. It is therefore the last resort, and retention must allow their deletion.

use ottla_commit_log::{Damage, Repair, StorageError};
use ottla_model::{Millis, Offset};
use ottla_record::Batches;
use ottla_replication::repair::{Reply, Rule, Source};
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
                    info!(partition = %self.handle.name, %source, offset = %start,
                        "the repair leaves out the earlier records, which the source's retention has deleted");
                }
                return Ok(Some(source));
            }
        }
        Ok(None)
    }

    /// Returns whether retention allows this replica to delete its records below `end`.
    async fn may_delete_below(&self, end: Offset) -> bool {
        let retention = self.handle.run(|partition| {
            let config = partition.log.config();
            Ok(config.cleanup_delete.then_some((config.retention_bytes, config.retention_ms)))
        });
        let Ok(Some((retention_bytes, retention_ms))) = retention.await else { return false };
        let Some((bytes, max_timestamp)) = run_long_here(|| self.measure_below(end)) else { return false };
        let kept_bytes = self.handle.view().size_bytes() as i64 - bytes;
        (0..=kept_bytes).contains(&retention_bytes)
            || (0..clock::now() - max_timestamp).contains(&retention_ms)
    }

    /// Returns the size and the largest timestamp of the batches below `end`, if all of them can be read.
    fn measure_below(&self, end: Offset) -> Option<(i64, Millis)> {
        let (mut offset, mut bytes, mut max_timestamp) = (self.handle.log_start_offset(), 0, Millis(0));
        while offset < end {
            let from = offset;
            for batch in Batches::new(self.handle.read_bytes(offset, READ_BYTES).ok()?).map_while(Result::ok)
            {
                if batch.header.base_offset < end {
                    bytes += batch.bytes.len() as i64;
                    max_timestamp = max_timestamp.max(batch.header.max_timestamp);
                }
                offset = batch.header.next_offset();
            }
            if offset <= from {
                return None;
            }
        }
        Some((bytes, max_timestamp))
    }
}
