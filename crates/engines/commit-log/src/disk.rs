//! The interface to all files: [`Disk`] (names) and [`DiskFile`] (bytes), implemented by [`RealDisk`] and [`SimDisk`].
//!
//! Owns nothing but system calls. Must not know what the bytes mean. Every call is synchronous and may block; positions
//! are always explicit, so that one open file serves its writer and any number of readers at once. What is written is
//! visible to readers at once and durable only after `sync`; a created, renamed or removed name is durable only after
//! `sync_dir` of its directory.

mod real;
mod sim;

use std::fmt::Debug;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub use real::RealDisk;
pub use sim::{CrashImage, SimDamage, SimDisk, SimFault};

/// The alignment of reads with [`OpenMode::Direct`], in bytes.
pub const DIRECT_ALIGNMENT: usize = 4096;

/// How a file is opened.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OpenMode {
    /// Must exist; never written.
    Read,
    /// Like `Read`, but past the page cache where the system supports that. The address, length and position of each
    /// read must be multiples of [`DIRECT_ALIGNMENT`].
    Direct,
    /// Must exist; read and written.
    ReadWrite,
    /// Created if absent; read and written.
    Create,
    /// Created if absent, emptied if present; read and written.
    CreateEmpty,
}

/// What a directory holds.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DirEntry {
    /// The name without its directory. Names that are not UTF-8 are not listed: Kafka writes none.
    pub name: String,
    pub is_dir: bool,
    /// Length in bytes; 0 for a directory.
    pub len: u64,
}

/// Identifies a file in one mount during one boot. A copy of the file has another identity.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FileIdentity {
    pub boot_id: String,
    /// Never reused during a boot.
    pub mount_id: u64,
    /// Distinguishes subvolumes that share a mount.
    pub device: u64,
    pub inode: u64,
    /// The time of creation, because inode numbers are reused. It is 0 if the file system does not store it.
    pub created_ns: i128,
}

/// What has become of the name of an open file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Naming {
    Unchanged,
    /// No file has the name, but the open one has another.
    Moved,
    /// Another file has the name, or the open one has none left.
    Lost,
}

/// Names and directories.
pub trait Disk: Send + Sync + Debug {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>>;

    /// Opens a file like [`OpenMode::ReadWrite`] if that needs no disk access. Otherwise fails with `WouldBlock`, or
    /// with `Unsupported` if the system cannot tell.
    fn open_cached(&self, _path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Lists a directory, sorted by name.
    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>>;

    /// Creates the directory and its parents; succeeds if it is there.
    fn create_dir(&self, dir: &Path) -> io::Result<()>;

    /// Renames a file or a directory, replacing a file that has the new name.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    fn remove_file(&self, path: &Path) -> io::Result<()>;

    /// Removes a directory with all it holds.
    fn remove_dir(&self, dir: &Path) -> io::Result<()>;

    /// Makes creations, renames and removals in `dir` durable.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;

    /// Syncs all data and names on the file system of `dir`, which is cheaper than syncing very many files. Fails with
    /// `Unsupported` where the system cannot do this or would not report errors.
    fn sync_all(&self, dir: &Path) -> io::Result<()>;

    /// Creates a file if needed and takes an exclusive lock on it that other processes, including Apache Kafka,
    /// respect. The lock is held until the returned guard is dropped. Returns `None` if the lock is already held.
    fn lock(&self, path: &Path) -> io::Result<Option<Box<dyn Send + Sync + Debug>>>;

    /// Last modification in milliseconds since the epoch.
    fn modified_ms(&self, path: &Path) -> io::Result<i64>;

    fn set_modified_ms(&self, path: &Path, ms: i64) -> io::Result<()>;

    /// (total, usable) bytes of the file system under `path`.
    fn space(&self, path: &Path) -> io::Result<(u64, u64)>;

    /// Returns the number of files that can still be created under `path`, or `None` if there is no fixed limit.
    fn free_inodes(&self, path: &Path) -> io::Result<Option<u64>>;

    /// Returns the identity of a file, or `None` where the system has no unique ids for boots and mounts.
    fn identity(&self, _path: &Path) -> io::Result<Option<FileIdentity>> {
        Ok(None)
    }
}

/// One open file. Dropping the last reference closes it.
pub trait DiskFile: Send + Sync + Debug {
    /// Reads at most `buf.len()` bytes. Returns 0 at or past the end.
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize>;

