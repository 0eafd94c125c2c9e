//! Decides how a request changes a transactional id. The checks and their order are those of Apache Kafka.

use ottla_metadata::MetadataImage;
use ottla_model::{ErrorCode, Millis, ProducerEpoch, ProducerId};

use super::metadata::{
    Partitions, Producer, Protocol, TransactionMetadata, TransactionState, add_detached, by_topic,
};
use super::request::{Reply, Response};
use crate::machine::TransactionResult;

/// The outcome of a request that passed its checks.
pub(super) enum Decision {
    /// Nothing changes.
    Respond(Reply),
    /// The response is sent when the new state is committed.
    Write(TransactionMetadata, Response),
}

/// Why a request cannot be decided.
pub(super) enum Obstacle {
    Rejected(ErrorCode),
    /// The id's previous change is not complete: CONCURRENT_TRANSACTIONS.
    Busy,
    /// A partition is not in the coordinator's image. A marker for it would be skipped as if it had been deleted.
    UnknownPartition,
    /// The change needs a new producer id, and none is at hand.
    NoProducerId,
}

impl From<ErrorCode> for Obstacle {
    fn from(error: ErrorCode) -> Self {
        Self::Rejected(error)
    }
}

/// The inputs of a decision about one transactional id.
pub(super) struct Rules<'a> {
    pub now: Millis,
    /// The committed state, or `None` if the id is unknown.
    pub current: Option<&'a TransactionMetadata>,
    /// Whether a record of the id is in flight.
    pub is_pending: bool,
    /// The newest protocol that the cluster's `transaction.version` allows.
    pub cluster_protocol: Protocol,
    /// An unused producer id. A decision that needs one takes it.
    pub spare_producer_id: &'a mut Option<ProducerId>,
}

impl<'a> Rules<'a> {
    /// Decides InitProducerId. Errors: PRODUCER_FENCED.
    pub fn init_producer_id(
        &mut self,
        timeout_ms: i32,
        expected: Option<Producer>,
    ) -> Result<Decision, Obstacle> {
        self.check_idle()?;
        let (producer, last_epoch) = match self.current {
            None => (self.new_producer()?, ProducerEpoch::NONE),
            Some(current) => {
                // After a change of the producer id, a retry still names the exhausted producer.
                let is_known = |expected: Producer| {
                    expected.id == current.producer.id
                        || expected.id == current.previous_producer_id && expected.is_exhausted()
                };
                if !expected.is_none_or(is_known) {
                    return Err(ErrorCode::ProducerFenced.into());
                }
                if current.state == TransactionState::Ongoing {
                    // The client retries, and gets its epoch once the abort is complete.
                    let aborted = self.fence(current)?;
                    return Ok(Decision::Write(aborted, Err(ErrorCode::ConcurrentTransactions)));
                }
                self.raise_epoch(current, expected)?
            }
        };
        let metadata = TransactionMetadata {
            producer,
            previous_producer_id: self.current.map_or(producer.id, |current| current.producer.id),
            next_producer_id: ProducerId::NONE,
            last_epoch,
            timeout_ms,
            state: TransactionState::Empty,
            partitions: Partitions::new(),
            started: Millis::NONE,
            updated: self.now,
            protocol: self.current.map_or(Protocol::Original, |current| current.protocol),
        };
        Ok(Decision::Write(metadata, Ok(Reply::Producer(producer))))
    }

    /// Returns the producer for an InitProducerId, and the epoch with which that request may be repeated.
    fn raise_epoch(
        &mut self,
        current: &TransactionMetadata,
        expected: Option<Producer>,
    ) -> Result<(Producer, ProducerEpoch), Obstacle> {
        let known = current.producer;
        match expected.map(|expected| expected.epoch) {
            Some(epoch) if epoch != known.epoch => {
                let is_retry = epoch == current.last_epoch && known.epoch <= Producer::CLIENT_EPOCH_MAX;
                if is_retry { Ok((known, epoch)) } else { Err(ErrorCode::ProducerFenced.into()) }
            }
            epoch => {
                let raised =
                    if known.is_exhausted() { self.new_producer()? } else { known.with_next_epoch() };
                Ok((raised, epoch.unwrap_or(ProducerEpoch::NONE)))
            }
        }
    }

