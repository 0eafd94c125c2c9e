//! The table of the checks that `cargo xtask ci` runs.

use std::process::Command;

use anyhow::Result;

use super::cargo_users;
use super::prerequisite::Prerequisite::{self, Probe, Program};
use super::prerequisite::{CHROMIUM, CLIENTS, CLUSTERS, GSSAPI, IMAGE, KDC, PACKAGES, PROMETHEUS, ROOT};
use crate::command::{self, cargo, run};
use crate::{e2e, fuzz, schemas, sim, tidy};

/// The last release, whose public API must keep working.
const RELEASE: &str = "4fcc79d";
/// The features that enable the test targets which `cargo test --workspace` leaves out.
const ALL_TESTS: &str = "--features ottla-e2e/black-box,ottla-sim/planted-bugs";

/// The tiers that run a part.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Tiers {
    Both,
    /// The full tier has a part that includes this one.
    Standard,
    Full,
}

/// One check.
pub struct Part {
    pub name: &'static str,
    pub tiers: Tiers,
    pub needs: &'static [&'static [Prerequisite]],
    /// Whether the part runs concurrently with the next one.
    pub is_background: bool,
    pub run: fn() -> Result<()>,
}

const fn part(
    name: &'static str,
    tiers: Tiers,
    needs: &'static [&'static [Prerequisite]],
    run: fn() -> Result<()>,
) -> Part {
    Part { name, tiers, needs, is_background: false, run }
}

/// All parts, with the quick ones first.
pub const PARTS: &[Part] = &[
    part("format", Tiers::Both, &[&[Probe("rustfmt", "cargo fmt --version")]], format),
    part("shellcheck", Tiers::Both, &[&[Program("shellcheck")]], shellcheck),
    part("ruff", Tiers::Both, &[&[Program("ruff")]], ruff),
    part("go-vet", Tiers::Both, &[&[Program("go"), Program("gofmt")]], go_vet),
    part("web-assets", Tiers::Both, &[&[Program("biome"), Program("tsc")]], web_assets),
    part("tidy", Tiers::Both, &[&[Program("git")]], tidy::run),
    part("deny", Tiers::Both, &[&[Probe("cargo-deny", "cargo deny --version")]], deny),
    part("tests", Tiers::Both, &[&[Program("prlimit"), Program("setpriv")]], tests),
    part("clippy", Tiers::Both, &[&[Probe("clippy", "cargo clippy --version")]], clippy),
    part("rustdoc", Tiers::Both, &[], rustdoc),
    Part { is_background: true, ..part("simulator", Tiers::Both, &[], sim::run_fresh_seeds) },
    part("black-box", Tiers::Standard, &[CLIENTS], || e2e::run(&e2e::Args::default())),
    part(
        "black-box",
        Tiers::Full,
        &[CLIENTS, CLUSTERS, GSSAPI, KDC, IMAGE, PACKAGES, PROMETHEUS, CHROMIUM],
        || e2e::run(&e2e::Args { full: true, arguments: vec![] }),
    ),
    part("eight-threads", Tiers::Full, &[CLIENTS, CLUSTERS], eight_threads),
    part("schemas", Tiers::Full, &[&[Program("mvn"), Program("unzip")]], || {
        schemas::run(schemas::Args { kafka_version: schemas::KAFKA_VERSION.into() })
    }),
    part("planted-bugs", Tiers::Full, &[], || {
        run(&mut cargo("test --workspace --features ottla-sim/planted-bugs --test planted_bugs"))
    }),
    // The benchmark compiles only on Linux, so `cargo test --workspace` leaves it out.
    part("bench-tests", Tiers::Full, &[], || run(&mut cargo("test --workspace --bin ottla-bench"))),
    part("portable", Tiers::Full, &[], || {
        run(&mut cargo("test --workspace --features ottla-transport/portable"))
    }),
    part("gssapi", Tiers::Full, &[GSSAPI], || {
        run(&mut cargo("clippy --quiet --workspace --all-targets --features ottla-cli/gssapi -- -D warnings"))
    }),
    part("fuzz", Tiers::Full, &[&[Program("g++")]], fuzz::check),
    part("install", Tiers::Full, &[&[Program("git")]], cargo_users::install),
    part("package", Tiers::Full, &[&[Program("git")]], cargo_users::package),
    part("semver", Tiers::Full, &[&[Probe("cargo-semver-checks", "cargo semver-checks --version")]], semver),
];

