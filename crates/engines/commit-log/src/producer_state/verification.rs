//! The verifications in progress on one log (KIP-890).
//!
//! Before a producer's first batch of a transaction is appended, the transaction coordinator confirms that the
//! transaction includes the partition. The transaction may end while that confirmation is in flight, and a batch after
//! the marker would block the last stable offset forever. A confirmation is therefore tied to a guard, which is created
//! before the coordinator is queried and which the marker voids.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use ottla_model::{Millis, ProducerEpoch, ProducerId};

/// The maximum number of verifications per log. Failed ones stay for their sequence; the oldest is dropped first.
const VERIFICATIONS_MAX: usize = 10_000;

/// Guards are unique in the process, because one may outlive its log's producer state: a truncation, a full disk and a
/// log directory move all replace that state.
static NEXT_GUARD: AtomicU64 = AtomicU64::new(0);

/// Identifies the verification of one transaction of one producer. The number has no meaning besides equality.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct VerificationGuard(pub u64);

/// The protocol that a producer follows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TransactionProtocol {
    /// Transaction versions 0 and 1: successive transactions share an epoch, and the producer adds partitions itself.
    V1,
    /// Each transaction has its own epoch and its markers have the next one. The partition leader adds the partition.
    V2,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Verification {
    pub guard: VerificationGuard,
    protocol: TransactionProtocol,
    lowest_sequence: i32,
    since: Millis,
}

impl Verification {
    /// Returns whether a producer that the log does not know may begin with `sequence`. If an earlier batch failed its
    /// verification, a later one must not be appended first: the retry of the earlier one could never follow it.
    pub fn may_begin_with(&self, sequence: i32) -> bool {
        match self.protocol {
            TransactionProtocol::V1 => sequence <= self.lowest_sequence,
            TransactionProtocol::V2 => sequence == 0,
        }
    }
}

/// Verifications by producer id and epoch, so that a fenced producer cannot disturb that of its successor.
#[derive(Clone, Debug, Default)]
pub(super) struct Verifications(BTreeMap<(ProducerId, ProducerEpoch), Verification>);

impl Verifications {
    pub fn get(&self, producer_id: ProducerId, epoch: ProducerEpoch) -> Option<&Verification> {
        self.0.get(&(producer_id, epoch))
    }

    /// Returns the guard of the producer's verification, which is started if there is none.
    pub fn start(
        &mut self,
        producer: (ProducerId, ProducerEpoch),
        sequence: i32,
        protocol: TransactionProtocol,
        now: Millis,
    ) -> VerificationGuard {
        if self.0.len() >= VERIFICATIONS_MAX
            && !self.0.contains_key(&producer)
            && let Some((&oldest, _)) = self.0.iter().min_by_key(|(_, entry)| entry.since)
        {
            self.0.remove(&oldest);
        }
        let entry = self.0.entry(producer).or_insert_with(|| {
            let guard = VerificationGuard(NEXT_GUARD.fetch_add(1, Ordering::Relaxed));
            Verification { guard, protocol, lowest_sequence: sequence, since: now }
        });
        entry.lowest_sequence = entry.lowest_sequence.min(sequence);
        entry.since = now;
        entry.guard
    }

    /// Spends the guard of a transaction whose batch was appended.
    pub fn on_data(&mut self, producer_id: ProducerId, epoch: ProducerEpoch) {
        self.0.remove(&(producer_id, epoch));
    }

    /// Voids the guards of the transactions that a marker of `epoch` may have ended.
    ///
    /// In version 2 that epoch already belongs to the producer's next transaction, whose verification usually starts
    /// before the marker arrives.
    pub fn on_marker(&mut self, producer_id: ProducerId, epoch: ProducerEpoch) {
        let up_to_marker = (producer_id, ProducerEpoch(i16::MIN))..=(producer_id, epoch);
        while let Some((&key, entry)) = self.0.range(up_to_marker.clone()).next()
            && (key.1 < epoch || entry.protocol == TransactionProtocol::V1)
        {
            self.0.remove(&key);
        }
    }

    /// Removes the verifications that were last requested at least `expiration_ms` ago.
    pub fn remove_expired(&mut self, now: Millis, expiration_ms: i64) {
        self.0.retain(|_, entry| now - entry.since < expiration_ms);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_verification_is_dropped_at_the_limit() {
        let mut verifications = Verifications::default();
        let epoch = ProducerEpoch(0);
        for (now, id) in (0..=VERIFICATIONS_MAX as i64).rev().enumerate() {
            verifications.start((ProducerId(id), epoch), 0, TransactionProtocol::V1, Millis(now as i64));
        }
        assert_eq!(verifications.0.len(), VERIFICATIONS_MAX);
        assert!(verifications.get(ProducerId(VERIFICATIONS_MAX as i64), epoch).is_none());
    }
}
