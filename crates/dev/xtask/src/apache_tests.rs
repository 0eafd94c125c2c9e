//! `cargo xtask apache-tests`: runs Apache Kafka's published integration tests with Ottla's processes as the nodes.
//!
//! The Java harness in `crates/dev/e2e/apache/tests` runs the tests and describes their outcomes. This task selects
//! the methods, distributes them over workers, stores the outcomes, and judges them against the list of exceptions.
//! The verdict depends only on the stored run and that list, so it can be computed again after the list has changed.

mod exceptions;
pub mod harness;
mod outcome;
mod pool;
mod store;
mod verdict;
mod worker;

use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use regex::Regex;

use self::exceptions::Exceptions;
use self::harness::Harness;
use self::outcome::{Attempt, ClusterType, Method};
use self::store::{Plan, Store};
use self::verdict::Verdict;
use crate::command::{self, cargo};
use crate::prerequisite::APACHE_TESTS;

/// Most tests wait for timeouts, so more workers than cores can run.
const WORKERS_PER_CORE: usize = 3;

#[derive(clap::Args, Default)]
pub struct Args {
    /// The binary under test [default: OTTLA_BIN, or else the release build]
    #[arg(long, value_name = "PATH")]
    binary: Option<PathBuf>,
    /// Run Apache Kafka's processes instead of Ottla's, to check the harness
    #[arg(long, conflicts_with = "binary")]
    apache: bool,
    /// The type of cluster
    #[arg(long, value_enum, default_value_t)]
    cluster: ClusterType,
    /// How many tests run at once [default: 3 per core]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    workers: Option<u16>,
    /// Where to store the results [default: a directory in target/apache-tests/runs]
    #[arg(long, value_name = "DIRECTORY")]
    results: Option<PathBuf>,
    /// Print the selected methods, and run nothing
    #[arg(long)]
    list: bool,
    /// Judge the results in this directory again, and run nothing
    #[arg(long, value_name = "DIRECTORY", exclusive = true)]
    verdict: Option<PathBuf>,
    /// Continue the run in this directory with the methods that have no result
    #[arg(long, value_name = "DIRECTORY")]
    #[arg(conflicts_with_all = ["binary", "apache", "cluster", "results", "list", "tests"])]
    resume: Option<PathBuf>,
    /// Run only the methods whose `Class#method` matches one of these regular expressions
    tests: Vec<Regex>,
}

pub fn run(args: &Args) -> Result<()> {
    let exceptions = Exceptions::load()?;
    if let Some(directory) = &args.verdict {
        return report(&Store::open(directory)?, &exceptions);
    }
    if args.list {
        let methods = select(&Harness::build()?, args)?;
        let running = methods.iter().filter(|method| !exceptions.skips(method, args.cluster));
        running.for_each(|method| println!("{}", method.name()));
        return Ok(());
    }
    let missing: Vec<&str> = APACHE_TESTS.iter().filter(|it| !it.is_met()).map(|it| it.name()).collect();
    ensure!(missing.is_empty(), "Apache Kafka's tests need {}", missing.join(", "));
    let harness = Harness::build()?;
    let store = match &args.resume {
        Some(directory) => Store::open(directory)?,
        None => create_store(&harness, args)?,
    };
    let cores = std::thread::available_parallelism()?.get();
    execute(&harness, &store, &exceptions, args.workers.map_or(cores * WORKERS_PER_CORE, usize::from))?;
    report(&store, &exceptions)
}

fn select(harness: &Harness, args: &Args) -> Result<Vec<Method>> {
    let mut methods = harness.methods(args.cluster)?;
    for pattern in &args.tests {
        let is_used = methods.iter().any(|method| pattern.is_match(method.name()));
        ensure!(is_used, "no test method matches `{pattern}`; --list prints their names");
    }
    if !args.tests.is_empty() {
        methods.retain(|method| args.tests.iter().any(|pattern| pattern.is_match(method.name())));
    }
    Ok(methods)
}

fn create_store(harness: &Harness, args: &Args) -> Result<Store> {
    let plan = Plan {
        methods: select(harness, args)?,
        binary: if args.apache { None } else { Some(binary(args.binary.as_deref())?) },
        cluster: args.cluster,
        is_whole: args.tests.is_empty(),
    };
    // A selection has its own directory, so that it does not replace the results of a whole run.
    let nodes = if args.apache { "apache" } else { "ottla" };
    let extent = if plan.is_whole { "whole" } else { "selection" };
    let default = command::built(&format!("apache-tests/runs/{nodes}-{}-{extent}", plan.cluster.name()));
    Store::create(args.results.as_ref().unwrap_or(&default), plan)
}

/// Returns the absolute path of the binary under test, and builds it if the caller has named none.
fn binary(named: Option<&Path>) -> Result<PathBuf> {
    let path = match named.map(Path::to_owned).or_else(|| std::env::var_os("OTTLA_BIN").map(PathBuf::from)) {
        Some(path) => path,
        None => {
            command::run(&mut cargo("build --release --package ottla-cli"))?;
            command::built("release/ottla")
        }
    };
    path.canonicalize().with_context(|| format!("find the binary {}", path.display()))
}

/// Runs the methods that have no outcome yet, and then once more those with a failure that is not listed.
fn execute(harness: &Harness, store: &Store, exceptions: &Exceptions, workers: usize) -> Result<()> {
    let started = Instant::now();
    // A repetition has fewer neighbours, in case their load has caused the failure.
    for (attempt, workers) in [(Attempt::First, workers), (Attempt::Second, workers.div_ceil(2))] {
        let methods = verdict::pending(store.plan(), &store.outcomes()?, exceptions, attempt);
        if !methods.is_empty() {
            println!("attempt {}: {} methods on {workers} workers", attempt.number(), methods.len());
            pool::run(harness, store, &methods, attempt, workers)?;
        }
    }
    println!("the tests took {} s", started.elapsed().as_secs());
    Ok(())
}

fn report(store: &Store, exceptions: &Exceptions) -> Result<()> {
    let verdict = Verdict::of(store.plan(), &store.outcomes()?, exceptions);
    print!("{verdict}");
    println!("results and logs: {}", store.directory().display());
    ensure!(verdict.is_success(), "the results do not agree with {}", exceptions::PATH);
    Ok(())
}
