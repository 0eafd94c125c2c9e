//! A chain of one [`Stage`] per client library on three nodes, whose coordinators, leaders and workers are killed.
//!
//! Each kill is aimed at a transaction of one stage, and hits the other stages at an arbitrary moment.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::thread;

use anyhow::{Context, Result, anyhow, ensure};
use ottla_client::CoordinatorKey;
use ottla_client::admin::ElectionType;
use ottla_e2e::cluster::{Cluster, Shape};
use ottla_e2e::node::Implementation;
use ottla_e2e::wire;

use super::PROPERTIES;
use super::feeder::{self, Feeder};
use super::observer::{Isolation, OFFSETS_TOPIC, Observer, TRANSACTIONS_TOPIC, eventually};
use super::stage::{Kill, Stage, Step};
use super::worker::{Library, Worker};

const INPUT: &str = "input";

#[derive(Clone, Copy, Debug)]
enum Fault {
    TransactionCoordinator(Step),
    GroupCoordinator(Step),
    /// The leader of a partition of the stage's output.
    Leader(Step),
    Worker(Step),
    Abandon,
}

/// The faults that every stage gets.
const FAULTS: [Fault; 7] = [
    Fault::TransactionCoordinator(Step::Offsets),
    Fault::Worker(Step::Offsets),
    Fault::GroupCoordinator(Step::Offsets),
    Fault::TransactionCoordinator(Step::End),
    Fault::Worker(Step::End),
    Fault::Leader(Step::End),
    Fault::Abandon,
];

/// What the test shares with the threads of the stages, by the index of the stage.
#[derive(Default)]
struct Shared {
    /// The kill that a stage has yet to carry out.
    kills: [Mutex<Option<Kill>>; 3],
    commits: [AtomicUsize; 3],
    /// Set at the end of the test, or by a stage that has failed.
    is_stopped: AtomicBool,
}

pub fn run() -> Result<()> {
    let shape = Shape { extra: PROPERTIES.into(), ..Shape::of(&[Implementation::under_test(); 3]) };
    let mut cluster = Cluster::start(&shape)?;
    let outcome = run_on(&mut cluster);
    cluster.explained(outcome)
}

fn run_on(cluster: &mut Cluster) -> Result<()> {
    cluster.await_in_sync()?;
    let observer = Observer::new(&cluster.bootstrap())?;
    let topics = [&[INPUT][..], &Library::ALL.map(Library::name)].concat();
    observer.create_topics(&topics, &[&[1, 2, 3], &[2, 3, 1], &[3, 1, 2]])?;
    let mut stages = Vec::new();
    for (library, input) in Library::ALL.into_iter().zip(&topics) {
        stages.push(Stage::new(Worker::start(library, observer.bootstrap())?, input)?);
    }

    let shared = &Shared::default();
    let fed = thread::scope(|scope| {
        let spawn = |(index, stage)| scope.spawn(move || shared.drive(index, stage));
        let threads: Vec<_> = stages.iter_mut().enumerate().map(spawn).collect();
        let mut outcome = feed_and_kill(cluster, &observer, shared);
        shared.is_stopped.store(true, SeqCst);
        for thread in threads {
            if let Err(error) = thread.join().unwrap_or_else(|_| Err(anyhow!("a stage panicked"))) {
                outcome = Err(anyhow!("{error:#}\n{:#}", outcome.err().unwrap_or(anyhow!("at the end"))));
            }
        }
        outcome
    })?;

    observer.await_no_open_transaction()?;
    for (stage, output) in stages.iter().zip(&topics[1..]) {
        stage.audit(observer.bootstrap()).with_context(|| stage.to_string())?;
        let committed = observer.count(output, Isolation::Committed)?;
        let aborted = observer.count(output, Isolation::Uncommitted)? - committed;
        ensure!(committed == fed, "{output} has {committed} of {fed} records: {stage}");
        // At most three aborts are due to the kills of the worker.
        ensure!(
            aborted > 0 && stage.aborts() > 3 + stage.errors().len(),
            "no random abort happened: {stage}"
        );
        eprintln!("e2e: {committed} records committed and {aborted} aborted by {stage}");
    }
    cluster.await_in_sync()?;
    for topic in topics.into_iter().chain([TRANSACTIONS_TOPIC, OFFSETS_TOPIC]) {
        cluster.await_equal_logs(topic)?;
    }
    Ok(())
}

