//! Reads the records of a few types from a metadata log, without a lock and without changing a file.
//!
//! The other records are not decoded, so this also works on the log of a release whose records are unknown.

use std::path::Path;

use bytes::Bytes;
use ottla_commit_log::Disk;
use ottla_model::Offset;
use ottla_protocol::records::metadata::MetadataRecord;
use ottla_protocol::{DecodeError, Decoder};
use ottla_record::Batch;

use super::batches::{self, BatchData, BatchDataError};
use super::driver::QuorumError;
use super::log_check::LogFiles;
use super::record::LogRecord;
use super::snapshot::{self, SnapshotId};

/// The value of a record, undecoded.
struct Value(Bytes);

impl LogRecord for Value {
    type Snapshot = Vec<Bytes>;

    fn read(value: Bytes) -> Result<Self, DecodeError> {
        Ok(Self(value))
    }

    fn restore(self, snapshot: &mut Vec<Bytes>) -> Result<(), String> {
        snapshot.push(self.0);
        Ok(())
    }
}

/// Returns the records of the wanted types in the newest snapshot of `directory` and in the log after it, up to the
/// first damage. Records of an unknown version are left out.
pub fn read_excerpt(
    disk: &dyn Disk,
    directory: &Path,
    is_wanted: fn(i16) -> bool,
) -> Result<Vec<MetadataRecord>, QuorumError> {
    let decode = |value: Bytes| {
        let mut head = Decoder::new(value.clone());
        let (_frame_version, record_type) = (head.uvarint().ok()?, head.uvarint().ok()?);
        is_wanted(record_type.try_into().ok()?).then(|| MetadataRecord::read(value).ok())?
    };
    let (mut records, mut from) = (Vec::new(), Offset::ZERO);
    if let Some(id) = snapshot::list(disk, directory)?.pop().filter(|id| *id != SnapshotId::BOOTSTRAP) {
        let values = snapshot::read_of::<Value>(disk, &directory.join(id.file_name()))?.records;
        records.extend(values.into_iter().filter_map(decode));
        from = id.end;
    }
    let files = LogFiles::list(disk, directory)?;
    if let Some(&start) = files.segments.first().filter(|start| **start > from) {
        return Err(QuorumError::SnapshotMissing { start });
    }
    let first = files.segments.partition_point(|base| *base <= from).saturating_sub(1);
    for segment in first..files.segments.len() {
        let (mut reader, mut position) = (files.open(segment)?, 0);
        while position < reader.len {
            let Ok(header) = reader.batch_at(position)? else { return Ok(records) };
            if header.last_offset() >= from && !header.is_control() {
                let batch = Batch::parse(&reader.bytes(position, header.size_bytes())?);
                if let BatchData::Metadata(values) =
                    batches::read_batch_of(&batch.map_err(BatchDataError::from)?)?
                {
                    records.extend(values.into_iter().filter_map(|(_, Value(value))| decode(value)));
                }
            }
            position += header.size_bytes() as u64;
        }
    }
    Ok(records)
}
