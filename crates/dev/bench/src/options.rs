//! The command line of the benchmark.

use std::path::PathBuf;
use std::time::Duration;

use clap::Parser;
use rustix::fs::{Access, access};

use crate::subject::Implementation;

/// The cells of `--headline`.
const HEADLINE: [&str; 14] = [
    "startup",
    "produce-960k-1p-none",
    "produce-16k-100p-none",
    "produce-1rec-1p-none",
    "fetch-960k-1p-none",
    "fetch-16k-100p-none",
    "produce-800k-10p-12gib",
    "latency",
    "steady-10p",
    "java-100p",
    "java-24p-lz4",
    "rf3-produce-16k-100p-none",
    "rf3-latency",
    "rf3-java-48p",
];

/// Measures Apache Kafka, Ottla and the limit of the machine under the same load.
#[derive(Parser, Clone, Debug)]
#[command(name = "cargo xtask bench")]
pub struct Options {
    /// Measure only the cells whose name contains one of these, such as `produce-16k`; repeat or separate by commas
    #[arg(long, value_delimiter = ',')]
    pub only: Vec<String>,
    /// Skip the cells whose name contains one of these
    #[arg(long, value_delimiter = ',')]
    pub skip: Vec<String>,
    /// Measure only the main cells, which takes about half an hour
    #[arg(long)]
    pub headline: bool,
    /// Count instructions, cache misses, system calls and allocations per record with valgrind, for the java-* cells
    #[arg(long, conflicts_with_all = ["from", "peer"])]
    pub counts: bool,
    /// Keep the callgrind profiles of --counts in this directory (default: target/bench/counts)
    #[arg(long, value_name = "DIR", requires = "counts")]
    pub profiles: Option<PathBuf>,
    /// Print the names of the selected cells
    #[arg(long)]
    pub list: bool,
    /// Use a quarter of the load and the minimum number of runs: for a functional check, not for figures
    #[arg(long)]
    pub quick: bool,
    /// Multiply amounts and durations by this factor, such as 0.02 for a smoke test
    #[arg(long, value_name = "FACTOR", default_value_t = 1.0, value_parser = parse_scale)]
    scale: f64,
    /// Do not measure Apache Kafka
    #[arg(long)]
    no_kafka: bool,
    /// Do not measure Ottla
    #[arg(long)]
    no_ottla: bool,
    /// Do not measure the limit program
    #[arg(long)]
    no_limit: bool,
    /// Also measure the single-node broker that this shell command runs in the foreground
    ///
    /// These placeholders are replaced, already quoted: {port} (the plaintext port on 127.0.0.1), {controller_port}
    /// (a second free port), {dir} (the data directory), {config} (a server.properties with these three) and
    /// {cluster_id}. The command also runs for a restart, with the same values.
    #[arg(long, value_name = "COMMAND", value_parser = crate::peer::parse_command)]
    pub peer: Option<String>,
    /// The minimum number of runs of a cell; with --baseline, the number of rounds of each build
    #[arg(long, default_value_t = 2)]
    pub runs: usize,
    /// Write all figures to this file, after every cell
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
    /// Write the tables to this file as Markdown
    #[arg(long, value_name = "FILE")]
    pub markdown: Option<PathBuf>,
    /// Draw SVG charts into this directory
    #[arg(long, value_name = "DIR")]
    pub charts: Option<PathBuf>,
    /// Measure nothing, and report the figures of a file that --json wrote
    #[arg(long, value_name = "FILE", conflicts_with_all = ["only", "skip", "headline", "peer", "baseline"])]
    pub from: Option<PathBuf>,
    /// Take the figures of the subjects that are not measured from a file that --json wrote
    #[arg(long, value_name = "FILE")]
    pub saved: Option<PathBuf>,
    /// Also measure this other build of Ottla, in rounds that alternate with those of the binary under test
    #[arg(long, value_name = "BINARY", value_parser = parse_baseline)]
    pub baseline: Option<PathBuf>,
    /// The parent of the data directories (default: the system's temporary directory)
    #[arg(long)]
    pub dir: Option<PathBuf>,
    /// The binary under test (default: target/dist/ottla, or target/release/ottla with --counts)
    #[arg(long, env = "OTTLA_BIN")]
    pub ottla: Option<PathBuf>,
}

impl Options {
    pub fn wants(&self, cell: &str) -> bool {
        let matches = |parts: &[String]| parts.iter().any(|part| cell.contains(part.as_str()));
        (self.only.is_empty() || matches(&self.only))
            && !matches(&self.skip)
            && (!self.headline || HEADLINE.contains(&cell))
    }

    pub fn measures(&self, implementation: Implementation) -> bool {
        match implementation {
            Implementation::Kafka => !self.no_kafka,
            Implementation::Ottla => !self.no_ottla,
            Implementation::Baseline => self.baseline.is_some(),
            Implementation::Limit => !self.no_limit,
            Implementation::Peer => self.peer.is_some(),
        }
    }

    /// Returns the number of rounds in which two builds alternate, and the options for one round.
    pub fn rounds(&self) -> (usize, Self) {
        (if self.counts { 1 } else { self.runs.max(1) }, Self { runs: 1, ..self.clone() })
    }

    /// Scales an amount of load, to at least 1.
    pub fn amount(&self, full: usize) -> usize {
        ((full as f64 * self.factor()) as usize).max(1)
    }

    /// Scales a duration.
    pub fn seconds(&self, full: f64) -> Duration {
        Duration::from_secs_f64(full * self.factor())
    }

    fn factor(&self) -> f64 {
        if self.quick { self.scale / 4.0 } else { self.scale }
    }
}

fn parse_baseline(text: &str) -> Result<PathBuf, String> {
    let path = std::fs::canonicalize(text).map_err(|error| error.to_string())?;
    let is_executable = path.is_file() && access(&path, Access::EXEC_OK).is_ok();
    is_executable
        .then_some(path)
        .ok_or_else(|| "expected an executable; for saved figures, use --saved".into())
}

fn parse_scale(text: &str) -> Result<f64, &'static str> {
    text.parse()
        .ok()
        .filter(|scale| (0.001..=100.0).contains(scale))
        .ok_or("expected a number from 0.001 to 100")
}
