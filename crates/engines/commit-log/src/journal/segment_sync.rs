//! Makes segments independent of their journal entries.

use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;

use crate::error::{IoContext, StorageError};
use crate::file_cache::FileHandle;

/// The number of files that justifies another thread.
const FILES_PER_THREAD_MIN: usize = 16;

/// Syncs each file through its handle, which remembers earlier failures. A sync of the whole file system would not, and
/// would also wait for the data of all other topics.
pub(crate) fn sync_segments(files: &[&Arc<FileHandle>], threads_max: usize) -> Result<(), StorageError> {
    let (next, errors) = (AtomicUsize::new(0), Mutex::new(Vec::new()));
    let work = || {
        while let Some(file) = files.get(next.fetch_add(1, Ordering::Relaxed)) {
            if let Err(error) = sync(file) {
                return errors.lock().push(error);
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 1..threads_max.min(files.len() / FILES_PER_THREAD_MIN) {
            // If no thread can be started, the others do its share.
            let _ = std::thread::Builder::new().spawn_scoped(scope, work);
        }
        work();
    });
    errors.into_inner().into_iter().max_by_key(StorageError::is_disk_fault).map_or(Ok(()), Err)
}

fn sync(handle: &Arc<FileHandle>) -> Result<(), StorageError> {
    if handle.sync().during("sync", || handle.path())? {
        return Ok(());
    }
    // A power failure must not undo the deletion, because the segment would return without its last records.
    let mut dir = handle.path();
    dir.pop();
    match handle.disk().sync_dir(&dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        synced => synced.during("sync", || dir),
    }
}