fn format() -> Result<()> {
    run(&mut cargo("fmt --all --check"))?;
    run(&mut cargo("fmt --manifest-path fuzz/Cargo.toml --check"))
}

/// Runs the README's test command as an ordinary user would: with 1,024 descriptors and without capabilities.
fn tests() -> Result<()> {
    let mut limited = Command::new("prlimit");
    limited.arg("--nofile=1024");
    if ROOT.is_met() {
        limited.args(["setpriv", "--bounding-set=-all", "--inh-caps=-all"]);
    }
    run(limited.args(["cargo", "test", "--workspace"]).current_dir(command::root()))
}

/// Runs the in-process nodes and the crash, fault and client suites with as many threads as a server has.
fn eight_threads() -> Result<()> {
    run(cargo("test --workspace --test it").env("TOKIO_WORKER_THREADS", "8"))?;
    for suite in ["crashes::", "faults::", "failures::", "clients::", "clients_suite::"] {
        let arguments = [suite, "--skip", "_apache"].map(String::from).into();
        run(e2e::prepare(&e2e::Args { full: true, arguments })?.env("E2E_THREADS", "8"))?;
    }
    Ok(())
}

fn shellcheck() -> Result<()> {
    let debian = ["postinst", "prerm", "postrm"].map(|name| format!("packaging/debian/{name}"));
    run(Command::new("shellcheck")
        .args([".ci/run", "packaging/docker/run"])
        .args(debian)
        .current_dir(command::root()))
}

fn ruff() -> Result<()> {
    for check in [&["check"][..], &["format", "--check"]] {
        let mut ruff = Command::new("ruff");
        run(ruff
            .args(check)
            .args(["--no-cache", "transactions", "security", "groups", "recipes"])
            .current_dir(command::root().join("crates/e2e/clients")))?;
    }
    Ok(())
}

fn go_vet() -> Result<()> {
    // gofmt succeeds even if it prints a difference.
    let script = "go vet ./login ./member && ! gofmt -d login member | grep .";
    run(Command::new("sh").args(["-c", script]).current_dir(command::root().join("crates/e2e/clients/go")))
}

/// Lints the console's script and style sheet, and checks their formatting and the script's types.
fn web_assets() -> Result<()> {
    let console = command::root().join("crates/console");
    run(Command::new("biome").args(["ci", "--error-on-warnings"]).current_dir(&console))?;
    run(Command::new("tsc").current_dir(console))
}

fn deny() -> Result<()> {
    run(&mut cargo("deny --workspace check --hide-inclusion-graph licenses bans sources"))
}

fn clippy() -> Result<()> {
    run(&mut cargo(&format!("clippy --quiet --workspace --all-targets {ALL_TESTS} -- -D warnings")))
}

fn rustdoc() -> Result<()> {
    let mut doc = cargo("doc --quiet --workspace --no-deps --document-private-items");
    run(doc.env("RUSTDOCFLAGS", "-D warnings"))
}

/// Checks the two public crates, and the two that they re-export, for changes that break their users.
fn semver() -> Result<()> {
    let mut check = cargo(&format!("semver-checks --baseline-rev {RELEASE} --release-type minor"));
    for package in ["ottla-client", "ottla-testing", "ottla-model", "ottla-protocol"] {
        check.args(["--package", package]);
    }
    run(&mut check)
}
