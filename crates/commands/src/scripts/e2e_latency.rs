//! `kafka-e2e-latency`: sends one record at a time, and measures how long it takes until a consumer has it.

use std::time::{Duration, Instant};

use ottla_client::blocking::block_on;
use ottla_client::config::{CONSUMER, PRODUCER};
use ottla_client::consumer::OffsetSpec;
use ottla_client::{Admin, ClientConfig, Consumer, Header, Producer, Record};

use super::java::{self, request_failed};
use super::options::{Exit, Options, Outcome};
use super::session;
use crate::utc::Timestamp;

pub const OPTIONS: &str = "
    --topic <name>                    The topic, which is created if it does not exist; required
    --num-records <count>             The number of records to send; required
    --producer-acks <acks>            1 or all; required
    --record-size <bytes>             The size of each value; required
    --record-key-size <bytes>         The size of each key (default: 0)
    --num-headers <count>             The number of headers in each record (default: 0)
    --record-header-key-size <bytes>  The size of each header's key (default: 0)
    --record-header-size <bytes>      The size of each header's value, or -1 for null (default: 0)
";

/// The options in the order of the deprecated positional arguments. All but the last are required.
const POSITIONAL: [&str; 6] =
    ["bootstrap-server", "topic", "num-records", "producer-acks", "record-size", "command-config"];
const RECORD_TIMEOUT: Duration = Duration::from_secs(60);
/// A line of progress follows every so many records.
const PROGRESS_RECORDS: usize = 1000;

/// The number and the shape of the records.
struct Test<'a> {
    topic: &'a str,
    records: usize,
    key_bytes: usize,
    value_bytes: usize,
    headers: usize,
    header_key_bytes: usize,
    /// `None` is a null value.
    header_value_bytes: Option<usize>,
}

/// Converts positional arguments to options.
pub fn named(arguments: &[String]) -> Outcome<Vec<String>> {
    if arguments.is_empty() || arguments.iter().any(|word| word.starts_with("--")) {
        return Ok(arguments.to_vec());
    }
    if !(5..=6).contains(&arguments.len()) {
        return Err(Exit::Failed(format!(
            "Invalid number of arguments. Expected 5 or 6 positional arguments, but got {}. Usage: {} [optional] {}",
            arguments.len(),
            POSITIONAL[..5].join(" "),
            POSITIONAL[5]
        )));
    }
    println!(
        "WARNING: Positional argument usage is deprecated and will be removed in Apache Kafka 5.0. Please use named \
         arguments instead: --{}",
        POSITIONAL.join(", --")
    );
    Ok(POSITIONAL.iter().zip(arguments).map(|(name, value)| format!("--{name}={value}")).collect())
}

pub fn run(options: &Options) -> Outcome {
    let test = Test::new(options)?;
    let config = config(options)?;
    block_on(async {
        let mut consumer = test.consumer_at_end(&config).await?;
        let producer = Producer::new(&config).map_err(request_failed)?;
        let mut latencies = Vec::new();
        for number in 0..test.records {
            let latency = test.round_trip(&producer, &mut consumer, number).await?;
            if number % PROGRESS_RECORDS == 0 {
                println!("{number}\t{}", java::double(latency.as_nanos() as f64 / 1e6));
            }
            latencies.push(latency);
        }
        println!("{}", summary(latencies));
        consumer.commit().await.map_err(request_failed)?;
        consumer.close().await.map_err(request_failed)
    })
}

fn config(options: &Options) -> Outcome<ClientConfig> {
    let group = format!("test-group-{}", Timestamp::now().0);
    let fixed = [
        ("group.id", group.as_str()),
        ("enable.auto.commit", "false"),
        ("auto.offset.reset", "latest"),
        ("fetch.max.wait.ms", "0"),
        ("linger.ms", "0"),
        ("acks", options.value("producer-acks")?.unwrap_or_default()),
    ];
    let mut settings = session::file(options)?;
    settings.extend(fixed.map(|(name, value)| (name.to_owned(), value.to_owned())));
    session::config(options.value("bootstrap-server")?, settings, &[PRODUCER, CONSUMER].concat())
}

/// Formats the mean, and the percentiles in whole milliseconds. There must be a latency.
pub fn summary(mut latencies: Vec<Duration>) -> String {
    latencies.sort_unstable();
    let count = latencies.len() as f64;
    let mean_ms = latencies.iter().sum::<Duration>().as_secs_f64() * 1e3 / count;
    let [median, p99, p999] = [0.5, 0.99, 0.999].map(|rank| latencies[(count * rank) as usize].as_millis());
    format!("Avg latency: {mean_ms:.4} ms\nPercentiles: 50th = {median}, 99th = {p99}, 99.9th = {p999}")
}

