//! Records sent, and what is in the log afterwards.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use ottla_client::admin::{NewTopic, ReplicationFactorChange};
use ottla_client::blocking::block_on;
use ottla_client::consumer::OffsetSpec;
use ottla_client::model::{ErrorCode, NodeId, TopicPartition};
use ottla_client::protocol::ApiKey;
use ottla_client::protocol::api::fetch::{FetchPartition, FetchRequest, FetchTopic};
use ottla_client::{
    Admin, Client, ClientConfig, Error, Header, Producer, Record, RecordMetadata, Target, TrySendError,
};
use ottla_poll::{until, until_value};
use ottla_record::{Batches, Record as Stored};
use ottla_testing::{Fault, TestBroker, TestCluster};
use ottla_timers::Timer;

use crate::{Bootstrap, start};

/// All records of a partition, with the size of the batches they came in.
fn stored(client: &Client, topic: &str, partition: i32) -> (Vec<Stored>, Vec<usize>) {
    let metadata = client.metadata();
    let topic = metadata.topic(topic).unwrap();
    let (mut records, mut batches, mut offset) = (Vec::new(), Vec::new(), 0);
    loop {
        let partitions = vec![FetchPartition {
            partition,
            fetch_offset: offset,
            partition_max_bytes: 1 << 20,
            ..Default::default()
        }];
        let topics = vec![FetchTopic { topic_id: topic.id, partitions, ..Default::default() }];
        let request = FetchRequest { max_bytes: 1 << 20, topics, ..Default::default() };
        let response = block_on(client.call(Target::Node(NodeId(1)), request)).unwrap();
        let response = &response.responses[0].partitions[0];
        assert_eq!(response.error_code, 0);
        let bytes = response.records.as_ref().and_then(|records| records.to_bytes()).unwrap_or_default();
        if bytes.is_empty() {
            return (records, batches);
        }
        for batch in Batches::new(bytes) {
            let batch = batch.unwrap();
            batch.verify_crc().unwrap();
            offset = batch.header.next_offset().0;
            batches.push(batch.bytes.len());
            records.extend(batch.records().unwrap().map(Result::unwrap));
        }
    }
}

#[test]
fn records_arrive_whole_in_order_and_with_their_offsets() {
    let node = start("");
    for codec in ["none", "gzip", "snappy", "lz4", "zstd"] {
        let config = node.config().with("compression.type", codec).unwrap().with("batch.size", 1000).unwrap();
        let producer = Producer::new(&config).unwrap();
        let headers = [Header::new("h", b"1"), Header { key: "null", value: None }];
        let values: Vec<String> = (0..500).map(|i| format!("value {i}")).collect();
        let send = async {
            let mut receipts = Vec::new();
            for value in &values {
                let record = Record::to(codec).key("key").value(value).headers(&headers);
                receipts.push(producer.send(record).await?);
            }
            producer.flush().await?;
            let mut offsets = Vec::new();
            for receipt in receipts {
                offsets.push(receipt.await?.offset.0);
            }
            Ok::<_, Error>(offsets)
        };
        assert_eq!(block_on(send), Ok((0..500).collect::<Vec<i64>>()), "{codec}");
        let (records, batches) = stored(producer.client(), codec, 0);
        assert!((2..100).contains(&batches.len()), "{codec}: {batches:?}");
        let found: Vec<&[u8]> = records.iter().map(|record| record.value.as_deref().unwrap()).collect();
        assert!(
            found.iter().zip(&values).all(|(found, sent)| *found == sent.as_bytes()) && found.len() == 500
        );
        let first = &records[0];
        assert_eq!(first.key.as_deref(), Some(&b"key"[..]));
        assert!(first.headers.iter().eq([(&b"h"[..], Some(&b"1"[..])), (b"null", None)]));
        block_on(producer.close(Duration::from_secs(5))).unwrap();
        assert_eq!(producer.try_send(Record::to(codec)).unwrap_err(), TrySendError::Failed(Error::Closed));
    }
}

/// Words in no order, which compressors make the more of the harder they try.
fn compressible() -> String {
    let words = ["broker", "topic", "leader", "offset", "epoch", "replica", "segment"];
    let word = |i: usize| words[i * i * 31 % 101 % words.len()];
    let value: Vec<&str> = (0..20_000).map(word).collect();
    value.join(" ")
}

/// The levels reach the compressors: the hardest one makes less of the same records. The default of lz4 is no level of
/// its high compressor but the fast one, and makes more of them than the lowest level.
#[test]
fn producer_honours_compression_levels() {
    let node = start("");
    let value = compressible();
    for (codec, low, high) in [("gzip", 1, 9), ("lz4", 9, 1), ("lz4", 3, 12), ("zstd", -20, 19)] {
        let size = |level: i32| {
            let topic = format!("{codec}-{level}");
            let level_name = format!("compression.{codec}.level");
            let config = node.config().with("compression.type", codec).unwrap();
            let producer = Producer::new(&config.with(&level_name, level).unwrap()).unwrap();
            block_on(block_on(producer.send(Record::to(&topic).value(&value))).unwrap()).unwrap();
            stored(producer.client(), &topic, 0).1[0]
        };
        let (low, high) = (size(low), size(high));
        assert!(high < low, "{codec}: {high} bytes with effort, {low} without");
    }
}

