//! A disk that can be broken: a loop-mounted ext4 or XFS that runs full and loses its power.

use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, Result, bail};

use crate::network::run;

/// What a node's data directory lies on.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Disk {
    /// The file system of the temporary directory.
    Plain,
    /// An ext4 of so many MiB on a loop device, to be filled or to lose its power.
    Loop(u32),
    /// The same on a thin volume, whose writes fail when its pool is full.
    Thin(u32),
    /// The same with XFS, which needs at least 300 MiB.
    Xfs(u32),
    /// A tmpfs of so many MiB, to be filled.
    Memory(u32),
    /// The node has a second directory, on such an ext4.
    Second(u32),
}

/// A mounted file system; unmounted on drop.
#[derive(Debug)]
pub struct Mount {
    dir: PathBuf,
    image: PathBuf,
    has_lost_power: AtomicBool,
    /// The file system that has the image of a thin volume.
    pool: Option<Box<Mount>>,
}

impl Mount {
    /// Mounts the given kind of disk at `dir`. Returns `None` for a plain one.
    pub fn make(disk: Disk, dir: &Path) -> Result<Option<Mount>> {
        match disk {
            Disk::Plain => Ok(None),
            Disk::Memory(mib) => {
                run(&format!("mount -t tmpfs -o size={mib}m tmpfs {}", dir.display()))?;
                Ok(Some(Mount {
                    dir: dir.into(),
                    image: PathBuf::new(),
                    pool: None,
                    has_lost_power: false.into(),
                }))
            }
            Disk::Loop(mib) | Disk::Thin(mib) | Disk::Second(mib) | Disk::Xfs(mib) => {
                let (kind, force) = if disk == Disk::Xfs(mib) { ("xfs", "-f") } else { ("ext4", "-F") };
                let (mut image, mut pool) = (dir.with_extension(kind), None);
                if disk == Disk::Thin(mib) {
                    fs::create_dir(&image).context("create the directory of a pool")?;
                    pool = Self::make(Disk::Memory(mib + 1), &image)?.map(Box::new);
                    image.push("image");
                }
                let file = File::create(&image).context("create the image of a disk")?;
                file.set_len(u64::from(mib) << 20).context("size the image of a disk")?;
                run(&format!("mkfs.{kind} -q {force} {}", image.display()))?;
                let mount = Mount { dir: dir.into(), image, pool, has_lost_power: false.into() };
                mount.attach()?;
                // A directory that Apache Kafka takes for a partition's.
                if kind == "ext4" {
                    fs::remove_dir(dir.join("lost+found")).context("clear a disk")?;
                }
                Ok(Some(mount))
            }
        }
    }

    fn attach(&self) -> Result<()> {
        run(&format!("mount -o loop {} {}", self.image.display(), self.dir.display()))
    }

    /// Returns the file behind a loop device. A write to it changes the disk, but not the cached pages of its files.
    pub fn image(&self) -> &Path {
        &self.image
    }

    /// Fills the disk completely with one file next to the logs.
    pub fn fill(&self) -> Result<()> {
        let mut file =
            File::options().create(true).append(true).open(self.filler()).context("open the filler")?;
        let block = vec![0; 1 << 16];
        let mut size = block.len();
        while size > 0 {
            match file.write_all(&block[..size]) {
                Ok(()) => {}
                Err(error) if error.kind() == ErrorKind::StorageFull => size /= 16,
                Err(error) => bail!("fill {}: {error}", self.dir.display()),
            }
        }
        Ok(())
    }

    /// Makes the write-back of new blocks of a thin volume fail, until the returned pool is [freed](Self::free).
    pub fn exhaust_pool(&self) -> Result<&Mount> {
        let pool = self.pool.as_deref().context("the volume is not thin")?;
        // Only the free blocks go back to the pool, so that the journal of the file system keeps working.
        run(&format!("fallocate -l {} {}", fs::metadata(&self.image)?.len(), self.image.display()))?;
        run(&format!("sync -f {}", self.dir.display()))?;
        run(&format!("fstrim {}", self.dir.display()))?;
        pool.fill().map(|()| pool)
    }

    /// Uses up all inodes with empty files next to the logs. Returns their directory.
    pub fn use_up_inodes(&self) -> Result<PathBuf> {
        let dir = self.dir.join("inodes");
        fs::create_dir_all(&dir).context("create a directory for empty files")?;
        match (0..1 << 20).find_map(|number| File::create(dir.join(number.to_string())).err()) {
            Some(error) if error.kind() == ErrorKind::StorageFull => Ok(dir),
            other => bail!("use up the inodes of {}: {other:?}", self.dir.display()),
        }
    }

    /// Makes room again.
    pub fn free(&self) -> Result<()> {
        fs::remove_file(self.filler()).context("remove the filler")
    }

    fn filler(&self) -> PathBuf {
        self.dir.join("filler")
    }

    /// Returns whether the power has ever been cut.
    pub fn has_lost_power(&self) -> bool {
        self.has_lost_power.load(Ordering::Relaxed)
    }

    /// Cuts the power: from now on nothing reaches the disk, what was not synced is gone. The process on it is to be
    /// killed, then [`Mount::restore`] called.
    pub fn lose_power(&self) -> Result<()> {
        self.has_lost_power.store(true, Ordering::Relaxed);
        // FS_IOC_SHUTDOWN without a flush of the journal; Python, because the call needs `unsafe` here.
        let code =
            "import fcntl,os,sys;fcntl.ioctl(os.open(sys.argv[1],os.O_RDONLY),0x8004587d,b'\\2\\0\\0\\0')";
        let output = std::process::Command::new("python3")
            .args(["-c", code])
            .arg(&self.dir)
            .output()
            .context("run python3")?;
        if !output.status.success() {
            bail!("cut the power of {}: {}", self.dir.display(), String::from_utf8_lossy(&output.stderr));
        }
        Ok(())
    }

    /// Power is back: mounts again what was synced.
    pub fn restore(&self) -> Result<()> {
        run(&format!("umount {}", self.dir.display()))?;
        self.attach()
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        let _ = run(&format!("umount {}", self.dir.display()));
    }
}
