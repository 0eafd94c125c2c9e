//! Planted bugs in a broker's handling of transactions.
//!
//! The hook sees only requests that arrive on a connection, so a bug in markers or verification is absent while the
//! coordinator also leads the partition.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use bytes::Bytes;
use ottla_model::Uuid;
use ottla_model::{ErrorCode, LeaderEpoch};
use ottla_protocol::api::add_partitions_to_txn::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse,
    AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult,
};
use ottla_protocol::api::end_txn::{EndTxnRequest, EndTxnResponse};
use ottla_protocol::api::fetch::{FetchPartition, FetchTopic};
use ottla_protocol::api::fetch::{FetchRequest, FetchResponse, FetchableTopicResponse, PartitionData};
use ottla_protocol::api::init_producer_id::InitProducerIdRequest;
use ottla_protocol::api::offset_fetch::OffsetFetchRequest;
use ottla_protocol::api::txn_offset_commit::TxnOffsetCommitRequest;
use ottla_protocol::api::write_txn_markers::WriteTxnMarkersRequest;
use ottla_protocol::{ApiKey, Str};
use ottla_record::Batches;
use ottla_server::api::{Intervention, RequestContext, RequestHook};

use super::{answer, decode, replace};
use crate::cluster::batches::{READ_COMMITTED, read};
use crate::cluster::life::{SharedLife, node};
use crate::cluster::session::group_coordinator;

use crate::planted_bug::PlantedBug;

/// The highest timeout that `transaction.max.timeout.ms` allows by default. No run takes that long.
const TIMEOUT_MS_MAX: i32 = 900_000;

/// The hook of a node with one of [`PlantedBug::OF_TRANSACTIONS`].
#[derive(Debug)]
pub struct TransactionTamper {
    planted_bug: PlantedBug,
    life: SharedLife,
    seen: Mutex<Seen>,
}

/// The earlier requests that a bug depends on.
#[derive(Debug, Default)]
struct Seen {
    /// Producer ids and epochs.
    epochs: BTreeSet<(i64, i16)>,
    /// Producer ids and epochs of markers, with their topic and partition.
    markers: BTreeSet<(i64, i16, Str, i32)>,
    /// By group: the coordinator's leader epoch at the last TxnOffsetCommit.
    offset_commits: BTreeMap<Str, LeaderEpoch>,
}

impl TransactionTamper {
    pub fn new(planted_bug: PlantedBug, life: SharedLife) -> Self {
        Self { planted_bug, life, seen: Mutex::default() }
    }

    fn coordinator_epoch(&self, group: &str) -> Option<LeaderEpoch> {
        let partition = group_coordinator(group);
        let handle = node(&self.life)?.broker().partitions.by_name(partition.topic, partition.index).ok()?;
        Some(handle.leader_epoch())
    }

    /// Serves a read-committed fetch on a leader in place of the handler.
    fn fetch(&self, request: &FetchRequest) -> Option<FetchResponse> {
        let respond = |topic: &FetchTopic| {
            let partitions = topic
                .partitions
                .iter()
                .map(|wanted| self.read_partition(topic.topic_id, wanted))
                .collect::<Option<_>>()?;
            Some(FetchableTopicResponse { topic_id: topic.topic_id, partitions, ..Default::default() })
        };
        (request.isolation_level == READ_COMMITTED && request.session_id == 0).then_some(())?;
        let responses = request.topics.iter().map(respond).collect::<Option<_>>()?;
        Some(FetchResponse { responses, ..Default::default() })
    }

    fn read_partition(&self, topic_id: Uuid, wanted: &FetchPartition) -> Option<PartitionData> {
        let handle = node(&self.life)?.broker().partitions.by_id(topic_id, wanted.partition).ok()?;
        handle.check_leader_epoch(LeaderEpoch(wanted.current_leader_epoch)).ok()?;
        let view = &handle.run_blocking(|it| it.log.view())?;
        let mut stable = view.last_stable_offset();
        if self.planted_bug == PlantedBug::ForgetOpenTransactions && stable < handle.epoch_start() {
            stable = handle.epoch_start().min(view.high_watermark());
        }
        let (mut bytes, mut aborted) =
            read(view, wanted.fetch_offset, stable, wanted.partition_max_bytes).ok()?;
        if self.planted_bug == PlantedBug::OmitEarlierAborts {
            aborted.retain(|transaction| transaction.first_offset >= wanted.fetch_offset);
        }
        if self.planted_bug == PlantedBug::CutFetchAtStart
            && bytes.len() == wanted.partition_max_bytes as usize
        {
            let first = Batches::new(bytes.clone()).next()?.ok()?;
            bytes = bytes.slice(first.bytes.len()..);
        }
        Some(PartitionData {
            partition_index: wanted.partition,
            high_watermark: view.high_watermark().0,
            last_stable_offset: stable.0,
            aborted_transactions: Some(aborted),
            records: Some(bytes.into()),
            ..Default::default()
        })
    }
}

