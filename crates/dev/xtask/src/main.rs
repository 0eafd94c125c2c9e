//! `cargo xtask <task>`: the tasks of developers and of continuous integration, one file per task.

mod apache_tests;
mod bench;
mod burn_in;
mod ci;
mod command;
mod cross;
mod dist;
mod e2e;
mod faults;
mod fuzz;
mod golden;
mod librdkafka;
mod prerequisite;
mod schemas;
mod sim;
mod slowest;
mod soak;
mod tidy;

use std::process::ExitCode;

use clap::Parser;

#[derive(Parser)]
#[command(name = "cargo xtask", about = "Development tasks of Ottla")]
enum Task {
    /// Run the checks of continuous integration, or all checks with --full
    Ci(ci::Args),
    /// Check the project's own rules, such as dependency order, purity and file sizes
    Tidy,
    /// Build the static binary, and package it as a tarball, a .deb and an OCI image, and for pip and npm
    Dist(dist::Args),
    /// Run an ARM build under qemu, and type-check the code for macOS
    Cross(cross::Args),
    /// Run the black-box tests
    E2e(e2e::Args),
    /// Run Apache Kafka's own integration tests with Ottla's processes as the nodes
    ApacheTests(apache_tests::Args),
    /// Measure Apache Kafka, Ottla and the machine's limit under the same load (see its --help)
    Bench(bench::Args),
    /// Run fresh seeds of the simulator on all cores, and report their failures and coverage
    BurnIn(burn_in::Args),
    /// Inject faults into three nodes under load, and check every acknowledged record
    Faults(faults::Args),
    /// Run the fuzz targets
    Fuzz(fuzz::Args),
    /// Capture the golden files from Apache Kafka again, and compare them with the committed ones
    Golden(golden::Args),
    /// Run the tests of librdkafka against three brokers, and compare with the results of Apache Kafka
    Librdkafka(librdkafka::Args),
    /// Run seeds of the deterministic simulator (see its --help)
    Sim(sim::Args),
    /// Run the crate tests one at a time, and list the slowest
    Slowest(slowest::Args),
    /// Run every kind of workload on three nodes with TLS, and kill a node each minute
    Soak(soak::Args),
    /// Compare the message structs with the schemas in Apache Kafka's published jars
    Schemas(schemas::Args),
}

fn main() -> ExitCode {
    let outcome = match Task::parse() {
        Task::Ci(args) => ci::run(&args),
        Task::Tidy => tidy::run(),
        Task::ApacheTests(args) => apache_tests::run(&args),
        Task::Bench(args) => bench::run(&args),
        Task::BurnIn(args) => burn_in::run(&args),
        Task::Cross(args) => cross::run(&args),
        Task::Dist(args) => dist::run(&args),
        Task::E2e(args) => e2e::run(&args),
        Task::Fuzz(args) => fuzz::run(&args),
        Task::Faults(args) => faults::run(&args),
        Task::Golden(args) => golden::run(args),
        Task::Librdkafka(args) => librdkafka::run(&args),
        Task::Sim(args) => sim::run(&args),
        Task::Slowest(args) => slowest::run(&args),
        Task::Soak(args) => soak::run(&args),
        Task::Schemas(args) => schemas::run(args),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}
