//! Verifies transactional writes with their transaction coordinators (KIP-890).
//!
//! Each transactional id with pending verifications has one task. The task sends all of them to the coordinator as one
//! transaction of AddPartitionsToTxn, because the coordinator rejects concurrent changes to a transaction. It calls a
//! coordinator on this broker directly; the transactions for another broker share requests.
//!
//! TxnOffsetCommit is verified in the same way as a produced batch, before it reaches the group coordinator.
//!
//! Invariants: a verification succeeds only if the coordinator confirms its partition in a request that was sent after
//! the verification was submitted. Every verification completes in bounded time. The exception is a coordinator from
//! before Apache Kafka 3.6, which cannot confirm anything: as in Kafka, its transactions are not verified.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ottla_commit_log::TransactionProtocol;
use ottla_metadata::features::{METADATA_VERSION, MetadataVersion};
use ottla_model::{ErrorCode, NodeId};
use ottla_protocol::Str;
use ottla_protocol::api::add_partitions_to_txn::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, AddPartitionsToTxnResult, AddPartitionsToTxnTopic,
    AddPartitionsToTxnTransaction,
};
use ottla_rpc::RpcNetwork;
use ottla_runtime::threads;
use ottla_timers::Timer;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep, timeout};

use super::transactions::Transactions;
use crate::broker::context::BrokerContext;
use crate::broker::context::internal_topics::TRANSACTION_STATE;
use crate::broker::partition::{Verification, VerificationSink};
use crate::broker::peers::{BatchedCall, CallKey, Dispatch, PeerClient, Replies, RequestOutcome};

/// The maximum number of pending verifications. Further ones fail with an error that clients retry.
const PENDING_MAX: usize = 100_000;
/// The timeout of one query of a coordinator. It is short, because the client's retry finds a new coordinator sooner
/// than a dead one fails.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);

/// The pending verifications of this broker.
pub struct Verifier {
    broker: Arc<BrokerContext>,
    local: Arc<Transactions>,
    client: PeerClient,
    pending: Mutex<Pending>,
    /// Shards also run on threads outside the tokio runtime.
    query_timeout: Duration,
    tokio: Handle,
}

#[derive(Default)]
struct Pending {
    /// The verifications that are not sent yet. A transactional id has an entry for as long as its task runs.
    unsent: BTreeMap<Str, Vec<Verification>>,
    /// The number of verifications that are unsent or in flight.
    count: usize,
}

impl Verifier {
    /// Returns the number of verifications that are unsent or in flight, and their limit.
    pub fn usage(&self) -> (usize, usize) {
        (self.pending.lock().count, PENDING_MAX)
    }

    /// Must be called inside a runtime.
    pub fn new(broker: Arc<BrokerContext>, network: Arc<RpcNetwork>, local: Arc<Transactions>) -> Arc<Self> {
        let client_id = format!("AddPartitionsManager-client-{}", broker.node_id);
        let query_timeout = Timer::TransactionVerification.or(QUERY_TIMEOUT);
        let client = PeerClient::new(&broker, network, client_id, query_timeout);
        Arc::new(Self {
            broker,
            local,
            client,
            query_timeout,
            pending: Mutex::default(),
            tokio: Handle::current(),
        })
    }

    /// Completes the verifications of a transactional id until none is left.
    async fn run(self: Arc<Self>, transactional_id: Str) {
        let mut completed = 0;
        while let Some(verifications) = self.take_next(&transactional_id, completed) {
            let transaction = transaction_of(&transactional_id, &verifications);
            completed = verifications.len();
            if transaction.verify_only && self.predates_verification(&transactional_id) {
                verifications.into_iter().for_each(|it| (it.on_complete)(Ok(())));
            } else {
                complete(verifications, self.query_with_retries(transaction).await);
            }
        }
    }

    /// Returns whether the registration of the id's coordinator shows a release that cannot verify transactions.
    fn predates_verification(&self, transactional_id: &str) -> bool {
        let image = self.broker.image();
        if image.metadata_version().supports_transaction_verification() {
            return false;
        }
        let coordinator = self.coordinator_of(transactional_id).and_then(|id| image.cluster.broker(id));
        let levels = coordinator.and_then(|it| it.features.iter().find(|it| *it.name == *METADATA_VERSION));
        levels.is_some_and(|levels| !MetadataVersion(levels.max).supports_transaction_verification())
    }

    /// Returns the oldest unsent verification and those of the same producer, or ends the id's task.
    fn take_next(&self, transactional_id: &Str, completed: usize) -> Option<Vec<Verification>> {
        let mut pending = self.pending.lock();
        pending.count -= completed;
        let unsent = pending.unsent.get_mut(transactional_id)?;
        let Some(oldest) = unsent.first().map(|it| (it.producer, it.protocol)) else {
            pending.unsent.remove(transactional_id);
            return None;
        };
        Some(unsent.extract_if(.., |it| (it.producer, it.protocol) == oldest).collect())
    }

    /// In version 2 a producer's next transaction often begins before its previous one is complete. Retrying here is
    /// faster than the producer's backoff, and saves sending the records again.
    async fn query_with_retries(
        &self,
        transaction: AddPartitionsToTxnTransaction,
    ) -> Result<AddPartitionsToTxnResult, ErrorCode> {
        let config = &self.broker.config.transactions;
        let duration = |ms: i32| Duration::from_millis(ms.max(0) as u64);
        let retry_until = Instant::now() + duration(config.add_partitions_retry_backoff_max_ms);
        loop {
            let result = timeout(self.query_timeout, self.query(transaction.clone())).await;
            let result = result.map_err(|_| ErrorCode::NetworkException)??;
            let is_concurrent =
                errors_of(&result).any(|(_, error)| error == ErrorCode::ConcurrentTransactions);
            if transaction.verify_only || !is_concurrent || Instant::now() >= retry_until {
                return Ok(result);
            }
            sleep(duration(config.add_partitions_retry_backoff_ms)).await;
        }
    }

