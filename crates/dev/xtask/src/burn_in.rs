//! `cargo xtask burn-in`: runs fresh seeds of the simulator on all cores, each in a process of its own.
//!
//! It continues after a failure, a panic or a timeout. Each result is a line in a file, from which a later call
//! resumes. Only the results of the same binary count, because any change of the product or of a check changes every
//! run.

mod probes;
mod report;
mod results;

use std::io::{Read, Seek};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Context, Result, ensure};
use serde_json::json;
use sha2::{Digest, Sha256};

use self::results::{Results, Run};
use crate::{command, sim};

const COMBINED: &str = "combined";
const OTHER_WORLDS: [&str; 5] = ["quorum", "cluster", "mirroring", "ensemble", "scenarios"];
/// Every seed that is a multiple of this runs twice, and must give the same trace.
const REPEAT_EVERY: u64 = 20;
const POLL: Duration = Duration::from_millis(5);

#[derive(clap::Args)]
pub struct Args {
    /// The number of consecutive seeds of the combined world
    #[arg(long, default_value_t = 5_000)]
    seeds: u64,
    /// The number of seeds of each other world
    #[arg(long, default_value_t = 300)]
    other_seeds: u64,
    /// The first seed [default: that of the file's results, or a random one]
    #[arg(long)]
    from: Option<u64>,
    /// Start no seed after this many hours. With 0, only report the file's results
    #[arg(long, default_value_t = 12.0)]
    hours: f64,
    /// The file of results [default: target/burn-in.jsonl]
    #[arg(long)]
    file: Option<PathBuf>,
    /// The seconds after which a seed counts as hanging
    #[arg(long, default_value_t = 120)]
    timeout: u64,
    /// Count a known fault as a failure
    #[arg(long)]
    strict: bool,
    /// Run this simulator instead of building one
    #[arg(long)]
    binary: Option<PathBuf>,
}

pub fn run(args: &Args) -> Result<()> {
    let built = args.binary.clone().map_or_else(sim::build, Ok)?;
    // A build during the burn-in must not change what runs.
    let scratch = tempfile::tempdir()?;
    let binary = scratch.path().join("ottla-sim");
    fs::copy(&built, &binary).with_context(|| format!("copy {}", built.display()))?;
    let build: String =
        Sha256::digest(fs::read(&binary)?)[..8].iter().map(|byte| format!("{byte:02x}")).collect();
    let results =
        Results::open(&args.file.clone().unwrap_or_else(|| command::built("burn-in.jsonl")), build)?;
    let first = args.from.or(results.first_seed()).unwrap_or_else(sim::fresh_seed);
    let mut pending = schedule(first, args.seeds, args.other_seeds);
    pending.retain(|(world, seed)| !results.has(world, *seed));
    println!("{} runs from seed {first} remain; the file has {}", pending.len(), results.runs.len());

    let (pending, results) = (Mutex::new(pending.into_iter()), Mutex::new(results));
    let deadline = Instant::now() + Duration::from_secs_f64(args.hours * 3600.0);
    let work = || -> Result<()> {
        let next = || pending.lock().expect("no worker panics").next().filter(|_| Instant::now() < deadline);
        while let Some((world, seed)) = next() {
            let run = run_seed(&binary, world, seed, Duration::from_secs(args.timeout))?;
            if let Some(failure) = run.failure().filter(|_| run.known_fault().is_none()) {
                println!("{world} {seed}: {failure}");
            }
            results.lock().expect("no worker panics").add(run)?;
        }
        Ok(())
    };
    thread::scope(|scope| {
        let cores = thread::available_parallelism().map_or(1, usize::from);
        let workers: Vec<_> = (0..cores).map(|_| scope.spawn(work)).collect();
        workers.into_iter().try_for_each(|worker| worker.join().expect("no worker panics"))
    })?;

    let results = results.into_inner().expect("no worker panics");
    print!("{}", report::describe(&results, &probes::all(command::root())?));
    let is_failure = |run: &&Run| run.failure().is_some() && (args.strict || run.known_fault().is_none());
    let failures = results.runs.iter().filter(is_failure).count();
    ensure!(failures == 0, "{failures} runs have failed");
    Ok(())
}

