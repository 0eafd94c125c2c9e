//! The node's HTTP listener: `/metrics`, `/health/*`, and a handler for all other paths that a hosted service may
//! mount.
//!
//! The listener is served from the moment the ports are bound until the node has stopped, so that probes get a response
//! during a long recovery or shutdown.

mod in_sync;
mod port;

use std::future::ready;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use ottla_http::header::{ALLOW, HeaderValue};
use ottla_http::metrics::Page;
use ottla_http::{Handler, Limits, ListenError, Method, Request, Response, StatusCode, text};
use ottla_runtime::loops::run_blocking;
use ottla_tls::ServerTls;
use ottla_transport::{FairPermit, FairSemaphore, Holder};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};
use tracing::info;

use self::in_sync::InSync;
pub use self::port::{ServicePort, ServicePorts};
use crate::config::{HTTP_LISTENER, HttpConfig};
use crate::controller::QuorumStatus;
use crate::findings::{self, Severity};
use crate::metrics::{self, Scrape, Sources};
use crate::roles::MetricsSource;

/// The pages of metrics that are being written or sent. Further scrapes wait.
const PAGES_MAX: usize = 4;
/// The time that a scrape waits for one of those pages to be sent.
const PAGE_TIMEOUT: Duration = Duration::from_secs(10);
/// The time after which a peer that has not read its page is disconnected if another scrape waits.
const PAGE_PROTECTION: Duration = Duration::from_secs(3);
/// The interval at which a node checks whether it is in sync, until it is.
const IN_SYNC_INTERVAL: Duration = Duration::from_millis(200);

const INDEX: &str = "Ottla\n\n/metrics\n/health/live\n/health/ready\n/health/in-sync";

/// A function that writes the series of a hosted service.
type Series = Arc<dyn Fn(&mut Page) + Send + Sync>;

/// The HTTP listener of a node. Dropping it closes the port.
pub struct NodeHttp {
    address: SocketAddr,
    url: String,
    routes: Arc<Routes>,
    serving: JoinHandle<()>,
}

/// The stage of a node between its start and its stop.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    Starting,
    Serving,
    Stopping,
}

struct Routes {
    phase: Mutex<Phase>,
    /// Set once the node has opened its directories.
    sources: OnceLock<Sources>,
    mounted: OnceLock<Handler>,
    series: Mutex<Vec<Series>>,
    in_sync: InSync,
    pages: FairSemaphore,
    usage: ottla_http::Usage,
    connections_max: usize,
}

/// A page of metrics, which counts against [`PAGES_MAX`] until it has been sent.
struct SentPage {
    text: String,
    permit: FairPermit,
}

impl AsRef<[u8]> for SentPage {
    fn as_ref(&self) -> &[u8] {
        self.text.as_bytes()
    }
}

impl NodeHttp {
    /// Opens the port and serves it on `runtime`. Returns `None` after a warning if an optional port cannot be opened.
    pub(crate) async fn start(
        config: &HttpConfig,
        tls: Option<Arc<ServerTls>>,
        connections_max: usize,
        runtime: &Handle,
    ) -> Result<Option<Self>, ListenError> {
        let (limits, loss) = (Limits { connections_max, ..Limits::default() }, "no metrics and no console");
        let Some(listener) = port::bind(config, tls, limits, runtime, (HTTP_LISTENER, loss)).await? else {
            return Ok(None);
        };
        let routes = Arc::new(Routes {
            phase: Mutex::new(Phase::Starting),
            sources: OnceLock::new(),
            mounted: OnceLock::new(),
            series: Mutex::default(),
            in_sync: InSync::default(),
            pages: FairSemaphore::new(PAGES_MAX),
            usage: listener.usage(),
            connections_max,
        });
        let (address, url, shared) = (listener.address(), listener.url(), Arc::clone(&routes));
        let serving =
            runtime.spawn(listener.serve(Handler::new(move |request| shared.clone().respond(request))));
        info!("serving HTTP at {url}");
        Ok(Some(Self { address, url, routes, serving }))
    }

