//! A model of a cluster that applies actions as Kafka's controller does, and fails a test on an unsafe one.

use std::collections::{BTreeMap, BTreeSet};

use ottla_balancer::{
    Action, Balancer, BalancerConfig, Broker, History, LogDir, Move, Partition, Plan, Rates, ReplicaList,
    ReplicaLog, Round, Snapshot, State, Status, ThrottledReplicas, Topic,
};
use ottla_model::{Monotonic, NodeId, TopicPartition, Uuid};

pub const MIB: u64 = 1 << 20;
pub const GIB: u64 = 1 << 30;
pub const MINUTE_MS: i64 = 60_000;

pub fn ids(brokers: &[i32]) -> Vec<NodeId> {
    brokers.iter().copied().map(NodeId).collect()
}

/// Returns the config of `name=value` pairs that spaces separate.
pub fn config(pairs: &str) -> BalancerConfig {
    let mut config = BalancerConfig::default();
    for (name, value) in pairs.split_whitespace().map(|pair| pair.split_once('=').unwrap()) {
        config.set(name, value).unwrap();
    }
    config
}

#[derive(Clone, Debug, Default)]
pub struct Cluster {
    /// The true state. `usable_bytes` is the space of a directory without its replicas.
    pub state: Snapshot,
    pub now: Monotonic,
    /// The bytes that a copy gains in a tick.
    pub speed: u64,
    /// The bytes of all copies that have started.
    pub copied: u64,
    topics_created: u128,
}

impl Cluster {
    /// Returns brokers from 1 on, each in the rack of its letter, and with 1000 GiB.
    pub fn new(racks: &str) -> Self {
        let mut cluster = Self { speed: u64::MAX, ..Self::default() };
        racks.chars().for_each(|rack| _ = cluster.add_broker(rack, &[1000 * GIB]));
        cluster
    }

    pub fn add_broker(&mut self, rack: char, capacities: &[u64]) -> i32 {
        let id = self.state.brokers.keys().last().map_or(1, |last| last.0 + 1);
        let broker = Broker { rack: Some(rack.into()), rates: Some(Rates::new()), ..Default::default() };
        self.state.brokers.insert(NodeId(id), broker);
        self.set_dirs(id, capacities);
        id
    }

    pub fn set_dirs(&mut self, broker: i32, capacities: &[u64]) {
        let dir = |(at, bytes): (usize, &u64)| LogDir {
            path: format!("/d{at}"),
            total_bytes: Some(*bytes),
            usable_bytes: Some(*bytes),
            ..Default::default()
        };
        self.broker(broker).log_dirs = Some(capacities.iter().enumerate().map(dir).collect());
    }

    /// Adds a partition with these replicas, each in its broker's first directory.
    pub fn add(&mut self, name: &str, replicas: &[i32], bytes: u64) {
        if self.state.topics.values().all(|topic| &*topic.name != name) {
            self.topics_created += 1;
            let topic =
                Topic { name: name.into(), throttled: Some(Default::default()), ..Default::default() };
            self.state.topics.insert(Uuid::from_u128(self.topics_created), topic);
        }
        let replicas = ids(replicas);
        let logs =
            replicas.iter().map(|id| ReplicaLog { broker: *id, bytes, ..Default::default() }).collect();
        let partition = Partition {
            isr: replicas.clone(),
            leader: Some(replicas[0]),
            replicas,
            logs,
            ..Default::default()
        };
        let partitions = &mut self.topic(name).partitions;
        partitions.insert(partitions.len() as i32, partition);
    }

    /// Adds `count` partitions whose replicas are rotations of `brokers`.
    pub fn add_striped(&mut self, name: &str, brokers: &[i32], count: usize, replication: usize, bytes: u64) {
        for first in 0..count {
            let replicas: Vec<i32> = brokers.iter().copied().cycle().skip(first).take(replication).collect();
            self.add(name, &replicas, bytes);
        }
    }

    pub fn broker(&mut self, id: i32) -> &mut Broker {
        self.state.brokers.get_mut(&NodeId(id)).unwrap()
    }

    pub fn dir(&mut self, broker: i32, at: usize) -> &mut LogDir {
        &mut self.broker(broker).log_dirs.as_mut().unwrap()[at]
    }

    pub fn rates(&mut self, broker: i32) -> &mut Rates {
        self.broker(broker).rates.as_mut().unwrap()
    }