/// Full batches are gathered to be sent together, but none waits long: neither for batches that never come, nor after a
/// response has made space. This holds for any burst length, without a flush.
#[test]
fn a_burst_of_any_length_leaves_soon() {
    // The sender does not wake up by itself, so a batch that it overlooks stays.
    let _timer = Timer::SenderTick.set_ms(3_600_000);
    let node = start("");
    let value = [7; 400];
    for (codec, in_flight) in [("none", 5), ("none", 1), ("lz4", 2)] {
        let config = node.config().with("compression.type", codec).unwrap().with("batch.size", 1000).unwrap();
        let producer =
            Producer::new(&config.with("max.in.flight.requests.per.connection", in_flight).unwrap());
        let producer = producer.unwrap();
        block_on(async { producer.send(Record::to("t").value(&value)).await.unwrap().await }).unwrap();
        for records in 1..40 {
            let send = || producer.try_send(Record::to("t").value(&value)).unwrap();
            let receipts: Vec<_> = (0..records).map(|_| send()).collect();
            let (delivered, is_delivered) = std::sync::mpsc::channel();
            std::thread::spawn(move || delivered.send(receipts.into_iter().all(|it| it.wait().is_ok())));
            let outcome = is_delivered.recv_timeout(Duration::from_secs(20));
            assert_eq!(outcome, Ok(true), "{records} records, {codec}, {in_flight} in flight");
        }
    }
}

/// Threads that fill batches compress them too, with little memory, so that they wait for it as well: what each of them
/// sent is in order, once. At the hardest level, and in batches that take it milliseconds, so that the sender often
/// comes upon one that is away.
#[test]
fn threads_that_compress_side_by_side_keep_the_order() {
    const RECORDS: u32 = 3000;
    let node = start("");
    let config = node.config().with("compression.type", "lz4").unwrap().with("compression.lz4.level", 17);
    let config = config.unwrap().with("buffer.memory", 400_000).unwrap().with("batch.size", 20_000).unwrap();
    let producer = Producer::new(&config).unwrap();
    let mut state = 1u32;
    let mut letter = |_| {
        state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        b'a' + (state >> 28) as u8
    };
    let letters: Vec<u8> = (0..10_000).map(&mut letter).collect();
    std::thread::scope(|scope| {
        for thread in 0..4u32 {
            let (producer, letters) = (&producer, &letters);
            scope.spawn(move || {
                for number in 0..RECORDS {
                    let from = (number * 131 + thread * 17) as usize % 9000;
                    let mut value = letters[from..from + 700 + from % 300].to_vec();
                    value[..4].copy_from_slice(&thread.to_be_bytes());
                    value[4..8].copy_from_slice(&number.to_be_bytes());
                    drop(block_on(producer.send(Record::to("t").value(&value))).unwrap());
                }
            });
        }
    });
    block_on(producer.flush()).unwrap();
    let mut next = [0; 4];
    for record in stored(producer.client(), "t", 0).0 {
        let value = record.value.unwrap();
        let word = |at: usize| u32::from_be_bytes(value[at..at + 4].try_into().unwrap());
        let seen = &mut next[word(0) as usize];
        assert_eq!(word(4), *seen);
        *seen += 1;
    }
    assert_eq!(next, [RECORDS; 4]);
}

/// When its client is closed, a producer rejects new records and fails the accepted ones.
#[test]
fn receipts_end_with_the_client() {
    let node = start("");
    let config = node.config().with("linger.ms", 60_000).unwrap();
    let client = Client::new(&config).unwrap();
    let producer = Producer::with_client(client.clone(), &config).unwrap();
    let receipt = block_on(producer.send(Record::to("t").value("lingers"))).unwrap();
    client.close();
    assert_eq!(receipt.wait().unwrap_err(), Error::Closed);
    assert_eq!(block_on(producer.send(Record::to("t").value("late"))).err(), Some(Error::Closed));
}

/// A broker that compresses on its own does it at the level of the topic, or else at its own.
#[test]
fn broker_honours_lz4_levels_when_recompressing() {
    let node = start("compression.lz4.level=3");
    let admin = Admin::new(&node.config()).unwrap();
    let producer = Producer::new(&node.config()).unwrap();
    let value = compressible();
    let create = |name: &str, level: Option<&str>| {
        let level = level.map(|level| ("compression.lz4.level".to_owned(), level.to_owned()));
        let configs = std::iter::once(("compression.type".to_owned(), "lz4".to_owned())).chain(level);
        let topic = NewTopic { name: name.to_owned(), configs: configs.collect(), ..Default::default() };
        block_on(admin.create_topic(&topic))
    };
    let size = |name: &str, level: Option<&str>| {
        create(name, level).unwrap();
        block_on(block_on(producer.send(Record::to(name).value(&value))).unwrap()).unwrap();
        let (records, batches) = stored(producer.client(), name, 0);
        assert_eq!(records[0].value.as_deref(), Some(value.as_bytes()));
        batches[0]
    };
    let (fast, brokers, hard) = (size("fast", Some("9")), size("brokers", None), size("hard", Some("17")));
    assert!(fast > brokers && brokers > hard, "{fast}, {brokers} and {hard} bytes");
    assert_eq!(size("level-3", Some("3")), brokers);
    for level in ["0", "18"] {
        let rejected = create("never", Some(level)).unwrap_err().to_string();
        assert!(rejected.contains("compression.lz4.level"), "{rejected}");
    }
}