    /// Returns the bound address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the URL of the bound address, without a trailing slash.
    pub fn url(&self) -> &str {
        &self.url
    }

    pub fn is_https(&self) -> bool {
        self.url.starts_with("https:")
    }

    /// Passes all requests but those for metrics and health to `handler`. Only the first call has an effect.
    pub fn mount(&self, handler: Handler) {
        self.routes.mounted.get_or_init(|| handler);
    }

    /// Responds with `message` and the remaining paths in the place of a handler, unless one is mounted.
    pub(crate) fn report_off(&self, message: &str) {
        let page = format!("{message}\n\n{INDEX}");
        self.mount(Handler::new(move |request| {
            let is_index = request.uri().path() == "/";
            ready(text(if is_index { StatusCode::OK } else { StatusCode::NOT_FOUND }, &page))
        }));
    }

    /// Adds the series that `write` writes to every page of metrics. It runs on a blocking thread.
    pub fn add_series(&self, write: impl Fn(&mut Page) + Send + Sync + 'static) {
        self.routes.series.lock().push(Arc::new(write));
    }

    /// Reports the node as started, and watches for the moment at which it is in sync, which a probe could miss.
    pub(crate) fn begin_serving(&self, runtime: &Handle) {
        self.enter(Phase::Serving);
        let routes = Arc::downgrade(&self.routes);
        runtime.spawn(async move {
            while let Some(routes) = routes.upgrade() {
                if *routes.phase.lock() == Phase::Stopping || routes.check_in_sync().await.is_ok() {
                    return;
                }
                drop(routes);
                sleep(IN_SYNC_INTERVAL).await;
            }
        });
    }

    /// Serves the metrics of `sources`, and returns the source of the same page for the private API.
    pub(crate) fn attach(&self, sources: Sources) -> Arc<dyn MetricsSource> {
        self.routes.sources.get_or_init(|| sources);
        self.routes.clone()
    }

    pub(crate) fn enter(&self, phase: Phase) {
        *self.routes.phase.lock() = phase;
    }

    /// Closes the port, and returns when it is free.
    pub(crate) async fn close(mut self) {
        self.serving.abort();
        let _ = (&mut self.serving).await;
    }
}

impl Drop for NodeHttp {
    fn drop(&mut self) {
        self.serving.abort();
    }
}

impl Routes {
    async fn respond(self: Arc<Self>, request: Request) -> Response {
        let path = request.uri().path();
        let is_own = ["/metrics", "/health/live", "/health/ready", "/health/in-sync"].contains(&path);
        if !is_own && let Some(mounted) = self.mounted.get() {
            return mounted.call(request).await;
        }
        match path {
            _ if !is_own && path != "/" => text(StatusCode::NOT_FOUND, INDEX),
            _ if ![Method::GET, Method::HEAD].contains(request.method()) => {
                let mut response = text(StatusCode::METHOD_NOT_ALLOWED, "use GET");
                response.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
                response
            }
            "/metrics" => {
                self.scrape(request.extensions().get().expect("invariant: a request has a holder")).await
            }
            "/health/live" => text(StatusCode::OK, "live"),
            "/health/ready" => match self.check_ready(request.uri().query().unwrap_or_default()).await {
                Ok(()) => text(StatusCode::OK, "ready"),
                Err(reason) => text(StatusCode::SERVICE_UNAVAILABLE, format_args!("not ready: {reason}")),
            },
            "/health/in-sync" => match self.check_in_sync().await {
                Ok(()) => text(StatusCode::OK, "in sync"),
                Err(reason) => text(StatusCode::SERVICE_UNAVAILABLE, format_args!("not in sync: {reason}")),
            },
            _ => text(StatusCode::OK, INDEX),
        }
    }

    async fn quorum_status(&self) -> Option<QuorumStatus> {
        self.sources.get()?.quorum_status().await
    }

