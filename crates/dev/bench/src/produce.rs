//! A produce load: its batches, connections and rate.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use bytes::Bytes;
use ottla_record::Codec;

use crate::cluster::Cluster;
use crate::connection::{Frame, Topic};
use crate::load::{Pace, Responses, Run, Script};
use crate::payload::{self, Size};
use crate::{Options, first_record};

/// The time, per connection, in which the threads of a paced load wake up before the first request is due.
const WAKE_UP: Duration = Duration::from_millis(1);

/// Requests of one batch each, with `acks=all`. Each connection cycles through the partitions of one leader.
#[derive(Clone)]
pub struct Load {
    pub size: Size,
    pub batch: Bytes,
    pub partitions: i32,
    pub topic_configs: &'static [(&'static str, &'static str)],
    /// Divided among the leaders by their share of the partitions, and rounded up.
    pub connections: usize,
    /// Per connection.
    pub in_flight: usize,
    /// Over all connections.
    pub requests: usize,
    /// No request is sent after this time.
    pub duration_max: Duration,
    /// Requests per second over all connections, or `None` for full speed.
    pub rate: Option<f64>,
}

impl Load {
    /// Returns the usual load for this batch size. Each partition receives the same number of batches.
    pub fn new(size: Size, partitions: i32, codec: Codec, options: &Options) -> Self {
        let (requests, connections, in_flight) = match size {
            Size::Large => (1200, 4, 2),
            Size::LargeRecords => (15_720, 2, 5),
            Size::Usual => (40_000, 4, 5),
            Size::OneRecord => (120_000, 4, 8),
        };
        // Compressed batches take longer.
        let requests = if codec == Codec::None { requests } else { requests * 2 / 3 };
        Self {
            size,
            batch: payload::batch(size, codec),
            partitions,
            topic_configs: &[],
            connections,
            in_flight,
            requests: options.amount(requests).next_multiple_of(connections * partitions as usize),
            duration_max: Duration::MAX,
            rate: None,
        }
    }

    /// Returns this load at a fixed rate, for a fixed time.
    pub fn paced(&self, rate: f64, duration: Duration) -> Self {
        let requests = (rate * duration.as_secs_f64()) as usize;
        Self { requests, rate: Some(rate), duration_max: Duration::MAX, ..self.clone() }
    }

    /// Produces to a new topic, and deletes it.
    pub fn run(&self, cluster: &mut Cluster) -> Result<Run> {
        let topic = first_record::new_topic(cluster, self.partitions, self.topic_configs)?;
        let run = self.append(cluster, &topic)?;
        cluster.delete(&topic)?;
        Ok(run)
    }

    /// Produces to a new topic that contains nothing else, and returns it.
    pub fn fill(&self, cluster: &mut Cluster) -> Result<(Run, Topic)> {
        let topic = cluster.create(self.partitions, self.topic_configs)?;
        Ok((self.append(cluster, &topic)?, topic))
    }

    /// Produces to an existing topic.
    pub fn append(&self, cluster: &Cluster, topic: &Topic) -> Result<Run> {
        cluster.play(self.scripts(cluster, topic)?, self.batch.len())
    }

    /// Opens the connections, in the order of [`Cluster::leaders`].
    pub fn scripts(&self, cluster: &Cluster, topic: &Topic) -> Result<Vec<Script>> {
        let mut scripts = Vec::new();
        for (node, led) in cluster.leaders(topic)? {
            let frames = led.iter().map(|partition| topic.produce_frame(*partition, &self.batch));
            let frames: Arc<[Frame]> = frames.collect::<Result<_>>()?;
            let connections = (self.connections * led.len()).div_ceil(self.partitions as usize);
            let share = led.len() as f64 / f64::from(self.partitions) / connections as f64;
            for connection in 0..connections {
                let pace = self.rate.map(|rate| Pace {
                    delay: WAKE_UP * self.connections.max(20) as u32
                        + Duration::from_secs_f64(scripts.len() as f64 / rate),
                    interval: Duration::from_secs_f64(1.0 / (rate * share)),
                });
                scripts.push(Script {
                    socket: node.socket()?,
                    frames: Arc::clone(&frames),
                    first_frame: connection * led.len() / connections,
                    requests: ((self.requests as f64 * share).round() as usize).max(1),
                    in_flight: self.in_flight,
                    duration_max: self.duration_max,
                    pace,
                    responses: Responses::Produce { version: topic.produce_version },
                });
            }
        }
        Ok(scripts)
    }
}
