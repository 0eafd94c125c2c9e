//! DescribeTransactions, ListTransactions, and the summary for metrics.

use ottla_model::{ErrorCode, Millis};
use ottla_protocol::Str;
use ottla_protocol::api::describe_transactions::{self, TopicData};
use ottla_protocol::api::list_transactions;

use super::{TransactionCoordinator, WAITING_MAX};
use crate::transaction::metadata::{TransactionState, by_topic};
use crate::transaction::request::{ListFilter, Reply};

/// The state of one coordinator, for metrics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionSummary {
    /// The number of ids in each of [`TransactionState::ALL`].
    pub ids: [usize; TransactionState::ALL.len()],
    /// When the oldest transaction that is not complete began.
    pub oldest_start: Option<Millis>,
    /// The transactions that have completed since loading.
    pub committed: u64,
    pub aborted: u64,
    /// The bytes that the ids are charged, and their limit.
    pub memory_usage: (usize, usize),
    /// The requests that wait for the previous transaction of their id, and their limit.
    pub queue_usage: (usize, usize),
}

impl TransactionCoordinator {
    /// Counts the committed state of all ids.
    pub fn summary(&self) -> TransactionSummary {
        let (mut ids, mut oldest_start) = ([0; TransactionState::ALL.len()], None::<Millis>);
        for metadata in self.ids.values() {
            ids[metadata.state as usize] += 1;
            if metadata.state == TransactionState::Ongoing || metadata.state.prepared().is_some() {
                let started =
                    if metadata.started == Millis::NONE { metadata.updated } else { metadata.started };
                oldest_start = Some(oldest_start.map_or(started, |oldest| oldest.min(started)));
            }
        }
        TransactionSummary {
            ids,
            oldest_start,
            committed: self.committed,
            aborted: self.aborted,
            memory_usage: (self.memory_bytes, self.memory_bytes_max),
            queue_usage: (self.waiting.len(), WAITING_MAX),
        }
    }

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
