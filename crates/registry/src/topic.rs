//! The registry's topic: one instance's copy of its state, and the way to append to it.
//!
//! One task reads the topic, in rounds that each end at the high watermark. All callers that wait for the newest state
//! share the next round, so their number does not change the load on the cluster.

mod reader;
mod writer;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ottla_client::{Admin, ClientConfig};
use ottla_schemas::store::{Catalog, Level};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use self::reader::{Barrier, Reader, Watched};
use self::writer::Writer;
use crate::call::Offload;
use crate::error::{ApiError, UNAVAILABLE};

/// The time between two rounds that no caller has requested.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The least time between two rounds.
const ROUND_SPACING: Duration = Duration::from_millis(1);
/// The least time between a failed round and the next.
const FAILURE_BACKOFF: Duration = Duration::from_millis(100);

/// The client configs that differ from the defaults, unless the operator has set them.
const DEFAULTS: [(&str, &str); 5] = [
    ("client.id", "ottla-registry"),
    ("default.api.timeout.ms", "10000"),
    ("request.timeout.ms", "5000"),
    ("retry.backoff.ms", "20"),
    ("retry.backoff.max.ms", "200"),
];

/// Where a registry stores its schemas.
#[derive(Clone, Debug)]
pub struct TopicConfig {
    /// The way to the cluster, with the credentials for the topic.
    pub client: ClientConfig,
    /// The name of the topic, which is also the transactional id of its writers.
    pub name: String,
    /// The compatibility level until one is set through the API.
    pub level: Level,
    /// The size of the largest schema that can be registered.
    pub schema_bytes_max: usize,
    /// The replicas of a new topic. `None` takes a broker's `offsets.topic.replication.factor`.
    pub replication_factor: Option<i16>,
}

/// The registry's topic. Clones share their state. Nothing is read unless [`Self::run`] is being polled.
#[derive(Clone)]
pub struct SchemaTopic(Arc<Shared>);

struct Shared {
    config: TopicConfig,
    admin: OnceLock<Admin>,
    /// The number of catch-ups that callers have requested.
    requested: AtomicU64,
    demand: Notify,
    progress: watch::Sender<Progress>,
    watched: Arc<Mutex<Watched>>,
    /// Held for a whole change, so that an instance does not compete with itself.
    writer: tokio::sync::Mutex<Writer>,
    deciding: Offload,
}

/// The result of the rounds so far.
#[derive(Clone, Default)]
struct Progress {
    /// The state after the last round that succeeded.
    view: Option<View>,
    /// The catch-ups that had been requested when the last round began.
    served: u64,
    failure: Option<ApiError>,
}

/// The topic up to some high watermark.
#[derive(Clone)]
struct View {
    /// It stays the same allocation while only barriers are appended.
    catalog: Arc<Catalog>,
    exists: bool,
    /// Whether the topic has records, but none that a registry has written.
    is_foreign: bool,
    barrier: Option<Barrier>,
}

impl SchemaTopic {
    /// Returns the topic, without connecting.
    pub fn new(mut config: TopicConfig) -> Self {
        for (name, value) in DEFAULTS {
            if !config.client.is_set(name) {
                config.client.set(name, value).expect("invariant: the defaults are valid");
            }
        }
        Self(Arc::new(Shared {
            config,
            admin: OnceLock::new(),
            requested: AtomicU64::new(0),
            demand: Notify::new(),
            progress: watch::Sender::default(),
            watched: Arc::default(),
            writer: tokio::sync::Mutex::default(),
            deciding: Offload::new(1),
        }))
    }

    /// Returns the config.
    pub fn config(&self) -> &TopicConfig {
        &self.0.config
    }

    /// Returns the state that was read last, or `None` until the whole topic has been read once. While the cluster is
    /// reachable and the topic exists, it is at most half a second old.
    pub fn catalog(&self) -> Option<Arc<Catalog>> {
        self.0.progress.borrow().view.as_ref().map(|view| view.catalog.clone())
    }

    /// Returns whether the last attempt to read the topic has failed.
    pub(crate) fn is_failing(&self) -> bool {
        self.0.progress.borrow().failure.is_some()
    }

    /// Returns a state with every change that was acknowledged before this call, by any instance. The first call takes
    /// as long as reading the whole topic does. It may be cancelled, and works on any runtime.
    pub async fn catch_up(&self) -> Result<Arc<Catalog>, ApiError> {
        Ok(self.view().await?.catalog)
    }

    async fn view(&self) -> Result<View, ApiError> {
        let (ticket, mut progress) =
            (self.0.requested.fetch_add(1, Ordering::SeqCst) + 1, self.0.progress.subscribe());
        self.0.demand.notify_one();
        let served = progress.wait_for(|it| it.served >= ticket).await.map(|it| it.clone());
        let Progress { view, failure, .. } = served.expect("invariant: this holds the sender");
        failure.map_or_else(|| Ok(view.expect("invariant: a round without a failure has a view")), Err)
    }

    pub(crate) async fn cluster_id(&self) -> Result<Arc<str>, ApiError> {
        let metadata = self.admin()?.metadata().await;
        Ok(metadata
            .map_err(|error| ApiError::of_client("describe the cluster", &error))?
            .cluster_id
            .clone()
            .unwrap_or_default())
    }

    /// Reads the topic from the first [`Self::catch_up`] on. Never returns.
    pub async fn run(self) {
        let (shared, mut reader) = (&*self.0, None);
        loop {
            let exists = shared.progress.borrow().view.as_ref().is_some_and(|view| view.exists);
            match exists {
                true => drop(timeout(POLL_INTERVAL, shared.demand.notified()).await),
                false => shared.demand.notified().await,
            }
            let served = shared.requested.load(Ordering::SeqCst);
            let result =
                async { Reader::round(&mut reader, self.admin()?, &shared.config, &shared.watched).await }
                    .await;
            let (name, pause) =
                (&shared.config.name, if result.is_ok() { ROUND_SPACING } else { FAILURE_BACKOFF });
            shared.progress.send_modify(|progress| {
                match (&result, &progress.failure) {
                    (Err(error), None) => warn!("the schema registry cannot use its topic: {error}"),
                    (Ok(_), Some(_)) => info!("the schema registry reads the topic {name} again"),
                    _ => {}
                }
                (progress.served, progress.failure) = (served, result.as_ref().err().cloned());
                progress.view = result.ok().or(progress.view.take());
            });
            sleep(pause).await;
        }
    }

    fn admin(&self) -> Result<&Admin, ApiError> {
        if let Some(admin) = self.0.admin.get() {
            return Ok(admin);
        }
        let admin = Admin::new(&self.0.config.client);
        let admin =
            admin.map_err(|error| ApiError::new(UNAVAILABLE, format!("Cannot create a client: {error}")))?;
        Ok(self.0.admin.get_or_init(|| admin))
    }
}

impl std::fmt::Debug for SchemaTopic {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("SchemaTopic").field(&self.0.config.name).finish()
    }
}
