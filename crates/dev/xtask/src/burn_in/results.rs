//! The file of a burn-in: one line of JSON for each run, as the simulator prints it, with the hash of the binary.

use std::collections::BTreeSet;
use std::fs::{File, OpenOptions};
use std::io::{Read, Write};
use std::path::Path;

use anyhow::{Context, Result};
use serde_json::Value;

/// The result of one seed in one world.
pub struct Run(pub Value);

impl Run {
    pub fn world(&self) -> &str {
        self.0["world"].as_str().unwrap_or_default()
    }

    pub fn number(&self, field: &str) -> u64 {
        self.0[field].as_u64().unwrap_or(0)
    }

    pub fn failure(&self) -> Option<&str> {
        self.0["failure"].as_str()
    }

    pub fn known_fault(&self) -> Option<&str> {
        self.0["known_fault"].as_str()
    }

    pub fn list(&self, field: &str) -> impl Iterator<Item = &str> {
        self.0[field].as_array().into_iter().flatten().filter_map(Value::as_str)
    }
}

pub struct Results {
    file: File,
    build: String,
    /// The runs of this build.
    pub runs: Vec<Run>,
    known: BTreeSet<(String, u64)>,
    /// The number of runs of other builds.
    pub outdated: usize,
}

impl Results {
    pub fn open(path: &Path, build: String) -> Result<Self> {
        let opened = OpenOptions::new().read(true).append(true).create(true).open(path);
        let (mut file, mut text) =
            (opened.with_context(|| format!("open {}", path.display()))?, String::new());
        file.read_to_string(&mut text)?;
        // An interrupted burn-in may have left half a line.
        if !text.is_empty() && !text.ends_with('\n') {
            writeln!(file)?;
        }
        let all = text.lines().filter_map(|line| serde_json::from_str(line).ok().map(Run));
        let (runs, outdated): (Vec<_>, Vec<_>) = all.partition(|run| run.0["build"] == build);
        let known = runs.iter().map(|run| (run.world().to_owned(), run.number("seed"))).collect();
        Ok(Self { file, build, runs, known, outdated: outdated.len() })
    }

    pub fn first_seed(&self) -> Option<u64> {
        self.runs.iter().map(|run| run.number("seed")).min()
    }

    /// Returns whether the file had this run when it was opened.
    pub fn has(&self, world: &str, seed: u64) -> bool {
        self.known.contains(&(world.to_owned(), seed))
    }

    pub fn add(&mut self, mut run: Run) -> Result<()> {
        run.0["build"] = self.build.as_str().into();
        self.file.write_all(format!("{}\n", run.0).as_bytes()).context("write a result")?;
        self.runs.push(run);
        Ok(())
    }
}
