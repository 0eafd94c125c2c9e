//! Compares Ottla's client, librdkafka and the Java client, each in its own process, against one Ottla node.
//!
//! Each runs the same loop (`client/load.rs`, `clients/librdkafka`, `clients/java`): it sends the same payloads to the
//! same partitions, checks every acknowledgement, and reads every consumed value. The configs are the same, under each
//! client's names, and are set wherever defaults differ. Apache's performance tools are unsuitable for the Java client:
//! they run once, in a JVM that is still compiling, choose no partitions and read no values.
//!
//! A process reports the wall-clock time and its own CPU time (from /proc) for each round, so start-up is excluded. The
//! Java client runs in one process, whose first rounds warm up its JVM. The others take turns in two processes of three
//! rounds. Each client's best round is used.
//! Resident memory is the peak of the whole process. librdkafka is called through the `rdkafka` crate.

mod load;
mod workload;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use ottla_e2e::{artifacts, process};

pub use self::load::{COMMAND, run as load};
use self::workload::{LATENCY_WARM_UP, Mode};
use crate::Options;
use crate::bench::Bench;
use crate::cell::Cell;
use crate::cluster::Cluster;
use crate::java_load::JavaLoad;
use crate::repeat::settle;
use crate::report::{Target, Value};
use crate::subject::{Implementation, Subject};

const ROUNDS: usize = 3;
/// `buffer.memory` of every producer.
const BUFFER_BYTES: usize = 32 << 20;
/// The memory that Ottla's client may use in addition to `buffer.memory`.
const MEMORY_BESIDE_MIB: f64 = 16.0;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Client {
    Ottla,
    Librdkafka,
    Java,
}

impl Client {
    const ALL: [Self; 3] = [Self::Ottla, Self::Librdkafka, Self::Java];
    /// The columns of the report, in the same order.
    const COLUMNS: [&str; 3] = ["ottla", "librdkafka", "java"];
}

/// A mode, how large records are, and where they go.
#[derive(Clone, Copy, Debug)]
struct Case {
    mode: Mode,
    record_bytes: usize,
    codec: &'static str,
    partitions: i32,
}

impl Case {
    fn all() -> Vec<Self> {
        let mut cells = Vec::new();
        for mode in [Mode::Produce, Mode::Consume] {
            let case = |(record_bytes, codec)| Self { mode, record_bytes, codec, partitions: 6 };
            cells.extend([(100, "lz4"), (1024, "none")].map(case));
        }
        cells.push(Self { mode: Mode::Latency, record_bytes: 100, codec: "none", partitions: 1 });
        cells
    }

    fn name(&self) -> String {
        let Self { mode, record_bytes, codec, partitions } = self;
        match mode {
            Mode::Latency => "client-latency".to_owned(),
            _ => format!("client-{}-{record_bytes}b-{codec}-{partitions}p", mode.name()),
        }
    }

    /// Records of a round.
    fn records(&self, options: &Options) -> usize {
        let sent = if self.record_bytes == 100 { 1_200_000 } else { 300_000 };
        match self.mode {
            Mode::Latency => LATENCY_WARM_UP + options.amount(5_000),
            Mode::Produce => options.amount(sent),
            // Reading is cheap, and CPU time is counted in steps of 10 ms.
            Mode::Consume => options.amount(2 * sent),
        }
    }

    fn settings(&self, client: Client) -> Vec<String> {
        let linger = if self.mode == Mode::Latency { "linger.ms=0" } else { "linger.ms=5" };
        let compression = format!("compression.type={}", self.codec);
        let produce = ["acks=all", "enable.idempotence=true", "batch.size=16384", linger, &compression];
        let consume = ["enable.auto.commit=false", "check.crcs=true", "isolation.level=read_uncommitted"];
        let mut settings: Vec<String> = match self.mode {
            Mode::Produce => produce.map(str::to_owned).to_vec(),
            Mode::Consume => consume.map(str::to_owned).to_vec(),
            Mode::Latency => produce.into_iter().chain(consume).map(str::to_owned).collect(),
        };
        if self.mode != Mode::Consume {
            settings.extend(match client {
                Client::Librdkafka => vec![
                    format!("queue.buffering.max.kbytes={}", BUFFER_BYTES >> 10),
                    "queue.buffering.max.messages=1000000".to_owned(),
                ],
                _ => vec![format!("buffer.memory={BUFFER_BYTES}")],
            });
        }
        settings
    }
}

