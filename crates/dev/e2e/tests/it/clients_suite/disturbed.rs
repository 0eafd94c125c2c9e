//! A producer with a ledger and a consumer group, while brokers die and networks fail. Accepted records must arrive
//! once, in order, at the acknowledged offset, and committed records must not be read again. kafka-clients runs through
//! the same faults concurrently.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Stdio};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use ottla_client::blocking::{Consumer, Producer};
use ottla_client::{ClientConfig, Receipt, Record};
use ottla_e2e::cluster::{Cluster, Shape, pause};
use ottla_e2e::network::CLIENTS;
use ottla_e2e::node::Implementation;
use ottla_e2e::{artifacts, process};

use super::{LIMIT, of};

const TOPIC: &str = "suite-disturbed";
const TOPIC_OF_JAVA: &str = "suite-disturbed-java";
const PARTITIONS: i32 = 3;
/// The number of each record, by partition and offset.
type Ledger = BTreeMap<(i32, i64), u64>;

/// Records on their way at a time, so that a disturbance always meets some and memory stays small.
const UNDER_WAY: usize = 500;

/// Leaders are killed with SIGKILL one after the other, each coming back before the next goes.
pub fn kills(implementation: Implementation) -> Result<()> {
    let kills: i32 = variable("E2E_KILLS", 3)?;
    disturbed(implementation, |cluster| {
        for round in 0..kills {
            let leader = cluster.leader(TOPIC, round % PARTITIONS)?;
            cluster.kill(&[leader])?;
            cluster.leader_among(TOPIC, round % PARTITIONS, |id| id != leader)?;
            cluster.launch(&[leader])?;
            cluster.await_in_sync()?;
        }
        Ok(())
    })
}

/// Requests and responses are delayed, then dropped, and then the connections work again.
pub fn cuts(implementation: Implementation) -> Result<()> {
    let lasting = Duration::from_secs(variable("E2E_CUT_SECONDS", 20)?);
    disturbed(implementation, |cluster| {
        let end = Instant::now() + lasting;
        for round in 0.. {
            let leader = cluster.leader(TOPIC, round % PARTITIONS)?;
            match round % 2 {
                0 => cluster.cut_clients(leader)?,
                _ => {
                    let late = Duration::from_millis(50)..Duration::from_millis(800);
                    cluster
                        .network()
                        .slow(&[(CLIENTS, leader as usize), (leader as usize, CLIENTS)], late)?;
                }
            }
            let until = Instant::now() + Duration::from_secs(4);
            while Instant::now() < until {
                pause();
            }
            cluster.network().heal()?;
            if Instant::now() >= end {
                return Ok(());
            }
        }
        Ok(())
    })
}

fn variable<T: std::str::FromStr<Err: std::error::Error + Send + Sync + 'static>>(
    name: &str,
    otherwise: T,
) -> Result<T> {
    match std::env::var(name) {
        Ok(value) => value.parse().with_context(|| format!("{name}={value} is not a number")),
        Err(_) => Ok(otherwise),
    }
}

fn disturbed(implementation: Implementation, disturb: impl FnOnce(&mut Cluster) -> Result<()>) -> Result<()> {
    let mut cluster = Cluster::start(&Shape::of(&[implementation; 3]))?;
    let outcome = load(&mut cluster, disturb);
    cluster.explained(outcome)
}

fn load(cluster: &mut Cluster, disturb: impl FnOnce(&mut Cluster) -> Result<()>) -> Result<()> {
    cluster.create_topic(TOPIC, PARTITIONS, 3)?;
    cluster.create_topic(TOPIC_OF_JAVA, PARTITIONS, 3)?;
    let java = begin_in_java("endure", &cluster.bootstrap(), TOPIC_OF_JAVA)?;
    let config = ClientConfig::new(&cluster.bootstrap())
        .with("request.timeout.ms", 5000)?
        .with("batch.size", 2000)?
        .with("compression.type", "lz4")?;
    let (ends, sent) = (AtomicBool::new(false), OnceLock::new());
    let (ledger, read) = std::thread::scope(|scope| {
        let producer = scope.spawn(|| produce(&config, &ends));
        let member = scope.spawn(|| read_in_group(&config, &sent));
        let disturbed = disturb(cluster);
        ends.store(true, Ordering::Release);
        let ledger = producer.join().expect("the producer does not panic");
        // Where it failed, the member is not to wait for more.
        let _ = sent.set(ledger.as_ref().map_or(0, Ledger::len));
        let read = member.join().expect("the member does not panic");
        let endured = end_in_java(java);
        disturbed?;
        endured?;
        anyhow::Ok((ledger?, read?))
    })?;
    eprintln!("e2e: {} records acknowledged while disturbed", ledger.len());
    ensure!(read == ledger, "the group has read {} records, {} were sent", read.len(), ledger.len());
    audit(&config, &ledger)
}

