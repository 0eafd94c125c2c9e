//! Time and order: hosts and clients run a millisecond each, one after the other, and what they send arrives later.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use ottla_commit_log::disk::{CrashImage, SimFault};
use ottla_commit_log::{LogView, names};
use ottla_model::{NodeId, Offset, Uuid};
use ottla_rpc::RpcNetwork;
use ottla_runtime::random;
use ottla_server::node::Node;
use ottla_store::MemoryStore;

use super::client::{self, Shared, lock};
use super::host::{Driven, Host};
use super::invariants::Invariants;
use super::layout::{BROKERS, Layout, Scenario, Scrub, Workload};
use super::ledger::PartitionState;
use super::net::Net;
use super::session::Partition;
use super::topics::{OFFSETS_PARTITIONS, OFFSETS_TOPIC, PARTITIONS, TOPIC};
use crate::planted_bug::PlantedBug;
use crate::probes;
use crate::random::Random;
use crate::world::Failure;

/// The log directory without the metadata log, on hosts that have two.
const SECOND_DIR: &str = "/data2";
/// The host that the clients run on.
pub(super) const CLIENTS: i32 = 100;
const INVARIANTS_EVERY_MS: u64 = 10;
/// How long a healed cluster may take until all replicas are in sync and equal.
pub(super) const RECOVERY_MS: u64 = 90_000;

/// What a seed came to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// Of every byte that arrived anywhere, and when.
    pub trace: u64,
    pub acknowledged: usize,
    pub reads: usize,
    /// That were written to.
    pub topics: usize,
    pub generations: usize,
    /// Features that were raised, and votes that were taken away.
    pub changes: usize,
    pub crashes: usize,
    pub stops: usize,
}

pub struct World {
    pub now_ms: u64,
    pub random: Random,
    pub net: Net,
    pub hosts: Vec<Host>,
    /// The object store of all brokers that have one.
    pub(super) store: Arc<MemoryStore>,
    pub(super) clients: Driven,
    pub(super) ledger: Shared,
    pub(super) invariants: Invariants,
    /// The number of hosts, from the first on, that are brokers.
    pub(super) brokers: i32,
    /// The hosts that have crashed between two disk operations, until the workload takes them.
    pub(super) interrupted: Vec<i32>,
    /// The number of nodes that have exited because of their disks.
    pub(super) disk_exits: usize,
    /// For each host: the last image that was checked.
    images: BTreeMap<i32, Offset>,
    pub(super) crashes: usize,
    stops: usize,
    /// The factor by which faults are shortened.
    pub speedup: i64,
    /// When a host that is down comes back.
    due: Vec<(u64, i32)>,
    /// The hosts that do not come back, even if that is due.
    pub(super) held_down: BTreeSet<i32>,
    /// When a host's power fails.
    power_cuts: Vec<(u64, i32)>,
    /// When a broken disk is replaced.
    repairs: Vec<(u64, i32)>,
    /// When the full disk of a host gets free space.
    full_disks: Vec<(u64, i32)>,
    /// Whether no power loss takes away what was acknowledged.
    pub synced: bool,
    /// The host that lost power last, and with it what was acknowledged, until all replicas are in sync again.
    lost_power: Option<i32>,
    /// The broker that will become the last ISR member and lose power, as soon as the cluster is healthy. Random faults
    /// alone lead to such a loss in only one run of a hundred.
    pub last_in_sync: Option<i32>,
    event_log: Vec<String>,
}

/// Builds the world of a seed and runs `script` in it.
pub(super) fn simulate<R>(
    seed: u64,
    planted_bug: Option<PlantedBug>,
    workload: Workload,
    script: impl FnOnce(&mut World) -> Result<R, String>,
) -> Result<R, Failure> {
    simulate_in(seed, || World::new(seed, planted_bug, workload, None), script)
}

