//! Back-off, delayed topics and scheduled records, on a node whose clocks the test moves.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use ottla_model::{ErrorCode, Millis, Monotonic, Offset};
use ottla_protocol::Records;
use ottla_protocol::api::diagnose::ExtendedDiagnoseRequest;
use ottla_protocol::api::fetch::{FetchRequest, FetchResponse};
use ottla_protocol::api::fetch_references::ExtendedFetchRequest;
use ottla_record::control::TransactionResult::{Abort, Commit};
use ottla_record::{BatchBuilder, Codec, Compression};
use ottla_runtime::clock::{self, Clock};
use tokio::io::AsyncWriteExt;

use super::dead_letters::TOPIC_NAME;
use super::{ACCEPT, Acquired, CONFIGS, Member, RELEASE, Topic, acquired, partitions, records_of};
use crate::cluster::within;
use crate::metrics::{check_documented, scrape, value};
use crate::node::{TestNode, frame_of};
use crate::requests::transactions::{
    FETCH_BY_NAME, PRODUCE_V1, Producer, READ_COMMITTED, latest_offset, produced, write_marker,
};
use crate::requests::{self, create_with, fetch_committed};
use crate::{replication, tiering};

const MINUTE: i64 = 60_000;
const APPEND_TIME: (&str, &str) = ("message.timestamp.type", "LogAppendTime");
const DELAYED: &[(&str, &str)] = &[("delivery.delay.ms", "600000"), APPEND_TIME];
const SCHEDULED: &[(&str, &str)] = &[("delivery.mode", "scheduled")];
const NODE: &str = "http.listener=127.0.0.1:0\nbroker.session.timeout.ms=86400000\n\
    group.share.redelivery.backoff.ms=300000\ntransaction.partition.verification.enable=false\n";

/// Runs like the system's clocks, and counts how often the wall clock is read.
struct SteppedClock {
    began: (Millis, Instant),
    ahead_ms: AtomicI64,
    reads: AtomicI64,
}

impl Clock for SteppedClock {
    fn now(&self) -> Millis {
        self.reads.fetch_add(1, Relaxed);
        self.began.0 + self.steady().0
    }

    fn steady(&self) -> Monotonic {
        Monotonic(self.began.1.elapsed().as_millis() as i64 + self.ahead_ms.load(Relaxed))
    }
}

/// A node whose groups have a back-off of five minutes, and its topic.
pub(super) struct Queue {
    pub(super) node: TestNode,
    pub(super) topic: Topic,
    clock: Arc<SteppedClock>,
}

impl Queue {
    pub(super) async fn start(configs: &[(&str, &str)]) -> Self {
        let began = (clock::now(), Instant::now());
        let clock = Arc::new(SteppedClock { began, ahead_ms: 1.into(), reads: 0.into() });
        clock::set_for_thread(Some(clock.clone()));
        let node = TestNode::start(&format!("{CONFIGS}{NODE}")).await;
        let mut client = node.client().await;
        let created = client.send(&create_with("t", 1, configs), 7).await.topics.remove(0);
        assert_eq!(created.error_code, 0, "{created:?}");
        let mut topic = Topic { id: created.topic_id, partitions: 1, client };
        topic.initialize(1, 0).await;
        Self { node, topic, clock }
    }

    pub(super) async fn restart(self, extra: &str) -> Self {
        let node = self.node.restart_with(extra).await;
        Self { topic: Topic { client: node.client().await, ..self.topic }, node, clock: self.clock }
    }

    pub(super) async fn stop(self) {
        self.node.running.stop().await;
        clock::set_for_thread(None);
    }

    fn advance(&self, ms: i64) {
        self.clock.ahead_ms.fetch_add(ms, Relaxed);
    }

    /// Makes the task of each share-partition read the clock, as it does every ten seconds.
    async fn wake_tasks(&self) {
        tokio::time::pause();
        tokio::time::advance(Duration::from_secs(10)).await;
        tokio::time::resume();
    }

