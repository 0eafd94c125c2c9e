//! Snapshots of the metadata log: `<end offset>-<epoch>.checkpoint`.
//!
//! ```text
//! | control batch                                          | data batches | control batch |
//! | header [, kraft version, voters: from kraft.version 1] |   ...        | footer        |
//! ```
//! Offsets inside a snapshot start at 0, and every batch has the epoch in the file name. A snapshot is complete as soon
//! as it has its name: it is written under another one, synced, made read-only and renamed.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use ottla_commit_log::{Disk, DiskFile, IoContext, OpenMode, StorageError};
use ottla_model::{LeaderEpoch, Millis, Offset};
use ottla_protocol::EncodeError;
use ottla_protocol::records::metadata::MetadataRecord;
use ottla_raft::{ControlRecord, LogPosition, VoterSet};
use ottla_record::Batch;

use super::batches::{self, BatchData, BatchDataError, ControlData};
use super::record::LogRecord;

const SUFFIX: &str = ".checkpoint";
const PART_SUFFIX: &str = ".checkpoint.part";
const DELETED_SUFFIX: &str = ".checkpoint.deleted";

/// A data batch of a snapshot is closed when it has reached this size.
const BATCH_BYTES_TARGET: usize = 1 << 20;

/// A batch larger than this is treated as corrupt.
const BATCH_BYTES_MAX: usize = batches::BATCH_BYTES_MAX + 1024;

/// Identifies a snapshot: it covers all offsets below `end`, and its last record has `epoch`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SnapshotId {
    pub end: Offset,
    pub epoch: LeaderEpoch,
}

impl SnapshotId {
    /// The snapshot that formatting writes, with the bootstrap records and the first voters. Never served to other
    /// nodes.
    pub const BOOTSTRAP: Self = Self { end: Offset::ZERO, epoch: LeaderEpoch(0) };

    /// Returns the id of a seed: the state that a replica has before the first election, such as imported data.
    /// Replicas may have different seeds. Elections prefer the highest `end`, and the leader's replaces the others.
    pub fn seed(end: Offset) -> Self {
        Self { end, epoch: LeaderEpoch(0) }
    }

    pub(crate) fn is_seed(self) -> bool {
        self == Self::seed(self.end)
    }

    /// Returns whether this snapshot, as the newest, makes the log from `start` to `end` obsolete.
    pub(crate) fn replaces_log(self, start: Offset, end: LogPosition) -> bool {
        // A log that does not begin exactly at a seed was written after another seed.
        (self.epoch, self.end) > (end.epoch, end.offset) || (self.is_seed() && self.end != start)
    }

    pub fn file_name(self) -> String {
        format!("{:020}-{:010}{SUFFIX}", self.end.0, self.epoch.0)
    }

    /// Returns the file name of the snapshot while it is incomplete.
    pub fn part_file_name(self) -> String {
        format!("{:020}-{:010}{PART_SUFFIX}", self.end.0, self.epoch.0)
    }

    pub fn parse(file_name: &str) -> Option<Self> {
        let (end, epoch) = file_name.strip_suffix(SUFFIX)?.split_once('-')?;
        let digits = |text: &str, len| text.len() == len && text.bytes().all(|byte| byte.is_ascii_digit());
        if !digits(end, 20) || !digits(epoch, 10) {
            return None;
        }
        Some(Self { end: Offset(end.parse().ok()?), epoch: LeaderEpoch(epoch.parse().ok()?) })
    }
}

/// A snapshot that cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error("{} is corrupt at byte {position}: {reason}", path.display())]
    Corrupt { path: PathBuf, position: u64, reason: String },
    #[error("cannot encode a record: {0}")]
    Encode(#[from] EncodeError),
}

/// The content of a snapshot.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SnapshotContent<S = Vec<MetadataRecord>> {
    pub last_contained_log_timestamp: Millis,
    /// Voters and kraft.version, in the order of the file.
    pub quorum: Vec<ControlRecord>,
    pub records: S,
}

/// Reads a whole snapshot, checksums verified. Header first and footer last, or it is corrupt.
pub fn read(disk: &dyn Disk, path: &Path) -> Result<SnapshotContent, SnapshotError> {
    read_of::<MetadataRecord>(disk, path)
}

