//! A workload of transactions on whole nodes, with short timeouts and dense faults.
//!
//! This module owns the phases of a run: setup, faults, recovery and audit. Its clients are `producer`, `consumer` and
//! `operator`, which send their requests through a `session`. `history` checks their responses as they arrive, `audit`
//! checks the final state, and `tamper` has the planted bugs.

mod audit;
mod consumer;
mod counts;
mod history;
mod operator;
mod producer;
mod session;
mod tamper;

use std::fmt;
use std::time::Duration;

use ottla_rpc::RpcNetwork;

pub use self::counts::{Counts, Event};
use self::session::{Phase, Session, Shared, State, transactional_id};
pub use self::tamper::TransactionTamper;
use super::client::{Client, OFFSETS_TOPIC, PASSING_TOPIC, TOPIC};
use super::faults;
use super::host::Workload;
use super::world::{BROKERS, CLIENTS, World, simulate};
use crate::planted_bug::PlantedBug;
use crate::world::Failure;

pub const STATE_TOPIC: &str = "__transaction_state";
pub const STATE_PARTITIONS: i32 = 2;
pub const COMPACTED_TOPIC: &str = "compacted";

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
const REQUEST_TIMEOUT: Duration = Duration::from_millis(1_200);
/// The initial network delay. It keeps many requests in flight when a fault strikes.
const DELAY_MS_MAX: i64 = 10;
/// How long a fault waits for an EndTxn request, after which it does the most harm.
const FAULT_WAIT_MS_MAX: u64 = 200;
/// How long a cluster without faults may take to reach each awaited state. It exceeds the 30 s after which
/// a broker gives up on a marker.
const WAIT_MS_MAX: u64 = 40_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Partition {
    topic: &'static str,
    index: i32,
}

impl Partition {
    const fn new(topic: &'static str, index: i32) -> Self {
        Self { topic, index }
    }
}

impl fmt::Display for Partition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.index)
    }
}

/// The result of a seed that passed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// A hash of every byte that arrived anywhere, and of its time.
    pub trace: u64,
    pub counts: Counts,
}

/// Returns the lines that this workload adds to each node's properties.
pub(super) fn properties() -> String {
    format!(
        "broker.session.timeout.ms=1000\nbroker.heartbeat.interval.ms=250\nreplica.lag.time.max.ms=1000\n\
         num.replica.fetchers=1\nlog.roll.ms=3000\nlog.cleaner.min.cleanable.ratio=0.3\n\
         transaction.state.log.num.partitions={STATE_PARTITIONS}\n\
         transaction.abort.timed.out.transaction.cleanup.interval.ms=500\n"
    )
}

/// Runs one seed with faults for the given simulated time, then heals all faults and audits the result.
pub fn run(seed: u64, seconds: u64, planted_bug: Option<PlantedBug>) -> Result<Report, Failure> {
    let (version, final_version) = VERSIONS[seed as usize % VERSIONS.len()];
    simulate(seed, planted_bug, Workload::Transactions { version }, |world| {
        let rpc = RpcNetwork::over(world.net.of(CLIENTS));
        let mut client = Client::new(rpc, BROKERS, world.random.number(), world.ledger.clone(), -1);
        client.request_timeout = REQUEST_TIMEOUT;
        let session = Session::new(client, version);
        let mut run = Run { world, shared: session.shared.clone(), session };
        run.start(final_version)?;
        run.inject_faults(seconds * 1000)?;
        run.heal_and_audit()
    })
}

struct Run<'a> {
    world: &'a mut World,
    shared: Shared,
    /// The session from which all others are forked.
    session: Session,
}

impl Run<'_> {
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

    fn inject_faults(&mut self, ms: u64) -> Result<(), String> {
        self.world.net.set_delay(DELAY_MS_MAX);
        let end_ms = self.world.now_ms + ms;
        while self.world.now_ms < end_ms {
            let quiet_ms = self.world.duration(200, 3_000);
            self.advance(quiet_ms)?;
            let (sent, deadline) = (self.shared.lock().end_requests, self.world.now_ms + FAULT_WAIT_MS_MAX);
            while self.world.now_ms < deadline && self.shared.lock().end_requests == sent {
                self.advance(1)?;
            }
            let delay_ms = self.world.random.below(6 * DELAY_MS_MAX) as u64;
            self.advance(delay_ms)?;
            // A transaction needs most of the cluster, so cuts must not accumulate.
            if self.world.random.chance(400) {
                self.world.note("links heal".to_owned());
                self.world.net.heal();
            }
            faults::inject(self.world);
        }
        Ok(())
    }

    fn heal_and_audit(&mut self) -> Result<Report, String> {
        self.world.heal();
        self.shared.lock().phase = Phase::Healed;
        let before = self.shared.lock().history.commits();
        self.wait(|_, state| {
            let commits = state.history.commits();
            let stalled = (0..PRODUCERS).find(|slot| commits[*slot] == before[*slot])?;
            Some(format!("{} has not committed since the faults ended", transactional_id(stalled)))
        })?;
        self.wait(|world, _| (!world.is_whole()).then(|| "replicas are not in sync".to_owned()))?;
        self.shared.lock().phase = Phase::Stopping;
        self.wait(|_, state| {
            (state.running > 0).then(|| format!("{} clients have not stopped", state.running))
        })?;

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

    /// Runs the simulation until `obstacle` returns `None`. Fails with the obstacle if that takes too long.
    fn wait(&mut self, obstacle: impl Fn(&World, &State) -> Option<String>) -> Result<(), String> {
        let deadline = self.world.now_ms + WAIT_MS_MAX;
        loop {
            let Some(obstacle) = obstacle(self.world, &self.shared.lock()) else { return Ok(()) };
            if self.world.now_ms >= deadline {
                return Err(format!("after {WAIT_MS_MAX} ms without faults, {obstacle}"));
            }
            self.advance(50)?;
        }
    }

    fn advance(&mut self, ms: u64) -> Result<(), String> {
        (0..ms).try_for_each(|_| self.world.step().and_then(|()| self.check()))
    }

    /// Moves the clients' events to the event log, and returns the first violation.
    fn check(&mut self) -> Result<(), String> {
        let history = &mut self.shared.lock().history;
        while let Some(line) = history.event_log.pop_front() {
            self.world.note(line);
        }
        history.violation.clone().map_or(Ok(()), Err)
    }
}
