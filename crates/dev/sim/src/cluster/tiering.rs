//! A workload of tiered topics on whole nodes, which share an object store with delays, failures and outages.
//!
//! This module owns the phases of a run: setup, faults, recovery and audit. Its clients are `producer`, `consumer` and
//! `operator`, which share a `state`. `history` checks their responses and limits each log start offset. `observer`
//! checks the replicas during the run, against the `manifests` in the store and the `segments` that the metadata topic
//! lists, and `audit` checks the final state. `store` injects the store's faults, `slips` the operator's mistakes, and
//! `rebuild` is the remedy for lost metadata. `tamper` has the planted bugs.
//!
//! Invariant: no offset that retention would keep becomes unrecoverable. Only a wipe of all replicas may cost records,
//! those that were not tiered, and an operator's decision those of the other log.
//!
//! Each topic has one partition and loses records in one way, or not at all. Every broker rolls segments at its own
//! pace, and the seed selects the slips and the brokers with `follower.fetch.last.tiered.offset.enable`.
//!
//! Not simulated: unclean elections of a replica that is merely behind, log directory moves, `remote.log.copy.disable`,
//! share groups, damaged objects, segments of more than one block, a full cache, calls to the store that take effect
//! after their broker has crashed, two slips at once, the wipe of all replicas of a partition with transactions, and a
//! restore from the backup.

mod audit;
mod consumer;
mod counts;
mod history;
mod manifests;
mod observer;
mod operator;
mod producer;
mod rebuild;
mod segments;
mod slips;
mod state;
mod store;
mod tamper;

pub use self::counts::{Counts, Event};
pub use self::slips::{Records, Replicas, Slip};
use self::state::{Session, Tiering};
pub use self::tamper::{DoubleCount, checkpoint_local_starts};
use super::layout::{BROKERS, Workload};
use super::run::Run;
use super::topics::{PASSING_TOPIC, SIZED_TOPIC, SWITCHED_TOPIC, TIMED_TOPIC, TOPIC, TRIMMED_TOPIC};
use super::world::simulate;
use crate::planted_bug::PlantedBug;
use crate::world::Failure;

/// The tiered topics. The first has transactions and keeps all of them.
const TOPICS: [&str; 6] = [TOPIC, SIZED_TOPIC, TIMED_TOPIC, TRIMMED_TOPIC, SWITCHED_TOPIC, PASSING_TOPIC];
/// About ten batches. Most segments are rolled earlier, by time.
const SEGMENT_BYTES: i64 = 2_000;
/// `retention.bytes` of [`SIZED_TOPIC`].
const RETENTION_BYTES: i64 = 8_000;
/// `retention.ms` of [`TIMED_TOPIC`].
const RETENTION_MS: i64 = 5_000;
const CONSUMERS: usize = 2;

/// The result of a seed that passed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// A hash of every byte that arrived anywhere, and of its time.
    pub trace: u64,
    pub counts: Counts,
}

/// Runs one seed with faults for the given simulated time, then heals all faults and audits the result.
pub fn run(seed: u64, seconds: u64, planted_bug: Option<PlantedBug>) -> Result<Report, Failure> {
    let skipping_brokers = ((seed + 1) % (BROKERS as u64 + 1)) as i32;
    simulate(seed, planted_bug, Workload::Tiering { skipping_brokers }, |world| {
        let mut run = Run::<Tiering>::new(world);
        run.shared.lock().skipping_brokers = skipping_brokers;
        run.observe = observer::observe;
        store::inject_faults(&run.world.store, run.shared.clone(), run.world.random.number());
        run.start_tiering()?;
        run.inject_faults_and_slips(seconds * 1000, Slip::of_seed(seed))?;
        run.heal_and_audit_tiering(Slip::of_seed(seed))
    })
}

impl Run<'_, Tiering> {
    fn start_tiering(&mut self) -> Result<(), String> {
        let mut session = self.session.fork();
        self.world.clients.spawn(async move {
            operator::set_up(&mut session).await;
            session.spawn(producer::produce_transactions);
            for &topic in &TOPICS[1..] {
                session.spawn(|session| producer::produce(session, topic));
            }
            for _ in 0..CONSUMERS {
                session.spawn(consumer::consume);
            }
            session.spawn(operator::move_replicas);
            session.spawn(operator::delete);
            session.spawn(operator::switch_tiering);
            session.spawn(rebuild::rebuild_during_faults);
            session.spawn(slips::accept_losses);
            session.spawn(store::cause_outages);
        });
        self.wait(|_, state| {
            (state.history.counts.get(Event::Copy) == 0).then(|| "no segment has been copied".to_owned())
        })
    }

    fn heal_and_audit_tiering(&mut self, slips: &[Slip]) -> Result<Report, String> {
        self.heal();
        self.rebuild()?;
        let ends = TOPICS.map(|topic| (topic, self.shared.lock().history.committed_end(topic)));
        self.wait(|_, state| {
            let is_stalled =
                |&(topic, end): &(_, i64)| state.exists(topic) && state.history.committed_end(topic) == end;
            let (topic, _) = ends.into_iter().find(is_stalled)?;
            Some(format!("{topic} has not grown since the faults ended"))
        })?;
        self.stop_clients()?;
        self.wait(|world, state| audit::unsettled(world, state))?;
        if slips.contains(&Slip::OlderCopy) {
            self.return_to_older_copy()?;
        }

        self.complete(audit::read_replicas)?;
        self.wait(|_, state| state.history.unchecked_start())?;
        self.complete(audit::await_health)?;

        let mut counts = self.shared.lock().history.counts.clone();
        counts.count(Event::Crash, self.world.crashes);
        Ok(Report { trace: self.world.net.trace(), counts })
    }

    /// Runs a client until it clears `unsettled`.
    fn complete<F>(&mut self, client: impl FnOnce(Session) -> F) -> Result<(), String>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.shared.lock().unsettled = Some("a request has no response".to_owned());
        self.world.clients.spawn(client(self.session.fork()));
        self.wait(|_, state| state.unsettled.clone())
    }
}
