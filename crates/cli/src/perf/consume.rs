//! `ottla perf consume`: reads as fast as possible and measures how long each poll waits.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use ottla_client::config::CONSUMER;
use ottla_client::consumer::OffsetSpec;

use super::{Histogram, Report};
use crate::connect::Options;
use crate::progress;

#[derive(clap::Args)]
pub struct Args {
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
    let sum = |offsets: &std::collections::BTreeMap<_, ottla_model::Offset>| -> i64 {
        offsets.values().map(|offset| offset.0).sum()
    };
    let there = (sum(&ends) - sum(&begins)).max(0) as u64;
    for partition in &partitions {
        consumer.seek_to(partition, OffsetSpec::Earliest)?;
    }
    let wanted = args.records.unwrap_or(there);
    let progress = progress::bar("records", Some(wanted));
    let (mut records, mut bytes, mut latencies) = (0, 0, Histogram::default());
    let begun = Instant::now();
    let mut elapsed = Duration::ZERO;
    while records < wanted {
        let polled = Instant::now();
        let batch = consumer.poll(Duration::from_secs(args.timeout)).await?;
        if batch.is_empty() {
            // Transaction markers and compacted records use offsets but are not returned.
            if args.records.is_none() {
                break;
            }
            bail!("received {records} of {wanted} records, then none for {} s", args.timeout);
        }
        latencies.record(polled.elapsed());
        for record in &batch {
            records += 1;
            bytes += (record.key().map_or(0, <[u8]>::len) + record.value().map_or(0, <[u8]>::len)) as u64;
        }
        elapsed = begun.elapsed();
        progress.set_position(records);
    }
    drop(progress);
    consumer.close().await?;
    Ok(Report { records, bytes, elapsed, latency_of: "poll", latencies })
}
