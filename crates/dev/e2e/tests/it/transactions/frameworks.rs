//! Kafka Streams and Kafka Connect with exactly-once guarantees. The application and the node are killed while a
//! transaction is open, and the output must still be exact.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::SocketAddr;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use ottla_e2e::cluster::TIMEOUT;
use ottla_e2e::node::{self, Implementation, Node};
use ottla_e2e::wire::Connection;
use ottla_e2e::{artifacts, load};
use rustix::process::Signal;
use serde_json::{Value, json};

use super::PROPERTIES;
use super::feeder::{self, Feeder};
use super::observer::{Isolation, Observer, eventually};
use super::program::{self, Program};

const OUTPUT: &str = "output";
/// How many distinct words the Streams application counts.
pub const WORDS: usize = 7;

/// A word count with a repartition topic and a RocksDB store writes the counts 1, 2, 3, … for each word.
pub fn streams() -> Result<()> {
    let (mut node, observer) = start_node()?;
    observer.create_topics(&["input", OUTPUT], &[&[1], &[1]])?;
    let (state, bootstrap) = (node.home().join("streams"), node.bootstrap());
    let feeder = Feeder::start(feeder::to_topic(&observer, "input", 2, word)?);
    let fed = run_with_kills(&mut node, &observer, feeder, |start| {
        // The last instance has another transactional id, so its predecessor's transaction must time out.
        let dir = state.join(if start < 2 { "first" } else { "empty" });
        let mut java = program::java(&artifacts::framework_jars("streams")?, "WordCount")?;
        java.args([&bootstrap, "count", "input", OUTPUT]).arg(dir);
        // RocksDB unpacks its library, and a killed JVM does not delete it.
        fs::create_dir_all(&state)?;
        java.env("ROCKSDB_SHAREDLIB_DIR", &state);
        Program::start(java)
    })?;

    audit_counts(&bootstrap, OUTPUT, fed)?;
    observer.partitions("count-words-repartition")?;
    let changes = observer.count("count-counts-changelog", Isolation::Committed)?;
    ensure!(changes == fed, "the changelog has {changes} records for {fed} updates");
    Ok(())
}

/// Checks that the output has the counts 1, 2, 3, … of each word among the first `fed` values of [`word`].
pub fn audit_counts(bootstrap: &str, output: &str, fed: usize) -> Result<()> {
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for (partition, offset, value) in load::read_committed(bootstrap, output)? {
        let (word, count) = value.split_once('=').with_context(|| format!("parse {value}"))?;
        let last = counts.entry(word.into()).or_default();
        ensure!(count.parse() == Ok(*last + 1), "{value} at {partition}@{offset} follows the count {last}");
        *last += 1;
    }
    let mut expected: BTreeMap<String, usize> = BTreeMap::new();
    (0..fed).for_each(|number| *expected.entry(word(number)).or_default() += 1);
    ensure!(counts == expected, "the counts are {counts:?} instead of {expected:?}");
    Ok(())
}

pub fn word(number: usize) -> String {
    format!("word{}", number % WORDS)
}

/// A distributed worker with `exactly.once.source.support` copies each line of a growing file once.
pub fn connect() -> Result<()> {
    let (mut node, observer) = start_node()?;
    observer.create_topics(&[OUTPUT], &[&[1]])?;
    let (source, properties) = (node.home().join("lines"), node.home().join("connect.properties"));
    let [rest] = node::free_ports()?;
    fs::write(&properties, worker_properties(&node.bootstrap(), rest))?;
    let mut file = File::create(&source)?;
    let feeder = Feeder::start(move |numbers| {
        let lines: String = numbers.map(|number| format!("{number}\n")).collect();
        Ok(file.write_all(lines.as_bytes())?)
    });
    let fed = run_with_kills(&mut node, &observer, feeder, |start| {
        let mut java = program::java(
            &artifacts::framework_jars("connect")?,
            "org.apache.kafka.connect.cli.ConnectDistributed",
        )?;
        java.arg(&properties);
        let worker = Program::start(java)?;
        // Later workers find the connector in the config topic.
        if start == 0 {
            worker.explained(eventually(|| put(rest, "/connectors/lines/config", &connector(&source))))?;
        }
        Ok(worker)
    })?;

    let records = load::read_committed(&node.bootstrap(), OUTPUT)?;
    for (number, (_, offset, value)) in records.iter().enumerate() {
        ensure!(value.parse() == Ok(number), "offset {offset} has line {value} instead of line {number}");
    }
    ensure!(records.len() == fed, "the topic has {} of {fed} lines", records.len());
    Ok(())
}

