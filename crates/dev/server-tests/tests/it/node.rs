//! Test fixtures: an in-process combined node on temporary directories and free ports, and a client that sends raw
//! requests.

use bytes::Bytes;
use futures_util::FutureExt;
use ottla_model::Millis;
use ottla_protocol::{Request, Segment, decode_response, encode_request};
use ottla_runtime::random;
use ottla_server::config::{Properties, ServerConfig};
use ottla_server::controller::ControllerHandle;
use ottla_server::environment::Environment;
use ottla_server::node::RunningNode;
use ottla_server::storage::{self, FormatOptions, Quorum};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// A long session timeout, because the fake brokers that tests register send no periodic heartbeats.
const LONG_SESSION: &str = "broker.session.timeout.ms=600000\n";

pub struct TestNode {
    pub running: RunningNode,
    dir: TempDir,
    config: String,
    _quorum: QuorumGuard,
}

/// Stops a node's quorum thread when it is dropped. The thread outlives a test's runtime, and would keep the node's
/// files open until the process runs out of descriptors.
pub struct QuorumGuard(ControllerHandle);

impl QuorumGuard {
    pub fn of(running: &RunningNode) -> Self {
        Self(running.node.controller().clone())
    }
}

impl Drop for QuorumGuard {
    fn drop(&mut self) {
        // The first poll sends the request.
        self.0.stop().now_or_never();
    }
}

fn config_of(text: &str) -> ServerConfig {
    // References to config providers are resolved when a file is loaded.
    if text.contains("${") {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, text).unwrap();
        return ottla_server::config::load(Some(file.path()), &[]).unwrap().0;
    }
    ServerConfig::from_properties(&Properties::parse("test", text).unwrap()).unwrap().0
}

impl TestNode {
    /// Starts node 1 with the additional configs in `extra`.
    pub async fn start(extra: &str) -> Self {
        Self::start_with(Environment::default(), FormatOptions::default(), extra).await
    }

    /// Starts a node whose storage is formatted for the Apache Kafka version `release`.
    pub async fn of_release(release: &str, extra: &str) -> Self {
        let options = FormatOptions { release_version: Some(release.to_owned()), ..FormatOptions::default() };
        Self::start_with(Environment::default(), options, extra).await
    }

    pub async fn start_in(environment: Environment, extra: &str) -> Self {
        Self::start_with(environment, FormatOptions::default(), extra).await
    }

    /// Starts a node that is formatted with `options`, apart from their cluster id and quorum.
    pub async fn start_with(environment: Environment, options: FormatOptions, extra: &str) -> Self {
        let dir = TempDir::new().unwrap();
        let text = format!(
            "node.id=1\nprocess.roles=broker,controller\n\
             listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0\n\
             controller.listener.names=CONTROLLER\ncontroller.quorum.bootstrap.servers=127.0.0.1:9093\n\
             log.dirs={}\n{LONG_SESSION}{extra}",
            dir.path().join("data").display()
        );
        let config = config_of(&text);
        let is_voter = config.quorum.voters.is_empty();
        let options = FormatOptions {
            cluster_id: random::uuid().to_string(),
            quorum: if is_voter { Quorum::Standalone } else { Quorum::Configured },
            ..options
        };
        storage::format(&*environment.disk, &config, &options, Millis(1_795_364_503_039), random::uuid)
            .unwrap();
        let running = RunningNode::start_in(environment, config).await.unwrap();
        Self { _quorum: QuorumGuard::of(&running), running, dir, config: text }
    }

    /// Restarts the node and calls `while_stopped` in between, when its directories are not in use.
    pub async fn restart(self, while_stopped: impl FnOnce()) -> Self {
        self.restart_in(Environment::default(), while_stopped).await
    }

    pub async fn restart_in(self, environment: Environment, while_stopped: impl FnOnce()) -> Self {
        self.running.stop().await;
        drop(self._quorum);
        while_stopped();
        let running = RunningNode::start_in(environment, config_of(&self.config)).await.unwrap();
        Self { _quorum: QuorumGuard::of(&running), running, ..self }
    }

    /// Restarts the node with the additional configs in `extra`.
    pub async fn restart_with(self, extra: &str) -> Self {
        self.restart_with_in(Environment::default(), extra).await
    }

    pub async fn restart_with_in(mut self, environment: Environment, extra: &str) -> Self {
        self.config = format!("{}\n{extra}", self.config);
        self.restart_in(environment, || ()).await
    }

    /// Returns the path of the log directory.
    pub fn data_dir(&self) -> std::path::PathBuf {
        self.dir.path().join("data")
    }

    /// Returns the names of the entries in the log directory.
    pub fn data(&self) -> Vec<String> {
        let entries = std::fs::read_dir(self.dir.path().join("data")).unwrap();
        entries.map(|entry| entry.unwrap().file_name().to_string_lossy().into_owned()).collect()
    }

    pub async fn client(&self) -> Client {
        self.client_of("PLAINTEXT").await
    }

    pub async fn client_of(&self, listener: &str) -> Client {
        let addresses = &self.running.addresses;
        let (_, address) = addresses.iter().find(|(name, _)| name == listener).unwrap();
        Client(TcpStream::connect(address).await.unwrap())
    }
}

/// One connection.
pub struct Client(pub TcpStream);

impl Client {
    pub async fn connect(address: std::net::SocketAddr) -> std::io::Result<Self> {
        TcpStream::connect(address).await.map(Self)
    }

    pub fn stream(&mut self) -> &mut TcpStream {
        &mut self.0
    }

    pub async fn send<R: Request>(&mut self, request: &R, version: i16) -> R::Response {
        self.0.write_all(&frame_of(request, version)).await.unwrap();
        self.receive::<R>(version).await
    }

    /// Reads the next response.
    pub async fn receive<R: Request>(&mut self, version: i16) -> R::Response {
        let size = self.0.read_i32().await.unwrap();
        let mut frame = vec![0; size as usize];
        self.0.read_exact(&mut frame).await.unwrap();
        let (correlation_id, response) = decode_response::<R>(Bytes::from(frame), version).unwrap();
        assert_eq!(correlation_id, 7);
        response
    }
}

/// Encodes a request as a complete frame.
pub fn frame_of<R: Request>(request: &R, version: i16) -> Vec<u8> {
    let segments = encode_request(request, version, 7, Some("test".into())).unwrap();
    let bytes = segments.into_iter().map(|segment| match segment {
        Segment::Bytes(bytes) => bytes,
        Segment::External { .. } => panic!("unexpected file segment in a request"),
    });
    bytes.collect::<Vec<_>>().concat()
}
