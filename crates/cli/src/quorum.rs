//! `ottla quorum`: the actions on a running cluster, and the recovery, which works on a node's files.

mod recover;

use anyhow::Result;
use ottla_commands::connect::Actions;
use ottla_commands::quorum;

pub type Args = Actions<Action>;

#[derive(clap::Subcommand)]
pub enum Action {
    #[command(flatten)]
    Online(quorum::Action),
    /// Make a stopped controller the only voter, after the majority of the voters has been lost for good
    ///
    /// Stop all nodes first. Run it with --dry-run on every node, brokers too, and then once on a controller, with the
    /// log that has the highest epoch and offset. It reads the node's files, and ignores --bootstrap.
    Recover(recover::Args),
}

pub fn run(Actions { connection, action }: Args) -> Result<()> {
    match action {
        Action::Online(action) => quorum::run(Actions { connection, action }),
        Action::Recover(args) => recover::run(&args, connection.output),
    }
}
