//! `ottla perf produce`: sends at full speed or at a fixed rate, and measures the time from `send` to acknowledgement.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use ottla_client::config::PRODUCER;
use ottla_client::{Producer, Receipt, Record};
use tokio::sync::mpsc;

use super::{Histogram, Report};
use crate::connect::Options;
use crate::interrupt::Interrupt;
use crate::{progress, quantity, waiting};

#[derive(clap::Args)]
pub struct Args {
    /// The topic's name
    topic: String,
    /// The number of records to send
    #[arg(short = 'n', long, alias = "num-records", default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(1..))]
    records: u64,
    /// The size of each value in bytes, such as 100 or 1KiB
    #[arg(short, long, alias = "record-size", default_value_t = 100, value_parser = quantity::size)]
    size: u64,
    /// The highest rate, in records per second
    #[arg(short, long, value_parser = clap::value_parser!(u64).range(1..))]
    rate: Option<u64>,
    /// Create the topic with this many partitions if it does not exist
    #[arg(long, value_name = "PARTITIONS", value_parser = clap::value_parser!(i32).range(1..))]
    create: Option<i32>,
    /// Send the records in transactions. This fences any other producer with the same id
    #[arg(long, value_name = "ID")]
    transactional_id: Option<String>,
    /// With --transactional-id, commit when a transaction has been open for this long
    #[arg(long, value_name = "MS", default_value_t = 100)]
    commit_ms: u64,
}

/// Returns a value of random letters, which compresses only a little.
pub fn value(size: usize) -> Vec<u8> {
    let mut state = 0x2545_f491_4f6c_dd1du64;
    let letter = |_| {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        b'A' + (state % 26) as u8
    };
    (0..size).map(letter).collect()
}

pub async fn run(connection: &Options, args: &Args) -> Result<Report> {
    let config = connection.producer_config(&[PRODUCER], &[], args.transactional_id.as_deref())?;
    let admin = connection.admin_with(&config).await?;
    super::partitions(&admin, &args.topic, args.create).await?;
    let producer = Producer::new(&config)?;
    waiting::watch(producer.client(), &config);
    let is_transactional = super::init_transactions(&producer, &config).await?;
    // The start of the open transaction.
    let mut open = None;
    let (receipts, pending) = mpsc::unbounded_channel();
    let arrivals = Arc::new(Arrivals::default());
    let watched = Arc::clone(&arrivals);
    let watcher = std::thread::spawn(move || watched.watch(pending));
    let value = value(usize::try_from(args.size)?);
    let progress = progress::bar("records", Some(args.records));
    let interrupt = Interrupt::listen().context("install signal handlers")?;
    let begun = Instant::now();
    for count in (0..args.records).take_while(|_| interrupt.status().is_none()) {
        if let Some(rate) = args.rate {
            let due = begun + Duration::from_secs_f64(count as f64 / rate as f64);
            tokio::time::sleep_until(due.into()).await;
        }
        let sent = Instant::now();
        if is_transactional && open.is_none() {
            producer.begin_transaction()?;
            open = Some(sent);
        }
        let receipt = producer.send(Record::to(&args.topic).value(&value)).await;
        // The receiver outlives this sender.
        let _ = receipts.send((sent, receipt));
        progress.set_position(arrivals.done());
        if arrivals.failed.load(Ordering::Relaxed) > 0 {
            // The following records would fail too.
            break;
        }
        if open.take_if(|begun| sent - *begun >= Duration::from_millis(args.commit_ms)).is_some() {
            super::commit(&producer).await?;
        }
    }
    drop(receipts);
    let flushed = match open {
        Some(_) => super::commit(&producer).await,
        None => producer.flush().await.map_err(Into::into),
    };
    let elapsed = begun.elapsed();
    watcher.join().expect("the thread that watches receipts panicked").context("watch receipts")?;
    drop(progress);
    let (delivered, failed) =
        (arrivals.delivered.load(Ordering::Relaxed), arrivals.failed.load(Ordering::Relaxed));
    if let Some(error) = arrivals.first_error.get() {
        return Err(anyhow::Error::from(error.clone())
            .context(format!("{failed} of {} records were not delivered", delivered + failed)));
    }
    flushed?;
    let latencies = arrivals.latencies.lock().unwrap_or_else(PoisonError::into_inner).clone();
    let bytes = delivered * args.size;
    Ok(Report { records: delivered, bytes, elapsed, latency_of: "acknowledgement", latencies })
}

/// The outcomes of the records so far.
#[derive(Default)]
struct Arrivals {
    latencies: Mutex<Histogram>,
    delivered: AtomicU64,
    failed: AtomicU64,
    first_error: OnceLock<ottla_client::Error>,
}

/// The time at which a record was sent, and its pending receipt.
type Sent = (Instant, ottla_client::Result<Receipt>);

impl Arrivals {
    fn done(&self) -> u64 {
        self.delivered.load(Ordering::Relaxed) + self.failed.load(Ordering::Relaxed)
    }

    /// Awaits each receipt separately, because partitions do not respond in the order of sending.
    fn watch(self: Arc<Self>, mut receipts: mpsc::UnboundedReceiver<Sent>) -> Result<()> {
        let runtime = tokio::runtime::Builder::new_current_thread().build()?;
        runtime.block_on(async {
            let mut tasks = tokio::task::JoinSet::new();
            while let Some((sent, receipt)) = receipts.recv().await {
                let arrivals = Arc::clone(&self);
                tasks.spawn(async move {
                    let outcome = match receipt {
                        Ok(receipt) => receipt.await.map(drop),
                        Err(error) => Err(error),
                    };
                    arrivals.count(sent, &outcome);
                });
                while tasks.try_join_next().is_some() {}
            }
            while tasks.join_next().await.is_some() {}
        });
        Ok(())
    }

    fn count(&self, sent: Instant, outcome: &ottla_client::Result<()>) {
        if let Err(error) = outcome {
            let _ = self.first_error.set(error.clone());
            self.failed.fetch_add(1, Ordering::Relaxed);
            return;
        }
        self.latencies.lock().unwrap_or_else(PoisonError::into_inner).record(sent.elapsed());
        self.delivered.fetch_add(1, Ordering::Relaxed);
    }
}
