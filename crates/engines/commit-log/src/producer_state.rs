//! Idempotent and transactional producers of one log: sequences, duplicates, open transactions, the last stable offset.
//!
//! Owns what a `.snapshot` file holds plus what is only in memory (transactions not yet replicated,
//! verification). Must not know files or segments. Fed with batch headers and end-of-transaction markers
//! in log order; the same batches give the same state on every replica.

mod snapshot;
mod verification;

use std::collections::BTreeMap;

use foldhash::quality::RandomState;
use hashbrown::HashMap;
use ottla_model::{Millis, Offset, ProducerEpoch, ProducerId};
use ottla_record::BatchHeader;

use crate::error::AppendError;
use crate::index::AbortedTxn;

pub use snapshot::{SnapshotEntry, SnapshotError, decode_snapshot, encode_snapshot};
use verification::Verifications;
pub use verification::{TransactionProtocol, VerificationGuard};

/// How many batches of a producer are remembered to recognize duplicates.
pub(crate) const BATCHES_REMEMBERED: usize = 5;
const NO_SEQUENCE: i32 = -1;

/// Where a batch comes from; decides what is checked.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum AppendOrigin {
    /// A client's produce request: all checks. `verification` is what the caller got from
    /// [`Log::start_verification`](crate::Log::start_verification), if it had to verify.
    Client { verification: Option<VerificationGuard> },
    /// A group coordinator's write: like a client's, without sequence checks.
    Coordinator { verification: Option<VerificationGuard> },
    /// End-of-transaction markers: producer and coordinator epochs are checked. TV2: the marker's epoch was bumped.
    Marker { bumped_epoch: bool },
    /// A replica's own copy, the quorum's log: nothing is checked.
    #[default]
    Replication,
}

/// One remembered batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct BatchMetadata {
    pub last_sequence: i32,
    pub last_offset: i64,
    pub offset_delta: i32,
    pub timestamp: i64,
}

impl BatchMetadata {
    fn of(header: &BatchHeader) -> Self {
        Self {
            last_sequence: header.last_sequence(),
            last_offset: header.last_offset().0,
            offset_delta: header.last_offset_delta,
            timestamp: header.max_timestamp.0,
        }
    }

    pub fn first_offset(&self) -> Offset {
        Offset(self.last_offset - i64::from(self.offset_delta))
    }

    pub fn first_sequence(&self) -> i32 {
        let first = self.last_sequence.wrapping_sub(self.offset_delta);
        if first < 0 { first.wrapping_add(i32::MAX).wrapping_add(1) } else { first }
    }
}

/// What is known of one producer id.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ProducerState {
    pub producer_id: ProducerId,
    /// The epoch of its last batch or marker. A client's batch of an older epoch is rejected.
    pub epoch: ProducerEpoch,
    /// The coordinator epoch of its last marker, or -1.
    pub coordinator_epoch: i32,
    /// The timestamp of its last batch or marker. Expiration counts from it, unless a transaction is open.
    pub last_timestamp: Millis,
    /// First offset of the open transaction.
    pub current_txn_first_offset: Option<Offset>,
    /// Its last batches in `epoch`, oldest first, for recognising retries.
    batches: [BatchMetadata; BATCHES_REMEMBERED],
    /// How many of `batches` are in use.
    batch_count: u8,
    /// Whether the log may hold earlier batches that belong in `batches`, because a snapshot may lack them.
    is_partial: bool,
}

/// The first offset of each producer's open transaction.
pub(crate) type OpenTransactions = BTreeMap<ProducerId, Offset>;

impl ProducerState {
    fn new(producer_id: ProducerId) -> Self {
        Self {
            producer_id,
            epoch: ProducerEpoch::NONE,
            coordinator_epoch: -1,
            last_timestamp: Millis::NONE,
            current_txn_first_offset: None,
            batches: [BatchMetadata::default(); BATCHES_REMEMBERED],
            batch_count: 0,
            is_partial: false,
        }
    }

    /// Remembered batches, oldest first.
    pub fn batches(&self) -> &[BatchMetadata] {
        &self.batches[..usize::from(self.batch_count)]
    }

