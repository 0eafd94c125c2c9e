//! A cluster of three combined nodes: the cost of replication, and the duration of a failover.
//!
//! CPU time is the sum over all nodes. The time without a leader is the gap between acknowledged records (acks=all) of
//! a producer that refreshes its metadata after every error. Both implementations use the same timeouts.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use ottla_model::Uuid;
use ottla_protocol::api::describe_quorum::{
    DescribeQuorumRequest, DescribeQuorumRequestPartitionData, DescribeQuorumRequestTopicData,
};
use ottla_protocol::api::metadata::{MetadataRequest, MetadataRequestTopic, MetadataResponsePartition};
use ottla_record::Codec;

use crate::Options;
use crate::cells::{await_removal, settle};
use crate::connection::{self, Connection, PRODUCE_VERSION, Topic, produce_request};
use crate::latency::{self, Latencies};
use crate::limit::{self, Variant};
use crate::load::Script;
use crate::payload::{self, Size};
use crate::report::{Report, Target};
use crate::subject::{self, Implementation, Subject, free_ports};
use crate::throughput::{self, CONNECTIONS, Load, Run};

pub const CELLS: [&str; 6] = [
    "rf3-produce-960k-1p-none",
    "rf3-produce-16k-1p-none",
    "rf3-produce-16k-100p-none",
    "rf3-latency",
    "rf3-failover",
    "rf3-partitions",
];

const NODES: usize = 3;
/// How often a node is stopped, and killed, for each figure.
const FAILURES: usize = 3;
const QUORUM_TOPIC: &str = "__cluster_metadata";
/// Topics of a hundred partitions each for the cell with many partitions.
const MANY_TOPICS: usize = 100;

pub fn run(
    implementation: Implementation,
    home: &Path,
    ottla: &Path,
    options: &Options,
    report: &mut Report,
) -> Result<()> {
    let wanted = |cell: &str| options.wants(cell);
    if !CELLS.iter().any(|cell| wanted(cell)) {
        return Ok(());
    }
    if implementation == Implementation::Limit {
        return throughput(implementation, options, report, |load, _| produce_to_limit(load, home, options));
    }
    let mut cluster = Cluster::started(implementation, home, ottla)?;
    throughput(implementation, options, report, |load, name| cluster.produce(load, name, options))?;
    if wanted("rf3-latency") {
        cluster.latency(options, report)?;
    }
    if wanted("rf3-failover") {
        cluster.failover(report)?;
    }
    // Apache Kafka maps two files of every replica into memory, which the usual limits of a machine do not allow.
    if wanted("rf3-partitions") && implementation == Implementation::Ottla {
        cluster.many_partitions(options, report)?;
    }
    Ok(())
}

/// The cells of full speed; `produce` makes one run, into a topic of the name that it is given.
fn throughput(
    implementation: Implementation,
    options: &Options,
    report: &mut Report,
    mut produce: impl FnMut(Load, &str) -> Result<Run>,
) -> Result<()> {
    for (size, partitions) in [(Size::Large, 1), (Size::Usual, 1), (Size::Usual, 100)] {
        let load = Load { size, partitions, codec: Codec::None };
        let cell = format!("rf3-produce-{}", load.name());
        if !options.wants(&cell) {
            continue;
        }
        let runs =
            settle(options, |n| produce(load, &format!("{}-{n}", load.name())), |run| run.cpu.as_secs_f64())?;
        let best = runs.iter().map(Run::cpu_per_gib).fold(f64::MAX, f64::min);
        let rate = runs.iter().map(Run::mib_per_second).fold(0.0, f64::max);
        report.note(implementation, &cell, "s/GiB", Target::OfKafka(0.15), best);
        report.note(implementation, &format!("{cell} rate"), "MiB/s", Target::None, rate);
        // Of the limit: what a node of Ottla would come to if replication cost it nothing else.
        let alone =
            if implementation == Implementation::Limit { Implementation::Ottla } else { implementation };
        if let Some(single) = report.value(alone, &format!("produce-{}", load.name())) {
            report.note(
                implementation,
                &format!("{cell} by one node's"),
                "ratio",
                Target::Value(3.5),
                best / single,
            );
        }
    }
    Ok(())
}

