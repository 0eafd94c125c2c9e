//! Fetched records and errors that the application has not received yet.
//!
//! Batches remain slices of the received frames until the application polls them. A batch is then verified (unless that
//! was done ahead), decompressed once, and returned whole or, at `max.poll.records`, in parts that share its buffer.
//! Control batches and batches of aborted transactions are skipped. The position still advances past them, and past
//! offsets removed by compaction.

mod encoded;

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use ottla_model::{LeaderEpoch, Millis, Offset, TopicPartition};
use ottla_protocol::api::fetch::AbortedTransaction;
use ottla_record::control::{EndTxnMarker, TransactionResult};
use ottla_record::legacy::LegacyEntry;
use ottla_record::{Batch, BatchError, BatchHeader, Codec, RecordView, TimestampType, compression};

pub use self::encoded::EncodedBatch;
use super::buffers::Buffers;
use crate::error::{Error, Result};
use crate::position::Position;

/// Consecutive records of one partition: all or part of a fetched batch, decompressed. Clones share the buffer.
#[derive(Clone, Debug)]
pub struct RecordBatch {
    partition: TopicPartition,
    header: BatchHeader,
    data: Bytes,
    /// Where in `data` the first record begins.
    start: usize,
    /// How many records from there on.
    count: usize,
    next: Position,
    delivery_count: Option<i16>,
}

/// A consumed record that borrows its data from a [`RecordBatch`].
#[derive(Clone, Copy, Debug)]
pub struct RecordRef<'a> {
    batch: &'a RecordBatch,
    view: RecordView<'a>,
}

impl RecordBatch {
    /// Checks the decompressed records of a batch, and returns those from the offset `from` on.
    fn parse(
        partition: &TopicPartition,
        header: BatchHeader,
        data: Bytes,
        from: Offset,
    ) -> Result<Self, BatchError> {
        let (mut at, mut start, mut skipped) = (0, 0, 0);
        for index in 0..header.record_count {
            let record =
                RecordView::read(&data, &mut at).map_err(|reason| BatchError::Record { index, reason })?;
            if header.base_offset + i64::from(record.offset_delta) < from {
                start = at;
                skipped = index + 1;
            }
        }
        if at != data.len() {
            let reason = "Incorrect declared batch size, records still remaining in file";
            return Err(BatchError::Record { index: header.record_count, reason });
        }
        let count = (header.record_count - skipped).max(0) as usize;
        let next = Position { offset: header.next_offset(), epoch: header.leader_epoch };
        Ok(Self { partition: partition.clone(), header, data, start, count, next, delivery_count: None })
    }

    /// Returns the topic and partition of the records.
    pub fn partition(&self) -> &TopicPartition {
        &self.partition
    }

    /// Returns the number of records.
    pub fn len(&self) -> usize {
        self.count
    }

    /// Returns whether the batch has no records. A batch returned by a poll has at least one.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Returns the decompressed size of the fetched batch, all of which these records keep in memory.
    pub fn buffer_bytes(&self) -> usize {
        self.data.len()
    }

    /// Returns an iterator over the records. It decodes only their lengths and copies no data.
    pub fn iter(&self) -> RecordRefs<'_> {
        RecordRefs { batch: self, at: self.start, left: self.count }
    }

    /// Returns the position after the last record, which is the offset to commit for this batch.
    pub fn next_position(&self) -> Position {
        self.next
    }

    /// Returns the offset of the first record, or `None` if the batch is empty.
    pub(crate) fn first_offset(&self) -> Option<Offset> {
        self.iter().next().map(|record| record.offset())
    }

    /// Removes and returns the first records, up to `max` and for as long as their offsets are consecutive.
    pub(crate) fn split_consecutive(&mut self, max: usize) -> Self {
        let (mut part, mut records) = (self.clone(), self.iter());
        let first = self.first_offset().unwrap_or(self.next.offset);
        // A batch without gaps that is taken as a whole needs no scan.
        let is_whole = self.count <= max && first + self.count as i64 == self.next.offset;
        let (mut count, mut start) = if is_whole { (self.count, self.data.len()) } else { (0, self.start) };
        while !is_whole
            && count < max
            && records.next().is_some_and(|record| record.offset() == first + count as i64)
        {
            (count, start) = (count + 1, records.at);
        }
        (part.count, part.next.offset) = (count, first + count as i64);
        (self.count, self.start) = (self.count - count, start);
        part
    }

    /// Sets the delivery count of records that were acquired in a share group.
    pub(crate) fn delivered(self, delivery_count: i16) -> Self {
        Self { delivery_count: Some(delivery_count), ..self }
    }
}

