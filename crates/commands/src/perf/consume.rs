//! `ottla perf consume`: reads as fast as possible and measures how long each poll waits.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use ottla_client::Consumer;
use ottla_client::config::CONSUMER;
use ottla_client::consumer::OffsetSpec;
use ottla_model::{Offset, TopicPartition};

use super::{Histogram, Report};
use crate::connect::Options;
use crate::interrupt::Interrupt;
use crate::progress;

/// How long a poll may wait before the positions are compared with the end offsets.
const POLL: Duration = Duration::from_millis(200);

#[derive(clap::Args)]
pub struct Args {
    /// The topic's name
    topic: String,
    /// The number of records to read [default: all records in the topic]
    #[arg(short = 'n', long, value_parser = clap::value_parser!(u64).range(1..))]
    records: Option<u64>,
    /// Stop if no record arrives for this many seconds
    #[arg(long, default_value_t = 10, value_name = "SECONDS")]
    timeout: u64,
}

pub async fn run(connection: &Options, args: &Args) -> Result<Report> {
    let mut config = connection
        .config(&[CONSUMER], &[("allow.auto.create.topics", "false"), ("max.poll.records", "10000")])?;
    super::leave_groups_alone(&mut config)?;
    let admin = connection.admin_with(&config).await?;
    let (mut consumer, partitions) = super::reader(&admin, &config, &args.topic, None).await?;
    let begins = consumer.beginning_offsets(&partitions).await?;
    let ends = consumer.end_offsets(&partitions).await?;
    let sum = |offsets: &BTreeMap<_, Offset>| -> i64 { offsets.values().map(|offset| offset.0).sum() };
    let there = (sum(&ends) - sum(&begins)).max(0) as u64;
    for partition in &partitions {
        consumer.seek_to(partition, OffsetSpec::Earliest)?;
    }
    let wanted = args.records.unwrap_or(there);
    let progress = progress::bar("records", Some(wanted));
    let (mut records, mut bytes, mut latencies) = (0, 0, Histogram::default());
    let interrupt = Interrupt::listen().context("install signal handlers")?;
    let begun = Instant::now();
    let mut elapsed = Duration::ZERO;
    let timeout = Duration::from_secs(args.timeout);
    let mut polled = begun;
    while records < wanted && interrupt.status().is_none() {
        let batch = consumer.poll(POLL.min(timeout)).await?;
        if batch.is_empty() {
            let is_late = polled.elapsed() >= timeout;
            match args.records {
                // Markers, aborted records and compacted records use offsets but are not returned.
                None if is_late || is_at(&mut consumer, &ends).await? => break,
                Some(_) if is_late => {
                    bail!("received {records} of {wanted} records, then none for {} s", args.timeout)
                }
                _ => continue,
            }
        }
        latencies.record(polled.elapsed());
        for record in &batch {
            records += 1;
            bytes += (record.key().map_or(0, <[u8]>::len) + record.value().map_or(0, <[u8]>::len)) as u64;
        }
        elapsed = begun.elapsed();
        progress.set_position(records);
        polled = Instant::now();
    }
    drop(progress);
    consumer.close().await?;
    Ok(Report { records, bytes, elapsed, latency_of: "poll", latencies })
}

/// Returns whether the consumer has reached all of these offsets.
async fn is_at(consumer: &mut Consumer, ends: &BTreeMap<TopicPartition, Offset>) -> Result<bool> {
    for (partition, end) in ends {
        if consumer.position(partition).await? < *end {
            return Ok(false);
        }
    }
    Ok(true)
}