/// Like [`read`], for any type of record.
pub(crate) fn read_of<R: LogRecord>(
    disk: &dyn Disk,
    path: &Path,
) -> Result<SnapshotContent<R::Snapshot>, SnapshotError> {
    let file = disk.open(path, OpenMode::Read).during("open", || path.into())?;
    let mut reader = Reader { path, file, position: 0 };
    let mut content = SnapshotContent::<R::Snapshot>::default();
    let (mut started, mut ended) = (false, false);
    while let Some(data) = reader.next::<R>()? {
        if ended {
            return Err(reader.corrupt("unexpected data after the footer"));
        }
        match data {
            BatchData::Control(records) => {
                for (_, record) in records {
                    match record {
                        ControlData::SnapshotHeader { last_contained_log_timestamp } => {
                            started = true;
                            content.last_contained_log_timestamp = last_contained_log_timestamp;
                        }
                        ControlData::SnapshotFooter => ended = true,
                        ControlData::Quorum(record) => content.quorum.push(record),
                        ControlData::Unknown => {}
                    }
                }
            }
            BatchData::Metadata(records) => {
                for (_, record) in records {
                    record.restore(&mut content.records).map_err(|reason| reader.corrupt(&reason))?;
                }
            }
        }
        if !started {
            return Err(reader.corrupt("the header is missing"));
        }
    }
    if !ended {
        return Err(reader.corrupt("the footer is missing"));
    }
    Ok(content)
}

/// The time of the last log record a snapshot contains, from its header alone.
pub fn read_timestamp(disk: &dyn Disk, path: &Path) -> Result<Millis, SnapshotError> {
    let file = disk.open(path, OpenMode::Read).during("open", || path.into())?;
    let mut reader = Reader { path, file, position: 0 };
    if let Some(BatchData::Control(records)) = reader.next::<MetadataRecord>()?
        && let Some((_, ControlData::SnapshotHeader { last_contained_log_timestamp })) = records.first()
    {
        return Ok(*last_contained_log_timestamp);
    }
    Err(reader.corrupt("the header is missing"))
}

/// Checks the checksum of every batch and the presence of the footer, without decoding the records.
pub(crate) fn verify(file: Arc<dyn DiskFile>, path: &Path) -> Result<(), SnapshotError> {
    let (mut reader, mut control_batches, mut ends_with_control) =
        (Reader { path, file, position: 0 }, 0, false);
    while let Some(is_control) = reader.next_with(|batch| Ok(batch.header.is_control()))? {
        (control_batches, ends_with_control) = (control_batches + usize::from(is_control), is_control);
    }
    if ends_with_control && control_batches > 1 {
        Ok(())
    } else {
        Err(reader.corrupt("the footer is missing"))
    }
}

struct Reader<'a> {
    path: &'a Path,
    file: Arc<dyn DiskFile>,
    position: u64,
}

impl Reader<'_> {
    fn next<R: LogRecord>(&mut self) -> Result<Option<BatchData<R>>, SnapshotError> {
        self.next_with(batches::read_batch_of)
    }

    /// Verifies the next batch, and returns what `decode` makes of it.
    fn next_with<T>(
        &mut self,
        decode: impl Fn(&Batch) -> Result<T, BatchDataError>,
    ) -> Result<Option<T>, SnapshotError> {
        let len = self.file.len().during("read", || self.path.into())?;
        let left = len.saturating_sub(self.position);
        if left == 0 {
            return Ok(None);
        }
        let overhead = self.bytes(left.min(ottla_record::LOG_OVERHEAD_BYTES as u64) as usize)?;
        let size = overhead
            .get(8..12)
            .and_then(|length| length.try_into().ok())
            .map(|length| i64::from(i32::from_be_bytes(length)) + ottla_record::LOG_OVERHEAD_BYTES as i64)
            .filter(|&size| size > 0 && size as usize <= BATCH_BYTES_MAX && size as u64 <= left)
            .ok_or_else(|| self.corrupt("the file is truncated, or a batch has an invalid size"))?;
        let bytes = self.bytes(size as usize)?;
        let read = |bytes: &Bytes| -> Result<T, BatchDataError> {
            let batch = Batch::parse(bytes)?;
            batch.verify_crc()?;
            decode(&batch)
        };
        let data = read(&bytes).map_err(|error| self.corrupt(&error.to_string()))?;
        self.position += size as u64;
        Ok(Some(data))
    }

    fn bytes(&self, len: usize) -> Result<Bytes, SnapshotError> {
        let mut buffer = BytesMut::zeroed(len);
        self.file.read_exact_at(&mut buffer, self.position).during("read", || self.path.into())?;
        Ok(buffer.freeze())
    }

    fn corrupt(&self, reason: &str) -> SnapshotError {
        let (path, position) = (self.path.to_path_buf(), self.position);
        SnapshotError::Corrupt { path, position, reason: reason.to_string() }
    }
}

/// The values in a snapshot's leading control batch.
#[derive(Clone, Copy, Debug)]
pub struct SnapshotHead<'a> {
    pub id: SnapshotId,
    pub last_contained_log_timestamp: Millis,
    pub kraft_version: i16,
    pub voters: Option<&'a VoterSet>,
}

