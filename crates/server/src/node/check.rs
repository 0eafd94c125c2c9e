//! The steps of a start that can run without changing anything: no lock, no port and no write.

use std::net::ToSocketAddrs;
use std::sync::Arc;

use ottla_commit_log::Disk;
use ottla_quorum::StoredLog;
use ottla_tls::ServerTls;

use crate::config::{ServerConfig, ServerConfigError};
use crate::environment::Environment;
use crate::quorum::{configured_voters, controller_endpoints, moved_voter};
use crate::security::Security;
use crate::storage::METADATA_PARTITION;

/// Loads the key stores and JAAS entries, as a start does first. Blocks.
pub fn check_security(environment: &Environment, config: &ServerConfig) -> Result<(), ServerConfigError> {
    let (config, properties) = (Arc::new(config.clone()), environment.system_properties.clone());
    Security::new(&config, properties, &environment.network).load()
}

/// Returns the TLS config for a port that admits only the peers of the listeners between the nodes, or `None` if those
/// need no client certificate. Blocks.
pub fn mutual_tls(environment: &Environment, config: &ServerConfig) -> Result<Option<ServerTls>, String> {
    let (config, properties) = (Arc::new(config.clone()), environment.system_properties.clone());
    Security::new(&config, properties, &environment.network).mutual_tls()
}

/// Returns a warning for each listener between the nodes whose certificate lacks the advertised host. Blocks.
pub fn check_certificate_hosts(environment: &Environment, config: &ServerConfig) -> Vec<String> {
    let properties = environment.system_properties.clone();
    let security = Security::new(&Arc::new(config.clone()), properties, &environment.network);
    let of_broker = config.advertised_listeners.iter().filter(|endpoint| {
        config.roles.broker && endpoint.listener == config.inter_broker_listener && !endpoint.is_wildcard()
    });
    let of_broker = of_broker.map(|endpoint| (endpoint.listener.clone(), endpoint.host.clone()));
    let of_controller = config.roles.controller.then(|| controller_endpoints(config, &[]).into_iter().next());
    let of_controller = of_controller.flatten().map(|endpoint| (endpoint.listener, endpoint.host));
    let lacking =
        of_broker.chain(of_controller).filter(|(listener, host)| security.lacks_host(listener, host));
    let warning = |(listener, host)| {
        format!(
            "listener {listener}: the certificate is not valid for the advertised host {host}, so other nodes cannot \
             connect; add the host to its subject alternative names, or change advertised.listeners"
        )
    };
    lacking.map(warning).collect()
}

/// Returns why the node could not open its object store, or resolve the hosts of its listeners. Blocks.
pub fn check_addresses(config: &ServerConfig) -> Vec<String> {
    let store = config.used_store();
    let kafka = config.listeners.iter().map(|endpoint| (endpoint.host.as_str(), endpoint.port));
    let http = config.http_listeners().map(|http| (http.address.host.as_str(), http.address.port));
    let unresolved = kafka.chain(http).filter(|(host, _)| !host.is_empty()).filter_map(|(host, port)| {
        let error = (host, port).to_socket_addrs().err()?;
        Some(format!("cannot listen on {host}:{port}: {error}"))
    });
    store.and_then(|store| store.check().err()).into_iter().chain(unresolved).collect()
}

/// Returns a warning if the metadata log has this voter at another address than its configs. Blocks.
pub fn check_voter_address(disk: &dyn Disk, config: &ServerConfig) -> Option<String> {
    let directory = config.roles.controller.then(|| config.metadata_log_dir.join(METADATA_PARTITION))?;
    let stored =
        StoredLog::scan(disk, &directory, config.node_id).ok()?.read(configured_voters(config)).ok()?;
    moved_voter(config, stored.voters.latest())
}
