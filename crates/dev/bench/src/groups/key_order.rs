//! The members of a share group with `share.delivery.order=key` consume one partition, whose records have 1,000 keys in
//! turn.
//!
//! The members open their sessions before the partition is filled, so that the first fetch gets only its fair share.
//!
//! - `groups-order-rate` has 20 records of 1 KiB for each key, and a member takes 20 ms for one. 32 members accept all
//!   records, and a single member the first 500. `fetched by produced` compares the bytes of the batches, for 32.
//! - In `groups-order-zstd`, the 32 members take no time, and read 200,000 records of 100 bytes. The batches have 150
//!   or 10,000 records, which is about 16 KB or 1 MB before compression.

use std::ops::Range;
use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use ottla_protocol::Str;
use ottla_protocol::api::share_fetch::PartitionData;
use ottla_record::{Batches, Codec};

use super::share::{self, Session};
use crate::cluster::Cluster;
use crate::load::joined;
use crate::payload;

const KEYS: usize = 1000;

#[derive(Clone, Copy)]
pub struct Load {
    pub members: usize,
    /// The time that a member takes for a record.
    pub work: Duration,
    pub codec: Codec,
    pub value_bytes: usize,
    pub batch_records: usize,
    /// The records of the partition, which are rounded up to complete batches.
    pub produced: usize,
    /// The number of records after which the members stop.
    pub consumed: usize,
}

/// The result of one run.
pub struct Run {
    pub records_per_second: f64,
    pub cpu_us_per_record: f64,
    /// The size of the fetched batches, relative to the size with which their records were produced.
    pub fetched_ratio: f64,
}

/// The progress of all members.
struct Progress {
    /// The offset that each key must deliver next.
    next: Vec<AtomicI64>,
    records: AtomicUsize,
    fetched_bytes: AtomicUsize,
}

impl Load {
    /// Lets a new group consume a new topic.
    pub fn run(&self, cluster: &mut Cluster) -> Result<Run> {
        let topic = cluster.create(1, &[])?;
        let (node, mut connection) = (&cluster.nodes[0], cluster.connect()?);
        let group_id: Str = topic.name.as_str().into();
        let configs = [("share.delivery.order", "key")];
        share::join(&mut connection, &topic, std::slice::from_ref(&group_id), self.members, &configs)?;
        let sessions = (0..self.members).map(|member| Session::open(node, &topic, &group_id, member));
        let mut sessions = sessions.collect::<Result<Vec<_>>>()?;
        sessions.iter_mut().try_for_each(Session::register)?;

        let (produced, mut produced_bytes) = (self.produced.next_multiple_of(self.batch_records), 0);
        for first in (0..produced).step_by(self.batch_records) {
            let key = |record| Some((first as u64 + record) % KEYS as u64);
            let batch = payload::build_records(key, self.batch_records, self.value_bytes, self.codec);
            let error = connection.produce(&topic, 0, &batch)?;
            ensure!(error == 0, "Produce: error {error}");
            produced_bytes += batch.len();
        }

        let next = (0..KEYS as i64).map(AtomicI64::new).collect();
        let progress = &Progress { next, records: 0.into(), fetched_bytes: 0.into() };
        let mut wall = Duration::ZERO;
        let cpu = node.cpu_during(|| {
            let begun = Instant::now();
            thread::scope(|scope| {
                let spawn = |session| scope.spawn(move || self.consume(session, progress, begun));
                let threads: Vec<_> = sessions.into_iter().map(spawn).collect();
                threads.into_iter().try_for_each(|thread| joined(thread).map(|end| wall = wall.max(end)))
            })
        })?;
        cluster.delete(&topic)?;
        let [records, fetched_bytes] =
            [&progress.records, &progress.fetched_bytes].map(|it| it.load(Ordering::Relaxed) as f64);
        Ok(Run {
            records_per_second: records / wall.as_secs_f64(),
            cpu_us_per_record: cpu.as_secs_f64() * 1e6 / records,
            fetched_ratio: (fetched_bytes / records) / (produced_bytes as f64 / produced as f64),
        })
    }

    /// Accepts records until all members together have enough. Returns the time from `begun` to the end of its work.
    fn consume(&self, mut session: Session, progress: &Progress, begun: Instant) -> Result<Duration> {
        let (mut accepted, mut end) = (Vec::new(), Duration::ZERO);
        while progress.records.load(Ordering::Relaxed) < self.consumed {
            let Some(partition) = session.fetch_once(&std::mem::take(&mut accepted))? else { continue };
            accepted = progress.check(&partition)?;
            let offsets = Vec::from_iter(accepted.iter().cloned().flatten());
            if !offsets.is_empty() {
                // This is the simulated work (tidy: thread::sleep).
                thread::sleep(self.work * offsets.len() as u32);
                for offset in &offsets {
                    progress.next[*offset as usize % KEYS].store(offset + KEYS as i64, Ordering::SeqCst);
                }
                progress.records.fetch_add(offsets.len(), Ordering::Relaxed);
                end = begun.elapsed();
            }
        }
        if accepted.is_empty() { Ok(end) } else { session.close(&accepted).map(|()| end) }
    }
}

impl Progress {
    /// Checks that a response has the records that it acquires, and that each is the next of its key. Returns their
    /// offsets.
    fn check(&self, partition: &PartitionData) -> Result<Vec<Range<i64>>> {
        let bytes: Bytes = partition.records.to_bytes().unwrap_or_default();
        self.fetched_bytes.fetch_add(bytes.len(), Ordering::Relaxed);
        let mut received = Vec::new();
        for batch in Batches::new(bytes) {
            for record in batch?.records()? {
                received.push(record.map(|record| (record.offset.0, record.key))?);
            }
        }
        let acquired = partition.acquired_records.iter().map(|it| it.first_offset..it.last_offset + 1);
        for offset in acquired.clone().flatten() {
            let index = received.binary_search_by_key(&offset, |it| it.0).ok();
            let index = index.with_context(|| format!("the response lacks the record at offset {offset}"))?;
            let key = offset as usize % KEYS;
            let has_key = received[index].1.as_deref() == Some(&(key as u64).to_be_bytes()[..]);
            ensure!(has_key, "the record at offset {offset} has another key");
            let next = self.next[key].load(Ordering::SeqCst);
            ensure!(offset == next, "offset {offset} was acquired in place of {next}");
        }
        Ok(acquired.collect())
    }
}
