//! Two clusters on one network, of which one mirrors the other's topics, with faults on both sides and between them.
//!
//! This module steps both clusters and injects the faults. The `operator` follows the seed's plan: it mirrors the east
//! to the west, switches by a planned stop or a failover, and on some seeds reverses the mirror and switches back. It
//! changes the states through a `link`, as the commands and the sync loop do. Each `producer` writes to one cluster
//! during one term, which is the time between two switches. `history` records their responses, and `audit` compares
//! those with every replica, and the clusters with each other. Some seeds begin with the script in `divergence`.
//!
//! Not simulated: the sync loop itself, with groups, configs and ACLs; tiered topics; the original transaction
//! protocol; and the removal of tombstones and markers.

mod audit;
mod counts;
mod divergence;
mod history;
mod link;
mod operator;
mod producer;
mod state;

use std::sync::Arc;

pub use self::counts::{Counts, Event};
use self::operator::Plan;
use self::state::{Actor, SharedHistory, SiteState};
use super::faults;
use super::layout::{BROKERS, Site, Workload};
use super::life::lock;
use super::run::{DELAY_MS_MAX, Run, WAIT_MS_MAX};
use super::world::{World, simulate};
use crate::planted_bug::PlantedBug;
use crate::world::Failure;

/// The result of a seed that passed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// A hash of every byte that arrived anywhere, and of its time.
    pub trace: u64,
    pub counts: Counts,
}

/// Runs one seed with faults for the given simulated time, then heals all faults and audits the result.
pub fn run(seed: u64, seconds: u64, planted_bug: Option<PlantedBug>) -> Result<Report, Failure> {
    simulate(seed, planted_bug, Workload::Mirroring(Site::East), |east| {
        let west_seed = east.random.number();
        let mut west = World::new(west_seed, planted_bug, Workload::Mirroring(Site::West), Some(&east.net));
        let mut sites = Sites { runs: [Run::new(east), Run::new(&mut west)], history: Arc::default() };
        let outcome = sites.run(Plan::of(seed, seconds));
        if outcome.is_err() {
            west.describe();
            east.take_events(&mut west);
        }
        outcome
    })
}

/// Both clusters, in the order of [`Site::ALL`].
struct Sites<'a> {
    runs: [Run<'a, SiteState>; 2],
    history: SharedHistory,
}

impl Sites<'_> {
    fn run(&mut self, plan: Plan) -> Result<Report, String> {
        let actors = Site::ALL.map(|site| {
            let run = &mut self.runs[site as usize];
            Actor::new(site, run.session.fork(), run.world.net.clone(), Arc::clone(&self.history))
        });
        self.runs[0].world.clients.spawn(operator::operate(actors, plan));
        self.wait(|sites| {
            let history = lock(&sites.history);
            history.terms.is_empty().then(|| history.step.clone())
        })?;
        self.inject_faults(plan.fault_ms)?;
        self.runs.iter_mut().for_each(Run::heal);
        self.wait(|sites| {
            let history = lock(&sites.history);
            (!history.is_finished).then(|| history.step.clone())
        })?;
        self.wait(|sites| audit::unsettled(sites.worlds(), &lock(&sites.history)))?;
        let mut history = lock(&self.history);
        audit::check(self.worlds(), &mut history)?;
        history.counts.count(Event::Crash, self.worlds().iter().map(|world| world.crashes).sum());
        Ok(Report { trace: self.runs[0].world.net.trace(), counts: history.counts.clone() })
    }

    fn worlds(&self) -> [&World; 2] {
        self.runs.each_ref().map(|run| &*run.world)
    }

    /// Injects about one fault per second into each cluster.
    fn inject_faults(&mut self, ms: u64) -> Result<(), String> {
        let first = &*self.runs[0].world;
        first.net.set_delay(DELAY_MS_MAX);
        let end_ms = first.now_ms + ms;
        while self.runs[0].world.now_ms < end_ms {
            let site = self.runs[0].world.random.below(2) as usize;
            let quiet_ms = self.runs[site].world.duration(200, 2_400);
            self.advance(quiet_ms)?;
            let world = &mut *self.runs[site].world;
            // The clients need most of the cluster, so cuts must not accumulate.
            if world.random.chance(500) {
                world.note("links heal".to_owned());
                world.net.heal();
            }
            if world.random.chance(150) {
                let from = 1 + world.random.below(BROKERS.into()) as i32;
                world.note(format!("cut from {from} to the other site"));
                (1..=BROKERS).for_each(|to| world.net.cut_between_sites(from, to));
            } else {
                faults::inject(world);
            }
        }
        Ok(())
    }

    /// Runs the simulation until `obstacle` returns `None`. Fails if it returns the same obstacle for too long.
    fn wait(&mut self, obstacle: impl Fn(&Self) -> Option<String>) -> Result<(), String> {
        let (mut last, mut waited_ms) = (String::new(), 0);
        while let Some(obstacle) = obstacle(self) {
            if obstacle != last {
                (last, waited_ms) = (obstacle, 0);
            } else if waited_ms >= WAIT_MS_MAX {
                return Err(format!("after {WAIT_MS_MAX} ms without faults, {last}"));
            }
            self.advance(50)?;
            waited_ms += 50;
        }
        Ok(())
    }

    fn advance(&mut self, ms: u64) -> Result<(), String> {
        for _ in 0..ms {
            for (site, run) in Site::ALL.into_iter().zip(&mut self.runs) {
                run.shared.lock().apply(run.world);
                let stepped = run.world.step().and_then(|()| run.check());
                stepped.map_err(|error| format!("in the {}: {error}", site.name()))?;
            }
            let [east, west] = &mut self.runs;
            east.world.take_events(west.world);
        }
        Ok(())
    }
}
