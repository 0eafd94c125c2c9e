//! `ottla cluster`: the actions of any client, and the preflight check, which needs the rules of a node.

pub mod preflight;

use anyhow::Result;
use ottla_commands::cluster;
use ottla_commands::connect::Actions;

pub type Args = Actions<Action>;

#[derive(clap::Subcommand)]
pub enum Action {
    #[command(flatten)]
    General(cluster::Action),
    /// Check whether an Apache Kafka cluster can be migrated in place; the exit code is 0 only if it can
    ///
    /// It only reads. It checks the release, the feature levels, the configs and plug-ins of the brokers, the quorum
    /// and the topics, and lists what it could not check.
    Preflight(preflight::Args),
}

/// Runs the command. A report names `commit` as the source of the binary.
pub fn run(Actions { connection, action }: Args, commit: Option<&str>) -> Result<()> {
    match action {
        Action::General(action) => cluster::run(Actions { connection, action }, commit),
        Action::Preflight(args) => preflight::run(&connection, &args),
    }
}
