//! `ottla perf end-to-end`: measures the time from `send` until a consumer has the record, one record at a time.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use ottla_client::config::{CONSUMER, PRODUCER};
use ottla_client::consumer::OffsetSpec;
use ottla_client::{Producer, Record};

use super::{Histogram, Report, produce};
use crate::connect::Options;
use crate::interrupt::Interrupt;
use crate::utc::Timestamp;
use crate::{progress, quantity};

/// How long to wait for one record.
const RECORD_TIMEOUT: Duration = Duration::from_secs(30);
/// The length of the prefix that identifies a record.
const MARK_BYTES: usize = 16;

#[derive(clap::Args)]
pub struct Args {
    /// The topic's name
    topic: String,
    /// The number of records to send
    #[arg(short = 'n', long, default_value_t = 1000, value_parser = clap::value_parser!(u64).range(1..))]
    records: u64,
    /// The size of each value in bytes, at least 16
    #[arg(short, long, default_value_t = 100, value_parser = size)]
    size: u32,
    /// Create the topic with this many partitions if it does not exist
    #[arg(long, value_name = "PARTITIONS", value_parser = clap::value_parser!(i32).range(1..))]
    create: Option<i32>,
    /// Commit each record in its own transaction, and read with read_committed. This fences any other producer with the
    /// same id
    #[arg(long, value_name = "ID")]
    transactional_id: Option<String>,
}

fn size(text: &str) -> Result<u32, String> {
    let size = u32::try_from(quantity::size(text)?).ok().filter(|size| *size as usize >= MARK_BYTES);
    size.ok_or_else(|| format!("expected at least {MARK_BYTES} bytes and less than 4GiB"))
}

pub async fn run(connection: &Options, args: &Args) -> Result<Report> {
    // Do not linger unless the user configures it.
    let own = [("linger.ms", "0"), ("allow.auto.create.topics", "false")];
    let mut config =
        connection.producer_config(&[PRODUCER, CONSUMER], &own, args.transactional_id.as_deref())?;
    if config.is_set("transactional.id") {
        config.set("isolation.level", "read_committed")?;
    }
    super::leave_groups_alone(&mut config)?;
    let admin = connection.admin_with(&config).await?;
    let (mut consumer, partitions) = super::reader(&admin, &config, &args.topic, args.create).await?;
    let producer = Producer::new(&config)?;
    let is_transactional = super::init_transactions(&producer, &config).await?;
    for partition in &partitions {
        consumer.seek_to(partition, OffsetSpec::Latest)?;
    }
    for partition in &partitions {
        // Resolve the position before the first record is sent, or that record would be skipped.
        consumer.position(partition).await?;
    }
    // Other producers may write to the topic too.
    let own = Timestamp::now().0 as u64 * 1_000_000;
    let mut value = produce::value(args.size as usize);
    let progress = progress::bar("records", Some(args.records));
    let mut latencies = Histogram::default();
    let interrupt = Interrupt::listen().context("install signal handlers")?;
    let begun = Instant::now();
    let mut records = 0;
    while records < args.records && interrupt.status().is_none() {
        value[..MARK_BYTES].copy_from_slice(format!("{:016x}", own.wrapping_add(records)).as_bytes());
        let sent = Instant::now();
        if is_transactional {
            producer.begin_transaction()?;
        }
        let receipt = producer.send(Record::to(&args.topic).value(&value)).await?;
        if is_transactional {
            super::commit(&producer).await?;
        }
        loop {
            if sent.elapsed() > RECORD_TIMEOUT {
                bail!("record {} was not received within {} s", records + 1, RECORD_TIMEOUT.as_secs());
            }
            let records = consumer.poll(RECORD_TIMEOUT).await?;
            if records.iter().any(|record| record.value() == Some(&value[..])) {
                break;
            }
        }
        latencies.record(sent.elapsed());
        receipt.await?;
        records += 1;
        progress.set_position(records);
    }
    let elapsed = begun.elapsed();
    drop(progress);
    consumer.close().await?;
    let bytes = records * u64::from(args.size);
    Ok(Report { records, bytes, elapsed, latency_of: "end to end", latencies })
}
