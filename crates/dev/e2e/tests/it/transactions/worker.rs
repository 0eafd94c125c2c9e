//! The test's side of the worker protocol, which `clients/transactions/README.md` describes.

use std::io::{BufRead, BufReader, Write};
use std::process::{ChildStdin, Command, Stdio};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use ottla_e2e::{artifacts, process};

use super::ottla_worker;
use super::program::{self, Program};

/// How long a command may take: longer than the clients' own timeouts, whose errors say more.
const RESPONSE_LIMIT: Duration = Duration::from_secs(90);

/// A client library.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Library {
    Java,
    /// Has only the original transaction protocol.
    Librdkafka,
    Ottla,
}

impl Library {
    pub const ALL: [Library; 3] = [Library::Java, Library::Librdkafka, Library::Ottla];

    pub fn name(self) -> &'static str {
        match self {
            Library::Java => "java",
            Library::Librdkafka => "librdkafka",
            Library::Ottla => "ottla",
        }
    }
}

/// The results of a command, or the error that the client library reported.
pub type Response = Result<Vec<String>, String>;

/// Returns the command that starts a worker, without its argument.
type Launcher = fn(Library) -> Result<Command>;

/// A worker process; killed on drop.
pub struct Worker {
    library: Library,
    bootstrap: String,
    launcher: Launcher,
    pub program: Program,
    commands: ChildStdin,
    responses: Receiver<String>,
}

impl Worker {
    pub fn start(library: Library, bootstrap: &str) -> Result<Worker> {
        Worker::start_with(library, bootstrap, transactional_command)
    }

    /// Starts a worker that has other commands.
    pub fn start_with(library: Library, bootstrap: &str, launcher: Launcher) -> Result<Worker> {
        let mut command = launcher(library)?;
        command.arg(bootstrap).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut program = Program::start(command)?;
        let commands = program.child.stdin.take().context("take the worker's stdin")?;
        let output = BufReader::new(program.child.stdout.take().context("take the worker's stdout")?);
        let (sender, responses) = mpsc::channel();
        thread::spawn(move || output.lines().map_while(Result::ok).try_for_each(|line| sender.send(line)));
        Ok(Worker { library, bootstrap: bootstrap.into(), launcher, program, commands, responses })
    }

    pub fn library(&self) -> Library {
        self.library
    }

    /// Kills the process with SIGKILL and starts another.
    pub fn replace(&mut self) -> Result<()> {
        self.program.child.kill().context("kill the worker")?;
        *self = Worker::start_with(self.library, &self.bootstrap, self.launcher)?;
        Ok(())
    }

    /// Runs a command that must succeed, and returns its results.
    pub fn call(&mut self, command: &str) -> Result<Vec<String>> {
        let response = self.try_call(command)?;
        self.explained(command, response.map_err(|error| anyhow!(error)))
    }

    /// Runs a command that the client library may fail.
    pub fn try_call(&mut self, command: &str) -> Result<Response> {
        self.submit(command)?;
        self.response(command)
    }

    /// Sends a command without waiting for its response.
    pub fn submit(&mut self, command: &str) -> Result<()> {
        let written = self.commands.write_all(format!("{command}\n").as_bytes());
        self.explained(command, written.context("the worker has exited"))
    }

    /// Waits for the response to the submitted command.
    pub fn response(&self, command: &str) -> Result<Response> {
        let response =
            self.response_within(RESPONSE_LIMIT).and_then(|response| response.context("no response"));
        self.explained(command, response)
    }

    /// Returns the response to the submitted command if it arrives in time.
    pub fn response_within(&self, limit: Duration) -> Result<Option<Response>> {
        let line = match self.responses.recv_timeout(limit) {
            Ok(line) => line,
            Err(RecvTimeoutError::Timeout) => return Ok(None),
            Err(RecvTimeoutError::Disconnected) => bail!("the worker has exited"),
        };
        match line.split_once(' ').unwrap_or((&line, "")) {
            ("ok", results) => Ok(Some(Ok(results.split_whitespace().map(Into::into).collect()))),
            ("error", message) => Ok(Some(Err(message.into()))),
            _ => bail!("unexpected response {line:?}"),
        }
    }

    fn explained<T>(&self, command: &str, outcome: Result<T>) -> Result<T> {
        self.program.explained(outcome.with_context(|| format!("{}: `{command:.200}`", self.library.name())))
    }
}

fn transactional_command(library: Library) -> Result<Command> {
    Ok(match library {
        Library::Java => program::java(&artifacts::client_api_jars()?, "Worker")?,
        Library::Librdkafka => {
            let mut python = process::bound(&artifacts::python()?.display().to_string());
            python.arg(artifacts::crate_dir().join("clients/transactions/worker.py"));
            python
        }
        Library::Ottla => {
            let mut this = process::bound(&std::env::current_exe()?.display().to_string());
            this.arg(ottla_worker::OPTION);
            this
        }
    })
}
