//! The files that are kept open because they have unsynced writes.

use std::collections::HashMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use tracing::{error, warn};

use super::open_file::OpenFile;
use super::{FileCacheConfig, FileHandle};
use crate::disk::DiskFile;

/// The number of concurrent syncs. A file system combines them into one journal commit.
const SYNC_THREADS_MAX: usize = 16;
/// A write that takes the set over its limit blocks while the oldest files are synced. This constant caps how many
/// files that write syncs, in addition to the one that makes room for its own file.
const SYNCS_PER_WRITE_MAX: usize = 128;

/// A set of open files. A file leaves it when it is synced or closed.
#[derive(Debug, Default)]
pub(super) struct UnsyncedFiles {
    state: Mutex<State>,
    lender: OnceLock<Lender>,
    has_warned: AtomicBool,
}

/// A callback that returns how many spare file descriptors the set may use beyond `unsynced_files_max`.
struct Lender(Box<dyn Fn() -> usize + Send + Sync>);

impl fmt::Debug for Lender {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Lender")
    }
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
        let mut state = self.state.lock();
        state.insertions += 1;
        let insertion = state.insertions;
        state.files.insert(address(&file), (insertion, file));
        let count = state.files.len();
        drop(state);
        if count <= config.unsynced_files_max {
            return;
        }
        let limit = config.unsynced_files_max + self.borrowable();
        if count <= limit {
            return;
        }
        if !self.has_warned.swap(true, Ordering::Relaxed) {
            warn!(
                "more than {limit} log files have unsynced writes, so writes wait for files to be synced and closed; \
                 raise the limit of open files (ulimit -n) to four descriptors for each partition that is written to"
            );
        }
        // The set may be far over the limit if the limit has dropped. Each write syncs a bounded number of files, so
        // that the following writes share the work.
        config.blocking(|| self.sync_down_to(count - 1 - (limit / 2).min(SYNCS_PER_WRITE_MAX)));
    }

    pub fn borrow_from(&self, spare: Box<dyn Fn() -> usize + Send + Sync>) {
        self.lender.set(Lender(spare)).expect("invariant: a cache has one lender");
    }

    pub fn borrowable(&self) -> usize {
        self.lender.get().map_or(0, |Lender(spare)| spare())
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