/// Runs `script` in the world that `build` returns.
pub(super) fn simulate_in<R>(
    seed: u64,
    build: impl FnOnce() -> World,
    script: impl FnOnce(&mut World) -> Result<R, String>,
) -> Result<R, Failure> {
    probes::watch_panics();
    random::set_for_thread(Some(seed));
    let mut world = build();
    let outcome = script(&mut world);
    probes::add_simulated_ms(world.now_ms);
    random::set_for_thread(None);
    ottla_runtime::clock::set_for_thread(None);
    outcome.map_err(|what| {
        world.note(what.clone());
        world.describe();
        Failure { seed, what, event_log: std::mem::take(&mut world.event_log) }
    })
}

impl World {
    /// Builds a cluster, on the `shared` network of another one if that is given.
    pub(super) fn new(
        seed: u64,
        planted_bug: Option<PlantedBug>,
        workload: Workload,
        shared: Option<&Net>,
    ) -> Self {
        let mut random = Random::new(seed);
        let net = shared.map_or_else(|| Net::new(random.number(), 3), |net| net.at(workload.site()));
        // A separate random stream, so that the rest of the run does not depend on these choices.
        let mut apart = Random::new(!seed);
        let mut layout = Layout {
            brokers: 1..=BROKERS,
            controllers: if random.chance(400) { BROKERS + 1..=BROKERS + 3 } else { 1..=BROKERS },
            release: [None, Some("4.1"), Some("4.2"), Some("4.3")][random.below(4) as usize],
            static_voters: random.chance(300),
            log_dirs: if random.chance(300) { &["/data", SECOND_DIR] } else { &["/data"] },
            synced: apart.chance(300) || planted_bug == Some(PlantedBug::ForgetRecords),
            sync_ms_max: [0, 0, 30, 400][apart.below(4) as usize],
            sent_arrives: apart.chance(500),
            replaces_controllers: apart.chance(500),
            sync_seed: apart.number(),
            scrub: Scrub::of_run(seed, workload, planted_bug),
            properties: String::new(),
            features: Vec::new(),
            workload,
        };
        if workload.has_sessions() {
            // A quorum of one is cheap to simulate, and the other workloads test its elections.
            layout.controllers = BROKERS + 1..=BROKERS + 1;
            layout.sync_ms_max /= 10;
            // The producers use `transaction.version` 2.
            layout.release = None;
        }
        if let Workload::Scenario(Scenario::ProcessesAreKilled | Scenario::ConnectionsAreRejected) = workload
        {
            // The kernel closes the idle connections of a killed process, and slow syncs would hide the time to fence.
            layout = Layout { sent_arrives: true, sync_ms_max: 0, log_dirs: &["/data"], ..layout };
        } else if let Workload::Scenario(_) = workload {
            // The quorum must outlive the brokers, and the scripts expect unsynced records in one directory.
            layout = Layout {
                controllers: BROKERS + 1..=BROKERS + 1,
                log_dirs: &["/data"],
                synced: false,
                ..layout
            };
        }
        // Controllers that are paused together with their brokers fence no broker.
        let is_apart = *layout.controllers.start() > BROKERS;
        let last_in_sync = (is_apart && apart.chance(400)).then(|| 1 + apart.below(BROKERS.into()) as i32);
        Self { last_in_sync, ..Self::of_layout(&layout, random, net, planted_bug) }
    }

