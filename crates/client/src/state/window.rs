//! The in-flight batches of a partition with their sequence numbers, in order, until each is acknowledged or fails.
//! This is what keeps retries from duplicating or reordering records.
//!
//! The rules match Apache Kafka's observable behaviour (KIP-98, KIP-360):
//! - Batches get consecutive sequence numbers when first sent, and keep them on retries.
//! - While a batch awaits a retry, only the oldest in-flight batch may be sent, and no new one.
//! - An out-of-order error for any batch but the oldest only makes it wait for its turn. For the oldest, it means that
//!   the broker lacks the preceding batch, so no later batch was appended either: the partition continues in the next
//!   epoch from sequence 0.
//! - A sequence number is never reused within an epoch, even if the broker permanently rejected its batch. The next
//!   batch is then out of order.
//! - A log that does not know the producer accepts any first sequence number. The first batch is therefore sent alone,
//!   so that no later batch can be appended before it.
//! - A transactional producer gets its epochs from the coordinator, between transactions. A batch that would need a new
//!   epoch fails instead. If the next transaction has the same epoch, it reuses numbers that were certainly rejected.

use std::collections::VecDeque;

use ottla_model::{ErrorCode, ProducerEpoch, ProducerId, Uuid};
use ottla_record::last_sequence;

/// The maximum number of in-flight batches per partition. A broker remembers the last five to detect duplicates.
pub const WINDOW_MAX: usize = 5;

/// A batch that has been sent at least once.
#[derive(Debug)]
pub struct Slot<B> {
    pub id: u64,
    pub batch: B,
    pub records: u32,
    /// -1 without idempotence.
    pub base_sequence: i32,
    pub attempts: u32,
    /// How many batches of the partition were sent before it.
    ordinal: u64,
    status: Status,
    /// Whether it was renumbered after it was sent. Errors about the old numbers then no longer apply.
    renumbered: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Status {
    Sent,
    /// To be sent again, not before this time.
    Waiting {
        at_ms: u64,
    },
}

/// The next step after a batch has failed.
#[derive(Debug, PartialEq)]
pub enum Verdict<B> {
    /// It will be sent again.
    Retry,
    /// It was appended by an earlier attempt.
    Duplicate(B),
    /// It must be split, and the parts passed to [`Window::replace`].
    Split,
    /// It is lost.
    Failed(B),
    /// The response is for a batch that has already expired or failed.
    Unknown,
}

/// The relation of a partition to its producer's current transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Participation {
    NotTransactional,
    /// The partition is not in the transaction yet, so no new batch is sent.
    Held,
    Joined,
}

/// The in-flight batches of a partition.
#[derive(Debug)]
pub struct Window<B> {
    slots: VecDeque<Slot<B>>,
    producer: Option<(ProducerId, ProducerEpoch)>,
    /// The topic, which is another one when it was deleted and created again.
    topic: Uuid,
    /// Whether the log has taken a batch of this producer.
    known: bool,
    participation: Participation,
    /// The lowest sequence number that the broker has certainly rejected in the current transaction.
    rejected_sequence: Option<i32>,
    next_sequence: i32,
    next_ordinal: u64,
    next_id: u64,
}

impl<B> Default for Window<B> {
    fn default() -> Self {
        Self {
            slots: VecDeque::new(),
            producer: None,
            topic: Uuid::ZERO,
            known: false,
            participation: Participation::NotTransactional,
            rejected_sequence: None,
            next_sequence: 0,
            next_ordinal: 0,
            next_id: 0,
        }
    }
}

impl<B> Window<B> {
    pub fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// The producer under which batches are sent, `None` without idempotence.
    pub fn producer(&self) -> Option<(ProducerId, ProducerEpoch)> {
        self.producer
    }

    /// The producer id for batches from now on, where none is known yet.
    pub fn set_producer(&mut self, producer: (ProducerId, ProducerEpoch)) {
        self.producer.get_or_insert(producer);
    }

    /// Holds back new batches until the partition [joins](Self::join) the current transaction.
    pub fn hold(&mut self) {
        self.participation = Participation::Held;
    }

