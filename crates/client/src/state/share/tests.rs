//! The share consumer's state against scripted responses of the partition leaders.

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_model::{
    ErrorCode, LeaderEpoch, Millis, Monotonic, NodeId, Offset, ProducerEpoch, ProducerId, TopicPartition,
    Uuid,
};
use ottla_protocol::Records;
use ottla_protocol::api::share_fetch::{
    AcquiredRecords, PartitionData, ShareFetchResponse, ShareFetchableTopicResponse,
};
use ottla_record::control::{EndTxnMarker, TransactionResult};
use ottla_record::{Batch, BatchBuilder, Codec, Compression, Record, StampedBatch};

use super::acknowledgements::Acknowledgement::{self, Accept, Reject, Release, Renew};
use super::acknowledgements::{Acknowledgements, GAP, Run};
use super::acquired::{Acquired, Source};
use super::deliveries::{AcknowledgementMode, Deliveries};
use super::sessions::{AcquireMode, Partitions, Request, SessionConfig, Sessions};
use crate::error::{Error, Result};
use crate::state::fetched::RecordBatch;

const TOPIC: Uuid = Uuid::from_u128(7);
const NOW: Monotonic = Monotonic(1);
const LOCK_MS: i64 = 30_000;
const BACKOFF_MS: i64 = 100;

fn partition(index: i32) -> TopicPartition {
    TopicPartition::new("t", index)
}

/// Returns a batch with records at these offsets.
fn batch(offsets: &[i64]) -> Bytes {
    let mut batch = BatchBuilder::new(Compression::of(Codec::None)).base_offset(Offset(offsets[0]));
    for offset in offsets {
        batch.append_record(&Record {
            offset: Offset(*offset),
            value: Some("v".into()),
            ..Default::default()
        });
    }
    batch.build()
}

fn marker(offset: i64) -> Bytes {
    let marker = EndTxnMarker { result: TransactionResult::Commit, coordinator_epoch: 0 };
    let batch = Batch::parse(&marker.to_batch(ProducerId(1), ProducerEpoch(0), Millis(NOW.0))).unwrap();
    StampedBatch::restamp(batch, Offset(offset), LeaderEpoch(0)).to_bytes()
}

fn range((first_offset, last_offset, delivery_count): (i64, i64, i16)) -> AcquiredRecords {
    AcquiredRecords { first_offset, last_offset, delivery_count }
}

fn acquired(batches: &[Bytes], ranges: &[(i64, i64, i16)]) -> Acquired {
    let source = Source { node: NodeId(1), session: 1, topic_id: TOPIC, partition: partition(0) };
    Acquired::new(
        source,
        Monotonic::MAX,
        batches.concat().into(),
        ranges.iter().copied().map(range).collect(),
        true,
    )
}

fn offsets(batch: &RecordBatch) -> Vec<i64> {
    batch.iter().map(|record| record.offset().0).collect()
}

fn run(first: i64, last: i64, kind: Acknowledgement) -> Run {
    Run { first, last, kind: kind as i8 }
}

fn gap(first: i64, last: i64) -> Run {
    Run { first, last, kind: GAP }
}

/// Returns the offsets and the delivery count of each part, and the skipped offsets.
fn take_all(acquired: &mut Acquired, max: usize) -> (Vec<(Vec<i64>, i16)>, Vec<Run>) {
    let (mut parts, mut skipped) = (Vec::new(), Vec::new());
    while let Some(batch) = acquired.take(max, &mut skipped).unwrap() {
        parts.push((offsets(&batch), batch.iter().next().unwrap().delivery_count().unwrap()));
    }
    (parts, skipped)
}