fn worker_properties(bootstrap: &str, rest: SocketAddr) -> String {
    format!(
        "bootstrap.servers={bootstrap}
group.id=connect
exactly.once.source.support=enabled
listeners=http://{rest}
key.converter=org.apache.kafka.connect.storage.StringConverter
value.converter=org.apache.kafka.connect.storage.StringConverter
plugin.discovery=service_load
config.storage.topic=connect-configs
config.storage.replication.factor=1
offset.storage.topic=connect-offsets
offset.storage.replication.factor=1
offset.storage.partitions=2
status.storage.topic=connect-status
status.storage.replication.factor=1
status.storage.partitions=1
scheduled.rebalance.max.delay.ms=0
heartbeat.interval.ms=500
"
    )
}

fn connector(source: &Path) -> Value {
    json!({
        "connector.class": "org.apache.kafka.connect.file.FileStreamSourceConnector",
        "file": source,
        "topic": OUTPUT,
        "exactly.once.support": "required",
        "transaction.boundary": "interval",
        "transaction.boundary.interval.ms": "1500",
    })
}

/// Sends an HTTP PUT request, and fails unless the status is 2xx.
fn put(address: SocketAddr, path: &str, body: &Value) -> Result<()> {
    let body = body.to_string();
    let mut stream = Connection::open(address, TIMEOUT)?.stream;
    let head =
        format!("PUT {path} HTTP/1.0\r\nContent-Type: application/json\r\nContent-Length: {}", body.len());
    stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    let status = response.split(' ').nth(1);
    ensure!(status.is_some_and(|status| status.starts_with('2')), "PUT {path} failed: {response}");
    Ok(())
}

fn start_node() -> Result<(Node, Observer)> {
    let node = Node::start(Implementation::under_test(), PROPERTIES)?;
    let observer = Observer::new(&node.bootstrap())?;
    Ok((node, observer))
}

/// Kills the application, the node, and the application again. Returns the number of records fed, once the output has
/// as many. `start` is called with 0, 1 and 2.
fn run_with_kills(
    node: &mut Node,
    observer: &Observer,
    feeder: Feeder,
    mut start: impl FnMut(usize) -> Result<Program>,
) -> Result<usize> {
    let mut application = start(0)?;
    let outcome = (|| {
        for restart in [Some(1), None, Some(2)] {
            await_progress(observer)?;
            pause_in_transaction(observer, &application)?;
            if let Some(number) = restart {
                application.signal(Signal::KILL)?;
                application.child.wait()?;
                application = start(number)?;
            } else {
                node.kill()?;
                node.launch()?;
                application.signal(Signal::CONT)?;
            }
        }
        await_progress(observer)?;
        let fed = feeder.finish()?;
        observer.await_records(OUTPUT, fed)?;
        observer.await_no_open_transaction()?;
        let aborted =
            observer.count(OUTPUT, Isolation::Uncommitted)? - observer.count(OUTPUT, Isolation::Committed)?;
        ensure!(aborted > 0, "no kill aborted a record");
        eprintln!("e2e: {fed} records fed and {aborted} aborted");
        Ok(fed)
    })();
    application.explained(node.explained(outcome))
}

fn await_progress(observer: &Observer) -> Result<()> {
    observer.await_records(OUTPUT, observer.count(OUTPUT, Isolation::Committed)? + 30)
}

/// Pauses the application at a moment when it has an ongoing transaction with records in the output.
fn pause_in_transaction(observer: &Observer, application: &Program) -> Result<()> {
    let partitions = observer.partitions(OUTPUT)?;
    application.pause_while(|| {
        ensure!(!observer.unstable(&partitions)?.is_empty(), "the output has no open transaction");
        Ok(())
    })
}