#[test]
fn without_idempotence_and_without_acknowledgements() {
    let node = start("");
    let producer = Producer::new(&node.config().with("acks", 0).unwrap()).unwrap();
    let receipt = block_on(producer.send(Record::to("t").value("x"))).unwrap();
    assert_eq!(block_on(receipt).unwrap().offset.0, -1);
    let producer = Producer::new(&node.config().with("acks", 1).unwrap()).unwrap();
    let receipt = block_on(producer.send(Record::to("t").value("y"))).unwrap();
    assert_eq!(receipt.wait().unwrap().offset.0, 1);
}

/// The old leader signals the error only by closing the connection; there is no response that could fail.
#[test]
fn without_acknowledgements_records_find_a_new_leader() {
    let cluster = block_on(TestCluster::start());
    let config = ClientConfig::new(&cluster.bootstrap_servers());
    let admin = Admin::new(&config).unwrap();
    let topic = NewTopic { name: "t".into(), assignments: vec![vec![1]], ..Default::default() };
    block_on(admin.create_topic(&topic)).unwrap();
    let producer = Producer::new(&config.with("acks", 0).unwrap()).unwrap();
    let partition = TopicPartition::new("t", 0);
    let end = || {
        until(|| {
            let ends = block_on(admin.list_offsets(std::slice::from_ref(&partition), OffsetSpec::Latest));
            // The broker that the client asks may not know the topic yet.
            let is_unknown = ends[&partition]
                .as_ref()
                .is_err_and(|it| it.code() == Some(ErrorCode::UnknownTopicOrPartition));
            (!is_unknown).then(|| ends[&partition].clone().unwrap().unwrap().offset)
        })
    };
    let send_until_one_arrives = || {
        let (begun, before) = (Instant::now(), end());
        while end() == before {
            assert!(begun.elapsed() < Duration::from_secs(20), "all records are lost");
            block_on(producer.send(Record::to("t"))).unwrap().wait().unwrap();
        }
    };
    send_until_one_arrives();
    let moved = BTreeMap::from([(partition.clone(), Some(vec![NodeId(2)]))]);
    block_on(admin.alter_partition_reassignments(&moved, ReplicationFactorChange::Refused)).unwrap();
    until(|| block_on(admin.metadata()).unwrap().partition("t", 0).unwrap().leader == Some(NodeId(2)));
    send_until_one_arrives();
}

/// What it does not take fills the memory, and is sent again.
#[test]
fn without_acknowledgements_a_broker_that_takes_nothing_is_given_up() {
    let broker = start("");
    let pairs = [
        ("acks", "0"),
        ("buffer.memory", "1000000"),
        ("request.timeout.ms", "500"),
        ("max.block.ms", "20000"),
    ];
    let config =
        ClientConfig::from_pairs(pairs).unwrap().with("bootstrap.servers", broker.address()).unwrap();
    let producer = Producer::new(&config).unwrap();
    let silent = broker.inject(Fault::on(ApiKey::Produce).times(1).delay(Duration::from_secs(3600)));
    for _ in 0..200 {
        drop(block_on(producer.send(Record::to("t").value(&[7; 100_000]))).unwrap());
    }
    block_on(producer.flush()).unwrap();
    assert_eq!(silent.hits(), 1);
}

#[test]
fn batch_rejected_as_too_large_is_split() {
    let node = start("message.max.bytes=5000");
    let producer = Producer::new(&node.config().with("linger.ms", 100).unwrap()).unwrap();
    let value = [7; 1000];
    let sending = async {
        let mut receipts = Vec::new();
        for _ in 0..30 {
            receipts.push(producer.send(Record::to("t").value(&value)).await?);
        }
        let mut offsets = Vec::new();
        for receipt in receipts {
            offsets.push(receipt.await?.offset.0);
        }
        Ok::<_, Error>(offsets)
    };
    assert_eq!(block_on(sending), Ok((0..30).collect::<Vec<i64>>()));
    let (records, batches) = stored(producer.client(), "t", 0);
    assert!(records.len() == 30 && batches.iter().all(|bytes| *bytes <= 5000), "{batches:?}");
    let receipt = block_on(producer.send(Record::to("t").value(&[7; 6000]))).unwrap();
    assert_eq!(receipt.wait().unwrap_err().code(), Some(ErrorCode::MessageTooLarge));
    assert_eq!(block_on(producer.flush()).unwrap_err().code(), Some(ErrorCode::MessageTooLarge));
    // The rejected record does not block later ones.
    let receipt = block_on(producer.send(Record::to("t").value("small"))).unwrap();
    assert_eq!(receipt.wait().unwrap().offset.0, 30);
}