#[test]
fn only_acquired_records_are_delivered_with_their_counts() {
    let mut acquired =
        acquired(&[batch(&[0, 1, 2, 3, 4, 5, 6]), batch(&[7, 8])], &[(1, 1, 3), (3, 7, 1), (6, 7, 2)]);
    let parts = vec![(vec![1], 3), (vec![3, 4, 5], 1), (vec![6], 1), (vec![7], 1)];
    assert_eq!(take_all(&mut acquired, 3), (parts, vec![]));
}

#[test]
fn compacted_offsets_and_markers_are_gaps_and_offsets_after_the_data_are_released() {
    let incomplete = batch(&[9, 10]).slice(..40);
    let mut acquired =
        acquired(&[batch(&[2, 3, 5]), marker(6), batch(&[7]), marker(8), incomplete], &[(0, 10, 1)]);
    let parts = vec![(vec![2, 3], 1), (vec![5], 1), (vec![7], 1)];
    let skipped = vec![gap(0, 1), gap(4, 4), gap(6, 6), gap(8, 8), run(9, 10, Release)];
    assert_eq!(take_all(&mut acquired, usize::MAX), (parts, skipped));
}

#[test]
fn corrupt_batch_is_released_and_the_next_one_delivered() {
    let mut corrupt = batch(&[0, 1]).to_vec();
    *corrupt.last_mut().unwrap() ^= 1;
    let (mut acquired, mut skipped) = (acquired(&[corrupt.into(), batch(&[2])], &[(0, 2, 1)]), Vec::new());
    assert!(matches!(acquired.take(10, &mut skipped), Err(Error::Malformed { .. })));
    assert_eq!(skipped, [run(0, 1, Release)]);
    assert_eq!(take_all(&mut acquired, 10), (vec![(vec![2], 1)], vec![]));
}

#[test]
fn acknowledgements_are_sorted_merged_and_replace_renewals() {
    let mut all = Acknowledgements::default();
    [run(5, 6, Accept), run(8, 9, Renew), gap(4, 4), run(0, 1, Accept), run(2, 3, Accept), run(6, 8, Reject)]
        .into_iter()
        .for_each(|run| all.push(run));
    let expected = [run(0, 3, Accept), gap(4, 4), run(5, 6, Accept), run(7, 8, Reject), run(9, 9, Renew)];
    assert_eq!(all.into_runs(), expected);
}

/// The sessions and the deliveries, connected as in the consumer.
struct Consumer {
    sessions: Sessions,
    deliveries: Deliveries,
}

/// A request as (broker, is a fetch, session epoch, acknowledgements).
type Sent = (i32, bool, i32, Vec<Run>);

fn summary(requests: Vec<(NodeId, Request)>) -> Vec<Sent> {
    let summary = |(node, request): (NodeId, Request)| match request {
        Request::Fetch(request) => {
            let batches = request
                .topics
                .iter()
                .flat_map(|of| &of.partitions)
                .flat_map(|of| &of.acknowledgement_batches);
            let runs = batches.map(|of| Run {
                first: of.first_offset,
                last: of.last_offset,
                kind: of.acknowledge_types[0],
            });
            (node.0, true, request.share_session_epoch, runs.collect())
        }
        Request::Acknowledge(request) => {
            let batches = request
                .topics
                .into_iter()
                .flat_map(|of| of.partitions)
                .flat_map(|of| of.acknowledgement_batches);
            let runs: Vec<_> = batches
                .map(|of| Run { first: of.first_offset, last: of.last_offset, kind: of.acknowledge_types[0] })
                .collect();
            assert_eq!(request.is_renew_ack, runs.iter().any(|run| run.kind == Renew as i8));
            (node.0, false, request.share_session_epoch, runs)
        }
    };
    requests.into_iter().map(summary).collect()
}

/// Returns the assignment in which partition `i` has the leader `leaders[i]`.
fn led_by(leaders: &[i32]) -> BTreeMap<NodeId, Partitions> {
    let mut all: BTreeMap<NodeId, Partitions> = BTreeMap::new();
    for (index, leader) in (0..).zip(leaders) {
        all.entry(NodeId(*leader)).or_default().insert((TOPIC, index), partition(index));
    }
    all
}

