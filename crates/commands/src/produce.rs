//! `ottla produce`: sends lines, files or JSON as records. Every record that is read is delivered or reported as
//! failed.

mod encode;
pub(crate) mod envelope;
pub(crate) mod input;
mod invalid;
mod misreading;
mod oldest;
mod receipts;
mod schedule;
mod size_limit;
mod source;
mod topic_configs;
mod transactional;

use std::mem;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use anyhow::{Context, Result};
use clap::builder::NonEmptyStringValueParser;
use ottla_admin::selection::{self, Selection};
use ottla_client::config::PRODUCER;
use ottla_client::{ClientConfig, Error, Header, Producer, Record};
use ottla_model::Millis;

use self::encode::Encoders;
use self::input::{OwnedRecord, Text};
use self::oldest::Oldest;
use self::receipts::{Echo, Sent};
use self::size_limit::SizeLimit;
use self::source::Source;
use crate::connect::{self, Options};
use crate::exit::{Reported, Unreachable, usage, with_hint};
use crate::interrupt::Interrupt;
use crate::registry_option::RegistryOption;
use crate::{select, waiting};

/// The most receipts that may wait to be checked.
const RECEIPTS_MAX: usize = 100_000;

#[derive(clap::Args, Clone)]
pub struct Args {
    #[command(flatten)]
    connection: Options,
    #[command(flatten)]
    registry: RegistryOption,
    /// The topic's name
    topic: String,
    /// Files to send, one record per file [default: one record per line of stdin]
    #[arg(value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Send this text as the value of a record, instead of reading stdin; may be repeated
    #[arg(long = "value", value_name = "TEXT", allow_hyphen_values = true)]
    #[arg(conflicts_with_all = ["files", "lines", "json", "key_separator", "delimiter"])]
    values: Vec<String>,
    /// Send one record per line of this file; - is stdin
    #[arg(short, long, value_name = "FILE", conflicts_with = "files")]
    lines: Option<PathBuf>,
    /// Read each line as a JSON object with key, value, headers, partition and timestamp, as `ottla consume --output
    /// json` prints it. A key or value that is not a string is sent as its JSON text
    #[arg(long, conflicts_with_all = ["files", "key_separator", "null"])]
    json: bool,
    /// With --json, ignore each record's partition and choose one by its key, as for a topic with fewer partitions
    #[arg(long, requires = "json", conflicts_with = "partition")]
    partition_by_key: bool,
    /// Read each value as JSON, and encode it with the latest schema of this subject in the registry
    #[arg(long, alias = "value-schema", value_name = "SUBJECT", value_parser = NonEmptyStringValueParser::new())]
    schema: Option<String>,
    /// The same for each key
    #[arg(long, value_name = "SUBJECT", value_parser = NonEmptyStringValueParser::new())]
    key_schema: Option<String>,
    /// The separator between key and value; a line without it has no key
    #[arg(short = 'K', long, value_name = "TEXT", value_parser = input::unescape, conflicts_with = "files")]
    key_separator: Option<Text>,
    /// The record delimiter; all other bytes are sent as they are [default: the end of a line of text]
    #[arg(short = 'D', long, value_name = "TEXT", value_parser = input::unescape, conflicts_with = "files")]
    delimiter: Option<Text>,
    /// The key for all records
    #[arg(short, long, conflicts_with = "key_separator")]
    key: Option<String>,
    /// A header for all records; may be repeated
    #[arg(short = 'H', long = "header", value_name = "NAME=VALUE", value_parser = select::header)]
    headers: Vec<(String, String)>,
    /// The partition for all records
    #[arg(short, long, value_name = "N", value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,
    /// The delivery time of all records, on a topic with delivery.mode=scheduled: +10m from the start of the command,
    /// 2026-11-22T18:16:52Z, or milliseconds since 1970
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = schedule::parse)]
    deliver_at: Option<Millis>,
    /// Send keys and values equal to this text as null; a null value is a tombstone
    #[arg(long, value_name = "TEXT")]
    null: Option<String>,
    /// The compression codec
    #[arg(short = 'z', long, value_name = "CODEC", value_parser = ["none", "gzip", "snappy", "lz4", "zstd"])]
    compression: Option<String>,
    /// Which replicas must acknowledge a record: all in-sync replicas (all), the leader (1) or none (0)
    #[arg(short, long, value_parser = ["all", "-1", "0", "1"], allow_hyphen_values = true)]
    acks: Option<String>,
    /// Let the cluster create the topic automatically if it does not exist
    #[arg(long)]
    create: bool,
    /// Send the input as one transaction: committed at its end, and aborted on any error or signal. This fences any
    /// other producer with the same id
    #[arg(long, value_name = "ID")]
    transactional_id: Option<String>,
    /// With --transactional-id, also commit after every N records
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    commit_records: Option<u64>,
    /// With --transactional-id, also commit when a transaction has been open for this long
    #[arg(long, value_name = "MS")]
    commit_ms: Option<u64>,
    #[arg(skip)]
    oldest: Arc<Oldest>,
}

