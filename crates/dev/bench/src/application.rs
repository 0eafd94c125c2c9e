//! The load of a typical application: Apache's Java clients at their defaults, keyed records of 1 KiB at a fixed rate,
//! and consumer groups at the end of the log. A batch then holds about one record.
//!
//! All clients of a cell run in one JVM (`clients/java/ApplicationLoad.java`), which uses only the C1 compiler so that
//! it warms up quickly. The producers start when every member has its partitions, and a warm-up precedes the runs. The
//! cell fails unless every record is acknowledged and every group receives as many records.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use ottla_e2e::{artifacts, process};
use ottla_record::Codec;

use crate::bench::Bench;
use crate::cell::{BROKERS, Cell};
use crate::cluster::Cluster;
use crate::java_load::JavaLoad;
use crate::repeat::settle_with;
use crate::report::Target;
use crate::subject::Implementation;
use crate::warm_up::Jvms;
use crate::{first_record, launch, sync};

pub const VALUE_BYTES: usize = 1024;
const RUN_SECONDS: f64 = 10.0;
/// The clients have fallen behind their schedule if they reach less than this share of its rate.
const RATE_SHARE_MIN: f64 = 0.97;

/// The topic and the clients of a cell.
#[derive(Clone, Copy)]
pub struct Application {
    pub name: &'static str,
    /// Every partition has a replica on each node.
    pub nodes: usize,
    pub partitions: i32,
    pub codec: Codec,
    /// Records per second over all producers.
    pub rate: usize,
    pub producers: usize,
    pub groups: usize,
    /// The members of each group, which must divide the partitions evenly.
    pub members: i32,
    /// Whether records are synced before they are acknowledged.
    pub is_synced: bool,
}

pub const PLAIN: Application = Application {
    name: "java-100p",
    nodes: 1,
    partitions: 100,
    codec: Codec::None,
    rate: 10_000,
    producers: 4,
    groups: 1,
    members: 4,
    is_synced: false,
};
pub const FAN_OUT: Application = Application {
    name: "java-24p-lz4",
    nodes: 1,
    partitions: 24,
    codec: Codec::Lz4,
    rate: 5_000,
    producers: 2,
    groups: 4,
    members: 2,
    is_synced: false,
};
pub const REPLICATED: Application = Application {
    name: "java-48p",
    nodes: 3,
    partitions: 48,
    codec: Codec::None,
    rate: 2_000,
    producers: 2,
    groups: 1,
    members: 2,
    is_synced: false,
};
pub const SYNCED: Application = Application { name: "java-fsync-100p", is_synced: true, ..PLAIN };
pub const REPLICATED_SYNCED: Application =
    Application { name: "java-fsync-48p", is_synced: true, ..REPLICATED };

/// Returns the cell of [`PLAIN`] on a node with `fetch.coalesce.ms=5`.
pub fn coalesced() -> Cell {
    Cell::alone("java-coalesce-100p", &[Implementation::Ottla], |bench| {
        let mut cluster = Cluster::of(vec![launch::single(bench, "fetch.coalesce.ms=5\n")?])?;
        PLAIN.measure(bench, &mut cluster, Target::Value(0.09))
    })
}

