//! The schema registry and the HTTP proxy as hosted services, each on its own port.

use std::sync::{Arc, OnceLock};

use ottla_admin::login::{Identity, MECHANISMS, Routes};
use ottla_client::ClientConfig;
use ottla_registry::{AccessConfig, Registry, SchemaTopic, TopicConfig};
use ottla_schemas::store::Level;
use ottla_server::config::ServerConfig;
use ottla_server::http::ServicePort;
use ottla_server::services::{HttpPort, Logins, Service, ServiceContext};

use super::announce;
use crate::http_service::{caller_addresses, identity_at};

/// The registry of one broker. Its parts exist once the broker serves clients.
#[derive(Clone, Debug, Default)]
pub struct NodeRegistry(Arc<OnceLock<Started>>);

#[derive(Debug)]
struct Started {
    topic: SchemaTopic,
    registry: Option<Registry>,
}

impl NodeRegistry {
    /// Returns the registry's topic. Every broker has it, and reads it from its first use on.
    pub fn topic(&self) -> Option<&SchemaTopic> {
        self.0.get().map(|started| &started.topic)
    }

    /// Returns the registry, if this broker serves one.
    pub fn registry(&self) -> Option<&Registry> {
        self.0.get()?.registry.as_ref()
    }

    /// Returns the services. They must start before those that use this registry.
    pub fn services(&self, config: &ServerConfig) -> Vec<Service> {
        let slot = self.0.clone();
        let registry = Service::new("schema registry", move |context| {
            let topic = SchemaTopic::new(topic_config(&context)?);
            let registry = context.ports.registry.as_ref().map(|port| serve_registry(&context, port, &topic));
            let registry = registry.transpose()?;
            slot.get_or_init(|| Started { topic: topic.clone(), registry });
            Ok(async {
                tokio::select! {
                    () = topic.run() => {}
                    () = context.stop.received() => {}
                }
            })
        });
        let proxy = Service::new("HTTP proxy", |context| {
            if let Some(port) = &context.ports.proxy {
                let allows_anonymous = context.config.registry.allows_anonymous_proxy;
                let access =
                    access(&context, port, identity_at(&context.client, &context.logins)?, allows_anonymous)?;
                announce(super::Service::Proxy, port.url(), &access);
                port.mount(ottla_registry::proxy(access));
            }
            Ok(context.stop.received())
        });
        let (registry, proxy) = (registry.with_port(HttpPort::Registry), proxy.with_port(HttpPort::Proxy));
        [registry].into_iter().chain(config.registry.proxy_listener.as_ref().map(|_| proxy)).collect()
    }
}

fn topic_config(context: &ServiceContext<'_>) -> Result<TopicConfig, String> {
    let (own, node) = (&context.config.registry, &context.node_client);
    Ok(TopicConfig {
        client: ClientConfig::new(&node.bootstrap_servers).with_loaded_security(node.security.clone()),
        name: own.topic.clone(),
        level: Level::parse(&own.level).map_err(|error| error.message)?,
        schema_bytes_max: own.schema_bytes_max,
        replication_factor: Some(context.config.offsets.topic_replication_factor),
    })
}

fn serve_registry(
    context: &ServiceContext<'_>,
    port: &ServicePort,
    topic: &SchemaTopic,
) -> Result<Registry, String> {
    // Callers need no client of their own without a login, so certificates and Kerberos count as no logins.
    let Logins { listeners, refusal, is_incomplete } = &context.logins;
    let identity = match *is_incomplete
        || refusal.is_some()
        || listeners.iter().any(|(it, _)| MECHANISMS.contains(&it.as_str()))
    {
        true => identity_at(&context.client, &context.logins)?,
        false => (Identity::Shared, Routes::default()),
    };
    let access = access(context, port, identity, context.config.registry.allows_anonymous_writes)?;
    announce(super::Service::Registry, port.url(), &access);
    let registry = Registry::new(topic.clone(), access);
    port.mount(registry.handler());
    Ok(registry)
}

fn access(
    context: &ServiceContext<'_>,
    port: &ServicePort,
    (identity, routes): (Identity, Routes),
    allows_anonymous: bool,
) -> Result<AccessConfig, String> {
    let client =
        ClientConfig::from_pairs(context.client.configs.clone()).map_err(|error| error.to_string())?;
    let (address, addresses) = (port.address().ip(), caller_addresses(&context.cluster));
    Ok(AccessConfig { client, identity, routes, address, allows_anonymous, addresses })
}
