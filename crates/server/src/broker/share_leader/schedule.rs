//! Finds the records of a read that are not due, on a scheduled topic. Only batches whose largest timestamp is in the
//! future are decompressed.
//!
//! The walk over the timestamps runs outside the share-partition's lock, and after 256 KiB off the network thread.
//! After 16 MiB, users take turns.

use std::ops::Range;

use ottla_commit_log::ReadPlan;
use ottla_delivery::{Read, SPANS_MAX};
use ottla_model::{ErrorCode, Millis, Offset};
use ottla_record::{Batch, Batches, Timestamps};

/// The bytes that one pass of a fetch may read and decompress on a network thread, and on another.
const INLINE_BYTES: u64 = 256 << 10;
const OFFLOADED_BYTES: u64 = 16 << 20;
/// The fixed costs of a read and of a batch's decompression, in bytes that take as long.
pub(super) const READ_COST_BYTES: u64 = 16 << 10;
pub(super) const BATCH_COST_BYTES: u64 = 1 << 10;
/// The size of a read whose records must be examined, unless its first batch is larger.
pub(super) const EXAMINED_BYTES_MAX: usize = 4 << 20;

/// The work that is left to one pass of a fetch over its partitions.
pub struct Effort {
    bytes_left: u64,
    is_costly: bool,
}

/// The offsets and the bytes of each batch in a read.
#[derive(Default)]
pub struct Places(Vec<(Range<Offset>, Range<usize>)>);

impl Effort {
    pub fn inline() -> Self {
        Self { bytes_left: INLINE_BYTES, is_costly: false }
    }

    pub fn offloaded() -> Self {
        Self { bytes_left: OFFLOADED_BYTES, is_costly: false }
    }

    /// Returns the effort of a pass that examines at least one batch of each partition, whatever its size. Users take
    /// turns at such passes.
    pub fn costly() -> Self {
        Self { bytes_left: OFFLOADED_BYTES, is_costly: true }
    }

    pub fn is_spent(&self) -> bool {
        self.bytes_left == 0
    }

    /// Returns whether the pass must continue with the next larger effort, on its thread.
    pub fn needs_thread(&self) -> bool {
        self.is_spent() && !self.is_costly
    }

    /// Returns how many of these bytes may be processed on this thread.
    pub(super) fn affordable(&self, bytes: usize) -> usize {
        if self.is_costly { bytes } else { bytes.min(self.bytes_left as usize) }
    }

    /// Charges work before it is done. Returns `None` if it must not be done on this thread.
    pub(super) fn spend(&mut self, bytes: u64) -> Option<()> {
        self.bytes_left = self.bytes_left.saturating_sub(bytes);
        (!self.needs_thread()).then_some(())
    }
}

impl Places {
    /// Removes the batches before and after `offsets` from the plan.
    pub fn narrow(&self, plan: &mut ReadPlan, offsets: Range<Offset>) {
        let mut needed = self.0.iter().filter(|(of, _)| of.end > offsets.start && of.start < offsets.end);
        if let Some(first) = needed.next() {
            plan.narrow(first.1.start..needed.next_back().unwrap_or(first).1.end, first.0.start);
        }
    }
}

/// Adds the records of `plan` that are not due at `now` to `read`, and narrows [`Read::batches`] to those that it has
/// examined. Returns `None` if that [needs another thread](Effort::needs_thread).
///
/// Errors: KAFKA_STORAGE_ERROR, CORRUPT_MESSAGE.
pub fn examine(
    plan: &ReadPlan,
    now: Millis,
    read: &mut Read,
    effort: &mut Effort,
) -> Result<Option<Places>, ErrorCode> {
    if effort.spend(READ_COST_BYTES + plan.size_bytes as u64).is_none() {
        return Ok(None);
    }
    let start = read.batches.start.max(read.from);
    let (mut places, mut position) = (Vec::new(), 0);
    read.batches = start..start;
    for batch in Batches::new(plan.to_bytes().map_err(|_| ErrorCode::KafkaStorageError)?) {
        let batch = batch.map_err(|_| ErrorCode::CorruptMessage)?;
        let (header, offsets) = (&batch.header, batch.header.base_offset..batch.header.next_offset());
        places.push((offsets.clone(), position..position + header.size_bytes()));
        position += header.size_bytes();
        let is_aborted = read.aborted.binary_search_by_key(&offsets.start, |aborted| aborted.start).is_ok();
        if header.max_timestamp <= now || header.is_control() || is_aborted {
            read.batches.end = offsets.end;
        } else if hold_records(&batch, now, read, effort).is_none() {
            return Ok(None);
        } else if read.batches.end < offsets.end || effort.is_spent() {
            break;
        }
    }
    read.aborted.retain(|aborted| aborted.start < read.batches.end);
    Ok(Some(Places(places)))
}

/// Extends `read` over one batch, or until it has more times than a window can hold.
fn hold_records(batch: &Batch, now: Millis, read: &mut Read, effort: &mut Effort) -> Option<()> {
    effort.spend(BATCH_COST_BYTES)?;
    let (header, payload, mut walked_bytes) = (&batch.header, batch.payload(), 0);
    let end = header.next_offset();
    read.batches.end = read.batches.end.max(header.base_offset);
    if let Ok(mut records) = Timestamps::new(header, &payload) {
        while let Some(Ok((offset, timestamp))) = records.next() {
            effort.spend(records.size_bytes() - walked_bytes)?;
            walked_bytes = records.size_bytes();
            if read.not_due.len() >= SPANS_MAX {
                return Some(());
            } else if (read.batches.end..end).contains(&offset) {
                read.batches.end = offset + 1;
                if timestamp > now {
                    read.hold(offset..offset + 1, timestamp);
                }
            }
        }
    }
    // Records that could not be read are due with the last one of their batch.
    if read.batches.end < end {
        read.hold(read.batches.end..end, header.max_timestamp);
        read.batches.end = end;
    }
    Some(())
}
