//! Verifies the batches of a closed segment whose bytes arrive in parts of any size.

use std::sync::Arc;

use ottla_model::Offset;

use crate::epoch_cache::EpochCache;
use crate::index::rules::IndexCheck;
use crate::integrity::index_builder::IndexBuilder;
use crate::scan::{BatchAt, parse_any};

/// The base offset and the length, with which a batch of any format begins.
const PREFIX_BYTES: usize = 12;

/// The state between two parts.
#[derive(Debug)]
pub(crate) struct Verifier {
    /// Has the verified batches.
    pub indexes: IndexBuilder,
    pub aborts: IndexCheck,
    /// Whether a batch contradicts `epochs`, which need not be damage.
    pub is_irregular: bool,
    epochs: Arc<EpochCache>,
    /// The base offset of the next segment.
    end: Offset,
    size_bytes: u64,
    /// The start of a batch that continues in the next part. No other bytes are copied.
    partial: Vec<u8>,
}

impl Verifier {
    pub fn new(indexes: IndexBuilder, end: Offset, size_bytes: u64, epochs: Arc<EpochCache>) -> Self {
        Self {
            indexes,
            aborts: IndexCheck::default(),
            is_irregular: false,
            epochs,
            end,
            size_bytes,
            partial: Vec::new(),
        }
    }

    /// Returns the file position of the next part.
    pub fn position(&self) -> u64 {
        self.indexes.position + self.partial.len() as u64
    }

    /// Adds the next part. Returns `None` at a damaged batch, or if the segment ends inside one.
    pub fn add(&mut self, mut part: &[u8]) -> Option<()> {
        while !part.is_empty() {
            if self.partial.is_empty()
                && let Some((batch, rest)) = part.split_at_checked(self.needed(part)?)
            {
                self.verify(batch)?;
                part = rest;
                continue;
            }
            let (taken, rest) =
                part.split_at(part.len().min(self.needed(&self.partial)? - self.partial.len()));
            self.partial.extend_from_slice(taken);
            part = rest;
            if self.partial.len() == self.needed(&self.partial)? {
                let batch = std::mem::take(&mut self.partial);
                self.verify(&batch)?;
            }
        }
        Some(())
    }

    /// Returns the size of the batch that begins with `bytes`, or that of its prefix if they are shorter. Returns
    /// `None` if that does not fit into the segment.
    fn needed(&self, bytes: &[u8]) -> Option<usize> {
        let length = match bytes.get(8..).and_then(|rest| rest.first_chunk()) {
            Some(length) => usize::try_from(i32::from_be_bytes(*length)).ok().filter(|length| *length > 0)?,
            None => 0,
        };
        Some(PREFIX_BYTES + length).filter(|size| self.indexes.position + *size as u64 <= self.size_bytes)
    }

    fn verify(&mut self, bytes: &[u8]) -> Option<()> {
        let (header, magic) = parse_any(bytes)?;
        let batch = BatchAt { position: self.indexes.position, header, magic, bytes };
        let is_valid =
            self.indexes.is_in_order(&batch) && header.last_offset() < self.end && batch.crc_matches();
        is_valid.then(|| {
            self.is_irregular |= self.epochs.contradicts(&header);
            self.aborts.add(batch.position, &header, batch.marker().is_some_and(|marker| marker.aborted));
            self.indexes.add(&batch);
        })
    }
}
