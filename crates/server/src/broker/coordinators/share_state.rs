//! Sets up the coordinator runtime for share state, and serves the five state APIs from this broker's coordinators.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_coordinator::group::GroupError;
use ottla_coordinator::share::{
    Operation, PartitionState, Request, ShareConfig, ShareCoordinator, SharePartitionKey,
};
use ottla_coordinator::{ClientContext, partition_for};
use ottla_model::{NodeId, Uuid};
use ottla_protocol::Str;
use ottla_protocol::api::delete_share_group_state::{
    self as delete, DeleteShareGroupStateRequest, DeleteShareGroupStateResponse,
};
use ottla_protocol::api::initialize_share_group_state::{
    self as initialize, InitializeShareGroupStateRequest, InitializeShareGroupStateResponse,
};
use ottla_protocol::api::read_share_group_state::{
    self as read, ReadShareGroupStateRequest, ReadShareGroupStateResponse,
};
use ottla_protocol::api::read_share_group_state_summary::{
    self as summary, ReadShareGroupStateSummaryRequest, ReadShareGroupStateSummaryResponse,
};
use ottla_protocol::api::write_share_group_state::{
    self as write, WriteShareGroupStateRequest, WriteShareGroupStateResponse,
};
use ottla_record::{Codec, Compression};

use super::coordinator_runtime::{CoordinatorRuntime, RuntimeConfig};
use crate::broker::context::internal_topics::SHARE_GROUP_STATE;
use crate::broker::context::{BrokerContext, SharedImage};

/// The share coordinators of this broker.
///
/// A response has one result for each distinct partition of its request: that of its last entry. As in Apache Kafka, it
/// has none if the group id is empty, or, except in an initialization, if a topic has no partitions.
pub struct ShareState {
    pub coordinators: Arc<CoordinatorRuntime<ShareCoordinator>>,
    image: SharedImage,
}

/// The operations of a request, by topic and partition.
type Operations = Vec<(Uuid, Vec<(i32, Operation)>)>;

/// The result for one partition of a request.
struct Outcome {
    partition: i32,
    error_code: i16,
    error_message: Option<Str>,
    state: Option<Arc<PartitionState>>,
}

/// Converts the topics of a request to [`Operations`].
macro_rules! operations {
    ($topics:expr, $entry:ident => $operation:expr) => {
        $topics
            .into_iter()
            .map(|topic| {
                (
                    topic.topic_id,
                    topic.partitions.into_iter().map(|$entry| ($entry.partition, $operation)).collect(),
                )
            })
            .collect::<Operations>()
    };
}

/// Converts outcomes to the topics of a response. `$rest` returns the fields that depend on the state.
macro_rules! results {
    ($outcomes:expr, $api:ident::$topic:ident $(, $rest:expr)?) => {{
        let result = |outcome: Outcome| $api::PartitionResult {
            partition: outcome.partition,
            error_code: outcome.error_code,
            error_message: outcome.error_message,
            $(..$rest(outcome.state.as_deref(), outcome.error_code))?
        };
        let topic = |(topic_id, outcomes): (Uuid, Vec<Outcome>)| $api::$topic {
            topic_id,
            partitions: outcomes.into_iter().map(result).collect(),
        };
        $outcomes.into_iter().map(topic).collect()
    }};
}

impl ShareState {
    /// Returns the runtime for `__share_group_state`, configured by the broker's `share.coordinator.*` configs.
    pub fn new(broker: &BrokerContext) -> Arc<Self> {
        let shares = &broker.config.shares;
        let machine = ShareConfig {
            updates_per_snapshot: shares.updates_per_snapshot,
            write_timeout_ms: shares.write_timeout_ms.into(),
            cold_snapshot_interval_ms: shares.cold_snapshot_interval_ms.into(),
            prune_interval_ms: shares.prune_interval_ms.into(),
            memory_bytes_max: broker.config.resources.share_partitions_bytes(),
        };
        let codec = u8::try_from(shares.topic_compression_codec).ok().and_then(Codec::from_id);
        let config = RuntimeConfig {
            topic: SHARE_GROUP_STATE,
            partitions: shares.topic_num_partitions,
            compression: Compression::of(codec.unwrap_or(Codec::None)),
            load_buffer_bytes: shares.load_buffer_bytes as usize,
            commit_timeout: Duration::from_millis(shares.write_timeout_ms as u64),
        };
        let coordinators = Arc::new(CoordinatorRuntime::new(config, machine, broker.shared_image(), None));
        Arc::new(Self { coordinators, image: broker.shared_image() })
    }

    /// Returns the broker that coordinates a share-partition, or `None` if the internal topic or its leader is missing.
    pub fn coordinator_of(&self, group_id: &str, topic_id: Uuid, partition: i32) -> Option<NodeId> {
        let image = self.image.load();
        let partitions = &image.topics.by_name(SHARE_GROUP_STATE)?.partitions;
        let key = SharePartitionKey { topic_id, partition, group_id: group_id.into() };
        let leader = partitions.get(&partition_for(&key.to_string(), partitions.len() as i32))?.leader;
        leader.is_some().then_some(leader)
    }

