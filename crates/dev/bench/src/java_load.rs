//! A Java program that runs one round of its load for each byte of its input, and prints a line after each round.
//!
//! The benchmark thereby decides how long a warm-up takes. The program finishes when its input ends.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use ottla_e2e::process;

/// The longest time for a round, and for finishing.
const TIMEOUT: Duration = Duration::from_secs(180);

/// The running program. Dropping it kills the process.
pub struct JavaLoad {
    child: Child,
    lines: Receiver<String>,
    /// The program's standard error.
    log: PathBuf,
}

impl JavaLoad {
    /// Starts `java`, with its log in `home`.
    pub fn start(mut java: Command, home: &Path) -> Result<Self> {
        let log = home.join("java-load.log");
        java.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(File::create(&log)?);
        let mut child = process::spawn(java)?;
        let output = BufReader::new(child.stdout.take().context("the Java load has no output")?);
        let (sender, lines) = mpsc::channel();
        std::thread::spawn(move || {
            output.lines().map_while(Result::ok).try_for_each(|line| sender.send(line))
        });
        Ok(Self { child, lines, log })
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Runs a round, and returns its line.
    pub fn round(&mut self) -> Result<String> {
        let requested = self.child.stdin.as_mut().and_then(|input| input.write_all(b"\n").ok());
        let line = requested.and_then(|()| self.lines.recv_timeout(TIMEOUT).ok());
        line.with_context(|| format!("the Java load has not completed its round: {}", self.logged()))
    }

    /// Lets the program finish, and returns its further lines.
    pub fn finish(mut self) -> Result<Vec<String>> {
        drop(self.child.stdin.take());
        let status = process::wait(&mut self.child, TIMEOUT)?;
        ensure!(
            status.is_some_and(|it| it.success()),
            "the Java load ended with {status:?}: {}",
            self.logged()
        );
        Ok(self.lines.iter().collect())
    }

    fn logged(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }
}

impl Drop for JavaLoad {
    fn drop(&mut self) {
        let _ = self.child.kill().and_then(|()| self.child.wait());
    }
}