    pub fn last_batch(&self) -> Option<BatchMetadata> {
        self.batches().last().copied()
    }

    /// -1 without one.
    pub fn last_sequence(&self) -> i32 {
        self.last_batch().map_or(NO_SEQUENCE, |batch| batch.last_sequence)
    }

    /// Returns whether the producer has an open transaction in `epoch`.
    fn is_in_transaction(&self, epoch: ProducerEpoch) -> bool {
        self.epoch == epoch && self.current_txn_first_offset.is_some()
    }

    fn set_epoch(&mut self, epoch: ProducerEpoch) {
        if self.epoch != epoch {
            self.epoch = epoch;
            self.batch_count = 0;
            self.is_partial = false;
        }
    }

    fn push(&mut self, batch: BatchMetadata) {
        if usize::from(self.batch_count) == BATCHES_REMEMBERED {
            self.batches.copy_within(1.., 0);
            self.batch_count -= 1;
        }
        self.batches[usize::from(self.batch_count)] = batch;
        self.batch_count += 1;
        self.last_timestamp = Millis(batch.timestamp);
    }

    /// Returns the oldest remembered batch if earlier ones are missing.
    fn oldest_if_partial(&self) -> Option<&BatchMetadata> {
        self.batches().first().filter(|_| self.is_partial && self.batches().len() < BATCHES_REMEMBERED)
    }

    /// Returns the first offset of the oldest remembered batch, if `header` may repeat an earlier batch that the
    /// snapshot left out.
    pub(crate) fn unknown_before(&self, header: &BatchHeader) -> Option<Offset> {
        let oldest = self.oldest_if_partial().filter(|_| header.producer_epoch == self.epoch)?;
        // Sequences wrap, so the half of their range that precedes the oldest batch counts as earlier.
        let distance = oldest.first_sequence().wrapping_sub(header.base_sequence) & i32::MAX;
        (1..=i32::MAX / 2).contains(&distance).then(|| oldest.first_offset())
    }

    /// Adds the producer's data batch that precedes the remembered ones in the log.
    pub(crate) fn recall(&mut self, header: &BatchHeader) {
        self.is_partial &= header.producer_epoch == self.epoch;
        if self.oldest_if_partial().is_some() {
            self.batches.rotate_right(1);
            self.batches[0] = BatchMetadata::of(header);
            self.batch_count += 1;
        }
    }

    /// Records that no earlier batches can be found.
    pub(crate) fn end_recall(&mut self) {
        self.is_partial = false;
    }

    /// Returns the first offset of the batches from `window_start` on that may be retried, other than the last one.
    pub(crate) fn replay_start(&self, window_start: Offset) -> Option<Offset> {
        let is_recent = |batch: &&BatchMetadata| batch.last_offset >= window_start.0;
        if self.oldest_if_partial().filter(is_recent).is_some_and(|oldest| oldest.first_sequence() != 0) {
            return Some(window_start);
        }
        self.batches().split_last()?.1.iter().find(is_recent).map(BatchMetadata::first_offset)
    }

    pub(crate) fn duplicate_of(&self, header: &BatchHeader) -> Option<BatchMetadata> {
        if header.producer_epoch != self.epoch {
            return None;
        }
        let last_sequence = header.last_sequence();
        let found = self.batches().iter().find(|batch| {
            batch.last_sequence == last_sequence && batch.first_sequence() == header.base_sequence
        });
        found.copied()
    }
}

/// The end of a transaction, as its marker says.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TxnMarker {
    pub aborted: bool,
    pub coordinator_epoch: i32,
}

/// All producers of one log.
#[derive(Clone, Debug, Default)]
pub struct ProducerStates {
    /// The producers that have written to the log and have not expired.
    producers: HashMap<ProducerId, ProducerState, RandomState>,
    /// Open transactions: first offset to producer.
    ongoing: BTreeMap<Offset, ProducerId>,
    /// Ended, but the marker is not below the high watermark yet: first offset to marker offset.
    unreplicated: BTreeMap<Offset, Offset>,
    /// The transactions that are being verified with their coordinators. No snapshot stores them.
    verifications: Verifications,
}

