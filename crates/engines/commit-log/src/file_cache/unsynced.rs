//! The files that are kept open because they have unsynced writes.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use parking_lot::Mutex;
use tracing::{error, warn};

use super::open_file::OpenFile;
use super::{FileCacheConfig, FileHandle};
use crate::disk::DiskFile;

/// The number of concurrent syncs. A file system combines them into one journal commit.
const SYNC_THREADS_MAX: usize = 16;
/// The most files that one write waits for.
const SYNCS_PER_WRITE_MAX: usize = 128;

/// A set of open files. A file leaves it when it is synced or closed.
#[derive(Debug, Default)]
pub(super) struct UnsyncedFiles {
    state: Mutex<State>,
    has_warned: AtomicBool,
}

#[derive(Debug, Default)]
struct State {
    /// Each file by its address, with the value of `insertions` at which it was added.
    files: HashMap<usize, (u64, Arc<OpenFile>)>,
    insertions: u64,
}

fn address(file: &OpenFile) -> usize {
    std::ptr::from_ref(file).addr()
}

impl UnsyncedFiles {
    /// Adds a file that was just written. If the set is now over its limit, syncs the oldest files.
    pub fn insert(&self, file: Arc<OpenFile>, config: &FileCacheConfig) {
        let limit = config.unsynced_files_max;
        let mut state = self.state.lock();
        state.insertions += 1;
        let insertion = state.insertions;
        state.files.insert(address(&file), (insertion, file));
        if state.files.len() <= limit {
            return;
        }
        drop(state);
        if !self.has_warned.swap(true, Ordering::Relaxed) {
            warn!(
                "more than {limit} log files have unsynced writes, so writes wait for files to be synced and closed; \
                 raise the limit of open files (ulimit -n) to eight descriptors for each partition that is written to"
            );
        }
        config.blocking(|| self.sync_down_to(limit - (limit / 2).min(SYNCS_PER_WRITE_MAX)));
    }

    pub fn remove(&self, file: &OpenFile) {
        self.state.lock().files.remove(&address(file));
    }

    pub fn count(&self) -> usize {
        self.state.lock().files.len()
    }

    /// Removes a file after its sync, unless it was written in the meantime.
    pub fn remove_if_clean(&self, file: &OpenFile) {
        let mut state = self.state.lock();
        if !file.is_dirty() {
            state.files.remove(&address(file));
        }
    }

    pub fn handles(&self) -> Vec<Arc<FileHandle>> {
        let handles: Vec<_> = self.state.lock().files.values().map(|(_, file)| file.handle.clone()).collect();
        handles.iter().filter_map(|handle| handle.upgrade()).collect()
    }

    /// Syncs the oldest files until `count` are left. A file whose sync fails reports that at its next write or sync.
    pub fn sync_down_to(&self, count: usize) {
        let mut files: Vec<_> = self.state.lock().files.values().cloned().collect();
        files.sort_unstable_by_key(|(insertion, _)| *insertion);
        files.truncate(files.len().saturating_sub(count));
        let next = AtomicUsize::new(0);
        let sync = || {
            while let Some((_, file)) = files.get(next.fetch_add(1, Ordering::Relaxed)) {
                // Another writer may be syncing the same files.
                if file.is_dirty()
                    && let Err(error) = file.sync()
                {
                    error!(%error, "cannot sync a log file before closing it");
                }
            }
        };
        std::thread::scope(|scope| {
            for _ in 1..SYNC_THREADS_MAX.min(files.len()) {
                // If no thread can be started, the others do its share.
                let _ = std::thread::Builder::new().spawn_scoped(scope, sync);
            }
            sync();
        });
    }
}