impl<'a> IntoIterator for &'a RecordBatch {
    type Item = RecordRef<'a>;
    type IntoIter = RecordRefs<'a>;

    fn into_iter(self) -> RecordRefs<'a> {
        self.iter()
    }
}

/// An iterator over the records of a [`RecordBatch`].
#[derive(Clone, Debug)]
pub struct RecordRefs<'a> {
    batch: &'a RecordBatch,
    at: usize,
    left: usize,
}

impl<'a> Iterator for RecordRefs<'a> {
    type Item = RecordRef<'a>;

    #[inline(always)]
    fn next(&mut self) -> Option<RecordRef<'a>> {
        self.left = self.left.checked_sub(1)?;
        // All of them were read once when the batch was made.
        let view = RecordView::read(&self.batch.data, &mut self.at).ok()?;
        Some(RecordRef { batch: self.batch, view })
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.left, Some(self.left))
    }
}

impl ExactSizeIterator for RecordRefs<'_> {}

impl<'a> RecordRef<'a> {
    /// Returns the topic name.
    pub fn topic(&self) -> &'a str {
        &self.batch.partition.topic
    }

    /// Returns the partition number.
    pub fn partition(&self) -> i32 {
        self.batch.partition.partition
    }

    /// Returns the topic and partition, in the form that seeks and commits take.
    pub fn topic_partition(&self) -> &'a TopicPartition {
        &self.batch.partition
    }

    /// Returns the record's offset. Offsets increase, but compaction and transactions leave gaps.
    pub fn offset(&self) -> Offset {
        self.batch.header.base_offset + i64::from(self.view.offset_delta)
    }

    /// Returns the creation or log append time in milliseconds since the Unix epoch; see [`Self::timestamp_type`].
    pub fn timestamp(&self) -> Millis {
        match self.timestamp_type() {
            TimestampType::LogAppendTime => self.batch.header.max_timestamp,
            TimestampType::CreateTime => self.batch.header.base_timestamp + self.view.timestamp_delta,
        }
    }

    /// Returns whether [`Self::timestamp`] was set by the producer or by the broker.
    pub fn timestamp_type(&self) -> TimestampType {
        self.batch.header.timestamp_type()
    }

    /// Returns the epoch of the leader that appended the record.
    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.batch.header.leader_epoch
    }

    /// Returns how often a share group has delivered the record, starting at 1 for the first delivery. Returns `None`
    /// for a record that does not come from a [`ShareConsumer`](crate::ShareConsumer).
    pub fn delivery_count(&self) -> Option<i16> {
        self.batch.delivery_count
    }

    /// Returns the key. `None` (null) is distinct from an empty key.
    pub fn key(&self) -> Option<&'a [u8]> {
        self.view.key
    }

    /// Returns the value, or `None` for a tombstone.
    pub fn value(&self) -> Option<&'a [u8]> {
        self.view.value
    }

    /// Returns the keys and values of the headers, in order. Keys are UTF-8 by convention.
    pub fn headers(&self) -> impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)> + use<'a> {
        self.view.headers()
    }

    /// Returns an owned record that shares the batch's buffer without copying it.
    ///
    /// The record keeps the whole buffer alive. To keep data for a long time, copy it instead.
    pub fn to_shared(&self) -> ConsumerRecord {
        let share = |bytes: &[u8]| self.batch.data.slice_ref(bytes);
        ConsumerRecord {
            topic: self.batch.partition.topic.clone(),
            partition: self.partition(),
            offset: self.offset(),
            timestamp: self.timestamp(),
            timestamp_type: self.timestamp_type(),
            leader_epoch: self.leader_epoch(),
            key: self.key().map(share),
            value: self.value().map(share),
            headers: self.headers().map(|(key, value)| (share(key), value.map(share))).collect(),
        }
    }
}

