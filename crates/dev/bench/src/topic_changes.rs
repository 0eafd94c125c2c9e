//! Measures the CPU time of one topic creation, config change and deletion on a node with 1,000 and with 10,000 topics.
//!
//! Each change is a request of its own. The figures include the node's periodic work during the measurement. Only Ottla
//! is measured, because the target is the ratio between its own two figures.

use std::time::Duration;

use anyhow::{Result, ensure};
use ottla_model::ConfigResourceType;
use ottla_protocol::api::create_topics::{CreatableTopic, CreateTopicsRequest};

use crate::bench::Bench;
use crate::cell::{Cell, OTTLA};
use crate::cluster::Cluster;
use crate::connection::{Connection, Topic};
use crate::report::Target;
use crate::subject::Subject;

const OPERATIONS: [&str; 3] = ["create topic", "alter topic configs", "delete topic"];
/// The number of topics that a round creates, alters and deletes. It is small, so that the node's size barely changes.
const TOPICS_PER_ROUND: usize = 50;
const ROUNDS: usize = 8;
/// The number of topics in one request while the node is being filled.
const FILL_BATCH: usize = 500;
const RATIO_MAX: f64 = 3.0;

pub fn cell() -> Cell {
    Cell::alone("topic-changes", OTTLA, run)
}

fn run(bench: &Bench<'_>) -> Result<()> {
    let cluster = Cluster::start(bench, 1)?;
    let (subject, mut connection) = (&cluster.nodes[0], cluster.connect()?);
    let rounds = bench.options.amount(ROUNDS);
    fill(&mut connection, 0, 1_000)?;
    // The first round warms up the node and is not counted.
    measure(subject, &mut connection, "warm", 1)?;
    let small = measure(subject, &mut connection, "small", rounds)?;
    fill(&mut connection, 1_000, 10_000)?;
    let large = measure(subject, &mut connection, "large", rounds)?;
    for ((operation, small), large) in OPERATIONS.into_iter().zip(small).zip(large) {
        let note = |figure: &str, unit, target, value| {
            bench.note_as(&format!("{operation}, {figure}"), unit, target, value);
        };
        note("1,000 topics", "us cpu", Target::None, small);
        note("10,000 topics", "us cpu", Target::None, large);
        note("10,000 / 1,000", "ratio", Target::Value(RATIO_MAX), large / small);
    }
    Ok(())
}

/// Creates the topics with the numbers `from..to`, with one partition each. Their names have dots, because only such
/// names are checked for collisions.
pub fn fill(connection: &mut Connection, from: usize, to: usize) -> Result<()> {
    let topic = |number| CreatableTopic {
        name: topic_name(number).as_str().into(),
        num_partitions: 1,
        replication_factor: 1,
        ..CreatableTopic::default()
    };
    for first in (from..to).step_by(FILL_BATCH) {
        let topics = (first..to.min(first + FILL_BATCH)).map(topic).collect();
        let request = CreateTopicsRequest { topics, timeout_ms: 60_000, validate_only: false };
        for result in connection.call(&request, 7)?.topics {
            ensure!(result.error_code == 0, "create {}: error {}", result.name, result.error_code);
        }
    }
    Ok(())
}

/// Returns the name of a topic that [`fill`] creates.
pub fn topic_name(number: usize) -> String {
    format!("app.t-{number}")
}

/// Returns the mean CPU time of each of [`OPERATIONS`] in microseconds. The node responds only after it has applied a
/// change, so the response ends the work.
fn measure(subject: &Subject, connection: &mut Connection, label: &str, rounds: usize) -> Result<[f64; 3]> {
    let mut totals = [Duration::ZERO; 3];
    for round in 0..rounds {
        let mut topics = Vec::new();
        totals[0] += subject.cpu_during(|| {
            (0..TOPICS_PER_ROUND).try_for_each(|number| {
                // Without a delay, removing the files counts towards the deletion.
                let (name, configs) =
                    (format!("app.{label}-{round}-{number}"), [("file.delete.delay.ms", "0")]);
                connection.request_topic(&name, 1, 1, &configs).map(|topic| topics.push(topic))
            })
        })?;
        totals[1] += subject.cpu_during(|| topics.iter().try_for_each(|topic| alter(connection, topic)))?;
        totals[2] +=
            subject.cpu_during(|| topics.iter().try_for_each(|topic| connection.delete_topic(topic)))?;
    }
    Ok(totals.map(|total| total.as_secs_f64() * 1e6 / (rounds * TOPICS_PER_ROUND) as f64))
}

/// Changes one config that only the broker uses, and one that the controller also acts on.
fn alter(connection: &mut Connection, topic: &Topic) -> Result<()> {
    let configs = [("retention.ms", "86400000"), ("min.insync.replicas", "2")];
    connection.set_configs(ConfigResourceType::Topic, &topic.name, &configs)
}
