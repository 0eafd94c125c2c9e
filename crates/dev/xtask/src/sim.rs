//! `cargo xtask sim`: runs the simulator (`crates/dev/sim`).

use std::hash::{BuildHasher, RandomState};
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};

use crate::command::{self, cargo};

/// Passed to the simulator unchanged; `--help` shows them.
#[derive(clap::Args)]
#[command(disable_help_flag = true)]
pub struct Args {
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<String>,
}

/// Builds the simulator with optimisation, overflow checks and debug assertions, and returns its path.
pub fn build() -> Result<PathBuf> {
    command::run(&mut cargo("build --quiet --profile sim --package ottla-sim"))?;
    Ok(command::built("sim/ottla-sim"))
}

pub fn run(args: &Args) -> Result<()> {
    command::run(Command::new(build()?).args(&args.arguments))
}

pub fn run_matrix() -> Result<()> {
    command::run(Command::new(build()?).arg("--matrix"))
}

/// Returns a seed that has probably never run.
pub fn fresh_seed() -> u64 {
    RandomState::new().hash_one(()) % 1_000_000_000
}

/// Runs seeds that start at a random one, with the debug binary that the crate tests have built.
pub fn run_fresh_seeds() -> Result<()> {
    command::run(&mut cargo("build --quiet --workspace --tests --bin ottla-sim"))?;
    let first = fresh_seed();
    for (world, seeds) in
        [("quorum", 60), ("combined", 6), ("cluster", 2), ("mirroring", 2), ("ensemble", 2), ("scenarios", 2)]
    {
        let arguments = format!("--world={world} --seeds={seeds} --from={first}");
        let replay = format!("replay with `cargo xtask sim {arguments}`");
        println!("fresh simulator seeds from {first}: {replay}");
        // Simulated time does not depend on the CPU share, but the tests that run meanwhile do.
        let mut simulator = command::low_priority(command::built("debug/ottla-sim"));
        command::run(simulator.args(arguments.split(' '))).context(replay)?;
    }
    Ok(())
}
