//! Tests of the cache of sessions, of the partitions that a pass reads, and of a session's effect on the ISR.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_commit_log::SimDisk;
use ottla_model::{BrokerEpoch, ErrorCode, Monotonic, NodeId, Offset, PartitionEpoch};
use ottla_protocol::Str;
use ottla_protocol::api::fetch::{FetchPartition, FetchRequest, FetchTopic, ForgottenTopic};
use ottla_replication::{FollowerFetch, Registration};
use ottla_server::broker::partition::{Partition, PartitionHandle, ReadOffsets};
use ottla_server::internals::{
    FetchSessions, IDLE_BEFORE_EVICTION, IDLE_BEFORE_UNSUBSCRIBING, PARTITION_BYTES, Report, Reread,
    SessionFetch, SessionIds,
};
use tokio::time::Instant;

use crate::internals::broker::partition::replica::{append_at, durable_partition, registration};

const NONE: [i32; 0] = [];
const OFFSETS: ReadOffsets =
    ReadOffsets { log_start: Offset(0), last_stable: Offset(5), high_watermark: Offset(5) };
const TICK: Duration = Duration::from_millis(1);

/// A cache with a clock, and the partitions that its fetches read.
struct Harness {
    sessions: Arc<FetchSessions>,
    now: Instant,
    version: i16,
    /// By partition index. The other partitions cannot be subscribed to.
    handles: Vec<Arc<PartitionHandle>>,
    with_records: Option<i32>,
    failing: Option<i32>,
}

fn request(session_id: i32, session_epoch: i32, partitions: &[i32]) -> FetchRequest {
    let partitions = partitions.iter().map(|it| FetchPartition { partition: *it, ..Default::default() });
    let topics = vec![FetchTopic { partitions: partitions.collect(), ..Default::default() }];
    FetchRequest { session_id, session_epoch, topics, ..Default::default() }
}

fn forgetting(partitions: &[i32], request: FetchRequest) -> FetchRequest {
    let topic = ForgottenTopic { partitions: partitions.to_vec(), ..Default::default() };
    FetchRequest { forgotten_topics_data: vec![topic], ..request }
}

impl Harness {
    fn new(slots_max: usize, partitions_max: usize) -> Self {
        let sessions =
            FetchSessions::new(slots_max, (partitions_max * PARTITION_BYTES) as u64, SessionIds::From(1));
        Self {
            sessions,
            now: Instant::now(),
            version: 18,
            handles: Vec::new(),
            with_records: None,
            failing: None,
        }
    }

    /// Returns a harness with three partitions, and a session that has read them.
    async fn subscribed() -> (Self, i32) {
        let mut harness = Self::new(10, 100);
        for _ in 0..3 {
            let (shard, slot) = durable_partition(&SimDisk::new()).await;
            harness.handles.push(shard.run(move |state| state.partition(slot).unwrap().handle.clone()).await);
        }
        let id = harness.open(&[0, 1, 2]);
        (harness, id)
    }

    fn change(&self, partition: usize) {
        self.handles[partition].submit(Partition::resign);
    }

    fn begin(&self, request: FetchRequest) -> Result<SessionFetch, ErrorCode> {
        self.sessions.begin(request, self.version, self.now, |_, _| Reread::InNextPass)
    }

    /// Returns the partitions that a pass reads, and those that it reports.
    fn pass(&self, fetch: &SessionFetch, is_sent: bool) -> [Vec<i32>; 2] {
        let (mut session, mut read, mut reported) = (fetch.lock().unwrap(), Vec::new(), Vec::new());
        session.begin_pass(self.now);
        session.pass(|partition, waiter| {
            let index = partition.request.partition;
            read.push(index);
            if let (None, Some(handle)) = (partition.handle(), self.handles.get(index as usize)) {
                partition.subscribe(handle.clone(), waiter);
            }
            let report = match self.failing == Some(index) {
                true => Report::failed(ErrorCode::NotLeaderOrFollower),
                false => partition.report(OFFSETS, (self.with_records == Some(index)).into()),
            };
            reported.extend(report.is_included.then_some(index));
            (report, Reread::Never)
        });
        if is_sent {
            session.sent(|_, _| ());
        }
        [read, reported]
    }

