//! `ottla zookeeper` beside Apache ZooKeeper, whose figures take the place of Apache Kafka's in the report.
//!
//! Both get the same zoo.cfg, and sync each write before they acknowledge it. A write is a `setData` and a read is a
//! `getData`, of 100 bytes, on 1,000 znodes in turn.

mod servers;
mod session;

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use ottla_zk_protocol::{ANY_VERSION, Acl, Batch, Request, Response, flags};

use crate::bench::Bench;
use crate::cell::{Cell, KAFKA_AND_OTTLA};
use crate::load::joined;
use crate::percentiles::Percentiles;
use crate::repeat::{least, settle};
use crate::report::Target;
use servers::Servers;
use session::Session;

const DATA: &[u8] = &[b'x'; 100];
/// The znodes of one parent, including the parent. One `multi` creates them.
const FAMILY: usize = 1000;
const RUN_MS: usize = 2000;
/// The time for which a server is idle before its memory is read.
const IDLE_MS: usize = 2000;

/// A number of connections, the requests in flight on each, and the aim for the CPU time.
type Pipeline = (usize, usize, Target);
/// The deeper pipeline comes first, because it warms up a JVM sooner.
const PIPELINES: [Pipeline; 2] = [(4, 64, Target::OfKafka(0.2)), (1, 1, Target::OfKafka(0.5))];

pub fn cells() -> Vec<Cell> {
    vec![
        Cell::alone("zookeeper-write", KAFKA_AND_OTTLA, |bench| {
            requests(bench, 1, set, Target::OfKafka(1.0))
        }),
        Cell::alone("zookeeper-read", KAFKA_AND_OTTLA, |bench| requests(bench, 1, get, Target::None)),
        Cell::alone("zookeeper-follower-write", KAFKA_AND_OTTLA, |bench| {
            requests(bench, 3, set, Target::OfKafka(1.0))
        }),
        Cell::alone("zookeeper-empty", KAFKA_AND_OTTLA, empty),
        Cell::alone("zookeeper-million", KAFKA_AND_OTTLA, million),
    ]
}

/// The outcome of one run of a load.
struct Run {
    /// The CPU time of all servers per request.
    cpu_us: f64,
    wall_us: f64,
    latency: Percentiles,
}

/// The time from `exec` until a new session has read a znode, and the resident memory when idle after that.
struct Start {
    ms: f64,
    memory_mib: f64,
}

fn new_servers(bench: &Bench<'_>, size: usize) -> Result<Servers> {
    Servers::create(bench.implementation, bench.home, bench.ottla, size)
}

fn duration(bench: &Bench<'_>, ms: usize) -> Duration {
    Duration::from_millis(bench.options.amount(ms) as u64)
}

/// Measures one kind of request on `size` servers.
fn requests(
    bench: &Bench<'_>,
    size: usize,
    request: fn(&str) -> Request<'_>,
    latency_aim: Target,
) -> Result<()> {
    let mut servers = new_servers(bench, size)?;
    let paths = family(0);
    create(&mut servers.start()?, &paths)?;
    let requests: Vec<_> = paths.iter().map(|path| request(path)).collect();
    for (connections, in_flight, cpu_aim) in PIPELINES {
        let run = |_| measure(&servers, &requests, connections, in_flight, duration(bench, RUN_MS));
        let runs = settle(bench, run, |run| run.cpu_us)?;
        let name = format!("x{}", connections * in_flight);
        bench.note(&format!("{name} cpu"), "us/req", cpu_aim, least(&runs, |run| run.cpu_us));
        bench.note(&format!("{name} p50"), "us", latency_aim, least(&runs, |run| run.latency.p50));
        bench.note(&format!("{name} p99"), "us", Target::None, least(&runs, |run| run.latency.p99));
        bench.note(&format!("{name} rate"), "req/s", Target::None, 1e6 / least(&runs, |run| run.wall_us));
    }
    Ok(())
}

/// Measures first starts, each on a new directory.
fn empty(bench: &Bench<'_>) -> Result<()> {
    let start = |_| measure_start(bench, &mut new_servers(bench, 1)?, "/", 0);
    let starts = (0..bench.options.runs).map(start).collect::<Result<Vec<_>>>()?;
    bench.note("start", "ms", Target::OfKafka(0.2), least(&starts, |start| start.ms));
    bench.note("memory", "MiB", Target::OfKafka(0.25), least(&starts, |start| start.memory_mib));
    Ok(())
}

