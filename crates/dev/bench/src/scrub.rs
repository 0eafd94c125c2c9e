//! Measures what a scrub costs a producer, and what verification adds to a fetch of old records.

use anyhow::Result;
use ottla_model::ConfigResourceType;
use ottla_record::Codec;

use crate::bench::Bench;
use crate::cell::{Cell, OTTLA};
use crate::cluster::{Cluster, TOPIC_TIMEOUT};
use crate::load::Run;
use crate::payload::Size;
use crate::produce::Load;
use crate::repeat::least;
use crate::report::Target;
use crate::throughput::{self, Figures};
use crate::{launch, wait};

/// The producer's batches of 16 KiB per second.
const RATE: f64 = 1000.0;
const SECONDS: f64 = 8.0;

pub fn cells() -> Vec<Cell> {
    vec![Cell::alone("scrub-produce", OTTLA, produce), Cell::alone("scrub-old-reads", OTTLA, fetch)]
}

/// Produces at a fixed rate, in turn without and with a pass at the default rate.
fn produce(bench: &Bench<'_>) -> Result<()> {
    let mut cluster = Cluster::of(vec![launch::single(bench, "")?])?;
    let load = Load::new(Size::Usual, 1, Codec::None, bench.options);
    load.fill(&mut cluster)?;
    // A pass ends at the recovery point.
    cluster.nodes[0].stop()?;
    cluster.restart(0)?;
    let (load, node) = (load.paced(RATE, bench.options.seconds(SECONDS)), cluster.nodes[0].processes()?);
    let mut connection = cluster.connect()?;
    let mut set_interval =
        |ms| connection.set_configs(ConfigResourceType::Broker, "", &[("log.scrub.interval.ms", ms)]);
    let (mut without, mut with) = (Vec::new(), Vec::new());
    for _ in 0..bench.options.runs.max(1) {
        set_interval("-1")?;
        without.push(load.run(&mut cluster)?);
        let before = node.disk_read_bytes()?;
        set_interval("0")?;
        wait::until("the pass reads the disk", TOPIC_TIMEOUT, || Ok(node.disk_read_bytes()? > before))?;
        with.push(load.run(&mut cluster)?);
    }
    let [p99, p99_without] = [&with, &without].map(|runs| least(runs, Run::p99_ms));
    bench.note("p99", "ms", Target::None, p99);
    bench.note("p99 with by without", "ratio", Target::Value(1.1), p99 / p99_without);
    Ok(())
}

/// Reads from the page cache, on a node that verifies no batch and on one that verifies all.
fn fetch(bench: &Bench<'_>) -> Result<()> {
    for (prefix, age_ms) in [("unverified", -1), ("verified", 0)] {
        let node = launch::single(bench, &format!("log.fetch.verify.age.ms={age_ms}\n"))?;
        let load = Load::new(Size::Usual, 1, Codec::None, bench.options);
        let figures = Figures { prefix, cpu: Target::None, rate: Target::None, p99: Target::None };
        throughput::fetch(bench, &mut Cluster::of(vec![node])?, &load, figures)?;
    }
    Ok(())
}
