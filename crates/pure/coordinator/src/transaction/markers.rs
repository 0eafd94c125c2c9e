//! Writes the markers of prepared transactions: finds the leader of each partition, and retries until all have one.
//!
//! Each partition of a prepared transaction is in exactly one batch, which is either queued or in flight. A batch goes
//! to one broker, so a partition without a leader or with an unreachable one delays no other.

use std::collections::BTreeMap;

use ottla_metadata::MetadataImage;
use ottla_model::{ErrorCode, LeaderEpoch, Monotonic, NodeId};
use ottla_protocol::api::write_txn_markers::{
    WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
use ottla_protocol::{AnyMessage, Str};
use tracing::{debug, warn};

use super::metadata::{Partitions, TransactionMetadata, by_topic};
use crate::machine::{OutboundId, TransactionResult};

/// The most partitions in one WriteTxnMarkers request. It keeps a request within the limits of the smallest broker.
pub const MARKER_PARTITIONS_MAX: usize = 5_000;

/// The delay before the first retry. It doubles with each failure.
const BACKOFF_MS_MIN: i64 = 5;
const BACKOFF_MS_MAX: i64 = 1_000;
/// The number of failures of one transaction's markers after which a warning is logged.
const FAILURES_UNTIL_WARNING: u32 = 20;

/// The prepared transactions of one coordinator.
#[derive(Default)]
pub(super) struct Markers {
    prepared: BTreeMap<Str, Prepared>,
    /// Batches by due time and order of arrival. Those without a leader wait for new metadata, at [`Monotonic::MAX`].
    queued: BTreeMap<(Monotonic, u64), Batch>,
    in_flight: BTreeMap<OutboundId, Batch>,
    next_position: u64,
}

struct Prepared {
    /// The marker without its partitions and coordinator epoch.
    marker: WritableTxnMarker,
    unwritten: Partitions,
    failures: u32,
}

/// Sorted partitions of one transaction. A queued batch without partitions stands for the transaction's completion.
struct Batch {
    id: Str,
    partitions: Vec<(Str, i32)>,
}

impl Markers {
    /// Queues the markers of a transaction whose prepared state is committed.
    pub fn start(&mut self, now: Monotonic, id: &Str, metadata: &TransactionMetadata) {
        let marker = WritableTxnMarker {
            producer_id: metadata.producer.id.0,
            producer_epoch: metadata.producer.epoch.0,
            transaction_result: metadata.state.prepared() == Some(TransactionResult::Commit),
            transaction_version: metadata.protocol.version(),
            ..Default::default()
        };
        self.prepared
            .insert(id.clone(), Prepared { marker, unwritten: metadata.partitions.clone(), failures: 0 });
        self.queue(now, Batch { id: id.clone(), partitions: metadata.partitions.iter().cloned().collect() });
    }

    /// Forgets a transaction whose complete state is committed.
    pub fn finish(&mut self, id: &Str) {
        self.prepared.remove(id);
    }

    /// Returns the partitions of a prepared transaction that have no marker yet.
    pub fn unwritten(&self, id: &Str) -> Option<&Partitions> {
        self.prepared.get(id).map(|prepared| &prepared.unwritten)
    }

    /// Returns when [`Self::poll`] has work.
    pub fn next_deadline(&self) -> Option<Monotonic> {
        self.queued.first_key_value().map(|((due, _), _)| *due).filter(|due| *due < Monotonic::MAX)
    }

    /// Makes all queued batches due, because their leaders may have changed.
    pub fn leaders_changed(&mut self, now: Monotonic) {
        for batch in std::mem::take(&mut self.queued).into_values() {
            self.queue(now, batch);
        }
    }

    /// Sends the batches that are due through `send`. Returns the ids of the transactions that have all their markers;
    /// the caller must follow up on each with [`Self::finish`] or [`Self::retry_completion`].
    pub fn poll(
        &mut self,
        now: Monotonic,
        image: &MetadataImage,
        epoch: LeaderEpoch,
        mut send: impl FnMut(NodeId, AnyMessage) -> OutboundId,
    ) -> Vec<Str> {
        let mut written = Vec::new();
        while let Some(first) = self.queued.first_entry().filter(|first| first.key().0 <= now) {
            let Batch { id, partitions } = first.remove();
            let prepared = self.prepared.get_mut(&id).expect("invariant: a batch has a prepared transaction");
            let mut by_leader: BTreeMap<NodeId, Vec<(Str, i32)>> = BTreeMap::new();
            for partition in partitions {
                match image.topics.by_name(&partition.0).and_then(|topic| topic.partitions.get(&partition.1))
                {
                    Some(registration) => by_leader.entry(registration.leader).or_default().push(partition),
                    // The topic was deleted.
                    None => drop(prepared.unwritten.take(&partition)),
                }
            }
            if prepared.unwritten.is_empty() {
                written.push(id);
                continue;
            }
            let leaderless = by_leader.remove(&NodeId::NONE);
            for (leader, partitions) in by_leader {
                for chunk in partitions.chunks(MARKER_PARTITIONS_MAX) {
                    let request = send(leader, request_for(&prepared.marker, chunk, epoch));
                    self.in_flight.insert(request, Batch { id: id.clone(), partitions: chunk.to_vec() });
                }
            }
            if let Some(partitions) = leaderless {
                self.queue(Monotonic::MAX, Batch { id, partitions });
            }
        }
        written
    }

    /// Applies the outcome of a request from [`Self::poll`].
    pub fn on_response(
        &mut self,
        now: Monotonic,
        request: OutboundId,
        result: Result<AnyMessage, ErrorCode>,
    ) {
        let Some(Batch { id, mut partitions }) = self.in_flight.remove(&request) else { return };
        let prepared = self.prepared.get_mut(&id).expect("invariant: a batch has a prepared transaction");
        let errors = result.as_ref().map(errors_of).unwrap_or_default();
        let mut cause = result.err().unwrap_or(ErrorCode::UnknownServerError);
        partitions.retain(|partition| {
            match errors.get(partition).copied().unwrap_or(cause) {
                // An old broker cannot have stored transactional records in such a partition.
                ErrorCode::None | ErrorCode::UnsupportedForMessageFormat => {}
                // The partition will never accept the marker, and a retry would block the id forever.
                ErrorCode::InvalidProducerEpoch => warn!(
                    transactional_id = id.as_str(),
                    "skipping the marker for {}-{}, which has seen a newer epoch of producer {}",
                    partition.0,
                    partition.1,
                    prepared.marker.producer_id
                ),
                // This includes TRANSACTION_COORDINATOR_FENCED, which lasts until the coordinator is unloaded.
                error => {
                    cause = error;
                    return true;
                }
            }
            prepared.unwritten.remove(partition);
            false
        });
        if !partitions.is_empty() {
            self.retry(now, Batch { id, partitions }, cause);
        } else if prepared.unwritten.is_empty() {
            self.queue(now, Batch { id, partitions });
        }
    }

    /// Makes [`Self::poll`] return `id` again later, because its complete state could not be written.
    pub fn retry_completion(&mut self, now: Monotonic, id: Str, cause: ErrorCode) {
        self.retry(now, Batch { id, partitions: Vec::new() }, cause);
    }

    fn retry(&mut self, now: Monotonic, batch: Batch, cause: ErrorCode) {
        let prepared =
            self.prepared.get_mut(&batch.id).expect("invariant: a batch has a prepared transaction");
        let backoff_ms = (BACKOFF_MS_MIN << prepared.failures.min(16)).min(BACKOFF_MS_MAX);
        prepared.failures = prepared.failures.saturating_add(1);
        let (id, cause) = (&batch.id, cause.name());
        let partition = batch.partitions.first().map(|(topic, index)| format!("{topic}-{index}"));
        if prepared.failures == FAILURES_UNTIL_WARNING {
            warn!(
                transactional_id = id.as_str(),
                partition, cause, "cannot complete a transaction; still retrying"
            );
        } else {
            debug!(
                transactional_id = id.as_str(),
                partition, cause, "retrying the completion of a transaction"
            );
        }
        self.queue(now + backoff_ms, batch);
    }

    fn queue(&mut self, due: Monotonic, batch: Batch) {
        self.queued.insert((due, self.next_position), batch);
        self.next_position += 1;
    }
}

fn request_for(marker: &WritableTxnMarker, partitions: &[(Str, i32)], epoch: LeaderEpoch) -> AnyMessage {
    let topics = by_topic(partitions)
        .map(|(name, partition_indexes)| WritableTxnMarkerTopic { name, partition_indexes })
        .collect();
    let marker = WritableTxnMarker { topics, coordinator_epoch: epoch.0, ..*marker };
    AnyMessage::new(WriteTxnMarkersRequest { markers: vec![marker] })
}

/// Returns the result of each partition in the response to a request with one marker.
fn errors_of(response: &AnyMessage) -> BTreeMap<(Str, i32), ErrorCode> {
    let mut errors = BTreeMap::new();
    let markers = response.downcast_ref::<WriteTxnMarkersResponse>().into_iter().flat_map(|it| &it.markers);
    for topic in markers.flat_map(|marker| &marker.topics) {
        for partition in &topic.partitions {
            let error = ErrorCode::from_wire(partition.error_code);
            errors.insert((topic.name.clone(), partition.partition_index), error);
        }
    }
    errors
}
