//! Load over nodes that die and return, and the audit of what it left: the independent record is
//! `clients/python/load.py`'s ledger.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use std::{fmt, fs};

use anyhow::{Context, Result, bail, ensure};
use rustix::process::Signal;

use crate::node::{Implementation, Node};
use crate::security::Configs;
use crate::wire::{Access, Body, Connection, Cursor, Header, request};
use crate::{artifacts, process};

/// How long a node may take to respond.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The credentials of a load. The default is for nodes without security.
#[derive(Clone, Debug, Default)]
pub struct Login {
    /// For the raw requests of the audit.
    pub access: Access,
    /// For librdkafka.
    pub configs: Configs,
}

impl Login {
    /// Returns the command that runs a program of `clients/python` with these configs.
    fn python(&self, program: &str) -> Result<Command> {
        let clients = artifacts::crate_dir().join("clients");
        let mut python = process::bound(&artifacts::python()?.display().to_string());
        if !self.configs.is_empty() {
            let configs = serde_json::Value::from_iter(self.configs.clone());
            python.arg(clients.join("security/configured.py")).arg(configs.to_string());
        }
        python.arg(clients.join("python").join(program));
        Ok(python)
    }
}

/// A running producer and consumer with their ledger.
pub struct Load {
    login: Login,
    child: Child,
    bootstrap: String,
    topic: String,
    group: String,
    ledger: PathBuf,
    errors: PathBuf,
}

/// What the audit found to be in order.
#[derive(Debug)]
pub struct Audit {
    /// Acknowledged records that were found exactly once, at the acknowledged offset.
    pub acknowledged: usize,
    /// Those among them that a leader only knew to be there already.
    pub repeated: usize,
    /// Additional copies of records that librdkafka resent under a new producer id. It takes a new id when a record
    /// overtakes one that a replaced leader had rejected or not responded to. No broker can detect such a duplicate.
    pub resent: usize,
    /// Commits acknowledged.
    pub commits: usize,
    /// Fetches that met an unknown server error, which Apache Kafka's leaders give in some moments of a failing disk.
    pub strange: usize,
}

impl fmt::Display for Audit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { acknowledged, repeated, resent, commits, strange: _ } = self;
        write!(
            f,
            "{acknowledged} records ({repeated} as duplicates) and {commits} commits acknowledged, all there once"
        )?;
        match resent {
            0 => Ok(()),
            _ => write!(f, " but for {resent} copies under another producer id"),
        }
    }
}

impl Load {
    /// Creates the topic (3 partitions) on one node, which may run any of these implementations, and starts the load.
    pub fn start(node: &Node, implementations: &[Implementation], topic: &str) -> Result<Load> {
        Connection::open(node.address(), Duration::from_secs(20))?.create_topic(topic, 3, &[])?;
        Load::over(&node.bootstrap(), Login::default(), node.home(), implementations, topic)
    }

    /// Starts the load on an existing topic of 3 partitions, on nodes of these implementations. The ledger is stored in
    /// `home`.
    ///
    /// After a crash, an Apache Kafka node remembers only one batch per producer (KAFKA-12207). It rejects an earlier
    /// batch that is resent as out of order, which is fatal for librdkafka's producer.
    pub fn over(
        bootstrap: &str,
        login: Login,
        home: &Path,
        implementations: &[Implementation],
        topic: &str,
    ) -> Result<Load> {
        let in_flight =
            if implementations.iter().all(|implementation| *implementation == Implementation::Ottla) {
                "5"
            } else {
                "1"
            };
        let group = format!("{topic}-group");
        let ledger = home.join(format!("{topic}.ledger"));
        let errors = home.join(format!("{topic}.errors"));
        let mut command = login.python("load.py")?;
        command.args([bootstrap, topic, &group]).arg(&ledger).arg(in_flight);
        command.stdin(Stdio::piped()).stdout(Stdio::null());
        command.stderr(fs::File::create(&errors).context("create the load's error file")?);
        let child = process::spawn(command)?;
        Ok(Load { login, child, bootstrap: bootstrap.into(), topic: topic.into(), group, ledger, errors })
    }

