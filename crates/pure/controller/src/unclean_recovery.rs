//! Decides when a partition that has lost its ISR and its ELR elects the best of the reported logs.
//!
//! It waits for the reports of all replicas, and after `unclean.recovery.timeout.ms` only for that of the last known
//! leader. A new controller starts the time again. `docs/adr/0028-best-log-and-claims.md` has the reasons.

use std::collections::{BTreeMap, BTreeSet};

use ottla_metadata::{MetadataChanges, broker_key};
use ottla_model::{Monotonic, NodeId};
use ottla_protocol::records::metadata::MetadataRecord;

use crate::State;
use crate::log_reports::{PartitionKey, changed_partitions};
use crate::partition_change::{Awaited, Election, PartitionChange, doubted};

/// The partitions that wait for reports.
#[derive(Debug, Default)]
pub(crate) struct UncleanRecovery {
    timeout_ms: i64,
    /// When each partition began to wait.
    waiting: BTreeMap<PartitionKey, Monotonic>,
    /// Since when each broker that can lead has been unfenced.
    active: BTreeMap<NodeId, Monotonic>,
    /// When an election may become possible for a partition.
    checks: BTreeSet<(Monotonic, PartitionKey)>,
}

impl UncleanRecovery {
    /// Returns the state of a controller that has just been elected.
    pub fn new(now: Monotonic, state: State<'_>) -> Self {
        let mut recovery = Self {
            timeout_ms: state.layers().get(broker_key!("unclean.recovery.timeout.ms")),
            active: state.brokers().filter(|it| it.is_active()).map(|it| (it.id, now)).collect(),
            ..Self::default()
        };
        let all =
            state.topics().flat_map(|topic| topic.partitions.keys().map(move |index| (topic.id, *index)));
        recovery.track(now, state, all);
        recovery
    }

    /// Follows the `changes` that led to `state`.
    pub fn update(&mut self, now: Monotonic, state: State<'_>, changes: &MetadataChanges) {
        self.track(now, state, changed_partitions(changes));
        for &id in &changes.brokers {
            match state.is_active(id) {
                true => _ = self.active.entry(id).or_insert(now),
                false => _ = self.active.remove(&id),
            }
        }
        if !changes.brokers.is_empty() || !changes.features.is_empty() {
            self.checks = self.waiting.keys().map(|key| (now, *key)).collect();
        }
    }

    fn track(&mut self, now: Monotonic, state: State<'_>, keys: impl Iterator<Item = PartitionKey>) {
        let mut added = 0_usize;
        for key in keys {
            let partition = state.image.topics.partition(key.0, key.1);
            if partition.is_some_and(|it| {
                it.isr.is_empty() && it.elr.is_empty() && it.replicas.len() > 1 || doubted(it).is_some()
            }) {
                added += usize::from(!self.waiting.contains_key(&key));
                self.waiting.entry(key).or_insert(now);
                self.check(now, key);
            } else {
                self.waiting.remove(&key);
            }
        }
        if added > 0 {
            tracing::warn!(
                partitions = added,
                timeout_ms = self.timeout_ms,
                "no replica is known to have all committed records: waiting for the brokers to report their logs"
            );
        }
    }

    /// Makes [`Self::elect`] check a partition, if it is waiting.
    pub fn check(&mut self, now: Monotonic, key: PartitionKey) {
        if self.waiting.contains_key(&key) {
            self.checks.insert((now, key));
        }
    }

    /// Returns the next elections, at most `limit`. The caller replays them before it calls again.
    pub fn elect(&mut self, now: Monotonic, state: State<'_>, limit: usize) -> Vec<MetadataRecord> {
        let (mut records, mut checked) = (Vec::new(), BTreeSet::new());
        while records.len() < limit
            && self.deadline() <= now
            && let Some((_, key)) = self.checks.pop_first()
        {
            if checked.insert(key) {
                records.extend(self.elect_one(now, state, key));
            }
        }
        records
    }

    fn elect_one(&mut self, now: Monotonic, state: State<'_>, key: PartitionKey) -> Option<MetadataRecord> {
        let since = *self.waiting.get(&key)?;
        let topic = state.topic_by_id(key.0)?;
        let partition = topic.partitions.get(&key.1)?;
        let timeout = Monotonic(since.0.saturating_add(self.timeout_ms));
        let unfenced = doubted(partition)
            .or(partition.last_known_elr.first().copied())
            .and_then(|id| self.active.get(&id));
        // A broker of Apache Kafka never reports, and old ones never register as clean.
        let is_mute = doubted(partition).is_some_and(|id| state.reports.get(key, id).is_none());
        // A broker that has not reported by then does not know the request.
        let silent = unfenced.map(|at| since.max(*at) + state.config.session_timeout_ms);
        let (awaited, next_check) = if now < timeout && !is_mute {
            (Awaited::AllReplicas, Some(timeout))
        } else if silent.is_none_or(|silent| now < silent) {
            (Awaited::LastKnownLeader, silent)
        } else {
            (Awaited::Nothing, None)
        };
        let mut change = PartitionChange::new(state, &topic.name, key.0, key.1, partition);
        change.election = Election::BestLog(awaited);
        let record = change.build();
        self.checks.extend(next_check.filter(|_| record.is_none()).map(|at| (at, key)));
        record
    }

    /// Returns when [`Self::elect`] next has a partition to check.
    pub fn deadline(&self) -> Monotonic {
        self.checks.first().map_or(Monotonic::MAX, |(at, _)| *at)
    }
}
