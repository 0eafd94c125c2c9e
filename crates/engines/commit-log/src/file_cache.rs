//! Opens files on demand, with a limit on how many are open at once.
//!
//! This module owns the file descriptors of all logs in a process. A [`FileHandle`] stays valid whether or not its file
//! is open, so a pending response holds handles and no descriptors. All users of a file share one descriptor, which
//! closes when the file has been evicted and its last user is done.
//!
//! Invariant: a file with unsynced writes is not closed. The kernel reports a write-back error reliably only to a
//! descriptor that was open when the error occurred.

mod append_file;
mod open_file;
mod successor;
mod unsynced;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use rustix::io::Errno;

pub(crate) use self::append_file::AppendFile;
use self::open_file::OpenFile;
use self::unsynced::UnsyncedFiles;
use crate::damage::Findings;
use crate::disk::{Disk, DiskFile, OpenMode};
use crate::error::is_missing_or_unreadable;
use crate::reserve::{Reserve, ReservingDisk};

/// The limits of a [`FileCache`], and how it waits for the disk.
#[derive(Clone, Copy, Debug)]
pub struct FileCacheConfig {
    /// The number of recently used files that stay open.
    pub recent_files_max: usize,
    /// The number of files that stay open because of unsynced writes. Beyond it, a write syncs half of them.
    pub unsynced_files_max: usize,
    /// Runs a call that is known to wait for the disk, such as a read that misses the page cache. The owner can move
    /// the calling thread's other work elsewhere first.
    pub run_blocking: fn(&mut dyn FnMut()),
}

impl FileCacheConfig {
    fn blocking<T>(&self, work: impl FnOnce() -> T) -> T {
        let (mut work, mut result) = (Some(work), None);
        (self.run_blocking)(&mut || result = work.take().map(|work| work()));
        result.expect("invariant: run_blocking calls its argument once")
    }
}

/// The cache of open files, shared by all logs of a process, and their disk.
#[derive(Debug)]
pub struct FileCache {
    disk: Arc<ReservingDisk>,
    config: FileCacheConfig,
    /// The recently used files, in the order in which the clock algorithm considers them for eviction.
    clock: Mutex<Clock>,
    unsynced: UnsyncedFiles,
    /// How often one of the indexes has begun to need a rebuild.
    pub(crate) rebuilds_requested: AtomicU64,
    findings: Findings,
}

#[derive(Debug, Default)]
struct Clock {
    hand: usize,
    open: Vec<Weak<FileHandle>>,
}

impl FileCache {
    /// Creates a cache that keeps `open_files_max` recently used files open, and as many with unsynced writes.
    pub fn new(disk: Arc<dyn Disk>, open_files_max: usize) -> Arc<Self> {
        let (recent_files_max, unsynced_files_max) = (open_files_max, open_files_max);
        Self::with_config(
            disk,
            FileCacheConfig { recent_files_max, unsynced_files_max, run_blocking: |work| work() },
        )
    }

    pub fn with_config(disk: Arc<dyn Disk>, config: FileCacheConfig) -> Arc<Self> {
        Arc::new(Self {
            disk: ReservingDisk::over(disk),
            config: FileCacheConfig { recent_files_max: config.recent_files_max.max(4), ..config },
            clock: Mutex::default(),
            unsynced: UnsyncedFiles::default(),
            rebuilds_requested: 0.into(),
            findings: Findings::default(),
        })
    }

    pub fn disk(&self) -> &dyn Disk {
        &*self.disk
    }

    /// Returns the damage that has been found in the files.
    pub fn findings(&self) -> &Findings {
        &self.findings
    }

    pub fn shared_disk(&self) -> Arc<dyn Disk> {
        self.disk.clone()
    }

    /// Returns the number of files that are open because they were used recently, and their limit.
    pub fn recent_usage(&self) -> (usize, usize) {
        let open = self.clock.lock().open.iter().filter(|handle| handle.strong_count() > 0).count();
        (open, self.config.recent_files_max)
    }