    /// Changes the average number of records per second since the start, which is 2,000 by default.
    pub fn set_rate(&mut self, records_per_second: u32) -> Result<()> {
        let stdin = self.child.stdin.as_mut().context("the load has ended")?;
        writeln!(stdin, "{records_per_second}").context("set the rate of the load")
    }

    /// Waits until this many more records than now are acknowledged.
    pub fn await_progress(&mut self, records: usize) -> Result<()> {
        self.await_acknowledged(self.acknowledged("sent ")? + records, "sent ")
    }

    /// Waits until each partition has acknowledged a record. Before that, a change of the leader can lose the first
    /// batch, which librdkafka still reports as delivered. See "Data loss" in `docs/durability.md`.
    pub fn await_first_batches(&mut self) -> Result<()> {
        (0..3).try_for_each(|partition| self.await_acknowledged(1, &format!("sent {partition} ")))
    }

    /// Waits until `goal` lines of the ledger start with `prefix`.
    fn await_acknowledged(&mut self, goal: usize, prefix: &str) -> Result<()> {
        let deadline = Instant::now() + Duration::from_secs(60);
        while self.acknowledged(prefix)? < goal {
            if let Some(status) = self.child.try_wait()? {
                bail!(
                    "the load ended with {status}: {}",
                    fs::read_to_string(&self.errors).unwrap_or_default()
                );
            }
            ensure!(
                Instant::now() < deadline,
                "the load makes no progress: {} of {goal}; its output: {:?}",
                self.acknowledged(prefix)?,
                fs::read_to_string(&self.errors).unwrap_or_default()
            );
            // Another process sends no notification (tidy: thread::sleep).
            std::thread::sleep(Duration::from_millis(20));
        }
        Ok(())
    }

    /// Does `work` while the load's process is held.
    pub fn while_paused<T>(&self, work: impl FnOnce() -> T) -> Result<T> {
        process::signal(self.child.id(), Signal::STOP)?;
        let done = work();
        process::signal(self.child.id(), Signal::CONT)?;
        Ok(done)
    }

    fn acknowledged(&self, prefix: &str) -> Result<usize> {
        Ok(self.facts()?.iter().filter(|line| line.starts_with(prefix)).count())
    }

