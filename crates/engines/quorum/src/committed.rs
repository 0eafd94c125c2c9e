//! Batches of the metadata log, decoded for the Raft state machine and for delivery.

use bytes::Bytes;
use ottla_model::{LeaderEpoch, Millis, Offset};
use ottla_protocol::records::metadata::MetadataRecord;
use ottla_raft::{ControlRecord, FetchedBatch};
use ottla_record::{Batch, Batches};

use super::batches::{self, BatchData, BatchDataError, ControlData};
use super::record::LogRecord;

/// A committed batch: its place in the log and its metadata records; a control batch has none.
#[derive(Clone, Debug, PartialEq)]
pub struct Committed<R = MetadataRecord> {
    pub base: Offset,
    /// The offset after its last record.
    pub end: Offset,
    pub epoch: LeaderEpoch,
    pub timestamp: Millis,
    pub records: Vec<R>,
    pub size_bytes: usize,
}

/// A batch from the leader, decoded as far as needed.
pub(super) struct FollowerBatch<R> {
    pub batch: Batch,
    pub committed: Committed<R>,
    /// The quorum's records, if it is a control batch.
    pub control: Vec<(Offset, ControlRecord)>,
}

impl<R: LogRecord> FollowerBatch<R> {
    pub fn read(batch: Batch) -> Result<Self, BatchDataError> {
        let mut control = Vec::new();
        let records = match batches::read_batch_of(&batch)? {
            BatchData::Metadata(records) => records.into_iter().map(|(_, record)| record).collect(),
            BatchData::Control(records) => {
                control.extend(records.into_iter().filter_map(|(offset, data)| match data {
                    ControlData::Quorum(record) => Some((offset, record)),
                    _ => None,
                }));
                Vec::new()
            }
        };
        let header = &batch.header;
        let committed = Committed {
            base: header.base_offset,
            end: header.last_offset() + 1,
            epoch: header.leader_epoch,
            timestamp: header.max_timestamp,
            records,
            size_bytes: batch.bytes.len(),
        };
        Ok(Self { batch, committed, control })
    }

    pub fn fetched(&self) -> FetchedBatch {
        FetchedBatch {
            base: self.committed.base,
            end: self.committed.end,
            epoch: self.committed.epoch,
            control: self.control.clone(),
        }
    }
}

/// Reads complete batches and verifies their checksums. A last batch cut short by the byte limit is left for the next
/// fetch.
pub(super) fn read_batches<R: LogRecord>(bytes: Bytes) -> Result<Vec<FollowerBatch<R>>, BatchDataError> {
    let mut read = Vec::new();
    for batch in Batches::new(bytes) {
        let batch = batch?;
        batch.verify_crc()?;
        read.push(FollowerBatch::read(batch)?);
    }
    Ok(read)
}

#[cfg(test)]
mod tests {
    use ottla_protocol::records::metadata::NoOpRecord;
    use ottla_record::{BatchBuilder, Compression, StampedBatch};

    use super::*;

    #[test]
    fn corrupt_batch_fails_the_fetch_and_partial_batch_is_left_for_the_next() {
        let batch = |offset| {
            let mut builder = BatchBuilder::new(Compression::NONE);
            let value = MetadataRecord::NoOp(NoOpRecord {}).encode(0).unwrap();
            builder.append(Millis(1), None, Some(&value));
            let batch = Batch::parse(&builder.build()).unwrap();
            StampedBatch::restamp(batch, Offset(offset), LeaderEpoch(1)).to_bytes()
        };
        let read_batches = read_batches::<MetadataRecord>;
        let two = [&batch(0)[..], &batch(1)].concat();
        assert_eq!(read_batches(two.clone().into()).unwrap().len(), 2);
        assert_eq!(read_batches(two[..two.len() - 1].to_vec().into()).unwrap().len(), 1);
        // Any position after the fields that the checksum does not cover: base offset, length, epoch, magic and
        // checksum.
        for position in batch(0).len() + 21..two.len() {
            let mut wrong = two.clone();
            wrong[position] ^= 1;
            assert!(read_batches(wrong.into()).is_err(), "a wrong byte at {position} was accepted");
        }
    }
}
