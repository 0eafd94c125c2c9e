//! A host: a disk, a clock, and while it is up a runtime with the node that ships.

use std::future::Future;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::panic::Location;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ottla_commit_log::disk::CrashImage;
use ottla_commit_log::{DamageKind, Disk, JournalConfig, SimDisk};

use ottla_model::{Millis, Monotonic, Uuid};
use ottla_runtime::clock::{self, Clock};

use ottla_server::config::{Properties, ServerConfig};
use ottla_server::environment::Environment;
use ottla_server::node::{Node, RunningNode};
use ottla_server::storage::{self, FormatOptions, Quorum};
use ottla_store::Store;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::layout::{CLIENT_PORT, Layout, Workload};
use super::life::{Life, SharedLife, lock, node};
use super::net::Net;
use super::tamper;
use super::topics::OFFSETS_PARTITIONS;
use crate::node::{CLUSTER, CONTROLLER_PORT, directory_id, initial_controller, replaced_directory_id};
use crate::planted_bug::{self, PlantedBug};
use crate::random::Random;

/// Wall time at the beginning.
pub const BEGIN_MS: i64 = 1_700_000_000_000;

/// The clocks that the world moves, and how long a disk's syncs take.
struct WorldClock {
    steady: AtomicI64,
    /// How far the wall clock is ahead.
    skew_ms: AtomicI64,
    sync_ms_max: i64,
    delays: Mutex<Delays>,
    random: Mutex<Random>,
}

/// The places at which a node's background work falls behind its other tasks.
#[derive(Clone, Copy, Debug, Default)]
pub struct Delays {
    /// Selects a quarter of all places.
    pub seed: Option<u64>,
    /// All places in the source files whose paths end with this.
    pub file: Option<&'static str>,
}

impl Clock for WorldClock {
    fn now(&self) -> Millis {
        Millis(self.steady().0 + self.skew_ms.load(Ordering::Relaxed))
    }

    fn steady(&self) -> Monotonic {
        Monotonic(self.steady.load(Ordering::Relaxed))
    }

    fn sync_time(&self) -> Duration {
        match self.sync_ms_max {
            0 => Duration::ZERO,
            max => Duration::from_millis(lock(&self.random).below(max) as u64),
        }
    }

    fn delay_at(&self, site: &'static Location<'static>) -> Duration {
        let Delays { seed, file } = *lock(&self.delays);
        let is_selected = |seed| {
            let mut hasher = DefaultHasher::new();
            (seed, site.file(), site.line()).hash(&mut hasher);
            hasher.finish().is_multiple_of(4)
        };
        if !seed.is_some_and(is_selected) && !file.is_some_and(|file| site.file().ends_with(file)) {
            return Duration::ZERO;
        }
        let mut random = lock(&self.random);
        let ms_max = [5, 50, 500, 1_500][random.below(4) as usize];
        Duration::from_millis(random.below(ms_max) as u64)
    }
}

/// A runtime whose time is the world's.
pub struct Driven {
    runtime: Runtime,
    /// The runtime's clock stood there when the world's stood at `since_ms`.
    origin: Instant,
    since_ms: u64,
    clock: Arc<WorldClock>,
}

impl Driven {
    pub fn new(now_ms: u64, sync_ms_max: i64, seed: u64) -> Self {
        let runtime = Builder::new_current_thread().enable_time().start_paused(true).build();
        let runtime = runtime.expect("a runtime of one thread");
        let origin = runtime.block_on(async { Instant::now() });
        let (steady, random) = (AtomicI64::new(BEGIN_MS + now_ms as i64), Mutex::new(Random::new(seed)));
        let clock =
            Arc::new(WorldClock { steady, skew_ms: 0.into(), sync_ms_max, delays: Mutex::default(), random });
        Self { runtime, origin, since_ms: now_ms, clock }
    }

    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.runtime.spawn(task);
    }

    /// Runs everything that can run until the world's time is `now_ms`.
    pub fn run_until(&self, now_ms: u64) {
        self.clock.steady.store(BEGIN_MS + now_ms as i64, Ordering::Relaxed);
        clock::set_for_thread(Some(self.clock.clone()));
        let until = self.origin + Duration::from_millis(now_ms - self.since_ms);
        self.runtime.block_on(async {
            // A pause is noticed at its end and not lived through.
            let behind = until - Instant::now();
            if behind > Duration::from_millis(1) {
                tokio::time::advance(behind - Duration::from_millis(1)).await;
            }
            tokio::time::sleep_until(until).await;
        });
    }

    /// Everything in it is gone.
    pub fn end(self) {
        clock::set_for_thread(Some(self.clock.clone()));
        drop(self.runtime);
    }
}

