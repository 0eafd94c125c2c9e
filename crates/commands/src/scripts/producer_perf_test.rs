//! `kafka-producer-perf-test`: sends records at full speed or at a fixed rate, and prints throughput and latency.

pub(crate) mod payloads;
pub(crate) mod report;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use clap::{ArgGroup, CommandFactory, Parser, value_parser};
use ottla_client::config::PRODUCER;
use ottla_client::{Error, Producer, Record};

use self::payloads::Payloads;
use self::report::Report;
use super::options::{Exit, Outcome, parsed};
use super::{java, session};

/// The bytes of what Apache Kafka's tools call a MB.
pub const MIB: f64 = 1024.0 * 1024.0;
pub const NO_METRICS: &str = "WARN --print-metrics has no effect: the metrics are those of the Java client";

const TRANSACTIONAL_ID: &str = "transactional.id";
const TRANSACTION_MS: u64 = 3000;

/// This tool is used to verify the producer performance.
#[derive(Parser)]
#[command(name = "kafka-producer-perf-test", args_override_self = true)]
#[command(group = ArgGroup::new("payload").required(true))]
struct Arguments {
    /// The bootstrap brokers; overrides bootstrap.servers
    #[arg(long, value_name = "HOST:PORT")]
    bootstrap_server: Option<String>,
    /// The topic
    #[arg(long)]
    topic: String,
    /// The number of records to send
    #[arg(long, value_name = "COUNT", value_parser = value_parser!(u64).range(1..))]
    num_records: u64,
    /// The highest rate in records per second, or -1 for no limit
    #[arg(long, value_name = "RATE", allow_negative_numbers = true)]
    throughput: f64,
    /// Send random letters of this length
    #[arg(long, value_name = "BYTES", group = "payload", value_parser = value_parser!(i32).range(1..))]
    record_size: Option<i32>,
    /// Send randomly chosen lines of this file
    #[arg(long, value_name = "FILE", group = "payload")]
    payload_file: Option<PathBuf>,
    /// Send the numbers from 0 upwards
    #[arg(long, group = "payload")]
    payload_monotonic: bool,
    /// A regular expression for what separates the values in --payload-file
    #[arg(long, value_name = "PATTERN", default_value = r"\n")]
    payload_delimiter: String,
    /// Producer configs, which override those of the file
    #[arg(long, value_name = "NAME=VALUE", num_args = 1..)]
    command_property: Vec<String>,
    /// Deprecated name of --command-property
    #[arg(long, value_name = "NAME=VALUE", num_args = 1.., conflicts_with = "command_property")]
    producer_props: Vec<String>,
    /// A properties file with producer configs
    #[arg(long, value_name = "FILE")]
    command_config: Option<String>,
    /// Deprecated name of --command-config
    #[arg(long = "producer.config", value_name = "FILE", conflicts_with = "command_config")]
    producer_config: Option<String>,
    /// Send the records in transactions with this id
    #[arg(long, value_name = "ID")]
    transactional_id: Option<String>,
    /// Send the records in transactions of this length [default with a transactional id: 3000]
    #[arg(long, value_name = "MS", value_parser = value_parser!(u64).range(1..))]
    transaction_duration_ms: Option<u64>,
    /// Also print a summary without this many first records
    #[arg(long, value_name = "COUNT", default_value_t = 0, allow_negative_numbers = true)]
    warmup_records: i64,
    /// Print the progress at this interval
    #[arg(long, value_name = "MS", default_value_t = 5000, value_parser = value_parser!(u64).range(1..))]
    reporting_interval: u64,
    /// Has no effect: the metrics are those of the Java client
    #[arg(long)]
    print_metrics: bool,
}

pub fn run(words: &[String]) -> Outcome {
    // Apache Kafka's tool exits with 0 without arguments, and with 1 after --help.
    if words.is_empty() {
        print!("{}", Arguments::command().render_help());
        return Ok(());
    }
    let arguments: Arguments = parsed("kafka-producer-perf-test", words).map_err(|_| Exit::Status(1))?;
    arguments.check().map_err(|message| Exit::Failed(message.into()))?;
    if arguments.print_metrics {
        eprintln!("{NO_METRICS}");
    }
    let mut payloads = match (&arguments.payload_file, arguments.record_size) {
        (Some(path), _) => Payloads::from_file(path, &arguments.payload_delimiter).map_err(Exit::Failed)?,
        (None, Some(size)) => Payloads::letters(size as usize, arguments.num_records),
        (None, None) => Payloads::Numbers(String::new()),
    };
    let settings = arguments.settings()?;
    let transaction = Duration::from_millis(arguments.transaction_duration_ms.unwrap_or(TRANSACTION_MS));
    let transaction = settings.contains_key(TRANSACTIONAL_ID).then_some(transaction);
    let config =
        session::config(arguments.bootstrap_server.as_deref(), settings.into_iter().collect(), PRODUCER)?;
    let producer = Producer::new(&config).map_err(java::request_failed)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
    let runtime = runtime.map_err(|error| Exit::Failed(format!("cannot start the runtime: {error}")))?;
    runtime.block_on(measure(&producer, &arguments, &mut payloads, transaction)).map_err(java::request_failed)
}

