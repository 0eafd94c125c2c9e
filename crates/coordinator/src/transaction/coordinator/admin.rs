//! DescribeTransactions and ListTransactions.

use ottla_model::{ErrorCode, Millis};
use ottla_protocol::Str;
use ottla_protocol::api::describe_transactions::{self, TopicData};
use ottla_protocol::api::list_transactions;

use super::TransactionCoordinator;
use crate::transaction::metadata::by_topic;
use crate::transaction::request::{ListFilter, Reply};

impl TransactionCoordinator {
    /// Describes an id. A prepared transaction lists only the partitions that have no marker yet.
    ///
    /// Errors: TRANSACTIONAL_ID_NOT_FOUND.
    pub(super) fn describe(&self, id: &Str) -> Result<Reply, ErrorCode> {
        let metadata = self.ids.get(id).ok_or(ErrorCode::TransactionalIdNotFound)?;
        let partitions = self.markers.unwritten(id).unwrap_or(&metadata.partitions);
        Ok(Reply::Described(describe_transactions::TransactionState {
            error_code: 0,
            transactional_id: id.clone(),
            transaction_state: Str::from_static(metadata.state.name()),
            transaction_timeout_ms: metadata.timeout_ms,
            transaction_start_time_ms: metadata.started.0,
            producer_id: metadata.producer.id.0,
            producer_epoch: metadata.producer.epoch.0,
            topics: by_topic(partitions).map(|(topic, partitions)| TopicData { topic, partitions }).collect(),
        }))
    }

    pub(super) fn list(&self, now: Millis, filter: &ListFilter) -> Reply {
        let matching = self.ids.iter().filter(|(_, metadata)| filter.matches(metadata, now));
        let listed = matching.map(|(id, metadata)| list_transactions::TransactionState {
            transactional_id: id.clone(),
            producer_id: metadata.producer.id.0,
            transaction_state: Str::from_static(metadata.state.name()),
        });
        Reply::Listed(listed.collect())
    }
}