    /// Produces one compressed batch whose records have values of `bytes` bytes, and are due after these times.
    async fn schedule(&mut self, after_ms: impl IntoIterator<Item = i64>, bytes: usize) -> Option<ErrorCode> {
        let (mut batch, now) = (BatchBuilder::new(Compression::of(Codec::Zstd)), clock::now());
        after_ms.into_iter().for_each(|ms| batch.append(now + ms, None, Some(&vec![0; bytes])));
        let mut request = requests::produce(self.topic.id, b"", -1, 30_000);
        request.topic_data[0].partition_data[0].records = Some(Records::Bytes(batch.build()));
        replication::error_of(&self.topic.client.send(&request, 13).await).0
    }

    pub(super) async fn member(&self) -> Member {
        self.topic.member(&self.node.running, "a").await
    }

    /// Returns the offsets that a consumer gets without waiting.
    async fn fetch(&mut self, offset: i64) -> Vec<i64> {
        offsets(&self.topic.client.send(&fetch_committed(0, offset, 0), FETCH_BY_NAME).await)
    }

    /// Checks that a fetch gets nothing, and makes few passes. Each pass reads the clock, as does background work.
    pub(super) async fn check_idle(&self, member: &mut Member) {
        let (began, reads) = (Instant::now(), self.clock.reads.load(Relaxed));
        assert_eq!(brief(member).await, []);
        let (time, reads) = (began.elapsed(), self.clock.reads.load(Relaxed) - reads);
        assert!(time >= Duration::from_millis(300), "the fetch ended after {time:?}");
        assert!(reads < 100 + time.as_millis() as i64 / 20, "{reads} reads of the clock in {time:?}");
    }

