//! `cargo xtask slowest`: runs the crate tests, and lists those that take longest.

use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::command::{self, cargo};

#[derive(clap::Args)]
pub struct Args {
    /// The number of tests to list
    #[arg(long, short = 'n', default_value_t = 20)]
    count: usize,
    /// Run this many tests at once, which is quicker but adds their waits for a core to their times
    #[arg(long, default_value_t = 1)]
    threads: usize,
    /// Run only the tests whose names contain one of these texts
    filters: Vec<String>,
}

pub fn run(args: &Args) -> Result<()> {
    let mut build = cargo("test --workspace --no-run --message-format=json-render-diagnostics");
    let artifacts = command::stdout(build.stderr(Stdio::inherit()))?;
    let (mut times, mut failed) = (Vec::new(), Vec::new());
    for artifact in json_lines(&artifacts).filter(|artifact| artifact["profile"]["test"] == true) {
        let Some(binary) = artifact["executable"].as_str() else { continue };
        let folder = artifact["manifest_path"].as_str().and_then(|path| Path::new(path).parent());
        let folder = folder.context("cargo names no manifest")?;
        let member = folder.file_name().unwrap_or_default().display().to_string();
        let mut tests = Command::new(binary);
        // The test harness reports times only with its unstable options.
        tests.env("RUSTC_BOOTSTRAP", "1").args(["-Zunstable-options", "--report-time", "--format=json"]);
        tests.arg(format!("--test-threads={}", args.threads)).args(&args.filters).current_dir(folder);
        let output = tests.stderr(Stdio::inherit()).output().with_context(|| format!("start {binary}"))?;
        for event in json_lines(&String::from_utf8_lossy(&output.stdout)) {
            // Only a failed test has its output in the event.
            eprint!("{}", event["stdout"].as_str().unwrap_or_default());
            times.extend(time_of(&event).map(|(seconds, test)| (seconds, format!("{member}: {test}"))));
        }
        if !output.status.success() {
            failed.push(member);
        }
    }
    times.sort_by(|a, b| b.0.total_cmp(&a.0));
    times.iter().take(args.count).for_each(|(seconds, test)| println!("{seconds:>7.1} s  {test}"));
    ensure!(failed.is_empty(), "tests of these crates failed: {}", failed.join(", "));
    ensure!(!times.is_empty(), "no test matches {:?}", args.filters);
    println!("{:>7.1} s  all {} tests", times.iter().map(|(seconds, _)| seconds).sum::<f64>(), times.len());
    Ok(())
}

/// Skips other lines, which the child processes of tests may print.
fn json_lines(text: &str) -> impl Iterator<Item = Value> {
    text.lines().filter_map(|line| serde_json::from_str(line).ok())
}

/// Returns the seconds and the name of the test whose end an event reports.
fn time_of(event: &Value) -> Option<(f64, &str)> {
    event["exec_time"].as_f64().zip(event["name"].as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_end_of_a_test_has_a_time() {
        let output = r#"{ "type": "test", "event": "started", "name": "a::b" }
            a line of a child process
            { "type": "test", "name": "a::b", "event": "ok", "exec_time": 1.5 }
            { "type": "suite", "event": "ok", "passed": 1, "exec_time": 1.6 }"#;
        let events = Vec::from_iter(json_lines(output));
        assert_eq!(Vec::from_iter(events.iter().filter_map(time_of)), [(1.5, "a::b")]);
    }
}