pub struct Host {
    pub id: i32,
    pub disk: SimDisk,
    config: ServerConfig,
    net: Net,
    /// The object store with which the node starts.
    pub(super) store: Arc<dyn Store>,
    planted_bug: Option<PlantedBug>,
    sync_ms_max: i64,
    /// Of each life's syncs.
    seeds: Random,
    sent_arrives: bool,
    /// Whether a killed process leaves its writes unsynced, so that a later power failure can take them.
    kill_keeps_unsynced: bool,
    up: Option<Driven>,
    life: SharedLife,
    stopping: Arc<Notify>,
    /// Whether a shutdown of the node was requested.
    is_stopping: bool,
    /// The disk fails, or will; until the next start.
    pub disk_is_broken: bool,
    /// One directory of several fails, until the next start: no reason to end.
    pub dir_is_broken: bool,
    /// Whether the run has damaged or removed files of this host on purpose, or has a planted bug that may do so.
    pub(super) may_find_damage: bool,
    /// Nothing of it runs until then.
    pub paused_until: u64,
    pub skew_ms: i64,
    pub delays: Delays,
}

fn other_directory_id(id: i32, index: usize) -> Uuid {
    Uuid::from_u128((2000 + id as u128) << 64 | (7 + index as u128))
}

fn config(id: i32, layout: &Layout) -> ServerConfig {
    let servers = |prefix: fn(i32) -> String| {
        let servers: Vec<String> = layout
            .controllers
            .clone()
            .map(|id| format!("{}node{id}:{CONTROLLER_PORT}", prefix(id)))
            .collect();
        servers.join(",")
    };
    let quorum = match layout.static_voters {
        true => format!("controller.quorum.voters={}", servers(|id| format!("{id}@"))),
        false => format!("controller.quorum.bootstrap.servers={}", servers(|_| String::new())),
    };
    let (client, controller) =
        (format!("PLAINTEXT://node{id}:{CLIENT_PORT}"), format!("CONTROLLER://node{id}:{CONTROLLER_PORT}"));
    let (roles, listeners) = match (layout.brokers.contains(&id), layout.controllers.contains(&id)) {
        (true, true) => ("broker,controller", format!("{client},{controller}")),
        (true, false) => ("broker", client),
        _ => ("controller", controller),
    };
    let text = format!(
        "node.id={id}\nprocess.roles={roles}\nlisteners={listeners}\n\
         controller.listener.names=CONTROLLER\n{quorum}\nlog.dirs={}\n\
         broker.session.timeout.ms=3000\nbroker.heartbeat.interval.ms=500\nreplica.lag.time.max.ms=3000\n\
         default.replication.factor=3\nmin.insync.replicas=2\n\
         offsets.topic.num.partitions={OFFSETS_PARTITIONS}\n\
         offsets.topic.replication.factor=3\nnum.recovery.threads.per.data.dir=1\nlog.cleaner.threads=1\n\
         replica.fetch.wait.max.ms=200\nnum.replica.fetchers=2\nlog.roll.ms=8000\n\
         log.cleaner.backoff.ms=1000\ngroup.initial.rebalance.delay.ms=500\n\
         metadata.log.max.record.bytes.between.snapshots=20000\n{}{}{}{}",
        layout.log_dirs.join(","),
        if layout.synced { "log.flush.interval.messages=1\n" } else { "" },
        layout.scrub.properties(),
        layout.workload.properties(id),
        layout.properties
    );
    let properties = Properties::parse("sim", &text).expect("the configs are well-formed");
    let mut config = ServerConfig::from_properties(&properties).expect("the configs are valid").0;
    // With these limits, a short run reuses files, runs out of them, and closes an idle journal.
    config.log_manager.journal = Some(JournalConfig {
        file_bytes: 128 << 10,
        files_max: 3,
        queued_bytes_max: 32 << 10,
        file_ms_max: 2_000,
        idle_ms: 4_000,
        sync_threads_max: 1,
    });
    config
}

fn format(disk: &SimDisk, config: &ServerConfig, options: FormatOptions, directory: Uuid) {
    // The directory with the metadata log is formatted last; an initial controller's has its id from the quorum.
    let others = config.log_dirs.iter().filter(|dir| **dir != config.metadata_log_dir);
    let others = (0..others.count()).map(|index| other_directory_id(config.node_id.0, index));
    let mut ids = others.chain([directory]);
    let next_id = || ids.next().expect("an id for each directory");
    storage::format(disk, config, &options, Millis(BEGIN_MS), next_id)
        .expect("a fresh disk can be formatted");
}