pub fn cells() -> Vec<Cell> {
    let cell = |case: Case| {
        let measure = move |bench: &Bench<'_>, cluster: &mut Cluster| measure(case, bench, cluster);
        // The Java producer's warm-up writes to one topic.
        Cell { disk_mib: 12 << 10, ..Cell::shared(&case.name(), &[Implementation::Ottla], 1, measure) }
    };
    Case::all().into_iter().map(cell).collect()
}

fn measure(cell: Case, bench: &Bench<'_>, cluster: &mut Cluster) -> Result<()> {
    static PROGRAMS: OnceLock<Result<Programs>> = OnceLock::new();
    let programs = PROGRAMS.get_or_init(Programs::build).as_ref().map_err(|error| anyhow!("{error:#}"))?;
    let (name, options) = (cell.name(), bench.options);
    let mut best = Client::ALL.map(|_| Outcome::default());
    let filled = match cell.mode {
        Mode::Consume => {
            let topic = cluster.create(cell.partitions, &[])?;
            let fill = Case { mode: Mode::Produce, ..cell };
            // Twice what a round reads: at the end of the log the last fetch of a round would wait, and delay the next.
            let command = programs.command(
                Client::Ottla,
                fill,
                &cluster.nodes[0],
                &topic.name,
                cell.records(options),
            )?;
            run_native(command, Client::Ottla, fill, 2)?;
            Some(topic)
        }
        _ => None,
    };
    let turns = [Client::Ottla, Client::Librdkafka].repeat(options.runs.max(1));
    for client in turns.into_iter().chain([Client::Java]) {
        let own = match filled {
            Some(_) => None,
            None => Some(cluster.create(cell.partitions, &[])?),
        };
        let topic = own.as_ref().or(filled.as_ref()).context("a topic")?;
        let command =
            programs.command(client, cell, &cluster.nodes[0], &topic.name, cell.records(options))?;
        let outcome = match client {
            Client::Java => run_java(bench, command, cell)?,
            _ => run_native(command, client, cell, if cell.mode == Mode::Latency { 1 } else { ROUNDS })?,
        };
        eprintln!("  {name} {client:?}: {}", outcome.summary());
        best[client as usize].take_best(outcome);
        if let Some(topic) = own {
            cluster.delete(&topic)?;
        }
    }
    if let Some(topic) = filled {
        cluster.delete(&topic)?;
    }
    let records = cell.records(options) as f64;
    let note = |figure: &str, unit, target, of: &dyn Fn(&Outcome) -> f64| {
        for ((column, client), outcome) in Client::COLUMNS.into_iter().zip(Client::ALL).zip(&best) {
            let compiler_share = if client == Client::Java { bench.compiler_share.get() } else { 0.0 };
            let value = Value { compiler_share, ..of(outcome).into() };
            bench.report.borrow_mut().note(column, &bench.name(figure), unit, target, value);
        }
    };
    match cell.mode {
        Mode::Latency => {
            note("p50", "us", Target::None, &|outcome| outcome.latencies[0]);
            note("p99", "us", Target::OfLibrdkafka(1.0), &|outcome| outcome.latencies[1]);
            note("max", "us", Target::None, &|outcome| outcome.latencies[2]);
        }
        mode => {
            note("rate", "k rec/s", Target::AtLeastOfBetterClient(1.5), &|outcome| {
                records / outcome.wall / 1e3
            });
            note("cpu", "ns/rec", Target::OfBetterClient(0.6), &|outcome| outcome.cpu * 1e9 / records);
            let bound = match mode {
                Mode::Produce => Target::Value((BUFFER_BYTES >> 20) as f64 + MEMORY_BESIDE_MIB),
                _ => Target::None,
            };
            note("memory", "MiB", bound, &|outcome| outcome.peak_mib);
        }
    }
    Ok(())
}

/// What a process said.
#[derive(Clone, Debug)]
struct Outcome {
    wall: f64,
    cpu: f64,
    /// p50, p99 and the longest, in microseconds.
    latencies: [f64; 3],
    peak_mib: f64,
}

impl Default for Outcome {
    fn default() -> Self {
        Self { wall: f64::MAX, cpu: f64::MAX, latencies: [f64::MAX; 3], peak_mib: 0.0 }
    }
}

impl Outcome {
    fn parse(text: &str) -> Option<Self> {
        let mut outcome = Self::default();
        for line in text.lines() {
            let (what, numbers) = line.split_once(' ')?;
            let numbers: Vec<f64> = numbers.split(' ').map(|n| n.parse().ok()).collect::<Option<_>>()?;
            let mut said = Self::default();
            match (what, &numbers[..]) {
                ("round", [wall, cpu]) => (said.wall, said.cpu) = (*wall, *cpu),
                ("latency", [p50, p99, max]) => said.latencies = [*p50, *p99, *max],
                ("peak", [kib]) => said.peak_mib = kib / 1024.0,
                _ => return None,
            }
            outcome.take_best(said);
        }
        Some(outcome)
    }

