//! The record accumulator: the batches of a partition that have not been sent yet.
//!
//! Records are encoded once, into the buffer from which they are sent. This module owns neither memory accounting nor
//! time: the caller supplies buffers, and dropping them releases them.

use std::collections::VecDeque;
use std::sync::Arc;

use ottla_model::Millis;
use ottla_record::{Codec, encode_record};

use super::delivery::{Decider, Delivery};
use crate::record::Record;

/// A batch that collects records.
#[derive(Debug)]
pub struct OpenBatch<B> {
    pub buffer: B,
    pub records: u32,
    pub base_timestamp: Millis,
    pub max_timestamp: Millis,
    /// On the producer's clock.
    pub created_ms: u64,
    /// Flushes of this epoch and later wait for the batch.
    pub flush_epoch: u64,
    pub decider: Decider,
    /// The codec of the buffer's contents; none while records are being appended.
    pub codec: Codec,
    /// The batch is full when it would grow beyond this.
    limit_bytes: usize,
}

/// A buffer that batches are written to.
pub trait BatchBuffer {
    fn bytes(&mut self) -> &mut Vec<u8>;
    fn size_bytes(&self) -> usize;
}

impl<B: BatchBuffer> OpenBatch<B> {
    pub fn new(
        buffer: B,
        timestamp: Millis,
        created_ms: u64,
        flush_epoch: u64,
        decider: Decider,
        limit_bytes: usize,
    ) -> Self {
        Self {
            buffer,
            records: 0,
            base_timestamp: timestamp,
            max_timestamp: timestamp,
            created_ms,
            flush_epoch,
            decider,
            codec: Codec::None,
            limit_bytes,
        }
    }

    fn has_room(&self, bytes: usize) -> bool {
        self.records == 0 || self.buffer.size_bytes() + bytes <= self.limit_bytes
    }

    fn append(&mut self, record: &Record<'_>, timestamp: Millis) {
        let headers = record.headers.iter().map(|header| (header.key.as_bytes(), header.value));
        encode_record(
            self.buffer.bytes(),
            0,
            timestamp - self.base_timestamp,
            self.records as i32,
            record.key,
            record.value,
            headers,
        );
        self.records += 1;
        self.max_timestamp = self.max_timestamp.max(timestamp);
    }
}

/// The unsent batches of a partition: full ones, and at most one open one.
#[derive(Debug)]
pub struct PartitionQueue<B> {
    full: VecDeque<Full<B>>,
    open: Option<OpenBatch<B>>,
    next_place: u64,
    /// Bytes received as the sticky partition since it was last chosen.
    pub sticky_bytes: usize,
    /// The sender has this partition on its list.
    pub listed: bool,
}

#[derive(Debug)]
enum Full<B> {
    Here(OpenBatch<B>),
    /// Lent to the thread that compresses it. It returns to this place, and no later batch is sent before it.
    Lent {
        place: Place,
        created_ms: u64,
    },
}

impl<B> Full<B> {
    fn created_ms(&self) -> u64 {
        match self {
            Self::Here(batch) => batch.created_ms,
            Self::Lent { created_ms, .. } => *created_ms,
        }
    }
}

/// Where a batch that was lent belongs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Place(u64);

impl<B> Default for PartitionQueue<B> {
    fn default() -> Self {
        Self { full: VecDeque::new(), open: None, next_place: 0, sticky_bytes: 0, listed: false }
    }
}

impl<B: BatchBuffer> PartitionQueue<B> {
    /// Appends a record of at most `bytes` to the open batch and returns its index there. Returns `None` if there is no
    /// open batch or it has no space; in the latter case the batch is sealed.
    pub fn append(
        &mut self,
        record: &Record<'_>,
        timestamp: Millis,
        bytes: usize,
    ) -> Option<(Arc<Delivery>, u32)> {
        match &mut self.open {
            Some(open) if open.has_room(bytes) => {
                open.append(record, timestamp);
                Some((Arc::clone(open.decider.delivery()), open.records - 1))
            }
            _ => {
                self.seal();
                None
            }
        }
    }

