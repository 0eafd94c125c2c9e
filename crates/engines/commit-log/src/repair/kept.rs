//! Files that are kept aside instead of being deleted, because they may have the last copy of acknowledged records.
//!
//! Those of a log are named `<first offset>.<last offset>.<number>.damaged`, and the bytes of a range that an operator
//! has given up `<first offset>.damaged`. An empty one only records that its offsets are gone. The range `0.-1` stands
//! for unknown offsets.
//!
//! Nothing reads these files. Only an operator, the log start offset or the topic's deletion removes one.

use std::io::ErrorKind;
use std::ops::Range;
use std::path::{Path, PathBuf};

use ottla_model::{Millis, Offset, TopicPartition};
use tracing::warn;

use super::loss::copy_bytes;
use crate::dir_shared::DirShared;
use crate::disk::{DirEntry, OpenMode};
use crate::error::{IoContext, StorageError, unless_disk_full};
use crate::log_dir::LogDir;
use crate::names::{self, DAMAGED, offset_file};
use crate::segment::{Segment, remove_if_there};

const JOURNAL: &str = "journal";

/// A file that is kept aside.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeptFile {
    pub path: PathBuf,
    /// The log and the offsets, which are empty if they are unknown. `None` for a file of the journal.
    pub records: Option<(TopicPartition, Range<Offset>)>,
    pub bytes: u64,
    pub modified: Millis,
}

impl LogDir {
    /// Returns the files that are kept aside, oldest first. Blocks if there are any.
    pub fn kept_files(&self) -> Vec<KeptFile> {
        let (paths, mut files) = (self.shared.kept.lock().clone(), Vec::new());
        for path in paths {
            match self
                .disk()
                .open(&path, OpenMode::Read)
                .and_then(|file| Ok((file.len()?, self.disk().modified_ms(&path)?)))
            {
                Err(error) if error.kind() == ErrorKind::NotFound => {
                    _ = self.shared.kept.lock().remove(&path)
                }
                found => {
                    let (bytes, modified_ms) = found.unwrap_or_default();
                    files.push(KeptFile {
                        records: records_of(&path),
                        path,
                        bytes,
                        modified: Millis(modified_ms),
                    });
                }
            }
        }
        files.sort_by_key(|file| file.modified);
        files
    }

    /// Removes the kept files whose offsets are below the log start.
    pub fn release_kept_files(&self) -> Result<(), StorageError> {
        for file in self.kept_files() {
            let Some((log, offsets)) = &file.records else { continue };
            let start = self.shared.logs.lock().get(log).map(|it| it.log_start_offset());
            if !offsets.is_empty() && start.is_some_and(|start| offsets.end <= start) {
                self.delete_kept(&file, "the log start offset has passed it")?;
            }
        }
        Ok(())
    }

    /// Removes the kept files that the replicas of a deleted topic have left behind.
    pub fn delete_kept_files(&self, topic: &str) -> Result<(), StorageError> {
        let mut files = self.kept_files();
        files.retain(|it| it.records.as_ref().is_some_and(|(log, _)| *log.topic == *topic));
        files.iter().try_for_each(|file| self.delete_kept(file, "its topic is deleted"))
    }

    fn delete_kept(&self, KeptFile { path, bytes, .. }: &KeptFile, cause: &str) -> Result<(), StorageError> {
        warn!(path = %path.display(), bytes, "deleting a file that was kept aside, because {cause}");
        remove_if_there(self.disk(), path)
    }

    /// Moves the kept files of a log to the top of this directory, because the log is leaving it.
    pub fn detach_kept_files(&self, log: &TopicPartition) -> Result<(), StorageError> {
        let paths = self.shared.kept.lock().clone();
        for path in paths.iter().filter(|path| path.parent() != Some(self.path())) {
            let Some((_, offsets)) = records_of(path).filter(|(own, _)| own == log) else { continue };
            let rename = |to: &Path| self.disk().rename(path, to).during("rename", || path.clone());
            // An operator may have deleted it.
            if self.disk().modified_ms(path).is_ok() {
                self.shared.add_kept(&self.detached_stem(log, &offsets), rename)?;
            }
        }
        Ok(())
    }

    /// Records that a log is served without `offsets`.
    pub fn note_missing(
        &self,
        partition: &TopicPartition,
        offsets: &Range<Offset>,
    ) -> Result<(), StorageError> {
        let records = Some((partition.clone(), offsets.clone()));
        if self.kept_files().iter().any(|it| it.records == records) {
            return Ok(());
        }
        self.shared.note_missing(&self.path().join(partition.to_string()), offsets)
    }

    /// Records that a log is gone which may have had records that no other replica has.
    pub fn note_unknown_loss(&self, partition: &TopicPartition) -> Result<(), StorageError> {
        let unknown = Offset::ZERO..Offset::ZERO;
        let records = Some((partition.clone(), unknown.clone()));
        if self
            .shared
            .kept
            .lock()
            .iter()
            .any(|it| records_of(it) == records && self.disk().modified_ms(it).is_ok())
        {
            return Ok(());
        }
        self.shared.add_empty(&self.detached_stem(partition, &unknown))
    }

