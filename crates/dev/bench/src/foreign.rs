//! The cross-check: Apache's own producer performance tool against the same node.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use ottla_e2e::{artifacts, process};

use crate::bench::Bench;
use crate::cell::{BROKERS, Cell};
use crate::cluster::Cluster;
use crate::repeat::{least, most, settle};
use crate::report::Target;

struct Foreign {
    mb_per_second: f64,
    average_ms: f64,
    /// The node's CPU time per record, in microseconds.
    cpu_us: f64,
}

pub fn cell() -> Cell {
    Cell::shared("foreign", BROKERS, 1, measure)
}

fn measure(bench: &Bench<'_>, cluster: &mut Cluster) -> Result<()> {
    let runs = settle(bench, |_| run(cluster, bench.options.amount(4_000_000)), |run| run.cpu_us)?;
    bench.note_as("producer-perf-test cpu per record", "us", Target::None, least(&runs, |run| run.cpu_us));
    bench.note_as("producer-perf-test rate", "MB/s", Target::None, most(&runs, |run| run.mb_per_second));
    bench.note_as("producer-perf-test latency", "ms avg", Target::None, least(&runs, |run| run.average_ms));
    Ok(())
}

/// Produces records of 100 bytes at full speed, with the Java producer's default configs.
fn run(cluster: &mut Cluster, records: usize) -> Result<Foreign> {
    let topic = cluster.create(1, &[])?;
    let mut java = process::bound("java");
    java.args(["-Xmx512m", "-cp", &artifacts::jars("tools")?]);
    java.arg("org.apache.kafka.tools.ProducerPerformance");
    java.args(["--topic", &topic.name, "--record-size", "100", "--throughput", "-1"]);
    java.args(["--num-records", &records.to_string()]);
    java.args(["--bootstrap-server", &cluster.nodes[0].address.to_string()]);
    let before = cluster.cpu()?;
    let output = process::output(java, Duration::from_secs(180))?;
    let cpu = cluster.cpu()?.saturating_sub(before);
    let text = String::from_utf8_lossy(&output.stdout);
    ensure!(output.status.success(), "{text}{}", String::from_utf8_lossy(&output.stderr));
    cluster.delete(&topic)?;
    // 4000000 records sent, 812345.6 records/sec (77.47 MB/sec), 3.51 ms avg latency, …
    let last = text.lines().last().context("the tool printed no result")?;
    let number_before =
        |mark: &str| -> Option<f64> { last.split(mark).next()?.rsplit([' ', '(']).next()?.parse().ok() };
    Ok(Foreign {
        mb_per_second: number_before(" MB/sec").with_context(|| format!("no rate in {last}"))?,
        average_ms: number_before(" ms avg").with_context(|| format!("no latency in {last}"))?,
        cpu_us: cpu.as_secs_f64() * 1e6 / records as f64,
    })
}
