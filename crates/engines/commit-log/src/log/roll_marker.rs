//! The marker files of rolled segments that may not be durable. `gaps` describes their use.

use std::path::{Path, PathBuf};

use ottla_model::Offset;

use crate::disk::{Disk, OpenMode};
use crate::error::{IoContext, StorageError};
use crate::names::{self, offset_file, parse_offset_file};
use crate::segment::{Segment, remove_if_there};

/// The file `<base offset>.<size>.unsynced`: the segment had this size when it was rolled, and may not be durable.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct RollMarker {
    pub base_offset: Offset,
    pub size_bytes: u64,
}

impl RollMarker {
    pub fn of(segment: &Segment) -> Self {
        Self { base_offset: segment.base_offset, size_bytes: segment.size_bytes() }
    }

    pub fn parse(name: &str) -> Option<Self> {
        let (base_offset, size_bytes) = name.strip_suffix(names::UNSYNCED)?.split_once('.')?;
        Some(Self { base_offset: parse_offset_file(base_offset, "")?, size_bytes: size_bytes.parse().ok()? })
    }

    pub fn path(&self, dir: &Path) -> PathBuf {
        dir.join(offset_file(self.base_offset, &format!(".{}{}", self.size_bytes, names::UNSYNCED)))
    }

    /// Creates the file and adds the marker to `markers`, unless it is there.
    pub fn create(self, disk: &dyn Disk, dir: &Path, markers: &mut Vec<Self>) -> Result<(), StorageError> {
        if !markers.contains(&self) {
            let path = self.path(dir);
            disk.open(&path, OpenMode::Create).during("create", || path)?;
            markers.push(self);
        }
        Ok(())
    }
}

/// Deletes the markers that match `should_remove`.
pub(crate) fn remove_markers(
    disk: &dyn Disk,
    dir: &Path,
    markers: &mut Vec<RollMarker>,
    should_remove: impl Fn(&RollMarker) -> bool,
) -> Result<(), StorageError> {
    for marker in markers.iter().filter(|marker| should_remove(marker)) {
        remove_if_there(disk, &marker.path(dir))?;
    }
    markers.retain(|marker| !should_remove(marker));
    Ok(())
}