impl ProducerStates {
    /// From a snapshot; producers idle for longer than `expiration_ms` are left out.
    pub fn from_snapshot(entries: &[SnapshotEntry], now: Millis, expiration_ms: i64) -> Self {
        let mut states = Self::default();
        for own in entries.chunk_by(|a, b| a.producer_id == b.producer_id) {
            let state = ProducerState::from_entries(own);
            if is_expired(&state, now, expiration_ms) {
                continue;
            }
            if let Some(first) = state.current_txn_first_offset {
                states.ongoing.insert(first, state.producer_id);
            }
            states.producers.insert(state.producer_id, state);
        }
        states
    }

    /// What a snapshot holds, by producer id (Kafka: in no particular order). Besides each producer's last batch, it
    /// has the remembered ones from `window_start` on.
    pub fn to_snapshot(&self, window_start: Offset) -> Vec<SnapshotEntry> {
        let mut states: Vec<_> = self.producers.values().collect();
        states.sort_unstable_by_key(|state| state.producer_id);
        states.into_iter().flat_map(|state| state.to_entries(window_start)).collect()
    }

    pub fn is_empty(&self) -> bool {
        self.producers.is_empty()
    }

    pub fn len(&self) -> usize {
        self.producers.len()
    }

    pub fn get(&self, producer_id: ProducerId) -> Option<&ProducerState> {
        self.producers.get(&producer_id)
    }

    pub(crate) fn get_mut(&mut self, producer_id: ProducerId) -> Option<&mut ProducerState> {
        self.producers.get_mut(&producer_id)
    }

    /// All producers, in no particular order (DescribeProducers).
    pub fn iter(&self) -> impl Iterator<Item = &ProducerState> {
        self.producers.values()
    }

    /// The batch that was appended before, if `header` repeats it.
    pub fn duplicate_of(&self, header: &BatchHeader) -> Option<BatchMetadata> {
        self.producers.get(&header.producer_id)?.duplicate_of(header)
    }

    /// Whether a data batch of a producer may be appended.
    ///
    /// `must_verify`: the first batch of a transaction needs a current [`VerificationGuard`].
    #[inline]
    pub fn check_data(
        &self,
        header: &BatchHeader,
        origin: AppendOrigin,
        must_verify: bool,
    ) -> Result<(), AppendError> {
        let (verification, is_client) = match origin {
            AppendOrigin::Client { verification } => (verification, true),
            AppendOrigin::Coordinator { verification } => (verification, false),
            AppendOrigin::Marker { .. } | AppendOrigin::Replication => return Ok(()),
        };
        let producer_id = header.producer_id;
        let state = self.producers.get(&producer_id);
        let (epoch, last_sequence) =
            state.map_or((ProducerEpoch::NONE, NO_SEQUENCE), |state| (state.epoch, state.last_sequence()));
        check_epoch(producer_id, header.producer_epoch, epoch)?;
        let entry = || self.verifications.get(producer_id, header.producer_epoch);
        if header.is_transactional()
            && (must_verify || verification.is_some())
            && !state.is_some_and(|state| state.is_in_transaction(header.producer_epoch))
            && entry().is_none_or(|entry| Some(entry.guard) != verification)
        {
            return Err(AppendError::NotVerified { producer_id });
        }
        if is_client {
            let first = header.base_sequence;
            let is_in_order = if !epoch.is_some() {
                entry().is_none_or(|entry| entry.may_begin_with(first))
            } else if header.producer_epoch == epoch {
                follows(last_sequence, first)
            } else {
                first == 0
            };
            if !is_in_order {
                return Err(AppendError::OutOfOrderSequence {
                    producer_id,
                    sequence: first,
                    last: last_sequence,
                });
            }
        }
        if !header.is_transactional() && state.is_some_and(|state| state.current_txn_first_offset.is_some()) {
            return Err(AppendError::NotTransactional { producer_id });
        }
        Ok(())
    }