    /// Builds a cluster whose hosts start in the first step.
    pub(super) fn of_layout(
        layout: &Layout,
        mut random: Random,
        net: Net,
        planted_bug: Option<PlantedBug>,
    ) -> Self {
        let (workload, synced) = (layout.workload, layout.synced);
        let store = MemoryStore::new();
        let hosts: Vec<Host> =
            layout.hosts().map(|id| Host::format(id, layout, &net, store.clone(), planted_bug)).collect();
        let ledger = Shared::default();
        // Only the operator changes the voters.
        lock(&ledger).all_vote = workload != Workload::Mixed;
        let clients = Driven::new(0, 0, 0);
        let rpc = RpcNetwork::over(net.of(CLIENTS));
        let acks = if planted_bug == Some(PlantedBug::AnswerEarly) { 1 } else { -1 };
        for task in client::tasks(&rpc, layout, &mut random, &ledger, acks) {
            clients.spawn(task);
        }
        let (due, event_log) = (layout.hosts().map(|id| (1, id)).collect(), vec![format!("{layout:?}")]);
        let (crashes, stops, power_cuts, repairs, lost_power) = (0, 0, Vec::new(), Vec::new(), None);
        Self {
            now_ms: 0,
            random,
            net,
            hosts,
            store,
            clients,
            ledger,
            invariants: Invariants::default(),
            brokers: *layout.brokers.end(),
            interrupted: Vec::new(),
            disk_exits: 0,
            images: BTreeMap::new(),
            crashes,
            stops,
            speedup: workload.speedup(),
            due,
            held_down: BTreeSet::new(),
            power_cuts,
            repairs,
            full_disks: Vec::new(),
            synced,
            lost_power,
            last_in_sync: None,
            event_log,
        }
    }

    /// Returns a random duration of a fault in milliseconds: `min + 0..spread`, divided by the speedup.
    pub fn duration(&mut self, min: i64, spread: i64) -> u64 {
        ((min + self.random.below(spread)) / self.speedup) as u64
    }

    /// Ends the faults of the network and all pauses. Hosts and disks recover on their own schedule.
    pub(super) fn heal(&mut self) {
        self.note("all faults are healed".to_owned());
        self.net.heal();
        self.net.set_delay(3);
        self.hosts.iter_mut().for_each(|host| host.paused_until = 0);
    }

    /// Heals all faults, and waits until all replicas are in sync and accept writes.
    pub(super) fn recover(&mut self) -> Result<(), String> {
        self.heal();
        lock(&self.ledger).winds_down = true;
        let until = self.now_ms + RECOVERY_MS;
        let progress = lock(&self.ledger).acknowledgements();
        while self.now_ms < until
            && !(self.is_whole()
                && self.full_disks.is_empty()
                && lock(&self.ledger).all_vote
                && lock(&self.ledger).acknowledgements() > progress + 20)
        {
            self.step()?;
        }
        if !self.is_whole() {
            return Err(format!("replicas are not in sync {RECOVERY_MS} ms after everything healed"));
        }
        if !lock(&self.ledger).all_vote {
            return Err(format!(
                "not every controller has its vote {RECOVERY_MS} ms after everything healed"
            ));
        }
        if lock(&self.ledger).acknowledgements() <= progress + 20 {
            return Err(format!("nothing is acknowledged {RECOVERY_MS} ms after everything healed"));
        }
        Ok(())
    }

    pub(super) fn audit_and_report(&mut self) -> Result<Report, String> {
        self.audit()?;
        let ledger = lock(&self.ledger);
        Ok(Report {
            trace: self.net.trace(),
            acknowledged: ledger.acknowledgements(),
            reads: ledger.reads(),
            topics: ledger.topics(),
            generations: ledger.generations(),
            changes: ledger.features() + ledger.voters_changed,
            crashes: self.crashes,
            stops: self.stops,
        })
    }

    pub(super) fn advance(&mut self, ms: u64) -> Result<(), String> {
        (0..ms).try_for_each(|_| self.step())
    }

    /// Runs the simulation until `is_reached`. Fails with the description `what` after `ms_max`.
    pub(super) fn wait(
        &mut self,
        ms_max: u64,
        what: &str,
        is_reached: impl Fn(&Self) -> bool,
    ) -> Result<(), String> {
        let deadline = self.now_ms + ms_max;
        while !is_reached(self) {
            if self.now_ms >= deadline {
                return Err(format!("timed out after {ms_max} ms of waiting until {what}"));
            }
            self.advance(10)?;
        }
        Ok(())
    }