    fn detached_stem(&self, log: &TopicPartition, offsets: &Range<Offset>) -> PathBuf {
        self.path().join(format!("{log}@{}.{}", offsets.start, offsets.end + -1))
    }
}

impl DirShared {
    /// Remembers the kept files among the `entries` of `dir`.
    pub(crate) fn find_kept_files(&self, dir: &Path, entries: &[DirEntry]) {
        for entry in entries.iter().filter(|entry| entry.name.ends_with(DAMAGED)) {
            let path = dir.join(&entry.name);
            if entry.name.starts_with(JOURNAL) || records_of(&path).is_some() {
                self.kept.lock().insert(path);
            }
        }
    }

    /// Follows the kept files of a log whose directory has been renamed.
    pub(crate) fn move_kept_files(&self, from: &Path, to: &Path) {
        let mut kept = self.kept.lock();
        let moved = kept.extract_if(.., |path| path.parent() == Some(from));
        let moved = Vec::from_iter(moved.filter_map(|path| Some(to.join(path.file_name()?))));
        kept.extend(moved);
    }

    /// Keeps a copy of a segment's bytes from `position` on, or without one the file itself.
    ///
    /// Errors: [`StorageError::Full`] if there is no room for the copy. Nothing has changed then.
    pub(crate) fn keep(
        &self,
        segment: &Segment,
        position: Option<u64>,
        offsets: Range<Offset>,
    ) -> Result<(), StorageError> {
        let (disk, source, size) = (self.context.files.disk(), segment.log.path(), segment.size_bytes());
        let Some(dir) = source.parent().filter(|_| position.unwrap_or(0) < size && !offsets.is_empty())
        else {
            return Ok(());
        };
        let Some(position) = position else { return self.keep_segment(segment, &stem_of(dir, &offsets)) };
        if segment.file_unless_missing()?.is_none() {
            return Ok(());
        } else if disk.space(&self.path).is_ok_and(|(_, usable)| usable < size - position) {
            return Err(StorageError::Full(self.path.clone()));
        }
        self.add_kept(&stem_of(dir, &offsets), |path| {
            let file = disk.open(path, OpenMode::Create).during("create", || path.to_owned())?;
            copy_bytes(segment, position..size, (&*file, path), 0)
                .inspect_err(|_| drop(remove_if_there(disk, path)))
        })
    }

    fn keep_segment(&self, segment: &Segment, stem: &Path) -> Result<(), StorageError> {
        let (disk, source) = (self.context.files.disk(), segment.log.path());
        let Some(file) = segment.file_unless_missing()? else { return Ok(()) };
        self.add_kept(stem, |path| {
            file.sync().and_then(|()| disk.rename(&source, path)).during("rename", || source.clone())
        })
    }

    pub(crate) fn keep_journal_file(&self, source: &Path) -> Result<(), StorageError> {
        let disk = self.context.files.disk();
        self.add_kept(&self.path.join(JOURNAL), |path| {
            disk.rename(source, path).during("rename", || source.to_owned())
        })
    }

    /// Records that the log in `dir` is served without `offsets`.
    pub(crate) fn note_missing(&self, dir: &Path, offsets: &Range<Offset>) -> Result<(), StorageError> {
        self.add_empty(&stem_of(dir, offsets))
    }

    /// Records that a journal has been given up of which no file was left.
    pub(crate) fn note_missing_journal(&self) -> Result<(), StorageError> {
        self.add_empty(&self.path.join(JOURNAL))
    }

    fn add_empty(&self, stem: &Path) -> Result<(), StorageError> {
        let disk = self.context.files.disk();
        unless_disk_full(self.add_kept(stem, |path| {
            disk.open(path, OpenMode::Create).map(drop).during("create", || path.to_owned())
        }))
    }

    /// Lets `create` make a file with an unused name that begins with `stem`, and syncs the name.
    fn add_kept(
        &self,
        stem: &Path,
        create: impl FnOnce(&Path) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let (disk, dir) = (self.context.files.disk(), stem.parent().unwrap_or(&self.path));
        let mut paths = (0_u64..).map(|number| stem.with_added_extension(format!("{number}{DAMAGED}")));
        let path = paths.find(|path| disk.modified_ms(path).is_err()).expect("the numbers do not end");
        create(&path)?;
        warn!(path = %path.display(), "keeping a file aside; `ottla scrub status` lists it until you delete it");
        self.kept.lock().insert(path);
        disk.sync_dir(dir).during("sync", || dir.to_owned())
    }
}

fn stem_of(dir: &Path, offsets: &Range<Offset>) -> PathBuf {
    dir.join(offset_file(offsets.start, &format!(".{}", offsets.end + -1)))
}

fn records_of(path: &Path) -> Option<(TopicPartition, Range<Offset>)> {
    let name = path.file_name()?.to_str()?;
    let (log, name) = name.split_once('@').or_else(|| Some((path.parent()?.file_name()?.to_str()?, name)))?;
    let mut numbers = name.split('.').map(|it| it.parse::<i64>().ok());
    let first = numbers.next()??;
    let last = numbers.next()?.unwrap_or(first);
    Some((names::parse_topic_partition(log)?, Offset(first)..Offset(last.checked_add(1)?)))
}
