//! `ottla produce`: sends lines, files or JSON as records. Every record that is read is delivered or reported as
//! failed.

mod envelope;
mod input;

use std::fs::File;
use std::io::{self, BufReader, IsTerminal};
use std::os::fd::AsFd;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use anyhow::{Context, Result};
use ottla_admin::selection::{self, Selection};
use ottla_client::config::PRODUCER;
use ottla_client::{ClientConfig, Header, Producer, Receipt, Record};

use self::input::{Input, OwnedRecord, Text};
use crate::connect::{self, Options};
use crate::exit::{self, Reported, Unreachable, Usage};
use crate::interrupt::Interrupt;
use crate::progress;
use crate::select::pair;

/// The most receipts that may wait to be checked.
const RECEIPTS_MAX: usize = 100_000;
/// The most failures that are reported individually.
const FAILURES_REPORTED_MAX: u64 = 10;

#[derive(clap::Args)]
pub struct Args {
    #[command(flatten)]
    connection: Options,
    topic: String,
    /// Files to send, one record per file [default: one record per line of stdin]
    #[arg(value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Send one record per line of this file; - is stdin
    #[arg(short, long, value_name = "FILE", conflicts_with = "files")]
    lines: Option<PathBuf>,
    /// Read each line as a JSON object with key, value, headers, partition and timestamp, as `ottla consume --output
    /// json` prints it
    #[arg(long, conflicts_with_all = ["files", "key_separator", "null"])]
    json: bool,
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
    #[arg(short = 'H', long = "header", value_name = "NAME=VALUE", value_parser = pair)]
    headers: Vec<(String, String)>,
    /// The partition for all records
    #[arg(short, long, value_name = "N", value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,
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
}

pub fn run(args: Args) -> Result<()> {
    connect::run(async move {
        let mut config = args.connection.config(&[PRODUCER], &[("allow.auto.create.topics", "true")])?;
        let chosen = [("compression.type", &args.compression), ("acks", &args.acks)];
        for (name, value) in chosen.into_iter().filter_map(|(name, value)| Some((name, value.as_ref()?))) {
            config.set(name, value)?;
        }
        let metadata = args.connection.admin_with(&config).await?.metadata().await?;
        let target =
            Selection { topic: args.topic.clone(), partitions: args.partition.map(|index| vec![index]) };
        match selection::partitions(&metadata, &[target]) {
            Err(ottla_admin::Error::UnknownTopic(_)) if args.create => {}
            Err(error @ ottla_admin::Error::UnknownTopic(_)) => {
                return Err(error).context(
                    "create the topic, or pass --create if the cluster creates topics automatically",
                );
            }
            checked => drop(checked?),
        }
        send_all(&args, &config).await
    })
}

async fn send_all(args: &Args, config: &ClientConfig) -> Result<()> {
    let producer = Producer::new(config)?;
    let (receipts, waiting) = mpsc::sync_channel(RECEIPTS_MAX);
    let is_lost = Arc::new(AtomicBool::new(false));
    let lost = Arc::clone(&is_lost);
    let check = std::thread::spawn(move || check(waiting, &lost));
    let interrupt = Interrupt::listen().context("install signal handlers")?;
    let read = read(args, &producer, &receipts, &interrupt, &is_lost).await;
    drop(receipts);
    let flushed = producer.flush().await;
    let (delivered, failed, code) = check.join().expect("the thread that checks receipts panicked");
    producer.close(Duration::from_secs(5)).await.ok();
    if failed > FAILURES_REPORTED_MAX {
        eprintln!("error: … and {} more", failed - FAILURES_REPORTED_MAX);
    }
    if failed > 0 || read.is_err() {
        eprintln!("error: {delivered} records delivered, {failed} failed");
    }
    read?;
    if failed > 0 {
        return Err(Reported(code).into());
    }
    Ok(flushed?)
}

/// A record's position in the input, and its pending receipt.
type Sent = (String, ottla_client::Result<Receipt>);

