//! Writes the markers that end transactions into the partitions that this broker leads.
//!
//! Markers come from transaction coordinators, which retry them until they succeed, and from an administrator who
//! aborts a hanging transaction. A marker in `__consumer_offsets` also reaches the partition's group coordinator: when
//! it is committed, in log order with that coordinator's own appends, and even if its request has timed out by then.

use std::time::Duration;

use ottla_commit_log::AppendOrigin;
use ottla_model::{ErrorCode, Monotonic, ProducerEpoch, ProducerId};
use ottla_protocol::api::write_txn_markers::{
    WritableTxnMarker, WritableTxnMarkerPartitionResult, WritableTxnMarkerResult,
    WritableTxnMarkerTopicResult, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
use ottla_record::control::{EndTxnMarker, TransactionResult};
use ottla_record::{Batch, ValidBatch};
use ottla_runtime::clock;
use ottla_runtime::log_limit::unknown_error;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use super::coordinator_runtime::MarkerTarget;
use super::groups::GroupCoordinators;
use crate::broker::context::internal_topics::CONSUMER_OFFSETS;
use crate::broker::partition::{Acks, AppendOutcome, Completion, Partitions, ShardSet};

/// The first `transaction.version` in which each transaction has its own producer epoch, which the marker ends.
const EPOCH_PER_TRANSACTION: i8 = 2;

/// Kafka's default of `request.timeout.ms`.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

/// Appends the markers and waits until they are committed. The response has one result for each marker, topic and
/// partition of the request, in the same order. The caller must hold no lock.
///
/// Errors per partition: UNKNOWN_TOPIC_OR_PARTITION, NOT_LEADER_OR_FOLLOWER (also while the partition's group offsets
/// are loading), NOT_ENOUGH_REPLICAS, KAFKA_STORAGE_ERROR, REQUEST_TIMED_OUT, and those of [`batch_of`].
pub async fn write(
    partitions: &Partitions,
    groups: &GroupCoordinators,
    request: WriteTxnMarkersRequest,
) -> WriteTxnMarkersResponse {
    // Append all markers before waiting for any, so that one partition's followers do not delay the other partitions.
    let mut writer = Writer { partitions, groups, shards: ShardSet::default() };
    let mut pushed = Vec::new();
    for marker in &request.markers {
        let batch = batch_of(marker);
        for topic in &marker.topics {
            let indexes = topic.partition_indexes.iter();
            pushed.extend(indexes.map(|index| writer.push(marker, &batch, &topic.name, *index)));
        }
    }
    writer.shards.enter();

    let deadline = Instant::now() + WRITE_TIMEOUT;
    let mut errors = Vec::with_capacity(pushed.len());
    for written in pushed {
        errors.push(match written {
            Ok(written) => match timeout_at(deadline, written).await {
                Ok(error) => error.unwrap_or(ErrorCode::NotLeaderOrFollower),
                Err(_) => ErrorCode::RequestTimedOut,
            },
            Err(error) => error,
        });
    }
    response_to(request, errors.into_iter())
}

/// Returns the response in which the partitions of `request` have `errors`, in order.
fn response_to(
    request: WriteTxnMarkersRequest,
    mut errors: impl Iterator<Item = ErrorCode>,
) -> WriteTxnMarkersResponse {
    let markers = request.markers.into_iter().map(|marker| {
        let topics = marker.topics.into_iter().map(|topic| {
            let results =
                topic.partition_indexes.into_iter().zip(&mut errors).map(|(partition_index, error)| {
                    WritableTxnMarkerPartitionResult { partition_index, error_code: error.code() }
                });
            WritableTxnMarkerTopicResult { name: topic.name, partitions: results.collect() }
        });
        WritableTxnMarkerResult { producer_id: marker.producer_id, topics: topics.collect() }
    });
    WriteTxnMarkersResponse { markers: markers.collect() }
}

fn result_of(marker: &WritableTxnMarker) -> TransactionResult {
    if marker.transaction_result { TransactionResult::Commit } else { TransactionResult::Abort }
}

/// Builds a marker's batch, after the checks that do not depend on the producer's state. The log repeats the last two
/// against the epochs that it knows.
///
/// Errors: UNKNOWN_SERVER_ERROR without a producer id or epoch, INVALID_PRODUCER_EPOCH, TRANSACTION_COORDINATOR_FENCED.
fn batch_of(marker: &WritableTxnMarker) -> Result<Batch, ErrorCode> {
    if marker.producer_id == -1 || marker.producer_epoch == -1 {
        return Err(unknown_error("a transaction marker has no producer id or epoch"));
    } else if marker.producer_epoch < -1 {
        return Err(ErrorCode::InvalidProducerEpoch);
    } else if marker.coordinator_epoch < -1 {
        return Err(ErrorCode::TransactionCoordinatorFenced);
    }
    let control = EndTxnMarker { result: result_of(marker), coordinator_epoch: marker.coordinator_epoch };
    let bytes =
        control.to_batch(ProducerId(marker.producer_id), ProducerEpoch(marker.producer_epoch), clock::now());
    Ok(Batch::parse(&bytes).expect("invariant: a newly built marker batch is valid"))
}

struct Writer<'a> {
    partitions: &'a Partitions,
    groups: &'a GroupCoordinators,
    /// The shards that have markers in their queues.
    shards: ShardSet,
}

impl Writer<'_> {
    /// Queues a marker in a partition's shard. The returned channel receives the result once the marker is committed.
    fn push(
        &mut self,
        marker: &WritableTxnMarker,
        batch: &Result<Batch, ErrorCode>,
        topic: &str,
        partition: i32,
    ) -> Result<oneshot::Receiver<ErrorCode>, ErrorCode> {
        let handle = self.partitions.by_name(topic, partition)?;
        let batch = ValidBatch::trusted(batch.clone()?);
        let coordinator = match topic == CONSUMER_OFFSETS {
            true => Some(self.groups.marker_target(partition).ok_or(ErrorCode::NotLeaderOrFollower)?),
            false => None,
        };
        let (producer_id, result) = (ProducerId(marker.producer_id), result_of(marker));
        let (sender, written) = oneshot::channel();
        let epoch = coordinator.as_ref().map(MarkerTarget::epoch);
        let on_complete = Box::new(move |outcome: AppendOutcome| {
            if let Some(coordinator) = coordinator.filter(|_| outcome.error.is_ok()) {
                // The transaction's pending offset commits now become visible, or are discarded.
                coordinator.marker_committed(producer_id, result);
            }
            // The request may have timed out.
            let _ = sender.send(outcome.error);
        });
        let origin =
            AppendOrigin::Marker { bumped_epoch: marker.transaction_version >= EPOCH_PER_TRANSACTION };
        let completion = Completion::Coordinator { epoch, origin, on_complete };
        // No deadline, because the group coordinator must learn of a marker that is committed late.
        self.shards.insert(handle.append(batch, Acks::All, Monotonic::MAX, completion));
        Ok(written)
    }
}
