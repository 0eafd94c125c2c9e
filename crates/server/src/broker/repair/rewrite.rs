//! Carries out a repair whose ranges are all filled: closes the segment, writes its replacement, and swaps them.

use std::sync::Arc;

use ottla_commit_log::{LogDir, Loss, Repair, RewriteJob, Rewritten, StorageError};
use ottla_model::Offset;
use ottla_runtime::clock;

use crate::broker::log_dirs::checkpoint;
use crate::broker::partition::PartitionHandle;

/// Writes the replacement of the segment at `base_offset`. Returns `None` if the repair must start again. Blocks.
pub(super) fn rewrite(
    handle: &Arc<PartitionHandle>,
    dir: &LogDir,
    base_offset: Offset,
    repair: Repair,
) -> Result<Option<Rewritten>, StorageError> {
    close_segments_below(handle, base_offset + 1)?;
    // Recovery would truncate at a gap or at damage past the recovery point.
    checkpoint(handle);
    dir.checkpoint_recovery_points()?;
    let job = handle.run_blocking(|it| it.log.rewrite_job(repair, clock::now())).flatten();
    job.map_or(Ok(None), RewriteJob::run)
}

/// Swaps the segments, and returns what was given up. Returns `None` if the repair must start again. Blocks.
pub(super) fn swap(
    handle: &PartitionHandle,
    rewritten: Rewritten,
) -> Result<Option<Vec<Loss>>, StorageError> {
    handle.run_blocking(|partition| partition.put_repaired(rewritten)).unwrap_or(Ok(None))
}

/// Calls [`ottla_commit_log::Log::close_segments_below`]. Blocks.
pub(super) fn close_segments_below(handle: &PartitionHandle, offset: Offset) -> Result<Offset, StorageError> {
    handle
        .run_blocking(move |it| it.log.close_segments_below(offset, clock::now()))
        .unwrap_or_else(|| Err(StorageError::Offline("the replica has been stopped".to_owned())))
}
