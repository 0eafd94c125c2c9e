//! `kafka-reassign-partitions`: moves replicas to other brokers and log directories, as a JSON file specifies.

mod directories;

use std::collections::BTreeSet;

use ottla_admin::reassign::file::{self, Dialect, FileError, ReassignmentFile};
use ottla_admin::reassign::log_dirs::{LogDirs, Placement};
use ottla_admin::reassign::rebalance::Rebalance;
use ottla_admin::reassign::throttle::{self, ThrottlePlan};
use ottla_admin::reassign::{self, Assignment, Status};
use ottla_admin::selection;
use ottla_client::admin::{OngoingReassignment, PartitionResults, ReplicationFactorChange};
use ottla_client::blocking::block_on;
use ottla_client::metadata::Metadata;
use ottla_client::model::{ErrorCode, NodeId, TopicPartition};
use ottla_client::{Admin, Error};
use serde_json::Value;

use super::options::{Exit, Options, Outcome};
use super::table::joined;
use super::{java, session};

pub const OPTIONS: &str = "
    --bootstrap-controller <host:port>         Bootstrap controllers instead of brokers, for --cancel and --list
    --verify                                   Print the status of a file's reassignments, and remove throttles once they are done
    --generate                                 Print a reassignment file that spreads topics over brokers
    --execute                                  Start the reassignments of a file
    --cancel                                   Cancel the reassignments of a file
    --list                                     List the reassignments in progress
    --reassignment-json-file <file>            The target replicas and log directories of partitions
    --topics-to-move-json-file <file>          The topics for --generate
    --broker-list <ids>                        The brokers for --generate: 1,2,3
    --disable-rack-aware                       Ignore racks
    --throttle <bytes>                         The throttle between brokers, in bytes per second
    --replica-alter-log-dirs-throttle <bytes>  The throttle between log directories, in bytes per second
    --timeout <ms>                             How long to wait for log directory moves to start (default: 10000)
    --additional                               Execute despite reassignments in progress; changes their throttle too
    --preserve-throttles                       Do not remove throttles
    --disallow-replication-factor-change       Reject reassignments that change the replication factor
";

/// Each action with its required and its optional options.
const ACTIONS: &[(&str, &[&str], &[&str])] = &[
    ("generate", &["topics-to-move-json-file", "broker-list"], &["disable-rack-aware"]),
    (
        "execute",
        &["reassignment-json-file"],
        &[
            "additional",
            "throttle",
            "replica-alter-log-dirs-throttle",
            "timeout",
            "disallow-replication-factor-change",
        ],
    ),
    ("verify", &["reassignment-json-file"], &["preserve-throttles"]),
    ("cancel", &["reassignment-json-file"], &["bootstrap-controller", "preserve-throttles", "timeout"]),
    ("list", &[], &["bootstrap-controller"]),
];

const BUSY: &str = "Cannot execute because there is an existing partition assignment.  Use --additional to override \
                    this and create a new partition assignment in addition to the existing one. The --additional flag \
                    can also be used to change the throttle by resubmitting the current reassignment.";

/// An error after the options were checked. It is printed on stdout.
pub enum Failure {
    Message(String),
    /// Printed as a message and again as a Java exception: class, message and cause.
    Thrown(&'static str, String, Option<String>),
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let cause = java::exception(&error);
        Self::Thrown("java.util.concurrent.ExecutionException", cause.clone(), Some(cause))
    }
}

impl From<ottla_admin::Error> for Failure {
    fn from(error: ottla_admin::Error) -> Self {
        use ottla_admin::Error::*;
        let unknown = |message| Error::broker(ErrorCode::UnknownTopicOrPartition, Some(message)).into();
        match error {
            Client(error) => error.into(),
            UnknownTopic(topic) => unknown(format!("Topic {topic} not found.")),
            UnknownPartitions(missing) => {
                let missing: Vec<_> = missing.iter().map(TopicPartition::to_string).collect();
                unknown(format!("Unable to find partition: {}", missing.join(", ")))
            }
            UnknownBroker(id) => Self::Thrown(COMMAND_FAILED, format!("Unknown broker id {id}"), None),
            TooFewBrokers { replicas, brokers, .. } => {
                let message = match brokers {
                    0 => {
                        "All brokers are currently fenced, or have all their log directories cordoned.".into()
                    }
                    _ => format!(
                        "The target replication factor of {replicas} cannot be reached because only {brokers} \
                         broker(s) are registered."
                    ),
                };
                Self::Thrown(
                    "org.apache.kafka.common.errors.InvalidReplicationFactorException",
                    message,
                    None,
                )
            }
            LogDirMove((id, partition), error) => {
                let cause = java::exception(&error);
                let causes = format!("java.util.concurrent.ExecutionException: {cause}\nCaused by: {cause}");
                Self::Thrown(
                    COMMAND_FAILED,
                    format!("Failed to alter dir for {partition}-{id}"),
                    Some(causes),
                )
            }
            other => Self::Message(format!("Error: {other}")),
        }
    }
}

