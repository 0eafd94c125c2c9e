//! Consumers against a node in this process.

mod groups;

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};
use std::thread;
use std::time::{Duration, Instant};

use ottla_client::admin::NewTopic;
use ottla_client::blocking::{self, block_on};
use ottla_client::client::Interest;
use ottla_client::consumer::{Committed, OffsetSpec, Position, Rebalance, RebalanceListener};
use ottla_client::model::{ErrorCode, LeaderEpoch, Millis, NodeId, Offset, TopicPartition};
use ottla_client::protocol::api::create_topics::{CreatableTopic, CreateTopicsRequest};
use ottla_client::protocol::api::delete_records::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use ottla_client::protocol::api::describe_cluster::DescribeClusterRequest;
use ottla_client::protocol::api::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use ottla_client::protocol::{ApiKey, Records as Bytes};
use ottla_client::{Admin, CallOptions, Client, ClientConfig, Consumer, Error, Producer, Record, Target};
use ottla_record::{BatchBuilder, Codec, Compression};
use ottla_testing::{Armed, Fault, TestBroker, TestCluster};
use parking_lot::Mutex;

use crate::{Bootstrap, start};

/// Groups do not wait for more members than there are.
const GROUPS: &str = "group.initial.rebalance.delay.ms=0\ngroup.min.session.timeout.ms=100";
const POLL: Duration = Duration::from_secs(1);

/// A topic with partitions, and what the tests put there.
struct Topic {
    client: Client,
    _interest: Interest,
    name: Arc<str>,
}

impl Topic {
    fn create(node: &TestBroker, name: &str, num_partitions: i32) -> Self {
        let client = Client::new(&node.config()).unwrap();
        let topic =
            CreatableTopic { name: name.into(), num_partitions, replication_factor: 1, ..Default::default() };
        let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 10_000, ..Default::default() };
        let response = block_on(client.call(Target::Any, request)).unwrap();
        assert_eq!(response.topics[0].error_code, 0);
        let interest = client.interest(false);
        interest.want([name.into()]);
        block_on(client.updated_metadata()).unwrap();
        Self { client, _interest: interest, name: name.into() }
    }

    /// Appends `count` records; values are their offsets, timestamps 1000 and their offset.
    fn fill(&self, partition: i32, from: i64, count: i64, codec: Codec) {
        let mut batch = BatchBuilder::new(Compression::of(codec));
        for offset in from..from + count {
            batch.append(Millis(1_000 + offset), None, Some(offset.to_string().as_bytes()));
        }
        let data = PartitionProduceData { index: partition, records: Some(Bytes::Bytes(batch.build())) };
        let topic_id = self.client.metadata().topic(&self.name).unwrap().id;
        let topic = TopicProduceData { name: (&*self.name).into(), topic_id, partition_data: vec![data] };
        let request =
            ProduceRequest { acks: 1, timeout_ms: 10_000, topic_data: vec![topic], ..Default::default() };
        let response = block_on(self.client.call(Target::Node(NodeId(1)), request)).unwrap();
        let response = &response.responses[0].partition_responses[0];
        assert_eq!((response.error_code, response.base_offset), (0, from));
    }

    fn partition(&self, partition: i32) -> TopicPartition {
        TopicPartition { topic: self.name.clone(), partition }
    }
}

fn config(node: &TestBroker, pairs: &[(&str, &str)]) -> ClientConfig {
    let mut config = node.config();
    config.set("auto.offset.reset", "earliest").unwrap().set("fetch.max.wait.ms", 50).unwrap();
    for (name, value) in pairs {
        config.set(name, value).unwrap();
    }
    config
}

/// Polls until `count` records have come; offsets by partition, in the order in which they came.
fn read(consumer: &mut Consumer, count: usize) -> Vec<(i32, i64)> {
    let mut all = Vec::new();
    while all.len() < count {
        for record in &block_on(consumer.poll(POLL)).unwrap() {
            assert_eq!(record.value().unwrap(), record.offset().to_string().as_bytes());
            assert_eq!(record.timestamp(), Millis(1_000 + record.offset().0));
            all.push((record.partition(), record.offset().0));
        }
    }
    all
}

