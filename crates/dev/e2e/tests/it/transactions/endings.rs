//! Transactions that stay open while a test changes the cluster, and then end in every possible way.
//!
//! Each has its own topic, and a group and a transactional id of the same name. Every partition of the topic gets:
//!
//! | value | written |
//! |---|---|
//! | `first` | in a committed transaction, with the group's offset 1 |
//! | `open` | in the open transaction, with the group's offset 2 |
//! | `plain` | without a transaction |
//! | `late` | after the change, in the open transaction, if its own producer ends it |
//! | `next` | in the next transaction of that id |

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use ottla_client::Record;
use ottla_client::blocking::Producer;
use ottla_client::model::{ErrorCode, Offset};

use super::observer::{Isolation, OFFSETS_TOPIC, Observer, TRANSACTION_VERSION, eventually};
use super::worker::{Library, Worker};

/// The timeout of an abandoned transaction. It must outlast the stop of a node.
const SHORT_TIMEOUT: Duration = Duration::from_secs(20);
const LONG_TIMEOUT: Duration = Duration::from_secs(600);

/// How an open transaction ends.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Ending {
    Commit,
    Abort,
    /// Another producer initializes the same transactional id.
    Fence,
    /// The producer does nothing until the coordinator has aborted the transaction.
    Timeout,
}

impl Ending {
    /// The timeouts come last, so that they start as late as possible.
    pub const ALL: [Ending; 4] = [Ending::Commit, Ending::Abort, Ending::Fence, Ending::Timeout];
}

/// One open transaction for each ending and worker.
pub struct Round {
    cases: Vec<Case>,
}

struct Case {
    name: String,
    ending: Ending,
    /// The index of the worker.
    worker: usize,
    partitions: usize,
    /// Whether the producer uses version 2 of the protocol, which bumps the epoch with every transaction.
    bumps_epoch: bool,
    /// A time just before the open transaction began.
    begun: Instant,
}

impl Round {
    /// Opens the transactions, in new topics whose partitions have these replicas.
    pub fn open(
        prefix: &str,
        observer: &Observer,
        workers: &mut [Worker],
        endings: &[Ending],
        replicas: &[&[i32]],
    ) -> Result<Round> {
        let level = observer.admin.describe_features()?.finalized.get(TRANSACTION_VERSION).copied();
        let mut cases = Vec::new();
        for &ending in endings {
            for (worker, library) in workers.iter().map(Worker::library).enumerate() {
                cases.push(Case {
                    name: format!("{prefix}-{}-{ending:?}", library.name()),
                    ending,
                    worker,
                    partitions: replicas.len(),
                    bumps_epoch: level == Some(2) && library != Library::Librdkafka,
                    begun: Instant::now(),
                });
            }
        }
        observer.create_topics(&cases.iter().map(|case| &*case.name).collect::<Vec<_>>(), replicas)?;
        let plain = Producer::new(observer.config())?;
        for case in &mut cases {
            case.open(&mut workers[case.worker], &plain)?;
            case.check_open(observer).with_context(|| format!("{}, just opened", case.name))?;
        }
        Ok(Round { cases })
    }

    /// Fails if a transaction may have timed out by now. Otherwise, only a later coordinator can abort it.
    pub fn ensure_no_timeout_yet(&self) -> Result<()> {
        self.each(|case| {
            ensure!(
                case.begun.elapsed() < case.timeout(),
                "the test was too slow for the transaction timeout"
            );
            Ok(())
        })
    }

    /// Checks that the transactions are still open, ends them, and checks the records and offsets.
    pub fn finish(self, observer: &Observer, workers: &mut [Worker]) -> Result<()> {
        self.each(|case| case.end(observer, &mut workers[case.worker]))?;
        observer.await_no_open_transaction()?;
        self.each(|case| case.commit_next(&mut workers[case.worker]))?;
        observer.await_no_open_transaction()?;
        self.each(|case| case.check_ended(observer))
    }

    fn each(&self, mut step: impl FnMut(&Case) -> Result<()>) -> Result<()> {
        self.cases.iter().try_for_each(|case| step(case).with_context(|| case.name.clone()))
    }
}

impl Case {
    fn timeout(&self) -> Duration {
        if self.ending == Ending::Timeout { SHORT_TIMEOUT } else { LONG_TIMEOUT }
    }

    fn open(&mut self, worker: &mut Worker, plain: &Producer) -> Result<()> {
        let name = &self.name;
        worker.call(&format!("init {name} {name} {}", self.timeout().as_millis()))?;
        self.begin(worker, name, "first")?;
        worker.call(&format!("offsets {name} {name} {name} 0:1"))?;
        worker.call(&format!("commit {name}"))?;
        self.begun = Instant::now();
        self.begin(worker, name, "open")?;
        worker.call(&format!("offsets {name} {name} {name} 0:2"))?;
        worker.call(&format!("flush {name}"))?;
        for partition in 0..self.partitions {
            plain.send(Record::to(name).partition(partition as i32).value("plain"))?.wait()?;
        }
        Ok(())
    }