/// Sends the input until it ends, a signal arrives or `is_lost` says that the cluster is unreachable. The unread rest
/// can be sent later. A record that the producer rejects fails on its own.
async fn read(
    args: &Args,
    producer: &Producer,
    receipts: &mpsc::SyncSender<Sent>,
    interrupt: &Interrupt,
    is_lost: &AtomicBool,
) -> Result<()> {
    let source = match args.lines.as_ref().filter(|file| file.as_os_str() != "-") {
        Some(file) => File::open(file).map_err(|error| Usage(format!("open {}: {error}", file.display())))?,
        None => File::from(io::stdin().as_fd().try_clone_to_owned().context("open stdin")?),
    };
    // A progress line would get in the way of typed input.
    let typed = args.files.is_empty() && source.is_terminal();
    let progress = (!typed).then(|| progress::bar("records", None));
    let mut count = 0;
    let mut send = async |place: String, own: OwnedRecord| {
        let fixed = args.headers.iter().map(|(name, value)| Header::new(name, value.as_bytes()));
        let headers: Vec<_> = own.headers().chain(fixed).collect();
        let record = Record {
            topic: &args.topic,
            partition: args.partition.or(own.partition),
            timestamp: own.timestamp,
            key: own.key.as_deref().or(args.key.as_ref().map(String::as_bytes)),
            value: own.value.as_deref(),
            headers: &headers,
        };
        let taken = producer.send(record).await;
        // The receiver outlives this sender.
        let _ = receipts.send((place, taken));
        count += 1;
        if let Some(progress) = &progress {
            progress.set_position(count);
        }
    };
    let stop_if_lost = |place: &str| match is_lost.load(Ordering::Relaxed) {
        true => Err(Unreachable(format!("stopped before {place}, because the cluster is unreachable"))),
        false => Ok(()),
    };
    for file in &args.files {
        if let Some(status) = interrupt.status() {
            return Err(Reported(status).into());
        }
        stop_if_lost(&file.display().to_string())?;
        let value =
            std::fs::read(file).map_err(|error| Usage(format!("read {}: {error}", file.display())))?;
        send(file.display().to_string(), OwnedRecord::of_line(value, None, args.null.as_deref())).await;
    }
    if !args.files.is_empty() {
        return Ok(());
    }
    let mut input = Input::new(BufReader::new(interrupt.reader(source)), args.delimiter.clone());
    // A line that a signal cuts short is not sent.
    let stopped = |error| interrupt.status().map_or(error, |status| Reported(status).into());
    for number in 1_u64.. {
        let Some(line) = input.next().context("read the input").map_err(stopped)? else { break };
        let place = format!("record {number}");
        stop_if_lost(&place)?;
        let record = match args.json {
            true if envelope::is_blank(&line) => continue,
            true => envelope::read(&line).with_context(|| place.clone())?,
            false => OwnedRecord::of_line(line, args.key_separator.as_ref(), args.null.as_deref()),
        };
        send(place, record).await;
    }
    Ok(())
}

/// Waits for all receipts in order. Returns the numbers of delivered and failed records and the highest exit code. Sets
/// `is_lost` as soon as the cluster is unreachable.
fn check(receipts: mpsc::Receiver<Sent>, is_lost: &AtomicBool) -> (u64, u64, u8) {
    let (mut delivered, mut failed, mut code) = (0, 0, 0);
    for (place, receipt) in receipts {
        match receipt.and_then(Receipt::wait) {
            Ok(_) => delivered += 1,
            Err(error) => {
                failed += 1;
                let error = anyhow::Error::from(error).context(place);
                code = code.max(exit::code(&error));
                is_lost.fetch_or(exit::code(&error) == 3, Ordering::Relaxed);
                if failed <= FAILURES_REPORTED_MAX {
                    exit::report(&error);
                }
            }
        }
    }
    (delivered, failed, code)
}