#[test]
fn all_records_come_in_order_whatever_the_codec_and_the_limit() {
    let node = start(GROUPS);
    let topic = Topic::create(&node, "t", 2);
    for (at, codec) in (0..).zip(Codec::ALL) {
        topic.fill(0, at * 100, 100, codec);
        topic.fill(1, at * 100, 100, codec);
    }
    let config = config(&node, &[("max.poll.records", "33"), ("max.partition.fetch.bytes", "1000")]);
    let mut consumer = Consumer::new(&config).unwrap();
    consumer.assign([topic.partition(0), topic.partition(1)]).unwrap();
    let all = read(&mut consumer, 1_000);
    for partition in 0..2 {
        let offsets = all.iter().filter(|(of, _)| *of == partition).map(|(_, offset)| *offset);
        assert!(offsets.eq(0..500), "of partition {partition}");
    }
    assert_eq!(consumer.lag(&topic.partition(0)), Some(0));
    block_on(consumer.close()).unwrap();
}

#[test]
fn positions_follow_seeks_pauses_and_times() {
    let node = start(GROUPS);
    let topic = Topic::create(&node, "t", 2);
    topic.fill(0, 0, 10, Codec::None);
    topic.fill(1, 0, 10, Codec::Lz4);
    let (zero, one) = (topic.partition(0), topic.partition(1));
    let mut consumer = Consumer::new(&config(&node, &[])).unwrap();
    consumer.assign([zero.clone(), one.clone()]).unwrap();
    assert_eq!(read(&mut consumer, 20).len(), 20);

    consumer.pause(&one).unwrap();
    consumer.seek(&one, Offset(3)).unwrap();
    consumer.seek(&zero, Offset(8)).unwrap();
    assert_eq!(read(&mut consumer, 2), [(0, 8), (0, 9)]);
    consumer.resume(&one).unwrap();
    assert_eq!(read(&mut consumer, 7).first(), Some(&(1, 3)));
    consumer.seek_to(&zero, OffsetSpec::At(Millis(1_006))).unwrap();
    assert_eq!(read(&mut consumer, 4), [(0, 6), (0, 7), (0, 8), (0, 9)]);
    assert_eq!(block_on(consumer.position(&zero)), Ok(Offset(10)));

    let both = [zero.clone(), one.clone()];
    assert!(block_on(consumer.beginning_offsets(&both)).unwrap().values().eq([&Offset(0), &Offset(0)]));
    assert!(block_on(consumer.end_offsets(&both)).unwrap().values().eq([&Offset(10), &Offset(10)]));
    let times = [(zero.clone(), Millis(1_004)), (one.clone(), Millis(5_000))];
    let found = block_on(consumer.offsets_for_times(&times)).unwrap();
    assert_eq!((found.len(), found[&zero].offset, found[&zero].timestamp), (1, Offset(4), Millis(1_004)));
    assert!(consumer.seek(&TopicPartition::new("t", 7), Offset(0)).is_err());
}