    /// Opens a batch with a first record.
    pub fn open_with(&mut self, mut batch: OpenBatch<B>, record: &Record<'_>, timestamp: Millis) {
        self.seal();
        batch.append(record, timestamp);
        self.open = Some(batch);
    }

    fn seal(&mut self) {
        self.full.extend(self.open.take().map(Full::Here));
    }

    /// Lends out the most recently sealed batch, if uncompressed, so that it can be compressed without the lock. The
    /// caller must call [`Self::give_back`].
    ///
    /// The next batch to be sent is never lent: the sender is then keeping up and compresses it itself.
    pub fn lend(&mut self) -> Option<(Place, OpenBatch<B>)> {
        if self.full.len() < 2 {
            return None;
        }
        let last = self.full.back_mut()?;
        if !matches!(last, Full::Here(batch) if batch.codec == Codec::None) {
            return None;
        }
        let place = Place(self.next_place);
        self.next_place += 1;
        let created_ms = last.created_ms();
        match std::mem::replace(last, Full::Lent { place, created_ms }) {
            Full::Here(batch) => Some((place, batch)),
            Full::Lent { .. } => None,
        }
    }

    /// Returns a lent batch to its place, and reports whether it is the next to be sent. Fails if the queue was cleared
    /// meanwhile.
    pub fn give_back(&mut self, place: Place, batch: OpenBatch<B>) -> Result<bool, OpenBatch<B>> {
        let is_its = |full: &Full<B>| matches!(full, Full::Lent { place: lent, .. } if *lent == place);
        let Some(at) = self.full.iter().position(is_its) else { return Err(batch) };
        self.full[at] = Full::Here(batch);
        Ok(at == 0)
    }

    /// Removes all batches; lent ones are rejected when they return. Drop the result outside the lock, because that
    /// runs callbacks.
    pub fn give_up(&mut self) -> Vec<OpenBatch<B>> {
        let here = |full| match full {
            Full::Here(batch) => Some(batch),
            Full::Lent { .. } => None,
        };
        self.full.drain(..).filter_map(here).chain(self.open.take()).collect()
    }

    /// Counts bytes received as the sticky partition. Returns whether they fill a batch, so that it is time to switch.
    pub fn takes_turn(&mut self, bytes: usize, batch_bytes: usize) -> bool {
        self.sticky_bytes += bytes;
        let turns = self.sticky_bytes >= batch_bytes;
        if turns {
            self.sticky_bytes = 0;
        }
        turns
    }

    /// Batches that wait.
    pub fn batches(&self) -> usize {
        self.full.len() + usize::from(self.open.is_some())
    }

    pub fn has_full(&self) -> bool {
        !self.full.is_empty()
    }

    /// When the oldest batch was opened, lent or not.
    pub fn first_created_ms(&self) -> Option<u64> {
        let open = || self.open.as_ref().map(|open| open.created_ms);
        self.full.front().map(Full::created_ms).or_else(open)
    }

    /// When the batch that became full last was opened.
    pub fn last_full_created_ms(&self) -> Option<u64> {
        self.full.back().map(Full::created_ms)
    }

    /// The oldest batch, unless that is lent.
    pub fn first(&self) -> Option<&OpenBatch<B>> {
        match self.full.front() {
            Some(Full::Here(batch)) => Some(batch),
            Some(Full::Lent { .. }) => None,
            None => self.open.as_ref(),
        }
    }