    /// A millisecond.
    pub(super) fn step(&mut self) -> Result<(), String> {
        self.now_ms += 1;
        let now = self.now_ms;
        let is_due = |(at, id): &mut (u64, i32)| *at <= now && !self.held_down.contains(id);
        let due: Vec<i32> = self.due.extract_if(.., is_due).map(|(_, id)| id).collect();
        due.into_iter().for_each(|id| self.start(id));
        let cut: Vec<i32> = self.power_cuts.extract_if(.., |(at, _)| *at <= now).map(|(_, id)| id).collect();
        for id in cut {
            // Back before its session is over.
            self.crash_for(id, CrashImage::LoseUnsynced, 1_000);
        }
        let repaired: Vec<i32> =
            self.repairs.extract_if(.., |(at, _)| *at <= now).map(|(_, id)| id).collect();
        for id in repaired {
            let host = &self.hosts[id as usize - 1];
            if host.disk_is_broken || host.dir_is_broken {
                self.crash(id, CrashImage::ProcessKilled);
            }
        }
        for (_, id) in self.full_disks.extract_if(.., |(at, _)| *at <= now) {
            let host = &self.hosts[id as usize - 1];
            if !host.disk_is_broken && !host.dir_is_broken {
                host.disk.heal();
            }
        }
        self.replace_disk();
        self.net.deliver(now);
        let first = self.random.below(self.hosts.len() as i64) as usize;
        let count = self.hosts.len();
        for index in (0..count).map(|index| (first + index) % count) {
            self.hosts[index].run_until(now);
            probes::take_lines().iter().for_each(|line| self.note(format!("node {}: {line}", index + 1)));

            self.look_after(index)?;
        }
        self.clients.run_until(now);
        let is_due = self.power_cuts.is_empty() && now.is_multiple_of(100);
        if self.lost_power.is_some() && is_due && self.all_in_sync() {
            self.lost_power = None;
        }
        if let Some(panic) = probes::take_panic() {
            return Err(format!("a task has {panic}"));
        }
        if now.is_multiple_of(INVARIANTS_EVERY_MS) {
            self.invariants.check(&self.hosts)?;
            self.hosts.iter().try_for_each(Host::check_findings)?;
        }
        self.note_metadata();
        match lock(&self.ledger).broken() {
            Some(broken) => Err(broken.to_owned()),
            None => Ok(()),
        }
    }

    /// Immediately records in the ledger what the hosts have read from the metadata log.
    fn note_metadata(&mut self) {
        for (host, node) in self.hosts.iter().filter_map(|host| Some((host.id, host.node()?))) {
            let image = node.image();
            let offset = image.provenance.offset;
            if self.images.insert(host, offset) == Some(offset) {
                continue;
            }
            let mut ledger = lock(&self.ledger);
            for known in (1..=self.brokers).filter_map(|broker| image.cluster.broker(NodeId(broker))) {
                ledger.knows(host, known.id.0, known.epoch.0);
            }
            let partitions =
                image.topics.by_name(OFFSETS_TOPIC).into_iter().flat_map(|topic| &topic.partitions);
            for (index, partition) in partitions {
                ledger.coordinates(*index, partition.leader.0, offset);
            }
            for topic in image.topics.iter() {
                for (index, known) in &topic.partitions {
                    let state =
                        PartitionState { leader_epoch: known.leader_epoch.0, in_sync: known.isr.len() };
                    ledger.sees(host, (topic.id, *index), offset, state);
                }
            }
        }
    }

