//! Inspection of producer state and transactions, and the two ways to end a transaction from outside.

use std::collections::BTreeMap;

use ottla_model::{Millis, NodeId, Offset, ProducerId, TopicPartition};
use ottla_protocol::api::describe_producers::{DescribeProducersRequest, ProducerState, TopicRequest};
use ottla_protocol::api::describe_transactions::{
    DescribeTransactionsRequest, DescribeTransactionsResponse, TransactionState,
};
use ottla_protocol::api::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};
use ottla_protocol::api::list_transactions::{ListTransactionsRequest, ListTransactionsResponse};
use ottla_protocol::api::write_txn_markers::{
    WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};

use super::offsets::leader;
use super::{Admin, by_topic, checked, missing};
use crate::client::{CoordinatorKey, Target};
use crate::error::{Error, Result};

/// The most partitions in one DescribeProducers request, which keeps its response small.
const PARTITIONS_PER_REQUEST_MAX: usize = 1000;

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

/// A transaction that is open in one partition, for [`Admin::abort_transaction`]. [`Admin::describe_producers`] returns
/// the values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenTransaction {
    /// The partition.
    pub partition: TopicPartition,
    /// The producer id.
    pub producer_id: ProducerId,
    /// The producer's epoch in that partition.
    pub producer_epoch: i16,
    /// The coordinator epoch of the producer's last marker in that partition, or 0 if it has none.
    pub coordinator_epoch: i32,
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
        let attempt = async |_| {
            let metadata = self.metadata().await?;
            let mut by_leader = BTreeMap::<_, Vec<_>>::new();
            for partition in partitions {
                match leader(&metadata, partition) {
                    Ok(leader) => by_leader.entry(leader).or_default().push(partition.clone()),
                    Err(error) => return Ok(Err(error)),
                }
            }
            let mut found = BTreeMap::new();
            for (leader, partitions) in by_leader {
                found.extend(self.producers_at(leader, &partitions).await??);
            }
            Ok(Ok(found))
        };
        self.client.retry(self.client.api_timeout(), "DescribeProducers", attempt).await?
    }

    /// Returns the producer state of each partition, as kept by the replica on `broker`.
    ///
    /// # Errors
    /// Fails as a whole, without retrying, if the broker is not in the cluster or lacks one of the partitions.
    pub async fn describe_producers_on(
        &self,
        broker: NodeId,
        partitions: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, Vec<ActiveProducer>>> {
        if self.metadata().await?.broker(broker).is_none() {
            return Err(Error::invalid(format!("broker {broker} is not in the cluster")));
        }
        let attempt = |_| self.producers_at(broker, partitions);
        self.client.retry(self.client.api_timeout(), "DescribeProducers", attempt).await?
    }

    /// Queries one broker, without retries. The inner error is that of a partition.
    async fn producers_at(
        &self,
        broker: NodeId,
        partitions: &[TopicPartition],
    ) -> Result<Result<BTreeMap<TopicPartition, Vec<ActiveProducer>>>> {
        let mut found = BTreeMap::new();
        for partitions in partitions.chunks(PARTITIONS_PER_REQUEST_MAX) {
            let topics = by_topic(partitions).into_iter();
            let topics =
                topics.map(|(name, partition_indexes)| TopicRequest { name: name.into(), partition_indexes });
            let request = DescribeProducersRequest { topics: topics.collect() };
            for topic in self.client.request(Target::Node(broker), request).await?.topics {
                for result in topic.partitions {
                    let partition = TopicPartition::new(topic.name.as_str(), result.partition_index);
                    let message = result.error_message.map_or_else(|| partition.to_string(), String::from);
                    if let Err(error) = Error::check(result.error_code, Some(message)) {
                        return Ok(Err(error));
                    }
                    found.insert(partition, result.active_producers.iter().map(active_producer).collect());
                }
            }
        }
        Ok(if partitions.iter().all(|partition| found.contains_key(partition)) {
            Ok(found)
        } else {
            missing()
        })
    }

    /// Lists the matching transactions of all brokers, sorted by transactional id.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the filter contains an unknown state.
    pub async fn list_transactions(&self, filter: &TransactionFilter) -> Result<Vec<TransactionListing>> {
        let mut listed: Vec<_> =
            self.list_transactions_by_broker(filter).await?.into_values().flatten().collect();
        listed.sort();
        Ok(listed)
    }

    /// Lists the matching transactions like [`Self::list_transactions`], grouped by their coordinator.
    pub async fn list_transactions_by_broker(
        &self,
        filter: &TransactionFilter,
    ) -> Result<BTreeMap<NodeId, Vec<TransactionListing>>> {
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
        let listings = |response: ListTransactionsResponse| {
            let listed = response.transaction_states.into_iter().map(|transaction| TransactionListing {
                transactional_id: transaction.transactional_id.into(),
                producer_id: ProducerId(transaction.producer_id),
                state: transaction.transaction_state.into(),
            });
            let mut listed: Vec<TransactionListing> = listed.collect();
            listed.sort();
            listed
        };
        Ok(responses.into_iter().map(|(broker, response)| (broker, listings(response))).collect())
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

    /// Returns the broker that coordinates the transactional id `id`, whether or not the id is in use.
    pub async fn transaction_coordinator(&self, id: &str) -> Result<NodeId> {
        let key = CoordinatorKey::Transaction(id.into());
        self.client
            .retry(self.client.api_timeout(), "FindCoordinator", |_| self.client.find_coordinator(&key))
            .await
    }

    /// Aborts a hanging transaction in one partition by writing a marker there, without its coordinator (KIP-664).
    ///
    /// Use it only for a transaction that the coordinator does not know. Otherwise the other partitions may still
    /// commit; [`Self::fence_producer`] ends such a transaction as a whole.
    ///
    /// # Errors
    /// INVALID_PRODUCER_EPOCH or TRANSACTION_COORDINATOR_FENCED if the partition has seen a later epoch. Fails without
    /// retrying if the partition does not exist or has no leader.
    pub async fn abort_transaction(&self, transaction: &OpenTransaction) -> Result<()> {
        let OpenTransaction { partition, producer_id, producer_epoch, coordinator_epoch } = transaction;
        let name = (&*partition.topic).into();
        let marker = WritableTxnMarker {
            producer_id: producer_id.0,
            producer_epoch: *producer_epoch,
            transaction_result: false,
            topics: vec![WritableTxnMarkerTopic { name, partition_indexes: vec![partition.partition] }],
            coordinator_epoch: *coordinator_epoch,
            ..Default::default()
        };
        let check = |response: &WriteTxnMarkersResponse| {
            let topics = response.markers.iter().flat_map(|marker| &marker.topics);
            let result = topics.flat_map(|topic| &topic.partitions).next();
            result.map_or_else(missing, |result| Error::check(result.error_code, Some(partition.to_string())))
        };
        self.request_leader(partition, WriteTxnMarkersRequest { markers: vec![marker] }, check)
            .await
            .map(drop)
    }

    /// Fences the producers with the transactional id `id` and aborts their open transaction, if any. Returns the new
    /// producer id and epoch. An id that is not in use is created.
    pub async fn fence_producer(&self, id: &str) -> Result<(ProducerId, i16)> {
        let request = InitProducerIdRequest {
            transactional_id: Some(id.into()),
            // No transaction follows, but the coordinator also applies this timeout to its own write.
            transaction_timeout_ms: self.client.request_timeout().as_millis().max(1) as i32,
            ..Default::default()
        };
        let target = Target::Coordinator(CoordinatorKey::Transaction(id.into()));
        let check = |response: &InitProducerIdResponse| checked(response.error_code);
        let response = self.request(target, request, check).await?;
        Ok((ProducerId(response.producer_id), response.producer_epoch))
    }
}

fn active_producer(producer: &ProducerState) -> ActiveProducer {
    ActiveProducer {
        id: ProducerId(producer.producer_id),
        epoch: producer.producer_epoch,
        last_sequence: producer.last_sequence,
        last_timestamp: Millis(producer.last_timestamp),
        coordinator_epoch: Some(producer.coordinator_epoch).filter(|epoch| *epoch >= 0),
        transaction_start: Some(Offset(producer.current_txn_start_offset)).filter(|offset| offset.0 >= 0),
    }
}
