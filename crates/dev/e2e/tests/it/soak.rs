//! The soak: three nodes with mutual TLS run every workload and feature at once, and three more mirror their topics,
//! while nodes are killed or lose their power, disks run full, flip bits or lose files, clocks step, and the object
//! store fails.
//!
//! `E2E_SOAK_MINUTES` sets the duration, as `cargo xtask soak` does. [`workloads`], [`features`], [`waiting`],
//! [`resets`] and [`lake`] describe the load and its checks for lost, duplicated and early records. One more share
//! group must get each key's records in order. With `E2E_CANDIDATE=apache`, only the workloads and the kills run.
//!
//! | Minute | Fault |
//! |---|---|
//! | Each | In each cluster, one of two nodes gets `kill -9`, and restarts at once or after 10 seconds. |
//! | Each | One replica of the first cluster gets a flipped bit, and must be repaired before the next one does. |
//! | Each | The first cluster's victim loses its indexes and producer snapshots, a segment, or a partition. |
//! | Each | In each cluster, the wall clock of one node is two minutes behind for about 30 seconds. |
//! | Two of three | The kill in the first cluster is a power cut. |
//! | Odd | The disk of one node of the first cluster is full for 12 seconds. |
//! | Even | The store is stopped or frozen, from before the first kill until after the restart. |
//!
//! Each workload must advance in every partition at least every 150 seconds. In a run of at least 30 minutes, the peak
//! resident memory and descriptors of each cluster's third node in the last ten minutes must be at most 1.5 times
//! those of minutes 10 to 20. A shorter run says that it does not check them.

mod balancing;
mod bucket;
mod checker_tests;
mod checkers;
mod cleanup;
mod clock;
mod damage;
mod durability;
pub mod features;
mod feeder;
mod groups;
pub mod lake;
mod mirror;
pub mod reader;
pub mod resets;
mod resources;
pub mod run;
pub mod shares;
pub mod site;
mod streams;
mod tiering;
mod transactions;
mod validation;
pub mod waiting;
pub mod workloads;

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use ottla_e2e::cluster::{Shape, TIMEOUT};
use ottla_e2e::disk::Disk;
use ottla_e2e::node::Implementation;
use ottla_e2e::object_store::{Api, ObjectStore};

use self::damage::Damage;
use self::run::{PARTITIONS, Phase, Run};
use self::site::{Site, Work};
use crate::Named;

pub const TESTS: &[Named] = &[
    ("three_nodes", soak),
    ("sequence_detects_loss_and_duplicate", checker_tests::sequence),
    ("group_ledger_detects_loss_and_duplicate", checker_tests::group_ledger),
    ("group_ledger_detects_missed_reset", checker_tests::resets),
    ("share_ledger_detects_wrong_order", checker_tests::key_order),
    ("share_ledger_detects_loss_and_duplicate", checker_tests::share_ledger),
    ("checks_detect_early_records", checker_tests::early_records),
    ("scan_detects_loss_and_duplicate", checker_tests::scan),
    ("progress_detects_stall_and_missing_records", checker_tests::progress),
    ("bucket_check_detects_leaked_and_missing_objects", checker_tests::bucket),
    ("resource_check_detects_growth", checker_tests::resources),
];

/// The duration in the full tier, which is enough for each kind of fault.
const MINUTES_DEFAULT: u32 = 4;
const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);
/// How long the workloads run unpaced before a kill, so that it interrupts requests.
const RUSH: Duration = Duration::from_millis(300);
/// How long a victim stays down after half of the kills, which outlasts its session. Otherwise it restarts at once.
const DOWNTIME: Duration = Duration::from_secs(10);
/// How long a disk stays full after its node has reported that.
const FULL_TIME: Duration = Duration::from_secs(12);
/// How long the store is down before the kill, and again after the restart. It outlasts the timeout of an upload.
const OUTAGE_MARGIN: Duration = Duration::from_secs(5);

/// After a full disk, the journal opens again only if 1 GiB is free.
const DISK_MIB: u32 = 1280;

/// The indexes of the clusters in [`Soak::sites`].
const SOURCE: usize = 0;
const DESTINATION: usize = 1;

fn soak() -> Result<()> {
    let minutes = match std::env::var("E2E_SOAK_MINUTES") {
        Ok(text) => text.parse().context("parse E2E_SOAK_MINUTES")?,
        Err(_) => MINUTES_DEFAULT,
    };
    let mut soak = Soak::start(minutes)?;
    let mut outcome = soak.run();
    soak.run.enter(Phase::Stopped);
    for site in &mut soak.sites {
        outcome = site.explained(outcome);
    }
    outcome
}