    fn summary(&self) -> String {
        match self.latencies[1] {
            f64::MAX => format!("{:.3} s, CPU {:.2} s, {:.1} MiB", self.wall, self.cpu, self.peak_mib),
            p99 => format!("p99 {p99:.0} us, {:.1} MiB", self.peak_mib),
        }
    }

    /// The best of each figure; of the memory the most.
    fn take_best(&mut self, other: Self) {
        self.wall = self.wall.min(other.wall);
        self.cpu = self.cpu.min(other.cpu);
        for (mine, others) in self.latencies.iter_mut().zip(other.latencies) {
            *mine = mine.min(others);
        }
        self.peak_mib = self.peak_mib.max(other.peak_mib);
    }
}

/// The foreign loads, built.
struct Programs {
    librdkafka: PathBuf,
    java_classes: PathBuf,
    jars: String,
}

impl Programs {
    /// librdkafka takes minutes the first time.
    fn build() -> Result<Self> {
        let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("clients");
        let target = artifacts::target_dir().join("bench");
        let mut cargo = Command::new("cargo");
        cargo.current_dir(sources.join("librdkafka"));
        cargo.args(["build", "--release", "--locked", "--quiet", "--target-dir"]).arg(&target);
        built(cargo)?;
        let jars = artifacts::jars("broker")?;
        let java_classes = target.join("java");
        let mut javac = Command::new("javac");
        javac.args(["-nowarn", "-cp", &jars, "-d"]).arg(&java_classes);
        javac.arg(sources.join("java/ClientLoad.java"));
        built(javac)?;
        Ok(Self { librdkafka: target.join("release/ottla-bench-librdkafka"), java_classes, jars })
    }

    /// Returns a client's command, up to the size of its records.
    fn command(
        &self,
        client: Client,
        cell: Case,
        node: &Subject,
        topic: &str,
        records: usize,
    ) -> Result<Command> {
        let mut command = match client {
            Client::Ottla => {
                let mut ottla = process::bound(&std::env::current_exe()?.display().to_string());
                ottla.arg(COMMAND);
                ottla
            }
            Client::Librdkafka => process::bound(&self.librdkafka.display().to_string()),
            Client::Java => {
                let mut java = process::bound("java");
                // The heap is what Apache's scripts give to the performance tools.
                java.args(["-Xmx512m", "-Xms512m", "-XX:+UseG1GC"]);
                java.arg(format!("-Dlog4j2.configurationFile={}", ottla_e2e::tools::log4j_file()?.display()));
                java.args(["-cp", &format!("{}:{}", self.java_classes.display(), self.jars), "ClientLoad"]);
                java
            }
        };
        command.args([cell.mode.name(), &node.address.to_string(), topic, &cell.partitions.to_string()]);
        command.args([records, cell.record_bytes].map(|number| number.to_string()));
        Ok(command)
    }
}

fn run_native(mut command: Command, client: Client, cell: Case, rounds: usize) -> Result<Outcome> {
    command.arg(rounds.to_string()).args(cell.settings(client));
    let output = process::output(command, Duration::from_secs(180))?;
    let text = String::from_utf8_lossy(&output.stdout);
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{client:?} ended with {}: {text}{errors}", output.status);
    let outcome = Outcome::parse(&text).filter(|outcome| outcome.peak_mib > 0.0);
    outcome.with_context(|| format!("parse the output of {client:?}: {text}{errors}"))
}

fn run_java(bench: &Bench<'_>, mut command: Command, cell: Case) -> Result<Outcome> {
    command.args(cell.settings(Client::Java));
    let parse =
        |text: String| Outcome::parse(&text).with_context(|| format!("parse the Java client's {text:?}"));
    let mut java = JavaLoad::start(command, bench.home)?;
    // The JVM is running after the first round.
    java.round()?;
    let cost = |round: &Outcome| if cell.mode == Mode::Latency { round.latencies[1] } else { round.cpu };
    let rounds = settle(bench, |_| parse(java.round()?), cost)?;
    let mut best = parse(java.finish()?.join("\n"))?;
    rounds.into_iter().for_each(|round| best.take_best(round));
    Ok(best)
}

fn built(mut compiler: Command) -> Result<()> {
    let status = compiler.status().with_context(|| format!("run {:?}", compiler.get_program()))?;
    ensure!(status.success(), "{compiler:?} ended with {status}");
    Ok(())
}