    /// Whether an end-of-transaction marker may be appended.
    pub fn check_marker(
        &self,
        header: &BatchHeader,
        marker: TxnMarker,
        origin: AppendOrigin,
    ) -> Result<(), AppendError> {
        let AppendOrigin::Marker { bumped_epoch } = origin else { return Ok(()) };
        let producer_id = header.producer_id;
        let Some(state) = self.producers.get(&producer_id) else { return Ok(()) };
        let epoch = header.producer_epoch;
        let open = state.current_txn_first_offset.is_some();
        let fenced = if bumped_epoch {
            // The last epoch there is can only come again (KAFKA-20090).
            epoch < state.epoch || epoch == state.epoch && open && epoch != ProducerEpoch(i16::MAX)
        } else {
            epoch < state.epoch
        };
        if fenced {
            return Err(AppendError::InvalidProducerEpoch { producer_id, epoch, current: state.epoch });
        }
        if marker.coordinator_epoch < state.coordinator_epoch {
            return Err(AppendError::CoordinatorFenced {
                producer_id,
                epoch: marker.coordinator_epoch,
                current: state.coordinator_epoch,
            });
        }
        Ok(())
    }

    /// Records an appended data batch, with its final offsets.
    pub fn append_data(&mut self, header: &BatchHeader) {
        let state = self.state_mut(header.producer_id);
        state.set_epoch(header.producer_epoch);
        state.push(BatchMetadata::of(header));
        if header.is_transactional() {
            if state.current_txn_first_offset.is_none() {
                state.current_txn_first_offset = Some(header.base_offset);
                self.ongoing.insert(header.base_offset, header.producer_id);
            }
            self.verifications.on_data(header.producer_id, header.producer_epoch);
        }
    }

    /// Records an appended marker. Returns the aborted transaction that it ends, if that transaction had data.
    pub fn append_marker(&mut self, header: &BatchHeader, marker: TxnMarker) -> Option<AbortedTxn> {
        self.verifications.on_marker(header.producer_id, header.producer_epoch);
        let state = self.state_mut(header.producer_id);
        state.set_epoch(header.producer_epoch);
        state.coordinator_epoch = marker.coordinator_epoch;
        state.last_timestamp = header.max_timestamp;
        let first_offset = state.current_txn_first_offset.take()?;
        let last_offset = header.last_offset();
        self.ongoing.remove(&first_offset);
        self.unreplicated.insert(first_offset, last_offset);
        let next_open = self.ongoing.keys().next().copied();
        marker.aborted.then_some(AbortedTxn {
            producer_id: header.producer_id,
            first_offset,
            last_offset,
            last_stable_offset: next_open.unwrap_or(last_offset + 1),
        })
    }

    #[inline]
    fn state_mut(&mut self, producer_id: ProducerId) -> &mut ProducerState {
        self.producers.entry(producer_id).or_insert_with(|| ProducerState::new(producer_id))
    }

    pub(crate) fn open_transactions(&self) -> OpenTransactions {
        self.ongoing.iter().map(|(first_offset, producer_id)| (*producer_id, *first_offset)).collect()
    }

    /// Returns the first offset that read-committed consumers may not see yet, given that nothing at or after
    /// `high_watermark` is replicated.
    pub fn first_unstable_offset(&mut self, high_watermark: Offset) -> Option<Offset> {
        while let Some(entry) = self.unreplicated.first_entry() {
            if *entry.get() < high_watermark {
                entry.remove();
            } else {
                break;
            }
        }
        // Only the first entry matters. Later replicated entries are removed when they become first.
        match (self.unreplicated.keys().next(), self.ongoing.keys().next()) {
            (Some(a), Some(b)) => Some(*a.min(b)),
            (a, b) => a.or(b).copied(),
        }
    }

    /// Implements [`Log::start_verification`](crate::Log::start_verification).
    pub fn start_verification(
        &mut self,
        (producer_id, epoch): (ProducerId, ProducerEpoch),
        sequence: i32,
        protocol: TransactionProtocol,
        now: Millis,
    ) -> Result<Option<VerificationGuard>, AppendError> {
        if let Some(state) = self.producers.get(&producer_id) {
            check_epoch(producer_id, epoch, state.epoch)?;
            if state.is_in_transaction(epoch) {
                return Ok(None);
            }
        }
        Ok(Some(self.verifications.start((producer_id, epoch), sequence, protocol, now)))
    }

