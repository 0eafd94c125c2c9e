//! `cargo xtask librdkafka`: builds the `ottla` binary and runs the test suite of librdkafka against it
//! (`crates/dev/e2e/tests/librdkafka`).

use anyhow::{Result, ensure};

use crate::command::{self, cargo};
use crate::prerequisite::LIBRDKAFKA;

#[derive(clap::Args)]
pub struct Args {
    /// Run Apache Kafka instead of Ottla, and record its results
    #[arg(long)]
    record: bool,
    /// How many tests run at once, each in its own process
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..))]
    jobs: u16,
    /// The group protocol of the consumers; each has its own recorded results
    #[arg(long, default_value = "classic", value_parser = ["classic", "consumer"])]
    group_protocol: String,
    /// Run only the tests whose names start with one of these, such as 0103 or 0081_admin/ListOffsets
    tests: Vec<String>,
}

pub fn run(args: &Args) -> Result<()> {
    let missing: Vec<&str> = LIBRDKAFKA.iter().filter(|it| !it.is_met()).map(|it| it.name()).collect();
    ensure!(missing.is_empty(), "the tests of librdkafka need {}", missing.join(", "));
    let mut test = cargo("test --workspace --features ottla-e2e/black-box --test librdkafka --");
    test.args(&args.tests)
        .env("E2E_FULL", if args.record { "1" } else { "0" })
        .env("E2E_JOBS", args.jobs.to_string())
        .env("TEST_CONSUMER_GROUP_PROTOCOL", &args.group_protocol);
    if !args.record && std::env::var_os("OTTLA_BIN").is_none() {
        command::run(&mut cargo("build --release --package ottla-cli"))?;
        test.env("OTTLA_BIN", command::built("release/ottla"));
    }
    command::run(&mut test)
}
