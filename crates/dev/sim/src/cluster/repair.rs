//! A workload of transactions and compaction on disks that damage and lose files.
//!
//! A run consists of rounds. In each, `damage` strikes running and stopped brokers among the usual faults, and leaves
//! one copy of each batch. One scrub must then heal all damage, and `audit` reads every replica. Meanwhile `history`
//! checks what the consumers of `clients` receive. In the end `loss` destroys every copy of some batches, and gives
//! them up. `divergence` is a script of its own.
//!
//! Not simulated: the tier as a source, retention, damaged checkpoints and producer snapshots, damage to the metadata
//! log, and a loss in a compacted range.

mod audit;
mod clients;
mod compaction;
mod counts;
mod damage;
mod divergence;
mod files;
mod history;
mod loss;
mod operator;

use std::sync::atomic::Ordering;

use ottla_server::broker::repair::RepairMethod;

pub use self::counts::{Counts, Event};
use self::damage::Round;
pub use self::divergence::run_divergence;
use self::history::History;
use super::faults;
use super::layout::{BROKERS, Workload};
use super::run::Run;
use super::session::Partition;
use super::topics::{COMPACTED_TOPIC, STATE_TOPIC, SYNCED_TOPIC, TOPIC};
use super::world::{World, simulate};
use crate::planted_bug::PlantedBug;
use crate::world::Failure;

const PLAIN: Partition = Partition::new(TOPIC, 0);
const SYNCED: Partition = Partition::new(SYNCED_TOPIC, 0);
const COMPACTED: Partition = Partition::new(COMPACTED_TOPIC, 0);
const COORDINATOR: Partition = Partition::new(STATE_TOPIC, 0);
/// The partitions that producers write and consumers read.
const DATA: [Partition; 3] = [PLAIN, SYNCED, COMPACTED];
const PARTITIONS: [Partition; 4] = [PLAIN, SYNCED, COMPACTED, COORDINATOR];

const PRODUCERS: usize = 3;
const ROUND_MS: u64 = 5_000;
/// The time without faults before a round, in which the logs grow and are compacted.
const CALM_MS: u64 = 2_000;
/// The interval at which the next damage, fault or compaction is chosen.
const TICK_MS: u64 = 100;

/// The result of a seed that passed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// A hash of every byte that arrived anywhere, and of its time.
    pub trace: u64,
    pub counts: Counts,
}

/// Runs one seed with damage and faults for the given simulated time, and then with a loss.
pub fn run(seed: u64, seconds: u64, planted_bug: Option<PlantedBug>) -> Result<Report, Failure> {
    simulate(seed, planted_bug, Workload::Repair, |world| {
        let mut run = Run::<History>::new(world);
        run.observe = observe;
        run.perform("the setup", clients::start)?;
        for elapsed_ms in (0..seconds * 1000).step_by(ROUND_MS as usize) {
            run.damage_replicas(ROUND_MS.min(seconds * 1000 - elapsed_ms))?;
            run.world.heal();
            run.audit_repairs(&PARTITIONS)?;
            run.read_replicas()?;
        }
        run.heal();
        run.stop_clients()?;
        run.audit_all_records()?;
        run.lose_batches()?;
        let mut counts = run.shared.lock().counts.clone();
        counts.count(Event::Crash, run.world.crashes);
        Ok(Report { trace: run.world.net.trace(), counts })
    })
}

fn is_compacted(partition: Partition) -> bool {
    [COMPACTED, COORDINATOR].contains(&partition)
}

fn any_broker(world: &mut World) -> i32 {
    1 + world.random.below(BROKERS.into()) as i32
}

/// Collects the brokers' counts of repairs, and checks that they regard nothing as lost while a copy exists.
fn observe(world: &World, history: &mut History) {
    for node in world.hosts.iter().filter(|_| world.now_ms.is_multiple_of(20)).filter_map(|host| host.node())
    {
        for (method, count) in RepairMethod::ALL.into_iter().zip(&node.broker().repairs.counts.by_method) {
            history.counts.count(Event::Repair(method), count.swap(0, Ordering::Relaxed) as usize);
        }
        let table = node.broker().partitions.table();
        if history.lost.is_empty()
            && let Some(handle) = table.partitions().find(|it| it.has_lost_range())
        {
            let (id, damage) = (node.id(), handle.view().damage());
            history.journal.fail(format!("host {id} reports a loss although a copy exists: {damage:?}"));
        }
    }
}

impl Run<'_, History> {
    /// Runs one round, with damage and faults for `ms`.
    fn damage_replicas(&mut self, ms: u64) -> Result<(), String> {
        let mut round = Round::new(self.world);
        let compaction_chances = [(); BROKERS as usize].map(|()| self.session.pick(&[0, 50, 300, 300]));
        for elapsed_ms in (0..CALM_MS + ms).step_by(TICK_MS as usize) {
            for (id, chance) in (1..).zip(compaction_chances) {
                if self.world.random.chance(chance) {
                    compaction::start(self.world, id, self.shared.clone());
                }
            }
            let delay_ms = self.world.random.below(TICK_MS as i64) as u64;
            if elapsed_ms >= CALM_MS {
                round.strike(self.world, &mut self.shared.lock().counts)?;
            }
            self.advance(delay_ms)?;
            if elapsed_ms >= CALM_MS {
                self.maybe_inject_fault();
            }
            self.advance(TICK_MS - delay_ms)?;
        }
        self.shared.lock().counts.count(Event::DamageOnAllReplicas, round.partitions_damaged_everywhere());
        Ok(())
    }

    fn maybe_inject_fault(&mut self) {
        let (id, partition, mut session) =
            (any_broker(self.world), self.session.pick(&PARTITIONS), self.session.fork());
        match self.world.random.below(50) {
            0..=3 => faults::inject(self.world),
            4 if self.world.hosts[id as usize - 1].node().is_some() => self.world.stop(id),
            5..=7 => self.world.clients.spawn(async move { session.change_leader(partition).await }),
            8..=10 => {
                self.world.clients.spawn(async move { _ = operator::request_scrub(&mut session, id).await })
            }
            _ => {}
        }
    }
}
