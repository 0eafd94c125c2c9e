//! The roles of a running node, as request handlers and tests see them.

use std::pin::Pin;
use std::sync::{Arc, OnceLock, Weak};

use arc_swap::Guard;
use ottla_http::FairQueue;
use ottla_metadata::MetadataImage;
use ottla_model::NodeId;
use ottla_protocol::Listener;
use ottla_runtime::offload::Offload;
use ottla_transport::Budget;

use crate::broker::Broker;
use crate::config::ResourceConfig;
use crate::controller::{ControllerHandle, EventLog};
use crate::metadata::MetadataHandle;
use crate::security::Security;
use crate::telemetry::Telemetry;

/// The broker, controller and metadata of one node.
pub struct Node {
    broker: Arc<Broker>,
    metadata: MetadataHandle,
    controller: ControllerHandle,
    events: tokio::sync::Mutex<EventLog>,
    security: Arc<Security>,
    /// Weak, because the source holds this node. The lock allows one page at a time.
    metrics: OnceLock<tokio::sync::Mutex<Weak<dyn MetricsSource>>>,
    telemetry: Telemetry,
    broker_capacity: Capacity,
    controller_capacity: Capacity,
}

/// The writer of a node's metrics, which reads the layers above the request handlers.
pub trait MetricsSource: Send + Sync {
    /// Returns the page, or an empty text if the runtime is shutting down.
    fn page(self: Arc<Self>) -> Pin<Box<dyn Future<Output = String> + Send>>;
}

/// The memory and the threads for the requests on one kind of listener. Controller listeners have their own, so that
/// clients cannot delay the quorum or the brokers' requests to the controller.
pub struct Capacity {
    /// The budget for large requests while they are handled.
    pub decoded: Arc<Budget>,
    /// The budget for responses that have not been sent yet.
    pub responses: Arc<Budget>,
    /// The threads for small offloaded requests, which therefore never queue behind large ones.
    pub threads: Offload,
    pub large_threads: Offload,
    /// The thread for batches whose schema validation or search for delivery times takes long, or much memory.
    pub costly_thread: Offload,
    /// The one place at that thread, for which users take turns.
    pub costly_turns: FairQueue,
}

impl Capacity {
    fn new(config: &ResourceConfig) -> Self {
        let budgets = config.budgets();
        // With a single thread, one long request would delay all others.
        let threads = || Offload::new(config.offloaded_threads.max(2));
        Self {
            decoded: Budget::new(budgets.decoded),
            responses: Budget::new(budgets.responses),
            threads: threads(),
            large_threads: threads(),
            costly_thread: Offload::new(1),
            costly_turns: FairQueue::new(1),
        }
    }
}

impl Node {
    pub(crate) fn new(
        broker: Arc<Broker>,
        metadata: MetadataHandle,
        controller: ControllerHandle,
        security: Arc<Security>,
        telemetry: Telemetry,
    ) -> Arc<Self> {
        let resources = broker.context.config.resources;
        let (broker_capacity, controller_capacity) = (Capacity::new(&resources), Capacity::new(&resources));
        Arc::new(Self {
            broker,
            metadata,
            controller,
            events: Default::default(),
            security,
            metrics: OnceLock::new(),
            telemetry,
            broker_capacity,
            controller_capacity,
        })
    }

    pub fn capacity(&self, listener: Listener) -> &Capacity {
        match listener {
            Listener::Broker => &self.broker_capacity,
            Listener::Controller => &self.controller_capacity,
        }
    }

    pub fn id(&self) -> NodeId {
        self.broker.context.node_id
    }

    pub fn cluster_id(&self) -> &str {
        &self.broker.context.cluster_id
    }

    pub fn image(&self) -> Guard<Arc<MetadataImage>> {
        self.metadata.peek()
    }

    /// Returns the events that have been derived from the metadata log so far.
    pub fn events(&self) -> &tokio::sync::Mutex<EventLog> {
        &self.events
    }

    /// Sets the source of [`Self::metrics_page`], which the caller must keep. Only the first call has an effect.
    pub fn set_metrics(&self, source: &Arc<dyn MetricsSource>) {
        self.metrics.get_or_init(|| Arc::downgrade(source).into());
    }

    /// Returns the node's metrics in Prometheus's text format, or an empty text while it starts or stops.
    pub async fn metrics_page(&self) -> String {
        let Some(source) = self.metrics.get() else { return String::new() };
        let turn = source.lock().await;
        match turn.upgrade() {
            Some(source) => source.page().await,
            None => String::new(),
        }
    }

    /// Returns the node's TLS and SASL state.
    pub fn security(&self) -> &Arc<Security> {
        &self.security
    }

    /// Returns the state of the clients that push metrics.
    pub(crate) fn telemetry(&self) -> &Telemetry {
        &self.telemetry
    }

    /// Returns the handle to the latest metadata image.
    pub fn metadata(&self) -> &MetadataHandle {
        &self.metadata
    }

    /// Returns the state that the broker's handlers use. It has no partitions on a controller-only node.
    pub fn broker(&self) -> &Arc<Broker> {
        &self.broker
    }

    /// Returns the handle to this node's quorum, and to its controller while that is the active one.
    pub fn controller(&self) -> &ControllerHandle {
        &self.controller
    }
}
