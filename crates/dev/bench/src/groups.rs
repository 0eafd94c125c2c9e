//! Consumer groups (KIP-848) and share groups (KIP-932) on one node, with default configs.
//!
//! Each cell has its own node, because it leaves topics and groups behind.

mod consumer;
mod offline_topics;
mod share;

use std::net::SocketAddr;

use anyhow::Result;
use ottla_protocol::api::find_coordinator::FindCoordinatorRequest;

use crate::bench::Bench;
use crate::cell::{BROKERS, Cell, KAFKA_AND_OTTLA};
use crate::cluster::Cluster;
use crate::connection::retry;
use crate::launch;
use crate::repeat::{least, settle};
use crate::report::Target;
use crate::subject::free_ports;

const MEMBERS: usize = 1000;
const TOPICS: usize = 10;
const PARTITIONS_PER_TOPIC: usize = 1000;

pub fn cells() -> Vec<Cell> {
    vec![
        Cell::alone("groups-share", BROKERS, share_group),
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
    let runs = settle(options, |n| queue.consume(&cluster.nodes[0], n, options), |run| run.cpu_us)?;
    let wall_us = least(&runs, |run| run.wall_us);
    bench.note("cpu", "us/rec", Target::OfKafka(0.25), least(&runs, |run| run.cpu_us));
    bench.note("time", "us/rec", Target::OfKafka(0.5), wall_us);
    bench.note("rate", "rec/s", Target::None, 1e6 / wall_us);
    Ok(())
}

fn consumer_group(bench: &Bench<'_>) -> Result<()> {
    let (options, ports) = (bench.options, free_ports()?);
    let cluster = start(bench, ports)?;
    let topics = offline_topics::create(ports, TOPICS, options.amount(PARTITIONS_PER_TOPIC) as i32)?;
    let measure =
        |n| consumer::measure(&cluster.nodes[0], &format!("run-{n}"), &topics, options.amount(MEMBERS));
    let runs = settle(options, measure, |run| run.start.cpu_ms + run.join.cpu_ms)?;
    bench.note("start cpu", "ms", Target::OfKafka(0.25), least(&runs, |run| run.start.cpu_ms));
    bench.note("start heartbeats", "", Target::None, least(&runs, |run| run.start.heartbeats));
    bench.note("join cpu", "ms", Target::OfKafka(0.25), least(&runs, |run| run.join.cpu_ms));
    bench.note("join heartbeats", "", Target::None, least(&runs, |run| run.join.heartbeats));
    bench.note("stable heartbeat cpu", "us", Target::None, least(&runs, |run| run.stable_us));
    Ok(())
}
