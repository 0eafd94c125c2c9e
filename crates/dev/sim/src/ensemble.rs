//! A ZooKeeper ensemble of production servers, on the hosts and the network of [`crate::cluster`].
//!
//! Members crash, lose power, pause, stop cleanly and are cut off. In every other seed they start from ZooKeeper
//! directories of different lengths. `client` pipelines reads, writes and syncs, `history` checks what the clients
//! see, and `tamper` plants bugs.
//!
//! An ensemble has one to five servers, some as observers. The checks cover the linearizability of writes, the order of
//! each session's requests and of a recursive watch's events, and the expiry of sessions.

mod client;
mod history;
mod tamper;
mod zookeeper_log;

use std::path::Path;
use std::sync::{Arc, Mutex};

use ottla_commit_log::disk::{CrashImage, write_file_atomically};
use ottla_commit_log::{Disk, SimDisk};
use ottla_ensemble::{EnsembleConfig, Environment, Server};
use tokio::sync::Notify;

use self::client::{CLIENT_PORT, Client};
pub use self::history::Report;
use self::history::{History, Phase, Shared};
use crate::cluster::host::Driven;
use crate::cluster::net::Net;
use crate::planted_bug::{self, PlantedBug};
use crate::random::Random;
use crate::world::Failure;

const CLIENTS: i32 = 4;
/// The time after the faults in which a leader is elected and abandoned sessions expire.
const RECOVERY_MS: u64 = 12_000;
const AUDIT_MS_MAX: u64 = 5000;

struct Host {
    id: i32,
    disk: SimDisk,
    up: Option<Driven>,
    stop: Arc<Notify>,
    /// The time at which a host that is down starts, or at which one that is stopping is killed.
    restart_at: Option<u64>,
    paused_until: u64,
}

struct World {
    now_ms: u64,
    random: Random,
    net: Net,
    zoo_cfg: String,
    hosts: Vec<Host>,
    history: Shared,
    planted_bug: Option<PlantedBug>,
}

/// Runs one seed with faults for `seconds` of simulated time, then heals them and audits every member.
pub fn run(seed: u64, seconds: u64, planted_bug: Option<PlantedBug>) -> Result<Report, Failure> {
    ottla_runtime::random::set_for_thread(Some(seed));
    let mut world = World::new(seed, planted_bug);
    let members = world.hosts.len() as i32;
    let clients = Driven::new(0, 0, seed);
    let client = |number, world: &mut World| {
        Client::new(
            number,
            members,
            world.net.of(100 + number),
            world.random.number(),
            Arc::clone(&world.history),
            planted_bug,
        )
    };
    (0..CLIENTS).for_each(|number| clients.spawn(client(number, &mut world).run()));
    let (faults_end, mut next_fault) = (seconds * 1000, world.random.below(3000) as u64);
    let audit_at = faults_end + RECOVERY_MS;
    while world.now_ms < audit_at + AUDIT_MS_MAX && !history::lock(&world.history).is_over(members) {
        if world.now_ms == faults_end {
            world.net.heal();
            history::lock(&world.history).phase = Phase::Recovery;
        } else if world.now_ms == audit_at - 2000 {
            history::lock(&world.history).phase = Phase::Calm;
        } else if world.now_ms == audit_at {
            (1..=members).for_each(|member| clients.spawn(client(CLIENTS, &mut world).audit(member)));
        } else if world.now_ms == next_fault && world.now_ms < faults_end {
            world.inject_fault();
            next_fault += 1 + world.random.below(2500) as u64;
        }
        world.step();
        clients.run_until(world.now_ms);
    }
    let result = history::lock(&world.history).finish(members, world.net.trace());
    clients.end();
    world.hosts.into_iter().filter_map(|host| host.up).for_each(Driven::end);
    result.map_err(|(what, event_log)| Failure { seed, what, event_log })
}

impl World {
    fn new(seed: u64, planted_bug: Option<PlantedBug>) -> Self {
        let mut random = Random::new(seed);
        let (voters, observers) = [(3, 0), (3, 1), (3, 0), (5, 0), (1, 0)][seed as usize % 5];
        let mut zoo_cfg = format!(
            "dataDir=/zk\nclientPort={CLIENT_PORT}\ntickTime=200\nsyncLimit=8\ninitLimit=3\n\
             snapshot.trust.empty=true\nsnapCount={}\n",
            [20, 200, 100_000][random.below(3) as usize]
        );
        let mut hosts = Vec::new();
        for id in 1..=voters + observers {
            zoo_cfg +=
                &format!("server.{id}=node{id}:2888:3888{}\n", if id > voters { ":observer" } else { "" });
            let restart_at = Some(random.below(4) as u64 * 700);
            hosts.push(Host {
                id,
                disk: SimDisk::new(),
                up: None,
                stop: Arc::default(),
                restart_at,
                paused_until: 0,
            });
        }
        let mut history = History::default();
        if seed % 2 == 1 {
            history.imported_min = write_zookeeper_files(&hosts, voters as usize, &mut random);
        }
        let net = Net::new(random.number(), [1, 3, 15][random.below(3) as usize]);
        Self { now_ms: 0, random, net, zoo_cfg, hosts, history: Arc::new(Mutex::new(history)), planted_bug }
    }

