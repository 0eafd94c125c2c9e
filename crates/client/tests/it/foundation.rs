//! Connections, metadata and coordinator discovery, and peers that are not Kafka brokers.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::pin::pin;
use std::task::{Context, Waker};
use std::time::{Duration, Instant};

use ottla_client::blocking::block_on;
use ottla_client::model::{NodeId, Offset, TopicPartition};
use ottla_client::protocol::ApiKey;
use ottla_client::protocol::api::describe_cluster::DescribeClusterRequest;
use ottla_client::{
    Admin, CallOptions, Client, ClientConfig, Consumer, CoordinatorKey, Error, Producer, Record, Target,
};
use ottla_poll::{until, until_value};
use ottla_testing::{Fault, TestCluster};

use crate::{Bootstrap, start};

#[test]
fn metadata_topics_and_coordinators_are_found() {
    let node = start("");
    let client = Client::new(&node.config()).unwrap();
    let metadata = block_on(client.updated_metadata()).unwrap();
    assert_eq!(metadata.brokers.keys().copied().collect::<Vec<_>>(), [NodeId(1)]);
    assert!(metadata.topics.is_empty() && metadata.cluster_id.is_some());

    let interest = client.interest(true);
    interest.want(["fresh".into()]);
    let created = client.retry(Duration::from_secs(10), "creating", |_| async {
        let metadata = client.updated_metadata().await?;
        let leader = metadata.partition("fresh", 0).and_then(|partition| partition.leader);
        leader.ok_or(ottla_client::model::ErrorCode::LeaderNotAvailable.into())
    });
    assert_eq!(block_on(created), Ok(NodeId(1)));

    let cluster = block_on(client.call(Target::Controller, DescribeClusterRequest::default())).unwrap();
    assert_eq!(Some(cluster.cluster_id.as_str()), client.metadata().cluster_id.as_deref());
    assert!(block_on(client.version_of(NodeId(1), ApiKey::Produce)).unwrap().unwrap() >= 11);
    let key = CoordinatorKey::Group("g".into());
    let coordinator =
        client.retry(Duration::from_secs(10), "finding the coordinator", |_| client.coordinator(&key));
    assert_eq!(block_on(coordinator), Ok(NodeId(1)));

    client.close();
    assert_eq!(block_on(client.call(Target::Any, DescribeClusterRequest::default())), Err(Error::Closed));
    assert_eq!(block_on(client.updated_metadata()), Err(Error::Closed));
}

/// Each user gets its own topics and its own auto-creation policy, regardless of the client's other users.
#[test]
fn users_of_one_client_do_not_disturb_each_other() {
    let node = start("");
    let client = Client::new(&node.config()).unwrap();
    let send = |producer: &Producer, topic: &str| {
        block_on(producer.send(Record::to(topic))).unwrap().wait().unwrap();
    };
    let producer = Producer::with_client(client.clone(), &node.config()).unwrap();
    // Wants all topics and creates none.
    let admin = Admin::with_client(client.clone());
    let config = node.config().with("group.id", "g").unwrap();
    let config = config.with("allow.auto.create.topics", false).unwrap();
    let consumer = || Consumer::with_client(client.clone(), &config).unwrap();
    let mut strict = consumer();
    strict.subscribe(["missing"]).unwrap();
    send(&producer, "first");
    let known = || {
        let metadata = block_on(client.updated_metadata()).unwrap();
        let mut topics: Vec<_> = metadata.topics.values().filter(|topic| topic.error.is_none()).collect();
        topics.sort_by(|a, b| a.name.cmp(&b.name));
        topics.iter().map(|topic| topic.name.to_string()).collect::<Vec<_>>()
    };
    assert_eq!(known(), ["first"]);

    // Interest in some topics does not cancel another user's interest in all topics.
    let mut pattern = consumer();
    pattern.subscribe_pattern("se.*").unwrap();
    strict.subscribe(["missing", "first"]).unwrap();
    send(&Producer::new(&node.config()).unwrap(), "second");
    assert_eq!(known(), ["first", "second"]);
    drop((admin, pattern));
    // The consumer's tasks end a moment later.
    until(|| known() == ["first"]);
}

/// Requesting other topics could recreate them.
#[test]
fn consumer_requests_metadata_only_for_its_current_topics() {
    let node = start("");
    let producer = Producer::new(&node.config()).unwrap();
    for topic in ["a", "b", "c", "d"] {
        block_on(producer.send(Record::to(topic))).unwrap().wait().unwrap();
    }
    let client = Client::new(&node.config()).unwrap();
    let config = node.config().with("group.id", "g").unwrap();
    let consumer = || Consumer::with_client(client.clone(), &config).unwrap();
    let known = || {
        let metadata = block_on(client.updated_metadata()).unwrap();
        let mut topics: Vec<_> = metadata.topics.keys().map(|topic| topic.to_string()).collect();
        topics.sort();
        topics.concat()
    };
    let (mut first, mut second) = (consumer(), consumer());
    first.subscribe(["a", "b"]).unwrap();
    second.subscribe(["b"]).unwrap();
    assert_eq!(known(), "ab");
    first.subscribe(["c"]).unwrap();
    assert_eq!(known(), "bc");
    let d = TopicPartition::new("d", 0);
    assert_eq!(block_on(first.end_offsets(std::slice::from_ref(&d))).unwrap()[&d], Offset(1));
    assert_eq!(known(), "bc");
    block_on(second.unsubscribe()).unwrap();
    assert_eq!(known(), "c");
    second.assign([d, TopicPartition::new("a", 0)]).unwrap();
    assert_eq!(known(), "acd");
    second.assign([TopicPartition::new("a", 0)]).unwrap();
    assert_eq!(known(), "ac");
}

