//! Tests the connection loop from the client's side: pipelined requests, and responses that the client does not read.

use std::future::{Future, poll_fn};
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use ottla_model::{Millis, Uuid};
use ottla_poll::pause;
use ottla_protocol::Records;
use ottla_protocol::api::api_versions::ApiVersionsRequest;
use ottla_protocol::api::fetch::FetchRequest;
use ottla_protocol::api::find_coordinator::FindCoordinatorRequest;
use ottla_protocol::api::heartbeat::HeartbeatRequest;
use ottla_protocol::api::join_group::{JoinGroupRequest, JoinGroupRequestProtocol};
use ottla_protocol::api::metadata::{MetadataRequest, MetadataRequestTopic};
use ottla_protocol::api::produce::ProduceRequest;
use ottla_record::{BatchBuilder, Batches};
use ottla_runtime::threads::{Placement, Threads};
use ottla_server::environment::Environment;
use ottla_transport::{Acceptor, BoundPort, ListenError, ListenOptions, Network, Pending, Pipe, Stream, Tcp};
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, Sleep, timeout};

use crate::node::{TestNode, frame_of};
use crate::requests::{create_with, fetch_from, long_poll_fetch, produce_batch};

/// The smallest `segment.bytes` that Kafka accepts.
const SEGMENT_BYTES: usize = 1 << 20;
/// A generous timeout that only a hang reaches.
const TIMEOUT: Duration = Duration::from_secs(30);

async fn create_topic(node: &TestNode) -> Uuid {
    let request = create_with("t", 1, &[("segment.bytes", &SEGMENT_BYTES.to_string())]);
    node.client().await.send(&request, 7).await.topics.remove(0).topic_id
}

fn batch(value: &[u8]) -> Bytes {
    let mut builder = BatchBuilder::default();
    builder.append(Millis(1), None, Some(value));
    builder.build()
}

/// The producer's pipeline is never empty, some of its frames are large, and the consumer waits in long polls.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn no_request_is_lost_or_reordered_while_connections_move_between_threads() {
    const RECORDS: i64 = 2_000;
    let threads = Threads::start(3, Placement::Moving).unwrap();
    let node =
        TestNode::start_in(Environment { threads: Some(threads.clone()), ..Default::default() }, "").await;
    let topic_id = create_topic(&node).await;
    let (mut producer, mut consumer) = (node.client().await, node.client().await);
    let value = |offset: i64| offset.to_be_bytes().repeat(if offset % 50 == 0 { 40_000 } else { 10 });
    let producing = async {
        for offset in -4..RECORDS {
            let frame = frame_of(&produce_batch((topic_id, 0), -1, batch(&value(offset + 4))), 13);
            producer.stream().write_all(&frame).await.unwrap();
            if offset >= 0 {
                let response = producer.receive::<ProduceRequest>(13).await;
                assert_eq!(response.responses[0].partition_responses[0].base_offset, offset);
            }
        }
    };
    let consuming = async {
        let mut fetch_offset = 0;
        while fetch_offset < RECORDS {
            let request = FetchRequest {
                min_bytes: 1,
                max_wait_ms: 600_000,
                ..fetch_from(topic_id, [(0, fetch_offset)], 2_000)
            };
            let records = consumer.send(&request, 17).await.responses[0].partitions[0].records.clone();
            for batch in Batches::new(records.unwrap().to_bytes().unwrap()) {
                let record = batch.unwrap().records().unwrap().next().unwrap().unwrap();
                assert!(record.offset.0 == fetch_offset && record.value.unwrap() == value(fetch_offset));
                fetch_offset += 1;
            }
        }
    };
    timeout(4 * TIMEOUT, async { tokio::join!(producing, consuming) }).await.expect("no wake-up is lost");
    assert!(threads.moves() >= 10, "{} moves", threads.moves());
    // The stop signal reaches connections that have moved.
    node.running.stop().await;
    assert_eq!(timeout(TIMEOUT, consumer.stream().read(&mut [0])).await.unwrap().unwrap(), 0);
}