    /// Lets the batches of a new transaction be sent. Those of the previous one must have completed.
    pub fn join(&mut self, producer: (ProducerId, ProducerEpoch)) {
        assert!(self.slots.is_empty(), "a transaction has ended with batches in flight");
        let rejected = self.rejected_sequence.take();
        let continues = self.producer == Some(producer);
        self.next_sequence = if continues { rejected.unwrap_or(self.next_sequence) } else { 0 };
        self.known &= self.producer.is_some_and(|(id, _)| id == producer.0);
        (self.producer, self.participation) = (Some(producer), Participation::Joined);
    }

    /// The topic that the next batches go to.
    pub fn set_topic(&mut self, topic: Uuid) {
        self.known &= self.topic == topic;
        self.topic = topic;
    }

    fn is_retrying(&self) -> bool {
        self.slots.iter().any(|slot| slot.status != Status::Sent)
    }

    /// Returns whether a new batch may be sent. Counts from the oldest in-flight batch, including later ones that were
    /// acknowledged: after five more appends the broker no longer recognizes a duplicate of the oldest.
    pub fn takes_new(&self, in_flight_max: usize) -> bool {
        let since_oldest = self.slots.front().map_or(0, |oldest| self.next_ordinal - oldest.ordinal);
        let alone = self.producer.is_some() && !self.known;
        let limit = if alone { 1 } else { in_flight_max.min(WINDOW_MAX) };
        since_oldest < limit as u64 && !self.is_retrying() && self.participation != Participation::Held
    }

    /// When the oldest batch is to be sent again.
    pub fn retry_at(&self) -> Option<u64> {
        match self.slots.front()?.status {
            Status::Waiting { at_ms } => Some(at_ms),
            Status::Sent => None,
        }
    }

    /// Nothing has to wait any longer to be sent again.
    pub fn skip_backoff(&mut self, now_ms: u64) {
        for slot in &mut self.slots {
            if let Status::Waiting { at_ms } = &mut slot.status {
                *at_ms = now_ms.min(*at_ms);
            }
        }
    }

    /// Adds a new batch and returns its slot for sending.
    pub fn send_new(&mut self, batch: B, records: u32) -> &mut Slot<B> {
        let base_sequence = if self.producer.is_some() { self.next_sequence } else { -1 };
        self.next_sequence = sequence_after(self.next_sequence, records);
        let id = self.take_id();
        let (status, ordinal) = (Status::Sent, self.next_ordinal);
        self.next_ordinal += 1;
        self.slots.push_back(Slot {
            id,
            batch,
            records,
            base_sequence,
            attempts: 1,
            ordinal,
            status,
            renumbered: false,
        });
        let last = self.slots.len() - 1;
        &mut self.slots[last]
    }

    fn take_id(&mut self) -> u64 {
        self.next_id += 1;
        self.next_id
    }

    /// The oldest batch, to be sent again, if its time has come.
    pub fn send_again(&mut self, now_ms: u64) -> Option<&mut Slot<B>> {
        let slot = self.slots.front_mut()?;
        match slot.status {
            Status::Waiting { at_ms } if at_ms <= now_ms => {
                slot.status = Status::Sent;
                slot.attempts += 1;
                slot.renumbered = false;
                Some(slot)
            }
            _ => None,
        }
    }

    /// The batch that [`Self::send_again`] would give.
    pub fn oldest(&self) -> Option<&Slot<B>> {
        self.slots.front()
    }

    /// Returns an in-flight batch.
    pub fn slot(&self, id: u64) -> Option<&Slot<B>> {
        self.slots.iter().find(|slot| slot.id == id)
    }

    /// A batch was appended.
    pub fn acknowledged(&mut self, id: u64) -> Option<B> {
        let index = self.index_of(id)?;
        let slot = self.slots.remove(index)?;
        self.known |= !slot.renumbered;
        Some(slot.batch)
    }

    /// The last attempt did not leave this client: it does not count.
    pub fn not_sent(&mut self, id: u64) {
        if let Some(index) = self.index_of(id) {
            self.slots[index].attempts = self.slots[index].attempts.saturating_sub(1);
        }
    }

