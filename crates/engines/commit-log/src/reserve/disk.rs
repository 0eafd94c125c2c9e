//! A [`Disk`] that repeats a call that failed for lack of space, after releasing some of the directory's [`Reserve`].
//!
//! Every sync passes through it, so it also revokes the directory's [`claim`] when one fails.

use std::fmt::Debug;
use std::io::{self, IoSlice};
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use super::{Priority, Reserve};
use crate::claim;
use crate::disk::{DirEntry, Disk, DiskFile, FileIdentity, Naming, OpenMode};
use crate::error::is_out_of_space;

/// The disk of all log directories of a process.
#[derive(Debug)]
pub(crate) struct ReservingDisk {
    disk: Arc<dyn Disk>,
    reserves: Arc<Reserves>,
}

#[derive(Debug, Default)]
struct Reserves(Mutex<Vec<Weak<Reserve>>>);

/// The kinds of calls that need space.
#[derive(Clone, Copy, Debug)]
enum Call {
    Write,
    /// A write of records that the log already has.
    Copy,
    Rename,
    CreateFile,
    CreateDir,
}

impl Reserves {
    /// Calls `attempt` until it succeeds or the reserve has nothing left for it.
    fn retry<T>(&self, path: &Path, call: Call, mut attempt: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        let mut failures = 0;
        loop {
            match attempt() {
                Err(error) if is_out_of_space(&error) && self.release(path, call, failures) => failures += 1,
                result => return result,
            }
        }
    }

    /// Revokes the claims of the log directories that contain `path`. The kernel reports a failed write-back only once,
    /// and the process may die before it takes the directory offline.
    #[cold]
    fn revoke_claims(&self, path: &Path) {
        let reserves: Vec<_> = self.0.lock().iter().filter_map(Weak::upgrade).collect();
        for reserve in reserves.iter().filter(|reserve| path.starts_with(&reserve.dir)) {
            claim::revoke(&*reserve.disk, &reserve.dir);
        }
    }

    #[cold]
    fn release(&self, path: &Path, call: Call, failures: u32) -> bool {
        let reserves: Vec<_> = self.0.lock().iter().filter_map(Weak::upgrade).collect();
        let found =
            reserves.iter().filter_map(|reserve| Some((reserve, path.strip_prefix(&reserve.dir).ok()?)));
        // One log directory may be inside another.
        let innermost = found.min_by_key(|(_, relative)| relative.as_os_str().len());
        innermost.is_some_and(|(reserve, relative)| match call {
            Call::Write => reserve.release_for_write(Priority::of_file(relative), failures),
            Call::Copy => reserve.release_for_write(priority_without_records(relative), failures),
            // A failed rename would interrupt a deletion or the swap of a compacted segment.
            Call::Rename => reserve.release_for_write(Priority::Essential, failures),
            Call::CreateFile => reserve.release_for_name(priority_without_records(relative), failures),
            Call::CreateDir => reserve.release_for_name(Priority::Derived, failures),
        })
    }
}

/// Returns the priority of a call that adds no records to a log, such as creating an empty segment.
fn priority_without_records(path: &Path) -> Priority {
    match Priority::of_file(path) {
        Priority::Records | Priority::Coordinator => Priority::Derived,
        priority => priority,
    }
}

impl ReservingDisk {
    pub fn over(disk: Arc<dyn Disk>) -> Arc<Self> {
        Arc::new(Self { disk, reserves: Arc::default() })
    }

    /// Returns an empty reserve for the log directory `dir`, which takes precedence over any earlier one.
    pub fn reserve_for(&self, dir: &Path) -> Arc<Reserve> {
        let reserve = Arc::new(Reserve::new(self.disk.clone(), dir.to_owned()));
        let mut reserves = self.reserves.0.lock();
        reserves.retain(|known| known.strong_count() > 0);
        reserves.insert(0, Arc::downgrade(&reserve));
        reserve
    }

    /// Opens or creates the file that continues a replaced segment. Unlike an append, a copy into it cannot be
    /// rejected, so it may use the reserve. Closing the replaced file usually frees more than the copy has taken.
    pub fn open_successor(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let file = self.reserves.retry(path, Call::CreateFile, || self.disk.open(path, OpenMode::Create))?;
        Ok(self.wrap(file, path, Call::Copy))
    }

    fn wrap(&self, file: Arc<dyn DiskFile>, path: &Path, writes: Call) -> Arc<dyn DiskFile> {
        Arc::new(ReservingFile { file, path: path.to_owned(), writes, reserves: self.reserves.clone() })
    }
}

impl Disk for ReservingDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let file = self.reserves.retry(path, Call::CreateFile, || self.disk.open(path, mode))?;
        Ok(if matches!(mode, OpenMode::Read | OpenMode::Direct) {
            file
        } else {
            self.wrap(file, path, Call::Write)
        })
    }

    fn open_cached(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        Ok(self.wrap(self.disk.open_cached(path)?, path, Call::Write))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        self.disk.list(dir)
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        self.reserves.retry(dir, Call::CreateDir, || self.disk.create_dir(dir))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.reserves.retry(to, Call::Rename, || self.disk.rename(from, to))
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.disk.remove_file(path)
    }

    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        self.disk.remove_dir(dir)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.disk.sync_dir(dir)
    }

    fn sync_all(&self, dir: &Path) -> io::Result<()> {
        self.disk.sync_all(dir).inspect_err(|_| self.reserves.revoke_claims(dir))
    }

    fn lock(&self, path: &Path) -> io::Result<Option<Box<dyn Send + Sync + Debug>>> {
        self.reserves.retry(path, Call::CreateFile, || self.disk.lock(path))
    }

    fn modified_ms(&self, path: &Path) -> io::Result<i64> {
        self.disk.modified_ms(path)
    }

    fn set_modified_ms(&self, path: &Path, ms: i64) -> io::Result<()> {
        self.disk.set_modified_ms(path, ms)
    }

    fn space(&self, path: &Path) -> io::Result<(u64, u64)> {
        self.disk.space(path)
    }

    fn free_inodes(&self, path: &Path) -> io::Result<Option<u64>> {
        self.disk.free_inodes(path)
    }

    fn identity(&self, path: &Path) -> io::Result<Option<FileIdentity>> {
        self.disk.identity(path)
    }
}

#[derive(Debug)]
struct ReservingFile {
    file: Arc<dyn DiskFile>,
    /// The path at which the file was opened.
    path: PathBuf,
    /// The kind of call that each write counts as.
    writes: Call,
    reserves: Arc<Reserves>,
}

impl DiskFile for ReservingFile {
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.file.read_at(buf, position)
    }

    fn read_cached_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.file.read_cached_at(buf, position)
    }

    fn write_all_vectored_at(&self, bufs: &[IoSlice<'_>], position: u64) -> io::Result<()> {
        self.reserves.retry(&self.path, self.writes, || self.file.write_all_vectored_at(bufs, position))
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    /// Never repeated: after a failed sync, the data may be lost.
    fn sync(&self) -> io::Result<()> {
        self.file.sync().inspect_err(|_| self.reserves.revoke_claims(&self.path))
    }

    fn allocate(&self, position: u64, len: u64) {
        self.file.allocate(position, len);
    }

    fn naming(&self, path: &Path) -> io::Result<Naming> {
        self.file.naming(path)
    }

    fn as_fd(&self) -> Option<BorrowedFd<'_>> {
        self.file.as_fd()
    }
}
