//! The two ports of Strimzi's Kafka Agent: the probes on loopback, and the broker's state for the operator.
//!
//! They have their own thread, so that they respond while the node reads its Secrets or recovers its logs.

use std::future::ready;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use ottla_http::{Handler, HttpListener, Limits, Response, StatusCode, response, text};
use ottla_server::environment::{NodeState, NodeStatus};
use ottla_tls::ServerTls;
use serde_json::{Value, json};
use tokio::runtime::Runtime;
use tracing::info;

pub const LIVE: &str = "/v1/live";
pub const READY: &str = "/v1/ready";
const BROKER_STATE: &str = "/v1/broker-state";

const CONNECTIONS_MAX: usize = 16;
/// The time that a probe waits, unless the kubelet ends it earlier.
const PROBE_TIMEOUT: Duration = Duration::from_secs(30);

/// The open ports. Dropping this closes them.
pub struct Agent {
    runtime: Runtime,
    status: Arc<NodeStatus>,
}

impl Agent {
    /// Serves the probes.
    pub fn start(port: u16, status: &Arc<NodeStatus>) -> Result<Self> {
        let agent =
            Self { runtime: crate::server::start_runtime("ottla-agent", 1)?, status: Arc::clone(status) };
        agent.serve("127.0.0.1", port, None)?;
        Ok(agent)
    }

    /// Serves the state on all addresses. `tls` must require a client certificate.
    pub fn serve_state(&self, port: u16, tls: ServerTls) -> Result<()> {
        info!("serving the broker's state at {}", self.serve("", port, Some(tls))?);
        Ok(())
    }

    /// Runs a task on the agent's thread.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.runtime.spawn(task);
    }

    /// Opens a port, and returns its URL.
    fn serve(&self, host: &str, port: u16, tls: Option<ServerTls>) -> Result<String> {
        let limits = Limits { connections_max: CONNECTIONS_MAX, body_bytes_max: 0, ..Limits::default() };
        let listener =
            self.runtime.block_on(HttpListener::bind_with(host, port, tls.map(Arc::new), limits))?;
        let (url, status) = (listener.url(), Arc::clone(&self.status));
        self.spawn(listener.serve(Handler::new(move |it| ready(respond(it.uri().path(), status.state())))));
        Ok(url)
    }
}

fn respond(path: &str, state: NodeState) -> Response {
    let not_ready =
        |reason| text(StatusCode::SERVICE_UNAVAILABLE, format_args!("not ready: the node is {reason}"));
    match (path.trim_end_matches('/'), state) {
        (LIVE, _) | (READY, NodeState::Running) => response(StatusCode::NO_CONTENT, "text/plain", "".into()),
        (READY, NodeState::Starting) => not_ready("starting, or waiting for the controllers"),
        (READY, NodeState::Recovery { .. }) => not_ready("loading its logs"),
        (READY, NodeState::ShuttingDown) => not_ready("stopping"),
        (BROKER_STATE, _) => {
            response(StatusCode::OK, "application/json", broker_state(state).to_string().into())
        }
        _ => text(StatusCode::NOT_FOUND, "not found"),
    }
}

/// Returns the state with the codes of Apache Kafka's `BrokerState`.
fn broker_state(state: NodeState) -> Value {
    match state {
        NodeState::Starting => json!({"brokerState": 1}),
        NodeState::Recovery { remaining_logs, remaining_segments } => json!({
            "brokerState": 2,
            "recoveryState": {
                "remainingLogsToRecover": remaining_logs,
                "remainingSegmentsToRecover": remaining_segments,
            },
        }),
        NodeState::Running => json!({"brokerState": 3}),
        NodeState::ShuttingDown => json!({"brokerState": 7}),
    }
}

/// Sends a probe to the node of this pod, and returns why it fails.
pub fn probe(port: u16, path: &str) -> Result<(), String> {
    let exchange = || -> io::Result<String> {
        let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
        stream.set_read_timeout(Some(PROBE_TIMEOUT))?;
        stream.write_all(
            format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n").as_bytes(),
        )?;
        io::read_to_string(stream.take(4096))
    };
    match exchange().map_err(|error| format!("no node responds on port {port}: {error}"))? {
        response if response.starts_with("HTTP/1.1 204 ") => Ok(()),
        response => Err(response.lines().last().unwrap_or("the node has closed the connection").to_owned()),
    }
}
