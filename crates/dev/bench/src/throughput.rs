//! The produce and fetch cells: CPU time, rate and latency at full speed, and latency at a rate that Kafka holds.

use anyhow::Result;
use ottla_record::Codec;

use crate::bench::Bench;
use crate::cell::{ALL, Cell};
use crate::cluster::Cluster;
use crate::disk;
use crate::fetch::Fetches;
use crate::limit::Variant;
use crate::load::Run;
use crate::payload::Size;
use crate::produce::Load;
use crate::repeat::{least, most, once, settle};
use crate::report::{PACED_P99, Target};
use crate::subject::Implementation;
use crate::warm_up::Jvms;

pub const P99_TARGET: Target = Target::OfKafka(0.5);
const PACED_SECONDS: f64 = 2.0;
/// The shares of its best rate at which Apache Kafka is tried, until it holds one.
const PACED_SHARES: [f64; 3] = [0.5, 0.25, 0.125];
/// Ends a run at full speed before its last request. With replication, Apache Kafka would take half a minute.
const RUN_SECONDS_MAX: f64 = 4.0;
/// Small topics are read several times, so that the CPU time is large enough to measure.
const FETCHED_MIB: usize = 2 << 10;

pub fn single_node_cells() -> Vec<Cell> {
    let produced = [
        (Size::Large, 1, Codec::None),
        (Size::Usual, 100, Codec::None),
        (Size::OneRecord, 1, Codec::None),
        (Size::Usual, 100, Codec::Lz4),
        (Size::Usual, 100, Codec::Zstd),
    ];
    let mut cells = Vec::new();
    for (size, partitions, codec) in produced {
        let name = format!("{}-{partitions}p-{codec}", size.name());
        let load = move |bench: &Bench<'_>| Load::new(size, partitions, codec, bench.options);
        // The limit program decompresses compressed batches.
        let cpu = if size == Size::OneRecord { Target::OfKafka(0.27) } else { Target::OfLimit(1.25) };
        cells.push(Cell::shared(&format!("produce-{name}"), ALL, 1, move |bench, cluster| {
            produce(bench, cluster, &load(bench), Figures::of_cell(cpu)).map(drop)
        }));
        // A fetch sends a range of a file, whatever its batches are.
        if codec == Codec::None && size != Size::OneRecord {
            cells.push(Cell::shared(&format!("fetch-{name}"), ALL, 1, move |bench, cluster| {
                fetch(bench, cluster, &load(bench), Figures::of_cell(Target::OfLimit(1.2)))
            }));
        }
    }
    cells.push(Cell { disk_mib: 12 << 10, ..Cell::shared("produce-800k-10p-12gib", ALL, 1, sustained) });
    cells
}

pub fn replicated_cells() -> Vec<Cell> {
    let cell = |(size, partitions): (Size, i32)| {
        let name = move || format!("produce-{}-{partitions}p-none", size.name());
        Cell::shared(&name(), ALL, 3, move |bench, cluster| {
            let load = Load::new(size, partitions, Codec::None, bench.options);
            let runs = produce(bench, cluster, &load, Figures::of_cell(Target::OfLimit(1.25)))?;
            if let Some(single) = bench.value(bench.implementation, &name()) {
                bench.note("by one node's", "ratio", Target::None, least(&runs, Run::cpu_per_gib) / single);
            }
            Ok(())
        })
    };
    [(Size::Large, 1), (Size::Usual, 100)].map(cell).into()
}

/// The names and targets of a load's figures.
#[derive(Clone, Copy)]
pub struct Figures {
    /// The start of each name, in a cell that has several loads.
    pub prefix: &'static str,
    pub cpu: Target,
    pub rate: Target,
    /// Applies to produce loads at full speed.
    pub p99: Target,
}

impl Figures {
    pub fn of_cell(cpu: Target) -> Self {
        Self { prefix: "", cpu, rate: Target::AtLeastOfKafka(1.0), p99: Target::None }
    }

    fn name(self, figure: &str) -> String {
        // The main figure of a cell has the cell's name.
        if (self.prefix, figure) == ("", "cpu") { String::new() } else { format!("{} {figure}", self.prefix) }
    }
}

