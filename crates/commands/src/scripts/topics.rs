//! `kafka-topics`: creates, describes, lists, grows and deletes topics.

mod describe;

use ottla_admin::internal_topics::is_internal_in_kafka;
use ottla_admin::pattern::TopicRegex;
use ottla_admin::{selection, topics};
use ottla_client::admin::NewTopic;
use ottla_client::blocking::block_on;
use ottla_client::metadata::{Metadata, TopicMetadata};
use ottla_client::model::{ErrorCode, Uuid};
use ottla_client::{Admin, Error};

use super::options::{Exit, Options, Outcome};
use super::{java, session};

pub const OPTIONS: &str = "
    --list                                        List topic names
    --create                                      Create a topic
    --delete                                      Delete topics
    --alter                                       Add partitions to topics
    --describe                                    Describe topics and their partitions
    --topic <name>                                The topic name for --create, otherwise a regular expression
    --topic-id <id>                               The id of the topic to describe
    --config <name=value>                         A config for the new topic; may be repeated
    --delete-config <name>                        Has no effect
    --partitions <number>                         The number of partitions
    --replication-factor <number>                 The replication factor
    --replica-assignment <ids>                    The replicas of each partition: 1:2,2:3 for two partitions
    --under-replicated-partitions                 Describe partitions whose replicas are not all in sync
    --unavailable-partitions                      Describe partitions without a live leader
    --under-min-isr-partitions                    Describe partitions with fewer replicas in sync than min.insync.replicas
    --at-min-isr-partitions                       Describe partitions with exactly min.insync.replicas in sync
    --topics-with-overrides                       Describe topics that have config overrides
    --if-exists                                   Succeed if no topic matches
    --if-not-exists                               Succeed if the topic already exists
    --exclude-internal                            Leave out internal topics
    --partition-size-limit-per-response <number>  The most partitions to describe in one response
";

const ACTIONS: &[&str] = &["alter", "create", "describe", "list", "delete"];
const REPORTS: &[&str] = &[
    "under-replicated-partitions",
    "under-min-isr-partitions",
    "at-min-isr-partitions",
    "unavailable-partitions",
];

/// An error after the options were checked. It is printed on stdout.
#[derive(Debug)]
struct Failure(String);

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self(java::message(&error))
    }
}

impl From<ottla_admin::Error> for Failure {
    fn from(error: ottla_admin::Error) -> Self {
        java::cause(error).map_or_else(|error| Self(error.to_string()), Self::from)
    }
}

impl From<String> for Failure {
    fn from(message: String) -> Self {
        Self(message)
    }
}

pub fn run(options: &Options) -> Outcome {
    check(options)?;
    let admin = session::open(options)?;
    let outcome = match ACTIONS.iter().find(|action| options.has(action)) {
        Some(&"create") => create(&admin, options),
        Some(&"alter") => alter(&admin, options),
        Some(&"list") => list(&admin, options),
        Some(&"delete") => delete(&admin, options),
        _ => describe::describe(&admin, options),
    };
    outcome.map_err(|Failure(message)| {
        println!("Error while executing topic command : {message}");
        Exit::Status(1)
    })
}

fn check(options: &Options) -> Outcome {
    if ACTIONS.iter().filter(|action| options.has(action)).count() != 1 {
        let actions = "--list, --describe, --create, --alter or --delete";
        return Err(Exit::Usage(format!("Command must include exactly one action: {actions}")));
    }
    if options.has("delete-config") {
        eprintln!("--delete-config has no effect; use kafka-configs to delete topic configs");
    }
    if !options.has("bootstrap-server") {
        return Err(Exit::Failed("--bootstrap-server must be specified".into()));
    }
    if options.has("describe") && options.has("if-exists") {
        if !options.has("topic") && !options.has("topic-id") {
            return Err(Exit::Usage("--topic or --topic-id is required to describe a topic".into()));
        }
        if options.has("topic") && options.has("topic-id") {
            println!(
                "Only topic id will be used when both --topic and --topic-id are specified and topicId is not \
                 Uuid.ZERO_UUID"
            );
        }
    }
    if !options.has("list") && !options.has("describe") {
        options.require(&["topic"])?;
    }
    if options.has("alter") {
        if options.has("config") {
            return Err(Exit::Usage(
                "Option combination \"[[config], [bootstrap-server]]\" can't be used with option \"[alter]\" (To alter \
                 topic configurations, the kafka-configs tool can be used.)"
                    .into(),
            ));
        }
        options.require(&["partitions"])?;
    }
    let only_with = |name, actions: &[&str], others: &[&str]| {
        let wrong: Vec<_> =
            ACTIONS.iter().filter(|action| !actions.contains(action)).chain(others).copied().collect();
        options.exclude(name, &wrong)
    };
    only_with("config", &["alter", "create"], &[])?;
    only_with("partitions", &["alter", "create"], &[])?;
    only_with("replication-factor", &["create"], &[])?;
    only_with("replica-assignment", &["alter", "create"], &[])?;
    if options.has("create") {
        options.exclude("replica-assignment", &["partitions", "replication-factor"])?;
    }
    for report in REPORTS {
        only_with(report, &["describe"], &["topics-with-overrides"])?;
    }
    only_with("topics-with-overrides", &["describe"], REPORTS)?;
    only_with("if-exists", &["alter", "delete", "describe"], &[])?;
    only_with("if-not-exists", &["create"], &[])?;
    only_with("exclude-internal", &["list", "describe"], &[])
}

