//! Dynamic listeners and per-listener configs on a running node.

use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ottla_poll::pause;
use ottla_protocol::api::api_versions::ApiVersionsRequest;
use ottla_protocol::api::metadata::MetadataRequest;
use ottla_server::environment::Environment;
use ottla_transport::{BoundPort, ListenError, ListenOptions, Network, Pending, Stream, Tcp};
use tokio::io::AsyncReadExt;
use tokio::time::{Instant, timeout};

use crate::configs::{BROKER, alter, set};
use crate::node::{Client, TestNode};
use crate::requests::resource;

/// A generous timeout that only a hang reaches.
const TIMEOUT: Duration = Duration::from_secs(30);
const OF_FILE: &str = "PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0";
const ADVERTISED: &str = "advertised.listeners=PLAINTEXT://127.0.0.1:0\n";

/// The real network, which records the address and the buffer sizes of each port that is bound.
#[derive(Debug, Default)]
struct Recording(Mutex<Vec<(SocketAddr, [Option<usize>; 2])>>);

impl Network for Recording {
    fn bind<'a>(
        &'a self,
        options: ListenOptions<'a>,
    ) -> Pending<'a, Result<Box<dyn BoundPort>, ListenError>> {
        Box::pin(async move {
            let port = Tcp.bind(options).await?;
            let sizes = [options.send_buffer_bytes, options.receive_buffer_bytes];
            self.0.lock().unwrap().push((port.local_addr().unwrap(), sizes));
            Ok(port)
        })
    }

    fn connect<'a>(&'a self, host: &'a str, port: u16) -> Pending<'a, std::io::Result<Stream>> {
        Tcp.connect(host, port)
    }
}

impl Recording {
    async fn start(extra: &str) -> (TestNode, Arc<Self>) {
        let network = Arc::new(Self::default());
        let environment = Environment { network: Arc::<Self>::clone(&network), ..Environment::default() };
        (TestNode::start_in(environment, extra).await, network)
    }

    /// Waits until the port with this index listens, and connects to it.
    async fn client(&self, index: usize) -> (SocketAddr, Client) {
        let connect = async {
            loop {
                let bound = self.0.lock().unwrap().get(index).map(|(address, _)| *address);
                if let Some(address) = bound
                    && let Ok(client) = Client::connect(address).await
                {
                    return (address, client);
                }
                pause().await;
            }
        };
        timeout(TIMEOUT, connect).await.expect("the listener opens")
    }
}

/// Sets the dynamic listeners of broker 1 to `listeners`, with the protocol map of the file's listeners plus `map`.
async fn set_listeners(client: &mut Client, listeners: &str, map: &str) -> (i16, String) {
    let map = format!("CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,{map}");
    let changes = [("listeners", 0, Some(listeners)), ("listener.security.protocol.map", 0, Some(&*map))];
    alter(client, vec![resource(BROKER, "1", &changes)]).await.remove(0)
}

/// Returns the ports of the brokers in a Metadata response on a listener.
async fn advertised_ports(client: &mut Client) -> Vec<i32> {
    client.send(&MetadataRequest::default(), 8).await.brokers.iter().map(|broker| broker.port).collect()
}

async fn is_closed(client: &mut Client) -> bool {
    let read = timeout(TIMEOUT, client.stream().read(&mut [0])).await;
    matches!(read, Ok(Ok(0) | Err(_)))
}

