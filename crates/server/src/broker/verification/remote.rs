//! Batches the AddPartitionsToTxn requests to the transaction coordinators on other brokers.
//!
//! A transaction is sent at once while its coordinator has a free request slot. Otherwise it waits, and shares the next
//! request with the other waiting transactions. The caller bounds the queues, and has at most one query in progress per
//! transactional id.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use ottla_model::{ErrorCode, NodeId};
use ottla_protocol::AnyMessage;
use ottla_protocol::api::add_partitions_to_txn::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, AddPartitionsToTxnResult,
    AddPartitionsToTxnTransaction,
};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::broker::coordinator_runtime::InterBrokerClient;

/// Requests in flight per broker. One is not enough: its response waits for the slowest of its transactions.
const IN_FLIGHT_MAX: usize = 4;
/// The number of entries up to which transactions share a request. An Ottla broker handles it on a network thread.
const REQUEST_ENTRIES_MAX: usize = 2_000;

type Outcome = Result<AddPartitionsToTxnResult, ErrorCode>;
type Query = (AddPartitionsToTxnTransaction, oneshot::Sender<Outcome>);

/// The queries that wait for other brokers.
pub struct RemoteCoordinators {
    client: InterBrokerClient,
    queues: Mutex<BTreeMap<NodeId, Queue>>,
}

#[derive(Default)]
struct Queue {
    unsent: VecDeque<Query>,
    /// The number of tasks that send this queue's queries.
    senders: usize,
}

impl RemoteCoordinators {
    pub fn new(client: InterBrokerClient) -> Arc<Self> {
        Arc::new(Self { client, queues: Mutex::default() })
    }

    /// Returns the coordinator's result for one transaction. Dropping the future withdraws a query that is unsent.
    ///
    /// Errors: COORDINATOR_NOT_AVAILABLE, NETWORK_EXCEPTION, INVALID_TXN_STATE if this broker is not authorized, and
    /// the response's other top-level errors.
    pub async fn query(
        self: &Arc<Self>,
        coordinator: NodeId,
        transaction: AddPartitionsToTxnTransaction,
    ) -> Outcome {
        let (sender, outcome) = oneshot::channel();
        {
            let mut queues = self.queues.lock();
            let queue = queues.entry(coordinator).or_default();
            queue.unsent.push_back((transaction, sender));
            if queue.senders < IN_FLIGHT_MAX {
                queue.senders += 1;
                tokio::spawn(Arc::clone(self).send_all(coordinator));
            }
        }
        outcome.await.unwrap_or(Err(ErrorCode::NetworkException))
    }

    /// Sends requests until the coordinator's queue is empty.
    async fn send_all(self: Arc<Self>, coordinator: NodeId) {
        while let Some(queries) = self.take_next(coordinator) {
            let (mut transactions, mut senders) = (Vec::with_capacity(queries.len()), BTreeMap::new());
            for (transaction, sender) in queries {
                senders.insert(transaction.transactional_id.clone(), sender);
                transactions.push(transaction);
            }
            let request = AnyMessage::new(AddPartitionsToTxnRequest { transactions, ..Default::default() });
            let response = self.client.call(coordinator, &request).await;
            // A send fails if its query has timed out. A query without a result fails when its sender is dropped.
            match results_of(&response) {
                Ok(results) => {
                    for result in results {
                        if let Some(sender) = senders.remove(&result.transactional_id) {
                            let _ = sender.send(Ok(result.clone()));
                        }
                    }
                }
                Err(error) => senders.into_values().for_each(|sender| _ = sender.send(Err(error))),
            }
        }
    }

    /// Returns the queries of the next request, or ends the calling task.
    fn take_next(&self, coordinator: NodeId) -> Option<Vec<Query>> {
        let mut queues = self.queues.lock();
        let queue = queues.get_mut(&coordinator)?;
        let (mut queries, mut entries) = (Vec::new(), 0);
        while let Some((transaction, sender)) = queue.unsent.pop_front_if(|(transaction, _)| {
            entries == 0 || entries + entries_of(transaction) <= REQUEST_ENTRIES_MAX
        }) {
            if !sender.is_closed() {
                entries += entries_of(&transaction);
                queries.push((transaction, sender));
            }
        }
        if queries.is_empty() {
            queue.senders -= 1;
            return None;
        }
        Some(queries)
    }
}

/// Returns how much of a request's limit a transaction uses. One that exceeds the limit must not fail others.
fn entries_of(transaction: &AddPartitionsToTxnTransaction) -> usize {
    let elements: usize = transaction.topics.iter().map(|topic| 1 + topic.partitions.len()).sum();
    (1 + elements) * (1 + transaction.transactional_id.len() / 256)
}

fn results_of(response: &Result<AnyMessage, ErrorCode>) -> Result<&[AddPartitionsToTxnResult], ErrorCode> {
    let response = response.as_ref().map_err(|error| match error {
        ErrorCode::NetworkException | ErrorCode::RequestTimedOut => ErrorCode::NetworkException,
        _ => ErrorCode::CoordinatorNotAvailable,
    })?;
    let response = response.downcast_ref::<AddPartitionsToTxnResponse>();
    let response = response.expect("invariant: a response has the type that belongs to its request");
    match ErrorCode::from_code(response.error_code).unwrap_or(ErrorCode::UnknownServerError) {
        ErrorCode::None => Ok(&response.results_by_transaction),
        // It is not the producer that lacks the permission.
        ErrorCode::ClusterAuthorizationFailed => Err(ErrorCode::InvalidTxnState),
        error => Err(error),
    }
}
