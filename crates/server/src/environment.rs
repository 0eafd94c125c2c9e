//! The disk, network and hooks of a node, which tests and the simulator replace.
//!
//! The clock and the random source belong to the thread instead: see [`ottla_runtime`]. A node also runs on a
//! single-threaded tokio runtime, where its loops are tasks; with a paused clock that makes whole clusters repeatable.

use std::sync::Arc;

use ottla_commit_log::{Disk, RealDisk};
use ottla_transport::{Network, Tcp};
use tokio::runtime::Handle;

use crate::api::{AllowAll, Authorizer, RequestHook};

/// Disk and network of a node; the machine's own unless said otherwise.
#[derive(Clone, Debug)]
pub struct Environment {
    pub disk: Arc<dyn Disk>,
    pub network: Arc<dyn Network>,
    /// Where the quorum's connections are served, so that no disk of data holds up an election; unless said, in the
    /// runtime that starts the node.
    pub quorum_runtime: Option<Handle>,
    /// Authorizes every request. The default allows all.
    pub authorizer: Arc<dyn Authorizer>,
    /// Who steps in before requests are handled; nobody, but in tests.
    pub hook: Option<Arc<dyn RequestHook>>,
}

impl Default for Environment {
    fn default() -> Self {
        Self {
            disk: Arc::new(RealDisk),
            network: Arc::new(Tcp),
            quorum_runtime: None,
            authorizer: Arc::new(AllowAll),
            hook: None,
        }
    }
}
