//! `cargo xtask bench`: measures Apache Kafka 4.4.0, Ottla, the limit program and optionally another broker in turn, in
//! one run, with the same disk, configs and load, and reports the figures and their ratios.
//!
//! The load consists of prepared frames that plain threads send over blocking sockets, with several in flight. The
//! nodes' CPU time comes from /proc, so the cost of the load is excluded, although it competes for the cores.
//!
//! [`cells`] lists the cells and runs them. A cell receives a [`bench::Bench`] and usually a running
//! [`cluster::Cluster`], and notes its figures in the [`report::Report`]. docs/performance.md describes the method.
//! [`counts`] has the cells of `--counts`, which count instructions instead of measuring time.

mod application;
mod bench;
mod cell;
mod cells;
mod client;
mod cluster;
mod cold_reader;
mod compaction;
mod connection;
mod counts;
mod disk;
mod failover;
mod fetch;
mod first_record;
mod foreign;
mod groups;
mod iceberg;
mod java_load;
mod latency;
mod launch;
mod limit;
mod load;
mod many_partitions;
mod metrics;
mod mirror;
mod options;
mod payload;
mod peer;
mod percentiles;
mod process_tree;
mod produce;
mod remote_replication;
mod repeat;
mod report;
mod scale;
mod schemas;
mod scrub;
mod security;
mod startup;
mod steady;
mod steal;
mod store;
mod subject;
mod sync;
mod tail_consumer;
mod throughput;
mod tiering;
mod tls;
mod topic_changes;
mod transactions;
mod wait;
mod warm_up;
mod zookeeper;

use std::fs;

use anyhow::{Context, Result, ensure};
use clap::Parser;

use options::Options;
use report::Report;
use subject::Implementation;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> Result<()> {
    let mut arguments = std::env::args().skip(1);
    match arguments.next().as_deref() {
        Some(limit::COMMAND) => return limit::serve(arguments),
        Some(client::COMMAND) => return client::load(arguments),
        _ => {}
    }
    let mut options = Options::parse();
    // Earlier releases took saved figures in this option.
    if let Some(saved) =
        options.baseline.take_if(|path| std::fs::read(path).is_ok_and(|it| it.starts_with(b"{")))
    {
        options.saved = Some(saved);
    }
    if options.list {
        cells::selected(&options).iter().for_each(|cell| println!("{}", cell.name));
        return Ok(());
    }
    let mut report = Report::new(options.saved.as_deref())?;
    report::check_outputs(&options)?;
    let failures = match &options.from {
        Some(file) => report.load(file).map(|()| Vec::new())?,
        None => measure(&options, &mut report)?,
    };
    print!("{}", report.to_text());
    report.write_outputs(&options)?;
    ensure!(failures.is_empty(), "these cells were not measured:\n{}", failures.join("\n"));
    Ok(())
}

/// Measures the selected cells, and returns the errors of those that failed.
fn measure(options: &Options, report: &mut Report) -> Result<Vec<String>> {
    let built = if options.counts { "release/ottla" } else { "dist/ottla" };
    let mut ottla = options.ottla.clone().unwrap_or_else(|| ottla_e2e::artifacts::target_dir().join(built));
    if options.measures(Implementation::Ottla) {
        ottla = ottla.canonicalize().with_context(|| format!("find {}", ottla.display()))?;
    }
    let base = std::path::absolute(options.dir.clone().unwrap_or_else(std::env::temp_dir))?;
    let home = base.join(format!("ottla-bench-{}", std::process::id()));
    fs::create_dir_all(&home).with_context(|| format!("create {}", home.display()))?;
    report.describe_machine();
    let outcome = cells::run(options, &home, &ottla, report);
    let _ = fs::remove_dir_all(&home);
    outcome
}
