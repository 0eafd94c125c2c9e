//! The records of the schema registry's topic, at their offsets.
//!
//! They are not interpreted, and not compacted further than the log is: a key that Redpanda has written names the
//! offset at which its record is valid, and a later record with the same key is void.

use bytes::{BufMut, Bytes};
use ottla_model::{Millis, Offset};
use ottla_protocol::Decoder;
use ottla_record::Record;

use crate::batches::{LogError, read_batches};
use crate::object::{Content, ObjectError, read_list, write_bytes};

/// The length that stands for a null key or value.
const NULL: u32 = u32::MAX;

/// A prefix of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SchemaLog {
    /// The offset after the prefix.
    pub end: Offset,
    /// By ascending offset. They have no headers.
    pub records: Vec<Record>,
}

impl SchemaLog {
    pub fn new(log_start: Offset) -> Self {
        Self { end: log_start, records: Vec::new() }
    }

    /// Adds the batches below `limit` that a read at [`Self::end`] has returned. The end always advances.
    pub fn extend(&mut self, batches: Bytes, limit: Offset) -> Result<(), LogError> {
        let from = self.end;
        self.end = read_batches(batches, from..limit, |batch| {
            for record in batch.records()? {
                let Record { offset, timestamp, key, value, .. } = record?;
                // A producer's offset deltas are not checked in an uncompressed batch.
                let is_next = (from..batch.header.next_offset()).contains(&offset)
                    && self.records.last().is_none_or(|last| last.offset < offset);
                if is_next && !batch.header.is_control() {
                    self.records.push(Record { offset, timestamp, key, value, ..Record::default() });
                }
            }
            Ok(())
        })?;
        Ok(())
    }
}

impl Content for SchemaLog {
    const KIND: i16 = 4;

    fn write(&self, out: &mut Vec<u8>) {
        out.put_i64(self.end.0);
        out.put_u32(self.records.len() as u32);
        for record in &self.records {
            out.put_i64(record.offset.0);
            out.put_i64(record.timestamp.0);
            for field in [&record.key, &record.value] {
                match field {
                    Some(bytes) => write_bytes(out, bytes),
                    None => out.put_u32(NULL),
                }
            }
        }
    }

    fn read(d: &mut Decoder) -> Result<Self, ObjectError> {
        let end = Offset(d.i64()?);
        let records: Vec<_> = read_list(d, |d| {
            let (offset, timestamp) = (Offset(d.i64()?), Millis(d.i64()?));
            Ok(Record {
                offset,
                timestamp,
                key: read_nullable(d)?,
                value: read_nullable(d)?,
                ..Record::default()
            })
        })?;
        let offsets = [Offset::NONE].into_iter().chain(records.iter().map(|it| it.offset)).chain([end]);
        match offsets.is_sorted_by(|a, b| a < b) {
            true => Ok(Self { end, records }),
            false => Err(ObjectError::Invalid("its offsets do not ascend")),
        }
    }
}

fn read_nullable(d: &mut Decoder) -> Result<Option<Bytes>, ObjectError> {
    Ok(match d.u32()? {
        NULL => None,
        len => Some(d.slice(len as usize)?),
    })
}

#[cfg(test)]
mod tests {
    use ottla_model::{LeaderEpoch, ProducerEpoch, ProducerId};
    use ottla_record::control::{EndTxnMarker, TransactionResult};
    use ottla_record::{Batch, BatchBuilder, StampedBatch};

    use super::*;
    use crate::object::Object;

    fn record(offset: i64, value: Option<&'static str>) -> Record {
        let (key, value) = (Some("key".into()), value.map(Bytes::from));
        Record { offset: Offset(offset), timestamp: Millis(offset), key, value, ..Record::default() }
    }

    fn batch(records: &[Record]) -> Bytes {
        let mut builder = BatchBuilder::default().base_offset(records[0].offset);
        records.iter().for_each(|record| builder.append_record(record));
        builder.build()
    }

    #[test]
    fn committed_records_keep_their_offsets_and_null_differs_from_empty() {
        let records = [record(3, Some("a")), record(5, Some("")), record(9, None), record(11, Some("later"))];
        let marker = EndTxnMarker { result: TransactionResult::Commit, coordinator_epoch: 0 };
        let marker = Batch::parse(&marker.to_batch(ProducerId(1), ProducerEpoch(0), Millis(0))).unwrap();
        let marker = StampedBatch::restamp(marker, Offset(10), LeaderEpoch(0)).to_bytes();
        let mut log = SchemaLog::new(Offset(2));
        log.extend(batch(&records[..2]), Offset(11)).unwrap();
        log.extend([batch(&records[2..3]), marker, batch(&records[3..])].concat().into(), Offset(11))
            .unwrap();
        assert_eq!(log, SchemaLog { end: Offset(11), records: records[..3].into() });
        assert_eq!(Object::decode::<SchemaLog>(Object::of(&log).encode(Millis(0))).unwrap().0, log);
    }

    #[test]
    fn object_whose_offsets_do_not_ascend_is_rejected() {
        for (offsets, end) in [([2, 2], 3), ([-1, 0], 1), ([1, 2], 2)] {
            let log = SchemaLog { end: Offset(end), records: offsets.map(|it| record(it, None)).into() };
            assert!(Object::decode::<SchemaLog>(Object::of(&log).encode(Millis(0))).is_err());
        }
    }
}