    pub fn topic(&mut self, name: &str) -> &mut Topic {
        self.state.topics.values_mut().find(|topic| &*topic.name == name).unwrap()
    }

    pub fn partition(&mut self, name: &str, index: i32) -> &mut Partition {
        self.topic(name).partitions.get_mut(&index).unwrap()
    }

    pub fn set_lists(&mut self, name: &str, leaders: &str, followers: &str) {
        let (leaders, followers) = (ReplicaList::parse(leaders), ReplicaList::parse(followers));
        self.topic(name).throttled = Some(ThrottledReplicas { leaders, followers });
    }

    pub fn lists(&mut self, name: &str) -> [String; 2] {
        let lists = self.topic(name).throttled.as_ref().unwrap();
        [lists.leaders.to_string(), lists.followers.to_string()]
    }

    /// Returns the number of replicas on each broker.
    pub fn counts(&self) -> Vec<usize> {
        let count = |id| self.state.partitions().filter(|(_, _, it)| it.replicas.contains(id)).count();
        self.state.brokers.keys().map(count).collect()
    }

    pub fn reassignments(&self) -> usize {
        self.state.partitions().filter(|(_, _, it)| it.is_reassigning()).count()
    }

    /// Describes the rates and lists that are set.
    pub fn throttles(&self) -> Vec<String> {
        let brokers = self.state.brokers.iter().filter(|(_, it)| it.rates != Some(Rates::new()));
        let topics = self.state.topics.values().filter(|it| it.throttled != Some(Default::default()));
        let brokers = brokers.map(|(id, it)| format!("{id}: {:?}", it.rates));
        brokers.chain(topics.map(|it| format!("{}: {:?}", it.name, it.throttled))).collect()
    }

    /// Returns the most moves that have one broker as their source or target.
    pub fn most_moves_per_broker(&self) -> usize {
        let mut moves = BTreeMap::<NodeId, usize>::new();
        for (_, _, it) in self.state.partitions() {
            let futures = it.logs.iter().filter(|log| log.is_future).map(|log| &log.broker);
            it.adding
                .iter()
                .chain(&it.removing)
                .chain(futures)
                .for_each(|id| *moves.entry(*id).or_default() += 1);
        }
        moves.into_values().max().unwrap_or(0)
    }

    /// Returns what the protocol shows.
    pub fn snapshot(&self) -> Snapshot {
        let mut snapshot = self.state.clone();
        for log in self.state.partitions().flat_map(|(_, _, it)| &it.logs) {
            if let Some(dirs) = snapshot.brokers.get_mut(&log.broker).and_then(|it| it.log_dirs.as_mut()) {
                dirs[log.dir].usable_bytes =
                    dirs[log.dir].usable_bytes.map(|it| it.saturating_sub(log.bytes));
            }
        }
        for broker in snapshot.brokers.values_mut().filter(|broker| broker.is_fenced) {
            (broker.log_dirs, broker.rates) = (None, None);
        }
        for partition in snapshot.topics.values_mut().flat_map(|topic| topic.partitions.values_mut()) {
            partition.logs.retain(|log| self.state.is_live(log.broker));
        }
        snapshot
    }

    /// Returns the snapshot of a broker whose topics are as in `earlier`. The reassignments come from the controller.
    pub fn stale_snapshot(&self, earlier: &Snapshot) -> Snapshot {
        let mut snapshot = self.snapshot();
        for (topic, old) in
            snapshot.topics.iter_mut().filter_map(|(id, it)| Some((it, earlier.topics.get(id)?)))
        {
            topic.throttled = old.throttled.clone();
            for (partition, old) in topic.partitions.values_mut().zip(old.partitions.values()) {
                (partition.isr, partition.leader) = (old.isr.clone(), old.leader);
                if !partition.is_reassigning() {
                    partition.replicas = old.replicas.clone();
                }
            }
        }
        snapshot
    }

    pub fn plan(&self, pairs: &str) -> Plan {
        ottla_balancer::plan(&config(pairs), &self.snapshot(), &History::default())
    }

    pub fn fence(&mut self, id: i32) {
        self.broker(id).is_fenced = true;
        for partition in self.state.topics.values_mut().flat_map(|topic| topic.partitions.values_mut()) {
            if partition.isr.len() > 1 {
                partition.isr.retain(|it| it.0 != id);
            }
        }
        self.elect_missing_leaders();
    }

