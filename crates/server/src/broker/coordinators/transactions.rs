//! Sets up the coordinator runtime for transactions, and routes requests to it.
//!
//! A coordinator responds to EndTxn when the prepared state is committed. This module then delivers the markers, and
//! combines those of all coordinators for another broker. The producer's next transaction waits inside the coordinator
//! until this one is complete.

mod sender;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ottla_coordinator::ClientContext;
use ottla_coordinator::transaction::{
    Operation, Partitions, Producer, Protocol, Reply, Request, Response, TransactionConfig,
    TransactionCoordinator, by_topic,
};
use ottla_metadata::configs::mirrors::TopicMirror;
use ottla_model::ErrorCode;
use ottla_protocol::Str;
use ottla_protocol::api::add_partitions_to_txn::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult,
    AddPartitionsToTxnTransaction,
};
use ottla_record::Compression;
use ottla_rpc::RpcNetwork;

use self::sender::TransactionSender;
use super::coordinator_runtime::{CoordinatorRuntime, RuntimeConfig};
use super::groups::GroupCoordinators;
use super::producer_ids::ProducerIds;
use crate::broker::context::internal_topics::{self, TRANSACTION_STATE};
use crate::broker::context::{BrokerContext, SharedImage};
use crate::broker::partition;

/// The transaction coordinators of this broker.
pub struct Transactions {
    pub coordinators: Arc<CoordinatorRuntime<TransactionCoordinator>>,
    image: SharedImage,
}

impl Transactions {
    /// Returns the runtime for `__transaction_state`, configured by the broker's `transaction.*` configs.
    pub fn new(
        broker: &Arc<BrokerContext>,
        network: Arc<RpcNetwork>,
        partitions: Arc<partition::Partitions>,
        groups: Arc<GroupCoordinators>,
        producer_ids: Arc<ProducerIds>,
    ) -> Arc<Self> {
        let transactions = &broker.config.transactions;
        let machine = TransactionConfig {
            node_id: broker.node_id,
            timeout_ms_max: transactions.timeout_ms_max,
            timeout_check_interval_ms: transactions.timeout_check_interval_ms.into(),
            id_expiration_ms: transactions.id_expiration_ms.into(),
            expiration_check_interval_ms: transactions.expiration_check_interval_ms.into(),
            concurrent_wait_ms: transactions.add_partitions_retry_backoff_max_ms.into(),
            memory_bytes_max: broker.config.resources.transactional_ids_bytes(),
        };
        let config = RuntimeConfig {
            topic: TRANSACTION_STATE,
            partitions: transactions.topic_num_partitions,
            compression: Compression::NONE,
            load_buffer_bytes: usize::try_from(transactions.load_buffer_bytes).unwrap_or(0).max(1),
            commit_timeout: Duration::from_millis(TransactionConfig::WRITE_TIMEOUT_MS as u64),
        };
        let sender = Box::new(TransactionSender::new(broker, network, partitions, groups, producer_ids));
        let coordinators =
            Arc::new(CoordinatorRuntime::new(config, machine, broker.shared_image(), Some(sender)));
        Arc::new(Self { coordinators, image: broker.shared_image() })
    }

    /// Passes an operation to the coordinator of `transactional_id`, if that is on this broker.
    ///
    /// Errors: NOT_COORDINATOR, COORDINATOR_LOAD_IN_PROGRESS, and those of the operation.
    pub async fn request(&self, transactional_id: &Str, operation: Operation) -> Response {
        let request = Request { transactional_id: transactional_id.clone(), operation };
        self.coordinators.request(transactional_id, ClientContext::default(), request).await?
    }

    /// Adds or verifies partitions for a partition leader, as versions 4 and later of AddPartitionsToTxn do.
    pub async fn add_partitions(
        &self,
        transaction: AddPartitionsToTxnTransaction,
    ) -> AddPartitionsToTxnResult {
        self.add_partitions_in(Protocol::V2, transaction, &BTreeSet::new()).await
    }

    /// Adds or verifies partitions, and returns an error code for each. In the original protocol the sender is a
    /// client, which may not add internal or `unauthorized` topics. One partition that cannot be added fails the
    /// others too.
    pub async fn add_partitions_in(
        &self,
        protocol: Protocol,
        transaction: AddPartitionsToTxnTransaction,
        unauthorized: &BTreeSet<Str>,
    ) -> AddPartitionsToTxnResult {
        let AddPartitionsToTxnTransaction {
            transactional_id,
            producer_id,
            producer_epoch,
            verify_only,
            topics,
        } = transaction;
        let mut partitions = Partitions::new();
        for topic in &topics {
            partitions.extend(topic.partitions.iter().map(|index| (topic.name.clone(), *index)));
        }
        let producer = Producer::new(producer_id, producer_epoch);
        let topic_results = if let Some(rejected) = self.check_partitions(protocol, &partitions, unauthorized)
        {
            rejected
        } else if verify_only {
            let operation = Operation::VerifyPartitions { producer, partitions: partitions.clone() };
            let response = self.request(&transactional_id, operation).await;
            results(by_topic(&partitions), |partition| match &response {
                Ok(Reply::Missing(missing)) if missing.contains(partition) => ErrorCode::TransactionAbortable,
                Ok(_) => ErrorCode::None,
                Err(error) => *error,
            })
        } else {
            let operation = Operation::AddPartitions { producer, partitions, protocol };
            let error = self.request(&transactional_id, operation).await.err().unwrap_or_default();
            // As in Apache Kafka, only this response repeats the entries that the request repeats.
            results(topics.into_iter().map(|topic| (topic.name, topic.partitions)), |_| error)
        };
        AddPartitionsToTxnResult { transactional_id, topic_results }
    }

    /// Returns the results for all partitions if any of them cannot be added.
    fn check_partitions(
        &self,
        protocol: Protocol,
        partitions: &Partitions,
        unauthorized: &BTreeSet<Str>,
    ) -> Option<Vec<AddPartitionsToTxnTopicResult>> {
        let image = self.image.load();
        let error = |(topic, index): &(Str, i32)| {
            if (protocol == Protocol::Original && internal_topics::is_internal(topic))
                || unauthorized.contains(topic)
            {
                return Some(ErrorCode::TopicAuthorizationFailed);
            }
            let exists =
                image.topics.by_name(topic).is_some_and(|known| known.partitions.contains_key(index));
            let read_only = || {
                let state = TopicMirror::of(&image.configs.topic(topic))?.of_partition(*index).state;
                state.is_read_only().then_some(state)
            };
            (!exists)
                .then_some(ErrorCode::UnknownTopicOrPartition)
                .or_else(|| Some(partition::write_rejection(read_only()?)))
        };
        partitions.iter().find_map(error)?;
        Some(results(by_topic(partitions), |partition| {
            error(partition).unwrap_or(ErrorCode::OperationNotAttempted)
        }))
    }
}

/// Builds the results of AddPartitionsToTxn from the error code of each partition.
pub fn results(
    topics: impl Iterator<Item = (Str, Vec<i32>)>,
    error_of: impl Fn(&(Str, i32)) -> ErrorCode,
) -> Vec<AddPartitionsToTxnTopicResult> {
    let topic_result = |(name, indexes): (Str, Vec<i32>)| {
        let result = |partition_index| AddPartitionsToTxnPartitionResult {
            partition_index,
            partition_error_code: error_of(&(name.clone(), partition_index)).code(),
        };
        let results_by_partition = indexes.into_iter().map(result).collect();
        AddPartitionsToTxnTopicResult { name, results_by_partition }
    };
    topics.map(topic_result).collect()
}
