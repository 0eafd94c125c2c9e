//! `ottla perf`: measures produce, consume and end-to-end throughput and latency.

mod consume;
mod end_to_end;
mod histogram;
mod produce;

use std::io::{self, Write};
use std::time::Duration;

use anyhow::{Context, Result};
use ottla_client::admin::NewTopic;
use ottla_client::metadata::Metadata;
use ottla_client::{Admin, Client, ClientConfig, Consumer, Error, Producer};
use ottla_model::{ErrorCode, TopicPartition};
use serde_json::{Value, json};

pub use self::histogram::Histogram;
pub use self::produce::value as random_letters;
use crate::connect::{self, Actions};
use crate::exit::Reported;
use crate::interrupt;
use crate::table::{Format, print_json};

pub type Args = Actions<Action>;

#[derive(clap::Subcommand)]
pub enum Action {
    /// Send records, and measure the time until each is acknowledged
    Produce(produce::Args),
    /// Read a topic from the beginning, and measure how long each poll waits
    Consume(consume::Args),
    /// Send records one at a time, and measure the time until a consumer receives each
    EndToEnd(end_to_end::Args),
}

pub fn run(args: Args) -> Result<()> {
    connect::run(async move {
        let format = args.connection.output;
        let report = match args.action {
            Action::Produce(own) => produce::run(&args.connection, &own).await?,
            Action::Consume(own) => consume::run(&args.connection, &own).await?,
            Action::EndToEnd(own) => end_to_end::run(&args.connection, &own).await?,
        };
        report.print(format)?;
        let Some(status) = interrupt::received() else { return Ok(()) };
        note!("stopped by a signal; the figures cover the records up to then");
        Err(Reported(status).into())
    })
}

/// Returns the partitions of a topic. With `create`, a missing topic is created with that many partitions.
async fn partitions(admin: &Admin, topic: &str, create: Option<i32>) -> Result<Vec<TopicPartition>> {
    let metadata = ottla_admin::selection::metadata_for(admin, &[topic]).await?;
    match (listed_partitions(&metadata, topic), create) {
        (Some(partitions), _) => Ok(partitions),
        (None, None) => Err(ottla_admin::Error::UnknownTopic(topic.into()).into()),
        (None, partitions) => {
            admin
                .create_topic(&NewTopic { name: topic.to_owned(), partitions, ..NewTopic::default() })
                .await?;
            Ok(await_partitions(admin.client(), topic).await?)
        }
    }
}

/// Returns the partitions of a topic that has just been created, which the responding broker may not know yet.
pub async fn await_partitions(client: &Client, topic: &str) -> Result<Vec<TopicPartition>, Error> {
    let find = async |_| {
        let partitions = listed_partitions(&*client.updated_metadata().await?, topic);
        partitions.ok_or_else(|| ErrorCode::UnknownTopicOrPartition.into())
    };
    client.retry(client.api_timeout(), "waiting for the topic", find).await
}

fn listed_partitions(metadata: &Metadata, topic: &str) -> Option<Vec<TopicPartition>> {
    let topic = metadata.topic(topic).filter(|topic| !topic.partitions.is_empty())?;
    Some(ottla_admin::selection::partitions_of(topic).collect())
}

/// Makes sure that a measurement commits no offsets, even with the config file of a real application.
fn leave_groups_alone(config: &mut ClientConfig) -> Result<()> {
    config.set("group.id", "")?;
    config.set("enable.auto.commit", "false")?;
    Ok(())
}

/// Prepares the producer for transactions if it has a transactional id, and returns whether it has one.
async fn init_transactions(producer: &Producer, config: &ClientConfig) -> Result<bool> {
    let is_transactional = config.is_set("transactional.id");
    if is_transactional {
        producer.init_transactions().await.context("initialize the transactional id")?;
    }
    Ok(is_transactional)
}