fn names(node: &TestNode) -> Vec<&str> {
    node.running.addresses.iter().map(|(name, _)| name.as_str()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn added_listener_opens_at_once_and_is_advertised_after_a_restart() {
    let (node, network) = Recording::start("").await;
    let listeners = format!("{OF_FILE},EXTRA://127.0.0.1:0");
    assert_eq!(set_listeners(&mut node.client().await, &listeners, "EXTRA:PLAINTEXT").await.0, 0);
    assert_eq!(advertised_ports(&mut network.client(2).await.1).await, [0; 0]);

    let node = node.restart(|| ()).await;
    assert_eq!(names(&node), ["PLAINTEXT", "CONTROLLER", "EXTRA"]);
    let port = node.running.addresses[2].1.port();
    assert_eq!(advertised_ports(&mut node.client_of("EXTRA").await).await, [i32::from(port)]);
    let rejected = set_listeners(&mut node.client().await, OF_FILE, "").await;
    assert_eq!(rejected, (42, "listener EXTRA cannot be removed, because the broker advertises it".into()));
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_listener_closes_its_connections_and_frees_its_port() {
    let (node, network) = Recording::start(ADVERTISED).await;
    let mut admin = node.client().await;
    let listeners = format!("{OF_FILE},OLD://127.0.0.1:0");
    assert_eq!(set_listeners(&mut admin, &listeners, "OLD:PLAINTEXT").await.0, 0);
    let (address, mut old) = network.client(2).await;
    old.send(&ApiVersionsRequest::default(), 0).await;

    assert_eq!(set_listeners(&mut admin, &format!("{OF_FILE},NEW://{address}"), "NEW:PLAINTEXT").await.0, 0);
    assert!(is_closed(&mut old).await);
    let (same, mut new) = network.client(3).await;
    assert_eq!((same, new.send(&ApiVersionsRequest::default(), 0).await.error_code), (address, 0));
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unusable_listener_stays_closed_and_stops_nothing() {
    let (node, network) = Recording::start("").await;
    let secured = format!("{OF_FILE},TLS://127.0.0.1:0");
    let (code, message) = set_listeners(&mut node.client().await, &secured, "TLS:SSL").await;
    assert!(code == 42 && message.starts_with("listener TLS: ssl.keystore.location"), "{message}");

    // A controller stores any value, like a cluster that ran Apache Kafka before.
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let listeners = format!(
        "{secured},SASL://127.0.0.1:0,UNMAPPED://127.0.0.1:0,BUSY://{},FINE://127.0.0.1:0",
        taken.local_addr().unwrap()
    );
    let map = "TLS:SSL,SASL:SASL_PLAINTEXT,BUSY:PLAINTEXT,FINE:PLAINTEXT";
    assert_eq!(set_listeners(&mut node.client_of("CONTROLLER").await, &listeners, map).await.0, 0);
    network.client(2).await;
    assert_eq!(set(&mut node.client().await, BROKER, "1", "log.retention.ms", "5").await.0, 0);
    assert_eq!(network.0.lock().unwrap().len(), 3);

    let node = node.restart(|| ()).await;
    assert_eq!(names(&node), ["PLAINTEXT", "CONTROLLER", "FINE"]);
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn advertised_listener_of_the_file_stays_open_unless_the_metadata_secures_it() {
    let file = format!(
        "listeners={OF_FILE},OUTSIDE://127.0.0.1:0\n\
         listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,OUTSIDE:PLAINTEXT\n"
    );
    let node = TestNode::start(&file).await;
    let mut controller = node.client_of("CONTROLLER").await;
    let listeners = "CONTROLLER://127.0.0.1:0,OUTSIDE://127.0.0.1:0";
    assert_eq!(set_listeners(&mut controller, listeners, "OUTSIDE:SASL_SSL").await.0, 0);
    let node = node.restart(|| ()).await;
    assert_eq!(names(&node), ["PLAINTEXT", "CONTROLLER"]);
    assert_eq!(advertised_ports(&mut node.client().await).await.len(), 1);
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn limit_of_a_listener_comes_from_the_file_and_from_dynamic_configs() {
    const NAME: &str = "listener.name.plaintext.max.connections";
    let node = TestNode::start(&format!("{NAME}=1\n")).await;
    let mut first = node.client().await;
    first.send(&ApiVersionsRequest::default(), 0).await;
    assert!(is_closed(&mut node.client().await).await);
    assert_eq!(set(&mut first, BROKER, "", NAME, "2").await.0, 0);
    let mut second = node.client().await;
    second.send(&ApiVersionsRequest::default(), 0).await;
    assert!(is_closed(&mut node.client().await).await);
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_that_is_only_a_controller_follows_dynamic_limits() {
    let node = TestNode::start("process.roles=controller\nlisteners=CONTROLLER://127.0.0.1:0\n").await;
    let mut first = node.client_of("CONTROLLER").await;
    let is_active = async {
        while set(&mut first, BROKER, "", "max.connections.per.ip", "1").await.0 != 0 {
            pause().await;
        }
    };
    timeout(TIMEOUT, is_active).await.expect("the controller becomes active");
    assert!(is_closed(&mut node.client_of("CONTROLLER").await).await);
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_beyond_the_rate_of_a_listener_wait() {
    let node = TestNode::start("listener.name.plaintext.max.connection.creation.rate=1\n").await;
    let began = Instant::now();
    for _ in 0..2 {
        node.client().await.send(&ApiVersionsRequest::default(), 0).await;
    }
    assert!(began.elapsed() >= Duration::from_secs(1));
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn socket_buffer_size_is_applied_unless_it_is_kafkas_default() {
    let (node, network) =
        Recording::start("socket.send.buffer.bytes=8192\nsocket.receive.buffer.bytes=102400\n").await;
    assert_eq!(network.0.lock().unwrap()[0].1, [Some(8192), None]);
    node.running.stop().await;
}