/// One run. Each connection goes to one node and fills the partitions that are `led` by the node of that id.
fn fill(
    nodes: &[Subject],
    led: impl Fn(i32) -> Vec<i32>,
    topic: &Topic,
    load: Load,
    options: &Options,
) -> Result<Run> {
    let (batch, _) = payload::batch(load.size, load.codec);
    let mut scripts = Vec::new();
    for (id, node) in (1..).zip(nodes) {
        let led = led(id);
        let share = led.len() as f64 / f64::from(load.partitions);
        let connections = (CONNECTIONS as f64 * share).ceil() as usize;
        for connection in 0..connections {
            let mut turn = led.clone();
            turn.rotate_left(connection * led.len() / connections);
            let frames = turn.into_iter().map(|partition| {
                connection::frame(&produce_request(topic, partition, &batch), PRODUCE_VERSION)
            });
            scripts.push(Script {
                address: node.address,
                frames: frames.collect::<Result<_>>()?,
                requests: (load.requests(options) as f64 * share) as usize / connections,
                in_flight: load.in_flight(),
                until: None,
                responses: throughput::answers_of(node.implementation),
            });
        }
    }
    throughput::measured(nodes, scripts, batch.len())
}

/// One run for each variant, against three limit programs that lead the partitions in turn. Returns the cheaper one.
fn produce_to_limit(load: Load, home: &Path, options: &Options) -> Result<Run> {
    let topic = Topic { name: String::new(), id: Uuid::default(), partitions: load.partitions };
    let led = |id| (id - 1..load.partitions).step_by(NODES).collect();
    let [one, other] = Variant::ALL.map(|variant| {
        fill(&limit::start(home, variant, NODES)?, led, &topic, load, options).inspect(|run| {
            eprintln!("  limit {}: {:.3} s/GiB", variant.name(), run.cpu_per_gib());
        })
    });
    Ok(std::cmp::min_by_key(one?, other?, |run| run.cpu))
}

struct Cluster {
    implementation: Implementation,
    /// Node 1 first.
    nodes: Vec<Subject>,
}

impl Cluster {
    fn started(implementation: Implementation, home: &Path, ottla: &Path) -> Result<Self> {
        let mut ports = Vec::new();
        for _ in 0..NODES {
            ports.push(free_ports()?);
        }
        let controllers: Vec<String> = ports.iter().map(|[_, controller]| controller.to_string()).collect();
        let voters: Vec<String> = (1u128..)
            .zip(&controllers)
            .map(|(id, controller)| format!("{id}@{controller}:{}", Uuid::from_u128(id << 64 | 1 << 63)))
            .collect();
        let controllers = controllers.join(",");
        let mut nodes = Vec::new();
        for (id, ports) in (1..).zip(ports) {
            let home = home.join(format!("{}-rf3-{id}", implementation.name()));
            let properties = subject::properties(id, ports, &controllers, &home) + "min.insync.replicas=2\n";
            let format = ["--initial-controllers", &voters.join(",")];
            nodes.push(Subject::with_properties(
                implementation,
                home,
                ottla,
                ports[0],
                &properties,
                &format,
            )?);
        }
        let mut cluster = Self { implementation, nodes };
        for node in &mut cluster.nodes {
            node.start()?;
        }
        for node in 0..NODES {
            cluster.await_joined(node)?;
        }
        Ok(cluster)
    }

    /// Waits until `node` shows all brokers.
    fn await_joined(&mut self, node: usize) -> Result<()> {
        let begun = Instant::now();
        loop {
            let request = MetadataRequest { topics: Some(Vec::new()), ..MetadataRequest::default() };
            let response = self.nodes[node].connect()?.call(&request, 12);
            if response.is_ok_and(|response| response.brokers.len() == NODES) {
                return Ok(());
            }
            ensure!(
                begun.elapsed() < Duration::from_secs(120),
                "node {} does not list all brokers",
                node + 1
            );
            pause();
        }
    }

    fn addresses(&self) -> impl Iterator<Item = SocketAddr> {
        self.nodes.iter().filter(|node| node.is_running()).map(|node| node.address)
    }

    /// A connection to a node that runs.
    fn any(&self) -> Result<Connection> {
        Connection::open(self.addresses().next().context("no node is running")?)
    }

    fn cpu(&self) -> Result<Duration> {
        self.nodes.iter().filter(|node| node.is_running()).map(Subject::cpu).sum()
    }

    fn address_of(&self, id: i32) -> Option<SocketAddr> {
        self.nodes.get(usize::try_from(id - 1).ok()?).map(|node| node.address)
    }