    pub async fn initialize(
        &self,
        request: InitializeShareGroupStateRequest,
    ) -> InitializeShareGroupStateResponse {
        let mut operations = operations!(request.topics, entry => {
            Operation::Initialize { state_epoch: entry.state_epoch, start_offset: entry.start_offset }
        });
        operations.retain(|(_, operations)| !operations.is_empty());
        let outcomes = self.run(&request.group_id, "initialize share group state", operations).await;
        InitializeShareGroupStateResponse { results: results!(outcomes, initialize::InitializeStateResult) }
    }

    pub async fn read(&self, request: ReadShareGroupStateRequest) -> ReadShareGroupStateResponse {
        let operations =
            operations!(request.topics, entry => Operation::Read { leader_epoch: entry.leader_epoch });
        let outcomes = self.run(&request.group_id, "read share group state", operations).await;
        ReadShareGroupStateResponse { results: results!(outcomes, read::ReadStateResult, full_state) }
    }

    pub async fn write(&self, request: WriteShareGroupStateRequest) -> WriteShareGroupStateResponse {
        let operations = operations!(request.topics, entry => Operation::Write(entry));
        let outcomes = self.run(&request.group_id, "write share group state", operations).await;
        WriteShareGroupStateResponse { results: results!(outcomes, write::WriteStateResult) }
    }

    pub async fn delete(&self, request: DeleteShareGroupStateRequest) -> DeleteShareGroupStateResponse {
        let operations = operations!(request.topics, entry => Operation::Delete);
        let outcomes = self.run(&request.group_id, "delete share group state", operations).await;
        DeleteShareGroupStateResponse { results: results!(outcomes, delete::DeleteStateResult) }
    }

    pub async fn read_summary(
        &self,
        request: ReadShareGroupStateSummaryRequest,
    ) -> ReadShareGroupStateSummaryResponse {
        let operations = operations!(request.topics, entry => Operation::ReadSummary);
        let outcomes = self.run(&request.group_id, "read share group state summary", operations).await;
        ReadShareGroupStateSummaryResponse {
            results: results!(outcomes, summary::ReadStateSummaryResult, summary_of),
        }
    }

    /// Submits all operations, and only then waits for them. `action` names the API in the coordinator's own errors.
    async fn run(&self, group_id: &Str, action: &str, operations: Operations) -> Vec<(Uuid, Vec<Outcome>)> {
        if group_id.is_empty() || operations.iter().any(|(_, operations)| operations.is_empty()) {
            return Vec::new();
        }
        let mut pending = BTreeMap::new();
        for (topic_id, operations) in operations {
            for (partition, operation) in operations {
                let key = SharePartitionKey { topic_id, partition, group_id: group_id.clone() };
                let text = key.to_string();
                let response =
                    self.coordinators.submit(&text, ClientContext::default(), Request { key, operation });
                pending.insert((topic_id, partition), response);
            }
        }
        let mut topics: Vec<(Uuid, Vec<Outcome>)> = Vec::new();
        for ((topic_id, partition), response) in pending {
            let mut outcome = Outcome { partition, error_code: 0, error_message: None, state: None };
            match response.await {
                Ok(Ok(state)) => outcome.state = state,
                Ok(Err(error)) => {
                    (outcome.error_code, outcome.error_message) =
                        (error.code.code(), Some(error.message_or_default()))
                }
                Err(code) => {
                    let cause = GroupError::from(code).message_or_default();
                    (outcome.error_code, outcome.error_message) =
                        (code.code(), Some(format!("Unable to {action}: {cause}").into()))
                }
            }
            match topics.last_mut() {
                Some((last, outcomes)) if *last == topic_id => outcomes.push(outcome),
                _ => topics.push((topic_id, vec![outcome])),
            }
        }
        topics
    }
}

fn full_state(state: Option<&PartitionState>, _error_code: i16) -> read::PartitionResult {
    let Some(state) = state else { return Default::default() };
    let batches = state.batches.iter().map(|batch| read::StateBatch {
        first_offset: batch.first_offset,
        last_offset: batch.last_offset,
        delivery_state: batch.delivery_state,
        delivery_count: batch.delivery_count,
    });
    let (state_epoch, start_offset) = (state.state_epoch, state.start_offset);
    read::PartitionResult {
        state_epoch,
        start_offset,
        state_batches: batches.collect(),
        ..Default::default()
    }
}

fn summary_of(state: Option<&PartitionState>, error_code: i16) -> summary::PartitionResult {
    match state {
        Some(&PartitionState {
            state_epoch, leader_epoch, start_offset, delivery_complete_count, ..
        }) => summary::PartitionResult {
            state_epoch,
            leader_epoch,
            start_offset,
            delivery_complete_count,
            ..Default::default()
        },
        None if error_code == 0 => summary::PartitionResult { start_offset: -1, ..Default::default() },
        None => Default::default(),
    }
}
