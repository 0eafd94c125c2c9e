//! A node under `ulimit -v` 4 GiB and `ulimit -n 1024`, and the cost of requests to it: its memory, its CPU time and
//! the delay of another client.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::process::Child;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use ottla_e2e::batch::Batch;
use ottla_e2e::node::{Implementation, Node, READY_LIMIT};
use ottla_e2e::tier::{self, Need};
use ottla_e2e::wire::{self, Body, Connection, Header, request};
use ottla_e2e::{artifacts, cluster, process};
use ottla_protocol::{Request, decode_response};

/// A generous timeout that only a hang reaches.
pub const TIMEOUT: Duration = Duration::from_secs(120);

/// Upper bounds on a cost.
#[derive(Clone, Copy)]
pub struct Bounds {
    pub memory_mib: u64,
    pub cpu: Duration,
    pub delay: Duration,
}

/// What any single request may cost.
pub const ONE_REQUEST: Bounds =
    Bounds { memory_mib: 1024, cpu: Duration::from_secs(4), delay: Duration::from_secs(1) };

pub struct Confined {
    pub node: Node,
    process: Child,
    /// A line for each cost that exceeded its bounds.
    pub violations: Vec<String>,
}

impl Confined {
    /// Starts a node with eight network threads and loaded group coordinators.
    pub fn start() -> Result<Self> {
        Self::start_with("")
    }

    /// Like [`Self::start`], with extra lines of server.properties.
    pub fn start_with(extra: &str) -> Result<Self> {
        tier::require(Need::ReleaseBuild)?;
        let config = format!(
            "num.request.threads=8\noffsets.topic.num.partitions=1\n\
             share.coordinator.state.topic.num.partitions=1\n{extra}"
        );
        let node = Node::formatted(Implementation::Ottla, &config, &[])?;
        let mut command = process::bound("prlimit");
        command.args(["--as=4294967296", "--nofile=1024", "--"]).arg(artifacts::ottla_binary()?);
        command.arg("server").arg(node.properties()).stderr(File::create(node.log_file())?);
        let confined = Self { node, process: process::spawn(command)?, violations: Vec::new() };
        let deadline = Instant::now() + READY_LIMIT;
        while !confined.node.responds() {
            ensure!(Instant::now() < deadline, "the node does not start:\n{}", confined.node.log_tail());
            cluster::pause();
        }
        wire::await_coordinators(confined.node.address())?;
        confined.connect()?.create_topic("bystander", 1, &[])?;
        Ok(confined)
    }

    pub fn connect(&self) -> Result<Connection> {
        Connection::open(self.node.address(), TIMEOUT)
    }

    /// Runs `action` beside another client, prints its cost, and records a violation if that exceeds `bounds`.
    pub fn measure<T>(
        &mut self,
        name: &str,
        bounds: Bounds,
        action: impl FnOnce() -> Result<T>,
    ) -> Result<T> {
        let (cpu_before, address) = (self.cpu_time()?, self.node.address());
        let (running, stopped) = mpsc::channel::<()>();
        let bystander = std::thread::spawn(move || longest_delay(address, &stopped));
        let outcome = action();
        drop(running);
        let delay = bystander.join().expect("the bystander does not panic");
        let failed = || format!("{name}; the node's log:\n{}", self.node.log_tail());
        let (outcome, delay) = (outcome.with_context(failed)?, delay.with_context(failed)?);
        let (cpu, memory_mib) = (self.cpu_time()? - cpu_before, self.status_mib("VmHWM:")?);
        let cost = format!(
            "{name}: peak {memory_mib} MiB ({} MiB virtual), CPU {cpu:.2?}, longest delay {delay:.0?}",
            self.status_mib("VmPeak:")?
        );
        eprintln!("e2e: {cost}");
        if memory_mib >= bounds.memory_mib || cpu > bounds.cpu || delay >= bounds.delay {
            self.violations.push(cost);
        }
        Ok(outcome)
    }

    fn status_mib(&self, field: &str) -> Result<u64> {
        let status = fs::read_to_string(format!("/proc/{}/status", self.process.id()))?;
        let kib = status.lines().find_map(|line| line.strip_prefix(field)?.split_whitespace().next());
        Ok(kib.with_context(|| format!("find {field}"))?.parse::<u64>()? >> 10)
    }

    fn cpu_time(&self) -> Result<Duration> {
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.process.id()))?;
        // The fields 14 and 15 are the user and system time in hundredths of a second.
        let ticks: Result<u64, _> = stat.split(' ').skip(13).take(2).map(str::parse::<u64>).sum();
        Ok(Duration::from_millis(10 * ticks?))
    }
}

impl Drop for Confined {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Returns the longest wait for a response until `stopped` is closed. The requests need a shard, an offloaded thread,
/// the coordinator's lock and the controller thread.
fn longest_delay(address: SocketAddr, stopped: &mpsc::Receiver<()>) -> Result<Duration> {
    let mut connection = Connection::open(address, TIMEOUT)?;
    let batch = Batch::of(&[b"bystander"]).encode();
    let plain = |key, version, body| request(key, version, 5, Header::Plain, body);
    let quorum = Body::new().varint(2).compact("__cluster_metadata").varint(2).i32(0).raw(&[0; 3]);
    let requests = [
        plain(
            0,
            3,
            Body::new().i16(-1).i16(-1).i32(5000).i32(1).string("bystander").i32(1).i32(0).bytes(&batch),
        ),
        plain(3, 1, Body::new().i32(1).string("bystander")),
        plain(12, 0, Body::new().string("bystander").i32(1).string("member")),
        request(55, 2, 5, Header::Flexible, quorum),
    ];
    let mut longest = Duration::ZERO;
    loop {
        for request in &requests {
            let began = Instant::now();
            connection.query(request).context("send a request of the bystander")?;
            longest = longest.max(began.elapsed());
        }
        if stopped.recv_timeout(Duration::from_millis(50)) != Err(RecvTimeoutError::Timeout) {
            return Ok(longest);
        }
    }
}

/// Returns the header and body of a request.
pub fn encode<R: Request>(body: &R, version: i16) -> Result<Vec<u8>> {
    let header = if R::KEY.is_flexible(version) { Header::Flexible } else { Header::Plain };
    Ok(request(R::KEY as i16, version, 5, header, Body(body.encode_to_bytes(version)?.into())))
}

/// Sends a request on a new connection.
pub fn call<R: Request>(address: SocketAddr, body: &R, version: i16) -> Result<R::Response> {
    call_on(&mut Connection::open(address, TIMEOUT)?, body, version)
}

pub fn call_on<R: Request>(connection: &mut Connection, body: &R, version: i16) -> Result<R::Response> {
    let response = connection.call(&encode(body, version)?)?;
    Ok(decode_response::<R>(response.context("the node closed the connection")?.into(), version)?.1)
}
