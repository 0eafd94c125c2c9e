//! The list of cells, and the loop that measures them.
//!
//! Each subject runs through the whole list before the next one starts, except that two builds of Ottla alternate
//! within each cell. Consecutive cells share running nodes. A cell that fails is reported, and the next one gets new
//! nodes.

use std::cell::RefCell;
use std::collections::HashMap;
use std::path::Path;
use std::time::Instant;

use anyhow::{Result, ensure};

use crate::bench::Bench;
use crate::cell::{Cell, Measure};
use crate::cluster::Cluster;
use crate::report::Report;
use crate::steal::Ticks;
use crate::subject::Implementation::{self, Baseline, Kafka, Limit, Ottla, Peer};
use crate::subject::StartFailure;
use crate::{
    Options, application, client, cold_reader, compaction, counts, disk, failover, foreign, groups, latency,
    many_partitions, metrics, mirror, scale, security, startup, steady, sync, throughput, topic_changes,
    transactions, zookeeper,
};

/// The subjects of each pass through the cells. Apache Kafka is first, because its rates pace the others.
const PASSES: [&[Implementation]; 4] = [&[Kafka], &[Ottla, Baseline], &[Limit], &[Peer]];

/// Returns the cells that the options select, in the order in which they are measured.
pub fn selected(options: &Options) -> Vec<Cell> {
    let cells = if options.counts { counts::cells() } else { timed() };
    cells.into_iter().filter(|cell| options.wants(&cell.name)).collect()
}

fn timed() -> Vec<Cell> {
    let lists = [
        startup::cells(),
        // On one shared node. `memory` is the peak over the cells before it.
        throughput::single_node_cells(),
        vec![latency::cell(1), sync::cell(), foreign::cell(), startup::memory_cell(), cold_reader::cell()],
        vec![
            application::PLAIN.cell(),
            application::FAN_OUT.cell(),
            application::SYNCED.cell(),
            application::coalesced(),
        ],
        transactions::cells(),
        client::cells(),
        scale::cells(),
        // On nodes with other configs.
        steady::cells(),
        vec![compaction::cell(), topic_changes::cell()],
        crate::tiering::cells(),
        crate::scrub::cells(),
        crate::schemas::cells(),
        metrics::cells(),
        groups::cells(),
        security::cells(),
        mirror::cells(),
        crate::iceberg::cells(),
        // On three nodes.
        throughput::replicated_cells(),
        vec![latency::cell(3), application::REPLICATED.cell(), many_partitions::cell(), failover::cell()],
        vec![crate::remote_replication::cell()],
        zookeeper::cells(),
    ];
    lists.into_iter().flatten().collect()
}

/// Measures the selected cells, and returns the errors of those that failed.
pub fn run(options: &Options, home: &Path, ottla: &Path, report: &mut Report) -> Result<Vec<String>> {
    let cells = selected(options);
    ensure!(!cells.is_empty(), "the options select no cell; --list prints their names");
    if let Some(largest) = cells.iter().max_by_key(|cell| cell.disk_mib) {
        disk::ensure_room(home, options.amount(largest.disk_mib) << 20, &largest.name)?;
    }
    let mut runner = Runner {
        home,
        ottla,
        report,
        begun: Instant::now(),
        subjects: Vec::new(),
        shared: HashMap::new(),
        failures: Vec::new(),
    };
    for pass in PASSES {
        runner.subjects = pass.iter().copied().filter(|subject| options.measures(*subject)).collect();
        cells.iter().try_for_each(|cell| runner.run_cell(cell, options))?;
        runner.shared.clear();
    }
    Ok(runner.failures)
}

/// The state of a run between its cells.
struct Runner<'a> {
    home: &'a Path,
    ottla: &'a Path,
    report: &'a mut Report,
    begun: Instant,
    /// The subjects of the current pass, without those that do not start.
    subjects: Vec<Implementation>,
    /// The running nodes of each subject. One build's nodes are idle during the other's round.
    shared: HashMap<Implementation, Cluster>,
    failures: Vec<String>,
}

impl Runner<'_> {
    fn run_cell(&mut self, cell: &Cell, options: &Options) -> Result<()> {
        let subjects: Vec<_> =
            self.subjects.iter().copied().filter(|it| cell.subjects.contains(it)).collect();
        let (rounds, options) = if subjects.len() > 1 { options.rounds() } else { (1, options.clone()) };
        for subject in alternate(subjects, rounds) {
            if self.subjects.contains(&subject) {
                self.run_round(cell, subject, &options)?;
            }
        }
        Ok(())
    }

    fn run_round(&mut self, cell: &Cell, implementation: Implementation, options: &Options) -> Result<()> {
        let (name, elapsed) = (implementation.name(), self.begun.elapsed().as_secs());
        eprintln!("[{}:{:02}] {name} {}", elapsed / 60, elapsed % 60, cell.name);
        self.report.begin_cell(&cell.name);
        let bench = Bench {
            cell: &cell.name,
            implementation,
            home: self.home,
            ottla: options.baseline.as_deref().filter(|_| implementation == Baseline).unwrap_or(self.ottla),
            options,
            report: RefCell::new(self.report),
            compiler_share: 0.0.into(),
        };
        let ticks = Ticks::now()?;
        if let Err(error) = measure(cell, &bench, &mut self.shared) {
            eprintln!("  failed: {error:#}");
            self.failures.push(format!("{name} {}: {error:#}", cell.name));
            if error.is::<StartFailure>() && !self.report.has_figures_of(implementation) {
                self.failures.push(format!("{name}: all other cells, because it does not start"));
                self.subjects.retain(|subject| *subject != implementation);
            }
        }
        if let Some(percent) = Ticks::now()?.notable_steal_since(ticks).filter(|_| !options.counts) {
            eprintln!("  warning: steal time was {percent}%, so this cell's latencies are unreliable");
        }
        if let Err(error) = self.report.save_progress(options) {
            eprintln!("  {error:#}");
        }
        Ok(())
    }
}

/// Returns the order of the subjects' turns. It reverses after each round, so that no subject is always first.
fn alternate(mut subjects: Vec<Implementation>, rounds: usize) -> Vec<Implementation> {
    let mut turns = Vec::new();
    for _ in 0..rounds {
        turns.extend(&subjects);
        subjects.reverse();
    }
    turns
}

fn measure(cell: &Cell, bench: &Bench<'_>, shared: &mut HashMap<Implementation, Cluster>) -> Result<()> {
    let (nodes, measure) = match &cell.measure {
        Measure::Shared(nodes, measure) => (*nodes, measure),
        Measure::Alone(measure) => {
            shared.clear();
            return measure(bench);
        }
    };
    shared.retain(|_, cluster| cluster.nodes.len() == nodes);
    let mut cluster = match shared.remove(&bench.implementation) {
        Some(cluster) => cluster,
        None => Cluster::start(bench, nodes)?,
    };
    if let Err(error) = measure(bench, &mut cluster) {
        // The exit of a node explains the error better than a closed connection does.
        return Err(cluster.check_alive().err().unwrap_or(error));
    }
    shared.insert(bench.implementation, cluster);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn builds_take_turns_at_starting_a_round() {
        assert_eq!(alternate(vec![Ottla, Baseline], 3), [Ottla, Baseline, Baseline, Ottla, Ottla, Baseline]);
    }
}