/// Neither while it is waited for nor afterwards.
#[test]
fn unresponsive_broker_is_avoided_for_requests_to_any_broker() {
    let mut cluster = block_on(TestCluster::start());
    let config = ClientConfig::new(&cluster.bootstrap_servers()).with("request.timeout.ms", 1000).unwrap();
    let client = Client::new(&config).unwrap();
    block_on(client.updated_metadata()).unwrap();
    for id in 1..=3 {
        block_on(client.version_of(NodeId(id), ApiKey::Fetch)).unwrap();
    }
    let hour = Duration::from_secs(3600);
    let silent = cluster.broker(1).inject(Fault::on(ApiKey::DescribeCluster).delay(hour));
    let request = |target| client.call(target, DescribeClusterRequest::default());
    let request_any = || (0..10).for_each(|_| drop(block_on(request(Target::Any)).unwrap()));
    let mut waiting = pin!(request(Target::Node(NodeId(1))));
    assert!(waiting.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    until(|| silent.hits() > 0);
    request_any();
    assert!(block_on(waiting).unwrap_err().to_string().contains("no response within 1000 ms"));
    request_any();
    assert_eq!(silent.hits(), 1);
}

/// Idle time counts from the last response. A request's timeout counts from when it was sent, not from the previous
/// request.
#[test]
fn a_connection_is_closed_when_it_was_not_used_for_long_and_no_sooner() {
    let (node, proxy) = (start(""), TcpListener::bind("127.0.0.1:0").unwrap());
    let config = ClientConfig::new(&proxy.local_addr().unwrap().to_string());
    let client = Client::new(&config.with("connections.max.idle.ms", 1000).unwrap()).unwrap();
    let mut broker = TcpStream::connect(node.address()).unwrap();
    let closed = std::thread::spawn(move || {
        let mut peer = proxy.accept().unwrap().0;
        let (mut from, mut to) = (broker.try_clone().unwrap(), peer.try_clone().unwrap());
        std::thread::spawn(move || std::io::copy(&mut from, &mut to));
        peer.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
        std::io::copy(&mut peer, &mut broker).unwrap();
    });
    let request = |timeout_ms| {
        let options = CallOptions { timeout: Some(Duration::from_millis(timeout_ms)), ..Default::default() };
        block_on(client.call_with(Target::Any, DescribeClusterRequest::default(), options)).unwrap();
    };
    request(900);
    let (begun, delay) = (Instant::now(), Duration::from_millis(1200));
    node.inject(Fault::on(ApiKey::DescribeCluster).delay(delay));
    request(20_000);
    closed.join().unwrap();
    assert!(begun.elapsed() >= delay + Duration::from_millis(1000));
}

/// Returns the client's error, within 300 ms, for a peer that responds to the first request in this way.
fn error_of(response: &'static [u8]) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = stream.unwrap();
            // Read the first request. The client alone interprets the response.
            let _ = stream.read(&mut [0; 1024]);
            let _ = stream.write_all(response);
        }
    });
    // A peer whose thread is delayed appears to be silent.
    until_value(|| error_at(address), |error| !error.contains("received no ApiVersions response"))
}

/// Returns the error of the first client whose attempt to connect fails before its wait for metadata ends.
fn error_at(address: SocketAddr) -> String {
    until_value(|| metadata_error(address), |error| error.contains("last failure"))
}

fn metadata_error(address: SocketAddr) -> String {
    let config = ClientConfig::new(&address.to_string());
    let config = config.with("socket.connection.setup.timeout.ms", 200).unwrap();
    let client = Client::new(&config).unwrap();
    let begun = Instant::now();
    let error = block_on(client.updated_metadata_within(Duration::from_millis(300))).unwrap_err();
    assert!(begun.elapsed() < Duration::from_secs(5));
    assert!(error.is_retriable());
    error.to_string()
}

#[test]
fn peers_that_are_no_brokers_are_named_as_such() {
    let http = error_of(b"HTTP/1.1 400 Bad Request\r\n\r\n");
    assert!(http.contains("this looks like an HTTP server"), "{http}");
    let page = error_of(b"<!DOCTYPE HTML>");
    assert!(page.contains("this looks like an HTTP server"), "{page}");
    let tls = error_of(&[0x15, 3, 3, 0, 2, 2, 0x32, 0, 0]);
    assert!(tls.contains("this looks like a TLS listener: it does not speak Kafka's protocol"), "{tls}");
    let mail = error_of(b"220 mail.example.org ESMTP");
    assert!(mail.contains("this looks like a server of another kind"), "{mail}");
    let confused = error_of(b"\0\0\0\x04\0\0\0\0");
    assert!(confused.contains("it does not speak Kafka's protocol"), "{confused}");
    let closing = error_of(b"");
    assert!(closing.contains("this looks like a TLS listener"), "{closing}");
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let silent = error_at(address);
    assert!(silent.contains("fetching metadata took longer than 300 ms; last failure: "), "{silent}");
    assert!(silent.contains("is this the port of a Kafka broker, or of an HTTP server?"), "{silent}");
    // A socket that does not listen refuses connections, and keeps other tests' nodes from taking its port.
    let closed = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
    closed.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into()).unwrap();
    let unreachable = error_at(closed.local_addr().unwrap().as_socket().unwrap());
    assert!(unreachable.contains("Connection refused"), "{unreachable}");
}

#[test]
fn invalid_configs_are_reported_before_connecting() {
    for servers in ["", "nohost", "host:", "host:99999", "host:0", "${HOST}:9092"] {
        let error = Client::new(&ClientConfig::new(servers)).unwrap_err();
        assert!(error.to_string().contains("must be host:port"), "{error}");
    }
}