    /// Handles a batch that the broker rejected, or whose result is unknown (`None`).
    pub fn on_error(
        &mut self,
        id: u64,
        code: Option<ErrorCode>,
        retry_at_ms: u64,
        retries: u32,
    ) -> Verdict<B> {
        use ErrorCode::*;
        let Some(index) = self.index_of(id) else { return Verdict::Unknown };
        let slot = &mut self.slots[index];
        let again = Status::Waiting { at_ms: retry_at_ms };
        let is_transactional = self.participation != Participation::NotTransactional;
        match code {
            Some(DuplicateSequenceNumber) if !slot.renumbered => {
                self.acknowledged(id).map_or(Verdict::Unknown, Verdict::Duplicate)
            }
            Some(MessageTooLarge) if slot.records > 1 => Verdict::Split,
            Some(OutOfOrderSequenceNumber | UnknownProducerId) if is_transactional && index > 0 => {
                slot.status = again;
                Verdict::Retry
            }
            Some(code) if is_transactional && !code.is_retriable() => self.reject(index, code),
            Some(
                OutOfOrderSequenceNumber | UnknownProducerId | InvalidProducerEpoch | DuplicateSequenceNumber,
            ) if slot.base_sequence >= 0 => {
                let (renumbered, is_oldest) = (slot.renumbered, index == 0);
                slot.status = again;
                if is_oldest && !renumbered {
                    self.next_epoch();
                }
                Verdict::Retry
            }
            code if code.is_none_or(ErrorCode::is_retriable) && slot.attempts <= retries => {
                slot.status = again;
                Verdict::Retry
            }
            _ => self.slots.remove(index).map_or(Verdict::Unknown, |slot| Verdict::Failed(slot.batch)),
        }
    }

    /// Fails a transactional batch, and records where the partition continues if the epoch stays the same.
    fn reject(&mut self, index: usize, code: ErrorCode) -> Verdict<B> {
        let Some(slot) = self.slots.remove(index) else { return Verdict::Unknown };
        let expected = match code {
            // Brokers before 2.5 forget a producer when its last record is deleted.
            ErrorCode::UnknownProducerId => Some(0),
            ErrorCode::OutOfOrderSequenceNumber | ErrorCode::UnknownServerError => None,
            // An earlier attempt may have been appended. A new batch with its numbers would pass for a duplicate.
            _ => (slot.attempts == 1).then_some(slot.base_sequence),
        };
        self.rejected_sequence = self.rejected_sequence.into_iter().chain(expected).min();
        Verdict::Failed(slot.batch)
    }

    /// Puts the parts of a batch in its place, to be sent one after the other.
    pub fn replace(&mut self, id: u64, parts: Vec<(B, u32)>, now_ms: u64) -> Option<B> {
        let index = self.index_of(id)?;
        let whole = self.slots.remove(index)?;
        let mut base_sequence = whole.base_sequence;
        for (i, (batch, records)) in parts.into_iter().enumerate() {
            let (id, status) = (self.take_id(), Status::Waiting { at_ms: now_ms });
            let ordinal = whole.ordinal;
            let slot = Slot {
                id,
                batch,
                records,
                base_sequence,
                attempts: whole.attempts,
                ordinal,
                status,
                renumbered: false,
            };
            self.slots.insert(index + i, slot);
            if base_sequence >= 0 {
                base_sequence = sequence_after(base_sequence, records);
            }
        }
        Some(whole.batch)
    }

    /// Returns whether a batch is waiting for its response.
    pub fn has_in_flight(&self) -> bool {
        self.slots.iter().any(|slot| slot.status == Status::Sent)
    }

    /// Takes out the batches that are too old.
    pub fn expire(&mut self, is_expired: impl Fn(&B) -> bool) -> Vec<B> {
        let mut expired = Vec::new();
        while let Some(index) = self.slots.iter().position(|slot| is_expired(&slot.batch)) {
            expired.extend(self.slots.remove(index).map(|slot| slot.batch));
        }
        expired
    }