impl From<FileError> for Failure {
    fn from(error: FileError) -> Self {
        let class = match error {
            FileError::Format(_) => OPERATION_FAILED,
            FileError::Field(_) => "com.fasterxml.jackson.databind.JsonMappingException",
            FileError::Content(_) | FileError::LogDir(..) => COMMAND_FAILED,
        };
        Self::Thrown(class, error.to_string(), None)
    }
}

impl From<String> for Failure {
    fn from(message: String) -> Self {
        Self::Message(message)
    }
}

pub type Done<T = ()> = Result<T, Failure>;

/// The exceptions that Apache Kafka's tool throws for invalid input.
const COMMAND_FAILED: &str = "org.apache.kafka.tools.AdminCommandFailedException";
const OPERATION_FAILED: &str = "org.apache.kafka.tools.AdminOperationException";

pub fn run(options: &Options) -> Outcome {
    check(options)?;
    let admin = &session::open(options)?;
    let outcome = if options.has("verify") {
        verify(admin, options)
    } else if options.has("generate") {
        generate(admin, options)
    } else if options.has("execute") {
        execute(admin, options)
    } else if options.has("cancel") {
        cancel(admin, options)
    } else {
        list(admin)
    };
    outcome.map_err(|failure| {
        match failure {
            Failure::Message(message) => println!("{message}"),
            Failure::Thrown(class, message, cause) => {
                let cause = cause.map(|cause| format!("Caused by: {cause}\n")).unwrap_or_default();
                println!("Error: {message}\n{class}: {message}\n{cause}");
            }
        }
        Exit::Status(1)
    })
}

fn check(options: &Options) -> Outcome {
    let given: Vec<_> = ACTIONS.iter().filter(|(action, ..)| options.has(action)).collect();
    let [(action, required, permitted)] = given[..] else {
        let actions: Vec<_> = ACTIONS.iter().map(|(action, ..)| format!("--{action}")).collect();
        let actions = actions.join(", ");
        return Err(Exit::Usage(format!("Command must include exactly one action: {actions}")));
    };
    match (options.has("bootstrap-server"), options.has("bootstrap-controller")) {
        (true, true) => {
            return Err(Exit::Usage(
                "Please don't specify both --bootstrap-server and --bootstrap-controller".into(),
            ));
        }
        (false, false) => {
            return Err(Exit::Usage(
                "Please specify either --bootstrap-server or --bootstrap-controller".into(),
            ));
        }
        _ => {}
    }
    options.require(required)?;
    let known = [action, "bootstrap-server", "command-config"];
    let mut others = options.all().map(|(name, _)| name);
    match others.find(|name| !known.contains(name) && !required.contains(name) && !permitted.contains(name)) {
        Some(name) => {
            Err(Exit::Usage(format!("Option \"[{name}]\" can't be used with action \"[{action}]\"")))
        }
        None => Ok(()),
    }
}

/// The text of the file that an option names.
fn text(options: &Options, name: &str) -> Done<String> {
    let path = options.value(name)?.unwrap_or_default();
    crate::text::read(path).map_err(|_| {
        let cause = format!("java.nio.file.NoSuchFileException: {path}");
        Failure::Thrown("java.io.IOException", format!("Unable to read file {path}"), Some(cause))
    })
}

/// Returns the value of a numeric option; `None` if it is missing or negative.
fn number(options: &Options, name: &str) -> Done<Option<u64>> {
    let number = options.number::<i64>(name).map_err(|message| {
        let value = options.values(name).next().unwrap_or_default();
        let cause = format!("java.lang.NumberFormatException: For input string: \"{value}\"");
        let causes = format!("joptsimple.internal.ReflectionException: {cause}\nCaused by: {cause}");
        Failure::Thrown("joptsimple.OptionArgumentConversionException", message, Some(causes))
    })?;
    Ok(number.and_then(|number| number.try_into().ok()))
}

/// Returns how long to wait for log directory moves to start.
fn timeout_ms(options: &Options) -> Done<u64> {
    Ok(number(options, "timeout")?.unwrap_or(10_000))
}

/// Returns the plural suffix for a count.
fn plural(count: usize) -> &'static str {
    if count == 1 { "" } else { "s" }
}