    /// Reads at least one byte from the page cache. Otherwise fails with `WouldBlock`, also at the end of the file, or
    /// with `Unsupported` if the system cannot tell.
    fn read_cached_at(&self, _buf: &mut [u8], _position: u64) -> io::Result<usize> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Writes all slices one after the other from `position` on. On an error any prefix may have been written.
    fn write_all_vectored_at(&self, bufs: &[IoSlice<'_>], position: u64) -> io::Result<()>;

    fn len(&self) -> io::Result<u64>;

    fn set_len(&self, len: u64) -> io::Result<()>;

    /// Makes the bytes written so far (and the length) durable. An error is final: what was not synced may be gone.
    fn sync(&self) -> io::Result<()>;

    /// Reserves space for `len` bytes from `position` on without changing the length. This is a hint: a failure is
    /// ignored, and the write reports any lack of space.
    fn allocate(&self, position: u64, len: u64);

    /// Lengthens the file to `len` with zeros that occupy disk space. After an error the length is unspecified.
    fn extend(&self, len: u64) -> io::Result<()> {
        write_zeros(self, len)
    }

    /// Releases the space reserved past the end of the file.
    fn release(&self) -> io::Result<()> {
        let len = self.len()?;
        self.set_len(len)
    }

    /// Checks whether `path` still refers to this open file, or the file has been moved, deleted or replaced. The
    /// default implementation does not check, and always returns `Naming::Unchanged`.
    fn naming(&self, _path: &Path) -> io::Result<Naming> {
        Ok(Naming::Unchanged)
    }

    /// For `sendfile`; `None` where there is no descriptor.
    fn as_fd(&self) -> Option<std::os::fd::BorrowedFd<'_>>;

    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }

    /// Reads exactly `buf.len()` bytes or fails with `UnexpectedEof`.
    fn read_exact_at(&self, mut buf: &mut [u8], mut position: u64) -> io::Result<()> {
        while !buf.is_empty() {
            match self.read_at(buf, position)? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                n => {
                    buf = &mut buf[n..];
                    position += n as u64;
                }
            }
        }
        Ok(())
    }

    fn write_all_at(&self, buf: &[u8], position: u64) -> io::Result<()> {
        self.write_all_vectored_at(&[IoSlice::new(buf)], position)
    }
}

/// Appends zeros until the file has `len` bytes.
fn write_zeros(file: &(impl DiskFile + ?Sized), len: u64) -> io::Result<()> {
    let zeros = vec![0; 64 << 10];
    for position in (file.len()?..len).step_by(zeros.len()) {
        file.write_all_at(&zeros[..zeros.len().min((len - position) as usize)], position)?;
    }
    Ok(())
}

/// The whole content of a small file.
pub fn read_file(disk: &dyn Disk, path: &Path) -> io::Result<Vec<u8>> {
    let file = disk.open(path, OpenMode::Read)?;
    let len = file.len()?;
    let mut content = vec![0; usize::try_from(len).map_err(|_| io::ErrorKind::FileTooLarge)?];
    file.read_exact_at(&mut content, 0)?;
    Ok(content)
}

/// Replaces a small file so that after a crash either the old or the new content is there: written to
/// `<name>.tmp`, synced, renamed over the target, directory synced.
pub fn write_file_atomically(disk: &dyn Disk, path: &Path, content: &[u8]) -> io::Result<()> {
    replace_file(disk, path, content)?;
    match path.parent() {
        Some(dir) => disk.sync_dir(dir),
        None => Ok(()),
    }
}

/// Like [`write_file_atomically`], but whether it is the old or the new content that a crash leaves is open until the
/// caller syncs the directory.
pub fn replace_file(disk: &dyn Disk, path: &Path, content: &[u8]) -> io::Result<()> {
    let tmp = temporary_path(path);
    let file = disk.open(&tmp, OpenMode::CreateEmpty)?;
    file.write_all_at(content, 0)?;
    file.sync()?;
    drop(file);
    disk.rename(&tmp, path)
}

/// Returns the name under which the new content of `path` is written before it replaces the file.
pub(crate) fn temporary_path(path: &Path) -> PathBuf {
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".tmp");
    temporary.into()
}
