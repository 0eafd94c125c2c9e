//! Files of the operating system.

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io::{self, IoSlice};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use rustix::fs::FlockOperation;
use rustix::io::Errno;

use super::{DirEntry, Disk, DiskFile, Naming, OpenMode};

/// The limit of slices in one vectored write on Linux (`IOV_MAX`).
const SLICES_PER_WRITE_MAX: usize = 1024;

/// The operating system's files.
#[derive(Clone, Copy, Default, Debug)]
pub struct RealDisk;

impl Disk for RealDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let mut options = OpenOptions::new();
        options.read(true);
        match mode {
            OpenMode::Read => &mut options,
            OpenMode::Direct => return open_direct(path).map(RealFile::shared),
            OpenMode::ReadWrite => options.write(true),
            OpenMode::Create => options.write(true).create(true).truncate(false),
            OpenMode::CreateEmpty => options.write(true).create(true).truncate(true),
        };
        Ok(RealFile::shared(options.open(path)?))
    }

    #[cfg(target_os = "linux")]
    fn open_cached(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        use rustix::fs::{CWD, Mode, OFlags, ResolveFlags, openat2};
        match openat2(CWD, path, OFlags::RDWR | OFlags::CLOEXEC, Mode::empty(), ResolveFlags::CACHED) {
            Err(Errno::NOSYS | Errno::INVAL) => Err(io::ErrorKind::Unsupported.into()),
            opened => Ok(RealFile::shared(opened?.into())),
        }
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        let mut entries = Vec::new();
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            let Ok(name) = entry.file_name().into_string() else { continue };
            let metadata = match fs::metadata(entry.path()) {
                Ok(metadata) => metadata,
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                Err(error) => return Err(error),
            };
            let is_dir = metadata.is_dir();
            entries.push(DirEntry { name, is_dir, len: if is_dir { 0 } else { metadata.len() } });
        }
        entries.sort_unstable_by(|a, b| a.name.cmp(&b.name));
        Ok(entries)
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        fs::create_dir_all(dir)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        fs::remove_dir_all(dir)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        File::open(dir)?.sync_all()
    }

    #[cfg(target_os = "linux")]
    fn sync_all(&self, dir: &Path) -> io::Result<()> {
        Ok(rustix::fs::syncfs(File::open(dir)?)?)
    }

    /// Only Linux has `syncfs`. The caller syncs file by file instead.
    #[cfg(not(target_os = "linux"))]
    fn sync_all(&self, _dir: &Path) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn lock(&self, path: &Path) -> io::Result<Option<Box<dyn Send + Sync + std::fmt::Debug>>> {
        let path = std::path::absolute(path)?;
        // A record lock belongs to the process, and closing any descriptor of the file loses it: within the process
        // this table decides, and the file is not even opened.
        if !LOCKED.lock().insert(path.clone()) {
            return Ok(None);
        }
        let mut lock = RealLock { path, file: None };
        let file = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(&lock.path)?;
        // Over the whole file, as Java's FileChannel.tryLock takes it.
        match rustix::fs::fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => {
                lock.file = Some(file);
                Ok(Some(Box::new(lock)))
            }
            Err(Errno::AGAIN | Errno::ACCESS) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    fn modified_ms(&self, path: &Path) -> io::Result<i64> {
        let modified = fs::metadata(path)?.modified()?;
        Ok(match modified.duration_since(UNIX_EPOCH) {
            Ok(since) => i64::try_from(since.as_millis()).unwrap_or(i64::MAX),
            Err(_) => 0,
        })
    }

    fn set_modified_ms(&self, path: &Path, ms: i64) -> io::Result<()> {
        let time = UNIX_EPOCH + Duration::from_millis(u64::try_from(ms).unwrap_or(0));
        File::options().write(true).open(path)?.set_modified(SystemTime::min(time, SystemTime::now()))
    }

    fn space(&self, path: &Path) -> io::Result<(u64, u64)> {
        let stat = rustix::fs::statvfs(path)?;
        Ok((stat.f_blocks.saturating_mul(stat.f_frsize), stat.f_bavail.saturating_mul(stat.f_frsize)))
    }

    fn free_inodes(&self, path: &Path) -> io::Result<Option<u64>> {
        let stat = rustix::fs::statvfs(path)?;
        Ok((stat.f_files > 0).then_some(stat.f_favail))
    }

    #[cfg(target_os = "linux")]
    fn identity(&self, path: &Path) -> io::Result<Option<super::FileIdentity>> {
        use rustix::fs::{AtFlags, CWD, StatxFlags, makedev, statx};
        /// `STATX_MNT_ID_UNIQUE`, since Linux 6.8. The ids of `STATX_MNT_ID` are reused.
        const UNIQUE_MOUNT_ID: StatxFlags = StatxFlags::from_bits_retain(0x4000);
        let required = UNIQUE_MOUNT_ID | StatxFlags::INO;
        let stat = match statx(CWD, path, AtFlags::empty(), required | StatxFlags::BTIME) {
            Err(Errno::NOSYS) => return Ok(None),
            stat => stat?,
        };
        let has = |fields| StatxFlags::from_bits_retain(stat.stx_mask).contains(fields);
        // A sandbox may hide the file.
        let boot_id = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
        let created_ns =
            i128::from(stat.stx_btime.tv_sec) * 1_000_000_000 + i128::from(stat.stx_btime.tv_nsec);
        Ok((has(required) && !boot_id.trim().is_empty()).then(|| super::FileIdentity {
            boot_id: boot_id.trim().to_owned(),
            mount_id: stat.stx_mnt_id,
            device: makedev(stat.stx_dev_major, stat.stx_dev_minor),
            inode: stat.stx_ino,
            created_ns: if has(StatxFlags::BTIME) { created_ns } else { 0 },
        }))
    }
}