#[test]
fn offset_out_of_range_is_an_error_without_a_reset_policy() {
    let node = start(GROUPS);
    let topic = Topic::create(&node, "t", 1);
    topic.fill(0, 0, 10, Codec::None);
    let partition = DeleteRecordsPartition { partition_index: 0, offset: 4 };
    let deleted = DeleteRecordsTopic { name: "t".into(), partitions: vec![partition] };
    let request = DeleteRecordsRequest { topics: vec![deleted], timeout_ms: 10_000 };
    block_on(topic.client.call(Target::Node(NodeId(1)), request)).unwrap();
    let at = |policy: &str, offset| {
        let mut consumer = Consumer::new(&config(&node, &[("auto.offset.reset", policy)])).unwrap();
        consumer.assign([topic.partition(0)]).unwrap();
        consumer.seek(&topic.partition(0), Offset(offset)).unwrap();
        consumer
    };
    let mut strict = at("none", 2);
    for _ in 0..2 {
        let error = loop {
            if let Err(error) = block_on(strict.poll(POLL)) {
                break error;
            }
        };
        assert_eq!(error.code(), Some(ErrorCode::OffsetOutOfRange), "{error}");
        assert!(error.to_string().contains("t-0: offset 2 is out of range"), "{error}");
    }
    strict.seek(&topic.partition(0), Offset(8)).unwrap();
    assert_eq!(read(&mut strict, 2), [(0, 8), (0, 9)]);
    assert_eq!(read(&mut at("earliest", 2), 6)[0], (0, 4));
    let mut last = at("latest", 50);
    while block_on(last.position(&topic.partition(0))) != Ok(Offset(10)) {
        assert!(block_on(last.poll(Duration::from_millis(10))).unwrap().is_empty());
    }
    topic.fill(0, 10, 1, Codec::None);
    assert_eq!(read(&mut last, 1), [(0, 10)]);

    let mut new = Consumer::new(&config(&node, &[("auto.offset.reset", "none")])).unwrap();
    new.assign([topic.partition(0)]).unwrap();
    let error = block_on(new.poll(20 * POLL)).unwrap_err();
    assert!(error.to_string().contains("no offset is committed"), "{error}");
}

/// Each partition's error is reported in turn, and again after a backoff.
#[test]
fn partitions_without_an_offset_do_not_block_others() {
    let node = start(GROUPS);
    let topic = Topic::create(&node, "t", 3);
    topic.fill(1, 0, 5, Codec::None);
    let mut consumer = Consumer::new(&config(&node, &[("auto.offset.reset", "none")])).unwrap();
    consumer.assign((0..3).map(|partition| topic.partition(partition))).unwrap();
    consumer.seek(&topic.partition(1), Offset(0)).unwrap();
    let (begun, mut errors) = (Instant::now(), BTreeSet::new());
    for partition in [0, 2] {
        let error = block_on(consumer.position(&topic.partition(partition))).unwrap_err().to_string();
        assert!(error.starts_with(&format!("t-{partition}: no offset is committed")), "{error}");
        errors.insert(error);
    }
    let (mut records, mut reported) = (0, BTreeSet::new());
    while records < 5 || reported != errors {
        match block_on(consumer.poll(POLL)) {
            Ok(more) => records += more.len(),
            Err(error) => drop(reported.insert(error.to_string())),
        }
        assert!(begun.elapsed() < 20 * POLL, "{records} records, {reported:?}");
    }
    let (begun, mut times) = (Instant::now(), 0);
    while begun.elapsed() < POLL / 2 {
        times += u32::from(block_on(consumer.poll(POLL / 20)).is_err());
    }
    assert!((1..20).contains(&times), "reported {times} times in half a second");
}

/// As by an application that keeps positions beside its results.
#[test]
fn a_position_that_is_sought_with_its_epoch_is_checked() {
    let node = start(GROUPS);
    let topic = Topic::create(&node, "t", 1);
    topic.fill(0, 0, 10, Codec::None);
    let partition = topic.partition(0);
    let [end, lost] = [10, 50].map(|offset| Position { offset: Offset(offset), epoch: LeaderEpoch(0) });
    let [mut strict, mut lenient] = ["none", "latest"].map(|policy| {
        let mut consumer = Consumer::new(&config(&node, &[("auto.offset.reset", policy)])).unwrap();
        consumer.assign([partition.clone()]).unwrap();
        consumer.seek(&partition, lost).unwrap();
        consumer
    });
    let error =
        block_on(strict.position(&partition)).and_then(|_| block_on(strict.poll(20 * POLL))).unwrap_err();
    assert!(error.to_string().ends_with("the log diverges at offset 10"), "{error}");
    assert_eq!(
        error,
        Error::Truncated { partition: partition.clone(), offset: lost.offset, diverges: Some(end) }
    );
    strict.seek(&partition, end).unwrap();
    while block_on(lenient.position(&partition)) != Ok(end.offset) {
        assert!(block_on(lenient.poll(Duration::from_millis(10))).unwrap().is_empty());
    }
    topic.fill(0, 10, 1, Codec::None);
    assert_eq!((read(&mut strict, 1), read(&mut lenient, 1)), (vec![(0, 10)], vec![(0, 10)]));
}

