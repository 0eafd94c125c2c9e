//! A paced producer beside a consumer that waits at the end of the log with long polls.
//!
//! Latencies count from a record's intended send time. Each leader has one producer connection and one consumer
//! connection, and the consumer uses a fetch session, as clients do.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use ottla_protocol::api::fetch::{FetchPartition, FetchRequest};
use ottla_record::Batches;

use crate::cluster::Cluster;
use crate::connection::{Connection, LATEST, Topic, fetch_request};
use crate::load::{Run, joined};
use crate::percentiles::Percentiles;
use crate::produce::Load;

/// How long the consumer waits for the next record.
const RECORD_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs a paced load of single records. Returns the producer's run, whose CPU time includes the consumer's fetches, and
/// the time until the consumer has a record.
pub fn run(cluster: &Cluster, topic: &Topic, load: &Load) -> Result<(Run, Percentiles)> {
    let scripts = Load { connections: 1, ..load.clone() }.scripts(cluster, topic)?;
    let mut consumers = Vec::new();
    for ((node, led), script) in cluster.leaders(topic)?.into_iter().zip(&scripts) {
        let consumer = Consumer::open(Connection::open(node.address)?, topic, &led)?;
        consumers.push((consumer, script.requests, script.pace.context("the load has no rate")?));
    }
    thread::scope(|scope| {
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
        Ok((run, Percentiles::of(delays)))
    })
}

/// A consumer of one leader's partitions, to which the producer sends in turn.
struct Consumer {
    connection: Connection,
    version: i16,
    /// The next request. In a session, it lists only the partitions whose offsets have changed.
    request: FetchRequest,
    /// All partitions, in the producer's order.
    partitions: Vec<FetchPartition>,
    /// The offset at which each of them ended before the load.
    first_offsets: Vec<i64>,
}

impl Consumer {
    /// Opens the fetch session at the end of the partitions.
    fn open(mut connection: Connection, topic: &Topic, led: &[i32]) -> Result<Self> {
        let first_offsets = connection.offsets(topic, led, LATEST)?;
        let mut request = fetch_request(topic, 0, 0, 1 << 20);
        let first = request.topics[0].partitions.remove(0);
        let at = |(&partition, &fetch_offset)| FetchPartition { partition, fetch_offset, ..first.clone() };
        let partitions: Vec<_> = led.iter().zip(&first_offsets).map(at).collect();
        request.topics[0].partitions.clone_from(&partitions);
        let max_wait_ms = std::mem::take(&mut request.max_wait_ms);
        request.session_epoch = 0;
        let mut consumer =
            Self { connection, version: topic.fetch_version, request, partitions, first_offsets };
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
                        .map(|offset| ((offset - self.first_offsets[index]) as usize * count + index, now)),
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
