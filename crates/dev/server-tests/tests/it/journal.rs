//! Tests the journal of a node on a simulated disk: its number of syncs, and when it exists.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use ottla_commit_log::disk::{CrashImage, SimDamage, read_file};
use ottla_commit_log::{Disk, METADATA_TOPIC, MetaProperties, SimDisk, names};
use ottla_model::{ErrorCode, Uuid};
use ottla_protocol::Records;
use ottla_protocol::api::fetch::{FetchResponse, FetchableTopicResponse, PartitionData};
use ottla_protocol::api::produce::PartitionProduceData;
use ottla_protocol::api::scrub::{
    ACTION_ACCEPT_LOSS, ACTION_RUN, ACTION_STATUS, STATE_LOST, ScrubOffsets, ScrubRequest, ScrubTopic,
};
use ottla_server::environment::Environment;
use tokio::net::TcpListener;

use crate::cluster::within;
use crate::node::{Client, TestNode};
use crate::replication::{FakeLeader, Peer, Received, stamped};
use crate::requests::{PEER, create_assigned, produce};
use crate::tiering_state::send;

const PARTITIONS: i32 = 12;
const REQUESTS: u64 = 200;
const FSYNC: (&str, &str) = ("acks.durability", "fsync");

struct Fixture {
    disk: SimDisk,
    node: TestNode,
    client: Client,
    topic_id: Uuid,
}

fn environment(disk: &SimDisk) -> Environment {
    Environment { disk: Arc::new(disk.clone()), ..Environment::default() }
}

impl Fixture {
    /// Starts a node with a topic. The node leads it, unless there is a fake `leader`.
    async fn start(extra: &str, (name, value): (&str, &str), leader: Option<&TcpListener>) -> Self {
        let disk = SimDisk::new();
        let node = TestNode::start_in(environment(&disk), extra).await;
        let mut replicas = vec![1];
        if let Some(leader) = leader {
            Peer::register(&node, PEER, leader.local_addr().unwrap().port()).await;
            replicas.insert(0, PEER);
        }
        let request = create_assigned("t", &[&replicas[..]; PARTITIONS as usize], &[(name, value)]);
        let mut client = node.client().await;
        let topic_id = client.send(&request, 7).await.topics[0].topic_id;
        Self { disk, node, client, topic_id }
    }

    /// Sends one request with a small batch for each partition, and returns the error codes.
    async fn send(&mut self) -> Vec<i16> {
        let mut request = produce(self.topic_id, &[7; 100], -1, 30_000);
        let data = &mut request.topic_data[0].partition_data;
        *data = (0..PARTITIONS).map(|index| PartitionProduceData { index, ..data[0].clone() }).collect();
        let response = self.client.send(&request, 13).await;
        response.responses[0].partition_responses.iter().map(|partition| partition.error_code).collect()
    }

    async fn produce(&mut self, requests: u64) {
        for _ in 0..requests {
            assert_eq!(self.send().await, [0; PARTITIONS as usize]);
        }
    }

    /// Produces until the journal, which opens in the background, is in use.
    async fn warm_up(&mut self) {
        while !self.is_warm() {
            self.produce(1).await;
        }
    }

    fn is_warm(&self) -> bool {
        let dir = &self.node.running.node.broker().log_dirs.opened()[0];
        dir.journal().unwrap().stats().commits.load(Ordering::Relaxed) > 3
    }

    /// Returns the syncs of the journal and of all files of the topic.
    fn syncs(&self) -> u64 {
        let data = self.node.data_dir();
        let is_counted = |name: &str| {
            names::is_journal_file(name) || name.contains('/') && !name.starts_with(METADATA_TOPIC)
        };
        self.disk.syncs(|path| path.strip_prefix(&data).ok().and_then(Path::to_str).is_some_and(is_counted))
    }

    /// Checks that a power failure loses nothing, even if the next start is without a journal of its own.
    async fn check_power_loss(self) {
        let (before, disk) = (log_ends(&self.node), self.disk.crash(CrashImage::LoseUnsynced));
        let node = self.node.restart_with_in(environment(&disk), "log.journal=off").await;
        assert_eq!(log_ends(&node), before);
        assert!(!has_journal(&self.disk, &node), "a clean shutdown removes the journal");
        assert!(!has_journal(&disk, &node), "a replay removes the journal");
        node.running.stop().await;
    }
}

fn log_ends(node: &TestNode) -> Vec<i64> {
    let partitions = &node.running.node.broker().partitions;
    (0..PARTITIONS).map(|index| partitions.by_name("t", index).unwrap().view().log_end_offset().0).collect()
}

fn has_journal(disk: &SimDisk, node: &TestNode) -> bool {
    let meta = String::from_utf8(read_file(disk, &node.data_dir().join("meta.properties")).unwrap()).unwrap();
    let has_files =
        disk.list(&node.data_dir()).unwrap().iter().any(|entry| names::is_journal_file(&entry.name));
    assert_eq!(MetaProperties::has_journal_mark(&meta), has_files);
    has_files
}

fn assert_one_sync_each(syncs: u64) {
    assert!((REQUESTS..=REQUESTS * 12 / 10).contains(&syncs), "{syncs} syncs for {REQUESTS} requests");
}

