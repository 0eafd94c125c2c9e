//! Finds the first record at or after an offset in a run of batches.

use bytes::Bytes;
use ottla_model::{Millis, Offset, ProducerId};
use ottla_record::{Batch, BatchError, Batches};

/// The most that one batch is decompressed.
const DECOMPRESSED_BYTES_MAX: usize = 16 << 20;

/// The first record at or after some offset. It is never a marker, but may belong to an aborted transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FirstRecord {
    /// Its offset.
    pub offset: Offset,
    /// Negative if the record has none.
    pub timestamp: Millis,
    /// Its producer, if it is transactional. At the last stable offset, that is the oldest open transaction's.
    pub producer: Option<ProducerId>,
}

/// The result of [`Scanner::scan`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scan {
    /// The batches contain the record.
    Found(FirstRecord),
    /// There is no record before this offset. It is unchanged if no batch was complete.
    ContinueAt(Offset),
}

/// Searches batches, and counts the work.
#[derive(Debug, Default)]
pub struct Scanner {
    /// The size of the decoded records so far.
    pub decoded_bytes: usize,
}

impl Scanner {
    /// Searches `batches` from the offset `from` on. An incomplete last batch is ignored.
    ///
    /// A batch that decompresses to more than 16 MiB stands for its records with its largest timestamp.
    ///
    /// # Errors
    /// A batch is malformed, or has a wrong checksum.
    pub fn scan(&mut self, batches: Bytes, mut from: Offset) -> Result<Scan, BatchError> {
        for batch in Batches::new(batches) {
            let batch = batch?;
            if batch.header.next_offset() <= from {
                continue;
            }
            if !batch.header.is_control()
                && let Some((offset, timestamp)) = self.first_in(&batch, from)?
            {
                let producer = batch.header.is_transactional().then_some(batch.header.producer_id);
                return Ok(Scan::Found(FirstRecord { offset, timestamp, producer }));
            }
            from = batch.header.next_offset();
        }
        Ok(Scan::ContinueAt(from))
    }

    /// Returns `None` if compaction has removed the batch's records from `from` on.
    fn first_in(&mut self, batch: &Batch, from: Offset) -> Result<Option<(Offset, Millis)>, BatchError> {
        if batch.header.record_count == 0 {
            return Ok(None);
        }
        batch.verify_crc()?;
        let records = match batch.records_within(DECOMPRESSED_BYTES_MAX) {
            Err(BatchError::TooLarge { .. }) => {
                self.decoded_bytes += DECOMPRESSED_BYTES_MAX;
                return Ok(Some((from.max(batch.header.base_offset), batch.header.max_timestamp)));
            }
            records => records?,
        };
        self.decoded_bytes += records.data().len();
        for record in records {
            let record = record?;
            if record.offset >= from {
                return Ok(Some((record.offset, record.timestamp)));
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use ottla_record::{BatchBuilder, Codec, Compression, crc};

    use super::*;

    /// Returns a compressed batch at `base` whose records have these timestamps.
    pub(crate) fn batch(base: i64, timestamps: &[i64], value_bytes: usize) -> Bytes {
        let mut builder = BatchBuilder::new(Compression::of(Codec::Zstd)).base_offset(Offset(base));
        for timestamp in timestamps {
            builder.append(Millis(*timestamp), None, Some(&vec![0; value_bytes]));
        }
        builder.build()
    }

    /// Returns `batch` with a changed header and a matching checksum.
    fn with_header(batch: &Bytes, change: impl FnOnce(&mut ottla_record::BatchHeader)) -> Bytes {
        let Batch { mut header, bytes } = Batch::parse(batch).unwrap();
        change(&mut header);
        let body = &bytes[ottla_record::HEADER_BYTES..];
        header.crc = crc::crc32c(&[&header.to_array()[21..], body].concat());
        [&header.to_array()[..], body].concat().into()
    }

    pub(crate) fn marker(offset: i64) -> Bytes {
        with_header(&batch(offset, &[1], 6), |header| {
            header.attributes = header.attributes.with_control(true)
        })
    }

    fn scan(batches: &[Bytes], from: i64) -> Result<Scan, BatchError> {
        Scanner::default().scan(batches.concat().into(), Offset(from))
    }

    fn found(offset: i64, timestamp: i64) -> Result<Scan, BatchError> {
        Ok(Scan::Found(FirstRecord { offset: Offset(offset), timestamp: Millis(timestamp), producer: None }))
    }

    #[test]
    fn record_is_found_inside_a_batch_and_after_markers_and_compacted_offsets() {
        // Compaction has removed the offsets 3 and 4 from the first batch, and the batches of 6 to 8.
        let compacted = with_header(&batch(0, &[30, 10, 20], 1), |header| header.last_offset_delta = 4);
        let log = [compacted, marker(5), batch(9, &[90], 1), marker(10)];
        assert_eq!([0, 1, 2].map(|from| scan(&log, from)), [found(0, 30), found(1, 10), found(2, 20)]);
        assert_eq!([3, 5, 7].map(|from| scan(&log, from)), [found(9, 90), found(9, 90), found(9, 90)]);
        assert_eq!(scan(&log, 10), Ok(Scan::ContinueAt(Offset(11))));
    }

    #[test]
    fn incomplete_batch_is_ignored_and_a_damaged_one_is_an_error() {
        let complete = batch(1, &[10], 1);
        assert_eq!(scan(&[marker(0), complete.slice(..65)], 0), Ok(Scan::ContinueAt(Offset(1))));
        let mut damaged = complete.to_vec();
        damaged[65] ^= 1;
        assert!(matches!(scan(&[damaged.into()], 1), Err(BatchError::Crc { .. })));
    }

    #[test]
    fn batch_beyond_the_decompression_limit_has_its_largest_timestamp() {
        assert_eq!(scan(&[batch(4, &[10, 20, 30], DECOMPRESSED_BYTES_MAX / 2)], 5), found(5, 30));
    }
}
