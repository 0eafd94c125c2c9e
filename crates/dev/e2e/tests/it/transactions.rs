//! Transactions with real clients and applications: under kills, across a takeover, and in a mixed cluster.
//!
//! The clients are kafka-clients 4.4.0 (version 2 of the transaction protocol), librdkafka (the original protocol) and
//! Ottla's client. They run as separate processes, one call at a time. Every test ends with no transaction open,
//! according to ListTransactions, DescribeProducers and the last stable offset of every partition.
//!
//! - `java`, `librdkafka`: commit, abort, fencing, pending offsets and a consume-transform-produce loop on one node.
//!   The full tier runs them at `transaction.version` 0, 1 and 2. `ottla_client_on_apache` does the same with Ottla's
//!   client and Apache Kafka.
//! - `chain_under_kills`: a chain of one stage per client, with a quarter of the transactions aborted. Each stage has
//!   its transaction coordinator, its group coordinator, a partition leader and its worker killed during a transaction.
//!   Its output must be its input, once and in order.
//! - `departure_*`: a producer goes on committing offsets after their coordinator is killed or stopped.
//! - `takeover_*`: a directory passes to the other implementation and back with transactions open, which then commit,
//!   abort, are fenced or time out. None times out while Apache Kafka starts after a kill, because it can then skip the
//!   markers.
//! - `mixed_cluster`: the same endings with partition leaders on both implementations, while the coordinators stay on
//!   one or move to the other.
//! - `kafka_streams`, `kafka_connect`: exact output of a stateful `exactly_once_v2` application (4.4.0) and of an
//!   exactly-once source connector (4.3.1), after two kills of the application and one of the node.
//!
//! The aborts and the moments of the kills depend on timing, so no seed repeats a run. A failure names the stage and
//! the fault.
//!
//! The librdkafka stage closes idle connections, to avoid a hang in that client that `docs/troubleshooting.md`
//! describes. It also flushes before it aborts. Otherwise librdkafka reuses the sequence numbers of a batch that a
//! killed leader may have replicated.

mod chain;
mod departure;
pub mod endings;
pub mod feeder;
pub mod frameworks;
mod migration;
pub mod observer;
pub mod ottla_worker;
pub mod program;
mod stage;
pub mod worker;

use anyhow::{Result, ensure};
use ottla_client::admin::{FeatureUpdate, UpgradeType};
use ottla_e2e::node::{Implementation, Node};
use ottla_e2e::{tier, wire};

use self::endings::{Ending, Round};
use self::observer::{Observer, TRANSACTION_VERSION};
use self::stage::Stage;
use self::worker::{Library, Worker};
use crate::Named;
use crate::takeover::End;

pub const TESTS: &[Named] = &[
    ("java", || single_node(Implementation::under_test(), Library::Java)),
    ("librdkafka", || single_node(Implementation::under_test(), Library::Librdkafka)),
    ("ottla_client_on_apache", || single_node(Implementation::Apache, Library::Ottla)),
    ("chain_under_kills", chain::run),
    ("departure_librdkafka", || departure::run(Library::Librdkafka)),
    ("departure_java", || departure::run(Library::Java)),
    ("takeover_after_clean_stop", || {
        migration::takeover(Implementation::Apache, Implementation::under_test(), End::Stop)
    }),
    ("takeover_after_kill", || {
        migration::takeover(Implementation::under_test(), Implementation::Apache, End::Kill)
    }),
    ("mixed_cluster", migration::mixed_cluster),
    ("kafka_streams", frameworks::streams),
    ("kafka_connect", frameworks::connect),
];

/// Small internal topics, prompt transaction timeouts, and leaders that move only when a test moves them.
const PROPERTIES: &str = "offsets.topic.num.partitions=3
transaction.state.log.num.partitions=3
transaction.abort.timed.out.transaction.cleanup.interval.ms=500
broker.heartbeat.interval.ms=500
auto.leader.rebalance.enable=false
";

/// A client commits, aborts and is fenced, in the full tier at every `transaction.version`. Then it runs a
/// consume-transform-produce loop.
fn single_node(implementation: Implementation, library: Library) -> Result<()> {
    let node = Node::start(implementation, PROPERTIES)?;
    let observer = Observer::new(&node.bootstrap())?;
    let mut workers = [Worker::start(library, &node.bootstrap())?];
    let levels: &[i16] = if tier::is_full() { &[2, 1, 0] } else { &[2] };
    for &level in levels {
        let update =
            FeatureUpdate { feature: TRANSACTION_VERSION.into(), level, upgrade: UpgradeType::SafeDowngrade };
        observer.admin.update_features(&[update], false)?;
        wire::await_applied(&node.bootstrap())?;
        let endings = [Ending::Commit, Ending::Abort, Ending::Fence];
        let outcome = Round::open(&format!("level{level}"), &observer, &mut workers, &endings, &[&[1], &[1]])
            .and_then(|round| round.finish(&observer, &mut workers));
        node.explained(outcome)?;
    }
    let [worker] = workers;
    node.explained(transform(&observer, worker))
}

/// Runs one stage without faults until it has both committed and aborted.
fn transform(observer: &Observer, worker: Worker) -> Result<()> {
    observer.create_topics(&["input", worker.library().name()], &[&[1], &[1]])?;
    let mut stage = Stage::new(worker, "input")?;
    let mut feed = feeder::to_topic(observer, "input", 2, |number| number.to_string())?;
    let mut fed = 0;
    while stage.commits() < 3 || stage.aborts() == 0 {
        ensure!(fed < 1000, "no abort was chosen: {stage}");
        feed(fed..fed + 4)?;
        fed += 4;
        stage.run_until_committed(fed)?;
    }
    ensure!(stage.errors().is_empty(), "calls failed without a fault: {:?}", stage.errors());
    observer.await_no_open_transaction()?;
    stage.audit(observer.bootstrap())
}