impl<'a> Test<'a> {
    fn new(options: &'a Options) -> Outcome<Self> {
        options.require(&POSITIONAL[..5])?;
        if !matches!(options.value("producer-acks")?, Some("1" | "all")) {
            return Err(Exit::Usage(
                "Invalid value for --producer-acks. Latency testing requires synchronous acknowledgement. Please use \
                 '1' or 'all'."
                    .into(),
            ));
        }
        let at_least = |least: i32, name: &str, expected: &str| match options.number(name)?.unwrap_or(0) {
            number if number < least => Err(format!("Value for --{name} must be a {expected}.")),
            number => Ok(usize::try_from(number).ok()),
        };
        let size = |name| at_least(0, name, "non-negative integer").map(Option::unwrap_or_default);
        Ok(Self {
            topic: options.value("topic")?.unwrap_or_default(),
            records: at_least(1, "num-records", "positive integer")?.unwrap_or_default(),
            value_bytes: size("record-size")?,
            key_bytes: size("record-key-size")?,
            header_key_bytes: size("record-header-key-size")?,
            header_value_bytes: at_least(
                -1,
                "record-header-size",
                "non-negative integer or -1 for null header value",
            )?,
            headers: size("num-headers")?,
        })
    }

    /// Creates the topic if it is missing, and returns a consumer whose positions are at its end.
    async fn consumer_at_end(&self, config: &ClientConfig) -> Outcome<Consumer> {
        let (admin, topic) = (Admin::new(config).map_err(request_failed)?, self.topic);
        if admin.metadata().await.map_err(request_failed)?.topic(topic).is_none() {
            println!(
                "Topic \"{topic}\" does not exist. Will create topic with 1 partition(s) and replication factor = 1"
            );
            let new = ottla_client::admin::NewTopic {
                name: topic.to_owned(),
                partitions: Some(1),
                replication_factor: Some(1),
                ..Default::default()
            };
            let created = admin.create_topic(&new).await;
            created.inspect_err(|_| println!("Creation of topic {topic} failed")).map_err(request_failed)?;
        }
        let positioned = async {
            let partitions = crate::perf::await_partitions(admin.client(), topic).await?;
            let mut consumer = Consumer::with_client(admin.client().clone(), config)?;
            consumer.assign(partitions.iter().cloned())?;
            partitions.iter().try_for_each(|partition| consumer.seek_to(partition, OffsetSpec::Latest))?;
            for partition in &partitions {
                consumer.position(partition).await?;
            }
            Ok(consumer)
        };
        positioned.await.map_err(request_failed)
    }

    /// Sends a record and receives it. Fails if any other record arrives.
    async fn round_trip(
        &self,
        producer: &Producer,
        consumer: &mut Consumer,
        number: usize,
    ) -> Outcome<Duration> {
        let letters = |bytes: usize| char::from(b'A' + (number % 26) as u8).to_string().repeat(bytes);
        let [key, value, header_key] = [self.key_bytes, self.value_bytes, self.header_key_bytes].map(letters);
        let header_value = self.header_value_bytes.map(letters);
        let header = Header { key: &header_key, value: header_value.as_deref().map(str::as_bytes) };
        let headers = vec![header; self.headers];
        let begun = Instant::now();
        let sent = producer.send(Record::to(self.topic).key(&key).value(&value).headers(&headers)).await;
        sent.map_err(request_failed)?.await.map_err(request_failed)?;
        let records = consumer.poll(RECORD_TIMEOUT).await.map_err(request_failed)?;
        let latency = begun.elapsed();
        let fail = |message| Err(Exit::Failed(message));
        let Some(record) = records.iter().next() else {
            return fail(format!(
                "poll() timed out before finding a result (timeout:[{}ms])",
                RECORD_TIMEOUT.as_millis()
            ));
        };
        for (part, read, sent) in [("value", record.value(), &value), ("key", record.key(), &key)] {
            if read != Some(sent.as_bytes()) {
                let read = read.map_or("null".into(), String::from_utf8_lossy);
                let read = crate::escape::line(&read);
                return fail(format!(
                    "The message {part} read [{read}] did not match the message {part} sent [{sent}]"
                ));
            }
        }
        if record.headers().ne(headers.iter().map(|header| (header.key.as_bytes(), header.value))) {
            return fail("The message headers read did not match the message headers sent".into());
        }
        match records.iter().count() {
            1 => Ok(latency),
            count => fail(format!("Only one result was expected during this test. We found [{count}]")),
        }
    }
}