    /// Returns the number of files that are open because of unsynced writes, and their present limit.
    pub fn unsynced_usage(&self) -> (usize, usize) {
        (self.unsynced.count(), self.config.unsynced_files_max + self.unsynced.borrowable())
    }

    /// Lets files with unsynced writes exceed their limit by as many descriptors as `spare` returns at the time.
    pub fn borrow_descriptors(&self, spare: impl Fn() -> usize + Send + Sync + 'static) {
        self.unsynced.borrow_from(Box::new(spare));
    }

    /// Returns how many of the descriptors of [`Self::borrow_descriptors`] are in use.
    pub fn borrowed_descriptors(&self) -> usize {
        self.unsynced.count().saturating_sub(self.config.unsynced_files_max)
    }

    /// Returns the reserve that serves all writes below the log directory `dir` for as long as it is held.
    pub(crate) fn reserve_for(&self, dir: &Path) -> Arc<Reserve> {
        self.disk.reserve_for(dir)
    }

    /// Returns a handle for a file that need not exist yet.
    pub(crate) fn handle(self: &Arc<Self>, path: PathBuf) -> Arc<FileHandle> {
        Arc::new(FileHandle {
            cache: self.clone(),
            used: AtomicBool::new(false),
            sync_failed: AtomicBool::new(false),
            is_suspect: AtomicBool::new(false),
            state: Mutex::new(HandleState { path, recent: None, open: Weak::new(), is_removed: false }),
        })
    }

    /// Closes the files below a directory that is being removed, because an open file keeps its disk space.
    pub(crate) fn forget_dir(&self, dir: &Path) {
        let recent: Vec<_> = self.clock.lock().open.iter().filter_map(Weak::upgrade).collect();
        for handle in recent.into_iter().chain(self.unsynced.handles()) {
            let is_below = handle.state.lock().path.starts_with(dir);
            if is_below {
                handle.forget();
            }
        }
    }

    /// Adds a file to the recently used ones, and evicts another if there are too many.
    fn admit(&self, handle: &Arc<FileHandle>) {
        let mut clock = self.clock.lock();
        if clock.open.len() < self.config.recent_files_max {
            clock.open.push(Arc::downgrade(handle));
            return;
        }
        // Files that are in continuous use lose their second chance after two rounds.
        let second_chances = 2 * clock.open.len();
        for step in 0..second_chances + clock.open.len() {
            let hand = clock.hand % clock.open.len();
            clock.hand = hand + 1;
            let Some(candidate) = clock.open[hand].upgrade() else {
                clock.open[hand] = Arc::downgrade(handle);
                return;
            };
            if Arc::ptr_eq(&candidate, handle) {
                return;
            }
            if candidate.used.swap(false, Ordering::Relaxed) && step < second_chances {
                continue;
            }
            // Skip a handle that another thread is opening.
            let Some(mut state) = candidate.state.try_lock() else { continue };
            state.recent = None;
            clock.open[hand] = Arc::downgrade(handle);
            return;
        }
        // Every handle is locked. Exceed the limit by one instead of failing.
        clock.open.push(Arc::downgrade(handle));
    }

    /// Opens a file. If no descriptor is available, closes the unused files and tries again.
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let is_out_of_descriptors =
            |error: &io::Error| matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE));
        let mut opened = self.disk.open(path, mode);
        if opened.as_ref().is_err_and(is_out_of_descriptors) {
            self.evict_all();
            opened = self.disk.open(path, mode);
        }
        if opened.as_ref().is_err_and(is_out_of_descriptors) {
            self.config.blocking(|| self.unsynced.sync_down_to(0));
            opened = self.disk.open(path, mode);
        }
        opened
    }

    fn evict_all(&self) {
        self.clock.lock().open.retain(|entry| {
            let Some(handle) = entry.upgrade() else { return false };
            // Keep a handle that another thread is opening.
            let Some(mut state) = handle.state.try_lock() else { return true };
            state.recent = None;
            false
        });
    }
}