/// An owned consumed record. Its key, value and headers share a fetch buffer; see [`RecordRef::to_shared`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConsumerRecord {
    /// The topic name.
    pub topic: Arc<str>,
    /// The partition number.
    pub partition: i32,
    /// The record's offset.
    pub offset: Offset,
    /// The creation or log append time, in milliseconds since the Unix epoch.
    pub timestamp: Millis,
    /// Whether `timestamp` was set by the producer or by the broker.
    pub timestamp_type: TimestampType,
    /// The epoch of the leader that appended the record.
    pub leader_epoch: LeaderEpoch,
    /// The key, or `None` if it is null.
    pub key: Option<Bytes>,
    /// The value, or `None` for a tombstone.
    pub value: Option<Bytes>,
    /// The keys and values of the headers, in order.
    pub headers: Vec<(Bytes, Option<Bytes>)>,
}

/// One partition's data from a fetch response, or an error instead.
#[derive(Debug)]
pub struct Fetched {
    pub partition: TopicPartition,
    /// The run of the partition for which it was fetched.
    pub run: u64,
    /// The room that it takes in a [`FetchBuffer`].
    bytes: usize,
    /// Batches that nothing was taken of.
    rest: Bytes,
    error: Option<Error>,
    /// The offset of the next record to return. Earlier records in a batch are skipped.
    from: Offset,
    epoch: LeaderEpoch,
    /// `None`: read uncommitted, everything is visible.
    aborted: Option<VecDeque<AbortedTransaction>>,
    aborted_producers: BTreeSet<i64>,
    /// Whether batches are checked as they are taken; see [`Self::check_ahead`].
    check_crcs: Arc<AtomicBool>,
    open: Option<RecordBatch>,
    /// What batches are decompressed into.
    buffers: Arc<Buffers>,
}

impl Fetched {
    /// Wraps `records` as received for a fetch at offset `from`. `aborted` is the list from a read-committed fetch.
    pub fn new(
        partition: TopicPartition,
        run: u64,
        from: Offset,
        records: Bytes,
        aborted: Option<Vec<AbortedTransaction>>,
        check_crcs: bool,
    ) -> Self {
        let aborted = aborted.map(|mut aborted| {
            aborted.sort_by_key(|aborted| aborted.first_offset);
            aborted.into()
        });
        Self {
            partition,
            run,
            bytes: records.len(),
            rest: records,
            error: None,
            from,
            epoch: LeaderEpoch::NONE,
            aborted,
            aborted_producers: BTreeSet::new(),
            check_crcs: Arc::new(AtomicBool::new(check_crcs)),
            open: None,
            buffers: Arc::default(),
        }
    }

    /// Creates an entry that returns an error to the application instead of records.
    pub fn failed(partition: TopicPartition, run: u64, error: Error) -> Self {
        let nothing = Self::new(partition, run, Offset::NONE, Bytes::new(), None, false);
        Self { error: Some(error), ..nothing }
    }

    /// Returns the error, if this entry has one instead of records.
    pub fn error(&self) -> Option<&Error> {
        self.error.as_ref()
    }

    /// Returns the offset after the last complete batch of `records`, or `None` if there is none. Reads only batch
    /// headers. Fails if the data does not start with a valid batch.
    pub fn end_of(records: &Bytes) -> Result<Option<Offset>, BatchError> {
        let (mut rest, mut end) = (records.clone(), None);
        loop {
            match split_first(&rest) {
                Ok(Some((batch, behind))) => (rest, end) = (behind, Some(batch.header.next_offset())),
                Err(error) if end.is_none() => return Err(error),
                Ok(None) | Err(_) => return Ok(end),
            }
        }
    }

    /// Returns a closure that verifies the checksums on another thread, so that [`Self::take`] can skip them if all
    /// match. It may run at any time or never: `take` detects a corrupt batch either way.
    pub fn check_ahead(&self) -> impl FnOnce() + use<> {
        let (mut rest, is_needed) = (self.rest.clone(), Arc::clone(&self.check_crcs));
        move || {
            while is_needed.load(Ordering::Relaxed) {
                match Batch::split_first(&rest) {
                    Ok(Some((batch, behind))) if batch.verify_crc().is_ok() => rest = behind,
                    Ok(None) => is_needed.store(false, Ordering::Relaxed),
                    _ => return,
                }
            }
        }
    }

