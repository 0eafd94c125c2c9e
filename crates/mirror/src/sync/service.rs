//! Runs the loop of each mirror as its own task, so that an unreachable source delays no other.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use futures_util::future::join;
use parking_lot::Mutex;
use tokio::task::JoinSet;

use super::late_writes;
use super::node::{Node, all_mirrors};
use super::round::{Rounds, SyncStatus};

type Slot = Mutex<Option<SyncStatus>>;

/// The statuses of the running loops. Each loop owns its status, which disappears when the loop is cancelled.
#[derive(Clone, Default)]
pub struct Statuses(Arc<Mutex<BTreeMap<String, Weak<Slot>>>>);

impl Statuses {
    /// Returns the status of each mirror that has something to sync.
    pub fn all(&self) -> Vec<(String, SyncStatus)> {
        let slots = self.0.lock();
        slots.iter().filter_map(|(name, slot)| Some((name.clone(), (*slot.upgrade()?.lock())?))).collect()
    }
}

/// Syncs all mirrors until none is left. It needs a Tokio runtime with timers, and may be cancelled at any moment.
pub async fn run(mut node: impl Node, statuses: Statuses) {
    let (mut tasks, mut running) = (JoinSet::new(), BTreeMap::new());
    loop {
        let mirrors = all_mirrors(&node.configs());
        if mirrors.is_empty() {
            return;
        }
        for name in mirrors.keys() {
            running.entry(name.clone()).or_insert_with(|| {
                let status = Arc::default();
                statuses.0.lock().insert(name.clone(), Arc::downgrade(&status));
                let rounds = Rounds::new(node.clone(), name.clone(), status).run();
                tasks.spawn(join(rounds, late_writes::watch(node.clone(), name.clone())))
            });
        }
        running.extract_if(.., |name, _| !mirrors.contains_key(name)).for_each(|(_, task)| task.abort());
        statuses.0.lock().retain(|name, _| mirrors.contains_key(name));
        while tasks.try_join_next().is_some() {}
        node.changed().await;
    }
}
