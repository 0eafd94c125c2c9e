//! One of the two clusters of a mirror: its Ottla nodes on loopback, and the commands and Java clients that use it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use ottla_e2e::cluster::eventually_within;
use ottla_e2e::disk::Disk;
use ottla_e2e::node::{Implementation, Node, Place, Roles, free_ports};
use ottla_e2e::security::{configs, properties};
use ottla_e2e::tools::{self, Jars};
use ottla_e2e::{artifacts, process};
use serde_json::Value;
use tempfile::TempDir;

pub const TIMEOUT: Duration = Duration::from_secs(90);
const DESTINATION_ID: &str = "e2eDestinationAAAAAAAA";
const QUICK: &str = "broker.session.timeout.ms=3000
broker.heartbeat.interval.ms=500
replica.lag.time.max.ms=4000
offsets.topic.num.partitions=3
transaction.state.log.num.partitions=3
auto.create.topics.enable=false
mirror.metadata.refresh.interval.ms=300";

pub fn eventually<T>(check: impl FnMut() -> Result<T>) -> Result<T> {
    eventually_within(TIMEOUT, check)
}

/// A cluster of up to three Ottla nodes, in the order of their ids.
pub struct Nodes(pub Vec<Node>);

impl Nodes {
    /// Starts combined nodes whose cluster id differs from that of every source.
    pub fn destination(size: usize, extra: &str) -> Result<Self> {
        Self::start(DESTINATION_ID, &vec![Roles::Combined; size], extra)
    }

    /// Starts a cluster whose topics have a replica on every combined node.
    pub fn start(cluster_id: &str, roles: &[Roles], extra: &str) -> Result<Self> {
        let ports = free_ports::<6>()?;
        let place = |(id, (ports, roles)): (i32, (&[_], &Roles))| Place {
            id,
            roles: *roles,
            broker: ports[0],
            controller: ports[1],
            namespace: None,
            disk: Disk::Plain,
        };
        let places: Vec<Place> = (1..).zip(ports.chunks(2).zip(roles)).map(place).collect();
        let controllers = places.iter().filter(|place| place.roles.controller());
        let voters: Vec<_> = controllers.map(|place| format!("{}@{}", place.id, place.controller)).collect();
        let (replicas, in_sync) = (voters.len(), voters.len().min(2));
        let extra = format!(
            "controller.quorum.voters={}\ndefault.replication.factor={replicas}\nmin.insync.replicas={in_sync}\n\
             offsets.topic.replication.factor={replicas}\ntransaction.state.log.replication.factor={replicas}\n\
             transaction.state.log.min.isr={in_sync}\n{QUICK}\n{extra}",
            voters.join(",")
        );
        let mut nodes = Self(Vec::new());
        for place in places {
            let node = Node::create(Implementation::Ottla, place, &extra)?;
            node.format_as(cluster_id, &[])?;
            nodes.0.push(node);
        }
        nodes.launch()?;
        Ok(nodes)
    }

    /// Starts all nodes that do not run, and waits until they respond.
    pub fn launch(&mut self) -> Result<()> {
        for node in &mut self.0 {
            if !node.runs() {
                node.spawn_as(Implementation::Ottla)?;
            }
        }
        let deadline = Instant::now() + TIMEOUT;
        for node in &mut self.0 {
            while !node.ready(deadline)? {
                process::pause();
            }
        }
        Ok(())
    }

    /// Waits until every node reports all replicas as in sync.
    pub fn await_in_sync(&self) -> Result<()> {
        eventually(|| {
            self.0.iter().try_for_each(|node| {
                let partitions = node.connect(TIMEOUT)?.metadata()?.partitions;
                let lagging =
                    partitions.iter().find(|(_, it)| it.leader < 0 || it.isr.len() < it.replicas.len());
                ensure!(lagging.is_none(), "node {} reports {lagging:?}", node.id());
                Ok(())
            })
        })
    }

    pub fn site(&self) -> Result<Site> {
        Site::new(&self.0.iter().map(Node::bootstrap).collect::<Vec<_>>().join(","), &[])
    }

    /// Adds the last lines of every node's log to an error.
    pub fn explained<T>(&self, outcome: Result<T>) -> Result<T> {
        self.0.iter().fold(outcome, |outcome, node| node.explained(outcome))
    }
}

/// A record as `MirrorClient.java` prints it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Record {
    pub partition: i32,
    pub offset: i64,
    pub key: String,
    /// The value, the timestamp and the headers.
    pub rest: String,
}

pub type Records = BTreeSet<Record>;

/// What a consumer sees of a topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Dump {
    /// The start and the end of each partition.
    pub offsets: BTreeMap<i32, (i64, i64)>,
    pub records: Records,
}

pub const COMMITTED: &str = "read_committed";
pub const UNCOMMITTED: &str = "read_uncommitted";

/// The clients of a cluster. Their arguments are separated by spaces.
pub struct Site {
    pub bootstrap: String,
    home: TempDir,
}

impl Site {
    pub fn new(bootstrap: &str, login: &[(String, String)]) -> Result<Self> {
        let site = Self { bootstrap: bootstrap.to_owned(), home: tempfile::tempdir()? };
        site.write("client.properties", &site.configs(login))?;
        Ok(site)
    }

    fn configs(&self, others: &[(String, String)]) -> String {
        properties(&[&configs([("bootstrap.servers", &self.bootstrap)]), others].concat())
    }

