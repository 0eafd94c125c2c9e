//! The mark in `meta.properties`, with which Apache Kafka and earlier releases reject a directory that has a journal.

use std::path::Path;

use crate::checkpoint::{META_PROPERTIES, MetaProperties};
use crate::disk::{Disk, OpenMode, read_file, write_file_atomically};
use crate::error::{IoContext, StorageError};
use crate::text_file::read_text;

/// Returns the properties of a directory that has the mark, and the number of files that the mark names.
pub(crate) fn read(
    disk: &dyn Disk,
    dir: &Path,
) -> Result<Option<(MetaProperties, Option<usize>)>, StorageError> {
    let path = dir.join(META_PROPERTIES);
    let Some(text) = read_text(disk, &path)? else { return Ok(None) };
    // An invalid file is no evidence that the mark is absent.
    let meta =
        MetaProperties::parse(&text).map_err(|error| StorageError::corrupt(path, error.to_string()))?;
    Ok(MetaProperties::has_journal_mark(&text).then(|| (meta, MetaProperties::journal_files(&text))))
}

pub(crate) fn is_marked(disk: &dyn Disk, dir: &Path) -> Result<bool, StorageError> {
    Ok(read(disk, dir)?.is_some())
}

/// Sets the mark durably, with the number of files that replay must find.
pub(super) fn set(disk: &dyn Disk, dir: &Path, files: usize) -> Result<(), StorageError> {
    rewrite(disk, dir, |text| MetaProperties::with_journal_mark(text, Some(files)))?;
    match is_marked(disk, dir)? {
        true => Ok(()),
        false => Err(StorageError::corrupt(dir.join(META_PROPERTIES), "cannot replace its version")),
    }
}

/// Sets the number of files to 0 durably, before they are deleted. On a full disk it overwrites the digits in place.
pub(crate) fn expect_no_files(disk: &dyn Disk, dir: &Path) -> Result<(), StorageError> {
    match set(disk, dir, 0) {
        Err(error) if error.is_full() => {}
        outcome => return outcome,
    }
    let path = dir.join(META_PROPERTIES);
    let overwrite = || {
        let Some(digits) = MetaProperties::journal_files_at(&read_file(disk, &path)?) else { return Ok(()) };
        let file = disk.open(&path, OpenMode::ReadWrite)?;
        file.write_all_at(&vec![b'0'; digits.len()], digits.start as u64).and_then(|()| file.sync())
    };
    overwrite().during("write", || path.clone())
}

/// Restores the former version durably.
pub(crate) fn clear(disk: &dyn Disk, dir: &Path) -> Result<(), StorageError> {
    rewrite(disk, dir, MetaProperties::without_journal_mark)
}

fn rewrite(disk: &dyn Disk, dir: &Path, change: impl FnOnce(&str) -> String) -> Result<(), StorageError> {
    let path = dir.join(META_PROPERTIES);
    let old = read_text(disk, &path)?.unwrap_or_default();
    let new = change(&old);
    if !MetaProperties::parse(&old).is_ok_and(|meta| MetaProperties::parse(&new) == Ok(meta)) {
        return Err(StorageError::corrupt(path, "cannot replace its version"));
    }
    write_file_atomically(disk, &path, new.as_bytes()).during("write", || path)
}