    fn step(&mut self) {
        self.now_ms += 1;
        history::lock(&self.history).now_ms = self.now_ms;
        self.net.deliver(self.now_ms);
        for index in 0..self.hosts.len() {
            if self.hosts[index].restart_at.take_if(|at| *at <= self.now_ms).is_some() {
                self.crash(index, CrashImage::ProcessKilled);
                self.start(index);
            }
            let host = &self.hosts[index];
            host.up
                .iter()
                .filter(|_| host.paused_until <= self.now_ms)
                .for_each(|up| up.run_until(self.now_ms));
        }
    }

    fn start(&mut self, index: usize) {
        let host = &mut self.hosts[index];
        let read =
            |path: &Path| Ok(if path.ends_with("myid") { host.id.to_string() } else { self.zoo_cfg.clone() });
        let (config, _) =
            EnsembleConfig::load_with(Path::new("zoo.cfg"), "", &read).expect("the config is valid");
        let environment = Environment {
            disk: planted_bug::disk(&host.disk, self.planted_bug),
            network: tamper::network(self.net.of(host.id), self.planted_bug),
            new_password: ottla_runtime::random::bytes16,
        };
        host.stop = Arc::default();
        let (id, stop, history) = (host.id, Arc::clone(&host.stop), Arc::clone(&self.history));
        let up = host.up.insert(Driven::new(self.now_ms - 1, self.random.below(12), self.random.number()));
        up.spawn(async move {
            let problem = match Server::start(config, environment).await {
                Err(error) => format!("cannot start: {error}"),
                Ok(server) => tokio::select! {
                    biased;
                    fault = server.failed() => format!("has failed: {fault}"),
                    () = stop.notified() => return server.stop().await,
                },
            };
            history::lock(&history).fail(format!("member {id} {problem}"));
        });
    }

    fn crash(&mut self, index: usize, image: CrashImage) {
        let host = &mut self.hosts[index];
        let Some(up) = host.up.take() else { return };
        self.net.crash(host.id, self.random.chance(500));
        let left = host.disk.crash(image);
        up.end();
        left.heal();
        (host.disk, host.paused_until) = (left, 0);
    }

    fn inject_fault(&mut self) {
        let count = self.hosts.len();
        let index = self.random.below(count as i64) as usize;
        let (id, later) = (self.hosts[index].id, self.now_ms + 1 + self.random.below(3000) as u64);
        let images =
            [CrashImage::ProcessKilled, CrashImage::LoseUnsynced, CrashImage::Torn(self.random.number())];
        let image = images[self.random.below(3) as usize];
        let fault = match self.random.below(10) {
            kind @ 0..=3 => {
                let victims = if kind == 0 { 0..count } else { index..index + 1 };
                for victim in victims.clone() {
                    self.crash(victim, image);
                    self.hosts[victim].restart_at = Some(later);
                }
                history::lock(&self.history).report.crashes += 1;
                format!("crash of members {}..={} with {image:?}", victims.start + 1, victims.end)
            }
            4 => {
                self.hosts[index].stop.notify_one();
                self.hosts[index].restart_at = Some(later);
                format!("clean stop of member {id}")
            }
            5 => {
                self.hosts[index].paused_until = later;
                format!("pause of member {id}")
            }
            kind @ (6 | 7) => {
                for other in 1..=count as i32 {
                    self.net.cut(other, id);
                    if kind == 6 {
                        self.net.cut(id, other);
                    }
                }
                format!(
                    "member {id} is cut off from the others{}",
                    if kind == 6 { "" } else { " in one direction" }
                )
            }
            _ => {
                self.net.heal();
                "all cuts are healed".to_owned()
            }
        };
        history::lock(&self.history).log(fault);
    }
}

/// Gives each host a ZooKeeper directory of its own length. Returns the number of creates that a majority has.
fn write_zookeeper_files(hosts: &[Host], voters: usize, random: &mut Random) -> usize {
    let lengths: Vec<usize> = hosts.iter().map(|_| 1 + random.below(4) as usize * 30).collect();
    let mut sorted = lengths[..voters].to_vec();
    sorted.sort_unstable();
    let committed = sorted[voters / 2];
    for (host, length) in hosts.iter().zip(lengths) {
        let directory = Path::new("/zk/version-2");
        // A server enters a new epoch only once it has every committed transaction.
        let epoch = if length >= committed && random.chance(250) { b"2" } else { b"1" };
        host.disk.create_dir(directory).expect("the disk works");
        for (name, bytes) in
            [(zookeeper_log::NAME, &zookeeper_log::of_creates(length, b"data")[..]), ("currentEpoch", epoch)]
        {
            write_file_atomically(&host.disk, &directory.join(name), bytes).expect("the disk works");
        }
        directory.ancestors().for_each(|ancestor| host.disk.sync_dir(ancestor).expect("the disk works"));
    }
    committed
}