    fn fetch(&self, request: FetchRequest) -> [Vec<i32>; 2] {
        self.pass(&self.begin(request).unwrap(), true)
    }

    /// Sends a full fetch and returns its session id. The response must have all partitions, with or without a session.
    fn open(&self, partitions: &[i32]) -> i32 {
        let fetch = self.begin(request(0, 0, partitions)).unwrap();
        assert_eq!(self.pass(&fetch, true), [partitions; 2]);
        fetch.id
    }

    fn count(&self) -> usize {
        self.sessions.slot_usage().0
    }
}

#[test]
fn incremental_fetch_returns_changes_and_reads_partitions_with_records_last() {
    let mut harness = Harness::new(10, 100);
    let id = harness.open(&[0, 1]);
    harness.with_records = Some(0);
    assert_eq!(harness.fetch(request(id, 1, &[0, 1])), [vec![0, 1], vec![0]]);
    (harness.with_records, harness.failing) = (None, Some(1));
    assert_eq!(harness.fetch(request(id, 2, &[0, 1])), [vec![1, 0], vec![1]]);
    harness.failing = None;
    assert_eq!(harness.fetch(request(id, 3, &[0, 1]))[1], [1], "recovery from an error is a change");
}

#[test]
fn first_pass_is_due_for_new_named_unsent_and_rechecked_partitions_only() {
    let mut harness = Harness::new(10, 100);
    assert!(harness.begin(request(0, -1, &[0])).unwrap().has_due);
    let id = harness.open(&[0, 1]);
    assert!(!harness.begin(request(id, 1, &[])).unwrap().has_due);
    let named = harness.begin(request(id, 2, &[1])).unwrap();
    assert!(named.has_due);
    harness.with_records = Some(1);
    harness.pass(&named, false);
    let unsent = harness.begin(request(id, 3, &[])).unwrap();
    assert!(unsent.has_due);
    harness.pass(&unsent, true);
    assert!(!harness.begin(request(id, 4, &[])).unwrap().has_due);
    harness.now += ottla_server::internals::CONSUMER_RECHECK;
    assert!(harness.begin(request(id, 5, &[])).unwrap().has_due);
}

#[tokio::test]
async fn idle_partition_is_read_only_when_it_is_named_or_has_changed() {
    let (mut harness, id) = Harness::subscribed().await;
    harness.change(2);
    let fetch = harness.begin(request(id, 1, &[1])).unwrap();
    assert_eq!(harness.pass(&fetch, false)[0], [1, 2]);
    [2, 0, 2].into_iter().for_each(|partition| harness.change(partition));
    assert_eq!(harness.pass(&fetch, true)[0], [0, 2]);
    assert_eq!(harness.fetch(request(id, 2, &[]))[0], NONE);
    harness.now += ottla_server::internals::CONSUMER_RECHECK;
    assert_eq!(harness.fetch(request(id, 3, &[]))[0], [0, 1, 2], "all partitions are read periodically");
}

#[tokio::test]
async fn records_of_an_abandoned_or_overtaken_fetch_go_to_the_next_one() {
    let (mut harness, id) = Harness::subscribed().await;
    harness.with_records = Some(1);
    harness.change(1);
    let first = harness.begin(request(id, 1, &[])).unwrap();
    assert_eq!(harness.pass(&first, false), [[1]; 2]);
    assert_eq!(harness.sessions.abandon(&first), id);
    assert_eq!(harness.fetch(request(id, 2, &[])), [[1]; 2]);
    assert_eq!(first.lock().err(), Some(ErrorCode::InvalidFetchSessionEpoch));
}

