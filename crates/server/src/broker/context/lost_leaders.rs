//! The leaders to which a fetcher has just lost its connection. The controller is probably about to replace them.

use std::time::Duration;

use ottla_model::NodeId;
use parking_lot::Mutex;
use tokio::time::Instant;

/// How long a loss counts. The controller needs a little over 100 ms to fence a broker whose process has exited.
pub const RECENT: Duration = Duration::from_millis(500);

/// The time of each leader's first failure since the last connection to it.
#[derive(Default)]
pub struct LostLeaders(Mutex<Vec<(NodeId, Instant)>>);

impl LostLeaders {
    pub fn lose(&self, leader: NodeId) {
        let mut lost = self.0.lock();
        if lost.iter().all(|(id, _)| *id != leader) {
            lost.push((leader, Instant::now()));
        }
    }

    pub fn reach(&self, leader: NodeId) {
        self.0.lock().retain(|(id, _)| *id != leader);
    }

    /// Returns the leaders that were lost within [`RECENT`], which bounds the delay that one failure causes.
    pub fn recent(&self) -> Vec<NodeId> {
        self.0.lock().iter().filter(|(_, at)| at.elapsed() < RECENT).map(|(id, _)| *id).collect()
    }
}
