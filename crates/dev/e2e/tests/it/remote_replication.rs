//! Three nodes in three racks replicate through an S3 server that takes 300 ms for each request. Proxies count the
//! bytes on the connections between the brokers.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use ottla_e2e::batch::Batch;
use ottla_e2e::cluster::{batches, eventually_within};
use ottla_e2e::disk::Disk;
use ottla_e2e::node::Implementation::{self, Apache, Ottla};
use ottla_e2e::node::{Node, Place, Roles, free_ports};
use ottla_e2e::object_store::{Api, ObjectStore};
use ottla_e2e::relay::Relay;
use ottla_e2e::wire::{Body, Cursor, Header, framed, request};

use crate::Named;

pub const TESTS: &[Named] = &[("slow_s3", slow_s3), ("with_apache", with_apache)];

const TIMEOUT: Duration = Duration::from_secs(120);
const STORE_DELAY: Duration = Duration::from_millis(300);
/// Each leader gets 2.5 MiB/s.
const BATCH_BYTES: usize = 64 << 10;
const BATCHES_PER_SECOND: u32 = 40;
/// The lag time is shorter than a test's load, and leaves a download its whole timeout. The records have a fixed
/// timestamp, which must not expire.
const CONFIGS: &str = "broker.rack=zone-{id}
inter.broker.listener.name=INTERNAL
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT
replica.lag.time.max.ms=9000
log.retention.ms=-1
min.insync.replicas=2";

struct Zones {
    nodes: Vec<Node>,
    /// In front of each broker's listener for other brokers.
    links: Vec<Relay>,
    /// The partition that each broker leads.
    led: Vec<i32>,
    server: ObjectStore,
    _slow_server: Relay,
}

fn slow_s3() -> Result<()> {
    Zones::run([Ottla; 3], "", &[("remote.replication.enable", "true")], |zones| {
        let shares = zones.direct_shares(20)?;
        ensure!(
            shares.iter().all(|share| *share < 0.05),
            "the leaders sent {shares:?} of the bytes directly"
        );

        zones.server.pause()?;
        let shares = zones.direct_shares(8)?;
        ensure!(shares.iter().all(|share| *share > 0.95), "only {shares:?} were direct during the outage");
        zones.server.resume()?;
        eventually_within(TIMEOUT, || {
            let shares = zones.direct_shares(4)?;
            ensure!(shares.iter().all(|share| *share < 0.05), "{shares:?} are direct after the outage");
            Ok(())
        })?;
        ensure!(zones.nodes.iter().all(|node| !node.logged().contains("shrinking ISR")), "an ISR has shrunk");
        zones.await_identical()?;

        // The leader dies with uploads in flight, and with records that no follower has.
        let (address, partition) = (zones.nodes[0].address(), zones.led[0]);
        let producer = thread::spawn(move || produce(address, partition, 60));
        let acknowledged = batches(&zones.nodes[1].log_of(&format!("t-{partition}")))?.len();
        eventually_within(TIMEOUT, || {
            let count = batches(&zones.nodes[1].log_of(&format!("t-{partition}")))?.len();
            (count > acknowledged).then_some(()).context("the follower has no new record")
        })?;
        zones.nodes[0].kill()?;
        ensure!(producer.join().is_ok_and(|produced| produced.is_err()), "the producer outlived its leader");
        zones.nodes[0].launch()?;
        zones.await_identical()
    })
}

/// Apache Kafka is the leader of one partition and a follower of two. Its controller rejects the topic's config.
fn with_apache() -> Result<()> {
    Zones::run([Ottla, Ottla, Apache], "log.remote.replication.enable=true", &[], |zones| {
        let shares = zones.direct_shares(12)?;
        let is_half = |share: &f64| (0.5..0.55).contains(share);
        ensure!(shares[..2].iter().all(is_half) && shares[2] >= 1.0, "the leaders sent {shares:?} directly");
        zones.await_identical()
    })
}

impl Zones {
    /// Starts the nodes with the topic `t`, of which each leads one partition, and runs `test`.
    fn run(
        implementations: [Implementation; 3],
        extra: &str,
        topic: &[(&str, &str)],
        test: impl FnOnce(&mut Self) -> Result<()>,
    ) -> Result<()> {
        let (server, ports) = (ObjectStore::start(Api::S3)?, free_ports::<9>()?);
        let slow = Relay::start(server.address(), STORE_DELAY)?;
        let store =
            server.properties("zones").replace(&server.address().to_string(), &slow.address().to_string());
        let voters: Vec<_> = (0..3).map(|at| format!("{}@{}", at + 1, ports[3 + at])).collect();
        let mut zones =
            Self { nodes: Vec::new(), links: Vec::new(), led: Vec::new(), server, _slow_server: slow };
        for (at, implementation) in implementations.into_iter().enumerate() {
            let (id, broker, controller, internal) = (at as i32 + 1, ports[at], ports[3 + at], ports[6 + at]);
            let link = Relay::start(internal, Duration::ZERO)?;
            let listeners =
                |internal| format!("PLAINTEXT://{broker},INTERNAL://{internal},CONTROLLER://{controller}");
            let configs = format!(
                "{store}{CONFIGS}\n{extra}\ncontroller.quorum.voters={}\nlisteners={}\nadvertised.listeners={}",
                voters.join(","),
                listeners(internal),
                listeners(link.address())
            );
            let place =
                Place { id, roles: Roles::Combined, broker, controller, namespace: None, disk: Disk::Plain };
            let mut node = Node::create(implementation, place, &configs)?;
            node.format(&[])?;
            node.spawn_as(implementation)?;
            zones.nodes.push(node);
            zones.links.push(link);
        }
        let outcome = zones.create_topic(topic).and_then(|()| test(&mut zones));
        zones.nodes.iter().fold(outcome, |outcome, node| node.explained(outcome))
    }

