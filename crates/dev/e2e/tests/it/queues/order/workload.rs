//! Keyed jobs in one partition, and the member processes that work on them.

use std::io::{BufRead, BufReader, PipeWriter, Write};
use std::process::Command;
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use ottla_client::Record;
use ottla_client::blocking::Producer;
use ottla_e2e::cluster::TIMEOUT;
use ottla_e2e::{artifacts, process};
use ottla_model::Millis;

use super::ledger::Ledger;
use crate::queues::now;
use crate::share_groups::queue::Queue;
use crate::transactions::observer::Observer;
use crate::transactions::program::{self, Program};
use crate::transactions::worker::Library;

pub const ORDER: &str = "share.delivery.order";

pub struct Job {
    pub key: usize,
    /// The number of deliveries that a worker releases, up to 9.
    pub failures: u8,
    pub timestamp: Millis,
    /// It varies just below 1,000, so that a value under the wrong offset is noticed.
    pub value_bytes: usize,
}

/// A share group in key order. Its members are killed on drop.
pub struct Workload<'a> {
    observer: &'a Observer,
    pub queue: Queue<'a>,
    pub ledger: Ledger,
    pub processes: Vec<Program>,
    /// The stdout of all members.
    pipe: PipeWriter,
    events: Receiver<String>,
    random: fastrand::Rng,
}

impl<'a> Workload<'a> {
    pub fn create(observer: &'a Observer, name: &'static str, replicas: &[i32]) -> Result<Self> {
        let queue = Queue::create(observer, name, &[replicas])?;
        queue.configure(ORDER, "key")?;
        let (reader, pipe) = std::io::pipe().context("create the pipe for a group's events")?;
        let (sender, events) = mpsc::channel();
        let lines = BufReader::new(reader).lines();
        thread::spawn(move || lines.map_while(Result::ok).try_for_each(|line| sender.send(line)));
        let (ledger, random) = (Ledger::default(), fastrand::Rng::with_seed(1));
        Ok(Workload { observer, queue, ledger, processes: Vec::new(), pipe, events, random })
    }

    /// Starts members that work on each record for `work_ms`. Those of Ottla are `ottla consume`, which takes no time
    /// and accepts every record.
    pub fn join(&mut self, library: Library, members: usize, work_ms: u64) -> Result<()> {
        let mut command = match library {
            Library::Ottla => return (0..members).try_for_each(|_| self.join_with_consume("accept")),
            Library::Java => program::java_with(
                &artifacts::group_classes()?,
                &artifacts::client_api_jars()?,
                "OrderWorker",
            )?,
            Library::Librdkafka => {
                let mut python = process::bound(&artifacts::python()?.display().to_string());
                python.arg(artifacts::crate_dir().join("clients/groups/order_worker.py"));
                python
            }
        };
        command.args([
            self.observer.bootstrap(),
            self.queue.name,
            &members.to_string(),
            &work_ms.to_string(),
        ]);
        self.start(command)
    }

    /// Starts `ottla consume` with this value of `--ack`.
    pub fn join_with_consume(&mut self, ack: &str) -> Result<()> {
        let (mut ottla, name) =
            (process::bound(&artifacts::ottla_binary()?.display().to_string()), self.queue.name);
        ottla.args(["consume", name, "--share", "--group", name, "-b", self.observer.bootstrap()]);
        // The lines of 500 records fit into the command's buffer of 8 KiB, so it writes no partial line.
        ottla.args(["--ack", ack, "--format", &format!("{} %o %k %S\\n", &ack[..1])]);
        self.start(ottla)
    }

    fn start(&mut self, mut command: Command) -> Result<()> {
        command.stdout(self.pipe.try_clone()?);
        self.processes.push(Program::start(command)?);
        Ok(())
    }

    /// Kills all processes but the first `kept`.
    pub fn kill_members(&mut self, kept: usize) {
        self.processes.truncate(kept);
        self.ledger.kills += 1;
    }

    /// Adds an event of the test after those that the members have printed so far.
    pub fn announce(&mut self, event: &str) -> Result<()> {
        Ok(self.pipe.write_all(format!("{event}\n").as_bytes())?)
    }