#[cfg(target_os = "linux")]
fn open_direct(path: &Path) -> io::Result<File> {
    use rustix::fs::{Mode, OFlags, open};
    match open(path, OFlags::RDONLY | OFlags::DIRECT | OFlags::CLOEXEC, Mode::empty()) {
        Err(Errno::INVAL) => File::open(path),
        opened => Ok(opened?.into()),
    }
}

#[cfg(not(target_os = "linux"))]
fn open_direct(path: &Path) -> io::Result<File> {
    let file = File::open(path)?;
    #[cfg(target_vendor = "apple")]
    let _ = rustix::fs::fcntl_nocache(&file, true);
    Ok(file)
}

/// Files that this process has locked.
static LOCKED: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());

#[derive(Debug)]
struct RealLock {
    path: PathBuf,
    /// The lock is held as long as this is open.
    file: Option<File>,
}

impl Drop for RealLock {
    fn drop(&mut self) {
        self.file = None;
        LOCKED.lock().remove(&self.path);
    }
}

#[derive(Debug)]
struct RealFile {
    file: File,
    /// Whether the file system or the kernel has rejected a read with `RWF_NOWAIT`.
    #[cfg_attr(not(target_os = "linux"), expect(dead_code))]
    lacks_no_wait: AtomicBool,
}

impl RealFile {
    fn shared(file: File) -> Arc<dyn DiskFile> {
        Arc::new(Self { file, lacks_no_wait: AtomicBool::new(false) })
    }
}

impl DiskFile for RealFile {
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        loop {
            match self.file.read_at(buf, position) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                result => return result,
            }
        }
    }

    #[cfg(target_os = "linux")]
    fn read_cached_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        use std::sync::atomic::Ordering;
        if self.lacks_no_wait.load(Ordering::Relaxed) {
            return Err(io::ErrorKind::Unsupported.into());
        }
        let no_wait = rustix::io::ReadWriteFlags::NOWAIT;
        match rustix::io::preadv2(&self.file, &mut [io::IoSliceMut::new(buf)], position, no_wait) {
            // Linux 5.9 and 5.10 can return 0 before the end of the file.
            Ok(0) | Err(Errno::AGAIN | Errno::INTR) => Err(io::ErrorKind::WouldBlock.into()),
            Err(Errno::OPNOTSUPP | Errno::NOSYS | Errno::PERM | Errno::INVAL) => {
                self.lacks_no_wait.store(true, Ordering::Relaxed);
                Err(io::ErrorKind::Unsupported.into())
            }
            read => Ok(read?),
        }
    }

    fn write_all_vectored_at(&self, mut bufs: &[IoSlice<'_>], mut position: u64) -> io::Result<()> {
        // The bytes of the first slice that are already written.
        let mut done = 0;
        loop {
            while let Some((first, rest)) = bufs.split_first().filter(|(first, _)| first.len() <= done) {
                (done, bufs) = (done - first.len(), rest);
            }
            let written = match bufs {
                [] => return Ok(()),
                [first, ..] if done > 0 => rustix::io::pwrite(&self.file, &first[done..], position),
                _ => rustix::io::pwritev(&self.file, &bufs[..bufs.len().min(SLICES_PER_WRITE_MAX)], position),
            };
            match written {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(count) => (done, position) = (done + count, position + count as u64),
                Err(Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    #[cfg(target_os = "linux")]
    fn allocate(&self, position: u64, len: u64) {
        let _ = rustix::fs::fallocate(&self.file, rustix::fs::FallocateFlags::KEEP_SIZE, position, len);
    }

    #[cfg(target_os = "linux")]
    fn extend(&self, len: u64) -> io::Result<()> {
        match rustix::fs::fallocate(&self.file, rustix::fs::FallocateFlags::empty(), 0, len) {
            Err(Errno::OPNOTSUPP | Errno::NOSYS | Errno::INTR) => super::write_zeros(self, len),
            allocated => Ok(allocated?),
        }
    }

    /// Reserving space is only a hint, and there is no portable way to do it without changing the length.
    #[cfg(not(target_os = "linux"))]
    fn allocate(&self, _position: u64, _len: u64) {}

    fn naming(&self, path: &Path) -> io::Result<Naming> {
        let own = self.file.metadata()?;
        match fs::metadata(path) {
            Ok(named) if (named.dev(), named.ino()) == (own.dev(), own.ino()) => Ok(Naming::Unchanged),
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            Err(_) if own.nlink() > 0 => Ok(Naming::Moved),
            _ => Ok(Naming::Lost),
        }
    }

    fn as_fd(&self) -> Option<BorrowedFd<'_>> {
        Some(self.file.as_fd())
    }
}
