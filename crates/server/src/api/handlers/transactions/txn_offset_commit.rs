//! TxnOffsetCommit (28): versions 0 to 6. Commits offsets as a part of a transaction. They are pending until the
//! transaction's marker reaches the group's partition of `__consumer_offsets`.
//!
//! The transaction is verified first, like that of a produced batch (KIP-890). From version 5 on, that adds the
//! partition to the transaction. Version 6 identifies topics by id. The rest is shared with OffsetCommit.

use std::sync::Arc;

use ottla_auth::acl::{Operation, ResourceType};
use ottla_commit_log::VerificationGuard;
use ottla_coordinator::TransactionalProducer;
use ottla_coordinator::group::{Request, Response, append_error};
use ottla_model::{ErrorCode, ProducerEpoch, ProducerId};
use ottla_protocol::api::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic, OffsetCommitResponse,
};
use ottla_protocol::api::txn_offset_commit::{
    TxnOffsetCommitRequest, TxnOffsetCommitResponse, TxnOffsetCommitResponsePartition,
    TxnOffsetCommitResponseTopic,
};
use ottla_runtime::clock;
use tokio::sync::oneshot;

use crate::api::access::Access;
use crate::api::context::RequestContext;
use crate::api::handlers::groups::offset_commit::{self, TopicsBy};
use crate::api::handlers::shared::groups;
use crate::broker::Broker;
use crate::broker::context::internal_topics::CONSUMER_OFFSETS;
use crate::broker::partition::{TransactionalRequest, VerificationMode};

/// The first version whose clients retry after COORDINATOR_LOAD_IN_PROGRESS.
const LOAD_IN_PROGRESS_VERSION: i16 = 2;
/// The first version whose clients know TRANSACTION_ABORTABLE. Later versions add the partition to the transaction.
const ABORTABLE_VERSION: i16 = 4;
/// The first version that identifies topics by id.
const TOPIC_ID_VERSION: i16 = 6;

/// A coordinator's batches have no sequence numbers.
const NO_SEQUENCE: i32 = -1;

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: TxnOffsetCommitRequest,
) -> TxnOffsetCommitResponse {
    let version = context.api_version;
    let access = Access::new(broker, context);
    if let Err(error) =
        access.check(Operation::Write, ResourceType::TransactionalId, &request.transactional_id)
    {
        return response_of(offset_commit::failed(offsets_of(request), error), version);
    }
    if context.is_from_librdkafka() {
        broker.session.as_coordinator.note();
    }
    let producer = (ProducerId(request.producer_id), ProducerEpoch(request.producer_epoch));
    let transaction = TransactionalRequest {
        transactional_id: request.transactional_id.detached(),
        mode: VerificationMode::of(version, ABORTABLE_VERSION),
        verifier: Arc::downgrade(&broker.verifier) as _,
    };
    let send = |request| verify_and_commit(broker, context, transaction, producer, request);
    let topics_by = TopicsBy::of(version, TOPIC_ID_VERSION);
    response_of(offset_commit::commit(broker, access, topics_by, offsets_of(request), send).await, version)
}

async fn verify_and_commit(
    broker: &Arc<Broker>,
    context: &RequestContext,
    transaction: TransactionalRequest,
    (id, epoch): (ProducerId, ProducerEpoch),
    request: OffsetCommitRequest,
) -> Result<Response, ErrorCode> {
    let group_id = request.group_id.clone();
    if group_id.is_empty() {
        return Err(ErrorCode::InvalidGroupId);
    }
    let guard = verify(broker, &group_id, &transaction, (id, epoch)).await;
    let guard = guard.map_err(|error| append_error(transaction.mode.client_error(error)))?;
    let producer = TransactionalProducer { id, epoch, verification: guard.map(|guard| guard.0) };
    groups::request(broker, context, &group_id, Request::TxnOffsetCommit { request, producer }).await
}

/// Verifies that the transaction includes the group's partition. Returns the guard for the append, if it needs one.
async fn verify(
    broker: &Broker,
    group_id: &str,
    transaction: &TransactionalRequest,
    producer: (ProducerId, ProducerEpoch),
) -> Result<Option<VerificationGuard>, ErrorCode> {
    let handle = broker.partitions.by_name(CONSUMER_OFFSETS, broker.groups.partition_of(group_id))?;
    let protocol = transaction.mode.protocol();
    let started = handle
        .run(move |partition| partition.start_verification(producer, NO_SEQUENCE, protocol, clock::now()));
    let Some(guard) = started.await? else { return Ok(None) };
    let (sender, verified) = oneshot::channel();
    transaction.verify(producer, handle.name.clone(), move |result| _ = sender.send(result));
    verified.await.unwrap_or(Err(ErrorCode::CoordinatorNotAvailable))?;
    Ok(Some(guard))
}

fn offsets_of(request: TxnOffsetCommitRequest) -> OffsetCommitRequest {
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.into_iter().map(|partition| OffsetCommitRequestPartition {
            partition_index: partition.partition_index,
            committed_offset: partition.committed_offset,
            committed_leader_epoch: partition.committed_leader_epoch,
            committed_metadata: partition.committed_metadata,
        });
        OffsetCommitRequestTopic {
            name: topic.name,
            topic_id: topic.topic_id,
            partitions: partitions.collect(),
        }
    });
    OffsetCommitRequest {
        group_id: request.group_id,
        generation_id_or_member_epoch: request.generation_id_or_member_epoch,
        member_id: request.member_id,
        group_instance_id: request.group_instance_id,
        retention_time_ms: -1,
        topics: topics.collect(),
    }
}

fn response_of(response: OffsetCommitResponse, version: i16) -> TxnOffsetCommitResponse {
    let for_version = |code: i16| match ErrorCode::from_code(code) {
        Some(ErrorCode::CoordinatorLoadInProgress) if version < LOAD_IN_PROGRESS_VERSION => {
            ErrorCode::CoordinatorNotAvailable.code()
        }
        _ => code,
    };
    let topics = response.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.into_iter().map(|partition| TxnOffsetCommitResponsePartition {
            partition_index: partition.partition_index,
            error_code: for_version(partition.error_code),
        });
        TxnOffsetCommitResponseTopic {
            name: topic.name,
            topic_id: topic.topic_id,
            partitions: partitions.collect(),
        }
    });
    TxnOffsetCommitResponse { topics: topics.collect(), ..Default::default() }
}
