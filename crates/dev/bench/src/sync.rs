//! Single-record requests to one partition, with a sync before each acknowledgement.

use anyhow::Result;
use ottla_record::Codec;

use crate::bench::Bench;
use crate::cell::{BROKERS, Cell};
use crate::cluster::Cluster;
use crate::load::Run;
use crate::payload::Size;
use crate::produce::Load;
use crate::repeat::{least, most, settle};
use crate::report::Target;
use crate::subject::Implementation;
use crate::throughput::{self, Figures};

const SECONDS: f64 = 3.0;

pub fn cells() -> Vec<Cell> {
    vec![
        Cell::shared("sync", BROKERS, 1, pipelined),
        Cell::shared("sync-64-producers", BROKERS, 1, producers),
    ]
}

/// Returns the configs of a topic whose records are synced before they are acknowledged.
pub fn topic_configs(bench: &Bench<'_>) -> &'static [(&'static str, &'static str)] {
    match bench.implementation {
        Implementation::Ottla | Implementation::Baseline => &[("acks.durability", "fsync")],
        _ => &[("flush.messages", "1")],
    }
}

fn load(bench: &Bench<'_>, connections: usize, in_flight: usize) -> Load {
    Load {
        topic_configs: topic_configs(bench),
        connections,
        in_flight,
        requests: usize::MAX,
        duration_max: bench.options.seconds(SECONDS),
        ..Load::new(Size::OneRecord, 1, Codec::None, bench.options)
    }
}

fn pipelined(bench: &Bench<'_>, cluster: &mut Cluster) -> Result<()> {
    let load = load(bench, 16, 8);
    let runs = settle(bench.options, |_| load.run(cluster), |run| 1.0 / run.requests_per_second())?;
    bench.note_as("appends with sync per ack", "1/s", Target::None, most(&runs, Run::requests_per_second));
    bench.note("p99", "ms", Target::None, least(&runs, Run::p99_ms));
    Ok(())
}

/// Each producer has the Java client's default of five requests in flight.
fn producers(bench: &Bench<'_>, cluster: &mut Cluster) -> Result<()> {
    let synced = load(bench, 64, 5);
    let figures = Figures { rate: Target::AtLeastOfKafka(5.0), ..Figures::of_cell(Target::None) };
    let with = most(&throughput::produce(bench, cluster, &synced, figures)?, Run::requests_per_second);
    let unsynced = Load { topic_configs: &[], ..synced };
    let runs = settle(bench.options, |_| unsynced.run(cluster), Run::cpu_us_per_request)?;
    let without = most(&runs, Run::requests_per_second);
    bench.note("rate without fsync", "req/s", Target::None, without);
    bench.note("rate with by without", "ratio", Target::AtLeast(0.7), with / without);
    Ok(())
}