    /// Removes producers that have no open transaction and have been idle for longer than `expiration_ms`, and
    /// verifications that were never used.
    pub fn remove_expired(&mut self, now: Millis, expiration_ms: i64) {
        self.producers.retain(|_, state| !is_expired(state, now, expiration_ms));
        self.verifications.remove_expired(now, expiration_ms);
    }
}

/// Rejects a batch of `epoch` from a producer that has moved on to `current`.
fn check_epoch(
    producer_id: ProducerId,
    epoch: ProducerEpoch,
    current: ProducerEpoch,
) -> Result<(), AppendError> {
    if epoch < current {
        Err(AppendError::InvalidProducerEpoch { producer_id, epoch, current })
    } else {
        Ok(())
    }
}

fn is_expired(state: &ProducerState, now: Millis, expiration_ms: i64) -> bool {
    state.current_txn_first_offset.is_none() && now - state.last_timestamp >= expiration_ms
}

/// Returns whether `next` directly follows `last`. `i32::MAX` is followed by 0.
fn follows(last: i32, next: i32) -> bool {
    i64::from(next) == i64::from(last) + 1 || (next == 0 && last == i32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLIENT: AppendOrigin = AppendOrigin::Client { verification: None };

    fn data(pid: i64, epoch: i16, sequence: i32, offset: i64, count: i32) -> BatchHeader {
        BatchHeader {
            base_offset: Offset(offset),
            last_offset_delta: count - 1,
            producer_id: ProducerId(pid),
            producer_epoch: ProducerEpoch(epoch),
            base_sequence: sequence,
            record_count: count,
            max_timestamp: Millis(1000),
            ..BatchHeader::default()
        }
    }

    fn in_txn(mut header: BatchHeader) -> BatchHeader {
        header.attributes = header.attributes.with_transactional(true);
        header
    }

    fn marker(pid: i64, epoch: i16, offset: i64) -> BatchHeader {
        let mut header = in_txn(data(pid, epoch, -1, offset, 1));
        header.attributes = header.attributes.with_control(true);
        header
    }

    const ABORT: TxnMarker = TxnMarker { aborted: true, coordinator_epoch: 0 };

    #[test]
    fn duplicates_are_recognized_among_the_last_five() {
        let mut states = ProducerStates::default();
        for n in 0..6 {
            let header = data(1, 0, n * 2, i64::from(n) * 2, 2);
            states.check_data(&header, CLIENT, false).unwrap();
            assert_eq!(states.duplicate_of(&header), None);
            states.append_data(&header);
        }
        assert_eq!(states.duplicate_of(&data(1, 0, 2, 0, 2)).unwrap().first_offset(), Offset(2));
        assert_eq!(states.duplicate_of(&data(1, 0, 0, 0, 2)), None, "the sixth oldest is forgotten");
        assert_eq!(states.duplicate_of(&data(1, 0, 2, 0, 1)), None);
        states.check_data(&data(1, 0, 0, 0, 2), CLIENT, false).unwrap_err();
    }

    #[test]
    fn sequences_are_in_order_per_epoch() {
        let mut states = ProducerStates::default();
        let rejected = |states: &ProducerStates, header| {
            states.check_data(&header, CLIENT, false).unwrap_err().error_code().code()
        };
        states.check_data(&data(1, 3, 17, 0, 1), CLIENT, false).unwrap();
        states.append_data(&data(1, 3, i32::MAX, 0, 1));
        assert_eq!(rejected(&states, data(1, 3, 1, 1, 1)), 45);
        states.check_data(&data(1, 3, 0, 1, 1), CLIENT, false).unwrap();
        assert_eq!(rejected(&states, data(1, 2, 0, 1, 1)), 47);
        assert_eq!(rejected(&states, data(1, 4, 5, 1, 1)), 45);
        states.check_data(&data(1, 4, 0, 1, 1), CLIENT, false).unwrap();
    }

    #[test]
    fn transactions_hold_the_last_stable_offset() {
        let mut states = ProducerStates::default();
        states.append_data(&in_txn(data(1, 0, 0, 10, 2)));
        states.append_data(&in_txn(data(2, 0, 0, 12, 2)));
        let rejected = states.check_data(&data(1, 0, 2, 14, 1), CLIENT, false).unwrap_err();
        assert_eq!(rejected.error_code().code(), 48);
        assert_eq!(states.first_unstable_offset(Offset(14)), Some(Offset(10)));
        let done = states.append_marker(&marker(1, 1, 14), ABORT).unwrap();
        assert_eq!(
            (done.first_offset, done.last_offset, done.last_stable_offset),
            (Offset(10), Offset(14), Offset(12))
        );
        assert_eq!(
            states.first_unstable_offset(Offset(14)),
            Some(Offset(10)),
            "the marker is not replicated"
        );
        assert_eq!(states.first_unstable_offset(Offset(15)), Some(Offset(12)));
        let done = states.append_marker(&marker(2, 1, 15), ABORT).unwrap();
        assert_eq!(done.last_stable_offset, Offset(16));
        assert_eq!(states.first_unstable_offset(Offset(16)), None);
        assert_eq!(states.append_marker(&marker(2, 1, 16), ABORT), None, "an empty transaction");
        let state = states.get(ProducerId(2)).unwrap();
        assert_eq!((state.last_sequence(), state.epoch), (-1, ProducerEpoch(1)));
        states.check_data(&in_txn(data(2, 1, 0, 17, 1)), CLIENT, false).unwrap();
    }

    #[test]
    fn markers_are_fenced() {
        let mut states = ProducerStates::default();
        states.append_data(&in_txn(data(1, 5, 0, 0, 1)));
        let check = |states: &ProducerStates, epoch, bumped_epoch, coordinator_epoch| {
            let marker_value = TxnMarker { aborted: false, coordinator_epoch };
            let rejected = states.check_marker(
                &marker(1, epoch, 1),
                marker_value,
                AppendOrigin::Marker { bumped_epoch },
            );
            rejected.err().map_or(0, |error| error.error_code().code())
        };
        assert_eq!(check(&states, 4, false, 0), 47);
        assert_eq!(check(&states, 5, false, 0), 0);
        assert_eq!(check(&states, 5, true, 0), 47);
        assert_eq!(check(&states, 6, true, 0), 0);
        states.append_marker(&marker(1, 6, 1), TxnMarker { aborted: false, coordinator_epoch: 3 });
        assert_eq!(check(&states, 6, true, 3), 0, "a retry");
        assert_eq!(check(&states, 6, true, 2), 52);
    }

    #[test]
    fn verification_guards_are_unique_and_spent() {
        let mut states = ProducerStates::default();
        let pid = ProducerId(9);
        let start = |states: &mut ProducerStates, epoch, sequence| {
            let producer = (pid, ProducerEpoch(epoch));
            states.start_verification(producer, sequence, TransactionProtocol::V2, Millis(0)).unwrap()
        };
        let guard = start(&mut states, 0, 4).unwrap();
        assert_eq!(start(&mut states, 0, 2), Some(guard));
        let newer = start(&mut states, 1, 0).unwrap();
        let header = in_txn(data(9, 1, 0, 0, 1));
        let check = |states: &ProducerStates, guard| {
            states.check_data(&header, AppendOrigin::Client { verification: Some(guard) }, true)
        };
        assert_eq!(check(&states, guard).unwrap_err().error_code().code(), 48);
        check(&states, newer).unwrap();
        states.append_data(&header);
        assert_eq!(start(&mut states, 1, 1), None);
        states.check_data(&in_txn(data(9, 1, 1, 1, 1)), CLIENT, false).unwrap();
    }

    #[test]
    fn idle_producers_expire_unless_in_a_transaction() {
        let mut states = ProducerStates::default();
        states.append_data(&data(1, 0, 0, 0, 1));
        states.append_data(&in_txn(data(2, 0, 0, 1, 1)));
        states.remove_expired(Millis(1000 + 99), 100);
        assert_eq!(states.len(), 2);
        states.remove_expired(Millis(1000 + 100), 100);
        assert!(states.get(ProducerId(1)).is_none() && states.get(ProducerId(2)).is_some());
    }
}