    /// Continues in the next epoch and renumbers all in-flight batches from 0. After the last epoch there is no
    /// producer until [`Self::set_producer`] supplies a new id, which the log does not know.
    fn next_epoch(&mut self) {
        let next = |(id, epoch): (_, ProducerEpoch)| Some((id, ProducerEpoch(epoch.0.checked_add(1)?)));
        self.producer = self.producer.and_then(next);
        self.known &= self.producer.is_some();
        self.next_sequence = 0;
        for slot in &mut self.slots {
            slot.base_sequence = self.next_sequence;
            slot.renumbered = slot.status == Status::Sent;
            self.next_sequence = sequence_after(self.next_sequence, slot.records);
        }
    }

    fn index_of(&self, id: u64) -> Option<usize> {
        self.slots.iter().position(|slot| slot.id == id)
    }
}

fn sequence_after(base: i32, records: u32) -> i32 {
    last_sequence(base, records as i32)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Of a producer that the log knows.
    fn window() -> Window<u32> {
        let mut window = Window::default();
        window.set_producer((ProducerId(7), ProducerEpoch(0)));
        window.known = true;
        window
    }

    fn again(window: &mut Window<u32>) -> Option<(u32, i32)> {
        window.send_again(10).map(|slot| (slot.batch, slot.base_sequence))
    }

    #[test]
    fn retries_go_one_after_the_other_with_their_old_numbers() {
        let mut window = window();
        let ids: Vec<u64> = (0..3).map(|batch| window.send_new(batch, 2).id).collect();
        for id in &ids {
            assert_eq!(window.on_error(*id, None, 10, 100), Verdict::Retry);
        }
        assert!(!window.takes_new(5));
        assert_eq!(window.retry_at(), Some(10));
        window.skip_backoff(20);
        assert_eq!(window.retry_at(), Some(10));
        window.skip_backoff(5);
        assert_eq!(window.retry_at(), Some(5));
        assert_eq!(again(&mut window), Some((0, 0)));
        assert_eq!(again(&mut window), None);
        assert_eq!(
            window.on_error(ids[0], Some(ErrorCode::DuplicateSequenceNumber), 10, 100),
            Verdict::Duplicate(0)
        );
        assert_eq!(again(&mut window), Some((1, 2)));
        assert_eq!(window.acknowledged(ids[1]), Some(1));
        assert_eq!(again(&mut window), Some((2, 4)));
        assert!(window.takes_new(5));
        assert_eq!(window.send_new(3, 1).base_sequence, 6);
    }

    #[test]
    fn out_of_order_waits_for_its_turn_and_then_begins_a_new_epoch() {
        let mut window = window();
        let ids: Vec<u64> = (0..2).map(|batch| window.send_new(batch, 2).id).collect();
        let code = Some(ErrorCode::OutOfOrderSequenceNumber);
        assert_eq!(window.on_error(ids[1], code, 0, 0), Verdict::Retry);
        assert_eq!(window.producer().unwrap().1, ProducerEpoch(0));
        assert_eq!(window.on_error(ids[0], code, 0, 0), Verdict::Retry);
        assert_eq!(window.producer().unwrap().1, ProducerEpoch(1));
        assert_eq!(again(&mut window), Some((0, 0)));
        window.acknowledged(ids[0]);
        assert_eq!(again(&mut window), Some((1, 2)));
    }

    #[test]
    fn errors_for_renumbered_batches_are_ignored() {
        let mut window = window();
        let ids: Vec<u64> = (0..3).map(|batch| window.send_new(batch, 2).id).collect();
        let code = Some(ErrorCode::OutOfOrderSequenceNumber);
        assert_eq!(window.on_error(ids[0], Some(ErrorCode::InvalidRecord), 0, 9), Verdict::Failed(0));
        assert_eq!(window.on_error(ids[1], code, 0, 9), Verdict::Retry);
        assert_eq!(window.producer().unwrap().1, ProducerEpoch(1));
        // The third has another number since: the broker's complaint is of the old one.
        assert_eq!(window.on_error(ids[2], code, 0, 9), Verdict::Retry);
        assert_eq!(window.producer().unwrap().1, ProducerEpoch(1));
        assert_eq!(again(&mut window), Some((1, 0)));
        window.acknowledged(ids[1]);
        assert_eq!(again(&mut window), Some((2, 2)));
    }

    #[test]
    fn first_batch_for_a_log_is_sent_alone() {
        let mut window = Window::default();
        window.set_producer((ProducerId(7), ProducerEpoch(i16::MAX)));
        let first = |window: &mut Window<u32>| {
            let id = window.send_new(0, 1).id;
            assert!(!window.takes_new(5));
            window.acknowledged(id);
            assert!(window.takes_new(5));
        };
        first(&mut window);
        window.set_topic(Uuid::from_u128(1));
        first(&mut window);
        // After the last epoch comes a new producer id, which no log knows.
        let id = window.send_new(1, 1).id;
        assert_eq!(window.on_error(id, Some(ErrorCode::OutOfOrderSequenceNumber), 0, 0), Verdict::Retry);
        assert_eq!(window.producer(), None);
        window.set_producer((ProducerId(8), ProducerEpoch(0)));
        assert_eq!(again(&mut window), Some((1, 0)));
        assert!(!window.takes_new(5));
    }

    #[test]
    fn parts_share_the_numbers_of_the_whole() {
        let mut window = window();
        let ids: Vec<u64> = (0..2).map(|batch| window.send_new(batch, 4).id).collect();
        assert_eq!(window.on_error(ids[0], Some(ErrorCode::MessageTooLarge), 0, 9), Verdict::Split);
        assert_eq!(window.replace(ids[0], vec![(10, 3), (11, 1)], 0), Some(0));
        assert_eq!(again(&mut window), Some((10, 0)));
        let id = window.oldest().unwrap().id;
        window.acknowledged(id);
        assert_eq!(again(&mut window), Some((11, 3)));
        assert_eq!(window.expire(|batch| *batch == 11), [11]);
        assert_eq!(window.oldest().unwrap().base_sequence, 4);
    }

    #[test]
    fn transactional_batch_fails_instead_of_beginning_a_new_epoch() {
        let mut window = window();
        window.hold();
        assert!(!window.takes_new(5));
        window.join((ProducerId(7), ProducerEpoch(0)));
        let ids: Vec<u64> = (0..3).map(|batch| window.send_new(batch, 2).id).collect();
        let code = Some(ErrorCode::OutOfOrderSequenceNumber);
        assert_eq!(window.on_error(ids[1], code, 0, 9), Verdict::Retry);
        assert_eq!(window.on_error(ids[2], Some(ErrorCode::InvalidProducerEpoch), 0, 9), Verdict::Failed(2));
        assert_eq!(window.on_error(ids[0], code, 0, 9), Verdict::Failed(0));
        assert_eq!(window.producer(), Some((ProducerId(7), ProducerEpoch(0))));
        assert_eq!(again(&mut window), Some((1, 2)));
    }

    #[test]
    fn next_transaction_reuses_only_sequence_numbers_that_were_certainly_rejected() {
        // The second of two batches fails, after `lost` attempts without a response.
        let next_sequence = |lost, code, epoch| {
            let mut window = window();
            window.join((ProducerId(7), ProducerEpoch(0)));
            let ids = [0, 1].map(|batch| window.send_new(batch, 2).id);
            window.acknowledged(ids[0]);
            for _ in 0..lost {
                window.on_error(ids[1], None, 0, 9);
                again(&mut window);
            }
            assert_eq!(window.on_error(ids[1], Some(code), 0, 9), Verdict::Failed(1));
            window.join((ProducerId(7), ProducerEpoch(epoch)));
            window.send_new(2, 1).base_sequence
        };
        assert_eq!(next_sequence(0, ErrorCode::InvalidRecord, 0), 2);
        assert_eq!(next_sequence(1, ErrorCode::InvalidRecord, 0), 4);
        assert_eq!(next_sequence(0, ErrorCode::UnknownServerError, 0), 4);
        assert_eq!(next_sequence(1, ErrorCode::UnknownProducerId, 0), 0);
        assert_eq!(next_sequence(0, ErrorCode::InvalidRecord, 1), 0);
    }

    /// A broker as its clients see it: takes any number for a producer's first, then appends what comes next, and knows
    /// the last five batches.
    #[derive(Default)]
    struct Log {
        /// Epoch and next sequence number.
        producer: Option<(i16, i32)>,
        last: VecDeque<i32>,
        batches: Vec<u32>,
    }

    impl Log {
        fn append(&mut self, batch: u32, sequence: i32, records: u32, epoch: i16) -> Option<ErrorCode> {
            match self.producer {
                Some((known, _)) if epoch < known => return Some(ErrorCode::InvalidProducerEpoch),
                Some((known, _)) if epoch > known && sequence == 0 => self.last.clear(),
                Some((known, _)) if epoch == known && self.last.contains(&sequence) => {
                    return Some(ErrorCode::DuplicateSequenceNumber);
                }
                Some((known, next)) if epoch > known || sequence != next => {
                    return Some(ErrorCode::OutOfOrderSequenceNumber);
                }
                _ => {}
            }
            self.producer = Some((epoch, sequence + records as i32));
            self.last.push_back(sequence);
            if self.last.len() > 5 {
                self.last.pop_front();
            }
            self.batches.push(batch);
            None
        }
    }

    proptest! {
        /// Whichever requests or responses are lost or rejected, every valid batch is appended once and in order. One
        /// batch in ten is invalid, or none if `invalid` is out of range.
        #[test]
        fn nothing_is_doubled_lost_or_reordered(
            invalid in 0..20u32,
            fates in proptest::collection::vec(0..6u8, 1..200),
        ) {
            let (mut window, mut log) = (Window::default(), Log::default());
            window.set_producer((ProducerId(7), ProducerEpoch(0)));
            let (mut next, mut wire) = (0, VecDeque::new());
            let mut fates = fates.into_iter();
            loop {
                let fate = fates.next();
                while fate.is_some() && window.takes_new(5) {
                    let epoch = window.producer().unwrap().1.0;
                    let slot = window.send_new(next, 1 + next % 3);
                    wire.push_back((slot.id, slot.batch, slot.base_sequence, slot.records, epoch));
                    next += 1;
                }
                let epoch = window.producer().unwrap().1.0;
                if let Some(slot) = window.send_again(0) {
                    wire.push_back((slot.id, slot.batch, slot.base_sequence, slot.records, epoch));
                }
                let Some((id, batch, sequence, records, epoch)) = wire.pop_front() else { break };
                let response = match fate {
                    // The request or the response is lost, the broker is not the leader yet, or the append succeeds.
                    Some(0) => Err(()),
                    Some(2) => Ok(Some(ErrorCode::NotLeaderOrFollower)),
                    _ if batch % 10 == invalid => Ok(Some(ErrorCode::InvalidRecord)),
                    Some(1) => { log.append(batch, sequence, records, epoch); Err(()) }
                    _ => Ok(log.append(batch, sequence, records, epoch)),
                };
                match response {
                    Ok(None) => prop_assert_eq!(window.acknowledged(id), Some(batch)),
                    Ok(Some(ErrorCode::InvalidRecord)) => {
                        let verdict = window.on_error(id, Some(ErrorCode::InvalidRecord), 0, u32::MAX);
                        prop_assert_eq!(verdict, Verdict::Failed(batch));
                    }
                    Ok(Some(code)) => {
                        let verdict = window.on_error(id, Some(code), 0, u32::MAX);
                        prop_assert!(matches!(verdict, Verdict::Retry | Verdict::Duplicate(_)), "{code:?}");
                    }
                    Err(()) => prop_assert_eq!(window.on_error(id, None, 0, u32::MAX), Verdict::Retry),
                }
                // What never was out of order for the oldest keeps its epoch.
                prop_assert!(invalid < 10 || window.producer().unwrap().1 == ProducerEpoch(0));
            }
            prop_assert!(window.is_empty());
            prop_assert_eq!(log.batches, (0..next).filter(|batch| batch % 10 != invalid).collect::<Vec<u32>>());
        }
    }
}
