//! The stage of a node's start or stop, for an orchestrator that must not interrupt a log recovery.

use std::sync::Arc;

use ottla_commit_log::LoadProgress;
use parking_lot::Mutex;

/// The state of a node. Other threads can read it while the start blocks.
#[derive(Debug, Default)]
pub struct NodeStatus {
    state: Mutex<NodeState>,
    directories: Mutex<Vec<Arc<LoadProgress>>>,
}

/// The states of Apache Kafka's `BrokerState` that an orchestrator distinguishes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum NodeState {
    #[default]
    Starting,
    /// The broker loads its logs, and then waits to be unfenced. The counts are those of the current log directory.
    Recovery {
        remaining_logs: usize,
        remaining_segments: usize,
    },
    /// A broker serves clients. A node that is only a controller listens, with or without a quorum.
    Running,
    ShuttingDown,
}

impl NodeStatus {
    /// Returns the current state.
    pub fn state(&self) -> NodeState {
        let (state, directories) = (*self.state.lock(), self.directories.lock());
        if state != NodeState::Starting || !directories.iter().any(|it| it.has_begun()) {
            return state;
        }
        NodeState::Recovery {
            remaining_logs: directories.iter().map(|it| it.remaining_logs()).sum(),
            remaining_segments: directories.iter().map(|it| it.remaining_segments()).sum(),
        }
    }

    pub(crate) fn enter(&self, state: NodeState) {
        *self.state.lock() = state;
    }

    /// Reports a recovery from the moment at which one of these directories begins to load.
    pub(crate) fn follow(&self, directories: Vec<Arc<LoadProgress>>) {
        *self.directories.lock() = directories;
    }
}