#[tokio::test(flavor = "multi_thread")]
async fn produce_request_with_twelve_batches_needs_one_sync() {
    for config in [FSYNC, ("flush.messages", "1")] {
        let mut fixture = Fixture::start("", config, None).await;
        within(fixture.warm_up()).await;
        let before = fixture.syncs();
        fixture.produce(REQUESTS).await;
        assert_one_sync_each(fixture.syncs() - before);
        assert!(has_journal(&fixture.disk, &fixture.node));
        fixture.check_power_loss().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn fetch_response_with_twelve_batches_needs_one_sync_and_no_further_fetch() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let fixture = Fixture::start("num.replica.fetchers=1", FSYNC, Some(&listener)).await;
    let mut leader = FakeLeader::accept(&listener).await;
    // Without a session, a fetch names every partition that does not wait for a sync.
    let mut serve = async |has_records: bool| {
        let (header, Received::Fetch(request)) = leader.next().await else {
            panic!("expected a Fetch request")
        };
        let asked = &request.topics[0].partitions;
        let is_complete = asked.len() == PARTITIONS as usize;
        let partitions = asked.iter().filter(|_| is_complete && has_records).map(|asked| PartitionData {
            partition_index: asked.partition,
            records: Some(Records::Bytes(stamped(&[7; 100], asked.fetch_offset, 0))),
            ..Default::default()
        });
        let topic = FetchableTopicResponse {
            topic_id: fixture.topic_id,
            partitions: partitions.collect(),
            ..Default::default()
        };
        leader.reply(&header, &FetchResponse { responses: vec![topic], ..Default::default() }).await;
        is_complete
    };
    within(async {
        while !fixture.is_warm() {
            serve(true).await;
        }
        while !serve(false).await {}
    })
    .await;
    let before = fixture.syncs();
    for request in 0..=REQUESTS {
        assert!(serve(request < REQUESTS).await, "a partition has left fetch {request}");
    }
    assert_one_sync_each(fixture.syncs() - before);
    fixture.check_power_loss().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn journal_is_unused_without_fsync_topics_or_when_it_is_off() {
    for (extra, config, syncs_min) in [
        ("", ("acks.durability", "kafka"), 0),
        ("", ("flush.messages", "2"), 60),
        ("log.journal=off", FSYNC, 120),
    ] {
        let mut fixture = Fixture::start(extra, config, None).await;
        fixture.produce(10).await;
        assert!(fixture.syncs() >= syncs_min && !has_journal(&fixture.disk, &fixture.node));
        // Only a missed write starts the threads and opens the journal.
        let journal = fixture.node.running.node.broker().log_dirs.opened()[0].journal();
        let missed = journal.map(|journal| journal.stats().missed_writes.load(Ordering::Relaxed));
        assert_eq!(missed, extra.is_empty().then_some(0));
        fixture.node.running.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_journal_rejects_its_appends_and_takes_the_directory_offline() {
    let mut fixture = Fixture::start("", FSYNC, None).await;
    within(fixture.warm_up()).await;
    let data = fixture.node.data_dir();
    fixture.disk.fail_dir(&data.join(names::journal_file(0)));
    let errors = fixture.send().await;
    // A sync that was requested during the warm-up may still cover a batch.
    assert!(errors.contains(&ErrorCode::KafkaStorageError.code()), "{errors:?}");
    assert!(within(fixture.node.running.failed()).await.contains("all log directories have failed"));
    fixture.node.running.stop().await;
    let left: Vec<_> = fixture.disk.list(&data).unwrap().into_iter().map(|entry| entry.name).collect();
    assert!(
        left.contains(&names::journal_file(0)) && !left.contains(&".kafka_cleanshutdown".into()),
        "{left:?}"
    );
}

/// Replay writes by position, and an accepted loss moves the later batches of its segment.
#[tokio::test(flavor = "multi_thread")]
async fn replay_leaves_a_swapped_segment_unchanged() {
    let mut fixture = Fixture::start("", FSYNC, None).await;
    within(fixture.warm_up()).await;
    let path = fixture.node.data_dir().join("t-0/00000000000000000000.log");
    fixture.disk.damage(&path, SimDamage::Flip { position: 100, mask: 1 }).unwrap();
    let request = |action| ScrubRequest {
        action,
        topics: Some(vec![ScrubTopic { name: "t".into(), partitions: Some(vec![0]) }]),
        force: false,
        confirmed: vec![ScrubOffsets { first_offset: 0, last_offset: 0 }],
    };
    let mut state = send(&mut fixture.client, &request(ACTION_RUN)).await;
    within(async {
        while state.damage.iter().all(|it| *it.state != *STATE_LOST) {
            state = send(&mut fixture.client, &request(ACTION_STATUS)).await;
        }
    })
    .await;
    fixture.produce(5).await;
    assert_eq!(send(&mut fixture.client, &request(ACTION_ACCEPT_LOSS)).await.losses.len(), 1);
    fixture.produce(5).await;
    let before = (log_ends(&fixture.node), read_file(&fixture.disk, &path).unwrap());

    let disk = fixture.disk.crash(CrashImage::LoseUnsynced);
    let node = fixture.node.restart_with_in(environment(&disk), "").await;
    assert_eq!((log_ends(&node), read_file(&disk, &path).unwrap()), before);
    assert!(node.running.node.broker().log_dirs.opened()[0].dir.findings().is_empty());
    node.running.stop().await;
}