/// Records by where they were acknowledged. All that was taken must be.
fn produce(config: &ClientConfig, ends: &AtomicBool) -> Result<Ledger> {
    let producer = Producer::new(config)?;
    let mut ledger = Ledger::new();
    let mut under_way: std::collections::VecDeque<(u64, Receipt)> = Default::default();
    let mut settle = |number: u64, receipt: Receipt| {
        let at = receipt.wait().with_context(|| format!("record {number}"))?;
        let before = ledger.insert((at.partition, at.offset.0), number);
        ensure!(
            before.is_none(),
            "records {number} and {before:?} were acknowledged at the same offset {}",
            at.offset
        );
        Ok(())
    };
    for number in 0.. {
        if ends.load(Ordering::Acquire) {
            break;
        }
        let value = number.to_string();
        let partition = (number % PARTITIONS as u64) as i32;
        under_way.push_back((number, producer.send(Record::to(TOPIC).value(&value).partition(partition))?));
        if under_way.len() >= UNDER_WAY
            && let Some((number, receipt)) = under_way.pop_front()
        {
            settle(number, receipt)?;
        }
    }
    for (number, receipt) in under_way {
        settle(number, receipt)?;
    }
    producer.close(Duration::from_secs(20))?;
    Ok(ledger)
}

/// Reads as the only member of a group, from the beginning until there are as many records as were sent in the end.
fn read_in_group(config: &ClientConfig, sent: &OnceLock<usize>) -> Result<Ledger> {
    let config = config.clone().with("group.id", TOPIC)?;
    let mut consumer =
        Consumer::new(&config.with("auto.offset.reset", "earliest")?.with("enable.auto.commit", "false")?)?;
    consumer.subscribe([TOPIC])?;
    let (mut read, mut next, mut committed) = (Ledger::new(), BTreeMap::new(), BTreeMap::new());
    let mut heard = Instant::now();
    while sent.get().is_none_or(|sent| read.len() < *sent) {
        for record in &consumer.poll(Duration::from_millis(100))? {
            let (partition, offset) = (record.partition(), record.offset().0);
            let done = committed.get(&partition).copied().unwrap_or(0);
            ensure!(offset >= done, "{partition}@{offset} was read again after {done} was committed");
            read.insert((partition, offset), number(record.value())?);
            next.insert(partition, offset + 1);
            heard = Instant::now();
        }
        ensure!(heard.elapsed() < LIMIT, "the group stopped reading after {} records", read.len());
        if consumer.commit().is_ok() {
            committed.clone_from(&next);
        }
    }
    consumer.close()?;
    Ok(read)
}

/// Starts the task with this name in `SuiteClient.java`, and returns once it is running. It runs until it is stopped.
pub fn begin_in_java(what: &str, bootstrap: &str, topic: &str) -> Result<Child> {
    let path = format!("{}:{}", artifacts::java_classes()?.display(), artifacts::jars("broker")?);
    let mut java = process::bound("java");
    java.args(["-Xmx1g", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", &path]);
    java.args(["SuiteClient", what, bootstrap, topic]);
    java.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = process::spawn(java)?;
    let mut line = String::new();
    BufReader::new(child.stdout.as_mut().context("take its stdout")?).read_line(&mut line)?;
    ensure!(!line.is_empty(), "kafka-clients exited before its task started");
    Ok(child)
}

pub fn end_in_java(mut child: Child) -> Result<()> {
    // If the process has already exited, its status reports why.
    let _ = child.stdin.as_mut().context("take its stdin")?.write_all(b"enough");
    let status = process::wait(&mut child, LIMIT)?;
    if status.is_none() {
        child.kill().context("kill kafka-clients")?;
        child.wait().context("wait for kafka-clients")?;
    }
    ensure!(status.is_some_and(|status| status.success()), "kafka-clients ended with {status:?}");
    Ok(())
}

fn number(value: Option<&[u8]>) -> Result<u64> {
    std::str::from_utf8(value.context("a record without a value")?)?
        .parse()
        .context("a value that was not sent")
}

/// Reads all there is and compares it with the ledger.
fn audit(config: &ClientConfig, ledger: &Ledger) -> Result<()> {
    ensure!(ledger.len() > UNDER_WAY, "only {} records were acknowledged", ledger.len());
    let mut consumer = Consumer::new(&config.clone().with("auto.offset.reset", "earliest")?)?;
    let partitions = of(TOPIC, PARTITIONS);
    consumer.assign(partitions.clone())?;
    let ends = consumer.end_offsets(&partitions)?;
    let mut last = BTreeMap::new();
    let mut read = BTreeMap::new();
    let deadline = Instant::now() + Duration::from_secs(120);
    for partition in &partitions {
        while consumer.position(partition)? < ends[partition] {
            ensure!(Instant::now() < deadline, "{partition} was not read to its end");
            for record in &consumer.poll(Duration::from_millis(500))? {
                let number = number(record.value())?;
                let before = last.insert(record.partition(), number);
                ensure!(before.is_none_or(|before| before < number), "{number} is stored after {before:?}");
                read.insert((record.partition(), record.offset().0), number);
            }
        }
    }
    ensure!(read.len() == ledger.len(), "the log has {} records, but {} were sent", read.len(), ledger.len());
    ensure!(read == *ledger, "records are not at the acknowledged offsets");
    Ok(())
}
