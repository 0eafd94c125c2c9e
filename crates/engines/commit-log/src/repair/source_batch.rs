//! Splits the records of another replica or of the tier into the batches that a repair may use.

use std::ops::Range;

use bytes::Bytes;
use ottla_model::Offset;
use ottla_record::BatchHeader;

use crate::damage::known_gaps::{covers_loss, lacks_records};
use crate::scan::{BatchAt, parse_any};

/// A batch with the right checksum.
#[derive(Clone, Debug)]
pub struct SourceBatch {
    pub header: BatchHeader,
    pub offsets: Range<Offset>,
    pub(super) bytes: Bytes,
    magic: i8,
}

impl SourceBatch {
    /// Returns the complete batches of `records`. Apache Kafka also sends damaged ones, so this ends before a wrong
    /// checksum, and before two batches that overlap.
    pub fn split(mut records: Bytes) -> Vec<Self> {
        let mut batches: Vec<Self> = Vec::new();
        while let Some((header, magic)) = parse_any(&records) {
            if batches.last().is_some_and(|last| header.base_offset < last.offsets.end) {
                let is_confirmed =
                    matches!(&batches[..], [.., before, last] if before.offsets.end == last.offsets.start);
                batches.pop_if(|_| !is_confirmed);
                break;
            }
            let Some(bytes) = records.get(..header.size_bytes()) else { break };
            let batch = BatchAt { position: 0, header, magic, bytes };
            if !batch.crc_matches() {
                break;
            }
            let offsets = batch.first_offset()..header.next_offset();
            batches.push(Self { header, offsets, bytes: records.split_to(header.size_bytes()), magic });
        }
        batches
    }

    /// Returns whether the batch has fewer records than offsets.
    pub fn lacks_records(&self) -> bool {
        lacks_records(&self.header)
    }

    /// Returns whether this is the empty batch for offsets that an operator has given up.
    pub fn covers_loss(&self) -> bool {
        covers_loss(&self.header)
    }

    /// Returns the position of the checksum, which covers all later bytes.
    pub(super) fn checksum_field(&self) -> Range<usize> {
        if self.magic < 2 { 12..16 } else { 17..21 }
    }
}
