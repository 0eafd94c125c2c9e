//! The table of the checks that `cargo xtask ci` runs.

use std::process::Command;

use anyhow::{Context, Result, ensure};

use self::Section::{Faults, Kafka, Packages};
use self::Tiers::{Both, Full, Standard};
use super::cargo_users;
use super::panics::run_tests;
use crate::command::{self, cargo, run};
use crate::prerequisite::Prerequisite::{self, Probe, Program};
use crate::prerequisite::{
    APACHE_TESTS, CHROMIUM, CLIENTS, CLUSTERS, GSSAPI, IMAGE, KDC, KUBERNETES, LIMITS, OBJECT_STORES,
    PACKAGES, PROMETHEUS, ROOT,
};
use crate::{apache_tests, e2e, fuzz, schemas, sim, tidy};

/// The commits whose public API must keep working.
const RELEASES: [&str; 4] = ["4fcc79d", "43a12a8", "79aac3f", "d916f37"];
/// The features that enable the test targets which `cargo test --workspace` leaves out.
const ALL_TESTS: &str = "--features ottla-e2e/black-box,ottla-sim/planted-bugs,ottla-protocol/other-codecs";

/// A third of the full tier, which can run on its own.
#[derive(Clone, Copy, Debug, Eq, PartialEq, clap::ValueEnum)]
pub enum Section {
    /// Clients, tools and clusters beside Apache Kafka
    Kafka,
    /// Injected faults, fuzzing and many threads
    Faults,
    /// Packages, installation, other builds and the lints
    Packages,
}

/// The tiers that run a part, with its section in the full tier.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Tiers {
    Both(Section),
    /// The full tier has other parts, whose names start with this one's, that include it.
    Standard,
    Full(Section),
}

/// One check.
pub struct Part {
    pub name: &'static str,
    pub tiers: Tiers,
    pub needs: &'static [&'static [Prerequisite]],
    /// Whether the part runs at low priority beside all later ones, in the time that those spend waiting.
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

const fn background(part: Part) -> Part {
    Part { is_background: true, ..part }
}

/// All parts, with the quick ones first.
pub const PARTS: &[Part] = &[
    part("format", Both(Packages), &[&[Probe("rustfmt", "cargo fmt --version")]], format),
    part("shellcheck", Both(Packages), &[&[Program("shellcheck")]], shellcheck),
    part("ruff", Both(Packages), &[&[Program("ruff")]], ruff),
    part("mypy", Both(Packages), &[&[Program("mypy")]], mypy),
    part("go-vet", Both(Packages), &[&[Program("go"), Program("gofmt")]], go_vet),
    part("javac", Both(Packages), &[&[Program("javac"), Program("mvn")]], javac),
    part("web-assets", Both(Packages), &[&[Program("biome"), Program("tsc")]], web_assets),
    part("tidy", Both(Packages), &[&[Program("git")]], tidy::run),
    part("book", Both(Packages), &[&[Program("mdbook")]], book),
    part("deny", Both(Packages), &[&[Probe("cargo-deny", "cargo deny --version")]], deny),
    background(part("clippy", Both(Packages), &[&[Probe("clippy", "cargo clippy --version")]], clippy)),
    background(part("rustdoc", Both(Packages), &[], rustdoc)),
    background(part("other-codecs", Both(Kafka), &[], other_codecs)),
    background(part("simulator", Both(Faults), &[], sim::run_fresh_seeds)),
    part("tests", Standard, &[LIMITS], || run_tests(tests())),
    part("tests", Full(Faults), &[LIMITS], || {
        let mut tests = tests();
        tests.env("TOKIO_WORKER_THREADS", "8");
        run_tests(tests)
    }),
    part("black-box", Standard, &[CLIENTS], || e2e::run(&e2e::Args::default())),
    part(
        "black-box-faults",
        Full(Faults),
        &[CLIENTS, CLUSTERS, OBJECT_STORES, &[Program("strace"), Program("fincore")]],
        || run(&mut black_box("faults")?),
    ),
    part("black-box-kafka", Full(Kafka), &[CLIENTS, CLUSTERS, OBJECT_STORES], || {
        run(&mut black_box("kafka")?)
    }),
    part("apache-tests", Full(Kafka), &[APACHE_TESTS], || apache_tests::run(&apache_tests::Args::default())),
    part(
        "black-box-packages",
        Full(Packages),
        &[CLIENTS, CLUSTERS, OBJECT_STORES, GSSAPI, KDC, IMAGE, PACKAGES, KUBERNETES, PROMETHEUS, CHROMIUM],
        black_box_packages,
    ),
    part("eight-threads", Full(Faults), &[CLIENTS, CLUSTERS], || {
        suites_with(&[("E2E_THREADS", "8"), ("E2E_SCRUB", "1")])
    }),
    part("moving-connections", Full(Faults), &[CLIENTS, CLUSTERS], || suites_with(&[("E2E_MOVE", "1")])),
    part("schemas", Full(Kafka), &[&[Program("mvn"), Program("unzip")]], || {
        schemas::run(schemas::Args { kafka_version: schemas::KAFKA_VERSION.into() })
    }),
    part("planted-bugs", Full(Faults), &[], || {
        run(&mut cargo("test --profile sim --package ottla-sim --features planted-bugs --test planted_bugs"))
    }),
    part("damage-matrix", Full(Faults), &[], sim::run_matrix),
    // The benchmark compiles only on Linux, so `cargo test --workspace` leaves it out.
    part("bench-tests", Full(Packages), &[], || run(&mut cargo("test --workspace --bin ottla-bench"))),
    part("portable", Full(Packages), &[], || {
        run(&mut cargo(
            "test --package ottla-transport --package ottla-server-tests --features ottla-transport/portable",
        ))
    }),
    part("gssapi", Full(Packages), &[GSSAPI], || {
        run(&mut cargo("clippy --quiet --workspace --all-targets --features ottla-cli/gssapi -- -D warnings"))
    }),
    part(
        "fuzz",
        Full(Faults),
        &[&[Program("g++"), Probe("cargo-fuzz", "cargo fuzz --version")]],
        fuzz::run_briefly,
    ),
    part("install", Full(Packages), &[&[Program("git")]], cargo_users::install),
    part("package", Full(Packages), &[&[Program("git")]], cargo_users::package),
    part(
        "semver",
        Full(Packages),
        &[&[Probe("cargo-semver-checks", "cargo semver-checks --version")]],
        semver,
    ),
];

