//! A workload of transactions on whole nodes, with short timeouts and dense faults.
//!
//! This module owns the phases of a run: setup, faults, recovery and audit. Its clients are `producer`, `consumer` and
//! `operator`, which share a `state`. `history` checks their responses as they arrive, `audit`
//! checks the final state, and `tamper` has the planted bugs.
//!
//! Three brokers and one controller get about one fault per second. The seed selects `transaction.version` 0, 1 or 2,
//! or an upgrade during the run. A run fails unless every producer commits again after the faults have ended.
//!
//! Not simulated: the expiry of transactional ids, the removal of markers after `delete.retention.ms`, plain offset
//! commits or group deletion while an offset is pending, and clients that return to a deposed coordinator after using
//! its successor.

mod audit;
mod consumer;
mod counts;
mod history;
mod operator;
mod producer;
pub mod remote_replication;
mod state;
mod tamper;

pub(super) use self::audit::view;
pub(super) use self::consumer::read;
pub(super) use self::consumer::read_committed;
pub use self::counts::{Counts, Event};
pub(super) use self::history::Outcome;
use self::state::{Transactions, transactional_id};
pub use self::tamper::TransactionTamper;
use super::layout::Workload;
use super::run::Run;
use super::session::Partition;
use super::topics::{COMPACTED_TOPIC, OFFSETS_TOPIC, PASSING_TOPIC, STATE_TOPIC, TOPIC};
use super::world::simulate;
use crate::planted_bug::PlantedBug;
use crate::world::Failure;

const COMPACTED: Partition = Partition::new(COMPACTED_TOPIC, 0);
/// The only partition of a topic that is deleted while transactions write to it.
const PASSING: Partition = Partition::new(PASSING_TOPIC, 0);
/// The partitions that producers write and consumers read.
const DATA: [Partition; 4] =
    [Partition::new(TOPIC, 0), Partition::new(TOPIC, 1), Partition::new(TOPIC, 2), COMPACTED];
const INTERNAL: [Partition; 4] = [
    Partition::new(STATE_TOPIC, 0),
    Partition::new(STATE_TOPIC, 1),
    Partition::new(OFFSETS_TOPIC, 0),
    Partition::new(OFFSETS_TOPIC, 1),
];

/// The number of long-lived transactional ids. Each has a slot, which selects its group and the partition of its
/// offsets. One more slot is shared by the ids that abandon their only transaction.
const PRODUCERS: usize = 4;
const CONSUMERS: usize = 2;
const TRANSACTION_TIMEOUT_MS: i32 = 2_500;
/// The highest epoch that a producer may receive.
const EPOCH_MAX: i16 = i16::MAX - 1;
/// The initial and the final `transaction.version`, by seed.
const VERSIONS: [(i16, i16); 8] = [(0, 2), (2, 2), (1, 1), (2, 2), (1, 2), (2, 2), (0, 0), (2, 2)];

/// The result of a seed that passed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// A hash of every byte that arrived anywhere, and of its time.
    pub trace: u64,
    pub counts: Counts,
}

/// Runs one seed with faults for the given simulated time, then heals all faults and audits the result.
pub fn run(seed: u64, seconds: u64, planted_bug: Option<PlantedBug>) -> Result<Report, Failure> {
    let (version, final_version) = VERSIONS[seed as usize % VERSIONS.len()];
    simulate(seed, planted_bug, Workload::Transactions { version }, |world| {
        let mut run = Run::<Transactions>::new(world);
        run.shared.lock().version = version;
        run.start(final_version)?;
        // A fault does the most harm after an EndTxn request.
        run.inject_faults(seconds * 1000, |state| state.end_requests)?;
        run.heal_and_audit()
    })
}

impl Run<'_, Transactions> {
    fn start(&mut self, final_version: i16) -> Result<(), String> {
        let mut session = self.session.fork();
        self.world.clients.spawn(async move {
            operator::set_up(session.fork()).await;
            for slot in 0..PRODUCERS {
                session.spawn(|session| producer::run_instances(session, slot));
            }
            session.spawn(producer::abandon_transactions);
            for _ in 0..CONSUMERS {
                session.spawn(consumer::read_records);
            }
            session.spawn(consumer::read_offsets);
            session.spawn(|session| operator::operate(session, final_version));
        });
        self.wait(|_, state| {
            let has_committed = state.history.commits().iter().any(|count| *count > 0);
            (!has_committed).then(|| "no transaction has committed".to_owned())
        })
    }

    fn heal_and_audit(&mut self) -> Result<Report, String> {
        self.heal();
        let before = self.shared.lock().history.commits();
        self.wait(|_, state| {
            let commits = state.history.commits();
            let stalled = (0..PRODUCERS).find(|slot| commits[*slot] == before[*slot])?;
            Some(format!("{} has not committed since the faults ended", transactional_id(stalled)))
        })?;
        self.stop_clients()?;

        self.shared.lock().unsettled = Some("the audit has no response".to_owned());
        self.world.clients.spawn(audit::query_cluster(self.session.fork()));
        self.wait(|_, state| state.unsettled.clone())?;
        self.wait(|world, _| audit::unsettled_replica(world))?;
        audit::read_replicas(self.world, &mut self.shared.lock().history)?;
        self.check()?;

        let mut counts = self.shared.lock().history.counts.clone();
        counts.count(Event::Crash, self.world.crashes);
        Ok(Report { trace: self.world.net.trace(), counts })
    }
}
