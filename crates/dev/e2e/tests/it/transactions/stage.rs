//! A consume-transform-produce loop on one worker, which aborts transactions at random and keeps a ledger of them.
//!
//! The group, the transactional id and the output topic are named after the client library. A record keeps its
//! partition, and its value gets the suffix `/N`, where N is the index of the transaction in the ledger.

use std::collections::BTreeMap;
use std::fmt;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail, ensure};
use ottla_e2e::cluster::TIMEOUT;
use ottla_e2e::{load, process};
use rustix::process::Signal;

use super::observer::eventually;
use super::worker::{Library, Worker};

/// Long enough that no fault makes a transaction time out. A fenced producer therefore fails the test.
const TRANSACTION_TIMEOUT_MS: u32 = 120_000;
const ABANDONED_TIMEOUT_MS: u32 = 10_000;
/// About the duration of a commit. A kill follows its command after a random time up to this.
const KILL_DELAY_MAX_US: u64 = 15_000;

/// A `kill -9` during a transaction whose records are acknowledged.
#[derive(Clone, Copy, Debug)]
pub enum Kill {
    /// Kills the node with this process id.
    Node(u32, Step),
    /// Kills the worker. Its successor fences it.
    Worker(Step),
    /// Kills the worker with offsets pending, in a transaction whose id no successor uses, so that it must time out.
    Abandon,
}

/// The command during which a [`Kill`] happens.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Step {
    /// Sending the offsets. The transaction is certainly open.
    Offsets,
    /// The commit or abort. The transaction may be open, prepared or complete.
    End,
}

/// What the worker reported about a transaction.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Outcome {
    Committed,
    Aborted,
    /// The worker was killed during the commit.
    Unknown,
}

/// The records of one poll, as arguments of the worker's commands.
struct Batch {
    /// `PARTITION:VALUE` of each output record.
    output: Vec<String>,
    /// The offset after the last record of each partition.
    positions: BTreeMap<i32, i64>,
}

pub struct Stage {
    worker: Worker,
    name: &'static str,
    input: &'static str,
    /// The outcome and the number of records of each transaction.
    ledger: Vec<(Outcome, usize)>,
    /// The errors that made the stage abort a transaction.
    errors: Vec<String>,
}

impl Stage {
    pub fn new(worker: Worker, input: &'static str) -> Result<Stage> {
        let name = worker.library().name();
        let mut stage = Stage { worker, name, input, ledger: Vec::new(), errors: Vec::new() };
        stage.init()?;
        Ok(stage)
    }

    pub fn commits(&self) -> usize {
        self.with_outcome(Outcome::Committed).count()
    }

    pub fn aborts(&self) -> usize {
        self.with_outcome(Outcome::Aborted).count()
    }

    pub fn errors(&self) -> &[String] {
        &self.errors
    }

    /// Returns the number of records of each transaction with this outcome.
    fn with_outcome(&self, wanted: Outcome) -> impl Iterator<Item = usize> {
        self.ledger.iter().filter(move |(outcome, _)| *outcome == wanted).map(|(_, records)| *records)
    }

    fn init(&mut self) -> Result<()> {
        let Stage { name, input, .. } = *self;
        self.worker.call(&format!("init {name} {name} {TRANSACTION_TIMEOUT_MS}"))?;
        self.worker.call(&format!("subscribe {name} {input}")).map(drop)
    }

    /// Runs without kills until this many records are committed.
    pub fn run_until_committed(&mut self, records: usize) -> Result<()> {
        let deadline = Instant::now() + TIMEOUT;
        while self.with_outcome(Outcome::Committed).sum::<usize>() < records {
            ensure!(Instant::now() < deadline, "fewer than {records} records are committed: {self}");
            self.step(&mut None)?;
        }
        Ok(())
    }