    fn write(&self, name: &str, text: &str) -> Result<()> {
        fs::write(self.home.path().join(name), text).with_context(|| format!("write {name}"))
    }

    /// Runs a command of `ottla`, which must succeed, and returns its stdout.
    pub fn ottla(&self, arguments: &str) -> Result<String> {
        let mut command = process::bound(&artifacts::ottla_binary()?.canonicalize()?.display().to_string());
        command
            .args(arguments.split(' '))
            .env("OTTLA_CLIENT_CONFIG", "client.properties")
            .current_dir(self.home.path());
        let output = process::output(command, TIMEOUT)?;
        let [stdout, stderr] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
        ensure!(output.status.success(), "ottla {arguments}: {}\n{stdout}{stderr}", output.status);
        Ok(stdout.into_owned())
    }

    pub fn prints(&self, arguments: &str, part: &str) -> Result<()> {
        let printed = self.ottla(arguments)?;
        ensure!(printed.contains(part), "ottla {arguments} does not print {part:?}:\n{printed}");
        Ok(())
    }

    /// Creates a mirror of another cluster. `others` are its configs apart from the address.
    pub fn create_mirror(&self, name: &str, source: &Site, others: &[(String, String)]) -> Result<()> {
        self.write("mirror.properties", &source.configs(others))?;
        self.ottla(&format!("mirrors create {name} --mirror-config mirror.properties")).map(drop)
    }

    /// Waits until `ottla mirrors describe` prints rows for a topic, all of which satisfy `is_reached`.
    pub fn await_rows(&self, mirror: &str, topic: &str, is_reached: impl Fn(&Value) -> bool) -> Result<()> {
        eventually(|| {
            let printed = self.ottla(&format!("mirrors describe {mirror} --output json"))?;
            let mut rows: Vec<Value> = serde_json::from_str(&printed).context("parse the description")?;
            rows.retain(|row| row["topic"] == topic);
            ensure!(!rows.is_empty() && rows.iter().all(&is_reached), "the rows of {topic} are {rows:?}");
            Ok(())
        })
    }

    /// Runs a command of `MirrorClient.java`.
    pub fn java(&self, arguments: &str) -> Result<Dump> {
        let file = self.home.path().join("client.properties").display().to_string();
        let words: Vec<String> =
            [&*file].into_iter().chain(arguments.split(' ')).map(str::to_owned).collect();
        let outcome = tools::runner()?.call(Jars::Broker, "MirrorClient", &words, b"", TIMEOUT)?;
        ensure!(outcome.status == 0, "MirrorClient {arguments}: {}", outcome.stderr);
        let mut dump = Dump::default();
        for line in outcome.stdout.lines() {
            let is_new = match line.splitn(5, ' ').collect::<Vec<_>>()[..] {
                ["offsets", partition, start, end] => {
                    dump.offsets.insert(partition.parse()?, (start.parse()?, end.parse()?)).is_none()
                }
                ["record", partition, offset, key, rest] => {
                    let (partition, offset) = (partition.parse()?, offset.parse()?);
                    dump.records.insert(Record {
                        partition,
                        offset,
                        key: key.to_owned(),
                        rest: rest.to_owned(),
                    })
                }
                _ => bail!("MirrorClient {arguments} prints {line:?}"),
            };
            ensure!(is_new, "MirrorClient {arguments} prints {line:?} twice");
        }
        Ok(dump)
    }

    pub fn dump(&self, topic: &str, isolation_level: &str) -> Result<Dump> {
        self.java(&format!("dump {topic} {isolation_level}"))
    }

    /// Writes with new idempotent and transactional producers, and returns the records that were committed.
    pub fn write_round(&self, topic: &str, codec: &str) -> Result<Records> {
        let mut committed = self.java(&format!("send {topic} 3 {codec}"))?.records;
        self.java(&format!("send {topic} 2 {codec} {topic}-writer abort"))?;
        committed.extend(self.java(&format!("send {topic} 3 {codec} {topic}-writer commit"))?.records);
        Ok(committed)
    }

    /// Waits until a read-committed consumer sees exactly these records.
    pub fn await_committed(&self, topic: &str, expected: &Records) -> Result<()> {
        eventually(|| same(&self.dump(topic, COMMITTED)?.records, expected))
            .with_context(|| format!("read {topic}"))
    }

    /// Waits until consumers see the same offsets and records as in another cluster, under both isolation levels.
    pub fn await_equal(&self, other: &Site, topic: &str) -> Result<()> {
        eventually(|| {
            [COMMITTED, UNCOMMITTED].into_iter().try_for_each(|level| {
                let (found, expected) = (self.dump(topic, level)?, other.dump(topic, level)?);
                let (ours, theirs) = (found.offsets, expected.offsets);
                ensure!(
                    ours == theirs,
                    "with {level}, {topic} has the offsets {ours:?} instead of {theirs:?}"
                );
                same(&found.records, &expected.records)
                    .with_context(|| format!("compare {topic} with {level}"))
            })
        })
    }
}

/// Fails with the first differences between two sets of records.
pub fn same(found: &Records, expected: &Records) -> Result<()> {
    let [missing, unexpected] = [(expected, found), (found, expected)]
        .map(|(one, other)| one.difference(other).take(5).collect::<Vec<_>>());
    ensure!(found == expected, "missing records: {missing:?}; unexpected records: {unexpected:?}");
    Ok(())
}