/// One read delivers more requests than may be in flight at once, and then the client shuts down its sending side.
#[tokio::test(flavor = "multi_thread")]
async fn all_pipelined_requests_get_responses_after_half_close() {
    let node = TestNode::start("").await;
    let topic_id = create_topic(&node).await;
    let mut client = node.client().await;
    client
        .stream()
        .write_all(&frame_of(&produce_batch((topic_id, 0), 1, batch(b"one of many")), 13).repeat(1_000))
        .await
        .unwrap();
    client.stream().shutdown().await.unwrap();
    for offset in 0..1_000 {
        let response =
            timeout(TIMEOUT, client.receive::<ProduceRequest>(13)).await.expect("a response arrives");
        assert_eq!(response.responses[0].partition_responses[0].base_offset, offset);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn records_sent_before_disconnect_are_appended() {
    let node = TestNode::start("").await;
    let topic_id = create_topic(&node).await;
    let mut producer = node.client().await;
    let batch = batch(b"one of many");
    let bytes = 1_000 * batch.len();
    producer
        .stream()
        .write_all(&frame_of(&produce_batch((topic_id, 0), 0, batch), 13).repeat(1_000))
        .await
        .unwrap();
    drop(producer);
    let fetch = long_poll_fetch(topic_id, bytes);
    let response = timeout(TIMEOUT, node.client().await.send(&fetch, 17)).await.expect("a response arrives");
    let Some(Records::Bytes(records)) = &response.responses[0].partitions[0].records else { panic!() };
    assert_eq!(records.len(), bytes);
}

/// A fetch reads from one segment only, so it must not wait for `min_bytes` that only the next fetch could return.
#[tokio::test(flavor = "multi_thread")]
async fn fetch_returns_without_waiting_at_the_end_of_a_segment() {
    let node = TestNode::start("").await;
    let topic_id = create_topic(&node).await;
    let mut client = node.client().await;
    for _ in 0..2 {
        client.send(&produce_batch((topic_id, 0), 1, batch(&[7; SEGMENT_BYTES / 3 * 2])), 13).await;
    }
    let result = timeout(TIMEOUT, client.send(&long_poll_fetch(topic_id, SEGMENT_BYTES), 13)).await;
    let records = result.expect("a response arrives").responses.remove(0).partitions.remove(0).records;
    assert!(records.unwrap().to_bytes().unwrap().len() < SEGMENT_BYTES);
}

#[tokio::test(flavor = "multi_thread")]
async fn pending_fetch_is_dropped_when_the_client_disconnects() {
    let node = TestNode::start("").await;
    let topic_id = create_topic(&node).await;
    let mut client = node.client().await;
    client.stream().write_all(&frame_of(&long_poll_fetch(topic_id, SEGMENT_BYTES), 13)).await.unwrap();
    client.stream().shutdown().await.unwrap();
    let closed =
        timeout(TIMEOUT, client.stream().read(&mut [0])).await.expect("the broker closes the connection");
    assert_eq!(closed.unwrap_or(0), 0);
}

/// The second fetch of the session does not read the idle partition before it waits.
#[tokio::test(flavor = "multi_thread")]
async fn incremental_fetch_wakes_for_a_partition_that_it_does_not_name() {
    let node = TestNode::start("").await;
    let topic_id = create_topic(&node).await;
    let (mut consumer, mut producer) = (node.client().await, node.client().await);
    let full = FetchRequest { session_epoch: 0, max_wait_ms: 0, ..long_poll_fetch(topic_id, 1) };
    let session_id = consumer.send(&full, 13).await.session_id;
    let next =
        FetchRequest { session_id, session_epoch: 1, topics: Vec::new(), ..long_poll_fetch(topic_id, 1) };
    // The response to ApiVersions is sent once the fetch after it waits.
    let frames = [frame_of(&ApiVersionsRequest::default(), 0), frame_of(&next, 13)].concat();
    consumer.stream().write_all(&frames).await.unwrap();
    consumer.receive::<ApiVersionsRequest>(0).await;
    producer.send(&produce_batch((topic_id, 0), 1, batch(b"v")), 13).await;
    let response = timeout(TIMEOUT, consumer.receive::<FetchRequest>(13)).await.expect("the fetch wakes");
    let records = response.responses[0].partitions[0].records.as_ref().unwrap();
    assert_eq!((response.session_id, records.len()), (session_id, batch(b"v").len()));
}

/// A JoinGroup request waits for other members. The response to the request before it is still sent immediately.
#[tokio::test(flavor = "multi_thread")]
async fn response_is_not_delayed_by_a_later_pending_request() {
    let config = "offsets.topic.replication.factor=1\ngroup.initial.rebalance.delay.ms=600000\n";
    let node = TestNode::start(config).await;
    let mut client = node.client().await;
    let group = HeartbeatRequest { group_id: "g".into(), member_id: "nobody".into(), ..Default::default() };
    let has_coordinator = async {
        client.send(&FindCoordinatorRequest { key: "g".into(), ..Default::default() }, 3).await;
        // UNKNOWN_MEMBER_ID shows that the coordinator has loaded its groups.
        while client.send(&group, 4).await.error_code != 25 {
            pause().await;
        }
    };
    timeout(TIMEOUT, has_coordinator).await.expect("the coordinator loads");
    let join = JoinGroupRequest {
        group_id: "g".into(),
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 10_000,
        protocol_type: "consumer".into(),
        protocols: vec![JoinGroupRequestProtocol { name: "range".into(), metadata: Bytes::new() }],
        ..Default::default()
    };
    client.stream().write_all(&[frame_of(&group, 4), frame_of(&join, 3)].concat()).await.unwrap();
    let response = timeout(TIMEOUT, client.receive::<HeartbeatRequest>(4)).await.expect("a response arrives");
    assert_eq!(response.error_code, 25);
}

/// The real network, plus a fake client that sends requests continuously, reads slowly and then stops reading.
#[derive(Debug)]
struct NetworkWithSlowReader(Arc<Mutex<Option<SlowReader>>>);

/// The port that the fake client is connected to.
#[derive(Debug)]
struct SlowReaderPort(Arc<Mutex<Option<SlowReader>>>);

#[derive(Debug)]
struct SlowReader {
    request: Vec<u8>,
    /// The delay before the client reads its next byte, and the number of bytes that it will still read.
    pause: Mutex<(Pin<Box<Sleep>>, u32)>,
    /// Signals the test when the connection is dropped.
    _closed: oneshot::Sender<()>,
}

const IDLE: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_secs(50);

impl Network for NetworkWithSlowReader {
    fn bind<'a>(
        &'a self,
        options: ListenOptions<'a>,
    ) -> Pending<'a, Result<Box<dyn BoundPort>, ListenError>> {
        match options.host {
            "127.0.0.2" => {
                let port: Box<dyn BoundPort> = Box::new(SlowReaderPort(Arc::clone(&self.0)));
                Box::pin(async { Ok(port) })
            }
            _ => Tcp.bind(options),
        }
    }

    fn connect<'a>(&'a self, host: &'a str, port: u16) -> Pending<'a, io::Result<Stream>> {
        Tcp.connect(host, port)
    }
}

