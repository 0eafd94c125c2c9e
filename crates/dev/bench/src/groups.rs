//! Consumer groups (KIP-848) and share groups (KIP-932) on one node, with default configs.
//!
//! Each cell has its own node, because it leaves topics and groups behind.

mod consumer;
mod key_order;
mod offline_topics;
mod share;

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Result;
use ottla_protocol::api::find_coordinator::FindCoordinatorRequest;
use ottla_record::Codec;

use crate::bench::Bench;
use crate::cell::{BROKERS, Cell, KAFKA_AND_OTTLA, OTTLA};
use crate::cluster::Cluster;
use crate::connection::retry;
use crate::launch;
use crate::repeat::{least, most, settle};
use crate::report::Target;
use crate::subject::free_ports;

const MEMBERS: usize = 1000;
const TOPICS: usize = 10;
const PARTITIONS_PER_TOPIC: usize = 1000;

pub fn cells() -> Vec<Cell> {
    vec![
        Cell::alone("groups-share", BROKERS, share_group),
        Cell::alone("groups-order-rate", OTTLA, key_order_rate),
        Cell::alone("groups-order-zstd", OTTLA, key_order_cpu),
        Cell::alone("groups-consumer", KAFKA_AND_OTTLA, consumer_group),
    ]
}

/// Starts a node, and waits until it coordinates groups.
fn start(bench: &Bench<'_>, ports: [SocketAddr; 2]) -> Result<Cluster> {
    let cluster = Cluster::of(vec![launch::single_on(bench, ports, "", &[])?])?;
    let mut connection = cluster.connect()?;
    let find = FindCoordinatorRequest { key: "any".into(), ..Default::default() };
    retry("FindCoordinator", || Ok((connection.call_up_to(&find, 3)?.error_code, ())))?;
    Ok(cluster)
}

fn share_group(bench: &Bench<'_>) -> Result<()> {
    let (options, mut cluster) = (bench.options, start(bench, free_ports()?)?);
    let queue = share::Queue::fill(&mut cluster, options)?;
    let runs = settle(bench, |n| queue.consume(&cluster.nodes[0], n, options), |run| run.cpu_us)?;
    let wall_us = least(&runs, |run| run.wall_us);
    bench.note("cpu", "us/rec", Target::OfKafka(0.25), least(&runs, |run| run.cpu_us));
    bench.note("time", "us/rec", Target::OfKafka(0.5), wall_us);
    bench.note("rate", "rec/s", Target::None, 1e6 / wall_us);
    Ok(())
}

/// Compares 32 slow members with one.
fn key_order_rate(bench: &Bench<'_>) -> Result<()> {
    let (options, mut cluster) = (bench.options, start(bench, free_ports()?)?);
    let mut measure = |members, consumed| {
        let load = key_order::Load {
            members,
            work: Duration::from_millis(20),
            codec: Codec::None,
            value_bytes: 1024,
            batch_records: 15,
            produced: options.amount(20_000),
            consumed: options.amount(consumed),
        };
        settle(bench, |_| load.run(&mut cluster), |run| 1.0 / run.records_per_second)
    };
    let (one, many) = (measure(1, 500)?, measure(32, 20_000)?);
    let [one_rate, many_rate] = [&one, &many].map(|runs| most(runs, |run| run.records_per_second));
    bench.note("1 member", "rec/s", Target::None, one_rate);
    bench.note("32 members", "rec/s", Target::None, many_rate);
    bench.note("speed-up", "ratio", Target::AtLeast(20.0), many_rate / one_rate);
    bench.note("fetched by produced", "ratio", Target::Value(1.5), most(&many, |run| run.fetched_ratio));
    Ok(())
}

/// Compares compressed batches of 1 MB with those of 16 KB. A response has only a few of a large batch's records.
fn key_order_cpu(bench: &Bench<'_>) -> Result<()> {
    let (options, mut cluster) = (bench.options, start(bench, free_ports()?)?);
    let mut measure = |batch_records| {
        let records = options.amount(200_000);
        let load = key_order::Load {
            members: 32,
            work: Duration::ZERO,
            codec: Codec::Zstd,
            value_bytes: 100,
            batch_records,
            produced: records,
            consumed: records,
        };
        let runs = settle(bench, |_| load.run(&mut cluster), |run| run.cpu_us_per_record)?;
        anyhow::Ok(least(&runs, |run| run.cpu_us_per_record))
    };
    let (small, large) = (measure(150)?, measure(10_000)?);
    bench.note("16k cpu", "us/rec", Target::None, small);
    bench.note("1m cpu", "us/rec", Target::None, large);
    bench.note("1m by 16k", "ratio", Target::Value(3.0), large / small);
    Ok(())
}

fn consumer_group(bench: &Bench<'_>) -> Result<()> {
    let (options, ports) = (bench.options, free_ports()?);
    let cluster = start(bench, ports)?;
    let topics = offline_topics::create(ports, TOPICS, options.amount(PARTITIONS_PER_TOPIC) as i32)?;
    let measure =
        |n| consumer::measure(&cluster.nodes[0], &format!("run-{n}"), &topics, options.amount(MEMBERS));
    let runs = settle(bench, measure, |run| run.start.cpu_ms + run.join.cpu_ms)?;
    bench.note("start cpu", "ms", Target::OfKafka(0.25), least(&runs, |run| run.start.cpu_ms));
    bench.note("start heartbeats", "", Target::None, least(&runs, |run| run.start.heartbeats));
    bench.note("join cpu", "ms", Target::OfKafka(0.25), least(&runs, |run| run.join.cpu_ms));
    bench.note("join heartbeats", "", Target::None, least(&runs, |run| run.join.heartbeats));
    bench.note("stable heartbeat cpu", "us", Target::None, least(&runs, |run| run.stable_us));
    Ok(())
}