fn response(data: PartitionData) -> Result<ShareFetchResponse> {
    let responses = vec![ShareFetchableTopicResponse { topic_id: TOPIC, partitions: vec![data] }];
    Ok(ShareFetchResponse { acquisition_lock_timeout_ms: LOCK_MS as i32, responses, ..Default::default() })
}

/// Returns a response that acquires offsets 0 to 2 of partition 0.
fn three_records() -> Result<ShareFetchResponse> {
    let (records, acquired_records) = (Records::Bytes(batch(&[0, 1, 2])), vec![range((0, 2, 1))]);
    response(PartitionData { records, acquired_records, ..Default::default() })
}

fn acknowledged(code: ErrorCode) -> Result<ShareFetchResponse> {
    response(PartitionData { acknowledge_error_code: code.code(), ..Default::default() })
}

fn sessions(acquire_mode: AcquireMode) -> Sessions {
    Sessions::new(SessionConfig {
        group_id: "g".into(),
        member_id: "m".into(),
        acquire_mode,
        max_wait_ms: 500,
        min_bytes: 1,
        max_bytes: 1 << 20,
        max_records: 10,
        check_crcs: true,
        retry_backoff_ms: BACKOFF_MS,
    })
}

impl Consumer {
    /// Returns a consumer that has delivered three records of partition 0 from broker 1.
    fn holding_records(mode: AcknowledgementMode) -> Self {
        let (mut sessions, mut deliveries) = (sessions(AcquireMode::BatchOptimized), Deliveries::new(mode));
        assert_eq!(summary(sessions.fetch(NOW, &led_by(&[1]))), [(1, true, 0, vec![])]);
        sessions.on_response(NOW, NodeId(1), three_records());
        let mut acquired = sessions.take_acquired(NOW).unwrap();
        assert_eq!(offsets(&deliveries.deliver(&mut acquired, 10).unwrap().unwrap()), [0, 1, 2]);
        Self { sessions, deliveries }
    }

    fn acknowledge(&mut self, offset: i64, kind: Acknowledgement) -> Result<()> {
        self.deliveries.acknowledge(&partition(0), Offset(offset), kind)
    }

    fn fetch(&mut self, now: Monotonic, leaders: &[i32]) -> Vec<Sent> {
        self.deliveries.drain(|source, run| self.sessions.acknowledge(source, run));
        summary(self.sessions.fetch(now, &led_by(leaders)))
    }

    fn commit(&mut self) -> Vec<Sent> {
        self.deliveries.drain(|source, run| self.sessions.acknowledge(source, run));
        summary(self.sessions.flush())
    }

    /// Passes a response of broker 1, and returns the error codes of the results.
    fn respond(&mut self, response: Result<ShareFetchResponse>) -> Vec<Option<ErrorCode>> {
        self.sessions.on_response(NOW, NodeId(1), response);
        let results = self.sessions.take_results();
        results.iter().for_each(|result| self.deliveries.on_result(result));
        results.into_iter().map(|of| of.result.err().and_then(|error| error.code())).collect()
    }
}

#[test]
fn next_fetch_carries_the_implicit_acknowledgements() {
    let mut consumer = Consumer::holding_records(AcknowledgementMode::Implicit);
    assert!(consumer.acknowledge(0, Accept).unwrap_err().to_string().contains("mode=explicit"));
    assert_eq!(consumer.fetch(NOW, &[1]), [(1, true, 1, vec![run(0, 2, Accept)])]);
    assert_eq!(consumer.fetch(NOW, &[1]), [], "a request is in flight");
    assert_eq!(consumer.sessions.unconfirmed(), [partition(0)].into());
    assert_eq!(
        consumer.respond(acknowledged(ErrorCode::InvalidRecordState)),
        [Some(ErrorCode::InvalidRecordState)]
    );
    assert_eq!(consumer.fetch(NOW, &[1]), [(1, true, 2, vec![])]);
}

