//! The combined world: any features, clients and faults together, on a cluster of any shape.
//!
//! The seed chooses a [`Plan`]. A run then has these phases, which this module owns:
//!
//! 1. The set-up creates the topics and starts the clients: `producer`, `consumer`, `transactions`, `groups` and
//!    `balancer`. They report to one [history](super::history).
//! 2. `faults` injects the plan's faults and the actions of the `operator`, in any order. `disks`, `damage` and `store`
//!    destroy data, and `harms` finds out from the `copies` on the disks what was the last copy.
//! 3. On some seeds, `liveness` keeps a minority of the nodes away.
//! 4. Everything heals. The operator applies the `remedies` for explained stops, and all clients must make progress.
//! 5. `audit` reads everything. The scripts `divergence`, `clone` and `older_copy` may follow.
//!
//! `observer` checks the nodes in all phases.
//!
//! Not simulated: streams groups, mirrors, changes of the voters, the loss of a controller's disk, damage to anything
//! but segments and indexes, and a restore from the backup. No other task runs during one disk operation, so a deletion
//! cannot fall into the middle of a sync.

mod audit;
mod balancer;
mod clone;
mod configs;
mod consumer;
mod copies;
mod damage;
pub mod deliveries;
mod disks;
mod divergence;
mod faults;
mod groups;
mod harms;
mod liveness;
mod manifests;
mod observer;
mod older_copy;
mod operator;
pub mod ownership;
pub mod plan;
mod producer;
mod remedies;
mod state;
mod store;
mod transactions;

use std::cell::RefCell;

use self::faults::Nemesis;
use self::groups::INITIAL_PARTITIONS;
pub use self::plan::{Part, Plan, Selection};
use self::state::{Combined, Session, StoreState, out_of_sync};
use super::allowances::Allowance;
use super::findings::Event;
use super::journal::Counts;
use super::life::lock;
use super::net::Net;
use super::run::Run;
use super::session::{Partition, Phase};
use super::topics::{PASSING_TOPIC, SECOND_TOPIC, TOPIC};
use super::world::{World, simulate_in};
use crate::planted_bug::PlantedBug;
use crate::random::Random;
use crate::world::Failure;

/// The result of a seed that passed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// A hash of every byte that arrived anywhere, and of its time.
    pub trace: u64,
    pub events: Counts<Event>,
    pub allowances: Counts<Allowance>,
}

/// Runs a plan with faults for the given simulated time, then heals all faults and audits the result.
pub fn run(plan: &Plan, seconds: u64, planted_bug: Option<PlantedBug>) -> Result<Report, Failure> {
    let build = || {
        let mut random = Random::new(plan.seed.rotate_left(40));
        let net = Net::new(random.number(), 3);
        World::of_layout(&configs::layout(plan), random, net, planted_bug)
    };
    simulate_in(plan.seed, build, |world| {
        let mut run = Run::<Combined>::new(world);
        run.shared.lock().plan = plan.clone();
        run.observe = observer::observe;
        let outcome = run.play(plan, seconds);
        let state = &mut **run.shared.lock();
        outcome?;
        let history = &mut state.history;
        history.findings.allowances.count(Allowance::FailedDisk, run.world.disk_exits);
        let (events, allowances) = (history.findings.events.clone(), history.findings.allowances.clone());
        Ok(Report { trace: run.world.net.trace(), events, allowances })
    })
}

/// Creates the topics, and starts the clients.
async fn set_up(mut session: Session) {
    let plan = session.state().plan.clone();
    let passing = plan.has(Part::Topics).then_some((PASSING_TOPIC, TOPIC, 1));
    for (topic, like, count) in
        [(TOPIC, TOPIC, INITIAL_PARTITIONS), (SECOND_TOPIC, SECOND_TOPIC, 1)].into_iter().chain(passing)
    {
        let (configs, policy) = configs::of_topic(&plan, like);
        session.state().history.causes.policies.insert(topic, policy);
        let configs = Vec::from_iter(configs.iter().map(|(name, value)| (*name, value.as_str())));
        session.client.create_with(topic, count, &configs).await;
        for partition in (0..count).map(|index| Partition::new(topic, index)) {
            session.discover(partition).await;
            session.state().data.push(partition);
        }
    }
    session.state().data.sort_unstable();
    session.state().history.causes.producer_expiry_ms =
        plan.has(Part::Expiry).then_some(configs::PRODUCER_EXPIRY_MS);
    if plan.has(Part::Transactions) {
        transactions::start(&mut session).await;
    }
    if plan.has_any(&[Part::Groups, Part::ShareGroups]) {
        groups::start(&mut session).await;
    }
    let data = session.state().data.clone();
    for partition in data {
        session.spawn(|session| producer::produce(session, partition));
    }
    session.spawn(consumer::follow);
    plan.has(Part::OldReads).then(|| session.spawn(consumer::read_old_records));
    plan.has(Part::LeaderAcks).then(|| session.spawn(producer::produce_unreplicated));
    plan.has(Part::Balancer).then(|| session.spawn(operator::steer_balancer));
}

