//! `ottla`: one binary for the server and its tools.
//!
//! This crate has the commands that run a server or need a node's code, and the services that a node hosts. It is
//! compiled after `ottla-server`, so every other command belongs in `ottla-commands`.
//!
//! Owns the process: its arguments and exit codes. Every failure ends as a line `error: …`
//! on stderr and a non-zero exit code, without a backtrace.

// Its `println!` and related macros replace the standard ones.
#[macro_use]
extern crate ottla_commands;

mod balancer;
mod cluster;
mod console;
mod dev;
mod format;
mod http_service;
mod kubernetes;
mod migrate_zookeeper;
mod mirrors;
mod node_label;
mod ownership;
mod quorum;
mod registry;
mod restore;
mod scripts;
mod server;
mod zookeeper;

use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use ottla_commands::{
    acls, completion, configs, consume, dump, elect, exit, features, groups, habits, help, journal, load,
    log_dirs, man, offsets, perf, produce, quotas, reassign, records, schemas, scrub, tier, tokens, topics,
    transactions, users, zk,
};

/// Apache Kafka, rebuilt in Rust: brokers, controllers and tools in one binary.
///
/// Without a command, `ottla` starts one node that is both broker and controller, with its data in ./ottla-data.
///
/// Apache Kafka's script names work too, with their own options: run `ottla kafka-topics --help`, or link the binary as
/// kafka-topics or kafka-topics.sh.
#[derive(Parser)]
#[command(name = "ottla", version = env!("OTTLA_VERSION"), max_term_width = 100, args_conflicts_with_subcommands = true)]
struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    server: server::DefaultArgs,
}

#[derive(Subcommand)]
enum Command {
    /// Start a node (the default command)
    Server(server::Args),
    /// Start a ZooKeeper server from a zoo.cfg
    Zookeeper(zookeeper::Args),
    /// Start a node for development and tests, with its own port and data
    Dev(dev::Args),
    /// Serve the web console for a cluster of Ottla or Apache Kafka
    Console(console::Args),
    /// Serve the schema registry for a cluster of Ottla or Apache Kafka
    Registry(registry::Args),
    /// Format the log directories of a node
    Format(format::FormatArgs),
    /// Convert a node of a stopped ZooKeeper-mode Kafka cluster to KRaft, in place of format
    MigrateZookeeper(migrate_zookeeper::Args),
    /// Build a node of a new cluster from the tiered storage and backup of a lost one, in place of format
    Restore(restore::Args),
    /// Print the cluster id, node id and state of a node's log directories
    Info(format::InfoArgs),
    /// Print a new random UUID, for use as a cluster or directory id
    RandomUuid,
    /// Print the files of a log directory: segments, indexes, snapshots, checkpoints
    Dump(dump::Args),
    /// Replay the journal that a crash has left in a log directory
    Journal(journal::Args),
    /// List, describe, create, delete and configure topics
    Topics(topics::Args),
    /// List, describe and delete groups of all types, and reset their offsets
    Groups(groups::Args),
    /// List, describe and abort transactions, and find hanging ones
    Transactions(transactions::Args),
    /// Read records from topics and print them
    Consume(consume::Args),
    /// Send records to a topic
    Produce(produce::Args),
    /// List, register, check, delete, export and import the schemas of a schema registry
    Schemas(schemas::Args),
    /// Describe and change the configs of topics, brokers and groups
    Configs(configs::Args),
    /// Print the start and end offsets of partitions, or the offset for a time
    Offsets(offsets::Args),
    /// Delete the oldest records of partitions
    Records(records::Args),
    /// Repair tiered storage: rebuild its metadata from the object store, or adopt a store
    Tier(tier::Args),
    /// Describe the log directories of brokers
    LogDirs(log_dirs::Args),
    /// Verify stored replicas, show their damage, and give up offsets of which no copy is left
    Scrub(scrub::Args),
    /// Balance replicas, leaders and disk use over the brokers
    Balancer(ottla_commands::balancer::Args),
    /// Copy topics from another Kafka cluster at the same offsets, and switch over to the copies
    Mirrors(ottla_commands::mirrors::Args),
    /// Copy topics into Apache Iceberg tables, exactly once
    Iceberg(ottla_commands::iceberg::Args),
    /// Reassign partitions to other brokers
    Reassign(reassign::Args),
    /// Elect preferred or unclean partition leaders
    Elect(elect::Args),
    /// Describe the metadata quorum, add or remove voters, and recover from the loss of their majority
    Quorum(quorum::Args),
    /// Describe, upgrade and downgrade feature levels
    Features(features::Args),
    /// Check the health of the cluster, and list, maintain, retire and unregister brokers
    Cluster(cluster::Args),
    /// Prepare an upgrade of the Helm chart, and roll its pods; the chart's Jobs run this
    Kubernetes(kubernetes::Args),
    /// List the clients with their traffic, topics and throttling, the busiest first
    Clients(load::clients::Args),
    /// Show the busiest brokers, topics and partitions; on a terminal it refreshes until Ctrl-C
    Top(load::top::Args),
    /// List, add and remove ACLs, and check what a principal may do
    Acls(acls::Args),
    /// List and delete SCRAM users, and set their passwords
    Users(users::Args),
    /// List, set and delete the quotas of users, client ids and IP addresses
    Quotas(quotas::Args),
    /// Create, list, renew and expire delegation tokens
    Tokens(tokens::Args),
    /// List, read, change and watch the znodes of a ZooKeeper ensemble
    Zk(zk::Args),
    /// Measure produce, consume and end-to-end throughput and latency
    Perf(perf::Args),
    /// Print a shell completion script
    Completion(completion::Args),
    /// Write a manual page for each command
    Man(man::Args),
}

