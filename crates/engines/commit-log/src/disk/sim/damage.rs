//! Damage to the stored bytes of a [`SimDisk`].

use std::io;
use std::ops::Range;
use std::path::Path;

use super::{Change, SimDisk};
use crate::disk::OpenMode;

/// Damage to a part of a file. It survives a crash, and ends when that part is written or truncated.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SimDamage {
    /// The bits of `mask` are inverted in one byte.
    Flip { position: u64, mask: u8 },
    /// Like `Flip`, but only direct reads see it until the page cache is dropped.
    FlipBelowCache { position: u64, mask: u8 },
    /// Reads of these bytes fail with `EIO`.
    Unreadable(Range<u64>),
    /// The file has these bytes instead.
    Content(Vec<u8>),
}

/// The damage of one file that its cached bytes do not show.
#[derive(Clone, Default, Debug)]
pub(super) struct Defects {
    flips: Vec<(u64, u8)>,
    unreadable: Vec<Range<u64>>,
}

impl SimDisk {
    /// Returns a file's bytes with all their damage, and with zeros for unreadable ones. No fault affects this, and the
    /// page cache does not change.
    pub fn inspect(&self, path: &Path) -> io::Result<Vec<u8>> {
        let state = self.state.lock();
        let inode = &state.inodes[&state.file_id(path)?];
        let mut bytes = inode.data.clone();
        inode.defects.clone().reveal(&mut bytes);
        for range in &inode.defects.unreadable {
            bytes.iter_mut().take(range.end as usize).skip(range.start as usize).for_each(|byte| *byte = 0);
        }
        Ok(bytes)
    }

    /// Damages a file, without changing its modification time.
    pub fn damage(&self, path: &Path, damage: SimDamage) -> io::Result<()> {
        let mut state = self.state.lock();
        let id = state.file_id(path)?;
        let inode = state.inodes.get_mut(&id).expect("every name has an inode");
        match damage {
            SimDamage::Flip { position, mask } => {
                flip(&mut inode.durable, position, mask);
                flip(&mut inode.data, position, mask);
            }
            SimDamage::FlipBelowCache { position, mask } => {
                flip(&mut inode.durable, position, mask);
                inode.defects.flips.push((position, mask));
            }
            SimDamage::Content(bytes) => {
                (inode.durable, inode.data, inode.padding) = (bytes.clone(), bytes, 0);
                inode.unsynced.clear();
            }
            SimDamage::Unreadable(bytes) => inode.defects.unreadable.push(bytes),
        }
        Ok(())
    }
}

impl Defects {
    /// Applies the defects to the bytes that were read at `position`. Returns how many of them are readable.
    pub fn apply_to_read(&self, read: &mut [u8], position: u64, mode: OpenMode) -> io::Result<usize> {
        let end = position + read.len() as u64;
        if mode == OpenMode::Direct {
            let later = self.flips.iter().filter(|(at, _)| *at >= position);
            later.for_each(|(at, mask)| flip(read, at - position, *mask));
        }
        let hit = self.unreadable.iter().filter(|bytes| bytes.start.max(position) < bytes.end.min(end));
        match hit.map(|bytes| bytes.start).min() {
            None => Ok(read.len()),
            Some(start) if start > position && mode != OpenMode::Direct => Ok((start - position) as usize),
            Some(_) => Err(rustix::io::Errno::IO.into()),
        }
    }

    /// Applies the flips to the cached bytes.
    pub fn reveal(&mut self, cached: &mut [u8]) {
        self.flips.drain(..).for_each(|(position, mask)| flip(cached, position, mask));
    }

    pub fn after_crash(&self) -> Self {
        Self { flips: Vec::new(), unreadable: self.unreadable.clone() }
    }

    pub fn overwrite(&mut self, change: &Change) {
        let changed = match change {
            Change::Write { position, bytes } => *position..position + bytes.len() as u64,
            Change::SetLen(len) => *len..u64::MAX,
        };
        self.flips.retain(|(position, _)| !changed.contains(position));
        self.unreadable.retain(|bytes| bytes.end <= changed.start || changed.end <= bytes.start);
    }
}

fn flip(bytes: &mut [u8], position: u64, mask: u8) {
    if let Some(byte) = bytes.get_mut(position as usize) {
        *byte ^= mask;
    }
}
