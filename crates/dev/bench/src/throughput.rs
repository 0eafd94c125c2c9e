//! The produce and fetch cells: CPU time, rate and latency at full speed, and latency at Apache Kafka's best rate.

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
use crate::repeat::{least, most, settle};
use crate::report::{PACED_P99, Target};
use crate::subject::Implementation;

pub const P99_TARGET: Target = Target::OfKafka(0.5);
const PACED_SECONDS: f64 = 2.0;
/// Ends a run at full speed before its last request. With replication, Apache Kafka would take half a minute.
const RUN_SECONDS_MAX: f64 = 4.0;
/// Small topics are read several times, so that the CPU time is large enough to measure.
const FETCHED_MIB: usize = 2 << 10;

pub fn single_node_cells() -> Vec<Cell> {
    let mut cells = Vec::new();
    for codec in [Codec::None, Codec::Lz4, Codec::Zstd] {
        let sizes =
            [Size::Large, Size::Usual].into_iter().chain((codec == Codec::None).then_some(Size::OneRecord));
        for (size, partitions) in sizes.flat_map(|size| [(size, 1), (size, 100)]) {
            let name = format!("{}-{partitions}p-{codec}", size.name());
            let load = move |bench: &Bench<'_>| Load::new(size, partitions, codec, bench.options);
            // The limit program decompresses compressed batches.
            let cpu = if size == Size::OneRecord { Target::OfKafka(0.27) } else { Target::OfLimit(1.25) };
            cells.push(Cell::shared(&format!("produce-{name}"), ALL, 1, move |bench, cluster| {
                produce(bench, cluster, &load(bench), Figures::of_cell(cpu)).map(drop)
            }));
            // A fetch does not depend on the codec, so one codec is enough.
            if codec == Codec::Zstd {
                continue;
            }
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
    [(Size::Large, 1), (Size::Large, 100), (Size::Usual, 1), (Size::Usual, 100)].map(cell).into()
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

/// Measures a load at full speed and at Apache Kafka's best rate. Returns the runs at full speed.
pub fn produce(bench: &Bench<'_>, cluster: &mut Cluster, load: &Load, figures: Figures) -> Result<Vec<Run>> {
    let options = bench.options;
    let load =
        &Load { duration_max: load.duration_max.min(options.seconds(RUN_SECONDS_MAX)), ..load.clone() };
    let runs = each_variant(bench, cluster, load, |cluster| {
        settle(options, |_| load.run(cluster), Run::cpu_per_gib)
    })?;
    if let Some(rate) = note_full_speed(bench, load, figures, &runs) {
        let paced = load.paced(rate, options.seconds(PACED_SECONDS));
        let runs = (0..options.runs.max(1)).map(|_| paced.run(cluster)).collect::<Result<Vec<_>>>()?;
        bench.note(&figures.name(PACED_P99), "ms", P99_TARGET, least(&runs, Run::p99_ms));
    }
    Ok(runs)
}

/// Writes so much that the kernel's write-back sets the rate. A run is long enough to need no repetition.
fn sustained(bench: &Bench<'_>, cluster: &mut Cluster) -> Result<()> {
    let load = Load::new(Size::LargeRecords, 10, Codec::None, bench.options);
    let run = |load: &Load, cluster: &mut Cluster| {
        disk::ensure_room(bench.home, load.requests * load.batch.len(), bench.cell)?;
        load.run(cluster)
    };
    let runs = each_variant(bench, cluster, &load, |cluster| Ok(vec![run(&load, cluster)?]))?;
    let figures = Figures { p99: Target::OfKafka(1.0), ..Figures::of_cell(Target::OfLimit(1.25)) };
    if let Some(rate) = note_full_speed(bench, &load, figures, &runs) {
        bench.note(PACED_P99, "ms", P99_TARGET, run(&Load { rate: Some(rate), ..load }, cluster)?.p99_ms());
    }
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

/// Notes the figures at full speed. Returns Apache Kafka's best rate in requests per second, if the subject is a broker
/// and that rate is known.
fn note_full_speed(bench: &Bench<'_>, load: &Load, figures: Figures, runs: &[Run]) -> Option<f64> {
    let ((cpu_unit, cpu), (rate_unit, rate)) = metrics(load.size);
    bench.note(&figures.name("cpu"), cpu_unit, figures.cpu, least(runs, cpu));
    bench.note(&figures.name("rate"), rate_unit, figures.rate, most(runs, rate));
    bench.note(&figures.name("p99"), "ms", figures.p99, least(runs, Run::p99_ms));
    if bench.implementation == Implementation::Limit {
        return None;
    }
    let Some(kafka) = bench.value(Implementation::Kafka, &bench.name(&figures.name("rate"))) else {
        // The row shows that the figure is missing.
        bench.note(&figures.name(PACED_P99), "ms", P99_TARGET, f64::NAN);
        return None;
    };
    Some(kafka * runs[0].requests_per_second() / rate(&runs[0]))
}

/// Fills a topic with the load, and measures reading it from the page cache.
pub fn fetch(bench: &Bench<'_>, cluster: &mut Cluster, load: &Load, figures: Figures) -> Result<()> {
    let (_, topic) = load.fill(cluster)?;
    let (fetches, bytes_min) =
        (Fetches::new(cluster, &topic, load)?, bench.options.amount(FETCHED_MIB) << 20);
    let runs = settle(bench.options, |_| fetches.run(cluster, bytes_min), Run::cpu_per_gib)?;
    bench.note(&figures.name("cpu"), "s/GiB", figures.cpu, least(&runs, Run::cpu_per_gib));
    bench.note(&figures.name("rate"), "MiB/s", figures.rate, most(&runs, Run::mib_per_second));
    cluster.delete(&topic)
}
