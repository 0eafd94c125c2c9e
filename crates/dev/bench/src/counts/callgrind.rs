//! Nodes that run under valgrind's callgrind. They are controlled with `vgdb`, so any build of Ottla works unchanged.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use ottla_e2e::{artifacts, process};

use super::profile::Counts;
use crate::bench::Bench;
use crate::cluster::Cluster;
use crate::launch;
use crate::load::joined;

/// The name of the profiles in a node's directory. Callgrind appends the number of the dump.
const PROFILE: &str = "callgrind.out";
/// The simulated caches, which are the same on every machine.
const CACHES: [&str; 4] = ["--cache-sim=yes", "--I1=32768,8,64", "--D1=32768,8,64", "--LL=8388608,16,64"];
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);

/// The control of callgrind on all nodes of a cluster.
pub struct Callgrind {
    /// The process id and the directory of each node.
    nodes: Vec<(u32, PathBuf)>,
    /// The option that places the pipes of `vgdb` in the benchmark's directory.
    pipes: String,
    dumps: usize,
}

/// The profiles of all nodes for one run.
pub struct Dump {
    /// The sum over the nodes.
    pub counts: Counts,
    files: Vec<PathBuf>,
}

impl Callgrind {
    /// Starts a cluster. It runs several times faster, and counts nothing, until [`Self::instrument`] is called.
    pub fn start(bench: &Bench<'_>, nodes: usize) -> Result<(Cluster, Self)> {
        Command::new("valgrind").arg("--version").output().context("--counts needs valgrind")?;
        let pipes = format!("--vgdb-prefix={}", bench.home.join("vgdb").display());
        let output = format!("--callgrind-out-file={PROFILE}");
        let valgrind =
            ["valgrind", "--tool=callgrind", "--instr-atstart=no", "--collect-systime=yes", &pipes, &output];
        let valgrind = [&valgrind[..], &CACHES].concat();
        let mut nodes = launch::usual(bench, nodes)?;
        nodes.iter_mut().for_each(|node| node.run_under(&valgrind));
        let cluster = Cluster::of(nodes)?;
        let nodes = cluster.nodes.iter().map(|node| Ok((node.pid()?, node.home().to_owned())));
        let nodes = nodes.collect::<Result<_>>()?;
        Ok((cluster, Self { nodes, pipes, dumps: 0 }))
    }

    /// Starts counting.
    pub fn instrument(&self) -> Result<()> {
        self.command("instrumentation on")
    }

    /// Returns the profiles since the previous dump.
    pub fn dump(&mut self) -> Result<Dump> {
        self.command("dump")?;
        self.dumps += 1;
        let files: Vec<_> =
            self.nodes.iter().map(|(_, home)| home.join(format!("{PROFILE}.{}", self.dumps))).collect();
        let mut counts = Counts::ZERO;
        for file in &files {
            let read = || Counts::parse(&String::from_utf8_lossy(&fs::read(file)?));
            counts = counts + read().with_context(|| format!("read {}", file.display()))?;
        }
        Ok(Dump { counts, files })
    }

    /// Sends a monitor command to all nodes at once, and waits until they have run it.
    fn command(&self, command: &str) -> Result<()> {
        let send = |pid: u32| {
            let mut vgdb = process::bound("vgdb");
            vgdb.args(["--max-invoke-ms=10", &self.pipes, &format!("--pid={pid}")]).args(command.split(' '));
            let output = process::output(vgdb, COMMAND_TIMEOUT)?;
            ensure!(output.status.success(), "vgdb {command}: {}", String::from_utf8_lossy(&output.stderr));
            Ok(())
        };
        thread::scope(|scope| {
            let threads: Vec<_> = self.nodes.iter().map(|(pid, _)| scope.spawn(move || send(*pid))).collect();
            threads.into_iter().try_for_each(joined)
        })
    }
}

impl Dump {
    /// Copies the profiles to the directory of `--profiles`, and returns their paths.
    pub fn keep(&self, bench: &Bench<'_>) -> Result<Vec<PathBuf>> {
        let dir =
            bench.options.profiles.clone().unwrap_or_else(|| artifacts::target_dir().join("bench/counts"));
        fs::create_dir_all(&dir).with_context(|| format!("create {}", dir.display()))?;
        let keep = |(node, file)| {
            let copy = dir.join(format!("{}.{}-{node}.callgrind", bench.cell, bench.implementation.name()));
            // A call that began before the run has the count 0, and callgrind_annotate would add its cost to the
            // caller's own.
            let profile = String::from_utf8_lossy(&fs::read(file)?).replace("\ncalls=0 ", "\ncalls=1 ");
            fs::write(&copy, profile).with_context(|| format!("write {}", copy.display()))?;
            Ok(copy.canonicalize()?)
        };
        (1..).zip(&self.files).map(keep).collect()
    }
}
