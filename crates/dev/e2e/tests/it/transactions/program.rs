//! A client process that a test may pause and kill, with its log.

use std::fs;
use std::path::Path;
use std::process::{Child, Command};

use anyhow::{Context, Result, anyhow};
use ottla_e2e::{artifacts, process, tools};
use rustix::process::Signal;
use tempfile::NamedTempFile;

use super::observer::eventually;

/// How many lines of the log an error shows.
const TAIL_LINES: usize = 25;

/// A running process; killed on drop.
pub struct Program {
    pub child: Child,
    log: NamedTempFile,
}

impl Program {
    /// Starts a command made by [`process::bound`], with its stderr in a temporary file.
    pub fn start(mut command: Command) -> Result<Program> {
        let log = NamedTempFile::new().context("create a client's log")?;
        command.stderr(log.reopen().context("open a client's log")?);
        Ok(Program { child: process::spawn(command)?, log })
    }

    pub fn signal(&self, signal: Signal) -> Result<()> {
        process::signal(self.child.id(), signal)
    }

    /// Pauses the process at a moment when `check` succeeds.
    pub fn pause_while(&self, check: impl Fn() -> Result<()>) -> Result<()> {
        eventually(|| {
            check()?;
            self.signal(Signal::STOP)?;
            check().or_else(|error| self.signal(Signal::CONT).and(Err(error)))
        })
    }

    /// Adds the last lines of the log to an error, without Java's stack frames.
    pub fn explained<T>(&self, outcome: Result<T>) -> Result<T> {
        outcome.map_err(|error| {
            let log = fs::read_to_string(self.log.path()).unwrap_or_default();
            let messages = log.lines().filter(|line| !line.starts_with("\tat "));
            let lines: Vec<&str> = messages.map(|line| line.get(..400).unwrap_or(line)).collect();
            let tail = lines[lines.len().saturating_sub(TAIL_LINES)..].join("\n");
            anyhow!("{error:#}\n--- the client's log:\n{tail}\n")
        })
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Returns the command that runs a class of `clients/transactions` or of `jars` in a JVM that is cheap to start.
pub fn java(jars: &str, class: &str) -> Result<Command> {
    java_with(&artifacts::transactional_classes()?, jars, class)
}

/// Like [`java`], with another directory of classes.
pub fn java_with(classes: &Path, jars: &str, class: &str) -> Result<Command> {
    let mut java = process::bound("java");
    java.args(["-Xmx256m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xshare:auto"]);
    // A killed JVM would leave its performance data behind, and a worker's stdout carries its responses.
    java.args(["-XX:-UsePerfData", "-XX:+DisplayVMOutputToStderr", "-Dlog4j2.disable.jmx=true"]);
    java.arg(format!("-Dlog4j2.configurationFile={}", tools::log4j_file()?.display()));
    java.args(["-cp", &format!("{}:{jars}:{}", classes.display(), artifacts::jars("logging")?), class]);
    Ok(java)
}
