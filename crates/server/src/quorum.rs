//! The metadata quorum on this node: `ottla-quorum` with Kafka's protocol and this node's endpoints.
//!
//! A message goes from `peers` to the other node's handler, into the inbox of its quorum thread, and through `wire` and
//! the driver of `ottla-quorum` to the Raft state machine.
//!
//! Committed records go to the metadata loader, and requests that wait for a commit to the controller's event loop.
//! Must not know what the records mean.

pub mod peers;
pub mod wire;

pub use ottla_quorum::{
    Committed, DriverOptions, KRAFT_VERSIONS, QuorumError, batches, open_log, snapshot, snapshots, state_file,
};

use ottla_model::Uuid;
use ottla_protocol::records::metadata::MetadataRecord;
use ottla_raft::{Endpoint, ReplicaKey, VersionRange, Voter, VoterSet};

use crate::config::ServerConfig;

/// This node's replica of the metadata log.
pub type Driver = ottla_quorum::Driver<MetadataRecord>;

/// Returns this controller's advertised endpoints, the default listener first. If that listener has a wildcard host,
/// its address comes from `controller.quorum.voters`. `opened` has the bound ports, by listener name, of listeners
/// configured with port 0.
pub fn controller_endpoints(config: &ServerConfig, opened: &[(String, u16)]) -> Vec<Endpoint> {
    let default = config.controller_listener_names.first();
    let own_voter = config.quorum.voters.iter().find(|voter| voter.id == config.node_id);
    let advertised =
        config.advertised_listeners.iter().filter(|e| config.is_controller_listener(&e.listener));
    let mut endpoints: Vec<Endpoint> = advertised
        .map(|endpoint| {
            let listener = endpoint.listener.clone();
            let is_open_to_all = endpoint.is_wildcard();
            if let Some(voter) = own_voter.filter(|_| is_open_to_all && default == Some(&listener)) {
                return Endpoint { listener, host: voter.host.clone(), port: voter.port };
            }
            let opened_port =
                || opened.iter().find(|(name, _)| *name == listener).map_or(0, |(_, port)| *port);
            Endpoint {
                host: if is_open_to_all { host_name() } else { endpoint.host.clone() },
                port: if endpoint.port == 0 { opened_port() } else { endpoint.port },
                listener,
            }
        })
        .collect();
    let place = |name: &str| config.controller_listener_names.iter().position(|known| known == name);
    endpoints.sort_by_key(|endpoint| place(&endpoint.listener));
    endpoints
}

/// Returns a message if the stored `voters` of a dynamic quorum have another address for this node than its configs.
pub fn moved_voter(config: &ServerConfig, voters: &VoterSet) -> Option<String> {
    let (id, own) = (config.node_id, controller_endpoints(config, &[]).into_iter().next()?);
    let voter = voters.get(id).filter(|it| !it.key.directory.is_zero() && own.port != 0)?;
    let stored = voter.endpoints.iter().find(|it| it.listener == own.listener).or(voter.endpoints.first())?;
    ((&stored.host, stored.port) != (&own.host, own.port)).then(|| {
        format!(
            "the metadata log has voter {id} at {}:{}, but its configs say {}:{}. The voters dial the stored \
             addresses, and only a quorum can change them. If a majority has moved, move them back and then one at a \
             time, or run `ottla quorum recover` on one and add the others again",
            stored.host, stored.port, own.host, own.port
        )
    })
}

/// Returns the voters of `controller.quorum.voters`.
pub fn configured_voters(config: &ServerConfig) -> VoterSet {
    let listener = config.controller_listener_names.first().cloned().unwrap_or_default();
    let voter = |voter: &crate::config::QuorumVoter| Voter {
        key: ReplicaKey::new(voter.id, Uuid::ZERO),
        endpoints: vec![Endpoint { listener: listener.clone(), host: voter.host.clone(), port: voter.port }],
        kraft_version: VersionRange { min: 0, max: 0 },
    };
    config.quorum.voters.iter().map(voter).collect()
}

/// Returns the host name to advertise for a wildcard address: the canonical name, as in Java. In a Kubernetes pod, that
/// is the name that other pods can resolve.
pub fn host_name() -> String {
    let hosts = std::fs::read_to_string("/etc/hosts").unwrap_or_default();
    match rustix::system::uname().nodename().to_str().unwrap_or_default().trim() {
        "" => "localhost".to_owned(),
        name => canonical_name(name, &hosts).to_owned(),
    }
}

/// Returns the first name on the `/etc/hosts` line that contains `name`.
pub fn canonical_name<'a>(name: &'a str, hosts: &'a str) -> &'a str {
    let entries = hosts.lines().filter_map(|line| line.split('#').next());
    let mut names = entries.map(|entry| entry.split_whitespace().skip(1));
    names
        .find(|names| names.clone().any(|known| known == name))
        .and_then(|mut names| names.next())
        .unwrap_or(name)
}
