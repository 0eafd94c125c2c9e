//! A workload of consumer groups (KIP-848) and share groups (KIP-932) on whole nodes, with short timeouts and dense
//! faults.
//!
//! This module owns the phases of a run: setup, faults, recovery and audit. Its clients are the members of consumer
//! groups (`consumer`, in the protocols `modern` and `classic`), `share_consumer`, `producer` and `operator`, which
//! share a `state`. `ownership` and `deliveries` check their responses as they arrive, `audit` checks the final state,
//! and `tamper` has the planted bugs.
//!
//! There are two consumer groups, with dynamic and static members, and two share groups. One share group is
//! `read_committed`, and the delivery limit is 3. The producers write plain records, and transactions of which half
//! abort. The seed selects whether one share group has a dead-letter topic, and whether that topic needs all three
//! replicas, which makes it unavailable whenever a broker is.
//!
//! `cargo test` runs seeds until every kind of event has occurred, such as a migration in each direction and a
//! rejection while the dead-letter topic is unavailable.
//!
//! Not simulated: streams groups, transactional commits by members, deleted topics and groups, offset resets, and
//! retention or compaction of a share group's topic.

mod audit;
mod classic;
mod consumer;
mod deliveries;
mod findings;
mod modern;
mod operator;
mod ownership;
mod producer;
mod share_consumer;
mod state;
mod tamper;

use std::time::Duration;

use self::consumer::{Consumer, Slot};
pub use self::findings::{Counts, Event};
use self::state::{Groups, Session};
pub use self::tamper::GroupTamper;
use super::layout::Workload;
use super::properties::HEARTBEAT_INTERVAL_MS;
use super::run::Run;
use super::session::Phase;
use super::topics::TOPIC;
use super::world::simulate;
use crate::planted_bug::PlantedBug;
use crate::world::Failure;

const EXTRA_TOPIC: &str = "extra-0";
/// A topic that is created during the faults.
const LATE_TOPIC: &str = "extra-1";
/// The topics that consumer groups subscribe to. Share groups subscribe to the first, which grows.
const TOPICS: [&str; 3] = [TOPIC, EXTRA_TOPIC, LATE_TOPIC];

/// A consumer group whose members all use the consumer protocol.
const MODERN_GROUP: &str = "modern";
/// A consumer group whose members change between the two protocols.
const MIGRATING_GROUP: &str = "migrating";
const SLOTS: [Slot; 7] = [
    Slot { group: MODERN_GROUP, index: 0 },
    Slot { group: MODERN_GROUP, index: 1 },
    Slot { group: MODERN_GROUP, index: 2 },
    Slot { group: MIGRATING_GROUP, index: 0 },
    Slot { group: MIGRATING_GROUP, index: 1 },
    Slot { group: MIGRATING_GROUP, index: 2 },
    Slot { group: MIGRATING_GROUP, index: 3 },
];
/// A share group with `read_committed`, and on most seeds with a dead-letter topic.
const COMMITTED_QUEUE: &str = "committed-queue";
const QUEUES: [&str; 2] = [COMMITTED_QUEUE, "uncommitted-queue"];
/// The number of members of each share group.
const QUEUE_MEMBERS: usize = 3;

/// The timeout of clients whose requests may wait for a rebalance, or for a paused broker that has their records.
const SLOW_REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// The `min.insync.replicas` of the dead-letter topic, by seed. With 3, the topic is unavailable whenever any broker
/// is. Without a value, no group has dead letters.
const DEAD_LETTER_MIN_ISR: [Option<usize>; 3] = [Some(3), Some(2), None];

/// The result of a seed that passed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// A hash of every byte that arrived anywhere, and of its time.
    pub trace: u64,
    pub counts: Counts,
}

/// Runs one seed with faults for the given simulated time, then heals all faults and audits the result.
pub fn run(seed: u64, seconds: u64, planted_bug: Option<PlantedBug>) -> Result<Report, Failure> {
    simulate(seed, planted_bug, Workload::Groups, |world| {
        let mut run = Run::<Groups>::new(world);
        run.shared.lock().dead_letter_min_isr =
            DEAD_LETTER_MIN_ISR[seed as usize % DEAD_LETTER_MIN_ISR.len()];
        run.start_groups()?;
        // A fault does the most harm while a change of state is being written.
        run.inject_faults(seconds * 1000, |state| state.acknowledge_requests)?;
        run.heal_and_audit_groups()
    })
}

impl Run<'_, Groups> {
    fn start_groups(&mut self) -> Result<(), String> {
        let mut session = self.session.fork();
        self.world.clients.spawn(async move {
            operator::set_up(&mut session).await;
            for slot in SLOTS {
                session.spawn(|session| run_consumers(session, slot));
            }
            for group in QUEUES {
                for _ in 0..QUEUE_MEMBERS {
                    session.spawn(|session| share_consumer::run_members(session, group));
                }
            }
            session.spawn(producer::produce);
            session.spawn(producer::produce_transactions);
            session.spawn(operator::move_leaders);
            session.spawn(operator::add_partitions);
            session.spawn(operator::migrate);
            session.spawn(audit::follow_share_offsets);
        });
        self.wait(|_, state| {
            let events = [Event::Accepted, Event::Commit];
            let missing = events.into_iter().find(|event| state.findings.counts.get(*event) == 0)?;
            Some(format!("the run has no {missing:?}"))
        })
    }

    fn heal_and_audit_groups(&mut self) -> Result<Report, String> {
        self.heal();
        self.wait(|world, _| (!world.is_whole()).then(|| "replicas are not in sync".to_owned()))?;
        // The stored start offset moves only with the next write, so the producers continue until it has passed.
        let offsets = audit::high_watermarks(self.world);
        self.wait(|_, state| state.deliveries.start_offset_below(&offsets))?;
        self.shared.lock().is_draining = true;
        self.wait(|_, state| (state.changing > 0).then(|| "the topics are still changing".to_owned()))?;

        self.shared.lock().unsettled = Some("the audit has no response".to_owned());
        self.world.clients.spawn(audit::query_groups(self.session.fork()));
        self.wait(|_, state| state.unsettled.clone())?;
        self.stop_clients()?;
        audit::read_logs(self.world, &mut self.shared.lock())?;
        self.check()?;

        let mut counts = self.shared.lock().findings.counts.clone();
        counts.count(Event::Crash, self.world.crashes);
        Ok(Report { trace: self.world.net.trace(), counts })
    }
}

/// Runs one member of a consumer group after the other, in the protocol that the operator has chosen.
async fn run_consumers(mut session: Session, slot: Slot) {
    while session.phase() != Phase::Stopping {
        let consumer = Consumer::new(session.fork(), slot);
        if consumer.is_classic {
            classic::run(consumer).await;
        } else {
            modern::run(consumer).await;
        }
        session.client.pause(2 * HEARTBEAT_INTERVAL_MS).await;
    }
}