/// Returns the runs in an order in which all worlds advance at the same pace.
fn schedule(first: u64, seeds: u64, other_seeds: u64) -> Vec<(&'static str, u64)> {
    let worlds = OTHER_WORLDS.into_iter().map(|world| (world, other_seeds)).chain([(COMBINED, seeds)]);
    let runs = worlds
        .flat_map(|(world, count)| (0..count).map(move |index| (index * 1_000_000 / count, world, index)));
    let mut runs = Vec::from_iter(runs);
    runs.sort_unstable();
    runs.into_iter().map(|(_, world, index)| (world, first + index)).collect()
}

/// Runs a seed, some twice. Fails only if the simulator cannot be started.
fn run_seed(binary: &Path, world: &str, seed: u64, timeout: Duration) -> Result<Run> {
    let began = Instant::now();
    let mut run = run_process(binary, world, seed, timeout)?;
    if seed.is_multiple_of(REPEAT_EVERY) && run_process(binary, world, seed, timeout)?.0 != run.0 {
        run = failed(world, seed, "two runs of the seed differ");
    }
    run.0["wall_ms"] = json!(began.elapsed().as_millis() as u64);
    Ok(run)
}

fn run_process(binary: &Path, world: &str, seed: u64, timeout: Duration) -> Result<Run> {
    let (mut output, began) = (tempfile::tempfile()?, Instant::now());
    let mut command = Command::new(binary);
    command.args(["--json", "--seeds=1", &format!("--world={world}"), &format!("--from={seed}")]);
    let mut child =
        command.stdout(output.try_clone()?).stderr(Stdio::null()).spawn().context("start the simulator")?;
    let status = loop {
        match child.try_wait()? {
            Some(status) => break status,
            // tidy: thread::sleep, because a wait for a child process has no timeout.
            None if began.elapsed() < timeout => thread::sleep(POLL),
            None => {
                child.kill()?;
                child.wait()?;
                return Ok(failed(world, seed, "the run does not end"));
            }
        }
    };
    let mut line = String::new();
    output.rewind()?;
    output.read_to_string(&mut line)?;
    let ended = || failed(world, seed, &format!("the simulator has ended without a result: {status}"));
    Ok(serde_json::from_str(&line).map_or_else(|_| ended(), Run))
}

fn failed(world: &str, seed: u64, message: &str) -> Run {
    Run(json!({ "world": world, "seed": seed, "failure": message, "kind": message }))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    /// Prints a result for each seed, except that seed 2 aborts and seed 20 differs each time.
    const SIMULATOR: &str = r#"#!/bin/sh
seed=${4#--from=}
echo "$seed" >> "LOG"
[ "$seed" = 2 ] && kill -ABRT $$
trace=$([ "$seed" = 20 ] && echo $$ || echo 0)
echo "{\"world\":\"combined\",\"seed\":$seed,\"failure\":null,\"trace\":$trace,\"simulated_ms\":1800000}"
"#;

    #[test]
    fn burn_in_continues_after_failures_and_resumes_from_its_file() {
        let dir = tempfile::tempdir().unwrap();
        let [binary, file, log] = ["simulator", "results", "log"].map(|name| dir.path().join(name));
        fs::write(&binary, SIMULATOR.replace("LOG", log.to_str().unwrap())).unwrap();
        fs::set_permissions(&binary, fs::Permissions::from_mode(0o755)).unwrap();
        let burn_in = |from, seeds| {
            let (file, binary) = (Some(file.clone()), Some(binary.clone()));
            let args =
                Args { seeds, other_seeds: 0, from, hours: 1.0, file, timeout: 60, strict: false, binary };
            (run(&args).unwrap_err().to_string(), fs::read_to_string(&log).unwrap().lines().count())
        };
        assert_eq!(burn_in(Some(1), 3), ("1 runs have failed".to_owned(), 3));
        assert_eq!(burn_in(None, 20), ("2 runs have failed".to_owned(), 21));
    }

    #[test]
    fn all_worlds_advance_together() {
        let runs = schedule(7, 100, 2);
        assert_eq!(runs.len(), 110);
        assert_eq!(runs[..55].iter().filter(|(world, seed)| *world != COMBINED && *seed == 7).count(), 5);
    }
}