fn format() -> Result<()> {
    run(&mut cargo("fmt --all --check"))?;
    run(&mut cargo("fmt --manifest-path fuzz/Cargo.toml --check"))
}

/// Returns the README's test command as an ordinary user runs it: with 1,024 descriptors and without capabilities.
fn tests() -> Command {
    let mut limited = Command::new("prlimit");
    limited.arg("--nofile=1024");
    if ROOT.is_met() {
        limited.args(["setpriv", "--bounding-set=-all", "--inh-caps=-all"]);
    }
    limited.args(["cargo", "test", "--workspace"]).current_dir(command::root());
    limited
}

/// Returns the command that runs the black-box tests of one section of the full tier.
fn black_box(section: &str) -> Result<Command> {
    let mut tests = e2e::prepare(&e2e::Args { full: true, arguments: vec![] })?;
    tests.env("E2E_SECTION", section);
    Ok(tests)
}

/// Builds the binary with Kerberos here, where it shares most crates with the tests, and runs the section's tests.
fn black_box_packages() -> Result<()> {
    let gssapi = command::built("debug/ottla-gssapi");
    let built = e2e::build_debug(&["--features", "ottla-cli/gssapi"])?;
    std::fs::copy(built, &gssapi).context("keep the binary with Kerberos")?;
    run(black_box("packages")?.env("OTTLA_GSSAPI_BIN", gssapi))
}

/// Runs the crash, fault and client suites with variables that change how the nodes are started.
fn suites_with(variables: &[(&str, &str)]) -> Result<()> {
    let mut failed = Vec::new();
    for suite in ["crashes::", "faults::", "failures::", "clients::", "clients_suite::"] {
        let arguments = [suite, "--skip", "_apache"].map(String::from).into();
        if run(e2e::prepare(&e2e::Args { full: true, arguments })?.envs(variables.iter().copied())).is_err() {
            failed.push(suite);
        }
    }
    ensure!(failed.is_empty(), "these suites failed with {variables:?}: {}", failed.join(", "));
    Ok(())
}

fn shellcheck() -> Result<()> {
    let debian = ["postinst", "prerm", "postrm"].map(|name| format!("packaging/debian/{name}"));
    run(Command::new("shellcheck")
        .args([".ci/run", "packaging/docker/run"])
        .args(["crates/dev/e2e/kubernetes/kube.sh", "crates/dev/e2e/kubernetes/kafka-image.sh"])
        .args(debian)
        .current_dir(command::root()))
}

fn ruff() -> Result<()> {
    for check in [&["check"][..], &["format", "--check"]] {
        let mut ruff = Command::new("ruff");
        run(ruff
            .args(check)
            .args(["--no-cache", "transactions", "security", "groups", "recipes", "registry", "telemetry"])
            .args(["kubernetes", "iceberg", "pauses"])
            .arg(command::root().join("packaging/python"))
            .current_dir(command::root().join("crates/dev/e2e/clients")))?;
    }
    Ok(())
}

