//! The one descriptor of an open file. It tracks unsynced writes, and announces reads that miss the page cache.

use std::io::{self, IoSlice};
use std::os::fd::BorrowedFd;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use super::{FileCacheConfig, FileHandle};
use crate::disk::DiskFile;

/// A file that a [`FileHandle`] has opened.
#[derive(Debug)]
pub(super) struct OpenFile {
    file: Arc<dyn DiskFile>,
    pub handle: Weak<FileHandle>,
    this: Weak<Self>,
    config: FileCacheConfig,
    /// Whether the file was written since the start of its last sync.
    is_dirty: AtomicBool,
    /// A copy of the handle's flag, which a write can check without a reference to the handle.
    sync_failed: AtomicBool,
    /// Held during a sync, because the kernel reports an error to only one of two concurrent syncs.
    syncing: Mutex<()>,
}

impl OpenFile {
    pub fn new(file: Arc<dyn DiskFile>, handle: &Arc<FileHandle>) -> Arc<Self> {
        Arc::new_cyclic(|this| Self {
            file,
            handle: Arc::downgrade(handle),
            this: this.clone(),
            config: handle.cache.config,
            is_dirty: AtomicBool::new(false),
            sync_failed: AtomicBool::new(handle.sync_failed.load(Ordering::SeqCst)),
            syncing: Mutex::default(),
        })
    }

    pub fn is_dirty(&self) -> bool {
        self.is_dirty.load(Ordering::SeqCst)
    }

    fn check_not_failed(&self) -> io::Result<()> {
        match self.sync_failed.load(Ordering::SeqCst) {
            true => Err(io::Error::other("an earlier sync of the file failed")),
            false => Ok(()),
        }
    }
}

impl DiskFile for OpenFile {
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        match self.file.read_cached_at(buf, position) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                self.config.blocking(|| self.file.read_at(buf, position))
            }
            Err(error) if error.kind() == io::ErrorKind::Unsupported => self.file.read_at(buf, position),
            read => read,
        }
    }

    fn read_cached_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.file.read_cached_at(buf, position)
    }

    fn write_all_vectored_at(&self, bufs: &[IoSlice<'_>], position: u64) -> io::Result<()> {
        self.check_not_failed()?;
        self.file.write_all_vectored_at(bufs, position)?;
        if !self.is_dirty()
            && !self.is_dirty.swap(true, Ordering::SeqCst)
            && let Some((handle, this)) = self.handle.upgrade().zip(self.this.upgrade())
        {
            handle.cache.unsynced.insert(this, &self.config);
        }
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn sync(&self) -> io::Result<()> {
        let syncing = self.syncing.lock();
        self.is_dirty.store(false, Ordering::SeqCst);
        let synced = self.check_not_failed().and_then(|()| self.file.sync());
        self.sync_failed.store(synced.is_err(), Ordering::SeqCst);
        if let Some(handle) = self.handle.upgrade() {
            handle.sync_failed.fetch_or(synced.is_err(), Ordering::SeqCst);
            handle.cache.unsynced.remove_if_clean(self);
        }
        drop(syncing);
        synced
    }

    fn allocate(&self, position: u64, len: u64) {
        self.file.allocate(position, len);
    }

    fn as_fd(&self) -> Option<BorrowedFd<'_>> {
        self.file.as_fd()
    }
}
