//! The cost and the rate of copying a topic between two single nodes: with a mirror between two Ottla nodes, and with
//! MirrorMaker 2 between two Apache Kafka nodes.
//!
//! The CPU time is that of the destination, plus that of MirrorMaker. A copy is complete when the destination has as
//! many records as the source.
//!
//! The batches have no producer ids. The proxy that adds the delay has no congestion window, and shares the cores.

use std::fs;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use ottla_e2e::relay::Relay;
use ottla_e2e::{artifacts, process};
use ottla_record::Codec;

use crate::bench::Bench;
use crate::cell::{Cell, KAFKA_AND_OTTLA};
use crate::cluster::Cluster;
use crate::connection::{Connection, LATEST, Topic, list_offsets_request};
use crate::load::Run;
use crate::payload::Size;
use crate::produce::Load;
use crate::repeat::{least, once, settle};
use crate::report::Target;
use crate::subject::{Subject, free_ports};
use crate::warm_up::Jvms;
use crate::{launch, wait};

const PARTITIONS: i32 = 10;
const DESTINATION_ID: &str = "destinationClusterAAAA";
/// A partition keeps more than one run writes to it, so that a long warm-up does not fill the disk.
const RETENTION: &str =
    "log.segment.bytes=67108864\nlog.retention.bytes=134217728\nlog.retention.check.interval.ms=1000\n";
const ROUND_TRIP: Duration = Duration::from_millis(50);
const TIMEOUT: Duration = Duration::from_secs(600);
const GIB: f64 = (1u64 << 30) as f64;

