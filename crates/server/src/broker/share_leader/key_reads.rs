//! The two reads of a share-partition in key order: the walk that finds the keys, and the read of the selected records.
//!
//! Both take batches from the [cache](super::batch_cache), and read only the headers of those that it has.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ottla_commit_log::{BatchRun, ReadPart, ReadPlan};
use ottla_delivery::{Acquired, Examined, KeyedRecord};
use ottla_metadata::configs::delivery::Timing;
use ottla_model::{ErrorCode, Millis, Offset};
use ottla_record::{Batch, BatchHeader, HEADER_BYTES};

use super::batch_cache::{CachedBatches, Decoded, Entry};
use super::schedule::{EXAMINED_BYTES_MAX, Effort};
use crate::broker::partition::ReadBudget;

/// The bytes that are read at once after a small batch, in the hope of more of them.
const CHUNK_BYTES: usize = 32 << 10;
const SMALL_BATCH_BYTES_MAX: usize = 4 << 10;

/// One pass over the batches of a run.
pub struct KeyRead<'a> {
    run: &'a BatchRun,
    cache: &'a CachedBatches,
    /// Records with a later timestamp are not due.
    due_until: Millis,
    /// The position of the next batch in the run, and the bytes from there on that have been read.
    position: usize,
    buffer: Bytes,
    last_size_bytes: usize,
    /// The bytes that this pass has decoded.
    work_bytes: usize,
    pub examined: Examined,
    /// The batches of the selected records.
    batches: Vec<Arc<Decoded>>,
}

impl<'a> KeyRead<'a> {
    /// Begins a read for the offsets from `from` on. No record exists from there up to the run.
    pub fn new(
        run: &'a BatchRun,
        from: Offset,
        cache: &'a CachedBatches,
        timing: Timing,
        now: Millis,
    ) -> Self {
        Self {
            run,
            cache,
            due_until: if timing == Timing::Scheduled { now } else { Millis::MAX },
            position: 0,
            buffer: Bytes::new(),
            last_size_bytes: usize::MAX,
            work_bytes: 0,
            examined: Examined { offsets: from..from.max(run.offsets.start), ..Examined::default() },
            batches: Vec::new(),
        }
    }

    /// Examines all records before `end`, or as many as the effort allows.
    ///
    /// Errors: KAFKA_STORAGE_ERROR, CORRUPT_MESSAGE.
    pub fn walk(&mut self, end: Offset, effort: &mut Effort) -> Result<(), ErrorCode> {
        while let Some(decoded) =
            self.next_batch(|offsets| (offsets.start < end).then_some(offsets.start), effort)?
        {
            let offsets = self.examined.offsets.end..decoded.offsets.end.min(end);
            let entries = &decoded.entries[decoded.entries.partition_point(|it| it.offset < offsets.start)..];
            entries.iter().take_while(|it| it.offset < offsets.end).for_each(|entry| self.add(entry));
            self.examined.offsets.end = offsets.end;
            if offsets.end < decoded.batch.header.next_offset() {
                break;
            }
        }
        Ok(())
    }

    /// Examines the ascending `selected` offsets, as far as their records fit `budget`. It charges the effort of
    /// thinning them too, so nothing may be acquired if that [needs another thread](Effort::needs_thread) afterwards.
    ///
    /// Errors: those of [`Self::walk`].
    pub fn find(
        &mut self,
        selected: &[Offset],
        budget: &ReadBudget,
        effort: &mut Effort,
    ) -> Result<(), ErrorCode> {
        let first_in = |offsets: Range<Offset>| {
            selected
                .get(selected.partition_point(|it| *it < offsets.start))
                .copied()
                .filter(|it| *it < offsets.end)
        };
        let (room, mut size_bytes) = (budget.room().min(EXAMINED_BYTES_MAX), 0);
        while let Some(decoded) = self.next_batch(first_in, effort)? {
            self.batches.push(decoded.clone());
            let wanted = selected.iter().filter(|offset| decoded.offsets.contains(offset));
            for (at, entry) in wanted.filter_map(|offset| decoded.entry(*offset)).enumerate() {
                let cost = decoded.cost_bytes(entry, at == 0);
                // The first record of a response may exceed every limit.
                if size_bytes + cost > room && budget.found_bytes + size_bytes > 0 {
                    self.examined.offsets.end = entry.offset;
                    return Ok(());
                }
                size_bytes += cost;
                effort.spend(cost as u64);
                self.add(entry);
            }
            self.examined.offsets.end = decoded.offsets.end;
            if decoded.offsets.end < decoded.batch.header.next_offset() {
                break;
            }
        }
        Ok(())
    }