/// A file of a log, identified by its current path.
#[derive(Debug)]
pub struct FileHandle {
    cache: Arc<FileCache>,
    used: AtomicBool,
    /// Whether a sync has failed. Written data may then be lost, so every later write and sync fails too.
    sync_failed: AtomicBool,
    /// Whether a read has met something that may be damage, and no inspection of the file has followed.
    is_suspect: AtomicBool,
    state: Mutex<HandleState>,
}

#[derive(Debug)]
struct HandleState {
    path: PathBuf,
    /// Keeps the file open until it is evicted.
    recent: Option<Arc<OpenFile>>,
    /// The file, for as long as anything keeps it open.
    open: Weak<OpenFile>,
    /// Whether the file was removed. Its path may since have been given to another file.
    is_removed: bool,
}

impl FileHandle {
    /// Returns the open file, and opens it if necessary. Fails with `NotFound` if it was removed or never created.
    pub fn get(self: &Arc<Self>) -> io::Result<Arc<dyn DiskFile>> {
        Ok(self.get_with(OpenMode::ReadWrite)?)
    }

    /// Like [`Self::get`], but returns `None` for a file that is missing although its log has not removed it.
    pub(crate) fn get_unless_missing(self: &Arc<Self>) -> io::Result<Option<Arc<dyn DiskFile>>> {
        match self.get() {
            Err(error) if error.kind() == io::ErrorKind::NotFound && !self.is_removed() => Ok(None),
            file => file.map(Some),
        }
    }

    /// Like [`Self::get`], but creates the file if it does not exist.
    pub(crate) fn get_or_create(self: &Arc<Self>) -> io::Result<Arc<dyn DiskFile>> {
        Ok(self.get_with(OpenMode::Create)?)
    }

