//! What the loop remembers about brokers and partitions between rounds. A new instance starts every timer at zero.

use std::collections::{BTreeMap, BTreeSet};

use ottla_model::{Monotonic, NodeId};

use crate::action::Action;
use crate::config::{BalancerConfig, Mode};
use crate::history::History;
use crate::plan::{Goal, Move};
use crate::planner::fenced_with_replicas;
use crate::rates::Meter;
use crate::snapshot::{Partition, PartitionId, Snapshot};

/// How long a broker's metadata may lag behind the controller before the loop believes it.
pub const SETTLE_MS: i64 = 5000;
/// How long goals 6 and 7 leave a partition alone after it moved.
const REST_MS: i64 = 3_600_000;
/// How long the files of a removed replica may remain; `log.segment.delete.delay.ms` is a minute by default.
const DELETION_MS: i64 = 90_000;
/// The pause of a partition after its first failure. It doubles with each further one.
const PAUSE_MS: i64 = 2000;
const PAUSE_MAX_MS: i64 = 300_000;

/// A move that this instance requested, until a snapshot shows its result.
#[derive(Debug)]
pub struct Started {
    pub planned: Move,
    /// When it was requested, or last seen in progress.
    seen: Monotonic,
}

/// A partition whose request failed.
#[derive(Debug)]
pub struct Pause {
    until: Monotonic,
    pause_ms: i64,
    pub error: String,
}

#[derive(Debug, Default)]
pub struct Memory {
    pub started: BTreeMap<PartitionId, Started>,
    pub pauses: BTreeMap<PartitionId, Pause>,
    fenced_since: BTreeMap<NodeId, Monotonic>,
    /// When each partition was last seen moving, with its replicas then.
    moved: BTreeMap<PartitionId, (Monotonic, Vec<NodeId>)>,
    /// Since when a partition has had more replicas than the others of its topic.
    oversized_since: BTreeMap<PartitionId, Monotonic>,
    /// The replicas that are leaving a directory, when they were last seen, and their bytes.
    leaving: BTreeMap<(NodeId, usize, PartitionId), (Monotonic, u64)>,
    meter: Meter,
}

impl Memory {
    /// Learns from a snapshot, and returns what the planner must know.
    pub fn observe(&mut self, now: Monotonic, config: &BalancerConfig, snapshot: &Snapshot) -> History {
        self.started.retain(|id, started| {
            let Some(partition) = snapshot.partition(*id) else { return false };
            if is_in_progress(&started.planned, partition) {
                started.seen = now;
                return true;
            }
            !partition.is_reassigning()
                && !is_done(&started.planned, snapshot)
                && now - started.seen < SETTLE_MS
        });
        self.pauses.retain(|id, pause| snapshot.partition(*id).is_some() && now - pause.until < PAUSE_MAX_MS);
        self.moved.retain(|_, (at, _)| now - *at < REST_MS);
        self.leaving.retain(|_, (at, _)| now - *at < DELETION_MS);
        self.track_fenced(now, config, snapshot);
        let mut history = History { dead: self.dead(now, config, snapshot), ..History::default() };
        for (id, _, partition) in snapshot.partitions() {
            if partition.is_reassigning() {
                self.moved.insert(id, (now, partition.replicas.clone()));
            }
            let has_future = |broker| partition.logs.iter().any(|log| log.is_future && log.broker == broker);
            for log in partition.logs.iter().filter(|log| !log.is_future) {
                if partition.removing.contains(&log.broker) || has_future(log.broker) {
                    self.leaving.insert((log.broker, log.dir, id), (now, log.bytes));
                }
            }
        }
        for ((broker, dir, id), (_, bytes)) in &self.leaving {
            // While the replica still belongs to the directory, the planner accounts for it.
            let is_there = |it: &Partition| {
                it.replicas.contains(broker) && it.log_on(*broker).is_some_and(|it| it.dir == *dir)
            };
            if !snapshot.partition(*id).is_some_and(is_there) {
                *history.freed.entry((*broker, *dir)).or_default() += bytes;
            }
        }
        self.track_oversized(now, snapshot);
        history.held = self.unsettled(now, snapshot);
        history.held.extend(self.paused(now).map(|(id, _)| *id));
        history.resting = self.moved.keys().copied().collect();
        if config.mode != Mode::Off {
            history.bytes_in = self.meter.observe(now, snapshot);
        }
        self.started.values().for_each(|started| expect(&mut history, &started.planned, snapshot));
        history
    }

    /// Records since when each broker with replicas has been fenced. Brokers in maintenance are left out.
    fn track_fenced(&mut self, now: Monotonic, config: &BalancerConfig, snapshot: &Snapshot) {
        let fenced = fenced_with_replicas(snapshot);
        let since = |id: &NodeId| (*id, self.fenced_since.get(id).copied().unwrap_or(now));
        self.fenced_since = fenced.difference(&config.maintenance_brokers).map(since).collect();
    }