impl Host {
    pub fn format(
        id: i32,
        layout: &Layout,
        net: &Net,
        store: Arc<dyn Store>,
        planted_bug: Option<PlantedBug>,
    ) -> Self {
        let disk = SimDisk::new();
        let config = config(id, layout);
        let quorum = match layout.controllers.contains(&id) && !layout.static_voters {
            true => Quorum::Initial(layout.controllers.clone().map(initial_controller).collect()),
            false => Quorum::Configured,
        };
        let features = layout.features.clone();
        let release_version = layout.release.map(str::to_owned);
        let cluster_id = layout.workload.site().cluster_id().to_owned();
        let options =
            FormatOptions { cluster_id, quorum, release_version, features, ..FormatOptions::default() };
        format(&disk, &config, options, directory_id(id));
        Self {
            id,
            disk,
            config,
            net: net.clone(),
            store,
            planted_bug,
            sync_ms_max: layout.sync_ms_max,
            seeds: Random::new(layout.sync_seed ^ id as u64),
            sent_arrives: layout.sent_arrives,
            kill_keeps_unsynced: layout.workload == Workload::Combined,
            up: None,
            life: Arc::default(),
            stopping: Arc::default(),
            is_stopping: false,
            disk_is_broken: false,
            dir_is_broken: false,
            may_find_damage: planted_bug.is_some(),
            paused_until: 0,
            skew_ms: 0,
            delays: Delays::default(),
        }
    }

    /// An empty disk in place of the one that it had: a controller that is to join the quorum again, as
    /// [`replaced_directory_id`].
    pub fn replace_disk(&mut self, times: u32) {
        self.disk = SimDisk::new();
        let quorum = if self.config.quorum.voters.is_empty() { Quorum::None } else { Quorum::Configured };
        let options = FormatOptions { cluster_id: CLUSTER.into(), quorum, ..FormatOptions::default() };
        format(&self.disk, &self.config, options, replaced_directory_id(self.id, times));
    }

    /// Replaces log directories of a host that is down by empty ones, which get new ids.
    pub(super) fn replace_dirs(&self, dirs: &[PathBuf]) {
        dirs.iter().for_each(|dir| self.remove_dir(dir));
        let is_voter = self.config.roles.controller && self.config.quorum.voters.is_empty();
        let quorum = if is_voter { Quorum::None } else { Quorum::Configured };
        let options = FormatOptions {
            cluster_id: CLUSTER.into(),
            quorum,
            ignore_formatted: true,
            ..FormatOptions::default()
        };
        storage::format(&self.disk, &self.config, &options, Millis(BEGIN_MS), ottla_runtime::random::uuid)
            .expect("an empty directory can be formatted");
    }

    /// Takes a log directory out of the configs of a host that is down.
    pub(super) fn give_up_dir(&mut self, dir: &Path) {
        self.remove_dir(dir);
        self.config.log_dirs.retain(|known| known != dir);
    }

    /// Removes a directory durably from the disk of a host that is down.
    pub(super) fn remove_dir(&self, dir: &Path) {
        self.disk.heal();
        let removed =
            self.disk.remove_dir(dir).and_then(|()| self.disk.sync_dir(dir.parent().unwrap_or(dir)));
        removed.expect("the directory exists");
    }

    /// Returns a host that is down, with a snapshot of this one's disk, on another network.
    pub(super) fn copy(&self, net: &Net, store: Arc<dyn Store>) -> Self {
        let disk = self.disk.crash(CrashImage::ProcessKilled);
        disk.heal();
        Self {
            disk,
            config: self.config.clone(),
            net: net.clone(),
            store,
            seeds: Random::new(self.id as u64),
            up: None,
            life: Arc::default(),
            stopping: Arc::default(),
            ..*self
        }
    }

    pub fn start(&mut self, now_ms: u64) {
        let driven = Driven::new(now_ms, self.sync_ms_max, self.seeds.number());
        (self.life, self.stopping, self.is_stopping) = Default::default();
        let disk = planted_bug::disk(&self.disk, self.planted_bug);
        if self.planted_bug == Some(PlantedBug::StartAtLocalStart) {
            // A directory has no checkpoint before its first retention.
            self.config.log_dirs.iter().for_each(|dir| _ = tamper::checkpoint_local_starts(&self.disk, dir));
        }
        if self.planted_bug == Some(PlantedBug::ForgetRecords) {
            self.config.log_dirs.iter().for_each(|dir| planted_bug::discard_damaged_journal(&disk, dir));
        }
        let hook = self.planted_bug.map(|planted_bug| tamper::hook(planted_bug, Arc::clone(&self.life)));
        let (network, store) = (self.net.of(self.id), Some(Arc::clone(&self.store)));
        // The size of the file cache must not depend on the machine.
        let descriptors_max = Some(20_000);
        let environment =
            Environment { disk, network, descriptors_max, store, hook, ..Environment::default() };
        let (config, life) = (self.config.clone(), Arc::clone(&self.life));
        let stopping = Arc::clone(&self.stopping);
        let set = move |now| *lock(&life) = now;
        driven.spawn(async move {
            match RunningNode::start_in(environment, config).await {
                Ok(running) => {
                    set(Life::Running(Arc::clone(&running.node)));
                    let failed = tokio::select! {
                        biased;
                        reason = running.failed() => Some(reason),
                        () = stopping.notified() => None,
                    };
                    match failed {
                        Some(reason) => set(Life::Ended(reason)),
                        None => {
                            running.stop().await;
                            set(Life::Stopped);
                        }
                    }
                }
                Err(error) => set(Life::Ended(format!("cannot start: {error}"))),
            }
        });
        self.up = Some(driven);
    }