#[tokio::test]
async fn idle_consumer_holds_no_partition_unless_its_fetch_is_waiting() {
    let (harness, id) = Harness::subscribed().await;
    let (references, later) =
        (|| Arc::strong_count(&harness.handles[0]), harness.now + 2 * IDLE_BEFORE_UNSUBSCRIBING);
    let (subscribed, waiting) = (references(), harness.begin(request(id, 1, &[])));
    harness.sessions.expire(later);
    assert_eq!(references(), subscribed);
    drop(waiting);
    harness.sessions.expire(later);
    assert_eq!(references(), subscribed - 1);
    assert_eq!(harness.fetch(request(id, 2, &[]))[0], [0, 1, 2]);
}

#[test]
fn partitions_are_added_and_forgotten_and_an_empty_session_ends() {
    let harness = Harness::new(10, 100);
    let id = harness.open(&[0, 1]);
    assert_eq!(harness.fetch(forgetting(&[0], request(id, 1, &[4, 1]))), [vec![1, 4], vec![4]]);
    assert_eq!(harness.fetch(forgetting(&[1, 4], request(id, 2, &[]))), [NONE; 2]);
    assert_eq!(harness.count(), 0);
}

#[test]
fn session_requires_matching_id_epoch_sender_and_topic_id_usage() {
    let mut harness = Harness::new(10, 100);
    let id = harness.open(&[0, 1]);
    for other in [request(id + 1, 1, &[]), request(0, 1, &[]), of_follower(request(id, 1, &[]))] {
        assert_eq!(harness.begin(other).err(), Some(ErrorCode::FetchSessionIdNotFound));
    }
    assert_eq!(harness.begin(request(id, 2, &[])).err(), Some(ErrorCode::InvalidFetchSessionEpoch));
    harness.version = 12;
    assert_eq!(harness.begin(request(id, 1, &[])).err(), Some(ErrorCode::FetchSessionTopicIdError));
    harness.fetch(request(id, -1, &[]));
    assert_eq!(harness.count(), 0, "epoch -1 closes the session");
}

#[test]
fn session_keeps_neither_the_request_buffer_nor_an_overlong_topic_name() {
    for (length, sessions) in [(249, 1), (250, 0)] {
        let harness = Harness { version: 12, ..Harness::new(10, 100) };
        let (frame, mut named) = (Bytes::from(vec![b't'; length]), request(0, 0, &[0]));
        named.topics[0].topic = Str::from_utf8(frame.clone()).unwrap();
        assert_eq!(harness.fetch(named), [[0]; 2]);
        assert_eq!((harness.count(), frame.is_unique()), (sessions, true));
    }
}

#[test]
fn fetch_beyond_the_slots_or_the_budget_has_no_session_until_others_are_idle() {
    for (mut harness, remaining) in [(Harness::new(2, 100), 2), (Harness::new(10, 10), 1)] {
        let (earlier, large) = ([0, harness.open(&[0, 1]), harness.open(&[0, 1])], [0, 1, 2, 3, 4, 5]);
        harness.now += IDLE_BEFORE_EVICTION;
        assert_eq!(harness.open(&large), 0);
        harness.now += TICK;
        assert!(!earlier.contains(&harness.open(&large)));
        assert_eq!(harness.count(), remaining);
    }
}

#[test]
fn session_that_outgrows_the_budget_ends_and_releases_its_memory() {
    let harness = Harness::new(10, 6);
    let id = harness.open(&[0, 1]);
    harness.fetch(request(id, 1, &[2, 3]));
    assert_eq!(harness.begin(request(id, 2, &[4])).err(), Some(ErrorCode::FetchSessionIdNotFound));
    assert_eq!(harness.sessions.budget.used_bytes(), 0);
}

#[test]
fn session_that_grows_in_small_steps_becomes_large() {
    let harness = Harness::new(10, 10_000);
    let (id, small) = (harness.open(&[0, 1]), harness.open(&[0, 1]));
    for (epoch, expected) in [(1, 0), (2, 2_002)] {
        harness.fetch(request(id, epoch, &(epoch * 1_000..).take(1_000).collect::<Vec<_>>()));
        assert_eq!([id, small].map(|id| harness.sessions.partitions_if_large(id)), [expected, 0]);
    }
}

