//! Bad input from applications and peers: the error names the cause, nothing hangs, and no accepted record is lost.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use ottla_client::blocking::block_on;
use ottla_client::consumer::{Rebalance, RebalanceListener};
use ottla_client::model::{ErrorCode, Offset, TopicPartition};
use ottla_client::{Admin, Choice, Client, ClientConfig, Consumer, Error, Partitioner, Producer, Record};
use ottla_poll::{until, until_value};
use ottla_testing::{ApiKey, Fault};
use ottla_timers::Timer;

use crate::{Bootstrap, start};

const GROUPS: &str = "group.initial.rebalance.delay.ms=0";
/// Longer than any of these calls may take, whatever it waits for.
const SOON: Duration = Duration::from_secs(10);

fn set(mut config: ClientConfig, pairs: &[(&str, &str)]) -> ClientConfig {
    for (name, value) in pairs {
        config.set(name, value).unwrap();
    }
    config
}

/// The next error of polls, of which none waits long.
fn poll_error(consumer: &mut Consumer) -> Error {
    let begun = Instant::now();
    loop {
        assert!(begun.elapsed() < SOON, "no poll returned an error");
        if let Err(error) = block_on(consumer.poll(Duration::from_millis(100))) {
            return error;
        }
    }
}

/// Values in the order in which they come, until there are `count`.
fn read(consumer: &mut Consumer, count: usize) -> Vec<String> {
    let (begun, mut values) = (Instant::now(), Vec::new());
    while values.len() < count {
        assert!(begun.elapsed() < SOON, "only {values:?} came");
        let records = block_on(consumer.poll(Duration::from_millis(100))).unwrap();
        values.extend(records.iter().map(|r| String::from_utf8(r.value().unwrap().to_vec()).unwrap()));
    }
    values
}

fn send(producer: &Producer, topic: &str, values: &[&str]) {
    for value in values {
        block_on(block_on(producer.send(Record::to(topic).value(value).partition(0))).unwrap()).unwrap();
    }
}

#[test]
fn brokers_that_cannot_be_reached_are_named_by_every_client() {
    let _timer = Timer::ConsumerClose.set_ms(300);
    // Bound and not listening, so that no other test's broker gets the port.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let unreachable = socket.local_addr().unwrap().to_string();
    let begun = Instant::now();
    let waits = [("default.api.timeout.ms", "300"), ("max.block.ms", "300")];
    let config = set(ClientConfig::new(&unreachable), &waits);
    let rejected = format!("last failure: no connection to {unreachable}: Connection refused");
    let reported = |error: Error| assert!(error.to_string().contains(&rejected), "{error}");

    let producer = Producer::new(&config).unwrap();
    reported(block_on(producer.send(Record::to("t").value("x"))).unwrap_err());
    block_on(producer.close(Duration::from_secs(1))).unwrap();
    let admin = Admin::new(&config).unwrap();
    reported(block_on(admin.metadata()).unwrap_err());
    reported(block_on(admin.describe_group("g")).unwrap_err());
    let mut consumer = Consumer::new(&set(config, &[("group.id", "g")])).unwrap();
    let partition = TopicPartition::new("t", 0);
    consumer.assign([partition.clone()]).unwrap();
    // As with Kafka's clients, polling waits for brokers that may come.
    assert!(block_on(consumer.poll(Duration::from_millis(100))).unwrap().is_empty());
    reported(block_on(consumer.position(&partition)).unwrap_err());
    reported(block_on(consumer.committed(std::slice::from_ref(&partition))).unwrap_err());
    consumer.seek(&partition, Offset(1)).unwrap();
    reported(block_on(consumer.commit()).unwrap_err());
    block_on(consumer.close()).unwrap_err();
    assert!(begun.elapsed() < 2 * SOON, "{:?}", begun.elapsed());
}

/// A peer that stays silent has produced no error to report.
#[test]
fn a_wait_that_ends_before_anything_has_failed_names_no_failure() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let config = ClientConfig::new(&silent.local_addr().unwrap().to_string());
    let producer = Producer::new(&set(config, &[("max.block.ms", "100")])).unwrap();
    let error = block_on(producer.send(Record::to("t").value("x"))).unwrap_err();
    assert_eq!(error.to_string(), "sending to t took longer than 100 ms");
}

