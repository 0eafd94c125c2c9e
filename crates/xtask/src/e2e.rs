//! `cargo xtask e2e`: builds the `ottla` binary and runs the black-box tests (`crates/e2e`).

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
            "release/ottla"
        } else {
            command::run(&mut cargo(&format!("build {TARGET} --bin ottla")))?;
            "debug/ottla"
        };
        test.env("OTTLA_BIN", command::built(binary));
    }
    Ok(test)
}
