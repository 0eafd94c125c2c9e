//! The log directories that brokers report as full, and how new replicas avoid them.
//!
//! Like the sessions, this state is not in the metadata log. A new controller learns it from the next heartbeats.

use std::collections::BTreeMap;

use ottla_metadata::{BrokerRegistration, PartitionRegistration, full_directory};
use ottla_model::{NodeId, Uuid};

use crate::state::State;

/// The full directories of each broker, out of those that it has registered.
#[derive(Debug, Default)]
pub(crate) struct FullDisks(BTreeMap<NodeId, Vec<Uuid>>);

impl FullDisks {
    /// Replaces a broker's full directories with those among the offline directories of its heartbeat.
    pub fn report(&mut self, broker: &BrokerRegistration, offline: &[Uuid]) {
        let full = broker.directories.iter().filter(|id| offline.contains(&full_directory::id_of(**id)));
        self.0.insert(broker.id, full.copied().collect());
    }

    pub fn remove(&mut self, broker: NodeId) {
        self.0.remove(&broker);
    }

    fn of(&self, broker: NodeId) -> &[Uuid] {
        self.0.get(&broker).map_or(&[], Vec::as_slice)
    }

    /// Returns whether a replica is stored in a full directory.
    pub fn holds(&self, partition: &PartitionRegistration, replica: NodeId) -> bool {
        partition
            .directory(replica)
            .is_some_and(|id| full_directory::is_id(id) || self.of(replica).contains(&id))
    }

    /// Returns whether a new replica on this broker would be stored in a full directory.
    pub fn is_full(&self, state: State<'_>, id: NodeId) -> bool {
        let full = self.of(id);
        !full.is_empty()
            && state.broker(id).is_some_and(|broker| {
                let cordoned = broker.cordoned_directories.as_deref().unwrap_or_default();
                broker.directories.iter().all(|id| full.contains(id) || cordoned.contains(id))
            })
    }
}
