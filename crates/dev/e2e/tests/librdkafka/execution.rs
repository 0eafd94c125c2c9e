//! Runs one job in a process of its own, and reads the outcomes of its tests from the output.

use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use ottla_e2e::process;
use rustix::process::{Pid, Signal, kill_process_group};

use crate::brokers::Brokers;
use crate::catalog::Job;
use crate::checkout::Checkout;
use crate::results::{self, Outcome, Results};

/// How long a process may run. Each test also has a timeout of its own, but the runner does not always end after it.
const TIMEOUT: Duration = Duration::from_secs(900);

/// Parts of the lines that even a test that does nothing prints.
const BOILERPLATE: [&str; 4] = ["====", "Using topic", ": duration ", "resource usage summary"];

#[derive(Clone, Copy)]
enum Mode {
    /// Fewer iterations and less data. It also omits the subtests that are not marked as quick.
    Quick,
    Complete,
}

/// Runs a job in quick mode. If that mode leaves nothing of one of its tests, runs the job again completely.
pub fn run(job: &Job, checkout: &Checkout, brokers: &Brokers, logs: &Path) -> Result<Results> {
    let (started, log) = (Instant::now(), logs.join(format!("{}.log", job.name)));
    // Quick mode leaves only the set-up of most share consumer tests, which their output does not show.
    let is_share_test = job.tests.iter().any(|name| name.contains("_share_consumer_"));
    let mode = if is_share_test { Mode::Complete } else { Mode::Quick };
    let mut results = run_in(mode, job, checkout, brokers, &log)?;
    if results.values().any(|outcome| *outcome == Outcome::Empty) {
        results = run_in(Mode::Complete, job, checkout, brokers, &log)?;
    }
    for (name, outcome) in &results {
        eprintln!("{name}: {outcome} ({:.0} s)", started.elapsed().as_secs_f64());
    }
    Ok(results)
}

fn run_in(mode: Mode, job: &Job, checkout: &Checkout, brokers: &Brokers, log: &Path) -> Result<Results> {
    let file = File::create(log).with_context(|| format!("create {}", log.display()))?;
    let mut runner = process::bound("./test-runner");
    // One test at a time, only those that need a broker, and no summary.
    runner.args(["-p1", "-L", "-S", "-s", job.scenario.name()]);
    runner.args(matches!(mode, Mode::Quick).then_some("-Q"));
    runner
        .current_dir(checkout.tests())
        .env("LD_LIBRARY_PATH", checkout.library_path())
        .envs(brokers.environment(job.login))
        .env("TEST_KAFKA_VERSION", "4.4.0")
        .env("TEST_CONSUMER_GROUP_PROTOCOL", results::group_protocol())
        .env("TESTS", &job.number)
        .envs(job.subtest.as_ref().map(|subtest| ("SUBTESTS", format!("do_test_{subtest}:"))))
        // The runner skips some tests if this is set.
        .env_remove("CI");
    runner.stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file).process_group(0);
    let mut child = process::spawn(runner)?;
    let status = process::wait(&mut child, TIMEOUT)?;
    if status.is_none() {
        // The group includes the scripts and Java programs that the test has started.
        kill_process_group(Pid::from_child(&child), Signal::KILL).context("kill the runner")?;
        child.wait().context("wait for the runner")?;
    }
    let output = String::from_utf8_lossy(&fs::read(log)?).into_owned();
    let mut results: Results = job.tests.iter().map(|name| (name.clone(), outcome(name, &output))).collect();
    // A runner that crashes, hangs or leaks threads after its tests does not name one of them.
    if !status.is_some_and(|status| status.success()) && !results.values().any(|it| *it == Outcome::Failed) {
        results.values_mut().for_each(|outcome| *outcome = Outcome::Failed);
    }
    Ok(results)
}

/// Returns the outcome of one test in the output of the runner.
fn outcome(name: &str, output: &str) -> Outcome {
    let (test, subtest) = name.split_once('/').map_or((name, None), |(test, subtest)| (test, Some(subtest)));
    let Some((_, rest)) = output.split_once(&format!("= Running test {test} =")) else {
        return Outcome::Failed;
    };
    let Some((own, verdict)) = rest.split_once(&format!("= Test {test} ")) else { return Outcome::Failed };
    let subtests = own.matches(": PASS (").count();
    let is_silent = own.lines().all(|line| BOILERPLATE.iter().any(|text| line.contains(text)));
    // The runner reports a test as passed even after a failure that did not stop it.
    if own.contains("### Test \"") || verdict.starts_with("FAILED") {
        Outcome::Failed
    } else if verdict.starts_with("SKIPPED") || subtests == 0 && own.contains(": SKIP: ") {
        Outcome::Skipped
    } else if is_silent || subtests == 0 && subtest.is_some() {
        Outcome::Empty
    } else {
        Outcome::Passed { subtests }
    }
}