#[test]
fn explicit_acknowledgement_can_be_changed_until_it_is_sent() {
    let mut consumer = Consumer::holding_records(AcknowledgementMode::Explicit);
    [(0, Release), (2, Reject), (0, Accept)]
        .into_iter()
        .for_each(|(at, kind)| consumer.acknowledge(at, kind).unwrap());
    assert!(consumer.deliveries.check_acknowledged().unwrap_err().to_string().starts_with("offset 1 of t-0"));
    assert_eq!(consumer.commit(), [(1, false, 1, vec![run(0, 0, Accept), run(2, 2, Reject)])]);
    assert!(consumer.acknowledge(0, Release).is_err() && consumer.acknowledge(3, Accept).is_err());
    consumer.acknowledge(1, Release).unwrap();
    assert_eq!(consumer.commit(), [], "a request is in flight");
    assert_eq!(consumer.respond(acknowledged(ErrorCode::None)), [None]);
    assert_eq!(consumer.commit(), [(1, false, 2, vec![run(1, 1, Release)])]);
    assert!(!consumer.deliveries.holds_records());
}

#[test]
fn renewed_record_is_returned_again_unless_its_renewal_failed() {
    let mut consumer = Consumer::holding_records(AcknowledgementMode::Explicit);
    [(0, Accept), (1, Renew), (2, Accept)]
        .into_iter()
        .for_each(|(at, kind)| consumer.acknowledge(at, kind).unwrap());
    let runs = vec![run(0, 0, Accept), run(1, 1, Renew), run(2, 2, Accept)];
    assert_eq!(consumer.fetch(NOW, &[1]), [(1, false, 1, runs)]);
    assert!(consumer.deliveries.take_renewed().is_empty());
    consumer.respond(acknowledged(ErrorCode::None));
    assert_eq!(consumer.deliveries.take_renewed().iter().map(offsets).collect::<Vec<_>>(), [[1]]);
    assert!(consumer.deliveries.check_acknowledged().is_err());

    consumer.acknowledge(1, Renew).unwrap();
    consumer.commit();
    consumer.respond(acknowledged(ErrorCode::InvalidRecordState));
    assert!(!consumer.deliveries.holds_records() && consumer.acknowledge(1, Accept).is_err());
}

#[test]
fn lost_session_fails_its_acknowledgements_and_is_reopened_after_a_backoff() {
    for code in
        [ErrorCode::NetworkException, ErrorCode::ShareSessionNotFound, ErrorCode::InvalidShareSessionEpoch]
    {
        let mut consumer = Consumer::holding_records(AcknowledgementMode::Explicit);
        for offset in [0, 1] {
            consumer.acknowledge(offset, Accept).unwrap();
            consumer.commit();
        }
        let failed = ShareFetchResponse { error_code: code.code(), ..Default::default() };
        assert_eq!(consumer.respond(Ok(failed)), [Some(code); 2]);
        consumer.acknowledge(2, Accept).unwrap();
        assert_eq!(consumer.fetch(NOW, &[1]), []);
        assert_eq!(consumer.sessions.next_retry(NOW), Some(NOW + BACKOFF_MS));
        assert_eq!(consumer.fetch(NOW + BACKOFF_MS, &[1]), [(1, true, 0, vec![])]);
        assert_eq!(consumer.respond(three_records()), [Some(ErrorCode::ShareSessionNotFound)]);
        assert_eq!(consumer.sessions.take_error(), None);
    }
}

#[test]
fn acknowledgements_go_to_the_former_leader_whose_session_is_then_closed() {
    let mut consumer = Consumer::holding_records(AcknowledgementMode::Implicit);
    assert_eq!(consumer.fetch(NOW, &[2]), [(2, true, 0, vec![]), (1, false, -1, vec![run(0, 2, Accept)])]);
    let code = ErrorCode::NotLeaderOrFollower;
    assert_eq!(consumer.respond(acknowledged(code)), [Some(code)]);
    assert_eq!(consumer.fetch(NOW, &[1]), [(1, true, 0, vec![])]);
}