fn list(admin: &Admin) -> Done {
    let moving = block_on(admin.list_partition_reassignments(None))?;
    match moving.is_empty() {
        true => println!("No partition reassignments found."),
        false => println!("Current partition reassignments:"),
    }
    for (place, OngoingReassignment { replicas, adding, removing }) in &moving {
        let part = |name: &str, nodes: &[NodeId]| match nodes.is_empty() {
            true => String::new(),
            false => format!(" {name}: {}.", joined(nodes)),
        };
        let (replicas, adding, removing) =
            (joined(replicas), part("adding", adding), part("removing", removing));
        println!("{place}: replicas: {replicas}.{adding}{removing}");
    }
    Ok(())
}

fn verify(admin: &Admin, options: &Options) -> Done {
    let file = ReassignmentFile::parse(&text(options, "reassignment-json-file")?, Dialect::Apache)?;
    let ongoing = block_on(admin.list_partition_reassignments(None))?;
    let metadata = block_on(admin.metadata())?;
    println!("Status of partition reassignment:");
    for (partition, target) in &file.partitions {
        match reassign::verify(&metadata, &ongoing, partition, target) {
            Status::InProgress => println!("Reassignment of partition {partition} is still in progress."),
            Status::Completed => println!("Reassignment of partition {partition} is completed."),
            Status::Different(now) => println!(
                "There is no active reassignment of partition {partition}, but replica set is {} rather than {}.",
                joined(&now),
                joined(target)
            ),
        }
    }
    let dirs = block_on(LogDirs::fetch(admin, &metadata, &file.log_dir_brokers()))?;
    let states = file.log_dirs.iter().map(|(replica, target)| directories::state(&dirs, replica, target));
    println!("{}", states.collect::<Vec<_>>().join("\n"));
    let is_done =
        ongoing.is_empty() && !file.log_dirs.keys().any(|replica| dirs.future.contains_key(replica));
    match is_done && !options.has("preserve-throttles") {
        true => remove_throttles(admin, &metadata, &file),
        false => Ok(()),
    }
}

/// Removes the throttles of all brokers and of the topics in a file.
fn remove_throttles(admin: &Admin, metadata: &Metadata, file: &ReassignmentFile) -> Done {
    let mut brokers = selection::brokers(metadata);
    brokers.extend(file.partitions.iter().flat_map(|(_, replicas)| replicas));
    let ids = Vec::from_iter(&brokers);
    println!("Clearing broker-level throttles on broker{} {}", plural(ids.len()), joined(&ids));
    block_on(throttle::remove_from_brokers(admin, &brokers))?;
    let topics = throttle::topics(file.partitions.iter().map(|(partition, _)| partition));
    let names = java::hash_order(topics.iter().collect(), |topic| topic);
    println!("Clearing topic-level throttles on topic{} {}", plural(names.len()), joined(&names));
    Ok(block_on(throttle::remove_from_topics(admin, &topics))?)
}

/// Returns the file that restores an assignment, including the log directories that its replicas are in now.
fn rollback(admin: &Admin, metadata: &Metadata, current: &Assignment) -> Done<Value> {
    let dirs = block_on(LogDirs::fetch(admin, metadata, &current.values().flatten().copied().collect()))?;
    Ok(file::to_json(current, Some(&dirs.current)))
}

fn execute(admin: &Admin, options: &Options) -> Done {
    let text = text(options, "reassignment-json-file")?;
    let (throttle, between) =
        (number(options, "throttle")?, number(options, "replica-alter-log-dirs-throttle")?);
    let timeout_ms = timeout_ms(options)?;
    let file = ReassignmentFile::parse(&text, Dialect::Apache)?;
    let target = file.target()?;
    let moving = block_on(admin.list_partition_reassignments(None))?;
    if !options.has("additional") && !moving.is_empty() {
        return Err(BUSY.to_owned().into());
    }
    let metadata = block_on(admin.metadata())?;
    selection::require_brokers(&metadata, target.values().flatten().copied().collect::<BTreeSet<_>>())?;
    let current = reassign::current(&metadata, target.keys())?;
    let rollback = rollback(admin, &metadata, &current)?;
    println!("Current partition replica assignment\n\n{rollback}\n");
    println!("Save this to use as the --reassignment-json-file option during rollback");
    if throttle.is_some() || between.is_some() {
        println!(
            "Warning: You must run --verify periodically, until the reassignment completes, to ensure the throttle is \
             removed."
        );
    }
    if let Some(rate) = throttle {
        block_on(ThrottlePlan::new(&moving).with(&current, &target).apply(admin, rate))?;
        println!("The inter-broker throttle limit was set to {rate} B/s");
    }
    if let Some(rate) = between {
        block_on(throttle::set_log_dir_rate(admin, &file.log_dir_brokers(), rate))?;
        println!("The replica-alter-dir throttle limit was set to {rate} B/s");
    }
    let change = match options.has("disallow-replication-factor-change") {
        true => ReplicationFactorChange::Refused,
        false => ReplicationFactorChange::Allowed,
    };
    fail(&block_on(reassign::start(admin, &target, change))?, |_| "Error reassigning partition(s):".into())?;
    let started = Vec::from_iter(target.keys());
    println!("Successfully started partition reassignment{} for {}", plural(started.len()), joined(&started));
    directories::start(admin, file.log_dirs, timeout_ms)
}