    /// Returns up to `max` (not zero) records, or `None` at the end. [`Self::position`] then gives the position after
    /// any trailing skipped batches. After an error, every further call returns the same error.
    pub fn take(&mut self, max: usize) -> Result<Option<RecordBatch>> {
        match &self.error {
            Some(error) => Err(error.clone()),
            None => self.next(max).map_err(|error| malformed(&self.partition, self.from, &error)),
        }
    }

    /// Returns the next batch like [`Self::take`], but whole and without decompressing it.
    pub fn take_encoded(&mut self) -> Result<Option<EncodedBatch>> {
        match &self.error {
            Some(error) => Err(error.clone()),
            None => self.next_encoded().map_err(|error| malformed(&self.partition, self.from, &error)),
        }
    }

    fn next_encoded(&mut self) -> Result<Option<EncodedBatch>, BatchError> {
        let (header, codec, payload) = match self.open.take() {
            Some(open) => (open.header, Codec::None, open.data),
            None => {
                let Some((batch, rest)) = self.next_visible()? else { return Ok(None) };
                let codec = batch.header.codec()?;
                self.rest = rest;
                (batch.header, codec, batch.payload())
            }
        };
        let batch =
            EncodedBatch { partition: self.partition.clone(), header, codec, payload, from: self.from };
        self.advance_past(&header);
        Ok(Some(batch))
    }

    fn next(&mut self, max: usize) -> Result<Option<RecordBatch>, BatchError> {
        loop {
            if let Some(open) = &mut self.open {
                let mut part = open.clone();
                if open.count <= max {
                    self.open = None;
                } else {
                    part.count = max;
                    let mut at = open.start;
                    for _ in 0..max {
                        RecordView::read(&open.data, &mut at)
                            .map_err(|reason| BatchError::Record { index: 0, reason })?;
                    }
                    open.start = at;
                    open.count -= max;
                    let first = open.iter().next().map_or(open.next.offset, |record| record.offset());
                    part.next.offset = first;
                }
                self.from = part.next.offset;
                self.epoch = part.next.epoch;
                return Ok(Some(part));
            }
            let Some((batch, rest)) = self.next_visible()? else { return Ok(None) };
            let records = RecordBatch::parse(&self.partition, batch.header, self.data(&batch)?, self.from)?;
            self.rest = rest;
            match records.is_empty() {
                true => self.advance_past(&batch.header),
                false => self.open = Some(records),
            }
        }
    }

    /// Skips the batches that the application does not see. Returns the next one and the bytes after it, but leaves it
    /// in `rest`, so that an error in its records is repeated.
    #[inline]
    fn next_visible(&mut self) -> Result<Option<(Batch, Bytes)>, BatchError> {
        while let Some((batch, rest)) = split_first(&self.rest)? {
            if self.check_crcs.load(Ordering::Relaxed) {
                batch.verify_crc()?;
            }
            if self.is_visible(&batch)? {
                return Ok(Some((batch, rest)));
            }
            self.rest = rest;
            self.advance_past(&batch.header);
        }
        Ok(None)
    }

    fn advance_past(&mut self, header: &BatchHeader) {
        self.from = self.from.max(header.next_offset());
        self.epoch = header.leader_epoch;
    }

    /// Skips the batch for which [`Self::take`] failed. Returns the offset after it, or `None` if that is unreadable.
    pub fn skip_batch(&mut self) -> Option<Offset> {
        let (batch, rest) = split_first(&std::mem::take(&mut self.rest)).ok()??;
        self.rest = rest;
        Some(batch.header.next_offset())
    }

    /// Decompresses into the buffers of this pool.
    pub fn use_buffers(&mut self, buffers: &Arc<Buffers>) {
        self.buffers = Arc::clone(buffers);
    }

    /// Where the application is after everything that was taken.
    pub fn position(&self) -> Position {
        Position { offset: self.from, epoch: self.epoch }
    }