    /// A topic of three replicas each, all of them in sync.
    fn create(&mut self, name: &str, partitions: i32) -> Result<Topic> {
        let configs = [("file.delete.delay.ms", "1000")];
        let topic = self.any()?.ask_for_topic(name, partitions, NODES as i16, &configs)?;
        self.await_in_sync(&[&topic.name])?;
        let partitions = partitions_of(&mut self.any()?, name)?;
        for (id, node) in (1..).zip(&mut self.nodes) {
            node.connect()?.await_led(&topic, &led_by(id, &partitions))?;
        }
        Ok(topic)
    }

    fn await_in_sync(&mut self, topics: &[&str]) -> Result<()> {
        let begun = Instant::now();
        for topic in topics {
            for address in self.addresses().collect::<Vec<_>>() {
                let mut connection = Connection::open(address)?;
                loop {
                    let partitions = partitions_of(&mut connection, topic)?;
                    let whole = |p: &MetadataResponsePartition| p.leader_id > 0 && p.isr_nodes.len() == NODES;
                    if !partitions.is_empty() && partitions.iter().all(whole) {
                        break;
                    }
                    ensure!(begun.elapsed() < Duration::from_secs(180), "{topic} is not in sync");
                    pause();
                }
            }
        }
        Ok(())
    }

    fn produce(&mut self, load: Load, name: &str, options: &Options) -> Result<Run> {
        let topic = self.create(name, load.partitions)?;
        let leaders = partitions_of(&mut self.any()?, name)?;
        let run = fill(&self.nodes, |id| led_by(id, &leaders), &topic, load, options)?;
        self.any()?.delete_topic(&topic)?;
        await_removal();
        Ok(run)
    }

    fn latency(&mut self, options: &Options, report: &mut Report) -> Result<()> {
        let runs = settle(
            options,
            |n| {
                let topic = self.create(&format!("latency-{n}"), 1)?;
                let leader = self.leader(&topic)?.context("a leader")?;
                let latencies = latency::run(leader, &topic, options, || self.cpu())?;
                self.any()?.delete_topic(&topic)?;
                Ok(latencies)
            },
            |latencies| latencies.cpu_us,
        )?;
        let best = |figure: fn(&Latencies) -> f64| runs.iter().map(figure).fold(f64::MAX, f64::min);
        let mut note = |name, target, value| report.note(self.implementation, name, "us", target, value);
        note("rf3 1000/s cpu per record", Target::OfKafka(0.2), best(|l| l.cpu_us));
        note("rf3 1000/s to ack p50", Target::None, best(|l| l.to_ack.p50));
        note("rf3 1000/s to ack p99", Target::OfKafka(0.3), best(|l| l.to_ack.p99));
        note("rf3 1000/s to ack p99.9", Target::None, best(|l| l.to_ack.p999));
        note("rf3 1000/s to consumer p99", Target::None, best(|l| l.to_consumer.p99));
        Ok(())
    }

    /// The address of the leader of the topic's only partition, as a node that runs knows it.
    fn leader(&self, topic: &Topic) -> Result<Option<SocketAddr>> {
        let partitions = partitions_of(&mut self.any()?, &topic.name)?;
        Ok(partitions.first().and_then(|partition| self.address_of(partition.leader_id)))
    }

    /// Which node is the active controller, by its place.
    fn active_controller(&self) -> Result<Option<usize>> {
        let request = DescribeQuorumRequest {
            topics: vec![DescribeQuorumRequestTopicData {
                topic_name: QUORUM_TOPIC.into(),
                partitions: vec![DescribeQuorumRequestPartitionData { partition_index: 0 }],
            }],
        };
        let response = self.any()?.call(&request, 2)?;
        let mut partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        let leader = partitions.next().filter(|p| p.error_code == 0).map(|p| p.leader_id);
        Ok(leader.and_then(|id| usize::try_from(id - 1).ok()))
    }

    fn failover(&mut self, report: &mut Report) -> Result<()> {
        let implementation = self.implementation;
        let mut note = |name, target, value: Duration| {
            report.note(implementation, name, "ms", target, value.as_secs_f64() * 1e3);
        };
        // The best of several: the nodes share a disk, which at times keeps a sync waiting for half a second.
        let mut best = |fail: fn(&mut Self, End) -> Result<Duration>, end| -> Result<Duration> {
            (0..FAILURES).try_fold(Duration::MAX, |best, _| Ok(best.min(fail(self, end)?)))
        };
        note("leader stopped, until the next ack", Target::Value(50.0), best(Self::outage, End::Stop)?);
        note("leader killed, until the next ack", Target::OfKafka(1.0), best(Self::outage, End::Kill)?);
        let stopped = best(Self::without_controller, End::Stop)?;
        note("active controller stopped, until the next topic", Target::Value(50.0), stopped);
        let killed = best(Self::without_controller, End::Kill)?;
        note("active controller killed, until the next topic", Target::OfKafka(1.0), killed);
        Ok(())
    }