    fn create_topic(&mut self, configs: &[(&str, &str)]) -> Result<()> {
        let deadline = Instant::now() + TIMEOUT;
        for node in &mut self.nodes {
            eventually_within(TIMEOUT, || {
                node.ready(deadline)?.then_some(()).context("the node is starting")
            })?;
        }
        eventually_within(TIMEOUT, || {
            let error = self.nodes[0].connect(TIMEOUT)?.send_create_topic("t", 3, 3, configs)?;
            (error == 0).then_some(()).with_context(|| format!("create the topic: error {error}"))
        })?;
        for node in &self.nodes {
            let partition = eventually_within(TIMEOUT, || {
                let partitions = node.connect(TIMEOUT)?.metadata()?.partitions;
                let led = partitions.iter().find(|((topic, _), it)| topic == "t" && it.leader == node.id());
                Ok(led.context("the node leads no partition")?.0.1)
            })?;
            node.connect(TIMEOUT)?.await_leader("t", partition)?;
            self.led.push(partition);
        }
        // The followers connect.
        self.direct_shares(1).map(drop)
    }

    /// Produces to all leaders for some seconds. Returns the bytes on the connections to each leader, as a share of
    /// the records that its two followers have received.
    fn direct_shares(&self, seconds: u32) -> Result<Vec<f64>> {
        let before: Vec<u64> = self.links.iter().map(Relay::bytes).collect();
        let producers = self.nodes.iter().map(Node::address).zip(self.led.clone());
        let producers: Vec<_> = producers
            .map(|(leader, partition)| thread::spawn(move || produce(leader, partition, seconds)))
            .collect();
        let produced = producers.into_iter().map(|it| it.join().ok().context("a producer panicked")?);
        let produced = produced.collect::<Result<Vec<u64>>>()?;
        let sent = self.links.iter().zip(before).map(|(link, before)| link.bytes() - before);
        let shares: Vec<f64> =
            sent.zip(produced).map(|(sent, produced)| sent as f64 / (2 * produced) as f64).collect();
        eprintln!("e2e: in {seconds} s, the leaders sent {shares:.4?} of the replicated bytes directly");
        Ok(shares)
    }

    fn await_identical(&self) -> Result<()> {
        eventually_within(TIMEOUT, || {
            let partitions = self.nodes[1].connect(TIMEOUT)?.metadata()?.partitions;
            ensure!(partitions.values().all(|it| it.isr.len() == 3), "replicas are out of sync");
            ["t-0", "t-1", "t-2"].into_iter().try_for_each(|name| {
                let first = batches(&self.nodes[0].log_of(name))?;
                for node in &self.nodes[1..] {
                    ensure!(
                        !first.is_empty() && batches(&node.log_of(name))? == first,
                        "{name} differs on {}",
                        node.id()
                    );
                }
                Ok(())
            })
        })
    }
}

/// Writes at a steady rate without waiting for responses. Returns the bytes, once all are acknowledged.
fn produce(leader: SocketAddr, partition: i32, seconds: u32) -> Result<u64> {
    let batch = Batch::of(&[&vec![partition as u8; BATCH_BYTES]]).encode();
    let body = Body::new().i16(-1).i16(-1).i32(60_000).i32(1).string("t").i32(1).i32(partition).bytes(&batch);
    let (frame, count) = (framed(&request(0, 7, 1, Header::Plain, body)), seconds * BATCHES_PER_SECOND);
    let mut responses = TcpStream::connect(leader)?;
    responses.set_read_timeout(Some(TIMEOUT))?;
    let (mut requests, began) = (responses.try_clone()?, Instant::now());
    thread::spawn(move || {
        (0..count).try_for_each(|number| {
            let due = began + Duration::from_secs(1) * number / BATCHES_PER_SECOND;
            // This is the rate of the load (tidy: thread::sleep).
            thread::sleep(due.saturating_duration_since(Instant::now()));
            requests.write_all(&frame)
        })
    });
    for _ in 0..count {
        let mut size = [0; 4];
        responses.read_exact(&mut size)?;
        let mut response = vec![0; u32::from_be_bytes(size) as usize];
        responses.read_exact(&mut response)?;
        // The error follows the correlation id, the count of topics, `t`, the count of partitions and the index.
        let error = Cursor(response.get(19..).context("a short response")?).i16()?;
        ensure!(error == 0, "produce to t-{partition}: error {error}");
    }
    Ok(u64::from(count) * batch.len() as u64)
}
