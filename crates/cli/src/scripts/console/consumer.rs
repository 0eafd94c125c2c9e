//! `kafka-console-consumer`: prints the records of topics.

use std::collections::BTreeSet;
use std::io::{Write, stdout};
use std::time::{Duration, Instant};

use ottla_admin::start::Start;
use ottla_client::blocking::block_on;
use ottla_client::config::CONSUMER;
use ottla_client::consumer::OffsetSpec;
use ottla_client::model::TopicPartition;
use ottla_client::{Consumer, Error, RecordRef};

use super::super::options::{Exit, Options, Outcome};
use super::super::{java, session};
use super::formatter::Formatter;
use super::{Properties, or, properties};
use crate::interrupt::Interrupt;

pub const OPTIONS: &str = "
    --topic <name>                     The topic to read
    --include <pattern>                A regular expression for the topics to read
    --partition <number>               Read only this partition, from its end unless --offset is given
    --offset <offset>                  Where to start in --partition: a number, earliest or latest
    --from-beginning                   Start at the log start offset if the group has no committed offset
    --max-messages <number>            Stop after this many records
    --timeout-ms <ms>                  Stop if no record arrives for this long
    --group <id>                       The group id (default: a generated one)
    --isolation-level <level>          read_uncommitted (the default) or read_committed
    --formatter <class>                One of Apache Kafka's formatters, such as OffsetsMessageFormatter
    --formatter-property <name=value>  print.key, print.offset, key.separator, …; may be repeated
    --property <name=value>            Deprecated name of --formatter-property
    --formatter-config <file>          A properties file for the formatter
    --key-deserializer <class>         The key deserializer: StringDeserializer, LongDeserializer, …
    --value-deserializer <class>       The value deserializer
    --command-property <name=value>    A consumer config; may be repeated
    --consumer-property <name=value>   Deprecated name of --command-property
    --consumer.config <file>           Deprecated name of --command-config
    --skip-message-on-error            Has no effect: unreadable records are always reported and skipped
    --enable-systest-events            Has no effect
";

const DEFAULT: &str = "org.apache.kafka.tools.consumer.DefaultMessageFormatter";

/// The prefix of the warning about a deprecated option.
const DEPRECATION_PREFIX: &str = "Option";

pub fn run(options: &Options) -> Outcome {
    check(options)?;
    let settings = settings(options)?;
    let mut formatting = properties(
        options,
        DEPRECATION_PREFIX,
        ["formatter-config", "formatter-config"],
        ["formatter-property", "property"],
    )?;
    for (option, name) in
        [("key-deserializer", "key.deserializer"), ("value-deserializer", "value.deserializer")]
    {
        if let Some(class) = options.value(option)? {
            formatting.entry(name.to_owned()).or_insert_with(|| class.to_owned());
        }
    }
    let formatter = Formatter::new(or(options, "formatter", DEFAULT)?, &formatting).map_err(Exit::Failed)?;
    let limit = options.number::<i64>("max-messages")?.filter(|limit| *limit >= 0);
    let timeout = options.number::<i64>("timeout-ms")?;
    let timeout = timeout.and_then(|ms| u64::try_from(ms).ok()).map(Duration::from_millis);
    let start = start(options)?;
    let bootstrap = options.value("bootstrap-server")?;
    let config = session::config(bootstrap, settings.into_iter().collect(), CONSUMER)?;
    let failed = |error: Error| Exit::Failed(java::message(&error));
    let mut interrupt = Interrupt::listen()
        .map_err(|error| Exit::Failed(format!("cannot install signal handlers: {error}")))?;
    let mut consumer = Consumer::new(&config).map_err(failed)?;
    subscribe(&mut consumer, options, start)?;
    let mut printed = 0;
    let ended = print(&mut consumer, &formatter, limit, timeout, &mut printed, &mut interrupt);
    let closed = block_on(consumer.close());
    if let Err(error) = ended.and(closed) {
        eprintln!("ERROR {}", java::exception(&error));
    }
    eprintln!("Processed a total of {printed} messages");
    interrupt.status().map_or(Ok(()), |status| Err(Exit::Status(status)))
}

fn check(options: &Options) -> Outcome {
    let usage = |message: &str| Err(Exit::Usage(message.to_owned()));
    if options.has("topic") == options.has("include") {
        return usage("Exactly one of the following arguments is required: [topic], [include]");
    }
    if options.has("partition") {
        if !options.has("topic") {
            return usage("The topic is required when partition is specified.");
        }
        if options.has("from-beginning") && options.has("offset") {
            return usage("Options from-beginning and offset cannot be specified together.");
        }
    } else if options.has("offset") {
        return usage("The partition is required when offset is specified.");
    }
    options.require(&["bootstrap-server"])
}

