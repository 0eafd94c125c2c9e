//! The one descriptor of an open file. It tracks unsynced writes, and announces reads that miss the page cache.

use std::io::{self, IoSlice};
use std::os::fd::BorrowedFd;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use super::successor::Successor;
use super::{FileCacheConfig, FileHandle};
use crate::damage::DamageKind;
use crate::disk::{DiskFile, Naming};
use crate::names;

/// A file that a [`FileHandle`] has opened.
#[derive(Debug)]
pub(crate) struct OpenFile {
    file: Arc<dyn DiskFile>,
    pub(super) handle: Weak<FileHandle>,
    this: Weak<Self>,
    config: FileCacheConfig,
    /// The bytes written since the start of the last sync.
    unsynced_bytes: AtomicU64,
    /// A copy of the handle's flag, which a write can check without a reference to the handle.
    sync_failed: AtomicBool,
    /// Held during a sync, because the kernel reports an error to only one of two concurrent syncs. It has
    /// the file that has taken this one's name, if any.
    syncing: Mutex<Option<Successor>>,
    /// Whether a sync has found another file under the name. It can be read during a sync.
    is_replaced: AtomicBool,
    /// The lowest length to which the file has been truncated since its successor last caught up.
    untruncated_bytes: AtomicU64,
}

impl OpenFile {
    pub fn new(file: Arc<dyn DiskFile>, handle: &Arc<FileHandle>) -> Arc<Self> {
        Arc::new_cyclic(|this| Self {
            file,
            handle: Arc::downgrade(handle),
            this: this.clone(),
            config: handle.cache.config,
            unsynced_bytes: AtomicU64::new(0),
            sync_failed: AtomicBool::new(handle.sync_failed.load(Ordering::SeqCst)),
            syncing: Mutex::default(),
            is_replaced: AtomicBool::new(false),
            untruncated_bytes: AtomicU64::new(u64::MAX),
        })
    }

    pub fn is_dirty(&self) -> bool {
        self.unsynced_bytes() > 0
    }

    pub fn unsynced_bytes(&self) -> u64 {
        self.unsynced_bytes.load(Ordering::SeqCst)
    }

    pub fn is_replaced(&self) -> bool {
        self.is_replaced.load(Ordering::SeqCst)
    }

    /// Does the part of a sync that one of the whole file system lacks.
    pub fn secure_name(&self) -> io::Result<()> {
        self.update_successor(&mut self.syncing.lock())
    }

    /// Makes sure that the file with this segment's name has its bytes. Indexes are rebuilt if they lack any.
    fn update_successor(&self, successor: &mut Option<Successor>) -> io::Result<()> {
        let Some(handle) = self.handle.upgrade() else { return Ok(()) };
        // The lock keeps the log from renaming the file, and from giving its name to another.
        let state = handle.state.lock();
        let is_current = std::ptr::eq(state.open.as_ptr(), self);
        let is_segment = state.path.as_os_str().as_encoded_bytes().ends_with(names::LOG.as_bytes());
        let named = successor.as_ref().map_or(&self.file, |it| &it.file);
        if !is_current || !is_segment {
            return Ok(());
        }
        let is_new = named.naming(&state.path)? == Naming::Lost;
        if is_new {
            match handle.cache.disk.open_successor(&state.path) {
                // The whole directory is gone, which the log's next new file reports.
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
                file => *successor = Some(Successor::new(file?)),
            }
            self.is_replaced.store(true, Ordering::SeqCst);
        }
        let Some(named) = successor else { return Ok(()) };
        let path = state.path.clone();
        drop(state);
        let untruncated_bytes = self.untruncated_bytes.swap(u64::MAX, Ordering::SeqCst);
        if named.catch_up(&*self.file, untruncated_bytes)? && is_new {
            let what =
                "the file was replaced or removed while it was open; copied the batches that it lacked";
            handle.findings().add(DamageKind::Gap, &path, what);
        }
        path.parent().filter(|_| is_new).map_or(Ok(()), |dir| handle.disk().sync_dir(dir))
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
        let bytes: usize = bufs.iter().map(|buf| buf.len()).sum();
        if self.unsynced_bytes.fetch_add(bytes.max(1) as u64, Ordering::SeqCst) == 0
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
        let truncated = self.file.set_len(len);
        self.untruncated_bytes.fetch_min(len, Ordering::SeqCst);
        truncated
    }

    fn release(&self) -> io::Result<()> {
        self.file.release()
    }

    fn sync(&self) -> io::Result<()> {
        let mut syncing = self.syncing.lock();
        self.unsynced_bytes.store(0, Ordering::SeqCst);
        let synced = self.check_not_failed().and_then(|()| self.file.sync());
        let synced = synced.and_then(|()| self.update_successor(&mut syncing));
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
