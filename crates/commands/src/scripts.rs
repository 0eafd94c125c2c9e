//! Apache Kafka's own script names: `kafka-topics` and the like, with their options, outputs and exit codes.
//!
//! The name by which the binary is invoked (a link `kafka-topics` or `kafka-topics.sh`) or its first argument (`ottla
//! kafka-topics …`) selects the script. Each script has one module, and prints what Apache Kafka's tool prints.

mod acls;
pub(crate) mod broker_api_versions;
mod client_metrics;
pub(crate) mod cluster;
pub(crate) mod configs;
pub(crate) mod console;
pub(crate) mod consumer_perf_test;
pub(crate) mod date_format;
mod delegation_tokens;
mod delete_records;
mod dump_log;
pub(crate) mod e2e_latency;
mod features;
pub(crate) mod get_offsets;
pub(crate) mod groups;
pub(crate) mod java;
mod leader_election;
pub(crate) mod log_dirs;
pub mod metadata_quorum;
pub mod options;
pub(crate) mod producer_perf_test;
mod reassign_partitions;
pub(crate) mod record_json;
pub mod releases;
mod session;
mod share_consumer_perf_test;
pub(crate) mod table;
mod topics;
mod transactions;

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

use options::{Exit, Options, Outcome, Table};

/// A script whose options are declared in a table.
struct Script {
    name: &'static str,
    about: &'static str,
    /// The message for a call without arguments.
    bare: &'static str,
    /// Its own options, in addition to [`COMMON`].
    options: &'static [&'static str],
    /// The options with which it connects to a cluster; empty if it does not, or declares them itself.
    connection: &'static str,
    /// The prefix of the error for an unknown option.
    complaint: &'static str,
    /// Converts its positional arguments, if it takes any, to options.
    named: fn(&[String]) -> Outcome<Vec<String>>,
    run: fn(&Options) -> Outcome,
}

const SCRIPTS: &[Script] = &[
    Script {
        bare: "Create, delete, describe, or change a topic.",
        ..Script::new("kafka-topics", TOPICS, &[topics::OPTIONS], topics::run)
    },
    Script {
        bare: groups::list::NO_BOOTSTRAP,
        ..Script::new("kafka-groups", GROUPS, &[groups::list::OPTIONS], groups::list::run)
    },
    Script::new(
        "kafka-consumer-groups",
        CONSUMER_GROUPS,
        &[groups::consumer::OPTIONS, groups::OFFSET_OPTIONS],
        groups::consumer::run,
    ),
    Script::new("kafka-share-groups", SHARE_GROUPS, &[groups::share::OPTIONS], groups::share::run),
    Script::new(
        "kafka-streams-groups",
        STREAMS_GROUPS,
        &[groups::streams::OPTIONS, groups::OFFSET_OPTIONS],
        groups::streams::run,
    ),
    Script::new("kafka-console-producer", PRODUCER, &[console::producer::OPTIONS], console::producer::run),
    Script::new(
        "kafka-console-consumer",
        CONSUMER,
        &[console::consumer::OPTIONS, console::printing::OPTIONS],
        console::consumer::run,
    ),
    Script::new(
        "kafka-console-share-consumer",
        SHARE_CONSUMER,
        &[console::share_consumer::OPTIONS, console::printing::OPTIONS],
        console::share_consumer::run,
    ),
    Script {
        complaint: "Error occurred: ",
        ..Script::new("kafka-get-offsets", OFFSETS, &[get_offsets::OPTIONS], get_offsets::run)
    },
    Script::new("kafka-configs", CONFIGS, &[configs::OPTIONS], configs::run),
    Script::new("kafka-acls", ACLS, &[acls::OPTIONS], acls::run),
    Script::new("kafka-delegation-tokens", TOKENS, &[delegation_tokens::OPTIONS], delegation_tokens::run),
    Script::new(
        "kafka-reassign-partitions",
        REASSIGN,
        &[reassign_partitions::OPTIONS],
        reassign_partitions::run,
    ),
    Script::new("kafka-delete-records", DELETE_RECORDS, &[delete_records::OPTIONS], delete_records::run),
    Script::new("kafka-log-dirs", LOG_DIRS, &[log_dirs::OPTIONS], log_dirs::run),
    Script::new("kafka-leader-election", ELECTION, &[leader_election::OPTIONS], leader_election::run),
    Script::new("kafka-broker-api-versions", API_VERSIONS, &[], broker_api_versions::run),
    Script::new(
        "kafka-consumer-perf-test",
        CONSUMER_PERF,
        &[consumer_perf_test::OPTIONS, consumer_perf_test::SHARED_OPTIONS],
        consumer_perf_test::run,
    ),
    Script::new(
        "kafka-share-consumer-perf-test",
        SHARE_PERF,
        &[share_consumer_perf_test::OPTIONS, consumer_perf_test::SHARED_OPTIONS],
        share_consumer_perf_test::run,
    ),
    Script {
        named: e2e_latency::named,
        ..Script::new("kafka-e2e-latency", LATENCY, &[e2e_latency::OPTIONS], e2e_latency::run)
    },
    Script::new("kafka-client-metrics", CLIENT_METRICS, &[client_metrics::OPTIONS], client_metrics::run),
    Script {
        bare: groups::application_reset::NO_APPLICATION,
        connection: "",
        ..Script::new(
            "kafka-streams-application-reset",
            APPLICATION_RESET,
            &[groups::application_reset::OPTIONS],
            groups::application_reset::run,
        )
    },
    Script { connection: "", ..Script::new("kafka-dump-log", DUMP_LOG, &[dump_log::OPTIONS], dump_log::run) },
];

