//! `ottla tier`: repairs tiered storage after a loss of its metadata or its marker, or a restore from an older copy.

mod adopt;
mod conflict;
mod rebuild;

use anyhow::Result;

use crate::connect::{self, Actions};

/// A broker reads every unlisted manifest of a partition for one request.
const REQUEST_TIMEOUT_MS: &str = "600000";

pub type Args = Actions<Action>;

#[derive(clap::Subcommand)]
pub enum Action {
    /// List the object store's segments in __remote_log_metadata again, after that topic has lost records, or end a
    /// conflict between a log and the store
    Rebuild(rebuild::Args),
    /// Make the object store of one broker the cluster's, although it lacks the cluster's marker or another copy of the
    /// cluster has used it
    Adopt(adopt::Args),
}

pub fn run(Args { connection, action }: Args) -> Result<()> {
    let config = connection.config(&[], &[("request.timeout.ms", REQUEST_TIMEOUT_MS)])?;
    connect::run(async {
        let admin = connection.admin_with(&config).await?;
        match &action {
            Action::Rebuild(args) => rebuild::run(&admin, args, connection.output).await,
            Action::Adopt(args) => adopt::run(&admin, args, connection.output).await,
        }
    })
}
