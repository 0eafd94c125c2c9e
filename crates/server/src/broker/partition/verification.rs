//! The contract between a partition and the part of the broker that verifies transactions with their coordinators.

use std::cmp::Ordering;
use std::sync::{Arc, Weak};

use ottla_commit_log::TransactionProtocol;
use ottla_model::{ErrorCode, ProducerEpoch, ProducerId, TopicPartition};
use ottla_protocol::Str;

/// What the partition leader requests from the transaction coordinator, and which errors the client knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VerificationMode {
    /// Verify that the producer has added the partition. The client does not know TRANSACTION_ABORTABLE.
    Verify,
    /// The same for a client that knows TRANSACTION_ABORTABLE.
    VerifyAbortable,
    /// Add the partition to the transaction (transaction version 2).
    Add,
}

impl VerificationMode {
    /// Returns the mode of a request. `abortable_version` is the version of its API that added TRANSACTION_ABORTABLE.
    pub fn of(version: i16, abortable_version: i16) -> Self {
        match version.cmp(&abortable_version) {
            Ordering::Less => Self::Verify,
            Ordering::Equal => Self::VerifyAbortable,
            Ordering::Greater => Self::Add,
        }
    }

    pub fn protocol(self) -> TransactionProtocol {
        if self == Self::Add { TransactionProtocol::V2 } else { TransactionProtocol::V1 }
    }

    /// Converts a coordinator's error to one that the client expects from a write.
    pub fn client_error(self, error: ErrorCode) -> ErrorCode {
        match error {
            ErrorCode::ProducerFenced => ErrorCode::InvalidProducerEpoch,
            ErrorCode::TransactionAbortable if self == Self::Verify => ErrorCode::InvalidTxnState,
            error => error,
        }
    }
}

/// The transaction that a request writes in.
pub struct TransactionalRequest {
    pub transactional_id: Str,
    pub mode: VerificationMode,
    /// Weak, because partitions keep their pending requests and the verifier keeps the partitions.
    pub verifier: Weak<dyn VerificationSink>,
}

impl TransactionalRequest {
    /// Queries the coordinator in the background. The caller must have taken its verification guard.
    pub fn verify(
        &self,
        producer: (ProducerId, ProducerEpoch),
        partition: TopicPartition,
        on_complete: impl FnOnce(Result<(), ErrorCode>) + Send + 'static,
    ) {
        let Some(verifier) = self.verifier.upgrade() else {
            return on_complete(Err(ErrorCode::CoordinatorNotAvailable));
        };
        let (protocol, on_complete) = (self.mode.protocol(), Box::new(on_complete));
        let verification = Verification { producer, protocol, partition, on_complete };
        verifier.submit(&self.transactional_id, verification);
    }
}

/// A pending check that a partition belongs to a producer's transaction.
pub struct Verification {
    pub producer: (ProducerId, ProducerEpoch),
    pub protocol: TransactionProtocol,
    pub partition: TopicPartition,
    /// Receives the coordinator's decision.
    pub on_complete: Box<dyn FnOnce(Result<(), ErrorCode>) + Send>,
}

/// Sends verifications to transaction coordinators.
pub trait VerificationSink: Send + Sync {
    /// Queues a verification without blocking. Its callback runs exactly once, in bounded time.
    fn submit(self: Arc<Self>, transactional_id: &Str, verification: Verification);
}
