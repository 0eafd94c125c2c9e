//! The CPU time and duration of compacting a segment in which every key occurs 16 times.
//!
//! The cleaner skips the active segment, so the measurement starts with the batch that rolls it, and ends when a fetch
//! from offset 0 returns the last copy of the first key.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use ottla_record::{Batch, Batches};

use crate::bench::Bench;
use crate::cell::{BROKERS, Cell};
use crate::cluster::Cluster;
use crate::connection::{Connection, Topic, fetch_request};
use crate::load::{Responses, Script};
use crate::repeat::{least, settle};
use crate::report::Target;
use crate::{launch, payload, wait};

const COPIES: usize = 16;
/// The batches of one copy, which has about 250,000 keys. The segment has about 450 MiB.
const BATCHES: usize = 1800;
/// Keeps the segment above the minimum of `segment.bytes`.
const BATCHES_MIN: usize = 8;
/// The records that fit into 16 KiB.
const BATCH_RECORDS: usize = 138;
/// By default, an idle cleaner looks for work every 15 s.
const CONFIGS: &str = "log.cleaner.backoff.ms=20\n";
const TIMEOUT: Duration = Duration::from_secs(300);

pub fn cell() -> Cell {
    Cell::alone("compaction", BROKERS, measure)
}

fn measure(bench: &Bench<'_>) -> Result<()> {
    let mut cluster = Cluster::of(vec![launch::single(bench, CONFIGS)?])?;
    let count = bench.options.amount(BATCHES).max(BATCHES_MIN) as u64;
    let batch = |n| payload::build_with_keys(n * BATCH_RECORDS as u64, BATCH_RECORDS);
    let batches: Vec<Bytes> = (0..count).map(batch).collect();
    let bytes = COPIES * batches.iter().map(Bytes::len).sum::<usize>();
    let runs = settle(bench, |_| compact(&mut cluster, &batches, bytes), |run| run.0.as_secs_f64())?;
    let mib = bytes as f64 / f64::from(1 << 20);
    bench.note("cpu", "s/GiB", Target::None, least(&runs, |run| run.0.as_secs_f64()) * 1024.0 / mib);
    bench.note("rate", "MiB/s", Target::None, mib / least(&runs, |run| run.1.as_secs_f64()));
    Ok(())
}

/// Returns the CPU time and the duration of one compaction.
fn compact(cluster: &mut Cluster, batches: &[Bytes], segment_bytes: usize) -> Result<(Duration, Duration)> {
    let topic =
        cluster.create(1, &[("cleanup.policy", "compact"), ("segment.bytes", &segment_bytes.to_string())])?;
    let script = Script {
        socket: cluster.nodes[0].socket()?,
        frames: batches.iter().map(|batch| topic.produce_frame(0, batch)).collect::<Result<_>>()?,
        first_frame: 0,
        requests: COPIES * batches.len(),
        in_flight: 5,
        duration_max: Duration::MAX,
        pace: None,
        responses: Responses::Produce { version: topic.produce_version },
    };
    cluster.play(vec![script], 0)?;
    let keys = (batches.len() * BATCH_RECORDS) as i64;
    let first_kept = keys * (COPIES as i64 - 1);
    let mut connection = cluster.connect()?;
    let (before, begun) = (cluster.cpu()?, Instant::now());
    let error = connection.produce(&topic, 0, &payload::build_with_keys(keys as u64, 1))?;
    ensure!(error == 0, "produce: error {error}");
    wait::until("the segment is compacted", TIMEOUT, || {
        // An eager poll would add noticeably to the node's CPU time.
        // tidy: thread::sleep, because the cleaner sends no notification.
        std::thread::sleep(Duration::from_millis(10));
        Ok(fetch(&mut connection, &topic, 0, 1)?[0].header.base_offset.0 >= first_kept)
    })?;
    let (wall, cpu) = (begun.elapsed(), cluster.cpu()?.saturating_sub(before));
    let mut expected = batches.iter();
    while expected.len() > 0 {
        let offset = first_kept + keys - (expected.len() * BATCH_RECORDS) as i64;
        for (kept, sent) in fetch(&mut connection, &topic, offset, 1 << 20)?.iter().zip(&mut expected) {
            ensure!(
                kept.payload() == Batch::parse(sent)?.payload(),
                "compaction changed a record that it must keep"
            );
        }
    }
    cluster.delete(&topic)?;
    Ok((cpu, wall))
}

/// Returns at least one batch.
fn fetch(connection: &mut Connection, topic: &Topic, offset: i64, max_bytes: i32) -> Result<Vec<Batch>> {
    let response = connection.call(&fetch_request(topic, 0, offset, max_bytes), topic.fetch_version)?;
    let mut partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    let partition = partitions.next().context("the response lacks the partition")?;
    let bytes = partition.records.as_ref().and_then(|records| records.to_bytes()).unwrap_or_default();
    let batches = Batches::new(bytes).collect::<Result<Vec<_>, _>>()?;
    ensure!(!batches.is_empty(), "fetch at offset {offset}: no records, error {}", partition.error_code);
    Ok(batches)
}
