//! `cargo xtask bench`: measures Apache Kafka 4.4.0, Ottla and the limit program in turn, in one run, with the same
//! disk, configs and load, and prints a table of ratios.
//!
//! The load consists of prepared frames that plain threads send over blocking sockets, with several in flight. The
//! node's CPU time comes from /proc, so the cost of the load is excluded, although it occupies the other core.
//!
//! A cell is repeated until its figure stops falling, because a JVM warms up, and each subject's best run is used. The
//! files of one run are deleted before the next starts.
//!
//! The limit program does only the unavoidable work: receive, checksum, write, respond, and `sendfile` for fetches.
//! Three of them forward their input to each other before they respond.
//!
//! Apache's producer performance tool is a cross-check with a foreign client. `client` compares clients against Ottla.

mod cells;
mod client;
mod cluster;
mod connection;
mod foreign;
mod groups;
mod latency;
mod limit;
mod load;
mod metrics;
mod payload;
mod process_tree;
mod report;
mod security;
mod subject;
mod throughput;
mod tls;
mod topic_changes;
mod transactions;
mod zookeeper;

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use clap::Parser;

use report::Report;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Measures Apache Kafka, Ottla and the limit of the machine under the same load.
#[derive(Parser, Debug)]
#[command(name = "cargo xtask bench")]
pub struct Options {
    /// Only cells whose name contains one of these, such as `produce-16k-1p`; repeat or separate by commas
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
    /// Leave out the cells whose name contains one of these
    #[arg(long, value_delimiter = ',')]
    skip: Vec<String>,
    /// Print the names of the cells
    #[arg(long)]
    list: bool,
    /// A quarter of the load and fewer repetitions: to see that something works, not to quote
    #[arg(long)]
    quick: bool,
    #[arg(long)]
    no_kafka: bool,
    #[arg(long)]
    no_ottla: bool,
    #[arg(long)]
    no_limit: bool,
    /// Least number of runs of a cell
    #[arg(long, default_value_t = 3)]
    runs: usize,
    /// Write all figures to this file
    #[arg(long)]
    json: Option<PathBuf>,
    /// Take figures of subjects that are left out from a file that --json wrote, for work on one of them
    #[arg(long)]
    baseline: Option<PathBuf>,
    /// Where the data directories are made (default: the system's temporary directory)
    #[arg(long)]
    dir: Option<PathBuf>,
    /// The binary under test (default: target/dist/ottla)
    #[arg(long, env = "OTTLA_BIN")]
    ottla: Option<PathBuf>,
}

impl Options {
    fn wants(&self, cell: &str) -> bool {
        let matches = |parts: &[String]| parts.iter().any(|part| cell.contains(part.as_str()));
        (self.only.is_empty() || matches(&self.only)) && !matches(&self.skip)
    }

    /// Scales an amount of load.
    fn amount(&self, full: usize) -> usize {
        if self.quick { full / 4 } else { full }
    }
}

fn measure(options: &Options, home: &Path) -> Result<(Report, client::Table)> {
    let ottla = match &options.ottla {
        Some(path) => path.clone(),
        None => ottla_e2e::artifacts::target_dir().join("dist/ottla"),
    };
    if options.no_ottla {
        return Ok((cells::run(options, home, &ottla), client::Table::default()));
    }
    let ottla = ottla.canonicalize().with_context(|| format!("find {}", ottla.display()))?;
    Ok((cells::run(options, home, &ottla), client::run(options, home, &ottla)?))
}

fn main() -> Result<()> {
    let mut arguments = std::env::args().skip(1);
    match arguments.next().as_deref() {
        Some(limit::COMMAND) => return limit::serve(arguments),
        Some(client::COMMAND) => return client::load(arguments),
        _ => {}
    }
    let options = Options::parse();
    if options.list {
        let others = [topic_changes::CELL]
            .into_iter()
            .chain(metrics::CELLS)
            .chain(transactions::CELLS)
            .chain(groups::CELLS)
            .chain(security::CELLS)
            .chain(cluster::CELLS)
            .chain(zookeeper::CELLS);
        for name in cells::names().into_iter().chain(others.map(str::to_owned)).chain(client::names()) {
            println!("{name}");
        }
        return Ok(());
    }
    let base = options.dir.clone().unwrap_or_else(std::env::temp_dir);
    let home = base.join(format!("ottla-bench-{}", std::process::id()));
    std::fs::create_dir_all(&home).with_context(|| format!("create {}", home.display()))?;
    let outcome = measure(&options, &home);
    let _ = std::fs::remove_dir_all(&home);
    let (mut report, clients) = outcome?;
    if let Some(file) = &options.baseline {
        let text = std::fs::read_to_string(file).with_context(|| format!("read {}", file.display()))?;
        report.fill_from(&text).with_context(|| format!("parse {}", file.display()))?;
    }
    report.print();
    clients.print();
    if let Some(file) = &options.json {
        std::fs::write(file, report.to_json(clients.to_json()))
            .with_context(|| format!("write {}", file.display()))?;
    }
    ensure!(report.failures().is_empty(), "not measured: {}", report.failures().join("; "));
    Ok(())
}