    /// Returns whether a batch reaches the position, and is neither a control batch nor aborted.
    fn is_visible(&mut self, batch: &Batch) -> Result<bool, BatchError> {
        let header = batch.header;
        if header.last_offset() < self.from {
            return Ok(false);
        }
        if let Some(aborted) = &mut self.aborted {
            while let Some(next) = aborted.pop_front_if(|next| next.first_offset <= header.last_offset().0) {
                self.aborted_producers.insert(next.producer_id);
            }
            if header.is_control() {
                if is_abort(batch)? {
                    self.aborted_producers.remove(&header.producer_id.0);
                }
            } else if header.is_transactional() && self.aborted_producers.contains(&header.producer_id.0) {
                return Ok(false);
            }
        }
        Ok(!header.is_control())
    }

    /// The records' bytes: a slice of the frame, or decompressed.
    fn data(&self, batch: &Batch) -> Result<Bytes, BatchError> {
        match batch.header.codec()? {
            Codec::None => Ok(batch.payload()),
            codec => self.buffers.fill(|buffer| {
                let bytes_max = Batch::MAX_DECOMPRESSED_BYTES;
                compression::decompress_into(codec, &batch.payload(), buffer, bytes_max)
            }),
        }
    }
}

fn malformed(partition: &TopicPartition, offset: Offset, error: &BatchError) -> Error {
    Error::Malformed {
        node: partition.to_string().into(),
        reason: format!("offset {offset}: {error}").into(),
    }
}

/// Splits off the first batch, or returns `None` if it is incomplete. A message in a format before Kafka 0.11 is
/// verified and converted to a batch.
fn split_first(bytes: &Bytes) -> Result<Option<(Batch, Bytes)>, BatchError> {
    match Batch::split_first(bytes) {
        Err(BatchError::Magic(0 | 1)) => {
            let Some((entry, rest)) = LegacyEntry::split_first(bytes)? else { return Ok(None) };
            entry.verify_crc()?;
            Ok(Some((entry.to_batch(Batch::MAX_DECOMPRESSED_BYTES)?, rest)))
        }
        split => split,
    }
}

fn is_abort(batch: &Batch) -> Result<bool, BatchError> {
    let Some(record) = batch.records()?.next().transpose()? else { return Ok(false) };
    let marker = EndTxnMarker::parse(&record.key.unwrap_or_default(), &record.value.unwrap_or_default());
    Ok(marker.is_some_and(|marker| marker.result == TransactionResult::Abort))
}

/// Fetched data in arrival order. The fetchers enforce the size limits.
#[derive(Debug, Default)]
pub struct FetchBuffer {
    queue: VecDeque<Fetched>,
    buffers: Arc<Buffers>,
    /// Whether the application has found the queue empty, and nothing has arrived since.
    is_awaited: bool,
}

impl FetchBuffer {
    /// Appends fetched data. Data that the application is already waiting for is not counted against the limits.
    /// Otherwise the next request would be sent only after the application had woken up and woken the fetcher.
    pub fn push(&mut self, mut fetched: Fetched) {
        if std::mem::take(&mut self.is_awaited) {
            fetched.bytes = 0;
        }
        fetched.use_buffers(&self.buffers);
        self.queue.push_back(fetched);
    }

    /// Bytes as received that wait, of the partitions that `counts` accepts.
    pub fn size_of(&self, counts: impl Fn(&TopicPartition) -> bool) -> usize {
        self.queue.iter().filter(|fetched| counts(&fetched.partition)).map(|fetched| fetched.bytes).sum()
    }

    /// Drops what `keep` does not want any more.
    pub fn retain(&mut self, keep: impl FnMut(&Fetched) -> bool) {
        self.queue.retain(keep);
    }

    /// Removes and returns the first entry that `wanted` accepts.
    pub fn take_first(&mut self, wanted: impl Fn(&Fetched) -> bool) -> Option<Fetched> {
        self.is_awaited = self.queue.is_empty();
        let index = self.queue.iter().position(wanted)?;
        self.queue.remove(index)
    }

    /// Puts back what was taken and not used up.
    pub fn push_front(&mut self, fetched: Fetched) {
        self.queue.push_front(fetched);
    }
}

#[cfg(test)]
mod tests;