/// Creates a million znodes, and measures restarts after `kill -9`.
fn million(bench: &Bench<'_>) -> Result<()> {
    let (mut servers, families) = (new_servers(bench, 1)?, bench.options.amount(1_000_000).div_ceil(FAMILY));
    let mut session = servers.start()?;
    (0..families).try_for_each(|number| create(&mut session, &family(number)))?;
    let aim = Target::OfKafka(0.4);
    bench.note("memory after writes", "MiB", aim, idle_memory_mib(bench, &servers)?);
    let last = &family(families - 1)[FAMILY - 1];
    let restart = |_| {
        servers.kill()?;
        measure_start(bench, &mut servers, last, families * FAMILY)
    };
    let starts = (0..bench.options.runs).map(restart).collect::<Result<Vec<_>>>()?;
    bench.note("start", "ms", aim, least(&starts, |start| start.ms));
    bench.note("memory", "MiB", aim, least(&starts, |start| start.memory_mib));
    Ok(())
}

/// Starts a server, reads `path`, and afterwards checks that it has `znodes` besides the built-in ones.
fn measure_start(bench: &Bench<'_>, servers: &mut Servers, path: &str, znodes: usize) -> Result<Start> {
    let begun = Instant::now();
    let mut session = servers.start()?;
    session.call(&get(path), |_| Ok(()))?;
    let ms = begun.elapsed().as_secs_f64() * 1e3;
    let memory_mib = idle_memory_mib(bench, servers)?;
    // The built-in znodes are /zookeeper and its two children.
    let expected = Response::Count(znodes as i32 + 3);
    session.call(&Request::GetAllChildrenNumber { path: "/" }, |response| {
        ensure!(response == expected, "the number of znodes is {response:?} instead of {expected:?}");
        Ok(())
    })?;
    Ok(Start { ms, memory_mib })
}

fn idle_memory_mib(bench: &Bench<'_>, servers: &Servers) -> Result<f64> {
    // tidy: thread::sleep, because a server sends no notification when its background work has ended.
    std::thread::sleep(duration(bench, IDLE_MS));
    servers.memory_mib()
}

/// Sends `requests` in turn on each connection, for `duration`.
fn measure(
    servers: &Servers,
    requests: &[Request<'_>],
    connections: usize,
    in_flight: usize,
    duration: Duration,
) -> Result<Run> {
    let address = servers.load_address()?;
    let mut sessions = (0..connections).map(|_| Session::open(address)).collect::<Result<Vec<_>>>()?;
    let (cpu_before, begun) = (servers.cpu()?, Instant::now());
    let play = |session: &mut Session| {
        let requests = requests.iter().cycle().take_while(|_| begun.elapsed() < duration);
        session.pipeline(requests, in_flight, |response| match response {
            Response::Data { data: Some(DATA), .. } | Response::Stat(_) => Ok(()),
            other => anyhow::bail!("unexpected response {other:?}"),
        })
    };
    let latencies = std::thread::scope(|scope| {
        let threads: Vec<_> = sessions.iter_mut().map(|session| scope.spawn(|| play(session))).collect();
        threads.into_iter().map(joined).collect::<Result<Vec<_>>>()
    })?;
    let (wall, cpu) = (begun.elapsed(), servers.cpu()?.saturating_sub(cpu_before));
    let latencies = latencies.concat();
    ensure!(!latencies.is_empty(), "no request was sent within {duration:?}");
    let [cpu_us, wall_us] = [cpu, wall].map(|time| time.as_secs_f64() * 1e6 / latencies.len() as f64);
    Ok(Run { cpu_us, wall_us, latency: Percentiles::of(latencies) })
}

/// Returns the path of a parent, followed by those of its children.
fn family(number: usize) -> Vec<String> {
    let parent = format!("/parent-{number:04}");
    let children = (1..FAMILY).map(|child| format!("{parent}/child-{child:04}"));
    std::iter::once(parent.clone()).chain(children).collect()
}

fn create(session: &mut Session, paths: &[String]) -> Result<()> {
    let creates = paths.iter().map(|path| Request::Create {
        path,
        data: Some(DATA),
        acl: vec![Acl::OPEN],
        flags: flags::PERSISTENT,
    });
    session.call(&Request::Multi { requests: Batch(creates.collect()) }, |response| {
        let is_created = matches!(&response, Response::Multi(parts) if parts.iter().all(Result::is_ok));
        ensure!(is_created, "cannot create {} and its children", paths[0]);
        Ok(())
    })
}

fn get(path: &str) -> Request<'_> {
    Request::GetData { path, watch: false }
}

fn set(path: &str) -> Request<'_> {
    Request::SetData { path, data: Some(DATA), version: ANY_VERSION }
}
