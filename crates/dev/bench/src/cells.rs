//! The list of cells, and the loop that measures them.
//!
//! Each subject runs through the whole list before the next one starts. Consecutive cells share warmed-up nodes. A cell
//! that fails is reported, and the next one gets new nodes.

use std::cell::RefCell;
use std::path::Path;
use std::time::Instant;

use anyhow::{Result, ensure};

use crate::bench::Bench;
use crate::cell::{ALL, Cell, Measure};
use crate::cluster::Cluster;
use crate::report::Report;
use crate::steal::Ticks;
use crate::subject::{Implementation, StartFailure};
use crate::{
    Options, client, cold_reader, compaction, disk, failover, foreign, groups, latency, many_partitions,
    metrics, scale, security, startup, sync, throughput, topic_changes, transactions, warm_up, zookeeper,
};

/// Returns the cells that the options select, in the order in which they are measured.
pub fn selected(options: &Options) -> Vec<Cell> {
    let lists = [
        startup::cells(),
        // On one shared node. `memory` is the peak over the cells before it.
        throughput::single_node_cells(),
        latency::cells(1),
        sync::cells(),
        vec![foreign::cell(), startup::memory_cell(), cold_reader::cell()],
        transactions::cells(),
        client::cells(),
        scale::cells(),
        // On nodes with other configs.
        vec![compaction::cell(), topic_changes::cell()],
        metrics::cells(),
        groups::cells(),
        security::cells(),
        // On three nodes.
        throughput::replicated_cells(),
        latency::cells(3),
        vec![many_partitions::cell(), failover::cell()],
        zookeeper::cells(),
    ];
    lists.into_iter().flatten().filter(|cell| options.wants(&cell.name)).collect()
}

/// Measures the selected cells, and returns the errors of those that failed.
pub fn run(options: &Options, home: &Path, ottla: &Path, report: &mut Report) -> Result<Vec<String>> {
    let cells = selected(options);
    ensure!(!cells.is_empty(), "the options select no cell; --list prints their names");
    if let Some(largest) = cells.iter().max_by_key(|cell| cell.disk_mib) {
        disk::ensure_room(home, options.amount(largest.disk_mib) << 20, &largest.name)?;
    }
    let (begun, mut failures) = (Instant::now(), Vec::new());
    for implementation in ALL.iter().copied().filter(|implementation| options.measures(*implementation)) {
        let mut shared = None;
        for cell in cells.iter().filter(|cell| cell.subjects.contains(&implementation)) {
            let (name, elapsed) = (implementation.name(), begun.elapsed().as_secs());
            eprintln!("[{}:{:02}] {name} {}", elapsed / 60, elapsed % 60, cell.name);
            report.begin_cell(&cell.name);
            let bench = Bench {
                cell: &cell.name,
                implementation,
                home,
                ottla,
                options,
                report: RefCell::new(report),
            };
            let ticks = Ticks::now()?;
            if let Err(error) = measure(cell, &bench, &mut shared) {
                eprintln!("  failed: {error:#}");
                failures.push(format!("{name} {}: {error:#}", cell.name));
                if error.is::<StartFailure>() && !report.has_figures_of(implementation) {
                    failures.push(format!("{name}: all other cells, because it does not start"));
                    break;
                }
            }
            if let Some(percent) = Ticks::now()?.notable_steal_since(ticks) {
                eprintln!("  warning: steal time was {percent}%, so this cell's latencies are unreliable");
            }
            if let Err(error) = report.save_progress(options) {
                eprintln!("  {error:#}");
            }
        }
    }
    Ok(failures)
}

fn measure(cell: &Cell, bench: &Bench<'_>, shared: &mut Option<Cluster>) -> Result<()> {
    let running = shared.take();
    let (nodes, measure) = match &cell.measure {
        Measure::Shared(nodes, measure) => (*nodes, measure),
        Measure::Alone(measure) => {
            drop(running);
            return measure(bench);
        }
    };
    let mut cluster = match running.filter(|cluster| cluster.nodes.len() == nodes) {
        Some(cluster) => cluster,
        None => {
            let mut cluster = Cluster::start(bench, nodes)?;
            if bench.implementation != Implementation::Limit {
                warm_up::run(bench, &mut cluster)?;
            }
            cluster
        }
    };
    if let Err(error) = measure(bench, &mut cluster) {
        // The exit of a node explains the error better than a closed connection does.
        return Err(cluster.check_alive().err().unwrap_or(error));
    }
    *shared = Some(cluster);
    Ok(())
}