#[test]
fn oversized_record_is_rejected_and_others_are_delivered() {
    let node = start("");
    let pairs = [("max.request.size", "2000"), ("linger.ms", "200"), ("auto.offset.reset", "earliest")];
    let config = set(node.config(), &pairs);
    let producer = Producer::new(&config).unwrap();
    let before = block_on(producer.send(Record::to("t").value("before"))).unwrap();
    let error = block_on(producer.send(Record::to("t").value(&[0; 2000]))).unwrap_err();
    assert_eq!(error, Error::RecordTooLarge { bytes: 2036, limit: 2000, setting: "max.request.size" });
    assert_eq!(error.to_string(), "a record of 2036 bytes exceeds max.request.size (2000 bytes)");
    let after = block_on(producer.send(Record::to("t").value("after"))).unwrap();
    assert_eq!((before.wait().unwrap().offset, after.wait().unwrap().offset), (Offset(0), Offset(1)));
}

#[test]
fn topics_that_are_not_there_are_named() {
    let node = start(&format!("{GROUPS}\nauto.create.topics.enable=false"));
    let config = set(node.config(), &[("default.api.timeout.ms", "300"), ("group.id", "g")]);
    let missing = TopicPartition::new("missing", 0);
    let mut consumer = Consumer::new(&config).unwrap();
    consumer.assign([missing.clone()]).unwrap();
    // An error has no cause if the first metadata takes longer than the timeout.
    let error = until_value(
        || block_on(consumer.position(&missing)).unwrap_err().to_string(),
        |error| error.contains("last failure"),
    );
    let expected = "finding the position of missing-0 took longer than 300 ms; last failure: missing";
    assert!(error.starts_with(expected) && error.contains("UNKNOWN_TOPIC_OR_PARTITION"), "{error}");
    let error = until_value(
        || block_on(consumer.end_offsets(std::slice::from_ref(&missing))).unwrap_err().to_string(),
        |error| error.contains("last failure"),
    );
    assert!(error.contains("UNKNOWN_TOPIC_OR_PARTITION"), "{error}");

    // An invalid topic name fails immediately, also for a group member, which continues with its other topics.
    let named = |error: Error| {
        assert_eq!(error.code(), Some(ErrorCode::InvalidTopicException), "{error}");
        assert!(error.to_string().starts_with("no such name!: "), "{error}");
    };
    consumer.assign([TopicPartition::new("no such name!", 0)]).unwrap();
    named(poll_error(&mut consumer));
    let admin = Admin::new(&node.config()).unwrap();
    let topic = ottla_client::admin::NewTopic { name: "t".into(), ..Default::default() };
    block_on(admin.create_topic(&topic)).unwrap();
    send(&Producer::new(&node.config()).unwrap(), "t", &["a"]);
    let mut member = Consumer::new(&set(config, &[("auto.offset.reset", "earliest")])).unwrap();
    member.subscribe(["t", "no such name!"]).unwrap();
    named(poll_error(&mut member));
    assert_eq!(read(&mut member, 1), ["a"]);
}

/// Responds to every connection like an HTTP server and counts the connections, until it is dropped.
struct HttpServer {
    address: SocketAddr,
    requested: Arc<AtomicUsize>,
    thread: Option<std::thread::JoinHandle<()>>,
    over: Arc<AtomicBool>,
}

impl HttpServer {
    fn start(address: SocketAddr) -> Self {
        let listener = TcpListener::bind(address).unwrap();
        let (requested, over) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicBool::new(false)));
        let (counter, end) = (Arc::clone(&requested), Arc::clone(&over));
        let thread = std::thread::spawn(move || {
            for stream in listener.incoming() {
                if end.load(Ordering::Acquire) {
                    return;
                }
                let mut stream = stream.unwrap();
                let _ = stream.read(&mut [0; 1024]);
                let _ = stream.write_all(b"HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n");
                counter.fetch_add(1, Ordering::AcqRel);
            }
        });
        Self { address, requested, thread: Some(thread), over }
    }
}

impl Drop for HttpServer {
    fn drop(&mut self) {
        self.over.store(true, Ordering::Release);
        drop(std::net::TcpStream::connect(self.address));
        self.thread.take().unwrap().join().unwrap();
    }
}

/// Another server may use the port for a while. Accepted records wait for the broker as if it were unreachable.
#[test]
fn records_outlive_an_http_server_in_the_brokers_place() {
    let mut node = start("");
    let config = set(node.config(), &[("reconnect.backoff.max.ms", "100"), ("retry.backoff.max.ms", "100")]);
    let producer = Producer::new(&config).unwrap();
    send(&producer, "t", &["first"]);
    let address = node.address();
    block_on(node.stop());
    let imposter = HttpServer::start(address);
    let taken = ["second", "third"].map(|v| block_on(producer.send(Record::to("t").value(v))).unwrap());
    until(|| imposter.requested.load(Ordering::Acquire) >= 5);
    drop(imposter);
    block_on(node.restart());
    let offsets = taken.map(|receipt| receipt.wait().unwrap().offset.0);
    assert_eq!(offsets, [1, 2]);
}