/// The clusters under load, and the schedule of their faults.
struct Soak {
    sites: Vec<Site>,
    /// `None` for Apache Kafka, which runs neither the features nor a second cluster.
    store: Option<ObjectStore>,
    run: Arc<Run>,
    minutes: u32,
    begun: Instant,
    /// The damage whose repair has not been checked yet.
    damage: Vec<Damage>,
}

impl Soak {
    fn start(minutes: u32) -> Result<Soak> {
        let (implementation, duration) = (Implementation::under_test(), minutes * MINUTE);
        if implementation == Implementation::Ottla {
            lake::install()?;
        }
        let store =
            (implementation == Implementation::Ottla).then(|| ObjectStore::start(Api::S3)).transpose()?;
        let mut shape = Shape { disk: Disk::Loop(DISK_MIB), ..workloads::shape(implementation)? };
        shape.extra.push_str(damage::PROPERTIES);
        let mut sites = vec![Site::start("source", &shape, store.as_ref(), duration)?];
        (1..=3).for_each(|id| sites[SOURCE].cluster.node_mut(id).launcher.expects_damage = true);
        if let Some(store) = &store {
            sites.push(Site::start_destination(shape, store, duration)?);
        }
        for Site { survivor, name, .. } in &sites {
            eprintln!("soak: node {survivor} of the {name} is never killed");
        }
        let run = Run::new(sites[SOURCE].config.clone());
        Ok(Soak { sites, store, run, minutes, begun: Instant::now(), damage: Vec::new() })
    }

    fn run(&mut self) -> Result<()> {
        workloads::prepare(&mut self.sites[SOURCE].cluster, &self.run)?;
        let mut writer = None;
        if let ([source, destination], Some(store)) = (&mut self.sites[..], &self.store) {
            features::start(source, destination, &self.run)?;
            waiting::start(source, &self.run)?;
            shares::start_ordered(source, &self.run)?;
            resets::start(source, &self.run)?;
            writer = Some(lake::start(source, store, &self.run)?);
        }
        workloads::start(&self.run);
        self.begun = Instant::now();
        for minute in 1..=self.minutes {
            self.run_minute(minute).with_context(|| format!("in minute {minute}"))?;
        }
        self.await_repair()?;
        workloads::drain(&mut self.sites[SOURCE].cluster, &self.run).context("after the last minute")?;
        eprintln!("{}", self.run.progress().summary());
        if let ([source, destination], Some(store), Some(writer)) = (&mut self.sites[..], &self.store, writer)
        {
            lake::check(&writer, source, store, &self.run)?;
            features::check(source, destination, store, &self.run).context("after the last minute")?;
            if self.minutes >= 2 {
                source.check_work(&[Work::BytesDirectInOutage, Work::Repairs, Work::ClockSteps])?;
            }
        }
        for site in &mut self.sites {
            site.check_alive()?;
            eprintln!("soak: node {} of the {}: {}", site.survivor, site.name, site.resources);
            site.resources.check().with_context(|| format!("in the {}", site.name))?;
        }
        let kills = self.minutes as usize * self.sites.len();
        eprintln!(
            "soak: passed: {} minutes, {kills} kills, nothing lost, duplicated, early or out of order",
            self.minutes
        );
        Ok(())
    }

    fn run_minute(&mut self, minute: u32) -> Result<()> {
        let (start, mut faults) = (self.begun + (minute - 1) * MINUTE, Vec::new());
        let (produced, counted) = (self.run.progress().produced(0), Instant::now());
        self.watch_until(start + 5 * SECOND)?;
        if self.store.is_some() && minute % 2 == 1 {
            faults.push(self.fill_disk(minute as i32 / 2 % 3 + 1)?);
        }
        self.watch_until(start + 20 * SECOND)?;
        // Changing every second minute, the node is a victim in some minutes and not in others.
        let stepped = (minute as i32 - 1) / 2 % 3 + 1;
        if self.store.is_some() {
            self.set_clocks(stepped, -clock::STEP_SECONDS)?;
            faults.push(format!("stepped the clocks of the nodes {stepped}"));
        }
        self.watch_until(start + 25 * SECOND)?;
        self.sites[SOURCE].await_in_sync()?;
        if self.store.is_some() {
            self.watch_until(counted + damage::AGE)?;
            // Half of the batches are in the active segment or just before it.
            faults.push(self.damage(minute, (produced - 1 - i64::from(minute % 2) * 1000).max(0))?);
        }
        let is_frozen = minute.is_multiple_of(4);
        if let Some(store) = self.store.as_mut().filter(|_| minute.is_multiple_of(2)) {
            if is_frozen { store.pause() } else { store.stop() }?;
            faults.push(format!("{} the store", if is_frozen { "froze" } else { "stopped" }));
        }
        self.watch_for(OUTAGE_MARGIN)?;
        faults.push(self.kill(SOURCE, minute)?);
        self.watch_for(OUTAGE_MARGIN)?;
        if let Some(store) = self.store.as_mut().filter(|_| minute.is_multiple_of(2)) {
            if is_frozen { store.resume() } else { store.restart() }?;
        }
        if self.store.is_some() {
            self.watch_until(start + 45 * SECOND)?;
            self.sites[DESTINATION].await_in_sync()?;
            // The offset makes this victim stay down when the source's does not.
            faults.push(self.kill(DESTINATION, minute + 2)?);
            self.set_clocks(stepped, 0)?;
        }
        self.watch_until(start + MINUTE)?;
        let usage = self.sites.iter().map(|it| format!("the {} has {}", it.name, it.resources.latest()));
        eprintln!(
            "soak: minute {minute}: {}; {}; {}",
            faults.join(", "),
            usage.collect::<Vec<_>>().join(", "),
            self.run.progress().totals()
        );
        Ok(())
    }

