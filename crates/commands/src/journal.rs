//! `ottla journal`: replays the journal of a stopped node, so that other programs can use its log directory.

use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use ottla_commit_log::{
    FileCache, LogContext, LogDir, OnDamage, RealDisk, ReplayOutcome, TailBudget, names, read_meta_properties,
};

/// The limit on recently used files, and on unsynced ones. Both fit into the smallest usual `ulimit -n`.
const OPEN_FILES_MAX: usize = 100;

#[derive(clap::Args)]
pub struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Write the journal that a crash has left to the segments, and remove it
    ///
    /// A node does this itself when it starts. Use this to hand a directory to Apache Kafka or an earlier release
    /// without that start. The node must be stopped, and no cluster is needed. Run it as the user who runs the node.
    Replay {
        /// An entry of log.dirs
        directory: PathBuf,
        /// Set the journal aside if it cannot be replayed; after a power failure this can lose acknowledged records
        #[arg(long)]
        discard: bool,
    },
}

pub fn run(args: &Args) -> Result<()> {
    let Command::Replay { directory, discard } = &args.command;
    let name = directory.display();
    read_meta_properties(&RealDisk, directory)?
        .with_context(|| format!("{name} is not a log directory: it has no meta.properties"))?;
    let owner = directory.join("meta.properties").metadata().with_context(|| format!("read {name}"))?.uid();
    ensure!(
        owner == 0 || !rustix::process::geteuid().is_root(),
        "the node could not use the files that root would write: run this as the user with the id {owner}, which owns {name}"
    );
    let context =
        LogContext { files: FileCache::new(Arc::new(RealDisk), OPEN_FILES_MAX), tails: TailBudget::new(0) };
    let dir = LogDir::open(context, directory)?;
    // Replay may need the node's reserve on a full disk.
    let reserved = if directory.join(names::RESERVE).exists() { dir.reserve_space() } else { Ok(()) };
    let on_damage = if *discard { OnDamage::Discard } else { OnDamage::Fail };
    let outcome = reserved.and_then(|()| dir.replay_journal(on_damage));
    let unlocked = dir.unlock();
    match outcome? {
        ReplayOutcome::NoJournal => println!("{name} has no journal"),
        ReplayOutcome::Replayed { writes, bytes } => {
            println!("replayed the journal of {name}: {writes} writes, {bytes} bytes");
        }
        ReplayOutcome::Salvaged { commit } => {
            println!("replayed the journal of {name} without its damaged commit {commit}");
        }
        ReplayOutcome::Discarded(damage) => {
            println!("discarded the journal of {name}, whose logs may lack their last records: {damage}");
        }
    }
    Ok(unlocked?)
}