    /// Makes the file durable, and returns whether it exists. A file with unsynced writes stays open unless its log
    /// removes it, so one that cannot be found has nothing to sync.
    pub(crate) fn sync(self: &Arc<Self>) -> io::Result<bool> {
        match self.get() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            file => file?.sync().map(|()| true),
        }
    }

    /// Syncs the file if it has unsynced writes.
    pub(crate) fn sync_if_dirty(&self) -> io::Result<()> {
        self.open_file().filter(|file| file.is_dirty()).map_or(Ok(()), |file| file.sync())
    }

    /// Returns the bytes that have been written to the file since its last sync began.
    pub(crate) fn unsynced_bytes(&self) -> u64 {
        self.open_file().map_or(0, |file| file.unsynced_bytes())
    }

    /// Completes a sync of the whole file system, which does not notice that the file [has lost its name](successor).
    pub(crate) fn secure_name(&self) -> io::Result<()> {
        self.open_file().map_or(Ok(()), |file| file.secure_name())
    }

    /// Returns whether a sync has found that the open file has lost its name.
    pub(crate) fn is_replaced(&self) -> bool {
        self.open_file().is_some_and(|file| file.is_replaced())
    }

    /// Leaves a file that has lost its name for the one that has it. No write may be in progress.
    pub(crate) fn reopen_if_replaced(&self) -> io::Result<()> {
        if let Some(file) = self.open_file().filter(|file| file.is_replaced()) {
            self.blocking(|| file.sync())?;
            self.close();
        }
        Ok(())
    }

    fn open_file(&self) -> Option<Arc<OpenFile>> {
        self.state.lock().open.upgrade()
    }

    /// Sets a flag that asks for a rebuild of this index, and lets the maintenance of logs know.
    pub(crate) fn request_rebuild(&self, flag: &AtomicBool) {
        if !flag.swap(true, Ordering::Relaxed) {
            self.cache.rebuilds_requested.fetch_add(1, Ordering::Release);
        }
    }

    /// Requests an inspection of this segment file, if `error` from a read of it may mean damage.
    pub fn report_read_error(&self, error: &io::Error) {
        if is_missing_or_unreadable(error) {
            self.mark_suspect();
        }
    }

    pub(crate) fn mark_suspect(&self) {
        self.request_rebuild(&self.is_suspect);
    }

    pub(crate) fn is_suspect(&self) -> bool {
        self.is_suspect.load(Ordering::Relaxed)
    }

    pub(crate) fn clear_suspicion(&self) {
        self.is_suspect.store(false, Ordering::Relaxed);
    }

    /// Opens the file with [`OpenMode::Direct`], outside the cache.
    pub(crate) fn open_direct(&self) -> io::Result<Arc<dyn DiskFile>> {
        // The lock keeps the path from being given to another file.
        match &*self.state.lock() {
            HandleState { is_removed: true, .. } => Err(io::ErrorKind::NotFound.into()),
            HandleState { path, .. } => self.cache.disk.open(path, OpenMode::Direct),
        }
    }

    /// Returns whether the file's log has removed it.
    pub(crate) fn is_removed(&self) -> bool {
        self.state.lock().is_removed
    }

    pub(crate) fn cache(&self) -> &Arc<FileCache> {
        &self.cache
    }

    pub(crate) fn findings(&self) -> &Findings {
        &self.cache.findings
    }

    /// Runs `work`, which may take long, without blocking the other tasks of this thread.
    pub(crate) fn blocking<T>(&self, work: impl FnOnce() -> T) -> T {
        self.cache.config.blocking(work)
    }

    fn get_with(self: &Arc<Self>, mode: OpenMode) -> io::Result<Arc<OpenFile>> {
        let mut state = self.state.lock();
        self.used.store(true, Ordering::Relaxed);
        if let Some(file) = &state.recent {
            return Ok(file.clone());
        }
        let mut opened = None;
        if state.open.strong_count() == 0 && mode == OpenMode::ReadWrite && !state.is_removed {
            match self.cache.disk.open_cached(&state.path) {
                Ok(file) => opened = Some(file),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    // Load the directory entries and the inode without holding the lock.
                    let path = state.path.clone();
                    drop(state);
                    self.cache.config.blocking(|| drop(self.cache.disk.modified_ms(&path)));
                    state = self.state.lock();
                }
                // The ordinary open reports the error, or recovers from it.
                Err(_) => {}
            }
        }
        let file = match state.open.upgrade() {
            Some(file) => file,
            None if state.is_removed && mode != OpenMode::Create => {
                return Err(io::Error::new(io::ErrorKind::NotFound, "the file has been deleted"));
            }
            None => OpenFile::new(opened.map_or_else(|| self.cache.open(&state.path, mode), Ok)?, self),
        };
        (state.open, state.is_removed) = (Arc::downgrade(&file), false);
        let is_admitted = state.recent.replace(file.clone()).is_some();
        drop(state);
        if !is_admitted {
            self.cache.admit(self);
        }
        Ok(file)
    }

    pub fn path(&self) -> PathBuf {
        self.state.lock().path.clone()
    }

    /// Closes the file, whose writes must be synced or no longer needed. The next use reopens it.
    pub(crate) fn close(&self) {
        self.close_locked(&mut self.state.lock());
    }

    /// Closes a file that is about to be removed. Later reads fail, even if another file takes its path.
    pub(crate) fn forget(&self) {
        let mut state = self.state.lock();
        state.is_removed = true;
        self.close_locked(&mut state);
    }

    fn close_locked(&self, state: &mut HandleState) {
        if let Some(file) = std::mem::take(&mut state.open).upgrade() {
            self.cache.unsynced.remove(&file);
        }
        state.recent = None;
    }

    /// Renames the file, which stays open. If it does not exist, only the handle's path changes.
    pub(crate) fn rename(&self, to: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        match self.cache.disk.rename(&state.path, to) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => state.path = to.to_owned(),
        }
        Ok(())
    }

    /// Updates the path after the file's directory was renamed to `dir`.
    pub(crate) fn moved_to(&self, dir: &Path) {
        let mut state = self.state.lock();
        if let Some(name) = state.path.file_name() {
            state.path = dir.join(name);
        }
    }

    pub(crate) fn disk(&self) -> &dyn Disk {
        self.cache.disk()
    }
}

/// Without a handle, no sync can vouch for the file's writes any more.
impl Drop for FileHandle {
    fn drop(&mut self) {
        self.close();
    }
}

#[cfg(test)]
mod tests;