/// The name and the function of a script that parses its own arguments.
pub type OwnParser = (&'static str, fn(&[String]) -> Outcome);

const OTHERS: &[OwnParser] = &[
    ("kafka-cluster", cluster::run),
    ("kafka-features", features::run),
    ("kafka-producer-perf-test", producer_perf_test::run),
    ("kafka-transactions", transactions::run),
];

/// The Apache Kafka version whose options, output and exit codes the scripts reproduce.
const VERSION: &str = "4.3.1";

const GROUPS: &str = "This tool helps to list groups of all types.";
const CONSUMER_GROUPS: &str = "This tool helps to list all consumer groups, describe a consumer group, delete \
                               consumer group info, or reset consumer group offsets.";
const SHARE_GROUPS: &str = "This tool helps to list, describe, reset and delete share groups.";
const STREAMS_GROUPS: &str = "This tool helps to list, or describe streams groups.";
const SHARE_CONSUMER: &str =
    "This tool helps to read data from Kafka topics using share groups and outputs it to standard output.";
const TOPICS: &str = "This tool helps to create, delete, describe, or change a topic.";
const PRODUCER: &str = "This tool helps to read data from standard input and publish it to Kafka.";
const CONSUMER: &str = "This tool helps to read data from Kafka topics and outputs it to standard output.";
const CONFIGS: &str = "This tool helps to manipulate and describe entity config for a topic, client, user, broker, \
                       ip, client-metrics or group";
const ACLS: &str = "This tool helps to manage acls on kafka.";
const TOKENS: &str = "This tool helps to create, renew, expire, or describe delegation tokens.";
const REASSIGN: &str = "This tool helps to move topic partitions between replicas.";
const OFFSETS: &str = "An interactive shell for getting topic-partition offsets.";
const DELETE_RECORDS: &str =
    "This tool helps to delete records of the given partitions down to the specified offset.";
const LOG_DIRS: &str = "This tool helps to query log directory usage on the specified brokers.";
const ELECTION: &str = "This tool attempts to elect a new leader for a set of topic partitions. The type of \
                        elections supported are preferred replicas and unclean replicas.";
const API_VERSIONS: &str = "This tool helps to retrieve broker version information.";
const CONSUMER_PERF: &str = "This tool is used to verify the consumer performance.";
const SHARE_PERF: &str = "This tool is used to verify the share consumer performance.";
const LATENCY: &str =
    "This tool measures end-to-end latency in Kafka by sending messages and timing their reception.";
const CLIENT_METRICS: &str = "This tool helps to manipulate and describe client metrics configurations.";
const APPLICATION_RESET: &str = "This tool helps to quickly reset an application in order to reprocess its data from \
                                 scratch.\nIt resets the offsets of the input topics, and deletes the internal topics \
                                 for good, so try --dry-run first.\nAfterwards delete the state directory of every \
                                 instance, or call KafkaStreams#cleanUp().";
const DUMP_LOG: &str = "This tool helps to parse a log file and dump its contents to the console, useful for \
                        debugging a seemingly corrupt log segment.";

/// The options of every script that connects to a cluster.
const CONNECTION: &str = "
    --bootstrap-server <host:port>  The bootstrap brokers; required
    --command-config <file>         A properties file with client configs
";

/// The options of every script.
const COMMON: &str = "
    --help     Print this help and exit
    --version  Print the version and exit
";

/// Runs the script that the command line names; `None` if it names none. `of_nodes` are the scripts that need the
/// code of a node.
pub fn run(arguments: impl IntoIterator<Item = OsString>, of_nodes: &[OwnParser]) -> Option<ExitCode> {
    let mut arguments = arguments.into_iter().map(|word| word.to_string_lossy().into_owned());
    let own = arguments.next()?;
    let mut name = Path::new(&own).file_name()?.to_str()?.to_owned();
    // Strimzi's scripts have an underscore.
    let is_script =
        |name: &String| name.starts_with("kafka-") || name.starts_with("kafka_") && name.ends_with(".sh");
    if !is_script(&name) {
        name = arguments.next().filter(is_script)?;
    }
    Some(script(
        name.strip_suffix(".sh").unwrap_or(&name),
        &arguments.collect::<Vec<_>>(),
        &[OTHERS, of_nodes].concat(),
    ))
}

fn script(name: &str, arguments: &[String], others: &[OwnParser]) -> ExitCode {
    if let Some(script) = SCRIPTS.iter().find(|script| script.name == name) {
        return script.run(arguments);
    }
    if let Some((_, run)) = others.iter().find(|(other, _)| *other == name) {
        return ended(run(arguments), "");
    }
    // Other `kafka-*` names must not fall through to plain `ottla`, which would start a node.
    let mut known: Vec<_> = SCRIPTS.iter().map(|script| script.name).collect();
    known.extend(others.iter().map(|(name, _)| *name).filter(|name| name.starts_with("kafka-")));
    known.sort_unstable();
    ended(
        Err(Exit::Failed(format!(
            "{name} is not implemented; the available scripts are {}",
            known.join(", ")
        ))),
        "",
    )
}

/// Prints the final message, with `help` after a usage error, and returns the exit code.
fn ended(outcome: Outcome, help: &str) -> ExitCode {
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(Exit::Status(status)) => status.into(),
        Err(Exit::Failed(message)) => {
            ottla_login::restart_if_kerberos_requires(&message);
            eprintln!("{message}");
            ExitCode::FAILURE
        }
        Err(Exit::Usage(message)) => {
            eprint!("{message}\n{help}");
            ExitCode::FAILURE
        }
    }
}

impl Script {
    const fn new(
        name: &'static str,
        about: &'static str,
        options: &'static [&'static str],
        run: fn(&Options) -> Outcome,
    ) -> Self {
        Self {
            name,
            about,
            bare: about,
            options,
            connection: CONNECTION,
            complaint: "",
            named: |words| Ok(words.to_vec()),
            run,
        }
    }

    fn run(&self, arguments: &[String]) -> ExitCode {
        let table = Table::new(&[self.options, &[self.connection, COMMON]].concat());
        let arguments = match (self.named)(arguments) {
            Ok(arguments) => arguments,
            Err(exit) => return ended(Err(exit), ""),
        };
        let outcome = match Options::parse(&table, &arguments) {
            Err(wrong) => Err(Exit::Failed(format!("{}{wrong}", self.complaint))),
            // Apache Kafka's tools treat both as usage errors, with status 1.
            Ok(_) if arguments.is_empty() => Err(Exit::Usage(self.bare.to_owned())),
            Ok(options) if options.has("help") => Err(Exit::Usage(self.about.to_owned())),
            Ok(options) if options.has("version") => {
                println!("{VERSION}");
                Ok(())
            }
            Ok(options) => (self.run)(&options),
        };
        ended(outcome, &table.help())
    }
}