    /// Takes the oldest batch, full or not, unless it is lent.
    pub fn pop(&mut self) -> Option<OpenBatch<B>> {
        match self.full.pop_front() {
            Some(Full::Here(batch)) => Some(batch),
            Some(lent) => {
                self.full.push_front(lent);
                None
            }
            None => self.open.take(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Poll, Waker};

    use super::*;
    use crate::error::Error;

    impl BatchBuffer for Vec<u8> {
        fn bytes(&mut self) -> &mut Vec<u8> {
            self
        }
        fn size_bytes(&self) -> usize {
            self.len()
        }
    }

    fn batch() -> OpenBatch<Vec<u8>> {
        OpenBatch::new(Vec::new(), Millis(5), 0, 0, Decider::new("t".into(), 0), 100)
    }

    #[test]
    fn batches_fill_up_and_leave_in_order() {
        let mut queue = PartitionQueue::default();
        let record = Record::to("t").value(&[7; 40]);
        assert!(queue.append(&record, Millis(5), 60).is_none());
        queue.open_with(batch(), &record, Millis(5));
        assert_eq!((queue.batches(), queue.has_full()), (1, false));
        assert_eq!(queue.append(&record, Millis(3), 50).unwrap().1, 1);
        assert!(queue.append(&record, Millis(9), 50).is_none());
        queue.open_with(batch(), &record, Millis(9));
        assert_eq!((queue.batches(), queue.has_full()), (2, true));
        let first = queue.pop().unwrap();
        assert_eq!((first.records, first.max_timestamp), (2, Millis(5)));
        assert_eq!(queue.pop().unwrap().records, 1);
        assert!(queue.pop().is_none());
    }

    #[test]
    fn a_lent_batch_keeps_its_place() {
        let mut queue = PartitionQueue::default();
        let record = Record::to("t").value(&[7; 40]);
        assert!(queue.lend().is_none());
        for timestamp in 1..=3 {
            queue.open_with(batch(), &record, Millis(timestamp));
        }
        let (place, mut second) = queue.lend().unwrap();
        assert_eq!(second.max_timestamp, Millis(5));
        assert!(queue.lend().is_none());
        let max_timestamp =
            |queue: &mut PartitionQueue<Vec<u8>>| queue.pop().map(|batch| batch.max_timestamp.0);
        second.max_timestamp = Millis(20);
        queue.open_with(batch(), &record, Millis(4));
        let (later, third) = queue.lend().unwrap();
        assert!(!queue.give_back(later, third).unwrap());
        assert_eq!((queue.batches(), max_timestamp(&mut queue)), (4, Some(5)));
        // No batch overtakes the one that is still lent.
        assert!(queue.first().is_none() && queue.has_full());
        assert_eq!((queue.batches(), max_timestamp(&mut queue)), (3, None));
        second.codec = Codec::Lz4;
        assert!(queue.give_back(place, second).unwrap());
        assert_eq!(queue.first().map(|first| first.codec), Some(Codec::Lz4));
        assert_eq!(max_timestamp(&mut queue), Some(20));
        assert_eq!((max_timestamp(&mut queue), max_timestamp(&mut queue)), (Some(5), Some(5)));
        assert!(max_timestamp(&mut queue).is_none());
    }

    #[test]
    fn lent_batch_is_rejected_after_the_queue_is_cleared() {
        let mut queue = PartitionQueue::default();
        let record = Record::to("t").value(&[7; 40]);
        for timestamp in 1..=3 {
            queue.open_with(batch(), &record, Millis(timestamp));
        }
        let (place, lent) = queue.lend().unwrap();
        let delivery = Arc::clone(lent.decider.delivery());
        queue.give_up();
        assert!(queue.give_back(place, lent).is_err());
        assert_eq!((queue.batches(), queue.has_full()), (0, false));
        assert_eq!(delivery.poll(0, &mut 0, Waker::noop()), Poll::Ready(Err(Error::Closed)));
    }

    #[test]
    fn a_record_larger_than_a_batch_goes_alone() {
        let mut queue = PartitionQueue::default();
        let record = Record::to("t").value(&[7; 400]);
        queue.open_with(batch(), &record, Millis(5));
        assert!(queue.append(&record, Millis(5), 420).is_none());
        assert_eq!(queue.pop().unwrap().records, 1);
    }
}