    /// Takes away what has ended.
    fn look_after(&mut self, index: usize) -> Result<(), String> {
        let id = index as i32 + 1;
        if self.hosts[index].is_up() && self.hosts[index].disk.stopped() {
            // The node has run on to the end of this step, and nothing of that may arrive anywhere.
            self.net.crash(id, false);
            self.note(format!("host {id} is interrupted between two disk operations"));
            self.crash(id, CrashImage::ProcessKilled);
            self.interrupted.push(id);
        }
        if self.hosts[index].has_stopped() {
            self.stops += 1;
            self.note(format!("host {id} has stopped"));
            self.hosts[index].crash(CrashImage::ProcessKilled);
            self.comes_back(id, 9_000);
        }
        match self.hosts[index].ended() {
            Some(reason) if self.hosts[index].explains(&reason) || self.led_before(id, &reason) => {
                self.disk_exits += 1;
                self.note(format!("node {id} exits: {reason}"));
                self.crash(id, CrashImage::ProcessKilled);
                Ok(())
            }
            Some(reason) => Err(format!("node {id} exits: {reason}")),
            None => Ok(()),
        }
    }

    /// Returns whether a controller exited because it was the leader before its disk was emptied. It must not act as
    /// its former self, which its peers regard as the leader until they elect another.
    fn led_before(&self, id: i32, reason: &str) -> bool {
        lock(&self.ledger).newcomer == Some(id) && reason.contains("was emptied while it led")
    }

    pub fn crash(&mut self, id: i32, image: CrashImage) {
        self.crash_for(id, image, 9_000);
    }

    /// Crashes a running node whose volume is then mounted again, without a reboot.
    pub fn remount(&mut self, id: i32, image: CrashImage) {
        let disk = self.hosts[id as usize - 1].disk.remount(image);
        self.crash(id, image);
        self.note(format!("host {id} has not rebooted, and mounts its volume again"));
        self.hosts[id as usize - 1].disk = disk;
    }

    /// Kills a node's process. It stays down until [`Self::start`].
    pub(super) fn kill(&mut self, id: i32) {
        self.crash(id, CrashImage::ProcessKilled);
        self.due.retain(|(_, due)| *due != id);
    }

    pub(super) fn start(&mut self, id: i32) {
        self.note(format!("host {id} starts"));
        self.hosts[id as usize - 1].start(self.now_ms);
    }

    /// It comes back within `ms_max`.
    fn crash_for(&mut self, id: i32, image: CrashImage, ms_max: i64) {
        let host = &mut self.hosts[id as usize - 1];
        if !host.is_up() {
            return;
        }
        host.crash(image);
        if image != CrashImage::ProcessKilled && !self.synced {
            self.lost_power = Some(id);
        }
        self.crashes += 1;
        self.note(format!("host {id} crashes: {image:?}"));
        self.comes_back(id, ms_max);
    }

    /// Replaces a controller's machine, and all its data, as the operator requested.
    fn replace_disk(&mut self) {
        let Some(id) = lock(&self.ledger).to_replace.take() else { return };
        self.crash(id, CrashImage::ProcessKilled);
        let times = lock(&self.ledger).new_disks(id);
        self.note(format!("host {id} gets an empty disk"));
        self.hosts[id as usize - 1].replace_disk(times);
    }

    fn comes_back(&mut self, id: i32, ms_max: i64) {
        let at = self.now_ms + self.duration(50, ms_max);
        self.due.push((at, id));
    }

    /// A disk fails, and is whole when the node starts again. What a failed sync was for counts as lost.
    pub fn break_disk(&mut self, id: i32, fault: SimFault) {
        self.note(format!("the disk of host {id} fails: {fault:?}"));
        let host = &mut self.hosts[id as usize - 1];
        host.disk.inject(fault);
        host.disk_is_broken = true;
        if matches!(fault, SimFault::FailSync(_)) {
            self.lost_power = Some(id);
        }
        self.is_repaired(id);
    }

    /// Leaves a host's disk only a few free bytes, for some seconds.
    pub fn fill_disk(&mut self, id: i32) {
        let (left, ms) = (self.random.below(2000) as u64, self.duration(500, 9000));
        let host = &self.hosts[id as usize - 1];
        // A node may exit if its disk is full before its first start has created the reserve.
        let has_started =
            host.node().is_some() || host.disk.files().iter().any(|it| it.0.ends_with(names::RESERVE));
        if !host.disk_is_broken && has_started {
            host.disk.inject(SimFault::Full(host.disk.used_bytes() + left));
            self.note(format!("the disk of host {id} has {left} bytes left for {ms} ms"));
            self.full_disks.push((self.now_ms + ms, id));
        }
    }