#[test]
fn last_entry_wins_for_a_duplicate_partition() {
    let (mut twice, mut read) = (request(0, -1, &[3, 2, 3]), Vec::new());
    twice.topics[0].partitions[2].fetch_offset = 9;
    let fetch = Harness::new(1, 100).begin(twice).unwrap();
    fetch.lock().unwrap().begin_pass(Instant::now());
    fetch.lock().unwrap().pass(|partition, _| {
        read.push((partition.request.partition, partition.request.fetch_offset));
        (partition.report(OFFSETS, 0), Reread::Never)
    });
    assert_eq!(read, [(2, 0), (3, 9)]);
}

fn of_follower(request: FetchRequest) -> FetchRequest {
    FetchRequest { replica_id: 2, ..request }
}

#[test]
fn idle_follower_session_is_removed() {
    let mut harness = Harness::new(10, 100);
    let id = harness.begin(of_follower(request(0, 0, &[0]))).unwrap().id;
    for epoch in 1..3 {
        harness.now += IDLE_BEFORE_EVICTION;
        harness.sessions.expire(harness.now);
        harness.fetch(of_follower(request(id, epoch, &[])));
    }
    harness.sessions.expire(harness.now + IDLE_BEFORE_EVICTION + TICK);
    assert_eq!(harness.count(), 0);
}

/// Follower 2 opens a session at the log end at time 1,000, and then sends `fetches`: an epoch, the forgotten
/// partitions and a time each. A record is appended at time 100,000. Returns whether the ISR check right after it
/// removes the follower.
async fn follower_is_removed(fetches: &'static [(i32, &[i32], i64)]) -> bool {
    let (shard, slot) = durable_partition(&SimDisk::new()).await;
    let run = move |partition: &mut Partition| {
        let (replica, opened, appended) = (NodeId(2), Monotonic(1_000), Monotonic(100_000));
        let replicas = vec![NodeId(1), replica];
        partition.apply(&Registration { isr: replicas.clone(), replicas, ..registration(NodeId(1)) }, opened);
        let harness = Harness { handles: vec![partition.handle.clone()], ..Harness::new(10, 100) };
        let fetch = |request, time| {
            let fetch = harness.begin(of_follower(request)).unwrap();
            fetch.waiter.record_fetch(time);
            harness.pass(&fetch, true);
            fetch.id
        };
        let (id, offset, broker_epoch) =
            (fetch(request(0, 0, &[0]), opened), Offset::ZERO, BrokerEpoch::NONE);
        partition.fetched(FollowerFetch { replica, broker_epoch, offset, log_start: offset }, opened);
        for (epoch, forgotten, time) in fetches {
            fetch(forgetting(forgotten, request(id, *epoch, &[])), Monotonic(*time));
        }
        append_at(partition, appended);
        partition.check_followers(appended + 1);
        !partition.is_settled(PartitionEpoch(0))
    };
    shard.run(move |state| run(state.partition(slot).unwrap())).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_that_hung_while_idle_leaves_the_isr_at_the_first_check_after_an_append() {
    assert!(follower_is_removed(&[(1, &[], 70_000)]).await);
    assert!(!follower_is_removed(&[(1, &[], 70_001)]).await);
}

/// A follower drops a partition from its session while it syncs it, and replaces its session when it reconnects.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn session_counts_for_a_partition_until_the_partition_leaves_it() {
    assert!(!follower_is_removed(&[(1, &[], 99_000), (2, &[0], 99_500)]).await);
    assert!(!follower_is_removed(&[(1, &[], 99_000), (-1, &[], 99_500)]).await);
    assert!(follower_is_removed(&[(1, &[0], 2_000), (2, &[], 99_500)]).await);
}
