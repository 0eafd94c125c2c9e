//! The disk, network, hooks and hosted services of a node, which tests and the simulator replace.
//!
//! The clock and the random source belong to the thread instead: see [`ottla_runtime`]. A node also runs on a
//! single-threaded tokio runtime, where its loops are tasks; with a paused clock that makes whole clusters repeatable.

mod status;

use std::sync::Arc;

use ottla_commit_log::{Disk, RealDisk};
pub use ottla_login::SystemProperties;
use ottla_runtime::threads::Threads;
use ottla_store::Store;
use ottla_transport::{Network, Tcp};
use tokio::runtime::Handle;

pub use self::status::{NodeState, NodeStatus};
use crate::api::RequestHook;
use crate::broker::context::schemas::SchemaValidator;
use crate::services::Service;

/// The external dependencies of a node. The default uses the real disk and network.
#[derive(Clone, Debug)]
pub struct Environment {
    pub disk: Arc<dyn Disk>,
    pub network: Arc<dyn Network>,
    /// The threads for clients' connections and for replication. The default is the runtime that starts the node.
    pub threads: Option<Arc<Threads>>,
    /// The runtime that serves the quorum's connections, so that a slow data disk cannot delay an election. The default
    /// is the runtime that starts the node.
    pub quorum_runtime: Option<Handle>,
    /// The runtime of the HTTP listener and the hosted services. The default is the runtime that starts the node.
    pub http_runtime: Option<Handle>,
    /// The `-D` options of `KAFKA_OPTS`, which name the JAAS file and the allowed OAuth URLs. The default has none.
    pub system_properties: SystemProperties,
    /// Replaces the process's limit on file descriptors.
    pub descriptors_max: Option<usize>,
    /// Replaces the object store that the configs name.
    pub store: Option<Arc<dyn Store>>,
    /// Intercepts requests before they are handled. Set in tests only.
    pub hook: Option<Arc<dyn RequestHook>>,
    /// Validates records against their schemas. Without it, a broker rejects all writes to a topic that demands that.
    pub schemas: Option<Arc<dyn SchemaValidator>>,
    /// The services that the node hosts if it is a broker.
    pub services: Vec<Service>,
    /// Receives the stages of the node's start and stop.
    pub status: Arc<NodeStatus>,
}

impl Default for Environment {
    fn default() -> Self {
        Self {
            disk: Arc::new(RealDisk),
            network: Arc::new(Tcp),
            threads: None,
            quorum_runtime: None,
            http_runtime: None,
            system_properties: SystemProperties::default(),
            descriptors_max: None,
            store: None,
            hook: None,
            schemas: None,
            services: Vec::new(),
            status: Arc::default(),
        }
    }
}