    /// One directory of several fails, and is whole when the node starts again.
    pub fn break_dir(&mut self, id: i32) {
        self.note(format!("{SECOND_DIR} of host {id} fails"));
        let host = &mut self.hosts[id as usize - 1];
        host.disk.fail_dir(Path::new(SECOND_DIR));
        host.dir_is_broken = true;
        self.is_repaired(id);
    }

    fn is_repaired(&mut self, id: i32) {
        let at = self.now_ms + self.duration(500, 9000);
        self.repairs.push((at, id));
    }

    /// All brokers but one pause until they are fenced, and that one loses its power when it is the last in sync.
    pub fn lose_last_in_sync(&mut self, id: i32) {
        self.note(format!("all brokers but {id} pause, and it will lose its power"));
        for other in (1..=BROKERS).filter(|other| *other != id) {
            let ms = self.duration(3_500, 4_000);
            self.hosts[other as usize - 1].paused_until = self.now_ms + ms;
        }
        // No other host may lose data until then.
        self.lost_power = Some(id);
        let at = self.now_ms + self.duration(2_000, 2_000);
        self.power_cuts.push((at, id));
    }

    pub fn stop(&mut self, id: i32) {
        self.note(format!("host {id} starts a controlled shutdown"));
        self.hosts[id as usize - 1].stop();
    }

    /// Whether a host's power may fail.
    pub fn may_lose_power(&self) -> bool {
        if self.synced { !self.has_lost_power() } else { self.is_whole() }
    }

    /// Whether nothing would be lost with one host's page cache.
    pub fn is_whole(&self) -> bool {
        self.lost_power.is_none() && self.all_in_sync()
    }

    /// Whether a host that lost power may still lack what was acknowledged.
    pub fn has_lost_power(&self) -> bool {
        self.lost_power.is_some()
    }

    /// Whether every host runs, and says that all replicas of everything are in sync.
    fn all_in_sync(&self) -> bool {
        self.hosts.iter().all(|host| {
            !host.disk_is_broken
                && !host.dir_is_broken
                && host.node().is_some_and(|node| {
                    let image = node.image();
                    let mut partitions =
                        image.topics.iter().flat_map(|topic| topic.partitions.values()).peekable();
                    partitions.peek().is_some()
                        && partitions.all(|partition| {
                            partition.leader.0 > 0 && partition.isr.len() == BROKERS as usize
                        })
                })
        })
    }

    /// In the end every replica holds the same bytes, and all that was acknowledged.
    fn audit(&mut self) -> Result<(), String> {
        // All writes have stopped, and the followers catch up.
        self.clients = Driven::new(self.now_ms, 0, 0);
        self.net.crash(CLIENTS, false);
        self.advance(3_000)?;
        let nodes: Vec<(i32, Arc<Node>)> =
            self.hosts[..BROKERS as usize].iter().filter_map(|host| Some((host.id, host.node()?))).collect();
        let image = nodes[0].1.image().clone();
        for (name, partitions) in [(TOPIC, PARTITIONS), (OFFSETS_TOPIC, OFFSETS_PARTITIONS)] {
            let known = image.topics.by_name(name).map_or(0, |topic| topic.partitions.len());
            if known != partitions as usize {
                return Err(format!("{name} has {known} of its {partitions} partitions"));
            }
        }
        for topic in image.topics.iter() {
            for &partition in topic.partitions.keys() {
                let name = format!("{}-{partition}", topic.name);
                let mut first: Option<Bytes> = None;
                for (id, node) in &nodes {
                    let log = content(node, topic.id, partition)
                        .map_err(|error| format!("host {id}, {name}: {error}"))?;
                    // The cleaner has its own pace on each broker.
                    if &*topic.name == OFFSETS_TOPIC {
                        continue;
                    }
                    lock(&self.ledger).audit(*id, (topic.id, partition), log.clone());
                    let first = first.get_or_insert_with(|| log.clone());
                    if *first != log {
                        let difference = first_difference(log, first.clone());
                        return Err(format!("the logs of {name} differ on hosts {id} and 1: {difference}"));
                    }
                }
            }
        }
        for host in &self.hosts {
            if let Some(node) = host.node() {
                lock(&self.ledger).audit_features(host.id, &node.image().features);
            }
        }
        lock(&self.ledger).broken().map_or(Ok(()), |broken| Err(broken.to_owned()))
    }