    fn check_open(&self, observer: &Observer) -> Result<()> {
        let name = &self.name;
        let described = observer.admin.describe_transaction(name)?;
        let topics: BTreeSet<_> =
            described.topics.iter().map(|topic| (topic.topic.as_str(), topic.partitions.len())).collect();
        ensure!(
            described.transaction_state.as_str() == "Ongoing"
                && topics == BTreeSet::from([(name.as_str(), self.partitions), (OFFSETS_TOPIC, 1)])
                && (described.producer_epoch > 0) == self.bumps_epoch,
            "unexpected state of the open transaction: {described:?}"
        );
        self.check_values(observer, &["first"])?;
        for (partition, producers) in observer.admin.describe_producers(&observer.partitions(name)?)? {
            let open: Vec<_> =
                producers.iter().filter_map(|p| Some((p.id.0, p.transaction_start?))).collect();
            ensure!(
                open == [(described.producer_id, Offset(2))],
                "{partition} has the producers {producers:?}"
            );
        }
        self.check_offset(observer, Isolation::Uncommitted, Ok(1))?;
        self.check_offset(observer, Isolation::Committed, Err(ErrorCode::UnstableOffsetCommit))
    }

    fn end(&self, observer: &Observer, worker: &mut Worker) -> Result<()> {
        let name = &self.name;
        if self.ending == Ending::Timeout {
            eventually(|| {
                let described = observer.admin.describe_transaction(name)?;
                ensure!(described.transaction_state.as_str() == "CompleteAbort", "no timeout: {described:?}");
                Ok(())
            })?;
            ensure!(self.begun.elapsed() >= SHORT_TIMEOUT, "the transaction was aborted before its timeout");
        } else {
            self.check_open(observer)?;
        }
        match self.ending {
            Ending::Commit | Ending::Abort => {
                self.send(worker, name, "late")?;
                worker.call(&format!("flush {name}"))?;
                let verb = if self.ending == Ending::Commit { "commit" } else { "abort" };
                worker.call(&format!("{verb} {name}")).map(drop)
            }
            Ending::Fence => self.init_successor(worker).and_then(|()| self.check_fenced(worker)),
            Ending::Timeout => self.check_fenced(worker).and_then(|()| self.init_successor(worker)),
        }
    }

    fn init_successor(&self, worker: &mut Worker) -> Result<()> {
        worker.call(&format!("init {0}-successor {0} {1}", self.name, LONG_TIMEOUT.as_millis())).map(drop)
    }

    fn check_fenced(&self, worker: &mut Worker) -> Result<()> {
        let response = worker.try_call(&format!("commit {}", self.name))?;
        let error = response.err().context("the producer committed an aborted transaction")?;
        // In version 2, the epoch before an abort counts as a retry of that abort, so a commit is in the wrong state.
        let words = error.to_lowercase().replace('_', "");
        ensure!(words.contains("fenced") || words.contains("invalidtxnstate"), "unexpected error: {error}");
        Ok(())
    }

    fn commit_next(&self, worker: &mut Worker) -> Result<()> {
        let producer = match self.ending {
            Ending::Commit | Ending::Abort => self.name.clone(),
            Ending::Fence | Ending::Timeout => format!("{}-successor", self.name),
        };
        self.begin(worker, &producer, "next")?;
        worker.call(&format!("commit {producer}")).map(drop)
    }

    fn check_ended(&self, observer: &Observer) -> Result<()> {
        let (values, offset): (&[&str], _) = match self.ending {
            Ending::Commit => (&["first", "open", "plain", "late", "next"], 2),
            Ending::Abort | Ending::Fence | Ending::Timeout => (&["first", "plain", "next"], 1),
        };
        self.check_values(observer, values)?;
        self.check_offset(observer, Isolation::Committed, Ok(offset))
    }

    fn begin(&self, worker: &mut Worker, producer: &str, value: &str) -> Result<()> {
        worker.call(&format!("begin {producer}"))?;
        self.send(worker, producer, value)
    }

    fn send(&self, worker: &mut Worker, producer: &str, value: &str) -> Result<()> {
        let records: Vec<_> = (0..self.partitions).map(|partition| format!("{partition}:{value}")).collect();
        worker.call(&format!("send {producer} {} {}", self.name, records.join(" "))).map(drop)
    }

    fn check_values(&self, observer: &Observer, expected: &[&str]) -> Result<()> {
        let values = observer.read(&self.name, Isolation::Committed)?;
        ensure!(values == vec![expected; self.partitions], "read {values:?} instead of {expected:?}");
        Ok(())
    }

    fn check_offset(
        &self,
        observer: &Observer,
        isolation: Isolation,
        expected: Result<i64, ErrorCode>,
    ) -> Result<()> {
        let offset = observer.offset(&self.name, &self.name, isolation)?;
        ensure!(offset == expected, "OffsetFetch returns {offset:?} instead of {expected:?}");
        Ok(())
    }
}