    /// Runs a task that pauses and dies with the host's present node.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        if let Some(driven) = &self.up {
            driven.spawn(task);
        }
    }

    pub(super) fn metadata_dir(&self) -> &Path {
        &self.config.metadata_log_dir
    }

    pub(super) fn log_dirs(&self) -> &[PathBuf] {
        &self.config.log_dirs
    }

    pub fn runs_on_two_dirs(&self) -> bool {
        self.config.log_dirs.len() > 1 && self.node().is_some()
    }

    pub fn is_up(&self) -> bool {
        self.up.is_some()
    }

    /// The node, once it has started.
    pub fn node(&self) -> Option<Arc<Node>> {
        node(&self.life).filter(|_| self.is_up() && !self.is_stopping)
    }

    /// Returns the node also while it shuts down.
    pub(super) fn live_node(&self) -> Option<Arc<Node>> {
        node(&self.life).filter(|_| self.is_up())
    }

    /// Returns whether the reason of an exit names a fault that this host's disk has.
    pub(super) fn explains(&self, reason: &str) -> bool {
        let errors = [
            "injected",
            "Input/output error",
            "no storage space",
            "is full",
            "Too many open files",
            "log directories have failed",
            "none of the directories in log.dirs can be used",
        ];
        self.disk_is_broken && errors.iter().any(|error| reason.contains(error))
    }

    /// Fails if the node has reported damage that the run has not caused.
    pub(super) fn check_findings(&self) -> Result<(), String> {
        let Some(node) = node(&self.life).filter(|_| !self.may_find_damage) else { return Ok(()) };
        let Some(dir) = node.broker().scrubs.dirs().pop() else { return Ok(()) };
        // Every read of a failed directory returns `EIO`.
        let is_real = |kind| self.dir_is_broken && matches!(kind, DamageKind::Unreadable | DamageKind::Index);
        match DamageKind::ALL.into_iter().find(|kind| dir.findings().count(*kind) > 0 && !is_real(*kind)) {
            Some(kind) => Err(format!("node {} reports damage ({}), but has none", self.id, kind.name())),
            None => Ok(()),
        }
    }

    /// Returns why the node exited on its own, if it did.
    pub fn ended(&self) -> Option<String> {
        match &*lock(&self.life) {
            Life::Ended(reason) if self.is_up() => Some(reason.clone()),
            _ => None,
        }
    }

    /// Requests a controlled shutdown.
    pub fn stop(&mut self) {
        self.is_stopping = true;
        self.stopping.notify_one();
    }

    pub fn has_stopped(&self) -> bool {
        self.is_up() && matches!(*lock(&self.life), Life::Stopped)
    }

    pub fn run_until(&self, now_ms: u64) {
        if let Some(driven) = &self.up
            && self.paused_until <= now_ms
        {
            self.disk.set_clock_ms(BEGIN_MS + now_ms as i64 + self.skew_ms);
            driven.clock.skew_ms.store(self.skew_ms, Ordering::Relaxed);
            *lock(&driven.clock.delays) = self.delays;
            driven.run_until(now_ms);
        }
    }

    /// The process is gone at once; of what it wrote the image is left.
    pub fn crash(&mut self, image: CrashImage) {
        self.net.crash(self.id, self.sent_arrives);
        let is_kill = image == CrashImage::ProcessKilled && self.kill_keeps_unsynced;
        let left = if is_kill { self.disk.kill() } else { self.disk.crash(image) };
        *lock(&self.life) = Life::Starting;
        if let Some(driven) = self.up.take() {
            driven.end();
        }
        left.heal();
        (self.disk, self.disk_is_broken, self.dir_is_broken) = (left, false, false);
        self.paused_until = 0;
    }
}