    fn facts(&self) -> Result<Vec<String>> {
        let text = match fs::read_to_string(&self.ledger) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => String::new(),
            Err(error) => return Err(error).context("read the ledger"),
        };
        // The last line may be half written.
        let whole = text.rfind('\n').map_or(0, |end| end + 1);
        Ok(text[..whole].lines().map(Into::into).collect())
    }

    /// The highest commit acknowledged so far, by partition.
    pub fn committed(&self) -> Result<BTreeMap<i32, i64>> {
        let mut highest = BTreeMap::new();
        for line in self.facts()? {
            if let Some(rest) = line.strip_prefix("committed ") {
                let [partition, offset] = numbers(rest)?;
                let entry = highest.entry(partition as i32).or_insert(offset);
                *entry = offset.max(*entry);
            }
        }
        Ok(highest)
    }

    /// Checks that no committed offset is behind what had been acknowledged before.
    pub fn check_group(&self, before: &BTreeMap<i32, i64>) -> Result<()> {
        let now = group_offsets(&self.login.access, &self.bootstrap, &self.group, &self.topic, 3)?;
        for (partition, offset) in before {
            let found = now.get(partition).copied().unwrap_or(-1);
            ensure!(
                found >= *offset,
                "the group is at offset {found} of partition {partition}, but {offset} was acknowledged; offset resets: {}",
                self.resets()
            );
        }
        Ok(())
    }

    /// Returns librdkafka's log lines about positions that it replaced by `auto.offset.reset` because of a broker's
    /// response. If there are none, either OffsetFetch returned no offset to a member or a commit was lost.
    fn resets(&self) -> String {
        let text = fs::read_to_string(&self.errors).unwrap_or_default();
        let lines: Vec<&str> = text.lines().filter(|line| line.contains("offset reset (at ")).collect();
        lines.join("; ")
    }

    /// Ends the load, lets it drain, and compares what is in the topic with what was acknowledged.
    pub fn finish(mut self) -> Result<Audit> {
        drop(self.child.stdin.take());
        match process::wait(&mut self.child, Duration::from_secs(150))? {
            Some(status) if status.success() => {}
            other => {
                let _ = self.child.kill();
                bail!(
                    "the load ended with {other:?}: {}",
                    fs::read_to_string(&self.errors).unwrap_or_default()
                );
            }
        }
        let mut sent: HashMap<(i64, i64), i64> = HashMap::new();
        // Records that were acknowledged as duplicates have no offset in the response.
        let mut repeated: HashMap<i64, i64> = HashMap::new();
        let mut read: HashMap<(i64, i64), i64> = HashMap::new();
        let (mut commits, mut strange, mut count) = (0, 0, 0);
        for line in self.facts()? {
            let (kind, rest) = line.split_once(' ').context("a ledger line has no kind")?;
            match kind {
                "sent" | "read" => {
                    let [partition, offset, number] = numbers(rest).with_context(|| line.clone())?;
                    if offset < 0 {
                        repeated.insert(number, partition);
                        continue;
                    }
                    let facts = if kind == "sent" { &mut sent } else { &mut read };
                    if let Some(other) = facts.insert((partition, offset), number) {
                        ensure!(other == number, "{kind} at {partition}@{offset}: {other}, then {number}");
                        ensure!(kind == "read", "{partition}@{offset} was acknowledged twice");
                    }
                }
                "committed" => commits += 1,
                "strange" => strange += 1,
                "done" => [count] = numbers(rest)?,
                _ => bail!("unknown ledger line: {line}"),
            }
        }
        let acknowledged = sent.len() + repeated.len();
        ensure!(acknowledged as i64 == count, "{count} records were sent and {acknowledged} acknowledged");
        let acknowledged_at: HashMap<_, _> =
            sent.iter().map(|((partition, offset), number)| ((*number, *partition), *offset)).collect();
        let (mut found, mut last, mut resent) = (HashMap::new(), HashMap::new(), BTreeSet::new());
        for (partition, offset, value) in read_committed_as(&self.login, &self.bootstrap, &self.topic)? {
            let number: i64 = value.parse().context("a record value is not a number")?;
            if sent.get(&(partition, offset)) != Some(&number) && repeated.get(&number) != Some(&partition) {
                let stray = format!("{number} at {partition}@{offset} was never acknowledged there");
                let later = *acknowledged_at.get(&(number, partition)).with_context(|| stray.clone())?;
                let producer = self.producer_of(partition, offset)?;
                let another = self.producer_of(partition, later)?;
                ensure!(
                    offset < later && producer != another,
                    "{stray}, but at {later}; by producers {producer:?} and {another:?}"
                );
                resent.insert((partition, offset));
                continue;
            }
            if let Some(twice) = found.insert(number, (partition, offset)) {
                bail!("{number} is at {twice:?} and again at {partition}@{offset}");
            }
            if let Some(previous) = last.insert(partition, number) {
                ensure!(previous < number, "partition {partition} has {number} after {previous}");
            }
        }
        ensure!(
            found.len() == acknowledged,
            "{acknowledged} records were acknowledged, but the log has {}",
            found.len()
        );
        for ((partition, offset), number) in read {
            ensure!(
                resent.contains(&(partition, offset)) || found.get(&number) == Some(&(partition, offset)),
                "{number} was read at {partition}@{offset}, but the log does not have it there"
            );
        }
        Ok(Audit { acknowledged, repeated: repeated.len(), resent: resent.len(), commits, strange })
    }

    /// Producer id and epoch of the batch that has this offset.
    fn producer_of(&self, partition: i64, offset: i64) -> Result<(i64, i16)> {
        for node in self.bootstrap.split(',') {
            let mut connection =
                self.login.access.connect(node.parse().context("parse an address")?, TIMEOUT)?;
            let (error, batches) = connection.fetch(&self.topic, partition as i32, offset)?;
            if error == 0 {
                let mut header = Cursor(&batches);
                header.take(43)?;
                return Ok((header.i64()?, header.i16()?));
            }
        }
        bail!("no node leads {}-{partition}", self.topic)
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Returns the partition, offset and value of every committed record of a topic, as librdkafka reads them.
pub fn read_committed(bootstrap: &str, topic: &str) -> Result<Vec<(i64, i64, String)>> {
    read_committed_as(&Login::default(), bootstrap, topic)
}

fn read_committed_as(login: &Login, bootstrap: &str, topic: &str) -> Result<Vec<(i64, i64, String)>> {
    let mut python = login.python("audit.py")?;
    python.args([bootstrap, topic]);
    let output = process::output(python, Duration::from_secs(90))?;
    ensure!(output.status.success(), "audit failed: {}", String::from_utf8_lossy(&output.stderr));
    let parse = |line: &str| {
        let (_, partition, offset, _, value): (String, i64, i64, Option<String>, String) =
            serde_json::from_str(line).with_context(|| format!("parse {line}"))?;
        Ok((partition, offset, value))
    };
    String::from_utf8_lossy(&output.stdout).lines().map(parse).collect()
}

/// Committed offsets of a group, by OffsetFetch version 1 from its coordinator, whichever node that is by now.
fn group_offsets(
    access: &Access,
    bootstrap: &str,
    group: &str,
    topic: &str,
    partitions: i32,
) -> Result<BTreeMap<i32, i64>> {
    let deadline = Instant::now() + Duration::from_secs(40);
    let nodes: Vec<&str> = bootstrap.split(',').collect();
    let mut last = anyhow::anyhow!("no node to query");
    for node in nodes.iter().cycle() {
        match ask_coordinator(access, node, group, topic, partitions) {
            Ok(Some(offsets)) => return Ok(offsets),
            Ok(None) => {}
            Err(error) => last = error,
        }
        if Instant::now() > deadline {
            return Err(last.context("the group's coordinator did not become available again"));
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    Err(last)
}

/// `None` while the coordinator is not there, still loads or has moved.
fn ask_coordinator(
    access: &Access,
    node: &str,
    group: &str,
    topic: &str,
    partitions: i32,
) -> Result<Option<BTreeMap<i32, i64>>> {
    let mut connection = access.connect(node.parse().context("parse an address")?, TIMEOUT)?;
    // FindCoordinator makes the node load (or create) the offsets topic.
    let response = connection.query(&request(10, 0, 7, Header::Plain, Body::new().string(group)))?;
    let mut cursor = Cursor(&response);
    let (error, _id, host, port) = (cursor.i16()?, cursor.i32()?, cursor.string()?, cursor.i32()?);
    if error != 0 {
        return Ok(None);
    }
    let coordinator = format!("{host}:{port}").parse().context("parse the coordinator's address")?;
    let mut body = Body::new().string(group).i32(1).string(topic).i32(partitions);
    for partition in 0..partitions {
        body = body.i32(partition);
    }
    let response = access.connect(coordinator, TIMEOUT)?.query(&request(9, 1, 8, Header::Plain, body))?;
    let mut cursor = Cursor(&response);
    ensure!(cursor.i32()? == 1 && cursor.string()? == topic, "the OffsetFetch response is for another topic");
    let mut offsets = BTreeMap::new();
    for _ in 0..cursor.i32()? {
        let (partition, offset) = (cursor.i32()?, cursor.i64()?);
        cursor.string()?;
        match cursor.i16()? {
            0 => drop(offsets.insert(partition, offset)),
            14..=16 => return Ok(None),
            error => bail!("OffsetFetch of partition {partition}: error {error}"),
        }
    }
    Ok(Some(offsets))
}

fn numbers<const N: usize>(text: &str) -> Result<[i64; N]> {
    let parsed: Vec<i64> =
        text.split(' ').map(str::parse).collect::<Result<_, _>>().context("parse a fact")?;
    parsed.try_into().map_err(|_| anyhow::anyhow!("expected {N} numbers in the ledger line {text}"))
}
