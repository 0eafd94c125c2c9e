//! Sparse traffic: 1,000 records per second, each in its own request, while a consumer waits with long polls.
//!
//! Latencies count from a record's intended send time. Each leader has one producer connection and one consumer
//! connection, and the consumer uses a fetch session, as clients do.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use ottla_protocol::api::fetch::{FetchPartition, FetchRequest};
use ottla_record::{Batches, Codec};

use crate::bench::Bench;
use crate::cell::{BROKERS, Cell};
use crate::cluster::Cluster;
use crate::connection::{Connection, Topic, fetch_request};
use crate::first_record;
use crate::load::{Run, joined};
use crate::payload::Size;
use crate::percentiles::Percentiles;
use crate::produce::Load;
use crate::repeat::{least, settle};
use crate::report::Target;

const RATE: f64 = 1000.0;
const SECONDS: f64 = 5.0;
/// Large enough that a slow acknowledgement does not delay the next record.
const IN_FLIGHT: usize = 1000;
/// The offset after the record of [`first_record::new_topic`].
const FIRST_OFFSET: i64 = 1;
/// How long the consumer waits for the next record.
const RECORD_TIMEOUT: Duration = Duration::from_secs(60);

pub fn cells(nodes: usize) -> Vec<Cell> {
    let cell = |(name, partitions)| {
        Cell::shared(name, BROKERS, nodes, move |bench, cluster| measure(bench, cluster, partitions))
    };
    [("latency", 1), ("latency-100p", 100)].map(cell).into()
}

fn measure(bench: &Bench<'_>, cluster: &mut Cluster, partitions: i32) -> Result<()> {
    let load = Load::new(Size::OneRecord, partitions, Codec::None, bench.options);
    let load = load.paced(RATE, bench.options.seconds(SECONDS));
    let runs = settle(bench.options, |_| run(cluster, &load), |(acks, _)| acks.cpu_us_per_request())?;
    let prefix = bench.cell.replace("latency", "1000/s").replace('-', " ");
    let note =
        |figure: &str, target, value| bench.note_as(&format!("{prefix} {figure}"), "us", target, value);
    note("cpu per record", Target::OfBaseline(1.0), least(&runs, |(acks, _)| acks.cpu_us_per_request()));
    let (to_ack, to_consumer): (Vec<_>, Vec<_>) =
        runs.iter().map(|(acks, reads)| (acks.latency, *reads)).unzip();
    for (end, runs) in [("ack", to_ack), ("consumer", to_consumer)] {
        note(&format!("to {end} p50"), Target::OfKafka(1.0), least(&runs, |run| run.p50));
        note(&format!("to {end} p99"), Target::OfKafka(1.0), least(&runs, |run| run.p99));
        note(&format!("to {end} p99.9"), Target::None, least(&runs, |run| run.p999));
        note(&format!("to {end} max"), Target::None, least(&runs, |run| run.max));
    }
    Ok(())
}

/// Runs a paced load of single records. Returns the producer's run, whose CPU time includes the consumer's fetches, and
/// the time until the consumer has a record.
pub fn run(cluster: &mut Cluster, load: &Load) -> Result<(Run, Percentiles)> {
    let topic = first_record::new_topic(cluster, load.partitions, &[])?;
    let scripts = Load { connections: 1, in_flight: IN_FLIGHT, ..load.clone() }.scripts(cluster, &topic)?;
    let mut consumers = Vec::new();
    for ((node, led), script) in cluster.leaders(&topic)?.into_iter().zip(&scripts) {
        let consumer = Consumer::open(Connection::open(node.address)?, &topic, led)?;
        consumers.push((consumer, script.requests, script.pace.context("the load has no rate")?));
    }
    let outcome = thread::scope(|scope| {
        let threads =
            consumers.into_iter().map(|(it, records, pace)| (scope.spawn(move || it.read(records)), pace));
        let threads: Vec<_> = threads.collect();
        let run = cluster.play(scripts, load.batch.len())?;
        let mut delays = Vec::new();
        for (thread, pace) in threads {
            let delay =
                |(record, at): (usize, Instant)| at.saturating_duration_since(run.begun + pace.due(record));
            delays.extend(joined(thread)?.into_iter().map(delay));
        }
        anyhow::Ok((run, Percentiles::of(delays)))
    })?;
    cluster.delete(&topic)?;
    Ok(outcome)
}

