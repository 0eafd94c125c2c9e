//! Single-record requests to one partition, with a sync before each acknowledgement.

use anyhow::Result;
use ottla_record::Codec;

use crate::bench::Bench;
use crate::cell::{BROKERS, Cell};
use crate::cluster::Cluster;
use crate::load::Run;
use crate::payload::Size;
use crate::produce::Load;
use crate::repeat::{most, settle};
use crate::report::Target;
use crate::subject::Implementation;
use crate::throughput::{self, Figures};

const SECONDS: f64 = 3.0;

pub fn cell() -> Cell {
    Cell::shared("sync-64-producers", BROKERS, 1, measure)
}

/// Returns the configs of a topic whose records are synced before they are acknowledged.
pub fn topic_configs(bench: &Bench<'_>) -> &'static [(&'static str, &'static str)] {
    match bench.implementation {
        Implementation::Ottla | Implementation::Baseline => &[("acks.durability", "fsync")],
        _ => &[("flush.messages", "1")],
    }
}

/// Each producer has the Java client's default of five requests in flight.
fn measure(bench: &Bench<'_>, cluster: &mut Cluster) -> Result<()> {
    let synced = Load {
        topic_configs: topic_configs(bench),
        connections: 64,
        in_flight: 5,
        requests: usize::MAX,
        duration_max: bench.options.seconds(SECONDS),
        ..Load::new(Size::OneRecord, 1, Codec::None, bench.options)
    };
    let figures = Figures { rate: Target::AtLeastOfKafka(5.0), ..Figures::of_cell(Target::None) };
    let with = most(&throughput::produce(bench, cluster, &synced, figures)?, Run::requests_per_second);
    let unsynced = Load { topic_configs: &[], ..synced };
    let runs = settle(bench, |_| unsynced.run(cluster), Run::cpu_us_per_request)?;
    let without = most(&runs, Run::requests_per_second);
    bench.note("rate without fsync", "req/s", Target::None, without);
    bench.note("rate with by without", "ratio", Target::AtLeast(0.7), with / without);
    Ok(())
}
