//! Open transactions that pass between Apache Kafka and Ottla: with a node's directory, or with the leadership of the
//! coordinators' partitions.

use anyhow::{Context, Result, ensure};
use ottla_client::CoordinatorKey;
use ottla_e2e::cluster::{Cluster, Shape};
use ottla_e2e::node::{Implementation, Node};
use rustix::process::Signal;

use super::PROPERTIES;
use super::endings::{Ending, Round};
use super::observer::{OFFSETS_TOPIC, Observer, TRANSACTIONS_TOPIC};
use super::worker::{Library, Worker};
use crate::leaders::move_leader;
use crate::takeover::End;

/// A session that a stalled JVM does not miss.
const SESSION: &str = "broker.session.timeout.ms=10000\n";

/// The nodes of the mixed cluster that lead partitions. The third only follows.
const APACHE: i32 = 1;
const OTTLA: i32 = 2;

fn start_workers(bootstrap: &str) -> Result<Vec<Worker>> {
    Library::ALL.into_iter().map(|library| Worker::start(library, bootstrap)).collect()
}

/// `second` takes over the directory of `first` and hands it back, each time with transactions of live producers open.
pub fn takeover(first: Implementation, second: Implementation, end: End) -> Result<()> {
    let mut node = Node::start(first, &format!("{PROPERTIES}{SESSION}"))?;
    let mut workers = start_workers(&node.bootstrap())?;
    for successor in [second, first] {
        let outcome = hand_over(&mut node, &mut workers, successor, end);
        node.explained(outcome.with_context(|| format!("takeover by {successor:?}")))?;
    }
    Ok(())
}

fn hand_over(node: &mut Node, workers: &mut [Worker], successor: Implementation, end: End) -> Result<()> {
    // While Apache Kafka starts after a kill, its partitions briefly lose their leader. If a transaction times out just
    // then, its coordinator takes those partitions for deleted and skips their markers, and the transaction hangs.
    let mut endings = Ending::ALL.to_vec();
    if (successor, end) == (Implementation::Apache, End::Kill) {
        endings.retain(|ending| *ending != Ending::Timeout);
    }
    let prefix = format!("to{successor:?}");
    let round = Round::open(&prefix, &Observer::new(&node.bootstrap())?, workers, &endings, &[&[1], &[1]])?;
    match end {
        End::Kill => node.kill()?,
        // While it shuts down, an Apache Kafka broker returns an empty broker list, and librdkafka never reconnects
        // after that.
        End::Stop => {
            workers.iter().try_for_each(|worker| worker.program.signal(Signal::STOP))?;
            node.stop()?;
            workers.iter().try_for_each(|worker| worker.program.signal(Signal::CONT))?;
        }
    }
    round.ensure_no_timeout_yet()?;
    node.launch_as(successor)?;
    round.finish(&Observer::new(&node.bootstrap())?, workers)
}

/// Every transaction has partitions that each implementation leads, and its two coordinators run on different
/// implementations. In every second round the coordinators change places while the transactions are open.
pub fn mixed_cluster() -> Result<()> {
    let ottla = Implementation::under_test();
    let mut shape = Shape::of(&[Implementation::Apache, ottla, ottla]);
    shape.extra = format!(
        "{PROPERTIES}{SESSION}replica.lag.time.max.ms=30000
offsets.topic.num.partitions=1
transaction.state.log.num.partitions=1
"
    );
    let mut cluster = Cluster::start(&shape)?;
    let outcome = move_coordinators(&mut cluster);
    cluster.explained(outcome)
}

fn move_coordinators(cluster: &mut Cluster) -> Result<()> {
    cluster.await_in_sync()?;
    let observer = Observer::new(&cluster.bootstrap())?;
    let mut workers = start_workers(&cluster.bootstrap())?;
    // Creates the internal topics.
    observer.coordinator(&CoordinatorKey::Transaction("any".into()))?;
    observer.coordinator(&CoordinatorKey::Group("any".into()))?;
    for (from, to) in [(APACHE, APACHE), (APACHE, OTTLA), (OTTLA, OTTLA), (OTTLA, APACHE)] {
        place_coordinators(cluster, &observer, from)?;
        let prefix = format!("from{from}-to{to}");
        let round =
            Round::open(&prefix, &observer, &mut workers, &Ending::ALL, &[&led_by(APACHE), &led_by(OTTLA)])?;
        place_coordinators(cluster, &observer, to)?;
        round.ensure_no_timeout_yet()?;
        round.finish(&observer, &mut workers)?;
        for ((topic, partition), state) in cluster.metadata()?.partitions {
            ensure!(state.leader == state.replicas[0], "{topic}-{partition} lost its leader: {state:?}");
        }
    }
    for topic in [TRANSACTIONS_TOPIC, OFFSETS_TOPIC] {
        cluster.await_equal_logs(topic)?;
    }
    Ok(())
}

/// Returns the replicas of a partition whose preferred leader is [`APACHE`] or [`OTTLA`].
fn led_by(leader: i32) -> [i32; 3] {
    [leader, APACHE + OTTLA - leader, 3]
}

/// Makes this node the transaction coordinator, and the node of the other implementation the group coordinator.
fn place_coordinators(cluster: &mut Cluster, observer: &Observer, coordinator: i32) -> Result<()> {
    for (topic, leader) in [(TRANSACTIONS_TOPIC, coordinator), (OFFSETS_TOPIC, led_by(coordinator)[1])] {
        move_leader(cluster, observer, topic, 0, leader)?;
    }
    Ok(())
}