/// Buffered records that the iterator or stream has not returned are not consumed: this or another consumer reads them
/// next.
#[test]
fn positions_follow_records_that_are_taken_one_by_one() {
    let node = start(GROUPS);
    let topic = Topic::create(&node, "t", 1);
    topic.fill(0, 0, 5, Codec::None);
    let config = config(&node, &[("group.id", "g"), ("enable.auto.commit", "false")]);
    let committed = |consumer: &Consumer| {
        let committed = block_on(consumer.committed(&[topic.partition(0)])).unwrap();
        committed[&topic.partition(0)].offset.0
    };
    let mut iterator = blocking::Consumer::new(&config).unwrap();
    iterator.subscribe(["t"]).unwrap();
    assert_eq!(iterator.next().unwrap().unwrap().offset, Offset(0));
    iterator.commit().unwrap();
    assert_eq!(committed(&iterator), 1);
    let (zero, time) = ([topic.partition(0)], [(topic.partition(0), Millis(1_002))]);
    assert!(iterator.beginning_offsets(&zero).unwrap().into_values().eq([Offset(0)]));
    assert!(iterator.end_offsets(&zero).unwrap().into_values().eq([Offset(5)]));
    assert_eq!(iterator.offsets_for_times(&time).unwrap()[&zero[0]].offset, Offset(2));
    iterator.close().unwrap();

    let mut consumer = Consumer::new(&config).unwrap();
    consumer.subscribe(["t"]).unwrap();
    let mut stream = consumer.into_stream();
    for offset in 1..3 {
        assert_eq!(block_on(stream.next()).unwrap().unwrap().offset, Offset(offset));
    }
    let mut consumer = block_on(stream.into_consumer());
    block_on(consumer.commit()).unwrap();
    assert_eq!(committed(&consumer), 3);
    assert_eq!(read(&mut consumer, 2), [(0, 3), (0, 4)]);

    // A stream that waits for more gives the consumer back all the same, and the next record with it.
    let mut stream = consumer.into_stream();
    assert!(pin!(stream.next()).poll(&mut Context::from_waker(Waker::noop())).is_pending());
    topic.fill(0, 5, 1, Codec::None);
    let mut consumer = block_on(stream.into_consumer());
    assert_eq!(read(&mut consumer, 1), [(0, 5)]);
}

#[test]
fn records_end_with_the_client() {
    let node = start(GROUPS);
    let config = config(&node, &[]);
    let client = Client::new(&config).unwrap();
    let mut stream = Consumer::with_client(client.clone(), &config).unwrap().into_stream();
    let mut iterator = blocking::Consumer::with_client(client.clone(), &config).unwrap();
    client.close();
    let mut next = || block_on(stream.next());
    assert!(matches!(next(), Some(Err(Error::Closed))) && next().is_none());
    assert!(matches!(iterator.next(), Some(Err(Error::Closed))) && iterator.next().is_none());
}

/// On the one thread that it shares with them.
#[test]
fn lagging_consumer_lets_other_tasks_run() {
    let node = start(GROUPS);
    let topic = Topic::create(&node, "t", 1);
    topic.fill(0, 0, 2000, Codec::None);
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let behind = |pairs| {
        // All of it comes with the first record, so that no poll waits.
        let mut consumer = Consumer::new(&config(&node, pairs)).unwrap();
        consumer.assign([topic.partition(0)]).unwrap();
        consumer
    };
    runtime.block_on(async {
        let mut consumer = behind(&[("max.poll.records", "1")]);
        consumer.next().await.unwrap();
        let other = tokio::spawn(async {});
        for _ in 0..1000 {
            assert_eq!(consumer.poll(POLL).await.unwrap().len(), 1);
        }
        assert!(other.is_finished());

        let mut stream = behind(&[]).into_stream();
        stream.next().await.unwrap().unwrap();
        let other = tokio::spawn(async {});
        for _ in 0..1000 {
            stream.next().await.unwrap().unwrap();
        }
        assert!(other.is_finished());
    });
}

