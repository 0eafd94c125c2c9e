//! `ottla server --check`: reports what would stop a start. It writes nothing, and takes no lock and no port, so the
//! node may be running.

use std::path::Path;

use anyhow::{Error, Result, anyhow};
use ottla_commands::exit::{self, Reported};
use ottla_commit_log::RealDisk;
use ottla_server::config::{self, ServerConfig, Variables};
use ottla_server::node::{self, StartError};
use ottla_server::storage;

use super::{Source, advice, from_env};
use crate::ownership;

pub fn run(source: Source, file: Option<&Path>, overrides: &[String]) -> Result<()> {
    let variables = Variables::from_env();
    let loaded = match source {
        Source::Variables => variables.load(file, overrides),
        Source::File => config::load(file, overrides),
    };
    let (config, mut warnings) = loaded.map_err(|error| {
        exit::with_hint(error, "key stores, logins and directories are checked once the configs are valid")
    })?;
    let mut problems: Vec<Error> = Vec::new();
    if source == Source::File {
        problems.extend(variables.check_unread(&config).err().map(Error::from));
        warnings.extend(from_env::unapplied(&config));
    }
    match config::check_system_properties(&config, &super::system_properties()) {
        Ok(more) => warnings.extend(more),
        Err(error) => problems.push(error.into()),
    }
    problems.extend(super::check_security(&config).err());
    problems.extend(node::check_addresses(&config).into_iter().map(|problem| anyhow!(problem)));
    let of_directories = check_directories(source, file.is_some(), &config, &variables, &mut warnings);
    let directories = storage::directories(&config);
    let explain = |problem| ownership::explain(advice::add(problem, file, overrides), &directories);
    problems.extend(of_directories.into_iter().map(explain));
    // The check may run as another user than the node.
    if problems.is_empty() {
        warnings.extend(directories.iter().filter_map(|directory| ownership::obstacle(directory)));
    }
    warnings.extend(node::check_voter_address(&RealDisk, &config));
    warnings.extend(node::check_certificate_hosts(&super::environment(), &config));

    warnings.iter().for_each(|text| warning!("{text}"));
    problems.iter().for_each(exit::report);
    if !problems.is_empty() {
        return Err(Reported(1).into());
    }
    println!("found nothing that would stop node {} from starting", config.node_id);
    Ok(())
}

fn check_directories(
    source: Source,
    has_file: bool,
    config: &ServerConfig,
    variables: &Variables,
    warnings: &mut Vec<String>,
) -> Vec<Error> {
    let is_new = storage::has_formatted_directory(&RealDisk, config).is_ok_and(|is_formatted| !is_formatted);
    let of_cluster_id = match source {
        // These two kinds of start format a new node themselves.
        Source::Variables if is_new => {
            return Vec::from_iter(from_env::check_format(config, variables.cluster_id()).err());
        }
        Source::File if is_new && !has_file => return Vec::new(),
        Source::Variables => from_env::check_cluster_id(config, variables.cluster_id()).err(),
        Source::File => None,
    };
    let found = storage::inspect(&RealDisk, config);
    let offline = found.offline.iter();
    warnings.extend(offline.map(|(path, error)| format!("{} would be offline: {error}", path.display())));
    found.problems.into_iter().map(|problem| StartError::Open(problem).into()).chain(of_cluster_id).collect()
}