/// A consumer of one leader's partitions, to which the producer sends in turn.
struct Consumer {
    connection: Connection,
    version: i16,
    /// The next request. In a session, it lists only the partitions whose offsets have changed.
    request: FetchRequest,
    /// All partitions, in the producer's order.
    partitions: Vec<FetchPartition>,
}

impl Consumer {
    /// Opens the fetch session.
    fn open(connection: Connection, topic: &Topic, led: Vec<i32>) -> Result<Self> {
        let mut request = fetch_request(topic, 0, FIRST_OFFSET, 1 << 20);
        let first = request.topics[0].partitions.remove(0);
        let partitions: Vec<_> =
            led.into_iter().map(|partition| FetchPartition { partition, ..first.clone() }).collect();
        request.topics[0].partitions.clone_from(&partitions);
        let max_wait_ms = std::mem::take(&mut request.max_wait_ms);
        request.session_epoch = 0;
        let mut consumer = Self { connection, version: topic.fetch_version, request, partitions };
        consumer.poll(&mut Vec::new())?;
        consumer.request.max_wait_ms = max_wait_ms;
        Ok(consumer)
    }

    /// Reads this many records. Returns each one's position in the producer's order, and its time of arrival.
    fn read(mut self, records: usize) -> Result<Vec<(usize, Instant)>> {
        let (begun, mut arrivals) = (Instant::now(), Vec::with_capacity(records));
        while arrivals.len() < records {
            self.poll(&mut arrivals)?;
            let waited = arrivals.last().map_or(begun, |(_, at)| *at).elapsed();
            ensure!(
                waited < RECORD_TIMEOUT,
                "the consumer received only {} of {records} records",
                arrivals.len()
            );
        }
        Ok(arrivals)
    }

    fn poll(&mut self, arrivals: &mut Vec<(usize, Instant)>) -> Result<()> {
        let response = self.connection.call(&self.request, self.version)?;
        let (now, count, mut changed) = (Instant::now(), self.partitions.len(), Vec::new());
        ensure!(response.error_code == 0, "fetch: error {}", response.error_code);
        for data in response.responses.iter().flat_map(|topic| &topic.partitions) {
            ensure!(data.error_code == 0, "fetch: error {}", data.error_code);
            let Some(bytes) = data.records.as_ref().and_then(|it| it.to_bytes()).filter(|it| !it.is_empty())
            else {
                continue;
            };
            let index = self.partitions.binary_search_by_key(&data.partition_index, |it| it.partition);
            let index = index.ok().context("the response has a partition that was not requested")?;
            let next = &mut self.partitions[index].fetch_offset;
            for batch in Batches::new(bytes) {
                let header = batch?.header;
                ensure!(header.base_offset.0 <= *next, "offsets are missing before {}", header.base_offset);
                arrivals.extend(
                    (*next..header.next_offset().0)
                        .map(|offset| ((offset - FIRST_OFFSET) as usize * count + index, now)),
                );
                *next = header.next_offset().0;
            }
            changed.push(self.partitions[index].clone());
        }
        // Session id 0 means that the broker has created no session.
        let has_session = response.session_id != 0;
        self.request.session_id = response.session_id;
        self.request.session_epoch = if has_session { self.request.session_epoch + 1 } else { -1 };
        self.request.topics[0].partitions = if has_session { changed } else { self.partitions.clone() };
        Ok(())
    }
}
