//! Explains from a cluster's health why a command makes no progress, or why its output may be out of date.

use std::time::Duration;

use ottla_admin::health::{Health, NodeState, Quorum};
use ottla_admin::reach::{Coordinated, Reach};
use ottla_client::{Admin, ClientConfig, Peers};
use ottla_model::TopicPartition;
use ottla_model::lists::abridged;

use crate::print::{self, Remarks};

/// The time limit of a health check. Nodes get two thirds of it to respond.
const TIMEOUT: Duration = Duration::from_millis(2700);
/// The most problems that are reported.
const PROBLEMS_MAX: usize = 4;
/// The most partitions that a warning names.
const NAMED_MAX: usize = 10;

/// Returns the problems of the cluster. It uses its own connections, because those of the command may be blocked.
pub async fn problems(config: &ClientConfig) -> Vec<String> {
    let Ok(admin) = Admin::new(config) else { return Vec::new() };
    let bootstrap = config.list("bootstrap.servers");
    Health::check(&admin, TIMEOUT).await.map_or(Vec::new(), |health| explain(&health, &bootstrap))
}

/// Runs a command that prints the brokers' metadata, and warns if that cannot be trusted. Brokers keep serving their
/// last metadata when the quorum is lost, and list a dead broker until it is fenced.
pub async fn warn_if_stale<T>(admin: &Admin, command: impl Future<Output = T>) -> T {
    if !print::shows(Remarks::All) || admin.client().peers() == Peers::Controllers {
        return command.await;
    }
    let (output, health) = tokio::join!(command, Health::check(admin, TIMEOUT));
    match health.map(|health| (Reach::of(&health), health)) {
        Ok((reach, _)) if reach.is_complete() => return output,
        Ok((reach, health)) => {
            explain(&health, &[]).iter().for_each(|problem| warning!("{problem}"));
            let partitions = reach.unreachable_partitions(&health.metadata);
            if !partitions.is_empty() {
                warning!("unavailable, because the listed leader is unreachable: {}", named(&partitions));
            }
        }
        Err(error) => warning!("cannot check the brokers and the quorum: {error}"),
    }
    warning!("this output may be out of date; see `ottla cluster health`");
    output
}

/// Warns if a list from the coordinators may be incomplete.
pub fn warn_if_incomplete(admin: &Admin, list: Coordinated) {
    if let Some(omission) = list.omission(&admin.client().metadata()) {
        warning!("{omission}");
    }
}

/// Names the first partitions, and counts the others.
pub fn named(partitions: &[TopicPartition]) -> String {
    abridged(partitions, NAMED_MAX)
}

/// Returns the id, the advertised address and the failure of each node that does not respond.
fn unreachable(health: &Health) -> impl Iterator<Item = (i32, &str, &str)> {
    health.nodes.iter().filter_map(|(id, node)| match &node.state {
        NodeState::Unreachable(reason) => Some((id.0, node.address.as_str(), reason.as_str())),
        _ => None,
    })
}

/// Describes the problems of a cluster whose bootstrap servers have just responded.
fn explain(health: &Health, bootstrap: &[&str]) -> Vec<String> {
    let is_of_brokers = health.peers == Peers::Brokers;
    if is_of_brokers && health.nodes_up() == 0 {
        // A broker has responded, but at none of the advertised addresses. Nothing is known about the quorum.
        let at = if bootstrap.is_empty() { "the bootstrap address".to_owned() } else { bootstrap.join(",") };
        return health.wrong_addresses(&at).into_iter().take(PROBLEMS_MAX).collect();
    }
    let mut lines: Vec<_> = health.problems().into_iter().take(PROBLEMS_MAX).map(|(_, text)| text).collect();
    if matches!(health.quorum, Quorum::Missing) && unreachable(health).next().is_none() {
        // The most serious problem comes first. Nothing else points to a lost quorum, so it may only be slow.
        lines[0] = format!("no active controller has responded within {} s", TIMEOUT.as_secs());
    }
    if let Some((id, ..)) = unreachable(health).next()
        && is_of_brokers
        && !matches!(health.quorum, Quorum::Missing)
    {
        lines.push(format!("if broker {id} is running, check its advertised.listeners"));
    }
    lines
}