impl Arguments {
    fn warmup(&self) -> u64 {
        self.warmup_records.try_into().unwrap_or(0)
    }

    fn check(&self) -> Result<(), &'static str> {
        if self.warmup() >= self.num_records {
            return Err("--warmup-records must be less than --num-records");
        }
        if self.throughput == 0.0 || self.throughput.is_nan() {
            return Err("--throughput must be positive, or -1 for no limit");
        }
        Ok(())
    }

    fn settings(&self) -> Outcome<BTreeMap<String, String>> {
        if !self.producer_props.is_empty() {
            session::print_deprecation("producer-props", "command-property");
        }
        if self.producer_config.is_some() {
            session::print_deprecation("producer.config", "command-config");
        }
        let mut settings = BTreeMap::from([("client.id".to_owned(), "perf-producer-client".to_owned())]);
        settings.extend(session::optional_file(
            self.producer_config.as_deref().or(self.command_config.as_deref()),
        )?);
        for pair in self.producer_props.iter().chain(&self.command_property) {
            let (name, value) =
                pair.split_once('=').ok_or_else(|| Exit::Failed(format!("Invalid property: {pair}")))?;
            settings.insert(name.to_owned(), value.to_owned());
        }
        if self.bootstrap_server.is_none() && !settings.contains_key("bootstrap.servers") {
            return Err(Exit::Failed(
                "--bootstrap-server or the config bootstrap.servers is required".into(),
            ));
        }
        // Templates leave the id empty for a producer without transactions.
        settings.retain(|name, value| name != TRANSACTIONAL_ID || !value.trim().is_empty());
        if let Some(id) = &self.transactional_id {
            settings.insert(TRANSACTIONAL_ID.into(), id.clone());
        } else if self.transaction_duration_ms.is_some() {
            let generated = || format!("performance-producer-{}", ottla_runtime::random::uuid());
            settings.entry(TRANSACTIONAL_ID.into()).or_insert_with(generated);
        }
        Ok(settings)
    }
}

/// Sends the records, in transactions of the given length. A record that fails is reported and not counted.
async fn measure(
    producer: &Producer,
    arguments: &Arguments,
    payloads: &mut Payloads,
    transaction: Option<Duration>,
) -> Result<(), Error> {
    if transaction.is_some() {
        producer.init_transactions().await?;
    }
    let warmup = arguments.warmup();
    if warmup > 0 {
        println!(
            "Warmup first {warmup} records. Steady state results will print after the complete test summary."
        );
    }
    let report = Arc::new(Mutex::new(Report::new(Duration::from_millis(arguments.reporting_interval))));
    let lock = || report.lock().unwrap_or_else(PoisonError::into_inner);
    let (start, mut transaction_start) = (Instant::now(), None);
    for index in 0..arguments.num_records {
        let wait = index as f64 / arguments.throughput - start.elapsed().as_secs_f64();
        if wait > 0.0 {
            tokio::time::sleep(Duration::try_from_secs_f64(wait).unwrap_or(Duration::MAX)).await;
        }
        if transaction.is_some() && transaction_start.is_none() {
            producer.begin_transaction()?;
            transaction_start = Some(Instant::now());
        }
        if warmup > 0 && index == warmup {
            lock().begin_steady_state();
        }
        let value = payloads.get(index);
        let (shared, bytes, sent) = (Arc::clone(&report), value.len(), Instant::now());
        let done = move |result: Result<_, Error>| match result {
            Ok(_) => shared.lock().unwrap_or_else(PoisonError::into_inner).record(sent, bytes),
            Err(error) => eprintln!("{}", java::exception(&error)),
        };
        match producer.send_with(Record::to(&arguments.topic).value(value), done).await {
            Err(error) if transaction.is_some() => return Err(error),
            Err(error) => eprintln!("{}", java::exception(&error)),
            Ok(()) => {}
        }
        if transaction_start.take_if(|start| Some(sent - *start) >= transaction).is_some() {
            producer.commit_transaction().await?;
        }
    }
    if transaction_start.is_some() {
        producer.commit_transaction().await?;
    }
    // The callbacks have reported every record that failed.
    let _ = producer.flush().await;
    lock().print_totals();
    Ok(())
}