/// Injects all faults while records flow, waits until the chain has drained, and returns the number of records.
fn feed_and_kill(cluster: &mut Cluster, observer: &Observer, shared: &Shared) -> Result<usize> {
    let feeder = Feeder::start(feeder::to_topic(observer, INPUT, 3, |number| number.to_string())?);
    shared.await_commits()?;
    for fault in FAULTS {
        for (index, library) in Library::ALL.into_iter().enumerate() {
            inject(cluster, observer, shared, index, fault)
                .with_context(|| format!("{fault:?} aimed at stage {}", library.name()))?;
        }
    }
    let fed = feeder.finish()?;
    for library in Library::ALL {
        observer
            .await_records(library.name(), fed)
            .with_context(|| format!("drain stage {}", library.name()))?;
    }
    Ok(fed)
}

fn inject(
    cluster: &mut Cluster,
    observer: &Observer,
    shared: &Shared,
    index: usize,
    fault: Fault,
) -> Result<()> {
    let name = Library::ALL[index].name();
    let (id, step) = match fault {
        Fault::TransactionCoordinator(step) => {
            (observer.coordinator(&CoordinatorKey::Transaction(name.into()))?, step)
        }
        Fault::GroupCoordinator(step) => (observer.coordinator(&CoordinatorKey::Group(name.into()))?, step),
        Fault::Leader(step) => (cluster.leader(name, fastrand::i32(0..3))?, step),
        Fault::Worker(step) => return shared.kill(index, Kill::Worker(step)),
        Fault::Abandon => return shared.kill(index, Kill::Abandon),
    };
    shared.kill(index, Kill::Node(cluster.node(id).pid()?, step))?;
    ensure!(!cluster.node_mut(id).runs(), "node {id} survived its kill");
    cluster.launch(&[id])?;
    cluster.await_in_sync()?;
    // Spreads the coordinators over the nodes again, which also moves them without a kill.
    eventually(|| {
        observer.admin.elect_leaders(ElectionType::Preferred, None)?;
        let mut partitions = cluster.metadata()?.partitions;
        partitions.retain(|_, state| state.leader != state.replicas[0]);
        ensure!(partitions.is_empty(), "these partitions lack their preferred leader: {partitions:?}");
        Ok(())
    })?;
    wire::await_applied(observer.bootstrap())
}

impl Shared {
    /// Runs a stage until the test stops.
    fn drive(&self, index: usize, stage: &mut Stage) -> Result<()> {
        while !self.is_stopped.load(SeqCst) {
            let requested = *self.kills[index].lock().expect("kill lock");
            let mut kill = requested;
            stage
                .step(&mut kill)
                .with_context(|| stage.to_string())
                .inspect_err(|_| self.is_stopped.store(true, SeqCst))?;
            self.commits[index].store(stage.commits(), SeqCst);
            if requested.is_some() {
                *self.kills[index].lock().expect("kill lock") = kill;
            }
        }
        Ok(())
    }

    /// Has a stage carry out a kill, and waits until all stages have recovered from it.
    fn kill(&self, index: usize, kill: Kill) -> Result<()> {
        *self.kills[index].lock().expect("kill lock") = Some(kill);
        self.await_that("the transaction with the kill does not end", || {
            self.kills[index].lock().expect("kill lock").is_none()
        })?;
        self.await_commits()
    }

    /// Waits until every stage, from the first to the last, has committed further transactions.
    fn await_commits(&self) -> Result<()> {
        for (commits, library) in self.commits.iter().zip(Library::ALL) {
            let goal = commits.load(SeqCst) + 2;
            self.await_that(&format!("stage {} commits nothing", library.name()), || {
                commits.load(SeqCst) >= goal
            })?;
        }
        Ok(())
    }

    fn await_that(&self, failure: &str, condition: impl Fn() -> bool) -> Result<()> {
        eventually(|| {
            ensure!(condition() || self.is_stopped.load(SeqCst), "{failure}");
            Ok(())
        })?;
        ensure!(!self.is_stopped.load(SeqCst), "a stage has failed");
        Ok(())
    }
}