/// What the replica in its rack does not give any more, a consumer gets from the leader.
#[test]
fn consumer_falls_back_to_the_leader_when_its_read_replica_dies() {
    let selector = "org.apache.kafka.common.replica.RackAwareReplicaSelector";
    let mut cluster = block_on(TestCluster::of(3, |id, broker| {
        broker.property("broker.rack", id).property("replica.selector.class", selector)
    }));
    let config =
        ClientConfig::new(&cluster.bootstrap_servers()).with("auto.offset.reset", "earliest").unwrap();
    let producer = Producer::new(&config).unwrap();
    block_on(producer.send(Record::to("t"))).unwrap().wait().unwrap();
    let leader = producer.client().metadata().partition("t", 0).unwrap().leader.unwrap().0;
    let near = leader % 3 + 1;
    let mut consumer = Consumer::new(&config.with("client.rack", near).unwrap()).unwrap();
    consumer.assign([TopicPartition::new("t", 0)]).unwrap();
    assert_eq!(block_on(consumer.next()).unwrap().len(), 1);
    block_on(cluster.broker(near).kill());
    let receipt = block_on(producer.send(Record::to("t"))).unwrap();
    let begun = Instant::now();
    // Until the dead one is fenced the leader refers to it.
    while block_on(consumer.poll(Duration::from_millis(50))).unwrap().is_empty() {
        assert!(begun.elapsed() < 20 * POLL, "the consumer does not fetch from the leader");
        block_on(cluster.advance(Duration::from_millis(500)));
    }
    receipt.wait().unwrap();
}

/// After each leader change the consumer refetches from its position, even while it is decompressing a batch.
#[test]
fn no_record_comes_twice_when_leaders_change() {
    let mut cluster = block_on(TestCluster::start());
    let config =
        ClientConfig::new(&cluster.bootstrap_servers()).with("auto.offset.reset", "earliest").unwrap();
    let producer = Producer::new(&config.clone().with("compression.type", "lz4").unwrap()).unwrap();
    for _ in 0..100_000 {
        drop(block_on(producer.send(Record::to("t").value("a record"))).unwrap());
    }
    block_on(producer.flush()).unwrap();
    let (ends, partition) = (AtomicBool::new(false), TopicPartition::new("t", 0));
    thread::scope(|scope| {
        let reader = scope.spawn(|| {
            let mut consumer = Consumer::new(&config).unwrap();
            consumer.assign([partition.clone()]).unwrap();
            let mut next = 0;
            while !ends.load(Ordering::Relaxed) {
                for record in &block_on(consumer.poll(POLL)).unwrap() {
                    assert_eq!(record.offset(), Offset(next));
                    next += 1;
                }
                if next == 100_000 {
                    next = 0;
                    consumer.seek(&partition, Offset(next)).unwrap();
                }
            }
        });
        for _ in 0..8 {
            let metadata = block_on(producer.client().updated_metadata());
            // The partition may briefly have no leader.
            let leader = metadata.ok().and_then(|metadata| metadata.partition("t", 0)?.leader);
            let Some(leader) = leader else { continue };
            block_on(cluster.broker(leader.0).stop());
            block_on(cluster.broker(leader.0).restart());
            if reader.is_finished() {
                break;
            }
        }
        ends.store(true, Ordering::Relaxed);
    });
}

