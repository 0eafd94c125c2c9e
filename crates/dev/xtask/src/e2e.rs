//! `cargo xtask e2e`: builds the `ottla` binary and runs the black-box tests (`crates/dev/e2e`).

use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;

use crate::command::{self, cargo};

/// Selects the black-box tests. With `--workspace`, they share their dependencies with `cargo test --workspace`.
const TARGET: &str = "--workspace --features ottla-e2e/black-box --test black_box";

#[derive(clap::Args, Default)]
pub struct Args {
    /// Also run the tests that need Apache Kafka, root or a build of librdkafka; use a release build; record again
    #[arg(long)]
    pub full: bool,
    /// Arguments for the test binary: a filter such as `scripts::`, `--skip FILTER`, `--list`
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    pub arguments: Vec<String>,
}

pub fn run(args: &Args) -> Result<()> {
    command::run(&mut prepare(args)?)
}

/// Builds the binary under test, unless `OTTLA_BIN` names one, and returns the command that runs the tests.
pub fn prepare(args: &Args) -> Result<Command> {
    let mut test = cargo(&format!("test {TARGET} --"));
    test.args(&args.arguments).env("E2E_FULL", if args.full { "1" } else { "0" });
    if std::env::var_os("OTTLA_BIN").is_none() {
        let binary = if args.full {
            command::run(&mut cargo("build --release --package ottla-cli"))?;
            command::built("release/ottla")
        } else {
            build_debug(&[])?
        };
        test.env("OTTLA_BIN", binary);
    }
    Ok(test)
}

/// Builds `ottla` from the same dependencies as the tests, with further options for cargo, and returns its path.
pub fn build_debug(options: &[&str]) -> Result<PathBuf> {
    command::run(cargo(&format!("build {TARGET} --bin ottla")).args(options))?;
    Ok(command::built("debug/ottla"))
}