fn settings(options: &Options) -> Outcome<Properties> {
    let mut settings = properties(
        options,
        DEPRECATION_PREFIX,
        ["command-config", "consumer.config"],
        ["command-property", "consumer-property"],
    )?;
    let group = options.value("group")?;
    let groups: BTreeSet<_> = group.into_iter().chain(settings.get("group.id").map(String::as_str)).collect();
    if groups.len() > 1 {
        let groups = java::hash_order(groups.into_iter().collect(), |group| group);
        let groups: Vec<_> = groups.iter().map(|group| format!("'{group}'")).collect();
        return Err(Exit::Usage(format!(
            "The group ids provided in different places (directly using '--group', via '--consumer-property', or via \
             '--consumer.config') do not match. Detected group ids: {}",
            groups.join(", ")
        )));
    }
    if options.has("partition") && !groups.is_empty() {
        return Err(Exit::Usage("Options group and partition cannot be specified together.".into()));
    }
    let group = groups.first().map(|group| (*group).to_owned());
    if group.is_none() {
        settings.entry("enable.auto.commit".into()).or_insert_with(|| "false".into());
    }
    let own = || {
        let nanos = jiff::Timestamp::now().subsec_nanosecond().unsigned_abs();
        format!("console-consumer-{}", (nanos ^ std::process::id()) % 100_000)
    };
    settings.insert("group.id".into(), group.unwrap_or_else(own));
    let beginning = options.has("from-beginning");
    match settings.get("auto.offset.reset") {
        Some(reset) if beginning && reset != "earliest" => {
            return Err(Exit::Failed(format!(
                "Can't simultaneously specify --from-beginning and 'auto.offset.reset={reset}', please remove one option"
            )));
        }
        Some(_) => {}
        None => {
            let reset = if beginning { "earliest" } else { "latest" };
            settings.insert("auto.offset.reset".into(), reset.into());
        }
    }
    if options.has("isolation-level") || !settings.contains_key("isolation.level") {
        settings.insert("isolation.level".into(), or(options, "isolation-level", "read_uncommitted")?.into());
    }
    settings.entry("client.id".into()).or_insert_with(|| "console-consumer".into());
    Ok(settings)
}

/// Returns the start position for `--partition`.
fn start(options: &Options) -> Outcome<Start> {
    let Some(text) = options.value("offset")? else {
        let beginning = options.has("from-beginning");
        return Ok(Start::Spec(if beginning { OffsetSpec::Earliest } else { OffsetSpec::Latest }));
    };
    match text.to_lowercase().as_str() {
        "earliest" => Ok(Start::Spec(OffsetSpec::Earliest)),
        "latest" => Ok(Start::Spec(OffsetSpec::Latest)),
        _ => match text.parse() {
            Ok(offset @ 0..) => Ok(Start::Unchecked(offset)),
            _ => Err(Exit::Usage(format!(
                "The provided offset value '{text}' is incorrect. Valid values are 'earliest', 'latest', or a \
                 non-negative long."
            ))),
        },
    }
}

/// Assigns or subscribes the consumer.
fn subscribe(consumer: &mut Consumer, options: &Options, start: Start) -> Outcome {
    let partition = options.number::<i32>("partition")?;
    let placed = match (options.value("topic")?, partition) {
        (Some(topic), Some(partition)) => {
            let partition = TopicPartition { topic: topic.into(), partition };
            consumer.assign([partition.clone()]).and_then(|()| block_on(start.seek(consumer, &[partition])))
        }
        (Some(topic), None) => consumer.subscribe([topic]),
        (None, _) => consumer.subscribe_pattern(or(options, "include", "")?),
    };
    placed.map_err(|error| Exit::Failed(java::message(&error)))
}

/// Prints records until the limit or the timeout is reached, stdout is closed, or a signal arrives.
fn print(
    consumer: &mut Consumer,
    formatter: &Formatter,
    limit: Option<i64>,
    timeout: Option<Duration>,
    printed: &mut i64,
    interrupt: &mut Interrupt,
) -> Result<(), Error> {
    let mut last = Instant::now();
    while limit.is_none_or(|limit| *printed < limit) {
        let left =
            timeout.map_or(Duration::from_secs(3600), |timeout| timeout.saturating_sub(last.elapsed()));
        let records = block_on(async {
            tokio::select! {
                biased;
                () = interrupt.received() => Ok(None),
                records = consumer.poll(left) => records.map(Some),
            }
        })?;
        let Some(records) = records else { return Ok(()) };
        if records.is_empty() && timeout.is_some_and(|timeout| last.elapsed() >= timeout) {
            return Ok(());
        }
        let mut out = stdout().lock();
        let mut unprinted: Vec<RecordRef<'_>> = Vec::new();
        let mut broken = false;
        for record in &records {
            if broken || limit.is_some_and(|limit| *printed >= limit) {
                unprinted.push(record);
                continue;
            }
            *printed += 1;
            broken = formatter.write(&record, &mut out).is_err();
        }
        broken |= out.flush().is_err();
        // Records that were fetched but not printed must not be committed.
        let mut seen = BTreeSet::new();
        for record in unprinted {
            if seen.insert(record.topic_partition().clone()) {
                consumer.seek(record.topic_partition(), record.offset())?;
            }
        }
        if broken {
            eprintln!("Unable to write to standard out, closing consumer.");
            return Ok(());
        }
        if !records.is_empty() {
            last = Instant::now();
        }
    }
    Ok(())
}