/// A new partition's log accepts any batch as the producer's first. No batch may be appended before the first one,
/// which is rejected while the topic is being created, and none may be lost after a permanently rejected one.
#[test]
fn a_new_partition_gets_its_first_batches_in_order() {
    for (code, lost) in [(ErrorCode::NotLeaderOrFollower, 0), (ErrorCode::InvalidRecord, 1)] {
        let broker = block_on(TestBroker::start());
        let armed = broker.inject(Fault::on(ApiKey::Produce).times(1).error(code));
        // A batch for each record.
        let config = ClientConfig::new(&broker.bootstrap_servers()).with("batch.size", 1).unwrap();
        let producer = Producer::new(&config).unwrap();
        let values: Vec<String> = (0..20).map(|value| value.to_string()).collect();
        let sending = async {
            for value in &values {
                drop(producer.send(Record::to("t").value(value)).await?);
            }
            producer.flush().await
        };
        assert_eq!(block_on(sending).err().and_then(|error| error.code()), (lost > 0).then_some(code));
        let (records, _) = stored(producer.client(), "t", 0);
        let found: Vec<&[u8]> = records.iter().map(|record| record.value.as_deref().unwrap()).collect();
        assert_eq!(found, values[lost..].iter().map(String::as_bytes).collect::<Vec<_>>(), "{code}");
        assert_eq!(armed.hits(), 1);
    }
}

/// What waits for a partition that is gone says so, and keys are spread over those that there are.
#[test]
fn a_topic_may_come_back_with_fewer_partitions() {
    let node = start("auto.create.topics.enable=false");
    let admin = Admin::new(&node.config()).unwrap();
    let create = |partitions| {
        let topic = NewTopic { name: "t".into(), partitions: Some(partitions), ..Default::default() };
        block_on(admin.create_topic(&topic)).unwrap();
    };
    create(3);
    let producer = Producer::new(&node.config().with("linger.ms", 20_000).unwrap()).unwrap();
    let waiting = block_on(producer.send(Record::to("t").partition(2))).unwrap();
    block_on(admin.delete_topic("t")).unwrap();
    create(1);
    producer.client().refresh_metadata();
    assert_eq!(waiting.wait().unwrap_err().code(), Some(ErrorCode::UnknownTopicOrPartition));
    for key in 0..20 {
        drop(block_on(producer.send(Record::to("t").key(&key.to_string()))).unwrap());
    }
    // The first failure since the last flush is that of the record above.
    assert!(block_on(producer.flush()).is_err() && block_on(producer.flush()).is_ok());
    assert_eq!(stored(producer.client(), "t", 0).0.len(), 20);
}

#[test]
fn a_partition_that_was_just_added_takes_records() {
    let node = start("");
    let producer = Producer::new(&node.config()).unwrap();
    let send = |partition| block_on(producer.send(Record::to("t").partition(partition)));
    send(0).unwrap().wait().unwrap();
    block_on(Admin::new(&node.config()).unwrap().create_partitions("t", 2)).unwrap();
    assert_eq!(send(1).unwrap().wait().unwrap().partition, 1);
    for none in [2, -1] {
        let expected = format!("partition {none} does not exist: topic t has 2 partitions");
        assert_eq!(send(none).unwrap_err().to_string(), expected);
    }
}

/// Requesting its metadata could recreate it. A later send sees its current state and continues the sequence.
#[test]
fn a_topic_that_nothing_is_sent_to_is_forgotten() {
    let _timer = Timer::MetadataIdle.set_ms(2000);
    let node = start("num.partitions=2");
    let admin = Admin::new(&node.config()).unwrap();
    let topic = NewTopic { name: "idle".into(), partitions: Some(1), ..Default::default() };
    block_on(admin.create_topic(&topic)).unwrap();
    let pairs = [("metadata.max.idle.ms", "5000"), ("metadata.max.age.ms", "100"), ("linger.ms", "50")];
    let config = ClientConfig::from_pairs(pairs).unwrap().with("bootstrap.servers", node.address()).unwrap();
    let producer = Producer::new(&config).unwrap();
    let send = |topic, key: &str| {
        let sent = block_on(producer.send(Record::to(topic).key(key))).unwrap().wait().unwrap();
        (sent.partition, sent.offset.0)
    };
    let keys: Vec<String> = (0..20).map(|key| key.to_string()).collect();
    let [first, second] =
        [0, 1].map(|partition| keys.iter().find(|key| send("busy", key).0 == partition).unwrap());
    let begun = Instant::now();
    assert_eq!(send("idle", second), (0, 0));
    let is_known = |topic| producer.client().metadata().topic(topic).is_some();
    while is_known("idle") {
        assert!(begun.elapsed() < Duration::from_secs(20));
        send("busy", first);
        assert!(is_known("busy"));
    }
    assert!(begun.elapsed() > Duration::from_millis(1600));
    block_on(admin.create_partitions("idle", 2)).unwrap();
    until(|| block_on(admin.metadata()).unwrap().partition("idle", 1).is_some());
    // Once this record is delivered, the producer has seen metadata without the topic.
    send("busy", first);
    assert_eq!([second, first].map(|key| send("idle", key)), [(1, 0), (0, 1)]);
}

