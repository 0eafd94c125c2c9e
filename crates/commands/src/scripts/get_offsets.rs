//! `kafka-get-offsets`: prints the start or end offsets of partitions, or the offsets for a time.

use std::collections::{BTreeMap, BTreeSet};

use ottla_admin::pattern::TopicRegex;
use ottla_admin::selection;
use ottla_client::admin::OffsetSpec;
use ottla_client::blocking::block_on;
use ottla_client::model::Millis;

use super::options::{Exit, Options, Outcome};
use super::{java, session};

pub const OPTIONS: &str = "
    --topic <name>                 A regular expression for topics (default: all)
    --partitions <ids>             Partitions, separated by commas (default: all)
    --topic-partitions <patterns>  Topics with partitions: one, two:1, three:0-3, four:5-, :-2
    --time <time>                  earliest, latest (the default), max-timestamp, earliest-local, latest-tiered, or milliseconds
    --exclude-internal-topics      Leave out internal topics
";

pub fn run(options: &Options) -> Outcome {
    options.require(&["bootstrap-server"])?;
    print(options).map_err(|message| Exit::Failed(format!("Error occurred: {message}")))
}

fn print(options: &Options) -> Result<(), String> {
    if options.has("topic-partitions") && (options.has("topic") || options.has("partitions")) {
        return Err("--topic-partitions cannot be used with --topic or --partitions".into());
    }
    let spec = spec(options.value("time")?.unwrap_or("latest"))?;
    let filters = match options.value("topic-partitions")? {
        Some(patterns) => patterns.split(',').map(Filter::parse).collect::<Result<Vec<_>, _>>()?,
        None => vec![Filter::of(options.value("topic")?, options.value("partitions")?)?],
    };
    let admin = session::open(options).map_err(Exit::message)?;
    let metadata = block_on(admin.metadata()).map_err(|error| java::message(&error))?;
    let excluded = options.has("exclude-internal-topics");
    let topics =
        selection::all_topics(&metadata).into_iter().filter(|topic| !(excluded && topic.is_internal));
    let mut partitions = Vec::new();
    for place in topics.flat_map(selection::partitions_of) {
        for filter in &filters {
            if filter.matches(&place.topic, place.partition)? {
                partitions.push(place);
                break;
            }
        }
    }
    if partitions.is_empty() {
        return Err("Could not match any topic-partitions with the specified filters".into());
    }
    let mut lines = BTreeMap::new();
    for (place, found) in block_on(admin.list_offsets(&partitions, spec)) {
        match found {
            Ok(Some(found)) => {
                let line = format!("{}:{}:{}", place.topic, place.partition, found.offset);
                lines.insert(place.to_string(), line);
            }
            Ok(None) => {}
            Err(error) => eprintln!(
                "Skip getting offsets for topic-partition {place} due to error: {}",
                java::exception(&error)
            ),
        }
    }
    for line in lines.values() {
        println!("{line}");
    }
    Ok(())
}

fn spec(text: &str) -> Result<OffsetSpec, String> {
    Ok(match text {
        "latest" | "-1" => OffsetSpec::Latest,
        "earliest" | "-2" => OffsetSpec::Earliest,
        "max-timestamp" | "-3" => OffsetSpec::MaxTimestamp,
        "earliest-local" | "-4" => OffsetSpec::EarliestLocal,
        "latest-tiered" | "-5" => OffsetSpec::LatestTiered,
        "earliest-pending-upload" | "-6" => OffsetSpec::EarliestPendingUpload,
        _ => match text.parse() {
            Ok(time) => OffsetSpec::At(Millis(time)),
            Err(_) => {
                return Err(format!(
                    "Malformed time argument {text}. Please use -1 or latest / -2 or earliest / -3 or max-timestamp / \
                     -4 or earliest-local / -5 or latest-tiered / -6 or earliest-pending-upload, or a specified long \
                     format timestamp"
                ));
            }
        },
    })
}

/// A selection of topics and their partitions.
#[derive(Debug)]
pub struct Filter {
    topics: TopicRegex,
    partitions: Partitions,
}

#[derive(Debug)]
enum Partitions {
    /// These partitions, or all if the set is empty.
    These(BTreeSet<i32>),
    /// A range that excludes its end.
    Range(i32, i32),
}

fn regex(text: &str) -> Result<TopicRegex, String> {
    TopicRegex::new(text).map_err(|error| error.to_string())
}

impl Filter {
    fn of(topic: Option<&str>, partitions: Option<&str>) -> Result<Self, String> {
        let text = partitions.unwrap_or_default();
        let ids = text.split(',').filter(|_| !text.is_empty()).map(str::parse).collect::<Result<_, _>>();
        let ids = ids.map_err(|_| {
            format!(
                "--partitions expects a comma separated list of numeric partition ids, but received: {text}"
            )
        })?;
        Ok(Self { topics: regex(topic.unwrap_or(".*"))?, partitions: Partitions::These(ids) })
    }

    /// Reads `topic:partition`, either of them may be missing; a partition is a number, `1-3`, `1-` or `-3`.
    pub fn parse(rule: &str) -> Result<Self, String> {
        // Apache Kafka's tool prints the exception's name here.
        let invalid = || format!("org.apache.kafka.tools.TerseException: Invalid rule specification: {rule}");
        let (topic, partitions) = rule.split_once(':').unwrap_or((rule, ""));
        let number = |text: &str, empty: i32| match text {
            "" => Ok(empty),
            text => text.parse::<u32>().ok().and_then(|number| number.try_into().ok()).ok_or_else(invalid),
        };
        let partitions = match partitions.split_once('-') {
            Some((from, to)) => Partitions::Range(number(from, 0)?, number(to, i32::MAX)?),
            None if partitions.is_empty() => Partitions::These(BTreeSet::new()),
            None => Partitions::These(BTreeSet::from([number(partitions, 0)?])),
        };
        Ok(Self { topics: regex(if topic.is_empty() { ".*" } else { topic })?, partitions })
    }

    pub fn matches(&self, topic: &str, partition: i32) -> Result<bool, String> {
        let number = match &self.partitions {
            Partitions::These(ids) => ids.is_empty() || ids.contains(&partition),
            Partitions::Range(from, to) => (*from..*to).contains(&partition),
        };
        Ok(number && self.topics.matches(topic).map_err(|error| error.to_string())?)
    }
}
