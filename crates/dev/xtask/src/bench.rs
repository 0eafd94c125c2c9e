//! `cargo xtask bench`: builds the node and the benchmark with the `dist` profile and runs it (`crates/dev/bench`).
//!
//! `--counts` is for judging single changes, so it uses the profiles that build quickly.

use anyhow::Result;

use crate::command::{self, cargo};

/// Passed to the benchmark unchanged; `--help` shows them.
#[derive(clap::Args)]
#[command(disable_help_flag = true)]
pub struct Args {
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<String>,
}

/// The options with which the benchmark does not run this checkout's node.
const WITHOUT_OWN_BUILD: [&str; 6] = ["--no-ottla", "--ottla", "--from", "--list", "--help", "-h"];

pub fn run(args: &Args) -> Result<()> {
    let has = |option: &str| args.arguments.iter().any(|argument| argument.split('=').next() == Some(option));
    let (node_profile, bench_profile) = if has("--counts") { ("release", "dev") } else { ("dist", "dist") };
    if std::env::var_os("OTTLA_BIN").is_none() && !WITHOUT_OWN_BUILD.into_iter().any(has) {
        command::run(&mut cargo(&format!("build --profile {node_profile} --package ottla-cli")))?;
    }
    let mut bench = cargo(&format!("run --profile {bench_profile} --quiet --package ottla-bench --"));
    command::run(bench.args(&args.arguments))
}