pub fn cells() -> Vec<Cell> {
    let cell = |name, measure| Cell { disk_mib: 6 << 10, ..Cell::alone(name, KAFKA_AND_OTTLA, measure) };
    vec![cell("mirror-16k-10p", cost as fn(&Bench<'_>) -> Result<()>), cell("mirror-16k-10p-50ms", rate)]
}

/// Measures the copy while the source is being written, and the same load produced to the destination.
fn cost(bench: &Bench<'_>) -> Result<()> {
    let load = Load::new(Size::Usual, PARTITIONS, Codec::None, bench.options);
    let mut destination = start_destination(bench)?;
    let produced = least(&settle(bench, |_| load.run(&mut destination), Run::cpu_per_gib)?, Run::cpu_per_gib);
    let mut source = Cluster::of(vec![launch::single(bench, RETENTION)?])?;
    let topic = source.create(PARTITIONS, &[])?;
    let mut copier = Copier::start(bench, &source, &destination, &topic)?;
    let mut copy = |_| {
        let before = copier.cpu(&destination)?;
        let run = load.append(&source, &topic)?;
        copier.wait(&source, &destination, &topic)?;
        Ok(copier.cpu(&destination)?.saturating_sub(before).as_secs_f64() * GIB / run.bytes as f64)
    };
    // The first run also creates the copy.
    copy(0)?;
    let copied = least(&settle(bench, copy, |cost| *cost)?, |cost| *cost);
    bench.note("", "s/GiB", Target::OfKafka(0.2), copied);
    bench.note("by producing", "ratio", Target::Value(1.3), copied / produced);
    Ok(())
}

/// Measures how fast a copy catches up with a source that it reaches through a delay.
fn rate(bench: &Bench<'_>) -> Result<()> {
    let [address, controller] = free_ports()?;
    let relay = Relay::start(address, ROUND_TRIP)?;
    let advertised = format!(
        "advertised.listeners=PLAINTEXT://{},CONTROLLER://{controller}\n{RETENTION}",
        relay.address()
    );
    let mut source = Cluster::of(vec![launch::single_on(bench, [address, controller], &advertised, &[])?])?;
    let destination = start_destination(bench)?;
    let load = Load::new(Size::Usual, PARTITIONS, Codec::None, bench.options);
    let (run, topic) = load.fill(&mut source)?;
    let mut copier = Copier::start(bench, &source, &destination, &topic)?;
    // Each run leaves a backlog for the next one.
    Jvms::ALL.warm_up(bench.options, || {
        copier.wait(&source, &destination, &topic)?;
        load.append(&source, &topic)
    })?;
    let (duration, share) = once(bench, || copier.wait(&source, &destination, &topic))?;
    let mib = share * run.bytes as f64 / f64::from(1 << 20);
    bench.note("rate", "MiB/s", Target::AtLeast(100.0), mib / duration.as_secs_f64());
    Ok(())
}

fn start_destination(bench: &Bench<'_>) -> Result<Cluster> {
    Cluster::of(vec![launch::single_on(bench, free_ports()?, RETENTION, &["-t", DESTINATION_ID])?])
}

/// The process of MirrorMaker. Ottla needs none.
struct Copier(Option<Subject>);

impl Copier {
    /// Starts to copy a topic.
    fn start(bench: &Bench<'_>, source: &Cluster, destination: &Cluster, topic: &Topic) -> Result<Self> {
        let (from, to) = (source.nodes[0].address, destination.nodes[0].address);
        let file = destination.nodes[0].home().join("mirror.properties");
        let path = file.display().to_string();
        if bench.implementation.is_ottla() {
            fs::write(&file, format!("bootstrap.servers={from}\n")).context("write the mirror's configs")?;
            for arguments in
                [&["create", "bench", "--mirror-config", &path][..], &["start", "bench", &topic.name]]
            {
                let mut command = process::bound(&bench.ottla.display().to_string());
                command.arg("mirrors").args(arguments).args(["-b", &to.to_string()]);
                let output = process::output(command, TIMEOUT)?;
                ensure!(output.status.success(), "ottla mirrors {arguments:?}: {output:?}");
            }
            return Ok(Self(None));
        }
        let single = ["", "checkpoints.topic.", "heartbeats.topic.", "offset-syncs.topic."]
            .into_iter()
            .chain(["offset.storage.", "status.storage.", "config.storage."])
            .map(|prefix| format!("{prefix}replication.factor=1\n"));
        let configs = format!(
            "clusters=a,b\na.bootstrap.servers={from}\nb.bootstrap.servers={to}\na->b.enabled=true\na->b.topics={}\n\
             replication.policy.class=org.apache.kafka.connect.mirror.IdentityReplicationPolicy\n\
             emit.heartbeats.enabled=false\nsync.topic.acls.enabled=false\n{}",
            topic.name,
            single.collect::<String>()
        );
        fs::write(&file, configs).context("write MirrorMaker's configs")?;
        let jars = artifacts::mirror_maker_jars()?;
        let command = [
            &["java"],
            &launch::JVM[..],
            &["-cp", &jars, "org.apache.kafka.connect.mirror.MirrorMaker", &path],
        ];
        let command = command.concat().into_iter().map(str::to_owned).collect();
        let mut mirror_maker =
            Subject::new(bench.implementation, bench.home.join("mirror-maker"), to, command)?;
        mirror_maker.start()?;
        Ok(Self(Some(mirror_maker)))
    }

    fn cpu(&self, destination: &Cluster) -> Result<Duration> {
        Ok(destination.cpu()? + self.0.as_ref().map_or(Ok(Duration::ZERO), Subject::cpu)?)
    }

    /// Waits until the copy is complete. Returns for how long records arrived, and their share of all records.
    fn wait(&mut self, source: &Cluster, destination: &Cluster, topic: &Topic) -> Result<(Duration, f64)> {
        let (all, mut connection) = (records(&mut source.connect()?, topic)?, destination.connect()?);
        let (mut begun, before) = (Instant::now(), records(&mut connection, topic)?);
        wait::until("the copy is complete", TIMEOUT, || {
            self.0.as_mut().map_or(Ok(()), Subject::check_alive)?;
            let copied = records(&mut connection, topic)?;
            ensure!(copied <= all, "the copy has {copied} records, but the source has {all}");
            if copied == before && copied < all {
                begun = Instant::now();
            }
            Ok(copied == all)
        })?;
        Ok((begun.elapsed(), (all - before) as f64 / all as f64))
    }
}

/// Returns the sum of a topic's end offsets. A partition that does not exist yet counts as empty.
fn records(connection: &mut Connection, topic: &Topic) -> Result<i64> {
    let partitions: Vec<i32> = (0..topic.partitions).collect();
    let response = connection.call_up_to(&list_offsets_request(topic, &partitions, LATEST), 7)?;
    Ok(response.topics.iter().flat_map(|topic| &topic.partitions).map(|it| it.offset.max(0)).sum())
}