/// Returns the definition of all commands, with their examples and aliases.
pub fn command() -> clap::Command {
    habits::with_aliases(help::complete(Arguments::command()))
}

/// Returns the commit that the binary was built from, if it is known.
fn commit() -> Option<&'static str> {
    env!("OTTLA_VERSION").split_once(" (")?.1.strip_suffix(')')
}

/// Runs the command that the arguments of the process name.
pub fn run() -> ExitCode {
    ottla_login::set_aws_roles(ottla_server::security::mirrors::aws_role_tokens);
    if let Some(code) = ottla_commands::scripts::run(std::env::args_os(), scripts::OF_NODES) {
        return code;
    }
    completion::respond_if_requested(command);
    let matches = habits::parse(&mut command(), &Vec::from_iter(std::env::args_os()));
    let arguments = matches.and_then(|matches| Arguments::from_arg_matches(&matches));
    let arguments = arguments.unwrap_or_else(|error| error.exit());
    let outcome = match arguments.command.unwrap_or_else(|| Command::Server(arguments.server.into())) {
        Command::Server(args) => server::run(args),
        Command::Zookeeper(args) => zookeeper::run(args),
        Command::Dev(args) => dev::run(&args),
        Command::Console(args) => console::run(&args),
        Command::Registry(args) => registry::run(&args),
        Command::Format(args) => format::format(args),
        Command::MigrateZookeeper(args) => migrate_zookeeper::run(&args),
        Command::Restore(args) => restore::run(&args),
        Command::Info(args) => format::info(&args),
        Command::RandomUuid => {
            format::random_uuid();
            Ok(())
        }
        Command::Dump(args) => dump::run(&args),
        Command::Journal(args) => journal::run(&args),
        Command::Topics(args) => topics::run(args),
        Command::Groups(args) => groups::run(args),
        Command::Transactions(args) => transactions::run(args),
        Command::Consume(args) => consume::run(args),
        Command::Produce(args) => produce::run(args),
        Command::Schemas(args) => schemas::run(args),
        Command::Configs(args) => configs::run(args),
        Command::Offsets(args) => offsets::run(args),
        Command::Records(args) => records::run(args),
        Command::Tier(args) => tier::run(args),
        Command::LogDirs(args) => log_dirs::run(args),
        Command::Scrub(args) => scrub::run(args),
        Command::Balancer(args) => ottla_commands::balancer::run(args),
        Command::Mirrors(args) => ottla_commands::mirrors::run(args),
        Command::Iceberg(args) => ottla_commands::iceberg::run(args),
        Command::Reassign(args) => reassign::run(args),
        Command::Elect(args) => elect::run(args),
        Command::Quorum(args) => quorum::run(args),
        Command::Features(args) => features::run(args),
        Command::Cluster(args) => cluster::run(args, commit()),
        Command::Clients(args) => load::clients::run(&args),
        Command::Kubernetes(args) => kubernetes::run(args),
        Command::Top(args) => load::top::run(&args),
        Command::Acls(args) => acls::run(args),
        Command::Users(args) => users::run(args),
        Command::Quotas(args) => quotas::run(args),
        Command::Tokens(args) => tokens::run(args),
        Command::Zk(args) => zk::run(args),
        Command::Perf(args) => perf::run(args),
        Command::Completion(args) => completion::run(&args),
        Command::Man(args) => man::run(&args, command()),
    };
    exit::end(outcome)
}

/// The private items that this crate's tests use.
#[doc(hidden)]
pub mod internals {
    pub use crate::cluster::preflight::brokers::{FUTURE_LIMIT, judge as judge_configs};
    pub use crate::cluster::preflight::release::{Releases, judge as judge_levels};
    pub use crate::cluster::preflight::report::Report;
    pub use crate::console::node::{LISTENER, configure, listener, mode};
    pub use crate::node_label::LabelledNode;
    pub use crate::scripts::server_stop::{Arguments, signal};
    pub use crate::server::strimzi::log_level::root_level;
}
