//! 10,000 partitions with three replicas: the time to create them, and their cost while they are idle.

use std::collections::BTreeSet;
use std::time::Instant;

use anyhow::Result;
use ottla_protocol::api::produce::ProduceRequest;
use ottla_record::Codec;

use crate::bench::Bench;
use crate::cell::{Cell, KAFKA_AND_OTTLA};
use crate::cluster::{Cluster, TOPIC_TIMEOUT};
use crate::connection::{Connection, PRODUCE_VERSION, Topic, topic_data};
use crate::repeat::most;
use crate::report::Target;
use crate::subject::Implementation;
use crate::{payload, wait};

const TOPICS: usize = 100;
const PARTITIONS_PER_TOPIC: i32 = 100;

pub fn cell() -> Cell {
    Cell::shared("partitions", KAFKA_AND_OTTLA, 3, measure)
}

fn measure(bench: &Bench<'_>, cluster: &mut Cluster) -> Result<()> {
    let count = bench.options.amount(TOPICS);
    let note = |name: &str, unit, target, value| {
        bench.note_as(
            &format!("{} partitions: {name}", count * PARTITIONS_PER_TOPIC as usize),
            unit,
            target,
            value,
        );
    };
    let begun = Instant::now();
    let topics =
        (0..count).map(|_| cluster.request_topic(PARTITIONS_PER_TOPIC, &[])).collect::<Result<Vec<_>>>()?;
    let await_in_sync = |cluster: &Cluster| topics.iter().try_for_each(|topic| cluster.await_in_sync(topic));
    await_in_sync(cluster)?;
    note("created and in sync", "s", Target::None, begun.elapsed().as_secs_f64());
    // The metadata shows complete ISRs before any replica exists. An acknowledged record proves that they do.
    append_to_all(cluster, &topics)?;
    await_in_sync(cluster)?;
    note("created and written", "s", Target::OfKafka(0.25), begun.elapsed().as_secs_f64());
    let resident = cluster.nodes.iter().map(|node| node.memory_mib("VmRSS")).collect::<Result<Vec<_>>>()?;
    note("RSS of a node", "MiB", Target::Value(120.0), most(&resident, |mib| *mib));
    let (before, span) = (cluster.cpu()?, bench.options.seconds(10.0));
    // tidy: thread::sleep, because the idle nodes are measured.
    std::thread::sleep(span);
    let idle = cluster.cpu()?.saturating_sub(before).as_secs_f64() / span.as_secs_f64();
    note("idle CPU of all nodes", "% of a core", Target::Value(5.0), idle * 100.0);
    // Apache Kafka would take minutes.
    if bench.implementation == Implementation::Ottla {
        cluster.nodes[0].stop()?;
        let begun = Instant::now();
        cluster.restart(0)?;
        await_in_sync(cluster)?;
        note("restarted node in sync", "s", Target::None, begun.elapsed().as_secs_f64());
    }
    cluster.discard();
    Ok(())
}

/// Appends a record to every partition, with one request per leader, and retries the partitions that fail.
fn append_to_all(cluster: &Cluster, topics: &[Topic]) -> Result<()> {
    let batch = payload::build(1, Codec::None);
    let mut acknowledged = BTreeSet::new();
    let total = topics.len() * PARTITIONS_PER_TOPIC as usize;
    wait::until("every partition has acknowledged a record", TOPIC_TIMEOUT, || {
        let leaders = topics.iter().map(|topic| cluster.leaders(topic)).collect::<Result<Vec<_>>>()?;
        let mut connections = Vec::new();
        for address in cluster.nodes.iter().map(|node| node.address) {
            let mut request = ProduceRequest { acks: -1, timeout_ms: 30_000, ..ProduceRequest::default() };
            for (topic, leaders) in topics.iter().zip(&leaders) {
                let led = leaders.iter().filter(|(node, _)| node.address == address).flat_map(|(_, led)| led);
                let pending =
                    led.copied().filter(|partition| !acknowledged.contains(&(topic.id, *partition)));
                let data = topic_data(topic, pending, &batch);
                request.topic_data.extend(Some(data).filter(|data| !data.partition_data.is_empty()));
            }
            if !request.topic_data.is_empty() {
                let mut connection = Connection::open(address)?;
                connection.set_timeout(TOPIC_TIMEOUT)?;
                connection.send(&request, PRODUCE_VERSION)?;
                connections.push(connection);
            }
        }
        for mut connection in connections {
            for topic in connection.receive::<ProduceRequest>(PRODUCE_VERSION)?.responses {
                let accepted = topic.partition_responses.iter().filter(|partition| partition.error_code == 0);
                acknowledged.extend(accepted.map(|partition| (topic.topic_id, partition.index)));
            }
        }
        Ok(acknowledged.len() == total)
    })
}
