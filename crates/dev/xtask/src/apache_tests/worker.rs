//! One JVM that runs test methods on request. `Worker.java` describes the protocol.
//!
//! The JVM is the first process of its own namespaces. Their network has only loopback, because some tests connect to
//! fixed ports and host names. When the JVM ends, the kernel kills its nodes and frees its temporary files. The JVM is
//! killed when the thread that has started it ends, so nothing outlives this task, even after `kill -9`.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, bail};

use super::harness::{Harness, JVM_OPTIONS};
use super::outcome::{Attempt, Method, Outcome};
use super::store::Store;
use crate::command::built;

/// Longer than the time after which the JVM itself gives up on a test.
const SILENCE_MAX: Duration = Duration::from_secs(300);
const ISOLATION: &str = "--pdeathsig KILL unshare --net --pid --fork --kill-child --mount-proc";
/// Runs in the new namespaces. With the data in memory, the many new clusters do not wait for the disk.
const SETUP: &str = r#"ip link set lo up && mount -t tmpfs tmpfs "$0" && cd "$0" && exec "$@""#;

/// A running JVM. Dropping it kills the JVM and its nodes.
pub struct Worker {
    process: Child,
    requests: ChildStdin,
    responses: Receiver<String>,
    /// Whether the JVM accepts another method.
    is_ready: bool,
}

/// Returns the command that starts a worker. Workers that run at the same time need different numbers.
pub fn command(harness: &Harness, store: &Store, attempt: Attempt, number: usize) -> Result<Command> {
    // The mount is private to the worker, so all workers can use the same directory.
    let (logs, temporary) = (store.logs(attempt), store.directory().join("tmp"));
    fs::create_dir_all(&logs)?;
    fs::create_dir_all(&temporary)?;
    let settle_ms = match attempt {
        Attempt::First => 80,
        Attempt::Second => 400,
    };
    let mut command = Command::new("setpriv");
    command.args(ISOLATION.split(' ')).args(["sh", "-c", SETUP]).arg(&temporary);
    command.arg("java").args(JVM_OPTIONS).args(["-cp", &harness.class_path()]).args([
        format!("-javaagent:{}", harness.mockito_agent()?.display()),
        // The JVM's own warnings would go to stdout.
        "-Xlog:disable".to_owned(),
        "-Djdk.net.hosts.file=/etc/hosts".to_owned(),
        "-Dorg.slf4j.simpleLogger.defaultLogLevel=off".to_owned(),
        format!("-Djava.io.tmpdir={}", temporary.display()),
        format!("-Dharness.jars={}", harness.jars()),
        format!("-Dharness.cluster={}", store.plan().cluster.name()),
        format!("-Dharness.logs={}", logs.display()),
        format!("-Dharness.keys={}", built("apache-tests/keys").display()),
        format!("-Dharness.settle.ms={settle_ms}"),
    ]);
    command.args(store.plan().binary.iter().map(|binary| format!("-Dharness.ottla={}", binary.display())));
    let log = File::options().create(true).append(true).open(logs.join(format!("worker-{number}.log")))?;
    command.arg("harness.Worker").stderr(log);
    Ok(command)
}

impl Worker {
    pub fn start(mut command: Command) -> Result<Self> {
        let mut process =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().context("start a worker")?;
        let requests = process.stdin.take().expect("stdin is piped");
        let stdout = BufReader::new(process.stdout.take().expect("stdout is piped"));
        let (sender, responses) = mpsc::channel();
        thread::spawn(move || stdout.lines().map_while(Result::ok).try_for_each(|line| sender.send(line)));
        Ok(Self { process, requests, responses, is_ready: true })
    }

    pub fn is_ready(&self) -> bool {
        self.is_ready
    }

    /// Runs a method and returns at least one outcome. If the worker fails, the last one says so.
    pub fn run(&mut self, method: &Method, attempt: Attempt) -> Vec<Outcome> {
        let mut outcomes = Vec::new();
        match self.exchange(method, attempt, &mut outcomes) {
            Err(error) => outcomes.push(Outcome::lost(method, attempt, &format!("{error:#}"))),
            Ok(()) if outcomes.is_empty() => {
                outcomes.push(Outcome::lost(method, attempt, "JUnit ran no test"))
            }
            Ok(()) => {}
        }
        outcomes
    }

    fn exchange(&mut self, method: &Method, attempt: Attempt, outcomes: &mut Vec<Outcome>) -> Result<()> {
        self.is_ready = false;
        writeln!(self.requests, "{}", method.0).context("the worker has exited")?;
        loop {
            let line = match self.responses.recv_timeout(SILENCE_MAX) {
                Ok(line) => line,
                Err(RecvTimeoutError::Timeout) => bail!("the worker was silent for {SILENCE_MAX:?}"),
                Err(RecvTimeoutError::Disconnected) => bail!("the worker has exited"),
            };
            if line == "ready" || line == "retired" {
                self.is_ready = line == "ready";
                return Ok(());
            }
            outcomes.push(Outcome::parse_reported(method, attempt, &line)?);
        }
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        // Both calls fail only if the process has already been reaped.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[cfg(test)]
mod tests {
    use super::super::outcome::Status::{self, Lost, Passed};
    use super::*;

    /// Runs a method on a shell that responds with `output` and exits.
    fn run_with(output: &str) -> (Vec<Status>, bool) {
        let mut shell = Command::new("sh");
        shell.args(["-c", r#"read -r method && printf %s "$0""#, output]);
        let mut worker = Worker::start(shell).unwrap();
        let outcomes = worker.run(&Method("ATest#run()".to_owned()), Attempt::First);
        (outcomes.iter().map(|outcome| outcome.status).collect(), worker.is_ready())
    }

    #[test]
    fn worker_is_reused_unless_it_retires() {
        assert_eq!(run_with("1\tpassed\t5\t\nready\n"), (vec![Passed], true));
        assert_eq!(run_with("1\tpassed\t5\t\nretired\n"), (vec![Passed], false));
    }

    #[test]
    fn method_is_lost_if_the_worker_exits_or_reports_nothing_valid() {
        assert_eq!(run_with("1\tpassed\t5\t\n"), (vec![Passed, Lost], false));
        assert_eq!(run_with("ready\n"), (vec![Lost], true));
        assert_eq!(run_with("noise\nready\n"), (vec![Lost], false));
    }
}