/// Fails if any partition failed. `heading` receives the number of failures.
fn fail(results: &PartitionResults, heading: impl FnOnce(usize) -> String) -> Done {
    let failed = results.iter().filter_map(|(place, result)| {
        result.as_ref().err().map(|error| format!("{place}: {}", java::message(error)))
    });
    let failed: Vec<_> = failed.collect();
    match failed.len() {
        0 => Ok(()),
        count => Err(format!("{}\n{}", heading(count), failed.join("\n")).into()),
    }
}

fn cancel(admin: &Admin, options: &Options) -> Done {
    let text = text(options, "reassignment-json-file")?;
    let timeout_ms = timeout_ms(options)?;
    let file = ReassignmentFile::parse(&text, Dialect::Apache)?;
    let named: Vec<_> = file.partitions.iter().map(|(partition, _)| partition.clone()).collect();
    let moving = Vec::from_iter(block_on(admin.list_partition_reassignments(Some(&named)))?.into_keys());
    if moving.is_empty() {
        println!("None of the specified partition reassignments are active.");
    } else {
        let results = block_on(reassign::cancel(admin, &moving))?;
        fail(&results, |count| format!("Error cancelling partition reassignment{} for:", plural(count)))?;
        println!(
            "Successfully cancelled partition reassignment{} for: {}",
            plural(moving.len()),
            joined(&moving)
        );
    }
    let metadata = block_on(admin.metadata())?;
    let back = block_on(LogDirs::fetch(admin, &metadata, &file.log_dir_brokers()))?.rollback(&file.log_dirs);
    match back.is_empty() {
        true => print!("None of the specified partition moves are active."),
        false => directories::start(admin, back, timeout_ms)?,
    }
    match options.has("preserve-throttles") {
        true => Ok(()),
        false => remove_throttles(admin, &metadata, &file),
    }
}

fn generate(admin: &Admin, options: &Options) -> Done {
    let list = options.value("broker-list")?.unwrap_or_default();
    let parsed = list.split(',').map(|id| {
        let message = format!("For input string: \"{id}\"");
        id.parse().map_err(|_| Failure::Thrown("java.lang.NumberFormatException", message, None))
    });
    let brokers = parsed.collect::<Done<Vec<i32>>>()?;
    let twice = file::duplicates(&brokers);
    if !twice.is_empty() {
        return Err(Failure::Thrown(
            COMMAND_FAILED,
            format!("Broker list contains duplicate entries: {twice:?}"),
            None,
        ));
    }
    let topics = file::parse_topics(&text(options, "topics-to-move-json-file")?)?;
    let metadata = block_on(admin.metadata())?;
    let mut partitions = Vec::new();
    for topic in &topics {
        partitions.extend(selection::partitions_of(selection::topic(&metadata, topic)?));
    }
    let current = reassign::current(&metadata, &partitions)?;
    let rollback = rollback(admin, &metadata, &current)?;
    let mut rebalance =
        block_on(Rebalance::over(admin, &metadata, &brokers, |text| eprintln!("WARN {text}")));
    if options.has("disable-rack-aware") {
        rebalance.racks.values_mut().for_each(|rack| *rack = None);
    }
    if rebalance.racks.values().any(Option::is_some) && rebalance.racks.values().any(Option::is_none) {
        let message = "Not all brokers have rack information. Add --disable-rack-aware in command line to make replica \
                       assignment without rack information.";
        return Err(Failure::Thrown(OPERATION_FAILED, message.into(), None));
    }
    let proposed = file::to_json(&rebalance.plan(&current)?, Some(&Placement::new()));
    println!("Current partition replica assignment\n{rollback}\n");
    println!("Proposed partition reassignment configuration\n{proposed}");
    Ok(())
}