/// Also those that never fill a batch.
#[test]
fn records_without_a_key_are_spread_over_the_partitions() {
    let node = start("num.partitions=4");
    let producer = Producer::new(&node.config().with("batch.size", 1000).unwrap()).unwrap();
    let mut counts = [0; 4];
    for _ in 0..200 {
        let receipt = block_on(producer.send(Record::to("t").value(&[7; 900]))).unwrap();
        counts[receipt.wait().unwrap().partition as usize] += 1;
    }
    assert!(counts.iter().all(|count| *count > 0), "{counts:?}");
}

/// Of all its partitions, also of those that have nothing waiting; and no longer than it is silent.
#[test]
fn records_without_a_key_avoid_an_unresponsive_broker() {
    let mut cluster = block_on(TestCluster::start());
    let config = ClientConfig::new(&cluster.bootstrap_servers()).with("batch.size", 1000).unwrap();
    let topic = NewTopic { name: "t".into(), partitions: Some(6), ..Default::default() };
    block_on(Admin::new(&config).unwrap().create_topic(&topic)).unwrap();
    let producer = Producer::new(&config.with("partitioner.availability.timeout.ms", 500).unwrap()).unwrap();
    let send = |record| block_on(producer.send(record)).unwrap();
    let keyless = Record::to("t").value(&[7; 900]);
    let leader = |partition| producer.client().metadata().partition("t", partition).unwrap().leader.unwrap();
    let leaders_of = |count| -> BTreeSet<NodeId> {
        (0..count).map(|_| leader(send(keyless).wait().unwrap().partition)).collect()
    };
    assert_eq!(leaders_of(100).len(), 3);

    let (silent, delay) = (leader(0), Duration::from_secs(8));
    cluster.broker(silent.0).inject(Fault::on(ApiKey::Produce).times(1).delay(delay));
    let kept = send(keyless.partition(0));
    // tidy: thread::sleep, as nothing but time makes a broker unavailable.
    std::thread::sleep(Duration::from_millis(700));
    let receipts: Vec<_> = (0..100).map(|_| send(keyless)).collect();
    block_on(cluster.advance(delay));
    kept.wait().unwrap();
    let chosen = receipts.into_iter().map(|receipt| leader(receipt.wait().unwrap().partition));
    // The partition that stuck before keeps its turn.
    assert!(chosen.skip(2).all(|leader| leader != silent));
    assert_eq!(leaders_of(100).len(), 3);
}

/// Both the record that was rejected repeatedly, with growing backoff, and the one queued after it.
#[test]
fn expired_records_report_the_last_broker_error() {
    let broker = block_on(TestBroker::start());
    let code = ErrorCode::NotEnoughReplicas;
    let rejected = broker.inject(Fault::on(ApiKey::Produce).error(code));
    let pairs = [("batch.size", "1"), ("request.timeout.ms", "500"), ("delivery.timeout.ms", "1000")];
    let config = ClientConfig::from_pairs(pairs).unwrap().with("bootstrap.servers", broker.address());
    let producer = Producer::new(&config.unwrap()).unwrap();
    let receipts = [(); 2].map(|()| block_on(producer.send(Record::to("t").value("x"))).unwrap());
    for receipt in receipts {
        let error = receipt.wait().unwrap_err();
        assert!(error.to_string().contains("last failure: NOT_ENOUGH_REPLICAS"), "{error}");
        let Error::TimedOut { last: Some(last), .. } = error else { panic!("{error}") };
        assert_eq!(last.code(), Some(code));
    }
    assert!(rejected.hits() <= 6, "{} attempts", rejected.hits());
}

/// They must not use up other topics' memory: new sends fail, and so do the records sent earlier.
#[test]
fn records_for_a_deleted_topic_are_not_taken() {
    let node = start("auto.create.topics.enable=false");
    let admin = Admin::new(&node.config()).unwrap();
    let topic = NewTopic { name: "t".into(), ..Default::default() };
    let create = || block_on(admin.create_topic(&topic)).unwrap();
    create();
    let pairs = [
        ("linger.ms", "1000"),
        ("request.timeout.ms", "1000"),
        ("delivery.timeout.ms", "2000"),
        ("max.block.ms", "300"),
    ];
    let config = ClientConfig::from_pairs(pairs).unwrap().with("bootstrap.servers", node.address()).unwrap();
    let producer = Producer::new(&config).unwrap();
    let before = until(|| block_on(producer.send(Record::to("t"))));
    block_on(admin.delete_topic("t")).unwrap();
    let begun = Instant::now();
    while producer.try_send(Record::to("t")).is_ok() {
        assert!(begun.elapsed() < Duration::from_secs(20), "records for a deleted topic are still accepted");
        block_on(producer.client().updated_metadata()).unwrap();
    }
    for error in [block_on(producer.send(Record::to("t"))).unwrap_err(), before.wait().unwrap_err()] {
        assert!(error.to_string().contains("UNKNOWN_TOPIC_OR_PARTITION"), "{error}");
    }
    create();
    let sent = async {
        while let Err(error) = producer.send(Record::to("t")).await {
            assert!(error.is_retriable() && begun.elapsed() < Duration::from_secs(20), "{error}");
        }
    };
    block_on(sent);
}