/// Kafka replaces invalid UTF-8 in names and continues, and so does this client: records are bytes, names are text.
#[test]
fn names_that_are_no_text_are_read_as_kafka_reads_them() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let port = u32::from(address.port()).to_be_bytes();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = stream.unwrap();
            std::thread::spawn(move || {
                let mut length = [0; 4];
                while stream.read_exact(&mut length).is_ok() {
                    let mut request = vec![0; u32::from_be_bytes(length) as usize];
                    stream.read_exact(&mut request).unwrap();
                    let mut response = request[4..8].to_vec();
                    match request[1] {
                        // ApiVersions 4: itself up to that, and Metadata in version 1 only.
                        18 => response.extend(b"\0\0\x03\0\x12\0\0\0\x04\0\0\x03\0\x01\0\x01\0\0\0\0\0\0"),
                        // Broker 1 in a rack of bytes, and a topic of bytes without partitions.
                        _ => {
                            response.extend(b"\0\0\0\x01\0\0\0\x01\0\x09127.0.0.1");
                            response.extend(port);
                            response.extend(b"\0\x02r\xff\0\0\0\x01\0\0\0\x01\0\0\0\x03t\xc3\x28\0\0\0\0\0");
                        }
                    }
                    stream.write_all(&u32::to_be_bytes(response.len() as u32)).unwrap();
                    stream.write_all(&response).unwrap();
                }
            });
        }
    });
    let client = Client::new(&ClientConfig::new(&address.to_string())).unwrap();
    // An old broker creates topics automatically regardless of the request.
    let interest = client.interest(true);
    interest.want_all();
    let metadata = block_on(client.updated_metadata_within(SOON)).unwrap();
    assert_eq!(metadata.topics.keys().map(|name| &**name).collect::<Vec<_>>(), ["t\u{fffd}("]);
    assert_eq!(metadata.brokers.values().next().unwrap().rack.as_deref(), Some("r\u{fffd}"));

    // A settings file is UTF-8, or else in ISO 8859-1, in which Java reads all of them.
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), b"group.id=caf\xe9\n").unwrap();
    assert_eq!(ClientConfig::from_file(file.path()).unwrap().text("group.id"), "café");
    std::fs::write(file.path(), "group.id=café\n").unwrap();
    assert_eq!(ClientConfig::from_file(file.path()).unwrap().text("group.id"), "café");
    std::fs::write(file.path(), b"group.id=a\nclient.id=\\u00\xff\n").unwrap();
    let error = ClientConfig::from_file(file.path()).unwrap_err().to_string();
    let path = file.path().display();
    assert_eq!(error, format!("cannot read {path}: line 2: \\u must be followed by 4 hex digits"));
}

/// Panics on "bad" values.
struct Moody;

impl Partitioner for Moody {
    fn choose(&self, _: &str, _: Option<&[u8]>, value: Option<&[u8]>, _: usize) -> Choice {
        assert!(value != Some(b"bad"), "the partitioner's own");
        Choice::Partition(0)
    }
}

#[test]
fn a_partitioner_that_panics_takes_only_its_record_with_it() {
    let node = start("");
    let config = set(node.config(), &[("auto.offset.reset", "earliest"), ("linger.ms", "100")]);
    let producer = Producer::with_partitioner(&config, Moody).unwrap();
    let send = |value: &'static str| block_on(producer.send(Record::to("t").value(value)));
    let before = send("before").unwrap();
    assert!(catch_unwind(AssertUnwindSafe(|| send("bad"))).is_err());
    let after = send("after").unwrap();
    assert_eq!((before.wait().unwrap().offset, after.wait().unwrap().offset), (Offset(0), Offset(1)));
    block_on(producer.close(Duration::from_secs(5))).unwrap();
}

/// Panics a given number of times.
struct MoodyListener(usize);

impl RebalanceListener for MoodyListener {
    async fn assigned(&mut self, _: &mut Rebalance<'_>, _: &[TopicPartition]) {
        if self.0 > 0 {
            self.0 -= 1;
            panic!("the listener's own, {} to come", self.0);
        }
    }

    async fn revoked(&mut self, _: &mut Rebalance<'_>, _: &[TopicPartition]) {
        assert!(self.0 == 0, "the listener's own");
    }
}

