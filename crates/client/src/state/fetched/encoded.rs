//! A fetched batch that the application decompresses itself, on a thread and within a limit of its choice.

use std::ops::Range;

use bytes::Bytes;
use ottla_model::{Millis, Offset, ProducerEpoch, ProducerId, TopicPartition};
use ottla_record::{BatchError, BatchHeader, Codec, compression};

use super::{RecordBatch, malformed};
use crate::error::Result;

/// A batch as it was fetched, from [`Consumer::poll_encoded`](crate::Consumer::poll_encoded). Clones share the buffer.
#[derive(Clone, Debug)]
pub struct EncodedBatch {
    pub(super) partition: TopicPartition,
    pub(super) header: BatchHeader,
    pub(super) codec: Codec,
    pub(super) payload: Bytes,
    /// The consumer's position before this batch.
    pub(super) from: Offset,
}

impl EncodedBatch {
    /// Returns the topic and partition of the records.
    pub fn partition(&self) -> &TopicPartition {
        &self.partition
    }

    /// Returns the offsets of the whole batch, which may begin before the position from which it was fetched.
    pub fn offsets(&self) -> Range<Offset> {
        self.header.base_offset..self.header.next_offset()
    }

    /// Returns the largest timestamp of the records.
    pub fn max_timestamp(&self) -> Millis {
        self.header.max_timestamp
    }

    /// Returns the producer's id and epoch, and the sequence number of the first record. All are -1 if the producer is
    /// not idempotent.
    pub fn producer(&self) -> (ProducerId, ProducerEpoch, i32) {
        (self.header.producer_id, self.header.producer_epoch, self.header.base_sequence)
    }

    /// Returns the size of the batch as it is stored.
    pub fn size_bytes(&self) -> usize {
        self.header.size_bytes()
    }

    /// Returns the records from the consumer's position on, or `None` if decompressing them needs more than
    /// `bytes_max`. An uncompressed batch needs no memory. The result may be empty after compaction.
    ///
    /// # Errors
    /// [`Error::Malformed`](crate::Error::Malformed) for corrupt records.
    pub fn decode(&self, bytes_max: usize) -> Result<Option<RecordBatch>> {
        let data = match self.codec {
            Codec::None => Ok(self.payload.clone()),
            codec => compression::decompress(codec, &self.payload, bytes_max).map(Bytes::from),
        };
        match data.and_then(|data| RecordBatch::parse(&self.partition, self.header, data, self.from)) {
            Ok(records) => Ok(Some(records)),
            Err(BatchError::TooLarge { .. }) => Ok(None),
            Err(error) => Err(malformed(&self.partition, self.from, &error)),
        }
    }
}