/// A producer that is not authorized now may be authorized a moment later.
#[test]
fn producer_retries_init_producer_id_after_a_rejection() {
    let node = start("");
    let code = ErrorCode::ClusterAuthorizationFailed;
    node.inject(Fault::on(ApiKey::InitProducerId).times(1).error(code));
    let producer = Producer::new(&node.config()).unwrap();
    let send = || block_on(producer.send(Record::to("t"))).unwrap().wait();
    assert_eq!(send().unwrap_err().code(), Some(code));
    assert_eq!(send().unwrap().offset.0, 0);
}

/// Without a leader, no broker returns an error.
#[test]
fn expired_records_report_a_missing_leader() {
    let mut cluster = block_on(TestCluster::start());
    let pairs = [("request.timeout.ms", "500"), ("delivery.timeout.ms", "1000")];
    let config = ClientConfig::from_pairs(pairs).unwrap();
    let config = config.with("bootstrap.servers", cluster.broker(1).address()).unwrap();
    let producer = Producer::new(&config).unwrap();
    let admin = Admin::with_client(producer.client().clone());
    let topic = NewTopic { name: "t".into(), assignments: vec![vec![3]], ..Default::default() };
    block_on(Admin::new(&cluster.broker(1).config()).unwrap().create_topic(&topic)).unwrap();
    // The first record may expire before the producer has an id and the leader has a log.
    until(|| block_on(producer.send(Record::to("t"))).unwrap().wait());
    block_on(cluster.broker(3).kill());
    while block_on(admin.metadata()).unwrap().partition("t", 0).unwrap().leader.is_some() {
        block_on(cluster.advance(Duration::from_millis(500)));
    }
    let error = block_on(producer.send(Record::to("t"))).unwrap().wait().unwrap_err();
    assert!(error.to_string().contains("last failure: LEADER_NOT_AVAILABLE"), "{error}");
}

/// Where batches need not be in sequence, only one request after the other keeps the order.
#[test]
fn one_request_at_a_time_keeps_the_order_without_idempotence() {
    let broker = start("");
    let config = broker.config().with("enable.idempotence", false).unwrap().with("batch.size", 1).unwrap();
    let producer = Producer::new(&config.with("max.in.flight.requests.per.connection", 1).unwrap()).unwrap();
    block_on(producer.send(Record::to("t").value("0"))).unwrap().wait().unwrap();
    broker.inject(Fault::on(ApiKey::Produce).times(1).error(ErrorCode::NotLeaderOrFollower));
    for value in 1..20 {
        drop(block_on(producer.send(Record::to("t").value(&value.to_string()))).unwrap());
    }
    block_on(producer.flush()).unwrap();
    let values = stored(producer.client(), "t", 0).0.into_iter().map(|record| record.value.unwrap());
    assert!(values.eq((0..20).map(|value| value.to_string())));
}

#[test]
fn unsendable_records_are_rejected_with_a_reason() {
    let node = start("auto.create.topics.enable=false");
    let config = node.config().with("max.block.ms", 300).unwrap();
    let producer = Producer::new(&config).unwrap();
    let send_to_missing = || {
        let begun = Instant::now();
        let error = block_on(producer.send(Record::to("missing"))).unwrap_err();
        assert!(begun.elapsed() < Duration::from_secs(5));
        error.to_string()
    };
    // The error has no cause if the first metadata takes longer than `max.block.ms`.
    let text = until_value(send_to_missing, |text| text.contains("last failure"));
    assert!(text.contains("sending to missing took longer than 300 ms"), "{text}");
    assert!(text.contains("UNKNOWN_TOPIC_OR_PARTITION"), "{text}");
    let error = until_value(
        || block_on(producer.send(Record::to("no such name!"))).unwrap_err(),
        |error| !matches!(error, Error::TimedOut { .. }),
    );
    assert_eq!(error.code(), Some(ErrorCode::InvalidTopicException), "{error}");
}

