//! Plans an assignment of chosen partitions over chosen brokers, by counts and racks alone.

use std::collections::{BTreeMap, BTreeSet};

use ottla_model::{NodeId, TopicPartition, Uuid};

use crate::config::{BalancerConfig, Mode};
use crate::history::History;
use crate::snapshot::{Broker, LogDir, Partition, Snapshot};

/// The brokers over which partitions are spread.
#[derive(Clone, Debug, Default)]
pub struct Spread {
    /// The rack of each broker.
    pub racks: BTreeMap<NodeId, Option<String>>,
    /// The brokers without free space. They gain a replica only if it has no other place.
    pub full: BTreeSet<NodeId>,
    /// The new replication factor; `None` keeps that of each partition.
    pub replication: Option<usize>,
}

type Assignment = BTreeMap<TopicPartition, Vec<NodeId>>;

impl Spread {
    /// Returns an assignment that has only these brokers, spans as many racks as possible, and is even in replicas and
    /// preferred leaders. A replica moves only for one of these reasons.
    ///
    /// Fails with the first partition that has the most replicas, and their number, if there are fewer brokers.
    pub fn plan(&self, current: &Assignment) -> Result<Assignment, (TopicPartition, usize)> {
        let wanted = current.iter().rev().map(|(of, now)| (of, self.replication.unwrap_or(now.len())));
        if let Some((of, replicas)) = wanted.max_by_key(|it| it.1).filter(|it| it.1 > self.racks.len()) {
            return Err((of.clone(), replicas));
        }
        let mut assignment = self.resized(current);
        let mut config =
            BalancerConfig { mode: Mode::Continuous, tolerance_percent: 0, ..Default::default() };
        let mut snapshot = Snapshot::default();
        for id in self.racks.keys().chain(assignment.values().flatten()) {
            snapshot.brokers.entry(*id).or_insert_with(|| self.broker(*id));
        }
        config.retiring_brokers =
            snapshot.brokers.keys().copied().filter(|id| !self.racks.contains_key(id)).collect();
        let mut ids = BTreeMap::new();
        for (of, replicas) in &assignment {
            let next = Uuid::from_u128(ids.len() as u128 + 1);
            let topic = snapshot.topics.entry(*ids.entry(&of.topic).or_insert(next)).or_default();
            topic.name = of.topic.clone();
            let (leader, isr) = (replicas.first().copied(), replicas.clone());
            let partition = Partition { replicas: replicas.clone(), isr, leader, ..Default::default() };
            topic.partitions.insert(of.partition, partition);
        }
        for it in super::plan(&config, &snapshot, &History::default()).moves {
            assignment.insert(it.partition, it.target);
        }
        Ok(assignment)
    }

    /// Returns a broker whose disk is empty, or above the limit with room for the replicas that must move.
    fn broker(&self, id: NodeId) -> Broker {
        let usable_bytes = Some(if self.full.contains(&id) { 10 } else { 100 });
        Broker {
            // A broker that is left out must not count as a rack of the others.
            rack: self.racks.get(&id).cloned().unwrap_or_else(|| Some(format!("\0{id}"))),
            log_dirs: Some(vec![LogDir { total_bytes: Some(100), usable_bytes, ..Default::default() }]),
            ..Default::default()
        }
    }

    /// Applies the new replication factor. An additional replica starts on a broker that does not exist.
    fn resized(&self, current: &Assignment) -> Assignment {
        let mut assignment = current.clone();
        let Some(wanted) = self.replication else { return assignment };
        let mut counts = BTreeMap::<NodeId, usize>::new();
        current.values().flatten().for_each(|id| *counts.entry(*id).or_default() += 1);
        for replicas in assignment.values_mut() {
            while replicas.len() > wanted {
                let dispensability = |at: &usize| {
                    let rack = self.racks.get(&replicas[*at]);
                    let shares_rack = replicas.iter().filter(|id| self.racks.get(id) == rack).count() > 1;
                    (rack.is_none(), shares_rack, counts[&replicas[*at]], *at)
                };
                let Some(at) = (0..replicas.len()).max_by_key(dispensability) else { break };
                counts.entry(replicas.remove(at)).and_modify(|count| *count -= 1);
            }
            replicas.extend((replicas.len()..wanted).map(|at| NodeId(i32::MIN + at as i32)));
        }
        assignment
    }
}
