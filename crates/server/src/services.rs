//! Hosted services: programs that a broker starts and stops, and that reach the cluster only as clients.
//!
//! Services start when the node serves clients, and stop while it still does. Their code is outside this crate; the
//! binary or a test passes them in the node's environment.

pub(crate) mod access;
mod cluster;

use std::fmt;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use ottla_runtime::watch;
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tracing::{info, warn};

pub(crate) use self::access::as_opened;
pub use self::access::{ClientAccess, ListenerChoice, Logins, NodeAccess, advertised_host};
pub use self::cluster::ClusterWatch;
use crate::broker::context::notices::{Notices, Subject};
use crate::config::ServerConfig;
use crate::http::{NodeHttp, ServicePorts};
use crate::security::Security;

/// The time that services have to finish after the stop signal. They are cancelled then.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

type Task = Pin<Box<dyn Future<Output = ()> + Send>>;
type Start = dyn Fn(ServiceContext<'_>) -> Result<Task, String> + Send + Sync;

/// A service that a broker runs each time it starts.
#[derive(Clone)]
pub struct Service {
    name: &'static str,
    listener: ListenerChoice,
    port: Option<HttpPort>,
    start: Arc<Start>,
}

/// The port on which a service is served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HttpPort {
    /// The paths of `http.listener` besides metrics and health checks.
    Node,
    Registry,
    Proxy,
}

/// The arguments with which a service starts.
#[non_exhaustive]
pub struct ServiceContext<'a> {
    /// The client access for the service's users. It includes no credentials of the node. Its listener may be closed;
    /// the service's own work does not depend on that listener.
    pub client: ClientAccess,
    /// Where those users log in.
    pub logins: Logins,
    /// The way to the cluster with the inter-broker credentials, for the service's own work.
    pub node_client: NodeAccess,
    /// The dynamic configs, and whether this is the one broker for work that a cluster needs once.
    pub cluster: ClusterWatch,
    /// Signals that the service must finish.
    pub stop: StopSignal,
    /// The node's configs, which include the service's own.
    pub config: &'a ServerConfig,
    /// The node's HTTP listener, if it has one. Its mounted handler and series are served until the node stops.
    pub http: Option<&'a NodeHttp>,
    /// The ports of the services that have their own.
    pub ports: &'a ServicePorts,
}

/// The parts of a node that its services use.
pub(crate) struct Host<'a> {
    pub config: &'a ServerConfig,
    /// The same with the broker's listeners as it has [opened](as_opened) them.
    pub opened: &'a ServerConfig,
    /// The addresses of the Kafka listeners.
    pub bound: &'a [(String, SocketAddr)],
    pub http: Option<&'a NodeHttp>,
    pub ports: &'a ServicePorts,
    pub security: &'a Security,
    pub cluster: &'a ClusterWatch,
    pub notices: &'a Notices,
}

impl Host<'_> {
    fn is_open(&self, port: HttpPort) -> bool {
        match port {
            HttpPort::Node => self.http.is_some(),
            HttpPort::Registry => self.ports.registry.is_some(),
            HttpPort::Proxy => self.ports.proxy.is_some(),
        }
    }

    /// Makes a port say that its service is off. It omits the reason, because its callers have not logged in.
    fn report_off(&self, port: HttpPort, name: &str) {
        let message = format!("The {name} is off. The node's log has the cause");
        match port {
            HttpPort::Node => self.http.iter().for_each(|http| http.report_off(&message)),
            HttpPort::Registry => self.ports.registry.iter().for_each(|port| port.report_off(&message)),
            HttpPort::Proxy => self.ports.proxy.iter().for_each(|port| port.report_off(&message)),
        }
    }
}

/// The signal that a service's node is about to stop.
pub struct StopSignal(watch::Receiver<bool>);

impl StopSignal {
    /// Waits for the signal.
    pub async fn received(mut self) {
        // An error means that the node was dropped.
        let _ = self.0.wait_for(|is_stopping| *is_stopping).await;
    }
}

impl Service {
    /// Returns a service whose `start` returns its task, or why it cannot run. The node logs that reason and continues
    /// without the service. Neither `start` nor the task may block.
    pub fn new<F: Future<Output = ()> + Send + 'static>(
        name: &'static str,
        start: impl Fn(ServiceContext<'_>) -> Result<F, String> + Send + Sync + 'static,
    ) -> Self {
        let start: Arc<Start> = Arc::new(move |context| Ok(Box::pin(start(context)?)));
        Self { name, listener: ListenerChoice::MostProtected, port: None, start }
    }

    /// Sets the listener that the service connects to. The default is the most protected one.
    pub fn with_listener(self, listener: ListenerChoice) -> Self {
        Self { listener, ..self }
    }

    /// Sets the port that reports the service as off if it cannot start.
    pub fn with_port(self, port: HttpPort) -> Self {
        Self { port: Some(port), ..self }
    }
}

impl fmt::Debug for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

/// The services of a node. Dropping this cancels them.
pub(crate) struct RunningServices {
    is_stopping: watch::Sender<bool>,
    tasks: JoinSet<()>,
}

impl RunningServices {
    /// Starts the services on `runtime`, if the node is a broker.
    pub fn start(services: &[Service], host: &Host<'_>, runtime: &Handle) -> Self {
        let &Host { config, opened, bound, http, ports, security, cluster, notices } = host;
        let ((is_stopping, stop), mut tasks) = (watch::channel(false), JoinSet::new());
        for Service { name, listener, port, start } in services.iter().filter(|_| config.roles.broker) {
            let (client, stop) = (ClientAccess::new(opened, bound, listener), StopSignal(stop.clone()));
            let mut logins = Logins::new(opened, bound, listener, &security.token_rules());
            logins.listeners.iter_mut().for_each(|(_, at)| at.trust = security.trust_of(&at.endpoint));
            if port.is_some_and(|port| host.is_open(port)) {
                let chosen =
                    logins.listeners.iter().map(|(it, at)| format!("{it} at {}", at.endpoint.listener));
                if !logins.listeners.is_empty() {
                    info!("the callers of the {name} log in with {}", Vec::from_iter(chosen).join(", "));
                }
                if let Some(cause) = &logins.refusal {
                    let message = format!(
                        "the HTTP services of broker {} refuse tokens, because {cause}",
                        config.node_id
                    );
                    warn!("{message}");
                    notices.set(Subject::Tokens, message);
                }
            }
            let started = client.and_then(|client| {
                let node_client = NodeAccess::new(config, bound, security.to_brokers().security())?;
                start(ServiceContext {
                    client: ClientAccess { trust: security.trust_of(&client.endpoint), ..client },
                    logins,
                    node_client,
                    cluster: cluster.clone(),
                    stop,
                    config,
                    http,
                    ports,
                })
            });
            match started {
                Ok(task) => drop(tasks.spawn_on(task, runtime)),
                Err(reason) => {
                    warn!("the {name} is off: {reason}");
                    port.iter().for_each(|port| host.report_off(*port, name));
                }
            }
        }
        Self { is_stopping, tasks }
    }

    /// Sends the stop signal, and waits for the services to finish.
    pub async fn stop(mut self) {
        self.is_stopping.send_replace(true);
        if timeout(STOP_TIMEOUT, async { while self.tasks.join_next().await.is_some() {} }).await.is_err() {
            warn!(count = self.tasks.len(), "cancelling hosted services that did not stop in time");
        }
    }
}
