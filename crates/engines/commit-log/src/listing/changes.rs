//! Markers that record the changes to a log since its listing was last written. With them, that listing is still exact
//! after a crash.
//!
//! A marker is an empty file in the log's directory. It is created before the change, and is removed after the first
//! listing that has the result.

use std::path::{Path, PathBuf};

use ottla_model::Offset;

use crate::disk::{Disk, OpenMode};
use crate::error::{IoContext, StorageError};
use crate::names::{UNLISTED, offset_file, parse_offset_file};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Change {
    /// The segments below this offset are deleted.
    Start(Offset),
    /// The log is truncated to this offset.
    End(Offset),
    /// The segments from `start` to `end` may end with gaps. The first has at least `size` bytes.
    Gaps { start: Offset, end: Offset, size: u64 },
    /// A damaged journal had records up to this offset. [`Offset::MAX`] means that it may have had records past the log
    /// end.
    Journal(Offset),
    /// The segment at this offset has batches from the journal, because their own file is missing or too short.
    Stranded(Offset),
}

/// The markers of an open log, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Markers {
    pub all: Vec<Change>,
    /// The number of markers, from the start of `all`, whose changes are complete and published.
    pub complete: usize,
    /// Whether a change without a marker is in progress.
    pub is_unmarked: bool,
}

impl Change {
    pub fn parse(name: &str) -> Option<Self> {
        let (offset, rest) = name.strip_suffix(UNLISTED)?.split_once('.')?;
        let offset = parse_offset_file(offset, "")?;
        Some(match rest {
            "start" => Self::Start(offset),
            "end" => Self::End(offset),
            "journal" => Self::Journal(offset),
            "stranded" => Self::Stranded(offset),
            _ => {
                let (end, size) = rest.split_once('.')?;
                Self::Gaps { start: offset, end: Offset(end.parse().ok()?), size: size.parse().ok()? }
            }
        })
    }

    pub fn path(self, dir: &Path) -> PathBuf {
        let (offset, rest) = match self {
            Self::Start(offset) => (offset, "start".to_owned()),
            Self::End(offset) => (offset, "end".to_owned()),
            Self::Journal(offset) => (offset, "journal".to_owned()),
            Self::Stranded(offset) => (offset, "stranded".to_owned()),
            Self::Gaps { start, end, size } => (start, format!("{end}.{size}")),
        };
        dir.join(offset_file(offset, &format!(".{rest}{UNLISTED}")))
    }

    /// Creates the marker file. A file system persists the changes to a directory's names in order, so a marker needs
    /// no sync if its change only creates, renames or deletes files. A marker that precedes a change to a file's
    /// content is synced.
    pub fn mark(self, disk: &dyn Disk, dir: &Path) -> Result<(), StorageError> {
        disk.open(&self.path(dir), OpenMode::Create).during("create", || self.path(dir))?;
        match self {
            Self::End(_) | Self::Journal(_) | Self::Stranded(_) => {
                disk.sync_dir(dir).during("sync", || dir.to_owned())
            }
            Self::Start(_) | Self::Gaps { .. } => Ok(()),
        }
    }
}