/// The unit of a figure, and the function that computes it.
type Metric = (&'static str, fn(&Run) -> f64);

/// Returns the CPU and rate metrics: per request for single records, and otherwise per byte.
fn metrics(size: Size) -> (Metric, Metric) {
    match size {
        Size::OneRecord => (("us/req", Run::cpu_us_per_request), ("req/s", Run::requests_per_second)),
        _ => (("s/GiB", Run::cpu_per_gib), ("MiB/s", Run::mib_per_second)),
    }
}

/// Measures a load at full speed and at a rate that Apache Kafka holds. Returns the runs at full speed.
pub fn produce(bench: &Bench<'_>, cluster: &mut Cluster, load: &Load, figures: Figures) -> Result<Vec<Run>> {
    let options = bench.options;
    let load =
        &Load { duration_max: load.duration_max.min(options.seconds(RUN_SECONDS_MAX)), ..load.clone() };
    let runs =
        each_variant(bench, cluster, load, |cluster| settle(bench, |_| load.run(cluster), Run::cpu_per_gib))?;
    note_full_speed(bench, load, figures, &runs);
    if bench.implementation != Implementation::Limit {
        paced(bench, cluster, load, figures, most(&runs, Run::requests_per_second))?;
    }
    Ok(runs)
}

/// Measures the latency on a fixed schedule. Apache Kafka chooses the rate from `best_rate`, in requests per second.
fn paced(
    bench: &Bench<'_>,
    cluster: &mut Cluster,
    load: &Load,
    figures: Figures,
    best_rate: f64,
) -> Result<()> {
    let (options, rate_name) = (bench.options, figures.name("paced rate"));
    let rates = match bench.implementation {
        Implementation::Kafka => PACED_SHARES.map(|share| share * best_rate).to_vec(),
        _ => Vec::from_iter(bench.value(Implementation::Kafka, &bench.name(&rate_name))),
    };
    // The rows show that the figures are missing.
    let (mut held_rate, mut p99_ms) = (f64::NAN, f64::NAN);
    for rate in rates {
        let paced = load.paced(rate, options.seconds(PACED_SECONDS));
        let runs: Vec<_> = once(bench, || (0..options.runs.max(1)).map(|_| paced.run(cluster)).collect())?;
        if runs.iter().all(|run| bench.counts_latency(run)) {
            (held_rate, p99_ms) = (rate, least(&runs, Run::p99_ms));
            break;
        }
    }
    bench.note(&rate_name, "req/s", Target::None, held_rate);
    bench.note(&figures.name(PACED_P99), "ms", P99_TARGET, p99_ms);
    Ok(())
}

/// Writes so much that the kernel's write-back sets the rate. A run is long enough to need no repetition.
fn sustained(bench: &Bench<'_>, cluster: &mut Cluster) -> Result<()> {
    let load = Load::new(Size::LargeRecords, 10, Codec::None, bench.options);
    let short = Load { duration_max: bench.options.seconds(RUN_SECONDS_MAX), ..load.clone() };
    let runs = each_variant(bench, cluster, &load, |cluster| {
        disk::ensure_room(bench.home, load.requests * load.batch.len(), bench.cell)?;
        Jvms::ALL.warm_up(bench.options, || short.run(cluster))?;
        Ok(vec![once(bench, || load.run(cluster))?])
    })?;
    let figures = Figures { p99: Target::OfKafka(1.0), ..Figures::of_cell(Target::OfLimit(1.25)) };
    note_full_speed(bench, &load, figures, &runs);
    Ok(())
}

/// Calls `measure` once for a broker. For the limit program, calls it for each variant and returns the runs with the
/// page cache, which the brokers use too.
pub fn each_variant(
    bench: &Bench<'_>,
    cluster: &mut Cluster,
    load: &Load,
    measure: impl Fn(&mut Cluster) -> Result<Vec<Run>>,
) -> Result<Vec<Run>> {
    let ((unit, cpu), _) = metrics(load.size);
    let mut with_page_cache = Vec::new();
    for variant in Variant::ALL {
        let Some(limit) = &mut cluster.limit else { return measure(cluster) };
        limit.variant = variant;
        let runs = measure(cluster)?;
        bench.note(&format!("{} limit", variant.name()), unit, Target::None, least(&runs, cpu));
        if variant == Variant::PageCache {
            with_page_cache = runs;
        }
    }
    Ok(with_page_cache)
}

fn note_full_speed(bench: &Bench<'_>, load: &Load, figures: Figures, runs: &[Run]) {
    let ((cpu_unit, cpu), (rate_unit, rate)) = metrics(load.size);
    bench.note(&figures.name("cpu"), cpu_unit, figures.cpu, least(runs, cpu));
    bench.note(&figures.name("rate"), rate_unit, figures.rate, most(runs, rate));
    bench.note(&figures.name("p99"), "ms", figures.p99, least(runs, Run::p99_ms));
}

/// Fills a topic with the load, and measures reading it from the page cache.
pub fn fetch(bench: &Bench<'_>, cluster: &mut Cluster, load: &Load, figures: Figures) -> Result<()> {
    let (_, topic) = load.fill(cluster)?;
    let (fetches, bytes_min) =
        (Fetches::new(cluster, &topic, load)?, bench.options.amount(FETCHED_MIB) << 20);
    let runs = settle(bench, |_| fetches.run(cluster, bytes_min), Run::cpu_per_gib)?;
    bench.note(&figures.name("cpu"), "s/GiB", figures.cpu, least(&runs, Run::cpu_per_gib));
    bench.note(&figures.name("rate"), "MiB/s", figures.rate, most(&runs, Run::mib_per_second));
    cluster.delete(&topic)
}
