//! `ottla`: one binary for the server and its tools. One file per command.
//!
//! Owns the process: the allocator, arguments, the terminal log and exit codes. Every failure ends as a line `error: …`
//! on stderr and a non-zero exit code, without a backtrace.

#[macro_use]
mod print;

mod acls;
mod cluster;
mod configs;
mod consume;
mod dev;
mod dump;
mod elect;
mod features;
mod format;
mod groups;
mod log_dirs;
mod man;
mod offsets;
mod perf;
mod produce;
mod quorum;
mod quotas;
mod reassign;
mod records;
mod scripts;
mod server;
mod tokens;
mod topics;
mod transactions;
mod users;

mod confirm;
mod connect;
mod exit;
mod interrupt;
mod outcomes;
mod password;
mod progress;
mod select;
mod table;
mod terminal_log;
mod text;

use std::process::ExitCode;

use clap::{CommandFactory, Parser, Subcommand};
use ottla_admin::utc;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Apache Kafka, rebuilt in Rust: brokers, controllers and tools in one binary.
///
/// Without a command, `ottla` starts one node that is both broker and controller, with its data in ./ottla-data.
#[derive(Parser)]
#[command(name = "ottla", version, max_term_width = 100, args_conflicts_with_subcommands = true)]
struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    server: server::Options,
}

#[derive(Subcommand)]
enum Command {
    /// Start a node (the default command)
    Server(server::Args),
    /// Start a node for development and tests, with its own port and data
    Dev(dev::Args),
    /// Format the log directories of a node
    Format(format::FormatArgs),
    /// Print the cluster id, node id and state of a node's log directories
    Info(format::InfoArgs),
    /// Print a new random UUID, for use as a cluster or directory id
    RandomUuid,
    /// Print the files of a log directory: segments, indexes, snapshots, checkpoints
    Dump(dump::Args),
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
    /// Describe and change the configs of topics, brokers and groups
    Configs(configs::Args),
    /// Print the start and end offsets of partitions, or the offset for a time
    Offsets(offsets::Args),
    /// Delete the oldest records of partitions
    Records(records::Args),
    /// Describe the log directories of brokers
    LogDirs(log_dirs::Args),
    /// Reassign partitions to other brokers
    Reassign(reassign::Args),
    /// Elect preferred or unclean partition leaders
    Elect(elect::Args),
    /// Describe the metadata quorum, and add or remove voters
    Quorum(quorum::Args),
    /// Describe, upgrade and downgrade feature levels
    Features(features::Args),
    /// Check the health of the cluster, print its id, and list or unregister brokers
    Cluster(cluster::Args),
    /// List, add and remove ACLs, and check what a principal may do
    Acls(acls::Args),
    /// List and delete SCRAM users, and set their passwords
    Users(users::Args),
    /// List, set and delete the quotas of users, client ids and IP addresses
    Quotas(quotas::Args),
    /// Create, list, renew and expire delegation tokens
    Tokens(tokens::Args),
    /// Measure produce, consume and end-to-end throughput and latency
    Perf(perf::Args),
    /// Print a shell completion script
    Completion(man::CompletionArgs),
    /// Write a manual page for each command
    Man(man::ManArgs),
}

fn main() -> ExitCode {
    if let Some(code) = scripts::run(std::env::args_os()) {
        return code;
    }
    let arguments = Arguments::parse();
    let outcome = match arguments.command.unwrap_or_else(|| Command::Server(arguments.server.into())) {
        Command::Server(args) => server::run(args),
        Command::Dev(args) => dev::run(&args),
        Command::Format(args) => format::format(args),
        Command::Info(args) => format::info(&args),
        Command::RandomUuid => {
            format::random_uuid();
            Ok(())
        }
        Command::Dump(args) => dump::run(&args),
        Command::Topics(args) => topics::run(args),
        Command::Groups(args) => groups::run(args),
        Command::Transactions(args) => transactions::run(args),
        Command::Consume(args) => consume::run(args),
        Command::Produce(args) => produce::run(args),
        Command::Configs(args) => configs::run(args),
        Command::Offsets(args) => offsets::run(args),
        Command::Records(args) => records::run(args),
        Command::LogDirs(args) => log_dirs::run(args),
        Command::Reassign(args) => reassign::run(args),
        Command::Elect(args) => elect::run(args),
        Command::Quorum(args) => quorum::run(args),
        Command::Features(args) => features::run(args),
        Command::Cluster(args) => cluster::run(args),
        Command::Acls(args) => acls::run(args),
        Command::Users(args) => users::run(args),
        Command::Quotas(args) => quotas::run(args),
        Command::Tokens(args) => tokens::run(args),
        Command::Perf(args) => perf::run(args),
        Command::Completion(args) => man::completion(&args, Arguments::command()),
        Command::Man(args) => man::man(&args, Arguments::command()),
    };
    exit::end(outcome)
}
