//! Three nodes tier to an S3 server under load from librdkafka, through kills, outages of the store and the loss of a
//! replica. Afterwards a new consumer reads every acknowledged record, most of them from the store.
//!
//! The nodes share the tests' loopback interface, on which the server listens.

use std::fs;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Error, Result, ensure};
use ottla_e2e::artifacts::sorted;
use ottla_e2e::cluster::eventually_within;
use ottla_e2e::disk::Disk;
use ottla_e2e::load::{Load, Login};
use ottla_e2e::node::{Implementation, Node, Place, Roles, free_ports};
use ottla_e2e::object_store::{Api, ObjectStore, SECRET};
use ottla_e2e::wire::{Body, Header, request};
use ottla_store::{Store, StoreConfig};

use crate::Named;

pub const TESTS: &[Named] = &[("three_nodes_on_s3", three_nodes_on_s3)];

const TIMEOUT: Duration = Duration::from_secs(90);
const CONFIGS: &str = "remote.log.storage.system.enable=true
remote.log.manager.task.interval.ms=200
rlmm.config.remote.log.metadata.topic.num.partitions=3
log.retention.check.interval.ms=500
log.segment.delete.delay.ms=0
broker.session.timeout.ms=3000
broker.heartbeat.interval.ms=500
replica.lag.time.max.ms=4000
min.insync.replicas=2
offsets.topic.num.partitions=3";
/// A segment has room for the producer's whole queue, which becomes one batch after a failover.
const TOPIC: [(&str, &str); 3] =
    [("remote.storage.enable", "true"), ("local.retention.bytes", "1"), ("internal.segment.bytes", "50000")];

fn three_nodes_on_s3() -> Result<()> {
    let mut server = ObjectStore::start(Api::S3)?;
    let (properties, ports) = (server.properties("tier"), free_ports::<6>()?);
    let voters: Vec<_> = (0..3).map(|at| format!("{}@{}", at + 1, ports[3 + at])).collect();
    let extra = format!("{properties}\n{CONFIGS}\ncontroller.quorum.voters={}", voters.join(","));
    let mut nodes = Vec::new();
    for at in 0..3 {
        let (id, broker, controller) = (at as i32 + 1, ports[at], ports[3 + at]);
        let place =
            Place { id, roles: Roles::Combined, broker, controller, namespace: None, disk: Disk::Plain };
        let mut node = Node::create(Implementation::Ottla, place, &extra)?;
        node.format(&[])?;
        node.spawn_as(Implementation::Ottla)?;
        nodes.push(node);
    }
    let outcome = run(&mut nodes, &mut server, &properties);
    nodes.iter().fold(outcome, |outcome, node| node.explained(outcome))
}

fn run(nodes: &mut [Node], server: &mut ObjectStore, properties: &str) -> Result<()> {
    let deadline = Instant::now() + TIMEOUT;
    for node in &mut *nodes {
        eventually_within(TIMEOUT, || node.ready(deadline)?.then_some(()).context("the node is starting"))?;
    }
    eventually_within(TIMEOUT, || {
        let error = nodes[0].connect(TIMEOUT)?.send_create_topic("t", 3, 3, &TOPIC)?;
        ensure!(error == 0, "create the topic: error {error}");
        Ok(())
    })?;
    let bootstrap = nodes.iter().map(Node::bootstrap).collect::<Vec<_>>().join(",");
    let mut load = Load::over(&bootstrap, Login::default(), nodes[0].home(), &[Implementation::Ottla], "t")?;
    for round in 0..9 {
        load.await_progress(500 + round * 211 % 400)?;
        let node = &mut nodes[round % 3];
        node.kill()?;
        match round {
            2 => server.pause()?,
            4 => server.stop()?,
            // The replica starts again from the tier.
            6 => fs::remove_dir_all(node.log_of("t-0"))?,
            _ => {}
        }
        load.await_progress(1_500)?;
        match round {
            2 => server.resume()?,
            4 => server.restart()?,
            _ => {}
        }
        node.launch().with_context(|| format!("restart in round {round}"))?;
        eventually_within(TIMEOUT, || {
            let partitions = node.connect(TIMEOUT)?.metadata()?.partitions;
            ensure!(
                partitions.values().all(|it| it.isr.len() == 3),
                "round {round}: replicas are out of sync"
            );
            Ok(())
        })?;
    }
    load.while_paused(|| {
        eventually_within(TIMEOUT, || nodes.iter().try_for_each(check_only_active_segments))
    })??;
    let (audit, store) = (load.finish()?, Bucket::open(properties)?);
    eprintln!("e2e: {audit}; {} objects", store.count()?);
    ensure!(store.count()? >= 30, "hardly anything was tiered");
    ensure!(nodes[0].logged().contains("starting the replica after the tiered records"));
    ensure!(nodes.iter().all(|node| !node.logged().contains(SECRET)), "a log has the secret key");

    let delete = request(20, 1, 9, Header::Plain, Body::new().i32(1).string("t").i32(30_000));
    let response = nodes[1].connect(TIMEOUT)?.query(&delete)?;
    ensure!(response.ends_with(&[0, 0]), "delete the topic: {response:?}");
    nodes[1].kill()?;
    eventually_within(TIMEOUT, || {
        let count = store.count()?;
        ensure!(count == 0, "{count} objects of the deleted topic remain");
        Ok(())
    })
}

fn check_only_active_segments(node: &Node) -> Result<()> {
    for partition in ["t-0", "t-1", "t-2"] {
        let count = sorted(&node.log_of(partition), "log")?.len();
        ensure!(count <= 2, "node {} has {count} segments of {partition}", node.id());
    }
    Ok(())
}

/// A client of the store that some broker properties name.
pub struct Bucket(Arc<dyn Store>, tokio::runtime::Runtime);

impl Bucket {
    pub fn open(properties: &str) -> Result<Self> {
        let config = StoreConfig::from_properties(properties.lines().filter_map(|line| line.split_once('=')));
        let store = config
            .map_err(Error::msg)?
            .context("the properties name no store")?
            .open()
            .map_err(Error::msg)?;
        Ok(Self(store, tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?))
    }

    /// Returns the keys that start with `prefix`.
    pub fn keys(&self, prefix: &str) -> Result<Vec<String>> {
        Ok(self.1.block_on(self.0.list(prefix))?.into_iter().map(|(key, _)| key).collect())
    }

    /// Returns the number of the topic's objects.
    fn count(&self) -> Result<usize> {
        Ok(self.keys("tier/t-")?.len())
    }
}
