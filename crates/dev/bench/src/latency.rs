//! Sparse traffic: 1,000 records per second, each in its own request, while a consumer waits with long polls.

use anyhow::Result;
use ottla_record::Codec;

use crate::bench::Bench;
use crate::cell::{BROKERS, Cell};
use crate::cluster::Cluster;
use crate::payload::Size;
use crate::produce::Load;
use crate::repeat::{least, settle};
use crate::report::Target;
use crate::{first_record, tail_consumer};

const RATE: f64 = 1000.0;
const SECONDS: f64 = 5.0;
/// Large enough that a slow acknowledgement does not delay the next record.
const IN_FLIGHT: usize = 1000;

pub fn cell(nodes: usize) -> Cell {
    Cell::shared("latency", BROKERS, nodes, measure)
}

fn measure(bench: &Bench<'_>, cluster: &mut Cluster) -> Result<()> {
    // Each node leads one partition.
    let partitions = cluster.nodes.len() as i32;
    let load =
        Load { in_flight: IN_FLIGHT, ..Load::new(Size::OneRecord, partitions, Codec::None, bench.options) };
    let load = load.paced(RATE, bench.options.seconds(SECONDS));
    let topic = first_record::new_topic(cluster, partitions, &[])?;
    let run = |_| tail_consumer::run(cluster, &topic, &load);
    let runs = settle(bench, run, |(acks, _)| acks.cpu_us_per_request())?;
    let prefix = bench.cell.replace("latency", "1000/s").replace('-', " ");
    let note =
        |figure: &str, target, value| bench.note_as(&format!("{prefix} {figure}"), "us", target, value);
    note("cpu per record", Target::OfBaseline(1.0), least(&runs, |(acks, _)| acks.cpu_us_per_request()));
    let counted = runs.iter().filter(|(acks, _)| bench.counts_latency(acks));
    let (to_ack, to_consumer): (Vec<_>, Vec<_>) = counted.map(|(acks, reads)| (acks.latency, *reads)).unzip();
    for (end, runs) in [("ack", to_ack), ("consumer", to_consumer)] {
        note(&format!("to {end} p50"), Target::OfKafka(1.0), least(&runs, |run| run.p50));
        note(&format!("to {end} p99"), Target::OfKafka(1.0), least(&runs, |run| run.p99));
        note(&format!("to {end} p99.9"), Target::None, least(&runs, |run| run.p999));
        note(&format!("to {end} max"), Target::None, least(&runs, |run| run.max));
    }
    cluster.delete(&topic)
}