    /// Kills and restarts a node. `turn` selects the victim and its downtime. Returns a description.
    fn kill(&mut self, index: usize, turn: u32) -> Result<String> {
        let site = &mut self.sites[index];
        let (name, victim) = (site.name, site.cluster.others(site.survivor)[turn as usize % 2]);
        site.count_work(victim)?;
        self.run.enter(Phase::Rushing);
        self.run.wait(RUSH);
        let is_cut = index == SOURCE && self.store.is_some() && !turn.is_multiple_of(3);
        if is_cut { site.cut_power(victim) } else { site.kill(victim) }?;
        self.run.enter(Phase::Paced);
        let mut removal = String::new();
        if index == SOURCE && self.store.is_some() {
            // Another partition than the one with this minute's flipped bit.
            let partition = (turn as i32 + 1) % PARTITIONS;
            let (description, damage) = Damage::remove_files(site.cluster.node(victim), partition, turn)?;
            self.damage.extend(damage);
            removal = format!(", {description}");
        }
        let downtime = if turn % 4 < 2 { DOWNTIME } else { Duration::ZERO };
        self.watch_for(downtime)?;
        self.sites[index].restart()?;
        let fault = if is_cut { "cut the power of" } else { "killed" };
        Ok(format!("{fault} node {victim} of the {name} for {} s{removal}", downtime.as_secs()))
    }

    /// Sets the clock of the node with this id in each cluster.
    fn set_clocks(&self, id: i32, offset_seconds: i64) -> Result<()> {
        self.sites.iter().try_for_each(|site| clock::set_offset(site.cluster.node(id), offset_seconds))
    }

    /// Damages the batch with this offset in one of the source's replicas, which `turn` selects. Returns a description.
    fn damage(&mut self, turn: u32, offset: i64) -> Result<String> {
        self.await_repair()?;
        let (id, partition) = ((turn + turn / 3) as i32 % 3 + 1, turn as i32 % PARTITIONS);
        self.damage.push(Damage::cause(self.sites[SOURCE].cluster.node(id), partition, offset)?);
        Ok(format!("damaged offset {offset} of partition {partition} on node {id}"))
    }

    fn await_repair(&mut self) -> Result<()> {
        self.damage.drain(..).try_for_each(Damage::await_repair)
    }

    /// Keeps the disk of one of the source's nodes full for a while. Returns a description.
    fn fill_disk(&mut self, id: i32) -> Result<String> {
        self.sites[SOURCE].await_in_sync()?;
        let reports = |soak: &Self| soak.sites[SOURCE].cluster.node(id).logged().matches("is full").count();
        let (before, deadline, mut reported) = (reports(self), Instant::now() + TIMEOUT, None);
        while reported.is_none_or(|time: Instant| time.elapsed() < FULL_TIME) {
            // Retention keeps freeing space.
            self.sites[SOURCE].cluster.node(id).disk()?.fill()?;
            self.watch_for(SECOND)?;
            reported = reported.or_else(|| (reports(self) > before).then(Instant::now));
            ensure!(
                reported.is_some() || Instant::now() < deadline,
                "node {id} does not report its full disk"
            );
        }
        self.sites[SOURCE].cluster.node(id).disk()?.free()?;
        Ok(format!("filled the disk of node {id}"))
    }

    fn watch_for(&mut self, time: Duration) -> Result<()> {
        self.watch_until(Instant::now() + time)
    }

    /// Checks the nodes and the workloads, and samples the survivors' resources, once per second.
    fn watch_until(&mut self, end: Instant) -> Result<()> {
        loop {
            for site in &mut self.sites {
                site.check_alive()?;
                site.resources
                    .add(self.begun.elapsed(), resources::sample(site.cluster.node(site.survivor))?);
            }
            self.run.check()?;
            let Some(left) = end.checked_duration_since(Instant::now()) else { return Ok(()) };
            self.run.wait(left.min(SECOND));
        }
    }
}
