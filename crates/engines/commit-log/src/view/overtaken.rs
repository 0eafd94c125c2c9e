//! Repeats a read whose files the log has removed meanwhile, after a cleaning, a repair or retention.

use std::sync::Arc;

use super::LogView;
use crate::error::{ReadError, StorageError};
use crate::segment::Segment;

/// The error of a read.
pub(crate) trait ReadFailure {
    fn lacks_file(&self) -> bool;
}

impl ReadFailure for StorageError {
    fn lacks_file(&self) -> bool {
        self.is_not_found()
    }
}

impl ReadFailure for ReadError {
    fn lacks_file(&self) -> bool {
        matches!(self, Self::Storage(error) if error.is_not_found())
    }
}

impl LogView {
    /// Calls `read` with the published segments, and again with the new ones if it [is overtaken](Self::is_overtaken).
    #[inline]
    pub(crate) fn with_segments<T, E: ReadFailure>(
        &self,
        read: impl Fn(&[Arc<Segment>]) -> Result<T, E>,
    ) -> Result<T, E> {
        loop {
            let segments = self.shared.segments.load_full();
            match read(&segments) {
                Err(error) if self.is_overtaken(&error, &segments) => {}
                result => return result,
            }
        }
    }

    /// Returns whether a read of `segments` has failed for a missing file, and the log has published new segments
    /// since.
    #[cold]
    pub(super) fn is_overtaken(&self, error: &impl ReadFailure, segments: &Arc<Vec<Arc<Segment>>>) -> bool {
        error.lacks_file() && !Arc::ptr_eq(segments, &self.shared.segments.load())
    }
}