    /// Logs every host's view of the partitions, for debugging a failure.
    pub(super) fn describe(&mut self) {
        let nodes: Vec<_> = self.hosts.iter().filter_map(|host| Some((host.id, host.node()?))).collect();
        for (id, node) in nodes {
            let image = node.image();
            for topic in image.topics.iter() {
                for (index, known) in &topic.partitions {
                    let handle = node.broker().partitions.by_name(&topic.name, *index).ok();
                    let log = handle.map(|handle| {
                        let view = handle.view();
                        (view.log_start_offset(), view.high_watermark(), view.log_end_offset())
                    });
                    self.note(format!(
                        "host {id}, image {}: {}-{index} is led by {} in epoch {}, in sync {:?}, partition epoch {}, eligible {:?}, last known {:?}, log {log:?}",
                        image.provenance.offset, topic.name, known.leader, known.leader_epoch, known.isr, known.partition_epoch, known.elr, known.last_known_elr
                    ));
                }
            }
        }
    }

    pub fn note(&mut self, line: String) {
        self.event_log.push(format!("{:>9.3} {line}", self.now_ms as f64 / 1000.0));
    }

    /// Moves the events of the cluster in the west to this cluster's event log.
    pub(super) fn take_events(&mut self, west: &mut World) {
        self.event_log.extend(west.event_log.drain(..).map(|line| format!("{line} (west)")));
    }
}

/// A replica's log from its beginning to its end.
fn content(node: &Node, topic: Uuid, partition: i32) -> Result<Bytes, String> {
    let handle = node.broker().partitions.by_id(topic, partition).map_err(|code| code.name().to_owned())?;
    let view = handle.view();
    let (mut at, end) = (view.log_start_offset(), view.log_end_offset());
    let mut content = Vec::new();
    while at < end {
        let bytes = handle.read_bytes(at, 1 << 20).map_err(|error| error.to_string())?;
        let (mut next, mut batches) = (at, ottla_record::Batches::new(bytes.clone()));
        for batch in &mut batches {
            next = Offset(batch.map_err(|error| error.to_string())?.header.last_offset().0 + 1);
        }
        if next == at {
            break;
        }
        // A read may end inside a batch, which the next one returns whole.
        content.extend_from_slice(&bytes[..bytes.len() - batches.rest().len()]);
        at = next;
    }
    Ok(content.into())
}

/// Describes the first pair of batches that differ between two logs.
fn first_difference(one: Bytes, other: Bytes) -> String {
    let headers =
        |log| ottla_record::Batches::new(log).map(|batch| format!("{:?}", batch.map(|it| it.header)));
    match headers(one).zip(headers(other)).find(|(one, other)| one != other) {
        Some((one, other)) => format!("{one} and {other}"),
        None => "the batch headers that both have are equal".to_owned(),
    }
}

/// Returns the log of a running replica.
pub(super) fn view(world: &World, host: i32, partition: Partition) -> Result<LogView, String> {
    let node = world.hosts[host as usize - 1].node().ok_or_else(|| format!("host {host} is down"))?;
    let handle = node.broker().partitions.by_name(partition.topic, partition.index);
    let handle = handle.map_err(|code| format!("{partition} on host {host}: {}", code.name()))?;
    handle.run_blocking(|it| it.log.view()).ok_or_else(|| format!("{partition} has left host {host}"))
}