#[test]
fn a_listener_a_pattern_and_a_reader_of_a_stream_may_panic() {
    let node = start(GROUPS);
    send(&Producer::new(&node.config()).unwrap(), "t", &["a", "b"]);
    let pairs = [("auto.offset.reset", "earliest"), ("group.id", "g"), ("max.poll.records", "1")];
    let config = set(node.config(), &pairs);
    let mut consumer = Consumer::new(&config).unwrap();
    consumer.set_listener(MoodyListener(1));
    let requested = AtomicUsize::new(0);
    let is_wanted = move |topic: &str| {
        assert!(requested.fetch_add(1, Ordering::Relaxed) > 0, "the pattern's own");
        topic == "t"
    };
    consumer.subscribe_matching(is_wanted).unwrap();
    let mut panics = 0;
    let begun = Instant::now();
    // The consumer is unchanged by the failed poll, and the next poll continues.
    let first = loop {
        assert!(begun.elapsed() < SOON, "{panics} panics, and no record");
        let poll = AssertUnwindSafe(|| block_on(consumer.poll(Duration::from_millis(100))));
        match catch_unwind(poll) {
            Ok(records) => match records.unwrap().iter().next() {
                Some(record) => break record.offset(),
                None => continue,
            },
            Err(_) => panics += 1,
        }
    };
    assert_eq!((panics, first), (2, Offset(0)));
    // A record whose handler panicked is not committed, so the next consumer reads it.
    let mut stream = consumer.into_stream();
    let reader = AssertUnwindSafe(move || {
        assert_eq!(block_on(stream.next()).unwrap().unwrap().offset, Offset(1));
        panic!("the reader's own");
    });
    assert!(catch_unwind(reader).is_err());
    let mut next = Consumer::new(&config).unwrap();
    next.subscribe(["t"]).unwrap();
    let values = read(&mut next, 1);
    assert!(values == ["a"] || values == ["b"], "{values:?}");
}

/// This also holds once the consumer has a fetch session, whose incremental requests list no partitions.
#[test]
fn poll_reports_a_fetch_error_that_occurs_once() {
    let node = start("");
    let producer = Producer::new(&node.config()).unwrap();
    send(&producer, "t", &["one"]);
    let config = set(node.config(), &[("auto.offset.reset", "earliest"), ("fetch.max.wait.ms", "10")]);
    let mut consumer = Consumer::new(&config).unwrap();
    consumer.assign([TopicPartition::new("t", 0)]).unwrap();
    assert_eq!(read(&mut consumer, 1), ["one"]);
    let code = ErrorCode::TopicAuthorizationFailed;
    let rejected = node.inject(Fault::on(ApiKey::Fetch).times(1).error(code));
    assert_eq!(poll_error(&mut consumer).code(), Some(code));
    assert_eq!(rejected.hits(), 1);
    send(&producer, "t", &["two"]);
    assert_eq!(read(&mut consumer, 1), ["two"]);
}

/// The requests take twice `request.timeout.ms` together, and each of them an eighth of it.
#[test]
fn slow_connection_is_not_treated_as_a_dead_peer() {
    const REQUESTS: i32 = 16;
    const BYTES_A_MS: usize = 2000;
    let line = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = line.local_addr().unwrap();
    let node = start(&format!("advertised.listeners=PLAINTEXT://{address}\nnum.partitions={REQUESTS}"));
    let broker = node.address();
    std::thread::spawn(move || {
        for mut client in line.incoming().map_while(Result::ok) {
            let mut broker = TcpStream::connect(broker).unwrap();
            let (mut from, mut to) = (broker.try_clone().unwrap(), client.try_clone().unwrap());
            std::thread::spawn(move || std::io::copy(&mut from, &mut to));
            std::thread::spawn(move || {
                let mut piece = [0; 20 * BYTES_A_MS];
                while let Ok(bytes @ 1..) = client.read(&mut piece)
                    && broker.write_all(&piece[..bytes]).is_ok()
                {
                    // tidy: thread::sleep, as that is what makes the connection slow.
                    std::thread::sleep(Duration::from_millis((bytes / BYTES_A_MS) as u64));
                }
            });
        }
    });
    let pairs = [
        ("request.timeout.ms", "2000"),
        ("max.request.size", "600000"),
        ("send.buffer.bytes", "65536"),
        ("enable.idempotence", "false"),
        ("max.in.flight.requests.per.connection", "16"),
        ("retries", "0"),
    ];
    let producer = Producer::new(&set(node.config(), &pairs)).unwrap();
    let value = vec![7; 250 * BYTES_A_MS];
    for partition in 0..REQUESTS {
        block_on(producer.send(Record::to("t").partition(partition).value(&value))).unwrap();
    }
    assert_eq!(block_on(producer.flush()), Ok(()));
}