impl Application {
    pub fn topic_configs(self, bench: &Bench<'_>) -> &'static [(&'static str, &'static str)] {
        if self.is_synced { sync::topic_configs(bench) } else { &[] }
    }

    pub fn cell(self) -> Cell {
        Cell::shared(self.name, BROKERS, self.nodes, move |bench, cluster| {
            self.measure(bench, cluster, Target::None)
        })
    }

    fn measure(self, bench: &Bench<'_>, cluster: &mut Cluster, of_fetches: Target) -> Result<()> {
        let topic = first_record::new_topic(cluster, self.partitions, self.topic_configs(bench))?;
        let mut clients = JavaLoad::start(self.command(bench, cluster, &topic.name)?, bench.home)?;
        let brokers = Jvms { load_pid: Some(clients.pid()) };
        // The first round warms up the clients.
        let mut last = Sample::take(&clients.round()?, cluster)?;
        let run = |_| {
            let start = std::mem::replace(&mut last, Sample::take(&clients.round()?, cluster)?);
            Run::between(&start, &last)
        };
        let runs = settle_with(bench, brokers, run, |run| run.cpu_us)?;
        clients.finish()?;
        let Some(run) = runs.iter().min_by(|a, b| a.cpu_us.total_cmp(&b.cpu_us)) else {
            bail!("no run was made")
        };
        let target = if self.is_synced {
            Target::None
        } else if bench.options.baseline.is_some() {
            Target::OfBaseline(0.7)
        } else {
            Target::OfKafka(0.22)
        };
        bench.note("", "us/rec", target, run.cpu_us);
        bench.note("rate", "rec/s", Target::None, run.rate);
        bench.note("fetch responses", "per record", of_fetches, run.fetches);
        let counts = run.rate >= RATE_SHARE_MIN * self.rate as f64 || bench.implementation.is_ottla();
        bench.note("consumer p50", "ms", Target::None, if counts { run.median_ms } else { f64::NAN });
        cluster.delete(&topic)
    }

    fn command(self, bench: &Bench<'_>, cluster: &Cluster, topic: &str) -> Result<Command> {
        let properties = [
            ("bootstrap", cluster.nodes[0].address.to_string()),
            ("topic", topic.to_owned()),
            ("codec", self.codec.to_string()),
            ("partitions", self.partitions.to_string()),
            ("value.bytes", VALUE_BYTES.to_string()),
            ("rate", self.rate.to_string()),
            ("producers", self.producers.to_string()),
            ("groups", self.groups.to_string()),
            ("members", self.members.to_string()),
            ("run.ms", bench.options.seconds(RUN_SECONDS).as_millis().to_string()),
        ];
        let mut java = process::java(&class_path()?);
        java.args(properties.map(|(name, value)| format!("-Dload.{name}={value}"))).arg("ApplicationLoad");
        Ok(java)
    }
}

/// Compiles the load if it has changed, and returns its class path.
fn class_path() -> Result<String> {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("clients/java/ApplicationLoad.java");
    let jars = artifacts::client_api_jars()?;
    let classes = artifacts::made("application-load", &[&source], |dir| {
        artifacts::run(Command::new("javac").args(["-cp", &jars, "-d"]).arg(dir).arg(&source))
    })?;
    Ok(format!("{}:{jars}", classes.display()))
}

/// The totals at the start or the end of a run.
struct Sample {
    at: Instant,
    acknowledged: u64,
    fetches: u64,
    /// From producer to consumer, since the previous sample.
    median_us: u64,
    cpu: Duration,
}

impl Sample {
    fn take(line: &str, cluster: &Cluster) -> Result<Self> {
        let numbers: Option<Vec<u64>> = line.split(' ').map(|word| word.parse().ok()).collect();
        let Some(&[acknowledged, fetches, median_us]) = numbers.as_deref() else {
            bail!("the Java clients printed {line:?}")
        };
        Ok(Self { at: Instant::now(), acknowledged, fetches, median_us, cpu: cluster.cpu()? })
    }
}

/// The figures between two samples.
#[derive(Debug, PartialEq)]
struct Run {
    /// Per record.
    cpu_us: f64,
    /// Records per second.
    rate: f64,
    /// Fetch responses per record.
    fetches: f64,
    median_ms: f64,
}

impl Run {
    fn between(start: &Sample, end: &Sample) -> Result<Self> {
        let records = (end.acknowledged - start.acknowledged) as f64;
        ensure!(records > 0.0, "no record was acknowledged during a run");
        Ok(Self {
            cpu_us: end.cpu.saturating_sub(start.cpu).as_secs_f64() * 1e6 / records,
            rate: records / (end.at - start.at).as_secs_f64(),
            fetches: (end.fetches - start.fetches) as f64 / records,
            median_ms: end.median_us as f64 / 1e3,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn run_has_the_differences_between_its_samples_and_needs_records() {
        let (begun, second) = (Instant::now(), Duration::from_secs(1));
        let [first, idle, last] =
            [(10, 900_000, 1), (20, 900_000, 1), (30, 1_000_000, 4)].map(|(at, acknowledged, cpu)| Sample {
                at: begun + second * at,
                acknowledged,
                fetches: acknowledged / 4,
                median_us: at.into(),
                cpu: second * cpu,
            });
        let expected = Run { cpu_us: 30.0, rate: 10_000.0, fetches: 0.25, median_ms: 0.03 };
        assert_eq!(Run::between(&idle, &last).unwrap(), expected);
        assert!(Run::between(&first, &idle).is_err());
    }
}