    /// Returns the brokers that have been fenced for so long that their replicas must move. Returns none while more
    /// than a third of the brokers are fenced.
    fn dead(&self, now: Monotonic, config: &BalancerConfig, snapshot: &Snapshot) -> BTreeSet<NodeId> {
        let timeout_ms =
            config.dead_broker_timeout_ms.filter(|_| config.mode != Mode::Off && !is_outage(snapshot));
        let dead =
            self.fenced_since.iter().filter(|(_, since)| timeout_ms.is_some_and(|ms| now - **since >= ms));
        dead.map(|(id, _)| *id).collect()
    }

    /// Records since when each partition has had more replicas than another partition of its topic, without being
    /// reassigned.
    fn track_oversized(&mut self, now: Monotonic, snapshot: &Snapshot) {
        let mut oversized = BTreeMap::new();
        for (topic_id, topic) in &snapshot.topics {
            let fewest = topic.partitions.values().map(|it| it.replicas.len()).min().unwrap_or(0);
            for (index, it) in &topic.partitions {
                if it.replicas.len() > fewest && !it.is_reassigning() {
                    let id = (*topic_id, *index);
                    oversized.insert(id, self.oversized_since.get(&id).copied().unwrap_or(now));
                }
            }
        }
        self.oversized_since = oversized;
    }

    /// Returns the partitions whose metadata may still be from the middle of a reassignment that has ended. A move that
    /// is planned from such a replica list would change the replication factor.
    ///
    /// A partition is suspect for [`SETTLE_MS`] in two cases: its reassignment has ended but its replica list has not
    /// changed, or it has more replicas than another partition of its topic.
    fn unsettled(&self, now: Monotonic, snapshot: &Snapshot) -> BTreeSet<PartitionId> {
        let unchanged = self.moved.iter().filter(|(id, (_, replicas))| {
            snapshot.partition(**id).is_some_and(|it| !it.is_reassigning() && it.replicas == *replicas)
        });
        let suspects = unchanged.map(|(id, (since, _))| (id, since)).chain(&self.oversized_since);
        suspects.filter(|(_, since)| now - **since < SETTLE_MS).map(|(id, _)| *id).collect()
    }

    pub fn paused(&self, now: Monotonic) -> impl Iterator<Item = (&PartitionId, &Pause)> {
        self.pauses.iter().filter(move |(_, pause)| now < pause.until)
    }

    /// Records that a move is being requested.
    pub fn start(&mut self, now: Monotonic, planned: &Move, snapshot: &Snapshot, history: &mut History) {
        let id = planned.id();
        if planned.copies() {
            self.moved.insert(id, (now, Vec::new()));
        }
        let sources = planned.removing().chain(planned.dir.as_ref().map(|dir| dir.broker));
        let logs = sources.filter_map(|broker| snapshot.partition(id)?.log_on(broker));
        for log in logs.filter(|_| planned.goal == Goal::DiskLimit) {
            self.leaving.insert((log.broker, log.dir, id), (now, log.bytes));
        }
        expect(history, planned, snapshot);
        self.started.insert(id, Started { planned: planned.clone(), seen: now });
    }

    /// Pauses the partitions whose moves were requested at `requested` and cannot have started because of `failed`.
    pub fn fail(&mut self, now: Monotonic, requested: Monotonic, failed: &Action, error: &str) {
        for (id, started) in self.started.iter().filter(|(_, started)| started.seen == requested) {
            let request = Action::starting(&started.planned);
            if request == *failed || request.depends_on(failed) {
                let pause_ms = self.pauses.get(id).map_or(PAUSE_MS, |it| (it.pause_ms * 2).min(PAUSE_MAX_MS));
                // The request may have taken effect all the same, so the move is awaited first.
                self.pauses.insert(
                    *id,
                    Pause { until: now + SETTLE_MS + pause_ms, pause_ms, error: error.to_owned() },
                );
            }
        }
    }
}

/// Returns whether more than a third of the brokers are fenced. Fenced brokers without replicas do not count.
pub fn is_outage(snapshot: &Snapshot) -> bool {
    let fenced = fenced_with_replicas(snapshot).len();
    3 * fenced > fenced + snapshot.brokers.values().filter(|broker| !broker.is_fenced).count()
}

/// Returns whether a snapshot shows a move as in progress.
pub fn is_in_progress(planned: &Move, partition: &Partition) -> bool {
    match &planned.dir {
        Some(dir) => partition.logs.iter().any(|log| log.is_future && log.broker == dir.broker),
        None => partition.is_reassigning() && partition.target() == planned.target,
    }
}

fn is_done(planned: &Move, snapshot: &Snapshot) -> bool {
    let Some(partition) = snapshot.partition(planned.id()) else { return true };
    let Some(dir) = &planned.dir else { return partition.replicas == planned.target };
    let dirs = snapshot.brokers.get(&dir.broker).and_then(|broker| broker.log_dirs.as_ref());
    let current = partition.log_on(dir.broker).zip(dirs).and_then(|(log, dirs)| dirs.get(log.dir));
    current.is_some_and(|current| current.path == dir.to)
}

fn expect(history: &mut History, planned: &Move, snapshot: &Snapshot) {
    history.held.insert(planned.id());
    if planned.dir.is_none() && snapshot.partition(planned.id()).is_some_and(|it| !it.is_reassigning()) {
        history.expected.insert(planned.id(), planned.target.clone());
    }
}
