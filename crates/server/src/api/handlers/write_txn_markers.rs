//! WriteTxnMarkers (27): versions 1 and 2. A transaction coordinator ends transactions in partitions that this broker
//! leads. The coordinator retries markers that fail.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_commit_log::AppendOrigin;
use ottla_model::{ErrorCode, ProducerEpoch, ProducerId};
use ottla_protocol::api::write_txn_markers::{
    WritableTxnMarker, WritableTxnMarkerPartitionResult, WritableTxnMarkerResult,
    WritableTxnMarkerTopicResult, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
use ottla_record::control::{EndTxnMarker, TransactionResult};
use ottla_record::{Batch, ValidBatch};
use tokio::sync::oneshot;

use super::repeats::{self, Topic};
use crate::api::context::RequestContext;
use crate::broker::coordinator_runtime::MarkerTarget;
use crate::broker::partition::AppendOutcome;
use crate::broker::partition::Work;
use crate::broker::partition::{Acks, Completion, StagedAppend};
use crate::broker::{Broker, internal_topics};
use ottla_runtime::clock;

/// The first `transaction.version` in which each transaction has its own producer epoch, which the marker ends.
const EPOCH_PER_TRANSACTION: i8 = 2;

/// Kafka's default of `request.timeout.ms`.
const WRITE_TIMEOUT_MS: i64 = 30_000;

pub async fn handle(
    broker: &Arc<Broker>,
    _: &RequestContext,
    request: WriteTxnMarkersRequest,
) -> WriteTxnMarkersResponse {
    // Append all markers before waiting for any, so that one partition's followers do not delay the other partitions.
    let mut pushed = Vec::new();
    for marker in &request.markers {
        // Write one marker per partition, even if the request repeats the partition.
        let named = marker
            .topics
            .iter()
            .map(|topic| (topic.name.clone(), topic.partition_indexes.iter().map(|index| (*index, ()))));
        for (name, partitions) in repeats::merge(named, repeats::keep_last) {
            let push = |(index, ())| (index, push(broker, marker, &name, index));
            let written: Vec<_> = partitions.into_iter().map(push).collect();
            pushed.push((marker.producer_id, name, written));
        }
    }
    // The coordinator expects one result per producer.
    let mut results: BTreeMap<i64, Vec<Topic<ErrorCode>>> = BTreeMap::new();
    for (producer_id, name, written) in pushed {
        let mut errors = Vec::with_capacity(written.len());
        for (index, written) in written {
            let error = match written {
                Ok(written) => written.await.unwrap_or(ErrorCode::NotLeaderOrFollower),
                Err(error) => error,
            };
            errors.push((index, error));
        }
        results.entry(producer_id).or_default().push((name, errors));
    }
    let result = |(producer_id, topics): (i64, Vec<Topic<ErrorCode>>)| {
        let topics = repeats::merge(topics, repeats::keep_last).into_iter().map(topic_result).collect();
        WritableTxnMarkerResult { producer_id, topics }
    };
    WriteTxnMarkersResponse { markers: results.into_iter().map(result).collect() }
}

fn topic_result((name, errors): Topic<ErrorCode>) -> WritableTxnMarkerTopicResult {
    let result = |(partition_index, error): (i32, ErrorCode)| WritableTxnMarkerPartitionResult {
        partition_index,
        error_code: error.code(),
    };
    WritableTxnMarkerTopicResult { name, partitions: errors.into_iter().map(result).collect() }
}

/// Checks what does not depend on the producer's state, in which both epochs are at least -1.
///
/// Errors: UNKNOWN_SERVER_ERROR without a producer id or epoch, INVALID_PRODUCER_EPOCH, TRANSACTION_COORDINATOR_FENCED.
fn check(marker: &WritableTxnMarker) -> Result<(), ErrorCode> {
    if marker.producer_id == -1 || marker.producer_epoch == -1 {
        Err(ErrorCode::UnknownServerError)
    } else if marker.producer_epoch < -1 {
        Err(ErrorCode::InvalidProducerEpoch)
    } else if marker.coordinator_epoch < -1 {
        Err(ErrorCode::TransactionCoordinatorFenced)
    } else {
        Ok(())
    }
}

/// Appends the marker to a partition. The returned channel receives the result once the marker is replicated.
///
/// Errors: those of [`check`] and of an append, and NOT_LEADER_OR_FOLLOWER if the partition's group offsets are not
/// loaded yet.
fn push(
    broker: &Arc<Broker>,
    marker: &WritableTxnMarker,
    topic: &str,
    partition: i32,
) -> Result<oneshot::Receiver<ErrorCode>, ErrorCode> {
    let handle = broker.partitions.by_name(topic, partition)?;
    check(marker)?;
    let producer_id = ProducerId(marker.producer_id);
    let result = if marker.transaction_result { TransactionResult::Commit } else { TransactionResult::Abort };
    let control = EndTxnMarker { result, coordinator_epoch: marker.coordinator_epoch };
    let batch = control.to_batch(producer_id, ProducerEpoch(marker.producer_epoch), clock::now());
    let batch = Batch::parse(&batch).expect("invariant: a newly built marker batch is valid");
    let coordinator = match topic == internal_topics::CONSUMER_OFFSETS {
        true => Some(broker.groups.marker_target(partition).ok_or(ErrorCode::NotLeaderOrFollower)?),
        false => None,
    };
    let (sender, written) = oneshot::channel();
    let epoch = coordinator.as_ref().map(MarkerTarget::epoch);
    let on_complete = Box::new(move |outcome: AppendOutcome| {
        if let Some(coordinator) = coordinator.filter(|_| outcome.error.is_ok()) {
            // The transaction's pending offset commits now become visible, or are discarded.
            coordinator.marker_committed(producer_id, result);
        }
        // The receiver may have been dropped.
        let _ = sender.send(outcome.error);
    });
    let origin = AppendOrigin::Marker { bumped_epoch: marker.transaction_version >= EPOCH_PER_TRANSACTION };
    let append = StagedAppend {
        batch: ValidBatch::trusted(batch),
        acks: Acks::All,
        deadline: clock::steady() + WRITE_TIMEOUT_MS,
        completion: Completion::Coordinator { epoch, origin, on_complete },
    };
    handle.shard.push(Work::Append { slot: handle.slot, append });
    handle.shard.enter();
    Ok(written)
}