fn create(admin: &Admin, options: &Options) -> Result<(), Failure> {
    let name = options.value("topic")?.unwrap_or_default().to_owned();
    let partitions = options.number::<i32>("partitions")?;
    let replication_factor = options.number::<i32>("replication-factor")?;
    let assignments = assignments(options)?;
    let configs = options.values("config").map(|pair| {
        let parts: Vec<_> = pair.split('=').map(str::trim).collect();
        match parts[..] {
            [name, value] if !value.is_empty() => Ok((name.to_owned(), value.to_owned())),
            _ => Err(Failure(
                "requirement failed: Invalid topic config: all configs to be added must be in the format \"key=val\"."
                    .into(),
            )),
        }
    });
    let configs = configs.collect::<Result<Vec<_>, _>>()?;
    if name.contains(['.', '_']) {
        println!(
            "WARNING: Due to limitations in metric names, topics with a period ('.') or underscore ('_') could \
             collide. To avoid issues it is best to use either, but not both."
        );
    }
    if replication_factor.is_some_and(|factor| !(1..=i16::MAX.into()).contains(&factor)) {
        return Err(Failure(format!("The replication factor must be between 1 and {} inclusive", i16::MAX)));
    }
    if partitions.is_some_and(|count| count < 1) {
        return Err(Failure("The partitions must be greater than 0".into()));
    }
    let replication_factor = replication_factor.and_then(|factor| factor.try_into().ok());
    let topic = NewTopic { name, partitions, replication_factor, assignments, configs };
    match block_on(admin.create_topic(&topic)) {
        Ok(()) => println!("Created topic {}.", topic.name),
        Err(error) if error.code() == Some(ErrorCode::TopicAlreadyExists) && options.has("if-not-exists") => {
        }
        Err(error) => return Err(error.into()),
    }
    Ok(())
}

/// The replicas of `--replica-assignment`, partition by partition.
fn assignments(options: &Options) -> Result<Vec<Vec<i32>>, Failure> {
    let mut partitions = Vec::<Vec<i32>>::new();
    let text = options.value("replica-assignment")?.unwrap_or_default();
    for (index, partition) in text.split(',').filter(|_| !text.is_empty()).enumerate() {
        let id =
            |id: &str| id.trim().parse().map_err(|_| Failure(format!("For input string: \"{}\"", id.trim())));
        let replicas = partition.split(':').map(id).collect::<Result<Vec<i32>, _>>()?;
        let twice = (1..replicas.len()).find(|at| replicas[..*at].contains(&replicas[*at]));
        if let Some(twice) = twice {
            let twice = replicas[twice];
            return Err(Failure(format!(
                "Partition replica lists may not contain duplicate entries: {twice}"
            )));
        }
        if partitions.first().is_some_and(|first| first.len() != replicas.len()) {
            let message = format!("Partition {index} has different replication factor: {replicas:?}");
            return Err(Failure(message));
        }
        partitions.push(replicas);
    }
    Ok(partitions)
}

fn list(admin: &Admin, options: &Options) -> Result<(), Failure> {
    let metadata = block_on(admin.metadata())?;
    let names: Vec<_> = matching(&metadata, options)?.into_iter().map(|topic| &*topic.name).collect();
    println!("{}", names.join("\n"));
    Ok(())
}

fn alter(admin: &Admin, options: &Options) -> Result<(), Failure> {
    let count = options.number::<i32>("partitions")?.unwrap_or_default();
    let assignments = assignments(options)?;
    let metadata = block_on(admin.metadata())?;
    Ok(block_on(topics::add_partitions(admin, &existing(&metadata, options)?, count, &assignments))?)
}

/// Tries every topic, and returns the first error.
fn delete(admin: &Admin, options: &Options) -> Result<(), Failure> {
    let metadata = block_on(admin.metadata())?;
    let results =
        existing(&metadata, options)?.into_iter().map(|topic| block_on(admin.delete_topic(&topic.name)));
    Ok(results.collect::<Vec<_>>().into_iter().collect::<Result<(), _>>()?)
}

/// Returns the topics that `--topic` matches, or all. Without `--if-exists`, it is an error if none matches.
fn existing<'a>(metadata: &'a Metadata, options: &Options) -> Result<Vec<&'a TopicMetadata>, Failure> {
    let topics = matching(metadata, options)?;
    match options.value("topic")? {
        Some(name) if topics.is_empty() && !name.is_empty() && !options.has("if-exists") => {
            Err(Failure(format!("Topic '{name}' does not exist as expected")))
        }
        _ => Ok(topics),
    }
}

fn matching<'a>(metadata: &'a Metadata, options: &Options) -> Result<Vec<&'a TopicMetadata>, Failure> {
    let regex =
        options.value("topic")?.map(TopicRegex::new).transpose().map_err(|error| error.to_string())?;
    let mut topics = Vec::new();
    for topic in selection::all_topics(metadata) {
        let matches = regex.as_ref().map_or(Ok(true), |regex| regex.matches(&topic.name));
        topics.extend(matches.map_err(|error| error.to_string())?.then_some(topic));
    }
    topics.retain(|topic| !(options.has("exclude-internal") && is_internal_in_kafka(topic)));
    Ok(topics)
}

/// Returns the value of `--topic-id`, unless it is missing or zero.
fn topic_id(options: &Options) -> Result<Option<Uuid>, Failure> {
    let Some(text) = options.value("topic-id")? else { return Ok(None) };
    let id: Uuid = text.parse().map_err(|error| Failure(format!("--topic-id {text}: {error}")))?;
    Ok((!id.is_zero()).then_some(id))
}
