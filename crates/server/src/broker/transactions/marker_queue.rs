//! Combines the markers of all coordinators for one broker into few requests, without delaying any while it is idle.
//!
//! The queue needs no limit of its own: it holds each partition of a prepared transaction at most once.

use std::collections::{BTreeMap, VecDeque};

use ottla_coordinator::transaction::MARKER_PARTITIONS_MAX;
use ottla_model::ErrorCode;
use ottla_protocol::AnyMessage;
use ottla_protocol::api::write_txn_markers::{
    WritableTxnMarker, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
use tokio::sync::oneshot;

/// The requests in flight to one broker. With several, a partition that waits for a slow follower does not block the
/// markers of other partitions.
const IN_FLIGHT_MAX: usize = 4;

/// The part of a response that belongs to one marker.
type Outcome = Result<WriteTxnMarkersResponse, ErrorCode>;

/// The markers that wait for a connection to one broker.
#[derive(Default)]
pub struct MarkerQueue {
    waiting: VecDeque<(WritableTxnMarker, oneshot::Sender<Outcome>)>,
    in_flight: usize,
}

/// A request to send. [`MarkerQueue::request_done`] must follow.
pub struct Batch {
    pub request: WriteTxnMarkersRequest,
    pub recipients: Recipients,
}

/// The recipient of each marker's outcome, by producer id.
pub struct Recipients(BTreeMap<i64, oneshot::Sender<Outcome>>);

impl MarkerQueue {
    /// Queues a marker. Returns the channel for its outcome, and a batch if a request may be sent now.
    pub fn push(&mut self, marker: WritableTxnMarker) -> (oneshot::Receiver<Outcome>, Option<Batch>) {
        let (sender, outcome) = oneshot::channel();
        self.waiting.push_back((marker, sender));
        (outcome, self.next_batch())
    }

    /// Records that a request has ended, and returns the next one.
    pub fn request_done(&mut self) -> Option<Batch> {
        self.in_flight -= 1;
        self.next_batch()
    }

    fn next_batch(&mut self) -> Option<Batch> {
        if self.in_flight == IN_FLIGHT_MAX || self.waiting.is_empty() {
            return None;
        }
        let (mut markers, mut recipients, mut partitions) = (Vec::new(), BTreeMap::new(), 0);
        while let Some((marker, sender)) = self.waiting.pop_front() {
            partitions += marker.topics.iter().map(|topic| topic.partition_indexes.len()).sum::<usize>();
            // The response has one result per producer id, so it could not tell two markers of a producer apart.
            let fits = partitions <= MARKER_PARTITIONS_MAX && !recipients.contains_key(&marker.producer_id);
            if !fits && !markers.is_empty() {
                self.waiting.push_front((marker, sender));
                break;
            }
            recipients.insert(marker.producer_id, sender);
            markers.push(marker);
        }
        self.in_flight += 1;
        Some(Batch { request: WriteTxnMarkersRequest { markers }, recipients: Recipients(recipients) })
    }
}

impl Recipients {
    /// Passes each recipient its part of the response. One that the response omits gets UNKNOWN_SERVER_ERROR.
    pub fn complete(mut self, response: &Result<AnyMessage, ErrorCode>) {
        let results = response.as_ref().ok().and_then(AnyMessage::downcast_ref::<WriteTxnMarkersResponse>);
        for result in results.into_iter().flat_map(|response| &response.markers) {
            if let Some(recipient) = self.0.remove(&result.producer_id) {
                // The receiver is gone if the broker is stopping.
                let _ = recipient.send(Ok(WriteTxnMarkersResponse { markers: vec![result.clone()] }));
            }
        }
        let error = response.as_ref().err().copied().unwrap_or(ErrorCode::UnknownServerError);
        for recipient in self.0.into_values() {
            let _ = recipient.send(Err(error));
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::api::write_txn_markers::{WritableTxnMarkerResult, WritableTxnMarkerTopic};

    use super::*;

    fn marker(producer_id: i64, partitions: usize) -> WritableTxnMarker {
        let topic =
            WritableTxnMarkerTopic { name: "t".into(), partition_indexes: (0..partitions as i32).collect() };
        WritableTxnMarker { producer_id, topics: vec![topic], ..Default::default() }
    }

    fn producers(batch: Option<Batch>) -> Vec<i64> {
        batch.into_iter().flat_map(|batch| batch.request.markers).map(|marker| marker.producer_id).collect()
    }

    /// Returns a queue with the most requests in flight, each of which was sent without delay.
    fn busy_queue() -> MarkerQueue {
        let mut queue = MarkerQueue::default();
        for _ in 0..IN_FLIGHT_MAX {
            assert_eq!(producers(queue.push(marker(0, 1)).1), [0]);
        }
        queue
    }

    #[test]
    fn waiting_markers_share_a_request_unless_it_is_full_or_repeats_a_producer() {
        let mut queue = busy_queue();
        for (producer_id, partitions) in [(1, 1), (2, 1), (1, 1), (3, MARKER_PARTITIONS_MAX - 1), (4, 1)] {
            assert!(queue.push(marker(producer_id, partitions)).1.is_none());
        }
        let batches = [(); 4].map(|()| producers(queue.request_done()));
        assert_eq!(batches, [vec![1, 2], vec![1, 3], vec![4], vec![]]);
    }

    #[test]
    fn each_marker_gets_its_own_result_or_an_error() {
        let mut queue = busy_queue();
        let [mut first, mut second] = [1, 2].map(|producer_id| queue.push(marker(producer_id, 1)).0);
        let markers = vec![WritableTxnMarkerResult { producer_id: 2, topics: Vec::new() }];
        let response = WriteTxnMarkersResponse { markers };
        queue.request_done().unwrap().recipients.complete(&Ok(AnyMessage::new(response.clone())));
        assert_eq!(first.try_recv().unwrap(), Err(ErrorCode::UnknownServerError));
        assert_eq!(second.try_recv().unwrap(), Ok(response));

        let mut third = queue.push(marker(3, 1)).0;
        queue.request_done().unwrap().recipients.complete(&Err(ErrorCode::RequestTimedOut));
        assert_eq!(third.try_recv().unwrap(), Err(ErrorCode::RequestTimedOut));
    }
}
