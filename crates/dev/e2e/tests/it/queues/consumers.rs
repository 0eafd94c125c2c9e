//! The consumers of four libraries on a delayed topic. Their fetches wait for up to 5 s, so only the broker's timer can
//! deliver a record on time.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::thread;

use anyhow::{Context, Result, ensure};
use ottla_client::blocking::{Producer, block_on};
use ottla_client::{Client, Record, Target};
use ottla_e2e::cluster::{Cluster, Hosts, Shape, TIMEOUT};
use ottla_e2e::node::Implementation;
use ottla_e2e::{artifacts, process};
use ottla_model::{Millis, NodeId};
use ottla_protocol::api::diagnose::DiagnoseRequest;

use super::{configure_topic, now};
use crate::transactions::observer::Observer;
use crate::transactions::program::{self, Program};

const LIBRARIES: [&str; 4] = ["java", "librdkafka", "franz-go", "kafkajs"];
const DELAY_MS: i64 = 1_300;
const RECORDS: usize = 4;
/// The bound on the lateness of each consumer's best record. The others may meet a busy machine.
const LATE_MS_MAX: i64 = 200;
const PROPERTIES: &str = "broker.rack=rack-{id}\ngroup.initial.rebalance.delay.ms=0\n\
    replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector\n";

pub fn run() -> Result<()> {
    let shape =
        Shape { extra: PROPERTIES.into(), hosts: Hosts::Loopback, ..Shape::of(&[Implementation::Ottla; 3]) };
    let mut cluster = Cluster::start(&shape)?;
    cluster.await_in_sync()?;
    let observer = Observer::new(&cluster.bootstrap())?;
    for isolation in ["read_uncommitted", "read_committed"] {
        for broker in [1, 2] {
            let outcome = read(&observer, &cluster.node(1).bootstrap(), isolation, broker);
            cluster.explained(outcome.with_context(|| format!("{isolation} from broker {broker}")))?;
        }
    }
    Ok(())
}

/// Reads a topic that broker 1 leads, from the rack of `broker`.
fn read(observer: &Observer, bootstrap: &str, isolation: &str, broker: i32) -> Result<()> {
    let (topic, rack) = (format!("{isolation}-{broker}"), format!("rack-{broker}"));
    observer.create_topics(&[&topic], &[&[1, 2, 3]])?;
    let configs =
        [("delivery.delay.ms", &*DELAY_MS.to_string()), ("message.timestamp.type", "LogAppendTime")];
    configure_topic(observer, &topic, &configs)?;
    let start = |library| Reader::start(command(library, [bootstrap, &topic, "1000", isolation, &rack])?);
    let readers = LIBRARIES.into_iter().map(start).collect::<Result<Vec<_>>>()?;
    let producer = Producer::new(&observer.config().clone().with("transactional.id", &topic)?)?;
    producer.init_transactions()?;
    let mut lateness = vec![Vec::new(); readers.len()];
    for _ in 0..RECORDS {
        producer.begin_transaction()?;
        let stored = producer.send(Record::to(&topic).value("v"))?.wait()?;
        producer.commit_transaction()?;
        for (reader, lateness) in readers.iter().zip(&mut lateness) {
            let (line, arrival) =
                reader.program.explained(reader.lines.recv_timeout(TIMEOUT).context("await a record"))?;
            ensure!(
                line == format!("{} v", stored.offset),
                "{line:?} is not the record at {}",
                stored.offset
            );
            lateness.push(arrival - (stored.log_append_time + DELAY_MS));
        }
    }
    for (library, lateness) in LIBRARIES.iter().zip(lateness) {
        eprintln!("e2e: {library}, {isolation}, broker {broker}: {lateness:?} ms after the due time");
        let best = lateness.iter().min().copied().unwrap_or(-1);
        ensure!(
            (0..=LATE_MS_MAX).contains(&best),
            "{library} got its records {lateness:?} ms after their due times"
        );
    }
    let (client, request) =
        (Client::new(observer.config())?, DiagnoseRequest { clients: true, ..Default::default() });
    let call = |_| client.call_private(Target::Node(NodeId(broker)), request.clone());
    let clients = block_on(client.retry(TIMEOUT, "Diagnose", call))?.clients;
    let served = clients.iter().filter(|it| it.topics.iter().any(|name| **name == *topic)).count();
    ensure!(served >= readers.len(), "the broker has served only {served} connections");
    Ok(())
}

fn command(library: &str, arguments: [&str; 5]) -> Result<Command> {
    let mut command = match library {
        "java" => program::java_with(&artifacts::group_classes()?, &artifacts::client_api_jars()?, "Reader")?,
        "franz-go" => process::bound(&artifacts::go_reader()?.display().to_string()),
        "kafkajs" => {
            let mut node = process::bound("node");
            node.arg(artifacts::kafkajs_client()?.join("reader.js"));
            node
        }
        _ => {
            let (mut kcat, [bootstrap, topic, _, isolation, rack]) = (process::bound("kcat"), arguments);
            kcat.args([
                "-C",
                "-u",
                "-q",
                "-b",
                bootstrap,
                "-t",
                topic,
                "-f",
                "%o %s\n",
                "-Xfetch.wait.max.ms=5000",
            ]);
            kcat.args([format!("-Xisolation.level={isolation}"), format!("-Xclient.rack={rack}")]);
            return Ok(kcat);
        }
    };
    command.args(arguments);
    Ok(command)
}

/// A consumer's process, and its lines with the times at which it printed them.
struct Reader {
    program: Program,
    lines: Receiver<(String, Millis)>,
}

impl Reader {
    fn start(mut command: Command) -> Result<Reader> {
        command.stdout(Stdio::piped());
        let (mut program, (sender, lines)) = (Program::start(command)?, mpsc::channel());
        let output = BufReader::new(program.child.stdout.take().context("take the consumer's stdout")?);
        thread::spawn(move || {
            output.lines().map_while(Result::ok).try_for_each(|line| sender.send((line, now())))
        });
        Ok(Reader { program, lines })
    }
}