    async fn query(
        &self,
        transaction: AddPartitionsToTxnTransaction,
    ) -> Result<AddPartitionsToTxnResult, ErrorCode> {
        let coordinator =
            self.coordinator_of(&transaction.transactional_id).ok_or(ErrorCode::CoordinatorNotAvailable)?;
        let local = |mut request: AddPartitionsToTxnRequest| async move {
            let result = self.local.add_partitions(request.transactions.remove(0)).await;
            Ok(AddPartitionsToTxnResponse { results_by_transaction: vec![result], ..Default::default() })
        };
        self.client.call_batched(coordinator, transaction, local).await
    }

    fn coordinator_of(&self, transactional_id: &str) -> Option<NodeId> {
        let (image, index) = (self.broker.image(), self.local.coordinators.partition_of(transactional_id));
        let partition = image.topics.by_name(TRANSACTION_STATE)?.partitions.get(&index)?;
        Some(partition.leader).filter(|leader| leader.is_some())
    }
}

impl VerificationSink for Verifier {
    fn submit(self: Arc<Self>, transactional_id: &Str, verification: Verification) {
        let mut pending = self.pending.lock();
        if pending.count >= PENDING_MAX {
            drop(pending);
            return (verification.on_complete)(Err(ErrorCode::CoordinatorNotAvailable));
        }
        pending.count += 1;
        match pending.unsent.entry(transactional_id.clone()) {
            Entry::Occupied(entry) => entry.into_mut().push(verification),
            Entry::Vacant(entry) => {
                entry.insert(vec![verification]);
                drop(pending);
                threads::current_or(&self.tokio).spawn(Arc::clone(&self).run(transactional_id.clone()));
            }
        }
    }
}

impl BatchedCall for AddPartitionsToTxnTransaction {
    type Request = AddPartitionsToTxnRequest;
    type Reply = AddPartitionsToTxnResult;

    /// An Ottla broker handles a request of this size on a network thread.
    const ENTRIES_MAX: usize = 2_000;
    const DISPATCH: Dispatch = Dispatch::Promptly;
    const OMITTED: ErrorCode = ErrorCode::NetworkException;

    fn key(&self) -> CallKey {
        CallKey::Transaction(self.transactional_id.clone())
    }

    fn entries(&self) -> usize {
        let elements: usize = self.topics.iter().map(|topic| 1 + topic.partitions.len()).sum();
        (1 + elements) * (1 + self.transactional_id.len() / 256)
    }

    fn request(transactions: Vec<Self>) -> Self::Request {
        AddPartitionsToTxnRequest { transactions, ..Default::default() }
    }

    fn replies(outcome: RequestOutcome<Self::Request>) -> Replies<Self::Reply> {
        let response = outcome.map_err(|error| match error {
            ErrorCode::NetworkException | ErrorCode::RequestTimedOut => ErrorCode::NetworkException,
            _ => ErrorCode::CoordinatorNotAvailable,
        })?;
        let keyed = |result: Self::Reply| (CallKey::Transaction(result.transactional_id.clone()), result);
        match ErrorCode::from_wire(response.error_code) {
            ErrorCode::None => Ok(response.results_by_transaction.into_iter().map(keyed).collect()),
            // It is not the producer that lacks the permission.
            ErrorCode::ClusterAuthorizationFailed => Err(ErrorCode::InvalidTxnState),
            error => Err(error),
        }
    }
}

/// Returns the transaction that covers `verifications`, which are not empty and have the same producer and protocol.
fn transaction_of(transactional_id: &Str, verifications: &[Verification]) -> AddPartitionsToTxnTransaction {
    let mut topics: BTreeMap<&str, BTreeSet<i32>> = BTreeMap::new();
    for Verification { partition, .. } in verifications {
        topics.entry(&*partition.topic).or_default().insert(partition.partition);
    }
    let topics = topics.into_iter().map(|(name, partitions)| AddPartitionsToTxnTopic {
        name: Str::from(name),
        partitions: partitions.into_iter().collect(),
    });
    let Verification { producer: (producer_id, producer_epoch), protocol, .. } = &verifications[0];
    AddPartitionsToTxnTransaction {
        transactional_id: transactional_id.clone(),
        producer_id: producer_id.0,
        producer_epoch: producer_epoch.0,
        verify_only: *protocol == TransactionProtocol::V1,
        topics: topics.collect(),
    }
}

/// Returns the topic, the partition and the error code of each result.
fn errors_of(result: &AddPartitionsToTxnResult) -> impl Iterator<Item = ((&str, i32), ErrorCode)> {
    result.topic_results.iter().flat_map(|topic| {
        topic.results_by_partition.iter().map(move |partition| {
            let error = ErrorCode::from_wire(partition.partition_error_code);
            ((topic.name.as_str(), partition.partition_index), error)
        })
    })
}

fn complete(verifications: Vec<Verification>, result: Result<AddPartitionsToTxnResult, ErrorCode>) {
    let errors: BTreeMap<_, _> = result.iter().flat_map(errors_of).collect();
    let otherwise = result.as_ref().err().copied().unwrap_or(ErrorCode::NetworkException);
    for Verification { partition, on_complete, .. } in verifications {
        let error = errors.get(&(&*partition.topic, partition.partition)).copied().unwrap_or(otherwise);
        on_complete(match error {
            ErrorCode::None => Ok(()),
            // The coordinator does not know another partition yet. Producers would not retry after this error.
            ErrorCode::OperationNotAttempted => Err(ErrorCode::CoordinatorNotAvailable),
            error => Err(error),
        });
    }
}
