//! A verified run of a remote segment's batches.
//!
//! No checksum covers a batch's base offset, length or leader epoch. They are checked against the segment's metadata
//! and the neighbouring batches, the first of the next block included.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ottla_model::{LeaderEpoch, Offset};
use ottla_record::legacy::LegacyEntry;
use ottla_record::{Batch, BatchError, LOG_OVERHEAD_BYTES};
use ottla_tier::RemoteSegment;

use crate::cache::Cached;
use crate::layout::BlockStart;

/// The bytes of the next block that are read too: its first base offset.
pub(crate) const LOOKAHEAD_BYTES: u64 = 8;
const MAGIC_POSITION: usize = 16;

pub(crate) struct Block {
    bytes: Bytes,
    /// The intact batches from the start on.
    pub batches: Vec<BlockBatch>,
    /// Why the batches after those cannot be read.
    pub damage: Option<Arc<str>>,
}

#[derive(Clone, Debug)]
pub(crate) struct BlockBatch {
    /// A message of the legacy formats states only its last offset.
    pub offsets: Range<Offset>,
    pub positions: Range<u32>,
}

impl Block {
    /// Verifies the complete batches in `bytes`, which begin at `start` of the object `key`. Unless they reach the
    /// segment's end, a batch counts only if [`LOOKAHEAD_BYTES`] follow it.
    pub fn parse(segment: &RemoteSegment, key: &str, start: BlockStart, bytes: Bytes) -> Self {
        let mut block = Self { bytes, batches: Vec::new(), damage: None };
        if let Err(reason) = block.scan(segment, start) {
            block.set_damage(key, start.position, &reason);
        }
        assert!(
            block.batches.is_sorted_by(|a, b| a.offsets.end <= b.offsets.start && a.positions.end == b.positions.start),
            "invariant: the batches of a block are consecutive, and their offsets ascend"
        );
        block.batches.shrink_to_fit();
        block
    }

    fn scan(&mut self, segment: &RemoteSegment, start: BlockStart) -> Result<(), String> {
        let is_last = start.position + self.bytes.len() as u64 == u64::from(segment.size_bytes);
        let (mut position, mut floor, mut indexed) = (0, segment.start, start.indexed);
        while let Some((offsets, epoch, size)) =
            verify(&self.bytes.slice(position..)).map_err(|it| it.to_string())?
        {
            let end = position + size;
            let next_base = match self.bytes[end..].first_chunk() {
                Some(base_offset) => Offset(i64::from_be_bytes(*base_offset)),
                None if is_last => segment.end,
                None => break,
            };
            let last = offsets.end + -1;
            if indexed.take_if(|indexed| last >= *indexed).is_some_and(|indexed| last != indexed) {
                self.batches.clear();
                return Err("its offsets disagree with the offset index".to_owned());
            } else if offsets.start < floor || offsets.end > next_base.min(segment.end) {
                return Err(format!("the offsets {} to {last} are out of order", offsets.start));
            }
            if epoch < LeaderEpoch::NONE || segment.last_epoch().is_some() && epoch > segment.last_epoch() {
                return Err(format!("the batch has the wrong leader epoch {epoch}"));
            }
            floor = offsets.end;
            self.batches.push(BlockBatch { offsets, positions: position as u32..end as u32 });
            position = end;
        }
        Ok(())
    }

    /// Records that nothing after the intact batches can be read. The block begins at `position` of the object `key`.
    pub fn set_damage(&mut self, key: &str, position: u64, reason: &str) {
        let position = position + self.intact_bytes();
        self.damage = Some(format!("the object {key} is damaged at position {position}: {reason}").into());
    }

    pub fn intact_bytes(&self) -> u64 {
        self.batches.last().map_or(0, |last| last.positions.end.into())
    }

    /// Returns the size that the first batch claims to have.
    pub fn first_batch_bytes(&self) -> Option<u64> {
        let length = self.bytes.get(8..LOG_OVERHEAD_BYTES)?.try_into().ok()?;
        Some(LOG_OVERHEAD_BYTES as u64 + u64::from(u32::from_be_bytes(length)))
    }

    /// Returns the batches that end after `offset`.
    pub fn batches_from(&self, offset: Offset) -> &[BlockBatch] {
        &self.batches[self.batches.partition_point(|it| it.offsets.end <= offset)..]
    }

    /// Returns the bytes of consecutive batches.
    pub fn bytes_of(&self, batches: &[BlockBatch]) -> &[u8] {
        match batches.first().zip(batches.last()) {
            Some((first, last)) => &self.bytes[first.positions.start as usize..last.positions.end as usize],
            None => &[],
        }
    }
}

impl Cached for Block {
    fn memory_bytes(&self) -> usize {
        self.bytes.len() + size_of_val(&self.batches[..])
    }

    fn is_damaged(&self) -> bool {
        self.damage.is_some()
    }
}

/// Returns the format of the batch at the start of `bytes`.
pub(crate) fn magic(bytes: &[u8]) -> i8 {
    bytes.get(MAGIC_POSITION).map_or(2, |magic| *magic as i8)
}

/// Checks the first batch, and returns its offsets, leader epoch and size. Returns `None` if it is incomplete.
fn verify(bytes: &Bytes) -> Result<Option<(Range<Offset>, LeaderEpoch, usize)>, BatchError> {
    let after = |offset: Offset, count: i64| Offset(offset.0.saturating_add(count));
    if magic(bytes) < 2 {
        let Some((entry, _)) = LegacyEntry::split_first(bytes)? else { return Ok(None) };
        entry.verify_crc()?;
        return Ok(Some((entry.offset..after(entry.offset, 1), LeaderEpoch::NONE, entry.bytes.len())));
    }
    let Some((batch, _)) = Batch::split_first(bytes)? else { return Ok(None) };
    batch.verify_crc()?;
    let header = &batch.header;
    let end = after(header.base_offset, i64::from(header.last_offset_delta.max(0)) + 1);
    Ok(Some((header.base_offset..end, header.leader_epoch, batch.bytes.len())))
}