    /// Returns the value of a share group's series, whose labels end with `more`.
    pub(super) async fn metric(&self, name: &str, more: &str) -> f64 {
        let page = scrape(&self.node.running).await;
        check_documented(&page);
        value(&page, &format!(r#"ottla_share_group_{name}{{group="g",topic="t",partition="0"{more}}}"#))
    }
}

fn offsets(response: &FetchResponse) -> Vec<i64> {
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    let records = partitions.inspect(|data| assert_eq!(data.error_code, 0)).flat_map(|data| &data.records);
    records.flat_map(records_of).map(|record| record.offset.0).collect()
}

/// Fetches with a wait that is long enough for the load of the share-partition.
pub(super) async fn brief(member: &mut Member) -> Vec<Acquired> {
    let max_wait_ms = std::mem::replace(&mut member.request.max_wait_ms, 300);
    let acquired = member.fetch().await;
    member.request.max_wait_ms = max_wait_ms;
    acquired
}

async fn close(mut member: Member) {
    member.request.share_session_epoch = -1;
    assert_eq!(member.poll().await.error_code, 0);
}

#[tokio::test]
async fn pause_outlasts_short_sessions_starts_again_after_a_restart_and_ends_with_a_reset() {
    let mut queue = Queue::start(&[]).await;
    queue.topic.produce(0..3).await;
    queue.advance(60 * MINUTE);
    let mut member = queue.member().await;
    assert_eq!(member.fetch().await, [(0, 2, 1)]);
    assert_eq!(member.acknowledge((1, 2), &[ACCEPT]).await, ErrorCode::None);
    for _ in 0..2 {
        close(member).await;
        assert_eq!(queue.metric("waiting_records", r#",reason="backoff""#).await, 1.0);
        queue.advance(2 * MINUTE);
        member = queue.member().await;
        assert_eq!(brief(&mut member).await, []);
    }
    queue.advance(MINUTE);
    queue.wake_tasks().await;
    assert_eq!(member.fetch().await, [(0, 0, 2)]);
    assert_eq!(member.acknowledge((0, 0), &[RELEASE]).await, ErrorCode::None);

    queue.advance(5 * MINUTE);
    queue = queue.restart("").await;
    queue.topic.produce(3..4).await;
    queue.advance(9 * MINUTE);
    let mut member = queue.member().await;
    assert_eq!(member.fetch().await, [(3, 3, 1)]);
    assert_eq!(member.acknowledge((3, 3), &[ACCEPT]).await, ErrorCode::None);
    queue.advance(MINUTE);
    queue.wake_tasks().await;
    assert_eq!(member.fetch().await, [(0, 0, 3)]);
    assert_eq!(member.acknowledge((0, 0), &[RELEASE]).await, ErrorCode::None);

    close(member).await;
    queue.topic.initialize(2, 0).await;
    assert_eq!(queue.metric("waiting_records", r#",reason="backoff""#).await, 0.0);
    assert_eq!(queue.member().await.fetch().await, [(0, 3, 1)]);
    queue.stop().await;
}

#[tokio::test]
async fn end_of_a_pause_wakes_a_waiting_fetch_whichever_request_notices_it() {
    let mut queue = Queue::start(&[]).await;
    queue.topic.produce(0..1).await;
    let (mut member, mut other) = (queue.member().await, queue.topic.member(&queue.node.running, "b").await);
    member.fetch().await;
    member.acknowledge((0, 0), &[RELEASE]).await;
    member.send().await;
    assert_eq!(brief(&mut other).await, []);
    queue.advance(5 * MINUTE);
    assert_eq!(acquired(&other.poll().await), []);
    assert_eq!(acquired(&member.receive().await), [(0, 0, 2)]);

    queue.wake_tasks().await;
    queue.topic.configure_group(&[("share.redelivery.backoff.ms", "100")]).await;
    let released = clock::steady();
    assert_eq!(member.will_acknowledge(0, (0, 0), &[RELEASE]).fetch().await, [(0, 0, 3)]);
    assert!(clock::steady() - released >= 200);
    queue.stop().await;
}

#[tokio::test]
async fn delay_bounds_fetches_but_no_offset_and_counts_from_the_append_of_a_transaction() {
    let mut queue = Queue::start(DELAYED).await;
    let producer = Producer::new(1, 0);
    producer.send(&mut queue.topic.client, PRODUCE_V1, 0, "v").await;
    produced(&mut queue.topic.client, PRODUCE_V1).await.unwrap();
    queue.advance(9 * MINUTE);
    write_marker(&mut queue.topic.client, producer.marker("t", Commit)).await;
    queue.topic.produce(2..5).await;
    assert_eq!(latest_offset(&mut queue.topic.client, READ_COMMITTED).await, 5);
    assert_eq!((queue.fetch(0).await, queue.fetch(3).await), (vec![], vec![]));
    let all = ExtendedFetchRequest::with_delayed(fetch_committed(0, 0, 0));
    assert_eq!(offsets(&queue.topic.client.send(&all, FETCH_BY_NAME).await), [0, 1, 2, 3, 4]);
    assert_eq!(brief(&mut queue.member().await).await, []);

    queue.advance(MINUTE);
    queue = queue.restart("").await;
    assert_eq!((queue.fetch(0).await, queue.member().await.fetch().await), (vec![0, 1], vec![(0, 1, 1)]));
    let page = scrape(&queue.node.running).await;
    assert_eq!(value(&page, r#"ottla_delivery_pending_records{topic="t",partition="0"}"#), 3.0);

    let mut consumer = queue.node.client().await;
    consumer.stream().write_all(&frame_of(&fetch_committed(0, 2, 600_000), FETCH_BY_NAME)).await.unwrap();
    tiering::configure(&mut queue.topic.client, &[("delivery.delay.ms", "60000")]).await;
    assert_eq!(offsets(&within(consumer.receive::<FetchRequest>(FETCH_BY_NAME)).await), [2, 3, 4]);
    queue.stop().await;
}

#[tokio::test]
async fn due_time_wakes_an_incremental_fetch_and_each_share_fetch_in_turn() {
    for configs in [&[("delivery.delay.ms", "400"), APPEND_TIME], SCHEDULED] {
        let mut queue = Queue::start(configs).await;
        let (mut consumer, full) = (queue.node.client().await, fetch_committed(0, 0, 0));
        let session_id =
            consumer.send(&FetchRequest { session_epoch: 0, ..full }, FETCH_BY_NAME).await.session_id;
        let waiting =
            FetchRequest { session_id, session_epoch: 1, topics: vec![], ..fetch_committed(0, 0, 600_000) };
        let (mut first, mut second) =
            (queue.member().await, queue.topic.member(&queue.node.running, "b").await);
        assert_eq!(brief(&mut first).await, []);
        let due = clock::now() + 400;
        queue.schedule([400], 1).await;
        // This fetch leaves the queue before the record is due, unless the machine is slow.
        (first.request.max_wait_ms, second.request.min_bytes) = (50, 2);
        first.send().await;
        second.send().await;
        let consume = async { (offsets(&consumer.send(&waiting, FETCH_BY_NAME).await), clock::now() >= due) };
        let share = async {
            let early = acquired(&first.receive().await);
            (if early.is_empty() { acquired(&second.receive().await) } else { early }, clock::now() >= due)
        };
        assert_eq!(
            within(async { tokio::join!(consume, share) }).await,
            ((vec![0], true), (vec![(0, 0, 1)], true))
        );
        queue.stop().await;
    }
}

#[tokio::test]
async fn fetches_wait_their_full_time_without_spinning_while_records_wait() {
    for configs in [DELAYED, SCHEDULED] {
        let mut queue = Queue::start(configs).await;
        queue.schedule([10 * MINUTE; 1_000], 10).await;
        let mut member = queue.member().await;
        for min_bytes in [1, 10] {
            let (began, reads) = (Instant::now(), queue.clock.reads.load(Relaxed));
            let request = FetchRequest { min_bytes, ..fetch_committed(0, 0, 300) };
            assert_eq!(offsets(&queue.topic.client.send(&request, FETCH_BY_NAME).await), [0; 0]);
            member.request.min_bytes = min_bytes;
            assert_eq!(brief(&mut member).await, []);
            // Each pass reads the clock. So does background work, a few times per second.
            let (time, reads) = (began.elapsed(), queue.clock.reads.load(Relaxed) - reads);
            assert!(time >= Duration::from_millis(600), "the fetches ended after {time:?}");
            assert!(reads < 100 + time.as_millis() as i64 / 20, "{reads} reads of the clock in {time:?}");
        }
        queue.stop().await;
    }
}

#[tokio::test]
async fn share_group_gets_each_record_of_a_batch_at_its_time_and_a_consumer_the_batch_at_its_last() {
    let mut queue = Queue::start(SCHEDULED).await;
    assert_eq!(queue.schedule([62 * MINUTE], 1).await, Some(ErrorCode::InvalidTimestamp));
    queue.schedule([20 * MINUTE], 1).await;
    // This batch is too large for the shared threads.
    queue.schedule([20 * MINUTE, 0, 10 * MINUTE], 6 << 20).await;
    queue.topic.produce_to(0, 4..5, 1, Millis::NONE).await;
    queue.schedule([30 * MINUTE], 1).await;
    let mut member = queue.member().await;
    for (due, batch) in [(2, 1..4), (4, 4..5)] {
        let response = member.call().await;
        let sent = partitions(&response).flat_map(|it| records_of(&it.records)).map(|it| it.offset.0);
        assert_eq!((acquired(&response), Vec::from_iter(sent)), (vec![(due, due, 1)], Vec::from_iter(batch)));
        member.will_acknowledge(0, (due, due), &[ACCEPT]);
    }
    assert_eq!(brief(&mut member).await, []);
    assert_eq!(queue.metric("waiting_records", r#",reason="scheduled""#).await, 4.0);

    queue = queue.restart("").await;
    queue.advance(10 * MINUTE);
    let mut member = queue.member().await;
    assert_eq!((member.fetch().await, queue.fetch(0).await), (vec![(3, 3, 1)], vec![]));
    member.acknowledge((3, 3), &[ACCEPT]).await;
    queue.advance(10 * MINUTE);
    assert_eq!((member.fetch().await, queue.fetch(0).await), (vec![(0, 1, 1)], vec![0, 1, 2, 3, 4]));
    member.send().await;
    tiering::configure(&mut queue.topic.client, &[("delivery.mode", "immediate")]).await;
    assert_eq!(acquired(&member.receive().await), [(5, 5, 1)]);
    queue.stop().await;
}

#[tokio::test]
async fn due_record_is_found_after_many_waiting_and_aborted_ones_until_the_partition_is_blocked() {
    let mut queue = Queue::start(SCHEDULED).await;
    queue.topic.configure_group(&[("share.isolation.level", "read_committed")]).await;
    for _ in 0..100 {
        queue.schedule([10 * MINUTE; 300], 1).await;
    }
    let producer = Producer::new(1, 0);
    producer.send(&mut queue.topic.client, PRODUCE_V1, 0, "v").await;
    produced(&mut queue.topic.client, PRODUCE_V1).await.unwrap();
    write_marker(&mut queue.topic.client, producer.marker("t", Abort)).await;
    queue.schedule([0], 1).await;
    let mut member = queue.member().await;
    member.request.max_records = 1;
    assert_eq!((member.fetch().await, queue.metric("blocked", "").await), (vec![(30_002, 30_002, 1)], 0.0));
    queue.schedule((0..20_000).map(|step| 10 * MINUTE + step * 100).chain([0]), 1).await;
    assert_eq!((brief(&mut member).await, queue.metric("blocked", "").await), (vec![], 1.0));
    queue.stop().await;
}

#[tokio::test]
async fn defaults_in_the_brokers_file_neither_replace_delivery_times_nor_compact() {
    let file = "log.message.timestamp.type=LogAppendTime\nlog.cleanup.policy=compact\n";
    let mut queue = Queue::start(SCHEDULED).await.restart(file).await;
    // A compacted topic would reject a record without a key.
    assert_eq!(
        (queue.schedule([10 * MINUTE], 1).await, queue.fetch(0).await),
        (Some(ErrorCode::None), vec![])
    );
    queue.stop().await;
}

#[tokio::test]
async fn retention_in_the_brokers_file_counts_from_the_due_time_if_it_is_below_the_delay() {
    let mut queue = Queue::start(DELAYED).await.restart("log.retention.minutes=5\n").await;
    queue.topic.produce(0..1).await;
    let handle = queue.node.running.node.broker().partitions.by_id(queue.topic.id, 0).unwrap();
    for (minutes, deleted_segments) in [(14, 0), (16, 1)] {
        let time = clock::now() + minutes * MINUTE;
        assert_eq!(
            handle.run(move |it| Ok(it.log.apply_retention(time).unwrap())).await,
            Ok(deleted_segments)
        );
    }
    queue.stop().await;
}

#[tokio::test]
async fn aborted_record_does_not_hold_back_a_consumer_of_committed_records() {
    let mut queue = Queue::start(SCHEDULED).await;
    let producer = Producer::new(1, 0);
    queue.advance(50 * MINUTE);
    let request = producer.produce_to(&[0], 0, "v");
    queue.advance(-50 * MINUTE);
    queue.topic.client.stream().write_all(&frame_of(&request, PRODUCE_V1)).await.unwrap();
    produced(&mut queue.topic.client, PRODUCE_V1).await.unwrap();
    write_marker(&mut queue.topic.client, producer.marker("t", Abort)).await;
    queue.schedule([0], 1).await;
    queue.schedule([MINUTE], 1).await;
    assert_eq!(queue.fetch(0).await, [0, 1, 2]);
    let uncommitted = FetchRequest { isolation_level: 0, ..fetch_committed(0, 0, 0) };
    assert_eq!(offsets(&queue.topic.client.send(&uncommitted, FETCH_BY_NAME).await), [0; 0]);
    queue.stop().await;
}

#[tokio::test]
async fn failed_records_that_stop_a_partition_are_reported_and_their_deletion_is_counted() {
    let mut queue = Queue::start(&[]).await;
    let configs = [("share.partition.max.record.locks", "100"), (TOPIC_NAME, "dlq.a")];
    queue.topic.configure_group(&configs).await;
    queue.topic.produce(0..100).await;
    let mut member = queue.member().await;
    assert_eq!(member.fetch().await, [(0, 99, 1)]);
    member.acknowledge((0, 99), &[RELEASE]).await;
    assert_eq!(queue.metric("full", "").await, 1.0);
    let request = ExtendedDiagnoseRequest { findings: true, ..Default::default() };
    let findings = crate::tiering_state::send(&mut queue.topic.client, &request).await.findings;
    assert!(
        findings.iter().any(|it| it.message.contains("share.partition.max.record.locks")),
        "{findings:?}"
    );

    let handle = queue.node.running.node.broker().partitions.by_id(queue.topic.id, 0).unwrap();
    assert_eq!(handle.run(|it| Ok(it.log.delete_records(Offset(3)).is_ok())).await, Ok(true));
    brief(&mut member).await;
    let page = scrape(&queue.node.running).await;
    assert_eq!(value(&page, r#"ottla_dead_letters_total{result="lost"}"#), 3.0);
    queue.stop().await;
}