impl BoundPort for SlowReaderPort {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(([127, 0, 0, 2], 9).into())
    }

    fn listen(self: Box<Self>) -> Result<Box<dyn Acceptor>, ListenError> {
        Ok(self)
    }
}

impl Acceptor for SlowReaderPort {
    fn accept(&self) -> Pending<'_, io::Result<(Stream, SocketAddr)>> {
        Box::pin(poll_fn(|_| match self.0.lock().unwrap().take() {
            Some(client) => Poll::Ready(Ok((Stream::Pipe(Box::new(client)), ([127, 0, 0, 2], 10).into()))),
            None => Poll::Pending,
        }))
    }
}

impl Pipe for SlowReader {
    fn poll_read_ready(&self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_read(&self, _: &mut Context<'_>, room: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        while room.remaining() >= self.request.len() {
            room.put_slice(&self.request);
        }
        Poll::Ready(Ok(()))
    }

    fn poll_write(&self, cx: &mut Context<'_>, _: &[u8]) -> Poll<io::Result<usize>> {
        let (pause, times) = &mut *self.pause.lock().unwrap();
        if *times == 0 || pause.as_mut().poll(cx).is_pending() {
            return Poll::Pending;
        }
        pause.as_mut().reset(Instant::now() + PAUSE);
        *times -= 1;
        Poll::Ready(Ok(1))
    }
}

