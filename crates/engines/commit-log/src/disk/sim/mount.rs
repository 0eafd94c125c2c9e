//! The boots and mounts of a [`SimDisk`].

use super::{CrashImage, SimDisk};
use crate::disk::FileIdentity;

/// One mount of the disk. As on Linux, each boot uses the same mount ids again.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Mount {
    boot: u64,
    id: u64,
}

impl Mount {
    /// Returns the mount that the next process finds.
    pub fn after(self, image: CrashImage) -> Self {
        if image == CrashImage::ProcessKilled { self } else { Self { boot: self.boot + 1, id: 0 } }
    }

    pub fn identity(self, inode: u64) -> FileIdentity {
        FileIdentity { boot_id: self.boot.to_string(), mount_id: self.id, device: 0, inode, created_ns: 0 }
    }
}

impl SimDisk {
    /// Like [`Self::crash`], for a volume that is detached and mounted again while its machine keeps running.
    pub fn remount(&self, image: CrashImage) -> SimDisk {
        let after = self.crash(image);
        let Mount { boot, id } = self.state.lock().mount;
        after.state.lock().mount = Mount { boot, id: id + 1 };
        after
    }
}