/// The error is reported once and in order, and the partition is fetched again afterwards, however slowly the
/// application polls.
#[test]
fn corrupt_partition_does_not_block_others() {
    let mut cluster = block_on(TestCluster::start());
    let config =
        ClientConfig::new(&cluster.bootstrap_servers()).with("auto.offset.reset", "earliest").unwrap();
    let topic = NewTopic { name: "t".into(), assignments: vec![vec![1], vec![2]], ..Default::default() };
    block_on(Admin::new(&config).unwrap().create_topic(&topic)).unwrap();
    let fault = Fault::on(ApiKey::Fetch).partition("t", 0).error(ErrorCode::CorruptMessage);
    let damaged = cluster.broker(1).inject(fault);
    let producer = Producer::new(&config).unwrap();
    let mut consumer = Consumer::new(&config).unwrap();
    consumer.assign([0, 1].map(|partition| TopicPartition::new("t", partition))).unwrap();
    let mut elsewhere = Consumer::new(&config).unwrap();
    let (mut failures, mut records) = (0, 0);
    while records < 3 {
        block_on(producer.send(Record::to("t").partition(1))).unwrap().wait().unwrap();
        assert!(block_on(elsewhere.poll(Duration::from_millis(200))).unwrap().is_empty());
        match block_on(consumer.poll(20 * POLL)) {
            Ok(more) => records += more.len(),
            Err(error) => {
                assert_eq!(error.code(), Some(ErrorCode::CorruptMessage), "{error}");
                failures += 1;
            }
        }
        assert!(failures < 10, "{records} records between {failures} failures");
    }
    assert!(damaged.hits() <= failures + 1, "fetched {} times for {failures} failures", damaged.hits());
}

/// This holds whichever call receives the error.
#[test]
fn group_error_for_all_partitions_is_reported_once() {
    let node = start(GROUPS);
    let topic = Topic::create(&node, "t", 3);
    (0..3).for_each(|partition| topic.fill(partition, 0, 1, Codec::None));
    let code = ErrorCode::GroupAuthorizationFailed;
    let rejected = node.inject(Fault::on(ApiKey::OffsetFetch).times(2).error(code));
    let mut consumer = Consumer::new(&config(&node, &[("group.id", "g")])).unwrap();
    consumer.assign((0..3).map(|partition| topic.partition(partition))).unwrap();
    assert_eq!(block_on(consumer.poll(20 * POLL)).unwrap_err().code(), Some(code));
    assert_eq!(block_on(consumer.position(&topic.partition(2))).unwrap_err().code(), Some(code));
    assert_eq!((read(&mut consumer, 3).len(), rejected.hits()), (3, 2));
}

#[test]
fn calls_accept_duration_max_as_timeout() {
    let node = start(GROUPS);
    let producer = Producer::new(&node.config()).unwrap();
    block_on(producer.send(Record::to("t"))).unwrap().wait().unwrap();
    let options = CallOptions { timeout: Some(Duration::MAX), ..Default::default() };
    let requested = producer.client().call_with(Target::Any, DescribeClusterRequest::default(), options);
    assert!(block_on(requested).is_ok());
    block_on(producer.close(Duration::MAX)).unwrap();
    let mut consumer = blocking::Consumer::new(&config(&node, &[])).unwrap();
    consumer.assign([TopicPartition::new("t", 0)]).unwrap();
    assert_eq!(consumer.poll(Duration::MAX).unwrap().len(), 1);
}

/// The new topic's leaders count their epochs from the beginning.
#[test]
fn a_topic_that_is_deleted_and_created_again_is_read_from_its_beginning() {
    let mut node = start(GROUPS);
    let topic = Topic::create(&node, "t", 1);
    topic.fill(0, 0, 5, Codec::None);
    block_on(node.restart());
    // Or it would be the consumer that creates the topic again.
    let mut consumer = Consumer::new(&config(&node, &[("allow.auto.create.topics", "false")])).unwrap();
    consumer.assign([topic.partition(0)]).unwrap();
    assert_eq!(read(&mut consumer, 5).len(), 5);
    let admin = Admin::new(&node.config()).unwrap();
    block_on(admin.delete_topic("t")).unwrap();
    Topic::create(&node, "t", 1).fill(0, 0, 2, Codec::None);
    assert_eq!(read(&mut consumer, 2), [(0, 0), (0, 1)]);
}

