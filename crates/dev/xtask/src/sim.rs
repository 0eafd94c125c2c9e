//! `cargo xtask sim`: runs the simulator (`crates/dev/sim`).

use std::hash::{BuildHasher, RandomState};

use anyhow::{Context, Result};

use crate::command::{self, cargo};

/// Passed to the simulator unchanged; `--help` shows them.
#[derive(clap::Args)]
#[command(disable_help_flag = true)]
pub struct Args {
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<String>,
}

pub fn run(args: &Args) -> Result<()> {
    command::run(cargo("run --release --quiet --package ottla-sim --").args(&args.arguments))
}

/// Runs seeds that start at a random one, with the debug binary that the crate tests have built.
pub fn run_fresh_seeds() -> Result<()> {
    command::run(&mut cargo("build --quiet --workspace --tests --bin ottla-sim"))?;
    let first = RandomState::new().hash_one(()) % 1_000_000_000;
    let selections = [
        "--world=quorum --seeds=60",
        "--world=cluster --seeds=4 --seconds=60",
        "--world=transactions --seeds=6 --seconds=20",
        "--world=groups --seeds=1 --seconds=15",
        "--world=tiering --seeds=3 --seconds=20",
        "--world=remote-replication --seeds=2 --seconds=15",
        "--world=repair --seeds=2 --seconds=10",
        "--world=balancing --seeds=2 --seconds=20",
        "--world=mirroring --seeds=2 --seconds=15",
    ];
    for selection in selections {
        let arguments = format!("{selection} --from={first}");
        let replay = format!("replay with `cargo xtask sim {arguments}`");
        println!("fresh simulator seeds from {first}: {replay}");
        // Simulated time does not depend on the CPU share, but the tests that run meanwhile do.
        let mut simulator = command::low_priority(command::built("debug/ottla-sim"));
        command::run(simulator.args(arguments.split(' '))).context(replay)?;
    }
    Ok(())
}
