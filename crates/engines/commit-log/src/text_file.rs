//! Reads the text files of a log directory, any of which may be missing.

use std::io::ErrorKind;
use std::path::Path;

use ottla_model::Uuid;

use crate::disk::{Disk, read_file};
use crate::error::{IoContext, StorageError};
use crate::{checkpoint, names};

/// Returns the topic id in the `partition.metadata` of `dir`, or `None` if the file is missing or damaged.
pub(crate) fn read_topic_id(disk: &dyn Disk, dir: &Path) -> Result<Option<Uuid>, StorageError> {
    let text = read_lossy(disk, &dir.join(names::PARTITION_METADATA))?;
    Ok(text.and_then(|text| checkpoint::parse_partition_metadata(&text).ok()))
}

/// Returns whether `found` is `expected` with at most one damaged character, which has six bits of the id. Two random
/// ids are never that close.
pub(crate) fn is_same_topic(found: Uuid, expected: Uuid) -> bool {
    (u128::from_be_bytes(found.0) ^ u128::from_be_bytes(expected.0)).count_ones() <= 6
}

/// Reads a text file, or returns `None` if it is missing. Bytes that are not UTF-8 are an error.
pub(crate) fn read_text(disk: &dyn Disk, path: &Path) -> Result<Option<String>, StorageError> {
    let text = read_if_there(disk, path)?.map(String::from_utf8).transpose();
    text.map_err(|_| StorageError::corrupt(path, "not UTF-8"))
}

/// Like [`read_text`], for a file whose damage is tolerated: its parser rejects the bytes that are not UTF-8.
pub(crate) fn read_lossy(disk: &dyn Disk, path: &Path) -> Result<Option<String>, StorageError> {
    Ok(read_if_there(disk, path)?.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()))
}

fn read_if_there(disk: &dyn Disk, path: &Path) -> Result<Option<Vec<u8>>, StorageError> {
    match read_file(disk, path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        read => read.map(Some).during("read", || path.to_owned()),
    }
}
