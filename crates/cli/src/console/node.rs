//! The console as a hosted service, on a node's HTTP listener.

use std::net::SocketAddr;

use ottla_console::VisitorRegistry;
use ottla_console::{ConsoleConfig, Mode};
use ottla_http::Handler;
use ottla_registry_client::RegistryClient;
use ottla_server::config::ServerConfig;
use ottla_server::services::{ClientAccess, HttpPort, ListenerChoice, Logins, Service, advertised_host};
use tracing::info;

use super::local_registry::LocalRegistry;
use super::{host_name, warn_of_exposure};
use crate::http_service::{caller_addresses, client_at, identity_at};
use crate::registry::node::NodeRegistry;

pub const LISTENER: &str = "http.console.listener";

/// Returns the service that serves the console at `/`, unless it is off or the node has no HTTP listener.
pub fn service(config: &ServerConfig, registry: NodeRegistry) -> Option<Service> {
    let mode = mode(config).filter(|_| config.http.is_some())?;
    let service = Service::new("console", move |context| {
        // The node has already warned if its optional HTTP port is in use.
        if let Some(http) = context.http {
            let console = configure(context.config, mode, (context.client, &context.logins), http.address())?;
            let as_visitor = |own: ottla_registry::Registry| {
                VisitorRegistry(std::sync::Arc::new(move |visitor| {
                    RegistryClient::new(LocalRegistry(own.clone(), Some(visitor)))
                }))
            };
            let visitor_registry = registry.registry().cloned().map(as_visitor);
            let registry =
                registry.registry().map(|own| RegistryClient::new(LocalRegistry(own.clone(), None)));
            let addresses = caller_addresses(&context.cluster);
            let console =
                ConsoleConfig { is_https: http.is_https(), registry, visitor_registry, addresses, ..console };
            warn_of_exposure(&console);
            http.mount(Handler::of_service(ottla_console::router(console)));
            info!("the console is at {}", http.url());
        }
        Ok(context.stop.received())
    });
    Some(service.with_listener(listener(config)).with_port(HttpPort::Node))
}

pub fn mode(config: &ServerConfig) -> Option<Mode> {
    match config.console.mode.as_str() {
        "auto" => Some(Mode::Auto),
        "read-write" => Some(Mode::ReadWrite),
        "read-only" => Some(Mode::ReadOnly),
        _ => None,
    }
}

pub fn listener(config: &ServerConfig) -> ListenerChoice {
    let name = config.console.listener.clone().filter(|name| !name.is_empty());
    name.map_or(ListenerChoice::MostProtected, |name| ListenerChoice::Configured { key: LISTENER, name })
}

pub fn configure(
    config: &ServerConfig,
    mode: Mode,
    (access, logins): (ClientAccess, &Logins),
    http: SocketAddr,
) -> Result<ConsoleConfig, String> {
    let advise = |reason| format!("{reason}; set {LISTENER}, or run `ottla console` with credentials");
    let (identity, routes) = identity_at(&access, logins).map_err(advise)?;
    let mut hosts = config.console.hosts.clone();
    hosts.extend(config.http.as_ref().and_then(|http| host_name(&http.address.host)));
    if !http.ip().is_loopback() {
        hosts.extend(
            config
                .advertised_listeners
                .iter()
                .filter_map(|endpoint| host_name(advertised_host(endpoint).as_str())),
        );
    }
    let client = client_at(&access)?;
    let cluster_name = config.console.cluster_name.clone();
    Ok(ConsoleConfig { identity, routes, mode, hosts, cluster_name, ..ConsoleConfig::new(client, http.ip()) })
}
