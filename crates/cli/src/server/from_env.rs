//! `ottla server --from-env`: starts a node as the apache/kafka container image does.

use std::future::pending;
use std::path::Path;

use anyhow::{Result, ensure};
use ottla_commit_log::{RealDisk, read_meta_properties};
use ottla_server::config::{
    DEFAULT_CLUSTER_ID, FirstElection, ServerConfig, Variables, check_system_properties,
    default_node_directory_id,
};
use ottla_server::storage::{self, FormatOptions};
use ottla_settings::value::unquoted;
use tracing::{info, warn};

use crate::ownership;

/// The variable through which a pod of the chart learns that its cluster has existed.
const FORMED: &str = "OTTLA_CLUSTER_FORMED";

pub fn run(file: Option<&Path>, overrides: &[String]) -> Result<()> {
    let variables = Variables::from_env();
    let (mut config, warnings) = variables.load(file, overrides)?;
    if std::env::var(FORMED).is_ok_and(|value| value == "true") {
        config.quorum.first_election = FirstElection::Never;
    }
    for warning in warnings.into_iter().chain(check_system_properties(&config, &super::system_properties())?)
    {
        warn!("{warning}");
    }
    let directories = storage::directories(&config);
    start(config, variables.cluster_id()).map_err(|error| ownership::explain(error, &directories))
}

/// Formats the directories if they are new, and runs the node.
fn start(config: ServerConfig, cluster_id: Option<&str>) -> Result<()> {
    match storage::has_formatted_directory(&RealDisk, &config)? {
        true => check_cluster_id(&config, cluster_id)?,
        false => format(&config, cluster_id)?,
    }
    super::run_formatted(super::environment(), config, |_| {
        // Testcontainers waits for these words from Apache Kafka's log.
        info!("the node is ready: Transitioning from RECOVERY to RUNNING");
        Ok(pending())
    })
}

/// Returns a warning about the variables that only `--from-env` would apply, if there are any.
pub fn unapplied(config: &ServerConfig) -> Option<String> {
    let names = Variables::from_env().unapplied(config).join(", ");
    (!names.is_empty()).then(|| {
        format!("ignoring {names}: only `ottla server --from-env` reads configs from KAFKA_* variables")
    })
}

/// Checks that a new node can be formatted with the value of `CLUSTER_ID`.
pub fn check_format(config: &ServerConfig, cluster_id: Option<&str>) -> Result<()> {
    // In an environment file, a comment after the id becomes part of it. The id cannot be changed later.
    ensure!(
        !cluster_id.unwrap_or_default().contains(|c: char| c.is_whitespace() || matches!(c, '"' | '\'')),
        "CLUSTER_ID contains whitespace or a quote; set it to an id from `ottla random-uuid` and nothing else"
    );
    // If each controller made itself the only voter, a cluster of three would become three clusters.
    ensure!(
        !config.roles.controller || !config.quorum.voters.is_empty(),
        "cannot format {} without the voters: set KAFKA_CONTROLLER_QUORUM_VOTERS, or run `ottla format` first for a \
         dynamic quorum",
        config.metadata_log_dir.display()
    );
    Ok(())
}

fn format(config: &ServerConfig, cluster_id: Option<&str>) -> Result<()> {
    check_format(config, cluster_id)?;
    super::check_security(config)?;
    let cluster_id = cluster_id.unwrap_or(DEFAULT_CLUSTER_ID);
    let options = FormatOptions { cluster_id: cluster_id.to_owned(), ..FormatOptions::default() };
    let new_id = || match config.is_container_default {
        true => default_node_directory_id(storage::random_id()),
        false => storage::random_id(),
    };
    storage::format(&RealDisk, config, &options, ottla_runtime::clock::now(), new_id)?;
    info!("formatted the log directories for cluster {cluster_id}");
    Ok(())
}

pub fn check_cluster_id(config: &ServerConfig, expected: Option<&str>) -> Result<()> {
    let directory = &config.metadata_log_dir;
    if let (Some(expected), Some(found)) = (expected, read_meta_properties(&RealDisk, directory)?) {
        let found = found.cluster_id;
        ensure!(
            // The apache/kafka image formats with the quotes around the variable's value.
            unquoted(&found).unwrap_or(&found) == expected,
            "{} belongs to cluster {found}, but CLUSTER_ID is {expected}; set CLUSTER_ID={found} to keep its data, or empty \
             the directory to start a new cluster",
            directory.display()
        );
    }
    Ok(())
}
