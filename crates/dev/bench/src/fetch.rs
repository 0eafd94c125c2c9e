//! A fetch load on one node: reads what a produce load has written, about 1 MiB per request.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use ottla_record::{Batch, Batches};

use crate::cluster::Cluster;
use crate::connection::{Frame, Topic, fetch_request, frame};
use crate::limit;
use crate::load::{Responses, Run, Script};
use crate::produce::Load;

const CONNECTIONS: usize = 4;

/// The requests that read a topic once.
pub struct Fetches {
    frames: Vec<Frame>,
    bytes_each: usize,
}

impl Fetches {
    /// Prepares the requests for a topic that `load` has filled.
    pub fn new(cluster: &Cluster, topic: &Topic, load: &Load) -> Result<Self> {
        let batches_per_partition = load.requests / load.partitions as usize;
        let batches = ((1 << 20) / load.batch.len()).clamp(1, batches_per_partition);
        let bytes_each = batches * load.batch.len();
        let records = batches as i64 * i64::from(Batch::parse(&load.batch)?.header.record_count);
        let mut frames = Vec::new();
        for n in 0..(batches_per_partition / batches) as i64 {
            for partition in 0..load.partitions {
                frames.push(match cluster.limit {
                    Some(_) => limit::fetch_frame(partition, n as u64 * bytes_each as u64, bytes_each as u32),
                    None => frame(
                        &fetch_request(topic, partition, n * records, bytes_each as i32),
                        topic.fetch_version,
                    )?,
                });
            }
        }
        if cluster.limit.is_none() {
            check(cluster, topic, bytes_each)?;
        }
        Ok(Self { frames, bytes_each })
    }

    /// Reads the topic once, and repeats that until at least `bytes_min` are read.
    pub fn run(&self, cluster: &Cluster, bytes_min: usize) -> Result<Run> {
        let connections = CONNECTIONS.min(self.frames.len());
        let script = |connection| {
            let frames: Vec<Frame> =
                self.frames.iter().skip(connection).step_by(connections).cloned().collect();
            Ok(Script {
                socket: cluster.nodes[0].socket()?,
                requests: frames.len().max(bytes_min / self.bytes_each / connections),
                frames: frames.into(),
                first_frame: 0,
                in_flight: 2,
                duration_max: Duration::MAX,
                pace: None,
                responses: Responses::Large { bytes_min: self.bytes_each },
            })
        };
        cluster.play((0..connections).map(script).collect::<Result<_>>()?, self.bytes_each)
    }
}

/// Decodes and checks one response. The others only have to be equally long.
fn check(cluster: &Cluster, topic: &Topic, bytes: usize) -> Result<()> {
    let request = fetch_request(topic, topic.partitions - 1, 0, bytes as i32);
    let response = cluster.connect()?.call(&request, topic.fetch_version)?;
    let mut partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    let partition = partitions.next().context("the response lacks the partition")?;
    ensure!(partition.error_code == 0 && response.error_code == 0, "fetch: {}", partition.error_code);
    let records = partition.records.as_ref().and_then(|records| records.to_bytes()).unwrap_or_default();
    ensure!(records.len() == bytes, "fetched {} bytes, but requested {bytes}", records.len());
    let mut next = 0;
    for batch in Batches::new(records) {
        let batch = batch?;
        batch.verify_crc()?;
        ensure!(batch.header.base_offset.0 == next, "offset {} instead of {next}", batch.header.base_offset);
        next = batch.header.next_offset().0;
    }
    Ok(())
}