/// Checks the types of the wheel's own module. The test broker that it imports has no annotations.
fn mypy() -> Result<()> {
    run(Command::new("mypy")
        .args(["--strict", "--allow-untyped-calls", "--follow-imports=silent", "--cache-dir"])
        .arg(command::built("mypy"))
        .arg("packaging/python")
        .env("MYPYPATH", "testing/python")
        .current_dir(command::root()))
}

fn go_vet() -> Result<()> {
    // gofmt succeeds even if it prints a difference.
    let script = "go vet ./login ./member ./reader ./registry && go -C ../pauses vet . \
                  && ! gofmt -d login member reader registry ../pauses | grep .";
    run(Command::new("sh")
        .args(["-c", script])
        .current_dir(command::root().join("crates/dev/e2e/clients/go")))
}

/// Lints the benchmark's Java programs, and the harness for Apache Kafka's tests. The black-box tests lint their own
/// programs when they compile them.
fn javac() -> Result<()> {
    apache_tests::harness::Harness::build()?;
    let output = command::built("bench/javac");
    run(Command::new("mvn")
        .args(["-q", "-B", "-P", "client-apis", "dependency:copy-dependencies"])
        .arg(format!("-DoutputDirectory={}", output.display()))
        .current_dir(command::root().join("crates/dev/e2e/clients/transactions")))?;
    run(Command::new("sh")
        .args(["-c", r#"javac -Xlint:all -Werror -cp "$0/*" -d "$0" *.java"#])
        .arg(output)
        .current_dir(command::root().join("crates/dev/bench/clients/java")))
}

/// Lints the console's script and style sheet, the registry's JavaScript clients, and the npm package's own files.
/// Checks the types of all but the clients.
fn web_assets() -> Result<()> {
    let console = command::root().join("crates/console");
    for project in [&console, &command::root().join("crates/dev/e2e/clients/registry")] {
        run(Command::new("biome").args(["ci", "--error-on-warnings"]).current_dir(project))?;
    }
    let clients = command::root().join("crates/dev/e2e/clients/node");
    let programs = ["member.js", "reader.js"];
    run(Command::new("biome").args(["lint", "--error-on-warnings"]).args(programs).current_dir(clients))?;
    let npm = ["packaging/npm/launcher.js", "testing/node/index.d.ts"];
    run(Command::new("biome").args(["lint", "--error-on-warnings"]).args(npm).current_dir(command::root()))?;
    let options =
        "--noEmit --strict --allowJs --checkJs --types node --typeRoots target/tools/lib/node_modules/@types";
    run(Command::new("tsc").args(options.split(' ')).args(npm).current_dir(command::root()))?;
    run(Command::new("tsc").current_dir(console))
}

fn book() -> Result<()> {
    run(Command::new("mdbook").arg("build").current_dir(command::root()))
}

fn deny() -> Result<()> {
    run(&mut cargo(&format!(
        "deny --workspace {ALL_TESTS} check --hide-inclusion-graph licenses bans sources"
    )))
}

/// Prepares cargo for a background part. With its own target directory, it does not lock that of the tests.
fn background_cargo(arguments: &str) -> Command {
    let mut cargo = command::low_priority("cargo");
    cargo.args(arguments.split(' ')).env("CARGO_TARGET_DIR", command::built("background"));
    // Even a check compiles the C libraries.
    cargo.env("CFLAGS", "-O0");
    cargo
}

fn other_codecs() -> Result<()> {
    let mut test =
        background_cargo("test --quiet -p ottla-protocol --features other-codecs --test it differential::");
    run(test.arg("--config=profile.dev.package.ottla-protocol.opt-level=0"))
}

fn clippy() -> Result<()> {
    run(&mut background_cargo(&format!(
        "clippy --quiet --workspace --all-targets {ALL_TESTS} -- -D warnings"
    )))
}

fn rustdoc() -> Result<()> {
    let mut doc = background_cargo("doc --quiet --workspace --no-deps --document-private-items");
    run(doc.env("RUSTDOCFLAGS", "-D warnings"))
}

/// Checks the two public crates, and the two that they re-export, for changes that break their users.
fn semver() -> Result<()> {
    RELEASES.iter().try_for_each(|release| {
        let mut check = cargo(&format!("semver-checks --baseline-rev {release} --release-type minor"));
        for package in ["ottla-client", "ottla-testing", "ottla-model", "ottla-protocol"] {
            check.args(["--package", package]);
        }
        run(&mut check)
    })
}