    /// Polls, and runs one transaction if there are records. Takes `kill` if it has happened.
    pub fn step(&mut self, kill: &mut Option<Kill>) -> Result<()> {
        let Some(batch) = self.poll()? else { return Ok(()) };
        let Stage { name, input, .. } = *self;
        let mut producer = name.to_owned();
        if let Some(Kill::Abandon) = kill {
            producer.push_str("-abandoned");
            self.worker.call(&format!("init {producer} {producer} {ABANDONED_TIMEOUT_MS}"))?;
        }
        let mut commands = vec![(format!("send {producer} {name} {}", batch.output.join(" ")), None)];
        let (verb, mut outcome) =
            if fastrand::u8(..4) == 0 { ("abort", Outcome::Aborted) } else { ("commit", Outcome::Committed) };
        // An abort in librdkafka drops the batches that wait for a retry and reuses their sequence numbers, even if
        // the broker has appended them. With any broker, the next batch is then out of order or taken for a duplicate.
        let must_flush = outcome == Outcome::Aborted && self.worker.library() == Library::Librdkafka;
        // Without a flush, the transaction ends while records are still buffered or in flight.
        if must_flush || kill.is_some() || fastrand::bool() {
            commands.push((format!("flush {producer}"), None));
        }
        let offsets: Vec<_> = batch.positions.iter().map(|(p, offset)| format!("{p}:{offset}")).collect();
        commands
            .push((format!("offsets {producer} {name} {input} {}", offsets.join(" ")), Some(Step::Offsets)));
        commands.push((format!("{verb} {producer}"), Some(Step::End)));

        self.worker.call(&format!("begin {producer}"))?;
        for (command, step) in commands {
            self.worker.submit(&command)?;
            let response = match *kill {
                Some(Kill::Node(pid, at)) if step == Some(at) => {
                    let early = self.worker.response_within(kill_delay())?;
                    process::signal(pid, Signal::KILL)?;
                    *kill = None;
                    early.map_or_else(|| self.worker.response(&command), Ok)?
                }
                Some(Kill::Worker(at)) if step == Some(at) => {
                    let early = self.worker.response_within(kill_delay())?;
                    let outcome = match (at, outcome, early) {
                        (Step::End, _, Some(Ok(_))) => outcome,
                        (Step::End, Outcome::Committed, _) => Outcome::Unknown,
                        _ => Outcome::Aborted,
                    };
                    return self.replace_worker(kill, outcome, &batch);
                }
                Some(Kill::Abandon) if step == Some(Step::Offsets) => match self.worker.response(&command)? {
                    Ok(_) => return self.replace_worker(kill, Outcome::Aborted, &batch),
                    failed => failed,
                },
                _ => self.worker.response(&command)?,
            };
            // An error that is not abortable makes the abort fail too.
            if let Err(error) = response {
                self.worker.call(&format!("abort {producer}")).with_context(|| format!("after {error}"))?;
                self.errors.push(format!("`{command:.20}`: {error}"));
                outcome = Outcome::Aborted;
                break;
            }
        }
        self.ledger.push((outcome, batch.output.len()));
        if outcome == Outcome::Aborted {
            self.rewind(&batch)?;
        }
        Ok(())
    }

    fn poll(&mut self) -> Result<Option<Batch>> {
        let mut batch = Batch { output: Vec::new(), positions: BTreeMap::new() };
        for record in self.worker.call(&format!("poll {}", self.name))? {
            let [partition, offset, value] = record.split(':').collect::<Vec<_>>()[..] else {
                bail!("unexpected record {record:?}")
            };
            batch.output.push(format!("{partition}:{value}/{}", self.ledger.len()));
            batch.positions.insert(partition.parse()?, offset.parse::<i64>()? + 1);
        }
        Ok(Some(batch).filter(|batch| !batch.output.is_empty()))
    }

    fn replace_worker(&mut self, kill: &mut Option<Kill>, outcome: Outcome, batch: &Batch) -> Result<()> {
        self.worker.replace()?;
        *kill = None;
        self.ledger.push((outcome, batch.output.len()));
        self.init()
    }

    fn rewind(&mut self, batch: &Batch) -> Result<()> {
        let partitions: Vec<_> = batch.positions.keys().map(i32::to_string).collect();
        let command = format!("rewind {} {} {}", self.name, self.input, partitions.join(" "));
        // librdkafka fails the query of the committed offsets while the group has no coordinator.
        eventually(|| {
            self.worker.try_call(&command)?.map(drop).map_err(|error| anyhow!("`{command}`: {error}"))
        })
    }

    /// Checks that the committed output is the committed input, once and in order, and that it agrees with the ledger.
    pub fn audit(&self, bootstrap: &str) -> Result<()> {
        let mut transformed: BTreeMap<i64, Vec<String>> = BTreeMap::new();
        let mut visible = vec![0; self.ledger.len()];
        for (partition, _, value) in load::read_committed(bootstrap, self.name)? {
            let (source, transaction) = value.rsplit_once('/').with_context(|| format!("parse {value}"))?;
            *visible
                .get_mut(transaction.parse::<usize>()?)
                .with_context(|| format!("{value} was never sent"))? += 1;
            transformed.entry(partition).or_default().push(source.into());
        }
        for (index, (&(outcome, sent), visible)) in self.ledger.iter().zip(visible).enumerate() {
            let is_consistent = match outcome {
                Outcome::Committed => visible == sent,
                Outcome::Aborted => visible == 0,
                Outcome::Unknown => visible == sent || visible == 0,
            };
            ensure!(
                is_consistent,
                "transaction {index} is {outcome:?}, but {visible} of its {sent} records are visible"
            );
        }
        let mut transformed: BTreeMap<_, _> =
            transformed.into_iter().map(|(p, all)| (p, all.into_iter())).collect();
        for (partition, offset, value) in load::read_committed(bootstrap, self.input)? {
            let found = transformed.get_mut(&partition).and_then(Iterator::next);
            ensure!(
                found.as_ref() == Some(&value),
                "{}-{partition} has {value} at offset {offset}, but the next output is from {found:?}",
                self.input
            );
        }
        let surplus: Vec<_> = transformed.into_values().flatten().collect();
        ensure!(surplus.is_empty(), "the output has more records than the input: {surplus:?}");
        Ok(())
    }
}

impl fmt::Display for Stage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (commits, aborts) = (self.commits(), self.aborts());
        let unknown = self.ledger.len() - commits - aborts;
        write!(
            f,
            "stage {}: {commits} commits, {aborts} aborts, {unknown} unknown; errors: {:?}",
            self.name, self.errors
        )
    }
}

fn kill_delay() -> Duration {
    Duration::from_micros(fastrand::u64(..KILL_DELAY_MAX_US))
}
