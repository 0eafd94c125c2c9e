//! Inspection of producer state and transactions.

use std::collections::BTreeMap;

use ottla_model::{Millis, Offset, ProducerId, TopicPartition};
use ottla_protocol::api::describe_producers::{
    DescribeProducersRequest, DescribeProducersResponse, TopicRequest,
};
use ottla_protocol::api::describe_transactions::{
    DescribeTransactionsRequest, DescribeTransactionsResponse, TransactionState,
};
use ottla_protocol::api::list_transactions::{ListTransactionsRequest, ListTransactionsResponse};

use super::{Admin, checked, missing};
use crate::client::{CoordinatorKey, Target};
use crate::error::{Error, Result};

/// The state that a partition leader keeps for an idempotent or transactional producer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ActiveProducer {
    /// The producer id.
    pub id: ProducerId,
    /// The producer epoch, which increases when the producer restarts its sequence numbers.
    pub epoch: i32,
    /// The sequence number of the last record, or -1 before the first record.
    pub last_sequence: i32,
    /// The timestamp of the last appended batch, in milliseconds since the Unix epoch.
    pub last_timestamp: Millis,
    /// The epoch of the transaction coordinator, or `None` if there is none.
    pub coordinator_epoch: Option<i32>,
    /// The first offset of the open transaction, or `None` if no transaction is open.
    pub transaction_start: Option<Offset>,
}

/// A transaction as returned by [`Admin::list_transactions`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TransactionListing {
    /// The `transactional.id`.
    pub transactional_id: String,
    /// The current producer id.
    pub producer_id: ProducerId,
    /// The transaction state, by its Kafka name: `Ongoing`, `CompleteCommit` and so on.
    pub state: String,
}

/// The state of a transaction, as reported by its coordinator.
pub type TransactionDescription = TransactionState;

/// A filter for [`Admin::list_transactions`]. The default matches all transactions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TransactionFilter {
    /// The states to match, by their Kafka names, such as `Ongoing`. Empty matches all states.
    pub states: Vec<String>,
    /// The producer ids to match. Empty matches all producers.
    pub producer_ids: Vec<ProducerId>,
    /// Matches only transactions that have been running for longer than this many milliseconds.
    pub running_longer_ms: Option<i64>,
    /// A regular expression that the transactional id must match.
    pub id_pattern: Option<String>,
}

impl Admin {
    /// Returns the producer state of each partition, as kept by its leader.
    ///
    /// # Errors
    /// Fails as a whole, without retrying, if a partition does not exist or has no leader.
    pub async fn describe_producers(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, Vec<ActiveProducer>>> {
        let mut found = BTreeMap::new();
        for place in partitions {
            let topic =
                TopicRequest { name: (&*place.topic).into(), partition_indexes: vec![place.partition] };
            let check = |response: &DescribeProducersResponse| {
                let partition = response.topics.first().and_then(|topic| topic.partitions.first());
                let error =
                    partition.map(|partition| (partition.error_code, partition.error_message.as_deref()));
                error.map_or_else(missing, |(code, message)| Error::check(code, message))
            };
            let response =
                self.request_leader(place, DescribeProducersRequest { topics: vec![topic] }, check).await?;
            let producers =
                response.topics[0].partitions[0].active_producers.iter().map(|producer| ActiveProducer {
                    id: ProducerId(producer.producer_id),
                    epoch: producer.producer_epoch,
                    last_sequence: producer.last_sequence,
                    last_timestamp: Millis(producer.last_timestamp),
                    coordinator_epoch: Some(producer.coordinator_epoch).filter(|epoch| *epoch >= 0),
                    transaction_start: Some(Offset(producer.current_txn_start_offset))
                        .filter(|offset| offset.0 >= 0),
                });
            found.insert(place.clone(), producers.collect());
        }
        Ok(found)
    }

    /// Lists the matching transactions of all brokers, sorted by transactional id.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the filter contains an unknown state.
    pub async fn list_transactions(&self, filter: &TransactionFilter) -> Result<Vec<TransactionListing>> {
        let request = ListTransactionsRequest {
            state_filters: filter.states.iter().map(|state| state.as_str().into()).collect(),
            producer_id_filters: filter.producer_ids.iter().map(|id| id.0).collect(),
            duration_filter: filter.running_longer_ms.unwrap_or(-1),
            transactional_id_pattern: filter.id_pattern.as_deref().map(Into::into),
        };
        let check = |response: &ListTransactionsResponse| match response.unknown_state_filters.first() {
            Some(state) => Err(Error::invalid(format!("unknown transaction state {}", state.as_str()))),
            None => checked(response.error_code),
        };
        let responses = self.request_all(request, check).await?;
        let transactions = responses.values().flat_map(|response| &response.transaction_states);
        let listed = transactions.map(|transaction| TransactionListing {
            transactional_id: transaction.transactional_id.as_str().to_owned(),
            producer_id: ProducerId(transaction.producer_id),
            state: transaction.transaction_state.as_str().to_owned(),
        });
        let mut listed: Vec<TransactionListing> = listed.collect();
        listed.sort();
        Ok(listed)
    }

    /// Describes the transaction with the transactional id `id`.
    ///
    /// # Errors
    /// TRANSACTIONAL_ID_NOT_FOUND if the id is unknown.
    pub async fn describe_transaction(&self, id: &str) -> Result<TransactionDescription> {
        let request = DescribeTransactionsRequest { transactional_ids: vec![id.into()] };
        let target = Target::Coordinator(CoordinatorKey::Transaction(id.into()));
        let check = |response: &DescribeTransactionsResponse| {
            let transaction = response.transaction_states.first();
            transaction.map_or_else(missing, |transaction| checked(transaction.error_code))
        };
        let response = self.request(target, request, check).await?;
        response.transaction_states.into_iter().next().map_or_else(missing, Ok)
    }
}
