//! Chooses the planned moves that can start now: those that still fit the snapshot, the limits and the disks.

use std::collections::{BTreeMap, BTreeSet};

use ottla_model::NodeId;

use crate::action::Action;
use crate::config::BalancerConfig;
use crate::history::History;
use crate::plan::{EVACUATION_DISK_PERCENT_MAX, Goal, Move};
use crate::snapshot::{LogDir, Partition, PartitionId, Rate, Snapshot};
use crate::throttles::is_throttled_move;

/// The most partitions that one round reorders, and the most for which it elects a leader.
pub const BATCH_MAX: usize = 1000;

/// The capacity that the moves in progress leave.
#[derive(Debug)]
pub struct Launcher<'a> {
    config: &'a BalancerConfig,
    snapshot: &'a Snapshot,
    held: BTreeSet<PartitionId>,
    /// The moves of all tools with each broker as their source or target.
    moves: BTreeMap<NodeId, usize>,
    /// The bytes that moves will add to each directory. A replica that moves away keeps its space until its move ends,
    /// so nothing is subtracted for it.
    arriving: BTreeMap<(NodeId, usize), u64>,
    /// The brokers whose rates another tool's move relies on not being set.
    reserved: BTreeSet<NodeId>,
    reorders: usize,
}

impl<'a> Launcher<'a> {
    /// `own` are the balancer's reassignments in progress, and `awaited` its moves that the snapshot does not show.
    pub fn new<'b>(
        config: &'a BalancerConfig,
        snapshot: &'a Snapshot,
        history: &History,
        own: &BTreeSet<PartitionId>,
        awaited: impl Iterator<Item = &'b Move>,
    ) -> Self {
        let (moves, arriving, reserved) = Default::default();
        let mut launcher =
            Self { config, snapshot, held: history.held.clone(), moves, arriving, reserved, reorders: 0 };
        for (id, topic, partition) in snapshot.partitions() {
            for broker in partition.adding.iter().chain(&partition.removing) {
                *launcher.moves.entry(*broker).or_default() += 1;
            }
            for broker in &partition.adding {
                let log = partition.log_on(*broker);
                let dir = log.map(|log| log.dir).or_else(|| launcher.dir_for(*broker, None));
                let bytes = partition.bytes().saturating_sub(log.map_or(0, |log| log.bytes));
                dir.into_iter().for_each(|dir| launcher.arrive(*broker, dir, bytes));
            }
            for log in partition.logs.iter().filter(|log| log.is_future) {
                *launcher.moves.entry(log.broker).or_default() += 1;
                launcher.arrive(log.broker, log.dir, partition.bytes().saturating_sub(log.bytes));
            }
            if !own.contains(&id) && is_throttled_move(topic, id.1, partition) {
                let lacks_rate = |id: &&NodeId| {
                    let rates = snapshot.brokers.get(id).and_then(|broker| broker.rates.as_ref());
                    rates.is_some_and(|it| {
                        !it.contains_key(&Rate::Leader) || !it.contains_key(&Rate::Follower)
                    })
                };
                launcher.reserved.extend(partition.replicas.iter().filter(lacks_rate));
            }
        }
        awaited.for_each(|planned| launcher.reserve(planned));
        launcher
    }

    /// Reserves the capacity for a move, or returns why it cannot start now.
    pub fn admit(&mut self, planned: &Move) -> Result<(), String> {
        let ends =
            || planned.adding().chain(planned.removing()).chain(planned.dir.as_ref().map(|dir| dir.broker));
        let is_busy =
            |id: &NodeId| self.moves.get(id).is_some_and(|count| *count >= self.config.max_moves_per_broker);
        if let Some(id) = ends().find(is_busy) {
            return Err(format!(
                "broker {id} has the most moves in progress that balancer.max.moves.per.broker allows"
            ));
        }
        let partition = self.check_partition(planned)?;
        if planned.copies() || planned.dir.is_some() {
            self.check_throttles(planned, partition)?;
            self.check_room(planned, partition)?;
        } else if self.reorders >= BATCH_MAX {
            return Err("too many partitions are being reordered".to_owned());
        }
        self.reserve(planned);
        Ok(())
    }

    /// Returns the requests that move the new replicas of a reassignment in progress to their planned directories, if
    /// the broker chose others that have no room.
    pub fn redirect(&self, planned: &Move) -> Vec<Action> {
        let Some(partition) = self.snapshot.partition(planned.id()) else { return Vec::new() };
        let is_misplaced = |(broker, path): &&(NodeId, String)| {
            let log = partition.log_on(*broker).filter(|_| partition.logs.iter().all(|log| !log.is_future));
            log.filter(|log| self.dirs(*broker).get(log.dir).is_some_and(|dir| dir.path != *path))
                .is_some_and(|log| {
                    self.use_with(*broker, log.dir, 0) * 100.0 > self.config.disk_max_percent.into()
                })
        };
        planned.target_dirs.iter().filter(is_misplaced).map(|dir| Action::placing(planned, dir)).collect()
    }

    fn check_partition(&self, planned: &Move) -> Result<&'a Partition, String> {
        let name = &planned.partition;
        let partition =
            self.snapshot.partition(planned.id()).ok_or_else(|| format!("{name} does not exist"))?;
        let is_changing = partition.is_reassigning() || partition.logs.iter().any(|log| log.is_future);
        let has_changed = match &planned.dir {
            Some(dir) => !partition.replicas.contains(&dir.broker),
            None => partition.replicas != planned.replicas,
        };
        if is_changing || has_changed || self.held.contains(&planned.id()) {
            Err(format!("{name} must first finish another change"))
        } else if !partition.leader.is_some_and(|leader| self.snapshot.is_live(leader)) {
            Err(format!("{name} has no leader"))
        } else if planned.goal > Goal::DiskLimit
            && partition.replicas.iter().any(|id| !partition.isr.contains(id))
        {
            Err(format!("{name} is under-replicated"))
        } else {
            Ok(partition)
        }
    }

    fn check_throttles(&self, planned: &Move, partition: &Partition) -> Result<(), String> {
        let brokers = match &planned.dir {
            Some(dir) => vec![dir.broker],
            None if self.snapshot.topics[&planned.topic_id].throttled.is_none() => {
                return Err(format!("the configs of topic {} are unknown", planned.partition.topic));
            }
            None => partition.replicas.iter().copied().chain(planned.adding()).collect(),
        };
        // A broker that is down cannot get throttle rates. Without them, the next balancer instance would take the
        // move's throttle entries for another tool's.
        if let Some(id) = planned.adding().find(|id| !self.snapshot.is_live(*id)) {
            return Err(format!("broker {id} is not running"));
        }
        for id in brokers.into_iter().filter(|id| self.snapshot.is_live(*id)) {
            if self.snapshot.brokers[&id].rates.is_none() {
                return Err(format!("broker {id} did not describe its configs"));
            } else if self.reserved.contains(&id) {
                return Err(format!(
                    "a throttle on broker {id} would change the rate of another tool's reassignment"
                ));
            }
        }
        Ok(())
    }

    fn check_room(&self, planned: &Move, partition: &Partition) -> Result<(), String> {
        let mut percent = self.config.disk_max_percent;
        if planned.goal == Goal::Evacuation {
            percent = percent.max(EVACUATION_DISK_PERCENT_MAX);
        }
        for (broker, dir) in self.destinations(planned) {
            let Some(dir) = dir else {
                return Err(format!("broker {broker} has no log directory for a new replica"));
            };
            let bytes = if planned.dir.is_some() { planned.bytes } else { partition.bytes() };
            if self.use_with(broker, dir, bytes) > f64::from(percent) / 100.0 {
                return Err(format!("broker {broker} has no room for {}", planned.partition));
            }
        }
        Ok(())
    }

    fn reserve(&mut self, planned: &Move) {
        self.held.insert(planned.id());
        let destinations = self.destinations(planned);
        self.reorders += usize::from(destinations.is_empty());
        for broker in planned.removing().chain(destinations.iter().map(|it| it.0)) {
            *self.moves.entry(broker).or_default() += 1;
        }
        for (broker, dir) in &destinations {
            dir.iter().for_each(|dir| self.arrive(*broker, *dir, planned.bytes / destinations.len() as u64));
        }
    }

    fn arrive(&mut self, broker: NodeId, dir: usize, bytes: u64) {
        let arriving = self.arriving.entry((broker, dir)).or_default();
        *arriving = arriving.saturating_add(bytes);
    }

    /// Returns each broker that a move writes to, with the directory if it has one that accepts replicas.
    fn destinations(&self, planned: &Move) -> Vec<(NodeId, Option<usize>)> {
        let path_on = |broker| planned.target_dirs.iter().find(|it| it.0 == broker).map(|it| it.1.as_str());
        let within = planned.dir.iter().map(|dir| (dir.broker, Some(dir.to.as_str())));
        let all = planned.adding().map(|broker| (broker, path_on(broker))).chain(within);
        all.map(|(broker, path)| (broker, self.dir_for(broker, path))).collect()
    }

    fn dir_for(&self, broker: NodeId, path: Option<&str>) -> Option<usize> {
        let accepts =
            |dir: &LogDir| !dir.is_offline && !dir.is_cordoned && path.is_none_or(|path| dir.path == path);
        self.dirs(broker).iter().position(accepts).filter(|_| self.snapshot.is_live(broker))
    }

    fn dirs(&self, broker: NodeId) -> &'a [LogDir] {
        self.snapshot.brokers.get(&broker).and_then(|broker| broker.log_dirs.as_deref()).unwrap_or_default()
    }

    fn use_with(&self, broker: NodeId, at: usize, bytes: u64) -> f64 {
        let dir = &self.dirs(broker)[at];
        let Some((total @ 1.., usable)) = dir.total_bytes.zip(dir.usable_bytes) else { return 0.0 };
        let arriving = self.arriving.get(&(broker, at)).copied().unwrap_or(0);
        (total.saturating_sub(usable) as f64 + arriving as f64 + bytes as f64) / total as f64
    }
}