    fn elect_missing_leaders(&mut self) {
        let live: BTreeSet<NodeId> =
            self.state.brokers.keys().copied().filter(|id| self.state.is_live(*id)).collect();
        for partition in self.state.topics.values_mut().flat_map(|topic| topic.partitions.values_mut()) {
            let may_lead = |id: &NodeId| live.contains(id) && partition.isr.contains(id);
            partition.leader =
                partition.leader.filter(may_lead).or(partition.replicas.iter().copied().find(may_lead));
        }
    }

    /// Starts a reassignment as any tool does.
    pub fn reassign(&mut self, name: &str, index: i32, target: &[NodeId]) {
        let partition = self.partition(name, index);
        partition.adding = target.iter().copied().filter(|id| !partition.replicas.contains(id)).collect();
        partition.removing = partition.replicas.iter().copied().filter(|id| !target.contains(id)).collect();
        partition.replicas = [target, &partition.removing].concat();
        let bytes = partition.bytes() * partition.adding.len() as u64;
        for broker in partition.adding.clone() {
            if partition.log_on(broker).is_none() {
                partition.logs.push(ReplicaLog { broker, ..Default::default() });
            }
        }
        self.copied += bytes;
    }

    /// Carries out a plan at once.
    pub fn carry_out(&mut self, plan: &Plan) {
        let speed = std::mem::replace(&mut self.speed, u64::MAX);
        for it in &plan.moves {
            match &it.dir {
                Some(dir) => self.move_to_dir(dir.broker, &it.partition, &dir.to),
                None => {
                    it.target_dirs
                        .iter()
                        .for_each(|(broker, path)| self.move_to_dir(*broker, &it.partition, path));
                    self.reassign(&it.partition.topic, it.partition.partition, &it.target);
                }
            }
        }
        self.tick(0);
        self.speed = speed;
    }

    fn move_to_dir(&mut self, broker: NodeId, of: &TopicPartition, path: &str) {
        let dir = self.broker(broker.0).log_dirs.iter().flatten().position(|dir| dir.path == path).unwrap();
        let partition = self.partition(&of.topic, of.partition);
        let is_future = partition.replicas.contains(&broker);
        if !is_future {
            partition.logs.retain(|log| log.broker != broker);
        }
        partition.logs.push(ReplicaLog { broker, dir, bytes: 0, is_future });
    }