    /// Decides AddPartitionsToTxn and AddOffsetsToTxn. Errors: INVALID_PRODUCER_ID_MAPPING, PRODUCER_FENCED.
    pub fn add_partitions(
        &self,
        producer: Producer,
        partitions: &Partitions,
        protocol: Protocol,
        image: &MetadataImage,
    ) -> Result<Decision, Obstacle> {
        // This check comes first, because the producer may already use an id that only the pending state has.
        self.check_idle()?;
        let current = self.owned_by(producer)?;
        if producer.epoch > Producer::CLIENT_EPOCH_MAX {
            // No epoch would be left to end the transaction with.
            return Err(ErrorCode::ProducerFenced.into());
        }
        let is_ongoing = current.state == TransactionState::Ongoing;
        let added = Reply::Missing(Partitions::new());
        if is_ongoing && partitions.is_subset(&current.partitions) {
            return Ok(Decision::Respond(added));
        }
        let mut metadata = TransactionMetadata {
            state: TransactionState::Ongoing,
            protocol,
            ..successor(current, self.now)
        };
        if !is_ongoing {
            metadata.started = self.now;
        }
        for (topic, indexes) in by_topic(partitions.difference(&current.partitions)) {
            let known = image.topics.by_name(&topic).ok_or(Obstacle::UnknownPartition)?;
            if !indexes.iter().all(|index| known.partitions.contains_key(index)) {
                return Err(Obstacle::UnknownPartition);
            }
            add_detached(&mut metadata.partitions, &topic, indexes);
        }
        Ok(Decision::Write(metadata, Ok(added)))
    }

    /// Decides a verification. A pending record does not matter: a marker that follows it voids the verification.
    ///
    /// Errors: INVALID_PRODUCER_ID_MAPPING, PRODUCER_FENCED.
    pub fn verify_partitions(
        &self,
        producer: Producer,
        partitions: &Partitions,
    ) -> Result<Decision, Obstacle> {
        let current = self.owned_by(producer)?;
        if current.state.prepared().is_some() {
            return Err(Obstacle::Busy);
        }
        Ok(Decision::Respond(Reply::Missing(partitions.difference(&current.partitions).cloned().collect())))
    }

    /// Decides EndTxn. Errors: INVALID_PRODUCER_ID_MAPPING, PRODUCER_FENCED, INVALID_TXN_STATE.
    ///
    /// A coordinator that was replaced without knowing it would report the result of an earlier transaction. So a
    /// response that changes nothing waits for a copy of the current record, which only the true leader can commit.
    pub fn end(
        &mut self,
        producer: Producer,
        result: TransactionResult,
        protocol: Protocol,
    ) -> Result<Decision, Obstacle> {
        let decision = match protocol {
            Protocol::Original => self.end_original(producer, result),
            Protocol::V2 => self.end_v2(producer, result),
        };
        let Some(current) = self.current.filter(|_| self.check_idle().is_ok()) else { return decision };
        // No later coordinator can know more about an epoch that is over.
        let is_over = producer.id == current.producer.id && producer.epoch < current.producer.epoch;
        match decision {
            Ok(Decision::Respond(reply)) if !is_over => Ok(Decision::Write(current.clone(), Ok(reply))),
            Err(Obstacle::Rejected(error)) if !is_over => Ok(Decision::Write(current.clone(), Err(error))),
            decision => decision,
        }
    }

    /// Decides EndTxn in the original protocol, in which a retry looks like the first attempt.
    fn end_original(&self, producer: Producer, result: TransactionResult) -> Result<Decision, Obstacle> {
        let current = self.owned_by(producer)?;
        self.check_idle()?;
        let reply = Reply::Producer(producer);
        if current.state == TransactionState::Ongoing {
            Ok(Decision::Write(self.prepare(current, result, Protocol::Original), Ok(reply)))
        } else if current.state.completed() == Some(result) {
            Ok(Decision::Respond(reply))
        } else {
            Err(ErrorCode::InvalidTxnState.into())
        }
    }

    /// Decides EndTxn in version 2 of the protocol, in which a retry has the epoch before the current one.
    fn end_v2(&mut self, producer: Producer, result: TransactionResult) -> Result<Decision, Obstacle> {
        // This check comes first, because the producer may already use an id that only the pending state has.
        self.check_idle()?;
        let current = self.current.ok_or(ErrorCode::InvalidProducerIdMapping)?;
        let was_replaced = producer.id == current.previous_producer_id
            && producer.epoch == Producer::CLIENT_EPOCH_MAX
            && current.producer.epoch == ProducerEpoch(0);
        if producer.id != current.producer.id && !was_replaced {
            return Err(ErrorCode::InvalidProducerIdMapping.into());
        }
        if producer.epoch != current.producer.epoch {
            // Fencing in the original protocol can leave an epoch that no client may continue with.
            let is_usable = current.producer.epoch <= Producer::CLIENT_EPOCH_MAX;
            let is_retry = was_replaced || is_usable && producer.with_next_epoch() == current.producer;
            return match current.state.completed().filter(|_| is_retry) {
                Some(earlier) if earlier == result => {
                    Ok(Decision::Respond(Reply::Producer(current.producer)))
                }
                Some(_) => Err(ErrorCode::InvalidTxnState.into()),
                None => Err(ErrorCode::ProducerFenced.into()),
            };
        }
        // A client cannot know whether its first write began a transaction, so it may always abort.
        if current.state != TransactionState::Ongoing && result == TransactionResult::Commit {
            return Err(ErrorCode::InvalidTxnState.into());
        }
        let prepared = self.prepare_v2(current, result)?;
        let next = producer_after(&prepared);
        Ok(Decision::Write(prepared, Ok(Reply::Producer(next))))
    }