#[test]
fn send_blocks_on_a_full_buffer_and_then_times_out() {
    let node = start("");
    let pairs = [("buffer.memory", "40000"), ("max.block.ms", "2000"), ("linger.ms", "60000")];
    let config = ClientConfig::from_pairs(pairs).unwrap();
    let config = config.with("bootstrap.servers", node.address()).unwrap();
    let producer = Producer::new(&config).unwrap();
    block_on(producer.send(Record::to("t").value("first"))).unwrap().wait_for(&producer);
    let error = block_on(producer.send(Record::to("t").value(&[0; 50_000]))).unwrap_err();
    assert_eq!(error, Error::RecordTooLarge { bytes: 50_036, limit: 40_000, setting: "buffer.memory" });
    let error = block_on(producer.send(Record::to("t").partition(9))).unwrap_err();
    assert_eq!(error.to_string(), "partition 9 does not exist: topic t has 1 partitions");
    node.inject(Fault::on(ApiKey::Produce).delay(Duration::from_secs(3600)));
    let mut taken = 0;
    let error = loop {
        match block_on(producer.send(Record::to("t").value(&[0; 15_000]))) {
            Ok(_) => taken += 1,
            Err(error) => break error,
        }
    };
    assert_eq!(taken, 2);
    assert!(error.to_string().contains("last failure: buffer.memory (40000 bytes) is full"), "{error}");
    let error = block_on(producer.close(Duration::from_millis(100))).unwrap_err();
    assert!(error.to_string().contains("closing the producer"), "{error}");
}

trait WaitFor {
    fn wait_for(self, producer: &Producer);
}

impl WaitFor for ottla_client::Receipt {
    /// Waits without lingering.
    fn wait_for(self, producer: &Producer) {
        block_on(producer.flush()).unwrap();
        self.wait().unwrap();
    }
}

/// Responses are lost at every stop. Appended batches are resent, and the broker recognizes them as duplicates.
#[test]
fn a_broker_that_goes_and_comes_back_gets_every_record_once_and_in_order() {
    const RESTARTS: usize = 20;
    let mut node = start("");
    // A small buffer keeps few records in flight, so the load ends with the last stop.
    let pairs = [("batch.size", "500"), ("buffer.memory", "50000"), ("retry.backoff.max.ms", "100")];
    let config = ClientConfig::from_pairs(pairs).unwrap().with("bootstrap.servers", node.address()).unwrap();
    let producer = Producer::new(&config).unwrap();
    let (stop, stopped) = std::sync::mpsc::channel::<()>();
    let sending = producer.clone();
    let load = std::thread::spawn(move || {
        let mut receipts = Vec::new();
        while stopped.try_recv() == Err(std::sync::mpsc::TryRecvError::Empty) {
            for _ in 0..200 {
                let value = receipts.len().to_string();
                receipts.push(block_on(sending.send(Record::to("t").value(&value))).unwrap());
            }
        }
        receipts
    });
    for _ in 0..RESTARTS {
        // Something has arrived since the last stop.
        block_on(block_on(producer.send(Record::to("marks").value("x"))).unwrap()).unwrap();
        block_on(node.restart());
    }
    drop(stop);
    let receipts = load.join().unwrap();
    block_on(producer.flush()).unwrap();
    let count = receipts.len();
    for receipt in receipts {
        receipt.wait().unwrap();
    }
    block_on(producer.client().updated_metadata()).unwrap();
    let (records, _) = stored(producer.client(), "t", 0);
    let found: Vec<&[u8]> = records.iter().map(|record| record.value.as_deref().unwrap()).collect();
    assert_eq!(found.len(), count);
    assert!(found.iter().enumerate().all(|(i, value)| *value == i.to_string().as_bytes()));
}

#[test]
fn delivery_callback_runs_once_per_record_and_may_panic() {
    let node = start("");
    let producer = Producer::new(&node.config()).unwrap();
    let (reported, received) = std::sync::mpsc::channel();
    block_on(async {
        for i in 0..50_i64 {
            let reported = reported.clone();
            let value = i.to_string();
            let record = Record::to("t").value(&value).partition(0);
            let done = move |outcome: Result<RecordMetadata, Error>| {
                reported.send((i, outcome.unwrap().offset.0)).unwrap();
                assert!(i != 7, "the application's mistake");
            };
            producer.send_with(record, done).await.unwrap();
        }
        producer.flush().await.unwrap();
    });
    // In their order, and all before the flush came back.
    assert!(received.try_iter().eq((0..50).map(|i| (i, i))));

    // The broker no longer responds, but accepted records still get their callbacks.
    drop(node);
    let reported_last = reported.clone();
    let last = Record::to("t").value("last").partition(0);
    let done = move |outcome: Result<RecordMetadata, Error>| {
        assert!(outcome.is_err());
        reported_last.send((50, -1)).unwrap();
    };
    block_on(producer.send_with(last, done)).unwrap();
    block_on(producer.close(Duration::from_millis(50))).unwrap_err();
    assert_eq!(received.recv_timeout(Duration::from_secs(20)).unwrap(), (50, -1));
}