impl RequestHook for TransactionTamper {
    fn intervene(&self, context: &RequestContext, body: Bytes) -> Option<Intervention> {
        let mut seen = self.seen.lock().unwrap_or_else(|poisoned| poisoned.into_inner());
        match (self.planted_bug, context.api_key.kafka()?) {
            (PlantedBug::AcceptLateEndTxn, ApiKey::EndTxn) if context.api_version >= 5 => {
                replace(context, body, |request: &mut EndTxnRequest| {
                    if !seen.epochs.insert((request.producer_id, request.producer_epoch)) {
                        request.producer_epoch += 1;
                    }
                })
            }
            (PlantedBug::ReportRetriedCommitAborted, ApiKey::EndTxn) if context.api_version >= 5 => {
                let request: EndTxnRequest = decode(context, body)?;
                if seen.epochs.insert((request.producer_id, request.producer_epoch)) || !request.committed {
                    return None;
                }
                let error_code = ErrorCode::TransactionAbortable.code();
                answer(context, &EndTxnResponse { error_code, ..Default::default() })
            }
            (PlantedBug::AcceptLateMarker, ApiKey::WriteTxnMarkers) => {
                replace(context, body, |request: &mut WriteTxnMarkersRequest| {
                    request.markers.iter_mut().for_each(|marker| marker.transaction_version = 0);
                })
            }
            (PlantedBug::RejectRepeatedMarker, ApiKey::WriteTxnMarkers) => {
                replace(context, body, |request: &mut WriteTxnMarkersRequest| {
                    reject_repeated(request, &mut seen)
                })
            }
            (PlantedBug::ReuseVerification, ApiKey::AddPartitionsToTxn) if context.api_version >= 4 => {
                let request: AddPartitionsToTxnRequest = decode(context, body)?;
                let [transaction] = &request.transactions[..] else { return None };
                let is_new = seen.epochs.insert((transaction.producer_id, transaction.producer_epoch));
                if transaction.verify_only && !is_new { answer(context, &verified(&request)) } else { None }
            }
            (PlantedBug::ForgetTimeout, ApiKey::InitProducerId) => {
                replace(context, body, |request: &mut InitProducerIdRequest| {
                    request.transaction_timeout_ms = TIMEOUT_MS_MAX;
                })
            }
            (
                PlantedBug::OmitEarlierAborts
                | PlantedBug::ForgetOpenTransactions
                | PlantedBug::CutFetchAtStart,
                ApiKey::Fetch,
            ) => answer(context, &self.fetch(&decode(context, body)?)?),
            (PlantedBug::ForgetPendingOffsets, ApiKey::TxnOffsetCommit) => {
                let group = decode::<TxnOffsetCommitRequest>(context, body)?.group_id;
                let epoch = self.coordinator_epoch(&group)?;
                seen.offset_commits.insert(group, epoch);
                None
            }
            (PlantedBug::ForgetPendingOffsets, ApiKey::OffsetFetch) => {
                replace(context, body, |request: &mut OffsetFetchRequest| {
                    let group = &request.groups[0].group_id;
                    request.require_stable =
                        seen.offset_commits.get(group).copied() == self.coordinator_epoch(group);
                })
            }
            _ => None,
        }
    }
}

/// Gives each repeated marker of version 2 an invalid coordinator epoch, so that the leader rejects it as fenced.
fn reject_repeated(request: &mut WriteTxnMarkersRequest, seen: &mut Seen) {
    for marker in request.markers.iter_mut().filter(|marker| marker.transaction_version == 2) {
        let mut is_new = true;
        for topic in &marker.topics {
            for index in &topic.partition_indexes {
                is_new &= seen.markers.insert((
                    marker.producer_id,
                    marker.producer_epoch,
                    topic.name.clone(),
                    *index,
                ));
            }
        }
        if !is_new {
            marker.coordinator_epoch = i32::MIN;
        }
    }
}

fn verified(request: &AddPartitionsToTxnRequest) -> AddPartitionsToTxnResponse {
    let result = |&partition_index: &i32| AddPartitionsToTxnPartitionResult {
        partition_index,
        partition_error_code: 0,
    };
    let results = request.transactions.iter().map(|transaction| {
        let topics = transaction.topics.iter().map(|topic| AddPartitionsToTxnTopicResult {
            name: topic.name.clone(),
            results_by_partition: topic.partitions.iter().map(result).collect(),
        });
        AddPartitionsToTxnResult {
            transactional_id: transaction.transactional_id.clone(),
            topic_results: topics.collect(),
        }
    });
    AddPartitionsToTxnResponse { results_by_transaction: results.collect(), ..Default::default() }
}
