//! The page of metrics, with the names that the common dashboards for Apache Kafka read.
//!
//! A scrape sums the node's [counters](crate::counters) and reads every gauge from its owner, so nothing is kept up to
//! date in between, and the series of a deleted topic or group disappear with it. It runs on a thread of its own and
//! holds one coordinator's lock at a time. `docs/operations/monitoring.md` lists the series.

mod certificates;
mod delivery;
pub(crate) mod groups;
mod journal;
mod limits;
mod mirrors;
mod partitions;
mod quorum;
pub(crate) mod recent;
mod remote_replication;
mod requests;
mod scrub;
mod telemetry;
mod tiering;
mod transactions;

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use ottla_commit_log::LogContext;
pub use ottla_http::metrics::CONTENT_TYPE;
use ottla_http::metrics::{Labels, Page, process};
use ottla_runtime::loops::run_blocking;
use tokio::time::timeout;

use self::limits::{Limits, WhenFull};
use self::recent::Recent;
use self::requests::ThreadMetrics;
use crate::broker::peers::PeerClient;
use crate::controller::QuorumStatus;
use crate::net::Network;
use crate::quorum::peers::PeerTraffic;
use crate::roles::{MetricsSource, Node};

/// The time for the quorum thread to report its state.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(2);

/// The parts of a node that a scrape reads.
pub struct Sources {
    pub node: Arc<Node>,
    network: Arc<Network>,
    logs: LogContext,
    peers: Arc<PeerTraffic>,
    threads: ThreadMetrics,
    quorum_rates: Recent<4>,
    /// Requests the high watermarks for the lag of groups.
    leaders: PeerClient,
}

/// The state that the HTTP listener contributes to a scrape.
pub struct Scrape {
    pub is_ready: bool,
    /// `None` if the quorum thread has not started or does not respond.
    pub quorum: Option<QuorumStatus>,
    pub connections: (usize, usize),
    pub http: ottla_http::Usage,
}

impl Sources {
    pub fn new(node: &Arc<Node>, network: &Arc<Network>, logs: LogContext, peers: Arc<PeerTraffic>) -> Self {
        Self {
            node: Arc::clone(node),
            network: Arc::clone(network),
            logs,
            peers,
            threads: ThreadMetrics::new(node.broker().context.network_threads.threads.clone()),
            quorum_rates: Recent::new([0.0; 4]),
            leaders: PeerClient::for_purpose(&node.broker().context, node.security().to_brokers(), "metrics"),
        }
    }

    /// Returns `None` if the quorum thread does not respond.
    pub async fn quorum_status(&self) -> Option<QuorumStatus> {
        timeout(QUORUM_TIMEOUT, self.node.controller().quorum_status()).await.ok()?.ok()
    }

    fn write(&self, page: &mut Page, limits: &mut Limits, status: Option<&QuorumStatus>) {
        let (broker, image) = (self.node.broker(), self.node.metadata().image());
        let (roles, listeners) = (broker.context.config.roles, self.network.listeners());
        let counters = broker.context.counters.as_ref();
        self.threads.write(page);
        if let Some(counters) = counters {
            requests::write_requests(page, counters);
            requests::write_throttling(page, counters);
        }
        requests::write_listeners(page, &listeners);
        certificates::write(page, self.node.security());
        let mut provided =
            page.gauge("ottla_config_provided", "1 if a config's value is from a config provider.");
        broker
            .context
            .config
            .references
            .keys()
            .for_each(|name| provided.sample(&Labels::of("config", &**name), 1));
        limits.add_network(
            &self.network,
            &listeners,
            self.node.broker().context.network_threads.pool_usage(),
        );
        limits.add_node(&self.node, &self.logs);
        if let Some(status) = status {
            quorum::write_quorum(page, status, &self.quorum_rates);
        }
        quorum::write_channel(page, &self.peers);
        if roles.controller {
            quorum::write_controller(page, &image, self.node.controller().active_epoch().is_some(), status);
        }
        scrub::write(page, broker, self.logs.files.findings());
        if !roles.broker {
            return;
        }
        limits.add_broker(broker);
        page.gauge(
            "ottla_fast_failover_available",
            "1 if a controller would detect this broker's exit at once.",
        )
        .value(broker.context.controller.is_watched());
        telemetry::write(page, limits, self.node.telemetry());
        let is_current = !broker.session.has_expired(tokio::time::Instant::now());
        partitions::write_log_dirs(page, broker);
        journal::write(page, limits, broker);
        if let Some(counters) = counters {
            partitions::write_traffic(page, counters, &image);
        }
        partitions::write(page, broker, &image, is_current);
        if let Some(tiering) = &broker.tiering {
            tiering::write(page, limits, tiering, is_current);
        }
        remote_replication::write(page, limits, broker);
        let summaries: Vec<_> = broker.transactions.coordinators.inspect(|it| it.summary()).collect();
        transactions::write(page, &summaries);
        limits.add_fullest("transactional_id_bytes", summaries.iter().map(|(_, it)| it.memory_usage));
        limits.add_fullest("transaction_queue", summaries.iter().map(|(_, it)| it.queue_usage));
        if is_current {
            mirrors::write(page, &broker.mirrors);
            delivery::write(page, broker);
            groups::write(page, broker, &image, &self.leaders);
        }
    }
}

/// The page of a node without an HTTP listener, which does not count requests and traffic for the metrics.
impl MetricsSource for Sources {
    fn page(self: Arc<Self>) -> Pin<Box<dyn Future<Output = String> + Send>> {
        Box::pin(async move {
            let status = self.quorum_status().await;
            let render = move || {
                let (mut page, mut limits) = (Page::default(), Limits::default());
                process::write(&mut page);
                self.write(&mut page, &mut limits, status.as_ref());
                limits.write(&mut page);
                page.finish()
            };
            run_blocking(render).await.unwrap_or_default()
        })
    }
}

/// Returns the page. `sources` is `None` while the node opens its directories. Blocks, and must be called on a blocking
/// thread of a runtime.
pub fn render(sources: Option<&Sources>, scrape: &Scrape, of_services: impl FnOnce(&mut Page)) -> String {
    let (mut page, mut limits) = (Page::default(), Limits::default());
    page.gauge("ottla_ready", "1 if /health/ready reports that the node can serve.").value(scrape.is_ready);
    process::write(&mut page);
    if let Some(sources) = sources {
        sources.write(&mut page, &mut limits, scrape.quorum.as_ref());
    }
    limits.add("http_connections", WhenFull::Reject, scrape.connections);
    limits.add("http_body_bytes", WhenFull::Wait, scrape.http.bodies());
    limits.write(&mut page);
    of_services(&mut page);
    page.finish()
}
