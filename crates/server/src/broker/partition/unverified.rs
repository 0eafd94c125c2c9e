//! Produced batches that wait until the transaction coordinator has verified their transaction (KIP-890).
//!
//! Only a producer's first batch of a transaction in a partition needs that. The connection continues to dispatch
//! requests in the meantime, so the producer's later batches queue behind it. Other producers are not delayed.
//!
//! Invariants: the batches of a producer are staged or rejected in the order of their arrival. A queue's first batch
//! has a guard, and its verification is in flight. Each batch takes its guard on arrival, so a marker voids the guards
//! of all batches that arrived before it.

use std::sync::Arc;

use ottla_commit_log::{TransactionProtocol, VerificationGuard};
use ottla_model::{ErrorCode, Millis, ProducerEpoch, ProducerId};
use ottla_runtime::clock;

use super::append::{AppendOutcome, StagedAppend};
use super::replica::Partition;
use super::verification::VerificationMode;

/// The maximum number of waiting batches per producer and partition. Clients send up to five.
const UNVERIFIED_BATCHES_MAX: usize = 128;

impl Partition {
    /// Calls [`Log::start_verification`](ottla_commit_log::Log::start_verification) on the leader.
    ///
    /// Errors: NOT_LEADER_OR_FOLLOWER, KAFKA_STORAGE_ERROR, INVALID_PRODUCER_EPOCH.
    pub fn start_verification(
        &mut self,
        producer: (ProducerId, ProducerEpoch),
        sequence: i32,
        protocol: TransactionProtocol,
        now: Millis,
    ) -> Result<Option<VerificationGuard>, ErrorCode> {
        if !self.handle.leadership().leads {
            return Err(self.not_leader_error());
        }
        self.log.start_verification(producer, sequence, protocol, now).map_err(|error| error.error_code())
    }

    /// Implements [`Self::stage`] for a batch that may have to wait.
    pub(super) fn stage_or_verify(&mut self, append: StagedAppend, now: Millis) -> bool {
        let header = *append.batch.header();
        if !header.has_producer_id() || !append.completion.is_produce() || self.read_only.is_some() {
            return self.stage_verified(append, None, now);
        }
        let producer = (header.producer_id, header.producer_epoch);
        let started = match append.completion.transaction().filter(|_| header.is_transactional()) {
            Some(transaction) => {
                self.start_verification(producer, header.base_sequence, transaction.mode.protocol(), now)
            }
            None => Ok(None),
        };
        match (started, self.unverified.get_mut(&header.producer_id)) {
            (Err(error), _) => append.reject(error),
            (Ok(None), None) => return self.stage_verified(append, None, now),
            (Ok(Some(guard)), None) => {
                self.request_verification(&append, guard);
                self.unverified.insert(header.producer_id, [(append, Some(guard))].into());
            }
            (Ok(guard), Some(queue)) if queue.len() < UNVERIFIED_BATCHES_MAX => {
                queue.push_back((append, guard))
            }
            (Ok(_), Some(_)) => reject_unverified(append, ErrorCode::CoordinatorNotAvailable),
        }
        false
    }

    fn request_verification(&self, append: &StagedAppend, guard: VerificationGuard) {
        let transaction = append.completion.transaction();
        let transaction = transaction.expect("invariant: a batch with a guard belongs to a transaction");
        let header = append.batch.header();
        let (handle, producer_id) = (Arc::clone(&self.handle), header.producer_id);
        transaction.verify((producer_id, header.producer_epoch), self.handle.name.clone(), move |result| {
            handle.submit(move |partition| partition.verified(producer_id, guard, result));
        });
    }

    /// Writes or rejects the batches that waited for the verification of `guard`. A batch that arrived after a marker,
    /// or in another epoch, needs its own.
    fn verified(&mut self, producer_id: ProducerId, guard: VerificationGuard, result: Result<(), ErrorCode>) {
        let Some(mut queue) = self.unverified.remove(&producer_id) else { return };
        let (now, mut is_staged, mut is_released) = (clock::now(), false, false);
        while let Some((append, own)) = queue.pop_front_if(|(_, own)| own.is_none_or(|own| own == guard)) {
            is_released = true;
            match result {
                Err(error) if own.is_some() => reject_unverified(append, error),
                _ => is_staged |= self.stage_verified(append, own, now),
            }
        }
        if let Some((append, Some(next))) = queue.front() {
            // Otherwise the result is for batches that a leader change has rejected, and `next` is in flight.
            if is_released {
                self.request_verification(append, *next);
            }
            self.unverified.insert(producer_id, queue);
        }
        if is_staged {
            self.write_staged(clock::steady());
        }
    }
}

/// Fails a batch whose verification has failed with `error`.
///
/// Producers do not expect a coordinator's errors in a Produce response. NOT_ENOUGH_REPLICAS makes them retry without
/// refreshing their metadata.
fn reject_unverified(append: StagedAppend, error: ErrorCode) {
    use ErrorCode::*;
    let mode = append.completion.transaction().map_or(VerificationMode::Verify, |it| it.mode);
    let outcome = match mode.client_error(error) {
        ConcurrentTransactions if mode == VerificationMode::Add => AppendOutcome::failed(error),
        ConcurrentTransactions
        | NetworkException
        | CoordinatorLoadInProgress
        | CoordinatorNotAvailable
        | NotCoordinator => {
            let reason = "Unable to verify the partition has been added to the transaction.";
            let message = format!("{reason} Underlying error: {}", error.name());
            AppendOutcome { message: Some(message.into()), ..AppendOutcome::failed(NotEnoughReplicas) }
        }
        InvalidTxnState => AppendOutcome {
            message: Some("Partition was not added to the transaction".into()),
            ..AppendOutcome::failed(InvalidTxnState)
        },
        error => AppendOutcome::failed(error),
    };
    append.completion.fail(outcome);
}
