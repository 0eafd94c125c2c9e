//! The cost of many partitions and of many connections at equal load: 2,000 batches of 16 KiB per second.

use anyhow::Result;
use ottla_record::Codec;

use crate::bench::Bench;
use crate::cell::{ALL, Cell};
use crate::cluster::Cluster;
use crate::load::Run;
use crate::payload::Size;
use crate::produce::Load;
use crate::repeat::{least, settle};
use crate::report::Target;
use crate::throughput::{P99_TARGET, each_variant};

const RATE: f64 = 2000.0;
/// Long enough for a run to reach each of 10,000 partitions.
const SECONDS: f64 = 5.0;
/// The nodes are discarded after this many partitions.
const PARTITIONS_MAX: i32 = 10_000;

pub fn cells() -> Vec<Cell> {
    let cell = |(partitions, connections)| {
        let name = format!("scale-{partitions}p-{connections}c");
        Cell::shared(&name, ALL, 1, move |bench, cluster| measure(bench, cluster, partitions, connections))
    };
    [(10, 1000), (PARTITIONS_MAX, 10)].map(cell).into()
}

fn measure(bench: &Bench<'_>, cluster: &mut Cluster, partitions: i32, connections: usize) -> Result<()> {
    let options = bench.options;
    let load = Load { connections, ..Load::new(Size::Usual, partitions, Codec::None, options) };
    let load = load.paced(RATE, options.seconds(SECONDS));
    let runs = each_variant(bench, cluster, &load, |cluster| {
        // The runs share a topic, so that only the first one pays for the first write to each partition.
        let topic = cluster.create(partitions, &[])?;
        let runs = settle(bench, |_| load.append(cluster, &topic), Run::cpu_per_gib);
        if partitions == PARTITIONS_MAX {
            cluster.discard();
        } else {
            cluster.delete(&topic)?;
        }
        runs
    })?;
    bench.note("", "s/GiB", Target::None, least(&runs, Run::cpu_per_gib));
    let counted: Vec<Run> = runs.into_iter().filter(|run| bench.counts_latency(run)).collect();
    bench.note("p99", "ms", P99_TARGET, least(&counted, Run::p99_ms));
    Ok(())
}