/// A slow reader is not idle. A client that has stopped reading is idle, even if responses are waiting to be sent.
#[tokio::test(start_paused = true)]
async fn connection_is_closed_as_idle_when_the_client_stops_reading() {
    let (_closed, closed) = oneshot::channel();
    let client = SlowReader {
        request: frame_of(&ApiVersionsRequest::default(), 0),
        pause: Mutex::new((Box::pin(tokio::time::sleep(PAUSE)), 3)),
        _closed,
    };
    let network = Arc::new(NetworkWithSlowReader(Arc::new(Mutex::new(Some(client)))));
    let began = Instant::now();
    let environment = Environment { network, ..Environment::default() };
    let extra = format!(
        "listeners=PLAINTEXT://127.0.0.2:0,CONTROLLER://127.0.0.1:0\nconnections.max.idle.ms={}\n",
        IDLE.as_millis()
    );
    let _node = TestNode::start_in(environment, &extra).await;
    assert!(timeout(10 * IDLE, closed).await.expect("the broker closes the connection").is_err());
    assert_eq!(began.elapsed().as_secs(), (3 * PAUSE + IDLE).as_secs());
}

/// A client announces a request that needs the whole memory pool for large requests, sends part of it and stalls. Other
/// large requests must not have to wait for its idle timeout.
#[tokio::test(start_paused = true)]
async fn stalled_large_request_is_dropped_when_others_need_its_memory() {
    let node = TestNode::start("socket.request.max.bytes=1000000\nqueued.max.request.bytes=1000000\n").await;
    let mut silent = node.client().await;
    silent.stream().write_all(&1_000_000i32.to_be_bytes()).await.unwrap();
    silent.stream().write_all(&[0; 100_000]).await.unwrap();
    let mut client = node.client().await;
    // Once this response arrives, the broker has also received the start of the stalled request.
    client.send(&ApiVersionsRequest::default(), 0).await;
    let topic = MetadataRequestTopic { name: Some("x".repeat(200).into()), ..Default::default() };
    let large = MetadataRequest { topics: Some(vec![topic; 1_000]), ..Default::default() };
    let result = timeout(TIMEOUT, client.send(&large, 8)).await;
    assert_eq!(result.expect("a response arrives").topics.len(), 1);
    assert_eq!(silent.stream().read(&mut [0]).await.unwrap_or(0), 0, "the stalled connection must be closed");
}

/// The real network, with a notification whenever the node opens a connection.
#[derive(Debug, Default)]
struct NotifyOnConnect(Notify);

impl Network for NotifyOnConnect {
    fn bind<'a>(
        &'a self,
        options: ListenOptions<'a>,
    ) -> Pending<'a, Result<Box<dyn BoundPort>, ListenError>> {
        Tcp.bind(options)
    }

    fn connect<'a>(&'a self, host: &'a str, port: u16) -> Pending<'a, io::Result<Stream>> {
        self.0.notify_one();
        Tcp.connect(host, port)
    }
}

/// A port probe must succeed only once the broker can serve requests. This broker has no controller, so it never
/// starts.
#[tokio::test(flavor = "multi_thread")]
async fn broker_does_not_listen_until_it_can_serve() {
    let [free] = ottla_ports::free_ports().unwrap();
    let network = Arc::new(NotifyOnConnect::default());
    let environment =
        Environment { network: Arc::<NotifyOnConnect>::clone(&network), ..Environment::default() };
    let extra = format!(
        "process.roles=broker\ncontroller.quorum.voters=2@127.0.0.1:9\nlisteners=PLAINTEXT://{free}\n"
    );
    let refused = async {
        network.0.notified().await;
        TcpStream::connect(free).await.map_err(|error| error.kind())
    };
    tokio::select! {
        _ = TestNode::start_in(environment, &extra) => panic!("started without a controller"),
        connected = refused => assert_eq!(connected.err(), Some(io::ErrorKind::ConnectionRefused)),
    }
}
