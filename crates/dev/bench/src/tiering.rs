//! Tiered storage on one node: what copying segments costs a producer, and how fast a consumer reads from the store.
//! Only Ottla is measured, because Apache Kafka ships without a storage plug-in.

use std::fs;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use ottla_protocol::api::list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use ottla_record::{Batches, Codec};

use crate::bench::Bench;
use crate::cell::{Cell, OTTLA};
use crate::cluster::{Cluster, TOPIC_TIMEOUT};
use crate::connection::{Connection, Topic, fetch_request};
use crate::load::Run;
use crate::payload::Size;
use crate::produce::Load;
use crate::repeat::{least, most};
use crate::report::Target;
use crate::store::Store;
use crate::{launch, wait};

const SEGMENT_MIB: usize = 64;
/// The producer's batches of 16 KiB per second.
const RATE: f64 = 4000.0;
const SECONDS: f64 = 16.0;
const READ_DELAY: Duration = Duration::from_millis(50);
/// The consumer's `max.partition.fetch.bytes`, as in the Java client.
const FETCH_BYTES: i32 = 1 << 20;
/// The timestamps with which ListOffsets returns the first local offset and the last tiered one.
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
const CONFIGS: &str = "remote.log.storage.system.enable=true\n\
                       remote.log.manager.task.interval.ms=500\n\
                       rlmm.config.remote.log.metadata.topic.num.partitions=1\n\
                       log.retention.check.interval.ms=500\n";

pub fn cells() -> Vec<Cell> {
    vec![Cell::alone("tier-produce", OTTLA, produce), Cell::alone("tier-fetch-50ms", OTTLA, fetch)]
}

fn start(bench: &Bench<'_>, store: &Store) -> Result<Cluster> {
    let segment_bytes = bench.options.amount(SEGMENT_MIB) << 20;
    let configs = format!("{}{CONFIGS}log.segment.bytes={segment_bytes}\n", store.configs);
    Cluster::of(vec![launch::single(bench, &configs)?])
}

/// Produces at a fixed rate to an ordinary and a tiered topic in turn.
fn produce(bench: &Bench<'_>) -> Result<()> {
    let store = Store::start(bench, Duration::ZERO)?;
    let mut cluster = start(bench, &store)?;
    let load =
        Load::new(Size::Usual, 1, Codec::None, bench.options).paced(RATE, bench.options.seconds(SECONDS));
    let (mut ordinary, mut tiered) = (Vec::new(), Vec::new());
    for _ in 0..bench.options.runs.max(1) {
        ordinary.push(load.run(&mut cluster)?);
        let topic = cluster.create(1, &[("remote.storage.enable", "true")])?;
        let before = cluster.cpu()?;
        let run = load.append(&cluster, &topic)?;
        await_tiered(&cluster, &topic)?;
        tiered.push(Run { cpu: cluster.cpu()?.saturating_sub(before), ..run });
        cluster.delete(&topic)?;
    }
    let [cpu, cpu_without] = [&tiered, &ordinary].map(|runs| least(runs, Run::cpu_per_gib));
    bench.note("", "s/GiB", Target::None, cpu);
    bench.note("added by tiering", "s/GiB", Target::Value(0.5), cpu - cpu_without);
    let [p99, p99_without] = [&tiered, &ordinary].map(|runs| least(runs, Run::p99_ms));
    bench.note("p99", "ms", Target::None, p99);
    bench.note("p99 with by without", "ratio", Target::Value(1.1), p99 / p99_without);
    Ok(())
}

/// Reads one partition whose closed segments are only in the store. A restart before each run empties the cache.
fn fetch(bench: &Bench<'_>) -> Result<()> {
    let store = Store::start(bench, READ_DELAY)?;
    let mut cluster = start(bench, &store)?;
    let topic_configs = &[("remote.storage.enable", "true"), ("local.retention.bytes", "1")];
    let load = Load { topic_configs, ..Load::new(Size::Usual, 1, Codec::None, bench.options) };
    let (_, topic) = load.fill(&mut cluster)?;
    let (end, mut connection) = (await_tiered(&cluster, &topic)?, cluster.connect()?);
    wait::until("the local segments are deleted", TOPIC_TIMEOUT, || {
        Ok(offset(&mut connection, &topic, EARLIEST_LOCAL)? >= end)
    })?;
    let mut runs = Vec::new();
    for _ in 0..bench.options.runs.max(1) {
        cluster.nodes[0].stop()?;
        cluster.restart(0)?;
        await_tiered(&cluster, &topic)?;
        let (before, begun) = (cluster.cpu()?, Instant::now());
        let mib = read(&mut cluster.connect()?, &topic, end)? as f64 / f64::from(1 << 20);
        let (wall, cpu) = (begun.elapsed(), cluster.cpu()?.saturating_sub(before));
        runs.push((cpu.as_secs_f64() * 1024.0 / mib, mib / wall.as_secs_f64()));
    }
    bench.note("", "s/GiB", Target::None, least(&runs, |run| run.0));
    bench.note("rate", "MiB/s", Target::AtLeast(100.0), most(&runs, |run| run.1));
    Ok(())
}

/// Reads and checks the batches before `end` with one request in flight, and returns their bytes.
fn read(connection: &mut Connection, topic: &Topic, end: i64) -> Result<usize> {
    let (mut next, mut bytes, begun) = (0, 0, Instant::now());
    while next < end {
        ensure!(begun.elapsed() < TOPIC_TIMEOUT, "timed out reading offset {next} of {end} from the tier");
        let response = connection.call(&fetch_request(topic, 0, next, FETCH_BYTES), topic.fetch_version)?;
        let mut partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
        let partition = partitions.next().context("the response lacks the partition")?;
        ensure!(partition.error_code == 0, "fetch offset {next}: error {}", partition.error_code);
        for batch in Batches::new(partition.records.as_ref().and_then(|it| it.to_bytes()).unwrap_or_default())
        {
            let batch = batch?;
            batch.verify_crc()?;
            ensure!(
                batch.header.base_offset.0 == next,
                "offset {} instead of {next}",
                batch.header.base_offset
            );
            (next, bytes) = (batch.header.next_offset().0, bytes + batch.header.size_bytes());
        }
    }
    Ok(bytes)
}

/// Waits until all closed segments are in the store, and returns the base offset of the active one.
fn await_tiered(cluster: &Cluster, topic: &Topic) -> Result<i64> {
    let dir = cluster.nodes[0].home().join(format!("data/{}-0", topic.name));
    let base = |entry: fs::DirEntry| entry.file_name().to_str()?.strip_suffix(".log")?.parse::<i64>().ok();
    let active = fs::read_dir(dir)?.flatten().filter_map(base).max().filter(|base| *base > 0);
    let (active, mut connection) =
        (active.context("no segment is closed; raise --scale")?, cluster.connect()?);
    wait::until("the closed segments are in the store", TOPIC_TIMEOUT, || {
        Ok(offset(&mut connection, topic, LATEST_TIERED)? + 1 >= active)
    })?;
    Ok(active)
}

/// Returns an offset of the topic's partition, or -1 if it is unknown.
fn offset(connection: &mut Connection, topic: &Topic, timestamp: i64) -> Result<i64> {
    let partitions = vec![ListOffsetsPartition { timestamp, ..ListOffsetsPartition::default() }];
    let topics = vec![ListOffsetsTopic { name: topic.name.as_str().into(), partitions }];
    let response =
        connection.call(&ListOffsetsRequest { replica_id: -1, topics, ..Default::default() }, 9)?;
    Ok(response.topics.iter().flat_map(|topic| &topic.partitions).next().map_or(-1, |it| it.offset))
}
