//! `kafka-console-consumer`: prints the records of topics.

use std::collections::BTreeSet;

use ottla_admin::start::Start;
use ottla_client::blocking::block_on;
use ottla_client::config::CONSUMER;
use ottla_client::consumer::OffsetSpec;
use ottla_client::model::TopicPartition;
use ottla_client::{Consumer, Error};

use super::super::options::{Exit, Options, Outcome};
use super::super::{java, session};
use super::printing::{self, Printer};
use super::{Properties, or};

pub const OPTIONS: &str = "
    --include <pattern>        A regular expression for the topics to read
    --partition <number>       Read only this partition, from its end unless --offset is given
    --offset <offset>          Where to start in --partition: a number, earliest or latest
    --from-beginning           Start at the log start offset if the group has no committed offset
    --group <id>               The group id (default: a generated one)
    --isolation-level <level>  read_uncommitted (the default) or read_committed
    --consumer.config <file>   Deprecated name of --command-config
    --skip-message-on-error    Report a record that cannot be deserialized on stderr, and do not print it
";

pub fn run(options: &Options) -> Outcome {
    check(options)?;
    let settings = settings(options)?;
    let mut printer = Printer::new(options)?;
    let start = start(options)?;
    let bootstrap = options.value("bootstrap-server")?;
    let config = session::config(bootstrap, settings.into_iter().collect(), CONSUMER)?;
    let mut consumer = Consumer::new(&config).map_err(|error| Exit::Failed(java::message(&error)))?;
    subscribe(&mut consumer, options, start)?;
    let ended = print(&mut consumer, &mut printer);
    printer.finish(ended.and(block_on(consumer.close())))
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
    let mut settings = printing::settings(options, "consumer.config")?;
    let group = settings.remove("group.id");
    if options.has("partition") && group.is_some() {
        return Err(Exit::Usage("Options group and partition cannot be specified together.".into()));
    }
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
    let Some((topic, partition)) = options.value("topic")?.zip(partition) else {
        return session::subscribe(consumer, options);
    };
    let partition = TopicPartition { topic: topic.into(), partition };
    let placed =
        consumer.assign([partition.clone()]).and_then(|()| block_on(start.seek(consumer, &[partition])));
    placed.map_err(|error| Exit::Failed(java::message(&error)))
}

fn print(consumer: &mut Consumer, printer: &mut Printer) -> Result<(), Error> {
    while let Some(records) = printer.next(async |wait| consumer.poll(wait).await)? {
        // Records that were fetched but not printed must not be committed.
        let mut seen = BTreeSet::new();
        for record in records.iter().skip(printer.print(&records)) {
            if seen.insert(record.topic_partition()) {
                consumer.seek(record.topic_partition(), record.offset())?;
            }
        }
    }
    Ok(())
}
