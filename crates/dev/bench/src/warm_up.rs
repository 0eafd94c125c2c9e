//! Warms up new nodes, so that a JVM has compiled the produce, fetch and replication paths before the first cell.
//!
//! Every broker gets the same mixed load for the same time.

use std::time::Instant;

use anyhow::Result;
use ottla_record::Codec;

use crate::bench::Bench;
use crate::cluster::Cluster;
use crate::latency;
use crate::payload::Size;
use crate::produce::Load;

const SECONDS: f64 = 15.0;
/// The time for each further node, because their compilers share the cores.
const SECONDS_PER_FOLLOWER: f64 = 6.0;
/// The duration of each load in a round.
const LOAD_SECONDS: f64 = 1.0;

pub fn run(bench: &Bench<'_>, cluster: &mut Cluster) -> Result<()> {
    let duration_max = bench.options.seconds(LOAD_SECONDS);
    let load = |size| Load { duration_max, ..Load::new(size, 10, Codec::None, bench.options) };
    let (records, batches) = (load(Size::OneRecord), load(Size::Usual));
    let seconds = SECONDS + SECONDS_PER_FOLLOWER * (cluster.nodes.len() - 1) as f64;
    let end = Instant::now() + bench.options.seconds(seconds);
    while Instant::now() < end {
        latency::run(cluster, &records.paced(3000.0, duration_max))?;
        records.run(cluster)?;
        batches.run(cluster)?;
    }
    Ok(())
}
