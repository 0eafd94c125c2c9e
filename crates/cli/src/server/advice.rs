//! Adds the way out to the errors with which a first start usually fails.

use std::path::Path;

use ottla_commands::exit::with_hint;
use ottla_commit_log::RealDisk;
use ottla_server::config;
use ottla_server::node::StartError;
use ottla_server::storage::{self, OpenError};

use super::default_node::PortInUse;

/// Adds a hint to the error of a node that was started with this file and these overrides, if there is one for it.
pub fn add(error: anyhow::Error, file: Option<&Path>, overrides: &[String]) -> anyhow::Error {
    let cannot_listen =
        error.is::<PortInUse>() || matches!(error.downcast_ref(), Some(StartError::Listen(_)));
    let hint = match (error.downcast_ref(), file) {
        (_, None) if cannot_listen => Some("choose another port with --port".to_owned()),
        (_, Some(file)) if cannot_listen => Some(format!("check the listeners in {}", file.display())),
        (Some(StartError::Open(OpenError::NotFormatted(_))), Some(file)) => how_to_format(file, overrides),
        _ => None,
    };
    match hint {
        Some(hint) => with_hint(error, hint),
        None => error,
    }
}

fn how_to_format(file: &Path, overrides: &[String]) -> Option<String> {
    let (config, _) = config::load(Some(file), overrides).ok()?;
    let path = file.to_string_lossy();
    let command = format!("ottla format --config {} --cluster-id", shlex::try_quote(&path).ok()?);
    let has_dynamic_quorum = config.roles.controller && config.quorum.voters.is_empty();
    let joins = if has_dynamic_quorum { " --no-initial-controllers" } else { "" };
    if storage::has_formatted_directory(&RealDisk, &config).ok()? {
        return Some(format!("if the directory is new, run: {command} CLUSTER_ID{joins} --ignore-formatted"));
    }
    let existing = format!("to join a cluster, run: {command} CLUSTER_ID{joins}");
    if !config.roles.controller || config.quorum.voters.len() > 1 {
        return Some(existing);
    }
    let standalone = if has_dynamic_quorum { " --standalone" } else { "" };
    Some(format!("for a new cluster, run: {command} \"$(ottla random-uuid)\"{standalone}\n{existing}"))
}
