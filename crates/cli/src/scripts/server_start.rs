//! `kafka-server-start`: runs a node from a properties file, like `ottla server`, or starts it in the background.

use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, io};

use anyhow::{Context, Result, ensure};
use clap::Parser;
use ottla_commands::scripts::options::{Exit, Outcome, parsed};
use ottla_commands::{exit, terminal_log};
use rustix::process::setsid;

use crate::server;

const NAME: &str = "kafka-server-start";
const DAEMON: &str = "-daemon";
/// The program name of the child that makes the second and last attempt to create a session.
const RETRY_NAME: &str = "ottla-detach";
/// The file in `LOG_DIR` that receives a daemon's output.
const OUTPUT_FILE: &str = "kafkaServer.out";

/// Start a node.
///
/// With -daemon as the first argument, the node runs in the background and logs to $LOG_DIR/kafkaServer.out.
#[derive(Parser)]
#[command(name = NAME, arg_required_else_help = true)]
struct Arguments {
    #[command(flatten)]
    server: server::Args,
}

pub fn run(words: &[String]) -> Outcome {
    let is_daemon = words.first().is_some_and(|word| word == DAEMON);
    let words = &words[usize::from(is_daemon)..];
    let Arguments { server } = parsed(NAME, words)?;
    let outcome = if is_daemon { start_daemon(words) } else { server::run(server).map(|()| 0) };
    match outcome {
        Ok(0) => Ok(()),
        Ok(status) => Err(Exit::Status(status)),
        Err(error) if terminal_log::is_json() => {
            exit::report(&error);
            Err(Exit::Status(1))
        }
        // Unlike `ottla server`, a script prints neither colour nor hints.
        Err(error) => {
            let lines: Vec<_> = exit::text(&error).lines().map(|line| format!("error: {line}")).collect();
            Err(Exit::Failed(lines.join("\n")))
        }
    }
}

/// Starts the node in a new session, which has no terminal, and returns the exit code without waiting for the node.
fn start_daemon(words: &[String]) -> Result<u8> {
    let binary = env::current_exe().context("find the ottla binary")?;
    let directory = log_directory(&binary);
    let mut command = Command::new(binary);
    command.arg0("ottla").arg(NAME).stdin(Stdio::null());
    if let Err(error) = setsid() {
        // The leader of a process group cannot create a session, but its child can.
        ensure!(
            env::args_os().next().is_none_or(|name| name != RETRY_NAME),
            "cannot create a session: {error}"
        );
        let status = command.arg0(RETRY_NAME).arg(DAEMON).args(words).env("LOG_DIR", directory).status();
        return Ok(u8::from(!status.context("start the node")?.success()));
    }
    let path = directory.join(OUTPUT_FILE);
    let create = || -> io::Result<_> {
        fs::create_dir_all(&directory)?;
        let file = File::create(&path)?;
        Ok((file.try_clone()?, file))
    };
    let (stdout, stderr) = create()
        .with_context(|| format!("cannot write {} (set LOG_DIR to another directory)", path.display()))?;
    command.args(words).stdout(stdout).stderr(stderr).spawn().context("start the node")?;
    Ok(0)
}

/// Returns `LOG_DIR`, or else `logs` beside the directory of the script.
fn log_directory(binary: &Path) -> PathBuf {
    if let Some(directory) = env::var_os("LOG_DIR").filter(|directory| !directory.is_empty()) {
        return directory.into();
    }
    // A program that is found through PATH receives only its name.
    let called = env::args_os().next().map(PathBuf::from).filter(|path| path.components().count() > 1);
    called.as_deref().unwrap_or(binary).with_file_name("../logs")
}