    /// Returns why the node cannot serve, if it cannot.
    fn readiness(&self, quorum: Option<&QuorumStatus>) -> Result<(), &'static str> {
        let phase = *self.phase.lock();
        let node = &self.sources.get().ok_or("the node is opening its log directories")?.node;
        let is_broker = node.broker().context.config.roles.broker;
        let image = node.image();
        let obstacle = findings::of_node(node, quorum).into_iter().find_map(|it| match it.severity {
            Severity::NotReady(reason) => Some(reason),
            _ => None,
        });
        Err(match (quorum, image.cluster.broker(node.id())) {
            _ if phase == Phase::Stopping => "the node is stopping",
            (None, _) => "the quorum thread does not respond",
            (Some(quorum), _) if !quorum.has_live_leader => "no active controller is reachable",
            (Some(quorum), _) if !quorum.has_caught_up => "the node is catching up with the metadata log",
            _ if phase == Phase::Starting => "the node is registering and loading its logs",
            _ if !is_broker => return Ok(()),
            (_, None) => "the broker has been unregistered; restart it",
            (_, Some(known)) if known.fenced => "the broker is fenced",
            _ if let Some(reason) = obstacle => reason,
            _ if node.broker().session.has_expired(Instant::now()) => {
                "the controller has accepted no heartbeat for broker.session.timeout.ms"
            }
            _ => return Ok(()),
        })
    }

    /// Returns why the node is not ready. With `in-sync=true` in the query, a broker must also be in its ISRs, and a
    /// voter must have its vote.
    async fn check_ready(&self, query: &str) -> Result<(), String> {
        let quorum = self.quorum_status().await;
        self.readiness(quorum.as_ref())?;
        if !query.split('&').any(|parameter| parameter == "in-sync=true") {
            return Ok(());
        }
        let node = &self.sources.get().expect("invariant: a node that is ready has its sources").node;
        for finding in findings::of_node(node, quorum.as_ref()) {
            if let Severity::NotInSync(reason) = finding.severity {
                return Err(reason.into());
            }
        }
        in_sync::check_now(&node.image(), node.id())
    }

    /// Returns why the node has not been in sync since it started, if it has not.
    async fn check_in_sync(&self) -> Result<(), String> {
        if self.in_sync.is_reached() {
            return Ok(());
        }
        self.readiness(self.quorum_status().await.as_ref())?;
        let node = &self.sources.get().expect("invariant: a node that is ready has its sources").node;
        self.in_sync.check(&node.image(), node.broker().context.config.roles.broker.then(|| node.id()))
    }

    async fn scrape(self: Arc<Self>, holder: &Holder) -> Response {
        let Ok(permit) = timeout(PAGE_TIMEOUT, self.pages.acquire(holder)).await else {
            return text(
                StatusCode::SERVICE_UNAVAILABLE,
                format_args!("{PAGES_MAX} other scrapes are in progress"),
            );
        };
        let render = Arc::clone(&self).renderer().await;
        match run_blocking(move || SentPage { text: render(), permit }).await {
            Ok(page) => {
                page.permit.set_evictable(PAGE_PROTECTION);
                ottla_http::response(StatusCode::OK, metrics::CONTENT_TYPE, Bytes::from_owner(page))
            }
            Err(_) => text(StatusCode::INTERNAL_SERVER_ERROR, "the scrape was interrupted"),
        }
    }

    /// Returns the blocking function that writes the page of metrics.
    async fn renderer(self: Arc<Self>) -> impl FnOnce() -> String {
        let quorum = self.quorum_status().await;
        let scrape = Scrape {
            is_ready: self.readiness(quorum.as_ref()).is_ok(),
            quorum,
            connections: (self.usage.connections(), self.connections_max),
            http: self.usage.clone(),
        };
        let series = self.series.lock().clone();
        let of_services = move |page: &mut Page| series.iter().for_each(|write| write(page));
        move || metrics::render(self.sources.get(), &scrape, of_services)
    }
}

impl MetricsSource for Routes {
    fn page(self: Arc<Self>) -> Pin<Box<dyn Future<Output = String> + Send>> {
        Box::pin(async move { run_blocking(self.renderer().await).await.unwrap_or_default() })
    }
}
