//! `ottla dev`: a node for development and for tests in any language.
//!
//! A test starts `ottla dev --ephemeral --port 0 --ready-file F --until-stdin-closes`, waits for F, reads
//! `bootstrap.servers` from it, and later stops the process. Nothing is left behind, even if the test is killed.

use std::future::pending;
use std::path::{Path, PathBuf};
use std::{fs, io, thread};

use anyhow::{Context, Result};
use ottla_server::node::RunningNode;
use tokio::sync::oneshot;

use crate::{server, terminal_log};

#[derive(clap::Args)]
pub struct Args {
    /// The client port on the loopback address; 0 picks a free port
    #[arg(long, default_value_t = 9092)]
    port: u16,
    /// Store the data in a temporary directory that is deleted when the node stops
    #[arg(long, conflicts_with = "data")]
    ephemeral: bool,
    /// The data directory
    #[arg(long, value_name = "DIRECTORY", default_value = "ottla-dev")]
    data: PathBuf,
    /// When the node is ready, write its bootstrap.servers to this file
    #[arg(long, value_name = "FILE")]
    ready_file: Option<PathBuf>,
    /// Stop when stdin is closed, for example because the test that started the node was killed
    #[arg(long)]
    until_stdin_closes: bool,
    #[command(flatten)]
    options: server::Options,
}

pub fn run(args: &Args) -> Result<()> {
    terminal_log::start(&args.options.log_level)?;
    let temporary = match args.ephemeral {
        true => Some(
            tempfile::Builder::new()
                .prefix("ottla-dev-")
                .tempdir()
                .context("create a temporary directory")?,
        ),
        false => None,
    };
    let data = temporary.as_ref().map_or(args.data.clone(), |dir| dir.path().join("data"));
    let mut overrides = vec![
        format!("listeners=PLAINTEXT://127.0.0.1:{},CONTROLLER://127.0.0.1:0", args.port),
        // A placeholder: the only controller finds itself without this address.
        "controller.quorum.bootstrap.servers=127.0.0.1:9093".to_owned(),
        format!("log.dirs={}", data.display()),
        "offsets.topic.num.partitions=1".to_owned(),
        "transaction.state.log.num.partitions=1".to_owned(),
    ];
    overrides.extend(args.options.overrides.iter().cloned());
    if let Some(file) = &args.ready_file {
        // A file from an earlier run would signal readiness too soon.
        let _ = fs::remove_file(file);
    }
    let closed = args.until_stdin_closes.then(stdin_closed);
    let outcome = server::start(None, &overrides, |node| {
        if let Some(file) = &args.ready_file {
            write_ready_file(node, file).with_context(|| format!("write {}", file.display()))?;
        }
        Ok(async {
            match closed {
                Some(closed) => drop(closed.await),
                None => pending().await,
            }
            "stdin was closed"
        })
    });
    if let Some(file) = &args.ready_file {
        let _ = fs::remove_file(file);
    }
    outcome
}

/// Returns a channel that completes when stdin is closed. Input is discarded.
fn stdin_closed() -> oneshot::Receiver<()> {
    let (open, closed) = oneshot::channel();
    thread::spawn(move || {
        // A read error counts as closed.
        let _ = io::copy(&mut io::stdin().lock(), &mut io::sink());
        drop(open);
    });
    closed
}

/// Writes the file atomically, so that a reader never sees a part of it.
fn write_ready_file(node: &RunningNode, file: &Path) -> Result<()> {
    let clients = node.addresses.iter().filter(|(listener, _)| listener != "CONTROLLER");
    let addresses: Vec<_> = clients.map(|(_, address)| address.to_string()).collect();
    // The temporary name derives from the file's, because other nodes may use the same directory.
    let mut unfinished = file.as_os_str().to_owned();
    unfinished.push(".unfinished");
    fs::write(&unfinished, addresses.join(",") + "\n")?;
    fs::rename(&unfinished, file)?;
    Ok(())
}