#[test]
fn invalid_consumer_calls_are_rejected_with_a_reason() {
    let node = start(GROUPS);
    let new = |pairs: &[(&str, &str)]| Consumer::new(&config(&node, pairs));
    for (pairs, reason) in [
        (&[("auto.offset.reset", "first")][..], "earliest, latest, none"),
        (&[("enable.auto.commit", "true")], "false when group.id is not set"),
        (&[("group.id", "g"), ("partition.assignment.strategy", "fair")], "cooperative-sticky"),
    ] {
        let error = new(pairs).unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
    }
    assert!(new(&[]).unwrap().subscribe(["t"]).unwrap_err().to_string().contains("group.id"));
    let mut assigned = new(&[("group.id", "g")]).unwrap();
    let partition = TopicPartition::new("t", 0);
    assigned.assign([partition.clone()]).unwrap();
    assert!(assigned.subscribe(["t"]).is_err());
    let none = [(partition.clone(), Committed::from(Offset(-1)))];
    for rejected in [assigned.seek(&partition, Offset(-1)), block_on(assigned.commit_offsets(none.into()))] {
        assert_eq!(
            rejected.unwrap_err().to_string(),
            "invalid offset -1 for partition t-0: must not be negative"
        );
    }
}

/// The request at the log's end goes on waiting; what is sought, resumed or assigned meanwhile does not wait with it.
#[test]
fn seek_resume_and_assign_do_not_wait_for_a_long_poll() {
    const WAIT: Duration = Duration::from_secs(10);
    let node = start(GROUPS);
    let topic = Topic::create(&node, "t", 3);
    (0..3).for_each(|partition| topic.fill(partition, 0, 5, Codec::None));
    let wait_ms = WAIT.as_millis().to_string();
    let mut consumer = Consumer::new(&config(&node, &[("fetch.max.wait.ms", &wait_ms)])).unwrap();
    let (zero, one, two) = (topic.partition(0), topic.partition(1), topic.partition(2));
    consumer.assign([zero.clone(), one.clone()]).unwrap();
    assert_eq!(read(&mut consumer, 10).len(), 10);
    let at_the_end = |consumer: &mut Consumer| {
        assert!(block_on(consumer.poll(Duration::from_millis(300))).unwrap().is_empty());
    };
    let begun = Instant::now();
    at_the_end(&mut consumer);
    consumer.seek(&zero, Offset(2)).unwrap();
    assert_eq!(read(&mut consumer, 3), [(0, 2), (0, 3), (0, 4)]);
    at_the_end(&mut consumer);
    consumer.seek_to(&one, OffsetSpec::Earliest).unwrap();
    assert_eq!(read(&mut consumer, 5).len(), 5);
    consumer.pause(&one).unwrap();
    consumer.seek(&one, Offset(3)).unwrap();
    at_the_end(&mut consumer);
    consumer.resume(&one).unwrap();
    assert_eq!(read(&mut consumer, 2), [(1, 3), (1, 4)]);
    at_the_end(&mut consumer);
    consumer.assign([zero.clone(), one, two]).unwrap();
    assert_eq!(read(&mut consumer, 5).len(), 5);
    assert!(begun.elapsed() < WAIT, "{:?}", begun.elapsed());

    // When the long request ends, nothing comes twice and nothing is left out.
    topic.fill(0, 5, 3, Codec::None);
    consumer.seek(&zero, Offset(4)).unwrap();
    assert_eq!(read(&mut consumer, 4), [(0, 4), (0, 5), (0, 6), (0, 7)]);
    at_the_end(&mut consumer);
}

/// A long poll on an idle partition does not delay another partition that lags by many fetches, even after a seek back
/// to its start.
#[test]
fn lagging_partition_is_read_during_a_long_poll_on_another() {
    const WAIT: Duration = Duration::from_secs(10);
    let node = start(GROUPS);
    let topic = Topic::create(&node, "t", 2);
    (0..20).for_each(|batch| topic.fill(0, batch * 25, 25, Codec::None));
    let wait_ms = WAIT.as_millis().to_string();
    let config = config(
        &node,
        &[("fetch.max.wait.ms", &wait_ms), ("max.partition.fetch.bytes", "400"), ("max.poll.records", "25")],
    );
    let mut consumer = Consumer::new(&config).unwrap();
    let (behind, idle) = (topic.partition(0), topic.partition(1));
    let begun = Instant::now();
    consumer.assign([behind.clone(), idle]).unwrap();
    for _ in 0..2 {
        let all = read(&mut consumer, 500);
        assert!(all.into_iter().map(|(_, offset)| offset).eq(0..500));
        assert!(block_on(consumer.poll(Duration::from_millis(100))).unwrap().is_empty());
        consumer.seek_to(&behind, OffsetSpec::Earliest).unwrap();
    }
    assert!(begun.elapsed() < WAIT, "{:?}", begun.elapsed());
}