    /// A topic whose leader is not the active controller too, and the leader's place: one failure at a time.
    fn topic_led_elsewhere(&mut self) -> Result<(Topic, usize)> {
        for n in 0..20 {
            let controller = self.await_controller()?;
            let topic = self.create(&format!("failover-{}-{n}", payload::now().0), 1)?;
            let leader = self.leader(&topic)?.context("a leader")?;
            let place = self.nodes.iter().position(|node| node.address == leader);
            if let Some(place) = place.filter(|place| *place != controller) {
                return Ok((topic, place));
            }
        }
        bail!("the active controller leads every topic")
    }

    fn await_controller(&self) -> Result<usize> {
        let begun = Instant::now();
        loop {
            if let Some(place) = self.active_controller()? {
                return Ok(place);
            }
            ensure!(begun.elapsed() < Duration::from_secs(60), "no active controller");
            pause();
        }
    }

    /// Ends the leader's process and measures the gap between acknowledged records; brings the node back.
    fn outage(&mut self, end: End) -> Result<Duration> {
        let (batch, _) = payload::batch(Size::OneRecord, Codec::None);
        let (topic, place) = self.topic_led_elsewhere()?;
        let leader = self.nodes[place].address;
        let places: Vec<SocketAddr> = self.nodes.iter().map(|node| node.address).collect();
        let prober_topic = topic.clone();
        // Produces one record at a time. Returns when another leader first acknowledged one, and the gap before that.
        let (ready, is_ready) = std::sync::mpsc::channel();
        let over = Arc::new(AtomicBool::new(false));
        let is_over = Arc::clone(&over);
        let prober = std::thread::spawn(move || -> Result<Duration> {
            let mut target = leader;
            let mut connection = Connection::open(leader)?;
            let mut last = Instant::now();
            let mut acked = 0;
            loop {
                ensure!(last.elapsed() < Duration::from_secs(60), "no leader in 60 s");
                connection.set_timeout(Duration::from_millis(500))?;
                if matches!(connection.produce(&prober_topic, 0, &batch), Ok(0)) {
                    if target != leader {
                        ensure!(is_over.load(Ordering::Acquire), "the leader moved before the failure");
                        return Ok(last.elapsed());
                    }
                    last = Instant::now();
                    acked += 1;
                    if acked == 200 {
                        ready.send(())?;
                    }
                    continue;
                }
                // Use the first node that reports a leader. Before the failure, that may be the same leader.
                'found: loop {
                    ensure!(last.elapsed() < Duration::from_secs(60), "no leader in 60 s");
                    let is_gone = |address: SocketAddr| address == leader && is_over.load(Ordering::Acquire);
                    for place in places.iter().filter(|place| !is_gone(**place)) {
                        let known = Connection::open(*place)
                            .and_then(|mut connection| partitions_of(&mut connection, &prober_topic.name));
                        let id = known.ok().and_then(|partitions| Some(partitions.first()?.leader_id));
                        let found = id.and_then(|id| places.get(usize::try_from(id - 1).ok()?));
                        if let Some(address) = found.filter(|address| !is_gone(**address))
                            && let Ok(open) = Connection::open(*address)
                        {
                            (target, connection) = (*address, open);
                            break 'found;
                        }
                    }
                    pause();
                }
            }
        });
        if is_ready.recv().is_ok() {
            over.store(true, Ordering::Release);
            self.end(place, end)?;
        }
        let gap = prober
            .join()
            .ok()
            .context("the prober panicked")?
            .context("no gap between acknowledged records was measured")?;
        self.bring_back(place)?;
        self.await_in_sync(&[&topic.name])?;
        self.any()?.delete_topic(&topic)?;
        Ok(gap)
    }

    /// Ends the active controller's process and measures the time until a topic is created; brings the node back.
    fn without_controller(&mut self, end: End) -> Result<Duration> {
        let place = self.await_controller()?;
        let other = self.nodes.iter().enumerate().find(|(n, _)| *n != place);
        let other = other.context("the cluster has no other node")?.1.address;
        let marker = payload::now().0;
        let prober = std::thread::spawn(move || -> Result<(Instant, Vec<Instant>)> {
            let begun = Instant::now();
            let mut created = Vec::new();
            loop {
                ensure!(begun.elapsed() < Duration::from_secs(60), "no topic created in 60 s");
                let name = format!("after-{marker}-{}", created.len());
                let made = Connection::open(other).and_then(|mut connection| {
                    connection.set_timeout(Duration::from_secs(2))?;
                    connection.ask_for_topic(&name, 1, 1, &[])
                });
                let known = made.as_ref().is_err_and(|error| error.to_string().contains(": 36 "));
                if made.is_ok() || known {
                    created.push(Instant::now());
                }
                if begun.elapsed() > Duration::from_secs(10) && !created.is_empty() {
                    return Ok((begun, created));
                }
                pause();
            }
        });
        // tidy: thread::sleep, as the load has to run for a while.
        std::thread::sleep(Duration::from_secs(1));
        let begun = Instant::now();
        self.end(place, end)?;
        let ended = Instant::now();
        let (_, created) = prober.join().ok().context("the prober panicked")??;
        self.bring_back(place)?;
        // Of the gaps between topics, those while the process ends: the disk has its own at other times.
        let gaps = created.windows(2).filter(|pair| pair[1] > begun && pair[0] < ended);
        gaps.map(|pair| pair[1] - pair[0])
            .max()
            .context("no topics were created both before and after the failure")
    }

    fn end(&mut self, place: usize, end: End) -> Result<()> {
        match end {
            End::Kill => self.nodes[place].kill(),
            End::Stop => self.nodes[place].stop(),
        }
    }

    fn bring_back(&mut self, place: usize) -> Result<()> {
        self.nodes[place].start()?;
        self.await_joined(place)
    }

    fn many_partitions(&mut self, options: &Options, report: &mut Report) -> Result<()> {
        let implementation = self.implementation;
        let count = options.amount(MANY_TOPICS);
        let names: Vec<String> = (0..count).map(|n| format!("many-{n}")).collect();
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        let begun = Instant::now();
        for name in &names {
            self.any()?.ask_for_topic(name, 100, NODES as i16, &[])?;
        }
        self.await_in_sync(&names)?;
        let partitions = count * 100;
        let mut note = |name: &str, unit, target, value: f64| {
            report.note(implementation, &format!("{partitions} partitions: {name}"), unit, target, value);
        };
        note("created and in sync", "s", Target::None, begun.elapsed().as_secs_f64());
        let resident = self.nodes.iter().map(|node| node.memory_mib("VmRSS"));
        let most = resident.collect::<Result<Vec<_>>>()?.into_iter().fold(0.0, f64::max);
        note("RSS of a node", "MiB", Target::Value(120.0), most);
        let (before, span) = (self.cpu()?, Duration::from_secs(10));
        // tidy: thread::sleep, as idleness takes time.
        std::thread::sleep(span);
        let idle = (self.cpu()? - before).as_secs_f64() / span.as_secs_f64();
        note("idle CPU of all nodes", "% of a core", Target::Value(5.0), idle * 100.0);
        self.nodes[0].stop()?;
        let begun = Instant::now();
        self.nodes[0].start()?;
        self.await_joined(0)?;
        self.await_in_sync(&names)?;
        note("restarted node in sync", "s", Target::None, begun.elapsed().as_secs_f64());
        Ok(())
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    Kill,
    Stop,
}

/// A topic's partitions as the node shows them; empty if it does not know the topic.
fn partitions_of(connection: &mut Connection, topic: &str) -> Result<Vec<MetadataResponsePartition>> {
    let request = MetadataRequest {
        topics: Some(vec![MetadataRequestTopic { name: Some(topic.into()), ..Default::default() }]),
        allow_auto_topic_creation: false,
        ..MetadataRequest::default()
    };
    let mut response = connection.call(&request, 12)?;
    Ok(response.topics.pop().map(|topic| topic.partitions).unwrap_or_default())
}

fn led_by(id: i32, partitions: &[MetadataResponsePartition]) -> Vec<i32> {
    partitions.iter().filter(|p| p.leader_id == id).map(|p| p.partition_index).collect()
}

fn pause() {
    // tidy: thread::sleep, because other processes send no notification of a change.
    std::thread::sleep(Duration::from_millis(2));
}
