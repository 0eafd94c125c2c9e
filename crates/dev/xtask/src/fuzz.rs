//! `cargo xtask fuzz`: runs the targets in `fuzz/fuzz_targets` with cargo-fuzz, on stable Rust.
//!
//! `cargo test --workspace` replays the seeds in `fuzz/seeds`, and the full tier runs [`run_briefly`].

use std::fs;

use anyhow::{Context, Result, ensure};

use crate::command::{self, cargo};

/// How long each target runs by default.
const SECONDS: u32 = 60;
/// The limit for a single allocation. Inputs have at most 4 KiB, so a larger one trusts a length in the input.
const ALLOCATION_MB_MAX: u32 = 64;

#[derive(clap::Args)]
pub struct Args {
    /// The targets to run (default: all)
    pub targets: Vec<String>,
    /// How long to run each target
    #[arg(long, default_value_t = SECONDS)]
    pub seconds: u32,
}

pub fn run(args: &Args) -> Result<()> {
    let targets = if args.targets.is_empty() { all_targets()? } else { args.targets.clone() };
    let mut failed = Vec::new();
    for target in targets {
        // libFuzzer adds new inputs to the first directory, and only reads the second.
        let corpus = format!("fuzz/corpus/{target}");
        fs::create_dir_all(command::root().join(&corpus)).with_context(|| format!("create {corpus}"))?;
        let mut fuzz = cargo(&format!(
            "fuzz run {target} {corpus} fuzz/seeds/{target} -- -max_total_time={} -max_len=4096 -malloc_limit_mb={} -verbosity=0 -print_final_stats=1",
            args.seconds, ALLOCATION_MB_MAX
        ));
        // Sanitizers are an unstable compiler option.
        if command::run(fuzz.env("RUSTC_BOOTSTRAP", "1")).is_err() {
            failed.push(target);
        }
    }
    ensure!(failed.is_empty(), "these targets failed: {}", failed.join(", "));
    Ok(())
}

/// Runs every target for half a minute.
pub fn run_briefly() -> Result<()> {
    run(&Args { targets: Vec::new(), seconds: 30 })
}

fn all_targets() -> Result<Vec<String>> {
    let dir = command::root().join("fuzz/fuzz_targets");
    let mut targets = Vec::new();
    for entry in fs::read_dir(&dir).with_context(|| format!("list {}", dir.display()))? {
        targets.extend(entry?.file_name().to_string_lossy().strip_suffix(".rs").map(str::to_owned));
    }
    ensure!(!targets.is_empty(), "{} has no targets", dir.display());
    targets.sort();
    Ok(targets)
}
