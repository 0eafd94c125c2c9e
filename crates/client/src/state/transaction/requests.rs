//! The requests of a transactional producer to its coordinators, and the choice between the two protocols.

use ottla_model::{ProducerEpoch, ProducerId, TopicPartition};
use ottla_protocol::ApiKey;
use ottla_protocol::api::add_offsets_to_txn::AddOffsetsToTxnRequest;
use ottla_protocol::api::add_partitions_to_txn::{AddPartitionsToTxnRequest, AddPartitionsToTxnTopic};
use ottla_protocol::api::api_versions::ApiVersionsResponse;
use ottla_protocol::api::end_txn::EndTxnRequest;
use ottla_protocol::api::init_producer_id::InitProducerIdRequest;
use ottla_protocol::api::txn_offset_commit::TxnOffsetCommitRequest;
use ottla_record::control::TransactionResult;

use super::{ProducerIdAndEpoch, Transactions};

/// The last versions of the original protocol. A broker takes a request in a later version for one of version 2.
const V1_VERSIONS_MAX: [(ApiKey, i16); 3] =
    [(ApiKey::Produce, 11), (ApiKey::TxnOffsetCommit, 4), (ApiKey::EndTxn, 4)];

/// The transaction protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// The original one, for `transaction.version` 0 and 1. The producer adds partitions to the transaction.
    V1,
    /// KIP-890. The brokers add partitions to the transaction, and each transaction has its own epoch.
    V2,
}

impl Protocol {
    /// Returns the highest version of an API that belongs to this protocol.
    pub fn version_max(self, key: ApiKey) -> i16 {
        let limit = V1_VERSIONS_MAX.iter().find(|(limited, _)| *limited == key && self == Self::V1);
        limit.map_or(i16::MAX, |(_, version)| *version)
    }
}

/// The transaction features of a coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Capabilities {
    pub protocol: Protocol,
    /// Whether a producer can get its next epoch without fencing a newer producer (KIP-360).
    pub bumps_epoch: bool,
    /// The epoch of the finalized features from which `protocol` was read, or -1.
    pub features_epoch: i64,
}

impl Default for Capabilities {
    fn default() -> Self {
        Self { protocol: Protocol::V1, bumps_epoch: false, features_epoch: -1 }
    }
}

impl From<&ApiVersionsResponse> for Capabilities {
    fn from(response: &ApiVersionsResponse) -> Self {
        let supports = |key: ApiKey, version: i16| {
            response.api_keys.iter().any(|api| api.api_key == key as i16 && api.max_version >= version)
        };
        let mut features = response.finalized_features.iter();
        let is_v2 = features.any(|it| it.name == "transaction.version" && it.max_version_level >= 2)
            && V1_VERSIONS_MAX.iter().all(|(key, version)| supports(*key, version + 1));
        Self {
            protocol: if is_v2 { Protocol::V2 } else { Protocol::V1 },
            bumps_epoch: supports(ApiKey::InitProducerId, 3),
            features_epoch: response.finalized_features_epoch,
        }
    }
}

/// A request to the group coordinator (`CommitOffsets`) or to the transaction coordinator (all others).
#[derive(Clone, Debug, PartialEq)]
pub enum Request {
    InitProducerId(InitProducerIdRequest),
    AddPartitions(AddPartitionsToTxnRequest),
    AddOffsets(AddOffsetsToTxnRequest),
    CommitOffsets(TxnOffsetCommitRequest),
    End(EndTxnRequest),
}

impl Transactions {
    /// Builds the request for a first epoch, which fences all earlier producers, or for the epoch after `current`.
    pub(super) fn init_request(&self, current: Option<ProducerIdAndEpoch>) -> Request {
        let (id, epoch) = current.unwrap_or((ProducerId::NONE, ProducerEpoch::NONE));
        Request::InitProducerId(InitProducerIdRequest {
            transactional_id: Some(self.id.clone()),
            transaction_timeout_ms: self.timeout_ms,
            producer_id: id.0,
            producer_epoch: epoch.0,
            ..Default::default()
        })
    }

    /// Builds the request for the partitions that the coordinator has not added yet, if there are any.
    pub(super) fn add_partitions_request(&self) -> Option<Request> {
        let mut topics: Vec<AddPartitionsToTxnTopic> = Vec::new();
        for (new, _) in self.current.partitions.iter().filter(|(_, is_added)| !**is_added) {
            match topics.last_mut().filter(|topic| *topic.name == *new.topic) {
                Some(topic) => topic.partitions.push(new.partition),
                None => topics.push(AddPartitionsToTxnTopic {
                    name: (&*new.topic).into(),
                    partitions: vec![new.partition],
                }),
            }
        }
        let (id, epoch) = self.producer;
        (!topics.is_empty()).then(|| {
            Request::AddPartitions(AddPartitionsToTxnRequest {
                v3_and_below_transactional_id: self.id.clone(),
                v3_and_below_producer_id: id.0,
                v3_and_below_producer_epoch: epoch.0,
                v3_and_below_topics: topics,
                transactions: Vec::new(),
            })
        })
    }

    /// Builds the next request for the pending offsets, if there are any.
    pub(super) fn offsets_request(&self) -> Option<Request> {
        let offsets = self.current.offsets.front()?;
        let (transactional_id, (ProducerId(producer_id), ProducerEpoch(producer_epoch))) =
            (self.id.clone(), self.producer);
        Some(if offsets.is_added {
            let request = offsets.request.clone();
            Request::CommitOffsets(TxnOffsetCommitRequest {
                transactional_id,
                producer_id,
                producer_epoch,
                ..request
            })
        } else {
            let group_id = offsets.request.group_id.clone();
            Request::AddOffsets(AddOffsetsToTxnRequest {
                transactional_id,
                producer_id,
                producer_epoch,
                group_id,
            })
        })
    }

    pub(super) fn end_request(&self, result: TransactionResult) -> Request {
        let (id, epoch) = self.producer;
        Request::End(EndTxnRequest {
            transactional_id: self.id.clone(),
            producer_id: id.0,
            producer_epoch: epoch.0,
            committed: result == TransactionResult::Commit,
        })
    }
}

/// Returns the partitions that a request adds.
pub(super) fn partitions(request: &AddPartitionsToTxnRequest) -> impl Iterator<Item = TopicPartition> {
    request.v3_and_below_topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|partition| TopicPartition::new(topic.name.as_str(), *partition))
    })
}
