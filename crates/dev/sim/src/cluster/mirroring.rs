//! Two clusters on one network, of which one mirrors the other's topics, with faults on both sides and between them.
//!
//! This module steps both clusters, injects the faults, and gives each broker its `sync` loop, which runs the
//! production plan. The `operator` mirrors the east to the west, switches by a planned stop or a failover, and on some
//! seeds reverses the mirror and switches back. It sends only the commands' requests, through a `link`. Some seeds
//! begin with the script in `divergence`.
//!
//! A term is the time between two switches. Each `producer` writes to one cluster during one term. `history` records
//! their responses, and `audit` compares those with every replica, and the clusters with each other. Each `consumer`
//! reads for one of the term's `groups`, `positions` records how far, and `offsets` checks where they resume:
//!
//! - After a planned switch, a group resumes at the source's offset or at its own commit in the destination.
//! - After any switch, its offset is within the log, and not below its own commit.
//! - After a switch or an alignment, its offset is not past a record that it has never read.
//!
//! While the old primary has no producers, an alignment must also keep every offset that its `preview` keeps.
//!
//! The batches of both clusters must end up equal. A failover may lose or abort only records that the mirror had not
//! made readable, and a diverged partition must stay failed.
//!
//! Not simulated: the I/O of the broker's sync loop and of the commands; share groups, ACLs, changes of configs, new
//! partitions, loops and re-created topics; tiered topics; the original transaction protocol; retention by time or
//! size; and the removal of tombstones and markers.

mod audit;
mod consumer;
mod counts;
mod divergence;
mod groups;
mod history;
mod link;
mod offsets;
mod operator;
mod positions;
mod preview;
mod producer;
mod requests;
mod state;
mod sync;

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_rpc::RpcNetwork;

pub use self::counts::{Counts, Event};
use self::operator::Plan;
use self::state::{Actor, SharedHistory, SiteState};
use self::sync::Rounds;
use super::allowances::Allowance;
use super::client::Client;
use super::faults;
use super::journal;
use super::layout::{BROKERS, Site, Workload};
use super::life::lock;
use super::run::{DELAY_MS_MAX, REQUEST_TIMEOUT, Run, WAIT_MS_MAX};
use super::session::Session;
use super::world::{CLIENTS, World, simulate};
use crate::planted_bug::PlantedBug;
use crate::world::Failure;

/// The result of a seed that passed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// A hash of every byte that arrived anywhere, and of its time.
    pub trace: u64,
    pub counts: Counts,
    pub allowances: journal::Counts<Allowance>,
}

/// Runs one seed with faults for the given simulated time, then heals all faults and audits the result.
pub fn run(seed: u64, seconds: u64, planted_bug: Option<PlantedBug>) -> Result<Report, Failure> {
    simulate(seed, planted_bug, Workload::Mirroring(Site::East), |east| {
        let west_seed = east.random.number();
        let mut west = World::new(west_seed, planted_bug, Workload::Mirroring(Site::West), Some(&east.net));
        let runs = [Run::new(east), Run::new(&mut west)];
        let mut sites = Sites { runs, history: Arc::default(), hosting: Default::default() };
        let outcome = sites.run(Plan::of(seed, seconds, planted_bug));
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
    /// For each site: the brokers whose present node has its sync loop.
    hosting: [BTreeSet<i32>; 2],
}

impl Sites<'_> {
    fn run(&mut self, plan: Plan) -> Result<Report, String> {
        let actors = Site::ALL.map(|site| {
            let run = &mut self.runs[site as usize];
            Actor::new(site, CLIENTS, run.session.fork(), run.world.net.clone(), Arc::clone(&self.history))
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
        Ok(Report {
            trace: self.runs[0].world.net.trace(),
            counts: history.counts.clone(),
            allowances: history.allowances.clone(),
        })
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

    /// Gives each new node of a site its sync loop.
    fn start_loops(&mut self, site: Site) {
        let (world, hosting) = (&*self.runs[site as usize].world, &mut self.hosting[site as usize]);
        for host in &world.hosts[..BROKERS as usize] {
            let Some(node) = host.node() else {
                hosting.remove(&host.id);
                continue;
            };
            if hosting.insert(host.id) {
                let [local, source] = [site, site.other()].map(|target| {
                    let (rpc, seed) =
                        (RpcNetwork::over(world.net.of(host.id)), world.net.trace() ^ host.id as u64);
                    let mut session = Session::new(Client::new(rpc, BROKERS, seed, world.ledger.clone(), -1));
                    (session.client.site, session.client.request_timeout) = (Some(target), REQUEST_TIMEOUT);
                    session.shared = self.runs[target as usize].shared.clone();
                    Actor::new(target, host.id, session, world.net.clone(), Arc::clone(&self.history))
                });
                host.spawn(Rounds::new(node, local, source).run());
            }
        }
    }

    fn advance(&mut self, ms: u64) -> Result<(), String> {
        for _ in 0..ms {
            for (site, run) in Site::ALL.into_iter().zip(&mut self.runs) {
                run.shared.lock().apply(run.world);
                let stepped = run.world.step().and_then(|()| run.check());
                stepped.map_err(|error| format!("in the {}: {error}", site.name()))?;
            }
            Site::ALL.into_iter().for_each(|site| self.start_loops(site));
            let [east, west] = &mut self.runs;
            east.world.take_events(west.world);
            preview::check(east.world, west.world, &mut east.shared.lock())?;
        }
        Ok(())
    }
}
