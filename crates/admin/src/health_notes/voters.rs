//! Notes about an unfinished change of the quorum's voters.

use std::collections::BTreeMap;

use ottla_client::Peers;
use ottla_model::NodeId;

use crate::health::Health;
use crate::quorum::{QuorumView, format_endpoint, parse_endpoint};

const ROLES: &str = "process.roles";
/// The config that names a controller's listeners.
pub const LISTENER_NAMES: &str = "controller.listener.names";
/// The config with the addresses that a node binds.
pub const LISTENERS: &str = "listeners";
/// The config with the addresses that a node advertises.
pub const ADVERTISED: &str = "advertised.listeners";

/// The configs that show whether a broker is also a controller, and where that listens.
pub const CONFIGS: [&str; 4] = [ROLES, LISTENER_NAMES, LISTENERS, ADVERTISED];

/// A broker's values of [`CONFIGS`].
pub type Configs = BTreeMap<String, String>;

/// Reports each running controller that has no vote, or else an even number of voters.
pub fn notes<'a>(
    health: &Health,
    view: &QuorumView,
    configs: impl Fn(NodeId) -> Option<&'a Configs>,
) -> Vec<String> {
    let (voters, mut notes) = (&view.quorum.current_voters, Vec::new());
    let tolerance = match voters.len().saturating_sub(1) / 2 {
        0 => "the failure of one voter stops the cluster".to_owned(),
        tolerated => format!("the failure of {} voters stops the cluster", tolerated + 1),
    };
    for observer in view.quorum.observers.iter().filter(|observer| view.replicates(observer)) {
        let id = NodeId(observer.replica_id);
        let is_controller = match health.peers {
            Peers::Controllers => health.nodes.contains_key(&id),
            // Brokers do not list the controllers, but an observer is one or the other.
            Peers::Brokers if !health.nodes.contains_key(&id) => true,
            Peers::Brokers => {
                configs(id).is_some_and(|it| entries(it, ROLES).any(|role| role == "controller"))
            }
        };
        // The leader still lists the lost disk of a voter that has just been replaced.
        let is_former = voters
            .iter()
            .any(|it| it.replica_id == id.0 && it.last_fetch_timestamp > observer.last_fetch_timestamp);
        if !is_controller || is_former {
            continue;
        }
        // A controller with a new disk has another directory id than the voter with its node id.
        let replaced = voters.iter().find(|voter| voter.replica_id == id.0).map_or(String::new(), |old| {
            format!("`ottla quorum remove-voter {id} {}` and then ", old.replica_directory_id)
        });
        let endpoint =
            configs(id).zip(health.metadata.broker(id)).and_then(|(it, node)| endpoint(it, &node.host));
        notes.push(format!(
            "controller {id} is an observer, not a voter, and {tolerance}; run {replaced}\
             `ottla quorum add-voter {id} {} --endpoint {}`",
            observer.replica_directory_id,
            endpoint.as_deref().unwrap_or("LISTENER://HOST:PORT")
        ));
    }
    if notes.is_empty() && voters.len().is_multiple_of(2) {
        notes.push(format!(
            "the quorum has {} voters, and {tolerance}, as with {}; start another controller and run \
             `ottla quorum add-voter`",
            voters.len(),
            voters.len().saturating_sub(1)
        ));
    }
    notes
}

fn entries<'a>(configs: &'a Configs, name: &str) -> impl Iterator<Item = &'a str> {
    configs.get(name).into_iter().flat_map(|list| list.split(',')).map(str::trim)
}

/// Returns the endpoint of a node's first controller listener, with `host` in place of a wildcard address.
pub fn endpoint(configs: &Configs, host: &str) -> Option<String> {
    let name = entries(configs, LISTENER_NAMES).next()?;
    let mut known =
        entries(configs, ADVERTISED).chain(entries(configs, LISTENERS)).filter_map(parse_endpoint);
    let mut endpoint = known.find(|it| it.listener.eq_ignore_ascii_case(name) && it.port != 0)?;
    if matches!(&*endpoint.host, "" | "0.0.0.0" | "::") {
        endpoint.host = host.to_owned();
    }
    // The user pastes the text into a shell.
    let is_plain =
        |text: &String| text.chars().all(|it| it.is_ascii_alphanumeric() || "-_.:/[]".contains(it));
    Some(format_endpoint(&endpoint)).filter(is_plain)
}