#[test]
fn large_fetch_response_wakes_a_waiting_poll() {
    let node = start("");
    let topic = Topic::create(&node, "large", 1);
    let mut consumer = Consumer::new(&config(&node, &[("fetch.max.wait.ms", "20000")])).unwrap();
    consumer.assign([TopicPartition::new("large", 0)]).unwrap();
    topic.fill(0, 0, 1, Codec::None);
    read(&mut consumer, 1);
    let mut poll = pin!(consumer.poll(60 * POLL));
    assert!(poll.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    let begun = Instant::now();
    thread::scope(|scope| {
        scope.spawn(|| topic.fill(0, 1, 30_000, Codec::None));
        assert_eq!(block_on(poll).unwrap().iter().next().unwrap().offset(), Offset(1));
    });
    assert!(begun.elapsed() < 10 * POLL, "{:?}", begun.elapsed());
}

#[test]
fn records_may_be_kept_however_many_they_are() {
    let node = start(GROUPS);
    let producer = Producer::new(&node.config()).unwrap();
    block_on(producer.send(Record::to("t").value(&[7; 1_000_000]))).unwrap().wait().unwrap();
    let mut consumer = Consumer::new(&config(&node, &[("check.crcs", "false")])).unwrap();
    let partition = TopicPartition::new("t", 0);
    consumer.assign([partition.clone()]).unwrap();
    let mut kept = Vec::new();
    while kept.len() < 280 {
        kept.push(block_on(consumer.poll(20 * POLL)).unwrap());
        assert_eq!(kept.last().unwrap().len(), 1, "after {}", kept.len());
        consumer.seek(&partition, Offset(0)).unwrap();
    }
}

#[test]
fn buffered_data_of_a_paused_partition_does_not_block_others() {
    let node = start(GROUPS);
    let topic = Topic::create(&node, "t", 2);
    (0..2).for_each(|partition| topic.fill(partition, 0, 5, Codec::None));
    let pairs = [("fetch.max.bytes", "1"), ("max.poll.records", "1")];
    let mut consumer = Consumer::new(&config(&node, &pairs)).unwrap();
    let (zero, one) = (topic.partition(0), topic.partition(1));
    consumer.assign([zero.clone()]).unwrap();
    assert_eq!(read(&mut consumer, 1), [(0, 0)]);
    consumer.pause(&zero).unwrap();
    consumer.assign([zero.clone(), one]).unwrap();
    assert!(read(&mut consumer, 5).into_iter().eq((0..5).map(|offset| (1, offset))));
    consumer.resume(&zero).unwrap();
    assert_eq!(read(&mut consumer, 1), [(0, 1)]);
}

/// The broker does not notify clients of new topics.
#[test]
fn a_topic_that_is_created_later_is_read_soon() {
    let node = start(&format!("{GROUPS}\nauto.create.topics.enable=false"));
    let [mut by_hand, mut member] =
        ["a", "b"].map(|group| Consumer::new(&config(&node, &[("group.id", group)])).unwrap());
    by_hand.assign([TopicPartition::new("t", 0)]).unwrap();
    member.subscribe(["t"]).unwrap();
    let requested = node.inject(Fault::on(ApiKey::Metadata).delay(Duration::ZERO));
    thread::scope(|scope| {
        for consumer in [&mut by_hand, &mut member] {
            scope.spawn(|| assert!(block_on(consumer.poll(2 * POLL)).unwrap().is_empty()));
        }
    });
    assert!(requested.hits() < 24, "{} requests for metadata in two seconds", requested.hits());
    Topic::create(&node, "t", 1).fill(0, 0, 5, Codec::None);
    let begun = Instant::now();
    for consumer in [&mut by_hand, &mut member] {
        assert_eq!(read(consumer, 5).len(), 5);
    }
    assert!(begun.elapsed() < 20 * POLL, "{:?}", begun.elapsed());
}
