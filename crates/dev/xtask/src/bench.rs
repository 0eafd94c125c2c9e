//! `cargo xtask bench`: builds the node and the benchmark with the `dist` profile and runs it (`crates/dev/bench`).

use anyhow::Result;

use crate::command::{self, cargo};

/// Passed to the benchmark unchanged; `--help` shows them.
#[derive(clap::Args)]
#[command(disable_help_flag = true)]
pub struct Args {
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<String>,
}

/// The options with which the benchmark does not run target/dist/ottla.
const WITHOUT_OWN_BUILD: [&str; 6] = ["--no-ottla", "--ottla", "--from", "--list", "--help", "-h"];

pub fn run(args: &Args) -> Result<()> {
    let mut options = args.arguments.iter().filter_map(|argument| argument.split('=').next());
    if std::env::var_os("OTTLA_BIN").is_none() && !options.any(|option| WITHOUT_OWN_BUILD.contains(&option)) {
        command::run(&mut cargo("build --profile dist --package ottla-cli"))?;
    }
    command::run(cargo("run --profile dist --quiet --package ottla-bench --").args(&args.arguments))
}
