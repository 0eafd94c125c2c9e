//! Moves leadership away from the brokers in maintenance, and back to them afterwards.
//!
//! Elections rank such a broker last. This module only finds the partitions that need one. It scans all partitions
//! when the list or a broker changes, and otherwise checks those that have changed.
//!
//! The end of a maintenance leaves no trace in the metadata. After a failover, the partitions that still wait for their
//! preferred leader are therefore left to the periodic rebalance.

use std::collections::BTreeSet;

use ottla_metadata::{ConfigResource, MetadataChanges, PartitionRegistration};
use ottla_model::NodeId;
use ottla_protocol::records::metadata::MetadataRecord;

use crate::State;
use crate::balancer_configs::BrokerList;
use crate::log_reports::PartitionKey;
use crate::partition_change::{Election, PartitionChange};

/// The elections that maintenance still requires.
#[derive(Debug, Default)]
pub(crate) struct Maintenance {
    /// The brokers in maintenance, as of the last update.
    brokers: BTreeSet<NodeId>,
    /// Partitions whose preferred leader has ended its maintenance, and has not led since.
    returning: BTreeSet<PartitionKey>,
    /// Partitions for which an election may have become possible.
    due: BTreeSet<PartitionKey>,
}

impl Maintenance {
    /// Returns the state of a controller that has just been elected.
    pub fn new(state: State<'_>) -> Self {
        let mut maintenance = Self::default();
        maintenance.scan(state);
        maintenance
    }

    /// Follows the `changes` that led to `state`.
    pub fn update(&mut self, state: State<'_>, changes: &MetadataChanges) {
        if !changes.brokers.is_empty() || changes.configs.contains(&ConfigResource::default_broker()) {
            self.scan(state);
        }
        if self.brokers.is_empty() && self.returning.is_empty() {
            return;
        }
        for (&topic_id, change) in &changes.topics {
            let topic = state.topic_by_id(topic_id);
            for &index in &change.partitions {
                match topic.and_then(|topic| topic.partitions.get(&index)) {
                    Some(partition) => self.check((topic_id, index), partition),
                    None => drop(self.returning.remove(&(topic_id, index))),
                }
            }
        }
    }

    fn scan(&mut self, state: State<'_>) {
        let before = std::mem::replace(&mut self.brokers, state.listed(BrokerList::Maintenance));
        let ended = &before - &self.brokers;
        if self.brokers.is_empty() && ended.is_empty() && self.returning.is_empty() {
            return;
        }
        for topic in state.topics() {
            for (&index, partition) in topic.partitions.iter() {
                if partition.replicas.first().is_some_and(|preferred| ended.contains(preferred)) {
                    self.returning.insert((topic.id, index));
                }
                self.check((topic.id, index), partition);
            }
        }
    }

    fn check(&mut self, key: PartitionKey, partition: &PartitionRegistration) {
        if partition.replicas.first() == Some(&partition.leader) {
            self.returning.remove(&key);
        }
        if self.brokers.contains(&partition.leader) || self.returning.contains(&key) {
            self.due.insert(key);
        }
    }

    /// Returns the next elections, at most `limit`. The caller replays them before it calls again.
    pub fn elect(&mut self, state: State<'_>, limit: usize) -> Vec<MetadataRecord> {
        let mut records = Vec::new();
        while records.len() < limit
            && let Some(key @ (topic_id, index)) = self.due.pop_first()
        {
            let Some(topic) = state.topic_by_id(topic_id) else { continue };
            let Some(partition) = topic.partitions.get(&index) else { continue };
            let mut change = PartitionChange::new(state, &topic.name, topic_id, index, partition);
            if self.returning.contains(&key) {
                change.election = Election::Preferred;
            }
            // Without a leader, an election could fall back on a replica outside the ISR.
            if partition.leader.is_some() {
                records.extend(change.build());
            }
        }
        records
    }

    /// Returns whether [`Self::elect`] has partitions to check.
    pub fn is_due(&self) -> bool {
        !self.due.is_empty()
    }
}