    /// Returns this many jobs for each key, shuffled. Of these, 2 % fail once.
    pub fn jobs(&mut self, keys: usize, each: usize) -> Vec<Job> {
        let timestamp = now();
        let mut jobs = Vec::from_iter((0..keys * each).map(|number| Job {
            key: number % keys,
            failures: u8::from(self.random.u8(..50) == 0),
            timestamp,
            value_bytes: self.random.usize(950..1000),
        }));
        self.random.shuffle(&mut jobs);
        jobs
    }

    /// Writes jobs that must not be delivered, and returns their offsets.
    pub fn send(&self, producer: &Producer, jobs: &[Job]) -> Result<Vec<i64>> {
        let send = |job: &Job| {
            let (key, value) = (job.key.to_string(), job.failures.to_string().repeat(job.value_bytes));
            let record = Record::to(self.queue.name).partition(0).timestamp(job.timestamp);
            producer.send(record.key(&key).value(&value))
        };
        let receipts = jobs.iter().map(send).collect::<Result<Vec<_>, _>>()?;
        producer.flush()?;
        receipts.into_iter().map(|receipt| Ok(receipt.wait()?.offset.0)).collect()
    }

    /// Writes jobs that must be delivered, and returns their offsets.
    pub fn submit(&mut self, producer: &Producer, jobs: &[Job]) -> Result<Vec<i64>> {
        let offsets = self.send(producer, jobs)?;
        offsets
            .iter()
            .zip(jobs)
            .for_each(|(offset, job)| self.ledger.expect(*offset, job.key, job.value_bytes));
        Ok(offsets)
    }

    /// Submits new [`Self::jobs`] in uncompressed batches of 16 KiB.
    pub fn produce(&mut self, keys: usize, each: usize) -> Result<Vec<i64>> {
        let jobs = self.jobs(keys, each);
        self.submit(&self.queue.producer(&[("batch.size", "16384")])?, &jobs)
    }

    /// Reads events until at most this many records are incomplete. Fails if a process exits, or if no record is
    /// completed for [`TIMEOUT`].
    pub fn await_incomplete(&mut self, count: usize) -> Result<()> {
        let mut deadline = Instant::now() + TIMEOUT;
        while self.ledger.incomplete > count {
            let before = self.ledger.incomplete;
            match self.events.recv_timeout(Duration::from_millis(200)) {
                Ok(event) => self.ledger.apply(&event).with_context(|| format!("event {event:?}"))?,
                Err(_) => self.check_processes()?,
            }
            if self.ledger.incomplete < before {
                deadline = Instant::now() + TIMEOUT;
            }
            ensure!(
                Instant::now() < deadline,
                "{before} records of {} stay incomplete, such as {:?}; the lag is {:?}",
                self.queue.name,
                self.ledger.first_incomplete(),
                self.queue.lag()
            );
        }
        Ok(())
    }

    fn check_processes(&mut self) -> Result<()> {
        self.processes.iter_mut().try_for_each(|program| match program.child.try_wait()? {
            Some(status) => program.explained(Err(anyhow!("a member has exited with {status}"))),
            None => Ok(()),
        })
    }

    /// Waits until every record is complete and the group has this lag, and kills the members. Ignores the order.
    pub fn drain(&mut self, lag: i64) -> Result<()> {
        self.await_incomplete(0)?;
        self.queue.await_lag(&[lag])?;
        self.check_processes()?;
        self.processes.clear();
        self.announce("end")?;
        for event in self.events.iter().take_while(|event| event != "end") {
            self.ledger.apply(&event).with_context(|| format!("event {event:?}"))?;
        }
        let Ledger { deliveries, releases, .. } = self.ledger;
        eprintln!("e2e: {}: {deliveries} deliveries, {releases} released", self.queue.name);
        Ok(())
    }

    /// Checks that every record is completed, in order.
    pub fn finish(&mut self) -> Result<()> {
        self.drain(0)?;
        self.ledger.check_order()
    }
}