impl Run<'_, Combined> {
    fn play(&mut self, plan: &Plan, seconds: u64) -> Result<(), String> {
        store::inject_faults(&self.world.store, self.shared.clone());
        self.complete(set_up)?;
        self.await_sync()?;
        if plan.has(Part::Tier) {
            self.await_store()?;
        }
        if plan.topics[TOPIC].contains(&Part::RemoteReplication)
            && plan.replication_factor > 1
            && !plan.has(Part::Balancer)
        {
            self.check_slow_store()?;
        }
        Nemesis::new(self).inject(seconds * 1000)?;
        if plan.has(Part::Minority) {
            self.check_majority()?;
        }
        self.world.clients.spawn(remedies::attend(self.session.fork()));
        self.recover(plan)?;
        self.stop_clients(plan)?;
        self.audit(plan)?;
        self.shared.lock().is_audited = true;
        self.end_with_scripts(plan)
    }

    /// Checks that followers stay in sync while they copy a steady load through a slow store.
    fn check_slow_store(&mut self) -> Result<(), String> {
        let partition = Partition::new(TOPIC, 0);
        let epoch = |state: &Combined| state.registration(partition).map(|it| it.partition_epoch);
        let before = epoch(&self.shared.lock());
        self.shared.lock().store = StoreState::Slow;
        self.change(|session| producer::produce_steadily(session, partition));
        self.advance(3_000)?;
        if epoch(&self.shared.lock()) != before {
            return Err(format!("the ISR shrinks although only the store is slow: {partition}"));
        }
        let brokers = self.world.hosts[..self.world.brokers as usize].iter().filter_map(|host| host.node());
        if brokers.map(|node| node.broker().replication.routes.by_reference()).sum::<u64>() == 0 {
            return Err("no follower copies through the store".to_owned());
        }
        self.shared.lock().history.count(Event::Reference);
        Ok(())
    }

    /// Waits until the cluster is in sync, and all clients make progress.
    fn recover(&mut self, plan: &Plan) -> Result<(), String> {
        self.await_sync()?;
        let (acknowledged, commits) = {
            let mut state = self.shared.lock();
            state.doubtful.clear();
            (state.acknowledged.clone(), state.commits.clone())
        };
        self.wait(|_, state| {
            let stalled = state.data.iter().find(|it| state.acknowledged.get(it) == acknowledged.get(it))?;
            Some(format!("{stalled} has accepted no write since the faults ended"))
        })?;
        if plan.has(Part::Transactions) {
            self.wait(|_, state| transactions::stalled(state, &commits))?;
        }
        if plan.has(Part::ShareGroups) {
            // The stored start offset moves only with the next write, so the producers continue until it has passed.
            let ends = groups::audit::share_ends(&self.shared.lock());
            let last = RefCell::new(None);
            self.wait(|_, state| {
                // The obstacle changes only if an awaited start offset has risen.
                let obstacle = state.deliveries.start_offset_below(&ends);
                state.has_progressed |= last.replace(obstacle.clone()) != obstacle;
                obstacle.filter(|_| !groups::audit::may_be_stuck(state))
            })?;
        }
        Ok(())
    }

    /// Stops the producers, and then the other clients once they have caught up.
    fn stop_clients(&mut self, plan: &Plan) -> Result<(), String> {
        self.shared.lock().is_draining = true;
        self.wait(|_, state| {
            (state.changing > 0).then(|| format!("{} clients still write", state.changing))
        })?;
        if plan.has(Part::Transactions) {
            self.complete(transactions::audit)?;
        }
        if plan.has_any(&[Part::Damage, Part::SharedDamage, Part::RestoreFile, Part::LostObjects]) {
            self.complete(remedies::scrub_all)?;
        }
        self.await_sync()?;
        self.wait(|world, state| audit::unsettled_replica(world, state).or_else(|| audit::unread(state)))?;
        if plan.has(Part::Groups) {
            self.complete(groups::audit::query_groups)?;
        }
        if plan.has(Part::ShareGroups) {
            self.complete(groups::audit::query_share_groups)?;
        }
        self.shared.lock().phase = Phase::Stopping;
        self.wait(|_, state| {
            (state.running > 0).then(|| format!("{} clients have not stopped", state.running))
        })
    }

    fn audit(&mut self, plan: &Plan) -> Result<(), String> {
        if plan.has(Part::Balancer) {
            lock(&self.shared.lock().balancer).status = None;
            self.wait(|world, state| {
                out_of_sync(world, state)
                    .or_else(|| balancer::unsettled(&state.balancer, state.image.as_ref()?))
            })?;
        }
        if plan.has(Part::LostObjects) {
            // A scrub lists only a store that the broker has confirmed.
            self.await_store()?;
        }
        self.complete(remedies::scrub_all)?;
        // Reading makes the brokers notice losses, so their health comes first.
        self.complete(remedies::check_health)?;
        self.wait(|world, state| {
            out_of_sync(world, state).or_else(|| audit::unsettled_replica(world, state))
        })?;
        audit::read_replicas(self.world, &mut self.shared.lock())?;
        self.complete(audit::read_leaders)?;
        if plan.has(Part::ShareGroups) {
            groups::audit::check_deliveries(self.world, &mut self.shared.lock())?;
        }
        self.check()?;
        audit::check_silence(&self.shared.lock())?;
        self.wait(|world, state| audit::garbage(world, state))
    }

    /// Runs the scripts, which need a cluster that has lost nothing.
    fn end_with_scripts(&mut self, plan: &Plan) -> Result<(), String> {
        let state = self.shared.lock();
        let is_intact = state.history.causes.losses.is_empty() && !plan.has(Part::Balancer);
        let keeps_all = |it: &Partition| {
            ![Part::TimeRetention, Part::SizeRetention].iter().any(|part| state.has_feature(*it, *part))
        };
        let kept = state.tiered().into_iter().find(keeps_all);
        drop(state);
        if is_intact
            && plan.has(Part::Divergence)
            && (plan.brokers, plan.replication_factor, plan.has_combined_nodes) == (3, 3, false)
        {
            self.offer_diverged_source()?;
        }
        if is_intact && plan.has(Part::Clone) {
            self.run_clone()?;
        }
        match kept.filter(|_| is_intact && plan.has(Part::OlderCopy)) {
            Some(partition) => self.return_to_older_copy(partition),
            None => Ok(()),
        }
    }
}
