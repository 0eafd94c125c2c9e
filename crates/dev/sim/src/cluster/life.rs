//! The state of a host's node, which the host shares with the node's task and request hook.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard};

use ottla_server::node::Node;

/// What became of the node's start.
#[derive(Default)]
pub enum Life {
    #[default]
    Starting,
    Running(Arc<Node>),
    /// The node has stopped on request.
    Stopped,
    Ended(String),
}

impl fmt::Debug for Life {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Starting => "starting",
            Self::Running(_) => "running",
            Self::Stopped => "stopped",
            Self::Ended(_) => "ended",
        })
    }
}

pub type SharedLife = Arc<Mutex<Life>>;

pub(super) fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
}

/// The node, while it runs.
pub fn node(life: &SharedLife) -> Option<Arc<Node>> {
    match &*lock(life) {
        Life::Running(node) => Some(Arc::clone(node)),
        _ => None,
    }
}