/// Here the client's thread is kept by a function of another producer.
#[test]
fn a_record_that_comes_by_itself_needs_no_other_thread() {
    let node = start("");
    let config = node.config().with("linger.ms", 0).unwrap();
    let (client, reader) = (Client::new(&config).unwrap(), Producer::new(&config).unwrap());
    let [sparse, other] = [(); 2].map(|()| Producer::with_client(client.clone(), &config).unwrap());
    let record = Record::to("t").partition(0);
    for producer in [&reader, &sparse] {
        block_on(producer.send(record)).unwrap().wait().unwrap();
    }
    let (kept, is_kept) = std::sync::mpsc::channel();
    let (release, released) = std::sync::mpsc::channel::<()>();
    let keep = move |_| {
        kept.send(()).unwrap();
        released.recv().unwrap_err();
    };
    block_on(other.send_with(Record::to("other"), keep)).unwrap();
    is_kept.recv().unwrap();

    let receipts = [(); 2].map(|()| sparse.try_send(record).unwrap());
    let deadline = Instant::now() + Duration::from_secs(20);
    while stored(reader.client(), "t", 0).0.len() < 3 {
        assert!(Instant::now() < deadline, "the first record waits for the client's thread");
    }
    // The second record waits for the thread, because it arrives while the first is in flight.
    assert_eq!(stored(reader.client(), "t", 0).0.len(), 3);
    drop(release);
    assert_eq!(receipts.map(|receipt| receipt.wait().unwrap().offset.0), [2, 3]);
}

/// The connection's task has been asleep since long before the request was sent, and no response wakes it.
#[test]
fn record_sent_by_the_calling_thread_is_retried_without_a_response() {
    let node = start("");
    let config = node.config().with("linger.ms", 0).unwrap().with("request.timeout.ms", 300).unwrap();
    let producer = Producer::new(&config).unwrap();
    let send = || block_on(producer.send(Record::to("t").partition(0))).unwrap().wait().unwrap().offset.0;
    assert_eq!(send(), 0);
    // tidy: thread::sleep, as the timer of the first request has to pass, and no event signals that.
    std::thread::sleep(Duration::from_millis(600));
    let silence = node.inject(Fault::on(ApiKey::Produce).times(1).delay(Duration::from_secs(60)));
    let begun = Instant::now();
    assert_eq!((send(), silence.hits()), (1, 1));
    assert!(begun.elapsed() < Duration::from_secs(30));
}

/// Callers and the client's thread take turns at the socket, in every order, while it breaks under them.
#[test]
fn records_that_their_callers_send_arrive_once_and_in_order() {
    let node = start("");
    let pairs = [("linger.ms", 0), ("retry.backoff.ms", 1), ("reconnect.backoff.ms", 1)];
    let config = pairs.iter().fold(node.config(), |config, (name, ms)| config.with(name, ms).unwrap());
    let producer = Producer::new(&config).unwrap();
    let send_all = |thread: u8| {
        for number in 0..2000_u16 {
            let fault = Fault::on(ApiKey::Produce).times(1);
            match number % 101 {
                30 => drop(node.inject(fault.lose_answer())),
                60 => drop(node.inject(fault.drop_connection())),
                _ => {}
            }
            let (key, value) = ([thread], number.to_be_bytes());
            let receipt = block_on(producer.send(Record::to("t").partition(0).key(&key).value(&value)));
            // Now and then the next one comes right behind.
            if number % 7 != 0 {
                receipt.unwrap().wait().unwrap();
            }
        }
    };
    send_all(0);
    std::thread::scope(|scope| [1, 2].map(|thread| drop(scope.spawn(move || send_all(thread)))));
    block_on(producer.flush()).unwrap();
    let mut next = [0_u16; 3];
    for record in stored(producer.client(), "t", 0).0 {
        let next = &mut next[usize::from(record.key.unwrap()[0])];
        assert_eq!(record.value.unwrap()[..], next.to_be_bytes());
        *next += 1;
    }
    assert_eq!(next, [2000; 3]);
}

/// The topic is deleted while a request is in flight, and the client learns that before the response arrives.
#[test]
fn produce_response_is_matched_by_the_topic_id_at_send_time() {
    let mut cluster = block_on(TestCluster::start());
    let config = ClientConfig::new(&cluster.bootstrap_servers());
    let admin = Admin::new(&config).unwrap();
    block_on(admin.create_topic(&NewTopic { name: "t".into(), ..Default::default() })).unwrap();
    let first = Producer::new(&config).unwrap();
    block_on(first.send(Record::to("t"))).unwrap().wait().unwrap();
    let known = first.client().metadata();
    let (id, leader) = (known.topic("t").unwrap().id, known.partition("t", 0).unwrap().leader.unwrap());

    let config = config.with("enable.idempotence", false).unwrap().with("retries", 0).unwrap();
    let producer = Producer::new(&config).unwrap();
    let late = cluster.broker(leader.0).inject(Fault::on(ApiKey::Produce).delay(Duration::from_secs(2)));
    let receipt = block_on(producer.send(Record::to("t"))).unwrap();
    until(|| late.hits() > 0);
    block_on(admin.delete_topic("t")).unwrap();
    until(|| block_on(producer.client().updated_metadata()).unwrap().topic("t").is_none_or(|t| t.id != id));
    // Expect the broker's error, not one about a partition missing from the response.
    assert_eq!(receipt.wait().unwrap_err().code(), Some(ErrorCode::UnknownTopicId));
}