    /// Returns the state that aborts an ongoing transaction with a higher epoch than its producer has.
    pub fn fence(&mut self, current: &TransactionMetadata) -> Result<TransactionMetadata, Obstacle> {
        match self.cluster_protocol {
            Protocol::V2 => self.prepare_v2(current, TransactionResult::Abort),
            Protocol::Original => Ok(TransactionMetadata {
                producer: current.producer.with_next_epoch(),
                last_epoch: ProducerEpoch::NONE,
                ..self.prepare(current, TransactionResult::Abort, Protocol::Original)
            }),
        }
    }

    fn prepare(
        &self,
        current: &TransactionMetadata,
        result: TransactionResult,
        protocol: Protocol,
    ) -> TransactionMetadata {
        let state = match result {
            TransactionResult::Commit => TransactionState::PrepareCommit,
            TransactionResult::Abort => TransactionState::PrepareAbort,
        };
        let started = if current.state == TransactionState::Ongoing { current.started } else { self.now };
        TransactionMetadata { state, started, protocol, ..successor(current, self.now) }
    }

    /// Returns a prepared state whose markers have the next epoch.
    fn prepare_v2(
        &mut self,
        current: &TransactionMetadata,
        result: TransactionResult,
    ) -> Result<TransactionMetadata, Obstacle> {
        let is_exhausted = current.producer.is_exhausted();
        Ok(TransactionMetadata {
            next_producer_id: if is_exhausted { self.new_producer()?.id } else { ProducerId::NONE },
            producer: current.producer.with_next_epoch(),
            last_epoch: current.producer.epoch,
            ..self.prepare(current, result, Protocol::V2)
        })
    }

    fn check_idle(&self) -> Result<(), Obstacle> {
        let is_prepared = self.current.is_some_and(|current| current.state.prepared().is_some());
        if self.is_pending || is_prepared { Err(Obstacle::Busy) } else { Ok(()) }
    }

    /// Returns the current state if `producer` has the current id and epoch.
    fn owned_by(&self, producer: Producer) -> Result<&'a TransactionMetadata, ErrorCode> {
        match self.current {
            Some(current) if current.producer == producer => Ok(current),
            Some(current) if current.producer.id == producer.id => Err(ErrorCode::ProducerFenced),
            _ => Err(ErrorCode::InvalidProducerIdMapping),
        }
    }

    fn new_producer(&mut self) -> Result<Producer, Obstacle> {
        let id = self.spare_producer_id.take().ok_or(Obstacle::NoProducerId)?;
        Ok(Producer { id, epoch: ProducerEpoch(0) })
    }
}

/// Returns the state that follows a prepared one when all markers are written.
pub(super) fn complete(prepared: &TransactionMetadata, now: Millis) -> TransactionMetadata {
    let state = match prepared.state.prepared().expect("invariant: only a prepared transaction completes") {
        TransactionResult::Commit => TransactionState::CompleteCommit,
        TransactionResult::Abort => TransactionState::CompleteAbort,
    };
    TransactionMetadata {
        producer: producer_after(prepared),
        previous_producer_id: prepared.producer.id,
        next_producer_id: ProducerId::NONE,
        state,
        partitions: Partitions::new(),
        updated: now,
        ..*prepared
    }
}

/// Returns the producer of the transaction after a prepared one.
fn producer_after(prepared: &TransactionMetadata) -> Producer {
    match prepared.next_producer_id {
        id if id.is_some() => Producer { id, epoch: ProducerEpoch(0) },
        _ => prepared.producer,
    }
}

/// Returns a copy of a state with the fields that every change sets.
fn successor(current: &TransactionMetadata, now: Millis) -> TransactionMetadata {
    TransactionMetadata { previous_producer_id: current.producer.id, updated: now, ..current.clone() }
}
