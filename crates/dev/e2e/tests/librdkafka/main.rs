//! Runs the test suite of librdkafka against three brokers. `cargo xtask librdkafka` starts it; see `docs/testing.md`.
//!
//! With `E2E_FULL=1` the brokers are Apache Kafka's, and their results are recorded. Otherwise they are Ottla's, and
//! every test must pass unless the recording shows that it does not pass there. The arguments select tests by the start
//! of their names.
//!
//! A test must pass with as many subtests as on Apache Kafka. One that skips itself or does nothing does not count as
//! passed. A test that fails during a recording runs once more alone before it is recorded as failed.
//!
//! Each test number runs in its own process, in quick mode (`-Q`), for at most 15 minutes. The share consumer tests run
//! completely, as does a test of which quick mode leaves nothing. The subtests of `0081_admin` and
//! `0142_reauthentication` run separately, because they need different clusters. The tests of TLS, SASL and ACLs run on
//! a cluster with an authorizer and secured listeners. `KAFKA_PATH` has Ottla's `kafka-topics.sh` and `kafka-acls.sh`,
//! or Apache's when recording.
//!
//! On a busy machine, run `0097_ssl_verify` under `chrt -f 1`. librdkafka reports a rejected certificate as a transport
//! error, which fails the test, if the broker preempts it and responds before its first `SSL_connect` returns.
//!
//! In `testdata/librdkafka`, `excluded.txt` lists the tests that are not run, each with its reason.
//! `apache-kafka-classic.txt` and `apache-kafka-consumer.txt` have Apache Kafka's results with each group protocol.

mod brokers;
mod catalog;
mod checkout;
mod execution;
mod login;
mod results;

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::sync::Mutex;
use std::thread;

use anyhow::{Context, Result, bail, ensure};
use ottla_e2e::node::Implementation;
use ottla_e2e::{artifacts, tier};

use self::brokers::Brokers;
use self::catalog::Job;
use self::checkout::Checkout;
use self::results::{Outcome, Results};

/// What all jobs of a run share.
struct Run {
    implementation: Implementation,
    checkout: Checkout,
    /// The directory for the output of the tests and of the nodes.
    logs: PathBuf,
    /// The number of jobs that run at once.
    concurrency: usize,
}

fn main() -> Result<()> {
    let implementation = if tier::is_full() { Implementation::Apache } else { Implementation::Ottla };
    let logs = artifacts::target_dir().join(format!("e2e/librdkafka-logs/{implementation:?}"));
    fs::create_dir_all(&logs).with_context(|| format!("create {}", logs.display()))?;
    let concurrency =
        std::env::var("E2E_JOBS").map_or(Ok(1), |jobs| jobs.parse()).context("parse E2E_JOBS")?;
    let run = Run { implementation, checkout: Checkout::build()?, logs: logs.canonicalize()?, concurrency };

    let all = catalog::jobs(&run.checkout)?;
    let prefixes: Vec<String> = std::env::args().skip(1).collect();
    if let Some(unused) = prefixes.iter().find(|prefix| !all.iter().any(|job| job.has_test(prefix))) {
        bail!("no test starts with {unused}, or it needs no broker, or {} lists it", catalog::EXCLUSIONS);
    }
    let is_selected = |job: &&Job| prefixes.is_empty() || prefixes.iter().any(|prefix| job.has_test(prefix));
    let selected: Vec<&Job> = all.iter().filter(is_selected).collect();
    if tier::is_full() { run.record(&all, &selected) } else { run.check(&selected) }
}

impl Run {
    /// Replaces the recorded results of the selected jobs, and removes those of tests that are no longer run.
    fn record(&self, all: &[Job], selected: &[&Job]) -> Result<()> {
        let mut recorded = results::read()?;
        recorded.retain(|name, _| all.iter().any(|job| job.tests.contains(name)));
        recorded.extend(self.execute(selected, self.concurrency)?);
        results::write(&recorded)?;
        // A failure that only the load of other tests has caused would exempt Ottla from the test.
        let has_failed = |job: &&Job| job.tests.iter().any(|name| recorded[name] == Outcome::Failed);
        let failed: Vec<&Job> = selected.iter().copied().filter(has_failed).collect();
        recorded.extend(self.execute(&failed, 1)?);
        results::write(&recorded)
    }

    /// Runs the tests that pass on Apache Kafka, and fails unless each passes with as many subtests. A test without a
    /// recorded result must pass too.
    fn check(&self, selected: &[&Job]) -> Result<()> {
        let recorded = results::read()?;
        let mut required = Vec::new();
        for name in selected.iter().flat_map(|job| &job.tests) {
            match recorded.get(name) {
                None | Some(Outcome::Passed { .. }) => required.push(name),
                Some(other) => eprintln!("{name}: not compared, because Apache Kafka's result is: {other}"),
            }
        }
        ensure!(!required.is_empty(), "none of the selected tests passes on Apache Kafka");
        let is_required = |job: &&Job| job.tests.iter().any(|name| required.contains(&name));
        let jobs: Vec<&Job> = selected.iter().copied().filter(is_required).collect();
        let actual = self.execute(&jobs, self.concurrency)?;
        let mut failures = Vec::new();
        for &name in &required {
            match (actual[name], recorded.get(name)) {
                (Outcome::Passed { .. }, None) => {}
                (ours, None) => failures.push(format!("{name}: {ours} (Apache Kafka: not recorded)")),
                (ours, Some(&theirs)) if ours == theirs => {}
                (ours, Some(theirs)) => failures.push(format!("{name}: {ours} (Apache Kafka: {theirs})")),
            }
        }
        let (passed, total) = (required.len() - failures.len(), required.len());
        let unrecorded = required.iter().filter(|name| !recorded.contains_key(**name)).count();
        eprintln!("{passed} of {total} tests passed; {unrecorded} have no recorded result of Apache Kafka");
        ensure!(
            failures.is_empty(),
            "these tests must pass; see {}:\n{}",
            self.logs.display(),
            failures.join("\n")
        );
        Ok(())
    }

    /// Runs jobs on a new cluster for each of their scenarios.
    fn execute(&self, jobs: &[&Job], concurrency: usize) -> Result<Results> {
        let mut results = Results::new();
        for scenario in jobs.iter().map(|job| job.scenario).collect::<BTreeSet<_>>() {
            let mut brokers = Brokers::start(self.implementation, scenario)?;
            let (exclusive, others): (Vec<&Job>, Vec<&Job>) =
                jobs.iter().filter(|job| job.scenario == scenario).partition(|job| job.is_exclusive());
            let finished = [(exclusive, 1), (others, concurrency)]
                .map(|(jobs, at_once)| self.execute_on(&brokers, &jobs, at_once));
            brokers.finish(&self.logs)?;
            for part in finished {
                results.extend(part?);
            }
        }
        Ok(results)
    }

    fn execute_on(&self, brokers: &Brokers, jobs: &[&Job], concurrency: usize) -> Result<Results> {
        let queue = Mutex::new(jobs.iter());
        let next = || queue.lock().expect("no thread panics while it holds the queue").next();
        let work = || -> Result<Vec<Results>> {
            std::iter::from_fn(next)
                .map(|job| execution::run(job, &self.checkout, brokers, &self.logs))
                .collect()
        };
        let finished: Result<Vec<Vec<Results>>> = thread::scope(|scope| {
            let workers: Vec<_> = (0..concurrency).map(|_| scope.spawn(work)).collect();
            workers.into_iter().map(|worker| worker.join().expect("a worker does not panic")).collect()
        });
        Ok(finished?.into_iter().flatten().flatten().collect())
    }
}