/// Writes a snapshot, which is durable under its final name when this returns. `records` are encoded metadata records.
/// On failure the partial file is deleted, because the disk may be full.
pub fn write(
    disk: &dyn Disk,
    directory: &Path,
    head: SnapshotHead<'_>,
    now: Millis,
    records: impl Iterator<Item = Bytes>,
) -> Result<PathBuf, SnapshotError> {
    let path = directory.join(head.id.file_name());
    let part = directory.join(head.id.part_file_name());
    let written = write_part(disk, &part, head, now, records);
    if written.is_err() {
        let _ = disk.remove_file(&part);
    }
    written?;
    disk.rename(&part, &path).during("rename", || part.clone())?;
    disk.sync_dir(directory).during("sync", || directory.into())?;
    Ok(path)
}

fn write_part(
    disk: &dyn Disk,
    part: &Path,
    head: SnapshotHead<'_>,
    now: Millis,
    records: impl Iterator<Item = Bytes>,
) -> Result<(), SnapshotError> {
    let id = head.id;
    let file = disk.open(part, OpenMode::CreateEmpty).during("create", || part.into())?;
    let mut writer = Writer { path: part, file, id, now, offset: Offset::ZERO, position: 0 };

    let last_contained_log_timestamp = head.last_contained_log_timestamp;
    let mut first = vec![ControlData::SnapshotHeader { last_contained_log_timestamp }];
    first.extend(batches::quorum_records(head.voters, head.kraft_version));
    writer.control(&first)?;
    let (mut values, mut bytes) = (Vec::new(), 0);
    for value in records {
        bytes += value.len();
        values.push(value);
        if bytes >= BATCH_BYTES_TARGET {
            writer.metadata(&values)?;
            values.clear();
            bytes = 0;
        }
    }
    if !values.is_empty() {
        writer.metadata(&values)?;
    }
    writer.control(&[ControlData::SnapshotFooter])?;
    Ok(writer.file.sync().during("sync", || part.into())?)
}

struct Writer<'a> {
    path: &'a Path,
    file: Arc<dyn DiskFile>,
    id: SnapshotId,
    now: Millis,
    offset: Offset,
    position: u64,
}

impl Writer<'_> {
    fn control(&mut self, records: &[ControlData]) -> Result<(), SnapshotError> {
        let batch = batches::control_batch(self.offset, self.id.epoch, self.now, records)?;
        self.batch(&batch, records.len())
    }

    fn metadata(&mut self, values: &[Bytes]) -> Result<(), SnapshotError> {
        let batch = batches::metadata_batch(self.offset, self.id.epoch, self.now, values);
        self.batch(&batch, values.len())
    }

    fn batch(&mut self, batch: &[u8], records: usize) -> Result<(), SnapshotError> {
        self.file.write_all_at(batch, self.position).during("write", || self.path.into())?;
        self.position += batch.len() as u64;
        self.offset += records as i64;
        Ok(())
    }
}

/// The complete snapshots in a directory, oldest first.
pub fn list(disk: &dyn Disk, directory: &Path) -> Result<Vec<SnapshotId>, SnapshotError> {
    let entries = disk.list(directory).during("list", || directory.into())?;
    let mut ids: Vec<SnapshotId> =
        entries.iter().filter_map(|entry| SnapshotId::parse(&entry.name)).collect();
    ids.sort_unstable();
    Ok(ids)
}

/// Deletes the partially written or partially deleted snapshots of an earlier run.
pub fn remove_leftovers(disk: &dyn Disk, directory: &Path) -> Result<(), SnapshotError> {
    let entries = disk.list(directory).during("list", || directory.into())?;
    for entry in entries {
        if entry.name.ends_with(PART_SUFFIX) || entry.name.ends_with(DELETED_SUFFIX) {
            let path = directory.join(&entry.name);
            disk.remove_file(&path).during("remove", || path.clone())?;
        }
    }
    Ok(())
}

pub fn remove(disk: &dyn Disk, directory: &Path, id: SnapshotId) -> Result<(), SnapshotError> {
    let path = directory.join(id.file_name());
    Ok(disk.remove_file(&path).during("remove", || path)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names() {
        let id = SnapshotId { end: Offset(2191), epoch: LeaderEpoch(12) };
        assert_eq!(id.file_name(), "00000000000000002191-0000000012.checkpoint");
        assert_eq!(SnapshotId::parse(&id.file_name()), Some(id));
        for other in ["x.checkpoint", "00000000000000002191-0000000012.checkpoint.part", "quorum-state"] {
            assert_eq!(SnapshotId::parse(other), None, "{other}");
        }
    }
}