/// Commits the open transaction. If that fails, tries to abort it, so that it does not block consumers.
async fn commit(producer: &Producer) -> Result<()> {
    let committed = producer.commit_transaction().await;
    if committed.is_err() {
        producer.abort_transaction().await.ok();
    }
    committed.context("commit")
}

/// Returns a consumer that is assigned all partitions of a topic and has no positions yet.
async fn reader(
    admin: &Admin,
    config: &ClientConfig,
    topic: &str,
    create: Option<i32>,
) -> Result<(Consumer, Vec<TopicPartition>)> {
    let partitions = partitions(admin, topic, create).await?;
    let mut consumer = Consumer::with_client(admin.client().clone(), config)?;
    consumer.assign(partitions.iter().cloned())?;
    Ok((consumer, partitions))
}

/// The result of a measurement.
struct Report {
    records: u64,
    bytes: u64,
    elapsed: Duration,
    /// The operation that the latencies measure.
    latency_of: &'static str,
    latencies: Histogram,
}

const PERCENTILES: [(&str, f64); 5] =
    [("p50", 50.0), ("p95", 95.0), ("p99", 99.0), ("p99_9", 99.9), ("max", 100.0)];

impl Report {
    fn to_json(&self) -> Value {
        let seconds = self.elapsed.as_secs_f64().max(1e-9);
        let mut latency = json!({"of": self.latency_of, "mean_ms": ms(self.latencies.mean())});
        for (name, percent) in PERCENTILES {
            latency[format!("{name}_ms")] = ms(self.latencies.percentile(percent)).into();
        }
        let buckets = self.latencies.buckets().into_iter();
        let buckets = buckets.map(|(below, count)| json!({"below_ms": ms(below as f64), "count": count}));
        json!({
            "records": self.records,
            "bytes": self.bytes,
            "seconds": self.elapsed.as_secs_f64(),
            "records_per_second": self.records as f64 / seconds,
            "bytes_per_second": self.bytes as f64 / seconds,
            "latency": latency,
            "histogram": buckets.collect::<Vec<_>>(),
        })
    }

    fn print(&self, format: Format) -> Result<()> {
        if format == Format::Json {
            return print_json(&self.to_json());
        }
        let seconds = self.elapsed.as_secs_f64().max(1e-9);
        let mut out = io::stdout().lock();
        writeln!(
            out,
            "{} records, {:.1} MB in {seconds:.2} s: {:.0} records/s, {:.2} MB/s",
            self.records,
            self.bytes as f64 / 1e6,
            self.records as f64 / seconds,
            self.bytes as f64 / 1e6 / seconds
        )?;
        if self.latencies.is_empty() {
            return Ok(());
        }
        let percentiles = PERCENTILES.map(|(name, percent)| {
            format!("{} {}", name.replace('_', "."), readable(self.latencies.percentile(percent)))
        });
        writeln!(
            out,
            "{}: mean {}, {}",
            self.latency_of,
            readable(self.latencies.mean()),
            percentiles.join(", ")
        )?;
        let buckets = self.latencies.buckets();
        let most = buckets.iter().map(|(_, count)| *count).max().unwrap_or(1).max(1);
        for (below, count) in buckets {
            // Round up, so that every non-empty bucket has a bar.
            let bar = (count * 50).div_ceil(most) as usize;
            writeln!(out, "{:>10}  {:<50} {count}", readable(below as f64), "#".repeat(bar))?;
        }
        Ok(())
    }
}

/// Converts microseconds to milliseconds.
fn ms(us: f64) -> f64 {
    us.round() / 1000.0
}

fn readable(us: f64) -> String {
    match us {
        us if us < 1000.0 => format!("{us:.0} µs"),
        us if us < 100_000.0 => format!("{:.1} ms", us / 1000.0),
        us if us < 10_000_000.0 => format!("{:.0} ms", us / 1000.0),
        us => format!("{:.1} s", us / 1e6),
    }
}