    /// Applies an action, or returns the error with which the cluster rejects it.
    pub fn apply(&mut self, action: &Action) -> Result<(), &'static str> {
        match action {
            Action::SetRates { broker, .. }
            | Action::RemoveRates { broker, .. }
            | Action::MoveToDir { broker, .. }
                if !self.state.is_live(*broker) =>
            {
                return Err("the broker is down");
            }
            Action::SetRates { broker, rates } => self.rates(broker.0).extend(rates),
            Action::RemoveRates { broker, rates } => {
                self.rates(broker.0).retain(|rate, _| !rates.contains(rate))
            }
            Action::List(edit) | Action::Unlist(edit) => {
                let topic = self.state.topics.get_mut(&edit.topic_id).ok_or("unknown topic")?;
                let ThrottledReplicas { leaders, followers } = topic.throttled.get_or_insert_default();
                for (list, edited) in [(leaders, &edit.entries.leaders), (followers, &edit.entries.followers)]
                {
                    match action {
                        Action::List(_) => list.entries.extend(&edited.entries),
                        _ if edit.is_whole && !edited.is_empty() => *list = Default::default(),
                        _ => list.entries.retain(|entry| !edited.entries.contains(entry)),
                    }
                }
            }
            Action::Reassign(it) => return self.start(it),
            Action::Cancel { topic_id, partition: of, target, .. } => {
                self.state.topics.get(topic_id).ok_or("unknown topic")?;
                let partition = self.partition(&of.topic, of.partition);
                if !partition.is_reassigning() || partition.target() != *target {
                    return Err("no such reassignment");
                }
                let adding = std::mem::take(&mut partition.adding);
                partition.removing.clear();
                drop_replicas(partition, &adding);
                assert!(!partition.isr.is_empty(), "cancelling {of} needs an unclean election");
                self.elect_missing_leaders();
            }
            Action::MoveToDir { broker, partition, path } => self.move_to_dir(*broker, partition, path),
            Action::ElectPreferred(partitions) => {
                for of in partitions {
                    let partition = self.partition(&of.topic, of.partition);
                    if partition.leader.is_some() && partition.isr.contains(&partition.replicas[0]) {
                        partition.leader = Some(partition.replicas[0]);
                    }
                }
            }
        }
        Ok(())
    }

    fn start(&mut self, it: &Move) -> Result<(), &'static str> {
        let partition = self.state.partition(it.id()).ok_or("unknown topic")?;
        // The caller lists the reassignments again, and compares the replicas.
        if partition.is_reassigning() {
            return Err("a reassignment is in progress");
        }
        assert_eq!(
            BTreeSet::from_iter(&it.target).len(),
            partition.replicas.len(),
            "the replication factor: {it:?}"
        );
        if partition.replicas != it.replicas {
            return Err("the replicas have changed");
        }
        let is_cordoned = |id| self.state.brokers[id].log_dirs.iter().flatten().all(|dir| dir.is_cordoned);
        if it.target.iter().any(|id| !self.state.brokers.contains_key(id) || is_cordoned(id)) {
            return Err("the target has a cordoned broker");
        }
        let lists = self.state.topics[&it.topic_id].throttled.as_ref().unwrap();
        for id in it.adding() {
            let is_listed = lists.followers.is_wildcard || lists.followers.entries.contains(&(it.id().1, id));
            let has_rates = self.state.brokers[&id].rates.as_ref().unwrap().len() == 3;
            assert!(is_listed && has_rates, "{it:?} starts without a throttle: {:?}", self.throttles());
        }
        self.reassign(&it.partition.topic, it.partition.partition, &it.target);
        Ok(())
    }

    /// Lets time pass: the replicas on live brokers copy, join the ISR and finish their moves.
    pub fn tick(&mut self, ms: i64) {
        self.now = self.now + ms;
        self.elect_missing_leaders();
        let brokers = &self.state.brokers;
        let is_live = |id: &NodeId| brokers.get(id).is_some_and(|it| !it.is_fenced);
        for partition in self.state.topics.values_mut().flat_map(|topic| topic.partitions.values_mut()) {
            let size = partition.bytes();
            for log in
                partition.logs.iter_mut().filter(|log| partition.leader.is_some() && is_live(&log.broker))
            {
                if partition.replicas.contains(&log.broker)
                    && (log.is_future || !partition.isr.contains(&log.broker))
                {
                    log.bytes = log.bytes.saturating_add(self.speed).min(size);
                    if log.bytes == size && !log.is_future && self.speed > 0 {
                        partition.isr.push(log.broker);
                    }
                }
            }
            while let Some(at) = partition.logs.iter().position(|log| log.is_future && log.bytes == size) {
                let log = partition.logs.remove(at);
                partition.logs.retain(|it| it.broker != log.broker);
                partition.logs.push(ReplicaLog { is_future: false, ..log });
            }
            if partition.adding.iter().all(|id| partition.isr.contains(id)) {
                let removing = std::mem::take(&mut partition.removing);
                partition.adding.clear();
                drop_replicas(partition, &removing);
            }
        }
        self.elect_missing_leaders();
    }

    /// Applies actions as the loop's caller does.
    pub fn apply_all(&mut self, balancer: &mut Balancer, actions: &[Action]) {
        let mut failed: Vec<&Action> = Vec::new();
        for action in actions {
            if failed.iter().any(|it| action.depends_on(it)) {
                failed.push(action);
            } else if let Err(error) = self.apply(action) {
                balancer.failed(self.now, action, error);
                failed.push(action);
            }
        }
    }

    /// Runs a round, and then lets a second pass.
    pub fn round(&mut self, balancer: &mut Balancer, config: &BalancerConfig) -> Round {
        let round = balancer.step(self.now, config, &self.snapshot());
        self.apply_all(balancer, &round.actions);
        self.tick(1000);
        round
    }

    /// Runs rounds until the loop no longer moves, and returns its status.
    pub fn settle(&mut self, balancer: &mut Balancer, config: &BalancerConfig) -> Status {
        let mut last = None;
        for _ in 0..2000 {
            let round = self.round(balancer, config);
            if round.status.state != State::Moving && round.actions.is_empty() {
                return round.status;
            }
            last = Some(round);
        }
        panic!("the loop does not come to rest: {last:?}");
    }
}

fn drop_replicas(partition: &mut Partition, brokers: &[NodeId]) {
    partition.replicas.retain(|id| !brokers.contains(id));
    partition.isr.retain(|id| !brokers.contains(id));
    partition.logs.retain(|log| !brokers.contains(&log.broker));
}