    /// Returns batches that have only the acquired records. Otherwise every member would receive the same batches.
    pub fn thin(&self, acquired: &[Acquired]) -> ReadPlan {
        let offsets =
            Vec::from_iter(acquired.iter().flat_map(|it| it.offsets.start.0..it.offsets.end.0).map(Offset));
        let parts = self.batches.iter().filter_map(|decoded| {
            let [start, end] = [decoded.offsets.start, decoded.offsets.end]
                .map(|bound| offsets.partition_point(|it| *it < bound));
            (start < end).then(|| decoded.thinned(&offsets[start..end]))
        });
        let bytes = match Vec::from_iter(parts).as_slice() {
            [only] => only.clone(),
            parts => parts.concat().into(),
        };
        ReadPlan { size_bytes: bytes.len(), part: Some(ReadPart::Memory(bytes)), ..ReadPlan::default() }
    }

    fn add(&mut self, &Entry { offset, timestamp, key, .. }: &Entry) {
        self.examined.records.push(KeyedRecord {
            offset,
            key,
            due: (timestamp > self.due_until).then_some(timestamp),
        });
    }

    /// Returns the next batch of deliverable records in which `first_wanted` finds an offset. The examined offsets
    /// then end where it begins. Returns `None` at the end of the run or of the effort.
    fn next_batch(
        &mut self,
        first_wanted: impl Fn(Range<Offset>) -> Option<Offset>,
        effort: &mut Effort,
    ) -> Result<Option<Arc<Decoded>>, ErrorCode> {
        // The costly effort is never refused, and goes as far as the others.
        while self.position < self.run.plan.size_bytes
            && self.work_bytes < EXAMINED_BYTES_MAX
            && !effort.needs_thread()
        {
            let header =
                BatchHeader::parse(self.read(HEADER_BYTES)?).map_err(|_| ErrorCode::CorruptMessage)?;
            let from = self.examined.offsets.end.max(header.base_offset);
            let is_aborted =
                self.run.aborted.binary_search_by_key(&header.base_offset, |it| it.start).is_ok();
            let has_records = !is_aborted && !header.is_control() && header.record_count > 0;
            let mut decoded = None;
            self.examined.offsets.end = from;
            if let Some(wanted) = first_wanted(from..header.next_offset()).filter(|_| has_records) {
                decoded = self.cache.get(&header, wanted);
                if decoded.is_none() {
                    decoded = self.decode(&header, wanted, effort)?;
                }
                if decoded.is_none() {
                    break;
                }
            } else if first_wanted(from..Offset::MAX).is_none() {
                break;
            }
            effort.spend(HEADER_BYTES as u64);
            self.last_size_bytes = header.size_bytes();
            self.position += self.last_size_bytes;
            self.buffer = self.buffer.slice(self.last_size_bytes.min(self.buffer.len())..);
            if decoded.is_some() {
                return Ok(decoded);
            }
            if is_aborted || header.is_control() {
                self.examined.hide(header.base_offset..header.next_offset());
            }
            self.examined.offsets.end = from.max(header.next_offset());
        }
        Ok(None)
    }

    fn decode(
        &mut self,
        header: &BatchHeader,
        from: Offset,
        effort: &mut Effort,
    ) -> Result<Option<Arc<Decoded>>, ErrorCode> {
        if effort.affordable(header.size_bytes()) < header.size_bytes() {
            effort.spend(u64::MAX);
            return Ok(None);
        }
        effort.spend(header.size_bytes() as u64);
        // A slice would keep all of its buffer in the cache.
        let batch = Batch { header: *header, bytes: Bytes::copy_from_slice(self.read(header.size_bytes())?) };
        let decoded = self.cache.decode(batch, from, effort)?;
        self.work_bytes += if effort.is_spent() {
            EXAMINED_BYTES_MAX
        } else {
            decoded.as_ref().map_or(0, |it| it.size_bytes())
        };
        Ok(decoded)
    }

    /// Returns the first bytes of the next batch.
    fn read(&mut self, len: usize) -> Result<&[u8], ErrorCode> {
        let plan = &self.run.plan;
        if self.buffer.len() < len {
            let ahead = if self.last_size_bytes <= SMALL_BATCH_BYTES_MAX { CHUNK_BYTES } else { 0 };
            let mut part =
                ReadPlan { part: plan.part.clone(), size_bytes: plan.size_bytes, ..ReadPlan::default() };
            part.narrow(
                self.position..plan.size_bytes.min(self.position + len.max(ahead)),
                self.run.offsets.start,
            );
            self.buffer = part.to_bytes().map_err(|_| ErrorCode::KafkaStorageError)?;
        }
        self.buffer.get(..len).ok_or(ErrorCode::CorruptMessage)
    }
}