#[test]
fn moved_partition_is_acknowledged_and_then_forgotten() {
    let mut consumer = Consumer::holding_records(AcknowledgementMode::Implicit);
    assert_eq!(consumer.fetch(NOW, &[2, 1])[1], (1, false, 1, vec![run(0, 2, Accept)]));
    consumer.respond(acknowledged(ErrorCode::None));
    let requests = consumer.sessions.fetch(NOW, &led_by(&[2, 1]));
    let [(_, Request::Fetch(request))] = &requests[..] else { panic!("{requests:?}") };
    assert_eq!(request.topics[0].partitions.iter().map(|of| of.partition_index).collect::<Vec<_>>(), [1]);
    assert_eq!(request.forgotten_topics_data[0].partitions, [0]);
}

#[test]
fn close_waits_for_the_request_in_flight_and_accepts_nothing_implicitly() {
    let mut consumer = Consumer::holding_records(AcknowledgementMode::Implicit);
    consumer.sessions.fetch(NOW, &led_by(&[1]));
    consumer.deliveries.abandon(|source, run| consumer.sessions.acknowledge(source, run));
    consumer.sessions.close();
    assert_eq!(consumer.commit(), []);
    consumer.respond(three_records());
    assert!(consumer.sessions.take_acquired(NOW).is_none());
    assert_eq!(consumer.commit(), [(1, false, -1, vec![])]);
    consumer.respond(Ok(ShareFetchResponse::default()));
    assert!(consumer.sessions.is_closed());
}

#[test]
fn nothing_is_fetched_while_records_are_buffered_and_expired_ones_are_dropped() {
    let mut sessions = sessions(AcquireMode::BatchOptimized);
    assert_eq!(sessions.fetch(NOW, &led_by(&[1, 2])).len(), 2);
    sessions.on_response(NOW, NodeId(1), three_records());
    assert_eq!(sessions.fetch(NOW, &led_by(&[1, 2])), []);
    assert!(sessions.take_acquired(NOW + LOCK_MS).is_none());
    assert_eq!(sessions.fetch(NOW, &led_by(&[1, 2])).len(), 1);
}

#[test]
fn record_limit_fetches_from_one_broker_at_a_time_in_turn() {
    let mut sessions = sessions(AcquireMode::RecordLimit);
    for (node, epoch) in [(1, 0), (2, 0), (3, 0), (1, 1)] {
        assert_eq!(summary(sessions.fetch(NOW, &led_by(&[1, 2, 3]))), [(node, true, epoch, vec![])]);
        assert_eq!(sessions.fetch(NOW, &led_by(&[1, 2, 3])), []);
        sessions.on_response(NOW, NodeId(node), Ok(ShareFetchResponse::default()));
    }
}

#[test]
fn partition_error_delays_the_next_fetch_and_is_reported_unless_retriable() {
    for code in [ErrorCode::NotLeaderOrFollower, ErrorCode::TopicAuthorizationFailed] {
        let mut sessions = sessions(AcquireMode::BatchOptimized);
        sessions.fetch(NOW, &led_by(&[1]));
        sessions.on_response(
            NOW,
            NodeId(1),
            response(PartitionData { error_code: code.code(), ..Default::default() }),
        );
        assert_eq!(sessions.take_error(), (!code.is_retriable()).then(|| Error::broker(code, Some("t-0"))));
        assert_eq!(sessions.fetch(NOW, &led_by(&[1])), []);
        assert_eq!(summary(sessions.fetch(NOW + BACKOFF_MS, &led_by(&[1]))), [(1, true, 1, vec![])]);
    }
}