impl Args {
    /// Returns the headers of a record, followed by those of the options.
    fn headers_of<'a>(&'a self, own: &'a OwnedRecord) -> Vec<Header<'a>> {
        let fixed = self.headers.iter().map(|(name, value)| Header::new(name, value.as_bytes()));
        own.headers().chain(fixed).collect()
    }

    /// Returns the partition that a record of the input names, unless an option overrides it.
    fn own_partition(&self, own: &OwnedRecord) -> Option<i32> {
        own.partition.filter(|_| !self.partition_by_key && self.partition.is_none())
    }

    /// Describes the producer's rejection of the record at which the command stops.
    fn rejection(&self, place: String, own: &OwnedRecord, error: Error) -> anyhow::Error {
        let mut hint = format!("stopped at {place}; no later record was sent");
        if matches!(error, Error::Invalid(_)) && self.own_partition(own).is_some() {
            hint += "\nadd partitions to the topic, or pass --partition-by-key to ignore those of the input";
        }
        with_hint(anyhow::Error::from(error).context(place), hint)
    }

    /// Applies the options to a record of the input.
    fn record<'a>(&'a self, own: &'a OwnedRecord, headers: &'a [Header<'a>]) -> Record<'a> {
        let timestamp = self.deliver_at.or(own.timestamp).inspect(|time| self.oldest.add(*time));
        Record {
            topic: &self.topic,
            partition: self.partition.or(self.own_partition(own)),
            timestamp,
            key: own.key.as_deref().or(self.key.as_ref().map(String::as_bytes)),
            value: own.value.as_deref(),
            headers,
        }
    }
}

pub fn run(args: Args) -> Result<()> {
    connect::run(async move {
        let own = [("allow.auto.create.topics", "true")];
        let mut config =
            args.connection.producer_config(&[PRODUCER], &own, args.transactional_id.as_deref())?;
        let is_transactional = config.is_set("transactional.id");
        if !is_transactional && args.commit_records.or(args.commit_ms).is_some() {
            return usage("--commit-records and --commit-ms need --transactional-id");
        }
        let chosen = [("compression.type", &args.compression), ("acks", &args.acks)];
        for (name, value) in chosen.into_iter().filter_map(|(name, value)| Some((name, value.as_ref()?))) {
            config.set(name, value)?;
        }
        let encoders = Encoders::fetch(&args, &config)?;
        let admin = args.connection.admin_with(&config).await?;
        let metadata = selection::metadata_for(&admin, &[&args.topic]).await?;
        let target =
            Selection { topic: args.topic.clone(), partitions: args.partition.map(|index| vec![index]) };
        match selection::partitions(&metadata, &[target]) {
            Err(ottla_admin::Error::UnknownTopic(_)) if args.create => {}
            Err(error @ ottla_admin::Error::UnknownTopic(_)) => {
                let hint = "create the topic, or pass --create if the cluster creates topics automatically";
                let similar = crate::hints::did_you_mean(&args.topic, metadata.topics.keys());
                return Err(with_hint(error, similar.map_or(hint.to_owned(), |it| format!("{it}\n{hint}"))));
            }
            checked => drop(checked?),
        }
        if let Some(time) = args.deliver_at {
            schedule::check(admin.client(), &metadata, &args.topic, time).await?;
        }
        drop(admin);
        let source = Source::open(&args, encoders)?;
        let sent = match is_transactional {
            true => transactional::send_all(&args, &config, source).await,
            false => send_all(&args, &config, source).await,
        };
        if sent.is_ok() {
            args.oldest.warn_of_retention(&config, &args.topic).await;
        }
        sent
    })
}

fn connect_producer(config: &ClientConfig) -> Result<Producer> {
    let producer = Producer::new(config)?;
    waiting::watch(producer.client(), config);
    Ok(producer)
}

async fn send_all(args: &Args, config: &ClientConfig, source: Source) -> Result<()> {
    let (mut producer, limit) = (connect_producer(config)?, Arc::new(SizeLimit::new(config, &args.topic)));
    let (receipts, pending) = mpsc::sync_channel(RECEIPTS_MAX);
    let is_lost = Arc::new(AtomicBool::new(false));
    let (lost, echo) = (Arc::clone(&is_lost), Echo::of(args, &source));
    let known = Arc::clone(&limit);
    let check = std::thread::spawn(move || receipts::check(pending, echo, &known, &lost));
    let interrupt = Interrupt::listen().context("install signal handlers")?;
    let read = read(args, source, (&mut producer, &limit), &receipts, interrupt, &is_lost).await;
    drop(receipts);
    let flushed = producer.flush().await;
    let tally = check.join().expect("the thread that checks receipts panicked");
    producer.close(Duration::from_secs(5)).await.ok();
    match tally.report(&args.topic, echo, read.as_ref().err()) {
        0 => Ok(flushed?),
        code => Err(Reported(code).into()),
    }
}

/// Sends the input until it ends, a signal arrives or `is_lost` says that the cluster is unreachable. The unread rest
/// can be sent later.
///
/// A record that is too large fails on its own. Any other rejection, such as a partition or topic that does not exist,
/// ends the input: the producer would wait for metadata again for each of the following records.
async fn read(
    args: &Args,
    source: Source,
    (producer, limit): (&mut Producer, &SizeLimit),
    receipts: &mpsc::SyncSender<Sent>,
    interrupt: Interrupt,
    is_lost: &AtomicBool,
) -> Result<()> {
    let (progress, mut is_raised) = (source.progress(), false);
    for read in source.records(interrupt) {
        let (place, own) = read?;
        if is_lost.load(Ordering::Relaxed) {
            return Err(
                Unreachable(format!("stopped before {place}, because the cluster is unreachable")).into()
            );
        }
        let headers = args.headers_of(&own);
        let mut taken = producer.send(args.record(&own, &headers)).await;
        if matches!(taken, Err(Error::RecordTooLarge { .. }))
            && !mem::replace(&mut is_raised, true)
            && let Some(raised) = limit.raised()?
        {
            // A producer's limits are fixed. The earlier records go first, and their receipts report their failures.
            let _ = producer.flush().await;
            let _ = mem::replace(producer, connect_producer(&raised)?).close(Duration::from_secs(5)).await;
            taken = producer.send(args.record(&own, &headers)).await;
        }
        // The receiver outlives this sender.
        match taken {
            Err(error) if !matches!(error, Error::RecordTooLarge { .. }) => {
                let _ = receipts.send(Sent::Stopped(args.rejection(place, &own, error)));
                break;
            }
            taken => drop(receipts.send(Sent::Record(place, taken))),
        }
        progress.inc(1);
    }
    Ok(())
}
